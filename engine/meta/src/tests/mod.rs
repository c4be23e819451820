//! Tests of the metadata, and the commands and images that they share.

mod applied_settings;
mod automatic_replication;
mod command_codec;
mod controller;
mod feature_level;
mod file;
mod internal_topics;
mod isr_policy;
mod lost_replicas;
mod machine;
mod mirrors;
mod node;
mod planner;
mod quorum;
mod raft_codec;
mod reassignment;
mod unclean_election;
mod upgrade;

use super::access::quotas::Limit;
use super::access::{Quota, QuotaEntity};
use super::{Command, ConfigEdit, Image, Overrides};
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use std::sync::Arc;

pub fn topic_id(n: u64) -> TopicId {
    TopicId::from_random(n, n.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

pub fn empty_image() -> Image {
    let cluster_id = topic_id(0).to_string();
    Image::new(cluster_id, NodeId(1), Arc::default()).expect("empty settings are valid")
}

pub fn nodes(numbers: &[i32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

pub fn numbers(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

pub fn register(id: i32) -> Command {
    Command::RegisterNode {
        id: NodeId(id),
        host: format!("host{id}"),
        port: 9092,
        peer: None,
        rack: None,
    }
}

pub fn create(n: u64, name: &str, partitions: i32) -> Command {
    Command::CreateTopic {
        id: topic_id(n),
        name: name.to_string(),
        internal: false,
        partitions,
        replication_factor: 1,
        has_automatic_replicas: false,
        assignment: Vec::new(),
        overrides: Overrides::new(),
    }
}

pub fn set(n: u64, name: &str, value: Option<&str>) -> Command {
    let edit = ConfigEdit::set([(name.to_string(), value.map(str::to_string))]);
    Command::SetTopicConfig {
        id: topic_id(n),
        edit,
    }
}

/// A random command, which may be valid or invalid.
pub fn random_command(random: &mut impl FnMut() -> u64) -> Command {
    let n = random() % 12;
    match random() % 12 {
        0..=2 => create(n, &format!("topic.{n}"), 1 + (random() % 4) as i32),
        3 => Command::DeleteTopic { id: topic_id(n) },
        4 => {
            let new_total = (random() % 9) as i32;
            Command::AddPartitions {
                id: topic_id(n),
                new_total,
                assignment: Vec::new(),
            }
        }
        5 => set(n, "retention.ms", Some(&(random() % 1000).to_string())),
        6 => set(
            n,
            "cleanup.policy",
            [None, Some("compact"), Some("nonsense")][(random() % 3) as usize],
        ),
        7 => {
            let value = (random() % 1000).to_string();
            let edit =
                ConfigEdit::set([("log.segment.ms".replace("segment", "roll"), Some(value))]);
            Command::SetBrokerConfig {
                node: [None, Some(NodeId(1))][(random() % 2) as usize],
                edit,
            }
        }
        8 => Command::AllocateProducerIds {
            node: NodeId(1),
            count: 1 + (random() % 1000) as u32,
        },
        9 => Command::ChangeQuotas {
            entity: QuotaEntity::User(
                [None, Some("u".to_string())][(random() % 2) as usize].clone(),
            ),
            set: [(Quota::RequestPercentage, Limit::new(random() as f64 / 7.0))]
                .into_iter()
                .filter_map(|(quota, limit)| Some((quota, limit?)))
                .collect(),
            remove: [Quota::RequestPercentage][..(random() % 2) as usize].to_vec(),
        },
        _ => Command::BumpLeaderEpochs { node: NodeId(1) },
    }
}

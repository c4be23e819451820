//! Tests of `LoseReplicas`.

use super::*;
use crate::lost_replicas::command;
use crate::machine::apply;
use crate::{ApplyError, PartitionChange, PartitionMeta, PeerInfo};
use millrace_types::PartitionId;
use std::collections::BTreeSet;

const INCARNATION: u64 = 7;

pub(super) fn registration(id: i32, incarnation: u64) -> Command {
    Command::RegisterNode {
        id: NodeId(id),
        host: format!("host{id}"),
        port: 9092,
        rack: None,
        peer: Some(PeerInfo {
            address: format!("host{id}:9191"),
            shards: 1,
            incarnation,
            listeners: Default::default(),
            away: false,
            metadata_version: None,
            has_seeds: None,
            core_ports: Vec::new(),
        }),
    }
}

/// The image of node 1, with two nodes and one topic.
fn image_with(assignment: &[&[i32]]) -> Image {
    let mut image = empty_image();
    let create = Command::CreateTopic {
        id: topic_id(1),
        name: "t".to_string(),
        internal: false,
        partitions: -1,
        replication_factor: -1,
        has_automatic_replicas: false,
        assignment: assignment.iter().map(|replicas| nodes(replicas)).collect(),
        overrides: Overrides::new(),
    };
    for step in [
        registration(1, INCARNATION),
        registration(2, INCARNATION),
        create,
    ] {
        apply(&mut image, &step).unwrap();
    }
    image
}

fn lose_first(image: &Image, accepts_data_loss: bool) -> Command {
    let lost = BTreeSet::from([PartitionId::new(topic_id(1), 0)]);
    let encoded = command(image, &lost, accepts_data_loss).encode().unwrap();
    Command::decode(&encoded).unwrap()
}

fn partition(image: &Image, index: usize) -> PartitionMeta {
    image.topic("t").unwrap().partitions[index].clone()
}

#[test]
fn only_lost_replicas_leave_the_isr_and_the_old_incarnation_cannot_rejoin() {
    let mut image = image_with(&[&[1, 2], &[1, 2]]);
    let (intact, lose) = (partition(&image, 1), lose_first(&image, false));
    apply(&mut image, &lose).unwrap();
    let left = partition(&image, 0);
    assert_eq!(
        (left.leader, left.isr.clone()),
        (NodeId::NONE, vec![NodeId(2)])
    );
    assert_eq!(partition(&image, 1), intact);

    let expansion = Command::ChangePartitions {
        nodes: Vec::new(),
        partitions: vec![PartitionChange {
            topic: topic_id(1),
            index: 0,
            version: left.version,
            leader: NodeId(2),
            isr: vec![NodeId(2), NodeId(1)],
            replicas: Vec::new(),
            unclean: false,
            judged: vec![(NodeId(1), INCARNATION)],
        }],
    };
    apply(&mut image, &expansion).unwrap();
    assert_eq!(partition(&image, 0), left);

    apply(&mut image, &registration(1, 99)).unwrap();
    assert_eq!(
        apply(&mut image, &lose),
        Err(ApplyError::MemberChanged(NodeId(1)))
    );
    assert!(image.is_alive(NodeId(1)));
}

#[test]
fn last_in_sync_replica_is_lost_only_with_consent() {
    let mut image = image_with(&[&[1], &[1]]);
    let before = image.clone();
    let rejected = apply(&mut image, &lose_first(&before, false));
    assert!(
        matches!(rejected, Err(ApplyError::OnlyCopy { partitions: 1, .. })),
        "{rejected:?}"
    );
    assert_eq!(image, before);

    apply(&mut image, &lose_first(&before, true)).unwrap();
    let emptied = partition(&image, 0);
    assert_eq!(
        (emptied.leader, emptied.unclean),
        (NodeId(1), emptied.leader_epoch)
    );
    assert_eq!(partition(&image, 1), partition(&before, 1));
}

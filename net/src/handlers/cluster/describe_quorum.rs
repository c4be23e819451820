//! DescribeQuorum: the voters of the metadata quorum and their offsets. An unresponsive voter shows no progress.

use crate::advertised::AdvertisedBrokers;
use crate::errors;
use crate::handlers::common::rejection::{METADATA_TOPIC, UNKNOWN_TOPIC};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::{Broker, QuorumRole};
use millrace_rt as rt;
use millrace_storage::requests::MetaProgress;
use millrace_types::node_id::NodeId;
use millrace_wire::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState,
    TopicData,
};
use millrace_wire::{ErrorCode, Str};

/// The name of the node's listener.
const LISTENER: &str = "PLAINTEXT";

impl_has_error!(DescribeQuorumResponse: error_code, topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    if !is_for_metadata(&request) {
        return unknown(request);
    }
    let image = service.engine.image();
    match service.engine.metadata.progress().await {
        Ok(progress) => {
            let unreachable = service.engine.metadata.unreachable_members();
            describe(
                &service.advertised(&image),
                progress,
                &unreachable,
                rt::wall_ms(),
            )
        }
        Err(error) => DescribeQuorumResponse {
            error_code: errors::meta(&error).code(),
            error_message: Some(error.to_string().into()),
            ..Default::default()
        },
    }
}

/// Whether the request is for the metadata's only partition, and for no other.
fn is_for_metadata(request: &DescribeQuorumRequest) -> bool {
    let [topic] = &request.topics[..] else {
        return false;
    };
    let indexes = topic.partitions.iter().map(|p| p.partition_index);
    *topic.topic_name == *METADATA_TOPIC && indexes.eq([0])
}

fn unknown(request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.into_iter().map(|topic| TopicData {
        topic_name: topic.topic_name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|requested| PartitionData {
                partition_index: requested.partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
                error_message: Some(Str::from_static(UNKNOWN_TOPIC)),
                ..Default::default()
            })
            .collect(),
    });
    DescribeQuorumResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn describe(
    advertised: &AdvertisedBrokers<'_>,
    progress: MetaProgress,
    unreachable: &[NodeId],
    now_ms: i64,
) -> DescribeQuorumResponse {
    let node = advertised.image.node_id;
    let end = i64::try_from(progress.committed).unwrap_or(i64::MAX);
    let members = &advertised.image.members;
    let with = |seat: QuorumRole| {
        members
            .iter()
            .filter(move |m| m.seat == seat)
            .map(|m| m.node)
    };
    let voters: Vec<NodeId> = if members.is_empty() {
        vec![node]
    } else {
        with(QuorumRole::Voter).collect()
    };
    // Without a controller nobody is fenced, so the metadata alone would show dead voters as caught up.
    let alive = |node: &NodeId| advertised.image.is_alive(*node) && !unreachable.contains(node);
    let state = |node: NodeId| ReplicaState {
        replica_id: node.0,
        log_end_offset: if alive(&node) { end } else { -1 },
        last_fetch_timestamp: if alive(&node) { now_ms } else { -1 },
        last_caught_up_timestamp: if alive(&node) { now_ms } else { -1 },
        ..Default::default()
    };
    let listed = |node_id: NodeId, (host, port): (Str, u16)| Node {
        node_id: node_id.0,
        listeners: vec![Listener {
            name: Str::from_static(LISTENER),
            host,
            port,
        }],
    };
    let address = |broker: &Broker| (broker.host.clone().into(), broker.port);
    let others = advertised.image.brokers.iter();
    let others =
        others.filter(|broker| broker.id != node && members.iter().any(|m| m.node == broker.id));
    let others = others.map(|broker| listed(broker.id, address(broker)));
    DescribeQuorumResponse {
        topics: vec![TopicData {
            topic_name: Str::from_static(METADATA_TOPIC),
            partitions: vec![PartitionData {
                leader_id: progress.leader.0,
                leader_epoch: i32::try_from(progress.term).unwrap_or(i32::MAX),
                high_watermark: end,
                current_voters: voters.into_iter().map(state).collect(),
                observers: with(QuorumRole::Observer).map(state).collect(),
                ..Default::default()
            }],
        }],
        nodes: [listed(node, advertised.bootstrap())]
            .into_iter()
            .chain(others)
            .collect(),
        ..Default::default()
    }
}

//! ListPartitionReassignments. As in Kafka, unknown partitions and those without a reassignment are left out.

use crate::advertised::AdvertisedBrokers;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Topic;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use std::collections::{BTreeMap, BTreeSet};

impl_has_error!(ListPartitionReassignmentsResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = service.engine.image();
    let advertised = service.advertised(&image);
    let mut wanted: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics.iter().flatten() {
        wanted
            .entry(&topic.name)
            .or_default()
            .extend(&topic.partition_indexes);
    }
    let mut topics = Vec::new();
    for topic in image.summary().unsettled_topics() {
        let indexes = wanted.get(topic.name.as_str());
        let is_wanted = |id: &PartitionId| {
            request.topics.is_none() || indexes.is_some_and(|all| all.contains(&id.index))
        };
        let ongoing = topic
            .partition_ids()
            .filter(is_wanted)
            .filter_map(|id| ongoing(&advertised, topic, id));
        let partitions: Vec<_> = ongoing.collect();
        if !partitions.is_empty() {
            let name = topic.name.clone().into();
            topics.push(OngoingTopicReassignment { name, partitions });
        }
    }
    topics.sort_by_key(|topic| topic.name.to_string());
    ListPartitionReassignmentsResponse {
        topics,
        ..Default::default()
    }
}

fn ongoing(
    advertised: &AdvertisedBrokers<'_>,
    topic: &Topic,
    id: PartitionId,
) -> Option<OngoingPartitionReassignment> {
    let meta = &topic.partitions[id.index as usize];
    let reassignment = meta.reassignment.as_ref()?;
    let broker = |node: NodeId| advertised.broker_id(node, id);
    let sorted = |mut brokers: Vec<i32>| {
        brokers.sort_unstable();
        brokers
    };
    Some(OngoingPartitionReassignment {
        partition_index: id.index,
        replicas: meta.replicas.iter().copied().map(broker).collect(),
        adding_replicas: sorted(reassignment.adding().map(broker).collect()),
        removing_replicas: sorted(
            meta.replicas[reassignment.to.len()..]
                .iter()
                .copied()
                .map(broker)
                .collect(),
        ),
    })
}

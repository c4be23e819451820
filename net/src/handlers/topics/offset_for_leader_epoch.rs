//! OffsetForLeaderEpoch: returns the end offset of a leader epoch, which consumers use to detect log truncation.
//! The epoch and the end offset are either both known or both -1.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::partitions::for_each_owned_partition;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_types::{LeaderEpoch, PartitionId};
use millrace_wire::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use millrace_wire::{ApiKey, ErrorCode};

impl_has_error!(OffsetForLeaderEpochResponse: topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: OffsetForLeaderEpochRequest,
    client: &ClientContext,
) -> OffsetForLeaderEpochResponse {
    let image = service.engine.image();
    let mut authorizer = client.authorizer_for(&image);
    if authorizer.allows_cluster(Operation::ClusterAction) {
        // Another broker asks, for any topic.
        authorizer = Authorizer::ALLOW_ALL;
    }
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &authorizer,
        operation: Operation::Describe,
    };
    let topics = request.topics.into_iter().map(|t| (t.topic, t.partitions));
    let topics = for_each_owned_partition(
        service,
        ApiKey::OffsetForLeaderEpoch,
        known,
        topics.collect(),
        |partition| partition.partition,
        |topic, partition| handle_partition(service, topic, partition),
        |topic, partitions| OffsetForLeaderTopicResult { topic, partitions },
    );
    OffsetForLeaderEpochResponse {
        topics: topics.await,
        ..Default::default()
    }
}

async fn handle_partition(
    service: &Service,
    topic: Result<&Topic, ErrorCode>,
    partition: OffsetForLeaderPartition,
) -> EpochEndOffset {
    let mut response = EpochEndOffset {
        partition: partition.partition,
        ..Default::default()
    };
    let topic = match topic {
        Ok(topic) => topic,
        Err(error) => {
            response.error_code = error.code();
            return response;
        }
    };
    let id = PartitionId::new(topic.id, partition.partition);
    let end = service.engine.partitions.end_of_epoch(
        id,
        LeaderEpoch(partition.current_leader_epoch),
        LeaderEpoch(partition.leader_epoch),
    );
    match end.await {
        Ok(end) => {
            response.leader_epoch = end.epoch.0;
            response.end_offset = end.end_offset.0;
        }
        Err(error) => response.error_code = errors::partition(&error).code(),
    }
    response
}

//! DescribeProducers: lists the producers of a partition, with the first offset of every open transaction.
//! The coordinator epoch is not stored, so it is reported as -1.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::partitions::for_each_partition;
use crate::handlers::common::rejection::{TOPIC_DENIED, UNKNOWN_TOPIC};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_storage::requests::ActiveProducer;
use millrace_types::{Offset, PartitionId};
use millrace_wire::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeSet;

impl_has_error!(DescribeProducersResponse: topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeProducersRequest,
    client: &ClientContext,
) -> DescribeProducersResponse {
    let image = service.engine.image();
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &client.authorizer_for(&image),
        operation: Operation::Read,
    };
    let mut seen = BTreeSet::new();
    // Repeated partitions are rejected: a response may be large for a small request.
    let requested: Vec<(Str, Vec<(i32, bool)>)> = request
        .topics
        .into_iter()
        .map(|topic| {
            let indexes = topic.partition_indexes.into_iter();
            let indexes = indexes.map(|index| (index, !seen.insert((topic.name.clone(), index))));
            (topic.name.clone(), indexes.collect())
        })
        .collect();
    let topics = for_each_partition(
        known,
        requested.into_iter(),
        |topic, (index, twice)| handle_partition(service, topic, index, twice),
        |name, partitions| TopicResponse { name, partitions },
    );
    DescribeProducersResponse {
        topics: topics.await,
        ..Default::default()
    }
}

async fn handle_partition(
    service: &Service,
    topic: Result<&Topic, ErrorCode>,
    index: i32,
    twice: bool,
) -> PartitionResponse {
    let active = match topic {
        Err(error) => Err(error),
        Ok(_) if twice => Err(ErrorCode::InvalidRequest),
        Ok(topic) => {
            let partition = PartitionId::new(topic.id, index);
            let active = service.engine.partitions.active_producers(partition).await;
            active.map_err(|error| errors::partition(&error))
        }
    };
    match active {
        Ok(active) => PartitionResponse {
            partition_index: index,
            active_producers: active.into_iter().map(state).collect(),
            ..Default::default()
        },
        Err(error) => PartitionResponse {
            partition_index: index,
            error_code: error.code(),
            // As in Kafka, only errors of topics have a message.
            error_message: match topic {
                Err(ErrorCode::TopicAuthorizationFailed) => Some(Str::from_static(TOPIC_DENIED)),
                Err(ErrorCode::UnknownTopicOrPartition) => Some(Str::from_static(UNKNOWN_TOPIC)),
                Ok(_) | Err(_) => None,
            },
            ..Default::default()
        },
    }
}

fn state(producer: ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: producer.epoch.0.into(),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp_ms,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.open_since.unwrap_or(Offset::NONE).0,
    }
}

//! DeleteRecords: advances the log start offset of partitions.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::partitions::for_each_owned_partition;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_meta::internal_topics::may_delete_records;
use millrace_rt::{self as rt, Mono};
use millrace_types::{Offset, PartitionId};
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use millrace_wire::{ApiKey, ErrorCode};
use std::time::Duration;

impl_has_error!(DeleteRecordsResponse: topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DeleteRecordsRequest,
    client: &ClientContext,
) -> DeleteRecordsResponse {
    let image = service.engine.image();
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &client.authorizer_for(&image),
        operation: Operation::Delete,
    };
    let deadline = rt::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let topics = request.topics.into_iter().map(|t| (t.name, t.partitions));
    let topics = for_each_owned_partition(
        service,
        ApiKey::DeleteRecords,
        known,
        topics.collect(),
        |partition| partition.partition_index,
        |topic, partition| handle_partition(service, client, topic, partition, deadline),
        |name, partitions| DeleteRecordsTopicResult { name, partitions },
    );
    DeleteRecordsResponse {
        topics: topics.await,
        ..Default::default()
    }
}

async fn handle_partition(
    service: &Service,
    client: &ClientContext,
    topic: Result<&Topic, ErrorCode>,
    partition: DeleteRecordsPartition,
    deadline: Mono,
) -> DeleteRecordsPartitionResult {
    let mut response = DeleteRecordsPartitionResult {
        partition_index: partition.partition_index,
        low_watermark: -1,
        ..Default::default()
    };
    let topic = match topic {
        Ok(topic) => topic,
        Err(error) => {
            response.error_code = error.code();
            return response;
        }
    };
    if !may_delete_records(topic, client.accepts_data_loss.get()) {
        response.error_code = ErrorCode::InvalidTopicException.code();
        return response;
    }
    let id = PartitionId::new(topic.id, partition.partition_index);
    match service
        .engine
        .partitions
        .delete_records_until(id, Offset(partition.offset), deadline)
        .await
    {
        Ok(low_watermark) => response.low_watermark = low_watermark.0,
        Err(error) => response.error_code = errors::partition(&error).code(),
    }
    response
}

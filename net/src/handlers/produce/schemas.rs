//! Rejects the batches whose schema IDs their topic does not accept.

use super::{MESSAGE_VERSION_MIN, PendingResponse, RECORD_ERRORS_MAX};
use crate::service::Service;
use millrace_base::error::PartitionError;
use millrace_engine::api::Prepared;
use millrace_meta::Image;
use millrace_storage::requests::AppendItem;
use millrace_wire::produce::BatchIndexAndErrorMessage;

pub(super) async fn validate(
    service: &Service,
    image: &Image,
    items: &[AppendItem],
    prepared: &mut Prepared,
    reply: &mut PendingResponse,
    version: i16,
) {
    let mut record_errors_left = RECORD_ERRORS_MAX;
    for (index, tags) in prepared.take_schema_tags() {
        let topic = image
            .topic_by_id(items[index].partition.topic)
            .expect("the item was resolved in this image");
        let verdict = match service.schema_checker.get() {
            Some(checker) => checker.check(&service.engine, topic, &tags).await,
            None => Err("this broker has no schema registry".to_owned()),
        };
        let (error, message) = match verdict.as_deref() {
            Ok([]) => continue,
            Ok([(record, why), ..]) => (
                PartitionError::InvalidRecord("schema validation failed"),
                format!("record {record}: {why}"),
            ),
            Err(why) => (
                PartitionError::Busy,
                format!("cannot validate schema IDs: {why}"),
            ),
        };
        prepared.reject(index, error);
        if version < MESSAGE_VERSION_MIN {
            continue;
        }
        let (topic_at, partition_at) = reply.items[index];
        let response = &mut reply.response.responses[topic_at as usize].partition_responses
            [partition_at as usize];
        response.error_message = Some(message.into());
        let invalid = verdict.into_iter().flatten().take(record_errors_left);
        response.record_errors = invalid
            .map(|(batch_index, why)| BatchIndexAndErrorMessage {
                batch_index,
                batch_index_error_message: Some(why.into()),
            })
            .collect();
        response
            .record_errors
            .dedup_by_key(|error| error.batch_index);
        record_errors_left -= response.record_errors.len();
    }
}

//! WriteTxnMarkers: writes transaction markers to partitions, for other brokers and for tools that abort hanging transactions.

use crate::authorizer::Authorizer;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::items::for_each;
use crate::handlers::common::partitions::{for_each_partition, has_partition};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_storage::requests::TxnMarker;
use millrace_types::{PartitionId, ProducerEpoch};
use millrace_wire::ErrorCode;
use millrace_wire::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

impl_has_error!(WriteTxnMarkersResponse: markers.topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let image = service.engine.image();
    // A client that may write markers may do so everywhere.
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &Authorizer::ALLOW_ALL,
        operation: Operation::Write,
    };
    let markers = for_each(request.markers, |marker| {
        handle_marker(service, known, marker)
    });
    WriteTxnMarkersResponse {
        markers: markers.await,
    }
}

async fn handle_marker(
    service: &Service,
    all: AuthorizedTopics<'_>,
    request: WritableTxnMarker,
) -> WritableTxnMarkerResult {
    let topics = request.topics.into_iter();
    let topics = topics.map(|topic| (topic.name, topic.partition_indexes));
    let marker = |partition: PartitionId| TxnMarker {
        partition,
        producer_id: request.producer_id,
        producer_epoch: ProducerEpoch(request.producer_epoch),
        coordinator_epoch: request.coordinator_epoch,
        commit: request.transaction_result,
        transaction_version: request.transaction_version.into(),
    };
    let write = |known: Result<&Topic, ErrorCode>, index: i32| {
        let id = known
            .ok()
            .filter(|topic| has_partition(topic, index))
            .map(|topic| PartitionId::new(topic.id, index));
        let write = id.map(|id| service.engine.transactions.write_marker(marker(id)));
        async move {
            let code = match write {
                None => ErrorCode::UnknownTopicOrPartition,
                Some(write) => match write.await {
                    Ok(_) => ErrorCode::None,
                    Err(error) => errors::partition(&error),
                },
            };
            WritableTxnMarkerPartitionResult {
                partition_index: index,
                error_code: code.code(),
            }
        }
    };
    let answer = |name, partitions| WritableTxnMarkerTopicResult { name, partitions };
    WritableTxnMarkerResult {
        producer_id: request.producer_id,
        topics: for_each_partition(all, topics, write, answer).await,
    }
}

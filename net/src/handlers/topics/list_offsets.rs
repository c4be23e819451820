//! ListOffsets: looks up offsets by timestamp, and the earliest and latest offsets.
//! A special timestamp that the request's version does not support is rejected, not treated as a time.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::partitions::for_each_owned_partition;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_storage::requests::{ListedOffset, OffsetSpec};
use millrace_types::{LeaderEpoch, PartitionId};
use millrace_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use millrace_wire::{ApiKey, ErrorCode, Str};
use std::collections::BTreeSet;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// With this replica ID, the latest offset is the log end offset instead of the high watermark.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// First version with leader epochs.
const EPOCH_VERSION_MIN: i16 = 4;

impl_has_error!(ListOffsetsResponse: topics.partitions.error_code);

/// The offset that a timestamp stands for; `None` if the version does not have it.
fn spec(timestamp: i64, version: i16, read_committed: bool) -> Option<OffsetSpec> {
    match timestamp {
        0.. => Some(OffsetSpec::At {
            timestamp_ms: timestamp,
            read_committed,
        }),
        LATEST => Some(OffsetSpec::Latest { read_committed }),
        EARLIEST => Some(OffsetSpec::Earliest),
        MAX_TIMESTAMP if version >= 7 => Some(OffsetSpec::MaxTimestamp { read_committed }),
        EARLIEST_LOCAL if version >= 8 => Some(OffsetSpec::EarliestLocal),
        LATEST_TIERED if version >= 9 => Some(OffsetSpec::LatestTiered),
        // `OffsetSpec` has no variant for the offset after that one.
        EARLIEST_PENDING_UPLOAD if version >= 11 => Some(OffsetSpec::LatestTiered),
        i64::MIN..=-1 => None,
    }
}

pub(crate) async fn handle(
    service: &Service,
    mut request: ListOffsetsRequest,
    version: i16,
    client: &ClientContext,
) -> ListOffsetsResponse {
    let read_committed = request.isolation_level == 1;
    let sees_log_end = request.replica_id == DEBUGGING_REPLICA_ID;
    let image = service.engine.image();
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &client.authorizer_for(&image),
        operation: Operation::Describe,
    };
    let repeated = remove_repeated(&mut request.topics);
    let topics = request.topics.into_iter().map(|t| (t.name, t.partitions));
    let is_repeated = |topic: &Topic, index| {
        !repeated.is_empty() && repeated.contains(&(Str::from(topic.name.to_string()), index))
    };
    let topics = for_each_owned_partition(
        service,
        ApiKey::ListOffsets,
        known,
        topics.collect(),
        |partition: &ListOffsetsPartition| partition.partition_index,
        |topic, partition| {
            let repeated = topic.is_ok_and(|topic| is_repeated(topic, partition.partition_index));
            let spec = spec(partition.timestamp, version, read_committed);
            handle_partition(
                service,
                topic,
                partition,
                version,
                spec,
                sees_log_end,
                repeated,
            )
        },
        |name, partitions| ListOffsetsTopicResponse { name, partitions },
    );
    ListOffsetsResponse {
        topics: topics.await,
        ..Default::default()
    }
}

/// Removes repeated partitions, so that each has one result, and returns them. Kafka rejects them: a few bytes could
/// cause many searches by time.
fn remove_repeated(topics: &mut Vec<ListOffsetsTopic>) -> BTreeSet<(Str, i32)> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    topics.retain_mut(|topic| {
        let name = &topic.name;
        let was_empty = topic.partitions.is_empty();
        topic.partitions.retain(|requested| {
            let key = (name.clone(), requested.partition_index);
            let is_first = seen.insert(key.clone());
            if !is_first {
                repeated.insert(key);
            }
            is_first
        });
        was_empty || !topic.partitions.is_empty()
    });
    repeated
}

async fn handle_partition(
    service: &Service,
    topic: Result<&Topic, ErrorCode>,
    requested: ListOffsetsPartition,
    version: i16,
    spec: Option<OffsetSpec>,
    sees_log_end: bool,
    repeated: bool,
) -> ListOffsetsPartitionResponse {
    let result = match (topic, spec.ok_or(ErrorCode::UnsupportedVersion)) {
        (Err(error), _) => Err(error),
        (Ok(_), _) if repeated => Err(ErrorCode::InvalidRequest),
        (Ok(_), Err(error)) => Err(error),
        (Ok(topic), Ok(spec)) => {
            let partition = PartitionId::new(topic.id, requested.partition_index);
            let (partitions, epoch) = (
                &service.engine.partitions,
                LeaderEpoch(requested.current_leader_epoch),
            );
            let listed = match requested.timestamp {
                EARLIEST_PENDING_UPLOAD => partitions.first_pending_upload(partition, epoch).await,
                LATEST if sees_log_end => partitions.log_end_offset(partition, epoch).await,
                _ => partitions.list_offset(partition, epoch, spec).await,
            };
            listed.map_err(|error| errors::partition(&error))
        }
    };
    let mut response = ListOffsetsPartitionResponse {
        partition_index: requested.partition_index,
        ..Default::default()
    };
    match result {
        Ok(ListedOffset {
            offset,
            timestamp_ms,
            leader_epoch,
        }) => {
            response.offset = offset.0;
            response.timestamp = timestamp_ms;
            if version >= EPOCH_VERSION_MIN {
                response.leader_epoch = leader_epoch.0;
            }
        }
        Err(error) => response.error_code = error.code(),
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_partition_of_the_same_topic_is_twice() {
        let topic = |name: &'static str, partitions: &[i32]| ListOffsetsTopic {
            name: name.into(),
            partitions: partitions
                .iter()
                .map(|index| ListOffsetsPartition {
                    partition_index: *index,
                    ..Default::default()
                })
                .collect(),
        };
        let mut topics = vec![
            topic("a", &[0, 1, 2]),
            topic("b", &[0, 1]),
            topic("a", &[1, 3, 3, 3]),
        ];
        let repeated: Vec<_> = remove_repeated(&mut topics).into_iter().collect();
        assert_eq!(repeated, [("a".into(), 1), ("a".into(), 3)]);
        let once = [
            topic("a", &[0, 1, 2]),
            topic("b", &[0, 1]),
            topic("a", &[3]),
        ];
        assert_eq!(topics, once);
    }

    #[test]
    fn special_timestamps_begin_with_their_versions() {
        let first_version = |timestamp| (1..=11).find(|v| spec(timestamp, *v, false).is_some());
        assert_eq!(first_version(LATEST), Some(1));
        assert_eq!(first_version(EARLIEST), Some(1));
        assert_eq!(first_version(MAX_TIMESTAMP), Some(7));
        assert_eq!(first_version(EARLIEST_LOCAL), Some(8));
        assert_eq!(first_version(LATEST_TIERED), Some(9));
        assert_eq!(first_version(EARLIEST_PENDING_UPLOAD), Some(11));
        assert_eq!(first_version(-7), None);
        assert_eq!(first_version(i64::MIN), None);
        for read_committed in [false, true] {
            let at = OffsetSpec::At {
                timestamp_ms: 0,
                read_committed,
            };
            assert_eq!(spec(0, 1, read_committed), Some(at));
        }
        assert_eq!(
            spec(LATEST, 2, true),
            Some(OffsetSpec::Latest {
                read_committed: true
            })
        );
    }
}

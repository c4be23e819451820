//! Selects the offsets of an OffsetCommit or TxnOffsetCommit request that go to the coordinator, and merges in its results.

use super::authorized_topics::AuthorizedTopics;
use super::change::try_catch_up;
use super::partitions::has_partition;
use crate::service::Service;
use millrace_coord::types::OffsetToCommit;
use millrace_meta::Topic;
use millrace_types::{LeaderEpoch, Offset, TopicId};
use millrace_wire::{ErrorCode, Str};
use uuid::Uuid;

/// An offset as a request has it.
pub(crate) struct RequestedOffset {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Option<Str>,
}

/// A topic of the request, with the index and the error of each of its partitions.
pub(crate) struct TopicResult {
    pub(crate) name: Str,
    pub(crate) id: Uuid,
    pub(crate) partitions: Vec<(i32, ErrorCode)>,
}

/// The results of a request, in its order. The partitions without an error are those that wait for the coordinator.
pub(crate) struct PendingCommit(Vec<TopicResult>);

impl PendingCommit {
    /// Fills in the coordinator's results, one for each offset that [`select_offsets`] returned.
    pub(crate) fn complete(
        mut self,
        mut results: impl Iterator<Item = ErrorCode>,
    ) -> impl Iterator<Item = TopicResult> {
        let partitions = self.0.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (_, error) in partitions.filter(|(_, error)| *error == ErrorCode::None) {
            *error = results.next().expect("one result per offset");
        }
        assert!(results.next().is_none(), "one result per offset");
        self.0.into_iter()
    }
}

/// Catches up on the metadata if it lacks a topic, given by name or ID, or the highest requested partition of one. The client may
/// just have created that partition through another node.
pub(crate) async fn await_partitions<'a>(
    service: &Service,
    mut topics: impl Iterator<Item = (&'a str, Uuid, Option<i32>)>,
) {
    let image = service.engine.image();
    let knows_all = topics.all(|(name, id, highest)| {
        let topic = image
            .topic(name)
            .or_else(|| image.topic_by_id(TopicId(id.into_bytes())));
        topic.is_some_and(|topic| highest.is_none_or(|index| has_partition(topic, index)))
    });
    if !knows_all {
        try_catch_up(service).await;
    }
}

/// Returns the offsets of the partitions that exist and that the client may read. Topics are looked up by ID if `by_id`,
/// otherwise by name. If the whole request is `denied`, every partition gets that error.
pub(crate) fn select_offsets(
    known: AuthorizedTopics<'_>,
    by_id: bool,
    denied: Option<ErrorCode>,
    topics: impl Iterator<Item = (Str, Uuid, impl Iterator<Item = RequestedOffset>)>,
) -> (Vec<OffsetToCommit>, PendingCommit) {
    let mut offsets = Vec::new();
    let results = topics.map(|(name, id, requested)| {
        let topic = match denied {
            Some(error) => Err(error),
            None if by_id => known.by_id(&id),
            None => known.by_name(&name),
        };
        let partitions = requested.map(|requested| {
            let index = requested.partition;
            let error = match topic {
                Ok(topic) if has_partition(topic, index) => {
                    offsets.push(to_commit(topic, requested));
                    ErrorCode::None
                }
                Ok(_) => ErrorCode::UnknownTopicOrPartition,
                Err(error) => error,
            };
            (index, error)
        });
        let partitions = partitions.collect();
        TopicResult {
            name,
            id,
            partitions,
        }
    });
    let pending = PendingCommit(results.collect());
    (offsets, pending)
}

fn to_commit(topic: &Topic, requested: RequestedOffset) -> OffsetToCommit {
    let metadata = requested.metadata;
    OffsetToCommit {
        topic: topic.name.clone(),
        topic_id: topic.id,
        partition: requested.partition,
        offset: Offset(requested.offset),
        leader_epoch: LeaderEpoch(requested.leader_epoch),
        metadata: metadata.map_or_else(String::new, |text| text.to_string()),
    }
}

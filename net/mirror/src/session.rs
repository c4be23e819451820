//! The client's side of an incremental fetch session (KIP-227), so that idle partitions cost neither side anything per request.

use crate::{check, runs};
use bytes::Bytes;
use millrace_engine::mirror::source::{
    ResourceResult, SourceFetch, SourcePartition, SourceRecords,
};
use millrace_types::{Offset, PartitionId, TopicId};
use millrace_wire::Str;
use millrace_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::rc::Rc;
use uuid::Uuid;

/// Later versions add only what replicas send.
pub(crate) const VERSION_MAX: i16 = 16;
const FINAL_EPOCH: i32 = -1;

struct Member {
    partition: SourcePartition,
    offset: Offset,
    /// The log start offset and the high watermark of the last response.
    bounds: Option<(Offset, Offset)>,
}

#[derive(Default)]
pub(crate) struct FetchSession {
    /// 0 while the broker has no session for this connection. Each request then lists all partitions.
    id: i32,
    epoch: i32,
    members: BTreeMap<PartitionId, Member>,
    /// Before Kafka 3.1, responses name their topics.
    topic_ids: BTreeMap<Rc<str>, TopicId>,
    /// The partitions that the last request has changed. The caller needs their bounds, even if those are the same.
    changed: BTreeSet<PartitionId>,
    /// A full request begins after this partition, so that all get their turn.
    last_served: Option<PartitionId>,
}

fn topic_of(partition: &SourcePartition) -> (TopicId, &str) {
    (partition.id.topic, &partition.topic)
}

impl FetchSession {
    pub fn request(&mut self, fetch: SourceFetch) -> FetchRequest {
        self.changed = fetch
            .changed
            .iter()
            .map(|(partition, _)| partition.id)
            .collect();
        // A broker would remove a partition that is in both lists.
        let removed = fetch.removed.iter().filter(|id| !self.changed.contains(id));
        let removed: Vec<Member> = removed.filter_map(|id| self.members.remove(id)).collect();
        for (partition, offset) in fetch.changed {
            self.topic_ids
                .insert(partition.topic.clone(), partition.id.topic);
            let bounds = self
                .members
                .get(&partition.id)
                .and_then(|known| known.bounds);
            self.members.insert(
                partition.id,
                Member {
                    partition,
                    offset,
                    bounds,
                },
            );
        }
        for gone in &removed {
            let of_topic = PartitionId::new(gone.partition.id.topic, 0)
                ..=PartitionId::new(gone.partition.id.topic, i32::MAX);
            if self.members.range(of_topic).next().is_none()
                && self.topic_ids.get(&gone.partition.topic) == Some(&gone.partition.id.topic)
            {
                self.topic_ids.remove(&gone.partition.topic);
            }
        }
        let listed: Vec<&Member> = match (self.id, self.last_served) {
            (0, None) => self.members.values().collect(),
            (0, Some(last)) => {
                let rotated = self
                    .members
                    .range((Excluded(last), Unbounded))
                    .chain(self.members.range((Unbounded, Included(last))));
                rotated.map(|(_, member)| member).collect()
            }
            _ => self.changed.iter().map(|id| &self.members[id]).collect(),
        };
        let position = |member: &Member| FetchPartition {
            partition: member.partition.id.index,
            current_leader_epoch: member.partition.leader_epoch.0,
            fetch_offset: member.offset.0,
            partition_max_bytes: fetch.partition_bytes_max as i32,
            ..FetchPartition::default()
        };
        let topics = runs(
            listed
                .into_iter()
                .map(|member| (topic_of(&member.partition), position(member))),
        );
        let forgotten = runs(
            removed
                .iter()
                .filter(|_| self.id != 0)
                .map(|gone| (topic_of(&gone.partition), gone.partition.id.index)),
        );
        let names =
            |(id, name): (TopicId, &str)| (Str::from(name.to_owned()), Uuid::from_bytes(id.0));
        FetchRequest {
            max_wait_ms: fetch.wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes: fetch.bytes_max as i32,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: topics
                .into_iter()
                .map(|(topic, partitions)| (names(topic), partitions))
                .map(|((topic, topic_id), partitions)| FetchTopic {
                    topic,
                    topic_id,
                    partitions,
                })
                .collect(),
            forgotten_topics_data: forgotten
                .into_iter()
                .map(|(topic, partitions)| (names(topic), partitions))
                .map(|((topic, topic_id), partitions)| ForgottenTopic {
                    topic,
                    topic_id,
                    partitions,
                })
                .collect(),
            ..FetchRequest::default()
        }
    }

    /// Returns the request that ends the broker's session, if there is one.
    pub fn close(&mut self) -> Option<FetchRequest> {
        let session_id = std::mem::take(self).id;
        (session_id != 0).then(|| FetchRequest {
            session_id,
            session_epoch: FINAL_EPOCH,
            ..FetchRequest::default()
        })
    }

    /// # Errors
    /// The broker has rejected a full request. After an incremental one, the next request begins a new session.
    pub fn on_response(
        &mut self,
        response: FetchResponse,
    ) -> ResourceResult<Vec<(PartitionId, ResourceResult<SourceRecords>)>> {
        if let Err(error) = check(response.error_code) {
            self.epoch = 0;
            return if std::mem::take(&mut self.id) == 0 {
                Err(error)
            } else {
                Ok(Vec::new())
            };
        }
        self.epoch = if response.session_id == 0 {
            0
        } else {
            self.epoch.checked_add(1).unwrap_or(1)
        };
        self.id = response.session_id;
        let mut results = Vec::new();
        for topic in response.responses {
            let by_id = (!topic.topic_id.is_nil()).then(|| TopicId(topic.topic_id.into_bytes()));
            let Some(topic_id) =
                by_id.or_else(|| self.topic_ids.get(topic.topic.as_str()).copied())
            else {
                continue;
            };
            for data in topic.partitions {
                let id = PartitionId::new(topic_id, data.partition_index);
                let Some(member) = self.members.get_mut(&id) else {
                    continue;
                };
                let result = check(data.error_code).map(|()| SourceRecords {
                    log_start: Offset(data.log_start_offset.max(0)),
                    high_watermark: Offset(data.high_watermark),
                    batches: data.records.to_bytes().unwrap_or_default(),
                });
                member.bounds = result
                    .as_ref()
                    .ok()
                    .map(|records| (records.log_start, records.high_watermark));
                if !data.records.is_empty() {
                    self.last_served = Some(id);
                }
                self.changed.remove(&id);
                results.push((id, result));
            }
        }
        for id in std::mem::take(&mut self.changed) {
            let unchanged = |(log_start, high_watermark)| SourceRecords {
                log_start,
                high_watermark,
                batches: Bytes::new(),
            };
            results.extend(
                self.members[&id]
                    .bounds
                    .map(|bounds| (id, Ok(unchanged(bounds)))),
            );
        }
        Ok(results)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::LeaderEpoch;
    use millrace_wire::fetch::{FetchableTopicResponse, PartitionData};
    use millrace_wire::{ErrorCode, Records};

    fn id(index: i32) -> PartitionId {
        PartitionId::new(TopicId([7; 16]), index)
    }

    /// Returns the request's session ID and epoch, its partitions, and those that it forgets.
    fn request(
        session: &mut FetchSession,
        changed: &[i32],
        removed: &[i32],
    ) -> (i32, i32, Vec<i32>, Vec<i32>) {
        let position = |index: &i32| {
            (
                SourcePartition {
                    id: id(*index),
                    topic: "t".into(),
                    leader_epoch: LeaderEpoch(3),
                },
                Offset(0),
            )
        };
        let fetch = SourceFetch {
            changed: changed.iter().map(position).collect(),
            removed: removed.iter().copied().map(id).collect(),
            ..SourceFetch::default()
        };
        let request = session.request(fetch);
        let listed = request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.partition);
        let forgotten = request
            .forgotten_topics_data
            .iter()
            .flat_map(|topic| topic.partitions.clone());
        (
            request.session_id,
            request.session_epoch,
            listed.collect(),
            forgotten.collect(),
        )
    }

    /// Responds by topic name, with records for `served`. Returns the partitions that the caller sees.
    fn respond(session: &mut FetchSession, session_id: i32, served: &[i32]) -> Vec<i32> {
        let data = |index: &i32| PartitionData {
            partition_index: *index,
            high_watermark: 9,
            records: Records::One(Bytes::from_static(b"batch")),
            ..PartitionData::default()
        };
        let topic = FetchableTopicResponse {
            topic: "t".into(),
            partitions: served.iter().map(data).collect(),
            ..Default::default()
        };
        let results = session.on_response(FetchResponse {
            session_id,
            responses: vec![topic],
            ..FetchResponse::default()
        });
        results
            .unwrap()
            .into_iter()
            .map(|(id, _)| id.index)
            .collect()
    }

    #[test]
    fn incremental_request_lists_only_changes() {
        let mut session = FetchSession::default();
        assert_eq!(
            request(&mut session, &[0, 1, 2], &[]),
            (0, 0, vec![0, 1, 2], vec![])
        );
        respond(&mut session, 5, &[0, 1, 2]);
        assert_eq!(request(&mut session, &[1], &[2]), (5, 1, vec![1], vec![2]));
    }

    #[test]
    fn partition_that_rejoins_stays_in_the_session_and_gets_its_bounds() {
        let mut session = FetchSession::default();
        request(&mut session, &[0, 1], &[]);
        respond(&mut session, 5, &[0, 1]);
        assert_eq!(request(&mut session, &[1], &[1]), (5, 1, vec![1], vec![]));
        assert_eq!(respond(&mut session, 5, &[]), [1]);
    }

    #[test]
    fn only_an_open_session_is_closed() {
        let mut session = FetchSession::default();
        request(&mut session, &[0], &[]);
        respond(&mut session, 5, &[0]);
        let last = session.close().unwrap();
        assert_eq!(
            (last.session_id, last.session_epoch, last.topics.len()),
            (5, -1, 0)
        );
        assert!(session.close().is_none());
    }

    #[test]
    fn evicted_session_starts_anew() {
        let mut session = FetchSession::default();
        request(&mut session, &[0, 1], &[]);
        respond(&mut session, 5, &[]);
        request(&mut session, &[], &[]);
        let evicted = FetchResponse {
            error_code: ErrorCode::FetchSessionIdNotFound.code(),
            ..FetchResponse::default()
        };
        assert!(session.on_response(evicted.clone()).unwrap().is_empty());
        assert_eq!(request(&mut session, &[], &[]), (0, 0, vec![0, 1], vec![]));
        assert!(session.on_response(evicted).is_err());
    }

    #[test]
    fn partitions_take_turns_without_a_session() {
        let mut session = FetchSession::default();
        request(&mut session, &[0, 1, 2], &[]);
        respond(&mut session, 0, &[0]);
        assert_eq!(
            request(&mut session, &[0], &[]),
            (0, 0, vec![1, 2, 0], vec![])
        );
    }
}

//! A group's committed offsets, and the pending offsets of open transactions.
//!
//! Of the commits to a partition that took effect, the last one wins, both live and on replay.

use super::consumer::GroupMetadataView;
use super::records::{OffsetValue, offset_record};
use super::types::{CommittedOffset, FetchOffsets, FetchedOffsets, OffsetToCommit, TimedOffset};
use millrace_records::key_values::KeyValue;
use millrace_types::{LeaderEpoch, Offset};
use std::collections::{BTreeMap, BTreeSet};

/// Memory of a committed offset, and of one in an open transaction, without their texts.
const COMMITTED_BYTES: usize = 96;
const PENDING_BYTES: usize = 128;

/// The response for a partition without a committed offset.
const NO_OFFSET: CommittedOffset = CommittedOffset {
    offset: Offset::NONE,
    leader_epoch: LeaderEpoch::NONE,
    metadata: String::new(),
    unstable: false,
};

/// The response for a partition whose offset an open transaction may change.
const UNSTABLE_OFFSET: CommittedOffset = CommittedOffset {
    offset: Offset::NONE,
    leader_epoch: LeaderEpoch::NONE,
    metadata: String::new(),
    unstable: true,
};

/// Offsets by topic and partition.
type Offsets = BTreeMap<String, BTreeMap<i32, OffsetValue>>;

#[derive(Default, Debug)]
pub struct GroupOffsets {
    committed: Offsets,
    /// Committed in open transactions, by producer id.
    pending: BTreeMap<i64, Offsets>,
    bytes: usize,
}

impl GroupOffsets {
    pub fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
    }

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The committed offsets by topic, with their commit times.
    pub fn timed(&self) -> Vec<(String, Vec<TimedOffset>)> {
        let timed = |(partition, value): (&i32, &OffsetValue)| TimedOffset {
            partition: *partition,
            offset: value.offset,
            commit_ms: value.commit_ms,
        };
        let topics = self.committed.iter();
        topics
            .map(|(topic, partitions)| (topic.clone(), partitions.iter().map(timed).collect()))
            .collect()
    }

    pub fn get(&self, topic: &str, partition: i32) -> Option<&OffsetValue> {
        self.committed.get(topic)?.get(&partition)
    }

    /// Whether a client has committed an offset, as opposed to a mirror.
    pub fn has_local(&self) -> bool {
        let mut values = self.committed.values().flat_map(BTreeMap::values);
        !self.pending.is_empty() || values.any(|value| !value.is_mirrored)
    }

    /// Whether a commit would replace one that takes at least as much memory.
    pub fn has_room_for(&self, offset: &OffsetToCommit) -> bool {
        let old = self.get(&offset.topic, offset.partition);
        old.is_some_and(|old| old.metadata.len() >= offset.metadata.len())
    }

    // Records --------------------------------------------------------------------------------------------------------

    /// Applies a commit, or without a value its tombstone, live and on recovery.
    pub fn apply(&mut self, topic: &str, partition: i32, value: Option<OffsetValue>) {
        match value {
            Some(value) => {
                if !self.pending.is_empty() {
                    // The commit supersedes older ones of open transactions.
                    let commit_ms = value.commit_ms;
                    self.drop_pending(topic, partition, |value| value.commit_ms <= commit_ms);
                }
                self.bytes += committed_bytes(topic, &value);
                let partitions = match self.committed.get_mut(topic) {
                    Some(partitions) => partitions,
                    None => self.committed.entry(topic.to_string()).or_default(),
                };
                if let Some(before) = partitions.insert(partition, value) {
                    self.bytes -= committed_bytes(topic, &before);
                }
            }
            None => {
                self.drop_pending(topic, partition, |_| true);
                let Some(partitions) = self.committed.get_mut(topic) else {
                    return;
                };
                if let Some(before) = partitions.remove(&partition) {
                    self.bytes -= committed_bytes(topic, &before);
                }
                if partitions.is_empty() {
                    self.committed.remove(topic);
                }
            }
        }
    }

    /// Applies a commit of an open transaction, live and on recovery.
    pub fn apply_pending(
        &mut self,
        producer_id: i64,
        topic: &str,
        partition: i32,
        value: OffsetValue,
    ) {
        self.bytes += pending_bytes(topic, &value);
        let offsets = self.pending.entry(producer_id).or_default();
        let partitions = offsets.entry(topic.to_string()).or_default();
        if let Some(before) = partitions.insert(partition, value) {
            self.bytes -= pending_bytes(topic, &before);
        }
    }

    /// Applies the marker that ends a transaction. If it committed, its offsets replace the current ones; those that a later
    /// commit superseded are already gone.
    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        let offsets = self.pending.remove(&producer_id);
        for (topic, partitions) in offsets.unwrap_or_default() {
            for (partition, value) in partitions {
                self.bytes -= pending_bytes(&topic, &value);
                if commit {
                    self.apply(&topic, partition, Some(value));
                }
            }
        }
    }

    fn drop_pending(
        &mut self,
        topic: &str,
        partition: i32,
        is_dropped: impl Fn(&OffsetValue) -> bool,
    ) {
        for offsets in self.pending.values_mut() {
            let Some(partitions) = offsets.get_mut(topic) else {
                continue;
            };
            if !partitions.get(&partition).is_some_and(&is_dropped) {
                continue;
            }
            if let Some(value) = partitions.remove(&partition) {
                self.bytes -= pending_bytes(topic, &value);
            }
            if partitions.is_empty() {
                offsets.remove(topic);
            }
        }
        self.pending.retain(|_, offsets| !offsets.is_empty());
    }

    /// The records of all committed offsets.
    pub fn records(&self, group: &str) -> Vec<KeyValue> {
        let topics = self.committed.iter();
        let all = topics.flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(partition, value)| offset_record(group, topic, *partition, Some(value)))
        });
        all.collect()
    }

    // Commit times ---------------------------------------------------------------------------------------------------

    /// The commit time to store for a commit in a transaction. It is always later than that of any earlier commit to the
    /// partition, even if the wall clock steps back, so comparing times tells which commit came last. Positions in the log
    /// do not: rewriting the log appends old commits again.
    pub fn transactional_commit_ms(&self, topic: &str, partition: i32, wall_ms: i64) -> i64 {
        let at = |offsets: &Offsets| Some(offsets.get(topic)?.get(&partition)?.commit_ms);
        let pending = self.pending.values();
        let last_ms = pending.chain([&self.committed]).filter_map(at).max();
        last_ms.map_or(wall_ms, |last_ms| wall_ms.max(last_ms.saturating_add(1)))
    }

    /// The commit time of a non-transactional commit; only the order relative to open transactions matters.
    pub fn plain_commit_ms(&self, topic: &str, partition: i32, wall_ms: i64) -> i64 {
        if self.is_unstable(topic, partition) {
            self.transactional_commit_ms(topic, partition, wall_ms)
        } else {
            wall_ms
        }
    }

    // Queries --------------------------------------------------------------------------------------------------------

    /// Whether an open transaction may change the committed offset of a partition.
    pub fn is_unstable(&self, topic: &str, partition: i32) -> bool {
        let has = |offsets: &Offsets| {
            let partitions = offsets.get(topic);
            partitions.is_some_and(|partitions| partitions.contains_key(&partition))
        };
        self.pending.values().any(has)
    }

    /// Whether a partition has an offset, committed or in an open transaction.
    pub fn has(&self, topic: &str, partition: i32) -> bool {
        self.get(topic, partition).is_some() || self.is_unstable(topic, partition)
    }

    /// The partitions whose committed offsets match.
    pub fn committed_where(
        &self,
        matches: impl Fn(&str, i32, &OffsetValue) -> bool,
    ) -> Vec<(String, i32)> {
        let mut found = Vec::new();
        for (topic, partitions) in &self.committed {
            let matching = partitions.iter();
            let matching = matching.filter(|(partition, v)| matches(topic, **partition, v));
            found.extend(matching.map(|(partition, _)| (topic.clone(), *partition)));
        }
        found
    }

    /// The partitions with a matching offset, committed or in an open transaction, each once.
    pub fn any_where(&self, matches: impl Fn(&str, &OffsetValue) -> bool) -> Vec<(String, i32)> {
        let mut found = BTreeSet::new();
        for (topic, partitions) in self.committed.iter().chain(self.pending.values().flatten()) {
            let matching = partitions.iter().filter(|(_, v)| matches(topic, v));
            found.extend(matching.map(|(partition, _)| (topic.clone(), *partition)));
        }
        found.into_iter().collect()
    }

    /// OffsetFetch. Offsets that were committed for a deleted topic do not count for a new one of the same name.
    pub fn fetch(&self, request: &FetchOffsets, topics: &dyn GroupMetadataView) -> FetchedOffsets {
        let is_current = |topic: &str, value: &OffsetValue| {
            let now = topics.by_name(topic);
            value.topic_id.is_nil() || now.is_none_or(|now| now.id == value.topic_id)
        };
        let committed = |value: &OffsetValue| CommittedOffset {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.clone(),
            unstable: false,
        };
        let unstable =
            |topic: &str, index: i32| request.require_stable && self.is_unstable(topic, index);
        match &request.topics {
            None => self
                .committed
                .iter()
                .map(|(topic, partitions)| {
                    let one = |(index, v): (&i32, &OffsetValue)| {
                        if unstable(topic, *index) {
                            (*index, UNSTABLE_OFFSET)
                        } else {
                            (*index, committed(v))
                        }
                    };
                    let current = partitions.iter().filter(|(_, v)| is_current(topic, v));
                    (topic.clone(), current.map(one).collect::<Vec<_>>())
                })
                .filter(|(_, partitions)| !partitions.is_empty())
                .collect(),
            Some(topics) => topics
                .iter()
                .map(|(topic, partitions)| {
                    let known = self.committed.get(topic);
                    let one = |index: &i32| {
                        if unstable(topic, *index) {
                            return (*index, UNSTABLE_OFFSET);
                        }
                        let value = known.and_then(|partitions| partitions.get(index));
                        let value = value.filter(|v| is_current(topic, v));
                        (*index, value.map_or(NO_OFFSET, committed))
                    };
                    (topic.clone(), partitions.iter().map(one).collect())
                })
                .collect(),
        }
    }
}

fn committed_bytes(topic: &str, value: &OffsetValue) -> usize {
    COMMITTED_BYTES + topic.len() + value.metadata.len()
}

fn pending_bytes(topic: &str, value: &OffsetValue) -> usize {
    PENDING_BYTES + topic.len() + value.metadata.len()
}

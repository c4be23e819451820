//! The state of one consumer group: the contents of its records, and the indexes derived from them.
//!
//! Persistent state changes only by applying records that the log has accepted, in the same way live and on replay.

use super::records::{ConsumerGroupRecord, MemberValue, ResolvedRegex};
use super::types::{
    Assignment, Assignor, ConsumerConfig, ConsumerState, DescribedConsumer, DescribedConsumerGroup,
    GroupMetadataView, NamedAssignment,
};
use crate::reconcile::{CurrentAssignment, Deadlines};
use crate::step::GroupCtx;
use crate::types::GroupError;
use millrace_records::key_values::KeyValue;
use millrace_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// Memory of a member without its texts and partitions.
const MEMBER_BYTES: usize = 768;
/// Memory of an assigned partition, which is stored in three places.
const PARTITION_BYTES: usize = 48;

/// A member as its records describe it.
#[derive(Clone, Default, Debug)]
pub struct ConsumerMember {
    pub value: MemberValue,
    pub current: CurrentAssignment,
    pub target: Assignment,
    pub deadlines: Deadlines,
}

impl ConsumerMember {
    pub fn is_classic(&self) -> bool {
        self.value.classic.is_some()
    }

    fn bytes(&self) -> usize {
        let value = &self.value;
        let texts: usize = value.topics.iter().map(|t| t.len() + 48).sum();
        let classic = value.classic.iter().flat_map(|c| &c.protocols);
        let classic: usize = classic.map(|(n, b)| n.len() + b.len()).sum();
        let partitions: usize = self.target.values().map(BTreeSet::len).sum();
        MEMBER_BYTES + texts + classic + partitions * PARTITION_BYTES
    }
}

#[derive(Debug, Default)]
pub struct ConsumerGroup {
    id: String,
    pub epoch: i32,
    /// Hash of the subscribed topics when the epoch was bumped.
    pub metadata_hash: i64,
    pub target_epoch: i32,
    pub members: BTreeMap<String, ConsumerMember>,
    pub regexes: BTreeMap<String, ResolvedRegex>,
    /// The log has a record about topics that only older brokers write.
    pub has_partitions_record: bool,
    /// Static members: instance id to member id.
    pub instances: BTreeMap<String, String>,
    /// How many members own each partition: never more than one after a complete batch of records.
    owner_counts: BTreeMap<TopicId, BTreeMap<i32, u32>>,
    bytes: usize,
    /// Version of the topics that the group has taken into account.
    pub seen_topics_version: u64,
    /// When regular expressions may be matched again, in monotonic milliseconds.
    pub regexes_at_ms: u64,
}

impl ConsumerGroup {
    pub fn new(id: &str) -> ConsumerGroup {
        ConsumerGroup {
            id: id.to_string(),
            ..ConsumerGroup::default()
        }
    }

    // Records --------------------------------------------------------------------------------------------------------

    /// Writes records to the log, and applies them.
    pub fn write(
        &mut self,
        records: &[ConsumerGroupRecord],
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        if !records.is_empty() {
            ctx.log.append(&self.encoded(records))?;
        }
        records.iter().for_each(|record| self.apply(record));
        Ok(())
    }

    fn encoded(&self, records: &[ConsumerGroupRecord]) -> Vec<KeyValue> {
        let records = records.iter();
        records.map(|record| record.encode(&self.id)).collect()
    }

    /// Applies a record on recovery. The session of a member starts with its last record.
    pub fn replay(&mut self, record: &ConsumerGroupRecord, now_ms: u64, config: &ConsumerConfig) {
        self.apply(record);
        if let ConsumerGroupRecord::Member(id, Some(_))
        | ConsumerGroupRecord::Current(id, Some(_)) = record
        {
            self.restart_session(id, true, now_ms, config);
        }
    }

    /// Applies a record. The tombstone of the group itself is up to the owner of the group.
    pub fn apply(&mut self, record: &ConsumerGroupRecord) {
        match record {
            ConsumerGroupRecord::Group(Some((epoch, hash))) => {
                (self.epoch, self.metadata_hash) = (*epoch, *hash)
            }
            ConsumerGroupRecord::Group(None) => {}
            ConsumerGroupRecord::Partitions(value) => self.has_partitions_record = value.is_some(),
            ConsumerGroupRecord::Member(id, Some(value)) => {
                self.update_member(id, |member| member.value = value.clone());
            }
            ConsumerGroupRecord::Member(id, None) => {
                self.remove(id);
            }
            ConsumerGroupRecord::TargetEpoch(value) => {
                self.target_epoch = value.map_or(0, |(epoch, _)| epoch)
            }
            // A tombstone does not create a member.
            ConsumerGroupRecord::Target(id, None) | ConsumerGroupRecord::Current(id, None)
                if !self.members.contains_key(id) => {}
            ConsumerGroupRecord::Target(id, value) => {
                self.update_member(id, |member| {
                    member.target = value.clone().unwrap_or_default()
                });
            }
            ConsumerGroupRecord::Current(id, value) => {
                self.update_member(id, |member| {
                    member.current = value.clone().unwrap_or_default()
                });
            }
            ConsumerGroupRecord::Regex(text, value) => match value {
                Some(value) => {
                    self.regexes.insert(text.clone(), value.clone());
                }
                None => {
                    self.regexes.remove(text);
                }
            },
        }
    }

    fn update_member(&mut self, id: &str, f: impl FnOnce(&mut ConsumerMember)) {
        let mut member = self.remove(id).unwrap_or_default();
        f(&mut member);
        self.bytes += id.len() + member.bytes();
        member.current.for_each_held(|&topic, partition| {
            *self
                .owner_counts
                .entry(topic)
                .or_default()
                .entry(partition)
                .or_default() += 1;
        });
        if let Some(instance) = &member.value.instance {
            self.instances.insert(instance.clone(), id.to_string());
        }
        self.members.insert(id.to_string(), member);
    }

    /// Removes a member with everything derived from it.
    fn remove(&mut self, id: &str) -> Option<ConsumerMember> {
        let member = self.members.remove(id)?;
        self.bytes -= id.len() + member.bytes();
        let held = &mut self.owner_counts;
        member.current.for_each_held(|&topic, partition| {
            let partitions = held.get_mut(&topic).expect("held partitions are counted");
            let count = partitions
                .get_mut(&partition)
                .expect("held partitions are counted");
            *count -= 1;
            if *count == 0 {
                partitions.remove(&partition);
                if partitions.is_empty() {
                    held.remove(&topic);
                }
            }
        });
        if let Some(instance) = &member.value.instance
            && self
                .instances
                .get(instance)
                .is_some_and(|known| known == id)
        {
            self.instances.remove(instance);
        }
        Some(member)
    }

    /// The records that delete the group from the log, but not its offsets, in Kafka's order.
    pub fn tombstones(&self) -> Vec<KeyValue> {
        let mut records = Vec::new();
        let ids = || self.members.keys().cloned();
        records.extend(ids().map(|id| ConsumerGroupRecord::Current(id, None)));
        records.extend(ids().map(|id| ConsumerGroupRecord::Target(id, None)));
        records.push(ConsumerGroupRecord::TargetEpoch(None));
        records.extend(ids().map(|id| ConsumerGroupRecord::Member(id, None)));
        records.extend(
            self.regexes
                .keys()
                .map(|r| ConsumerGroupRecord::Regex(r.clone(), None)),
        );
        if self.has_partitions_record {
            records.push(ConsumerGroupRecord::Partitions(None));
        }
        records.push(ConsumerGroupRecord::Group(None));
        self.encoded(&records)
    }

    /// The records that describe the whole group.
    pub fn records(&self) -> Vec<KeyValue> {
        let mut records = Vec::new();
        for (id, member) in &self.members {
            records.push(ConsumerGroupRecord::Member(
                id.clone(),
                Some(member.value.clone()),
            ));
        }
        for (regex, resolved) in &self.regexes {
            records.push(ConsumerGroupRecord::Regex(
                regex.clone(),
                Some(resolved.clone()),
            ));
        }
        records.push(ConsumerGroupRecord::Group(Some((
            self.epoch,
            self.metadata_hash,
        ))));
        for (id, member) in &self.members {
            records.push(ConsumerGroupRecord::Target(
                id.clone(),
                Some(member.target.clone()),
            ));
        }
        records.push(ConsumerGroupRecord::TargetEpoch(Some((
            self.target_epoch,
            0,
        ))));
        for (id, member) in &self.members {
            records.push(ConsumerGroupRecord::Current(
                id.clone(),
                Some(member.current.clone()),
            ));
        }
        self.encoded(&records)
    }

    // Derived state --------------------------------------------------------------------------------------------------

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        let resolved = self.regexes.iter();
        let regexes: usize = resolved
            .map(|(text, r)| text.len() + r.topics.iter().map(|t| t.len() + 48).sum::<usize>())
            .sum();
        size_of::<ConsumerGroup>() + self.bytes + regexes
    }

    /// Whether a member other than the one with the assignment `own` holds a partition.
    pub fn is_held_by_others(
        &self,
        own: &CurrentAssignment,
        topic: TopicId,
        partition: i32,
    ) -> bool {
        let held = self
            .owner_counts
            .get(&topic)
            .and_then(|p| p.get(&partition));
        let own = own.assignment_epoch(&topic, partition).is_some();
        held.copied().unwrap_or(0) > u32::from(own)
    }

    pub fn state(&self) -> ConsumerState {
        let is_at_target = |member: &ConsumerMember| member.current.is_stable_at(self.target_epoch);
        if self.members.is_empty() {
            ConsumerState::Empty
        } else if self.epoch > self.target_epoch {
            ConsumerState::Assigning
        } else if self.members.values().all(is_at_target) {
            ConsumerState::Stable
        } else {
            ConsumerState::Reconciling
        }
    }

    /// The assignor that most members prefer among those that the broker offers, or the broker's default.
    pub fn assignor<'a>(
        members: impl Iterator<Item = &'a MemberValue>,
        config: &ConsumerConfig,
    ) -> Assignor {
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for name in members.filter_map(|member| member.assignor.as_deref()) {
            if let Some(assignor) = Assignor::of_name(name).filter(|a| config.offers(*a)) {
                *votes.entry(assignor).or_default() += 1;
            }
        }
        let most = votes.into_iter().max_by_key(|(_, count)| *count);
        most.map_or(config.assignor, |(assignor, _)| assignor)
    }

    pub fn described(
        &self,
        topics: &dyn GroupMetadataView,
        config: &ConsumerConfig,
    ) -> DescribedConsumerGroup {
        // Partitions that a member still has to revoke are shown as its own.
        let member = |(id, m): (&String, &ConsumerMember)| DescribedConsumer {
            member: id.clone(),
            instance: m.value.instance.clone(),
            rack: m.value.rack.clone(),
            epoch: m.current.epoch,
            client_id: m.value.client_id.clone(),
            client_host: m.value.client_host.clone(),
            topics: m.value.topics.iter().cloned().collect(),
            regex: m.value.regex.clone(),
            assignment: with_topic_names(topics, &m.current.held()),
            target: with_topic_names(topics, &m.target),
            is_classic: m.is_classic(),
        };
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor: ConsumerGroup::assignor(self.members.values().map(|m| &m.value), config)
                .name(),
            members: self.members.iter().map(member).collect(),
        }
    }

    /// The first deadline of any member, in monotonic milliseconds.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let deadlines = self.members.values().filter_map(|m| m.deadlines.next_ms());
        deadlines.min()
    }
}

/// Deleted topics have no name and are left out.
fn with_topic_names(topics: &dyn GroupMetadataView, all: &Assignment) -> NamedAssignment {
    all.iter()
        .filter_map(|(id, p)| Some((*id, topics.name_of(*id)?, p.iter().copied().collect())))
        .collect()
}

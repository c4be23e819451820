//! Plans a change of a consumer group without applying it: the records to write, and the group as it will be after them.

use super::assign::{MemberSubscription, assign};
use super::group::ConsumerGroup;
use super::records::{ConsumerGroupRecord, MemberValue, ResolvedRegex};
use super::subscription::names;
use super::types::{Assignment, ConsumerConfig, GroupMetadataView, MemberUser};
use crate::step::{GroupConfig, GroupCtx};
use millrace_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// The part of a step's context that a plan may depend on.
pub struct PlanInputs<'a> {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    /// Wall-clock milliseconds.
    pub wall_ms: i64,
    pub topics: &'a dyn GroupMetadataView,
    pub config: &'a ConsumerConfig,
    /// Whose expressions may be matched; None for a member of the classic protocol, which has none.
    pub user: Option<&'a MemberUser>,
}

impl<'c> PlanInputs<'c> {
    pub fn new<'a: 'c>(
        ctx: &GroupCtx<'a>,
        config: &'c GroupConfig,
        user: Option<&'c MemberUser>,
    ) -> PlanInputs<'c> {
        PlanInputs {
            now_ms: ctx.now_ms,
            wall_ms: ctx.wall_ms,
            topics: ctx.topics,
            config: &config.consumer,
            user,
        }
    }
}

/// A member that joins or changes.
pub struct ChangedMember {
    pub id: String,
    pub value: MemberValue,
    /// Its target before the change.
    pub target: Assignment,
}

pub struct GroupChangePlan<'a> {
    pub group: &'a ConsumerGroup,
    pub records: Vec<ConsumerGroupRecord>,
    /// Members that leave.
    removed: BTreeSet<String>,
    pub changed: Option<ChangedMember>,
    /// Regular expressions with new matches; None for those that no member uses any more.
    regexes: BTreeMap<String, Option<ResolvedRegex>>,
}

impl GroupChangePlan<'_> {
    pub fn new(group: &ConsumerGroup) -> GroupChangePlan<'_> {
        GroupChangePlan {
            group,
            records: Vec::new(),
            removed: BTreeSet::new(),
            changed: None,
            regexes: BTreeMap::new(),
        }
    }

    /// Removes a member. The order of the records is Kafka's.
    pub fn remove(&mut self, id: &str) {
        self.records
            .push(ConsumerGroupRecord::Current(id.to_string(), None));
        self.records
            .push(ConsumerGroupRecord::Target(id.to_string(), None));
        self.records
            .push(ConsumerGroupRecord::Member(id.to_string(), None));
        self.removed.insert(id.to_string());
    }

    /// Id, value and previous target of each member after the change.
    pub fn members(&self) -> impl Iterator<Item = (&str, &MemberValue, &Assignment)> {
        let changed = self.changed.as_ref();
        let stays = move |id: &str| {
            !self.removed.contains(id) && changed.is_none_or(|changed| changed.id != id)
        };
        let known = self.group.members.iter();
        let known = known.filter(move |(id, _)| stays(id));
        let known = known.map(|(id, m)| (id.as_str(), &m.value, &m.target));
        known.chain(changed.map(|m| (m.id.as_str(), &m.value, &m.target)))
    }

    // Regular expressions --------------------------------------------------------------------------------------------

    pub fn regex(&self, text: &str) -> Option<&ResolvedRegex> {
        match self.regexes.get(text) {
            Some(changed) => changed.as_ref(),
            None => self.group.regexes.get(text),
        }
    }

    pub fn set_regex(&mut self, text: &str, resolved: ResolvedRegex) {
        self.records.push(ConsumerGroupRecord::Regex(
            text.to_string(),
            Some(resolved.clone()),
        ));
        self.regexes.insert(text.to_string(), Some(resolved));
    }

    /// Removes regular expressions that no member uses any more.
    pub fn drop_unused_regexes(&mut self) {
        let used: BTreeSet<&str> = self
            .members()
            .filter_map(|(_, value, _)| value.regex.as_deref())
            .collect();
        let known = self.group.regexes.keys();
        let unused: Vec<String> = known
            .filter(|text| !used.contains(text.as_str()))
            .cloned()
            .collect();
        for text in unused {
            self.records
                .push(ConsumerGroupRecord::Regex(text.clone(), None));
            self.regexes.insert(text, None);
        }
    }

    // Topics ---------------------------------------------------------------------------------------------------------

    /// The existing topics that a member subscribes to.
    pub fn subscribed(
        &self,
        value: &MemberValue,
        topics: &dyn GroupMetadataView,
    ) -> BTreeSet<TopicId> {
        names(value, |text| self.regex(text))
            .filter_map(|name| Some(topics.by_name(name)?.id))
            .collect()
    }

    /// A hash of all subscribed topics, 0 if there are none. It is compared only with other hashes of this function.
    pub fn metadata_hash(&self, topics: &dyn GroupMetadataView) -> i64 {
        let all: BTreeSet<&str> = self
            .members()
            .flat_map(|(_, value, _)| names(value, |text| self.regex(text)))
            .collect();
        let facts = all.into_iter().filter_map(|name| topics.by_name(name));
        facts.fold(0, |hash, facts| facts.add_to_hash(hash))
    }

    // Epochs ---------------------------------------------------------------------------------------------------------

    pub fn bump_epoch(&mut self, hash: i64) -> i32 {
        let epoch = self.group.epoch.saturating_add(1);
        self.records
            .push(ConsumerGroupRecord::Group(Some((epoch, hash))));
        epoch
    }

    /// Whether the planned members prefer a different assignor than the current ones.
    pub fn changes_assignor(&self, config: &ConsumerConfig) -> bool {
        let known = self.group.members.values().map(|member| &member.value);
        let planned = self.members().map(|(_, value, _)| value);
        ConsumerGroup::assignor(known, config) != ConsumerGroup::assignor(planned, config)
    }

    /// Assigns new targets to all members, and returns that of the changed member.
    pub fn update_target_assignment(&mut self, epoch: i32, inputs: &PlanInputs) -> Assignment {
        let mut partitions = BTreeMap::new();
        let mut ids: BTreeMap<String, Option<TopicId>> = BTreeMap::new();
        let mut subscribers = Vec::new();
        for (id, value, target) in self.members() {
            let mut subscribed = BTreeSet::new();
            for name in names(value, |text| self.regex(text)) {
                // Each name is looked up once, not for each member.
                let known = ids.get(name).copied().unwrap_or_else(|| {
                    let facts = inputs.topics.by_name(name);
                    if let Some(facts) = facts {
                        partitions.insert(facts.id, facts.partitions);
                    }
                    let id = facts.map(|facts| facts.id);
                    ids.insert(name.to_string(), id);
                    id
                });
                subscribed.extend(known);
            }
            subscribers.push(MemberSubscription {
                member: id.to_string(),
                instance: value.instance.clone(),
                topics: subscribed,
                previous: target.clone(),
            });
        }
        let values = self.members().map(|(_, value, _)| value);
        let assignor = ConsumerGroup::assignor(values, inputs.config);
        let targets = assign(assignor, &subscribers, &partitions);
        let own = self.changed.as_ref().map(|changed| changed.id.clone());
        let mut target_of_own = Assignment::new();
        for (subscriber, target) in subscribers.into_iter().zip(targets) {
            if Some(&subscriber.member) == own.as_ref() {
                target_of_own = target.clone();
            }
            if target != subscriber.previous {
                self.records
                    .push(ConsumerGroupRecord::Target(subscriber.member, Some(target)));
            }
        }
        let at = ConsumerGroupRecord::TargetEpoch(Some((epoch, inputs.wall_ms)));
        self.records.push(at);
        target_of_own
    }
}

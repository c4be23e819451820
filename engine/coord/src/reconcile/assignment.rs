//! The current assignment of a member, and the epochs that it accepts in requests.

use crate::consumer::JOINING_EPOCH;
use crate::types::GroupError;
use millrace_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// Partitions by key, each with the epoch in which it was assigned to the member.
pub type PartitionEpochs<K = TopicId> = BTreeMap<K, BTreeMap<i32, i32>>;

/// The partitions that a member reports as owned; `None` if the request omits them.
pub type OwnedPartitions<'a, K = TopicId> = Option<&'a [(K, Vec<i32>)]>;

/// How close a member is to its target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberState {
    /// Has its target assignment.
    Stable,
    /// Has to revoke partitions first.
    Unrevoked,
    /// Waits for partitions that other members hold.
    Unreleased,
    /// Written by a newer broker.
    Unknown,
}

impl MemberState {
    const KNOWN: [MemberState; 3] = [
        MemberState::Stable,
        MemberState::Unrevoked,
        MemberState::Unreleased,
    ];

    /// The code in a record. Kafka numbers the states of each group type from another `first`.
    pub fn code(self, first: i8) -> i8 {
        let found = (first..).zip(Self::KNOWN).find(|(_, state)| *state == self);
        found.map_or(i8::MAX, |(code, _)| code)
    }

    pub fn of_code(code: i8, first: i8) -> MemberState {
        let found = (first..).zip(Self::KNOWN).find(|(known, _)| *known == code);
        found.map_or(MemberState::Unknown, |(_, state)| state)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CurrentAssignment<K = TopicId> {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: PartitionEpochs<K>,
    /// Partitions that the member has to revoke, and holds until it reports that it did.
    pub revoking: PartitionEpochs<K>,
}

impl<K> Default for CurrentAssignment<K> {
    fn default() -> CurrentAssignment<K> {
        CurrentAssignment {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: PartitionEpochs::new(),
            revoking: PartitionEpochs::new(),
        }
    }
}

impl<K: Ord + Clone> CurrentAssignment<K> {
    pub fn is_stable_at(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    pub fn is_assigned(&self, key: &K, partition: i32) -> bool {
        let assigned = self.assigned.get(key);
        assigned.is_some_and(|partitions| partitions.contains_key(&partition))
    }

    /// The epoch in which a partition was assigned to the member; `None` if the member does not hold it.
    pub fn assignment_epoch(&self, key: &K, partition: i32) -> Option<i32> {
        [&self.assigned, &self.revoking]
            .into_iter()
            .find_map(|held| held.get(key)?.get(&partition).copied())
    }

    /// Calls `f` once for every partition that the member holds, including those that it has to revoke.
    pub fn for_each_held(&self, mut f: impl FnMut(&K, i32)) {
        for (key, partitions) in &self.assigned {
            partitions.keys().for_each(|partition| f(key, *partition));
        }
        for (key, partitions) in &self.revoking {
            let others = partitions.keys().filter(|p| !self.is_assigned(key, **p));
            others.for_each(|partition| f(key, *partition));
        }
    }

    /// Returns the partitions that are assigned or being revoked.
    pub fn held(&self) -> BTreeMap<K, BTreeSet<i32>> {
        let mut all: BTreeMap<K, BTreeSet<i32>> = BTreeMap::new();
        self.for_each_held(|key, partition| {
            all.entry(key.clone()).or_default().insert(partition);
        });
        all
    }

    /// A heartbeat may also have the previous epoch if the member missed the last response, and 0 if it starts again without partitions.
    pub fn check_epoch(&self, epoch: i32, owned: OwnedPartitions<K>) -> Result<(), GroupError> {
        let is_assigned = |(key, partitions): &(K, Vec<i32>)| {
            partitions.iter().all(|p| self.is_assigned(key, *p))
        };
        let restarts = epoch == JOINING_EPOCH && owned.is_some_and(<[_]>::is_empty);
        let missed_response = epoch < self.epoch
            && epoch == self.previous_epoch
            && owned.is_some_and(|owned| owned.iter().all(is_assigned));
        (epoch == self.epoch || restarts || missed_response).ok_or(GroupError::FencedMemberEpoch)
    }

    /// A commit with an older epoch is valid if the member has held each of its partitions since then. `assigned_at` has the
    /// [`CurrentAssignment::assignment_epoch`] of each.
    pub fn accepts_commit(
        &self,
        epoch: i32,
        mut assigned_at: impl Iterator<Item = Option<i32>>,
    ) -> bool {
        epoch == self.epoch
            || (epoch < self.epoch && assigned_at.all(|at| at.is_some_and(|at| at <= epoch)))
    }
}

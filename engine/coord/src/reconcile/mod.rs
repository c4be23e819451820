//! Reconciles one member with its target assignment (KIP-848): the partitions that it keeps, revokes and receives, and its epoch.
//!
//! A partition is assigned to a member only while no other member owns it. The key `K` of the partitions is a topic in consumer groups,
//! and a subtopology with a role in streams groups.

mod assignment;
mod deadlines;
pub mod records;

pub use assignment::{CurrentAssignment, MemberState, OwnedPartitions, PartitionEpochs};
pub use deadlines::{Deadlines, rebalance_timeout_ms};

use millrace_base::injected_bug::InjectedBug;
use std::collections::{BTreeMap, BTreeSet};

/// The target of a member, and what its next step depends on.
pub struct Reconciliation<'a, K> {
    /// Epoch of the target.
    pub epoch: i32,
    pub target: &'a BTreeMap<K, BTreeSet<i32>>,
    pub is_subscribed: &'a dyn Fn(&K) -> bool,
    /// The partitions that the member reports to have; None if it does not say.
    pub owned: OwnedPartitions<'a, K>,
    /// Whether another member holds a partition.
    pub held_by_others: &'a dyn Fn(&K, i32) -> bool,
}

impl<K: Ord + Clone> Reconciliation<'_, K> {
    /// The next state of the member, or the same if it has to wait.
    pub fn step(&self, member: &CurrentAssignment<K>) -> CurrentAssignment<K> {
        let next = match member.state {
            MemberState::Stable if member.epoch != self.epoch => self.next(member),
            MemberState::Stable => self.without_unsubscribed(member),
            MemberState::Unrevoked if self.still_owns(&member.revoking) => {
                self.without_unsubscribed(member)
            }
            MemberState::Unrevoked | MemberState::Unreleased | MemberState::Unknown => {
                self.next(member)
            }
        };
        let moved = (next.epoch, next.state) != (member.epoch, member.state)
            || next.assigned != member.assigned
            || next.revoking != member.revoking;
        if moved { next } else { member.clone() }
    }

    /// Whether the member may still have any of these partitions. If it does not say what it has, it may.
    fn still_owns(&self, partitions: &PartitionEpochs<K>) -> bool {
        let Some(owned) = self.owned else {
            return true;
        };
        owned.iter().any(|(topic, indexes)| {
            let of_topic = partitions.get(topic);
            of_topic.is_some_and(|p| indexes.iter().any(|index| p.contains_key(index)))
        })
    }

    /// Revokes topics that the member no longer subscribes to immediately, without waiting for a new target.
    fn without_unsubscribed(&self, member: &CurrentAssignment<K>) -> CurrentAssignment<K> {
        let (kept, unsubscribed): (PartitionEpochs<K>, PartitionEpochs<K>) = member
            .assigned
            .clone()
            .into_iter()
            .partition(|(topic, _)| (self.is_subscribed)(topic));
        if unsubscribed.is_empty() {
            return member.clone();
        }
        let mut revoking = member.revoking.clone();
        for (topic, partitions) in unsubscribed {
            revoking.entry(topic).or_default().extend(partitions);
        }
        if self.still_owns(&revoking) {
            CurrentAssignment {
                epoch: member.epoch,
                previous_epoch: member.epoch,
                state: MemberState::Unrevoked,
                assigned: kept,
                revoking,
            }
        } else {
            CurrentAssignment {
                previous_epoch: member.epoch,
                assigned: kept,
                ..member.clone()
            }
        }
    }

    fn next(&self, member: &CurrentAssignment<K>) -> CurrentAssignment<K> {
        let (mut kept, mut revoking) = (PartitionEpochs::new(), PartitionEpochs::new());
        for (topic, partitions) in &member.assigned {
            let target = self.target_of(topic);
            for (index, epoch) in partitions {
                let stays = target.is_some_and(|target| target.contains(index));
                let to = if stays { &mut kept } else { &mut revoking };
                to.entry(topic.clone()).or_default().insert(*index, *epoch);
            }
        }
        if !revoking.is_empty() && self.still_owns(&revoking) {
            return CurrentAssignment {
                epoch: member.epoch,
                previous_epoch: member.epoch,
                state: MemberState::Unrevoked,
                assigned: kept,
                revoking,
            };
        }
        let mut waits = false;
        let mut assigned = kept;
        for (topic, partitions) in self.target {
            let Some(partitions) = self.target_of(topic).map(|_| partitions) else {
                continue;
            };
            for index in partitions {
                let has = assigned.get(topic).is_some_and(|p| p.contains_key(index));
                if has {
                    continue;
                }
                let is_careless = InjectedBug::PartitionsGivenTwice.is_active();
                if (self.held_by_others)(topic, *index) && !is_careless {
                    waits = true;
                } else {
                    let of_topic = assigned.entry(topic.clone()).or_default();
                    of_topic.insert(*index, self.epoch);
                }
            }
        }
        CurrentAssignment {
            epoch: self.epoch,
            previous_epoch: member.epoch,
            state: if waits {
                MemberState::Unreleased
            } else {
                MemberState::Stable
            },
            assigned,
            revoking: PartitionEpochs::new(),
        }
    }

    /// The target partitions of a topic; None if the member no longer subscribes to it.
    fn target_of(&self, topic: &K) -> Option<&BTreeSet<i32>> {
        let target = self.target.get(topic);
        target.filter(|_| (self.is_subscribed)(topic))
    }
}

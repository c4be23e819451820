//! Applies the reconciliation of consumer groups to tasks, and changes the role of a task in place.
//!
//! A client keeps a task's state only if one response both removes the old role and adds the new one. Otherwise it closes the task, and
//! an in-memory standby would be restored from the start.

use super::group::StreamsGroup;
use super::records::NO_EPOCH;
use super::types::{Role, TaskKey};
use crate::reconcile::{CurrentAssignment, OwnedPartitions, Reconciliation};

impl StreamsGroup {
    /// The member's next step towards its target; `None` if it is there, or has to wait.
    pub(super) fn next_assignment(
        &self,
        id: &str,
        owned: OwnedPartitions<TaskKey>,
    ) -> Option<CurrentAssignment<TaskKey>> {
        let member = &self.members[id];
        let current = &member.current;
        if current.is_stable_at(self.target_epoch) {
            return None;
        }
        let held_by_others = |key: &TaskKey, partition: i32| {
            let holders = self.holders.get(&(key.subtopology.clone(), partition));
            let mut others = holders
                .into_iter()
                .flatten()
                .filter(|holder| *holder.member != *id);
            others.any(|holder| {
                holder.process == member.metadata.process
                    || (holder.role, key.role) == (Role::Active, Role::Active)
            })
        };
        let standby_of = |key: &TaskKey| TaskKey::new(Role::Standby, &key.subtopology);

        // A standby task that is to become active keeps restoring until the active task is released.
        let mut target = member.target.clone();
        for (key, partitions) in member
            .target
            .iter()
            .filter(|(key, _)| key.role == Role::Active)
        {
            let standby = standby_of(key);
            for partition in partitions
                .iter()
                .filter(|p| current.is_assigned(&standby, **p))
            {
                target
                    .entry(standby.clone())
                    .or_default()
                    .insert(*partition);
            }
        }
        let reconciliation = Reconciliation {
            epoch: self.target_epoch,
            target: &target,
            is_subscribed: &|_| true,
            owned,
            held_by_others: &held_by_others,
        };
        let mut next = reconciliation.step(current);

        // An active task that is to become a standby does so while it is revoked.
        for (key, partitions) in next
            .revoking
            .iter()
            .filter(|(key, _)| key.role == Role::Active)
        {
            let standby = standby_of(key);
            let wanted = member.target.get(&standby).into_iter().flatten();
            for partition in
                wanted.filter(|p| partitions.contains_key(p) && !held_by_others(&standby, **p))
            {
                next.assigned
                    .entry(standby.clone())
                    .or_default()
                    .insert(*partition, NO_EPOCH);
            }
        }
        let standbys = next
            .assigned
            .split_off(&TaskKey::new(Role::Standby, &"".into()));
        for (key, mut partitions) in standbys {
            let active = TaskKey::new(Role::Active, &key.subtopology);
            partitions.retain(|partition, _| !next.is_assigned(&active, *partition));
            partitions.values_mut().for_each(|epoch| *epoch = NO_EPOCH);
            if !partitions.is_empty() {
                next.assigned.insert(key, partitions);
            }
        }
        (next != *current).then_some(next)
    }
}

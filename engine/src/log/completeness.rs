//! Owns whether this replica has all that was committed. After a start it may lack the end of it: damage there looks like a write that
//! a crash interrupted.
//! Does not know connections, or who elects leaders.
//! Invariant: a leader that may lack something takes no records before it has compared its log with those of the others in sync.

use super::Partition;
use crate::meta::PartitionMeta;
use crate::replica::Role;
use crate::types::{LeaderEpoch, Offset};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Returning {
    has_all: Cell<bool>,
    /// The leader of this epoch has said up to where records are committed.
    is_told: Cell<bool>,
    /// Other nodes in sync that have nothing which this one lacks.
    compared: RefCell<BTreeSet<i32>>,
    /// A node in sync that has more, and which start of it.
    ahead: Cell<Option<(i32, u64)>>,
}

impl Returning {
    /// A role begins. Returns whether this node may lead at once.
    pub fn begins(&self, meta: &PartitionMeta, node: i32) -> bool {
        self.is_told.set(false);
        self.compared.take();
        self.ahead.set(None);
        // It has led since there are records, or nobody else has them.
        let is_first = meta.leader == node && meta.leader_epoch == LeaderEpoch::FIRST;
        if is_first || meta.isr == [node] {
            self.has_all.set(true);
        }
        self.has_all.get()
    }

    /// Records were given up: the leader has them.
    pub fn lacks_some(&self) {
        self.has_all.set(false);
    }
}

impl Partition {
    /// Whether this replica has had everything that was committed, at some time since the start.
    pub fn has_all(&self) -> bool {
        self.returning.has_all.get()
    }

    pub(super) fn note_told(&self) {
        self.returning.is_told.set(true);
        self.note_caught_up();
    }

    /// Looks whether this follower has all that its leader has committed.
    pub(super) fn note_caught_up(&self) {
        let returning = &self.returning;
        if !returning.has_all.get() && returning.is_told.get() {
            let has_all = self.log.borrow().progress.has_committed();
            returning.has_all.set(has_all);
        }
    }

    /// Compares the log of a leader that returned with that of a follower, which ends with `last`. Returns false if that has more.
    pub fn compare(&self, node: i32, incarnation: u64, last: (LeaderEpoch, Offset)) -> bool {
        if self.role() != Role::Returning || !self.is_in_sync(node) {
            return true;
        }
        let ours = {
            let log = self.log.borrow();
            let epoch = log.epochs.latest().unwrap_or(LeaderEpoch::NONE);
            (epoch, log.next_offset)
        };
        if last > ours {
            self.returning.ahead.set(Some((node, incarnation)));
            return false;
        }
        self.returning.compared.borrow_mut().insert(node);
        true
    }

    /// Has a leader that returned serve, if it has compared its log with enough others. Returns a node that should lead instead.
    pub fn settle(&self, is_alive: impl Fn(i32) -> bool) -> Option<(i32, u64)> {
        if self.role() != Role::Returning {
            return None;
        }
        let ahead = self.returning.ahead.take();
        if ahead.is_some() {
            return ahead;
        }
        let topic = self.topic.borrow();
        let meta = topic.partitions.get(self.id.index as usize)?;
        let compared = self.returning.compared.borrow();
        let mut others = meta.isr.iter().filter(|node| **node != self.node);
        let have = 1 + others
            .clone()
            .filter(|node| compared.contains(node))
            .count();
        let need = topic.config.min_insync_replicas.max(1) as usize;
        let is_awaited = |node: &i32| is_alive(*node) && !compared.contains(node);
        if have >= need.min(meta.isr.len()) && !others.any(is_awaited) {
            self.returning.has_all.set(true);
            self.role.set(Role::Leader);
        }
        None
    }
}

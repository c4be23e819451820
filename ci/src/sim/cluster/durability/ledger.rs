//! What a cluster owes for each record of one partition, and the two invariants that hold it to that.

use super::copies::RecordId;
use crate::sim::invariants::{Check, Violation};
use millrace_rt::Mono;
use std::collections::BTreeMap;

pub const KEEPS_A_COPY: &str = "a committed record keeps an intact copy";
pub const STAYS_SERVED: &str = "a record is served unless its loss was accepted";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Acknowledged with `acks=1`.
    OnLeader,
    /// Acknowledged with `acks=all`.
    Committed,
    /// Read while every replica was in sync.
    OnAllReplicas,
}

#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub offset: i64,
    pub stage: Stage,
    /// When the record was acknowledged, or else first read.
    pub since: Mono,
    /// Cleared when the log may lose the record. A disk still has to keep it.
    pub must_be_served: bool,
}

#[derive(Default)]
pub struct Ledger {
    entries: BTreeMap<RecordId, Entry>,
}

impl Ledger {
    pub fn add(&mut self, id: RecordId, offset: i64, stage: Stage, now: Mono) {
        let since = self.entries.get(&id).map_or(now, |known| known.since);
        let entry = Entry {
            offset,
            stage,
            since,
            must_be_served: true,
        };
        self.entries.insert(id, entry);
    }

    /// Owes nothing more for records that a fault has destroyed, or that a user has deleted.
    pub fn write_off(&mut self, is_gone: impl Fn(RecordId, &Entry) -> bool) {
        self.entries.retain(|id, entry| !is_gone(*id, entry));
    }

    /// Lets the log go on without these records.
    pub fn accept_loss(&mut self, is_accepted: impl Fn(RecordId, &Entry) -> bool) {
        for (id, entry) in &mut self.entries {
            entry.must_be_served &= !is_accepted(*id, entry);
        }
    }

    /// The records that every replica has to have.
    pub fn replicated(&self) -> Vec<RecordId> {
        let is_replicated = |e: &Entry| e.must_be_served && e.stage == Stage::OnAllReplicas;
        let entries = self
            .entries
            .iter()
            .filter(|(_, entry)| is_replicated(entry));
        entries.map(|(id, _)| *id).collect()
    }

    pub fn check_copies(&self, has_copy: impl Fn(RecordId) -> bool) -> Check {
        self.check(KEEPS_A_COPY, |id, entry| {
            entry.stage >= Stage::Committed && !has_copy(id)
        })
    }

    /// `log` is what a consumer has read, by offset.
    pub fn check_served(&self, log: &BTreeMap<i64, RecordId>) -> Check {
        self.check(STAYS_SERVED, |id, entry| {
            entry.must_be_served && log.get(&entry.offset) != Some(&id)
        })
    }

    fn check(&self, invariant: &'static str, is_lost: impl Fn(RecordId, &Entry) -> bool) -> Check {
        let mut lost = self
            .entries
            .iter()
            .filter(|(id, entry)| is_lost(**id, entry));
        let Some((_, first)) = lost.next() else {
            return Ok(());
        };
        let (count, total) = (1 + lost.count(), self.entries.len());
        let what = format!("{count} of {total} records are lost, the first is {first:?}");
        Err(Violation::new(invariant, what))
    }
}

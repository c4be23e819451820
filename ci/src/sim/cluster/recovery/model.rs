//! What clients were promised about one partition, and the invariants that compare a replica's log with it.

use crate::sim::invariants::{Check, Violation};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    pub key: u8,
    /// Unique within a run; `None` for a tombstone.
    pub value: Option<u64>,
}

/// A partition as a consumer reads it.
#[derive(Debug)]
pub struct Observed {
    pub log_start: i64,
    pub log_end: i64,
    pub records: BTreeMap<i64, Entry>,
}

#[derive(Default)]
pub struct Model {
    pub acknowledged: BTreeMap<i64, Entry>,
    /// Keys with a tombstone that was sent, but not acknowledged.
    pub maybe_deleted: Vec<u8>,
    /// The highest offset that DeleteRecords has acknowledged.
    pub deleted_below: i64,
    /// The highest offset that DeleteRecords was sent with.
    pub deletable_below: i64,
}

impl Model {
    /// The offset after the last acknowledged record.
    pub fn end(&self) -> i64 {
        let last = self.acknowledged.last_key_value();
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// For a topic whose records go only by DeleteRecords.
    pub fn check_retained(&self, log: &Observed) -> Check {
        if log.log_start < self.deleted_below {
            let what = format!(
                "the log starts at {}, after DeleteRecords({})",
                log.log_start, self.deleted_below
            );
            return Err(Violation::new("deleted records stay deleted", what));
        }
        if log.log_start > self.deletable_below {
            let what = format!(
                "the log starts at {}, not at {} or below",
                log.log_start, self.deletable_below
            );
            return Err(Violation::new("only expired records are deleted", what));
        }
        self.check_from_log_start(log)
    }

    /// For a topic whose records may have expired.
    pub fn check_from_log_start(&self, log: &Observed) -> Check {
        let mut retained = self.acknowledged.range(log.log_start..);
        let lost = retained.find(|(offset, entry)| log.records.get(offset) != Some(entry));
        match lost {
            None => Ok(()),
            Some((offset, entry)) => Err(lost_record(*offset, entry, log)),
        }
    }

    /// For a compacted topic: no key goes back to an older state.
    pub fn check_compacted(&self, log: &Observed) -> Check {
        let latest = |records: &BTreeMap<i64, Entry>| -> BTreeMap<u8, (i64, Entry)> {
            let by_key = records
                .iter()
                .map(|(offset, entry)| (entry.key, (*offset, *entry)));
            by_key.collect()
        };
        let found = latest(&log.records);
        for (key, (offset, entry)) in latest(&self.acknowledged) {
            let is_current = match found.get(&key) {
                Some((at, there)) => *at > offset || (*at, *there) == (offset, entry),
                None => entry.value.is_none() || self.maybe_deleted.contains(&key),
            };
            if is_current {
                continue;
            }
            if entry.value.is_none() {
                let what = format!(
                    "key {key} was deleted at {offset}, the log has {:?}",
                    found.get(&key)
                );
                return Err(Violation::new("deleted keys stay deleted", what));
            }
            return Err(lost_record(offset, &entry, log));
        }
        Ok(())
    }
}

fn lost_record(offset: i64, entry: &Entry, log: &Observed) -> Violation {
    let (start, end, there) = (log.log_start, log.log_end, log.records.get(&offset));
    let what =
        format!("{entry:?} was acknowledged at {offset}; the log {start}..{end} has {there:?}");
    Violation::new("acknowledged records survive", what)
}

//! The manifest of a partition: which extents the bucket has, and what a leader needs in order to continue after them.
//!
//! Field names are part of the stored format.

use crate::codec::ObjectName;
use millrace_records::BatchHeader;
use millrace_types::limits::LEADER_EPOCHS_MAX;
use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The author of a manifest. A lower one is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Writer {
    /// Grows with each restore.
    pub owner: u32,
    pub epoch: LeaderEpoch,
}

/// An extent, or a page of extents. A page has the name of its last extent, and is deleted with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub name: ObjectName,
    pub base: Offset,
    pub end: Offset,
    /// The bytes of all earlier extents, including deleted ones.
    pub position: u64,
    pub bytes: u64,
    pub max_timestamp_ms: i64,
    /// What retention takes for the age: the largest timestamp, or without one the time of the upload.
    pub newest_ms: i64,
}

impl Entry {
    /// An entry for consecutive extents, with the name of the last one.
    pub(crate) fn spanning(extents: &[Entry]) -> Option<Entry> {
        extents.iter().copied().reduce(|all, next| Entry {
            name: next.name,
            end: next.end,
            bytes: all.bytes + next.bytes,
            max_timestamp_ms: all.max_timestamp_ms.max(next.max_timestamp_ms),
            newest_ms: all.newest_ms.max(next.newest_ms),
            ..all
        })
    }

    /// Whether this is the entry of a page with these extents.
    pub(crate) fn is_page_of(&self, extents: &[Entry]) -> bool {
        extents
            .first()
            .zip(extents.last())
            .is_some_and(|(first, last)| {
                (first.base, first.position, last.name) == (self.base, self.position, self.name)
                    && last.position + last.bytes == self.position + self.bytes
            })
    }
}

/// A transaction with records in the bucket, whose marker is not uploaded yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanningTxn {
    pub producer_id: i64,
    pub epoch: ProducerEpoch,
    pub is_committed: bool,
}

impl SpanningTxn {
    /// Applies the next batch to the `open` transactions, by producer ID. They count as committed until they are found aborted.
    pub(crate) fn track(open: &mut BTreeMap<i64, SpanningTxn>, header: &BatchHeader) {
        let (producer_id, epoch) = (header.producer_id, header.producer_epoch);
        if header.is_control() {
            open.remove(&producer_id);
        } else if header.is_transactional() && header.record_count > 0 {
            open.entry(producer_id).or_insert(SpanningTxn {
                producer_id,
                epoch,
                is_committed: true,
            });
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    pub version: u64,
    pub writer: Writer,
    pub log_start: Offset,
    /// Where the next upload begins.
    pub end: Offset,
    /// The [`Entry::position`] of the first extent above the log start, and of the next one to be uploaded.
    pub start_position: u64,
    pub end_position: u64,
    /// The CRC of the batch before `end`; `None` if that batch was never uploaded.
    pub last_crc: Option<u32>,
    /// The start offset of each leader epoch.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    pub spanning: Vec<SpanningTxn>,
    /// Pages are immutable, so the first one may list deleted extents.
    pub pages: Vec<Entry>,
    /// The extents after the pages.
    pub extents: Vec<Entry>,
}

impl Manifest {
    pub(crate) fn empty(writer: Writer, start: Offset) -> Manifest {
        Manifest {
            version: 1,
            writer,
            log_start: start,
            end: start,
            start_position: 0,
            end_position: 0,
            last_crc: None,
            epochs: Vec::new(),
            spanning: Vec::new(),
            pages: Vec::new(),
            extents: Vec::new(),
        }
    }

    /// The size of the extents.
    pub fn bytes(&self) -> u64 {
        self.end_position - self.start_position
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Manifest>()
            + size_of_val(&*self.pages)
            + size_of_val(&*self.extents)
            + size_of_val(&*self.epochs)
            + size_of_val(&*self.spanning)
    }

    /// Whether a merge has replaced extents of an `earlier` manifest, whose objects a sweep may then have deleted.
    pub fn has_merged_since(&self, earlier: &Manifest) -> bool {
        let mut extents = self.extents.iter();
        extents.any(|extent| extent.name.version >= earlier.version && extent.base < earlier.end)
    }

    /// The epoch in which the record at `offset` was written; -1 if unknown.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        let found = self.epochs.iter().rfind(|(_, start)| *start <= offset);
        found.map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
    }

    pub(crate) fn observe_epoch(&mut self, epoch: LeaderEpoch, offset: Offset) {
        if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
            if self.epochs.len() == LEADER_EPOCHS_MAX {
                self.epochs.remove(0);
            }
            self.epochs.push((epoch, offset));
        }
    }

    /// Drops what is below `start`. `first` is the first extent that ends above it.
    pub(crate) fn trim(&mut self, start: Offset, first: Option<Entry>) {
        self.log_start = start;
        self.start_position = first.map_or(self.end_position, |extent| extent.position);
        self.pages.retain(|page| page.end > start);
        self.extents.retain(|extent| extent.end > start);
        if start > self.end {
            (self.end, self.last_crc) = (start, None);
            self.epochs.clear();
            self.spanning.clear();
        }
    }

    /// Replaces the extents with an entry for their page, and returns them.
    pub(crate) fn spill(&mut self) -> Vec<Entry> {
        let extents = std::mem::take(&mut self.extents);
        self.pages.extend(Entry::spanning(&extents));
        extents
    }
}

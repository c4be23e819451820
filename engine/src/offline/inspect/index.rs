//! Checks a segment's index entries against its batches as they are read. Every entry must refer to an existing batch.

use millrace_records::BatchHeader;
use millrace_storage::log::index::SegmentIndex;
use millrace_types::Offset;

/// An index entry that matches no batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BadEntry {
    /// Number of the entry in `.index`.
    Offset(usize),
    /// Number of the entry in `.timeindex`.
    Time(usize),
}

/// Compares a segment's index with its batches, in order.
pub struct IndexCheck {
    index: SegmentIndex,
    base: Offset,
    next_offset: usize,
    next_time: usize,
    max_timestamp_ms: i64,
    bad_entry: Option<BadEntry>,
}

impl IndexCheck {
    pub fn new(index: SegmentIndex, base: Offset) -> IndexCheck {
        IndexCheck {
            index,
            base,
            next_offset: 0,
            next_time: 0,
            max_timestamp_ms: i64::MIN,
            bad_entry: None,
        }
    }

    /// Checks the next batch of the segment.
    pub fn note(&mut self, position: u64, header: &BatchHeader) {
        let relative = header.last_offset().0.wrapping_sub(self.base.0);
        if let Some(entry) = self.index.offsets().get(self.next_offset) {
            let at = u64::from(entry.position);
            if at == position && i64::from(entry.relative) == relative {
                self.next_offset += 1;
            } else if at <= position {
                self.bad_entry
                    .get_or_insert(BadEntry::Offset(self.next_offset));
                self.next_offset += 1;
            }
        }
        let grows = header.max_timestamp > self.max_timestamp_ms;
        self.max_timestamp_ms = self.max_timestamp_ms.max(header.max_timestamp);
        if let Some(entry) = self.index.times().get(self.next_time) {
            let at = i64::from(entry.relative);
            if at == relative && grows && entry.timestamp_ms == header.max_timestamp {
                self.next_time += 1;
            } else if at <= relative {
                self.bad_entry.get_or_insert(BadEntry::Time(self.next_time));
                self.next_time += 1;
            }
        }
    }

    /// The first entry that matches no batch. Call it after the last batch. `whole` says that the index is no newer
    /// than these batches, so that an entry without a batch is an error.
    pub fn finish(self, whole: bool) -> Option<BadEntry> {
        let left = |next: usize, all: usize| whole && next < all;
        if self.bad_entry.is_some() {
            return self.bad_entry;
        }
        if left(self.next_offset, self.index.offsets().len()) {
            return Some(BadEntry::Offset(self.next_offset));
        }
        left(self.next_time, self.index.times().len()).then_some(BadEntry::Time(self.next_time))
    }
}

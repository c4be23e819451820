//! A segment's sparse offset index and time index, in Kafka's format.
//!
//! Entries strictly increase. Index files have no checksums, so an entry is a hint that the caller must verify.

use millrace_types::Offset;
use millrace_types::prefetch::prefetch;
use std::path::{Path, PathBuf};

const OFFSET_ENTRY_BYTES: usize = 8;
const TIME_ENTRY_BYTES: usize = 12;
/// [`SegmentIndex::thin`] keeps one offset entry for each range of this many segment bytes.
const THIN_INTERVAL_BYTES: u32 = 64 << 10;
const DOUBLING_ENTRIES_MAX: usize = 1_024;

/// Offsets are relative to the segment's base.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetEntry {
    pub relative: u32,
    pub position: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeEntry {
    pub timestamp_ms: i64,
    pub relative: u32,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct SegmentIndex {
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    bytes_since_entry: u64,
    max_timestamp_ms: Option<i64>,
    max_timestamp_relative: u32,
}

/// Grows a large index by an eighth: doubling would undo what thinning saves.
#[inline]
fn reserve_entry<T>(entries: &mut Vec<T>) {
    if entries.len() == entries.capacity() && entries.len() >= DOUBLING_ENTRIES_MAX {
        entries.reserve_exact(entries.len() / 8);
    }
}

impl SegmentIndex {
    /// Records one batch of `bytes` at `position`, and adds an entry every `interval` bytes. As in Kafka, an offset
    /// entry holds the last offset of the batch it points at.
    pub fn add_batch(
        &mut self,
        last_relative: u32,
        position: u32,
        bytes: u32,
        max_timestamp_ms: i64,
        interval: u64,
    ) {
        if self.max_timestamp_ms.is_none_or(|t| max_timestamp_ms > t) {
            self.max_timestamp_ms = Some(max_timestamp_ms);
            self.max_timestamp_relative = last_relative;
        }
        if self.bytes_since_entry > interval {
            reserve_entry(&mut self.offsets);
            self.offsets.push(OffsetEntry {
                relative: last_relative,
                position,
            });
            self.maybe_add_time_entry();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += u64::from(bytes);
    }

    fn maybe_add_time_entry(&mut self) {
        let Some(timestamp_ms) = self.max_timestamp_ms.filter(|t| *t >= 0) else {
            return;
        };
        if self
            .times
            .last()
            .is_none_or(|last| timestamp_ms > last.timestamp_ms)
        {
            reserve_entry(&mut self.times);
            self.times.push(TimeEntry {
                timestamp_ms,
                relative: self.max_timestamp_relative,
            });
        }
    }

    /// Whether another entry would make one of the index files larger than `bytes`. Entries from before the last restart do not count.
    pub fn is_full(&self, bytes: u32) -> bool {
        let bytes = bytes as usize;
        // Rolling the segment adds a last time entry.
        (self.offsets.len() + 1) * OFFSET_ENTRY_BYTES > bytes
            || (self.times.len() + 2) * TIME_ENTRY_BYTES > bytes
    }

    /// Adds the segment's largest timestamp as its last time entry, as Kafka does when it rolls.
    pub fn finish(&mut self) {
        self.maybe_add_time_entry();
    }

    /// Removes everything from byte `position` and relative offset `relative` on.
    pub fn truncate(&mut self, position: u32, relative: u32) {
        self.offsets.retain(|e| e.position < position);
        self.times.retain(|e| e.relative < relative);
        if self.max_timestamp_relative >= relative {
            self.max_timestamp_ms = self.times.last().map(|t| t.timestamp_ms);
            self.max_timestamp_relative = self.times.last().map_or(0, |t| t.relative);
        }
    }

    /// Appends the entries of a later part of the same segment.
    pub fn append(&mut self, later: SegmentIndex) {
        let last = self.offsets.last().copied();
        let is_increasing = |e: &OffsetEntry| {
            last.is_none_or(|l| e.relative > l.relative && e.position > l.position)
        };
        self.offsets
            .extend(later.offsets.into_iter().filter(is_increasing));
        let newest = self.times.last().map(|t| t.timestamp_ms);
        self.times.extend(
            later
                .times
                .into_iter()
                .filter(|t| newest.is_none_or(|n| t.timestamp_ms > n)),
        );
        self.bytes_since_entry = later.bytes_since_entry;
        if later.max_timestamp_ms > self.max_timestamp_ms {
            self.max_timestamp_ms = later.max_timestamp_ms;
            self.max_timestamp_relative = later.max_timestamp_relative;
        }
    }

    /// Drops the time entries, for when earlier batches may have larger timestamps that are not indexed.
    pub fn clear_times(&mut self) {
        self.times.clear();
        self.max_timestamp_ms = None;
        self.max_timestamp_relative = 0;
    }

    /// Saves memory by keeping one entry per `THIN_INTERVAL_BYTES`, and the last entry of both indexes. Does nothing unless that
    /// removes more than a few of the offset entries.
    pub fn thin(&mut self) {
        let Some(last) = self.offsets.last().copied() else {
            return;
        };
        let intervals = (last.position / THIN_INTERVAL_BYTES) as usize;
        if self.offsets.len() <= intervals + intervals / 32 + 8 {
            return;
        }
        // The ranges are aligned to the start of the segment, so that thinning again keeps the same entries.
        self.offsets
            .dedup_by_key(|entry| entry.position / THIN_INTERVAL_BYTES);
        self.offsets
            .extend((self.offsets.last() != Some(&last)).then_some(last));
        // Keeps the largest timestamp up to each offset entry, which a scan that resumes at that entry starts from.
        let offsets = &self.offsets;
        self.times.reverse();
        self.times
            .dedup_by_key(|entry| offsets.partition_point(|e| e.relative < entry.relative));
        self.times.reverse();
        self.offsets.shrink_to_fit();
        self.times.shrink_to_fit();
    }

    /// A thinned copy of the index as it was after the batch of `last`.
    pub(crate) fn thinned_through(&self, last: OffsetEntry) -> SegmentIndex {
        let offsets = self
            .offsets
            .partition_point(|e| e.relative <= last.relative);
        let times = self.times.partition_point(|e| e.relative <= last.relative);
        let newest = self.times[..times].last();
        let mut prefix = SegmentIndex {
            offsets: self.offsets[..offsets].to_vec(),
            times: self.times[..times].to_vec(),
            bytes_since_entry: 0,
            max_timestamp_ms: newest.map(|t| t.timestamp_ms),
            max_timestamp_relative: newest.map_or(0, |t| t.relative),
        };
        prefix.thin();
        prefix
    }

    pub fn memory_bytes(&self) -> usize {
        self.offsets.capacity() * size_of::<OffsetEntry>()
            + self.times.capacity() * size_of::<TimeEntry>()
    }

    /// Position of the batch that the last entry points at.
    pub fn last_position(&self) -> Option<u32> {
        self.offsets.last().map(|e| e.position)
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        self.offsets.last().into_iter().for_each(prefetch);
    }

    /// Resumes indexing after the batch of the last entry, whose size is `bytes`.
    pub fn resume(&mut self, bytes: u32) {
        self.bytes_since_entry = u64::from(bytes);
    }

    pub fn offsets(&self) -> &[OffsetEntry] {
        &self.offsets
    }

    pub fn times(&self) -> &[TimeEntry] {
        &self.times
    }

    /// Where to start scanning for `relative`: the last indexed batch that ends before it; None for the start of the
    /// segment.
    pub fn entry_for(&self, relative: u32) -> Option<OffsetEntry> {
        let after = self.offsets.partition_point(|e| e.relative < relative);
        after.checked_sub(1).map(|i| self.offsets[i])
    }

    /// Where to start scanning for records at or after `timestamp_ms`: the last entry with an earlier timestamp; None for the start
    /// of the segment.
    pub fn before_time(&self, timestamp_ms: i64) -> Option<TimeEntry> {
        let after = self
            .times
            .partition_point(|e| e.timestamp_ms < timestamp_ms);
        after.checked_sub(1).map(|i| self.times[i])
    }

    /// The bytes of `.index`: pairs of relative offset and position, big-endian.
    pub fn encode_offsets(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_BYTES);
        for entry in &self.offsets {
            out.extend_from_slice(&entry.relative.to_be_bytes());
            out.extend_from_slice(&entry.position.to_be_bytes());
        }
        out
    }

    /// The bytes of `.timeindex`: pairs of timestamp and relative offset, big-endian.
    pub fn encode_times(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.times.len() * TIME_ENTRY_BYTES);
        for entry in &self.times {
            out.extend_from_slice(&entry.timestamp_ms.to_be_bytes());
            out.extend_from_slice(&entry.relative.to_be_bytes());
        }
        out
    }

    /// Parses both files; None if they are truncated or out of order, and have to be rebuilt by scanning. `bytes` is
    /// the size of the segment.
    pub fn decode(offsets: &[u8], times: &[u8], bytes: u64) -> Option<SegmentIndex> {
        if !offsets.len().is_multiple_of(OFFSET_ENTRY_BYTES)
            || !times.len().is_multiple_of(TIME_ENTRY_BYTES)
        {
            return None;
        }
        let u32_at =
            |b: &[u8], i: usize| u32::from_be_bytes(b[i..i + 4].try_into().expect("four bytes"));
        let offsets: Vec<OffsetEntry> = offsets
            .as_chunks::<OFFSET_ENTRY_BYTES>()
            .0
            .iter()
            .map(|b| OffsetEntry {
                relative: u32_at(b, 0),
                position: u32_at(b, 4),
            })
            .collect();
        let times: Vec<TimeEntry> = times
            .as_chunks::<TIME_ENTRY_BYTES>()
            .0
            .iter()
            .map(|b| TimeEntry {
                timestamp_ms: i64::from_be_bytes(b[..8].try_into().expect("eight bytes")),
                relative: u32_at(b, 8),
            })
            .collect();
        let is_increasing = offsets
            .windows(2)
            .all(|w| w[0].relative < w[1].relative && w[0].position < w[1].position)
            && times
                .windows(2)
                .all(|w| w[0].timestamp_ms < w[1].timestamp_ms)
            && offsets.last().is_none_or(|e| u64::from(e.position) < bytes);
        is_increasing.then(|| SegmentIndex {
            max_timestamp_ms: times.last().map(|t| t.timestamp_ms),
            max_timestamp_relative: times.last().map_or(0, |t| t.relative),
            offsets,
            times,
            bytes_since_entry: 0,
        })
    }
}

/// File name stem of a segment: Kafka's twenty digits.
pub fn segment_stem(base: Offset) -> String {
    format!("{base:020}")
}

pub fn segment_path(dir: &Path, base: Offset, extension: &str) -> PathBuf {
    dir.join(segment_stem(base)).with_extension(extension)
}

/// Parses the base offset from the name of a `.log` file.
pub fn base_of_log(name: &str) -> Option<Offset> {
    name.strip_suffix(".log")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> SegmentIndex {
        let mut index = SegmentIndex::default();
        for i in 0..10u32 {
            index.add_batch(i * 10 + 9, i * 3000, 3000, 1_000 + i64::from(i), 4096);
        }
        index.finish();
        index
    }

    #[test]
    fn offset_lookup_never_overshoots() {
        let index = sample();
        for relative in 0..100u32 {
            let position = index.entry_for(relative).map_or(0, |e| e.position);
            assert!(
                position <= (relative / 10) * 3000,
                "offset {relative} gives {position}"
            );
        }
        assert!(
            index.entry_for(99).is_some_and(|e| e.position > 15_000),
            "the lookup uses the index"
        );
    }

    #[test]
    fn index_files_round_trip_and_invalid_ones_are_rejected() {
        let index = sample();
        let (offsets, times) = (index.encode_offsets(), index.encode_times());
        let back = SegmentIndex::decode(&offsets, &times, 30_000).unwrap();
        assert_eq!(
            (back.encode_offsets(), back.encode_times()),
            (offsets.clone(), times.clone())
        );
        assert_eq!(SegmentIndex::decode(&offsets[1..], &times, 30_000), None);
        assert_eq!(
            SegmentIndex::decode(&offsets, &times, 100),
            None,
            "points past the end of the segment"
        );
        let mut swapped = offsets.clone();
        swapped.rotate_left(8);
        assert_eq!(SegmentIndex::decode(&swapped, &times, 30_000), None);
    }

    #[test]
    fn time_lookup_never_overshoots() {
        let index = sample();
        let relative = |time| index.before_time(time).map(|e| e.relative);
        assert_eq!(relative(0), None);
        assert!(relative(1_005).is_some_and(|r| r <= 59));
        assert!(relative(i64::MAX).is_some_and(|r| r <= 99));
    }

    #[test]
    fn every_prefix_of_a_thinned_index_ends_with_its_largest_timestamp() {
        let timestamp = |n: u32| i64::from(n + n * 7_919 % 300);
        let mut index = SegmentIndex::default();
        for n in 0..2_000 {
            index.add_batch(n, n * 1_024, 1_024, timestamp(n), 4_096);
            if n % 500 == 499 {
                index.thin();
            }
        }
        for last in index.offsets() {
            let prefix = index.thinned_through(*last);
            assert_eq!(prefix.offsets.last(), Some(last));
            assert_eq!(
                prefix.times.last().map(|t| t.timestamp_ms),
                (0..=last.relative).map(timestamp).max()
            );
        }
    }

    #[test]
    fn memory_of_a_full_segment_matches_the_manual() {
        const SAVE_INTERVAL_BYTES: u32 = 32 << 20;
        for bytes in [5_000, 20_000, 33_000, 50_000, 63_000, 100_000] {
            let (mut index, mut peak) = (SegmentIndex::default(), 0);
            for n in 0..(1 << 30) / bytes {
                index.add_batch(n, n * bytes, bytes, i64::from(n), 4_096);
                peak = peak.max(index.memory_bytes());
                if n % (SAVE_INTERVAL_BYTES / bytes) == 0 {
                    index.thin();
                }
            }
            index.thin();
            let entries = index.offsets.len() * 20;
            assert!(entries <= 332 << 10, "{entries} with batches of {bytes}");
            assert!(peak <= 600 << 10, "{peak} with batches of {bytes}");
        }
    }

    #[test]
    fn a_thinned_index_is_valid_and_keeps_an_entry_in_every_interval() {
        let mut index = SegmentIndex::default();
        for n in 0..2_000 {
            index.add_batch(n, n * 1_024, 1_024, i64::from(n), 4_096);
            if n % 500 == 499 {
                index.thin();
            }
        }
        assert!(index.offsets.len() < 40 && index.times.len() < 40);
        let decoded =
            SegmentIndex::decode(&index.encode_offsets(), &index.encode_times(), 2_000 << 10);
        assert_eq!(decoded.unwrap().offsets, index.offsets);
        for n in 10..2_000 {
            let by_offset = index.entry_for(n).unwrap().relative;
            let by_time = index.before_time(i64::from(n)).unwrap().relative;
            assert!((1..80).contains(&(n - by_offset)) && (1..80).contains(&(n - by_time)));
        }
    }
}

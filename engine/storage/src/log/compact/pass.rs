//! The steps of one compaction of a log: build the offset map, rewrite the segments, and swap them in.
//!
//! Reads see the log before or after a swap, never a mix, and are never blocked by it. The caller schedules the compaction, and prepares
//! the journal and the checkpoint for it.

use super::filter::{CompactionFilter, FilterContext, add_keys};
use super::map::OffsetMap;
use super::reader::BatchReader;
use super::rewrite::rewrite_segments;
use super::swap::{COMPACTED_DIR, SegmentSwap};
use super::throttle::CompactionThrottle;
use super::{CleanableRange, SourceSegment};
use crate::log::aborted::AbortedWindow;
use crate::log::index::segment_stem;
use crate::log::producers::LastRecord;
use crate::log::{LogState, PartitionLog};
use hashbrown::HashMap;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt as rt;
use millrace_types::Offset;
use std::io;
use std::path::Path;

/// The result of the first pass.
pub struct DirtyKeyScan {
    pub map: OffsetMap,
    /// The map covers every dirty record below this offset.
    pub end: Offset,
    pub producers: HashMap<i64, LastRecord>,
    pub now_ms: i64,
}

impl DirtyKeyScan {
    pub fn filter(
        &self,
        delete_retention_ms: u64,
        has_lagging_replica: bool,
    ) -> CompactionFilter<'_> {
        CompactionFilter::new(FilterContext {
            map: &self.map,
            map_end: self.end,
            producers: &self.producers,
            now_ms: self.now_ms,
            delete_retention_ms,
            has_lagging_replica,
        })
    }
}

/// One compaction of a log.
pub struct CompactionPass<'a> {
    log: &'a PartitionLog,
    throttle: &'a CompactionThrottle<'a>,
    /// The log's truncation generation when the pass began.
    generation: u32,
}

impl<'a> CompactionPass<'a> {
    pub fn begin(
        log: &'a PartitionLog,
        throttle: &'a CompactionThrottle<'a>,
    ) -> CompactionPass<'a> {
        let generation = log.state.borrow().truncation_generation;
        CompactionPass {
            log,
            throttle,
            generation,
        }
    }

    /// Whether the log was truncated or reset since the pass began, which voids its results.
    pub fn is_stale(&self) -> bool {
        self.log.state.borrow().truncation_generation != self.generation
    }

    /// First pass: maps every dirty key to its last offset, as far as `map_bytes` suffice.
    pub async fn build_offset_map(
        &self,
        range: CleanableRange,
        sources: &[SourceSegment],
        map_bytes: u64,
    ) -> io::Result<DirtyKeyScan> {
        let producers = self.log.state.borrow().producers.last_records();
        let mut window = AbortedWindow::new(self.log);
        let keys = u64::try_from(range.end - range.from).expect("the range is not negative");
        let seeds = [rt::random_u64(), rt::random_u64()];
        let mut scan = DirtyKeyScan {
            map: OffsetMap::new(map_bytes, keys, seeds),
            end: range.from,
            producers,
            now_ms: rt::wall_ms(),
        };
        for source in sources.iter().filter(|s| s.next_offset > range.from) {
            let files = self.log.segments().open(source.base).await?;
            let mut batches = BatchReader::new(files, source.bytes);
            let mut read = 0;
            while let Some(header) = batches.next().await? {
                self.throttle.record_io(batches.bytes_read() - read).await?;
                read = batches.bytes_read();
                if header.next_offset() <= range.from {
                    continue;
                }
                let aborted =
                    window.contains(&header).await? && !InjectedBug::AbortedHideOthers.is_active();
                let counts = !header.is_control() && !aborted;
                let batch = batches.batch();
                if counts && !add_keys(&mut scan.map, &header, batch, range.from).await? {
                    return Ok(scan);
                }
                scan.end = header.next_offset();
            }
            scan.end = source.next_offset;
        }
        Ok(scan)
    }

    /// Second pass, for one group of adjacent segments: writes the retained records to a new segment. Returns the swap to perform; `None`
    /// if nothing would change.
    pub async fn rewrite_group(
        &self,
        group: &[SourceSegment],
        filter: &mut CompactionFilter<'_>,
    ) -> io::Result<Option<SegmentSwap>> {
        let mut from = Vec::with_capacity(group.len());
        for source in group {
            from.push(self.log.segments().open(source.base).await?);
        }
        let interval = u64::from(self.log.config().index_interval_bytes);
        let to = self.log.dir.join(COMPACTED_DIR);
        let aborted = AbortedWindow::new(self.log);
        let copied =
            rewrite_segments(group, &from, &to, interval, filter, aborted, self.throttle).await?;
        let last = group.last().expect("a group is never empty");
        if let Some(written_ms) = self.log.segments().last_modified_ms(last.base).await? {
            // Retention counts from the last write, not from the compaction.
            let new = to.join(segment_stem(copied.segment.base));
            rt::fs::set_modified_ms(&new.with_extension("log"), written_ms).await?;
        }
        let swap = SegmentSwap {
            id: self.log.id,
            old: group.iter().map(|s| s.base).collect(),
            new: copied.segment,
            removed_aborted: std::mem::take(&mut filter.removed_markers),
        };
        Ok(copied.changed.then_some(swap))
    }

    /// Replaces the old segments with the new one. Returns false, and changes nothing, if the log no longer has all of the old ones. The
    /// durable checkpoint must list all of the old segments, with all their bytes.
    ///
    /// # Errors
    /// The swap could not be started, or could not be finished; in that case the next startup finishes it.
    pub async fn swap_segments(&self, data_dir: &Path, swap: &SegmentSwap) -> io::Result<bool> {
        let _files_guard = self.log.files_lock.acquire(1).await;
        if self.log.status.is_deleted() || !self.log.state.borrow().segments.can_swap(swap) {
            return Ok(false);
        }
        self.log.release_references(swap.new.next_offset).await?;
        // Open all old files before the swap, for reads that need them later: opening by name could mix new and old files.
        let mut old = Vec::with_capacity(swap.old.len());
        for base in &swap.old {
            old.push(self.log.segments().open(*base).await?);
        }
        self.log.swaps.set_failed(true);
        let unannounced = InjectedBug::ExchangeUnannounced.is_active();
        let begun = if unannounced {
            Ok(())
        } else {
            swap.begin(data_dir).await
        };
        if let Err(error) = begun {
            // The swap may have begun despite the error, unless its file is known to be deleted.
            let file = [swap.path(data_dir)];
            let undone = super::swap::remove_swap_files(data_dir, &file).await;
            self.log.swaps.set_failed(undone.is_err());
            return Err(error);
        }
        self.log.swaps.begin();
        old.iter().for_each(|files| files.mark_swapped_out());
        if let Err(error) = swap.finish(&self.log.dir.path()).await {
            self.log.swaps.retain_files(old);
            return Err(error);
        }
        self.log.state.borrow_mut().apply_swap(swap);
        self.log.deletions.erasure.add();
        self.log.swaps.end();
        self.log.swaps.set_failed(false);
        Ok(true)
    }

    /// Records that `swap` may remove tombstones and transaction markers. Must precede the swap.
    pub fn record_purge(&self, swap: &SegmentSwap) {
        let mut state = self.log.state.borrow_mut();
        state.purged_below = state.purged_below.max(swap.new.next_offset);
    }

    /// Records that the log is compacted below `end`.
    pub fn finish(self, end: Offset) {
        let mut state = self.log.state.borrow_mut();
        state.compaction.below = state.compaction.below.max(end);
    }
}

impl LogState {
    /// Replaces the old segments with the new one.
    fn apply_swap(&mut self, swap: &SegmentSwap) {
        self.segments.swap(swap);
        let next_offset = swap.new.next_offset;
        // Batches in memory still have the records that compaction removed.
        let old = self.tail.partition_point(|e| e.base_offset < next_offset);
        assert!(
            old <= self.tail_written_back,
            "compacted batches must have been written back"
        );
        self.tail.drain(..old);
        self.tail_written_back -= old;
        if !InjectedBug::AbortedOutlivesMarker.is_active() {
            self.transactions.remove_aborted(&swap.removed_aborted);
        }
        self.compaction.gaps_below = self.compaction.gaps_below.max(next_offset);
        self.assert_offset_order();
    }
}

//! The segments on this node's disk: opens their files, and caches the handles that reads and writeback share.
//!
//! A handle never mixes files from before and after a segment swap.

use super::{Segment, SegmentInfo};
use crate::log::PartitionLog;
use crate::log::index::{OffsetEntry, TimeEntry, segment_stem};
use crate::log::segment::{SegmentFiles, UnsavedChecksums};
use millrace_types::Offset;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

#[derive(Default)]
pub(in crate::log) struct LocalSegmentsState {
    /// The partition was deleted, and its directory may belong to a new topic of the same name.
    is_directory_released: Cell<bool>,
    /// Segments that were opened and are not in the shard's list of open files yet.
    newly_opened: RefCell<Vec<Offset>>,
}

/// The segments of a log from its local log start on.
#[derive(Clone, Copy)]
pub struct LocalSegments<'a> {
    pub(in crate::log) log: &'a PartitionLog,
}

/// An entry of a time index, after which a search may begin.
#[derive(Clone, Copy)]
pub struct TimeHint {
    pub entry: TimeEntry,
    /// The entry was read from an index without checksums, so the batch that it names has to be verified.
    pub is_unverified: bool,
}

impl PartitionLog {
    #[inline]
    pub fn segments(&self) -> LocalSegments<'_> {
        LocalSegments { log: self }
    }

    /// Whether segment `base` still has the files that it had at `swap_version`, and a holder of `files_lock` may write them.
    pub(in crate::log) fn has_same_files(&self, base: Offset, swap_version: u64) -> bool {
        self.swaps.version() == swap_version
            && !(self.status.is_deleted() || self.status.has_disk_failed())
            && !self.swaps.has_failed()
            && self.segments().contains(base)
    }
}

impl LocalSegments<'_> {
    pub fn is_empty(self) -> bool {
        self.log.state.borrow().segments.first().is_none()
    }

    pub fn count(self) -> usize {
        self.log.state.borrow().segments.len()
    }

    /// Whether the log has a segment with this base offset.
    pub fn contains(self, base: Offset) -> bool {
        self.log.state.borrow().segments.get(base).is_some()
    }

    /// A finalized segment has unsaved checksums only if it was corrupt at that time.
    pub fn unsaved_checksums(self, base: Offset) -> Option<UnsavedChecksums> {
        Some(
            self.log
                .state
                .borrow()
                .segments
                .get(base)?
                .checksums
                .clone(),
        )
    }

    /// The size of all segments, including journal-only bytes.
    pub fn bytes(self) -> u64 {
        self.log.state.borrow().segments.bytes()
    }

    /// The size of the segments after the last finalized one.
    pub fn unfinalized_bytes(self) -> u64 {
        let state = self.log.state.borrow();
        let unfinalized = state.segments.iter().rev().take_while(|s| !s.finalized);
        unfinalized.map(|s| s.bytes).sum()
    }

    /// Takes the list of segments that were opened since the last call. Also returns the memory of their open files, in bytes.
    pub fn take_newly_opened(self) -> (Vec<Offset>, usize) {
        let opened = self.log.local_segments.newly_opened.take();
        let memory_bytes = |base: &Offset| {
            let state = self.log.state.borrow();
            Some(state.segments.get(*base)?.files.as_ref()?.memory_bytes())
        };
        let bytes = opened.iter().filter_map(memory_bytes).sum();
        (opened, bytes)
    }

    /// Closes a segment's files unless they are in use. Returns the bytes of memory freed, or `None` if the files stay open.
    pub fn try_close(self, base: Offset, only_finalized: bool) -> Option<usize> {
        match self.log.state.borrow_mut().segments.get_mut(base) {
            None => Some(0),
            Some(segment) if only_finalized && !segment.finalized => None,
            Some(segment) => segment.try_close_files(),
        }
    }

    /// Opens the files of a segment, and creates missing ones. The caller must hold `files_lock`, or the directory could already belong to
    /// a new topic.
    pub(in crate::log) async fn open_or_create(self, base: Offset) -> io::Result<Rc<SegmentFiles>> {
        self.open_current(base, true).await
    }

    /// Makes every later attempt to open a file of this deleted partition fail. The caller holds `files_lock`.
    pub fn release_directory(self) {
        assert!(self.log.status.is_deleted());
        self.log.local_segments.is_directory_released.set(true);
    }

    /// Closes the files of a deleted partition. A read in flight keeps its own handle until it ends.
    pub fn close_files(self) {
        assert!(self.log.local_segments.is_directory_released.get());
        self.log.state.borrow_mut().segments.close_files();
        self.log.swaps.close_retained_files();
    }

    fn check_directory(self) -> io::Result<()> {
        if self.log.local_segments.is_directory_released.get() {
            Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the partition was deleted",
            ))
        } else {
            Ok(())
        }
    }

    async fn open_current(self, base: Offset, may_create: bool) -> io::Result<Rc<SegmentFiles>> {
        loop {
            self.log.dir.wait_for_switch().await;
            let swap_version = self.log.swaps.version();
            let opened = self.try_open(base, may_create).await;
            // A concurrent swap or move may have mixed old and new files: retry.
            if opened.is_ok() || swap_version == self.log.swaps.version() {
                return opened;
            }
        }
    }

    /// Returns whether a recycled file has become the log file of segment `base`.
    async fn take_recycled_file(self, base: Offset) -> bool {
        // A closed segment gains nothing, as it is never written through.
        let is_open = self
            .log
            .state
            .borrow()
            .segments
            .get(base)
            .is_some_and(|s| !s.closed);
        if !is_open {
            return false;
        }
        let path = self.log.dir.join(segment_stem(base)).with_extension("log");
        let segment_bytes = u64::from(self.log.config().segment_bytes);
        let pool = self.log.deletions.pool();
        let Some(pooled_at) = pool
            .take(&path, segment_bytes, self.log.recycled_bytes_max())
            .await
        else {
            return false;
        };
        if let Some(segment) = self.log.state.borrow_mut().segments.get_mut(base) {
            segment.pooled_at = Some(pooled_at);
        }
        self.log.deletions.erasure.add();
        true
    }

    async fn try_open(self, base: Offset, may_create: bool) -> io::Result<Rc<SegmentFiles>> {
        let swap_version = self.log.swaps.version();
        let (open, disk_bytes, has_file, sums) = {
            let state = self.log.state.borrow();
            let segment = state.segments.get(base).ok_or_else(segment_deleted)?;
            (
                segment.files.clone(),
                segment.disk_bytes,
                segment.has_file(),
                segment.checksums.clone(),
            )
        };
        if let Some(files) = open {
            return Ok(files);
        }
        self.check_directory()?;
        if disk_bytes == 0 && !may_create {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the segment has no file yet",
            ));
        }
        let open_files = self.log.deletions.open_files();
        let io = open_files.io.of(self.log.dir.data_dir());
        let in_flight = if has_file { &io.reads } else { &io.writes }.begin();
        if !has_file {
            self.log.claim_directory().await?;
        }
        let open = async {
            let files = if has_file || self.take_recycled_file(base).await {
                SegmentFiles::open_lazily(&self.log.dir.path(), base, disk_bytes, &sums, !has_file)
                    .await
            } else {
                SegmentFiles::open(&self.log.dir.path(), base, 0, &sums, true).await
            };
            Ok(files?
                .counted_in(io.clone())
                .cached_in(open_files.read_cache.clone()))
        };
        let opened = open_files.track(self.log.id, base, open).await;
        in_flight.complete(0);
        self.check_directory()?;
        let mut state = self.log.state.borrow_mut();
        let segment = state.segments.get_mut(base);
        if let Some(other) = segment.as_ref().and_then(|s| s.files.clone()) {
            return Ok(other); // opened by a concurrent read
        }
        if swap_version != self.log.swaps.version() {
            return Err(io::Error::other("the segment was replaced concurrently"));
        }
        let files = opened?;
        if let Some(segment) = segment {
            segment.files = Some(files.clone());
            self.log.local_segments.newly_opened.borrow_mut().push(base);
        }
        Ok(files)
    }

    /// All segments, in order.
    pub fn list(self) -> Vec<SegmentInfo> {
        let state = self.log.state.borrow();
        state.segments.iter().map(Segment::info).collect()
    }

    pub fn get(self, base: Offset) -> Option<SegmentInfo> {
        self.log
            .state
            .borrow()
            .segments
            .get(base)
            .map(Segment::info)
    }

    /// The last segment whose base offset is at most `offset`.
    pub fn containing(self, offset: Offset) -> Option<SegmentInfo> {
        let segments = &self.log.state.borrow().segments;
        Some(segments[segments.slot_containing(offset)?].info())
    }

    /// The segment at `base`, and the offset from which batches belong to later ones: [`Offset::MAX`] for the last segment.
    pub fn get_with_limit(self, base: Offset) -> Option<(SegmentInfo, Offset)> {
        let segments = &self.log.state.borrow().segments;
        let slot = segments.slot_of(base)?;
        Some((segments[slot].info(), segments.limit(slot)))
    }

    pub async fn open(self, base: Offset) -> io::Result<Rc<SegmentFiles>> {
        self.open_current(base, false).await
    }

    /// Where to start scanning a segment for `offset`: an earlier batch; `None` for the start.
    pub async fn entry_before(
        self,
        files: &SegmentFiles,
        base: Offset,
        offset: Offset,
    ) -> io::Result<Option<OffsetEntry>> {
        let relative = u32::try_from(offset - base).unwrap_or(u32::MAX);
        let interval = u64::from(self.log.config.borrow().index_interval_bytes);
        let from = {
            let state = self.log.state.borrow();
            let segment = state.segments.get(base).ok_or_else(segment_deleted)?;
            let entry = segment.index.entry_for(relative);
            if segment.index_from == 0 || entry.is_some() {
                return Ok(entry);
            }
            segment.index_from
        };
        Ok(files.index(from, interval).await?.entry_for(relative))
    }

    /// Where to start scanning the first `disk_bytes` of a segment for `timestamp_ms`; `None` for the start.
    pub async fn time_hint(
        self,
        files: &SegmentFiles,
        base: Offset,
        disk_bytes: u64,
        timestamp_ms: i64,
    ) -> io::Result<Option<TimeHint>> {
        // `None` if the index in memory does not cover the segment.
        let in_memory = {
            let state = self.log.state.borrow();
            state
                .segments
                .get(base)
                .and_then(|s| match (s.max_timestamp_ms, s.index_from) {
                    // The segment's batch headers have no timestamps to index.
                    (..=0, _) => Some((None, false)),
                    (_, 0) => Some((s.index.before_time(timestamp_ms), s.is_index_loaded)),
                    _ => None,
                })
        };
        let interval = u64::from(self.log.config().index_interval_bytes);
        let entry = match in_memory {
            Some((entry, _)) => entry,
            None => files
                .index(disk_bytes, interval)
                .await?
                .before_time(timestamp_ms),
        };
        Ok(entry.map(|entry| TimeHint {
            entry,
            is_unverified: in_memory.is_none_or(|(_, is_loaded)| is_loaded),
        }))
    }
}

fn segment_deleted() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the segment was deleted")
}

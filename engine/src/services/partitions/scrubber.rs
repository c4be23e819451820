//! The scrubber: a throttled background scan that verifies the checksum of every block in a shard's finalized segments.
//!
//! It reads at the configured rate, or faster if a pass would exceed `log.scrub.period.ms`. It releases its files and buffers
//! after each segment.

use super::Partitions;
use super::scrub_cursor::ScrubCursor;
use crate::shard::Shard;
use hashbrown::HashSet;
use millrace_rt::{self as rt, ResourceShortage};
use millrace_storage::log::PartitionLog;
use millrace_storage::log::segment::SegmentFiles;
use millrace_types::limits::{BLOCK_BYTES, SCRUB_CORRUPT_BLOCKS_MAX, SCRUB_READ_BYTES};
use millrace_types::{Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Identifies a corrupt block by partition, segment base offset and block index. Each is reported once per broker run.
type BlockId = (PartitionId, Offset, u64);

pub(crate) struct Scrubber {
    shard: Rc<Shard>,
    /// Of the current pass.
    bytes_per_second: Cell<u64>,
    reported_blocks: RefCell<HashSet<BlockId>>,
}

impl Scrubber {
    /// Scans all segments repeatedly, with a pause before each pass. Runs until the shard stops.
    pub(crate) async fn run(partitions: Partitions) {
        let shard = partitions.shard;
        let (bytes_per_second, pause) = (
            shard.config.scrub_bytes_per_second,
            shard.config.scrub_pause,
        );
        if bytes_per_second == 0 {
            return;
        }
        let scrubber = Scrubber {
            shard,
            bytes_per_second: Cell::new(bytes_per_second),
            reported_blocks: RefCell::default(),
        };
        loop {
            rt::sleep(pause).await;
            if scrubber.shard.stopping.get() {
                return;
            }
            scrubber.scan_all().await;
        }
    }

    async fn scan_all(&self) {
        let mut cursor = ScrubCursor::load(&self.shard).await;
        let mut logs: Vec<Rc<PartitionLog>> = self.shard.partitions().logs();
        logs.sort_unstable_by_key(|log| log.id);
        let total_bytes: u64 = logs.iter().map(|log| log.segments().bytes()).sum();
        let period = self.shard.borrow_image().broker_config.scrub_period;
        let needed = total_bytes.div_ceil(period.as_secs());
        self.bytes_per_second
            .set(needed.max(self.shard.config.scrub_bytes_per_second));
        for log in logs {
            let swap_version = log.swaps.version();
            let finalized = log.segments().list().into_iter().filter(|s| s.is_finalized);
            for (base, bytes) in finalized.map(|s| (s.base, s.disk_bytes)) {
                if cursor.is_verified((log.id, base)) {
                    continue;
                }
                let read = self.scan_segment(&log, base, bytes, swap_version);
                if let Err(error) = read.await {
                    self.report_error(&log, base, 0, swap_version, &error);
                }
                if self.shard.stopping.get() {
                    return;
                }
                cursor.advance((log.id, base)).await;
            }
            rt::yield_if_needed().await;
        }
        cursor.finish().await;
    }

    /// Verifies one segment. Opens its own file descriptors, so that it does not evict the ones cached for fetches.
    async fn scan_segment(
        &self,
        log: &PartitionLog,
        base: Offset,
        bytes: u64,
        swap_version: u64,
    ) -> io::Result<()> {
        let checksums = log.segments().unsaved_checksums(base);
        let Some(checksums) = checksums.filter(|_| is_segment_current(log, base, swap_version))
        else {
            return Ok(());
        };
        let partitions = self.shard.partitions();
        let dir = log.dir.path();
        let open = SegmentFiles::open(&dir, base, bytes, &checksums, false);
        let open_files = partitions.state.deletions.open_files();
        let files = open_files.track(log.id, base, open).await?;
        let mut position = 0;
        while position < bytes && is_segment_current(log, base, swap_version) {
            if self.shard.stopping.get() {
                return Ok(());
            }
            let left = (bytes - position).next_multiple_of(BLOCK_BYTES as u64);
            let len = left.min(SCRUB_READ_BYTES as u64);
            let next_read_at = rt::now()
                + Duration::from_secs_f64(len as f64 / self.bytes_per_second.get() as f64);
            let read = files.read(position, len as usize).await;
            match read.map(|read| position + read.len() as u64) {
                Ok(end) if end < bytes.min(position + len) => {
                    let reason =
                        format!("{}: has {end} of {bytes} bytes", files.log_path().display());
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
                }
                Ok(_) => {}
                Err(_) => {
                    self.find_corrupt_blocks(log, &files, position, len, swap_version)
                        .await
                }
            }
            self.shard.count_scrubbed(len);
            position += len;
            rt::sleep_until(next_read_at).await;
        }
        Ok(())
    }

    /// Reports each block in the range that is corrupt or unreadable.
    async fn find_corrupt_blocks(
        &self,
        log: &PartitionLog,
        files: &SegmentFiles,
        position: u64,
        len: u64,
        swap_version: u64,
    ) {
        for at in (position..position + len).step_by(BLOCK_BYTES) {
            if let Err(error) = files.read(at, BLOCK_BYTES).await {
                let block = at / BLOCK_BYTES as u64;
                self.report_error(log, files.base(), block, swap_version, &error);
            }
        }
    }

    fn report_error(
        &self,
        log: &PartitionLog,
        base: Offset,
        block: u64,
        swap_version: u64,
        error: &io::Error,
    ) {
        if !is_segment_current(log, base, swap_version) {
            return; // deleted or swapped while it was read
        }
        if matches!(
            ResourceShortage::of(error),
            Some(ResourceShortage::Descriptors | ResourceShortage::Memory)
        ) {
            tracing::debug!(partition = %log.dir.display(), segment = %base, %error, "skipping a segment in this scrub pass");
            return;
        }
        log.corruption().on_read_error(base, error);
        self.shard.read_failed.notify_all();
        let mut reported = self.reported_blocks.borrow_mut();
        if reported.len() >= SCRUB_CORRUPT_BLOCKS_MAX || !reported.insert((log.id, base, block)) {
            return;
        }
        tracing::error!(
            partition = %log.dir.display(),
            segment = %base,
            block,
            %error,
            "the scrubber found corruption that no fetch has hit yet; run `millrace log verify` for details"
        );
        self.shard.count_scrub_corruption();
    }
}

/// Whether the segment's files are still part of the log: the segment exists, no swap is in progress, and none has happened since
/// `swap_version` was read. Skipped segments are covered by the next pass.
fn is_segment_current(log: &PartitionLog, base: Offset, swap_version: u64) -> bool {
    let unchanged = log.swaps.version() == swap_version && !log.swaps.is_swapping();
    unchanged
        && !log.status.is_deleted()
        && !log.status.has_disk_failed()
        && log.segments().contains(base)
}

//! Charges the memory of partitions and segments to the shard's budget, and bounds the number of open segments.
//!
//! Partitions are measured periodically, so accounting adds no work to an append.

use super::Partitions;
use crate::shard::Shard;
use crate::shard::limits::Limit;
use crate::shard::overhead::OverheadKind;
use millrace_rt::{self as rt, Notify};
use millrace_storage::log::PartitionLog;
use millrace_storage::log::footprint::MemoryFootprint;
use millrace_types::{Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Added to the interval for each partition and segment, so that measuring takes about 1% of the time.
const INTERVAL_PER_ITEM: Duration = Duration::from_micros(10);
/// Partitions are measured early once newly opened segments use the limit divided by this.
const GROWTH_DIVISOR: usize = 8;
/// Open segments may always use the limit divided by this, because closing a segment that is being read is expensive.
const OPEN_SEGMENTS_DIVISOR: usize = 4;
/// The size of a partition's metadata. A node holds the metadata of all partitions, in one copy that its shards share.
const METADATA_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct PartitionMemoryState {
    /// In the order in which they were opened.
    open_segments: RefCell<VecDeque<(PartitionId, Offset)>>,
    /// The memory of the segments that were opened since the last measurement.
    opened_bytes: Cell<usize>,
    grown: Notify,
}

/// Accounts for the memory of a shard's partitions and open segments.
pub(crate) struct PartitionMemory<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    state: &'a PartitionMemoryState,
}

impl Partitions {
    #[inline]
    pub(crate) fn partition_memory(&self) -> PartitionMemory<'_> {
        PartitionMemory {
            partitions: self,
            shard: &self.shard,
            state: &self.state.partition_memory,
        }
    }
}

impl PartitionMemory<'_> {
    /// Registers the segments that `log` has opened, and closes the oldest ones if too many are open.
    pub(crate) fn limit_open_files(&self, log: &Rc<PartitionLog>) {
        let (memory, config) = (self.state, &self.shard.config);
        let (opened, bytes) = log.segments().take_newly_opened();
        memory.opened_bytes.update(|opened| opened + bytes);
        if memory.opened_bytes.get() > config.overhead_bytes_max / GROWTH_DIVISOR {
            memory.grown.notify_all();
        }
        let mut open = memory.open_segments.borrow_mut();
        open.extend(opened.into_iter().map(|base| (log.id, base)));
        for _ in 0..open.len().saturating_sub(config.open_segments_max) {
            let oldest = open.pop_front();
            open.extend(oldest.filter(|segment| self.close_segment(*segment, false).is_none()));
        }
    }

    /// Closes a segment's files. Returns the bytes freed, or `None` if the segment stays open.
    fn close_segment(
        &self,
        (id, base): (PartitionId, Offset),
        only_finalized: bool,
    ) -> Option<usize> {
        let Some(replica) = self.partitions.find(id) else {
            return Some(0);
        };
        replica.log.segments().try_close(base, only_finalized)
    }

    /// Closes finalized segments, oldest first, until `bytes` are freed. Returns the bytes actually freed.
    fn close_finished_segments(&self, bytes: usize) -> usize {
        let mut freed = 0;
        let mut open = self.state.open_segments.borrow_mut();
        open.retain(|segment| {
            let closed = (freed < bytes).then(|| self.close_segment(*segment, true));
            closed.flatten().inspect(|bytes| freed += bytes).is_none()
        });
        freed
    }

    async fn measure(&self, thins_indexes: bool) -> MemoryFootprint {
        let mut total = MemoryFootprint::default();
        for log in self.partitions.logs() {
            log.trim_evicted();
            if thins_indexes {
                log.thin_indexes();
            }
            total += log.footprint();
            rt::yield_if_needed().await;
        }
        let partitions = self.shard.borrow_image().partition_count();
        total.fixed += partitions * METADATA_BYTES / self.shard.shards;
        total
    }

    /// Periodically updates the memory charged for partitions. Runs until the shard stops.
    pub(crate) async fn run(partitions: Partitions) {
        partitions.partition_memory().run_loop().await
    }

    async fn run_loop(&self) {
        let (shard, memory) = (self.shard, self.state);
        let partitions = shard.overhead.charge(OverheadKind::Partitions, 0);
        let tails = shard.overhead.charge(OverheadKind::Records, 0);
        let limit = shard.config.overhead_bytes_max;
        let (mut footprint, mut measured_at) = (MemoryFootprint::default(), None);
        // Restored producers are not charged yet.
        self.partitions.producer_memory().trim();
        while !shard.stopping.get() {
            let connections = shard.overhead.bytes(OverheadKind::Connections);
            let progress = (
                shard.journal.next_sequence(),
                shard.journal.first_cached(),
                shard.borrow_image().version,
                self.partitions.count(),
            );
            // An idle shard is not measured again.
            if (measured_at.replace(progress) != Some(progress)) | (memory.opened_bytes.take() > 0)
            {
                let is_short = footprint.fixed + connections > limit / 4 * 3;
                footprint = self.measure(is_short).await;
            }
            let room = limit.saturating_sub(footprint.fixed + connections);
            let kept_max = room.max(limit / OPEN_SEGMENTS_DIVISOR);
            if footprint.open_segments > kept_max {
                let freed = self.close_finished_segments(footprint.open_segments - kept_max);
                footprint.open_segments = footprint.open_segments.saturating_sub(freed);
            }
            partitions.set(footprint.fixed + footprint.open_segments);
            tails.set(footprint.tail);
            if room == 0 {
                shard.limit_hits.record(Limit::Overhead, 1);
            }
            shard
                .limit_hits
                .set_usage(Limit::Overhead, footprint.fixed + connections, limit);
            self.partitions.producer_memory().retry_trim();
            let items = (self.partitions.count() + footprint.segments) as u32;
            let interval = INTERVAL + INTERVAL_PER_ITEM * items;
            let due = rt::aligned_deadline(interval);
            let _grown_or_due = rt::until(Some(due), memory.grown.notified()).await;
        }
    }
}

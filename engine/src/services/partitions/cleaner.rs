//! The log cleaner: selects the partitions to compact, and throttles and checkpoints their compaction. `log::compact` does the rewriting.
//!
//! Segments are swapped only once a durable checkpoint lists all of them. The file that records a swap is deleted only once a checkpoint
//! lists the new segment.

use super::Partitions;
use crate::replica::Replica;
use crate::shard::{FixedMap, Shard};
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::GROUP_TOPIC;
use millrace_rt::{self as rt, Mono};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::compact::pass::CompactionPass;
use millrace_storage::log::compact::swap::{self, SegmentSwap};
use millrace_storage::log::compact::throttle::CompactionThrottle;
use millrace_storage::log::compact::{
    CleanableRange, SourceSegment, cleanable_range, finalized_sources, first_dirty_timestamp,
    group_segments, roll_if_overdue, writeback_needed,
};
use millrace_storage::log::removal::RemovalReason;
use millrace_types::{Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// Backoff before a partition is compacted again after a failure.
const RETRY_BACKOFF: Duration = Duration::from_secs(300);
/// Lower bound for `log.cleaner.backoff.ms`.
const BACKOFF_MIN: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct CleanerState {
    /// Completed swaps that no checkpoint covers yet, with the files that record them.
    swaps: RefCell<Vec<(PartitionId, PathBuf)>>,
    /// Set once this generation's checkpoints are authoritative. Until then, a crash would fall back to the previous generation.
    is_started: Cell<bool>,
    /// Partitions whose compaction failed, and when to retry.
    retry_at: RefCell<FixedMap<PartitionId, Mono>>,
    /// The partition that is being compacted.
    compacting: Cell<Option<PartitionId>>,
    /// The partition that is being moved to another data directory, where a swap would not find the rewritten segment.
    paused: Cell<Option<PartitionId>>,
}

/// The log cleaner of a shard.
pub(crate) struct Cleaner<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
    state: &'a CleanerState,
}

impl Partitions {
    #[inline]
    pub(crate) fn cleaner(&self) -> Cleaner<'_> {
        Cleaner {
            partitions: self,
            shard: &self.shard,
            state: &self.state.cleaner,
        }
    }
}

impl Cleaner<'_> {
    /// Registers a swap, found during recovery, that no checkpoint covers yet.
    pub(crate) fn restore_swap(&self, id: PartitionId, file: PathBuf) {
        assert!(
            !self.state.is_started.get(),
            "a swap of {id} was recovered after the cleaner started"
        );
        self.state.swaps.borrow_mut().push((id, file));
    }

    /// Sets the partition of which no further compaction may begin.
    pub(super) fn set_paused(&self, id: Option<PartitionId>) {
        self.state.paused.set(id);
    }

    pub(super) fn is_compacting(&self, id: PartitionId) -> bool {
        self.state.compacting.get() == Some(id)
    }

    /// Compacts partitions as they become due. Runs until the shard stops.
    pub(crate) async fn run(partitions: Partitions) {
        partitions.cleaner().run_loop().await
    }

    async fn run_loop(&self) {
        assert!(
            !self.state.is_started.get(),
            "the cleaner was started twice"
        );
        self.state.is_started.set(true);
        while !self.shard.stopping.get() {
            let (enabled, backoff) = {
                let image = self.shard.borrow_image();
                let config = &image.broker_config;
                (config.log_cleaner_enable, config.log_cleaner_backoff_ms)
            };
            let backoff = Duration::from_millis(u64::try_from(backoff).unwrap_or(0));
            rt::sleep(backoff.max(BACKOFF_MIN)).await;
            if enabled
                && !self.shard.stopping.get()
                && !self.partitions.disk_failure().has_home_failed()
            {
                self.clean_all().await;
            }
        }
    }

    async fn clean_all(&self) {
        // Rolls only once per backoff: during a backfill of old records, every new segment is overdue at once.
        let mut may_roll = true;
        while let Some((replica, due)) = self.dirtiest(may_roll).await {
            may_roll = false;
            if self.state.paused.get() == Some(replica.id) {
                continue; // the move began during the selection
            }
            self.state.compacting.set(Some(replica.id));
            let done = self.compact(&replica, due).await;
            self.state.compacting.set(None);
            self.partitions
                .partition_memory()
                .limit_open_files(&replica.log);
            match done {
                Ok(()) => {}
                Err(_) if self.shard.stopping.get() => return,
                Err(_)
                    if replica.log.status.is_deleted() || replica.log.status.has_disk_failed() => {}
                Err(error)
                    if replica.log.summary().truncation_generation != due.truncation_generation =>
                {
                    tracing::debug!(partition = %replica.log.dir.display(), %error, "compaction aborted: the log was truncated or reset");
                }
                Err(error) if replica.log.log_start() > due.from => {
                    tracing::debug!(partition = %replica.log.dir.display(), %error, "compaction aborted: its records were deleted");
                }
                Err(error) => self.record_failure(&replica, &error),
            }
        }
        if !self.state.swaps.borrow().is_empty()
            && let Err(error) = self
                .partitions
                .writeback()
                .write_checkpoint_now(Ok(()))
                .await
        {
            tracing::warn!(%error, "cannot write a checkpoint after compaction; the next checkpoint will cover it");
        }
    }

    fn record_failure(&self, replica: &Replica, error: &io::Error) {
        tracing::error!(
            partition = %replica.log.dir.display(), %error,
            "compaction failed; retrying in {} s", RETRY_BACKOFF.as_secs()
        );
        self.shard.counters.borrow_mut().compaction.failures += 1;
        let until = rt::now() + RETRY_BACKOFF;
        self.state.retry_at.borrow_mut().insert(replica.id, until);
    }

    /// The partition with the highest dirty ratio whose compaction is due.
    async fn dirtiest(&self, may_roll: bool) -> Option<(Rc<Replica>, CleanableRange)> {
        let now = rt::now();
        self.state
            .retry_at
            .borrow_mut()
            .retain(|_, until| *until > now);
        let replicas: Vec<Rc<Replica>> = self.partitions.replicas();
        let mut found: Option<(Rc<Replica>, CleanableRange)> = None;
        for replica in replicas {
            let is_failed = self.state.retry_at.borrow().contains_key(&replica.id);
            // The offsets topic is compacted by its coordinator. Transactional offset commits take effect at their marker, so the last
            // record of a key is not necessarily the current one.
            let is_offsets_topic = replica.assignment.topic().name == GROUP_TOPIC;
            let is_skipped = is_offsets_topic
                || is_failed
                || replica.is_suspended()
                || self.state.paused.get() == Some(replica.id)
                || replica.log.status.is_deleted()
                || replica.log.status.has_disk_failed()
                || replica.log.swaps.has_failed();
            if !replica.log.config().cleanup_policy.compact || is_skipped {
                continue;
            }
            let config = self.shard.deletion_config(&replica);
            if !config.cleanup_policy.compact {
                continue;
            }
            let oldest = match config.max_compaction_lag_ms {
                lag if lag < i64::MAX as u64 => first_dirty_timestamp(&replica.log).await,
                _ => None,
            };
            if config.min_compaction_lag_ms > 0
                && let Err(error) = replica.log.segments().load_all_last_modified().await
            {
                self.record_failure(&replica, &error);
                continue;
            }
            let wall_ms = self.shard.peer_board().expiry_wall_ms();
            // A truncation may have begun while the timestamps were read.
            if may_roll && !replica.is_suspended() {
                roll_if_overdue(&replica.log, &config, wall_ms, oldest);
            }
            let due = cleanable_range(&replica.log, &config, wall_ms, oldest);
            let due = due.filter(|due| due.is_due(&config));
            let is_dirtier = |due: &CleanableRange| {
                let most = found.as_ref().map(|(_, d)| d.dirty_ratio);
                most.is_none_or(|most| due.dirty_ratio > most)
            };
            if let Some(due) = due.filter(is_dirtier) {
                found = Some((replica, due));
            }
            rt::yield_if_needed().await;
        }
        found
    }

    async fn compact(&self, replica: &Rc<Replica>, due: CleanableRange) -> io::Result<()> {
        // A checkpoint must cover any earlier swap of this partition first.
        if self.has_pending_swap(replica.id) {
            self.partitions
                .writeback()
                .write_checkpoint_now(Ok(()))
                .await?;
        }
        debug_assert!(
            !self.has_pending_swap(replica.id),
            "no checkpoint covers the previous swap of {}",
            replica.id
        );
        self.finish_below(replica, due.end).await?;
        let sources = finalized_sources(&replica.log, due.end);
        let end = sources.last().map_or(due.from, |s| s.next_offset);
        if end <= due.from {
            return Err(io::Error::other("cannot finalize the segments to compact"));
        }
        let due = CleanableRange { end, ..due };
        let (map_bytes, bytes_per_second) = (self.map_bytes(), || self.bytes_per_second());
        let writeback = &self.partitions.state.writeback;
        let writes = writeback.segment_writes(replica.log.dir.data_dir());
        let pace = CompactionThrottle::new(
            &self.shard.rate_limits().compacted,
            &bytes_per_second,
            writes,
            &self.shard.stopping,
            &replica.log.status,
        );
        let before: u64 = sources.iter().map(|s| s.bytes).sum();
        let result = self
            .compact_sources(replica, due, &sources, map_bytes, &pace)
            .await;
        let after: u64 = finalized_sources(&replica.log, due.end)
            .iter()
            .map(|s| s.bytes)
            .sum();
        let mut counters = self.shard.counters.borrow_mut();
        let counters = &mut counters.compaction;
        counters.moved_bytes += pace.total_bytes();
        counters.freed_bytes += before.saturating_sub(after);
        counters.passes += u64::from(result.is_ok());
        tracing::debug!(
            partition = %replica.log.dir.display(), from = %due.from, end = %due.end, before, after,
            "compacted"
        );
        result
    }

    async fn compact_sources(
        &self,
        replica: &Rc<Replica>,
        due: CleanableRange,
        sources: &[SourceSegment],
        map_bytes: u64,
        pace: &CompactionThrottle<'_>,
    ) -> io::Result<()> {
        let config = self.shard.deletion_config(replica);
        swap::remove_compacted_dir(&replica.log.dir.path()).await?;
        let pass = CompactionPass::begin(&replica.log, pace);
        let mut survey = pass.build_offset_map(due, sources, map_bytes).await?;
        survey.now_ms = self.shard.peer_board().expiry_wall_ms();
        if survey.end <= due.from {
            return Err(io::Error::other(
                "a single batch has more keys than log.cleaner.dedupe.buffer.size and the shard's memory allow",
            ));
        }
        let (end, keys) = (survey.end, survey.map.keys());
        tracing::debug!(partition = %replica.log.dir.display(), %end, keys, "built the offset map for compaction");
        debug_assert!(
            sources.is_sorted_by_key(|s| s.base),
            "the segments of {} are out of order",
            replica.id
        );
        let below = sources.partition_point(|s| s.base < survey.end);
        let purges = replica.assignment.is_fully_replicated();
        let mut filter = survey.filter(config.delete_retention_ms, !purges);
        for group in group_segments(&sources[..below], &config) {
            let bytes: u64 = group.iter().map(|s| s.bytes).sum();
            let data_dir = replica.log.dir.data_dir();
            if bytes > self.partitions.disk_space().free_bytes_of(data_dir) {
                self.partitions.state.disk_space.report_shortage(data_dir);
                return Err(io::Error::other("not enough free disk space"));
            }
            let copied = pass.rewrite_group(&group, &mut filter).await?;
            // A replica that left the ISR meanwhile may already have fetched records that only these tombstones delete.
            let is_stale = purges && !replica.assignment.is_fully_replicated();
            if is_stale || pass.is_stale() {
                return swap::remove_compacted_dir(&replica.log.dir.path()).await;
            }
            if let Some(swap) = copied.as_ref().filter(|_| purges) {
                pass.record_purge(swap);
            }
            match copied {
                None => swap::remove_compacted_dir(&replica.log.dir.path()).await?,
                Some(swap) if self.swap(replica, &pass, &swap).await? => {}
                // Some of these segments were deleted meanwhile, for example by retention. The next pass handles the rest.
                Some(_) => return Ok(()),
            }
        }
        {
            let mut counters = self.shard.counters.borrow_mut();
            counters.compaction.removed_records += filter.removed_records;
            counters.compaction.unreadable_batches += filter.unreadable;
        }
        if filter.removed_records > 0 {
            let reason = RemovalReason::Compacted(filter.removed_records);
            tracing::info!(
                "{}",
                replica
                    .log
                    .describe_removal(survey.end, reason, rt::wall_ms())
            );
        }
        pass.finish(survey.end);
        Ok(())
    }

    async fn swap(
        &self,
        replica: &Rc<Replica>,
        pass: &CompactionPass<'_>,
        swap: &SegmentSwap,
    ) -> io::Result<bool> {
        assert_eq!(swap.id, replica.id, "the swap is for another partition");
        let is_checkpointed = || {
            replica.log.swaps.is_checkpointed(swap.new.next_offset)
                || InjectedBug::ExchangeUnnamed.is_active()
        };
        if !is_checkpointed() {
            self.partitions
                .writeback()
                .write_checkpoint_now(Ok(()))
                .await?;
        }
        if !is_checkpointed() {
            return Err(io::Error::other(
                "the segments to compact are not in a checkpoint yet",
            ));
        }
        let data_dir = &self.shard.config.data_dir;
        if replica.log.dir.data_dir() != DataDirIndex::FIRST {
            // If the swap waits for a stalled first disk under the log's `files_lock`, the log has to reject appends.
            swap::probe(data_dir, self.shard.index).await?;
        }
        let stalls = self.partitions.disk_stalls();
        let _exposure = stalls.expose(&replica.log, DataDirIndex::FIRST).await;
        // See `settle_swaps`. Nothing may be awaited between this check and the request for the log's `files_lock`.
        if replica.is_suspended() {
            return Ok(false);
        }
        let is_swapped = pass.swap_segments(data_dir, swap).await?;
        if is_swapped && InjectedBug::ExchangeForgottenEarly.is_active() {
            swap::remove_swap_files(data_dir, &[swap.path(data_dir)]).await?;
        } else if is_swapped {
            let entry = (replica.id, swap.path(data_dir));
            self.state.swaps.borrow_mut().push(entry);
        }
        Ok(is_swapped)
    }

    /// Deletes the swap files of a suspended replica, after a checkpoint that covers them. Must precede a truncation: recovery would
    /// apply a swap to the truncated log, and delete new segments that have the base offsets of the old ones.
    pub(crate) async fn settle_swaps(&self, replica: &Replica) -> io::Result<()> {
        assert!(
            replica.is_suspended(),
            "{} may begin another swap",
            replica.id
        );
        // Waits for a swap in progress.
        drop(replica.log.files_lock.acquire(1).await);
        if self.has_pending_swap(replica.id) {
            self.partitions
                .writeback()
                .write_checkpoint_now(Ok(()))
                .await?;
        }
        if self.has_pending_swap(replica.id) {
            return Err(io::Error::other(
                "a segment swap is pending until the cleaner has started",
            ));
        }
        Ok(())
    }

    /// Writes back and finalizes all closed segments below `end`, which may still have journal-only batches.
    async fn finish_below(&self, replica: &Rc<Replica>, end: Offset) -> io::Result<()> {
        if let Some(through) = writeback_needed(&replica.log, end) {
            self.partitions
                .writeback()
                .write_back_one(&replica.log, through)
                .await
        } else {
            Ok(())
        }
    }

    /// The largest offset map. The setting is not divided among the shards: each reserves this memory anyway, and the I/O of a
    /// compaction grows with the number of its passes.
    fn map_bytes(&self) -> u64 {
        let image = self.shard.borrow_image();
        let setting = image.broker_config.log_cleaner_dedupe_buffer_size;
        let setting = u64::try_from(setting).unwrap_or(0);
        self.shard.config.compaction_bytes_max.min(setting)
    }

    /// The node's limit, at least one; `None` without a limit.
    fn bytes_per_second(&self) -> Option<u64> {
        let image = self.shard.borrow_image();
        let rate = image.broker_config.log_cleaner_io_max_bytes_per_second;
        (rate < u64::MAX).then_some(rate.max(1))
    }

    /// The swap files that a checkpoint written now would make obsolete.
    pub(super) fn swap_files(&self) -> Vec<PathBuf> {
        let swaps = self.state.swaps.borrow();
        swaps.iter().map(|(_, file)| file.clone()).collect()
    }

    fn has_pending_swap(&self, id: PartitionId) -> bool {
        self.state.swaps.borrow().iter().any(|(of, _)| *of == id)
    }

    /// Deletes swap files that a checkpoint has made obsolete.
    pub(super) async fn retire_swaps(&self, files: &[PathBuf]) -> io::Result<()> {
        if files.is_empty() || !self.state.is_started.get() {
            return Ok(());
        }
        swap::remove_swap_files(&self.shard.config.data_dir, files).await?;
        let mut swaps = self.state.swaps.borrow_mut();
        swaps.retain(|(_, file)| !files.contains(file));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::api::{EngineConfig, Mailboxes};
    use crate::node;
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_storage::log::compact::map::OffsetMap;

    #[test]
    fn default_memory_of_a_shard_maps_ten_million_keys_in_five_passes() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let mut config = EngineConfig::new("/data".into());
            config.memory_bytes = 1_000 << 20;
            let (shard, _shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
            let map = OffsetMap::new(shard.partitions().cleaner().map_bytes(), u64::MAX, [1, 2]);
            assert!(10_000_000u64.div_ceil(map.capacity()) <= 5);
        });
    }
}

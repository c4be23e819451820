//! Recovers a shard's partitions from the checkpoints and journals of the previous generation, which may have had a different number of
//! shards.
//!
//! The old journals have been [materialized](super::old_journal), and are not changed until the manifest references the new ones, so a
//! crash during recovery loses nothing.

use super::old_journal::{OldJournal, mark_corrupt_journal};
use super::recovery_plan::RecoveryPlan;
use crate::replica::Replica;
use crate::services::partitions::{clock_now, partition_dir};
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt as rt;
use millrace_storage::checkpoint::{Checkpoint, PartitionState};
use millrace_storage::journal::entry::{EntryHeader, EntryKind};
use millrace_storage::journal::recover::{Commit, JournalScan};
use millrace_storage::log::compact::swap::{self, SegmentSwap};
use millrace_storage::log::corruption::is_corrupt_or_unreadable;
use millrace_storage::log::restore::{
    LastBlockCopy, ReplayOutcome, remove_unlisted_segments, restore_last_block,
};
use millrace_storage::log::stranded::StrandedFiles;
use millrace_storage::log::truncate::TruncationReason;
use millrace_storage::manifest::Manifest;
use millrace_types::owner;
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

/// The state of replaying one old journal for the partitions that this shard owns.
#[derive(Default)]
struct Replay {
    states: BTreeMap<PartitionId, PartitionState>,
    /// Partitions whose files were restored to their checkpoint.
    restored: BTreeSet<PartitionId>,
    carry_overs: BTreeMap<PartitionId, LastBlockCopy>,
    /// Partitions that the journal truncates. A crash may have interrupted the truncation, and left less data than the checkpoint lists.
    truncated: BTreeSet<PartitionId>,
    log_starts: BTreeMap<PartitionId, Offset>,
    /// All partitions that occur in the checkpoint or the journal.
    seen_partitions: BTreeSet<PartitionId>,
    /// Partitions that provably lost nothing to a corrupt commit.
    proven_complete: BTreeSet<PartitionId>,
    replayed_entries: u64,
}

/// Where an entry is relative to the corrupt commits that may concern its partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryPosition {
    /// No commit before it is missing.
    InChain,
    /// Commits are missing both before and after it.
    BetweenGaps,
    /// Commits are missing only before it.
    AfterLastGap,
}

/// Recovers the partitions of one shard.
pub struct Recovery<'a> {
    shard: Rc<Shard>,
    plan: &'a RecoveryPlan,
}

impl<'a> Recovery<'a> {
    pub fn new(shard: &Rc<Shard>, plan: &'a RecoveryPlan) -> Recovery<'a> {
        Recovery {
            shard: shard.clone(),
            plan,
        }
    }

    /// Recovers this shard's partitions from the journals of the old manifest. The new journal is already running; on return, all replayed
    /// entries are durable in it.
    pub async fn run(&self, old: &Manifest) -> io::Result<()> {
        for (id, data_dir) in &self.plan.locations {
            if self.shard.owns(*id) {
                self.shard
                    .partitions()
                    .placement()
                    .set_data_dir(*id, *data_dir);
            }
        }
        let swaps = self.finish_swaps().await?;
        let config = &self.shard.config;
        for number in 0..old.journals.len() {
            if old.journals.len() == self.shard.shards && number != self.shard.index {
                continue; // With an unchanged shard count, each shard replays only its own journal.
            }
            if !old.clean && old.is_lost(&old.journals[number]) {
                continue; // All of its partitions are lost.
            }
            let OldJournal { dir, checkpoint } =
                OldJournal::find(&config.data_dir, &self.plan.first_journal_root, old, number)
                    .await?;
            let owned = |id: PartitionId| {
                owner::shard_of(id, old.journals.len()) == number && !self.plan.lost.contains(&id)
            };
            self.recover_journal(&dir, checkpoint, &swaps, old, owned)
                .await?;
        }
        Ok(())
    }

    /// Completes the segment swaps that a crash interrupted, or that no checkpoint covers yet. They are applied on top of the older
    /// checkpoints.
    async fn finish_swaps(&self) -> io::Result<Vec<SegmentSwap>> {
        let mut swaps = Vec::new();
        for (file, swap) in swap::read_pending_swaps(&self.shard.config.data_dir).await? {
            let (id, topic) = {
                let image = self.shard.borrow_image();
                (swap.id, image.topic_by_id(swap.id.topic).cloned())
            };
            match topic {
                Some(topic) if self.owns(id) => {
                    let data_dir = self.shard.partitions().placement().data_dir_of(id);
                    let dir =
                        partition_dir(self.shard.config.data_dirs.path(data_dir), &topic, id.index);
                    if rt::fs::exists(&dir).await? {
                        swap.finish(&dir).await?;
                    }
                    self.shard.partitions().cleaner().restore_swap(id, file);
                    swaps.push(swap);
                }
                // The swap's topic was deleted.
                None if self.shard.index == 0 => {
                    self.shard.partitions().cleaner().restore_swap(id, file)
                }
                Some(_) | None => {}
            }
        }
        Ok(swaps)
    }

    async fn recover_journal(
        &self,
        dir: &std::path::Path,
        checkpoint: Checkpoint,
        swaps: &[SegmentSwap],
        old: &Manifest,
        owned: impl Fn(PartitionId) -> bool,
    ) -> io::Result<()> {
        let (id, generation, replay_from) = (
            checkpoint.journal,
            checkpoint.generation,
            checkpoint.replay_from,
        );
        let offline = checkpoint
            .partitions
            .iter()
            .filter(|s| s.offline_from.is_some());
        let offline: BTreeSet<PartitionId> = offline.map(|s| s.id).collect();
        let mine = checkpoint
            .partitions
            .into_iter()
            .filter(|s| self.owns(s.id));
        let mut states: BTreeMap<PartitionId, PartitionState> = mine.map(|s| (s.id, s)).collect();
        for swap in swaps {
            if let Some(state) = states.get_mut(&swap.id) {
                swap.apply(state);
            }
        }
        if old.clean {
            for state in states.values() {
                // No journal has entries that the truncation generation of a deleted spare would have to fence.
                if self.is_deleted_spare(state).await {
                    continue;
                }
                self.shard.partitions().restore(state)?;
                let replica = self.replica(state.id)?;
                replica.log.raise_log_start(state.log_start, rt::now());
                if may_be_reset(state) {
                    replica.log.remove_discarded_segments().await?;
                }
            }
            return Ok(());
        }
        let scan = JournalScan::read(dir, id, generation, replay_from).await?;
        let mut replay = Replay {
            seen_partitions: states.keys().copied().collect(),
            log_starts: states.values().map(|s| (s.id, s.log_start)).collect(),
            states,
            ..Replay::default()
        };
        for index in (0..scan.commit_count()).filter(|index| !scan.has_only_batches(*index)) {
            self.prescan_commit(&scan.commit(index).await?, &mut replay);
        }
        for index in 0..scan.commit_count_beyond() {
            self.prescan_commit(&scan.commit_beyond(index).await?, &mut replay);
        }
        for state in replay.states.values_mut() {
            let start = replay
                .log_starts
                .get(&state.id)
                .copied()
                .unwrap_or(Offset::ZERO);
            // Segments below a durable log start offset may already be deleted.
            state.segments.retain(|s| s.next_offset > start);
            self.shard.partitions().restore(state)?;
        }
        let reset = replay.states.values().filter(|state| may_be_reset(state));
        for state in reset.filter(|state| !scan.may_have_lost(state.id)) {
            let replica = self.replica(state.id)?;
            replica.log.remove_discarded_segments().await?;
        }
        if !old.directories.is_empty() {
            let stranded = StrandedFiles {
                data_dir: &self.shard.config.data_dir,
                generation,
                journal: id,
            };
            self.replay_stranded(&stranded, replay_from, &mut replay)
                .await?;
        }
        for index in 0..scan.commit_count() {
            let commit = scan.commit(index).await?;
            for (entry, payload) in commit.entries() {
                self.replay_entry(&entry, payload, EntryPosition::InChain, &mut replay)
                    .await?;
            }
        }
        if scan.is_corrupt() {
            // All records of a partition may be in the corrupt commits.
            let is_suspect = |id: &PartitionId| {
                owned(*id) && !InjectedBug::CorruptJournalSparesUnknown.is_active()
            };
            replay
                .seen_partitions
                .extend(self.shard.owned_partitions().into_iter().filter(is_suspect));
            self.handle_corruption(dir, &scan, &mut replay).await?;
        }
        if !InjectedBug::RecoveryNotFlushed.is_active() {
            let flushed = self.shard.journal.wait_all_durable().await;
            flushed.map_err(io::Error::other)?;
        }
        for (id, start) in &replay.log_starts {
            let replica = self.replica(*id)?;
            replica.log.raise_log_start(*start, rt::now());
        }
        self.check_durable_ends(dir, &replay);
        let went_offline = |replica: &Rc<Replica>| {
            let id = replica.id;
            let is_offline = replica.log.is_offline();
            owned(id) && !offline.contains(&id) && is_offline
        };
        if scan.is_corrupt() || self.shard.partitions().replicas().iter().any(went_offline) {
            // The marker tells whichever shard retires the journal to keep it, for diagnosis and repair.
            if let Err(error) = mark_corrupt_journal(dir, id, generation, replay_from).await {
                tracing::warn!(journal = %dir.display(), %error, "failed to mark the corrupt journal for retention; it may be deleted");
            }
        }
        if replay.replayed_entries > 0 {
            tracing::info!(journal = %dir.display(), entries = replay.replayed_entries, "replayed entries from the journal");
        }
        scan.close().await
    }

    /// Takes the logs offline that end before an offset that their checkpoint records as durable. With several replicas, the comparison of
    /// their logs restores the records instead.
    fn check_durable_ends(&self, dir: &std::path::Path, replay: &Replay) {
        let image = self.shard.image();
        for state in replay
            .states
            .values()
            .filter(|state| !replay.truncated.contains(&state.id))
        {
            let is_alone = image
                .partition(state.id)
                .is_some_and(|meta| meta.replicas == [image.node_id]);
            let Some(replica) = self.shard.partitions().find(state.id).filter(|_| is_alone) else {
                continue;
            };
            let end = replica.log.log_end();
            if end < state.durable && !replica.log.is_offline() {
                tracing::error!(
                    partition = %replica.log.dir.display(), journal = %dir.display(), %end, durable = %state.durable,
                    "partition offline: the journal lacks acknowledged records; stop the node and run `millrace log verify`"
                );
                replica.log.corruption().on_records_lost();
            }
        }
    }

    async fn is_deleted_spare(&self, state: &PartitionState) -> bool {
        let (image, id) = (self.shard.image(), state.id);
        let is_assigned = image
            .partition(id)
            .is_some_and(|meta| meta.replicas.contains(&image.node_id));
        let is_empty = state.truncation_generation > 0 && state.segments.is_empty();
        let Some(topic) = image
            .topic_by_id(id.topic)
            .filter(|_| is_empty && !is_assigned)
        else {
            return false;
        };
        let root = self
            .shard
            .config
            .data_dirs
            .path(self.shard.partitions().placement().data_dir_of(id));
        // On a failed disk, the replica is restored as offline.
        matches!(
            rt::fs::exists(&partition_dir(root, topic, id.index)).await,
            Ok(false)
        )
    }

    fn owns(&self, id: PartitionId) -> bool {
        let image = self.shard.borrow_image();
        let exists = image
            .topic_by_id(id.topic)
            .is_some_and(|t| id.index >= 0 && (id.index as usize) < t.partitions.len());
        exists && self.shard.owns(id) && !self.plan.lost.contains(&id)
    }

    fn collect_log_starts(&self, commit: &Commit, replay: &mut Replay) {
        for (entry, _) in commit.entries() {
            let forgets = InjectedBug::LogStartLowered.is_active();
            if entry.kind == EntryKind::LogStart && self.owns(entry.partition) && !forgets {
                // The checkpoint is newer, and a reset may have lowered the log start offset.
                let state = replay.states.get(&entry.partition);
                if state.is_some_and(|s| entry.truncation_generation < s.truncation_generation) {
                    continue;
                }
                let start = replay
                    .log_starts
                    .entry(entry.partition)
                    .or_insert(Offset::ZERO);
                *start = (*start).max(entry.base_offset);
            }
        }
    }

    fn prescan_commit(&self, commit: &Commit, replay: &mut Replay) {
        self.collect_log_starts(commit, replay);
        for (entry, payload) in commit.entries() {
            if entry.kind == EntryKind::Truncate {
                replay.truncated.insert(entry.partition);
            }
            if entry.kind == EntryKind::CarryOver && self.owns(entry.partition) {
                let state = replay.states.get(&entry.partition);
                if let Some(copy) =
                    state.and_then(|s| LastBlockCopy::from_entry(s, &entry, payload))
                {
                    // The last copy wins: an earlier one has the same bytes, or is of a segment that a truncation removed.
                    replay.carry_overs.insert(entry.partition, copy);
                }
            }
        }
    }

    async fn replay_entry(
        &self,
        entry: &EntryHeader,
        payload: &[u8],
        position: EntryPosition,
        replay: &mut Replay,
    ) -> io::Result<()> {
        let id = entry.partition;
        if !self.owns(id) {
            return Ok(());
        }
        replay.seen_partitions.insert(id);
        match entry.kind {
            EntryKind::CarryOver => self.restore_files(id, replay).await,
            // Collected before any entry was replayed.
            EntryKind::LogStart => Ok(()),
            EntryKind::Truncate if InjectedBug::TruncationNotReplayed.is_active() => Ok(()),
            EntryKind::Truncate => self.replay_truncation(entry, replay).await,
            EntryKind::Append => self.replay_append(entry, payload, position, replay).await,
        }
    }

    /// Replays the entries before `replay_from` that a failed disk kept from being written back.
    async fn replay_stranded(
        &self,
        files: &StrandedFiles<'_>,
        replay_from: JournalSequence,
        replay: &mut Replay,
    ) -> io::Result<()> {
        let mut number = 0;
        while let Some(file) = files.read(number).await? {
            for (sequence, entry, payload) in files.decode(number, &file)? {
                // The checkpoint may be older than the file, and then resumes the log before these entries.
                if sequence >= replay_from {
                    continue;
                }
                if entry.kind == EntryKind::CarryOver {
                    let state = replay.states.get(&entry.partition);
                    if let Some(copy) =
                        state.and_then(|s| LastBlockCopy::from_entry(s, &entry, payload))
                    {
                        replay.carry_overs.entry(entry.partition).or_insert(copy);
                    }
                }
                self.replay_entry(&entry, payload, EntryPosition::InChain, replay)
                    .await?;
            }
            number += 1;
        }
        Ok(())
    }

    fn replica(&self, id: PartitionId) -> io::Result<Rc<Replica>> {
        let replica = self.shard.partitions().get_or_recover(id);
        replica.map_err(io::Error::other)
    }

    async fn replay_truncation(&self, entry: &EntryHeader, replay: &mut Replay) -> io::Result<()> {
        let replica = self.replica(entry.partition)?;
        let generation = entry.truncation_generation;
        if generation <= replica.log.summary().truncation_generation {
            return Ok(()); // The checkpoint is newer.
        }
        self.restore_files(entry.partition, replay).await?;
        if let Some(state) = replay.states.get_mut(&entry.partition) {
            // The checkpoint's durable offset referred to records that are truncated.
            state.durable = state.durable.min(entry.base_offset);
        }
        let clock = clock_now();
        let truncation = replica.truncate_to(
            entry.base_offset,
            generation,
            TruncationReason::Replayed,
            clock,
        );
        truncation.await.map_err(io::Error::other)
    }

    async fn replay_append(
        &self,
        entry: &EntryHeader,
        payload: &[u8],
        position: EntryPosition,
        replay: &mut Replay,
    ) -> io::Result<()> {
        let id = entry.partition;
        let replica = self.replica(id)?;
        let known_below = replay.states.get(&id).map_or(Offset::ZERO, |s| s.durable);
        if replica.log.log_end() > entry.base_offset {
            return Ok(());
        }
        self.restore_files(id, replay).await?;
        while self.shard.journal.backlog_bytes() > self.shard.config.backlog_bytes_max {
            self.shard.journal.progressed.notified().await;
            if self.shard.journal.failed() {
                return Err(io::Error::other("the new journal failed"));
            }
        }
        let clock = clock_now();
        match replica
            .log
            .replay_append(&replica, entry, payload, known_below, clock)?
        {
            ReplayOutcome::Appended => {
                replay.replayed_entries += 1;
                self.shard.partitions().writeback().mark_dirty(&replica.log);
                self.shard.partitions().producer_memory().charge(&replica);
                if position == EntryPosition::AfterLastGap {
                    replay.proven_complete.insert(id);
                }
            }
            ReplayOutcome::Skipped => {}
            ReplayOutcome::Gap if position != EntryPosition::InChain => {}
            ReplayOutcome::Gap => {
                let end = replica.log.log_end();
                tracing::error!(partition = %id, %end, found = %entry.base_offset, "the journal skips acknowledged offsets");
                replica.log.corruption().on_records_lost();
            }
        }
        rt::yield_if_needed().await;
        Ok(())
    }

    /// Restores a partition's files to the state of its checkpoint, before anything is appended.
    async fn restore_files(&self, id: PartitionId, replay: &mut Replay) -> io::Result<()> {
        if !replay.restored.insert(id) {
            return Ok(());
        }
        let replica = self.replica(id)?;
        let fresh = replica.log.checkpoint_state();
        let state = replay.states.get(&id).unwrap_or(&fresh);
        remove_unlisted_segments(&replica.log.dir.path(), state).await?;
        // A replica whose records are all in the journal survives the loss of its disk, but these files do not.
        replica.log.aborted().find_missing_files().await?;
        match restore_last_block(&replica.log.dir.path(), state, replay.carry_overs.get(&id)).await
        {
            Ok(sums) => replica.log.close_restored(sums),
            Err(error) if is_corrupt_or_unreadable(&error) => {
                let from = replica.log.close_corrupt();
                if replay.truncated.contains(&id) {
                    return Ok(());
                }
                tracing::error!(
                    partition = %replica.log.dir.display(), %from, %error,
                    "partition offline: the newest segment is corrupt; stop the node, then run `millrace log verify` and `millrace log \
                     repair`"
                );
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Handles missing acknowledged commits: partitions that provably lost nothing stay online, and the others go offline.
    async fn handle_corruption(
        &self,
        dir: &std::path::Path,
        scan: &JournalScan,
        replay: &mut Replay,
    ) -> io::Result<()> {
        tracing::error!(
            journal = %dir.display(),
            end = scan.end.0,
            durable = scan.durable.0,
            "acknowledged journal commits are corrupt; nothing is truncated, and partitions that may have lost records stay offline"
        );
        for index in 0..scan.commit_count_beyond() {
            let commit = scan.commit_beyond(index).await?;
            for (entry, payload) in commit.entries() {
                let position = if !scan.may_have_lost(entry.partition) {
                    EntryPosition::InChain
                } else if scan.is_after_losses_of(entry.partition, index) {
                    EntryPosition::AfterLastGap
                } else {
                    EntryPosition::BetweenGaps
                };
                self.replay_entry(&entry, payload, position, replay).await?;
            }
        }
        for lost in scan.lost_files() {
            tracing::error!("{} {}", lost.path.display(), lost.reason);
        }
        let unproven = replay.seen_partitions.difference(&replay.proven_complete);
        for id in unproven.filter(|id| scan.may_have_lost(**id)) {
            let replica = self.replica(*id)?;
            let end = replica.log.log_end();
            tracing::error!(partition = %replica.log.dir.display(), from = %end, "partition offline: records from this offset on may be lost");
            replica.log.corruption().on_records_lost();
        }
        let kept = dir.with_extension("damaged");
        tracing::error!(journal = %dir.display(), kept = %kept.display(), "keeping the corrupt journal for repair: see `millrace log verify`");
        Ok(())
    }
}

/// Whether the checkpoint may be that of a reset, whose discarded segments a crash has left behind.
fn may_be_reset(state: &PartitionState) -> bool {
    state.segments.is_empty() && state.truncation_generation > 0 && state.offline_from.is_none()
}

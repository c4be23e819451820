//! Drops the corrupt batches of a partition and keeps all others at their offsets. The log then has gaps, as after compaction.
//!
//! A segment that has lost its end gets an empty batch for those offsets, which consumers pass and appends do not reuse.

use super::batches::IntactBatches;
use super::kept_journal::{KeptBatch, KeptJournal};
use super::{Repair, find_corruption};
use crate::node::{CORRUPT_MARKER, mark_corrupt_journal};
use crate::offline::inspect::layout::is_damaged_journal;
use crate::offline::inspect::verify::{has_other_replicas, name_of};
use crate::offline::inspect::{Finding, Subject};
use hashbrown::HashMap;
use millrace_records::{BatchHeader, build, control, stamp};
use millrace_rt as rt;
use millrace_rt::fs::list_if_exists;
use millrace_storage::checkpoint::{Checkpoint, PartitionState, SegmentState};
use millrace_storage::log::aborted::inline_offline;
use millrace_storage::log::compact::rewrite::SegmentBuilder;
use millrace_storage::log::compact::swap::{
    COMPACTED_DIR, SegmentSwap, remove_compacted_dir, remove_swap_files,
};
use millrace_storage::log::corruption::RepairStatus;
use millrace_storage::log::derived::{DerivedState, OpenTransactions};
use millrace_storage::log::directory::{METADATA_FILE, partition_metadata};
use millrace_storage::log::epochs::EpochHistory;
use millrace_storage::log::index::{base_of_log, segment_path};
use millrace_storage::log::repair_markers;
use millrace_storage::log::transactions::TxnSpan;
use millrace_types::{LeaderEpoch, Offset, PartitionId, Producer};
use std::io;
use std::path::{Path, PathBuf};

/// The offsets that a log skips if the number of its lost records is unknown: more than the bytes that a journal holds.
const UNKNOWN_LOSS_OFFSETS: i64 = 1_000_000_000;
/// Kafka's default.
const INDEX_INTERVAL_BYTES: u64 = 4096;
/// A shutdown writes back for a few seconds, which may not be enough for thousands of partitions.
const RECOVERIES_MAX: usize = 100;

/// A new segment for the batches that remain.
struct GappedSegment<'a> {
    builder: SegmentBuilder<'static>,
    next_offset: Offset,
    /// The transactions of the checkpoint, whose ABORT markers are recreated if they are lost.
    transactions: &'a [TxnSpan],
    timestamp_ms: i64,
    /// The first offset that has no batch, and the number of such offsets.
    gaps: Option<(Offset, i64)>,
}

impl<'a> GappedSegment<'a> {
    async fn create(
        dir: &Path,
        base: Offset,
        timestamp_ms: i64,
        transactions: &'a [TxnSpan],
    ) -> io::Result<GappedSegment<'a>> {
        let builder = SegmentBuilder::create(dir, base, INDEX_INTERVAL_BYTES, None).await?;
        Ok(GappedSegment {
            builder,
            next_offset: base,
            transactions,
            timestamp_ms,
            gaps: None,
        })
    }

    async fn append(&mut self, batch: &[u8]) -> io::Result<BatchHeader> {
        let header = BatchHeader::parse(batch)?;
        self.builder.append(&header, batch).await?;
        self.next_offset = header.next_offset();
        Ok(header)
    }

    /// Passes the lost offsets below `end`. Returns the batches that have to stand in for them.
    fn skip_to(
        &mut self,
        end: Offset,
        is_segment_end: bool,
        epoch_at: impl Fn(Offset) -> LeaderEpoch,
    ) -> io::Result<Vec<Vec<u8>>> {
        let (mut next, mut batches) = (self.next_offset, Vec::new());
        if next >= end {
            return Ok(batches);
        }
        self.gaps.get_or_insert((next, 0)).1 += end - next;
        // Without its marker, consumers would take the producer's later transactions for aborted too.
        for span in self
            .transactions
            .iter()
            .filter(|span| (self.next_offset..end).contains(&span.last))
        {
            let mut marker = control::marker(
                Producer {
                    id: span.producer_id,
                    epoch: span.epoch,
                },
                0,
                false,
                self.timestamp_ms,
            );
            stamp(&mut marker, span.last, epoch_at(span.last));
            batches.push(marker);
            next = span.last + 1;
        }
        if is_segment_end && next < end {
            let offsets = i32::try_from(end - next)
                .map_err(|_| io::Error::other("too many offsets are lost for one segment"))?;
            let mut empty = build::with_changes(
                build::batch(offsets, &[], self.timestamp_ms, None),
                |header| header.record_count = 0,
            );
            stamp(&mut empty, next, epoch_at(next));
            batches.push(empty);
        }
        Ok(batches)
    }

    fn describe_gaps(&self) -> String {
        match self.gaps {
            Some((first, count)) => {
                format!("{count} offsets have no records, the first of which is {first}")
            }
            None => "no record is lost".to_string(),
        }
    }
}

impl Repair<'_> {
    /// Drops the corrupt batches of these partitions. `corruption` has the findings from before any change.
    pub(super) async fn salvage(
        &mut self,
        accepted: &HashMap<PartitionId, Offset>,
        corruption: &[Finding],
    ) -> io::Result<()> {
        let data = &self.dirs.data;
        self.keep_checkpoints().await?;
        self.replay_journals(corruption).await?;
        self.settle_swaps(accepted).await?;
        let mut journals = Vec::new();
        for dir in self.layout.list_journals(&self.dirs.journals).await? {
            // A power cut may have undone the renaming of a marked journal.
            let is_marked = match rt::fs::exists(&dir.join(CORRUPT_MARKER)).await {
                Err(error) if error.kind() == io::ErrorKind::NotADirectory => false,
                exists => exists?,
            };
            if is_marked || is_damaged_journal(&dir) {
                journals.push(KeptJournal::read(&dir).await?);
            }
        }
        let (corruption, _) = find_corruption(self.dirs).await?;
        let is_corrupt = |path: &Path| {
            corruption
                .iter()
                .any(|f| f.file == path && matches!(f.subject, Subject::Records { .. }))
        };
        let manifest = self.manifest().await?;
        for number in 0..manifest.journals.len() {
            let mut checkpoint = Checkpoint::of(data, &manifest, number).await?;
            let mut swap_files = Vec::new();
            for state in checkpoint
                .partitions
                .iter_mut()
                .filter(|state| accepted.contains_key(&state.id))
            {
                let dir = self.dir(state.id).await?;
                if !rt::fs::exists(&dir).await? {
                    rt::fs::create_dir_all(&dir).await?;
                    rt::fs::write_atomic(
                        &dir.join(METADATA_FILE),
                        &partition_metadata(state.id.topic),
                    )
                    .await?;
                }
                let (mut index, mut markers) = (0, repair_markers::read(&dir).await?);
                while let Some(segment) = state.segments.get(index) {
                    let file = segment_path(&dir, segment.base, "log");
                    if segment.bytes > 0 && (is_corrupt(&dir) || is_corrupt(&file)) {
                        let (extent, bases) = self.possible_extent(&dir, state, index).await?;
                        // Another replica may have the batches intact, until the running node has failed to find them.
                        let has_failed =
                            |base: &Offset| markers.contains(&(*base, RepairStatus::Failed));
                        if !has_other_replicas(&self.meta.image, state.id)
                            || bases.iter().all(has_failed)
                        {
                            markers.retain(|(marked, _)| !bases.contains(marked));
                            self.inline_aborted(&dir, state).await?;
                            swap_files
                                .push(self.rewrite_segment(&dir, state, extent, bases).await?);
                        }
                    }
                    index += 1;
                }
                repair_markers::write(&dir, &markers).await?;
                if state.offline_from.is_some() {
                    self.inline_aborted(&dir, state).await?;
                    self.restore_tail(&dir, state, &journals).await?;
                }
            }
            checkpoint.write(data, number).await?;
            remove_swap_files(data, &swap_files).await?;
        }
        self.take_corrupt_journals().await
    }

    async fn inline_aborted(&mut self, dir: &Path, state: &mut PartitionState) -> io::Result<()> {
        let unknown = inline_offline(dir, state, Offset::MAX).await?;
        self.note_lost_markers(state.id, unknown);
        Ok(())
    }

    /// Recovers from a crash, so that every batch is either in a segment or in a kept journal.
    async fn replay_journals(&mut self, corruption: &[Finding]) -> io::Result<()> {
        let manifest = self.manifest().await?;
        if manifest.clean {
            return Ok(());
        }
        for (number, journal) in manifest.journals.iter().enumerate() {
            if corruption
                .iter()
                .any(|finding| finding.subject == Subject::Journal { number })
            {
                let checkpoint = Checkpoint::of(&self.dirs.data, &manifest, number).await?;
                self.keep_uncheckpointed(&checkpoint, manifest.journals.len(), number)
                    .await?;
                let dir = manifest.journal_path(&self.dirs.journals, journal);
                rt::fs::create_dir_all(&dir).await?;
                mark_corrupt_journal(
                    &dir,
                    checkpoint.journal,
                    checkpoint.generation,
                    checkpoint.replay_from,
                )
                .await?;
            }
        }
        for _ in 0..RECOVERIES_MAX {
            self.recover().await?;
            if self.manifest().await?.clean {
                self.done
                    .push("replayed the journals, as at startup".to_string());
                return Ok(());
            }
        }
        Err(io::Error::other(
            "the journals cannot be written back: start the broker to see why",
        ))
    }

    /// Backs up the segments that are newer than a checkpoint. Recovery deletes them, although the journal may have lost their records.
    async fn keep_uncheckpointed(
        &self,
        checkpoint: &Checkpoint,
        shards: usize,
        shard: usize,
    ) -> io::Result<()> {
        let resumes: HashMap<PartitionId, Offset> = checkpoint
            .partitions
            .iter()
            .map(|state| (state.id, state.resume))
            .collect();
        for id in self.partitions_of(shard, shards) {
            let (dir, resume) = (
                self.dir(id).await?,
                resumes.get(&id).copied().unwrap_or(Offset::ZERO),
            );
            for entry in list_if_exists(&dir)
                .await?
                .iter()
                .filter(|entry| base_of_log(&entry.name) >= Some(resume))
            {
                self.evidence.copy(&dir.join(&entry.name)).await?;
            }
        }
        Ok(())
    }

    /// What the file of segment `index` may hold, and the base offsets of the segments that it then replaces. If the swap file of a
    /// compaction is lost, the checkpoint still lists the segments that were merged into this file.
    async fn possible_extent(
        &self,
        dir: &Path,
        state: &PartitionState,
        index: usize,
    ) -> io::Result<(SegmentState, Vec<Offset>)> {
        let mut extent = state.segments[index].clone();
        let mut bases = vec![extent.base];
        let topic = self.meta.image.topic_by_id(state.id.topic);
        let is_compacted = topic.is_some_and(|topic| topic.config.cleanup_policy.compact);
        if !extent.finished || !is_compacted {
            return Ok((extent, bases));
        }
        extent.bytes = u64::MAX;
        for next in state.segments[index + 1..]
            .iter()
            .take_while(|next| next.closed)
        {
            let fits = i32::try_from(next.next_offset - extent.base).is_ok();
            if !fits || rt::fs::exists(&segment_path(dir, next.base, "log")).await? {
                break;
            }
            extent.next_offset = next.next_offset;
            extent.max_timestamp_ms = extent.max_timestamp_ms.max(next.max_timestamp_ms);
            bases.push(next.base);
        }
        Ok((extent, bases))
    }

    /// Swaps a segment for one with its intact batches. Returns the swap file, which is needed until `state` is durable.
    async fn rewrite_segment(
        &mut self,
        dir: &Path,
        state: &mut PartitionState,
        old: SegmentState,
        old_bases: Vec<Offset>,
    ) -> io::Result<PathBuf> {
        let path = segment_path(dir, old.base, "log");
        self.evidence.copy(&path).await?;
        self.evidence.copy(&path.with_extension("sum")).await?;
        let epochs = EpochHistory::from_pairs(state.epochs.clone())
            .ok_or_else(|| io::Error::other("leader epochs are not increasing"))?;
        let mut new = GappedSegment::create(
            &dir.join(COMPACTED_DIR),
            old.base,
            old.max_timestamp_ms,
            &state.transactions,
        )
        .await?;
        if rt::fs::exists(&path).await? {
            let mut batches =
                IntactBatches::open(&path, old.bytes, old.base..old.next_offset).await?;
            while let Some((header, batch)) = batches.next().await? {
                let mut batch = batch.to_vec();
                // The CRC does not cover the leader epoch.
                if epochs.at(header.base_offset) != LeaderEpoch::NONE {
                    stamp(
                        &mut batch,
                        header.base_offset,
                        epochs.at(header.base_offset),
                    );
                }
                for batch in new
                    .skip_to(header.base_offset, false, |at| epochs.at(at))?
                    .into_iter()
                    .chain([batch])
                {
                    new.append(&batch).await?;
                }
            }
        }
        for batch in new.skip_to(old.next_offset, true, |at| epochs.at(at))? {
            new.append(&batch).await?;
        }
        self.done.push(format!(
            "{}: kept the intact batches; {}",
            path.display(),
            new.describe_gaps()
        ));
        let new = new.builder.finish(old.next_offset).await?;
        let swap = SegmentSwap {
            id: state.id,
            old: old_bases,
            new,
            removed_aborted: Vec::new(),
        };
        swap.begin(&self.dirs.data).await?;
        swap.finish(dir).await?;
        remove_compacted_dir(dir).await?;
        swap.apply(state);
        Ok(swap.path(&self.dirs.data))
    }

    /// Brings an offline partition back, with the batches that recovery could not replay because an earlier one is lost.
    async fn restore_tail(
        &mut self,
        dir: &Path,
        state: &mut PartitionState,
        journals: &[KeptJournal],
    ) -> io::Result<()> {
        let (batches, is_end_known) = find_tail(state, journals);
        let last_seen = batches.last().map_or(state.resume, |last| {
            last.next_offset.unwrap_or(last.entry.base_offset)
        });
        let end = if is_end_known {
            last_seen
        } else {
            last_seen + UNKNOWN_LOSS_OFFSETS
        };
        let name = name_of(&self.meta.image, state.id);
        state.offline_from = None;
        if end == state.resume {
            self.done.push(format!("{name} is online again"));
            return Ok(());
        }
        self.evidence
            .copy(&segment_path(dir, state.resume, "log"))
            .await?;
        let (mut derived, mut open_at_gaps) =
            (DerivedState::resume(state)?, OpenTransactions::new());
        let mut new =
            GappedSegment::create(dir, state.resume, rt::wall_ms(), &state.transactions).await?;
        for kept in batches.into_iter().map(Some).chain([None]) {
            let (next, batch) = match kept {
                None => (end, None),
                Some(kept) => match kept.read().await? {
                    Some((header, batch)) if header.base_offset >= new.next_offset => {
                        (header.base_offset, Some(batch))
                    }
                    Some(_) | None => continue,
                },
            };
            if next > new.next_offset {
                open_at_gaps.extend(derived.open_transactions());
            }
            let epoch = derived.last_epoch().unwrap_or(LeaderEpoch::FIRST);
            for batch in new
                .skip_to(next, batch.is_none(), |_| epoch)?
                .into_iter()
                .chain(batch)
            {
                derived.observe(&new.append(&batch).await?, &batch)?;
            }
        }
        let mut line = format!(
            "{name} is online again and continues at offset {end}; {}",
            new.describe_gaps()
        );
        if !is_end_known {
            line += &format!(
                ". It is unknown how many records followed offset {last_seen}, so {UNKNOWN_LOSS_OFFSETS} offsets were skipped"
            );
        }
        self.done.push(line);
        self.note_lost_markers(state.id, open_at_gaps);
        let segment = new.builder.finish(end).await?;
        state.segments.retain(|segment| segment.bytes > 0);
        state
            .segments
            .iter_mut()
            .for_each(|segment| segment.closed = true);
        state.segments.push(segment);
        state.cleaned.gaps_below = end;
        derived.store(state, end);
        Ok(())
    }
}

/// The entries that continue the log of an offline partition, and whether the last of them certainly ends it.
fn find_tail<'a>(
    state: &PartitionState,
    journals: &'a [KeptJournal],
) -> (Vec<&'a KeptBatch>, bool) {
    // The journal of an earlier incident has older epochs.
    let epoch = state
        .epochs
        .last()
        .map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch);
    let continues = |KeptBatch { entry, .. }: &&KeptBatch| {
        entry.truncation_generation == state.truncation_generation
            && entry.base_offset >= state.resume
            && entry.leader_epoch >= epoch
    };
    let tails = journals.iter().filter_map(|journal| {
        let tail: Vec<&KeptBatch> = journal
            .batches
            .get(&state.id)?
            .iter()
            .filter(continues)
            .collect();
        Some((journal, *tail.last()?, tail))
    });
    if let Some((journal, last, tail)) = tails.max_by_key(|(_, last, _)| last.entry.leader_epoch) {
        return (
            tail,
            last.next_offset.is_some() && journal.losses.last_of(state.id) < Some(last.sequence),
        );
    }
    let has_known_cause = state.offline_from < Some(state.resume)
        || journals.iter().any(|journal| journal.is_corrupt);
    (
        Vec::new(),
        has_known_cause
            && journals
                .iter()
                .all(|journal| journal.losses.last_of(state.id).is_none()),
    )
}

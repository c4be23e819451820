//! Rebuilds a lost checkpoint from the segments, the [log bounds](millrace_storage::log_bounds) and, after a crash, from the journal.
//!
//! Replay then starts with the journal's last unbroken run of commits. That includes all commits that the lost checkpoint needed, so the
//! segments have everything before it.

use super::Repair;
use super::batches::IntactBatches;
use crate::offline::inspect::verify::name_of;
use hashbrown::HashMap;
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_rt::fs::list_if_exists;
use millrace_storage::checkpoint::{Checkpoint, PartitionState, SegmentState};
use millrace_storage::journal::entry::EntryKind;
use millrace_storage::journal::recover::JournalScan;
use millrace_storage::log::compact::swap::{read_pending_swaps, remove_swap_files};
use millrace_storage::log::corruption::is_corruption;
use millrace_storage::log::derived::{DerivedState, OpenTransactions};
use millrace_storage::log::index::{base_of_log, segment_path};
use millrace_storage::log::max_timestamp::MaxTimestamp;
use millrace_storage::log::references::commit_rebuilder;
use millrace_storage::log::segment::{SegmentFiles, UnsavedChecksums, base_of_file};
use millrace_storage::log_bounds;
use millrace_storage::manifest::Manifest;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::state_reader::StateReader;
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::io;
use std::ops::Range;
use std::path::Path;

/// The truncation generation and the offset with which the journal continues a log.
type ReplayStart = (u32, Offset);

impl Repair<'_> {
    pub(super) async fn rebuild_checkpoint(&mut self, number: usize) -> io::Result<()> {
        let (data, manifest) = (&self.dirs.data, self.manifest().await?);
        let path = Checkpoint::path(data, manifest.generation, number);
        self.evidence.copy(&path).await?;
        let remains = match read_file(&path, millrace_storage::checkpoint::BYTES_MAX).await {
            Err(error) if is_corruption(&error) => Vec::new(),
            remains => remains?,
        };
        let journal = manifest.journals[number]
            .journal_id()
            .ok_or_else(|| io::Error::other("the manifest lists a journal without an ID"))?;
        let mut checkpoint = Checkpoint {
            journal,
            generation: manifest.generation,
            replay_from: JournalSequence(1),
            partitions: Vec::new(),
        };
        let starts = self.plan_replay(&manifest, number, &mut checkpoint).await?;
        let journal_dir = manifest.journal_path(&self.dirs.journals, &manifest.journals[number]);
        let all_bounds = log_bounds::read(&journal_dir, journal).await?;
        let swaps = read_pending_swaps(data).await?;
        for id in self.partitions_of(number, manifest.journals.len()) {
            let (dir, start) = (self.dir(id).await?, starts.get(&id).copied());
            let has_dir = rt::fs::exists(&dir).await?;
            for (file, swap) in swaps.iter().filter(|(_, swap)| has_dir && swap.id == id) {
                swap.finish(&dir).await?;
                remove_swap_files(data, std::slice::from_ref(file)).await?;
            }
            let mut state = self.scan_partition(id, &dir, start).await?;
            let bounds = all_bounds.as_ref().and_then(|all| all.get(&id));
            if state.segments.is_empty() {
                let end = start
                    .map(|(_, offset)| offset)
                    .or(bounds.filter(|b| b.is_empty).map(|b| b.start))
                    .or_else(|| end_of_empty_log(&remains, id));
                // A replica learns its offsets from the leader.
                let end = end.or_else(|| {
                    ((has_dir || bounds.is_some()) && self.is_only_replica(id))
                        .then(|| self.unused_offset(id))
                });
                let Some(end) = end else { continue };
                (state.log_start, state.durable, state.resume) = (end, end, end);
            }
            if let Some(bounds) = bounds {
                state.log_start = state.log_start.max(bounds.start);
                state.offline_from = state
                    .offline_from
                    .into_iter()
                    .chain(bounds.offline_from)
                    .min();
                if start.is_none() {
                    // Records that were deleted before their writeback are in no segment.
                    state.durable = state.durable.max(bounds.start);
                }
            }
            checkpoint.partitions.push(state);
        }
        rt::fs::create_dir_all(&data.join("checkpoints")).await?;
        checkpoint.write(data, number).await?;
        let path = path.display();
        let caveat = match all_bounds {
            Some(_) => "",
            None => "; deleted records that are still in a segment may be served again",
        };
        self.done
            .push(format!("{path}: rebuilt from the records{caveat}"));
        Ok(())
    }

    fn is_only_replica(&self, id: PartitionId) -> bool {
        self.meta
            .image
            .partition(id)
            .is_some_and(|partition| partition.replicas == [self.meta.node_id])
    }

    /// The time in microseconds: above the offsets of any real log, including one that an earlier repair has moved.
    fn unused_offset(&mut self, id: PartitionId) -> Offset {
        let (name, offset) = (name_of(&self.meta.image, id), Offset(rt::wall_ms() * 1000));
        self.done.push(format!("{name} has no records that show its end offset; to reuse no offset, it continues at {offset}"));
        offset
    }

    /// Sets the checkpoint's replay position, and finds where the journal continues each log from there.
    async fn plan_replay(
        &self,
        manifest: &Manifest,
        number: usize,
        checkpoint: &mut Checkpoint,
    ) -> io::Result<HashMap<PartitionId, ReplayStart>> {
        let (journal, mut starts) = (&manifest.journals[number], HashMap::new());
        let dir = manifest.journal_path(&self.dirs.journals, journal);
        if !rt::fs::exists(&dir).await? {
            return Ok(starts);
        }
        let rebuilder = || commit_rebuilder(&manifest.data_dir_of(&self.dirs.data, journal));
        let (id, generation) = (checkpoint.journal, checkpoint.generation);
        let all = JournalScan::inspect(
            &dir,
            id,
            generation,
            checkpoint.replay_from,
            Some(rebuilder()),
        )
        .await?;
        checkpoint.replay_from = all.start_of_last_run().unwrap_or(checkpoint.replay_from);
        all.close().await?;
        if manifest.clean {
            return Ok(starts);
        }
        self.evidence.copy_all(&dir).await?;
        JournalScan::materialize(&dir, id, generation, checkpoint.replay_from, &rebuilder())
            .await?;
        let scan = JournalScan::inspect(&dir, id, generation, checkpoint.replay_from, None).await?;
        for index in 0..scan.commit_count() {
            for (entry, _) in scan.commit(index).await?.entries() {
                if matches!(entry.kind, EntryKind::Append | EntryKind::Truncate) {
                    let found = (
                        entry.truncation_generation,
                        entry.base_offset - i64::from(entry.skipped),
                    );
                    let start = starts.entry(entry.partition).or_insert(found);
                    // A truncation is followed by the batches below it that were not written back.
                    if found.0 > start.0 || found < *start {
                        *start = found;
                    }
                }
            }
        }
        scan.close().await?;
        Ok(starts)
    }

    async fn scan_partition(
        &mut self,
        id: PartitionId,
        dir: &Path,
        start: Option<ReplayStart>,
    ) -> io::Result<PartitionState> {
        let (truncation_generation, limit) = start.unwrap_or((0, Offset::MAX));
        let files = list_if_exists(dir).await?;
        let mut bases: Vec<Offset> = files
            .iter()
            .filter_map(|entry| base_of_log(&entry.name))
            .collect();
        bases.sort_unstable();
        let mut scan = PartitionScan::new(id, truncation_generation)?;
        for (index, base) in bases.iter().enumerate().filter(|(_, base)| **base < limit) {
            let offsets = *base..bases.get(index + 1).copied().unwrap_or(Offset::MAX);
            let (segment, has_more_bytes) = scan.read_segment(dir, offsets, limit).await?;
            if segment.bytes == 0 {
                self.evidence.copy(&segment_path(dir, *base, "log")).await?;
                continue;
            }
            // The other segments keep their checksums and indexes, which the rest of the repair verifies.
            if has_more_bytes {
                self.evidence.copy(&segment_path(dir, *base, "log")).await?;
                let files =
                    SegmentFiles::with_recomputed_checksums(dir, *base, segment.bytes).await?;
                files.truncate(segment.bytes).await?;
                files.rebuild_index(segment.bytes).await?;
            }
            scan.state.segments.push(segment);
        }
        let PartitionScan {
            mut state,
            derived,
            open_at_corruption,
        } = scan;
        self.note_lost_markers(id, open_at_corruption);
        if let (Some(first), Some(last)) = (state.segments.first(), state.segments.last()) {
            let end = last.next_offset;
            state.log_start = first.base;
            derived.store(&mut state, end);
            // The other files of a later segment show that its log file is lost.
            let newest = files
                .iter()
                .filter_map(|file| base_of_file(&file.name))
                .max();
            if start.is_none() && newest >= Some(end) && newest > bases.last().copied() {
                state.offline_from.get_or_insert(end);
            }
        }
        let is_compacted = self
            .meta
            .image
            .topic_by_id(id.topic)
            .is_some_and(|topic| topic.config.cleanup_policy.compact);
        if is_compacted {
            // Compaction may have removed tombstones without leaving a gap.
            state.cleaned.gaps_below = state
                .cleaned
                .gaps_below
                .max(state.segments.last().map_or(Offset::ZERO, |last| last.base));
        } else if state.cleaned.gaps_below > Offset::ZERO {
            let (name, below) = (name_of(&self.meta.image, id), state.cleaned.gaps_below);
            self.done.push(format!(
                "{name} is not compacted, but lacks offsets below {below}: records may be lost"
            ));
        }
        Ok(state)
    }
}

struct PartitionScan {
    state: PartitionState,
    derived: DerivedState,
    open_at_corruption: OpenTransactions,
}

impl PartitionScan {
    fn new(id: PartitionId, truncation_generation: u32) -> io::Result<PartitionScan> {
        let state = PartitionState {
            id,
            log_start: Offset::ZERO,
            durable: Offset::ZERO,
            truncation_generation,
            offline_from: None,
            cleaned: Default::default(),
            epochs: Vec::new(),
            producers: Vec::new(),
            packed_producers: Default::default(),
            aborted_files: Default::default(),
            transactions: Vec::new(),
            segments: Vec::new(),
            resume: Offset::ZERO,
        };
        Ok(PartitionScan {
            derived: DerivedState::resume(&state)?,
            open_at_corruption: OpenTransactions::new(),
            state,
        })
    }

    /// Reads the batches below `limit`. Also returns whether the file has to be truncated after them. Corrupt bytes stay in the segment.
    async fn read_segment(
        &mut self,
        dir: &Path,
        offsets: Range<Offset>,
        limit: Offset,
    ) -> io::Result<(SegmentState, bool)> {
        let (base, is_last) = (offsets.start, offsets.end == Offset::MAX);
        let mut end = (!is_last).then_some(offsets.end.min(limit));
        let mut batches =
            IntactBatches::open(&segment_path(dir, base, "log"), u64::MAX, offsets).await?;
        let (mut bytes, mut next_offset, mut newest) = (0, base, MaxTimestamp::none(base));

        let is_active = is_last && !is_sealed(dir, base, batches.size).await?;
        while next_offset < end.unwrap_or(limit) && !batches.is_at_end(is_active).await? {
            let Some((header, batch)) = batches.next().await? else {
                bytes = batches.size;
                self.open_at_corruption
                    .extend(self.derived.open_transactions());
                if end.is_none() && limit == Offset::MAX {
                    // At least one record is lost, but nothing says how many.
                    end = Some(next_offset + 1);
                    self.state.offline_from = end;
                }
                end = end.or(Some(limit));
                break;
            };
            if header.base_offset >= limit {
                end = Some(limit);
                break;
            }
            if header.base_offset > next_offset {
                self.state.cleaned.gaps_below = header.base_offset;
            }
            let open = (header.base_offset > next_offset).then(|| self.derived.open_transactions());
            self.derived.observe(&header, batch)?;
            // Compaction leaves gaps between offsets, but none between bytes.
            if batches.position > bytes + header.size as u64 {
                self.open_at_corruption.extend(open.into_iter().flatten());
            }
            newest.observe(&header);
            (bytes, next_offset) = (batches.position, header.next_offset());
        }
        if let Some(end) = end.filter(|end| *end > next_offset) {
            (self.state.cleaned.gaps_below, next_offset) = (end, end);
        }
        let segment = SegmentState::finalized(base, bytes, next_offset, newest);
        Ok((segment, bytes < batches.size))
    }
}

/// Finds the offsets of a partition without records in a corrupt checkpoint. Its log start, durable and resume offsets are equal, so two
/// of them outvote a corrupt one.
fn end_of_empty_log(checkpoint: &[u8], id: PartitionId) -> Option<Offset> {
    let key = [&id.topic.0[..], &id.index.to_le_bytes()].concat();
    let position = checkpoint
        .windows(key.len())
        .position(|window| window == key)?;
    let mut reader = StateReader(&checkpoint[position + key.len()..]);
    let mut offsets = [
        reader.offset().ok()?,
        reader.offset().ok()?,
        reader.offset().ok()?,
    ];
    offsets.sort_unstable();
    let [low, median, high] = offsets;
    ((low == median || median == high) && median > Offset::ZERO).then_some(median)
}

/// Whether the checksum file covers all `bytes` of the log file, which is then known to have no stale content.
async fn is_sealed(dir: &Path, base: Offset, bytes: u64) -> io::Result<bool> {
    if bytes == 0 || !rt::fs::exists(&segment_path(dir, base, "sum")).await? {
        return Ok(false);
    }
    let last_block = (bytes - 1) / BLOCK_BYTES as u64;
    match SegmentFiles::open(dir, base, bytes, &UnsavedChecksums::none(bytes), false).await {
        // The file is padded with zeros.
        Ok(files) => Ok(files.stored_checksum(last_block) != Some(0)),
        Err(error) if is_corruption(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

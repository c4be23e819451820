//! Verifies one journal and tracks what replaying it would add to each partition. Never writes and takes no lock.
//!
//! As in recovery, a torn tail is harmless and a missing acknowledged commit is corruption.

use super::known::KnownPartition;
use super::references::JournalReferences;
use super::{Finding, Level, Subject};
use hashbrown::{HashMap, HashSet};
use millrace_records::BatchHeader;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::journal::entry::{EntryHeader, EntryKind};
use millrace_storage::journal::recover::{Commit, JournalScan};
use millrace_storage::log::references::commit_rebuilder;
use millrace_storage::log::restore::LastBlockCopy;
use millrace_storage::log::stranded::StrandedFiles;
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

pub(super) const LOST_JOURNAL_ADVICE: &str = "restore it from a backup, or continue with the intact records: `millrace log repair --drop-all-corrupt`";

pub struct JournalCheck<'a> {
    pub number: usize,
    pub first_dir: &'a Path,
    /// The data directory that holds the journal.
    pub data_dir: &'a Path,
    pub dir: &'a Path,
    pub checkpoint: &'a Checkpoint,
    pub references: &'a JournalReferences,
    pub known: &'a mut HashMap<PartitionId, KnownPartition>,
    /// Returns `<topic>-<partition>` if the metadata has the partition.
    pub name: &'a dyn Fn(PartitionId) -> Option<String>,
    /// All partitions of the shard that wrote this journal.
    pub owned: &'a [PartitionId],
}

/// The position of a commit, for messages.
struct CommitPosition {
    file: PathBuf,
    byte: u64,
    sequence: JournalSequence,
}

impl JournalCheck<'_> {
    /// Checks the journal. Returns the number of commits that recovery would replay.
    pub async fn run(&mut self, findings: &mut Vec<Finding>) -> io::Result<u64> {
        let (id, generation) = (self.checkpoint.journal, self.checkpoint.generation);
        let rebuilder = Some(commit_rebuilder(self.data_dir));
        let scan = JournalScan::inspect(
            self.dir,
            id,
            generation,
            self.checkpoint.replay_from,
            rebuilder,
        )
        .await?;
        let mut seen: HashSet<PartitionId> =
            self.checkpoint.partitions.iter().map(|p| p.id).collect();
        self.stranded_entries(&mut seen, findings).await?;
        for index in 0..scan.commit_count() {
            let commit = scan.commit(index).await?;
            let (file, byte) = scan.commit_position(index);
            let place = CommitPosition {
                file: file.to_path_buf(),
                byte,
                sequence: self.checkpoint.replay_from + index as u64,
            };
            self.commit(&commit, &place, &mut seen, findings);
        }
        if scan.is_corrupt() {
            self.report_corruption(&scan, seen, findings).await?;
        } else if let Some((file, byte)) = scan.stopped_at() {
            let what = format!(
                "the write of commit {} was interrupted by a crash",
                scan.end + 1
            );
            findings.push(
                Finding::new(Level::TornTail, file, Some(byte), what)
                    .means("nothing is lost: the write was never acknowledged"),
            );
        }
        self.check_durable_ends(&scan, findings);
        let commits = scan.commit_count() as u64;
        scan.close().await?;
        Ok(commits)
    }

    /// Reports the logs that would end before an offset that the checkpoint records as durable.
    fn check_durable_ends(&mut self, scan: &JournalScan, findings: &mut Vec<Finding>) {
        for state in self
            .checkpoint
            .partitions
            .iter()
            .filter(|state| !scan.may_have_lost(state.id))
        {
            let Some(known) = self.known(state.id) else {
                continue;
            };
            let from = known.added.end.max(known.added.log_start);
            if from < state.durable && known.added.generation == state.truncation_generation {
                let what = format!(
                    "{}: the journal ends at offset {from}, but records up to {} were durable",
                    known.name,
                    state.durable - 1
                );
                findings.push(records_at_risk(self.dir, None, what, state.id, from));
            }
        }
    }

    fn commit(
        &mut self,
        commit: &Commit,
        place: &CommitPosition,
        seen: &mut HashSet<PartitionId>,
        findings: &mut Vec<Finding>,
    ) {
        for (entry, payload) in commit.entries() {
            self.entry(&entry, payload, place, seen, findings);
        }
    }

    /// Checks the entries that a failed disk kept from being written back. Recovery replays them before the journal.
    async fn stranded_entries(
        &mut self,
        seen: &mut HashSet<PartitionId>,
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        let files = StrandedFiles {
            data_dir: self.first_dir,
            generation: self.checkpoint.generation,
            journal: self.checkpoint.journal,
        };
        let checkpoints = self.first_dir.join("checkpoints");
        let mut number = 0;
        while let Some(file) = files.read(number).await? {
            let entries = match files.decode(number, &file) {
                Ok(entries) => entries,
                Err(error) => {
                    findings.push(
                        Finding::new(Level::Damage, &checkpoints, None, error.to_string())
                            .means("acknowledged records may be lost; the broker will not start")
                            .advice(super::verify::MOVE_AWAY)
                            .about(Subject::Checkpoint {
                                number: self.number,
                            }),
                    );
                    break;
                }
            };
            for (sequence, entry, payload) in entries {
                if sequence < self.checkpoint.replay_from {
                    let place = CommitPosition {
                        file: checkpoints.clone(),
                        byte: 0,
                        sequence,
                    };
                    self.entry(&entry, payload, &place, seen, findings);
                }
            }
            number += 1;
        }
        Ok(())
    }

    fn entry(
        &mut self,
        entry: &EntryHeader,
        payload: &[u8],
        place: &CommitPosition,
        seen: &mut HashSet<PartitionId>,
        findings: &mut Vec<Finding>,
    ) {
        let Some(known) = self.known(entry.partition) else {
            return; // of a deleted topic
        };
        seen.insert(entry.partition);
        match entry.kind {
            EntryKind::CarryOver => {
                let state = known.state.as_ref();
                if let Some(copy) = state.and_then(|s| LastBlockCopy::from_entry(s, entry, payload))
                {
                    known.added.carried = Some(copy);
                }
            }
            EntryKind::LogStart => {
                // As in recovery: a later reset may have lowered the log start offset.
                let state = known.state.as_ref();
                if state.is_none_or(|s| entry.truncation_generation >= s.truncation_generation) {
                    known.added.log_start = known.added.log_start.max(entry.base_offset);
                }
            }
            EntryKind::Truncate => {
                if entry.truncation_generation > known.added.generation {
                    known.added.end = known.added.end.min(entry.base_offset);
                    known.added.generation = entry.truncation_generation;
                }
            }
            EntryKind::Append => {
                if let Err(what) = append(known, entry, payload) {
                    let partition = entry.partition;
                    let from = known.added.end;
                    let finding = self.entry_corruption(place, what);
                    findings.push(finding.about(Subject::Records { partition, from }));
                }
            }
        }
    }

    /// The state of a partition that exists in the metadata.
    fn known(&mut self, id: PartitionId) -> Option<&mut KnownPartition> {
        let name = (self.name)(id)?;
        let known = self.known.entry(id).or_default();
        known.name = name;
        Some(known)
    }

    fn entry_corruption(&self, place: &CommitPosition, what: String) -> Finding {
        let what = format!("commit {}: {what}", place.sequence);
        Finding::new(Level::Damage, &place.file, Some(place.byte), what)
            .means("acknowledged records may be lost")
            .advice("back up the entire data directory before trying anything else")
            .about(Subject::Journal {
                number: self.number,
            })
    }

    /// Reports missing acknowledged commits, and determines the partitions concerned as recovery does.
    async fn report_corruption(
        &mut self,
        scan: &JournalScan,
        mut seen: HashSet<PartitionId>,
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        // The corrupt part may hold everything that a partition has.
        seen.extend(self.owned);
        let mut continued = HashSet::new();
        for index in 0..scan.commit_count_beyond() {
            let commit = scan.commit_beyond(index).await?;
            for (entry, payload) in commit.entries() {
                if entry.kind != EntryKind::Append {
                    let place = CommitPosition {
                        file: self.dir.to_path_buf(),
                        byte: 0,
                        sequence: scan.end + 1,
                    };
                    self.entry(&entry, payload, &place, &mut seen, findings);
                    continue;
                }
                let Some(known) = self.known(entry.partition) else {
                    continue;
                };
                seen.insert(entry.partition);
                let before = known.added.end;
                let goes_on = append(known, &entry, payload).is_ok() && known.added.end > before;
                if goes_on && scan.is_after_losses_of(entry.partition, index) {
                    continued.insert(entry.partition);
                }
            }
        }
        continued.extend(seen.iter().filter(|id| !scan.may_have_lost(**id)));
        let lost_file = scan.lost_files().first();
        let (file, byte) = lost_file
            .map(|lost| (lost.path.as_path(), 0))
            .or_else(|| scan.stopped_at())
            .or_else(|| scan.chain_end())
            .unwrap_or((self.dir, 0));
        let mut lost: Vec<PartitionId> = seen
            .difference(&continued)
            .copied()
            .filter(|id| (self.name)(*id).is_some())
            .collect();
        lost.sort_unstable();
        let what = match lost_file {
            Some(lost) => format!("{}, so acknowledged commits may be lost", lost.reason),
            None => {
                let (next, durable) = (scan.end + 1, scan.durable);
                let mut parts = scan.suspects();
                parts.insert(0, format!("commit {next} is corrupt or missing, although commits up to {durable} were acknowledged"));
                parts.join("; ")
            }
        };
        findings.push(
            Finding::new(Level::Damage, file, Some(byte), what)
                .means(format!(
                    "{} partitions of this journal may have lost records; {} are known to be intact",
                    lost.len(),
                    continued.len()
                ))
                .advice(LOST_JOURNAL_ADVICE)
                .about(Subject::Journal { number: self.number }),
        );
        for lost in scan.lost_files().iter().skip(1) {
            findings.push(
                Finding::new(Level::Damage, &lost.path, None, lost.reason.as_str()).about(
                    Subject::Journal {
                        number: self.number,
                    },
                ),
            );
        }
        if lost_file.is_none() {
            self.report_referenced_segments(scan.end + 1, findings);
        }
        for partition in lost {
            let from = self
                .known
                .get(&partition)
                .map_or(Offset::ZERO, |k| k.added.end);
            let name = (self.name)(partition).unwrap_or_default();
            let what = format!(
                "{name}: any records from offset {from} on were stored only in these commits"
            );
            findings.push(records_at_risk(file, Some(byte), what, partition, from));
        }
        Ok(())
    }

    /// Reports the segments that hold bytes of a corrupt commit. Its checksum cannot tell which of them is at fault.
    fn report_referenced_segments(&self, sequence: JournalSequence, findings: &mut Vec<Finding>) {
        for (file, Range { start, end }) in self.references.of_commit(sequence, self.data_dir) {
            let what = format!(
                "may be corrupt or missing: the corrupt commit {sequence} has bytes {start} to {end} only in this file"
            );
            findings.push(
                Finding::new(Level::Damage, &file, Some(start), what)
                    .means("acknowledged records may be lost, although the journal's own files may be intact")
                    .advice("if the file was moved or changed after the crash, put the original back before starting the broker")
                    .about(Subject::Journal { number: self.number }),
            );
        }
    }
}

/// Simulates the replay of one append. Returns an error if the entry is invalid.
fn append(known: &mut KnownPartition, entry: &EntryHeader, payload: &[u8]) -> Result<(), String> {
    if entry.truncation_generation != known.added.generation {
        return Ok(());
    }
    let header = BatchHeader::parse(payload)
        .map_err(|e| format!("the batch at offset {}: {e}", entry.base_offset))?;
    if header.size != payload.len() || !header.crc_matches(payload) {
        let at = entry.base_offset;
        return Err(format!(
            "the batch at offset {at} does not match its CRC-32C"
        ));
    }
    if header.base_offset != entry.base_offset || header.leader_epoch != entry.leader_epoch {
        let (its, ours) = (header.base_offset, entry.base_offset);
        return Err(format!(
            "a batch does not match its journal entry in offset ({its}, expected {ours}) or leader epoch"
        ));
    }
    known.mark_found(&header);
    if header.next_offset() <= known.added.end {
        return Ok(());
    }
    // As in a replay, the checkpoint may resume on either side of the offsets that the entry skips.
    if !(0..=i64::from(entry.skipped)).contains(&(header.base_offset - known.added.end)) {
        let (found, end) = (header.base_offset, known.added.end);
        return Err(format!(
            "the journal continues at offset {found}, expected {end}"
        ));
    }
    known.added.end = header.next_offset();
    known.added.batches += 1;
    Ok(())
}

pub(super) fn records_at_risk(
    file: &Path,
    byte: Option<u64>,
    what: String,
    partition: PartitionId,
    from: Offset,
) -> Finding {
    Finding::new(Level::Damage, file, byte, what)
        .means(format!(
            "acknowledged records from offset {from} on may be lost"
        ))
        .about(Subject::Records { partition, from })
}

//! Verifies a partition's directory against its checkpoint and the journal. Every file is classified as live, awaiting deletion or foreign.

use super::journals::records_at_risk;
use super::known::{KnownPartition, mark_found};
use super::references::ReferencedSegments;
use super::segment::{self, Contents, Expected};
use super::verify::without_path;
use super::{Finding, Level, Subject, Summary};
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_storage::checkpoint::{PartitionState, SegmentState};
use millrace_storage::log::aborted::ABORTED_DIR;
use millrace_storage::log::compact::swap::COMPACTED_DIR;
use millrace_storage::log::directory::parse_topic_id;
use millrace_storage::log::epochs::EpochHistory;
use millrace_storage::log::index::segment_stem;
use millrace_storage::log::moves::PLACEMENT_FILE;
use millrace_storage::log::repair_markers;
use millrace_storage::log::segment::SEGMENT_EXTENSIONS;
use millrace_types::{Offset, PartitionId};
use std::io;
use std::path::{Path, PathBuf};

const IDENTITY_BYTES_MAX: u64 = 4096;
const REPORT_BUG: &str = "back up the data directory and report this as a bug";

pub struct PartitionCheck<'a> {
    pub id: PartitionId,
    pub dir: &'a Path,
    pub known: &'a mut KnownPartition,
    pub referenced: &'a ReferencedSegments,
    /// Whether the broker was stopped cleanly.
    pub clean: bool,
    /// The checkpoint with the state, for messages.
    pub checkpoint: PathBuf,
}

impl PartitionCheck<'_> {
    pub async fn run(
        &mut self,
        summary: &mut Summary,
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        self.identity(findings).await?;
        let state = self.known.state.take();
        self.files(state.as_ref(), findings).await?;
        if let Some(state) = &state {
            self.state(state, summary, findings).await?;
            self.aborted_files(state, findings).await?;
        }
        self.known.state = state;
        Ok(())
    }

    /// Checks that `partition.metadata` names the directory's topic.
    async fn identity(&self, findings: &mut Vec<Finding>) -> io::Result<()> {
        let path = self.dir.join("partition.metadata");
        let wanted = format!("version: 0\ntopic_id: {}\n", self.id.topic);
        let what = match read_file(&path, IDENTITY_BYTES_MAX).await {
            Ok(bytes) if bytes == wanted.as_bytes() => return Ok(()),
            Ok(bytes) if self.is_of_another_topic(&bytes) => {
                let what = "belongs to another topic of the same name, such as a deleted one";
                let finding = Finding::new(Level::Leftover, self.dir, None, what);
                findings.push(finding.means(
                        "nothing is lost: the broker moves the directory to set-aside/ before it writes a segment",
                    ));
                return Ok(());
            }
            Ok(bytes) => {
                let differs = bytes
                    .iter()
                    .zip(wanted.as_bytes())
                    .position(|(a, b)| a != b)
                    .unwrap_or(bytes.len().min(wanted.len()));
                (
                    Some(differs as u64),
                    "does not match this topic's ID".to_string(),
                )
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if !self.has_segments().await? {
                    let what = "has no partition.metadata yet, and no segments";
                    let finding = Finding::new(Level::Leftover, self.dir, None, what);
                    findings.push(
                        finding.means(
                            "nothing is lost: the broker crashed while creating the partition",
                        ),
                    );
                    return Ok(());
                }
                (None, "is missing".to_string())
            }
            Err(error) => {
                super::directory::check_permission(&path, &error)?;
                (None, format!("cannot be read: {error}"))
            }
        };
        findings.push(
            Finding::new(Level::Damage, &path, what.0, what.1)
                .means("no record is lost, but the directory no longer identifies its topic")
                .advice("`millrace log repair` rewrites the file from the cluster metadata")
                .about(Subject::Identity { partition: self.id }),
        );
        Ok(())
    }

    /// Whether `identity` names another topic, and this partition has written no segment yet. The broker decides by the same rule.
    fn is_of_another_topic(&self, identity: &[u8]) -> bool {
        let mut segments = self.known.state.iter().flat_map(|state| &state.segments);
        parse_topic_id(identity).is_ok_and(|topic| topic != self.id.topic)
            && segments.all(|segment| segment.bytes == 0)
    }

    async fn has_segments(&self) -> io::Result<bool> {
        let entries = rt::fs::list_dir(self.dir).await?;
        Ok(entries.iter().any(|entry| base_of(&entry.name).is_some()))
    }

    /// Reports files that neither a checkpoint nor a journal names.
    async fn files(
        &self,
        state: Option<&PartitionState>,
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        for entry in rt::fs::list_dir(self.dir).await? {
            if entry.name == "partition.metadata"
                || entry.name == PLACEMENT_FILE
                || repair_markers::parse(&entry.name).is_some()
            {
                continue;
            }
            if entry.is_dir && entry.name == COMPACTED_DIR {
                self.new_segments(findings).await?;
                continue;
            }
            if entry.is_dir && entry.name == ABORTED_DIR {
                continue;
            }
            let base = base_of(&entry.name);
            let named = |base: Offset| {
                state.is_some_and(|s| s.segments.iter().any(|segment| segment.base == base))
            };
            let (what, means) = match base {
                Some(base) if named(base) => continue,
                // The check of the journal covers these bytes, and startup needs them.
                Some(base) if self.referenced.contains(&self.known.name, base) => continue,
                Some(base) if self.known.replaced.contains(&base) => (
                    "belongs to a segment that compaction has replaced",
                    "nothing is lost: the broker removes the file at the next startup",
                ),
                Some(_) if self.clean => (
                    "belongs to no live segment",
                    "the segment was deleted and is never served",
                ),
                Some(_) => (
                    "belongs to a segment newer than the last checkpoint, or to a deleted one",
                    "nothing is lost: any live records in the file are also in the journal",
                ),
                None if entry.name.strip_suffix(".tmp").and_then(base_of).is_some() => (
                    "was left by an interrupted write of an index",
                    "nothing is lost: the broker never reads it",
                ),
                None => ("is not a Millrace file", "the broker never reads it"),
            };
            let file = self.dir.join(&entry.name);
            findings.push(Finding::new(Level::Leftover, &file, None, what).means(means));
        }
        Ok(())
    }

    async fn aborted_files(
        &self,
        state: &PartitionState,
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        let log_start = state.log_start.max(self.known.added.log_start);
        for file in state.aborted_files.starting_at(log_start) {
            let (path, Err(error)) = (file.path(self.dir), file.read(self.dir).await) else {
                continue;
            };
            super::directory::check_permission(&path, &error)?;
            let subject = Subject::Index {
                partition: self.id,
                base: file.first_marker,
            };
            findings.push(
                Finding::new(Level::Damage, &path, None, without_path(&error, &path))
                    .means("no record is lost, but read_committed consumers of this range wait while the broker rebuilds the file")
                    .advice("after a clean stop, `millrace log repair` derives the aborted transactions from the batches")
                    .about(subject),
            );
        }
        Ok(())
    }

    /// Checks the segments that compaction wrote and may have begun to swap in.
    async fn new_segments(&self, findings: &mut Vec<Finding>) -> io::Result<()> {
        let folder = self.dir.join(COMPACTED_DIR);
        for entry in rt::fs::list_dir(&folder).await? {
            let stem = entry.name.split_once('.').map_or("", |(stem, _)| stem);
            let begun = |base: &Offset| segment_stem(*base) == stem;
            if self.known.swapped_in.iter().any(begun) {
                continue;
            }
            let what = "was left by an interrupted compaction";
            let file = folder.join(&entry.name);
            let finding = Finding::new(Level::Leftover, &file, None, what);
            findings.push(
                finding.means("the broker never reads it, and the next compaction removes it"),
            );
        }
        Ok(())
    }

    async fn state(
        &mut self,
        state: &PartitionState,
        summary: &mut Summary,
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        let epochs = self.epochs(state, findings);
        let mut due = None;
        let mut checked_from = state.segments.first().map_or(state.resume, |s| s.base);
        for segment in &state.segments {
            self.gap(due, segment, state, findings);
            due = Some(segment.next_offset);
            // Recovery discards deleted segments unread: their files may have been removed since the checkpoint.
            if !self.clean && segment.next_offset <= self.known.added.log_start {
                checked_from = segment.next_offset;
                continue;
            }
            let gaps_below = &state.cleaned.gaps_below;
            let contents = self
                .segment(segment, &epochs, gaps_below, summary, findings)
                .await?;
            if contents.first_bad.is_none() {
                self.check_state(segment, &contents, findings);
            }
        }
        if due.is_some_and(|end| end != state.resume) {
            let what = format!(
                "{}: the segments end at offset {}, but the journal continues at {}",
                self.known.name,
                due.unwrap_or(Offset::ZERO),
                state.resume
            );
            findings.push(self.wrong_state(what));
        }
        let first = state.segments.first().map_or(state.resume, |s| s.base);
        let (log_start, end) = (state.log_start, self.known.added.end);
        // The check of the journal reports the records from `end` to the durable offset.
        if log_start > end.max(state.durable).max(state.resume) {
            let name = &self.known.name;
            let what =
                format!("{name}: log start offset {log_start} is beyond log end offset {end}");
            findings.push(self.wrong_state(what));
        }
        // A replica of a compacted log starts with the first batch that compaction has left.
        if log_start.max(state.cleaned.gaps_below) < first && !state.segments.is_empty() {
            let name = &self.known.name;
            let what = format!(
                "{name}: the log starts at offset {log_start}, but its first segment starts at {first}"
            );
            findings.push(self.wrong_state(what));
        }
        let missing = self
            .known
            .producers
            .iter()
            .filter(|(base, _)| (checked_from.max(state.cleaned.gaps_below)..end).contains(*base))
            .count();
        if missing > 0 && !findings.iter().any(|f| self.loses_records(f)) {
            let name = &self.known.name;
            let what = format!(
                "{name}: the producer state refers to {missing} batches that are not in the log"
            );
            findings.push(self.wrong_state(what));
        }
        Ok(())
    }

    fn loses_records(&self, finding: &Finding) -> bool {
        matches!(finding.subject, Subject::Records { partition, .. } if partition == self.id)
    }

    fn wrong_state(&self, what: String) -> Finding {
        Finding::new(Level::Damage, &self.checkpoint, None, what)
            .means("the checkpointed state of the partition does not match its records")
            .advice(REPORT_BUG)
            .about(Subject::State { partition: self.id })
    }

    fn epochs(&self, state: &PartitionState, findings: &mut Vec<Finding>) -> EpochHistory {
        match EpochHistory::from_pairs(state.epochs.clone()) {
            Some(epochs) => epochs,
            None => {
                let what = format!("{}: leader epochs are not increasing", self.known.name);
                findings.push(self.wrong_state(what));
                EpochHistory::default()
            }
        }
    }

    /// Reports a gap between segments, unless it lies below the log start.
    fn gap(
        &self,
        due: Option<Offset>,
        segment: &SegmentState,
        state: &PartitionState,
        findings: &mut Vec<Finding>,
    ) {
        let Some(due) = due else { return };
        let (base, start) = (
            segment.base,
            state.log_start.max(self.known.added.log_start),
        );
        let gaps_below = state.cleaned.gaps_below;
        if base == due || (base > due && base <= start.max(gaps_below)) {
            return;
        }
        let what = format!(
            "{}: a segment starts at offset {base}, expected {due}",
            self.known.name
        );
        let finding = records_at_risk(&self.checkpoint, None, what, self.id, due.min(base));
        findings.push(finding.advice(REPORT_BUG));
    }

    async fn segment(
        &mut self,
        segment: &SegmentState,
        epochs: &EpochHistory,
        gaps_below: &Offset,
        summary: &mut Summary,
        findings: &mut Vec<Finding>,
    ) -> io::Result<Contents> {
        let mut unmoved = Vec::new();
        if self.known.swapped_in.contains(&segment.base) {
            let stem = self
                .dir
                .join(COMPACTED_DIR)
                .join(segment_stem(segment.base));
            for extension in SEGMENT_EXTENSIONS {
                if rt::fs::exists(&stem.with_extension(extension)).await? {
                    unmoved.push(extension);
                }
            }
        }
        let expected = Expected {
            partition: self.id,
            dir: self.dir,
            base: segment.base,
            bytes: segment.bytes,
            sums: &segment.sums,
            finished: segment.finished,
            clean: self.clean,
            carried: self.known.added.carried.as_ref(),
            epochs,
            gaps_below: *gaps_below,
            next_offset: segment.next_offset,
            unmoved: &unmoved,
        };
        let producers = &mut self.known.producers;
        let mut on_batch = |header: &_| mark_found(producers, header);
        let contents = segment::check(&expected, &mut on_batch, findings).await?;
        summary.segments += 1;
        summary.segment_bytes += segment.bytes;
        summary.batches += contents.batches;
        summary.records += contents.records;
        Ok(contents)
    }

    /// Checks that a segment's state in the checkpoint matches its batches.
    fn check_state(
        &self,
        segment: &SegmentState,
        contents: &Contents,
        findings: &mut Vec<Finding>,
    ) {
        let said = (
            segment.next_offset,
            segment.max_timestamp_ms,
            segment.max_timestamp_offset,
        );
        let found = (
            contents.next_offset,
            contents.max_timestamp_ms,
            contents.max_timestamp_offset,
        );
        // After a crash, an open segment's timestamps may stem from batches newer than the checkpoint.
        let same = if segment.closed {
            said == found
        } else {
            said.0 == found.0 && said.1 >= found.1
        };
        if !same {
            let (name, base) = (&self.known.name, segment.base);
            let what = format!(
                "{name}: segment {base} is checkpointed with (end offset, largest timestamp, its offset) {said:?}, \
                 but its batches have {found:?}"
            );
            findings.push(self.wrong_state(what));
        }
    }
}

/// The base offset in the name of a segment file.
fn base_of(name: &str) -> Option<Offset> {
    let (stem, extension) = name.split_once('.')?;
    let is_segment = stem.len() == 20 && SEGMENT_EXTENSIONS.contains(&extension);
    is_segment.then(|| stem.parse().ok()).flatten()
}

//! Lists the segment bytes that the replayable commits of a journal reference. Until the next startup, the segments have the only copy.

use super::dump::read_digests;
use millrace_rt as rt;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::journal::digest::{Digest, SegmentName};
use millrace_storage::journal::entry::CommitHeader;
use millrace_storage::log::index::segment_path;
use millrace_types::{JournalSequence, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The references of one journal: for each commit, the span of its bytes in each segment.
#[derive(Default)]
pub struct JournalReferences(BTreeMap<JournalSequence, BTreeMap<SegmentName, Range<u64>>>);

impl JournalReferences {
    /// Reads the digests of the journal in `dir`.
    pub async fn read(dir: &Path, checkpoint: &Checkpoint) -> io::Result<JournalReferences> {
        let mut references = JournalReferences::default();
        for entry in rt::fs::list_dir(dir).await? {
            if entry.name.ends_with(".journal") {
                let mut add = |digest: Digest| references.add(&digest, checkpoint);
                read_digests(&dir.join(&entry.name), checkpoint.journal, &mut add).await?;
            }
        }
        Ok(references)
    }

    fn add(&mut self, digest: &Digest, checkpoint: &Checkpoint) {
        for commit in &digest.commits {
            let decoded = CommitHeader::decode_anywhere(checkpoint.journal, commit.header());
            let Some((header, _)) = decoded else { continue };
            if header.generation != checkpoint.generation
                || header.sequence < checkpoint.replay_from
            {
                continue;
            }
            let spans = self.0.entry(header.sequence).or_default();
            for reference in commit.references() {
                let start = u64::from(reference.segment_position);
                let end = start + u64::from(reference.bytes);
                let segment = digest.segments[reference.segment as usize].clone();
                let span = spans.entry(segment).or_insert(start..end);
                *span = span.start.min(start)..span.end.max(end);
            }
        }
    }

    /// The files that hold bytes of commit `sequence`, under their usual paths.
    pub fn of_commit(
        &self,
        sequence: JournalSequence,
        data_dir: &Path,
    ) -> Vec<(PathBuf, Range<u64>)> {
        let path = |segment: &SegmentName| {
            let dir = data_dir.join("topics").join(&segment.dir);
            segment_path(&dir, segment.base, "log")
        };
        let spans = self.0.get(&sequence).into_iter().flatten();
        spans
            .map(|(segment, span)| (path(segment), span.clone()))
            .collect()
    }
}

/// The base offsets of the referenced segments of all journals, by the name of the partition's directory.
#[derive(Default)]
pub struct ReferencedSegments(BTreeMap<String, BTreeSet<Offset>>);

impl ReferencedSegments {
    pub fn add(&mut self, journal: &JournalReferences) {
        for segment in journal.0.values().flat_map(BTreeMap::keys) {
            self.0
                .entry(segment.dir.clone())
                .or_default()
                .insert(segment.base);
        }
    }

    pub fn contains(&self, dir: &str, base: Offset) -> bool {
        self.0.get(dir).is_some_and(|bases| bases.contains(&base))
    }

    /// Whether the directory may have such a segment. The directory of a deleted partition is renamed to `<name>.<suffix>`.
    pub fn may_be_in(&self, dir: &str) -> bool {
        let mut old_names = dir.match_indices('.').map(|(at, _)| &dir[..at]);
        self.0.contains_key(dir) || old_names.any(|name| self.0.contains_key(name))
    }
}

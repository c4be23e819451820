//! Rebuilds the commits that a journal has only as digests, from the segments that they reference.
//!
//! A reference is only a claim, as a crash may have interrupted the segment's write. Missing bytes are left as zeros, so the commit fails
//! its checksum and counts as torn or corrupt like any other.

use super::digest::{Digest, DigestCommit, SegmentName};
use super::entry::{entries, CommitHeader, JournalId, HEADER_BYTES};
use crate::rt::{join_all, DirectBuf};
use crate::types::limits::BLOCK_BYTES;
use crate::types::PartitionId;
use crate::unreadable::LossyFile;
use futures_lite::future::BoxedLocal;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

const OPEN_FILES_MAX: usize = 32;
const READS_AT_ONCE: usize = 16;

/// Returns the path at which a segment's log file is expected.
pub type LocateSegment = Box<dyn Fn(SegmentName) -> BoxedLocal<io::Result<PathBuf>>>;

/// A commit of a digest, with its decoded header.
#[derive(Clone, Debug)]
pub(super) struct ReferencingCommit {
    pub header: CommitHeader,
    pub header_crc: u32,
    digest: Rc<Digest>,
    index: usize,
}

impl ReferencingCommit {
    /// The commits of `digest` that have a valid header of this journal.
    pub fn all_of(id: JournalId, digest: Digest) -> Vec<ReferencingCommit> {
        let digest = Rc::new(digest);
        let decode = |(index, commit): (usize, &DigestCommit)| {
            let (header, header_crc) = CommitHeader::decode_anywhere(id, commit.header())?;
            let is_complete = commit.bytes() == HEADER_BYTES as u64 + u64::from(header.body_bytes);
            let is_aligned = header.position.is_multiple_of(BLOCK_BYTES as u64);
            (is_complete && is_aligned).then(|| ReferencingCommit {
                header,
                header_crc,
                digest: digest.clone(),
                index,
            })
        };
        digest
            .commits
            .iter()
            .enumerate()
            .filter_map(decode)
            .collect()
    }

    /// The partitions of the commit. The digest has the entry headers, so this needs no segment.
    pub fn partitions(&self) -> Option<Vec<PartitionId>> {
        let commit = self.digest.commits[self.index].expand();
        let entries = entries(&commit[HEADER_BYTES..][..self.header.body_bytes as usize])?;
        Some(entries.iter().map(|(entry, _)| entry.partition).collect())
    }

    /// Number of the journal file that has the commit's slot.
    pub fn file_number(&self) -> u64 {
        self.digest.commits[self.index].file
    }
}

/// Reads referenced bytes from segments.
pub struct CommitRebuilder {
    locate: LocateSegment,
    /// `None` for a missing file.
    open: RefCell<BTreeMap<SegmentName, Option<LossyFile>>>,
}

impl CommitRebuilder {
    pub fn new(locate: LocateSegment) -> CommitRebuilder {
        CommitRebuilder {
            locate,
            open: RefCell::default(),
        }
    }

    /// Returns the commit, padded to whole blocks. The caller verifies its checksum.
    pub(super) async fn rebuild(&self, found: &ReferencingCommit) -> io::Result<DirectBuf> {
        let commit = &found.digest.commits[found.index];
        let mut out = commit.expand();
        for references in commit.references().chunks(READS_AT_ONCE) {
            let mut sources = Vec::with_capacity(references.len());
            for reference in references {
                let name = &found.digest.segments[reference.segment as usize];
                sources.extend(self.open(name).await?.map(|file| (reference, name, file)));
            }
            let reads = sources.iter().map(|(reference, _, file)| {
                let skip = reference.segment_position as usize % BLOCK_BYTES;
                let position = u64::from(reference.segment_position) - skip as u64;
                let bytes = (skip + reference.bytes as usize).next_multiple_of(BLOCK_BYTES);
                file.read(position, bytes)
            });
            for (read, (reference, name, _)) in join_all(reads).await.into_iter().zip(&sources) {
                let read = read.map_err(|error| in_segment(name, &error))?;
                let skip = reference.segment_position as usize % BLOCK_BYTES;
                if let Some(bytes) = read.get(skip..skip + reference.bytes as usize) {
                    out[reference.commit_range()].copy_from_slice(bytes);
                }
            }
        }
        Ok(out)
    }

    async fn open(&self, name: &SegmentName) -> io::Result<Option<LossyFile>> {
        if let Some(file) = self.open.borrow().get(name) {
            return Ok(file.clone());
        }
        let path = (self.locate)(name.clone()).await?;
        let file = match LossyFile::open(&path).await {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(in_segment(name, &error)),
        };
        let mut open = self.open.borrow_mut();
        if open.len() == OPEN_FILES_MAX {
            open.clear();
        }
        open.insert(name.clone(), file.clone());
        Ok(file)
    }
}

fn in_segment(name: &SegmentName, error: &io::Error) -> io::Error {
    let (base, dir) = (name.base, &name.dir);
    let reason =
        format!("cannot read segment {base} of {dir}, which the journal references: {error}. If the file is unreadable for good, move it \
             away; its records then count as corrupt");
    io::Error::new(error.kind(), reason)
}

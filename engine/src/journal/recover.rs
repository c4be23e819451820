//! Scans a journal after a restart: finds the valid commits, and detects corruption of acknowledged ones. Writes only to materialize
//! commits.
//!
//! The *chain* is the run of intact, consecutive commits from the first needed sequence on. Let E be its last sequence, and D the highest
//! sequence that any valid header records as durable. If E >= D, the chain ends at a torn tail, and nothing after E was acknowledged. If E
//! < D, acknowledged commits are corrupt.

use super::digest::Digest;
use super::entry::{
    body_crc, entries, CommitHeader, EntryHeader, EntryKind, JournalId, HEADER_BYTES,
};
use super::file::open_to_recover;
use super::inventory::{lost_files, LostFile};
use super::losses::Losses;
use super::rebuild::{CommitRebuilder, ReferencingCommit};
use super::ring::file_path;
use crate::injected_bug::InjectedBug;
use crate::rt::{self, File, OpenOptions, ReadBuf};
use crate::types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use crate::types::{JournalSequence, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The state of a commit's body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BodyKind {
    /// The checksum does not match, or the file ends within the body.
    Corrupt,
    /// Only record batches.
    Batches,
    /// Includes other kinds of entries, or is malformed despite a valid checksum.
    Mixed,
}

/// A commit that was found in a file.
#[derive(Clone, Debug)]
struct ScannedCommit {
    header: CommitHeader,
    header_crc: u32,
    /// Index in `JournalScan::files`.
    file: usize,
    body: BodyKind,
    /// Set if the commit was rebuilt from a digest, because its slot does not have it.
    digest: Option<ReferencingCommit>,
}

impl ScannedCommit {
    fn is_intact(&self) -> bool {
        self.body != BodyKind::Corrupt
    }
}

/// The commits of one generation in the files of a journal.
#[derive(Default)]
struct Found {
    commits: Vec<ScannedCommit>,
    in_digests: Vec<ReferencingCommit>,
}

impl Found {
    async fn scan(files: &[(PathBuf, File)], id: JournalId, generation: u64) -> io::Result<Found> {
        let mut found = Found::default();
        for (index, (_, file)) in files.iter().enumerate() {
            scan_file(index, file, id, &mut found).await?;
        }
        found.commits.retain(|c| c.header.generation == generation);
        found
            .in_digests
            .retain(|c| c.header.generation == generation);
        Ok(found)
    }

    /// The commits from `first` on that only a digest has, each with the index of the file that has its slot.
    async fn unmaterialized(
        &self,
        files: &[(PathBuf, File)],
        first: JournalSequence,
    ) -> io::Result<Vec<(usize, ReferencingCommit)>> {
        let intact = self.commits.iter().filter(|c| c.is_intact());
        let intact: BTreeSet<JournalSequence> = intact.map(|c| c.header.sequence).collect();
        let mut slots: Vec<_> = self
            .commits
            .iter()
            .map(|c| (c.file, c.header, None))
            .collect();
        for commit in &self.in_digests {
            let name = file_path(Path::new(""), commit.file_number());
            let Some(index) = files.iter().position(|(path, _)| path.ends_with(&name)) else {
                continue;
            };
            let end = commit
                .header
                .position
                .checked_add(commit.header.padded_bytes() as u64);
            let size = files[index].1.size().await?;
            if end.is_some_and(|end| end <= size) {
                slots.push((index, commit.header, Some(commit)));
            }
        }
        slots.sort_by_key(|(file, header, _)| {
            (*file, header.position, std::cmp::Reverse(header.sequence))
        });
        let (mut missing, mut newest) = (Vec::new(), (0, JournalSequence::NONE));
        for (file, header, commit) in slots {
            // A file is filled from its start, so a newer commit before the slot shows that the file was recycled. Only an outdated
            // checkpoint asks for such a commit.
            newest = newest.max((file, header.sequence));
            let is_due = header.sequence >= first && newest == (file, header.sequence);
            if let Some(commit) = commit.filter(|_| is_due && !intact.contains(&header.sequence)) {
                missing.push((file, commit.clone()));
            }
        }
        Ok(missing)
    }
}

/// The result of scanning a journal.
pub struct JournalScan {
    rebuilder: Option<CommitRebuilder>,
    files: Vec<(PathBuf, File)>,
    id: JournalId,
    /// The unbroken chain from the first needed sequence, in order.
    chain: Vec<ScannedCommit>,
    /// Intact commits after a corrupt one: those up to D, and their unbroken continuation. Only usable for partitions whose logs they
    /// extend without a gap.
    beyond: Vec<ScannedCommit>,
    /// Acknowledged commits of which only the header is intact.
    corrupt: Vec<ScannedCommit>,
    lost_files: Vec<LostFile>,
    losses: Losses,
    /// The last acknowledged sequence that is missing; meaningless if none is.
    last_missing: JournalSequence,
    /// File and position of the intact header at which the chain stopped.
    stopped_at: Option<(usize, u64)>,
    /// E: the last sequence of the chain, or the one before the first needed if the chain is empty.
    pub end: JournalSequence,
    /// D: the highest sequence known to have been flushed.
    pub durable: JournalSequence,
}

impl JournalScan {
    /// Durably writes the commits from `first` on that the journal has only as digests to their slots, and returns their number. Can be
    /// repeated after a crash.
    pub async fn materialize(
        dir: &Path,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
        rebuilder: &CommitRebuilder,
    ) -> io::Result<usize> {
        let mut files = Vec::new();
        for path in journal_files(dir).await? {
            let file = open_to_recover(&path).await?;
            files.push((path, file));
        }
        let found = Found::scan(&files, id, generation).await?;
        let missing = found.unmaterialized(&files, first).await?;
        for (index, commit) in &missing {
            let (header, buf) = (&commit.header, Rc::new(rebuilder.rebuild(commit).await?));
            // A corrupt commit is written for its header, which tells how far the journal was durable, but replaces no earlier copy.
            let body = &buf[HEADER_BYTES..][..header.body_bytes as usize];
            if !body_crc_matches(id, body, header)
                && found.commits.iter().any(|c| c.header == *header)
            {
                continue;
            }
            files[*index]
                .1
                .write_at(buf, commit.header.position)
                .await?;
        }
        for (_, file) in files {
            // Even if nothing was missing: a killed process may have written the slots without flushing them.
            if !InjectedBug::MaterializationNotFlushed.is_active() {
                file.sync().await?;
            }
            file.close().await?;
        }
        Ok(missing.len())
    }

    /// Reads all `*.journal` files in `dir`, which must have been materialized. `first` is the first sequence that is still needed.
    pub async fn read(
        dir: &Path,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
    ) -> io::Result<JournalScan> {
        let mut files = Vec::new();
        for path in journal_files(dir).await? {
            let file = open_to_recover(&path).await?;
            // Replayed commits must also survive a later power failure.
            file.sync().await?;
            files.push((path, file));
        }
        JournalScan::from_files(dir, files, id, generation, first, None).await
    }

    /// Scans the files for inspection only: takes no lock and writes nothing. Ignores digests.
    pub async fn inspect(
        dir: &Path,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
    ) -> io::Result<JournalScan> {
        JournalScan::inspect_with(dir, id, generation, first, None).await
    }

    /// Like `inspect`, but a `rebuilder` supplies the commits that the journal has only as digests.
    pub async fn inspect_with(
        dir: &Path,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
        rebuilder: Option<CommitRebuilder>,
    ) -> io::Result<JournalScan> {
        let mut files = Vec::new();
        for path in journal_files(dir).await? {
            let file = File::open(&path, OpenOptions::new().read(true)).await?;
            files.push((path, file));
        }
        JournalScan::from_files(dir, files, id, generation, first, rebuilder).await
    }

    async fn from_files(
        dir: &Path,
        files: Vec<(PathBuf, File)>,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
        rebuilder: Option<CommitRebuilder>,
    ) -> io::Result<JournalScan> {
        let mut found = Found::scan(&files, id, generation).await?;
        if let Some(rebuilder) = &rebuilder {
            for (file, commit) in found.unmaterialized(&files, first).await? {
                let (header, buf) = (commit.header, rebuilder.rebuild(&commit).await?);
                found
                    .commits
                    .retain(|c| c.header.sequence != header.sequence);
                found.commits.push(ScannedCommit {
                    header,
                    header_crc: commit.header_crc,
                    file,
                    body: classify_body(
                        id,
                        &buf[HEADER_BYTES..][..header.body_bytes as usize],
                        &header,
                    ),
                    digest: Some(commit),
                });
            }
        }
        let Found {
            commits: mut found,
            in_digests,
        } = found;
        let durable = found
            .iter()
            .map(|f| f.header.durable_sequence)
            .max()
            .unwrap_or(JournalSequence::NONE);
        found.retain(|f| f.header.sequence >= first);
        found.sort_by_key(|f| f.header.sequence);
        let corrupt = found
            .iter()
            .filter(|f| !f.is_intact() && f.header.sequence <= durable)
            .cloned()
            .collect();

        let mut chain: Vec<ScannedCommit> = Vec::new();
        let mut beyond = Vec::new();
        let mut broken = false;
        let mut stopped_at = None;
        // `previous` is the sequence and header CRC of the commit that was scanned last.
        let (mut last_maybe_acknowledged, mut previous) = (durable, None);
        for commit in found {
            let linked_to = previous.replace((commit.header.sequence, commit.header_crc));
            let expected = first + chain.len() as u64;
            let linked = chain
                .last()
                .is_none_or(|last| last.header_crc == commit.header.previous_crc);
            let follows = commit.header.sequence == expected && linked;
            let follows = follows || InjectedBug::IgnoreEntrySequence.is_active();
            if !broken && follows && commit.is_intact() {
                chain.push(commit);
                continue;
            }
            if !broken && commit.header.sequence == expected {
                stopped_at = Some((commit.file, commit.header.position));
            }
            broken = true;
            if !commit.is_intact() || commit.header.sequence <= expected {
                continue;
            }
            let sequence = commit.header.sequence;
            // An unbroken continuation may have been acknowledged before a later header could record that, as in an intact journal.
            if sequence - 1 == last_maybe_acknowledged
                && linked_to.is_none_or(|(s, crc)| {
                    s < last_maybe_acknowledged || crc == commit.header.previous_crc
                })
            {
                last_maybe_acknowledged = sequence;
            }
            if sequence <= last_maybe_acknowledged {
                beyond.push(commit);
            }
        }
        let end = first + chain.len() as u64 - 1;
        let intact_suffix = beyond
            .iter()
            .rev()
            .skip_while(|commit| commit.header.sequence > durable)
            .zip((0..=durable.0).rev())
            .take_while(|(commit, expected)| commit.header.sequence.0 == *expected);
        let last_missing = durable - intact_suffix.count() as u64;
        let mut scan = JournalScan {
            rebuilder,
            files,
            id,
            chain,
            beyond,
            corrupt,
            lost_files: lost_files(dir).await?,
            losses: Losses::default(),
            last_missing,
            stopped_at,
            end,
            durable,
        };
        if scan.is_corrupt() {
            scan.losses = scan.find_losses(&in_digests);
        }
        Ok(scan)
    }

    fn find_losses(&self, in_digests: &[ReferencingCommit]) -> Losses {
        let mut losses = Losses::default();
        if !self.lost_files.is_empty() {
            losses.add_unknown_end();
        }
        let intact: BTreeSet<_> = self
            .beyond
            .iter()
            .map(|commit| commit.header.sequence)
            .collect();
        let corrupt: BTreeSet<_> = self
            .corrupt
            .iter()
            .map(|commit| commit.header_crc)
            .collect();
        let in_digests = in_digests
            .iter()
            .filter(|commit| corrupt.contains(&commit.header_crc));
        let in_digests: BTreeMap<_, _> = in_digests
            .map(|commit| (commit.header.sequence, commit))
            .collect();
        let newest_first = (self.end.0 + 1..=self.durable.0).rev().map(JournalSequence);
        for sequence in newest_first.filter(|sequence| !intact.contains(sequence)) {
            let Some(partitions) = in_digests
                .get(&sequence)
                .and_then(|commit| commit.partitions())
            else {
                losses.add_unknown(sequence);
                break;
            };
            partitions
                .into_iter()
                .for_each(|id| losses.add(id, sequence));
        }
        losses
    }

    pub(crate) fn lost_files(&self) -> &[LostFile] {
        &self.lost_files
    }

    /// Whether a lost commit may have had an entry of this partition.
    pub(crate) fn may_have_lost(&self, id: PartitionId) -> bool {
        self.losses.last_of(id).is_some()
    }

    /// Whether no entry of this partition is lost after commit `index` of those beyond the chain.
    pub(crate) fn is_after_losses_of(&self, id: PartitionId, index: usize) -> bool {
        self.losses.last_of(id) < Some(self.beyond[index].header.sequence)
    }

    /// The sequence after the last missing commit, if there is one.
    pub(crate) fn start_of_last_run(&self) -> Option<JournalSequence> {
        (self.end < self.durable).then(|| self.last_missing + 1)
    }

    /// The commits that may have been acknowledged, in order, each with its file and whether its body is intact.
    pub(crate) fn acknowledged(&self) -> Vec<(&File, CommitHeader, bool)> {
        let all = self.chain.iter().chain(&self.beyond).chain(&self.corrupt);
        let mut all: Vec<_> = all
            .map(|commit| {
                (
                    &self.files[commit.file].1,
                    commit.header,
                    commit.is_intact(),
                )
            })
            .collect();
        all.sort_by_key(|(_, header, _)| header.sequence);
        all
    }

    /// File and position of the commit that ended the chain, if its header is intact.
    pub fn stopped_at(&self) -> Option<(&Path, u64)> {
        let (file, position) = self.stopped_at?;
        Some((&self.files[file].0, position))
    }

    /// File and position of the end of the chain.
    pub fn chain_end(&self) -> Option<(&Path, u64)> {
        let last = self.chain.last()?;
        let end = last.header.position + last.header.padded_bytes() as u64;
        Some((&self.files[last.file].0, end))
    }

    /// File and position of commit `index` of the chain.
    pub fn commit_position(&self, index: usize) -> (&Path, u64) {
        let found = &self.chain[index];
        (&self.files[found.file].0, found.header.position)
    }

    /// Whether acknowledged commits are missing or corrupt.
    pub fn is_corrupt(&self) -> bool {
        self.end < self.durable || !self.lost_files.is_empty()
    }

    pub fn commit_count(&self) -> usize {
        self.chain.len()
    }

    /// Whether commit `index` of the chain holds only record batches.
    pub fn has_only_batches(&self, index: usize) -> bool {
        self.chain[index].body == BodyKind::Batches
    }

    /// Reads the entries of commit `index` of the chain.
    pub async fn commit(&self, index: usize) -> io::Result<Commit> {
        self.load(&self.chain[index]).await
    }

    pub fn commit_count_beyond(&self) -> usize {
        self.beyond.len()
    }

    /// Whether no acknowledged commit is missing after commit `index` of those beyond the chain. Only an entry in such a commit proves that
    /// its partition lost nothing.
    pub fn is_after_all_corruption(&self, index: usize) -> bool {
        self.beyond[index].header.sequence > self.last_missing
    }

    pub async fn commit_beyond(&self, index: usize) -> io::Result<Commit> {
        self.load(&self.beyond[index]).await
    }

    async fn load(&self, found: &ScannedCommit) -> io::Result<Commit> {
        let (path, file) = &self.files[found.file];
        let bytes = match found.digest.as_ref().zip(self.rebuilder.as_ref()) {
            Some((commit, rebuilder)) => rebuilder.rebuild(commit).await?.to_vec(),
            None => read_range(file, found.header.position, found.header.padded_bytes()).await?,
        };
        let end = HEADER_BYTES + found.header.body_bytes as usize;
        let is_intact = bytes.len() >= end
            && body_crc_matches(self.id, &bytes[HEADER_BYTES..end], &found.header);
        if !is_intact {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "{}: commit {} changed while it was read",
                    path.display(),
                    found.header.sequence
                ),
            ));
        }
        Ok(Commit {
            bytes,
            body_end: end,
        })
    }

    /// Closes the files, which releases their locks.
    pub async fn close(self) -> io::Result<()> {
        for (_, file) in self.files {
            file.close().await?;
        }
        Ok(())
    }
}

async fn journal_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names: Vec<String> = rt::fs::list_dir(dir)
        .await?
        .into_iter()
        .map(|e| e.name)
        .filter(|n| n.ends_with(".journal"))
        .collect();
    names.sort_unstable();
    Ok(names.into_iter().map(|name| dir.join(name)).collect())
}

/// The entries of one commit, read back and verified.
pub struct Commit {
    bytes: Vec<u8>,
    body_end: usize,
}

impl Commit {
    /// The entries; `None` if the body is malformed. For commits of unknown origin.
    pub fn checked_entries(&self) -> Option<Vec<(EntryHeader, &[u8])>> {
        entries(&self.bytes[HEADER_BYTES..self.body_end])
    }

    pub fn entries(&self) -> Vec<(EntryHeader, &[u8])> {
        // A body with a valid seeded checksum was written by this code.
        entries(&self.bytes[HEADER_BYTES..self.body_end]).expect("a verified body is well-formed")
    }
}

fn classify_body(id: JournalId, body: &[u8], header: &CommitHeader) -> BodyKind {
    if !body_crc_matches(id, body, header) {
        return BodyKind::Corrupt;
    }
    let batches = |all: &[(EntryHeader, &[u8])]| all.iter().all(|e| e.0.kind == EntryKind::Append);
    match entries(body) {
        Some(all) if batches(&all) => BodyKind::Batches,
        Some(_) | None => BodyKind::Mixed,
    }
}

fn body_crc_matches(id: JournalId, body: &[u8], header: &CommitHeader) -> bool {
    body_crc(id, body) == header.body_crc || InjectedBug::SkipCrcOnRecovery.is_active()
}

pub(crate) async fn read_range(file: &File, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes);
    while out.len() < bytes {
        let want = (bytes - out.len()).min(IO_BYTES_MAX);
        let part = file.read_at(position + out.len() as u64, want).await?;
        out.extend_from_slice(&part);
        if part.len() < want {
            break; // the file ends here, maybe within a block
        }
    }
    Ok(out)
}

/// A read buffer for scanning a file block by block with large reads.
struct ReadWindow<'a> {
    file: &'a File,
    start: u64,
    bytes: Option<ReadBuf>,
}

impl ReadWindow<'_> {
    /// Returns the bytes from `position` on: at least one block, unless the file ends.
    async fn at(&mut self, position: u64) -> io::Result<&[u8]> {
        let inside = |w: &Self| {
            let have = w.bytes.as_ref().map_or(0, |b| b.len() as u64);
            position >= w.start && position + BLOCK_BYTES as u64 <= w.start + have
        };
        if !inside(self) {
            self.bytes = Some(self.file.read_at(position, IO_BYTES_MAX).await?);
            self.start = position;
        }
        let bytes = self.bytes.as_deref().unwrap_or(&[]);
        Ok(&bytes[(position - self.start) as usize..])
    }
}

/// Finds every commit and digest in a file, even after gaps, and checks the bodies.
async fn scan_file(index: usize, file: &File, id: JournalId, found: &mut Found) -> io::Result<()> {
    let size = file.size().await?;
    let mut window = ReadWindow {
        file,
        start: 0,
        bytes: None,
    };
    let mut position = 0;
    while position + BLOCK_BYTES as u64 <= size {
        let bytes = window.at(position).await?;
        if bytes.len() < BLOCK_BYTES {
            break;
        }
        let Some((header, crc)) = CommitHeader::decode(id, bytes, position) else {
            let mut skipped = BLOCK_BYTES;
            let claimed =
                Digest::claimed_bytes(id, bytes, position).map(|b| b.next_multiple_of(BLOCK_BYTES));
            if let Some(padded) = claimed.filter(|padded| position + *padded as u64 <= size) {
                let digest = match bytes.get(..padded) {
                    Some(whole) => Digest::decode(id, whole, position),
                    None => {
                        Digest::decode(id, &read_range(file, position, padded).await?, position)
                    }
                };
                if let Some(digest) = digest {
                    found
                        .in_digests
                        .extend(ReferencingCommit::all_of(id, digest));
                    skipped = padded;
                }
            }
            position += skipped as u64;
            continue;
        };
        let end = HEADER_BYTES + header.body_bytes as usize;
        let body = if end <= bytes.len() {
            classify_body(id, &bytes[HEADER_BYTES..end], &header)
        } else if position + end as u64 <= size {
            let whole = read_range(file, position, header.padded_bytes()).await?;
            match whole.get(HEADER_BYTES..end) {
                Some(body) => classify_body(id, body, &header),
                None => BodyKind::Corrupt,
            }
        } else {
            BodyKind::Corrupt
        };
        found.commits.push(ScannedCommit {
            header,
            header_crc: crc,
            file: index,
            body,
            digest: None,
        });
        // After a corrupt body, the next commit may begin at any block.
        position += match body {
            BodyKind::Corrupt => BLOCK_BYTES as u64,
            BodyKind::Batches | BodyKind::Mixed => header.padded_bytes() as u64,
        };
        rt::yield_if_needed().await;
    }
    Ok(())
}

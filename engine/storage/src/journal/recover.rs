//! Scans a journal after a restart: finds the valid commits, and detects corruption of acknowledged ones. Writes only to materialize
//! commits.
//!
//! The *chain* is the run of intact, consecutive commits from the first needed sequence on. Let E be its last sequence, and D the highest
//! sequence that any valid header or the [progress file](super::progress) records as durable. If E >= D, the chain ends at a torn tail, and
//! nothing after E was acknowledged. If E < D, acknowledged commits are corrupt. An unreadable block counts as a corrupt one.

use super::digest::Digest;
use super::entry::{
    CommitHeader, EntryHeader, EntryKind, HEADER_BYTES, JournalId, body_crc, entries,
};
use super::file::open_to_recover;
use super::invariants::{check_commit, check_entry};
use super::inventory::{LostFile, lost_files};
use super::losses::Losses;
use super::progress::Progress;
use super::rebuild::{CommitRebuilder, ReferencingCommit};
use super::ring::file_path;
use millrace_base::injected_bug::InjectedBug;
use millrace_base::unreadable::{LossyFile, name_file};
use millrace_rt as rt;
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use millrace_types::{JournalSequence, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The state of a commit's body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BodyKind {
    /// The checksum does not match, or the file ends within the body.
    Corrupt,
    /// The checksums match, but the commit breaks an [invariant](super::invariants).
    Invalid,
    /// Only record batches.
    Batches,
    /// Includes other kinds of entries.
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
        matches!(self.body, BodyKind::Batches | BodyKind::Mixed)
    }
}

/// The commits of one generation in the files of a journal.
#[derive(Default)]
struct Found {
    commits: Vec<ScannedCommit>,
    in_digests: Vec<ReferencingCommit>,
}

impl Found {
    async fn scan(files: &[LossyFile], id: JournalId, generation: u64) -> io::Result<Found> {
        let mut found = Found::default();
        for (index, file) in files.iter().enumerate() {
            scan_file(index, file, id, &mut found).await?;
        }
        found.commits.retain(|c| c.header.generation == generation);
        found
            .in_digests
            .retain(|c| c.header.generation == generation);
        Ok(found)
    }

    /// The highest sequence that a header records as durable.
    fn durable(&self) -> JournalSequence {
        let written = self.commits.iter().map(|c| c.header.durable_sequence);
        written.max().unwrap_or(JournalSequence::NONE)
    }

    /// The file that has lost the end of the journal: the commit that `progress` names, and every header that was written after its flush.
    /// Nothing then tells how many commits followed.
    fn lost_end(
        &self,
        dir: &Path,
        progress: Option<Progress>,
        first: JournalSequence,
    ) -> Option<LostFile> {
        let Progress { sequence, file } = progress?;
        let is_traced = self.durable() >= sequence
            || self
                .commits
                .iter()
                .any(|c| c.header.sequence == sequence && c.is_intact())
            || self
                .in_digests
                .iter()
                .any(|c| c.header.sequence == sequence || c.header.durable_sequence >= sequence);
        (sequence >= first && !is_traced).then(|| LostFile {
            path: file_path(dir, file),
            reason: format!("lacks commit {sequence}, which was durable"),
        })
    }

    /// The commits from `first` on that only a digest has, each with the index of the file that has its slot.
    async fn unmaterialized(
        &self,
        files: &[LossyFile],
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
            let Some(index) = files.iter().position(|file| file.path.ends_with(&name)) else {
                continue;
            };
            let end = commit
                .header
                .position
                .checked_add(commit.header.padded_bytes() as u64);
            let size = files[index].file.size().await?;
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
    files: Vec<LossyFile>,
    id: JournalId,
    /// The unbroken chain from the first needed sequence, in order.
    chain: Vec<ScannedCommit>,
    /// Intact commits after a corrupt one: those up to D, and their unbroken continuation. Only usable for partitions whose logs they
    /// extend without a gap.
    beyond: Vec<ScannedCommit>,
    /// Acknowledged commits of which only the header is intact.
    corrupt: Vec<ScannedCommit>,
    lost_files: Vec<LostFile>,
    /// The files without any commit of this generation.
    blank: Vec<usize>,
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
        JournalScan::prepare(dir, id, generation, first, rebuilder, |_| Ok(())).await
    }

    /// Like `materialize`. If the journal has lost its end, calls `on_lost` before it writes, and fails if that does.
    pub async fn prepare(
        dir: &Path,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
        rebuilder: &CommitRebuilder,
        on_lost: impl FnOnce(&LostFile) -> io::Result<()>,
    ) -> io::Result<usize> {
        let mut files = Vec::new();
        for path in journal_files(dir).await? {
            files.push(LossyFile::new(open_to_recover(&path).await?, path));
        }
        let found = Found::scan(&files, id, generation).await?;
        if let Some(lost) = found.lost_end(dir, Progress::read(dir, id).await?, first) {
            on_lost(&lost)?;
        }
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
            assert_eq!(buf.len(), header.padded_bytes(), "a commit fills its slot");
            let LossyFile { file, path, .. } = &files[*index];
            let written = file.write_at(buf, header.position).await;
            written.map_err(|error| name_file(path, error))?;
        }
        for LossyFile { file, path, .. } in files {
            // Even if nothing was missing: a killed process may have written the slots without flushing them.
            if !InjectedBug::MaterializationNotFlushed.is_active() {
                file.sync().await.map_err(|error| name_file(&path, error))?;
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
            file.sync().await.map_err(|error| name_file(&path, error))?;
            files.push(LossyFile::new(file, path));
        }
        JournalScan::from_files(dir, files, id, generation, first, None).await
    }

    /// Scans the files for inspection only: takes no lock and writes nothing. A `rebuilder` supplies the commits that the journal has
    /// only as digests, which are otherwise ignored.
    pub async fn inspect(
        dir: &Path,
        id: JournalId,
        generation: u64,
        first: JournalSequence,
        rebuilder: Option<CommitRebuilder>,
    ) -> io::Result<JournalScan> {
        let mut files = Vec::new();
        for path in journal_files(dir).await? {
            files.push(LossyFile::open(&path).await?);
        }
        JournalScan::from_files(dir, files, id, generation, first, rebuilder).await
    }

    async fn from_files(
        dir: &Path,
        files: Vec<LossyFile>,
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
        let (progress, mut durable) = (Progress::read(dir, id).await?, found.durable());
        let mut lost_files = lost_files(dir).await?;
        match (found.lost_end(dir, progress, first), progress) {
            (Some(lost), _) if lost_files.iter().all(|known| known.path != lost.path) => {
                lost_files.push(lost)
            }
            (None, Some(progress)) => durable = durable.max(progress.sequence),
            (Some(_), _) | (None, None) => {}
        }
        let Found {
            commits: mut found,
            in_digests,
        } = found;
        let used: BTreeSet<usize> = found.iter().map(|commit| commit.file).collect();
        let blank = (0..files.len())
            .filter(|file| !used.contains(file))
            .collect();
        found.retain(|f| f.header.sequence >= first);
        found.sort_by_key(|f| f.header.sequence);
        // An invalid commit was written in full, so it may have been acknowledged.
        let durable = durable.max(mark_invalid(&mut found));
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
            lost_files,
            blank,
            losses: Losses::default(),
            last_missing,
            stopped_at,
            end,
            durable,
        };
        if scan.is_corrupt() {
            scan.losses = scan.find_losses(&in_digests);
        }
        scan.check_invariants(first);
        Ok(scan)
    }

    /// Asserts what replay relies on, whatever the files hold.
    fn check_invariants(&self, first: JournalSequence) {
        for (commit, index) in self.chain.iter().zip(0..) {
            assert_eq!(commit.header.sequence, first + index, "the chain has a gap");
            assert!(commit.is_intact(), "replaying {commit:?}");
        }
        for pair in self.chain.windows(2) {
            assert_eq!(pair[1].header.previous_crc, pair[0].header_crc);
            assert_eq!(check_commit(&pair[1].header, Some(&pair[0].header)), Ok(()));
        }
        for commit in &self.beyond {
            assert!(
                commit.header.sequence > self.end,
                "replaying {commit:?} twice"
            );
            assert!(commit.is_intact(), "replaying {commit:?}");
        }
        assert!(
            self.beyond.is_empty() || self.is_corrupt(),
            "a gap is not reported"
        );
    }

    /// Describes the files whose state may explain a missing commit.
    pub fn suspects(&self) -> Vec<String> {
        let describe = |(index, file): (usize, &LossyFile)| {
            let path = file.path.display();
            match file.next_unreadable(0) {
                Some(byte) => Some(format!("{path} is unreadable at byte {byte}")),
                None => (self.stopped_at.is_none() && self.blank.contains(&index))
                    .then(|| format!("{path} is unused or has lost its content")),
            }
        };
        self.files.iter().enumerate().filter_map(describe).collect()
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

    pub fn lost_files(&self) -> &[LostFile] {
        &self.lost_files
    }

    /// Whether a lost commit may have had an entry of this partition.
    pub fn may_have_lost(&self, id: PartitionId) -> bool {
        self.losses.last_of(id).is_some()
    }

    /// Whether no entry of this partition is lost after commit `index` of those beyond the chain.
    pub fn is_after_losses_of(&self, id: PartitionId, index: usize) -> bool {
        self.losses.last_of(id) < Some(self.beyond[index].header.sequence)
    }

    /// The sequence after the last missing commit, if there is one.
    pub fn start_of_last_run(&self) -> Option<JournalSequence> {
        (self.end < self.durable).then(|| self.last_missing + 1)
    }

    /// The commits that may have been acknowledged, in order, each with its file and whether its body is intact.
    pub fn acknowledged(&self) -> Vec<(&LossyFile, CommitHeader, bool)> {
        let all = self.chain.iter().chain(&self.beyond).chain(&self.corrupt);
        let mut all: Vec<_> = all
            .map(|commit| (&self.files[commit.file], commit.header, commit.is_intact()))
            .collect();
        all.sort_by_key(|(_, header, _)| header.sequence);
        all
    }

    /// File and position of the commit that ended the chain, if its header is intact.
    pub fn stopped_at(&self) -> Option<(&Path, u64)> {
        let (file, position) = self.stopped_at?;
        Some((&self.files[file].path, position))
    }

    /// File and position of the end of the chain.
    pub fn chain_end(&self) -> Option<(&Path, u64)> {
        let last = self.chain.last()?;
        let end = last.header.position + last.header.padded_bytes() as u64;
        Some((&self.files[last.file].path, end))
    }

    /// File and position of commit `index` of the chain.
    pub fn commit_position(&self, index: usize) -> (&Path, u64) {
        let found = &self.chain[index];
        (&self.files[found.file].path, found.header.position)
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
        let file = &self.files[found.file];
        let bytes = match found.digest.as_ref().zip(self.rebuilder.as_ref()) {
            Some((commit, rebuilder)) => rebuilder.rebuild(commit).await?.to_vec(),
            None => {
                file.read(found.header.position, found.header.padded_bytes())
                    .await?
            }
        };
        let end = HEADER_BYTES + found.header.body_bytes as usize;
        let is_intact = bytes.len() >= end
            && body_crc_matches(self.id, &bytes[HEADER_BYTES..end], &found.header);
        if !is_intact {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "{}: commit {} changed while it was read",
                    file.path.display(),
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
        for LossyFile { file, .. } in self.files {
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
        // The scan has excluded malformed commits.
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
        Some(all) if all.iter().all(|(entry, _)| check_entry(entry).is_ok()) => BodyKind::Mixed,
        Some(_) | None => BodyKind::Invalid,
    }
}

fn body_crc_matches(id: JournalId, body: &[u8], header: &CommitHeader) -> bool {
    body_crc(id, body) == header.body_crc || InjectedBug::SkipCrcOnRecovery.is_active()
}

/// Marks the intact commits whose headers break an invariant, given all in order. Returns the sequence of the last invalid commit.
fn mark_invalid(commits: &mut [ScannedCommit]) -> JournalSequence {
    let (mut by_crc, mut last) = (BTreeMap::new(), JournalSequence::NONE);
    for commit in commits {
        let header = commit.header;
        let previous = by_crc.get(&(header.sequence.0.wrapping_sub(1), header.previous_crc));
        if commit.is_intact() && check_commit(&header, previous).is_err() {
            commit.body = BodyKind::Invalid;
        }
        if commit.body == BodyKind::Invalid {
            last = header.sequence;
        }
        by_crc.insert((header.sequence.0, commit.header_crc), header);
    }
    last
}

/// A read buffer for scanning a file block by block with large reads.
struct ReadWindow<'a> {
    file: &'a LossyFile,
    start: u64,
    bytes: Vec<u8>,
}

impl ReadWindow<'_> {
    /// Returns the bytes from `position` on: at least one block, unless the file ends.
    async fn at(&mut self, position: u64) -> io::Result<&[u8]> {
        let end = self.start + self.bytes.len() as u64;
        if position < self.start || position + BLOCK_BYTES as u64 > end {
            self.bytes.clear();
            self.start = position;
            self.file
                .read_into(position, IO_BYTES_MAX, &mut self.bytes)
                .await?;
        }
        Ok(&self.bytes[(position - self.start) as usize..])
    }
}

/// Finds every commit and digest in a file, even after gaps, and checks the bodies.
async fn scan_file(
    index: usize,
    file: &LossyFile,
    id: JournalId,
    found: &mut Found,
) -> io::Result<()> {
    let size = file.file.size().await?;
    let mut window = ReadWindow {
        file,
        start: 0,
        bytes: Vec::new(),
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
                    None => Digest::decode(id, &file.read(position, padded).await?, position),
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
            let whole = file.read(position, header.padded_bytes()).await?;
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
            BodyKind::Invalid | BodyKind::Batches | BodyKind::Mixed => header.padded_bytes() as u64,
        };
        rt::yield_if_needed().await;
    }
    Ok(())
}

//! Verifies one segment: block checksums, batches, offsets, leader epochs and index files.
//!
//! Reads each byte once in bounded memory, and distinguishes a corrupt block from a corrupt checksum.

use super::directory::check_permission;
use super::index::{BadEntry, IndexCheck};
use super::journals::records_at_risk;
use super::walk::{Seen, Walker};
use super::{Finding, Level, Subject};
use millrace_base::unreadable::LossyFile;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, File, OpenOptions};
use millrace_storage::log::checksums::{block_checksum, checksum_position, load_checksums};
use millrace_storage::log::compact::swap::COMPACTED_DIR;
use millrace_storage::log::epochs::EpochHistory;
use millrace_storage::log::index::{SegmentIndex, segment_path};
use millrace_storage::log::max_timestamp::MaxTimestamp;
use millrace_storage::log::restore::LastBlockCopy;
use millrace_storage::log::segment::UnsavedChecksums;
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::io;
use std::path::{Path, PathBuf};

const BLOCK: u64 = BLOCK_BYTES as u64;
const INDEX_FILE_BYTES_MAX: u64 = 1 << 30;
/// Findings of one kind that are reported one by one for a segment. Further ones are counted.
const REPORTED_MAX: usize = 16;

/// The expected state of a segment.
pub struct Expected<'a> {
    pub partition: PartitionId,
    pub dir: &'a Path,
    pub base: Offset,
    /// Bytes in use. Anything after them is void.
    pub bytes: u64,
    /// Checksums in the checkpoint.
    pub sums: &'a UnsavedChecksums,
    /// The segment is closed, truncated to its size, and has index files.
    pub finished: bool,
    /// The broker was stopped cleanly, so index files are as recent as the checkpoint.
    pub clean: bool,
    /// The journal's copy of the block that a crash may have torn.
    pub carried: Option<&'a LastBlockCopy>,
    /// Leader epochs of the records.
    pub epochs: &'a EpochHistory,
    /// Records may be missing below this offset because of compaction.
    pub gaps_below: Offset,
    /// The base offset of the next segment in the checkpoint.
    pub next_offset: Offset,
    /// Extensions of files that are still in the directory where compaction wrote them.
    pub unmoved: &'a [&'static str],
}

/// The content found in a segment.
#[derive(Clone, Copy, Debug)]
pub struct Contents {
    pub next_offset: Offset,
    pub max_timestamp_ms: i64,
    pub max_timestamp_offset: Offset,
    pub batches: u64,
    pub records: u64,
    /// First offset that is not reliable.
    pub first_bad: Option<Offset>,
}

impl Expected<'_> {
    fn path(&self, extension: &str) -> PathBuf {
        let dir = if self.unmoved.contains(&extension) {
            self.dir.join(COMPACTED_DIR)
        } else {
            self.dir.to_path_buf()
        };
        segment_path(&dir, self.base, extension)
    }

    /// Bytes in use in the last block, or 0 if it is full.
    fn kept(&self) -> usize {
        (self.bytes % BLOCK) as usize
    }

    /// The journal's copy of the last block, whose checksum is `stored`, if recovery would use it.
    fn restorable(&self, stored: u32) -> Option<&[u8]> {
        self.carried?.bytes_for(self.base, Some(stored))
    }
}

/// Checks a segment. Calls `on_batch` with the header of every batch that is intact and in its place.
pub async fn check(
    expected: &Expected<'_>,
    on_batch: &mut dyn FnMut(&BatchHeader),
    findings: &mut Vec<Finding>,
) -> io::Result<Contents> {
    let mut checker = Checker {
        expected,
        sum_in_file: None,
        expected_offset: expected.base,
        resync: false,
        bad_blocks: Vec::new(),
        bad_batches: Vec::new(),
        bad_batch_count: 0,
        index: None,
        newest: MaxTimestamp::none(expected.base),
        contents: Contents {
            next_offset: expected.base,
            max_timestamp_ms: -1,
            max_timestamp_offset: expected.base,
            batches: 0,
            records: 0,
            first_bad: None,
        },
    };
    let path = expected.path("log");
    let log = match File::open(&path, OpenOptions::new().read(true)).await {
        Ok(log) => LossyFile::new(log, path.clone()),
        Err(error) => {
            check_permission(&path, &error)?;
            checker.contents.first_bad = Some(expected.base);
            findings.push(checker.records(&path, None, error_text(&error), expected.base));
            return Ok(checker.contents);
        }
    };
    let sums = checker.sums(findings).await?;
    checker.index = checker.read_index(findings).await?;
    checker.read_log(&log, &sums, on_batch, findings).await?;
    let (end, next) = (checker.contents.next_offset, expected.next_offset);
    if end < next && next <= expected.gaps_below {
        checker.contents.next_offset = next;
    }
    checker.report(&log, findings);
    log.file.close().await?;
    Ok(checker.contents)
}

fn error_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "is missing".to_string(),
        _ => format!("cannot be read: {error}"),
    }
}

struct BadBatch {
    start: u64,
    end: u64,
    offset: Offset,
    why: String,
}

struct Checker<'a> {
    expected: &'a Expected<'a>,
    /// The checksum of the last block in the checksum file. It is newer than the checkpoint if a recovery was
    /// interrupted after it had truncated the segment.
    sum_in_file: Option<u32>,
    /// Expected offset of the next batch.
    expected_offset: Offset,
    /// The header of the previous batch was corrupt: continue from the offset of the next batch.
    resync: bool,
    /// First and last block number of each corrupt range.
    bad_blocks: Vec<(u64, u64)>,
    bad_batches: Vec<BadBatch>,
    bad_batch_count: u64,
    index: Option<IndexCheck>,
    newest: MaxTimestamp,
    contents: Contents,
}

impl Checker<'_> {
    fn records(&self, file: &Path, byte: Option<u64>, what: String, from: Offset) -> Finding {
        records_at_risk(file, byte, what, self.expected.partition, from)
            .advice("restore the file from a backup")
    }

    async fn sums(&mut self, findings: &mut Vec<Finding>) -> io::Result<Vec<u32>> {
        let blocks = self.expected.bytes.div_ceil(BLOCK) as usize;
        let path = self.expected.path("sum");
        let (known, base) = (self.expected.sums, self.expected.base);
        let loaded = match File::open(&path, OpenOptions::new().read(true)).await {
            Ok(file) => {
                self.sum_in_file = match load_checksums(&file, base, blocks).await {
                    Ok(all) => all.last().copied(),
                    Err(_shorter) => None, // what has to be there is looked at next
                };
                known.load(Some(file), base, blocks).await
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && known.saved == 0 => {
                known.load(None, base, blocks).await
            }
            Err(error) => {
                check_permission(&path, &error)?;
                Err(error)
            }
        };
        match loaded {
            Ok(sums) => Ok(sums),
            Err(error) => {
                let what = error_text(&error);
                findings.push(self.derived(&path, Some(0), what, self.about_sums()));
                Ok(Vec::new())
            }
        }
    }

    fn about_sums(&self) -> Subject {
        Subject::Sums {
            partition: self.expected.partition,
            base: self.expected.base,
        }
    }

    /// A finding about corrupt files that can be rebuilt from the batches.
    fn derived(&self, file: &Path, byte: Option<u64>, what: String, about: Subject) -> Finding {
        Finding::new(Level::Damage, file, byte, what)
            .means("no record is lost, but reads of this segment may fail")
            .advice("`millrace log repair` rebuilds the file from the batches, once the partition has no corrupt ones")
            .about(about)
    }

    async fn read_index(&self, findings: &mut Vec<Finding>) -> io::Result<Option<IndexCheck>> {
        let mut files = Vec::new();
        for extension in ["index", "timeindex"] {
            let path = self.expected.path(extension);
            match rt::fs::read(&path, INDEX_FILE_BYTES_MAX).await {
                Ok(bytes) => files.push(bytes),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    if self.expected.finished {
                        let what = "is missing".to_string();
                        findings.push(self.derived(&path, None, what, self.about_index()));
                    }
                    return Ok(None);
                }
                Err(error) => {
                    check_permission(&path, &error)?;
                    let what = error_text(&error);
                    findings.push(self.derived(&path, None, what, self.about_index()));
                    return Ok(None);
                }
            }
        }
        let bytes = self.expected.bytes;
        let Some(index) = SegmentIndex::decode(&files[0], &files[1], bytes) else {
            // After a crash, the index of an open segment may be newer than the checkpoint.
            if self.expected.finished || self.expected.clean {
                let offsets_are_sound = SegmentIndex::decode(&files[0], &[], bytes).is_some();
                let extension = if offsets_are_sound {
                    "timeindex"
                } else {
                    "index"
                };
                let path = self.expected.path(extension);
                let what = "index entries are out of order, truncated, or point beyond the end of the segment";
                findings.push(self.derived(&path, Some(0), what.to_string(), self.about_index()));
            }
            return Ok(None);
        };
        Ok(Some(IndexCheck::new(index, self.expected.base)))
    }

    fn about_index(&self) -> Subject {
        Subject::Index {
            partition: self.expected.partition,
            base: self.expected.base,
        }
    }

    async fn read_log(
        &mut self,
        log: &LossyFile,
        sums: &[u32],
        on_batch: &mut dyn FnMut(&BatchHeader),
        findings: &mut Vec<Finding>,
    ) -> io::Result<()> {
        let path = self.expected.path("log");
        let bytes = self.expected.bytes;
        let mut walker = Walker::default();
        let mut position = 0;
        while position < bytes {
            let read = match log.read(position, IO_BYTES_MAX).await {
                Ok(read) => read,
                Err(error) => {
                    let what = error_text(&error);
                    findings.push(self.records(&path, Some(position), what, self.expected_offset));
                    self.add_bad_batch(self.expected_offset);
                    return Ok(());
                }
            };
            let here = read.len().min((bytes - position) as usize);
            let mut restored = None;
            for (i, block) in read.chunks(BLOCK_BYTES).enumerate() {
                let number = position / BLOCK + i as u64;
                if number * BLOCK >= bytes {
                    break;
                }
                let Some(sum) = sums.get(number as usize) else {
                    continue;
                };
                if block_checksum(self.expected.base, number, block) == *sum {
                    continue;
                }
                let last = self.expected.kept() > 0 && number == bytes / BLOCK;
                if last {
                    let begins = i * BLOCK_BYTES;
                    restored = self.last_block(number, block, *sum, findings);
                    if restored.is_some() {
                        let wanted = &read[..begins.min(here)];
                        self.walk(&mut walker, wanted, on_batch);
                    }
                    continue;
                }
                self.bad_block(number);
            }
            match restored {
                Some(block) => self.walk(&mut walker, &block, on_batch),
                None => self.walk(&mut walker, &read[..here], on_batch),
            }
            position += here as u64;
            // A short read: the file ends here.
            if position < bytes && here < IO_BYTES_MAX {
                let what = format!("ends at byte {position}, but {bytes} bytes were written");
                findings.push(self.records(&path, Some(position), what, self.expected_offset));
                self.add_bad_batch(self.expected_offset);
                return Ok(());
            }
            rt::yield_if_needed().await;
        }
        if let Some(start) = walker.unfinished().filter(|_| !walker.lost()) {
            let offset = self.expected_offset;
            let why = "it extends beyond the end of the segment".to_string();
            self.bad_batch(start, bytes, offset, why);
        }
        Ok(())
    }

    /// Checks a last block that is not full and whose checksum does not match: padding, a torn rewrite that the journal
    /// can restore, or corruption. Returns the journal's copy if recovery would use it.
    fn last_block(
        &mut self,
        number: u64,
        block: &[u8],
        sum: u32,
        findings: &mut Vec<Finding>,
    ) -> Option<Vec<u8>> {
        let kept = self.expected.kept();
        let path = self.expected.path("log");
        let restorable = self.expected.restorable(sum);
        let prefix_sum = (block.len() >= kept)
            .then(|| block_checksum(self.expected.base, number, &block[..kept]));
        // An interrupted truncation may have zeroed the rest of the block without making the new file size durable.
        let is_truncated = block.iter().skip(kept).all(|byte| *byte == 0);
        if is_truncated && prefix_sum.is_some() && prefix_sum == self.sum_in_file {
            return None;
        }
        let prefix_fits = prefix_sum == Some(sum);
        if prefix_fits || restorable.is_some() {
            let at = Some(number * BLOCK);
            if restorable.is_some() {
                let what = "the last block was being rewritten when the broker crashed";
                findings.push(
                    Finding::new(Level::TornTail, &path, at, what)
                        .means("nothing is lost: the block's contents are in the journal"),
                );
            } else {
                let at = Some(self.expected.bytes);
                let what = "the padding after the last record is corrupt".to_string();
                let about = Subject::Padding {
                    partition: self.expected.partition,
                    base: self.expected.base,
                };
                findings.push(self.derived(&path, at, what, about));
            }
        } else {
            self.bad_block(number);
        }
        restorable.filter(|_| !prefix_fits).map(<[u8]>::to_vec)
    }

    fn bad_block(&mut self, number: u64) {
        match self.bad_blocks.last_mut() {
            Some(last) if last.1 + 1 == number => last.1 = number,
            Some(_) | None => self.bad_blocks.push((number, number)),
        }
    }

    fn add_bad_batch(&mut self, offset: Offset) {
        let first = self.contents.first_bad.get_or_insert(offset);
        *first = (*first).min(offset);
    }

    fn bad_batch(&mut self, start: u64, end: u64, offset: Offset, why: String) {
        self.add_bad_batch(offset);
        self.bad_batch_count += 1;
        match self.bad_batches.last_mut() {
            // Further batches only extend the last range.
            Some(last) if self.bad_batch_count > REPORTED_MAX as u64 => last.end = end,
            Some(_) | None => self.bad_batches.push(BadBatch {
                start,
                end,
                offset,
                why,
            }),
        }
    }

    fn walk(&mut self, walker: &mut Walker, bytes: &[u8], on_batch: &mut dyn FnMut(&BatchHeader)) {
        walker.feed(bytes, |seen| self.see(seen, on_batch));
    }

    fn see(&mut self, seen: Seen, on_batch: &mut dyn FnMut(&BatchHeader)) {
        let (position, header, crc_fits) = match seen {
            Seen::Batch {
                position,
                header,
                crc_fits,
            } => (position, header, crc_fits),
            Seen::Lost { position, error } => {
                let why = format!("invalid batch header: {error}");
                return self.bad_batch(position, self.expected.bytes, self.expected_offset, why);
            }
        };
        let due = self.expected_offset;
        let epoch = self.expected.epochs.at(header.base_offset);
        // The history may have dropped its oldest epochs, even if a truncation has shortened it since.
        let known = epoch != LeaderEpoch::NONE;
        let trouble = if !crc_fits {
            Some("its CRC-32C does not match".to_string())
        } else if header.base_offset != due
            && !(self.resync && header.base_offset > due)
            && !(due..=self.expected.gaps_below).contains(&header.base_offset)
        {
            let at = header.base_offset;
            Some(format!("its base offset is {at}, expected {due}"))
        } else if header.last_offset_delta < 0 || header.next_offset() <= header.base_offset {
            Some("its last offset is below its base offset".to_string())
        } else if known && epoch != header.leader_epoch {
            let its = header.leader_epoch;
            Some(format!(
                "its leader epoch is {its}, but the epoch history has {epoch} at offset {due}"
            ))
        } else {
            None
        };
        if let Some(why) = trouble {
            self.resync = !crc_fits;
            self.bad_batch(position, position + header.size as u64, due, why);
            if crc_fits {
                // The CRC covers the number of records but not the offset, so continue from the expected offset.
                self.expected_offset =
                    due.saturating_add(i64::from(header.last_offset_delta.max(0)) + 1);
            }
            return;
        }
        self.resync = false;
        self.expected_offset = header.next_offset();
        self.contents.next_offset = self.expected_offset;
        self.contents.batches += 1;
        self.contents.records += u64::try_from(header.record_count).unwrap_or(0);
        self.newest.observe(&header);
        self.contents.max_timestamp_ms = self.newest.timestamp_ms;
        self.contents.max_timestamp_offset = self.newest.batch_offset;
        if let Some(index) = &mut self.index {
            index.note(position, &header);
        }
        on_batch(&header);
    }

    /// Reports the corruption found in the segment.
    fn report(&mut self, log: &LossyFile, findings: &mut Vec<Finding>) {
        let path = &log.path;
        let overlaps = |blocks: &(u64, u64), batch: &BadBatch| {
            blocks.0 * BLOCK < batch.end && batch.start < (blocks.1 + 1) * BLOCK
        };
        for batch in &self.bad_batches {
            let block = self.bad_blocks.iter().find(|b| overlaps(b, batch));
            let byte = block.map_or(batch.start, |b| (b.0 * BLOCK).max(batch.start));
            let (start, offset, why) = (batch.start, batch.offset, &batch.why);
            let sum = match block {
                Some((first, _)) if log.next_unreadable(first * BLOCK) == Some(first * BLOCK) => format!("; block {first} is unreadable"),
                Some((first, _)) => format!("; the checksum of block {first} does not match either"),
                None => "; the block checksums match, so the batch was already invalid when it was written".to_string(),
            };
            let what =
                format!("the batch at byte {start} (offset {offset}) is corrupt: {why}{sum}");
            findings.push(self.records(path, Some(byte), what, offset));
        }
        let untold = self.bad_batch_count - self.bad_batches.len() as u64;
        if untold > 0 {
            let what = format!("{untold} more batches after that one are corrupt");
            let last = self.bad_batches.last().map_or(Offset::ZERO, |b| b.offset);
            findings.push(self.records(path, None, what, last));
        }
        let sum_path = self.expected.path("sum");
        let alone = |b: &&(u64, u64)| !self.bad_batches.iter().any(|batch| overlaps(b, batch));
        for (first, last) in self.bad_blocks.iter().filter(alone).take(REPORTED_MAX) {
            let which = match last - first {
                0 => format!("block {first}"),
                more => format!("block {first} and the next {more}"),
            };
            let what =
                format!("the checksum of {which} does not match, but the batches there are intact");
            findings.push(self.derived(
                &sum_path,
                Some(checksum_position(*first)),
                what,
                self.about_sums(),
            ));
        }
        if self.contents.first_bad.is_some() {
            return;
        }
        if let Some(bad_entry) = self
            .index
            .take()
            .and_then(|i| i.finish(self.expected.finished || self.expected.clean))
        {
            let (extension, byte) = match bad_entry {
                BadEntry::Offset(n) => ("index", n as u64 * 8),
                BadEntry::Time(n) => ("timeindex", n as u64 * 12),
            };
            let what = "an index entry does not point to a batch of the segment".to_string();
            let file = self.expected.path(extension);
            findings.push(self.derived(&file, Some(byte), what, self.about_index()));
        }
    }
}

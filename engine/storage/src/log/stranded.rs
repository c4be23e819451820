//! Saves *stranded* entries: the journal-only batches of a log whose disk has failed while its journal has not.
//!
//! Writeback cannot take these batches, and the shard's other logs need the journal files that hold them. The entries are therefore
//! copied to numbered files next to the checkpoints, before a checkpoint starts its replay behind them. Recovery replays the copies of
//! the entries that it does not read from the journal, and the files are removed with their generation's checkpoints.
//!
//! A file is a series of entries, each preceded by its journal sequence, and ends with a checksum that the journal's ID seeds.

use super::corruption::invalid_data;
use super::{PartitionLog, tail_chunk};
use crate::journal::entry::{
    CarryOver, ENTRY_HEADER_BYTES, EntryHeader, EntryKind, JournalId, body_crc,
};
use millrace_base::unreadable::read_file;
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::limits::JOURNAL_FILE_BYTES;
use millrace_types::{JournalSequence, LeaderEpoch, Offset};
use std::io;
use std::path::{Path, PathBuf};

/// A file takes no further batch once it has this size, which bounds the memory for the copy.
const FILE_BYTES: usize = 4 << 20;
/// The last batch of a file fitted in a journal file.
const FILE_BYTES_MAX: u64 = 2 * JOURNAL_FILE_BYTES;

/// An entry with its journal sequence and its payload.
pub type StrandedEntry<'a> = (JournalSequence, EntryHeader, &'a [u8]);

/// The files with the stranded entries of one journal, numbered from 0.
pub struct StrandedFiles<'a> {
    /// The first data directory.
    pub data_dir: &'a Path,
    pub generation: u64,
    pub journal: JournalId,
}

/// The beginning of the names of a generation's files.
pub fn name_prefix(generation: u64) -> String {
    format!("g{generation}-stranded-")
}

impl StrandedFiles<'_> {
    fn path(&self, number: u64) -> PathBuf {
        let prefix = name_prefix(self.generation);
        let name = format!("{prefix}{:032x}-{number}", self.journal.0);
        self.data_dir.join("checkpoints").join(name)
    }

    /// Durably writes entries that [`encode`] has produced.
    pub async fn write(&self, number: u64, mut entries: Vec<u8>) -> io::Result<()> {
        let crc = body_crc(self.journal, &entries);
        entries.extend_from_slice(&crc.to_le_bytes());
        rt::fs::write_atomic_owned(&self.path(number), entries).await
    }

    /// Reads a file for [`StrandedFiles::decode`]; `None` after the last one.
    pub async fn read(&self, number: u64) -> io::Result<Option<Vec<u8>>> {
        unless_missing(read_file(&self.path(number), FILE_BYTES_MAX).await)
    }

    /// Verifies the content of a file, and splits it into its entries.
    pub fn decode<'b>(&self, number: u64, file: &'b [u8]) -> io::Result<Vec<StrandedEntry<'b>>> {
        split(self.journal, file).ok_or_else(|| {
            let reason = format!(
                "{}: the file is corrupt; `millrace log verify` gives the remedy",
                self.path(number).display()
            );
            invalid_data(reason)
        })
    }
}

fn split(journal: JournalId, file: &[u8]) -> Option<Vec<StrandedEntry<'_>>> {
    let (mut rest, crc) = file.split_last_chunk::<4>()?;
    if body_crc(journal, rest) != u32::from_le_bytes(*crc) {
        return None;
    }
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let (sequence, entry) = rest.split_first_chunk::<8>()?;
        let header = EntryHeader::decode(entry)?;
        let (payload, others) =
            entry[ENTRY_HEADER_BYTES..].split_at_checked(header.payload_bytes as usize)?;
        let sequence = JournalSequence(u64::from_le_bytes(*sequence));
        entries.push((sequence, header, payload));
        rest = others;
    }
    Some(entries)
}

fn put(out: &mut Vec<u8>, sequence: JournalSequence, header: &EntryHeader, payload: &[u8]) {
    out.extend_from_slice(&sequence.0.to_le_bytes());
    out.extend_from_slice(&header.encode());
    out.extend_from_slice(payload);
}

/// Appends the log's journal-only batches from offset `from` on to `out`; they must be durable. With [`Offset::NONE`], begins with the
/// carry-over of a block that the failed writeback may have torn. If `out` fills up first, returns the offset at which to continue.
pub fn encode(log: &PartitionLog, from: Offset, out: &mut Vec<u8>) -> Option<Offset> {
    let state = log.state.borrow();
    let mut end = state.written_back_end();
    for segment in state.segments.iter().filter(|_| from == Offset::NONE) {
        let Some(carried) = &segment.carry_over else {
            continue;
        };
        let carry_over = CarryOver {
            segment_base: segment.base,
            block_position: carried.block_position,
            bytes: carried.bytes.clone(),
        };
        let payload = carry_over.encode();
        let header = EntryHeader {
            kind: EntryKind::CarryOver,
            partition: log.id,
            leader_epoch: LeaderEpoch::NONE,
            truncation_generation: state.truncation_generation,
            base_offset: end,
            skipped: 0,
            payload_bytes: payload.len() as u32,
        };
        put(out, carried.sequence, &header, &payload);
    }
    for entry in state.tail.iter().skip(state.tail_written_back) {
        let skipped = u32::try_from(entry.base_offset - end).unwrap_or(0);
        end = entry.next_offset();
        if entry.base_offset < from {
            continue;
        }
        if out.len() >= FILE_BYTES {
            return Some(entry.base_offset);
        }
        let chunk = tail_chunk(&log.journal, entry).expect("journal-only buffers are retained");
        let batch: &[u8] = chunk.as_ref();
        let parsed = BatchHeader::parse(batch).expect("the batch was parsed at its append");
        let header = EntryHeader {
            kind: EntryKind::Append,
            partition: log.id,
            leader_epoch: parsed.leader_epoch,
            truncation_generation: state.truncation_generation,
            base_offset: entry.base_offset,
            skipped,
            payload_bytes: entry.bytes,
        };
        put(out, entry.sequence, &header, batch);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::{PartitionId, TopicId};

    #[test]
    fn entries_round_trip_and_corruption_is_detected() {
        let (journal, sequence) = (JournalId(5), JournalSequence(7));
        let header = EntryHeader {
            kind: EntryKind::Append,
            partition: PartitionId::new(TopicId([3; 16]), 4),
            leader_epoch: LeaderEpoch(2),
            truncation_generation: 1,
            base_offset: Offset(40),
            skipped: 6,
            payload_bytes: 3,
        };
        let mut file = Vec::new();
        put(&mut file, sequence, &header, b"abc");
        put(&mut file, sequence + 1, &header, b"def");
        let crc = body_crc(journal, &file);
        file.extend_from_slice(&crc.to_le_bytes());

        let expected = vec![
            (sequence, header, &b"abc"[..]),
            (sequence + 1, header, &b"def"[..]),
        ];
        assert_eq!(split(journal, &file), Some(expected));
        assert_eq!(split(JournalId(6), &file), None);
        for at in 0..file.len() {
            let mut corrupt = file.clone();
            corrupt[at] ^= 0x40;
            assert_eq!(split(journal, &corrupt), None, "byte {at}");
            assert_eq!(split(journal, &file[..at]), None, "truncated at {at}");
        }
    }
}

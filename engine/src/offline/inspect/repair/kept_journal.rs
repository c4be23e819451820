//! Finds the batches in a journal that recovery has kept because it is corrupt.

use crate::node::CORRUPT_MARKER;
use millrace_base::unreadable::{LossyFile, read_file};
use millrace_records::BatchHeader;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::journal::entry::{
    ENTRY_HEADER_BYTES, EntryHeader, EntryKind, HEADER_BYTES, entries,
};
use millrace_storage::journal::losses::Losses;
use millrace_storage::journal::recover::JournalScan;
use millrace_storage::log::corruption::is_corruption;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const MARKER_BYTES_MAX: u64 = 4096;
/// The size of a batch with a transaction marker.
const CONTROL_BATCH_BYTES: usize = 78;

/// An append entry.
pub(super) struct KeptBatch {
    pub entry: EntryHeader,
    pub sequence: JournalSequence,
    /// `None` if the header of the batch is corrupt.
    pub next_offset: Option<Offset>,
    file: LossyFile,
    position: u64,
}

impl KeptBatch {
    /// `None` if the batch is corrupt.
    pub async fn read(&self) -> io::Result<Option<(BatchHeader, Vec<u8>)>> {
        let skip = self.position as usize % BLOCK_BYTES;
        let end = skip + self.entry.payload_bytes as usize;
        let blocks = self
            .file
            .read(
                self.position - skip as u64,
                end.next_multiple_of(BLOCK_BYTES),
            )
            .await?;
        let batch = blocks.get(skip..end).ok_or(io::ErrorKind::UnexpectedEof)?;
        let intact = intact_header(&self.entry, batch).map(|header| (header, batch.to_vec()));
        Ok(intact.or_else(|| corrected_marker(&self.entry, batch)))
    }
}

#[derive(Default)]
pub(super) struct KeptJournal {
    /// False if the journal was only kept because a segment is corrupt.
    pub is_corrupt: bool,
    pub batches: BTreeMap<PartitionId, Vec<KeptBatch>>,
    /// The commits whose entries are unknown.
    pub losses: Losses,
}

impl KeptJournal {
    pub async fn read(dir: &Path) -> io::Result<KeptJournal> {
        let mut kept = KeptJournal {
            is_corrupt: true,
            ..KeptJournal::default()
        };
        let marker = match read_file(&dir.join(CORRUPT_MARKER), MARKER_BYTES_MAX).await {
            Err(error) if is_corruption(&error) => Vec::new(),
            marker => marker?,
        };
        // Older releases leave the marker empty.
        let Ok(start) = Checkpoint::decode(&marker) else {
            kept.losses.add_unknown_end();
            return Ok(kept);
        };
        let mut expected = start.replay_from;
        let scan =
            JournalScan::inspect(dir, start.journal, start.generation, expected, None).await?;
        kept.is_corrupt = scan.is_corrupt();
        for (file, header, is_intact) in scan.acknowledged() {
            if header.sequence > expected {
                kept.losses.add_unknown(header.sequence - 1);
            }
            expected = header.sequence + 1;
            let bytes = file.read(header.position, header.padded_bytes()).await?;
            let body = bytes.get(HEADER_BYTES..HEADER_BYTES + header.body_bytes as usize);
            // Entry headers have no checksums of their own. They are trusted if a corrupt batch explains the mismatch of their commit.
            let is_corrupt_batch = |(entry, batch): &(EntryHeader, &[u8])| {
                entry.kind == EntryKind::Append
                    && !BatchHeader::parse(batch).is_ok_and(|header| header.crc_matches(batch))
            };
            let Some(all) = body
                .and_then(entries)
                .filter(|all| is_intact || all.iter().any(is_corrupt_batch))
            else {
                kept.losses.add_unknown(header.sequence);
                continue;
            };
            kept.add_commit(
                file,
                header.position + HEADER_BYTES as u64,
                header.sequence,
                &all,
            );
        }
        if expected <= scan.durable {
            kept.losses.add_unknown(scan.durable);
        }
        if !scan.lost_files().is_empty() {
            kept.losses.add_unknown_end();
        }
        Ok(kept)
    }

    fn add_commit(
        &mut self,
        file: &LossyFile,
        mut position: u64,
        sequence: JournalSequence,
        entries: &[(EntryHeader, &[u8])],
    ) {
        for (entry, batch) in entries {
            position += ENTRY_HEADER_BYTES as u64;
            if entry.kind == EntryKind::Append {
                // A produced batch states its number of records twice.
                let is_consistent = |h: &BatchHeader| {
                    h.record_count.checked_sub(1) == Some(h.last_offset_delta)
                        || h.crc_matches(batch)
                };
                let next_offset = matching_header(entry, batch)
                    .filter(is_consistent)
                    .map(|header| header.next_offset());
                let kept = KeptBatch {
                    entry: *entry,
                    sequence,
                    next_offset,
                    file: file.clone(),
                    position,
                };
                self.batches.entry(entry.partition).or_default().push(kept);
            }
            position += batch.len() as u64;
        }
    }
}

fn matching_header(entry: &EntryHeader, batch: &[u8]) -> Option<BatchHeader> {
    let header = BatchHeader::parse(batch).ok()?;
    ((header.base_offset, header.leader_epoch, header.size)
        == (entry.base_offset, entry.leader_epoch, batch.len()))
        .then_some(header)
}

fn intact_header(entry: &EntryHeader, batch: &[u8]) -> Option<BatchHeader> {
    matching_header(entry, batch).filter(|header| header.crc_matches(batch))
}

/// Restores a transaction marker that has one corrupt byte. Dropping it would give intact records the outcome of the next transaction.
fn corrected_marker(entry: &EntryHeader, batch: &[u8]) -> Option<(BatchHeader, Vec<u8>)> {
    let corrupt: [u8; CONTROL_BATCH_BYTES] = batch.try_into().ok()?;
    let mut edits = (0..corrupt.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte)));
    edits.find_map(|(at, byte)| {
        let mut candidate = corrupt;
        candidate[at] = byte;
        let header = intact_header(entry, &candidate).filter(|header| header.is_control())?;
        Some((header, candidate.to_vec()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_records::{control, stamp};
    use millrace_types::{LeaderEpoch, Producer, ProducerEpoch, TopicId};

    #[test]
    fn marker_with_one_corrupt_byte_is_restored() {
        let producer = Producer {
            id: 7,
            epoch: ProducerEpoch(1),
        };
        let mut marker = control::marker(producer, 2, false, 1_000);
        let entry = EntryHeader {
            kind: EntryKind::Append,
            partition: PartitionId::new(TopicId([3; 16]), 0),
            leader_epoch: LeaderEpoch(2),
            truncation_generation: 0,
            base_offset: Offset(40),
            skipped: 0,
            payload_bytes: marker.len() as u32,
        };
        stamp(&mut marker, entry.base_offset, entry.leader_epoch);
        for at in 0..marker.len() {
            let mut corrupt = marker.clone();
            corrupt[at] ^= 1;
            assert_eq!(
                corrected_marker(&entry, &corrupt).unwrap().1,
                marker,
                "byte {at}"
            );
        }
        marker[40..48].fill(9);
        assert!(corrected_marker(&entry, &marker).is_none());
    }
}

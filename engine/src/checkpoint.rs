//! The checkpoint file of a shard: the state from which recovery starts.
//!
//! A checkpoint belongs to one journal, and describes only what was durable when it was taken. Decoding rejects a partial or corrupt file.

use crate::journal::entry::JournalId;
use crate::log::state::{FORMAT, FORMAT_PACKED, FORMAT_PLAIN};
use crate::rt;
use crate::types::limits::PARTITIONS_MAX;
use crate::types::state_reader::StateReader;
use crate::types::JournalSequence;
use crate::unreadable::read_file;
use bytes::BufMut;
use std::io;
use std::path::{Path, PathBuf};

pub use crate::log::state::{PartitionState, SegmentState};

const MAGIC: u32 = 0x4b43_4c4d; // "MLCK"
pub(crate) const BYTES_MAX: u64 = 2 << 30;
const CORRUPT: &str = "checksum does not match: the file is corrupt";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub journal: JournalId,
    pub generation: u64,
    /// The first journal sequence that may hold journal-only bytes.
    pub replay_from: JournalSequence,
    pub partitions: Vec<PartitionState>,
}

impl Checkpoint {
    pub(crate) fn path(data_dir: &Path, generation: u64, shard: usize) -> PathBuf {
        data_dir
            .join("checkpoints")
            .join(format!("g{generation}-s{shard}"))
    }

    /// Writes the file and returns its size in bytes.
    pub async fn write(&self, data_dir: &Path, shard: usize) -> io::Result<u64> {
        let path = Checkpoint::path(data_dir, self.generation, shard);
        let bytes = self.encode();
        let len = bytes.len() as u64;
        rt::fs::write_atomic_owned(&path, bytes).await?;
        Ok(len)
    }

    pub async fn read(data_dir: &Path, generation: u64, shard: usize) -> io::Result<Checkpoint> {
        let path = Checkpoint::path(data_dir, generation, shard);
        let bytes = read_file(&path, BYTES_MAX)
            .await
            .map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", path.display())))?;
        Checkpoint::decode(&bytes).map_err(|why| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{}: {why}", path.display()),
            )
        })
    }

    /// Whether the file is missing or fails its checksum, as opposed to one of another release or journal.
    pub(crate) async fn is_lost(path: &Path) -> io::Result<bool> {
        match read_file(path, BYTES_MAX).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            bytes => Ok(Checkpoint::decode(&bytes?) == Err(CORRUPT)),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let bytes = |state: &PartitionState| 160 + state.packed_producers.bytes();
        let mut out = Vec::with_capacity(64 + self.partitions.iter().map(bytes).sum::<usize>());
        out.put_u32_le(MAGIC);
        let formats = self.partitions.iter().map(PartitionState::format);
        let format = formats.max().unwrap_or(FORMAT);
        out.put_u32_le(format);
        out.put_u128_le(self.journal.0);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.replay_from.0);
        out.put_u32_le(self.partitions.len() as u32);
        for partition in &self.partitions {
            partition.encode(format, &mut out);
        }
        let crc = crc32fast::hash(&out);
        out.put_u32_le(crc);
        out
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// Why the file is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Checkpoint, &'static str> {
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or(CORRUPT)?;
        if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return Err(CORRUPT);
        }
        let mut reader = StateReader(body);
        if reader.u32()? != MAGIC {
            return Err("not a checkpoint file");
        }
        let format = reader.u32()?;
        if !(FORMAT_PLAIN..=FORMAT_PACKED).contains(&format) {
            return Err("unsupported format version: use the newer millrace");
        }
        let journal = JournalId(reader.u128()?);
        let generation = reader.u64()?;
        let replay_from = JournalSequence(reader.u64()?);
        if replay_from == JournalSequence::NONE {
            return Err("the replay position is before the first commit");
        }
        let partitions = reader.list(PARTITIONS_MAX, |r| PartitionState::decode(r, format))?;
        if !reader.0.is_empty() {
            return Err("unexpected trailing bytes");
        }
        Ok(Checkpoint {
            journal,
            generation,
            replay_from,
            partitions,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::producers::StoredBatch;
    use crate::log::segment::UnsavedChecksums;
    use crate::log::state::CompactionProgress;
    use crate::log::transactions::TxnSpan;
    use crate::types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, TopicId};

    #[test]
    fn checkpoint_round_trips_and_corruption_is_detected() {
        let batch = StoredBatch {
            epoch: ProducerEpoch(1),
            first_sequence: 2,
            last_sequence: 3,
            base_offset: Offset(4),
            last_offset: Offset(5),
            timestamp_ms: 6,
        };
        let segment = SegmentState {
            base: Offset(10),
            bytes: 5000,
            next_offset: Offset(40),
            max_timestamp_ms: 77,
            max_timestamp_offset: Offset(12),
            closed: true,
            finished: false,
            sums: UnsavedChecksums {
                saved: 1,
                sums: vec![17],
            },
        };
        let partition = PartitionState {
            id: PartitionId::new(TopicId([3; 16]), 4),
            log_start: Offset(11),
            durable: Offset(44),
            truncation_generation: 2,
            offline_from: Some(Offset(43)),
            cleaned: CompactionProgress {
                below: Offset(12),
                gaps_below: Offset(13),
            },
            epochs: vec![(LeaderEpoch(1), Offset(10)), (LeaderEpoch(3), Offset(20))],
            producers: vec![(9, vec![batch, batch])],
            packed_producers: Default::default(),
            transactions: vec![TxnSpan {
                producer_id: 9,
                epoch: ProducerEpoch(1),
                first: Offset(41),
                last: Offset::NONE,
            }],
            segments: vec![segment],
            resume: Offset(40),
        };
        let checkpoint = Checkpoint {
            journal: JournalId(5),
            generation: 6,
            replay_from: JournalSequence(7),
            partitions: vec![partition],
        };
        let bytes = checkpoint.encode();
        assert_eq!(Checkpoint::decode(&bytes), Ok(checkpoint));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x40;
            assert!(Checkpoint::decode(&bad).is_err(), "byte {at}");
            assert!(
                Checkpoint::decode(&bytes[..at]).is_err(),
                "truncated at {at}"
            );
        }
    }
}

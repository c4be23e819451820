//! The checkpoint file of a shard: the state from which recovery starts.
//!
//! A checkpoint belongs to one journal, and describes only what was durable when it was taken. Decoding rejects a partial or corrupt file.

mod parts;
mod writer;

use crate::journal::entry::JournalId;
use crate::log::corruption::{invalid_data, is_corruption};
use crate::log::pieces::{Pieces, Section};
use crate::log::seal::{unseal, with_checksum};
use crate::log::state::{FORMAT, FORMAT_PLAIN, FORMAT_SPILLED};
use crate::manifest::Manifest;
use bytes::BufMut;
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::JournalSequence;
use millrace_types::limits::PARTITIONS_MAX;
use millrace_types::state_reader::StateReader;
use parts::PartList;
use std::io;
use std::path::{Path, PathBuf};

pub use crate::log::state::{PartitionState, SegmentState};
pub use parts::{PARTS_DIR, PartPaths};
pub use writer::CheckpointWriter;

const MAGIC: u32 = 0x4b43_4c4d; // "MLCK"
/// The format of a file that lists [parts], from feature level 6 on.
const FORMAT_PARTS: u32 = FORMAT_SPILLED + 1;
/// More than the memory of a shard, which has held the state of its checkpoint.
pub const BYTES_MAX: u64 = 1 << 40;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub journal: JournalId,
    pub generation: u64,
    /// The first journal sequence that may hold journal-only bytes.
    pub replay_from: JournalSequence,
    pub partitions: Vec<PartitionState>,
}

impl Checkpoint {
    pub fn path(data_dir: &Path, generation: u64, shard: usize) -> PathBuf {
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
        let home_dir = async || {
            let manifest = Manifest::read(data_dir).await?;
            let home = |m: Manifest| Some(m.data_dir_of(data_dir, m.journals.get(shard)?));
            Ok(manifest.and_then(home).unwrap_or_else(|| data_dir.into()))
        };
        Checkpoint::read_from(data_dir, generation, shard, home_dir).await
    }

    /// Like [`Checkpoint::read`], for the data directories at the paths that `manifest` has.
    pub async fn of(data_dir: &Path, manifest: &Manifest, shard: usize) -> io::Result<Checkpoint> {
        let home_dir = async || Ok(manifest.data_dir_of(data_dir, &manifest.journals[shard]));
        Checkpoint::read_from(data_dir, manifest.generation, shard, home_dir).await
    }

    async fn read_from(
        data_dir: &Path,
        generation: u64,
        shard: usize,
        home_dir: impl AsyncFnOnce() -> io::Result<PathBuf>,
    ) -> io::Result<Checkpoint> {
        let path = Checkpoint::path(data_dir, generation, shard);
        let read = async {
            let bytes = read_file(&path, BYTES_MAX).await?;
            let body = unseal(&bytes).map_err(invalid_data)?;
            let Some(list) = part_list(body).map_err(invalid_data)? else {
                return Checkpoint::decode_body(body).map_err(invalid_data);
            };
            let parts = PartPaths::new(&home_dir().await?, generation, shard);
            Checkpoint::decode_body(&list.assemble(&parts).await?).map_err(invalid_data)
        };
        let name = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
        read.await.map_err(name)
    }

    /// Whether the file or one of its parts is missing or fails its checksum, as opposed to a file of another release or journal.
    pub async fn is_lost(data_dir: &Path, manifest: &Manifest, shard: usize) -> io::Result<bool> {
        let path = Checkpoint::path(data_dir, manifest.generation, shard);
        let Some(bytes) = unless_missing(read_file(&path, BYTES_MAX).await)? else {
            return Ok(true);
        };
        let Ok(body) = unseal(&bytes) else {
            return Ok(true);
        };
        let Ok(Some(list)) = part_list(body) else {
            return Ok(false);
        };
        let home_dir = manifest.data_dir_of(data_dir, &manifest.journals[shard]);
        let parts = PartPaths::new(&home_dir, manifest.generation, shard);
        match list.assemble(&parts).await {
            Err(error) if is_corruption(&error) => Ok(true),
            assembled => assembled.map(|_| false),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        seal(&self.pieces())
    }

    fn pieces(&self) -> Pieces {
        let formats = self.partitions.iter().map(PartitionState::format);
        let (format, mut pieces) = (formats.max().unwrap_or(FORMAT), Pieces::default());
        let out = pieces.begin(Section::Header, 0);
        out.put_u32_le(MAGIC);
        out.put_u32_le(format);
        out.put_u128_le(self.journal.0);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.replay_from.0);
        out.put_u32_le(self.partitions.len() as u32);
        for partition in &self.partitions {
            partition.encode(format, &mut pieces);
        }
        pieces
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// Why the file is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Checkpoint, &'static str> {
        let body = unseal(bytes)?;
        match part_list(body)? {
            Some(_) => {
                Err("the checkpoint is stored in parts, which only its data directories have")
            }
            None => Checkpoint::decode_body(body),
        }
    }

    fn decode_body(body: &[u8]) -> Result<Checkpoint, &'static str> {
        let mut reader = StateReader(body);
        if reader.u32()? != MAGIC {
            return Err("not a checkpoint file");
        }
        let format = reader.u32()?;
        if !(FORMAT_PLAIN..=FORMAT_SPILLED).contains(&format) {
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

/// The file of an entire checkpoint.
fn seal(pieces: &Pieces) -> Vec<u8> {
    with_checksum(pieces.to_vec())
}

/// The file of a checkpoint in parts.
fn seal_list(list: &PartList) -> Vec<u8> {
    let mut body = Vec::new();
    body.put_u32_le(MAGIC);
    body.put_u32_le(FORMAT_PARTS);
    list.encode(&mut body);
    with_checksum(body)
}

/// `None` if the file has another format.
fn part_list(body: &[u8]) -> Result<Option<PartList>, &'static str> {
    let mut reader = StateReader(body);
    if (reader.u32()?, reader.u32()?) != (MAGIC, FORMAT_PARTS) {
        return Ok(None);
    }
    PartList::decode(reader.0)
        .map(Some)
        .ok_or("invalid list of parts")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::pieces::Piece;
    use crate::log::producers::StoredBatch;
    use crate::log::segment::UnsavedChecksums;
    use crate::log::state::CompactionProgress;
    use crate::log::transactions::TxnSpan;
    use millrace_types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, TopicId};

    fn sample() -> Checkpoint {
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
            aborted_files: Default::default(),
            transactions: vec![TxnSpan {
                producer_id: 9,
                epoch: ProducerEpoch(1),
                first: Offset(41),
                last: Offset::NONE,
            }],
            segments: vec![segment],
            resume: Offset(40),
        };
        Checkpoint {
            journal: JournalId(5),
            generation: 6,
            replay_from: JournalSequence(7),
            partitions: vec![partition],
        }
    }

    #[test]
    fn one_more_transaction_changes_few_pieces() {
        let mut checkpoint = sample();
        let state = &mut checkpoint.partitions[0];
        let (open, batches) = (state.transactions[0], state.producers[0].1.clone());
        let aborted = |n: i64| TxnSpan {
            first: Offset(n * 10),
            last: Offset(n * 10 + 9),
            ..open
        };
        state.transactions = (0..4_000).map(aborted).chain([open]).collect();
        state.producers = (0..2_000).map(|id| (id, batches.clone())).collect();
        let before = checkpoint.pieces();

        let state = &mut checkpoint.partitions[0];
        state.transactions.remove(0);
        state.transactions.insert(3_999, aborted(4_000));
        state.producers[1_000].1.pop();
        let after = checkpoint.pieces();
        let is_known = |piece: &Piece<'_>| {
            before
                .iter()
                .any(|old| old.key == piece.key && old.has_content_of(piece))
        };
        let changed: usize = after
            .iter()
            .filter(|p| !is_known(p))
            .map(|p| p.bytes())
            .sum();
        assert!(
            changed * 15 < after.bytes(),
            "{changed} of {}",
            after.bytes()
        );
        assert!(after.iter().map(|piece| piece.key).is_sorted());
    }

    #[test]
    fn checkpoint_round_trips_and_corruption_is_detected() {
        let checkpoint = sample();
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

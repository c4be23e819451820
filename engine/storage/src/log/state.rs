//! The checkpointed state of a log, and its encoding.
//!
//! Decoding checks every count against its limit and the remaining bytes before it allocates.

use super::aborted::AbortedFiles;
use super::max_timestamp::MaxTimestamp;
use super::pieces::{Pieces, Section};
use super::producers::{PackedProducers, StoredBatch};
use super::segment::UnsavedChecksums;
use super::transactions::TxnSpan;
use bytes::BufMut;
use millrace_types::limits::{
    BLOCK_BYTES, LEADER_EPOCHS_MAX, PRODUCER_BATCHES, PRODUCER_BATCHES_MAX,
    PRODUCERS_PER_PARTITION_MAX, TXN_ABORTED_PER_PARTITION_MAX,
};
use millrace_types::state_reader::StateReader;
use millrace_types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, TopicId};

/// The format of checkpoints with files of aborted transactions, or with any number of them, from feature level 6 on.
pub const FORMAT_SPILLED: u32 = 7;
/// The format of checkpoints with packed producers, from feature level 1 on.
pub const FORMAT_PACKED: u32 = 6;
/// The format of checkpoints with producers that have more than [`PRODUCER_BATCHES`] batches, which only replicated partitions have.
pub const FORMAT_REPLICATED: u32 = 5;
/// The format of all other checkpoints, which earlier releases can read too.
pub const FORMAT: u32 = 4;
/// An older format without compaction progress. Still readable: nothing had been compacted.
pub const FORMAT_UNCOMPACTED: u32 = 3;
/// An older format that also lacks transactions. Still readable: there were none.
pub const FORMAT_PLAIN: u32 = 2;
const SEGMENTS_MAX: usize = 1 << 24;
/// Aborted and open transactions. All open ones may still abort after the limit of aborted ones is reached.
const TRANSACTIONS_MAX: usize = TXN_ABORTED_PER_PARTITION_MAX + 2 * PRODUCERS_PER_PARTITION_MAX;
/// Positions in a segment have 31 bits.
const SEGMENT_BLOCKS_MAX: usize = (1 << 31) / BLOCK_BYTES;

/// The progress of compaction in a log.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct CompactionProgress {
    /// Below this offset no key has two records, except for records that were too young or did not fit in memory. If a
    /// checkpoint loses it, the log is compacted again.
    pub below: Offset,
    /// Below this offset records may be missing, so offsets may have gaps.
    pub gaps_below: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentState {
    pub base: Offset,
    pub bytes: u64,
    pub next_offset: Offset,
    pub max_timestamp_ms: i64,
    pub max_timestamp_offset: Offset,
    pub closed: bool,
    pub finished: bool,
    pub sums: UnsavedChecksums,
}

impl SegmentState {
    /// A closed segment whose files are complete.
    pub fn finalized(base: Offset, bytes: u64, next_offset: Offset, newest: MaxTimestamp) -> Self {
        SegmentState {
            base,
            bytes,
            next_offset,
            max_timestamp_ms: newest.timestamp_ms,
            max_timestamp_offset: newest.batch_offset,
            closed: true,
            finished: true,
            sums: UnsavedChecksums::none(bytes),
        }
    }

    fn blocks(&self) -> usize {
        self.bytes.div_ceil(BLOCK_BYTES as u64) as usize
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionState {
    pub id: PartitionId,
    pub log_start: Offset,
    /// `producers` and `epochs` describe the records below this offset.
    pub durable: Offset,
    /// See `LogState::truncation_generation`.
    pub truncation_generation: u32,
    pub offline_from: Option<Offset>,
    pub cleaned: CompactionProgress,
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    pub producers: Vec<(i64, Vec<StoredBatch>)>,
    /// The remaining producers; disjoint from `producers`.
    pub packed_producers: PackedProducers,
    /// Aborted transactions that are in no file, in the order of their markers, then open ones.
    pub transactions: Vec<TxnSpan>,
    pub aborted_files: AbortedFiles,
    /// The segments, as far as they are written back.
    pub segments: Vec<SegmentState>,
    /// The offset at which journal replay resumes: the base offset of the first journal-only batch, or else the log end offset.
    pub resume: Offset,
}

impl PartitionState {
    /// The oldest format that can hold this state.
    pub fn format(&self) -> u32 {
        let is_long = |(_, batches): &(i64, Vec<StoredBatch>)| batches.len() > PRODUCER_BATCHES;
        if self.aborted_files != AbortedFiles::default()
            || self.transactions.len() > TRANSACTIONS_MAX
        {
            FORMAT_SPILLED
        } else if !self.packed_producers.is_empty() {
            FORMAT_PACKED
        } else if self.producers.iter().any(is_long) {
            FORMAT_REPLICATED
        } else {
            FORMAT
        }
    }

    pub fn encode(&self, format: u32, pieces: &mut Pieces) {
        pieces.begin_partition(self.id);
        let out = pieces.begin(Section::Offsets, 0);
        out.put_slice(&self.id.topic.0);
        out.put_i32_le(self.id.index);
        out.put_i64_le(self.log_start.0);
        out.put_i64_le(self.durable.0);
        out.put_i64_le(self.resume.0);
        out.put_u32_le(self.truncation_generation);
        out.put_i64_le(self.offline_from.unwrap_or(Offset::NONE).0);
        out.put_i64_le(self.cleaned.below.0);
        out.put_i64_le(self.cleaned.gaps_below.0);
        let out = pieces.begin(Section::Epochs, 0);
        out.put_u32_le(self.epochs.len() as u32);
        for (epoch, start) in &self.epochs {
            out.put_i32_le(epoch.0);
            out.put_i64_le(start.0);
        }
        let out = pieces.begin(Section::ProducerCount, 0);
        out.put_u32_le(self.producers.len() as u32);
        for (id, batches) in &self.producers {
            let out = pieces.item(Section::Producers, *id);
            out.put_i64_le(*id);
            out.put_u32_le(batches.len() as u32);
            for b in batches {
                out.put_i16_le(b.epoch.0);
                out.put_i32_le(b.first_sequence);
                out.put_i32_le(b.last_sequence);
                out.put_i64_le(b.base_offset.0);
                out.put_i64_le(b.last_offset.0);
                out.put_i64_le(b.timestamp_ms);
            }
        }
        if format >= FORMAT_PACKED {
            self.packed_producers.encode(pieces);
        }
        let out = pieces.begin(Section::TransactionCount, 0);
        out.put_u32_le(self.transactions.len() as u32);
        for t in &self.transactions {
            let out = if t.is_open() {
                pieces.item(Section::OpenTransactions, t.producer_id)
            } else {
                pieces.item(Section::Transactions, t.last.0)
            };
            out.put_i64_le(t.producer_id);
            out.put_i16_le(t.epoch.0);
            out.put_i64_le(t.first.0);
            out.put_i64_le(t.last.0);
        }
        if format >= FORMAT_SPILLED {
            self.aborted_files.encode(pieces);
        }
        let out = pieces.begin(Section::SegmentCount, 0);
        out.put_u32_le(self.segments.len() as u32);
        for s in &self.segments {
            let out = pieces.begin(Section::Segment, s.base.0);
            out.put_i64_le(s.base.0);
            out.put_u64_le(s.bytes);
            out.put_i64_le(s.next_offset.0);
            out.put_i64_le(s.max_timestamp_ms);
            out.put_i64_le(s.max_timestamp_offset.0);
            out.put_u8(u8::from(s.closed) | u8::from(s.finished) << 1);
            out.put_u32_le(s.sums.saved as u32);
            out.put_u32_le(s.sums.sums.len() as u32);
            s.sums.sums.iter().for_each(|sum| out.put_u32_le(*sum));
        }
    }

    pub fn decode(
        reader: &mut StateReader<'_>,
        format: u32,
    ) -> Result<PartitionState, &'static str> {
        let id = PartitionId::new(TopicId(reader.bytes()?), reader.i32()?);
        let (log_start, durable, resume) = (reader.offset()?, reader.offset()?, reader.offset()?);
        let truncation_generation = reader.u32()?;
        let offline_from = Some(reader.offset()?).filter(|o| *o >= Offset::ZERO);
        let cleaned = match format {
            FORMAT_PLAIN | FORMAT_UNCOMPACTED => CompactionProgress::default(),
            _ => CompactionProgress {
                below: reader.offset()?,
                gaps_below: reader.offset()?,
            },
        };
        let epochs = reader.list(LEADER_EPOCHS_MAX, |r| {
            Ok((LeaderEpoch(r.i32()?), r.offset()?))
        })?;
        let batches_max = match format {
            FORMAT_REPLICATED.. => PRODUCER_BATCHES_MAX,
            _ => PRODUCER_BATCHES,
        };
        let producers = reader.list(super::producers::ENTRIES_MAX, |r| {
            let id = r.i64()?;
            Ok((id, r.list(batches_max, decode_batch)?))
        })?;
        let packed_producers = match format {
            FORMAT_PACKED.. => PackedProducers::decode(reader)?,
            _ => PackedProducers::default(),
        };
        let transactions = match format {
            FORMAT_PLAIN => Vec::new(),
            FORMAT_SPILLED.. => reader.list(usize::MAX, decode_span)?,
            _ => reader.list(TRANSACTIONS_MAX, decode_span)?,
        };
        let aborted_files = match format {
            FORMAT_SPILLED.. => AbortedFiles::decode(reader)?,
            _ => AbortedFiles::default(),
        };
        let segments = reader.list(SEGMENTS_MAX, |r| {
            let segment = SegmentState {
                base: r.offset()?,
                bytes: r.u64()?,
                next_offset: r.offset()?,
                max_timestamp_ms: r.i64()?,
                max_timestamp_offset: r.offset()?,
                closed: r.0.first().is_some_and(|f| f & 1 != 0),
                finished: r.bytes::<1>()?[0] & 2 != 0,
                sums: UnsavedChecksums {
                    saved: r.u32()? as usize,
                    sums: r.list(SEGMENT_BLOCKS_MAX, StateReader::u32)?,
                },
            };
            // Reading a segment allocates memory in proportion to these.
            if segment.blocks() > SEGMENT_BLOCKS_MAX || segment.sums.saved > SEGMENT_BLOCKS_MAX {
                return Err("a segment exceeds the maximum segment size");
            }
            Ok(segment)
        })?;
        Ok(PartitionState {
            id,
            log_start,
            durable,
            truncation_generation,
            offline_from,
            cleaned,
            epochs,
            producers,
            packed_producers,
            transactions,
            aborted_files,
            segments,
            resume,
        })
    }
}

fn decode_batch(r: &mut StateReader<'_>) -> Result<StoredBatch, &'static str> {
    Ok(StoredBatch {
        epoch: ProducerEpoch(i16::from_le_bytes(r.bytes()?)),
        first_sequence: r.i32()?,
        last_sequence: r.i32()?,
        base_offset: r.offset()?,
        last_offset: r.offset()?,
        timestamp_ms: r.i64()?,
    })
}

fn decode_span(r: &mut StateReader<'_>) -> Result<TxnSpan, &'static str> {
    Ok(TxnSpan {
        producer_id: r.i64()?,
        epoch: ProducerEpoch(i16::from_le_bytes(r.bytes()?)),
        first: r.offset()?,
        last: r.offset()?,
    })
}

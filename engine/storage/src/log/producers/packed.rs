//! A compact form of producer state, for producers that have not written lately. It is lossless, except for the times used for eviction.
//!
//! A producer with one batch takes about 8 bytes here, and over 300 in a hash map. Producers are sorted by ID and divided into immutable
//! chunks, so a lookup decodes one chunk, and a checkpoint shares the chunks instead of copying them.
//!
//! A chunk is a sequence of zigzag varints. IDs, times and offsets are deltas to the preceding ones in the chunk, and values in brackets
//! are present only if their flag is set:
//!
//! ```text
//! producer = id, (batches - 1) << 3 | flags, last seen in seconds, [coordinator epoch], [stored from], batch...
//! batch    = (last sequence - first sequence) << 3 | flags, [epoch], [first sequence], [last offset - base offset], base offset, timestamp
//! ```

use super::{
    ESTABLISHED_MS, EvictionCandidate, EvictionRank, NO_COORDINATOR, ProducerEntry, StoredBatch,
};
use crate::log::pieces::{Pieces, Section};
use bytes::BufMut;
use millrace_records::build::zigzag;
use millrace_records::framing;
use millrace_types::limits::PRODUCER_BATCHES_MAX;
use millrace_types::state_reader::StateReader;
use millrace_types::{Offset, ProducerEpoch};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const CHUNK_PRODUCERS_MAX: usize = 64;
/// The memory of a chunk besides its bytes, including the header of the allocation.
const CHUNK_BYTES: usize = size_of::<Chunk>() + 24;

const FLAG_BITS: u32 = 3;
const IS_ESTABLISHED: i64 = 1;
const HAS_COORDINATOR: i64 = 2;
const HAS_STORED_FROM: i64 = 4;
const HAS_EPOCH: i64 = 1;
const HAS_FIRST_SEQUENCE: i64 = 2;
const HAS_OFFSET_SPAN: i64 = 4;

/// Producers that are sorted by ID.
type Entries = Vec<(i64, ProducerEntry)>;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct PackedProducers {
    chunks: Vec<Chunk>,
    len: usize,
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Chunk {
    first_id: i64,
    last_id: i64,
    len: usize,
    /// The last append of the producer that has been idle longest.
    pub seen_ms: i64,
    bytes: Arc<[u8]>,
}

/// The values that the next deltas refer to.
#[derive(Default)]
struct Cursor {
    id: i64,
    seen_seconds: i64,
    offset: i64,
    timestamp_ms: i64,
}

fn put_delta(value: i64, previous: &mut i64, out: &mut Vec<u8>) {
    zigzag(value.wrapping_sub(std::mem::replace(previous, value)), out);
}

fn take_delta(previous: &mut i64, bytes: &mut &[u8]) -> Option<i64> {
    *previous = previous.wrapping_add(framing::long(bytes)?);
    Some(*previous)
}

/// Writes `head` with a flag for each value that differs from its default. Returns those values.
fn put_head<const N: usize>(
    head: i64,
    optional: [(i64, i64, i64); N],
    out: &mut Vec<u8>,
) -> impl Iterator<Item = i64> + use<N> {
    let present = optional
        .into_iter()
        .filter(|(_, value, default)| value != default);
    let flags: i64 = present.clone().map(|(flag, ..)| flag).sum();
    zigzag(head | flags, out);
    present.map(|(_, value, _)| value)
}

/// Reads a value if `head` has its flag.
fn take_optional<T: TryFrom<i64>>(head: i64, flag: i64, bytes: &mut &[u8]) -> Option<Option<T>> {
    match head & flag {
        0 => Some(None),
        _ => T::try_from(framing::long(bytes)?).ok().map(Some),
    }
}

/// The default epoch and first sequence of the batch after `previous`.
fn successor(previous: Option<&StoredBatch>) -> (i16, i32) {
    previous.map_or((0, 0), |b| (b.epoch.0, b.last_sequence.wrapping_add(1)))
}

impl Cursor {
    fn encode(&mut self, id: i64, producer: &ProducerEntry, out: &mut Vec<u8>) {
        put_delta(id, &mut self.id, out);
        let count = producer.batches.len() as i64;
        let established = i64::from(producer.is_established()) * IS_ESTABLISHED;
        let head = ((count - 1) << FLAG_BITS) | established;
        let coordinator = producer.coordinator_epoch.into();
        let first_sequence = producer.batches[0].first_sequence.into();
        let optional = [
            (HAS_COORDINATOR, coordinator, NO_COORDINATOR.into()),
            (HAS_STORED_FROM, producer.stored_from.into(), first_sequence),
        ];
        let present = put_head(head, optional, out);
        // Rounded up, so that no producer is evicted early.
        let seen_seconds = producer.seen_ms.saturating_add(999).div_euclid(1_000);
        put_delta(seen_seconds, &mut self.seen_seconds, out);
        present.for_each(|value| zigzag(value, out));
        let mut previous = None;
        for batch in &producer.batches {
            let (epoch, sequence) = successor(previous.replace(batch));
            let span = i64::from(batch.last_sequence) - i64::from(batch.first_sequence);
            let offset_span = batch.last_offset.0.wrapping_sub(batch.base_offset.0);
            let first_sequence = batch.first_sequence.into();
            let optional = [
                (HAS_EPOCH, batch.epoch.0.into(), epoch.into()),
                (HAS_FIRST_SEQUENCE, first_sequence, sequence.into()),
                (HAS_OFFSET_SPAN, offset_span, span),
            ];
            put_head(span << FLAG_BITS, optional, out).for_each(|value| zigzag(value, out));
            put_delta(batch.base_offset.0, &mut self.offset, out);
            put_delta(batch.timestamp_ms, &mut self.timestamp_ms, out);
        }
    }

    /// Decodes the next producer into `producer`, and returns its ID. `None` at the end, or if the bytes are corrupt.
    fn decode(&mut self, bytes: &mut &[u8], producer: &mut ProducerEntry) -> Option<i64> {
        let id = take_delta(&mut self.id, bytes)?;
        let head = framing::long(bytes)?;
        let seen_ms = take_delta(&mut self.seen_seconds, bytes)?.checked_mul(1_000)?;
        producer.seen_ms = seen_ms;
        producer.first_seen_ms = seen_ms.checked_sub((head & IS_ESTABLISHED) * ESTABLISHED_MS)?;
        producer.coordinator_epoch =
            take_optional(head, HAS_COORDINATOR, bytes)?.unwrap_or(NO_COORDINATOR);
        let stored_from = take_optional(head, HAS_STORED_FROM, bytes)?;
        let more = usize::try_from(head >> FLAG_BITS).ok();
        producer.batches.clear();
        for _ in 0..=more.filter(|more| *more < PRODUCER_BATCHES_MAX)? {
            let batch = self.decode_batch(bytes, producer.batches.back())?;
            producer.batches.push_back(batch);
        }
        producer.stored_from = stored_from.unwrap_or(producer.batches[0].first_sequence);
        Some(id)
    }

    fn decode_batch(
        &mut self,
        bytes: &mut &[u8],
        previous: Option<&StoredBatch>,
    ) -> Option<StoredBatch> {
        let (epoch, sequence) = successor(previous);
        let head = framing::long(bytes)?;
        let span = head >> FLAG_BITS;
        let epoch = take_optional(head, HAS_EPOCH, bytes)?.unwrap_or(epoch);
        let first_sequence = take_optional(head, HAS_FIRST_SEQUENCE, bytes)?.unwrap_or(sequence);
        let offset_span = take_optional(head, HAS_OFFSET_SPAN, bytes)?.unwrap_or(span);
        let base_offset = take_delta(&mut self.offset, bytes)?;
        Some(StoredBatch {
            epoch: ProducerEpoch(epoch),
            first_sequence,
            last_sequence: i32::try_from(i64::from(first_sequence) + span).ok()?,
            base_offset: Offset(base_offset),
            last_offset: Offset(base_offset.wrapping_add(offset_span)),
            timestamp_ms: take_delta(&mut self.timestamp_ms, bytes)?,
        })
    }
}

/// A producer for [`Cursor::decode`] to fill.
fn blank() -> ProducerEntry {
    ProducerEntry {
        seen_ms: 0,
        first_seen_ms: 0,
        batches: VecDeque::with_capacity(1),
        stored_from: -1,
        coordinator_epoch: NO_COORDINATOR,
    }
}

/// `None` if the bytes are corrupt.
fn decode(mut bytes: &[u8]) -> Option<Entries> {
    let (mut cursor, mut entries) = (Cursor::default(), Vec::new());
    while !bytes.is_empty() && entries.len() < CHUNK_PRODUCERS_MAX {
        let mut producer = blank();
        entries.push((cursor.decode(&mut bytes, &mut producer)?, producer));
    }
    bytes.is_empty().then_some(entries)
}

impl Chunk {
    fn new(entries: &[(i64, ProducerEntry)]) -> Chunk {
        let (mut cursor, mut bytes) = (Cursor::default(), Vec::new());
        let mut seen_seconds = i64::MAX;
        for (id, producer) in entries {
            cursor.encode(*id, producer, &mut bytes);
            seen_seconds = seen_seconds.min(cursor.seen_seconds);
        }
        Chunk {
            first_id: entries[0].0,
            last_id: cursor.id,
            len: entries.len(),
            seen_ms: seen_seconds.saturating_mul(1_000),
            bytes: bytes.into(),
        }
    }

    /// Divides `entries` evenly among as few chunks as possible.
    fn split_evenly(entries: &[(i64, ProducerEntry)]) -> impl Iterator<Item = Chunk> + '_ {
        let count = entries.len().div_ceil(CHUNK_PRODUCERS_MAX).max(1);
        let len = entries.len().div_ceil(count).max(1);
        entries.chunks(len).map(Chunk::new)
    }

    fn entries(&self) -> Entries {
        decode(&self.bytes).expect("a chunk is validated when it is read")
    }

    fn memory_bytes(&self) -> usize {
        CHUNK_BYTES + self.bytes.len()
    }

    pub fn rank(&self) -> EvictionRank {
        (self.seen_ms, self.first_id)
    }
}

impl PackedProducers {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Approximate memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of producers from `id` on.
    pub(super) fn count_from(&self, id: i64) -> usize {
        let at = self.chunks.partition_point(|chunk| chunk.last_id < id);
        self.chunks[at..].split_first().map_or(0, |(first, rest)| {
            first.entries().iter().filter(|entry| entry.0 >= id).count()
                + rest.iter().map(|chunk| chunk.len).sum::<usize>()
        })
    }

    /// The index of the chunk whose range of IDs includes `id`.
    fn chunk_of(&self, id: i64) -> Option<usize> {
        let at = self.chunks.partition_point(|chunk| chunk.last_id < id);
        (self.chunks.get(at)?.first_id <= id).then_some(at)
    }

    pub(super) fn get(&self, id: i64) -> Option<ProducerEntry> {
        let mut bytes = &*self.chunks[self.chunk_of(id)?].bytes;
        let (mut cursor, mut producer) = (Cursor::default(), blank());
        loop {
            let found = cursor.decode(&mut bytes, &mut producer)?;
            if found >= id {
                return (found == id).then_some(producer);
            }
        }
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<ProducerEntry> {
        let producer = self.get(id)?;
        let at = self.chunk_of(id)?;
        let mut entries = self.chunks[at].entries();
        entries.retain(|(other, _)| *other != id);
        self.len -= 1;
        self.bytes -= self.chunks[at].memory_bytes();
        if entries.is_empty() {
            drop(self.chunks.remove(at))
        } else {
            self.chunks[at] = Chunk::new(&entries);
            self.bytes += self.chunks[at].memory_bytes();
        }
        Some(producer)
    }

    /// Adds producers. Only the chunks that they belong in are decoded.
    pub(super) fn extend(&mut self, mut producers: Entries) {
        if producers.is_empty() {
            return;
        }
        producers.sort_unstable_by_key(|(id, _)| *id);
        let mut producers = producers.into_iter().peekable();
        let mut old = std::mem::take(&mut self.chunks).into_iter().peekable();
        let mut chunks = Vec::new();
        while let Some(chunk) = old.next() {
            let next_id = old.peek().map(|next| next.first_id);
            let belongs = |(id, _): &(i64, ProducerEntry)| next_id.is_none_or(|next| *id < next);
            if !producers.peek().is_some_and(belongs) {
                chunks.push(chunk);
                continue;
            }
            let mut merged: BTreeMap<i64, ProducerEntry> = chunk.entries().into_iter().collect();
            merged.extend(std::iter::from_fn(|| producers.next_if(belongs)));
            chunks.extend(Chunk::split_evenly(&Vec::from_iter(merged)));
        }
        chunks.extend(Chunk::split_evenly(&Vec::from_iter(producers)));
        *self = PackedProducers::from_chunks(chunks);
    }

    /// Lets `keep` change or remove the producers in the chunks that `select` accepts.
    pub(super) fn retain(
        &mut self,
        select: impl Fn(&Chunk) -> bool,
        mut keep: impl FnMut(i64, &mut ProducerEntry) -> bool,
    ) {
        if !self.chunks.iter().any(&select) {
            return;
        }
        // The remaining producers of adjacent selected chunks are merged.
        let (mut chunks, mut left) = (Vec::new(), Vec::new());
        for chunk in std::mem::take(&mut self.chunks) {
            let is_selected = select(&chunk);
            if is_selected {
                let mut entries = chunk.entries();
                entries.retain_mut(|(id, producer)| keep(*id, producer));
                left.append(&mut entries);
            }
            if !is_selected || left.len() >= 4 * CHUNK_PRODUCERS_MAX {
                chunks.extend(Chunk::split_evenly(&std::mem::take(&mut left)));
            }
            chunks.extend((!is_selected).then_some(chunk));
        }
        chunks.extend(Chunk::split_evenly(&left));
        *self = PackedProducers::from_chunks(chunks);
    }

    fn from_chunks(mut chunks: Vec<Chunk>) -> PackedProducers {
        chunks.shrink_to_fit();
        PackedProducers {
            len: chunks.iter().map(|chunk| chunk.len).sum(),
            bytes: chunks.iter().map(Chunk::memory_bytes).sum(),
            chunks,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, ProducerEntry)> + '_ {
        self.chunks.iter().flat_map(Chunk::entries)
    }

    /// The chunks with a producer that has been idle since before `before_ms`.
    pub(super) fn idle_chunks(
        &self,
        before_ms: i64,
    ) -> impl Iterator<Item = EvictionCandidate> + '_ {
        let idle = self.chunks.iter().filter(move |c| c.seen_ms < before_ms);
        idle.map(|chunk| (chunk.rank(), chunk.memory_bytes()))
    }

    /// The first ID, the number of producers and the memory of each chunk whose producers have all been seen since `since_ms`.
    pub(super) fn active_chunks(
        &self,
        since_ms: i64,
    ) -> impl Iterator<Item = (i64, usize, usize)> + '_ {
        let active = self.chunks.iter().filter(move |c| c.seen_ms >= since_ms);
        active.map(|chunk| (chunk.first_id, chunk.len, chunk.memory_bytes()))
    }

    /// The retained batches of each producer.
    pub fn batches(&self) -> impl Iterator<Item = (i64, Vec<StoredBatch>)> + '_ {
        self.iter().map(|(id, p)| (id, p.batches.into()))
    }

    /// Drops the state of the batches from `end` on.
    pub fn truncate(&mut self, end: Offset) {
        self.retain(|_| true, |_, producer| producer.truncate(end));
    }

    pub(crate) fn encode(&self, pieces: &mut Pieces) {
        let out = pieces.begin(Section::PackedCount, 0);
        out.put_u32_le(self.chunks.len() as u32);
        for chunk in &self.chunks {
            let out = pieces.begin(Section::PackedChunk, chunk.first_id);
            out.put_u32_le(chunk.bytes.len() as u32);
            pieces.end_with(&chunk.bytes);
        }
    }

    pub(crate) fn decode(reader: &mut StateReader<'_>) -> Result<PackedProducers, &'static str> {
        const CORRUPT: &str = "corrupt producer state";
        let mut last_id = None;
        let chunks = reader.list(super::ENTRIES_MAX, |reader| {
            let len = reader.u32()? as usize;
            let bytes;
            (bytes, reader.0) = reader.0.split_at_checked(len).ok_or(CORRUPT)?;
            let entries = decode(bytes).ok_or(CORRUPT)?;
            let ascends = |(id, _): &(i64, ProducerEntry)| last_id.replace(*id) < Some(*id);
            if !entries.is_empty() && entries.iter().all(ascends) {
                Ok(Chunk::new(&entries))
            } else {
                Err(CORRUPT)
            }
        })?;
        Ok(PackedProducers::from_chunks(chunks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Random(u64);

    impl Random {
        fn below(&mut self, bound: u64) -> u64 {
            self.0 = self
                .0
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (self.0 >> 33) % bound
        }

        fn pick<T: Copy>(&mut self, values: &[T]) -> T {
            values[self.below(values.len() as u64) as usize]
        }

        fn producer(&mut self) -> ProducerEntry {
            let (sequences, longs) = ([-1, 0, 1, 9, i32::MAX], [-1, 0, 9, i64::MIN, i64::MAX]);
            let batches = (0..=self.below(9)).map(|_| StoredBatch {
                epoch: ProducerEpoch(self.pick(&[-1, 0, i16::MAX])),
                first_sequence: self.pick(&sequences),
                last_sequence: self.pick(&sequences),
                base_offset: Offset(self.pick(&longs)),
                last_offset: Offset(self.pick(&longs)),
                timestamp_ms: self.pick(&longs),
            });
            let (batches, seen_ms) = (batches.collect(), 1_000 * self.below(900) as i64);
            ProducerEntry {
                seen_ms,
                first_seen_ms: seen_ms - self.pick(&[0, ESTABLISHED_MS]),
                batches,
                stored_from: self.pick(&sequences),
                coordinator_epoch: self.pick(&sequences),
            }
        }
    }

    fn encoded(packed: &PackedProducers) -> Vec<u8> {
        let mut pieces = Pieces::default();
        packed.encode(&mut pieces);
        pieces.to_vec()
    }

    #[test]
    fn behaves_like_a_map() {
        let (mut random, mut model) = (Random(1), BTreeMap::new());
        let mut packed = PackedProducers::default();
        for _ in 0..60 {
            let count = random.below(200);
            let added = (0..count).map(|_| (random.below(900) as i64, random.producer()));
            let added: BTreeMap<i64, ProducerEntry> = added.collect();
            packed.extend(added.clone().into_iter().rev().collect());
            model.extend(added);
            for _ in 0..20 {
                let id = random.below(900) as i64;
                assert_eq!(packed.remove(id), model.remove(&id));
            }
            let before_ms = 1_000 * random.below(200) as i64;
            packed.retain(|c| c.seen_ms < before_ms, |_, p| p.seen_ms >= before_ms);
            model.retain(|_, p| p.seen_ms >= before_ms);
            assert!(packed.iter().eq(model.clone()));
            assert_eq!(packed.len(), model.len());
            let decoded = PackedProducers::decode(&mut StateReader(&encoded(&packed)));
            assert_eq!(decoded.as_ref(), Ok(&packed));
        }
    }

    #[test]
    fn corrupt_bytes_are_rejected_or_decode_consistently() {
        let (mut random, mut packed) = (Random(2), PackedProducers::default());
        packed.extend((0..70).map(|id| (id, random.producer())).collect());
        let bytes = encoded(&packed);
        for _ in 0..300 {
            let at = random.below(bytes.len() as u64) as usize;
            assert!(PackedProducers::decode(&mut StateReader(&bytes[..at])).is_err());
            let mut corrupt = bytes.clone();
            corrupt[at] = random.below(256) as u8;
            if let Ok(decoded) = PackedProducers::decode(&mut StateReader(&corrupt)) {
                assert!(decoded.iter().all(|(id, p)| decoded.get(id) == Some(p)));
            }
        }
    }
}

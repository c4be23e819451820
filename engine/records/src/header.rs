//! Parses, validates and rewrites the 61-byte header of a record batch (format 2). Safe on arbitrary input.

use super::framing::{self, Summary};
use super::schema_tags::TagCollector;
use crc_fast::CrcAlgorithm;
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};

/// Positions of the fields in the header; all are big-endian.
pub mod at {
    pub const BASE_OFFSET: usize = 0;
    pub const LENGTH: usize = 8;
    pub const LEADER_EPOCH: usize = 12;
    pub const MAGIC: usize = 16;
    pub const CRC: usize = 17;
    pub const ATTRIBUTES: usize = 21;
    pub const LAST_OFFSET_DELTA: usize = 23;
    pub const BASE_TIMESTAMP: usize = 27;
    pub const MAX_TIMESTAMP: usize = 35;
    pub const PRODUCER_ID: usize = 43;
    pub const PRODUCER_EPOCH: usize = 51;
    pub const BASE_SEQUENCE: usize = 53;
    pub const RECORD_COUNT: usize = 57;
}

/// Bytes that the length field does not count: the base offset and the length itself.
pub const LOG_OVERHEAD: usize = 12;

/// Attribute: the base timestamp is the delete horizon, from which on tombstones may be removed.
pub const DELETE_HORIZON: i16 = 1 << 6;

/// Attributes that a producer sets: the codec, and whether the batch is part of a transaction.
const PRODUCER_ATTRIBUTES: i16 = 0b0001_0111;
const CODEC: i16 = 0b111;
/// Attribute: the largest timestamp is the broker's time of the append, and applies to all records.
pub const APPEND_TIME: i16 = 1 << 3;
/// Attribute: the batch is part of a transaction.
pub const TRANSACTIONAL: i16 = 1 << 4;
/// Attribute: the batch holds a control record, such as a transaction marker.
pub const CONTROL: i16 = 1 << 5;

/// Start of the bytes that the batch CRC covers. Earlier fields can be rewritten without a new CRC.
pub const CRC_START: usize = at::ATTRIBUTES;

/// Compression of the records of a batch (attribute bits 0 to 2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Compression {
    #[default]
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Compression {
    /// In the order of their codes.
    pub const ALL: [Compression; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// From the attributes of a batch. The error is the unknown code.
    pub fn from_attributes(attributes: i16) -> Result<Self, u8> {
        let code = (attributes & CODEC) as u8;
        Self::ALL.get(usize::from(code)).copied().ok_or(code)
    }

    /// As named in configurations.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|compression| compression.name() == name)
    }
}

/// Why a batch is rejected. Each maps to one Kafka error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BatchError {
    #[error("batch is truncated: {have} of {want} bytes")]
    Short { have: usize, want: usize },
    #[error("invalid batch length {0}")]
    Length(i32),
    #[error("record format (magic) {0} is not supported; only 2 is")]
    Magic(i8),
    #[error("CRC-32C of the batch does not match its contents")]
    Crc,
    #[error("unknown compression codec {0}")]
    Codec(u8),
    #[error("record count {count} does not match last offset delta {last_delta}")]
    Count { count: i32, last_delta: i32 },
    #[error("clients may not write control batches")]
    Control,
    #[error("the base offset of a produced batch must be 0, not {0}")]
    BaseOffset(Offset),
    #[error("producer ID {0} without a sequence number")]
    Producer(i64),
    #[error("malformed records: {0}")]
    Records(&'static str),
}

/// The attributes of a batch that nobody has checked; 0 if it ends before them.
fn claimed_attributes(batch: &[u8]) -> i16 {
    if batch.len() > at::ATTRIBUTES + 1 {
        i16_at(batch, at::ATTRIBUTES)
    } else {
        0
    }
}

/// The number of the codec that an unchecked batch claims to be compressed with.
pub fn claimed_codec(batch: &[u8]) -> u8 {
    (claimed_attributes(batch) & CODEC) as u8
}

/// Whether an unchecked batch claims to be part of a transaction.
pub fn claims_transaction(batch: &[u8]) -> bool {
    claimed_attributes(batch) & TRANSACTIONAL != 0
}

/// A record batch's header, read from the first 61 bytes of the batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHeader {
    pub base_offset: Offset,
    /// Size of the whole batch, including the header.
    pub size: usize,
    pub leader_epoch: LeaderEpoch,
    pub crc: u32,
    pub attributes: i16,
    pub last_offset_delta: i32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: ProducerEpoch,
    pub base_sequence: i32,
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`. Checks only length and magic; the rest of the batch may be missing.
    pub fn parse(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        if bytes.len() < BATCH_HEADER_BYTES {
            return Err(BatchError::Short {
                have: bytes.len(),
                want: BATCH_HEADER_BYTES,
            });
        }
        let length = i32_at(bytes, at::LENGTH);
        if length < (BATCH_HEADER_BYTES - LOG_OVERHEAD) as i32 {
            return Err(BatchError::Length(length));
        }
        let magic = bytes[at::MAGIC] as i8;
        if magic != 2 {
            return Err(BatchError::Magic(magic));
        }
        Ok(BatchHeader {
            base_offset: Offset(i64_at(bytes, at::BASE_OFFSET)),
            size: length as usize + LOG_OVERHEAD,
            leader_epoch: LeaderEpoch(i32_at(bytes, at::LEADER_EPOCH)),
            crc: i32_at(bytes, at::CRC) as u32,
            attributes: i16_at(bytes, at::ATTRIBUTES),
            last_offset_delta: i32_at(bytes, at::LAST_OFFSET_DELTA),
            base_timestamp: i64_at(bytes, at::BASE_TIMESTAMP),
            max_timestamp: i64_at(bytes, at::MAX_TIMESTAMP),
            producer_id: i64_at(bytes, at::PRODUCER_ID),
            producer_epoch: ProducerEpoch(i16_at(bytes, at::PRODUCER_EPOCH)),
            base_sequence: i32_at(bytes, at::BASE_SEQUENCE),
            record_count: i32_at(bytes, at::RECORD_COUNT),
        })
    }

    /// Whether the CRC-32C matches. `bytes` is the whole batch.
    pub fn crc_matches(&self, bytes: &[u8]) -> bool {
        bytes.len() >= self.size && crc32c(&bytes[CRC_START..self.size]) == self.crc
    }

    pub fn last_offset(&self) -> Offset {
        // Unchecked bytes may claim any offset.
        self.base_offset
            .saturating_add(i64::from(self.last_offset_delta))
    }

    pub fn next_offset(&self) -> Offset {
        self.last_offset().saturating_add(1)
    }

    pub fn codec(&self) -> Result<Compression, BatchError> {
        Compression::from_attributes(self.attributes).map_err(BatchError::Codec)
    }

    pub fn is_log_append_time(&self) -> bool {
        self.attributes & APPEND_TIME != 0
    }

    /// Sets the codec in the attributes.
    pub fn set_codec(&mut self, codec: Compression) {
        self.attributes = self.attributes & !CODEC | codec as i16;
    }

    /// Clears the attributes that only the broker sets.
    pub fn drop_broker_attributes(&mut self) {
        self.attributes &= PRODUCER_ATTRIBUTES;
    }

    /// Replaces the timestamps of the records with the broker's time (LogAppendTime).
    pub fn set_append_time(&mut self, now_ms: i64) {
        self.attributes |= APPEND_TIME;
        self.max_timestamp = now_ms;
    }

    /// Timestamp of the record with this timestamp delta.
    pub fn timestamp(&self, delta: i64) -> i64 {
        self.base_timestamp.saturating_add(delta)
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    pub fn has_producer(&self) -> bool {
        self.producer_id >= 0
    }

    /// Wall-clock milliseconds from which on compaction may remove the batch's tombstones, or the batch itself if it is
    /// a marker. Stored in place of the base timestamp, so record timestamps are relative to it.
    pub fn delete_horizon(&self) -> Option<i64> {
        (self.attributes & DELETE_HORIZON != 0).then_some(self.base_timestamp)
    }

    /// Sequence of the last record; wraps from `i32::MAX` to 0 as clients do.
    pub fn last_sequence(&self) -> i32 {
        sequence_add(self.base_sequence, self.last_offset_delta)
    }
}

/// A batch that passed the checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checked {
    pub header: BatchHeader,
    /// None if the records are compressed: they are checked when they are inflated.
    pub records: Option<Summary>,
}

impl Checked {
    /// Checks that `bytes` is exactly one intact batch that a client may write.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn from_client(bytes: &[u8]) -> Result<Checked, BatchError> {
        Checked::from_client_with(bytes, None)
    }

    /// Also collects the schema IDs of uncompressed records, in the same pass.
    #[inline]
    pub fn from_client_with(
        bytes: &[u8],
        tags: Option<&mut TagCollector>,
    ) -> Result<Checked, BatchError> {
        let checked = Checked::new(bytes, tags)?;
        let header = &checked.header;
        if header.has_producer() && header.base_sequence < 0 {
            return Err(BatchError::Producer(header.producer_id));
        }
        match header.base_offset {
            Offset::ZERO => Ok(checked),
            other => Err(BatchError::BaseOffset(other)),
        }
    }

    /// Checks a batch of the broker itself, which may be transactional without a sequence.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn from_coordinator(bytes: &[u8]) -> Result<Checked, BatchError> {
        Checked::new(bytes, None)
    }

    fn new(bytes: &[u8], tags: Option<&mut TagCollector>) -> Result<Checked, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        if header.size != bytes.len() {
            return Err(BatchError::Short {
                have: bytes.len(),
                want: header.size,
            });
        }
        if !header.crc_matches(bytes) {
            return Err(BatchError::Crc);
        }
        let codec = header.codec()?;
        if header.is_control() {
            return Err(BatchError::Control);
        }
        if header.record_count <= 0 || header.last_offset_delta != header.record_count - 1 {
            return Err(BatchError::Count {
                count: header.record_count,
                last_delta: header.last_offset_delta,
            });
        }
        let records = match codec {
            Compression::None => {
                let records = &bytes[BATCH_HEADER_BYTES..];
                let summary = match tags {
                    Some(tags) => tags.check_and_push(records, header.record_count),
                    None => framing::check(records, header.record_count),
                };
                Some(summary.map_err(BatchError::Records)?)
            }
            Compression::Gzip | Compression::Snappy | Compression::Lz4 | Compression::Zstd => None,
        };
        Ok(Checked { header, records })
    }
}

/// Adds to a producer sequence, which wraps from `i32::MAX` to 0 as in Kafka.
pub fn sequence_add(sequence: i32, delta: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(delta);
    if sum > i64::from(i32::MAX) {
        (sum - i64::from(i32::MAX) - 1) as i32
    } else {
        sum as i32
    }
}

/// CRC-32C (Castagnoli), the checksum of record batches.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Writes base offset and leader epoch, which the batch CRC does not cover.
pub fn stamp(batch: &mut [u8], base_offset: Offset, leader_epoch: LeaderEpoch) {
    put(batch, at::BASE_OFFSET, base_offset.0.to_be_bytes());
    put(batch, at::LEADER_EPOCH, leader_epoch.0.to_be_bytes());
}

/// Writes the attributes and the largest timestamp of `header` to a whole batch, with a new CRC if either changed.
pub fn restamp(batch: &mut [u8], header: &BatchHeader) {
    let same = i16_at(batch, at::ATTRIBUTES) == header.attributes
        && i64_at(batch, at::MAX_TIMESTAMP) == header.max_timestamp;
    if same {
        return;
    }
    put(batch, at::ATTRIBUTES, header.attributes.to_be_bytes());
    put(batch, at::MAX_TIMESTAMP, header.max_timestamp.to_be_bytes());
    let crc = crc32c(&batch[CRC_START..]);
    put(batch, at::CRC, crc.to_be_bytes());
}

pub(super) fn put<const N: usize>(bytes: &mut [u8], at: usize, value: [u8; N]) {
    bytes[at..at + N].copy_from_slice(&value);
}

pub(super) fn i16_at(bytes: &[u8], at: usize) -> i16 {
    i16::from_be_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

fn i32_at(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn i64_at(bytes: &[u8], at: usize) -> i64 {
    i64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build;

    #[test]
    fn a_good_batch_passes_and_every_flipped_bit_behind_the_crc_is_seen() {
        let good = build::batch(3, &build::records(3, 5), 1_000, None);
        let header = Checked::from_client(&good).unwrap().header;
        assert_eq!(
            (header.record_count, header.last_offset(), header.size),
            (3, Offset(2), good.len())
        );
        for bit in CRC_START * 8..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                Checked::from_client(&bad),
                Err(BatchError::Crc),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn stamping_offset_and_epoch_keeps_the_crc() {
        let mut b = build::batch(1, b"x", 5, Some((9, 0, 0)));
        stamp(&mut b, Offset(77), LeaderEpoch(3));
        let header = BatchHeader::parse(&b).unwrap();
        assert!(header.crc_matches(&b));
        assert_eq!(
            (header.base_offset, header.leader_epoch),
            (Offset(77), LeaderEpoch(3))
        );
    }

    #[test]
    fn restamping_renews_the_crc() {
        let mut b = build::batch(1, b"x", 5, None);
        let mut header = BatchHeader::parse(&b).unwrap();
        let before = b.clone();
        restamp(&mut b, &header);
        assert_eq!(b, before);
        header.set_append_time(1_234);
        restamp(&mut b, &header);
        let stamped = BatchHeader::parse(&b).unwrap();
        assert!(stamped.crc_matches(&b) && stamped.is_log_append_time());
        assert_eq!(stamped.max_timestamp, 1_234);
        header.drop_broker_attributes();
        assert!(!header.is_log_append_time());
    }

    #[test]
    fn malformed_records_are_rejected_unless_compressed() {
        let check = |body: &[u8], codec: u8| {
            let mut bytes = build::batch(2, body, 1_000, None);
            bytes[at::ATTRIBUTES + 1] = codec;
            let crc = crc32c(&bytes[CRC_START..]);
            put(&mut bytes, at::CRC, crc.to_be_bytes());
            Checked::from_client(&bytes).map(|checked| checked.records.is_some())
        };
        assert_eq!(check(&build::records(2, 9), 0), Ok(true));
        let rejected = |body: &[u8]| matches!(check(body, 0), Err(BatchError::Records(_)));
        assert!(rejected(b"garbage"));
        assert!(rejected(&build::records(1, 9)));
        assert!(rejected(&build::records(3, 9)));
        assert_eq!(check(b"garbage", 4), Ok(false));
    }

    #[test]
    fn clients_write_neither_control_batches_nor_offsets() {
        let good = build::batch(2, &build::records(2, 5), 1_000, None);
        let control = build::with_attributes(good.clone(), 1 << 5);
        assert_eq!(Checked::from_client(&control), Err(BatchError::Control));
        let mut moved = good;
        stamp(&mut moved, Offset(5), LeaderEpoch::FIRST);
        assert_eq!(
            Checked::from_client(&moved),
            Err(BatchError::BaseOffset(Offset(5)))
        );
        assert!(Checked::from_coordinator(&moved).is_ok());
    }

    #[test]
    fn a_producer_needs_a_sequence_and_no_epoch() {
        let check = |epoch, sequence| {
            let producer = Some((9, epoch, sequence));
            let batch = build::batch(1, &build::records(1, 5), 1_000, producer);
            Checked::from_client(&batch).err()
        };
        assert_eq!([check(0, 0), check(-1, 0)], [None; 2]);
        assert_eq!(check(0, -1), Some(BatchError::Producer(9)));
    }

    #[test]
    fn every_truncation_is_an_error() {
        let good = build::batch(2, &build::records(2, 5), 1_000, None);
        for len in 0..good.len() {
            assert!(Checked::from_client(&good[..len]).is_err(), "length {len}");
        }
    }

    #[test]
    fn a_batch_made_again_from_its_header_is_the_same() {
        let mut b = build::batch(3, &build::records(3, 5), 1_000, Some((9, 2, 7)));
        stamp(&mut b, Offset(77), LeaderEpoch(3));
        let header = BatchHeader::parse(&b).unwrap();
        assert_eq!(build::with_header(&header, &b[BATCH_HEADER_BYTES..]), b);
        assert_eq!(header.delete_horizon(), None);
        let marked = build::with_attributes(b, DELETE_HORIZON);
        let header = BatchHeader::parse(&marked).unwrap();
        assert_eq!(header.delete_horizon(), Some(1_000));
    }

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(sequence_add(i32::MAX, 1), 0);
        assert_eq!(sequence_add(i32::MAX - 1, 3), 1);
        assert_eq!(sequence_add(4, 3), 7);
    }
}

//! Record batches of format 2 as clients build and read them. The header layout and the checksum are those of
//! [`millrace_records`]. A [`Batch`] exists only once its checksum is verified.
use bytes::Bytes;
use millrace_records::{
    self as records, BatchHeader, CRC_START, LOG_OVERHEAD, TRANSACTIONAL, at, crc32c,
};
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};
use thiserror::Error;

use super::compress::{CompressError, compress, decompress};
use super::error::WireError;
use super::primitives::{Reader, Writer};
use super::record::Record;
use millrace_records::Compression;

/// Bytes before the first record.
pub const HEADER_BYTES: usize = BATCH_HEADER_BYTES;
/// Bytes that the length in the header does not count: the base offset and the length itself.
pub const LENGTH_EXCLUDES_BYTES: usize = LOG_OVERHEAD;
/// Fewest bytes of a record: length, attributes, two deltas, two null lengths, no headers.
const RECORD_BYTES_MIN: usize = 7;

/// Why bytes are not a batch.
#[derive(Debug, Error)]
pub enum BatchError {
    #[error("batch length {length} is too short for a header")]
    Length { length: i32 },
    #[error("batch ends after {got} of {expected} bytes")]
    Truncated { expected: usize, got: usize },
    #[error("batch format {magic} is not 2")]
    Magic { magic: i8 },
    #[error("batch checksum is {computed:08x}, header says {stored:08x}")]
    Checksum { stored: u32, computed: u32 },
    #[error("{count} records claimed in {bytes} bytes")]
    RecordCount { count: i32, bytes: usize },
    #[error("a batch holds at most {max} records")]
    Full { max: usize },
    #[error(transparent)]
    Compress(#[from] CompressError),
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// What a control record marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlKind {
    Abort,
    Commit,
    Other(i16),
}

impl ControlKind {
    /// Reads the key of a record in a control batch.
    pub fn of(record: &Record) -> Result<Self, WireError> {
        let mut key = Reader::new(record.key.clone().unwrap_or_default());
        let _version = key.i16()?;
        Ok(match key.i16()? {
            0 => Self::Abort,
            1 => Self::Commit,
            other => Self::Other(other),
        })
    }
}

/// A batch whose checksum was verified.
#[derive(Debug, Clone)]
pub struct Batch {
    pub header: BatchHeader,
    /// As stored, possibly compressed.
    body: Bytes,
}

impl Batch {
    /// Takes the batch at the front of fetched bytes. Returns `None` if no bytes are left or they end within a batch,
    /// as they do when a fetch reached its size limit.
    pub fn take(bytes: &mut Bytes) -> Result<Option<Self>, BatchError> {
        let Some(length) = length_field(bytes) else {
            return Ok(None);
        };
        let size = match usize::try_from(length) {
            Ok(length) if length + LENGTH_EXCLUDES_BYTES >= HEADER_BYTES => {
                length + LENGTH_EXCLUDES_BYTES
            }
            Ok(_) | Err(_) => return Err(BatchError::Length { length }),
        };
        if bytes.len() < size {
            return Ok(None);
        }
        Self::decode(bytes.split_to(size)).map(Some)
    }

    /// Reads exactly one batch.
    pub fn decode(bytes: Bytes) -> Result<Self, BatchError> {
        let Some(length) = length_field(&bytes).filter(|_| bytes.len() >= HEADER_BYTES) else {
            return Err(BatchError::Truncated {
                expected: HEADER_BYTES,
                got: bytes.len(),
            });
        };
        if usize::try_from(length) != Ok(bytes.len() - LENGTH_EXCLUDES_BYTES) {
            return Err(BatchError::Length { length });
        }
        // With a complete header and a valid length, only the magic byte can be wrong.
        let header = BatchHeader::parse(&bytes).map_err(|_| BatchError::Magic {
            magic: bytes[at::MAGIC] as i8,
        })?;
        let (stored, computed) = (header.crc, crc32c(&bytes[CRC_START..]));
        if stored != computed {
            return Err(BatchError::Checksum { stored, computed });
        }
        let body = bytes.slice(HEADER_BYTES..);
        Ok(Self { header, body })
    }

    pub fn compression(&self) -> Result<Compression, CompressError> {
        Compression::from_attributes(self.header.attributes)
            .map_err(|code| CompressError::Unknown { code })
    }

    /// The records, one at a time. Decompresses them first, into at most `decompressed_bytes_max`.
    pub fn records(&self, decompressed_bytes_max: usize) -> Result<RecordIter, BatchError> {
        let body = match self.compression()? {
            Compression::None => self.body.clone(),
            compression => {
                Bytes::from(decompress(compression, &self.body, decompressed_bytes_max)?)
            }
        };
        let count = self.header.record_count;
        match usize::try_from(count) {
            Ok(left) if left.saturating_mul(RECORD_BYTES_MIN) <= body.len() => Ok(RecordIter {
                reader: Reader::new(body),
                left,
                header: self.header,
            }),
            Ok(_) | Err(_) => Err(BatchError::RecordCount {
                count,
                bytes: body.len(),
            }),
        }
    }
}

/// The records of a batch. Ends after the first error.
#[derive(Debug)]
pub struct RecordIter {
    reader: Reader,
    left: usize,
    header: BatchHeader,
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        self.left -= 1;
        let record = Record::decode(
            &mut self.reader,
            self.header.base_offset.0,
            self.header.base_timestamp,
        )
        .and_then(|record| {
            if self.left == 0 {
                self.reader.finish()?;
            }
            Ok(record)
        });
        match record {
            Ok(mut record) => {
                if self.header.is_log_append_time() {
                    record.timestamp_ms = self.header.max_timestamp;
                }
                Some(Ok(record))
            }
            Err(error) => {
                self.left = 0;
                Some(Err(error.into()))
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.left))
    }
}

/// Collects records and builds a batch of them.
#[derive(Debug)]
pub struct BatchBuilder {
    pub compression: Compression,
    /// -1 if not idempotent; so are epoch and sequence.
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub transactional: bool,
    records: Writer,
    scratch: Writer,
    count: i32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new(Compression::None)
    }
}

impl BatchBuilder {
    pub fn new(compression: Compression) -> Self {
        Self {
            compression,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            transactional: false,
            records: Writer::new(),
            scratch: Writer::new(),
            count: 0,
            base_timestamp_ms: -1,
            max_timestamp_ms: -1,
        }
    }

    /// Adds a record; its `offset` is ignored.
    pub fn push(&mut self, record: &Record) -> Result<(), BatchError> {
        let offset_delta = self.count;
        let count = self.count.checked_add(1).ok_or(BatchError::Full {
            max: i32::MAX as usize,
        })?;
        let base = if offset_delta == 0 {
            record.timestamp_ms
        } else {
            self.base_timestamp_ms
        };
        let timestamp_delta = record.timestamp_ms.wrapping_sub(base);
        record.encode(
            &mut self.records,
            &mut self.scratch,
            offset_delta,
            timestamp_delta,
        )?;
        self.count = count;
        self.base_timestamp_ms = base;
        self.max_timestamp_ms = if offset_delta == 0 {
            base
        } else {
            self.max_timestamp_ms.max(record.timestamp_ms)
        };
        Ok(())
    }

    /// Records so far.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Size of the batch if it were not compressed.
    pub fn bytes_uncompressed(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    /// The batch, with base offset 0 and no leader epoch. At least one record must have been pushed.
    pub fn build(self) -> Result<Bytes, BatchError> {
        assert!(self.count > 0, "batch has no records");
        let body = match self.compression {
            Compression::None => self.records.into_bytes(),
            compression => Bytes::from(compress(compression, self.records.written())?),
        };
        let size = HEADER_BYTES + body.len();
        let max = i32::MAX as usize;
        if size - LENGTH_EXCLUDES_BYTES > max {
            return Err(WireError::TooLong { length: size, max }.into());
        }
        let transactional = if self.transactional { TRANSACTIONAL } else { 0 };
        let header = BatchHeader {
            base_offset: Offset::ZERO,
            size,
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: self.compression as i16 | transactional,
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp_ms,
            max_timestamp: self.max_timestamp_ms,
            producer_id: self.producer_id,
            producer_epoch: ProducerEpoch(self.producer_epoch),
            base_sequence: self.base_sequence,
            record_count: self.count,
        };
        Ok(records::build::with_header(&header, &body).into())
    }
}

/// The length in the header of a batch; `None` if the bytes end before that field does.
fn length_field(batch: &[u8]) -> Option<i32> {
    let field = batch.get(at::LENGTH..)?.first_chunk()?;
    Some(i32::from_be_bytes(*field))
}

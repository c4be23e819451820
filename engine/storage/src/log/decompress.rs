//! Validates the records of a compressed batch while decompressing it, in steps of bounded time.
//!
//! However large the decompressed batch is, only the codec's window of it is in memory.

use super::validate::RecordValidator;
use millrace_base::error::{PartitionError, RefusedRecords};
use millrace_meta::TopicConfig;
use millrace_records::framing::{self, Outline, Summary};
use millrace_records::inflate::inflate_within;
use millrace_records::{BatchHeader, Compression};
use millrace_types::limits::{
    BATCH_HEADER_BYTES, BATCH_INFLATED_BYTES_MAX, COMPACTED_RECORD_BYTES_MAX, INFLATE_STEP_BYTES,
    WIDE_WINDOW_INFLATED_BYTES_MAX,
};
use std::io::{self, BufRead};

const BATCH_TOO_LARGE: &str = "the decompressed batch exceeds the broker's limit (1 GiB)";
const RECORD_TOO_LARGE: &str = "a record is larger than max.decompressed.message.bytes";
const NOT_COMPACTABLE: &str = "a record exceeds the size limit for compacted topics (48 MiB)";

/// Receives the decompressed bytes once they are validated.
pub trait DecompressedSink {
    /// The approximate number of bytes per step.
    const STEP_BYTES: usize;

    /// # Errors
    /// The resulting batch cannot be stored.
    fn write(&mut self, bytes: &[u8]) -> Result<(), PartitionError>;
}

/// Discards the decompressed bytes: the batch is stored unchanged.
pub struct DiscardSink;

impl DecompressedSink for DiscardSink {
    const STEP_BYTES: usize = INFLATE_STEP_BYTES;

    fn write(&mut self, _: &[u8]) -> Result<(), PartitionError> {
        Ok(())
    }
}

/// The next field of a record that was not decompressed in one piece.
#[derive(Clone, Copy)]
enum NextField {
    /// The record's length, and all fields up to the key's length.
    Record,
    Value,
    Headers,
    HeaderKey(u32),
    HeaderValue(u32),
    End,
}

/// Size limit for a record, and the error for a larger one.
#[derive(Clone, Copy)]
pub struct RecordSizeLimit(u64, &'static str);

impl RecordSizeLimit {
    pub fn of(config: &TopicConfig) -> RecordSizeLimit {
        let max = u64::from(config.max_decompressed_message_bytes);
        if config.cleanup_policy.compact && max > COMPACTED_RECORD_BYTES_MAX {
            RecordSizeLimit(COMPACTED_RECORD_BYTES_MAX, NOT_COMPACTABLE)
        } else {
            RecordSizeLimit(max, RECORD_TOO_LARGE)
        }
    }

    fn check(self, bytes: u64) -> Result<(), PartitionError> {
        let RecordSizeLimit(max, why) = self;
        if bytes > max {
            Err(PartitionError::InvalidRecord(why))
        } else {
            Ok(())
        }
    }
}

pub struct DecompressingValidator<'a, S> {
    bytes: Box<dyn BufRead + 'a>,
    pub sink: S,
    header: &'a BatchHeader,
    rules: RecordValidator,
    record_max: RecordSizeLimit,
    /// Bytes that may still be decompressed.
    bytes_left: u64,
    /// Records checked so far.
    count: i32,
    next_field: NextField,
    /// The current record: what is known of it, and how many of its bytes are not assigned to a field yet.
    outline: Outline,
    rest: u64,
    /// Bytes of the current field that are still to be skipped.
    skip: u64,
    summary: Summary,
    rejected: RefusedRecords,
}

impl<'a, S: DecompressedSink> DecompressingValidator<'a, S> {
    /// `header` is that of `batch`.
    ///
    /// `window_bytes_max` is the limit of [`inflate_within`].
    ///
    /// # Errors
    /// The codec is unknown, or rejects the first bytes.
    pub fn new(
        header: &'a BatchHeader,
        batch: &'a [u8],
        rules: RecordValidator,
        record_max: RecordSizeLimit,
        sink: S,
        window_bytes_max: usize,
    ) -> Result<DecompressingValidator<'a, S>, PartitionError> {
        let body = &batch[BATCH_HEADER_BYTES..];
        let codec = header.codec().map_err(PartitionError::from_batch)?;
        let record_max = match codec {
            Compression::None => RecordSizeLimit(u64::MAX, RECORD_TOO_LARGE),
            _ => record_max,
        };
        Ok(DecompressingValidator {
            bytes: inflate_within(codec, body, window_bytes_max).map_err(unreadable)?,
            sink,
            header,
            rules,
            record_max,
            bytes_left: BATCH_INFLATED_BYTES_MAX,
            count: 0,
            next_field: NextField::Record,
            outline: Outline {
                timestamp_delta: 0,
                has_key: false,
            },
            rest: 0,
            skip: 0,
            summary: Summary::EMPTY,
            rejected: RefusedRecords::default(),
        })
    }

    /// The bytes decompressed so far.
    pub fn inflated_bytes(&self) -> usize {
        (BATCH_INFLATED_BYTES_MAX - self.bytes_left) as usize
    }

    /// Continues for a bounded time. Returns the summary of the records once all are validated.
    ///
    /// # Errors
    /// The records cannot be decompressed, do not match the batch header, or violate the topic's settings.
    pub fn step(&mut self) -> Result<Option<Summary>, PartitionError> {
        let available = self.bytes.fill_buf().map_err(unreadable)?.len();
        // At least one, so that missing bytes are noticed.
        let mut budget = available.clamp(1, S::STEP_BYTES);
        while self.count < self.header.record_count {
            let is_at_end = self.skip == 0 && matches!(self.next_field, NextField::End);
            if budget == 0 && !is_at_end {
                return Ok(None);
            }
            let whole = match self.next_field {
                NextField::Record => self.validate_complete_records(budget)?,
                _ => 0,
            };
            let consumed = match whole {
                0 => self.validate_next_field(budget)?,
                _ => whole,
            };
            budget = budget.saturating_sub(consumed);
        }
        // Reading to the end also verifies the codec's checksum.
        match self.bytes.fill_buf().map_err(unreadable)? {
            [] => std::mem::take(&mut self.rejected).into_result()?,
            _ => return Err(PartitionError::InvalidRecord(framing::MORE)),
        }
        Ok(Some(self.summary))
    }

    /// Validates the records that begin in the next `budget` bytes and are already entirely decompressed. Returns their size.
    fn validate_complete_records(&mut self, budget: usize) -> Result<usize, PartitionError> {
        let part = self.bytes.fill_buf().map_err(unreadable)?;
        // Uncompressed records would all be here at once.
        let part = &part[..part.len().min(INFLATE_STEP_BYTES)];
        let mut rest = part;
        while self.count < self.header.record_count && part.len() - rest.len() < budget {
            let mut ahead = rest;
            let Some(length) = framing::int(&mut ahead) else {
                break;
            };
            let Ok(length) = usize::try_from(length) else {
                return Err(PartitionError::InvalidRecord(framing::CUT));
            };
            self.record_max.check(length as u64)?;
            let Some((record, after)) = ahead.split_at_checked(length) else {
                break;
            };
            let outline = framing::one(record, self.count);
            let outline = outline.map_err(PartitionError::InvalidRecord)?;
            self.summary.add(outline);
            let fault = self.rules.check_record(self.header, outline);
            self.rejected.note(self.count, fault);
            self.count += 1;
            rest = after;
        }
        let consumed = part.len() - rest.len();
        self.consume(consumed)?;
        Ok(consumed)
    }

    /// Consumes the next field of a record that was not decompressed in one piece. Returns the bytes consumed.
    fn validate_next_field(&mut self, budget: usize) -> Result<usize, PartitionError> {
        if self.skip > 0 {
            let available = self.bytes.fill_buf().map_err(unreadable)?.len();
            let consumed = self.skip.min(available as u64).min(budget as u64) as usize;
            if consumed == 0 {
                return Err(PartitionError::InvalidRecord(framing::CUT));
            }
            self.skip -= consumed as u64;
            self.consume(consumed)?;
            return Ok(consumed);
        }
        let before = self.bytes_left;
        self.next_field = match self.next_field {
            NextField::Record => {
                self.begin_record()?;
                NextField::Value
            }
            NextField::Value => {
                self.nullable()?;
                NextField::Headers
            }
            NextField::Headers => match u32::try_from(self.int()?) {
                Ok(0) => NextField::End,
                Ok(count) => NextField::HeaderKey(count),
                Err(_) => return Err(PartitionError::InvalidRecord(framing::FIELDS)),
            },
            NextField::HeaderKey(left) => {
                if self.nullable()? {
                    NextField::HeaderValue(left)
                } else {
                    return Err(PartitionError::InvalidRecord(framing::FIELDS));
                }
            }
            NextField::HeaderValue(left) => {
                self.nullable()?;
                match left {
                    1 => NextField::End,
                    _ => NextField::HeaderKey(left - 1),
                }
            }
            NextField::End => {
                self.end_record()?;
                NextField::Record
            }
        };
        Ok((before - self.bytes_left) as usize)
    }

    fn begin_record(&mut self) -> Result<(), PartitionError> {
        // The length field is not part of the record. It has up to five bytes.
        self.rest = 5;
        let length = u64::try_from(self.int()?);
        self.rest = length.map_err(|_| PartitionError::InvalidRecord(framing::CUT))?;
        self.record_max.check(self.rest)?;
        let _attributes = self.byte()?;
        self.outline.timestamp_delta = self.long()?;
        if self.long()? != i64::from(self.count) {
            return Err(PartitionError::InvalidRecord(framing::OFFSETS));
        }
        self.outline.has_key = self.nullable()?;
        Ok(())
    }

    fn end_record(&mut self) -> Result<(), PartitionError> {
        if self.rest > 0 {
            return Err(PartitionError::InvalidRecord(framing::FIELDS));
        }
        self.summary.add(self.outline);
        let fault = self.rules.check_record(self.header, self.outline);
        self.rejected.note(self.count, fault);
        self.count += 1;
        Ok(())
    }

    /// Reads the length of a field that is to be skipped; false if it is null.
    fn nullable(&mut self) -> Result<bool, PartitionError> {
        let length = self.int()?;
        let Ok(length) = u64::try_from(length) else {
            return match length {
                -1 => Ok(false),
                _ => Err(PartitionError::InvalidRecord(framing::FIELDS)),
            };
        };
        let rest = self.rest.checked_sub(length);
        self.rest = rest.ok_or(PartitionError::InvalidRecord(framing::FIELDS))?;
        self.skip = length;
        Ok(true)
    }

    fn int(&mut self) -> Result<i32, PartitionError> {
        let value = i32::try_from(self.long()?);
        value.map_err(|_| PartitionError::InvalidRecord(framing::FIELDS))
    }

    fn long(&mut self) -> Result<i64, PartitionError> {
        let value = framing::long_from(|| self.byte())?;
        value.ok_or(PartitionError::InvalidRecord(framing::FIELDS))
    }

    fn byte(&mut self) -> Result<u8, PartitionError> {
        let rest = self.rest.checked_sub(1);
        self.rest = rest.ok_or(PartitionError::InvalidRecord(framing::FIELDS))?;
        let byte = self.bytes.fill_buf().map_err(unreadable)?.first().copied();
        let byte = byte.ok_or(PartitionError::InvalidRecord(framing::CUT))?;
        self.consume(1)?;
        Ok(byte)
    }

    /// Passes validated bytes to the sink.
    fn consume(&mut self, count: usize) -> Result<(), PartitionError> {
        let part = self.bytes.fill_buf().map_err(unreadable)?;
        self.sink.write(&part[..count])?;
        self.bytes.consume(count);
        let left = self.bytes_left.checked_sub(count as u64);
        self.bytes_left = left.ok_or(PartitionError::InvalidRecord(BATCH_TOO_LARGE))?;
        Ok(())
    }
}

/// Validates a batch without yielding.
///
/// # Errors
/// See `DecompressingValidator::step`.
pub fn validate_blocking(
    header: &BatchHeader,
    batch: &[u8],
    rules: RecordValidator,
    record_max: RecordSizeLimit,
) -> Result<Summary, PartitionError> {
    let window = WIDE_WINDOW_INFLATED_BYTES_MAX;
    let mut validator =
        DecompressingValidator::new(header, batch, rules, record_max, DiscardSink, window)?;
    loop {
        if let Some(summary) = validator.step()? {
            return Ok(summary);
        }
    }
}

fn unreadable(error: io::Error) -> PartitionError {
    match error.kind() {
        io::ErrorKind::FileTooLarge => PartitionError::WideWindow,
        _ => PartitionError::Unreadable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_base::error::RecordFault;
    use millrace_meta::config::{CleanupPolicy, TimestampType};
    use millrace_records::build::{self, zigzag};
    use millrace_records::deflate::{Deflate, Levels};

    const CODECS: [Compression; 4] = [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    const NOW: i64 = 1_700_000_000_000;

    fn batch(codec: Compression, count: i32, body: &[u8]) -> (BatchHeader, Vec<u8>) {
        let mut header = BatchHeader::parse(&build::batch(count, &[], NOW, None)).unwrap();
        header.set_codec(codec);
        let room = vec![0; BATCH_HEADER_BYTES];
        let mut deflate = Deflate::append_to(room, codec, Levels::default()).unwrap();
        deflate.write(body).unwrap();
        let mut batch = deflate.finish().unwrap();
        build::put_header(&mut batch, &header);
        (BatchHeader::parse(&batch).unwrap(), batch)
    }

    fn config() -> TopicConfig {
        TopicConfig::clone(&TopicConfig::defaults())
    }

    fn check(
        config: &TopicConfig,
        (header, batch): &(BatchHeader, Vec<u8>),
    ) -> Result<Summary, PartitionError> {
        validate_blocking(
            header,
            batch,
            RecordValidator::of(config, NOW),
            RecordSizeLimit::of(config),
        )
    }

    /// A record with this timestamp delta and number, perhaps a key, and a value and a header of these sizes.
    fn record(time: i64, number: i64, keyed: bool, value: usize, header: usize) -> Vec<u8> {
        let mut record = vec![0];
        zigzag(time, &mut record);
        zigzag(number, &mut record);
        record.extend(if keyed { &[2, b'k'][..] } else { &[1] });
        zigzag(value as i64, &mut record);
        record.resize(record.len() + value, b'v');
        record.extend([2, 2, b'h']);
        zigzag(header as i64, &mut record);
        record.resize(record.len() + header, b'v');
        let mut out = Vec::new();
        zigzag(record.len() as i64, &mut out);
        out.extend(record);
        out
    }

    #[test]
    fn streaming_validation_matches_uncompressed_validation() {
        let step = INFLATE_STEP_BYTES;
        let sizes = [9, step - 40, 1, 3 * step, 0, 700, step / 2, step, 5];
        let mut state = 7u64;
        let mut next = |below: usize| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
            (state >> 33) as usize % below
        };
        for round in 0..150 {
            let (first, keyless) = (next(sizes.len()), next(20));
            let mut body = Vec::new();
            for n in 0..sizes.len() {
                let value = sizes[(n + first) % sizes.len()];
                let time = next(1 << 20) as i64 - (1 << 19);
                body.extend(record(time, n as i64, n != keyless, value, next(90)));
            }
            if round % 3 > 0 {
                // Mostly near the beginning of a record.
                let at = next(body.len().min(60));
                let from_end = next(2) * (body.len() - 60);
                body[at + from_end] ^= 1 << next(8);
            }
            let expected = framing::check(&body, sizes.len() as i32).ok();
            for codec in [Compression::None, CODECS[round % 4]] {
                let found = check(&config(), &batch(codec, sizes.len() as i32, &body));
                assert_eq!(
                    found.clone().ok(),
                    expected,
                    "{round}, {codec:?}: {found:?}"
                );
                assert!(round % 3 > 0 || found.is_ok());
            }
        }
    }

    #[test]
    fn records_that_contradict_the_header_are_rejected() {
        let two = [record(0, 0, true, 5, 5), record(0, 1, true, 5, 5)].concat();
        for codec in CODECS {
            for (count, why) in [(1, framing::MORE), (3, framing::CUT)] {
                let found = check(&config(), &batch(codec, count, &two));
                assert_eq!(found, Err(PartitionError::InvalidRecord(why)), "{codec:?}");
            }
            assert!(check(&config(), &batch(codec, 2, &two)).is_ok());
            let (header, mut garbage) = batch(codec, 2, &two);
            garbage.truncate(BATCH_HEADER_BYTES);
            garbage.extend(b"garbage");
            let found = check(&config(), &(header, garbage));
            assert!(
                matches!(found, Err(PartitionError::Unreadable(_))),
                "{codec:?}: {found:?}"
            );
        }
        let (header, mut corrupt) = batch(Compression::Gzip, 2, &two);
        *corrupt.last_mut().unwrap() ^= 1;
        let found = check(&config(), &(header, corrupt));
        assert!(
            matches!(found, Err(PartitionError::Unreadable(_))),
            "{found:?}"
        );
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        let begun = |value_bytes: i64| {
            let mut record = vec![0, 0, 0, 1];
            zigzag(value_bytes, &mut record);
            let mut out = Vec::new();
            zigzag(record.len() as i64 + value_bytes + 1, &mut out);
            out.extend(record);
            out
        };
        let value_bytes = BATCH_INFLATED_BYTES_MAX as i64;
        let room = vec![0; BATCH_HEADER_BYTES];
        let mut deflate = Deflate::append_to(room, Compression::Zstd, Levels::default()).unwrap();
        deflate.write(&begun(value_bytes)).unwrap();
        let zeros = vec![0; 1 << 20];
        (0..=value_bytes >> 20).for_each(|_| deflate.write(&zeros).unwrap());
        let (mut header, _) = batch(Compression::Zstd, 1, &[]);
        let bomb = deflate.finish().unwrap();
        header.size = bomb.len();
        assert!(bomb.len() < 200_000, "{} bytes", bomb.len());
        let bomb = (header, bomb);
        let found = check(&config(), &bomb);
        assert_eq!(found, Err(PartitionError::InvalidRecord(BATCH_TOO_LARGE)));
        let mut small = config();
        small.max_decompressed_message_bytes = 1_000;
        let found = check(&small, &bomb);
        assert_eq!(found, Err(PartitionError::InvalidRecord(RECORD_TOO_LARGE)));
        let mut compacted = config();
        compacted.cleanup_policy.compact = true;
        let found = check(&compacted, &bomb);
        assert_eq!(found, Err(PartitionError::InvalidRecord(NOT_COMPACTABLE)));
    }

    #[test]
    fn error_lists_the_invalid_records() {
        let mut config = config();
        config.cleanup_policy = CleanupPolicy {
            delete: false,
            compact: true,
        };
        config.message_timestamp_before_max_ms = 1_000;
        let large = INFLATE_STEP_BYTES;
        let body = [
            record(0, 0, true, 5, 0),
            record(-1_001, 1, true, large, 0),
            record(-NOW - 1, 2, true, 5, 0),
            record(0, 3, false, 5, 0),
            record(3_600_001, 4, true, large, 0),
        ];
        let (earliest_ms, latest_ms) = (NOW - 1_000, NOW + 3_600_000);
        let too_old = RecordFault::TooOld {
            timestamp_ms: NOW - 1_001,
            earliest_ms,
        };
        let too_new = RecordFault::TooNew {
            timestamp_ms: latest_ms + 1,
            latest_ms,
        };
        for codec in CODECS {
            let batch = batch(codec, 5, &body.concat());
            let Err(PartitionError::RefusedRecords(rejected)) = check(&config, &batch) else {
                panic!("{codec:?}: no record was rejected");
            };
            let expected = [(1, too_old), (3, RecordFault::NoKey), (4, too_new)];
            assert_eq!(
                (rejected.listed.as_slice(), rejected.count),
                (&expected[..], 3)
            );
            assert!(rejected.by_time);
            config.message_timestamp_type = TimestampType::LogAppendTime;
            let Err(PartitionError::RefusedRecords(rejected)) = check(&config, &batch) else {
                panic!("{codec:?}: no record was rejected");
            };
            assert_eq!(rejected.listed, [(3, RecordFault::NoKey)]);
            config.message_timestamp_type = TimestampType::CreateTime;
        }
    }
}

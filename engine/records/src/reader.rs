//! Iterates over the records of a stored batch. Holds one record in memory, and yields to other tasks while decompressing.

use crate::framing::{self, long};
use crate::inflate::{bad, inflate};
use crate::{BatchHeader, Compression};
use millrace_rt as rt;
use millrace_types::limits::{
    BATCH_HEADER_BYTES, BATCH_INFLATED_BYTES_MAX, COMPACTED_RECORD_BYTES_MAX, INFLATE_STEP_BYTES,
};
use std::io::{self, BufRead};

/// The fields of a record that compaction needs; `rest` is copied unchanged.
pub struct Record<'a> {
    pub attributes: u8,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    /// A record without a value is a tombstone.
    pub has_value: bool,
    /// Key, value and headers, with their lengths.
    pub rest: &'a [u8],
}

pub struct Records<'a> {
    bytes: Box<dyn BufRead + 'a>,
    /// Records that are not read yet.
    records: i32,
    last_offset_delta: i32,
    /// Smallest valid offset delta of the next record.
    due: i32,
    /// Bytes that may still be inflated.
    left: u64,
    record: Vec<u8>,
}

impl<'a> Records<'a> {
    /// # Errors
    /// The batch is truncated, or its codec is unknown.
    pub fn of(header: &BatchHeader, batch: &'a [u8]) -> io::Result<Records<'a>> {
        let body = batch.get(BATCH_HEADER_BYTES..header.size);
        let body = body.ok_or_else(|| bad("batch is truncated"))?;
        let codec = header.codec()?;
        Ok(Records {
            bytes: inflate(codec, body)?,
            records: header.record_count,
            last_offset_delta: header.last_offset_delta,
            due: 0,
            left: match codec {
                Compression::None => body.len() as u64,
                _ => BATCH_INFLATED_BYTES_MAX,
            },
            record: Vec::new(),
        })
    }

    /// Reads the next record; None after the last.
    ///
    /// # Errors
    /// The records cannot be read, or do not fit their batch.
    pub async fn next(&mut self) -> io::Result<Option<Record<'_>>> {
        if self.records <= 0 {
            return Ok(None);
        }
        self.records -= 1;
        rt::yield_if_needed().await;
        let length = u64::try_from(self.length()?).map_err(|_| bad("negative length"))?;
        if length > COMPACTED_RECORD_BYTES_MAX {
            return Err(bad("record exceeds the size limit for compaction"));
        }
        self.left = self
            .left
            .checked_sub(length)
            .ok_or_else(|| bad("decompressed batch exceeds the size limit"))?;
        self.record.clear();
        while (self.record.len() as u64) < length {
            let there = self.bytes.fill_buf()?;
            if there.is_empty() {
                return Err(bad("record is truncated"));
            }
            let wanted = (length - self.record.len() as u64).min(INFLATE_STEP_BYTES as u64);
            let taken = there.len().min(wanted as usize);
            self.record.extend_from_slice(&there[..taken]);
            self.bytes.consume(taken);
            rt::yield_if_needed().await;
        }
        let (due, last) = (self.due, self.last_offset_delta);
        let record = parse(&self.record).filter(|r| (due..=last).contains(&r.offset_delta));
        let record = record.ok_or_else(|| bad("a record is inconsistent with its batch"))?;
        self.due = record.offset_delta + 1;
        Ok(Some(record))
    }

    /// Reads the length in front of a record, a zigzag varint.
    fn length(&mut self) -> io::Result<i64> {
        let length = framing::long_from(|| -> io::Result<u8> {
            let byte = self.bytes.fill_buf()?.first().copied();
            let byte = byte.ok_or_else(|| bad("record is truncated"))?;
            self.bytes.consume(1);
            Ok(byte)
        });
        length?.ok_or_else(|| bad("varint is too long"))
    }
}

fn parse(bytes: &[u8]) -> Option<Record<'_>> {
    let mut rest = bytes;
    let attributes = *rest.split_off_first()?;
    let timestamp_delta = long(&mut rest)?;
    let offset_delta = i32::try_from(long(&mut rest)?).ok()?;
    let unchanged = rest;
    let key = match long(&mut rest)? {
        ..0 => None,
        length => Some(rest.split_off(..usize::try_from(length).ok()?)?),
    };
    let has_value = long(&mut rest)? >= 0;
    Some(Record {
        attributes,
        timestamp_delta,
        offset_delta,
        key,
        has_value,
        rest: unchanged,
    })
}

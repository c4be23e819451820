//! Searches a stored batch for a record by timestamp. Each step decompresses a bounded amount, and the search ends on any input.

use super::inflate::{bad, inflate};
use crate::framing;
use crate::{BatchError, BatchHeader, Compression};
use millrace_rt as rt;
use millrace_types::Offset;
use millrace_types::limits::{BATCH_HEADER_BYTES, BATCH_INFLATED_BYTES_MAX, INFLATE_STEP_BYTES};
use std::io::{self, BufRead};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordTime {
    pub offset: Offset,
    pub timestamp_ms: i64,
}

/// The record to search for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampQuery {
    /// The first record at or after a timestamp.
    AtOrAfter(i64),
    /// The first of the records with the largest timestamp.
    Newest,
}

/// Finds the wanted record among those from offset `from` on. Other tasks of the shard get a turn meanwhile.
///
/// If the records cannot be read, the result is the first one with the header's timestamp: a reader that starts there
/// misses nothing. (Earlier releases stored compressed batches unchecked.)
///
/// # Errors
/// The header is invalid.
pub async fn find_time(
    batch: &[u8],
    from: Offset,
    wanted: TimestampQuery,
) -> io::Result<Option<RecordTime>> {
    let header = BatchHeader::parse(batch)?;
    if header.is_log_append_time() {
        return Ok(by_header(&header, from, wanted));
    }
    match search(batch, from, wanted).await {
        Ok(found) => Ok(found),
        Err(error) => {
            // Only at debug level: a client that writes such batches could fill the broker's log.
            tracing::debug!(base_offset = %header.base_offset, %error, "the records of the batch cannot be read");
            Ok(by_header(&header, from, wanted))
        }
    }
}

async fn search(
    batch: &[u8],
    from: Offset,
    wanted: TimestampQuery,
) -> io::Result<Option<RecordTime>> {
    let mut search = Search::new(batch, from, wanted)?;
    while !search.step()? {
        rt::yield_now().await;
    }
    Ok(search.found())
}

/// Treats the batch as one record with the largest timestamp.
fn by_header(header: &BatchHeader, from: Offset, wanted: TimestampQuery) -> Option<RecordTime> {
    if header.record_count == 0 {
        return None;
    }
    let first = RecordTime {
        offset: header.base_offset.max(from),
        timestamp_ms: header.max_timestamp,
    };
    let is_wanted = match wanted {
        TimestampQuery::AtOrAfter(timestamp_ms) => first.timestamp_ms >= timestamp_ms,
        TimestampQuery::Newest => true,
    };
    (first.offset <= header.last_offset() && is_wanted).then_some(first)
}

/// A search through the records of one batch, in steps. The batch may inflate far beyond its stored size, and nothing
/// of that is kept.
pub struct Search<'a> {
    bytes: Box<dyn BufRead + 'a>,
    header: BatchHeader,
    from: Offset,
    wanted: TimestampQuery,
    found: Option<RecordTime>,
    /// Records that are not read yet.
    records: i32,
    /// Bytes of the last record that are not skipped yet.
    skip: u64,
    /// Bytes that may still be read in total.
    left: u64,
    /// Bytes that may still be read in this step.
    step: u64,
}

impl<'a> Search<'a> {
    pub fn new(batch: &'a [u8], from: Offset, wanted: TimestampQuery) -> io::Result<Search<'a>> {
        let header = BatchHeader::parse(batch)?;
        let body = batch
            .get(BATCH_HEADER_BYTES..header.size)
            .ok_or_else(|| bad("batch is truncated"))?;
        let codec = header.codec()?;
        let left = match codec {
            Compression::None => body.len() as u64,
            _ => BATCH_INFLATED_BYTES_MAX,
        };
        Ok(Search {
            bytes: inflate(codec, body)?,
            header,
            from,
            wanted,
            found: None,
            records: header.record_count,
            skip: 0,
            left,
            step: 0,
        })
    }

    /// The result, once [`Search::step`] has returned true.
    pub fn found(&self) -> Option<RecordTime> {
        self.found
    }

    /// Continues for a bounded time. Returns true when the result is known.
    pub fn step(&mut self) -> io::Result<bool> {
        self.step = INFLATE_STEP_BYTES as u64;
        loop {
            while self.skip > 0 {
                if self.step == 0 {
                    return Ok(false);
                }
                self.pass()?;
            }
            if self.records <= 0 {
                return Ok(true);
            }
            if self.step == 0 {
                return Ok(false);
            }
            self.records -= 1;
            if self.record()? {
                return Ok(true);
            }
        }
    }

    /// Skips a part of a record.
    fn pass(&mut self) -> io::Result<()> {
        let there = self.bytes.fill_buf()?.len() as u64;
        if there == 0 {
            return Err(bad("record is truncated"));
        }
        let passed = self.skip.min(there).min(self.step);
        self.take(passed)?;
        self.skip -= passed;
        Ok(())
    }

    /// Reads the start of the next record; true if the search ends with it.
    fn record(&mut self) -> io::Result<bool> {
        let mut unbounded = u64::MAX;
        let length = u64::try_from(self.varint(&mut unbounded)?);
        let mut rest = length.map_err(|_| bad("negative length"))?;
        let _attributes = self.byte(&mut rest)?;
        let timestamp_ms = self
            .header
            .base_timestamp
            .wrapping_add(self.varint(&mut rest)?);
        let delta = self.varint(&mut rest)?;
        if !(0..=i64::from(self.header.last_offset_delta)).contains(&delta) {
            return Err(bad("record offset is outside the range of its batch"));
        }
        self.skip = rest;
        let record = RecordTime {
            offset: Offset(self.header.base_offset.0.wrapping_add(delta)),
            timestamp_ms,
        };
        if record.offset < self.from {
            return Ok(false);
        }
        let (is_better, is_last) = match self.wanted {
            TimestampQuery::AtOrAfter(wanted) => (timestamp_ms >= wanted, true),
            TimestampQuery::Newest => (
                self.found.is_none_or(|f| timestamp_ms > f.timestamp_ms),
                false,
            ),
        };
        if is_better {
            self.found = Some(record);
        }
        Ok(is_better && is_last)
    }

    fn take(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes.consume(bytes as usize);
        self.step = self.step.saturating_sub(bytes);
        let left = self.left.checked_sub(bytes);
        self.left = left.ok_or_else(|| bad("decompressed batch exceeds the size limit"))?;
        Ok(())
    }

    /// Reads one byte of a record that has `rest` left.
    fn byte(&mut self, rest: &mut u64) -> io::Result<u8> {
        *rest = rest
            .checked_sub(1)
            .ok_or_else(|| bad("record is too short"))?;
        let byte = self.bytes.fill_buf()?.first().copied();
        let byte = byte.ok_or_else(|| bad("record is truncated"))?;
        self.take(1)?;
        Ok(byte)
    }

    /// Reads a zigzag varint of up to 64 bits from a record that has `rest` left.
    fn varint(&mut self, rest: &mut u64) -> io::Result<i64> {
        let value = framing::long_from(|| self.byte(rest))?;
        value.ok_or_else(|| bad("varint is too long"))
    }
}

impl From<BatchError> for io::Error {
    fn from(error: BatchError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::compressed;
    use crate::{build, stamp};
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_types::LeaderEpoch;

    fn found(
        batch: &[u8],
        from: Offset,
        wanted: TimestampQuery,
    ) -> io::Result<Option<(Offset, i64)>> {
        let mut search = Search::new(batch, from, wanted)?;
        while !search.step()? {}
        Ok(search.found().map(|r| (r.offset, r.timestamp_ms)))
    }

    /// Encodes records without keys; each value is `value_bytes` zeros.
    fn records(deltas: &[i64], value_bytes: usize) -> Vec<u8> {
        let value = vec![0; value_bytes];
        let mut out = Vec::new();
        for (offset_delta, timestamp_delta) in (0..).zip(deltas) {
            build::put_record(&mut out, *timestamp_delta, offset_delta, None, Some(&value));
        }
        out
    }

    #[test]
    fn records_are_found_by_time_in_every_codec() {
        for codec in 0..=5u8 {
            let mut batch = compressed(codec, 5, &records(&[0, 7, 3, 9, 9], 0));
            stamp(&mut batch, Offset(100), LeaderEpoch::FIRST);
            let at = |ms| found(&batch, Offset::ZERO, TimestampQuery::AtOrAfter(ms)).unwrap();
            assert_eq!(at(0), Some((Offset(100), 1_000)), "codec {codec}");
            assert_eq!(at(1_003), Some((Offset(101), 1_007)));
            assert_eq!(at(1_008), Some((Offset(103), 1_009)));
            assert_eq!(at(1_010), None);
            assert_eq!(
                found(&batch, Offset::ZERO, TimestampQuery::Newest).unwrap(),
                Some((Offset(103), 1_009))
            );
            let later = found(&batch, Offset(102), TimestampQuery::AtOrAfter(0)).unwrap();
            assert_eq!(later, Some((Offset(102), 1_003)));
        }
    }

    #[test]
    fn records_far_larger_than_a_step_are_passed_over_in_many_steps() {
        let body = records(&[0, 9], 20 * INFLATE_STEP_BYTES);
        for codec in 0..=5u8 {
            let batch = compressed(codec, 2, &body);
            let mut search =
                Search::new(&batch, Offset::ZERO, TimestampQuery::AtOrAfter(1_009)).unwrap();
            let mut steps = 1;
            while !search.step().unwrap() {
                steps += 1;
            }
            assert_eq!(
                search.found().map(|r| r.offset),
                Some(Offset(1)),
                "codec {codec}"
            );
            assert!((20..30).contains(&steps), "codec {codec}: {steps} steps");
        }
    }

    #[test]
    fn lies_and_truncations_are_errors() {
        let body = records(&[0, 7], 0);
        for cut in 0..body.len() {
            let batch = build::batch(2, &body[..cut], 0, None);
            assert!(
                found(&batch, Offset::ZERO, TimestampQuery::Newest).is_err(),
                "cut at {cut}"
            );
        }
        let mut bomb = build::batch(1, &[0xff, 0xff, 0xff, 0xff, 0x0f, 0], 0, None);
        bomb[22] = 2;
        assert!(found(&bomb, Offset::ZERO, TimestampQuery::Newest).is_err());
        let outside = build::batch(1, &body, 0, None);
        assert!(
            found(&outside, Offset::ZERO, TimestampQuery::AtOrAfter(0))
                .unwrap()
                .is_some()
        );
        let outside = build::batch(1, &records(&[0, 7], 0)[7..], 0, None);
        assert!(found(&outside, Offset::ZERO, TimestampQuery::Newest).is_err());
    }

    #[test]
    fn no_more_is_inflated_than_is_allowed() {
        let value_bytes = 10 * INFLATE_STEP_BYTES;
        let body = records(&[0, 9], value_bytes);
        for codec in [1, 3, 4] {
            let batch = compressed(codec, 2, &body);
            let search = |wanted| {
                let mut search = Search::new(&batch, Offset::ZERO, wanted).unwrap();
                search.left = value_bytes as u64;
                while !search.step()? {}
                io::Result::Ok(search.found().map(|r| r.offset))
            };
            assert!(search(TimestampQuery::Newest).is_err(), "codec {codec}");
            let first = search(TimestampQuery::AtOrAfter(0)).unwrap();
            assert_eq!(first, Some(Offset::ZERO), "what comes before that is found");
        }
    }

    #[test]
    fn a_batch_that_cannot_be_read_is_what_its_header_says() {
        let mut batch = compressed(4, 5, &records(&[0, 7, 3, 9, 9], 0));
        batch[BATCH_HEADER_BYTES..].fill(0xaa);
        stamp(&mut batch, Offset(100), LeaderEpoch::FIRST);
        let sim = Sim::new(1, SimConfig::default());
        let at = |from, wanted| {
            let batch = batch.clone();
            let found = sim.block_on(async move { find_time(&batch, from, wanted).await });
            found.unwrap().map(|r| (r.offset, r.timestamp_ms))
        };
        assert_eq!(
            at(Offset::ZERO, TimestampQuery::AtOrAfter(1_000)),
            Some((Offset(100), 1_000))
        );
        assert_eq!(
            at(Offset(103), TimestampQuery::AtOrAfter(0)),
            Some((Offset(103), 1_000))
        );
        assert_eq!(at(Offset(105), TimestampQuery::AtOrAfter(0)), None);
        assert_eq!(at(Offset::ZERO, TimestampQuery::AtOrAfter(1_001)), None);
        assert_eq!(
            at(Offset::ZERO, TimestampQuery::Newest),
            Some((Offset(100), 1_000))
        );
    }
}

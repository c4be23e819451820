//! Encodes a coordinator's key-value records as batches, and decodes them in bounded memory.

use crate::build;
use crate::framing;
use crate::inflate::{bad, inflate};
use crate::{BatchHeader, Compression};
use bytes::Bytes;
use millrace_types::Producer;
use millrace_types::limits::BATCH_HEADER_BYTES;
use std::io::{self, Read};

/// Limit for the inflated records of a batch: more than the largest uncompressed batch.
const INFLATED_BYTES_MAX: usize = 64 << 20;

/// Limit for the records of a batch: each takes some 64 bytes of memory, but may take only 7 inflated ones.
const RECORDS_MAX: usize = 1 << 20;

/// A record to write; a tombstone if it has no value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyValue {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// Records per batch, if they do not have to be in the same one.
const PART_RECORDS_MAX: usize = 100;
/// Bytes per batch, unless a single record is larger.
const PART_BYTES_MAX: usize = 256 << 10;

/// Splits records into one part per batch, because a single batch could be too large.
pub fn parts(records: &[KeyValue]) -> impl Iterator<Item = &[KeyValue]> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |record: &&KeyValue| {
            bytes += record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
            bytes <= PART_BYTES_MAX
        };
        let count = rest.iter().take(PART_RECORDS_MAX).take_while(fits).count();
        let (part, more) = rest.split_at(count.max(1).min(rest.len()));
        rest = more;
        (!part.is_empty()).then_some(part)
    })
}

/// Encodes the records as one uncompressed batch with a single timestamp and no producer. Offset and epoch are
/// stamped when it is stored.
///
/// # Panics
/// There is no record: Kafka has no such batch.
pub fn build(records: &[KeyValue], now_ms: i64) -> Bytes {
    Bytes::from(built(records, now_ms, None))
}

/// Encodes the records as part of a producer's transaction, without a sequence, as coordinators do.
///
/// # Panics
/// There is no record: Kafka has no such batch.
pub fn build_of_transaction(records: &[KeyValue], now_ms: i64, producer: Producer) -> Bytes {
    let of = Some((producer.id, producer.epoch.0, -1));
    Bytes::from(build::transactional(built(records, now_ms, of)))
}

fn built(records: &[KeyValue], now_ms: i64, of: Option<(i64, i16, i32)>) -> Vec<u8> {
    assert!(!records.is_empty(), "a batch has at least one record");
    let count = i32::try_from(records.len()).expect("so many records fit no memory");
    let mut body = Vec::new();
    for (offset_delta, KeyValue { key, value }) in (0..).zip(records) {
        build::put_record(&mut body, 0, offset_delta, Some(key), value.as_deref());
    }
    build::batch(count, &body, now_ms, of)
}

/// Key and value of a decoded record.
pub type StoredRecord = (Option<Bytes>, Option<Bytes>);

/// Decodes key and value of every record in a stored batch. The batch may be compressed, and compaction may have
/// removed records. Does not check the CRC, which reading the log does. Callers have to skip control batches, whose
/// records are not a coordinator's.
///
/// # Errors
/// The batch is truncated, its records do not fit it, or they exceed the limits.
pub fn records(batch: &[u8]) -> io::Result<Vec<StoredRecord>> {
    let header = BatchHeader::parse(batch)?;
    let body = batch.get(BATCH_HEADER_BYTES..header.size);
    let body = body.ok_or_else(|| bad("batch is truncated"))?;
    let count = usize::try_from(header.record_count);
    let count = count.map_err(|_| bad("negative record count"))?;
    if count > RECORDS_MAX {
        return Err(bad("batch exceeds the record count limit"));
    }
    let all = match header.codec()? {
        Compression::None => Bytes::copy_from_slice(body),
        codec
        @ (Compression::Gzip | Compression::Snappy | Compression::Lz4 | Compression::Zstd) => {
            Bytes::from(inflated(codec, body)?)
        }
    };
    let mut rest = &all[..];
    let mut out = Vec::new();
    for _ in 0..count {
        let record = length(&mut rest).and_then(|bytes| rest.split_off(..bytes));
        let record = record.ok_or_else(|| bad("record is truncated"))?;
        let fields = key_and_value(record);
        let [key, value] =
            fields.ok_or_else(|| bad("record length does not match its contents"))?;
        // Slices of one buffer instead of copies.
        let part = |bytes: &[u8]| all.slice_ref(bytes);
        out.push((key.map(part), value.map(part)));
    }
    match rest {
        [] => Ok(out),
        [..] => Err(bad("batch has trailing bytes after its last record")),
    }
}

fn inflated(codec: Compression, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    let one_more = INFLATED_BYTES_MAX as u64 + 1;
    inflate(codec, body)?.take(one_more).read_to_end(&mut out)?;
    if out.len() > INFLATED_BYTES_MAX {
        return Err(bad("decompressed batch exceeds the size limit"));
    }
    Ok(out)
}

/// Parses a whole record.
fn key_and_value(mut record: &[u8]) -> Option<[Option<&[u8]>; 2]> {
    let rest = &mut record;
    let _attributes = rest.split_off_first()?;
    let _time_delta = framing::long(rest)?;
    let _offset_delta = framing::long(rest)?;
    let key = nullable(rest)?;
    let value = nullable(rest)?;
    // The count is not trusted, but each header takes at least two bytes, so parsing ends with the record.
    for _ in 0..length(rest)? {
        let _name = nullable(rest)??;
        let _value = nullable(rest)?;
    }
    record.is_empty().then_some([key, value])
}

/// Reads a field that has its length in front; Some(None) if the length is -1.
fn nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match framing::long(rest)? {
        -1 => Some(None),
        length => rest.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

fn length(rest: &mut &[u8]) -> Option<usize> {
    usize::try_from(framing::long(rest)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Checked;
    use crate::build::zigzag;
    use crate::samples::compressed;
    use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};

    const CODECS: std::ops::RangeInclusive<u8> = 0..=4;

    fn pair(key: &'static str, value: Option<&'static str>) -> KeyValue {
        KeyValue {
            key: Bytes::from(key),
            value: value.map(Bytes::from),
        }
    }

    fn some() -> Vec<KeyValue> {
        vec![
            pair("key", Some("value")),
            pair("gone", None),
            pair("", Some("")),
        ]
    }

    fn stored(records: &[KeyValue]) -> Vec<StoredRecord> {
        let pair = |r: &KeyValue| (Some(r.key.clone()), r.value.clone());
        records.iter().map(pair).collect()
    }

    fn error_of(batch: &[u8]) -> String {
        records(batch).unwrap_err().to_string()
    }

    /// A record with offset delta 0, followed by these fields.
    fn record(key_and_more: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        zigzag(3 + key_and_more.len() as i64, &mut out);
        out.extend([0, 0, 0]);
        out.extend_from_slice(key_and_more);
        out
    }

    #[test]
    fn records_are_parted_so_that_each_part_fits_a_batch() {
        let of = |bytes: usize| KeyValue {
            key: vec![b'k'; bytes].into(),
            value: None,
        };
        let counts =
            |records: &[KeyValue]| -> Vec<usize> { parts(records).map(<[_]>::len).collect() };
        assert_eq!(counts(&[]), [0; 0]);
        assert_eq!(counts(&vec![of(10); 250]), [100, 100, 50]);
        assert_eq!(counts(&vec![of(100_000); 5]), [2, 2, 1]);
        let huge = of(PART_BYTES_MAX + 1);
        assert_eq!(counts(&[of(1), huge.clone(), huge, of(1)]), [1, 1, 1, 1]);
    }

    #[test]
    fn what_is_built_is_what_a_client_could_have_sent() {
        let batch = build(&some(), 1_234);
        let header = Checked::from_client(&batch).unwrap().header;
        assert_eq!(
            (header.base_offset, header.last_offset()),
            (Offset::ZERO, Offset(2))
        );
        let times = (header.base_timestamp, header.max_timestamp);
        assert_eq!(times, (1_234, 1_234));
        assert_eq!(
            (header.leader_epoch, header.attributes),
            (LeaderEpoch::NONE, 0)
        );
        assert_eq!(
            (header.producer_id, header.producer_epoch),
            (-1, ProducerEpoch::NONE)
        );
        assert_eq!((header.base_sequence, header.record_count), (-1, 3));
        assert_eq!(records(&batch).unwrap(), stored(&some()));
    }

    #[test]
    fn records_are_written_as_kafka_writes_them() {
        let batch = build(&[pair("k", None), pair("k", Some("v"))], 5);
        let first = [14, 0, 0, 0, 2, b'k', 1, 0];
        let second = [16, 0, 0, 2, 2, b'k', 2, b'v', 0];
        assert_eq!(batch[BATCH_HEADER_BYTES..], [&first[..], &second].concat());
    }

    #[test]
    fn large_and_many_records_come_back() {
        let large = KeyValue {
            key: Bytes::from(vec![b'k'; 300]),
            value: Some(Bytes::from(vec![b'v'; 3_000_000])),
        };
        let many = [vec![large], vec![pair("key", Some("value")); 20_000]].concat();
        let batch = build(&many, 1);
        assert!(Checked::from_client(&batch).is_ok());
        assert_eq!(records(&batch).unwrap(), stored(&many));
    }

    #[test]
    fn compressed_records_are_read_in_every_codec() {
        let body = &build(&some(), 1)[BATCH_HEADER_BYTES..];
        for codec in CODECS {
            let batch = compressed(codec, 3, body);
            assert_eq!(records(&batch).unwrap(), stored(&some()), "codec {codec}");
        }
        let error = error_of(&compressed(6, 3, body));
        assert!(error.contains("codec 6"), "{error}");
    }

    #[test]
    fn holes_null_keys_and_headers_are_read() {
        let mut body = record(&[1, 2, b'a', 4, 2, b'h', 1, 0, 2, b'x']);
        let mut later = record(&[2, b'k', 2, b'b', 0]);
        later[3] = 10;
        body.extend(later);
        let batch = build::batch(2, &body, 1, None);
        let batch = build::with_changes(batch, |h| h.last_offset_delta = 5);
        let text = |text: &'static str| Some(Bytes::from(text));
        let expected = [(None, text("a")), (text("k"), text("b"))];
        assert_eq!(records(&batch).unwrap(), expected);
    }

    #[test]
    fn a_batch_that_compaction_emptied_has_no_records() {
        let empty = build::batch(0, b"", 1, None);
        assert!(records(&empty).unwrap().is_empty());
    }

    #[test]
    fn every_truncation_is_an_error() {
        let batch = build(&some(), 1);
        for cut in 0..batch.len() {
            assert!(records(&batch[..cut]).is_err(), "cut at {cut}");
        }
        let body = &batch[BATCH_HEADER_BYTES..];
        for codec in CODECS {
            for cut in 0..body.len() {
                let cut_short = compressed(codec, 3, &body[..cut]);
                assert_eq!(error_of(&cut_short), "record is truncated", "cut at {cut}");
            }
        }
    }

    #[test]
    fn records_that_do_not_fit_are_errors() {
        let endless = [0xff; 12];
        let mut smallest = Vec::new();
        zigzag(i64::MIN, &mut smallest);
        let mut largest = Vec::new();
        zigzag(i64::MAX, &mut largest);
        for length in [&smallest[..], &largest, &endless, &[1]] {
            let batch = build::batch(1, length, 1, None);
            assert_eq!(error_of(&batch), "record is truncated");
        }
        let misfit = |what: &str, fields: &[u8]| {
            let batch = build::batch(1, &record(fields), 1, None);
            let expected = "record length does not match its contents";
            assert_eq!(error_of(&batch), expected, "{what}");
        };
        misfit("a key of -2 bytes", &[3, 1, 0]);
        misfit("a value of -2 bytes", &[1, 3, 0]);
        misfit("-1 headers", &[1, 1, 1]);
        misfit("a header without a name", &[1, 1, 2, 1, 1]);
        misfit("a byte too many", &[1, 1, 0, 0]);
        misfit("a huge key", &[&largest[..], &[1, 0]].concat());
        misfit("huge headers", &[&[1, 1][..], &largest].concat());
        let one = record(&[1, 1, 0]);
        let twice = build::batch(1, &one.repeat(2), 1, None);
        assert_eq!(
            error_of(&twice),
            "batch has trailing bytes after its last record"
        );
    }

    #[test]
    fn no_more_is_read_than_is_allowed() {
        let count = |count: i32| error_of(&build::batch(count, &record(&[1, 1, 0]), 1, None));
        assert_eq!(count(i32::MAX), "batch exceeds the record count limit");
        assert_eq!(count(RECORDS_MAX as i32), "record is truncated");
        assert_eq!(count(-1), "negative record count");

        let value_bytes = INFLATED_BYTES_MAX as i64 - 13;
        let mut fields = vec![1];
        zigzag(value_bytes, &mut fields);
        fields.resize(fields.len() + value_bytes as usize + 1, 0);
        let mut body = record(&fields);
        assert_eq!(body.len(), INFLATED_BYTES_MAX);
        let read = records(&compressed(4, 1, &body)).unwrap();
        assert_eq!(read[0].1.as_ref().unwrap().len(), value_bytes as usize);
        body.push(0);
        let error = error_of(&compressed(4, 1, &body));
        assert_eq!(error, "decompressed batch exceeds the size limit");
    }

    #[test]
    fn corrupt_input_yields_records_or_an_error() {
        let body = &build(&some(), 1)[BATCH_HEADER_BYTES..];
        for codec in CODECS {
            let good = compressed(codec, 3, body);
            for bit in 0..good.len() * 8 {
                let mut bad = good.clone();
                bad[bit / 8] ^= 1 << (bit % 8);
                if let Ok(read) = records(&bad) {
                    assert!(read.len() <= body.len(), "bit {bit} of codec {codec}");
                }
            }
        }
    }
}

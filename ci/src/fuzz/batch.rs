//! Fuzzes record batches in every codec. The broker's and the client's parsers must agree, and decompression must be bounded.

use bytes::Bytes;
use millrace_meta::TopicConfig;
use millrace_meta::config::TimestampType;
use millrace_records::search::{Search, TimestampQuery};
use millrace_records::{BatchHeader, CRC_START, Checked, Compression, LOG_OVERHEAD, crc32c};
use millrace_storage::log::decompress::{RecordSizeLimit, validate_blocking as check_compressed};
use millrace_storage::log::validate::RecordValidator;
use millrace_types::Offset;
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_wire::batch::{Batch, BatchBuilder, ControlKind};
use millrace_wire::compress::CompressError;
use millrace_wire::record::Record;

/// What a batch may decompress into here.
pub const DECOMPRESSED_BYTES_MAX: usize = 256 << 10;

const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;

/// One batch, as it is and with its length, format and checksum put right.
pub fn batch(data: &[u8]) {
    check(data);
    stream(data);
    if let Some(sealed) = sealed(data) {
        check(&sealed);
    }
}

/// The bytes as a batch whose header fits them; none where there are too few.
pub fn sealed(data: &[u8]) -> Option<Vec<u8>> {
    if data.len() < BATCH_HEADER_BYTES {
        return None;
    }
    let mut batch = data.to_vec();
    let length = (batch.len() - LOG_OVERHEAD) as i32;
    batch[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    batch[MAGIC_AT] = 2;
    let crc = crc32c(&batch[CRC_START..]);
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    Some(batch)
}

/// A client takes batch after batch off what it fetched.
fn stream(data: &[u8]) {
    let mut rest = Bytes::copy_from_slice(data);
    let mut left = rest.len();
    while let Ok(Some(_)) = Batch::take(&mut rest) {
        assert!(rest.len() < left, "a batch of no bytes");
        left = rest.len();
    }
}

fn check(data: &[u8]) {
    // Hostile bytes may be no batch: why is not compared, only that all readers agree.
    let header = BatchHeader::parse(data).ok();
    let whole = header.filter(|h| h.size == data.len() && h.crc_matches(data));
    let checked = Checked::from_client(data).ok();
    if let Some(checked) = checked {
        assert_eq!(Some(checked.header), whole);
    }
    let stored = checked.and_then(|checked| look_into(&checked, data));
    let read = Batch::decode(Bytes::copy_from_slice(data)).ok();
    assert_eq!(read.is_some(), whole.is_some(), "one view takes it");
    let (Some(batch), Some(whole)) = (read, whole) else {
        // The broker looks for times in batches that it stored, and believes none of them.
        look(data);
        return;
    };
    let theirs = &batch.header;
    assert_eq!(*theirs, whole);
    let records = records(&batch);
    let looked = look(data);
    let Some(records) = records else {
        let compressed = whole.codec() != Ok(Compression::None);
        assert!(stored.is_none() || compressed, "what is stored can be read");
        return;
    };
    if let Some(all_keyed) = stored {
        assert_eq!(records.len() as i32, whole.record_count, "as it says");
        let keyed = records.iter().all(|record| record.key.is_some());
        assert_eq!(all_keyed, keyed, "whether all have keys");
    }
    assert!(records.len() as i64 <= i64::from(theirs.record_count).max(0));
    if theirs.is_control() {
        records.iter().for_each(|record| {
            // Either outcome is right for a key that is none.
            let _ = ControlKind::of(record);
        });
    }
    same_answers(&batch, &records, looked);
    rebuild(&batch, &records);
}

/// Whether all records have keys; none where the broker refuses them.
fn look_into(checked: &Checked, data: &[u8]) -> Option<bool> {
    if let Some(records) = checked.records {
        return Some(records.all_keyed);
    }
    let config = TopicConfig {
        message_timestamp_type: TimestampType::LogAppendTime,
        ..TopicConfig::clone(&TopicConfig::defaults())
    };
    let rules = RecordValidator::of(&config, 0);
    let records = check_compressed(&checked.header, data, rules, RecordSizeLimit::of(&config));
    records.ok().map(|records| records.all_keyed)
}

/// The newest record that the broker finds, by offset and time; none where it gives up.
type Newest = Option<Option<(i64, i64)>>;

fn look(data: &[u8]) -> Newest {
    let middle = BatchHeader::parse(data).map_or(0, |h| h.max_timestamp);
    // What it finds is compared for another search, which goes through all of the records.
    let _ = search(data, TimestampQuery::AtOrAfter(middle));
    search(data, TimestampQuery::Newest)
}

/// What the broker finds; none where it gives up.
fn search(data: &[u8], wanted: TimestampQuery) -> Option<Option<(i64, i64)>> {
    // Hostile bytes: an error is as good as an answer.
    let mut search = Search::new(data, Offset::MIN, wanted).ok()?;
    while !search.step().ok()? {}
    Some(search.found().map(|r| (r.offset.0, r.timestamp_ms)))
}

/// All records, where all can be read.
fn records(batch: &Batch) -> Option<Vec<Record>> {
    batch
        .records(DECOMPRESSED_BYTES_MAX)
        .ok()?
        .collect::<Result<_, _>>()
        .ok()
}

/// What a client can read the broker finds its way in, and to the same answer.
fn same_answers(batch: &Batch, records: &[Record], newest: Newest) {
    let header = &batch.header;
    // By delta, because the last offset of an arbitrary header may overflow.
    let deltas = 0..=i64::from(header.last_offset_delta);
    let outside =
        |record: &Record| !deltas.contains(&record.offset.wrapping_sub(header.base_offset.0));
    if header.record_count < 0 || records.iter().any(outside) {
        return;
    }
    if batch.header.is_log_append_time() {
        return;
    }
    let mut expected: Option<(i64, i64)> = None;
    for record in records {
        if expected.is_none_or(|(_, newest)| record.timestamp_ms > newest) {
            expected = Some((record.offset, record.timestamp_ms));
        }
    }
    assert_eq!(newest, Some(expected), "the newest record");
}

/// The same records in a new batch are the same when read.
fn rebuild(batch: &Batch, records: &[Record]) {
    let compression = match batch.compression() {
        Ok(compression) if !records.is_empty() => compression,
        Ok(_) | Err(CompressError::Unknown { .. }) => return,
        Err(error) => panic!("records were read: {error}"),
    };
    let mut builder = BatchBuilder::new(compression);
    for record in records {
        builder
            .push(record)
            .expect("records that were read can be written");
    }
    if builder.bytes_uncompressed() > DECOMPRESSED_BYTES_MAX {
        return;
    }
    let rebuilt = Batch::decode(builder.build().expect("compresses")).expect("just built");
    let mut again = self::records(&rebuilt).expect("just built");
    assert_eq!(again.len(), records.len());
    for (again, record) in again.iter_mut().zip(records) {
        again.offset = record.offset;
        assert_eq!(again, record);
    }
}

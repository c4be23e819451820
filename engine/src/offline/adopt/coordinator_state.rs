//! Loads Kafka's coordinator state from its internal topics: offsets, groups, transactional IDs and share groups.
//!
//! The result is what Kafka's coordinators would load from the same logs, minus the group members.

use super::scan::ScanError;
use bytes::Bytes;
use millrace_coord::classic::records::GroupValue;
use millrace_coord::codec::{RecordError, RecordReader};
use millrace_coord::records::{OffsetValue, RecordKey};
use millrace_coord::share::records::{ShareKey, ShareStateRecord};
use millrace_coord::txn::TxnState;
use millrace_coord::txn::records::{TxnValue, decode_key};
use millrace_records::BatchHeader;
use millrace_records::control::outcome;
use millrace_records::key_values::{self, KeyValue};
use millrace_rt::{self as rt, File, OpenOptions};
use millrace_storage::log::index::segment_path;
use millrace_types::limits::{BATCH_HEADER_BYTES, IO_BYTES_MAX};
use millrace_types::{Offset, Producer, ProducerEpoch};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Types of records in the groups' topic that hold committed offsets.
const OFFSETS: [i16; 2] = [0, 1];
const CLASSIC_GROUP: i16 = 2;
/// Epochs of a consumer group, epochs and states of a share group, and epochs and topology of a streams group.
const GROUPS: [i16; 8] = [3, 6, 11, 12, 15, 17, 20, 23];
/// Members, and state that is useless without members.
const MEMBERS: [i16; 12] = [4, 5, 7, 8, 10, 13, 14, 16, 18, 19, 21, 22];

/// An offset committed in a transaction that is still open.
#[derive(Clone, Debug)]
pub struct PendingTxnOffset {
    pub producer: Producer,
    pub group: String,
    pub record: KeyValue,
}

/// The state of all coordinators of one Kafka broker.
#[derive(Default, Debug)]
pub struct CoordinatorState {
    /// The records of each group, by its name.
    pub groups: BTreeMap<String, Vec<KeyValue>>,
    pub pending: Vec<PendingTxnOffset>,
    pub transactions: BTreeMap<String, TxnValue>,
    /// The last snapshot of each share-partition, and the updates after it.
    pub shares: BTreeMap<ShareKey, Vec<KeyValue>>,
    /// Groups of an unknown protocol, of which only the offsets are taken.
    pub unknown: BTreeSet<String>,
}

/// A segment of a partition's log: the offset that names its file, and how many bytes of the file belong to it.
#[derive(Clone, Copy, Debug)]
pub struct SegmentExtent {
    pub file: Offset,
    pub bytes: u64,
}

/// A record and its position in the log.
struct Record<'a> {
    header: &'a BatchHeader,
    offset: Offset,
    key: &'a Bytes,
    value: Option<&'a Bytes>,
}

impl CoordinatorState {
    /// Reads one partition of the groups' topic.
    pub async fn groups(
        &mut self,
        dir: &Path,
        parts: &[SegmentExtent],
        start: Offset,
        now_ms: i64,
    ) -> Result<(), ScanError> {
        let latest = Latest::read(dir, parts, start).await?;
        for (key, (_, value)) in latest.records {
            self.group_record(key, value, now_ms)
                .map_err(|error| ScanError::file(dir, error))?;
        }
        for (producer, (epoch, records)) in latest.open {
            for (_, record) in records {
                let (_, group) =
                    kind_and_name(&record.key).map_err(|error| ScanError::file(dir, error))?;
                check_offset(&record.key, record.value.as_deref())
                    .map_err(|error| ScanError::file(dir, error))?;
                let producer = Producer {
                    id: producer,
                    epoch,
                };
                self.pending.push(PendingTxnOffset {
                    producer,
                    group,
                    record,
                });
            }
        }
        Ok(())
    }

    fn group_record(&mut self, key: Bytes, value: Bytes, now_ms: i64) -> Result<(), RecordError> {
        let (kind, group) = kind_and_name(&key)?;
        check_offset(&key, Some(&value[..]))?;
        let value = match kind {
            CLASSIC_GROUP => without_members(&value, now_ms)?,
            _ if OFFSETS.contains(&kind) || GROUPS.contains(&kind) => value,
            _ if MEMBERS.contains(&kind) => return Ok(()),
            _ => {
                self.unknown.insert(group);
                return Ok(());
            }
        };
        let record = KeyValue {
            key,
            value: Some(value),
        };
        self.groups.entry(group).or_default().push(record);
        Ok(())
    }

    /// Reads one partition of the transactions' topic.
    pub async fn transactions(
        &mut self,
        dir: &Path,
        parts: &[SegmentExtent],
        start: Offset,
    ) -> Result<(), ScanError> {
        each_record(dir, parts, start, |record| {
            let Some(id) = decode_key(record.key)? else {
                return Ok(());
            };
            match record.value {
                Some(value) => self.transactions.insert(id, TxnValue::decode(value)?),
                None => self.transactions.remove(&id),
            };
            Ok(())
        })
        .await
    }

    /// Reads one partition of the share groups' topic.
    pub async fn shares(
        &mut self,
        dir: &Path,
        parts: &[SegmentExtent],
        start: Offset,
    ) -> Result<(), ScanError> {
        each_record(dir, parts, start, |record| {
            let value = record.value.map(|value| &value[..]);
            let Some((of, said)) = ShareStateRecord::decode(record.key, value)? else {
                return Ok(());
            };
            let as_it_is = KeyValue {
                key: record.key.clone(),
                value: record.value.cloned(),
            };
            match said {
                ShareStateRecord::Snapshot(None) => {
                    self.shares.remove(&of);
                }
                ShareStateRecord::Snapshot(Some(_)) => {
                    self.shares.insert(of, vec![as_it_is]);
                }
                ShareStateRecord::Update(_) => {
                    if let Some(records) = self.shares.get_mut(&of) {
                        records.push(as_it_is);
                    }
                }
            }
            Ok(())
        })
        .await
    }

    /// Whether a coordinator will end the transaction that a producer has open in a partition.
    pub fn will_end(&self, producer_id: i64, topic: &str, index: i32) -> bool {
        self.transactions.values().any(|txn| {
            let has_partition = txn
                .partitions
                .get(topic)
                .is_some_and(|p| p.contains(&index));
            is_open(txn) && txn.producer.id == producer_id && has_partition
        })
    }

    /// The largest producer id of any transactional id; -1 if there is none.
    pub fn producer_id_max(&self) -> i64 {
        let ids = self.transactions.values();
        let ids = ids.map(|txn| txn.producer.id.max(txn.next_producer_id));
        ids.max().unwrap_or(-1)
    }
}

/// Whether markers of a transaction are still to be written.
pub fn is_open(txn: &TxnValue) -> bool {
    txn.state == TxnState::Ongoing || txn.state.is_prepared()
}

/// The last committed record of every key.
#[derive(Default)]
struct Latest {
    records: BTreeMap<Bytes, (Offset, Bytes)>,
    /// Open transactions by producer id: the producer's epoch, and its records with their offsets.
    open: BTreeMap<i64, (ProducerEpoch, Vec<(Offset, KeyValue)>)>,
}

impl Latest {
    async fn read(dir: &Path, parts: &[SegmentExtent], start: Offset) -> Result<Latest, ScanError> {
        let mut latest = Latest::default();
        each_record(dir, parts, start, |record| {
            latest.take(record);
            Ok(())
        })
        .await?;
        Ok(latest)
    }

    fn take(&mut self, record: Record) {
        let (header, offset) = (record.header, record.offset);
        if header.is_control() {
            let ended = self.open.remove(&header.producer_id);
            if outcome(record.key) == Some(true) {
                for (offset, record) in ended.into_iter().flat_map(|(_, records)| records) {
                    self.put(offset, record);
                }
            }
            return;
        }
        let said = KeyValue {
            key: record.key.clone(),
            value: record.value.cloned(),
        };
        if header.is_transactional() {
            let open = self.open.entry(header.producer_id).or_default();
            open.0 = header.producer_epoch;
            open.1.push((offset, said));
            return;
        }
        if said.value.is_none() {
            // A transaction that is still open must not restore the record when it commits.
            for (_, records) in self.open.values_mut() {
                records.retain(|(_, record)| record.key != said.key);
            }
        }
        self.put(offset, said);
    }

    /// Stores a record unless a newer one is known: a transaction that commits late does not replace what was committed
    /// after its own record.
    fn put(&mut self, offset: Offset, record: KeyValue) {
        let known = self.records.get(&record.key);
        if known.is_some_and(|(known, _)| *known > offset) {
            return;
        }
        match record.value {
            Some(value) => self.records.insert(record.key, (offset, value)),
            None => self.records.remove(&record.key),
        };
    }
}

/// The names of all groups or transactional ids that have a record in a partition.
pub async fn names(
    dir: &Path,
    parts: &[SegmentExtent],
    start: Offset,
) -> Result<BTreeSet<String>, ScanError> {
    let latest = Latest::read(dir, parts, start).await?;
    let open = latest.open.into_values().flat_map(|(_, records)| records);
    let open = open.map(|(_, record)| record.key);
    let keys = latest.records.into_keys().chain(open);
    let names: Result<_, RecordError> = keys.map(|key| Ok(kind_and_name(&key)?.1)).collect();
    names.map_err(|error| ScanError::file(dir, error))
}

/// The type and the name that all keys in the groups' and the transactions' topic begin with.
fn kind_and_name(key: &[u8]) -> Result<(i16, String), RecordError> {
    let mut r = RecordReader::plain(key);
    Ok((r.i16()?, r.string()?))
}

/// Rejects a committed offset that a coordinator would skip, after which its group would start at `auto.offset.reset`.
fn check_offset(key: &[u8], value: Option<&[u8]>) -> Result<(), RecordError> {
    match (RecordKey::decode(key)?, value) {
        (Some(RecordKey::Offset { .. }), Some(value)) => OffsetValue::decode(value).map(drop),
        _ => Ok(()),
    }
}

/// A classic group after its last member has left.
fn without_members(value: &[u8], now_ms: i64) -> Result<Bytes, RecordError> {
    let value = GroupValue::decode(value)?;
    let state_ms = if value.members.is_empty() {
        value.state_ms
    } else {
        now_ms
    };
    let left = GroupValue {
        protocol: None,
        leader: None,
        members: Vec::new(),
        state_ms,
        ..value
    };
    Ok(left.encode())
}

/// Calls `take` with every record that has a key, from an offset on, in log order.
async fn each_record(
    dir: &Path,
    parts: &[SegmentExtent],
    start: Offset,
    mut take: impl FnMut(Record) -> Result<(), RecordError>,
) -> Result<(), ScanError> {
    for part in parts {
        let path = segment_path(dir, part.file, "log");
        each_batch_of_file(&path, part.bytes, |header, batch| {
            if header.next_offset() <= start {
                return Ok(());
            }
            let records = key_values::records(batch).map_err(|e| e.to_string())?;
            for (offset, (key, value)) in (header.base_offset.0..).zip(&records) {
                let Some(key) = key else { continue };
                let record = Record {
                    header: &header,
                    offset: Offset(offset),
                    key,
                    value: value.as_ref(),
                };
                let taken = take(record);
                taken.map_err(|e| format!("offset {offset}: {e}"))?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Calls `take` with each complete batch in the first `bytes` of a file.
pub async fn each_batch_of_file(
    path: &Path,
    bytes: u64,
    mut take: impl FnMut(BatchHeader, &[u8]) -> Result<(), String>,
) -> Result<(), ScanError> {
    let failed = |why: String| ScanError::file(path, why);
    let file = File::open(path, OpenOptions::new().read(true)).await;
    let file = file.map_err(|e| failed(e.to_string()))?;
    let (mut at, mut held) = (0, Vec::new());
    while at < bytes {
        let read = file.read_at(at, IO_BYTES_MAX).await;
        let read = read.map_err(|e| failed(e.to_string()))?;
        let count = (bytes - at).min(IO_BYTES_MAX as u64) as usize;
        if read.len() < count {
            return Err(failed(format!("ends before byte {bytes}")));
        }
        held.extend_from_slice(&read[..count]);
        at += count as u64;
        let done = each_batch(&held, &mut take);
        held.drain(..done.map_err(failed)?);
        rt::yield_if_needed().await;
    }
    file.close().await.map_err(|e| failed(e.to_string()))
}

/// Calls `take` with each complete batch at the front of these bytes, and returns how many bytes they have.
fn each_batch(
    bytes: &[u8],
    mut take: impl FnMut(BatchHeader, &[u8]) -> Result<(), String>,
) -> Result<usize, String> {
    let mut done = 0;
    while bytes.len() - done >= BATCH_HEADER_BYTES {
        let header = BatchHeader::parse(&bytes[done..]).map_err(|e| e.to_string())?;
        let Some(batch) = bytes[done..].get(..header.size) else {
            break;
        };
        if !header.crc_matches(batch) {
            let at = header.base_offset;
            return Err(format!(
                "the batch at offset {at} does not match its CRC-32C"
            ));
        }
        take(header, batch)?;
        done += header.size;
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_coord::classic::records::MemberValue;
    use millrace_records::build;

    fn header(offset: Offset, producer: Option<i64>, control: bool) -> BatchHeader {
        let of = producer.map(|id| (id, 3, -1));
        let attributes = i16::from(producer.is_some()) << 4 | i16::from(control) << 5;
        let batch = build::with_attributes(build::batch(1, b"", 1, of), attributes);
        let mut header = BatchHeader::parse(&batch).unwrap();
        header.base_offset = offset;
        header
    }

    /// Records at ascending offsets: producer id of the transaction if any, key or end of the transaction, value.
    fn latest(said: &[(Option<i64>, &'static str, Option<&'static str>)]) -> Latest {
        let mut latest = Latest::default();
        for (offset, (producer, key, value)) in (0..).zip(said) {
            let (is_end, key) = match *key {
                "commit" => (true, Bytes::from_static(&[0, 0, 0, 1])),
                "abort" => (true, Bytes::from_static(&[0, 0, 0, 0])),
                key => (false, Bytes::from(key)),
            };
            latest.take(Record {
                header: &header(Offset(offset), *producer, is_end),
                offset: Offset(offset),
                key: &key,
                value: value.map(Bytes::from).as_ref(),
            });
        }
        latest
    }

    fn text(bytes: &Bytes) -> &str {
        std::str::from_utf8(bytes).unwrap()
    }

    fn found(latest: &Latest) -> Vec<(&str, &str)> {
        let all = latest.records.iter();
        all.map(|(key, (_, value))| (text(key), text(value)))
            .collect()
    }

    #[test]
    fn the_last_word_on_a_key_counts() {
        let said = [
            (None, "a", Some("1")),
            (None, "b", Some("1")),
            (None, "a", Some("2")),
            (None, "b", None),
        ];
        assert_eq!(found(&latest(&said)), [("a", "2")]);
    }

    #[test]
    fn transactions_count_from_their_commit_on_and_undo_nothing_newer() {
        let said = [
            (Some(7), "a", Some("in 7")),
            (Some(7), "b", Some("in 7")),
            (Some(8), "c", Some("in 8")),
            (Some(9), "d", Some("in 9")),
            (None, "b", Some("newer")),
            (Some(7), "commit", None),
            (Some(8), "abort", None),
        ];
        let latest = latest(&said);
        assert_eq!(found(&latest), [("a", "in 7"), ("b", "newer")]);
        let open: Vec<i64> = latest.open.keys().copied().collect();
        assert_eq!(open, [9]);
        assert_eq!(latest.open[&9].0, ProducerEpoch(3), "the producer's epoch");
    }

    #[test]
    fn what_is_deleted_is_not_committed_later() {
        let said = [
            (Some(7), "a", Some("in 7")),
            (None, "a", None),
            (Some(7), "commit", None),
        ];
        assert!(found(&latest(&said)).is_empty());
    }

    fn key(kind: i16, group: &str) -> Bytes {
        let length = (group.len() as i16).to_be_bytes();
        [&kind.to_be_bytes()[..], &length, group.as_bytes()]
            .concat()
            .into()
    }

    #[test]
    fn offset_of_a_newer_format_is_rejected() {
        let key = millrace_coord::records::offset_record("g", "t", 0, None).key;
        // The version, then an offset, empty metadata and a commit time.
        let value = |version: u8| Bytes::from([&[0, version][..], &[0; 18][..]].concat());
        let mut coordinators = CoordinatorState::default();
        let newer = coordinators.group_record(key.clone(), value(99), 0);
        assert!(matches!(newer, Err(RecordError::Version(99))), "{newer:?}");
        coordinators.group_record(key, value(2), 0).unwrap();
        assert_eq!(coordinators.groups["g"].len(), 1);
    }

    #[test]
    fn members_are_left_and_groups_of_other_protocols_are_named() {
        let mut coordinators = CoordinatorState::default();
        let value = GroupValue {
            protocol_type: "consumer".into(),
            generation: 4,
            protocol: Some("range".into()),
            leader: Some("m".into()),
            state_ms: 10,
            members: vec![MemberValue {
                member: "m".into(),
                instance: None,
                client_id: "c".into(),
                client_host: "/h".into(),
                rebalance_timeout_ms: 1,
                session_timeout_ms: 1,
                subscription: Bytes::new(),
                assignment: Bytes::new(),
            }],
        };
        let empty = Bytes::from_static(&[0, 0]);
        coordinators
            .group_record(key(CLASSIC_GROUP, "g"), value.encode(), 99)
            .unwrap();
        coordinators
            .group_record(key(5, "g"), empty.clone(), 99)
            .unwrap();
        coordinators
            .group_record(key(99, "future"), empty.clone(), 99)
            .unwrap();
        assert_eq!(coordinators.unknown, BTreeSet::from(["future".to_string()]));
        let records = &coordinators.groups["g"];
        assert_eq!((coordinators.groups.len(), records.len()), (1, 1));
        let left = GroupValue::decode(records[0].value.as_ref().unwrap()).unwrap();
        assert_eq!((left.generation, left.members.len()), (4, 0));
        assert_eq!(left.state_ms, 99, "the last one leaves with the adoption");

        for kind in 17..=23 {
            let record = coordinators.group_record(key(kind, "streams"), empty.clone(), 99);
            record.unwrap();
        }
        let kinds = coordinators.groups["streams"]
            .iter()
            .map(|record| record.key[1]);
        assert_eq!(
            (Vec::from_iter(kinds), coordinators.unknown.len()),
            (vec![17, 20, 23], 1)
        );
        for bad in [
            &b""[..],
            b"\0\x01\0",
            b"\0\x01\0\x05abc",
            b"\0\x01\0\x01\xff",
        ] {
            assert!(
                coordinators
                    .group_record(Bytes::from_static(bad), empty.clone(), 99)
                    .is_err()
            );
        }
    }
}

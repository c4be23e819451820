//! A partition of the simulated source. It remembers everything that it has ever had, for the checks.

use millrace_records::{BatchHeader, DELETE_HORIZON, build, control, stamp};
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, Producer, ProducerEpoch};
use std::collections::{BTreeMap, BTreeSet};

/// A key, and a value or a tombstone.
pub type Record = (u8, Option<u64>);

#[derive(Clone)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Vec<u8>,
    /// By offset. Empty for a marker.
    pub records: Vec<(i64, Record)>,
}

/// Batches by base offset.
pub type Batches = BTreeMap<i64, Batch>;

#[derive(Default)]
pub struct SourceLog {
    pub leader: i32,
    pub epoch: i32,
    pub start: i64,
    /// The log start offset after a crash.
    pub durable_start: i64,
    /// Clients cannot rely on the records below this offset.
    pub highest_start: i64,
    /// The high watermark.
    pub end: i64,
    /// The records above the high watermark, which no fetch returns.
    pub uncommitted: i64,
    /// As compaction has left them.
    pub served: Batches,
    /// As they were written.
    pub written: Batches,
    /// `written` before each truncation.
    pub abandoned: Vec<Batches>,
    /// The first offset of each producer's open transaction.
    pub open: BTreeMap<i64, i64>,
    /// The base offsets of the batches of committed transactions.
    pub committed: BTreeSet<i64>,
    sequences: BTreeMap<i64, i32>,
    /// When compaction may remove the tombstones of a batch, by base offset.
    horizons: BTreeMap<i64, i64>,
}

fn body(base: i64, records: &[(i64, Record)]) -> Vec<u8> {
    let mut body = Vec::new();
    for (offset, (key, value)) in records {
        let value = value.map(|value| value.to_be_bytes().repeat(1 + value as usize % 40));
        build::put_record(
            &mut body,
            0,
            (offset - base) as i32,
            Some(&[*key]),
            value.as_deref(),
        );
    }
    body
}

impl SourceLog {
    pub fn at(leader: i32, start: i64) -> SourceLog {
        SourceLog {
            leader,
            start,
            durable_start: start,
            highest_start: start,
            end: start,
            ..SourceLog::default()
        }
    }

    fn push(&mut self, mut bytes: Vec<u8>, records: Vec<(i64, Record)>) {
        stamp(&mut bytes, Offset(self.end), LeaderEpoch(self.epoch));
        let header = BatchHeader::parse(&bytes).expect("the batch was built here");
        let batch = Batch {
            header,
            bytes,
            records,
        };
        self.served.insert(self.end, batch.clone());
        self.written.insert(self.end, batch);
        self.end = header.next_offset().0;
    }

    pub fn append(&mut self, producer: i64, is_transactional: bool, records: &[Record]) {
        let records: Vec<(i64, Record)> = (self.end..).zip(records.iter().copied()).collect();
        let sequence = self.sequences.entry(producer).or_default();
        let mut bytes = build::batch(
            records.len() as i32,
            &body(self.end, &records),
            rt::wall_ms(),
            Some((producer, 0, *sequence)),
        );
        *sequence += records.len() as i32;
        if is_transactional {
            bytes = build::transactional(bytes);
            self.open.entry(producer).or_insert(self.end);
        }
        self.push(bytes, records);
    }

    pub fn end_transaction(&mut self, producer: i64, commits: bool) {
        let Some(first) = self.open.remove(&producer) else {
            return;
        };
        let own = self
            .written
            .range(first..)
            .filter(|(_, batch)| commits && batch.header.producer_id == producer);
        self.committed.extend(own.map(|(base, _)| *base));
        self.push(
            control::marker(
                Producer {
                    id: producer,
                    epoch: ProducerEpoch(0),
                },
                0,
                commits,
                rt::wall_ms(),
            ),
            Vec::new(),
        );
    }

    pub fn last_stable(&self) -> i64 {
        self.open.values().copied().min().unwrap_or(self.end)
    }

    pub fn delete_before(&mut self, offset: i64) {
        self.durable_start = self.start;
        self.start = self.start.max(offset);
        self.highest_start = self.highest_start.max(offset);
    }

    /// Loses the batches from `offset` on, as in an unclean election. No transaction may span it.
    pub fn truncate(&mut self, offset: i64) {
        self.abandoned.push(self.written.clone());
        self.written.split_off(&offset);
        self.served.split_off(&offset);
        self.committed.split_off(&offset);
        self.open.retain(|_, first| *first < offset);
        (self.end, self.epoch) = (offset, self.epoch + 1);
    }

    /// Compacts all but the last batch as Kafka does: a tombstone stays for `delete_retention_ms` after the pass that first sees it.
    pub fn compact(&mut self, delete_retention_ms: i64) {
        let Some((&last, _)) = self.served.last_key_value() else {
            return;
        };
        let records = self
            .served
            .range(..last)
            .flat_map(|(_, batch)| &batch.records);
        let latest: BTreeMap<u8, i64> = records.map(|(offset, (key, _))| (*key, *offset)).collect();
        let now_ms = rt::wall_ms();
        self.served.retain(|base, batch| {
            if *base == last {
                return true;
            }
            let horizon_ms = *self
                .horizons
                .entry(*base)
                .or_insert(now_ms + delete_retention_ms);
            batch.records.retain(|(offset, (key, value))| {
                latest[key] == *offset && (value.is_some() || now_ms < horizon_ms)
            });
            batch.header.record_count = batch.records.len() as i32;
            if batch.records.iter().any(|(_, (_, value))| value.is_none()) {
                batch.header.attributes |= DELETE_HORIZON;
                batch.header.base_timestamp = horizon_ms;
            }
            batch.bytes = build::with_header(&batch.header, &body(*base, &batch.records));
            !batch.records.is_empty()
        });
    }

    /// Like a broker, returns an incomplete batch at the limit, and with `at_least_one` exceeds the limit for the first.
    pub fn read(&self, offset: i64, bytes_max: usize, at_least_one: bool) -> Vec<u8> {
        let from = self
            .served
            .range(..=offset)
            .next_back()
            .filter(|(_, batch)| batch.header.next_offset().0 > offset);
        let (mut bytes, mut bytes_max) = (Vec::new(), bytes_max);
        for (_, batch) in self.served.range(from.map_or(offset, |(base, _)| *base)..) {
            if bytes.is_empty() && at_least_one {
                bytes_max = bytes_max.max(batch.bytes.len());
            }
            bytes.extend(&batch.bytes);
            if bytes.len() >= bytes_max {
                break;
            }
        }
        bytes.truncate(bytes_max);
        bytes
    }
}

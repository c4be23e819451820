//! The client of a recovery run for one single-partition topic: it records what is acknowledged, and reads the log back.

use super::model::{Entry, Model, Observed};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::CONVERGENCE_TIMEOUT;
use crate::sim::invariants::{Check, Violation, liveness};
use bytes::Bytes;
use millrace_records::reader::Records;
use millrace_records::{BatchHeader, Compression};
use millrace_rt as rt;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_wire::record::Record;
use std::collections::BTreeMap;
use std::time::Duration;

const DELETE_RECORDS_VERSION: i16 = 1;
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// A request is given up after this long: the partition may be unavailable for the rest of the episode.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// How a topic deletes records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cleanup {
    /// By DeleteRecords; its retention outlasts the run unless a clock is wrong.
    OnRequest,
    /// By a retention of seconds.
    Retention,
    Compaction,
}

impl Cleanup {
    pub const ALL: [Cleanup; 3] = [Cleanup::OnRequest, Cleanup::Retention, Cleanup::Compaction];

    pub fn topic(self) -> &'static str {
        match self {
            Cleanup::OnRequest => "retained",
            Cleanup::Retention => "expiring",
            Cleanup::Compaction => "compacted",
        }
    }

    fn configs(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Cleanup::OnRequest => &[("retention.ms", "1800000"), ("segment.ms", "5000")],
            Cleanup::Retention => &[("retention.ms", "1000"), ("segment.ms", "300")],
            Cleanup::Compaction => &[
                ("cleanup.policy", "compact"),
                ("segment.ms", "100"),
                ("min.cleanable.dirty.ratio", "0.01"),
                ("delete.retention.ms", "100"),
            ],
        }
    }
}

pub struct Workload {
    pub cleanup: Cleanup,
    pub model: Model,
    client: Client,
    next_value: u64,
}

impl Workload {
    pub fn new(cleanup: Cleanup) -> Workload {
        Workload {
            cleanup,
            model: Model::default(),
            client: Client::of(cleanup.topic()),
            next_value: 0,
        }
    }

    pub async fn create_topic(&mut self, min_isr: u64) {
        let min_isr = min_isr.to_string();
        let common = [
            ("min.insync.replicas", min_isr.as_str()),
            ("file.delete.delay.ms", "700"),
        ];
        let configs = [self.cleanup.configs(), &common].concat();
        self.client.create_topic(1, 3, &configs).await;
    }

    /// Produces one batch, with a record or a tombstone (`false`) for each key. Returns the records if they were acknowledged.
    pub async fn send(
        &mut self,
        keys: &[(u8, bool)],
        value_bytes: usize,
        acks: i16,
    ) -> Vec<(i64, Entry)> {
        let mut builder = BatchBuilder::new(Compression::None);
        let mut entries = Vec::new();
        for &(key, has_value) in keys {
            self.next_value += 1;
            let value = has_value.then_some(self.next_value);
            let padded = |value: u64| [&vec![0; value_bytes][..], &value.to_be_bytes()].concat();
            let record = Record {
                timestamp_ms: rt::wall_ms(),
                key: Some(Bytes::from(vec![key])),
                value: value.map(padded).map(Bytes::from),
                ..Record::default()
            };
            builder.push(&record).expect("a small record");
            entries.push(Entry { key, value });
        }
        let batch = builder.build().expect("without compression");
        let deadline = rt::now() + REQUEST_TIMEOUT;
        while rt::now() < deadline {
            if let Some(Ok(base)) = self.client.append_batch(0, batch.clone(), acks).await {
                return (base..).zip(entries).collect();
            }
            rt::sleep(RETRY_BACKOFF).await;
        }
        let tombstones = entries.iter().filter(|entry| entry.value.is_none());
        self.model
            .maybe_deleted
            .extend(tombstones.map(|entry| entry.key));
        Vec::new()
    }

    /// Like [`Workload::send`], with `acks=all`.
    pub async fn produce(&mut self, keys: &[(u8, bool)], value_bytes: usize) -> Check {
        let acknowledged = self.send(keys, value_bytes, -1).await;
        self.promise(acknowledged)
    }

    /// Adds records to those that must survive.
    pub fn promise(&mut self, records: Vec<(i64, Entry)>) -> Check {
        for (offset, entry) in records {
            if let Some(before) = self.model.acknowledged.insert(offset, entry) {
                let what = format!(
                    "{}: {before:?} and {entry:?} at {offset}",
                    self.cleanup.topic()
                );
                return Err(Violation::new(
                    "one record is acknowledged at an offset",
                    what,
                ));
            }
        }
        Ok(())
    }

    pub async fn delete_records(&mut self, offset: i64) {
        self.model.deletable_below = self.model.deletable_below.max(offset);
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: self.cleanup.topic().into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset,
                }],
            }],
            timeout_ms: 500,
        };
        let deadline = rt::now() + REQUEST_TIMEOUT;
        while rt::now() < deadline {
            let response = self
                .client
                .call_leader(0, &request, DELETE_RECORDS_VERSION)
                .await;
            if response.is_some_and(|response| response.topics[0].partitions[0].error_code == 0) {
                self.model.deleted_below = self.model.deleted_below.max(offset);
                return;
            }
            self.client.forget_leader(0);
            rt::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Reads the current leader's log and compares it with the model.
    pub async fn check(&mut self) -> Check {
        let deadline = rt::now() + CONVERGENCE_TIMEOUT;
        let settled_at = rt::now() + REQUEST_TIMEOUT;
        let log = loop {
            let log = self.read().await;
            // The high watermark may still be on its way to records that were acknowledged with `acks=1`.
            let is_settled =
                |log: &Observed| log.log_end >= self.model.end() || rt::now() > settled_at;
            if let Some(log) = log.filter(is_settled) {
                break log;
            }
            if rt::now() > deadline {
                return Err(liveness::stuck(&format!(
                    "{} cannot be read",
                    self.cleanup.topic()
                )));
            }
            rt::sleep(RETRY_BACKOFF).await;
        };
        match self.cleanup {
            Cleanup::OnRequest => self.model.check_retained(&log),
            Cleanup::Retention => self.model.check_from_log_start(&log),
            Cleanup::Compaction => self.model.check_compacted(&log),
        }
    }

    /// `None` if a request fails: leadership or the log start offset may have moved.
    async fn read(&mut self) -> Option<Observed> {
        let log_start = self.client.earliest(0).await?;
        let log_end = self.client.latest(0).await?;
        let (mut records, mut next) = (BTreeMap::new(), log_start);
        while next < log_end {
            let bytes = self
                .client
                .fetch(0, next)
                .await
                .filter(|bytes| !bytes.is_empty())?;
            let mut rest = &bytes[..];
            while let Ok(header) = BatchHeader::parse(rest) {
                let (batch, others) = rest.split_at(header.size);
                records.extend(entries(&header, batch).await);
                (next, rest) = (header.next_offset().0, others);
            }
        }
        Some(Observed {
            log_start,
            log_end,
            records,
        })
    }
}

async fn entries(header: &BatchHeader, batch: &[u8]) -> Vec<(i64, Entry)> {
    let mut records = Records::of(header, batch).expect("an uncompressed batch");
    let mut entries = Vec::new();
    while let Some(record) = records.next().await.expect("an intact batch") {
        // The value ends with the number; the header count follows.
        let number = |rest: &[u8]| {
            u64::from_be_bytes(*rest[..rest.len() - 1].last_chunk().expect("eight bytes"))
        };
        let entry = Entry {
            key: record.key.expect("every record has a key")[0],
            value: record.has_value.then(|| number(record.rest)),
        };
        entries.push((header.base_offset.0 + i64::from(record.offset_delta), entry));
    }
    entries
}

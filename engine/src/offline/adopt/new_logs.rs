//! Repartitions Kafka's coordinator state to match the coordinators here, and writes it as Kafka log files, which are then adopted like any
//! others.

use super::coordinator_state::{CoordinatorState, is_open};
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::txn::records::encode_key;
use millrace_coord::{GROUP_TOPIC, partition_of};
use millrace_records::key_values::{KeyValue, build, build_of_transaction, parts};
use millrace_records::stamp;
use millrace_rt as rt;
use millrace_storage::log::index::segment_path;
use millrace_types::{LeaderEpoch, Offset, Producer};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// The size from which a log continues in a new file.
const FILE_BYTES: usize = 64 << 20;

/// Number of partitions of each of the coordinators' topics, by its name.
pub type PartitionCounts = BTreeMap<&'static str, i32>;

/// Records for one partition.
#[derive(Default, Debug)]
pub struct PartitionRecords {
    plain: Vec<KeyValue>,
    /// Records of open transactions, with their producers.
    open: Vec<(Producer, KeyValue)>,
}

/// The records for the coordinators here, by topic and partition.
pub type NewLogs = BTreeMap<(&'static str, i32), PartitionRecords>;

/// Distributes the state to the partitions that it belongs to.
pub fn distribute(coordinators: CoordinatorState, counts: &PartitionCounts) -> NewLogs {
    let mut new_logs = NewLogs::new();
    let place = |topic: &'static str, name: &str| (topic, partition_of(name, counts[topic]));
    for (group, records) in coordinators.groups {
        let to = new_logs.entry(place(GROUP_TOPIC, &group)).or_default();
        to.plain.extend(records);
    }
    for (of, records) in coordinators.shares {
        let to = new_logs
            .entry(place(SHARE_TOPIC, &of.to_string()))
            .or_default();
        to.plain.extend(records);
    }
    // The partitions of the groups' topic that each open transaction has here, by producer id.
    let mut groups_of: BTreeMap<i64, BTreeSet<i32>> = BTreeMap::new();
    for pending in coordinators.pending {
        let to = place(GROUP_TOPIC, &pending.group);
        let partitions = groups_of.entry(pending.producer.id).or_default();
        partitions.insert(to.1);
        let to = new_logs.entry(to).or_default();
        to.open.push((pending.producer, pending.record));
    }
    for (id, mut txn) in coordinators.transactions {
        if is_open(&txn) {
            txn.partitions.remove(GROUP_TOPIC);
            if let Some(partitions) = groups_of.remove(&txn.producer.id) {
                txn.partitions.insert(GROUP_TOPIC.to_string(), partitions);
            }
        }
        let to = new_logs.entry(place(TXN_TOPIC, &id)).or_default();
        to.plain.push(KeyValue {
            key: encode_key(&id),
            value: Some(txn.encode()),
        });
    }
    new_logs
}

impl PartitionRecords {
    /// Writes the records as the log files of a partition, beginning at an offset.
    pub async fn write(&self, dir: &Path, begin: Offset, epoch: LeaderEpoch) -> io::Result<()> {
        let now_ms = rt::wall_ms();
        let mut file = File::new(dir, begin, epoch);
        for part in parts(&self.plain) {
            file.add(&build(part, now_ms), part.len()).await?;
        }
        for (producer, record) in &self.open {
            let one = std::slice::from_ref(record);
            file.add(&build_of_transaction(one, now_ms, *producer), 1)
                .await?;
        }
        file.end().await
    }
}

/// A log file that is being written.
struct File<'a> {
    dir: &'a Path,
    epoch: LeaderEpoch,
    base: Offset,
    next: Offset,
    bytes: Vec<u8>,
}

impl<'a> File<'a> {
    fn new(dir: &'a Path, base: Offset, epoch: LeaderEpoch) -> File<'a> {
        File {
            dir,
            epoch,
            base,
            next: base,
            bytes: Vec::new(),
        }
    }

    async fn add(&mut self, batch: &[u8], records: usize) -> io::Result<()> {
        if self.bytes.len() >= FILE_BYTES {
            self.end().await?;
        }
        let from = self.bytes.len();
        self.bytes.extend_from_slice(batch);
        stamp(&mut self.bytes[from..], self.next, self.epoch);
        self.next += records as i64;
        Ok(())
    }

    async fn end(&mut self) -> io::Result<()> {
        let path = segment_path(self.dir, self.base, "log");
        rt::fs::write_atomic(&path, &self.bytes).await?;
        self.base = self.next;
        self.bytes.clear();
        Ok(())
    }
}

//! Helpers that start a simulated node, create topics, append, fetch and verify. Fetches check the CRC of every batch.

use bytes::Bytes;
use millrace_engine::api::{Broker, EngineConfig, Mailboxes};
use millrace_engine::offline::inspect::{self, Directories, Finding, Level, Summary};
use millrace_meta::{Command, Overrides};
use millrace_records::{BatchHeader, build};
use millrace_rt as rt;
use millrace_storage::requests::{Acks, AppendItem, FetchItem, FetchOptions};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::PathBuf;
use std::time::Duration;

/// A record batch. The value of its first record is `fill`, repeated `bytes` times; the others are empty.
#[derive(Clone, Copy)]
pub struct Batch {
    pub fill: u8,
    pub bytes: usize,
    pub records: i32,
    pub timestamp_ms: i64,
    /// Id and first sequence of an idempotent producer, of epoch 0.
    pub producer: Option<(i64, i32)>,
}

impl Batch {
    pub fn new(fill: u8, bytes: usize) -> Batch {
        Batch {
            fill,
            bytes,
            records: 1,
            timestamp_ms: 1_000 + i64::from(fill),
            producer: None,
        }
    }

    pub fn encode(self) -> Vec<u8> {
        self.encode_records(None)
    }

    pub fn encode_with_key(self, key: &[u8]) -> Vec<u8> {
        self.encode_records(Some(key))
    }

    fn encode_records(self, key: Option<&[u8]>) -> Vec<u8> {
        let value = vec![self.fill; self.bytes];
        let mut body = Vec::new();
        for delta in 0..self.records {
            let value = if delta == 0 { &value[..] } else { &[] };
            build::put_record(&mut body, 0, delta, key, Some(value));
        }
        let producer = self.producer.map(|(id, sequence)| (id, 0, sequence));
        build::batch(self.records, &body, self.timestamp_ms, producer)
    }
}

pub fn config() -> EngineConfig {
    let mut config = EngineConfig::new("/data".into());
    config.memory_bytes = 1;
    config.retention_check = Some(Duration::from_secs(3600));
    config
}

/// The default configuration with some of Kafka's broker settings.
pub fn config_with(settings: &[(&str, &str)]) -> EngineConfig {
    let mut config = config();
    config.broker_settings.extend(owned(settings));
    config
}

fn owned(settings: &[(&str, &str)]) -> Overrides {
    let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
    settings.iter().map(owned).collect()
}

/// Starts all shards of a node. Returns the error if one of them does not start.
pub async fn try_start(config: EngineConfig, shards: usize) -> Result<Vec<Broker>, String> {
    let boxes = Mailboxes::new(shards);
    let starting: Vec<_> = (0..shards)
        .map(|i| {
            let start = Broker::start(config.clone(), i, boxes.clone());
            rt::spawn_joined(rt::Class::Network, start)
        })
        .collect();
    let mut brokers = Vec::new();
    for one in starting {
        brokers.push(one.await.map_err(|e| e.to_string())?);
    }
    Ok(brokers)
}

/// Starts all shards of a node.
pub async fn start_with(config: EngineConfig, shards: usize) -> Vec<Broker> {
    let started = try_start(config, shards).await;
    started.unwrap_or_else(|e| panic!("start: {e}"))
}

/// Starts all shards of a node with the default configuration.
pub async fn start_shards(shards: usize) -> Vec<Broker> {
    start_with(config(), shards).await
}

/// Starts a node of one shard with the default configuration.
pub async fn start() -> Broker {
    start_shards(1).await.remove(0)
}

/// A node that several tests share.
pub struct Setup {
    pub config: fn() -> EngineConfig,
    /// Created at startup if the first of them does not exist.
    pub topics: &'static [Topic],
}

/// A topic of a [`Setup`].
pub struct Topic {
    pub id: TopicId,
    pub name: &'static str,
    pub partitions: i32,
    pub settings: &'static [(&'static str, &'static str)],
}

impl Setup {
    /// Starts all shards of the node.
    pub async fn start(&self, shards: usize) -> Vec<Broker> {
        let brokers = start_with((self.config)(), shards).await;
        if brokers[0].image().topic(self.topics[0].name).is_none() {
            for t in self.topics {
                create_topic_with(&brokers[0], t.id, t.name, t.partitions, t.settings).await;
            }
        }
        brokers
    }
}

/// Settings of a topic with small segments that keeps all records.
pub const KEEP_ALL: &[(&str, &str)] = &[("segment.bytes", "1048576"), ("retention.ms", "-1")];

/// Stops all shards cleanly.
pub async fn close(brokers: &[Broker]) {
    let closing: Vec<_> = brokers
        .iter()
        .map(|broker| {
            let broker = broker.clone();
            rt::spawn_joined(rt::Class::Network, async move { broker.close().await })
        })
        .collect();
    for one in closing {
        one.await.unwrap_or_else(|e| panic!("close: {e}"));
    }
}

/// Creates a topic that keeps all records.
pub async fn create_topic(
    broker: &Broker,
    id: TopicId,
    name: &str,
    partitions: i32,
    segment_bytes: u64,
) {
    let segment_bytes = segment_bytes.to_string();
    let settings = [
        ("segment.bytes", segment_bytes.as_str()),
        ("retention.ms", "-1"),
    ];
    create_topic_with(broker, id, name, partitions, &settings).await;
}

/// Creates a topic with these settings.
pub async fn create_topic_with(
    broker: &Broker,
    id: TopicId,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) {
    let command = Command::CreateTopic {
        id,
        name: name.into(),
        internal: false,
        partitions,
        replication_factor: 1,
        has_automatic_replicas: false,
        assignment: Vec::new(),
        overrides: owned(settings),
    };
    broker.metadata.propose(command).await.unwrap();
}

/// Appends a batch and returns its base offset.
pub async fn append(
    broker: &Broker,
    partition: PartitionId,
    batch: Vec<u8>,
) -> Result<i64, String> {
    let batch = Bytes::from(batch);
    let item = AppendItem { partition, batch };
    let done = broker
        .partitions
        .append(vec![item], Acks::All)
        .await
        .remove(0);
    done.map(|a| a.base_offset.0).map_err(|e| e.to_string())
}

/// The batch headers of one fetch from `offset`. Empty at the end of the log.
pub async fn fetch(
    broker: &Broker,
    partition: PartitionId,
    offset: i64,
) -> Result<Vec<BatchHeader>, String> {
    fetch_with(broker, partition, offset, |header, _| header).await
}

/// Like [`fetch`], but returns what `map` makes of each batch's header and bytes.
pub async fn fetch_with<T>(
    broker: &Broker,
    partition: PartitionId,
    offset: i64,
    map: impl Fn(BatchHeader, &[u8]) -> T,
) -> Result<Vec<T>, String> {
    fetch_at_most(broker, partition, offset, 1 << 20, map).await
}

/// Like [`fetch_with`], with the partition's limit of the response.
pub async fn fetch_at_most<T>(
    broker: &Broker,
    partition: PartitionId,
    offset: i64,
    max_bytes: usize,
    map: impl Fn(BatchHeader, &[u8]) -> T,
) -> Result<Vec<T>, String> {
    let item = FetchItem {
        partition,
        offset: Offset(offset),
        max_bytes,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let options = FetchOptions {
        max_wait: Duration::ZERO,
        min_bytes: 1,
        max_bytes: 1 << 20,
        read_committed: false,
    };
    let fetched = broker.partitions.fetch(vec![item], options).await.remove(0);
    let fetched = fetched.map_err(|e| e.to_string())?;
    let mut batches = Vec::new();
    for chunk in &fetched.records {
        let mut rest = chunk.as_ref();
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).unwrap();
            assert!(header.crc_matches(rest));
            let (batch, others) = rest.split_at(header.size);
            rest = others;
            batches.push(map(header, batch));
        }
    }
    Ok(batches)
}

/// Offset and leader epoch of every batch that has records from `offset` on.
pub async fn read(broker: &Broker, partition: PartitionId, mut offset: i64) -> Vec<(i64, i32)> {
    let mut out = Vec::new();
    loop {
        let batches = fetch(broker, partition, offset).await;
        let batches = batches.unwrap_or_else(|e| panic!("fetch: {e}"));
        let Some(last) = batches.last() else {
            return out;
        };
        let next = last.next_offset();
        let wanted = batches.iter().filter(|b| b.next_offset() > Offset(offset));
        out.extend(wanted.map(|b| (b.base_offset.0, b.leader_epoch.0)));
        offset = next.0;
    }
}

pub async fn verify() -> (Vec<Finding>, Summary) {
    let mut findings = Vec::new();
    let dirs = Directories::new("/data".into(), None);
    let summary = inspect::verify(&dirs, &mut |f| findings.push(f.clone()))
        .await
        .expect("readable");
    (findings, summary)
}

/// Files that `verify` reports as corrupt.
pub fn damaged_files(findings: &[Finding]) -> Vec<PathBuf> {
    let damage = findings.iter().filter(|f| f.level == Level::Damage);
    damage.map(|f| f.file.clone()).collect()
}

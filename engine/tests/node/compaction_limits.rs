//! Tests that the memory and the I/O rate of a compaction do not shrink with the number of shards.

use crate::node;
use millrace_engine::api::Broker;
use millrace_meta::{Command, ConfigEdit};
use millrace_records::build;
use millrace_rt as rt;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::collections::BTreeSet;
use std::time::Duration;

const TOPIC: TopicId = TopicId([7; 16]);
const BATCHES: u64 = 10;
const KEYS_PER_BATCH: u64 = 100;
const KEYS: u64 = BATCHES * KEYS_PER_BATCH;
/// Long enough for the cleaner to find the logs complete.
const BACKOFF: Duration = Duration::from_secs(10);
const RATE: &str = "log.cleaner.io.max.bytes.per.second";

fn batch(number: u64) -> Vec<u8> {
    let mut body = Vec::new();
    for delta in 0..KEYS_PER_BATCH {
        let key = (number * KEYS_PER_BATCH + delta).to_be_bytes();
        build::put_record(&mut body, 0, delta as i32, Some(&key), Some(&[0; 100]));
    }
    build::batch(KEYS_PER_BATCH as i32, &body, 1, None)
}

/// Starts a node, and writes each key twice to the closed segments of each partition.
async fn start(shards: usize, partitions: i32, setting: (&str, &str)) -> Vec<Broker> {
    let backoff_ms = BACKOFF.as_millis().to_string();
    let config = node::config_with(&[("log.cleaner.backoff.ms", &backoff_ms), setting]);
    let brokers = node::start_with(config, shards).await;
    // One batch per segment.
    let settings = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "16000"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    node::create_topic_with(&brokers[0], TOPIC, "t", partitions, &settings).await;
    for index in 0..partitions {
        for number in (0..BATCHES).chain(0..=BATCHES) {
            let id = PartitionId::new(TOPIC, index);
            node::append(&brokers[0], id, batch(number)).await.unwrap();
        }
    }
    brokers
}

#[derive(Debug, Default)]
struct Cost {
    passes: u64,
    bytes: u64,
    seconds: f64,
}

fn compact(shards: usize, partitions: i32, setting: (&'static str, &'static str)) -> Cost {
    Sim::new(1, SimConfig::default()).block_on(async move {
        let began = rt::now() + BACKOFF;
        let brokers = start(shards, partitions, setting).await;
        let owner = |index| brokers[0].owner(PartitionId::new(TOPIC, index));
        let owners: BTreeSet<usize> = (0..partitions).map(owner).collect();
        assert_eq!(owners.len(), partitions as usize, "a shard per partition");
        loop {
            rt::sleep(Duration::from_millis(50)).await;
            let (mut cost, mut removed) = (Cost::default(), 0);
            for broker in &brokers {
                let counters = broker.metrics().counters.compaction;
                assert_eq!(counters.failures, 0);
                cost.passes += counters.passes;
                cost.bytes += counters.moved_bytes;
                removed += counters.removed_records;
            }
            cost.seconds = rt::now().since(began).as_secs_f64();
            if removed == KEYS * partitions as u64 {
                return cost;
            }
            assert!(cost.seconds < 600.0, "{removed} records removed: {cost:?}");
        }
    })
}

#[test]
fn every_shard_has_the_whole_dedupe_buffer() {
    // Room for 1,200 keys.
    let setting = ("log.cleaner.dedupe.buffer.size", "32000");
    for shards in [1, 8, 64] {
        assert_eq!(compact(shards, 1, setting).passes, 1, "{shards} shards");
    }
}

#[test]
fn shards_share_the_io_rate_whether_one_or_all_compact() {
    for (shards, partitions) in [(1, 1), (8, 1), (8, 8)] {
        let cost = compact(shards, partitions, (RATE, "50000"));
        let rate = cost.bytes as f64 / cost.seconds;
        assert!(
            (40_000.0..=52_000.0).contains(&rate),
            "{partitions} of {shards} shards: {cost:?}"
        );
    }
}

#[test]
fn new_io_rate_applies_to_a_running_compaction() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let broker = start(1, 1, (RATE, "1")).await.remove(0);
        let passes = || broker.metrics().counters.compaction.passes;
        rt::sleep(2 * BACKOFF).await;
        assert_eq!(passes(), 0);
        let edit = ConfigEdit::set([(RATE.to_string(), Some("1000000".to_string()))]);
        let command = Command::SetBrokerConfig { node: None, edit };
        broker.metadata.propose(command).await.unwrap();
        rt::sleep(Duration::from_secs(2)).await;
        assert_eq!(passes(), 1);
    });
}

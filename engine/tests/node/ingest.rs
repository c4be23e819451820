//! Tests of loads that run into a limit: many producers, and many segments.

use crate::fetch_shards::assert_detects;
use crate::node::{self, append, create_topic, create_topic_with, Batch};
use millrace_engine::api::plant::Plant;
use millrace_engine::api::{Acks, AppendItem, Broker, Limit};
use millrace_engine::rt;
use millrace_engine::rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_engine::types::{PartitionId, TopicId};
use std::time::Duration;

const TOPIC: TopicId = TopicId([8; 16]);
const FIRST: PartitionId = PartitionId::new(TOPIC, 0);

fn batch_of(producer: i64, sequence: i32) -> Vec<u8> {
    let producer = Some((producer, sequence));
    Batch {
        producer,
        ..Batch::new(1, 10)
    }
    .encode()
}

async fn append_all(broker: &Broker, batches: impl Iterator<Item = (i32, Vec<u8>)>) {
    let items = batches.map(|(index, batch)| AppendItem {
        partition: PartitionId::new(TOPIC, index),
        batch: batch.into(),
    });
    let results = broker.partitions.append(items.collect(), Acks::All).await;
    assert!(results.iter().all(Result::is_ok));
}

async fn start_for_jobs() -> Broker {
    let mut config = node::config();
    config.retention_check = Some(Duration::from_secs(60));
    let broker = node::start_with(config, 1).await.remove(0);
    create_topic(&broker, TOPIC, "t", 20, 1 << 30).await;
    broker
}

/// A new producer writes one batch to every partition.
async fn run_job(broker: &Broker, producer: i64) {
    append_all(broker, (0..20).map(|index| (index, batch_of(producer, 0)))).await;
}

#[test]
fn idle_producers_are_evicted_to_stay_within_the_budget() {
    let test = || {
        Sim::new(1, SimConfig::default()).block_on(async {
            let broker = start_for_jobs().await;
            for job in 0..80 {
                run_job(&broker, job).await;
                let metrics = broker.metrics();
                if metrics.producer_bytes > metrics.producer_bytes_max * 9 / 8 {
                    return Err(format!("{} bytes after {job} jobs", metrics.producer_bytes));
                }
                rt::sleep(Duration::from_secs(15)).await;
            }
            Ok(())
        })
    };
    assert_detects(Plant::ProducerStateUnbounded, test);
}

#[test]
fn active_producers_are_kept_above_the_budget_and_reported() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let broker = start_for_jobs().await;
        let is_reported = || {
            let limits = broker.metrics().limits;
            limits
                .iter()
                .any(|one| one.limit == Limit::ProducerState && one.is_recent)
        };
        for job in 0..80 {
            run_job(&broker, job).await;
        }
        assert!(is_reported());
        assert_eq!(
            append(&broker, FIRST, batch_of(0, 0)).await,
            Ok(0),
            "a retry"
        );
        rt::sleep(Duration::from_secs(450)).await;
        let metrics = broker.metrics();
        assert!(metrics.producer_bytes <= metrics.producer_bytes_max && !is_reported());
    });
}

#[test]
fn a_stop_leaves_many_segments_to_the_journal_in_time() {
    const SEGMENTS: i64 = 400;
    let sim = Sim::new(2, SimConfig::default());
    sim.block_on(async {
        let broker = node::start().await;
        let settings = [("segment.ms", "1000"), ("retention.ms", "-1")];
        create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
        let old = |n| Batch {
            timestamp_ms: n * 10_000,
            ..Batch::new(1, 10)
        };
        append_all(&broker, (0..SEGMENTS).map(|n| (0, old(n).encode()))).await;
        let disk = Sim::handle().disk();
        disk.latency_spike(Duration::from_millis(20), Duration::from_secs(60));
        let began = rt::now();
        broker.close().await.unwrap();
        let took = rt::now() - began;
        assert!((3..6).contains(&took.as_secs()), "{took:?}");
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        let broker = node::start().await;
        assert_eq!(node::read(&broker, FIRST, 0).await.len() as i64, SEGMENTS);
    });
}

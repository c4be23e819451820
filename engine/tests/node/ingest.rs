//! Tests of produce workloads that reach a limit: many producers, connections, batches and segments.

use crate::node::{self, Batch, append, create_topic, create_topic_with};
use millrace_engine::api::{Broker, Limit, OverheadKind};
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::{PartitionId, TopicId};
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
    if broker.image().topic("t").is_none() {
        create_topic(&broker, TOPIC, "t", 20, 1 << 30).await;
    }
    broker
}

/// Each of the producers writes one batch to every partition.
async fn run_jobs(broker: &Broker, producers: std::ops::Range<i64>) {
    let of_producer = |producer| (0..20).map(move |index| (index, batch_of(producer, 0)));
    append_all(broker, producers.flat_map(of_producer)).await;
}

fn is_reported(broker: &Broker, limit: Limit) -> bool {
    let limits = broker.metrics().limits;
    limits.iter().any(|one| one.limit == limit && one.is_recent)
}

/// Runs jobs until the node admits no new producer. Returns their number.
async fn fill_producer_memory(broker: &Broker) -> Result<i64, String> {
    let mut jobs = 0;
    while broker.partitions.admits_new_producer() {
        run_jobs(broker, jobs..jobs + 5).await;
        jobs += 5;
        let metrics = broker.metrics();
        if metrics.producer_bytes > metrics.producer_bytes_max {
            return Err(format!(
                "{} bytes after {jobs} jobs",
                metrics.producer_bytes
            ));
        }
    }
    Ok(jobs)
}

#[test]
fn producer_state_limit_blocks_new_producers_and_keeps_idempotence() -> Result<(), String> {
    Sim::new(1, SimConfig::default()).block_on(async {
        let broker = start_for_jobs().await;
        let jobs = fill_producer_memory(&broker).await?;
        assert!(jobs > 900, "{jobs}");
        assert!(is_reported(&broker, Limit::ProducerState));
        for job in (0..jobs).step_by(37) {
            assert_eq!(append(&broker, FIRST, batch_of(job, 0)).await, Ok(job));
        }
        assert_eq!(append(&broker, FIRST, batch_of(0, 1)).await, Ok(jobs));
        assert!(append(&broker, FIRST, batch_of(1, 2)).await.is_err());
        rt::sleep(Duration::from_secs(310)).await;
        assert!(broker.partitions.admits_new_producer());
        Ok(())
    })
}

#[test]
fn packed_producer_stays_idempotent_after_restart() -> Result<(), String> {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start_for_jobs().await;
        run_jobs(&broker, 0..50).await;
        run_jobs(&broker, 50..100).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::POWER_LOST);
    match sim.block_on(async { append(&node::start().await, FIRST, batch_of(3, 0)).await }) {
        Ok(3) => Ok(()),
        other => Err(format!("the retry got {other:?}")),
    }
}

#[test]
fn producers_are_not_packed_while_rollback_is_possible() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let mut config = node::config();
        config.feature_level_max = FeatureLevel::V0;
        let broker = node::start_with(config, 1).await.remove(0);
        create_topic(&broker, TOPIC, "t", 20, 1 << 30).await;
        for job in 0..80 {
            run_jobs(&broker, job..job + 1).await;
        }
        let metrics = broker.metrics();
        assert_eq!(metrics.unpacked_producer_bytes, metrics.producer_bytes);
        assert!(is_reported(&broker, Limit::ProducerState));
        assert!(broker.partitions.admits_new_producer());
        rt::sleep(Duration::from_secs(310)).await;
        assert!(broker.metrics().producer_bytes <= metrics.producer_bytes_max);
    });
}

fn overhead(broker: &Broker, kind: OverheadKind) -> usize {
    let all = broker.metrics().overhead_bytes;
    all.iter().find(|(of, _)| *of == kind).unwrap().1
}

#[test]
fn cache_shrinks_for_overhead_and_grows_back() -> Result<(), String> {
    Sim::new(1, SimConfig::default()).block_on(async {
        let broker = start_for_jobs().await;
        for _ in 0..32 {
            append(&broker, FIRST, Batch::new(1, 500_000).encode())
                .await
                .unwrap();
        }
        rt::sleep(Duration::from_secs(5)).await;
        let before = broker.metrics();
        assert!(before.cache_bytes > 14 << 20 && !is_reported(&broker, Limit::Overhead));
        let charge = broker.charge(OverheadKind::Connections, 9 << 20);
        if broker.metrics().cache_bytes > 7 << 20 {
            return Err(format!("{} bytes are cached", broker.metrics().cache_bytes));
        }
        rt::sleep(Duration::from_secs(2)).await;
        assert!(is_reported(&broker, Limit::Overhead));
        drop(charge);
        assert!(broker.metrics().cache_bytes_left > 15 << 20);
        Ok(())
    })
}

#[test]
fn appends_wait_for_writeback_when_overhead_shrinks_cache() {
    let peak_bytes = |overhead_bytes| {
        Sim::new(1, SimConfig::default()).block_on(async {
            let broker = start_for_jobs().await;
            let _connections = broker.charge(OverheadKind::Connections, overhead_bytes);
            let mut peak = 0;
            for n in 0..160 {
                let batch = Batch::new(1, 200_000).encode();
                append_all(&broker, [(n % 20, batch)].into_iter()).await;
                peak = peak.max(broker.metrics().cache_bytes);
            }
            peak
        })
    };
    assert!(peak_bytes(0) > 15 << 20);
    let squeezed = peak_bytes(12 << 20);
    assert!(squeezed < 7 << 20, "{squeezed}");
}

#[test]
fn indexes_thinned_under_memory_pressure_find_every_record() {
    const BATCHES: i64 = 20_000;
    let sim = Sim::new(1, SimConfig::default());
    let check_reads = async |broker: &Broker| {
        for offset in (0..BATCHES).step_by(1_999) {
            let read = node::read(broker, FIRST, offset).await;
            assert_eq!(read.len() as i64, BATCHES - offset);
        }
    };
    sim.block_on(async {
        let broker = node::start().await;
        create_topic_with(&broker, TOPIC, "t", 1, &[("index.interval.bytes", "0")]).await;
        let batch = |n| Batch {
            timestamp_ms: rt::wall_ms() + n,
            ..Batch::new(1, 10)
        };
        append_all(&broker, (1..BATCHES).map(|n| (0, batch(n).encode()))).await;
        rt::sleep(Duration::from_secs(2)).await;
        let dense = overhead(&broker, OverheadKind::Partitions);
        let _connections = broker.charge(OverheadKind::Connections, 7 << 20);
        append_all(&broker, [(0, batch(BATCHES).encode())].into_iter()).await;
        rt::sleep(Duration::from_secs(2)).await;
        let thin = overhead(&broker, OverheadKind::Partitions);
        assert!(dense > 400_000 && thin < 20_000, "{dense}, {thin}");
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async { check_reads(&node::start().await).await });
}

#[test]
fn slow_shutdown_leaves_remaining_segments_in_journal() {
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
        disk.latency_spike(Duration::from_millis(40), Duration::from_secs(60));
        let began = rt::now();
        broker.close().await.unwrap();
        let took = rt::now() - began;
        assert!((40..43).contains(&took.as_secs()), "{took:?}");
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        let broker = node::start().await;
        assert_eq!(node::read(&broker, FIRST, 0).await.len() as i64, SEGMENTS);
    });
}

//! Tests of the pool of recycled segment files: which files enter it, its bounds, and when it returns its disk space.

use crate::injected_bugs::assert_detects;
use crate::node::{self, Batch, append, create_topic_with, damaged_files, start_with, verify};
use millrace_base::injected_bug::InjectedBug;
use millrace_engine::api::{Broker, EngineConfig};
use millrace_meta::Command;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_types::limits::DISK_CHECK_BYTES_MAX;
use millrace_types::{Offset, PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([5; 16]);
const ID: PartitionId = PartitionId::new(TOPIC, 0);
const MIB: u64 = 1 << 20;
/// Ten batches fill a segment.
const BATCH_BYTES: usize = 100_000;
const FIRST_SEGMENT: &str = "/data/topics/t-0/00000000000000000000.log";

async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

async fn create(broker: &Broker, id: TopicId, name: &str, segment_bytes: u64) {
    let segment_bytes = segment_bytes.to_string();
    let settings = [
        ("segment.bytes", segment_bytes.as_str()),
        ("retention.ms", "-1"),
        ("file.delete.delay.ms", "0"),
    ];
    create_topic_with(broker, id, name, 1, &settings).await;
}

async fn produce(broker: &Broker, id: PartitionId, fill: u8, batches: i64) {
    for _ in 0..batches {
        let batch = Batch::new(fill, BATCH_BYTES).encode();
        append(broker, id, batch).await.unwrap();
    }
}

/// A simulation whose stopped node has `segments` closed segments, and an active one that is half full.
fn with_segments(segments: i64, segment_bytes: u64) -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = node::start().await;
        create(&broker, TOPIC, "t", segment_bytes).await;
        let per_segment = (segment_bytes / MIB * 10) as i64;
        produce(&broker, ID, 1, segments * per_segment + 5).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    sim
}

/// Starts the node, and appends large batches so that the log wants recycled files. They fit into the active segment.
async fn resume(config: EngineConfig) -> Broker {
    let broker = start_with(config, 1).await.remove(0);
    produce(&broker, ID, 1, 3).await;
    sleep_ms(1_250).await;
    broker
}

async fn delete_before(broker: &Broker, offset: i64) {
    let deleted = broker.partitions.delete_records(ID, Offset(offset)).await;
    deleted.unwrap();
    sleep_ms(200).await;
}

fn pooled() -> Vec<PathBuf> {
    let files = Sim::handle().disk().files().into_iter();
    files.filter(|f| f.starts_with("/data/pool")).collect()
}

fn exists(path: &str) -> bool {
    Sim::handle().disk().read_raw(Path::new(path)).is_some()
}

fn ensure(holds: bool, violation: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| violation.to_string())
}

#[test]
fn new_segments_reuse_deleted_files() {
    let sim = with_segments(2, MIB);
    sim.block_on(async {
        let broker = resume(node::config()).await;
        delete_before(&broker, 20).await;
        assert_eq!(pooled().len(), 2);
        assert!(broker.metrics().segment_pool_bytes > 20 * BATCH_BYTES as u64);
        produce(&broker, ID, 2, 15).await;
        broker.close().await.unwrap();
        let metrics = broker.metrics();
        assert_eq!(
            (metrics.recycled_segments, metrics.segment_pool_bytes),
            (2, 0)
        );
    });
    sim.crash(CrashPolicy::POWER_LOST);
    let (findings, _) = sim.block_on(verify());
    assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new());
    let found = sim.block_on(async { node::read(&node::start().await, ID, 20).await });
    assert!(found.iter().map(|(offset, _)| *offset).eq(20..43));
}

#[test]
fn large_file_is_not_used_for_a_small_segment() {
    with_segments(1, 3 * MIB).block_on(async {
        let broker = resume(node::config()).await;
        produce(&broker, ID, 1, 7).await;
        sleep_ms(1_250).await;
        delete_before(&broker, 35).await;
        assert_eq!(pooled().len(), 1);
        let small = TopicId([6; 16]);
        create(&broker, small, "small", MIB).await;
        produce(&broker, PartitionId::new(small, 0), 2, 15).await;
        broker.close().await.unwrap();
        assert_eq!(broker.metrics().recycled_segments, 0);
    });
}

/// Deletes the first two segments, of which a reader holds the first.
async fn delete_under_reader(broker: &Broker) -> Result<(), String> {
    delete_before(broker, 20).await;
    assert!(!exists(FIRST_SEGMENT));
    ensure(pooled().len() == 1, "an open file was pooled")
}

#[test]
fn file_of_a_slow_fetch_is_not_pooled() {
    for is_opened in [false, true] {
        let result = with_segments(2, MIB).block_on(async {
            let broker = resume(node::config()).await;
            if is_opened {
                // Leaves the later batches out of the read cache.
                node::fetch_at_most(&broker, ID, 0, 1, |_, _| ())
                    .await
                    .unwrap();
            }
            // Stalls the fetch's next disk operation: the open, or else the read.
            let (stall, window) = (Duration::from_secs(30), Duration::from_micros(10));
            Sim::handle().disk().latency_spike(stall, window);
            let reader = broker.clone();
            let _fetch =
                rt::spawn_joined(
                    Class::Network,
                    async move { node::fetch(&reader, ID, 0).await },
                );
            sleep_ms(1).await;
            delete_under_reader(&broker).await
        });
        assert_eq!(result, Ok(()));
    }
}

#[test]
fn file_that_the_scrubber_reads_is_not_pooled() -> Result<(), String> {
    let config = EngineConfig {
        scrub_bytes_per_second: 1_000,
        scrub_pause: Duration::from_millis(500),
        ..node::config()
    };
    with_segments(2, MIB).block_on(async { delete_under_reader(&resume(config).await).await })
}

#[test]
fn hard_linked_backup_is_not_overwritten() -> Result<(), String> {
    let sim = with_segments(1, MIB);
    let (disk, backup) = (sim.disk(), Path::new("/backup"));
    disk.hard_link(Path::new(FIRST_SEGMENT), backup);
    let before = disk.read_raw(backup);
    sim.block_on(async {
        let broker = resume(node::config()).await;
        delete_before(&broker, 10).await;
        produce(&broker, ID, 2, 10).await;
        broker.close().await.unwrap();
    });
    ensure(
        disk.read_raw(backup) == before,
        "the backup was overwritten",
    )
}

/// Recovery could truncate the file under its old name, after another partition has filled it.
#[test]
fn old_name_of_a_pooled_file_does_not_survive_a_power_cut() {
    assert_detects(InjectedBug::PooledFileKeepsOldName, || {
        let sim = with_segments(1, MIB);
        sim.block_on(async {
            delete_before(&resume(node::config()).await, 10).await;
            assert_eq!(pooled().len(), 1);
        });
        sim.crash(CrashPolicy::POWER_LOST);
        sim.block_on(async { ensure(!exists(FIRST_SEGMENT), "the old name is back") })
    });
}

#[test]
fn pool_stays_within_its_limit() {
    for (limit, files) in [(0, 0), (2 * MIB, 2)] {
        with_segments(3, MIB).block_on(async {
            let config = EngineConfig {
                segment_pool_bytes: Some(limit),
                ..node::config()
            };
            let broker = resume(config).await;
            delete_before(&broker, 30).await;
            assert_eq!(pooled().len(), files);
            assert!(!exists("/data/topics/t-0/00000000000000000020.log"));
        });
    }
}

#[test]
fn files_of_idle_logs_and_deleted_topics_are_not_pooled() {
    with_segments(2, MIB).block_on(async {
        let broker = node::start().await;
        delete_before(&broker, 10).await;
        assert!(!exists(FIRST_SEGMENT) && pooled().is_empty());
        produce(&broker, ID, 1, 3).await;
        let delete = Command::DeleteTopic { id: TOPIC };
        broker.metadata.propose(delete).await.unwrap();
        sleep_ms(1_000).await;
        assert!(pooled().is_empty());
    });
}

#[test]
fn unused_files_expire_after_two_retention_checks_or_a_minute() {
    for (check_s, lifetime_s) in [(40, 80), (1, 60)] {
        with_segments(1, MIB).block_on(async {
            let config = EngineConfig {
                retention_check: Some(Duration::from_secs(check_s)),
                ..node::config()
            };
            let broker = resume(config).await;
            delete_before(&broker, 10).await;
            sleep_ms((lifetime_s - 1) * 1_000).await;
            assert_eq!(pooled().len(), 1);
            sleep_ms(2_000).await;
            assert!(pooled().is_empty());
            assert_eq!(broker.metrics().segment_pool_bytes, 0);
        });
    }
}

#[test]
fn slow_log_takes_no_file_that_it_would_not_fill() {
    with_segments(1, MIB).block_on(async {
        let broker = resume(node::config()).await;
        delete_before(&broker, 10).await;
        let slow = TopicId([6; 16]);
        create(&broker, slow, "slow", MIB).await;
        produce(&broker, PartitionId::new(slow, 0), 2, 2).await;
        sleep_ms(1_000).await;
        assert_eq!(broker.metrics().recycled_segments, 0);
        produce(&broker, PartitionId::new(slow, 0), 2, 1).await;
        sleep_ms(1_000).await;
        assert_eq!(broker.metrics().recycled_segments, 1);
    });
}

#[test]
fn pool_counts_as_free_space_and_is_emptied_when_space_runs_low() {
    let sim = with_segments(24, MIB);
    sim.block_on(async {
        let broker = resume(node::config()).await;
        let before = broker.metrics().disk.free;
        delete_before(&broker, 240).await;
        sleep_ms(2_000).await;
        assert_eq!(pooled().len(), 24);
        let (disk, room) = (sim.disk(), broker.metrics().disk);
        assert!(room.free > before + 10 * MIB, "{before}, then {room:?}");
        // Even the smallest grant needs a part of the pool's space.
        disk.set_capacity(disk.used() + room.kept - DISK_CHECK_BYTES_MAX - 4 * MIB);
        for _ in 0..3_000 {
            sleep_ms(1).await;
            assert!(!broker.metrics().disk.full);
        }
        assert!(pooled().is_empty());
        produce(&broker, ID, 2, 1).await;
        assert_eq!(disk.refused(), 0);
    });
}

#[test]
fn pool_is_emptied_at_shutdown_or_after_the_next_startup() {
    for is_clean in [true, false] {
        let sim = with_segments(2, MIB);
        sim.block_on(async {
            let broker = resume(node::config()).await;
            delete_before(&broker, 20).await;
            if is_clean {
                broker.close().await.unwrap();
            }
            assert_eq!(pooled().len(), if is_clean { 0 } else { 2 });
        });
        sim.crash(CrashPolicy::Process);
        let (findings, _) = sim.block_on(verify());
        assert!(!findings.iter().any(|f| f.file.starts_with("/data/pool")));
        sim.block_on(async {
            let brokers = node::start_shards(2).await;
            sleep_ms(1_000).await;
            assert!(pooled().is_empty());
            assert_eq!(node::read(&brokers[0], ID, 20).await.len(), 8);
        });
    }
}

#[test]
fn index_files_of_an_interrupted_deletion_are_removed() {
    let left = ["sum", "index"].map(|extension| FIRST_SEGMENT.replace("log", extension));
    let sim = with_segments(2, MIB);
    sim.block_on(async {
        delete_before(&resume(node::config()).await, 10).await;
        for path in &left {
            rt::fs::write_atomic(Path::new(path), b"old").await.unwrap();
        }
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = node::start().await;
        sleep_ms(1_000).await;
        assert!(!left.iter().any(|path| exists(path)));
        assert_eq!(node::read(&broker, ID, 10).await.len(), 18);
    });
}

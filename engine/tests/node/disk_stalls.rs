//! Tests that a stalled disk does not block the partitions on a node's other disks.

use crate::node::{self, Batch, close, create_topic_with, start_with};
use millrace_engine::api::{Broker, EngineConfig, OnFatal, SmallParts};
use millrace_records::build;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::path::Path;
use std::time::Duration;

/// With two shards, the even partitions are on shard 0 and in [`FIRST`], and the odd ones on shard 1 and in [`SECOND`].
const TOPIC: TopicId = TopicId([6; 16]);
const FIRST: &str = "/data";
const SECOND: &str = "/disk2";
const THIRD: &str = "/disk3";
const FILE_BYTES: usize = 256 << 10;
const FILES_MAX: usize = 3;
const CACHE_BYTES: usize = 2 << 20;
const BATCH_BYTES: usize = 50_000;
/// Fills 40 journal files.
const BATCHES: usize = 200;
const STALL: Duration = Duration::from_secs(600);

fn config() -> EngineConfig {
    EngineConfig {
        more_data_dirs: vec![SECOND.into(), THIRD.into()],
        on_fatal: OnFatal::new(|reason| panic!("fatal error: {reason}")),
        small: Some(SmallParts {
            journal_file_bytes: FILE_BYTES as u64,
            journal_files_max: FILES_MAX,
            backlog_bytes_max: 512 << 10,
            cache_bytes: CACHE_BYTES as u64,
            file_syncs_max: 32,
        }),
        ..node::config_with(&[("log.cleaner.backoff.ms", "1000")])
    }
}

fn three_disks(seed: u64) -> Sim {
    let sim = Sim::new(seed, SimConfig::default());
    for dir in [SECOND, THIRD] {
        sim.disk().mount(Path::new(dir), None);
    }
    sim
}

/// Returns the shards of a node whose partition 3 has been moved from [`SECOND`] to [`THIRD`].
async fn start(settings: &[(&str, &str)]) -> Vec<Broker> {
    let brokers = start_with(config(), 2).await;
    create_topic_with(&brokers[0], TOPIC, "t", 4, settings).await;
    let moved = brokers[1].partitions.alter_log_dir("t", 3, THIRD).await;
    moved.unwrap();
    rt::sleep(Duration::from_secs(5)).await;
    brokers
}

fn partition(index: i32) -> PartitionId {
    PartitionId::new(TOPIC, index)
}

fn pause(dir: &str, duration: Duration) {
    Sim::handle().disk().pause_device(Path::new(dir), duration);
}

/// `None` if the append waits for a good part of the stall.
async fn try_append(broker: &Broker, index: i32, batch: Vec<u8>) -> Option<Result<i64, String>> {
    rt::timeout(STALL / 10, node::append(broker, partition(index), batch)).await
}

async fn produce(broker: &Broker, index: i32, batches: usize) {
    for _ in 0..batches {
        let appended = try_append(broker, index, Batch::new(1, BATCH_BYTES).encode()).await;
        appended.expect("the append is blocked").unwrap();
    }
}

async fn count(broker: &Broker, index: i32) -> usize {
    node::read(broker, partition(index), 0).await.len()
}

fn journal_files() -> usize {
    let files = Sim::handle().disk().files().into_iter();
    let is_journal = |file: &Path| file.extension().is_some_and(|e| e == "journal");
    files
        .filter(|file| file.starts_with(SECOND) && is_journal(file))
        .count()
}

/// Stalls `dir` while both partitions of shard 1 have journal-only batches, and keeps producing to the one at home.
async fn produce_during_stall(dir: &str) -> Vec<Broker> {
    let brokers = start(node::KEEP_ALL).await;
    produce(&brokers[1], 3, 20).await;
    pause(dir, STALL);
    produce(&brokers[1], 3, 2).await;
    produce(&brokers[1], 1, BATCHES).await;
    assert!(journal_files() > 30);
    assert!(brokers[1].metrics().cache_bytes <= CACHE_BYTES + FILE_BYTES);
    assert_eq!(count(&brokers[1], 1).await, BATCHES);
    brokers
}

fn assert_recovers(sim: &Sim, counts: [usize; 2]) {
    sim.crash(CrashPolicy::POWER);
    sim.block_on(async {
        rt::sleep(STALL).await;
        let (findings, _) = node::verify().await;
        assert_eq!(node::damaged_files(&findings), [""; 0].map(Path::new));
        let broker = start_with(config(), 2).await.remove(1);
        assert_eq!([count(&broker, 1).await, count(&broker, 3).await], counts);
    });
}

#[test]
fn journal_grows_during_a_stall_and_shrinks_afterwards() {
    for dir in [FIRST, THIRD] {
        let sim = three_disks(1);
        sim.block_on(async {
            let brokers = produce_during_stall(dir).await;
            rt::sleep(STALL).await;
            assert!(journal_files() <= FILES_MAX, "{dir}");
            produce(&brokers[1], 3, 1).await;
            close(&brokers).await;
        });
        assert_recovers(&sim, [BATCHES, 23]);
    }
}

#[test]
fn power_loss_during_a_stall_loses_nothing() {
    for (seed, dir) in (0..6).zip([FIRST, THIRD].into_iter().cycle()) {
        let sim = three_disks(seed);
        sim.block_on(async { drop(produce_during_stall(dir).await) });
        assert_recovers(&sim, [BATCHES, 22]);
    }
}

#[test]
fn replica_on_a_stalled_disk_rejects_appends_and_serves_its_tail() {
    three_disks(1).block_on(async {
        let brokers = produce_during_stall(THIRD).await;
        let appended = try_append(&brokers[1], 3, Batch::new(1, 100).encode()).await;
        assert!(appended.unwrap().unwrap_err().contains("has stalled"));
        assert_eq!(node::read(&brokers[1], partition(3), 20).await.len(), 2);
    });
}

#[test]
fn failure_of_a_stalled_disk_loses_nothing() {
    let sim = three_disks(1);
    sim.block_on(async {
        let brokers = produce_during_stall(THIRD).await;
        sim.disk().fail_device(Path::new(THIRD));
        rt::sleep(STALL).await;
        produce(&brokers[1], 1, 20).await;
        rt::sleep(Duration::from_secs(5)).await;
        assert!(journal_files() <= FILES_MAX);
    });
    sim.disk().repair_device(Path::new(THIRD));
    assert_recovers(&sim, [BATCHES + 20, 22]);
}

#[test]
fn error_of_a_stalled_step_is_not_overtaken_by_a_checkpoint() {
    let sim = three_disks(1);
    sim.block_on(async {
        // With one shard, its moved replicas are on two further disks.
        let broker = start_with(config(), 1).await.remove(0);
        create_topic_with(&broker, TOPIC, "t", 4, node::KEEP_ALL).await;
        for (index, dir) in [(3, SECOND), (2, THIRD)] {
            let moved = broker.partitions.alter_log_dir("t", index, dir).await;
            moved.unwrap();
        }
        rt::sleep(Duration::from_secs(5)).await;
        // The first step stalls after five seconds, and fails while writeback waits for the second.
        pause(SECOND, Duration::from_secs(7));
        pause(THIRD, Duration::from_secs(9));
        produce(&broker, 3, 1).await;
        produce(&broker, 2, 1).await;
        rt::spawn(rt::Class::Network, async {
            rt::sleep(Duration::from_millis(6_900)).await;
            Sim::handle().disk().fail_device(Path::new(SECOND));
            rt::sleep(Duration::from_millis(200)).await;
            Sim::handle().disk().repair_device(Path::new(SECOND));
            // Otherwise the next round would write the batch back from the cache.
            pause(SECOND, STALL);
        });
        produce(&broker, 1, BATCHES).await;
    });
    assert_recovers(&sim, [BATCHES, 1]);
}

#[test]
fn journal_growth_is_bounded() {
    three_disks(1).block_on(async {
        let brokers = start(node::KEEP_ALL).await;
        pause(FIRST, STALL);
        let batch = Batch::new(1, BATCH_BYTES).encode();
        while try_append(&brokers[1], 1, batch.clone())
            .await
            .expect("the append is blocked")
            .is_ok()
        {
            assert!(journal_files() <= 128 + 2 * FILES_MAX);
        }
        assert!(journal_files() >= 128);
        rt::sleep(STALL).await;
        produce(&brokers[1], 1, 20).await;
    });
}

#[test]
fn compaction_does_not_expose_a_log_to_the_first_disk() {
    let keyed = || {
        let mut body = Vec::new();
        build::put_record(&mut body, 0, 0, Some(b"key"), Some(&[1; BATCH_BYTES]));
        build::batch(1, &body, 1_000, None)
    };
    three_disks(1).block_on(async {
        let settings = [("segment.bytes", "1048576"), ("cleanup.policy", "compact")];
        let brokers = start(&settings).await;
        for round in 0..3 {
            for _ in 0..50 {
                let appended = try_append(&brokers[1], 1, keyed()).await;
                appended.expect("the append is blocked").unwrap();
            }
            if round == 0 {
                pause(FIRST, STALL);
            }
            rt::sleep(Duration::from_secs(5)).await;
        }
        assert_eq!(count(&brokers[1], 1).await, 150);
        rt::sleep(STALL).await;
        assert!(count(&brokers[1], 1).await < 50);
    });
}

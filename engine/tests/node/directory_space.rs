//! Tests of the disk space, segment pools, write-through and flushes of a node with two data directories.

use crate::node::{self, Batch, close, create_topic, create_topic_with, start_with, try_start};
use millrace_base::error::PartitionError;
use millrace_engine::api::{Broker, EngineConfig, OnFatal, SmallParts};
use millrace_meta::limits::DISK_RESERVE_BYTES;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::{Offset, PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// With two shards, the even partitions are on shard 0 and in [`FIRST`], and the odd ones on shard 1 and in [`SECOND`].
const TOPIC: TopicId = TopicId([6; 16]);
const FIRST: &str = "/data";
const SECOND: &str = "/disk2";
const MIB: u64 = 1 << 20;
const LARGE_DISK: u64 = 16 << 30;
const RESERVE: u64 = 8 * MIB;
/// Large enough for write-through to a new file.
const BATCH_BYTES: usize = 600_000;

type TestResult = Result<(), String>;

fn config() -> EngineConfig {
    EngineConfig {
        more_data_dirs: vec![SECOND.into()],
        disk_reserve_bytes: RESERVE,
        on_fatal: OnFatal::new(|reason| panic!("fatal error: {reason}")),
        ..node::config()
    }
}

fn one_disk(disk_bytes: u64) -> Sim {
    let config = SimConfig {
        disk_bytes,
        ..SimConfig::default()
    };
    Sim::new(1, config)
}

fn two_disks(first_bytes: u64, second_bytes: u64) -> Sim {
    let sim = one_disk(first_bytes);
    sim.disk().mount(Path::new(SECOND), Some(second_bytes));
    sim
}

async fn start(shards: usize, segment_bytes: u64) -> Vec<Broker> {
    let brokers = start_with(config(), shards).await;
    create_topic(&brokers[0], TOPIC, "t", 6, segment_bytes).await;
    brokers
}

fn partition(index: i32) -> PartitionId {
    PartitionId::new(TOPIC, index)
}

async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

async fn append(broker: &Broker, index: i32, bytes: usize) -> Result<(), PartitionError> {
    let item = AppendItem {
        partition: partition(index),
        batch: Batch::new(1, bytes).encode().into(),
    };
    let mut results = broker.partitions.append(vec![item], Acks::All).await;
    let result = results.remove(0);
    result.map(|_| ()).map_err(|rejected| rejected.error)
}

async fn produce(broker: &Broker, index: i32, batches: usize, bytes: usize) {
    for _ in 0..batches {
        append(broker, index, bytes).await.unwrap();
        sleep_ms(10).await;
    }
}

/// Appends to a partition until it is rejected because its disk is full. Returns the number of accepted batches.
async fn fill(broker: &Broker, index: i32) -> Result<usize, String> {
    for accepted in 0..500 {
        match append(broker, index, BATCH_BYTES).await {
            Ok(()) => {}
            Err(PartitionError::DiskFull { .. }) => {
                assert!(accepted > 0, "the disk was full from the start");
                return Ok(accepted);
            }
            Err(error) => return Err(error.to_string()),
        }
    }
    Err("the disk never became full".into())
}

/// Moves a partition, and waits until it is served from `dir`.
async fn move_to(broker: &Broker, index: i32, dir: &str) {
    let partitions = &broker.partitions;
    partitions.alter_log_dir("t", index, dir).await.unwrap();
    for _ in 0..600 {
        sleep_ms(100).await;
        let mut dirs = partitions.describe_log_dirs().await.into_iter();
        let usage = dirs.find(|d| d.path == dir).unwrap().usage.unwrap();
        let mut replicas = usage.replicas.iter();
        if replicas.any(|r| r.partition == partition(index) && !r.is_future) {
            return;
        }
    }
    panic!("the move to {dir} does not end");
}

fn full_dirs(brokers: &[Broker]) -> Vec<PathBuf> {
    let of_shards = brokers.iter().map(|broker| broker.metrics().full_data_dirs);
    of_shards.flatten().collect()
}

fn pooled(data_dir: &str) -> usize {
    let (files, pool) = (
        Sim::handle().disk().files(),
        Path::new(data_dir).join("pool"),
    );
    files.iter().filter(|file| file.starts_with(&pool)).count()
}

fn ensure(holds: bool, violation: &str) -> TestResult {
    holds.then_some(()).ok_or_else(|| violation.to_string())
}

#[test]
fn full_disk_rejects_only_its_own_partitions() {
    let sim = two_disks(LARGE_DISK, 64 * MIB);
    sim.block_on(async {
        let brokers = start(2, MIB).await;
        let accepted = fill(&brokers[0], 1).await.unwrap();
        assert_eq!(full_dirs(&brokers), [PathBuf::from(SECOND)]);
        produce(&brokers[0], 0, 30, BATCH_BYTES).await;
        assert!(!brokers[0].metrics().disk.full && brokers[1].metrics().disk.full);

        sim.disk().mount(Path::new(SECOND), Some(LARGE_DISK));
        sleep_ms(2_000).await;
        assert!(full_dirs(&brokers).is_empty());
        produce(&brokers[0], 1, 1, BATCH_BYTES).await;
        let found = node::read(&brokers[0], partition(1), 0).await;
        assert_eq!(found.len(), accepted + 1);
    });
    assert_eq!(sim.disk().refused(), 0);
}

#[test]
fn stalled_disk_does_not_delay_reads_of_the_other() {
    let sim = two_disks(LARGE_DISK, LARGE_DISK);
    sim.block_on(async {
        let brokers = start(1, MIB).await;
        for index in 0..2 {
            produce(&brokers[0], index, 3, 100).await;
        }
        move_to(&brokers[0], 1, SECOND).await;
        close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = start_with(config(), 1).await.remove(0);
        sim.disk().stall_device(Path::new(SECOND));
        // Reads take turns only while the journal is active.
        let writer = broker.clone();
        rt::spawn(rt::Class::Network, async move {
            for _ in 0..2_000 {
                append(&writer, 2, 100).await.unwrap();
            }
        });
        sleep_ms(50).await;
        let reader = broker.clone();
        rt::spawn(rt::Class::Network, async move {
            node::read(&reader, partition(1), 0).await;
            panic!("a read of the stalled disk has completed");
        });
        sleep_ms(10).await;
        let read = rt::timeout(Duration::from_secs(5), node::read(&broker, partition(0), 0));
        assert_eq!(read.await.map(|batches| batches.len()), Some(3));
    });
}

#[test]
fn full_first_directory_keeps_room_for_metadata_and_checkpoints() {
    let sim = two_disks(104 * MIB, LARGE_DISK);
    sim.block_on(async {
        let brokers = start(2, MIB).await;
        fill(&brokers[0], 0).await.unwrap();
        // More than the journal holds, so this needs checkpoints.
        produce(&brokers[0], 1, 50, BATCH_BYTES).await;
        create_topic(&brokers[0], TopicId([8; 16]), "u", 1, MIB).await;
        assert!(!brokers[1].metrics().disk.full);
        close(&brokers).await;
    });
    assert_eq!(sim.disk().refused(), 0);
}

#[test]
fn directories_on_one_file_system_share_its_space() -> TestResult {
    one_disk(128 * MIB).block_on(async {
        let brokers = start(2, MIB).await;
        fill(&brokers[0], 1).await?;
        let free = rt::fs::space(Path::new(FIRST)).await.unwrap().free;
        ensure(
            free >= RESERVE + DISK_RESERVE_BYTES,
            "the second directory took the space of the metadata",
        )
    })
}

#[test]
fn moved_partition_needs_room_for_its_segments() -> TestResult {
    let sim = two_disks(LARGE_DISK, 40 * MIB);
    sim.block_on(async {
        let brokers = start(1, MIB).await;
        move_to(&brokers[0], 0, SECOND).await;
        fill(&brokers[0], 0).await?;
        assert_eq!(full_dirs(&brokers), [PathBuf::from(SECOND)]);
        // Another partition of the same shard goes on, for longer than the journal lasts.
        produce(&brokers[0], 1, 50, BATCH_BYTES).await;
        close(&brokers).await;
        ensure(sim.disk().refused() == 0, "a write found no space")
    })
}

#[test]
fn moved_partition_needs_room_for_its_journal() {
    let sim = two_disks(LARGE_DISK, LARGE_DISK);
    sim.block_on(async {
        let brokers = start(2, MIB).await;
        move_to(&brokers[0], 1, FIRST).await;
        produce(&brokers[0], 1, 1, 100).await;
        sim.disk().mount(Path::new(SECOND), Some(24 * MIB));
        sleep_ms(2_000).await;
        let rejected = append(&brokers[0], 1, 100).await;
        assert!(
            matches!(rejected, Err(PartitionError::DiskFull { .. })),
            "{rejected:?}"
        );
        assert_eq!(full_dirs(&brokers), [PathBuf::from(SECOND)]);
        produce(&brokers[0], 0, 1, 100).await;
    });
}

#[test]
fn failed_directory_does_not_count_as_full() {
    let sim = two_disks(LARGE_DISK, LARGE_DISK);
    sim.block_on(async {
        let brokers = start(2, MIB).await;
        sim.disk().mount(Path::new(SECOND), Some(RESERVE));
        sleep_ms(2_000).await;
        assert_eq!(full_dirs(&brokers), [PathBuf::from(SECOND)]);
        sim.disk().fail_device(Path::new(SECOND));
        sleep_ms(2_000).await;
        for _ in 0..30 {
            assert!(full_dirs(&brokers).is_empty());
            produce(&brokers[0], 0, 1, BATCH_BYTES).await;
            sleep_ms(100).await;
        }
        assert!(append(&brokers[0], 1, 100).await.is_err());
    });
}

#[test]
fn write_through_follows_a_move() -> TestResult {
    let sim = two_disks(LARGE_DISK, LARGE_DISK);
    let written_through = sim.block_on(async {
        let broker = start(1, 64 * MIB).await.remove(0);
        let mut written_through = Vec::new();
        for dir in [FIRST, SECOND, FIRST] {
            move_to(&broker, 0, dir).await;
            let before = broker.metrics().journal.write_through_bytes;
            produce(&broker, 0, 5, BATCH_BYTES).await;
            written_through.push(broker.metrics().journal.write_through_bytes > before);
        }
        written_through
    });
    if written_through != [true, false, true] {
        return Err(format!("written through: {written_through:?}"));
    }
    sim.crash(CrashPolicy::POWER_LOST);
    let found = sim.block_on(async {
        let brokers = start_with(config(), 1).await;
        node::read(&brokers[0], partition(0), 0).await
    });
    ensure(found.len() == 15, "acknowledged batches are missing")
}

#[test]
fn new_partition_directories_are_flushed_on_every_disk() -> TestResult {
    let small = || EngineConfig {
        small: Some(SmallParts {
            journal_file_bytes: MIB,
            journal_files_max: 3,
            backlog_bytes_max: 512 << 10,
            cache_bytes: 4 * MIB,
            // The three logs of shard 1 are created together, but the segments on each disk are flushed one by one.
            file_syncs_max: 2,
        }),
        ..config()
    };
    let sim = two_disks(LARGE_DISK, LARGE_DISK);
    sim.block_on(async {
        let brokers = start_with(small(), 2).await;
        create_topic(&brokers[0], TOPIC, "t", 6, MIB).await;
        move_to(&brokers[0], 1, FIRST).await;
        close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let brokers = start_with(small(), 2).await;
        for index in [1, 3, 5] {
            produce(&brokers[0], index, 1, 100).await;
        }
        close(&brokers).await;
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        let brokers = try_start(small(), 2).await?;
        for index in [1, 3, 5] {
            let batches = node::fetch(&brokers[0], partition(index), 0).await?;
            ensure(batches.len() == 1, "an acknowledged batch is missing")?;
        }
        Ok(())
    })
}

#[test]
fn pool_serves_only_the_partitions_in_its_directory() {
    // On one file system, nothing but the rule keeps a file from being renamed into the other directory.
    let sim = one_disk(LARGE_DISK);
    sim.block_on(async {
        let brokers = start_with(config(), 2).await;
        let settings = [
            ("segment.bytes", "1048576"),
            ("retention.ms", "-1"),
            ("file.delete.delay.ms", "0"),
        ];
        create_topic_with(&brokers[0], TOPIC, "t", 4, &settings).await;
        move_to(&brokers[0], 3, FIRST).await;
        for index in [1, 3] {
            // Ten batches fill a segment.
            produce(&brokers[0], index, 25, 100_000).await;
        }
        close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let brokers = start_with(config(), 2).await;
        for (index, expected) in [(3, 0), (1, 2)] {
            // Only a log with recent large batches gives files to the pool.
            produce(&brokers[0], index, 3, 100_000).await;
            sleep_ms(1_250).await;
            let partitions = &brokers[0].partitions;
            let deleted = partitions.delete_records(partition(index), Offset(20));
            deleted.await.unwrap();
            sleep_ms(200).await;
            assert_eq!((pooled(FIRST), pooled(SECOND)), (0, expected));
        }
    });
}

#[test]
fn leftover_pool_files_are_removed_from_every_directory() {
    // With one shard, the second directory is no shard's home.
    for shards in [1, 2, 3] {
        let sim = two_disks(LARGE_DISK, LARGE_DISK);
        sim.block_on(async { close(&start(2, MIB).await).await });
        sim.crash(CrashPolicy::Process);
        for dir in [FIRST, SECOND] {
            let leftover = Path::new(dir).join("pool/g0-s1-0.pooled");
            sim.disk().write_raw(&leftover, &[1; 4096]);
        }
        sim.block_on(async {
            let _brokers = start_with(config(), shards).await;
            sleep_ms(1_000).await;
            assert_eq!((pooled(FIRST), pooled(SECOND)), (0, 0), "{shards} shards");
        });
    }
}

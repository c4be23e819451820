//! Tests of creating many partition directories at once.
//!
//! Across crashes, each directory must have its `partition.metadata` before any segment, and must not replace another partition's files.

use crate::node::{self, Batch, damaged_files, verify};
use millrace_engine::api::Broker;
use millrace_engine::offline::inspect::{Finding, Level};
use millrace_meta::Command;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, FaultOn, Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([3; 16]);
const OTHER: TopicId = TopicId([4; 16]);
/// Too many to flush one by one, so the whole file system is flushed.
const PARTITIONS: i32 = 40;

fn identity(topic: TopicId) -> Vec<u8> {
    format!("version: 0\ntopic_id: {topic}\n").into_bytes()
}

fn folder(index: i32) -> PathBuf {
    PathBuf::from(format!("/data/topics/t-{index}"))
}

async fn fill() -> Broker {
    let broker = node::start().await;
    node::create_topic(&broker, TOPIC, "t", PARTITIONS, 1 << 20).await;
    for index in 0..PARTITIONS {
        let id = PartitionId::new(TOPIC, index);
        let batch = Batch::new(index as u8, 5_000).encode();
        node::append(&broker, id, batch).await.unwrap();
    }
    broker
}

async fn check_all(broker: &Broker) {
    for index in 0..PARTITIONS {
        let id = PartitionId::new(TOPIC, index);
        let batches = node::fetch(broker, id, 0).await.unwrap();
        let times: Vec<i64> = batches.iter().map(|b| b.base_timestamp).collect();
        assert_eq!(times, [1_000 + i64::from(index)], "{index}");
    }
}

#[test]
fn conflicting_directory_is_set_aside_or_repaired() {
    let sim = Sim::new(1, SimConfig::default());
    let broker = sim.block_on(fill());
    let disk = sim.disk();
    // One file torn by a crash, and one of an earlier topic with the same name.
    disk.write_raw(&folder(3).join("partition.metadata"), b"");
    let other = folder(5).join("partition.metadata");
    disk.write_raw(&other, &identity(TopicId([9; 16])));
    disk.write_raw(&folder(5).join("00000000000000000000.log"), b"theirs");
    sim.block_on(async move { broker.close().await.unwrap() });

    for index in 0..PARTITIONS {
        let said = disk.read_raw(&folder(index).join("partition.metadata"));
        assert_eq!(said, Some(identity(TOPIC)), "{index}");
    }
    let aside = Path::new("/data/set-aside/t-5/00000000000000000000.log");
    assert_eq!(disk.read_raw(aside), Some(b"theirs".to_vec()));
    sim.crash(CrashPolicy::Process);
    sim.block_on(async { check_all(&node::start().await).await });
}

#[test]
fn directory_left_by_failed_flush_is_flushed_before_use() {
    for seed in 0..20 {
        let sim = Sim::new(seed, SimConfig::default());
        let disk = sim.disk();
        sim.block_on(async {
            let broker = fill().await;
            node::create_topic(&broker, OTHER, "u", 1, 1 << 20).await;
            let batch = Batch::new(7, 5_000).encode();
            let id = PartitionId::new(OTHER, 0);
            node::append(&broker, id, batch).await.unwrap();
            // The fault is on a file that only a sync of the whole file system touches here.
            disk.fail_next_on(Path::new("/data/manifest.json"), FaultOn::Sync, 1);
            broker.close().await.unwrap_err();
            // The one remaining partition finds its directory already there and is flushed individually.
            let delete = Command::DeleteTopic { id: TOPIC };
            broker.metadata.propose(delete).await.unwrap();
            broker.close().await.unwrap();
        });
        sim.crash(CrashPolicy::POWER_LOST);
        let left = sim.block_on(async {
            let broker = node::start().await;
            node::fetch(&broker, PartitionId::new(OTHER, 0), 0).await
        });
        assert_eq!(left.map(|batches| batches.len()), Ok(1), "seed {seed}");
    }
}

#[test]
fn crash_during_directory_creation_loses_nothing() {
    let (mut begun, mut ended) = (0, 0);
    for seed in 0..60 {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async {
            let broker = fill().await;
            rt::spawn(rt::Class::Network, async move {
                broker.close().await.unwrap();
            });
            rt::sleep(Duration::from_micros(rt::random_u64() % 30_000)).await;
        });
        sim.crash(CrashPolicy::POWER);
        let disk = sim.disk();
        let said = |index: &i32| {
            let identity = disk.read_raw(&folder(*index).join("partition.metadata"));
            identity.is_some_and(|said| !said.is_empty())
        };
        match (0..PARTITIONS).filter(said).count() as i32 {
            0 => {}
            PARTITIONS => ended += 1,
            _ => begun += 1,
        }
        sim.block_on(async {
            let broker = node::start().await;
            check_all(&broker).await;
            broker.close().await.unwrap();
        });
        for index in 0..PARTITIONS {
            let said = disk.read_raw(&folder(index).join("partition.metadata"));
            assert_eq!(said, Some(identity(TOPIC)), "seed {seed}: {index}");
        }
        sim.crash(CrashPolicy::Process);
        let (findings, _) = sim.block_on(verify());
        let damaged = damaged_files(&findings);
        assert_eq!(damaged, Vec::<PathBuf>::new(), "seed {seed}: {findings:?}");
        sim.block_on(async { check_all(&node::start().await).await });
    }
    assert!(begun > 0 && ended > 0, "{begun} begun, {ended} ended");
}

#[test]
fn directory_of_a_deleted_topic_is_not_corrupt() {
    // After a clean stop the record is in a segment, and another topic's ID beside it is corruption.
    for clean in [false, true] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async move {
            let broker = node::start().await;
            node::create_topic(&broker, TOPIC, "t", 1, 1 << 20).await;
            let (id, batch) = (PartitionId::new(TOPIC, 0), Batch::new(1, 100).encode());
            node::append(&broker, id, batch).await.unwrap();
            if clean {
                broker.close().await.unwrap();
            }
        });
        sim.crash(CrashPolicy::Process);
        let file = folder(0).join("partition.metadata");
        sim.disk().write_raw(&file, &identity(OTHER));

        let (findings, _) = sim.block_on(verify());
        let is_leftover = |f: &Finding| f.level == Level::Leftover && f.file == folder(0);
        assert_eq!(findings.iter().any(is_leftover), !clean, "{findings:?}");
        assert_eq!(
            damaged_files(&findings),
            Vec::from_iter(clean.then_some(file))
        );
    }
}

#[test]
fn directory_without_partition_metadata_is_not_corrupt() {
    for clean in [true, false] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async move {
            let broker = node::start().await;
            node::create_topic(&broker, TOPIC, "t", 2, 1 << 20).await;
            // A crash may leave a directory without its `partition.metadata`.
            rt::fs::create_dir_all(&folder(1)).await.unwrap();
            if clean {
                broker.close().await.unwrap();
            }
        });
        sim.crash(CrashPolicy::Process);
        let (findings, _) = sim.block_on(verify());
        assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new(), "{clean}");
        let left = |f: &Finding| f.level == Level::Leftover && f.file == folder(1);
        assert!(findings.iter().any(left), "{clean}: {findings:?}");

        sim.block_on(async {
            let broker = node::start().await;
            let id = PartitionId::new(TOPIC, 1);
            let batch = Batch::new(1, 100).encode();
            node::append(&broker, id, batch).await.unwrap();
            broker.close().await.unwrap();
        });
        let said = sim.disk().read_raw(&folder(1).join("partition.metadata"));
        assert_eq!(said, Some(identity(TOPIC)), "{clean}");
        sim.crash(CrashPolicy::Process);
        let (findings, _) = sim.block_on(verify());
        assert!(!findings.iter().any(left), "{clean}: {findings:?}");
    }
}

#[test]
fn slow_shutdown_leaves_remaining_partitions_in_journal() {
    const MANY: i32 = 600;
    for (seed, shards) in [(1, 1), (2, 2), (3, 3)] {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async move {
            let brokers = node::start_shards(2).await;
            node::create_topic(&brokers[0], TOPIC, "t", MANY, 1 << 20).await;
            for index in 0..MANY {
                let id = PartitionId::new(TOPIC, index);
                let batch = Batch::new(index as u8, 100).encode();
                node::append(&brokers[0], id, batch).await.unwrap();
            }
            let (spike, lasting) = (Duration::from_millis(40), Duration::from_secs(100_000));
            Sim::handle().disk().latency_spike(spike, lasting);
            let begun = rt::now();
            node::close(&brokers).await;
            let took = rt::now().since(begun);
            assert!(took < Duration::from_secs(57), "{took:?}");
        });
        let disk = sim.disk();
        let made = (0..MANY).filter(|i| {
            disk.read_raw(&folder(*i).join("partition.metadata"))
                .is_some()
        });
        let made = made.count();
        assert!((1..MANY as usize).contains(&made), "{made} directories");
        sim.crash(CrashPolicy::POWER_LOST);
        sim.block_on(async move {
            let brokers = node::start_shards(shards).await;
            for index in 0..MANY {
                let id = PartitionId::new(TOPIC, index);
                let batches = node::fetch(&brokers[0], id, 0).await.unwrap();
                assert_eq!(batches.len(), 1, "{index}");
            }
        });
    }
}

//! Tests that deleted records leave every file, and that erasing them loses no other record.

use crate::node::{self, Batch, append, create_topic_with, damaged_files, start_with, verify};
use millrace_engine::api::Broker;
use millrace_meta::Command;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{Offset, PartitionId, TopicId};
use std::path::PathBuf;
use std::time::Duration;

const SECRET: PartitionId = PartitionId::new(TopicId([5; 16]), 0);
const PUBLIC: PartitionId = PartitionId::new(TopicId([6; 16]), 0);
/// Ten such batches fill a segment.
const LARGE_BYTES: usize = 100_000;
/// `log.erase.delay.max.ms`, and a second for the disk.
const ERASED_AFTER: Duration = Duration::from_secs(61);

async fn start() -> Broker {
    let config = node::config_with(&[("log.erase.delay.max.ms", "60000")]);
    start_with(config, 1).await.remove(0)
}

async fn start_with_topics() -> Broker {
    let broker = start().await;
    let settings = [
        ("segment.bytes", "1048576"),
        ("retention.ms", "-1"),
        ("file.delete.delay.ms", "0"),
    ];
    create_topic_with(&broker, SECRET.topic, "secret", 1, &settings).await;
    create_topic_with(&broker, PUBLIC.topic, "public", 1, &settings).await;
    broker
}

/// The values repeat the byte of the topic ID.
async fn produce(broker: &Broker, id: PartitionId, batches: usize, bytes: usize) {
    for _ in 0..batches {
        append(broker, id, Batch::new(id.topic.0[0], bytes).encode())
            .await
            .unwrap();
    }
}

async fn delete_topic(broker: &Broker) {
    broker
        .metadata
        .propose(Command::DeleteTopic { id: SECRET.topic })
        .await
        .unwrap();
}

async fn delete_records(broker: &Broker) {
    broker
        .partitions
        .delete_records(SECRET, Offset::NONE)
        .await
        .unwrap();
}

/// The files below `dir` with a value of the secret topic.
fn holders(dir: &str) -> Vec<PathBuf> {
    let disk = Sim::handle().disk();
    let mut files = disk.files();
    let has_secret = |bytes: Vec<u8>| {
        bytes
            .chunks(128)
            .any(|chunk| chunk == [SECRET.topic.0[0]; 128])
    };
    files.retain(|file| file.starts_with(dir) && disk.read_raw(file).is_some_and(has_secret));
    files
}

async fn assert_erased_after(delay: Duration) {
    assert!(!holders("/").is_empty());
    rt::sleep(delay).await;
    assert_eq!(holders("/"), Vec::<PathBuf>::new());
}

fn assert_survive_power_loss(sim: &Sim, public_batches: usize) {
    sim.crash(CrashPolicy::POWER_LOST);
    assert_eq!(
        damaged_files(&sim.block_on(verify()).0),
        Vec::<PathBuf>::new()
    );
    let found = sim.block_on(async { node::read(&start().await, PUBLIC, 0).await });
    assert_eq!(found.len(), public_batches);
}

#[test]
fn quiet_shard_erases_its_journal_early() {
    for deletes_topic in [false, true] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let broker = start_with_topics().await;
            produce(&broker, SECRET, 3, 300).await;
            produce(&broker, PUBLIC, 3, 300).await;
            if deletes_topic {
                delete_topic(&broker).await;
            } else {
                delete_records(&broker).await;
            }
            assert_erased_after(Duration::from_secs(12)).await;
        });
        assert_survive_power_loss(&sim, 3);
    }
}

/// Leaves the public topic with 12 batches, the last of them in a file of the secret topic.
async fn recycle_secret_file() -> Broker {
    let broker = start_with_topics().await;
    produce(&broker, PUBLIC, 9, LARGE_BYTES).await;
    produce(&broker, SECRET, 40, LARGE_BYTES).await;
    rt::sleep(Duration::from_millis(1_250)).await;
    delete_records(&broker).await;
    rt::sleep(Duration::from_millis(200)).await;
    produce(&broker, PUBLIC, 3, LARGE_BYTES).await;
    rt::sleep(Duration::from_millis(200)).await;
    assert_eq!(holders("/data/topics/public-0").len(), 1);
    broker
}

#[test]
fn pool_and_recycled_segments_are_erased() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = recycle_secret_file().await;
        assert!(!holders("/data/pool").is_empty());
        assert_erased_after(ERASED_AFTER).await;
        produce(&broker, PUBLIC, 3, LARGE_BYTES).await;
    });
    assert_survive_power_loss(&sim, 15);
}

#[test]
fn idle_recycled_segment_and_reused_journal_files_are_erased_after_a_crash() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = recycle_secret_file().await;
        // Leaves no entry of the public topic to replay.
        produce(&broker, SECRET, 1_000, 10_000).await;
        delete_topic(&broker).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let _broker = start().await;
        assert_erased_after(ERASED_AFTER).await;
    });
    assert_survive_power_loss(&sim, 12);
}

#[test]
fn directory_that_outlives_its_topic_is_removed_at_startup() {
    for is_recreated in [false, true] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let broker = start_with_topics().await;
            produce(&broker, PUBLIC, 3, 300).await;
            delete_topic(&broker).await;
            if is_recreated {
                create_topic_with(&broker, TopicId([7; 16]), "secret", 1, &[]).await;
            }
        });
        sim.crash(CrashPolicy::Process);
        for (name, id) in [("secret-0", SECRET.topic), ("secret-1", TopicId([8; 16]))] {
            let (disk, dir) = (sim.disk(), PathBuf::from("/data/topics").join(name));
            let metadata = format!("version: 0\ntopic_id: {id}\n");
            disk.write_raw(&dir.join("partition.metadata"), metadata.as_bytes());
            disk.write_raw(
                &dir.join("00000000000000000000.log"),
                &[SECRET.topic.0[0]; 128],
            );
        }
        sim.block_on(async {
            let _broker = start().await;
            let unknown = PathBuf::from("/data/set-aside/secret-1/00000000000000000000.log");
            assert_eq!(holders("/"), [unknown]);
        });
        assert_survive_power_loss(&sim, 3);
    }
}

//! Tests that deletions free disk space without further appends, and tests of unusual disks and directories.

use crate::captured_log::lines_with;
use crate::node::{self, Batch, append, create_topic_with, damaged_files, start_with};
use millrace_engine::api::{Broker, EngineConfig};
use millrace_engine::offline::inspect::{self, Directories};
use millrace_meta::{Command, ConfigEdit};
use millrace_records::build;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, ResourceShortage};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([9; 16]);
const ID: PartitionId = PartitionId::new(TOPIC, 0);
const OTHER: PartitionId = PartitionId::new(TOPIC, 1);
const MIB: u64 = 1 << 20;
const BATCH_BYTES: usize = 100_000;
/// More than the first journal file holds.
const BATCHES: i64 = 60;
const SEGMENT: &str = "/data/topics/t-0/00000000000000000000.log";

async fn start(retention_check_seconds: u64) -> Broker {
    let config = EngineConfig {
        retention_check: Some(Duration::from_secs(retention_check_seconds)),
        segment_pool_bytes: Some(0),
        ..node::config()
    };
    start_with(config, 1).await.remove(0)
}

/// Creates the topic with one segment whose start is written back and whose end is journal-only.
async fn fill(broker: &Broker) {
    let settings = [("retention.ms", "-1"), ("file.delete.delay.ms", "0")];
    create_topic_with(broker, TOPIC, "t", 2, &settings).await;
    for _ in 0..BATCHES {
        let batch = Batch::new(1, BATCH_BYTES).encode();
        append(broker, ID, batch).await.unwrap();
    }
    rt::sleep(Duration::from_secs(5)).await;
    append(broker, ID, Batch::new(1, 100).encode())
        .await
        .unwrap();
    let on_disk = Sim::handle().disk().read_raw(Path::new(SEGMENT));
    assert!(on_disk.is_some_and(|bytes| bytes.len() as u64 > MIB));
}

/// Requires that `delete` frees at least the segment's size within seconds.
fn frees_space(retention_check_seconds: u64, delete: impl AsyncFnOnce(&Broker)) {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start(retention_check_seconds).await;
        fill(&broker).await;
        let disk = sim.disk();
        let segment = disk.read_raw(Path::new(SEGMENT)).unwrap().len() as u64;
        let before = disk.used();
        delete(&broker).await;
        rt::sleep(Duration::from_secs(10)).await;
        let freed = before.saturating_sub(disk.used());
        assert!(freed >= segment, "{freed} of {segment} bytes");
    });
}

#[test]
fn deleting_a_topic_frees_its_space() {
    frees_space(3600, async |broker| {
        let delete = Command::DeleteTopic { id: TOPIC };
        broker.metadata.propose(delete).await.unwrap();
    });
}

#[test]
fn deleting_a_topic_with_the_longest_name_removes_its_files() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start(3600).await;
        create_topic_with(&broker, TOPIC, &"t".repeat(249), 1, &[]).await;
        for _ in 0..BATCHES {
            append(&broker, ID, Batch::new(1, BATCH_BYTES).encode())
                .await
                .unwrap();
        }
        rt::sleep(Duration::from_secs(5)).await;
        broker
            .metadata
            .propose(Command::DeleteTopic { id: TOPIC })
            .await
            .unwrap();
        rt::sleep(Duration::from_secs(1)).await;
        let list = async || rt::fs::list_dir(Path::new("/data/topics")).await.unwrap();
        let name = list().await.remove(0).name;
        assert!(name.len() <= 255 && name.ends_with("-delete"), "{name}");
        rt::sleep(Duration::from_secs(70)).await;
        assert!(list().await.is_empty());
    });
}

#[test]
fn deleted_segment_is_freed_in_steps() -> Result<(), String> {
    Sim::new(1, SimConfig::default()).block_on(async {
        let broker = start(3600).await;
        fill(&broker).await;
        let disk = Sim::handle().disk();
        let mut used = vec![disk.used()];
        broker
            .metadata
            .propose(Command::DeleteTopic { id: TOPIC })
            .await
            .unwrap();
        for _ in 0..20_000 {
            used.push(disk.used());
            rt::sleep(Duration::from_micros(5)).await;
        }
        let steps: Vec<u64> = used
            .windows(2)
            .map(|pair| pair[0].saturating_sub(pair[1]))
            .collect();
        let (total, largest) = (steps.iter().sum::<u64>(), *steps.iter().max().unwrap());
        assert!(total > 3 * MIB, "{total} bytes were freed");
        (largest < total / 2)
            .then_some(())
            .ok_or(format!("{largest} of {total} bytes at once"))
    })
}

#[test]
fn deleting_a_topic_leaves_a_hard_linked_backup_intact() -> Result<(), String> {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start(3600).await;
        fill(&broker).await;
        let (disk, backup) = (sim.disk(), Path::new("/backup"));
        disk.hard_link(Path::new(SEGMENT), backup);
        let before = disk.read_raw(backup);
        broker
            .metadata
            .propose(Command::DeleteTopic { id: TOPIC })
            .await
            .unwrap();
        rt::sleep(Duration::from_secs(10)).await;
        assert!(
            !disk
                .files()
                .iter()
                .any(|file| file.starts_with("/data/topics"))
        );
        (disk.read_raw(backup) == before)
            .then_some(())
            .ok_or("the backup has changed".to_string())
    })
}

#[test]
fn lowering_retention_frees_space() {
    frees_space(1, async |broker| {
        let edit = ConfigEdit::set([("retention.ms".to_string(), Some("1000".to_string()))]);
        let alter = Command::SetTopicConfig { id: TOPIC, edit };
        broker.metadata.propose(alter).await.unwrap();
    });
}

#[test]
fn delete_records_frees_space_before_the_next_retention_check() {
    frees_space(3600, async |broker| {
        let deleted = broker.partitions.delete_records(ID, Offset::NONE).await;
        assert_eq!(deleted.unwrap(), Offset(BATCHES + 1));
    });
}

/// The segment's files are removed while the checkpoint still refers to the segment and the journal still has its last records.
#[test]
fn crash_during_segment_deletion_loses_no_later_record() {
    let policies = [
        CrashPolicy::POWER,
        CrashPolicy::POWER_LOST,
        CrashPolicy::Process,
    ];
    let (mut kept, mut removed) = (0, 0);
    for seed in 0..30 {
        println!("seed {seed}");
        let sim = Sim::new(seed, SimConfig::default());
        let small = || Batch::new(2, 100).encode();
        sim.block_on(async {
            let broker = start(3600).await;
            fill(&broker).await;
            append(&broker, OTHER, small()).await.unwrap();
            let deleted = broker.partitions.delete_records(ID, Offset::NONE).await;
            deleted.unwrap();
            append(&broker, ID, small()).await.unwrap();
        });
        let rest = async { rt::sleep(Duration::from_secs(5)).await };
        sim.block_on_until(sim.disk_steps() + seed * seed / 4, rest);
        sim.crash(policies[seed as usize % 3]);
        match sim.disk().read_raw(Path::new(SEGMENT)) {
            Some(_) => kept += 1,
            None => removed += 1,
        }
        for round in 0..2 {
            let (findings, _) = sim.block_on(node::verify());
            assert_eq!(
                damaged_files(&findings),
                Vec::<PathBuf>::new(),
                "{findings:?}"
            );
            sim.block_on(async {
                let broker = start(1).await;
                let (epoch, spec) = (LeaderEpoch::NONE, OffsetSpec::Earliest);
                let earliest = broker.partitions.list_offset(ID, epoch, spec).await;
                assert_eq!(earliest.unwrap().offset, Offset(BATCHES + 1));
                assert_eq!(node::read(&broker, ID, BATCHES + 1).await.len(), 1 + round);
                assert_eq!(node::read(&broker, OTHER, 0).await.len(), 1);
                append(&broker, ID, small()).await.unwrap();
                rt::sleep(Duration::from_secs(5)).await;
                assert!(sim.disk().read_raw(Path::new(SEGMENT)).is_none());
            });
            sim.crash(CrashPolicy::POWER);
        }
    }
    assert!(kept > 0 && removed > 0, "{kept} kept, {removed} removed");
}

#[test]
fn records_survive_without_fallocate() {
    let sim = Sim::new(1, SimConfig::default());
    sim.disk().disable_fallocate();
    sim.block_on(async { fill(&start(3600).await).await });
    sim.crash(CrashPolicy::POWER);
    let read = sim.block_on(async { node::read(&start(3600).await, ID, 0).await });
    assert_eq!(read.len() as i64, BATCHES + 1);
}

#[test]
fn read_only_disk_is_reported_and_still_serves_fetches() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start(3600).await;
        fill(&broker).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let lines = lines_with("has become read-only", || {
        sim.block_on(async {
            let broker = start(3600).await;
            rt::sleep(Duration::from_secs(3)).await;
            assert_eq!(broker.metrics().lacks, []);
            sim.disk().set_read_only(true);
            rt::sleep(Duration::from_secs(3)).await;
            assert_eq!(broker.metrics().lacks, [ResourceShortage::WriteAccess]);
            assert_eq!(node::read(&broker, ID, 0).await.len() as i64, BATCHES + 1);
            sim.disk().set_read_only(false);
            rt::sleep(Duration::from_secs(3)).await;
            assert_eq!(broker.metrics().lacks, []);
        });
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
}

/// The warnings about a topic whose second record is `ahead_ms` in the future.
fn future_warnings(setting: &[(&str, &str)], ahead_ms: i64) -> Vec<String> {
    lines_with("future timestamp", || {
        Sim::new(1, SimConfig::default()).block_on(async {
            let broker = start(1).await;
            let any_time = ("message.timestamp.after.max.ms", "9223372036854775807");
            create_topic_with(&broker, TOPIC, "t", 1, &[setting, &[any_time]].concat()).await;
            for ahead_ms in [0, ahead_ms] {
                let mut body = Vec::new();
                build::put_record(&mut body, 0, 0, Some(b"k"), None);
                let timestamp_ms = rt::wall_ms() + ahead_ms;
                let batch = build::batch(1, &body, timestamp_ms, None);
                append(&broker, ID, batch).await.unwrap();
            }
            rt::sleep(Duration::from_secs(5)).await;
        });
    })
}

#[test]
fn future_timestamp_that_delays_cleanup_is_logged_once() {
    let year_ms = 365 * 86_400_000;
    let compact = ("cleanup.policy", "compact");
    for (settings, held_up) in [
        (&[][..], "retention.ms deletes"),
        (
            &[compact, ("min.compaction.lag.ms", "1")],
            "compaction cleans",
        ),
    ] {
        let lines = future_warnings(settings, year_ms);
        assert_eq!(lines.len(), 1, "{lines:?}");
        for part in ["t-0: the batch at offset 1 ", "364 days ahead", held_up] {
            assert!(lines[0].contains(part), "{}", lines[0]);
        }
    }
    assert_eq!(future_warnings(&[], 60_000), [""; 0]);
    assert_eq!(future_warnings(&[("retention.ms", "-1")], year_ms), [""; 0]);
    assert_eq!(future_warnings(&[compact], year_ms), [""; 0]);
}

#[test]
fn verify_rejects_non_data_directory() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start(3600).await;
        fill(&broker).await;
        broker.close().await.unwrap();
    });
    sim.disk()
        .write_raw(Path::new("/home/ann/photos/a.jpg"), b"x");
    sim.disk()
        .write_raw(Path::new("/kafka/meta.properties"), b"x");
    for (dir, advice) in [
        ("/home/ann/photos", "no manifest.json"),
        ("/kafka", "millrace adopt"),
        ("/", "did you mean /data?"),
        ("/data/topics/t-0", "did you mean /data?"),
    ] {
        let dirs = Directories::new(dir.into(), None);
        let verified = sim.block_on(async { inspect::verify(&dirs, &mut |_| {}).await });
        let error = verified.unwrap_err().to_string();
        assert!(
            error.starts_with("not a Millrace data directory"),
            "{error}"
        );
        assert!(error.contains(advice), "{dir}: {error}");
    }
}

//! Tests of repairs that drop only corrupt batches or rebuild a checkpoint, and of how far the loss of a commit reaches.

use crate::node::{Batch, append, create_topic, damaged_files, fetch, read, start, verify};
use millrace_engine::api::Broker;
use millrace_engine::offline::inspect::Directories;
use millrace_engine::offline::inspect::repair::{Consent, Repaired, repair};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::log::checksums::block_checksum;
use millrace_storage::log::segment::UnsavedChecksums;
use millrace_types::{Offset, PartitionId, TopicId};
use std::path::Path;
use std::time::Duration;

const TOPIC: TopicId = TopicId([9; 16]);
pub const SEGMENT: &str = "/data/topics/t-0/00000000000000000000.log";
pub const CHECKPOINT: &str = "/data/checkpoints/g1-s0";

pub fn partition(index: i32) -> PartitionId {
    PartitionId::new(TOPIC, index)
}

fn batch(sequence: i32, bytes: usize) -> Vec<u8> {
    Batch {
        producer: Some((7, sequence)),
        ..Batch::new(sequence as u8 + 1, bytes)
    }
    .encode()
}

/// Appends batches to partition 0, runs `last`, and kills the node.
pub fn filled(count: i32, bytes: usize, last: impl AsyncFnOnce(&Broker)) -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker, TOPIC, "t", 2, 64 << 20).await;
        for sequence in 0..count {
            append(&broker, partition(0), batch(sequence, bytes))
                .await
                .unwrap();
            rt::sleep(Duration::from_millis(200)).await;
        }
        last(&broker).await;
    });
    sim.crash(CrashPolicy::Process);
    sim
}

pub async fn stop(broker: &Broker) {
    broker.close().await.unwrap();
}

pub async fn drop_corrupt() -> Repaired {
    let repaired = repair(
        &Directories::new("/data".into(), None),
        Consent::DropAllCorrupt,
    )
    .await
    .unwrap();
    assert_eq!(repaired.left, [], "{:?}", repaired.done);
    repaired
}

/// The offsets of the batches of partition 0, after one more was appended.
pub fn offsets_after_append(sim: &Sim) -> Vec<i64> {
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        let broker = start().await;
        append(&broker, partition(0), Batch::new(0, 1).encode())
            .await
            .unwrap();
        read(&broker, partition(0), 0)
            .await
            .iter()
            .map(|batch| batch.0)
            .collect()
    })
}

#[test]
fn corrupt_header_field_costs_at_most_its_batch() {
    // The base offset, the length, the leader epoch, the magic, the last offset delta, and a record.
    for (byte, bit) in [
        (0, 0),
        (7, 0),
        (7, 1),
        (8, 0),
        (11, 0),
        (15, 0),
        (16, 0),
        (26, 0),
        (100, 0),
    ] {
        let sim = filled(5, 300, stop);
        sim.disk()
            .flip_bit(Path::new(SEGMENT), batch(0, 300).len() as u64 + byte, bit);
        let corrupt = sim.disk().read_raw(Path::new(SEGMENT));
        let evidence = sim.block_on(drop_corrupt()).evidence.unwrap();
        assert_eq!(
            sim.disk()
                .read_raw(&evidence.join(&SEGMENT["/data/".len()..])),
            corrupt
        );
        let expected: Vec<i64> = (0..6).filter(|offset| *offset != 1 || byte == 15).collect();
        assert_eq!(offsets_after_append(&sim), expected, "byte {byte}");
    }
}

#[test]
fn repair_survives_power_loss_at_every_step() {
    let faults = [
        (SEGMENT, 500, true),
        (CHECKPOINT, 60, true),
        (CHECKPOINT, 9, false),
        ("/data/journal/g1-s0/000000.journal", 0, false),
    ];
    for (path, byte, is_clean) in faults {
        for steps in 1.. {
            let sim = filled(4, 300, async |broker| {
                if is_clean {
                    stop(broker).await
                }
            });
            let second_record = || {
                sim.disk()
                    .read_raw(Path::new(path))
                    .unwrap()
                    .windows(64)
                    .position(|w| w == [2; 64])
                    .unwrap()
            };
            sim.disk().flip_bit(
                Path::new(path),
                if byte > 0 {
                    byte
                } else {
                    second_record() as u64
                },
                0,
            );
            let is_done = sim
                .block_on_until(sim.disk_steps() + steps, drop_corrupt())
                .is_some();
            sim.crash(CrashPolicy::POWER);
            sim.block_on(drop_corrupt());
            let expected: Vec<i64> = (0..5)
                .filter(|offset| *offset != 1 || path == CHECKPOINT)
                .collect();
            assert_eq!(
                offsets_after_append(&sim),
                expected,
                "{path} after {steps} steps"
            );
            if is_done {
                assert!(steps > 5, "{steps}");
                break;
            }
        }
    }
}

#[test]
fn corrupt_written_through_batch_affects_only_its_partition() {
    let sim = filled(5, 600_000, async |broker| {
        assert!(broker.metrics().journal.write_through_bytes > 2_000_000)
    });
    sim.disk().flip_bit(Path::new(SEGMENT), 1_500_000, 0);
    sim.block_on(async {
        let broker = start().await;
        assert!(fetch(&broker, partition(0), 2).await.is_err());
        assert_eq!(append(&broker, partition(1), batch(0, 1)).await, Ok(0));
        assert_eq!(broker.metrics().replication.offline, 1);
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(drop_corrupt());
    assert_eq!(offsets_after_append(&sim), [0, 1, 3, 4, 5]);
}

#[test]
fn rebuilt_checkpoint_detects_duplicates() {
    let sim = filled(5, 300, stop);
    sim.block_on(async {
        rt::fs::remove_file(Path::new(CHECKPOINT)).await.unwrap();
        drop_corrupt().await;
        assert_eq!(
            append(&start().await, partition(0), batch(3, 300)).await,
            Ok(3)
        );
    });
}

#[test]
fn rebuilt_checkpoint_notices_a_lost_last_segment() {
    let sim = filled(2, 300, stop);
    let orphan = Path::new("/data/topics/t-0/00000000000000000002.sum");
    sim.disk().write_raw(orphan, &[1; 20]);
    let offset = sim.block_on(async {
        rt::fs::remove_file(Path::new(CHECKPOINT)).await.unwrap();
        drop_corrupt().await;
        append(&start().await, partition(0), Batch::new(0, 1).encode()).await
    });
    assert_eq!(offset, Ok(1_000_000_002));
}

#[test]
fn rebuilt_checkpoint_reuses_no_offset_of_an_emptied_log() {
    for (is_removed, has_bounds) in [(false, false), (true, false), (true, true)] {
        let sim = filled(5, 300, stop);
        sim.block_on(async {
            let broker = start().await;
            broker
                .partitions
                .delete_records(partition(0), Offset(5))
                .await
                .unwrap();
            rt::sleep(Duration::from_secs(4000)).await;
            stop(&broker).await;
        });
        sim.crash(CrashPolicy::Process);
        assert_eq!(sim.disk().read_raw(Path::new(SEGMENT)), None);
        let checkpoint = Path::new("/data/checkpoints/g2-s0");
        sim.disk().flip_bit(checkpoint, 64, 1);
        if !has_bounds {
            sim.disk()
                .write_raw(Path::new("/data/journal/g2-s0/log-bounds"), b"");
        }
        let offset = sim.block_on(async {
            if is_removed {
                rt::fs::remove_file(checkpoint).await.unwrap();
            }
            drop_corrupt().await;
            append(&start().await, partition(0), Batch::new(0, 1).encode())
                .await
                .unwrap()
        });
        assert!(
            offset == 5 || !has_bounds && is_removed && offset > 5,
            "{offset}"
        );
    }
}

/// A file system zeroes the rest of the last block before the new size of a truncated file is durable.
#[test]
fn verify_accepts_a_truncation_that_a_power_cut_interrupted() {
    let (sim, segment) = (filled(5, 300, stop), Path::new(SEGMENT));
    let records = sim.disk().read_raw(segment).unwrap();
    let block_with = |rest: u8| [records.clone(), vec![rest; 4096 - records.len()]].concat();
    // The checkpoint stems from when the block also held the start of a later batch. The checksum file is newer.
    let mut checkpoint =
        Checkpoint::decode(&sim.disk().read_raw(Path::new(CHECKPOINT)).unwrap()).unwrap();
    let last = checkpoint
        .partitions
        .iter_mut()
        .find_map(|state| state.segments.last_mut())
        .unwrap();
    last.sums = UnsavedChecksums {
        saved: 0,
        sums: vec![block_checksum(Offset::ZERO, 0, &block_with(1))],
    };
    sim.disk()
        .write_raw(Path::new(CHECKPOINT), &checkpoint.encode());
    for (rest, is_intact) in [(1, true), (0, true), (2, false)] {
        sim.disk().write_raw(segment, &block_with(rest));
        let (findings, _) = sim.block_on(verify());
        assert_eq!(
            damaged_files(&findings).is_empty(),
            is_intact,
            "{rest}: {findings:?}"
        );
    }
}

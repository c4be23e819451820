//! Tests that a large checkpoint is written in parts, of which each has only what has changed.

use crate::node::{self, Batch};
use crate::salvage;
use millrace_base::capacity::Capacity;
use millrace_engine::api::{Broker, EngineConfig, SmallParts};
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::checkpoint::Checkpoint;
use millrace_types::{PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([6; 16]);
const HOME: &str = "/disk2";
const JOURNAL_FILE_BYTES: u64 = 256 << 10;
const BATCH_BYTES: usize = 20_000;

fn config() -> EngineConfig {
    EngineConfig {
        more_data_dirs: vec![HOME.into()],
        write_through: false,
        unpacked_producer_bytes_max: Some(20_000),
        small: Some(SmallParts {
            journal_file_bytes: JOURNAL_FILE_BYTES,
            journal_files_max: 3,
            backlog_bytes_max: 512 << 10,
            cache_bytes: 2 << 20,
            file_syncs_max: 32,
        }),
        ..node::config()
    }
}

fn two_disks(seed: u64) -> Sim {
    let sim = Sim::new(seed, SimConfig::default());
    sim.disk().mount(Path::new(HOME), None);
    sim
}

/// Returns shard 1, whose home is the second directory, and one of its partitions.
async fn start(config: EngineConfig) -> (Vec<Broker>, PartitionId) {
    let brokers = node::start_with(config, 2).await;
    if brokers[0].image().topic("t").is_none() {
        node::create_topic(&brokers[0], TOPIC, "t", 2, 1 << 30).await;
        rt::sleep(Duration::from_millis(10)).await;
    }
    let ids = [0, 1].map(|index| PartitionId::new(TOPIC, index));
    let id = ids
        .into_iter()
        .find(|id| brokers[0].owner(*id) == 1)
        .unwrap();
    (brokers, id)
}

fn batch_of(producer: i64) -> Vec<u8> {
    let producer = Some((producer, 0));
    Batch {
        producer,
        ..Batch::new(1, 1)
    }
    .encode()
}

async fn add_producers(broker: &Broker, id: PartitionId, producers: std::ops::Range<i64>) {
    for first in producers.clone().step_by(100) {
        let some = first..producers.end.min(first + 100);
        let appends = some.map(|producer| node::append(broker, id, batch_of(producer)));
        assert!(rt::join_all(appends).await.iter().all(Result::is_ok));
    }
}

/// Returns the bytes that the disks write meanwhile.
async fn fill_journal_files(sim: &Sim, broker: &Broker, id: PartitionId, files: u64) -> u64 {
    let before = sim.disk().written_bytes();
    for _ in 0..files * JOURNAL_FILE_BYTES / BATCH_BYTES as u64 {
        node::append(broker, id, Batch::new(1, BATCH_BYTES).encode())
            .await
            .unwrap();
    }
    rt::sleep(Duration::from_secs(1)).await;
    sim.disk().written_bytes() - before
}

fn parts(sim: &Sim) -> Vec<PathBuf> {
    let mut all = sim.disk().files();
    all.retain(|path| path.to_string_lossy().contains("/checkpoint-parts/"));
    all
}

#[test]
fn idle_producers_cost_no_writes() {
    let _shrunk = Capacity::shrink(&[(Capacity::WholeCheckpointBytes, 8 << 10)]);
    for (level, is_split) in [(FeatureLevel::V6, true), (FeatureLevel::V5, false)] {
        let sim = two_disks(1);
        sim.block_on(async {
            let (brokers, id) = start(EngineConfig {
                feature_level_max: level,
                ..config()
            })
            .await;
            fill_journal_files(&sim, &brokers[1], id, 5).await;
            let fresh = fill_journal_files(&sim, &brokers[1], id, 20).await;
            add_producers(&brokers[1], id, 0..15_000).await;
            fill_journal_files(&sim, &brokers[1], id, 5).await;
            let aged = fill_journal_files(&sim, &brokers[1], id, 20).await;
            assert_eq!(aged * 100 < fresh * 103, is_split, "{aged} after {fresh}");
            let first = sim.disk().read_raw(Path::new("/data/checkpoints/g1-s1"));
            assert_eq!(first.unwrap().len() < 200, is_split);
            assert_eq!(parts(&sim).is_empty(), !is_split);
            assert!(parts(&sim).iter().all(|path| path.starts_with(HOME)));
            node::close(&brokers).await;
        });
        assert_eq!(parts(&sim), [] as [PathBuf; 0]);
        let whole = sim
            .disk()
            .read_raw(Path::new("/data/checkpoints/g1-s1"))
            .unwrap();
        assert!(whole.len() > 80_000 && Checkpoint::decode(&whole).is_ok());
    }
}

#[test]
fn producers_survive_power_cuts_and_parts_stay_bounded() {
    let _shrunk = Capacity::shrink(&[
        (Capacity::WholeCheckpointBytes, 1),
        (Capacity::CheckpointParts, 5),
    ]);
    for seed in 0..6 {
        let (sim, mut producers, mut offsets) = (two_disks(seed), 0, Vec::new());
        for _ in 0..4 {
            sim.block_on(async {
                let (brokers, id) = start(config()).await;
                assert_eq!(parts(&sim), [] as [PathBuf; 0]);
                for (producer, offset) in &offsets {
                    let retried = node::append(&brokers[1], id, batch_of(*producer)).await;
                    assert_eq!(retried, Ok(*offset), "seed {seed}");
                }
                for _ in 0..8 + rt::random_u64() % 4 {
                    let offset = node::append(&brokers[1], id, batch_of(producers)).await;
                    offsets.push((producers, offset.unwrap()));
                    add_producers(&brokers[1], id, producers + 1..producers + 200).await;
                    producers += 200;
                    fill_journal_files(&sim, &brokers[1], id, 1).await;
                    assert!(parts(&sim).len() <= 5, "{:?}", parts(&sim));
                }
                // The power fails during a checkpoint, or around it.
                let wait = Duration::from_micros(rt::random_u64() % 8_000);
                let _interrupted =
                    rt::timeout(wait, fill_journal_files(&sim, &brokers[1], id, 2)).await;
            });
            sim.crash(CrashPolicy::POWER);
        }
    }
}

#[test]
fn corrupt_part_is_named_and_repaired() {
    let _shrunk = Capacity::shrink(&[(Capacity::WholeCheckpointBytes, 1)]);
    let sim = two_disks(1);
    let (id, end) = sim.block_on(async {
        let (brokers, id) = start(config()).await;
        add_producers(&brokers[1], id, 0..500).await;
        fill_journal_files(&sim, &brokers[1], id, 5).await;
        (id, node::read(&brokers[1], id, 0).await.len())
    });
    sim.crash(CrashPolicy::Process);
    let part = parts(&sim).remove(0);
    sim.block_on(async {
        assert_eq!(
            node::damaged_files(&node::verify().await.0),
            [] as [PathBuf; 0]
        );
        let read = Checkpoint::read(Path::new("/data"), 1, 1).await.unwrap();
        assert_eq!(read.partitions[0].id, id);
        sim.disk().flip_bit(&part, 3, 0);
        let error = node::try_start(config(), 2).await.err().unwrap();
        assert!(
            error.contains(part.to_str().unwrap()) && error.contains("millrace log repair"),
            "{error}"
        );
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        salvage::drop_corrupt().await;
        let (brokers, _) = start(config()).await;
        assert_eq!(node::append(&brokers[1], id, batch_of(7)).await, Ok(7));
        assert_eq!(node::read(&brokers[1], id, 0).await.len(), end);
    });
}

#[test]
fn checkpoint_is_written_whole_if_its_part_cannot_be() {
    let _shrunk = Capacity::shrink(&[(Capacity::WholeCheckpointBytes, 1)]);
    let sim = two_disks(1);
    sim.block_on(async {
        let (brokers, id) = start(config()).await;
        sim.disk().write_raw(
            &Path::new(HOME).join("checkpoint-parts"),
            b"not a directory",
        );
        fill_journal_files(&sim, &brokers[1], id, 8).await;
        let whole = sim
            .disk()
            .read_raw(Path::new("/data/checkpoints/g1-s1"))
            .unwrap();
        assert!(Checkpoint::decode(&whole).unwrap().partitions[0].resume.0 > 50);
    });
}

//! Tests of aborted transactions that were spilled to files, through fetches, compaction, moves and the offline tools.

use crate::node::{self, Batch};
use crate::salvage;
use crate::transactions::{NODE, TOPIC, committed, end, init, is_over, write};
use millrace_base::capacity::{Capacity, ShrunkCapacities};
use millrace_engine::api::{Broker, Limit};
use millrace_meta::{Command, ConfigEdit, FeatureLevel};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::PartitionId;
use std::path::{Path, PathBuf};
use std::time::Duration;

const UPKEEP: Duration = Duration::from_secs(6);
const TRANSACTIONS: u8 = 60;

fn small_files() -> ShrunkCapacities {
    Capacity::shrink(&[(Capacity::AbortedPerFile, 4)])
}

fn files(sim: &Sim) -> Vec<PathBuf> {
    let mut all = sim.disk().files();
    all.retain(|path| path.to_string_lossy().contains("/t-0/aborted/"));
    all
}

/// The values of the transactions that [`fill`] commits.
fn expected() -> Vec<u8> {
    (0..TRANSACTIONS).step_by(3).collect()
}

/// Commits every third transaction, while one that is aborted at the end stays open.
async fn fill(broker: &Broker) {
    let (long, mut producer) = (init(broker, "long").await, init(broker, "id").await);
    write(broker, "long", long, 0, 255, 0).await.unwrap();
    for fill in 0..TRANSACTIONS {
        write(broker, "id", producer, 0, fill, 0).await.unwrap();
        producer = end(broker, "id", producer, fill % 3 == 0).await;
        is_over(broker, "id").await;
        if fill == 40 {
            end(broker, "long", long, false).await;
        }
    }
    rt::sleep(UPKEEP).await;
}

/// A cleanly stopped node.
fn filled() -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let brokers = NODE.start(1).await;
        fill(&brokers[0]).await;
        assert_eq!(committed(&brokers[0], 0).await, expected());
        node::close(&brokers).await;
    });
    sim.crash(CrashPolicy::POWER);
    assert_eq!(files(&sim).len(), 9);
    sim
}

fn assert_intact(sim: &Sim) {
    sim.block_on(async {
        assert_eq!(node::verify().await.0, []);
        let brokers = NODE.start(2).await;
        assert_eq!(
            committed(&brokers[brokers[0].owner(PartitionId::new(TOPIC, 0))], 0).await,
            expected()
        );
    });
}

#[test]
fn consumers_skip_spilled_transactions_after_a_restart() {
    let _shrunk = small_files();
    assert_intact(&filled());
}

#[test]
fn nothing_is_spilled_below_feature_level_6() {
    let _shrunk = small_files();
    for (level, max) in [(FeatureLevel::V5, 100_000), (FeatureLevel::V6, 362_144)] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let mut config = node::config();
            config.feature_level_max = level;
            let broker = node::start_with(config, 1).await.remove(0);
            for t in NODE.topics {
                node::create_topic_with(&broker, t.id, t.name, t.partitions, t.settings).await;
            }
            fill(&broker).await;
            let mut limits = broker.metrics().limits.into_iter();
            let status = limits.find(|status| status.limit == Limit::AbortedTransactions);
            let usage = status.unwrap().usage.unwrap();
            assert_eq!((usage.used, usage.max), (41, max));
        });
        assert_eq!(files(&sim).is_empty(), level == FeatureLevel::V5);
    }
}

#[test]
fn repair_replaces_corrupt_and_missing_files() {
    let _shrunk = small_files();
    let sim = filled();
    let lost = [files(&sim).remove(2), files(&sim).remove(6)];
    sim.disk().flip_bit(&lost[0], 5, 0);
    sim.block_on(async {
        rt::fs::remove_file(&lost[1]).await.unwrap();
        assert_eq!(node::damaged_files(&node::verify().await.0), lost);
        salvage::drop_corrupt().await;
    });
    assert_intact(&sim);
}

fn corrupt_first_abort_marker(sim: &Sim) {
    let is_segment = |path: &PathBuf| {
        path.starts_with("/data/topics/t-0") && path.extension().is_some_and(|e| e == "log")
    };
    for segment in sim.disk().files().into_iter().filter(is_segment) {
        let (bytes, mut at) = (sim.disk().read_raw(&segment).unwrap(), 0);
        while at < bytes.len() {
            // The control bit of the attributes, and the type in the record's key.
            if bytes[at + 22] & 0x20 != 0 && bytes[at + 69] == 0 {
                return sim.disk().flip_bit(&segment, at as u64 + 65, 0);
            }
            at += 12 + u32::from_be_bytes(bytes[at + 8..at + 12].try_into().unwrap()) as usize;
        }
    }
    panic!("no transaction was aborted");
}

#[test]
fn repair_names_a_transaction_whose_file_and_marker_are_both_corrupt() {
    let _shrunk = small_files();
    let sim = filled();
    corrupt_first_abort_marker(&sim);
    sim.disk().flip_bit(&files(&sim)[0], 5, 0);
    let done = sim.block_on(salvage::drop_corrupt()).done;
    let names = |line: &String| line.contains("begins at offset 3 may have lost its marker");
    assert!(done.iter().any(names), "{done:?}");
}

#[test]
fn spilled_transaction_stays_aborted_if_its_marker_is_corrupt() {
    let _shrunk = small_files();
    let sim = filled();
    corrupt_first_abort_marker(&sim);
    sim.block_on(salvage::drop_corrupt());
    assert_intact(&sim);
}

#[test]
fn files_move_with_their_replica() {
    let _shrunk = small_files();
    let sim = filled();
    sim.disk().mount(Path::new("/disk2"), None);
    sim.block_on(async {
        let mut config = node::config();
        config.more_data_dirs = vec!["/disk2".into()];
        let broker = node::start_with(config, 1).await.remove(0);
        broker
            .partitions
            .alter_log_dir("t", 0, "/disk2")
            .await
            .unwrap();
        rt::sleep(10 * UPKEEP).await;
        let moved = files(&sim);
        assert!(
            moved.len() >= 9 && moved.iter().all(|path| path.starts_with("/disk2")),
            "{moved:?}"
        );
        assert_eq!(committed(&broker, 0).await, expected());
    });
}

#[test]
fn compaction_removes_spilled_transactions_with_their_markers() {
    let _shrunk = small_files();
    for seed in 0..4 {
        let sim = filled();
        let start = async || {
            let config = node::config_with(&[("log.cleaner.backoff.ms", "100")]);
            node::start_with(config, 1).await.remove(0)
        };
        sim.block_on(async {
            let broker = start().await;
            let settings = [
                ("cleanup.policy", "compact"),
                ("delete.retention.ms", "0"),
                ("min.cleanable.dirty.ratio", "0"),
                ("segment.ms", "1"),
            ];
            let edit = ConfigEdit::set(
                settings.map(|(name, value)| (name.to_string(), Some(value.to_string()))),
            );
            let command = Command::SetTopicConfig { id: TOPIC, edit };
            broker.metadata.propose(command).await.unwrap();
        });
        // Each pass needs new records. The first empties the transactions, and later ones remove their markers.
        for round in 0..8 {
            sim.crash(CrashPolicy::POWER);
            sim.block_on(async {
                let broker = start().await;
                let keyed = Batch {
                    timestamp_ms: rt::wall_ms(),
                    ..Batch::new(200, 10)
                };
                node::append(
                    &broker,
                    PartitionId::new(TOPIC, 0),
                    keyed.encode_with_key(b"k"),
                )
                .await
                .unwrap();
                rt::sleep(Duration::from_millis(300 + 400 * seed + 50 * round)).await;
            });
        }
        sim.crash(CrashPolicy::POWER);
        sim.block_on(async {
            let broker = start().await;
            rt::sleep(UPKEEP).await;
            broker.close().await.unwrap();
        });
        sim.crash(CrashPolicy::Process);
        sim.block_on(async {
            let _broker = start().await;
            rt::sleep(UPKEEP).await;
        });
        // The last batch of a known producer stays, and so does its transaction: one entry of 13 bytes, after the magic number.
        let sizes: Vec<_> = files(&sim)
            .iter()
            .map(|file| sim.disk().read_raw(file).unwrap().len())
            .collect();
        assert_eq!(sizes, [17], "seed {seed}");
    }
}

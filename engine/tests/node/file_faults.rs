//! A sweep over the files of a stopped node, each of which is corrupted, given a bad sector, truncated, zeroed and removed in turn.
//!
//! No record may be lost silently, `verify` has to name the file, and its advice has to bring back all records that have an intact copy.

use crate::node::{self, Batch, append, close, create_topic, try_start};
use millrace_engine::api::{Broker, EngineConfig};
use millrace_engine::offline::inspect::repair::{Consent, repair};
use millrace_engine::offline::inspect::{Directories, Finding, Level, verify};
use millrace_meta::{Command, ConfigEdit};
use millrace_records::{BatchHeader, build};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([9; 16]);
/// Created by the last metadata change.
const LATE_TOPIC: TopicId = TopicId([8; 16]);
const PARTITIONS: [(TopicId, i32); 5] = [
    (TOPIC, 0),
    (TOPIC, 1),
    (TOPIC, 2),
    (TOPIC, 3),
    (LATE_TOPIC, 0),
];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    Flip,
    BadSector,
    Truncate,
    Zero,
    Remove,
}

type Records = Vec<(PartitionId, BatchHeader)>;

/// A stopped node.
struct Fixture {
    shards: usize,
    config: EngineConfig,
    files: BTreeMap<PathBuf, Vec<u8>>,
    records: Records,
}

fn config(disks: usize) -> EngineConfig {
    let mut config = node::config();
    config
        .more_data_dirs
        .extend((disks > 1).then(|| "/b".into()));
    config
}

fn partitions() -> [PartitionId; 5] {
    PARTITIONS.map(|(topic, index)| PartitionId::new(topic, index))
}

async fn read_all(broker: &Broker) -> Result<Records, String> {
    let mut records = Records::new();
    for id in partitions() {
        let mut offset = 0;
        while let batches @ [.., last] = &node::fetch(broker, id, offset).await?[..] {
            offset = last.next_offset().0;
            records.extend(
                batches
                    .iter()
                    .filter(|batch| batch.record_count > 0)
                    .map(|batch| (id, *batch)),
            );
        }
    }
    Ok(records)
}

/// Partition 0 gets batches that are written through, 1 and 2 small ones, and 3 none.
async fn fill(broker: &Broker, rounds: std::ops::Range<i32>) {
    for round in rounds {
        for (index, bytes) in [(0, 600_000), (1, 9_000), (2, 300)] {
            let batch = Batch {
                records: 2,
                producer: Some((7, 2 * round)),
                ..Batch::new(round as u8 + 1, bytes)
            };
            append(broker, PartitionId::new(TOPIC, index), batch.encode())
                .await
                .unwrap();
        }
        rt::sleep(Duration::from_millis(200)).await;
    }
}

fn keyed(key: u8) -> Vec<u8> {
    let mut body = Vec::new();
    build::put_record(&mut body, 0, 0, Some(&[key]), Some(&[7; 1_000]));
    build::batch(1, &body, 1_000, None)
}

fn has_file(sim: &Sim, part: &str) -> bool {
    sim.disk()
        .files()
        .iter()
        .any(|file| file.to_string_lossy().contains(part))
}

impl Fixture {
    /// A node with one data directory for each of its one or two shards.
    fn new(shards: usize, is_clean: bool) -> Fixture {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let brokers = node::start_with(config(shards), shards).await;
            create_topic(&brokers[0], TOPIC, "t", 4, 3 << 20).await;
            fill(&brokers[0], 0..3).await;
            close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        let records = sim.block_on(async {
            let brokers = node::start_with(config(shards), shards).await;
            create_topic(&brokers[0], LATE_TOPIC, "late", 1, 3 << 20).await;
            fill(&brokers[0], 3..13).await;
            append(
                &brokers[0],
                PartitionId::new(LATE_TOPIC, 0),
                Batch::new(1, 100).encode(),
            )
            .await
            .unwrap();
            rt::sleep(Duration::from_secs(2)).await;
            let records = read_all(&brokers[0]).await.unwrap();
            if is_clean {
                close(&brokers).await;
            }
            records
        });
        Fixture::after_crash(&sim, shards, config(shards), records)
    }

    /// A node that has crashed after compaction merged several segments, and before a checkpoint listed the new one.
    fn with_swap_file() -> Fixture {
        let (sim, id) = (
            Sim::new(1, SimConfig::default()),
            PartitionId::new(TOPIC, 0),
        );
        let records = sim.block_on(async {
            let config = node::config_with(&[("log.cleaner.backoff.ms", "1000")]);
            let broker = node::start_with(config, 1).await.remove(0);
            let settings = [("retention.ms", "-1"), ("internal.segment.bytes", "12000")];
            node::create_topic_with(&broker, TOPIC, "t", 4, &settings).await;
            create_topic(&broker, LATE_TOPIC, "late", 1, 3 << 20).await;
            for offset in 0..40u8 {
                // Only the first record is obsolete.
                append(&broker, id, keyed(offset.max(1))).await.unwrap();
            }
            let records = read_all(&broker).await.unwrap().split_off(1);
            let settings = [
                ("cleanup.policy", "compact"),
                ("internal.segment.bytes", "100000"),
            ];
            let edit = ConfigEdit::set(
                settings.map(|(name, value)| (name.to_string(), Some(value.to_string()))),
            );
            broker
                .metadata
                .propose(Command::SetTopicConfig { id: TOPIC, edit })
                .await
                .unwrap();
            let deadline = rt::now() + Duration::from_secs(10);
            while !has_file(&sim, "/swaps/") || has_file(&sim, "022.") {
                assert!(rt::now() < deadline, "no segments are merged");
                rt::sleep(Duration::from_micros(50)).await;
            }
            records
        });
        Fixture::after_crash(&sim, 1, config(1), records)
    }

    /// A node whose second disk has failed before the last batches of a moved replica were written back.
    fn with_stranded_file() -> Fixture {
        let (sim, disk) = (Sim::new(1, SimConfig::default()), Path::new("/b"));
        sim.disk().mount(disk, None);
        let records = sim.block_on(async {
            let broker = node::start_with(config(2), 1).await.remove(0);
            create_topic(&broker, TOPIC, "t", 4, 3 << 20).await;
            create_topic(&broker, LATE_TOPIC, "late", 1, 3 << 20).await;
            fill(&broker, 0..3).await;
            broker.partitions.alter_log_dir("t", 2, "/b").await.unwrap();
            rt::sleep(Duration::from_secs(2)).await;
            append(&broker, PartitionId::new(TOPIC, 2), keyed(1))
                .await
                .unwrap();
            let records = read_all(&broker).await.unwrap();
            sim.disk().fail_device(disk);
            rt::sleep(Duration::from_secs(60)).await;
            close(&[broker]).await;
            records
        });
        sim.disk().repair_device(disk);
        Fixture::after_crash(&sim, 1, config(2), records)
    }

    fn after_crash(sim: &Sim, shards: usize, config: EngineConfig, records: Records) -> Fixture {
        sim.crash(CrashPolicy::Process);
        let files = sim
            .disk()
            .files()
            .into_iter()
            .map(|path| (path.clone(), sim.disk().read_raw(&path).unwrap()))
            .collect();
        Fixture {
            shards,
            config,
            files,
            records,
        }
    }

    fn with_fault(&self, path: &Path, fault: Fault) -> Sim {
        let sim = Sim::new(2, SimConfig::default());
        for (path, bytes) in &self.files {
            sim.disk().write_raw(path, bytes);
        }
        let bytes = &self.files[path];
        let used_blocks: Vec<_> = bytes
            .chunks(4096)
            .enumerate()
            .filter(|(_, block)| *block != [0; 4096])
            .collect();
        let middle = used_blocks
            .get(used_blocks.len() / 2)
            .map_or(0, |(number, block)| {
                number * 4096 + block.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2
            });
        match fault {
            Fault::Flip => sim.disk().flip_bit(path, middle as u64, 0),
            Fault::BadSector => sim.disk().add_bad_sector(path, middle as u64),
            Fault::Truncate => sim.disk().write_raw(path, &bytes[..middle]),
            Fault::Zero => sim.disk().write_raw(path, &vec![0; bytes.len()]),
            Fault::Remove => sim.block_on(rt::fs::remove_file(path)).unwrap(),
        }
        sim
    }

    fn dirs(&self) -> Directories {
        Directories {
            others: self.config.more_data_dirs.clone(),
            ..Directories::new("/data".into(), None)
        }
    }

    fn corruption(&self, sim: &Sim) -> Vec<Finding> {
        let mut findings = Vec::new();
        sim.block_on(verify(&self.dirs(), &mut |finding| {
            findings.push(finding.clone())
        }))
        .unwrap();
        findings.retain(|finding| finding.level == Level::Damage);
        findings
    }

    /// Startup has to name the file, or serve every record, or report the partition.
    fn start_unrepaired(&self, sim: &Sim, name: &str) {
        sim.block_on(async {
            let brokers = match try_start(self.config.clone(), self.shards).await {
                Ok(brokers) => brokers,
                Err(error) => return assert!(error.contains(name), "{error}"),
            };
            match read_all(&brokers[0]).await {
                Ok(records) => assert!(records == self.records, "records were lost silently"),
                Err(error) => assert!(error.starts_with("storage error"), "{error}"),
            }
            close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
    }

    fn follow_advice(&self, sim: &Sim, path: &Path) {
        let findings = self.corruption(sim);
        let says = |text: &str| {
            findings
                .iter()
                .any(|finding| finding.advice.contains(text) || finding.what.contains(text))
        };
        if says("move the file out") {
            sim.block_on(rt::fs::remove_file(path)).unwrap();
            self.follow_advice(sim, path);
        } else if says("millrace log repair") {
            let consent = if says("--drop-") {
                Consent::DropAllCorrupt
            } else {
                Consent::DropCorrupt(&[])
            };
            let repaired = sim.block_on(repair(&self.dirs(), consent)).unwrap();
            assert_eq!(repaired.left, [], "{:?}", repaired.done);
        } else if !findings.is_empty() {
            assert!(
                path.ends_with("meta/metadata") && says("restore"),
                "{findings:?}"
            );
            sim.block_on(rt::fs::write_atomic(path, &self.files[path]))
                .unwrap();
        }
        sim.crash(CrashPolicy::POWER_LOST);
    }

    fn check(&self, path: &Path, fault: Fault, starts_first: bool) {
        let (sim, name) = (
            self.with_fault(path, fault),
            path.file_name().unwrap().to_str().unwrap(),
        );
        let findings = self.corruption(&sim);
        // No other file lists these, so the findings name the partition instead.
        let is_transient = name.contains("stranded") || path.starts_with("/data/swaps");
        assert!(
            findings.is_empty()
                || is_transient && fault == Fault::Remove
                || findings
                    .iter()
                    .any(|f| f.file == path || f.what.contains(name)),
            "{findings:?}"
        );
        if starts_first {
            self.start_unrepaired(&sim, name);
        }
        self.follow_advice(&sim, path);
        let records = sim.block_on(async {
            let brokers = node::start_with(self.config.clone(), self.shards).await;
            let records = read_all(&brokers[0]).await.unwrap();
            for id in partitions() {
                let offset = append(&brokers[0], id, keyed(0)).await.unwrap();
                assert!(
                    self.records
                        .iter()
                        .all(|(of, old)| *of != id || old.last_offset().0 < offset),
                    "{id} reuses {offset}"
                );
            }
            close(&brokers).await;
            records
        });
        sim.crash(CrashPolicy::Process);
        assert_eq!(self.corruption(&sim), []);
        assert!(
            records.iter().all(|record| self.records.contains(record)),
            "a record has changed"
        );
        let lost: Vec<_> = self
            .records
            .iter()
            .filter(|record| !records.contains(record))
            .collect();
        let is_explained = match (name.rsplit('.').next(), fault) {
            (Some("log" | "journal"), Fault::Flip) => lost.len() == 1,
            (Some("log"), _) => {
                lost.iter().all(|(id, _)| *id == lost[0].0)
                    && lost.iter().map(|(_, batch)| batch.size).sum::<usize>() <= 3 << 20
            }
            (Some("journal"), _) => lost
                .iter()
                .all(|(id, batch)| id.topic == LATE_TOPIC || batch.base_offset.0 >= 6),
            _ => {
                name.contains("stranded")
                    && lost.iter().map(|(_, batch)| batch.size).sum::<usize>()
                        < self.files[path].len()
            }
        };
        assert!(
            lost.is_empty() || is_explained && !findings.is_empty(),
            "{} batches are lost",
            lost.len()
        );
    }

    fn sweep(&self) {
        assert!(self.files.len() > 20);
        self.sweep_only("");
    }

    fn sweep_only(&self, part: &str) {
        let mut failed = Vec::new();
        let files: Vec<_> = self
            .files
            .iter()
            .filter(|(path, _)| path.to_string_lossy().contains(part))
            .collect();
        assert!(!files.is_empty(), "no {part} among {:?}", self.files.keys());
        for (path, bytes) in files {
            for fault in [
                Fault::Flip,
                Fault::BadSector,
                Fault::Truncate,
                Fault::Zero,
                Fault::Remove,
            ] {
                if bytes.is_empty() && fault != Fault::Remove {
                    continue;
                }
                for starts_first in [false, true] {
                    let case =
                        format!("{fault:?} {}, starts first: {starts_first}", path.display());
                    let thread = std::thread::Builder::new().name(case.clone());
                    let result = std::thread::scope(|s| {
                        thread
                            .spawn_scoped(s, || self.check(path, fault, starts_first))
                            .unwrap()
                            .join()
                    });
                    failed.extend(result.is_err().then_some(case));
                }
            }
        }
        assert!(failed.is_empty(), "{failed:?}");
    }
}

#[test]
fn sweep_after_clean_stop() {
    Fixture::new(1, true).sweep();
}

#[test]
fn sweep_after_crash() {
    Fixture::new(1, false).sweep();
}

#[test]
fn sweep_of_two_disks_after_clean_stop() {
    Fixture::new(2, true).sweep();
}

#[test]
fn sweep_of_two_disks_after_crash() {
    Fixture::new(2, false).sweep();
}

#[test]
fn sweep_of_a_swap_file() {
    Fixture::with_swap_file().sweep_only("/swaps/");
}

#[test]
fn sweep_of_a_moved_replica() {
    let fixture = Fixture::with_stranded_file();
    fixture.sweep_only("stranded");
    fixture.sweep_only("placement");
}

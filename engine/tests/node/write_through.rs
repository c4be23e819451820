//! Tests of write-through: acknowledged batches are written once, and survive whatever happens to the segments that the journal references.
//!
//! A second topic has one small batch at the start of the journal. Recovery marks the journal as corrupt if a commit cannot be rebuilt.

use crate::disk_space::wait_until;
use crate::injected_bugs::assert_detects;
use crate::node::{self, append, create_topic_with, fetch_with, start_with, try_start};
use millrace_base::injected_bug::InjectedBug;
use millrace_engine::api::{Broker, EngineConfig, OnFatal, SmallParts};
use millrace_meta::{Command, FeatureLevel};
use millrace_records::{BatchHeader, build};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, FaultOn, Sim, SimConfig, Unsynced};
use millrace_types::{Offset, PartitionId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const ID: PartitionId = PartitionId::new(TopicId([1; 16]), 0);
/// Replaces `ID` under the same name.
const SUCCESSOR: PartitionId = PartitionId::new(TopicId([2; 16]), 0);
const BYSTANDER: PartitionId = PartitionId::new(TopicId([3; 16]), 0);
const FIRST_SEGMENT: &str = "/data/topics/t-0/00000000000000000000.log";

/// Holds six large batches. Write-through begins at 4, 8 or 32 KiB, depending on the blocks.
const JOURNAL_FILE_BYTES: u64 = 256 << 10;
const LARGE: usize = 36_000;
/// The base offset, length and leader epoch, which the broker sets.
const ASSIGNED_BYTES: usize = 16;

/// The worst power cut after a deletion or a rename.
const POWER_NAMES_KEPT: CrashPolicy = CrashPolicy::Power {
    data: Unsynced::Lost,
    names: Unsynced::Kept,
};

type TestResult = Result<(), String>;
type Settings<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Blocks {
    SharedFlush,
    Recycled,
    New,
}

impl Blocks {
    fn simulation(self, seed: u64) -> Sim {
        let config = SimConfig {
            shares_flush: self != Blocks::Recycled,
            ..SimConfig::default()
        };
        Sim::new(seed, config)
    }
}

fn config_with(journal_file_bytes: u64) -> EngineConfig {
    EngineConfig {
        on_fatal: OnFatal::new(|reason| panic!("fatal error: {reason}")),
        small: Some(SmallParts {
            journal_file_bytes,
            journal_files_max: 3,
            backlog_bytes_max: 512 << 10,
            cache_bytes: 4 << 20,
            file_syncs_max: 32,
        }),
        ..node::config_with(&[("log.cleaner.backoff.ms", "500")])
    }
}

fn config() -> EngineConfig {
    config_with(JOURNAL_FILE_BYTES)
}

async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

/// The acknowledged batches, by partition and offset.
#[derive(Default)]
struct Acknowledged(RefCell<BTreeMap<PartitionId, BTreeMap<i64, Vec<u8>>>>);

impl Acknowledged {
    /// Reads each partition to its end, and compares it byte for byte.
    async fn check(&self, broker: &Broker) -> TestResult {
        let partitions = self.0.borrow().clone();
        for (id, expected) in partitions {
            let mut offset = *expected.keys().next().expect("a partition has batches");
            let mut found = BTreeMap::new();
            loop {
                let entry = |header: BatchHeader, batch: &[u8]| {
                    (header.base_offset.0, batch[ASSIGNED_BYTES..].to_vec())
                };
                let batches = fetch_with(broker, id, offset, entry).await?;
                let Some((last, _)) = batches.last() else {
                    break;
                };
                offset = last + 1;
                found.extend(batches);
            }
            if found != expected {
                let (found, expected) = (found.keys(), expected.keys());
                return Err(format!(
                    "{id}: read {found:?}, which differ from {expected:?}"
                ));
            }
        }
        Ok(())
    }

    fn check_after(&self, sim: &Sim, crash: CrashPolicy) -> TestResult {
        sim.crash(crash);
        sim.block_on(async { self.check(&try_start(config(), 1).await?.remove(0)).await })?;
        match sim
            .disk()
            .files()
            .iter()
            .find(|file| file.ends_with("damaged"))
        {
            Some(marker) => Err(format!("recovery has written {}", marker.display())),
            None => Ok(()),
        }
    }
}

/// A running node of one shard.
struct Node {
    broker: Broker,
    acknowledged: Acknowledged,
    sent: Cell<u8>,
}

impl Node {
    async fn start(config: EngineConfig, settings: Settings<'_>) -> Node {
        let node = Node {
            broker: start_with(config, 1).await.remove(0),
            acknowledged: Acknowledged::default(),
            sent: Cell::new(0),
        };
        node.create(BYSTANDER, "u", &[]).await;
        node.create(ID, "t", settings).await;
        node.send(BYSTANDER, 100).await;
        node
    }

    /// Starts a node, and returns as soon as it has acknowledged a batch that was written through to `blocks`. A recycled file has
    /// room for six large batches.
    async fn writing_to(blocks: Blocks, settings: Settings<'_>) -> Node {
        let node = Node::start(config(), settings).await;
        if blocks != Blocks::New {
            node.fill_pool(6, LARGE).await;
        }
        assert!(node.begin_write_through(ID).await, "{blocks:?}");
        let recycled = node.broker.metrics().recycled_segments;
        assert_eq!(recycled, u64::from(blocks != Blocks::New), "{blocks:?}");
        node
    }

    async fn create(&self, id: PartitionId, name: &str, settings: Settings<'_>) {
        let mut all = BTreeMap::from([
            ("retention.ms", "-1"),
            ("file.delete.delay.ms", "0"),
            ("internal.segment.bytes", "524288"),
        ]);
        all.extend(settings.iter().copied());
        create_topic_with(&self.broker, id.topic, name, 1, &Vec::from_iter(all)).await;
    }

    /// Appends a record whose value differs from the others, and from itself at any other block. All records have the same key.
    async fn send(&self, id: PartitionId, bytes: usize) {
        let number = self.sent.replace(self.sent.get() + 1);
        let pattern: Vec<u8> = (0..251u8).map(|byte| byte ^ number).collect();
        let value = pattern.repeat(bytes.div_ceil(pattern.len()));
        let mut body = Vec::new();
        build::put_record(&mut body, 0, 0, Some(b"k"), Some(&value[..bytes]));
        let batch = build::batch(1, &body, 1_000, None);
        let expected = batch[ASSIGNED_BYTES..].to_vec();
        let offset = append(&self.broker, id, batch).await.unwrap();
        let mut partitions = self.acknowledged.0.borrow_mut();
        partitions.entry(id).or_default().insert(offset, expected);
    }

    async fn send_many(&self, batches: usize, bytes: usize) {
        for _ in 0..batches {
            self.send(ID, bytes).await;
        }
    }

    fn last_offset(&self) -> i64 {
        let partitions = self.acknowledged.0.borrow();
        *partitions[&ID].keys().next_back().unwrap()
    }

    fn written_through(&self) -> u64 {
        self.broker.metrics().journal.write_through_bytes
    }

    /// Sends large batches until one is written through, which the first of a segment never is. Returns false if none is.
    async fn begin_write_through(&self, id: PartitionId) -> bool {
        let before = self.written_through();
        for _ in 0..4 {
            self.send(id, LARGE).await;
            if self.written_through() > before {
                return true;
            }
            // A paced writeback may delay the preparation of the segment.
            sleep_ms(1_000).await;
        }
        false
    }

    /// Deletes all records, and waits until their segment file is in the pool.
    async fn delete_records(&self) {
        let deleted = self.broker.partitions.delete_records(ID, Offset::NONE);
        deleted.await.unwrap();
        self.acknowledged.0.borrow_mut().remove(&ID);
        let is_pooled = || self.broker.metrics().segment_pool_bytes > 0;
        wait_until("the file is pooled", 60, is_pooled).await;
    }

    async fn fill_pool(&self, batches: usize, bytes: usize) {
        self.send_many(batches, bytes).await;
        self.delete_records().await;
    }

    /// Deletes the topic, and writes through to a new one of the same name.
    async fn recreate_topic(&self) {
        let delete = Command::DeleteTopic { id: ID.topic };
        self.broker.metadata.propose(delete).await.unwrap();
        self.acknowledged.0.borrow_mut().remove(&ID);
        self.create(SUCCESSOR, "t", &[]).await;
        assert!(self.begin_write_through(SUCCESSOR).await);
    }
}

/// Cuts the power right after each acknowledgement in turn, until beyond the end of a recycled file.
fn power_cut_after_each_batch(blocks: Blocks) -> TestResult {
    for seed in 0..16 {
        let sim = blocks.simulation(seed);
        let acknowledged = sim.block_on(async {
            let node = Node::writing_to(blocks, &[]).await;
            node.send_many(seed as usize % 8, LARGE).await;
            node.acknowledged
        });
        acknowledged.check_after(&sim, CrashPolicy::POWER_LOST)?;
    }
    Ok(())
}

#[test]
fn segment_is_flushed_unless_the_journal_flush_covers_it() {
    for blocks in [Blocks::Recycled, Blocks::New] {
        assert_detects(InjectedBug::WriteThroughNotFlushed, || {
            power_cut_after_each_batch(blocks)
        });
    }
}

#[test]
fn shared_flush_begins_after_the_segment_writes() {
    assert_detects(InjectedBug::FlushBeforeWriteThrough, || {
        power_cut_after_each_batch(Blocks::SharedFlush)
    });
}

#[test]
fn blocks_beyond_a_recycled_file_get_their_own_flush() {
    assert_detects(InjectedBug::NewBlocksShareFlush, || {
        power_cut_after_each_batch(Blocks::SharedFlush)
    });
}

#[test]
fn segment_name_is_durable_before_it_is_referenced() {
    for blocks in [Blocks::SharedFlush, Blocks::New] {
        assert_detects(InjectedBug::WriteThroughBeforeNameSync, || {
            power_cut_after_each_batch(blocks)
        });
    }
}

#[test]
fn bad_sector_fails_neither_the_shard_nor_other_partitions() {
    assert_detects(InjectedBug::FailedWriteThroughIgnored, || {
        for (operation, more) in [(FaultOn::Write, 0), (FaultOn::Sync, 0), (FaultOn::Write, 3)] {
            let sim = Blocks::New.simulation(1);
            let acknowledged = sim.block_on(async {
                let node = Node::writing_to(Blocks::New, &[]).await;
                let disk = sim.disk();
                disk.fail_next_on(Path::new(FIRST_SEGMENT), operation, u32::MAX);
                node.send_many(1 + more, LARGE).await;
                node.send(BYSTANDER, LARGE).await;
                assert_eq!(node.acknowledged.check(&node.broker).await, Ok(()));
                node.acknowledged
            });
            acknowledged.check_after(&sim, CrashPolicy::POWER_LOST)?;
        }
        Ok(())
    });
}

/// The commit that fills a journal file starts the writeback of its predecessor, with which it shares a block.
#[test]
fn writeback_waits_for_a_write_through_of_the_same_block() {
    assert_detects(InjectedBug::WritebackIgnoresWriteThrough, || {
        for seed in 0..12 {
            let sim = Blocks::New.simulation(seed);
            let acknowledged = sim.block_on(async {
                let node = Node::writing_to(Blocks::New, &[]).await;
                node.send_many(6, LARGE + 700 * seed as usize).await;
                sleep_ms(10_000).await;
                node.acknowledged
            });
            acknowledged.check_after(&sim, CrashPolicy::POWER_LOST)?;
        }
        Ok(())
    });
}

/// Runs `change` while the journal references the first segment, and then cuts the power.
fn power_cut_after(settings: Settings<'_>, change: impl AsyncFn(&Node)) -> TestResult {
    for crash in [POWER_NAMES_KEPT, CrashPolicy::POWER_LOST] {
        let sim = Blocks::New.simulation(1);
        let acknowledged = sim.block_on(async {
            let node = Node::writing_to(Blocks::New, settings).await;
            change(&node).await;
            sleep_ms(100).await;
            node.acknowledged
        });
        acknowledged.check_after(&sim, crash)?;
    }
    Ok(())
}

#[test]
fn references_are_released_before_a_segment_is_recycled() {
    assert_detects(InjectedBug::ReferencesNotReleased, || {
        power_cut_after(&[], async |node| {
            node.delete_records().await;
            assert!(node.begin_write_through(ID).await);
        })
    });
}

#[test]
fn references_are_released_before_a_deleted_topic_is_removed() {
    assert_detects(InjectedBug::ReferencesNotReleased, || {
        power_cut_after(&[], async |node| node.recreate_topic().await)
    });
}

#[test]
fn references_follow_the_renamed_directory_of_a_deleted_topic() {
    let settings = [("file.delete.delay.ms", "60000")];
    let result = power_cut_after(&settings, async |node| node.recreate_topic().await);
    assert_eq!(result, Ok(()));
}

#[test]
fn references_are_released_before_a_deleted_topic_loses_its_long_name() {
    assert_detects(InjectedBug::ReferencesNotReleased, || {
        power_cut_after(&[], async |node| {
            node.create(
                SUCCESSOR,
                &"t".repeat(249),
                &[("file.delete.delay.ms", "60000")],
            )
            .await;
            assert!(node.begin_write_through(SUCCESSOR).await);
            let delete = Command::DeleteTopic {
                id: SUCCESSOR.topic,
            };
            node.broker.metadata.propose(delete).await.unwrap();
            node.acknowledged.0.borrow_mut().remove(&SUCCESSOR);
            sleep_ms(100).await;
            rt::fs::sync_dir(Path::new("/data/topics")).await.unwrap();
        })
    });
}

#[test]
fn references_are_released_before_compaction_replaces_a_segment() {
    let three_batches = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "131072"),
    ];
    assert_detects(InjectedBug::ReferencesNotReleased, || {
        power_cut_after(&three_batches, async |node| {
            while node.last_offset() < 3 {
                node.send(ID, LARGE).await;
            }
            let is_compacted = || node.broker.metrics().counters.compaction.passes > 0;
            wait_until("the segment is compacted", 60, is_compacted).await;
            assert_eq!(node::read(&node.broker, ID, 0).await.len(), 2);
            let mut partitions = node.acknowledged.0.borrow_mut();
            partitions.get_mut(&ID).unwrap().retain(|at, _| *at >= 2);
        })
    });
}

/// Crashes after each disk operation of a recovery in turn. The journal references a live segment, and one of a deleted topic, which
/// recovery removes before it replays anything.
fn crash_at_each_step_of_recovery(crash: CrashPolicy, shards: usize) -> TestResult {
    for steps in 0..10_000 {
        let sim = Blocks::New.simulation(1);
        let acknowledged = sim.block_on(async {
            let node = Node::writing_to(Blocks::New, &[("file.delete.delay.ms", "60000")]).await;
            node.recreate_topic().await;
            node.acknowledged
        });
        sim.crash(POWER_NAMES_KEPT);
        let recovery = async { try_start(config(), shards).await.map(drop) };
        let recovered = sim.block_on_until(sim.disk_steps() + steps, recovery);
        let checked = acknowledged.check_after(&sim, crash);
        checked.map_err(|error| format!("after {steps} steps: {error}"))?;
        if let Some(result) = recovered {
            return result;
        }
    }
    panic!("recovery does not end");
}

#[test]
fn materialized_commits_are_flushed_before_recovery_changes_segments() {
    assert_detects(InjectedBug::MaterializationNotFlushed, || {
        crash_at_each_step_of_recovery(POWER_NAMES_KEPT, 1)
    });
}

#[test]
fn torn_writes_at_any_step_of_a_recovery_with_more_shards_lose_nothing() {
    let (data, names) = (Unsynced::Garbage, Unsynced::Random);
    let result = crash_at_each_step_of_recovery(CrashPolicy::Power { data, names }, 2);
    assert_eq!(result, Ok(()));
}

#[test]
fn write_through_waits_for_feature_level_2() -> TestResult {
    let old_release = || EngineConfig {
        feature_level_max: FeatureLevel::V1,
        ..config()
    };
    for is_raised in [false, true] {
        let sim = Blocks::New.simulation(1);
        sim.block_on(async { node::close(&start_with(old_release(), 1).await).await });
        sim.crash(CrashPolicy::Process);
        let acknowledged = sim.block_on(async {
            let node = Node::start(config(), &[]).await;
            if node.begin_write_through(ID).await {
                return Err("level 1 has a digest".to_string());
            }
            if is_raised {
                let upgrades = &node.broker.upgrades;
                assert_eq!(upgrades.raise(FeatureLevel::V2, &[], false).await, Ok(()));
                assert!(node.begin_write_through(ID).await);
            }
            Ok(node.acknowledged)
        })?;
        acknowledged.check_after(&sim, CrashPolicy::POWER_LOST)?;
    }
    Ok(())
}

#[test]
fn corrupt_referenced_block_is_not_taken_for_a_torn_tail() {
    let sim = Blocks::New.simulation(1);
    let last = sim.block_on(async {
        let node = Node::writing_to(Blocks::New, &[]).await;
        // The idle marker records that the last commit is durable.
        sleep_ms(100).await;
        node.last_offset()
    });
    sim.crash(CrashPolicy::Process);
    let position = last as usize * LARGE + LARGE / 2;
    let disk = sim.disk();
    disk.flip_bit(Path::new(FIRST_SEGMENT), position as u64, 3);
    for _ in 0..2 {
        sim.block_on(async {
            let broker = start_with(config(), 1).await.remove(0);
            let intact = node::fetch(&broker, ID, 0).await.unwrap();
            assert_eq!(intact[0].base_offset, Offset::ZERO);
            let error = node::fetch(&broker, ID, last).await.unwrap_err();
            assert!(error.contains("corrupt"), "{error}");
            let batch = node::Batch::new(1, 10).encode();
            let error = append(&broker, ID, batch).await.unwrap_err();
            assert!(error.contains("corrupt"), "{error}");
        });
        sim.crash(CrashPolicy::Process);
    }
}

/// The error may be transient, and the commit may be acknowledged although no later header says so.
#[test]
fn read_error_in_a_journal_or_a_referenced_segment_fails_startup_and_loses_nothing() {
    for extension in ["journal", "log"] {
        let sim = Blocks::New.simulation(1);
        let acknowledged =
            sim.block_on(async { Node::writing_to(Blocks::New, &[]).await.acknowledged });
        sim.crash(CrashPolicy::Process);
        let disk = sim.disk();
        for file in disk.files() {
            if file.extension().is_some_and(|found| found == extension) {
                disk.fail_next_on(&file, FaultOn::Read, 1);
            }
        }
        let started = sim.block_on(async { try_start(config(), 1).await.map(drop) });
        let error = started.unwrap_err();
        assert!(error.contains("os error 5"), "{extension}: {error}");
        let checked = acknowledged.check_after(&sim, CrashPolicy::Process);
        assert_eq!(checked, Ok(()), "{extension}");
    }
}

#[test]
fn mixed_batches_read_back_from_memory_and_from_disk() {
    const SIZES: [usize; 8] = [LARGE, 10, 5_000, 4_096, 300, 50_000, 9_000, 1];
    for blocks in [Blocks::SharedFlush, Blocks::Recycled, Blocks::New] {
        let sim = blocks.simulation(1);
        let acknowledged = sim.block_on(async {
            let node = Node::writing_to(blocks, &[]).await;
            let before = node.written_through();
            // Groups of one to eight batches.
            for width in 1..=SIZES.len() {
                for group in SIZES.chunks(width) {
                    let id = |place: usize| if place == 2 { BYSTANDER } else { ID };
                    let sends = group.iter().enumerate();
                    rt::join_all(sends.map(|(place, bytes)| node.send(id(place), *bytes))).await;
                }
            }
            assert!(node.written_through() > before, "{blocks:?}");
            assert_eq!(node.acknowledged.check(&node.broker).await, Ok(()));
            assert!(node.broker.metrics().counters.reads_memory > 0);
            node.broker.close().await.unwrap();
            node.acknowledged
        });
        sim.crash(CrashPolicy::POWER_LOST);
        sim.block_on(async {
            let broker = start_with(config(), 1).await.remove(0);
            assert_eq!(acknowledged.check(&broker).await, Ok(()), "{blocks:?}");
            assert!(broker.metrics().counters.reads_disk > 0);
        });
    }
}

/// Bytes written to the disk per byte produced, up to a clean shutdown. The zeros of new journal files do not count.
fn write_amplification(write_through: bool) -> f64 {
    const BATCHES: usize = 40;
    const BYTES: usize = 200_000;
    let sim = Blocks::SharedFlush.simulation(1);
    sim.block_on(async {
        let config = EngineConfig {
            write_through,
            ..config_with(1 << 20)
        };
        let node = Node::start(config, &[("internal.segment.bytes", "16777216")]).await;
        if write_through {
            node.fill_pool(BATCHES, BYTES).await;
        }
        sleep_ms(10_000).await;
        let written = || sim.disk().written_bytes() - node.broker.metrics().journal_file_bytes;
        let before = written();
        node.send(ID, BYTES).await;
        sleep_ms(10_000).await;
        node.send_many(BATCHES - 1, BYTES).await;
        node.broker.close().await.unwrap();
        let recycled = node.broker.metrics().recycled_segments;
        assert_eq!(recycled, u64::from(write_through));
        (written() - before) as f64 / (BATCHES * BYTES) as f64
    })
}

#[test]
fn large_batches_are_written_once_to_recycled_files() {
    let factor = write_amplification(true);
    assert!((1.0..=1.1).contains(&factor), "{factor}");
}

#[test]
fn batches_are_written_twice_without_write_through() {
    let factor = write_amplification(false);
    assert!((2.0..=2.2).contains(&factor), "{factor}");
}

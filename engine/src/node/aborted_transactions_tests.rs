//! Compares the aborted transactions of a log with a model, while they are spilled, lost, expired and truncated.

use crate::api::{EngineConfig, Mailboxes};
use crate::node;
use crate::replica::Replica;
use crate::services::partitions::clock_now;
use crate::shard::Shard;
use millrace_base::capacity::Capacity;
use millrace_meta::Command;
use millrace_records::{BatchHeader, build, control, stamp};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::log::aborted::ABORTED_DIR;
use millrace_storage::log::truncate::TruncationReason;
use millrace_types::{Offset, PartitionId, Producer, ProducerEpoch, TopicId};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const ID: PartitionId = PartitionId::new(TopicId([1; 16]), 0);
const PRODUCERS: u64 = 4;
const UPKEEP: Duration = Duration::from_secs(3);

/// The producer of each offset, and the outcome if it is a marker.
type Model = Vec<(i64, Option<bool>)>;

/// The first offset, the last offset and the producer of a transaction.
type Span = (i64, i64, i64);

/// The aborted transactions, and the first offset of each open one by producer.
fn transactions_of(model: &Model) -> (Vec<Span>, BTreeMap<i64, i64>) {
    let (mut aborted, mut open) = (Vec::new(), BTreeMap::new());
    for (offset, (producer, marker)) in (0..).zip(model) {
        match marker {
            None => drop(open.entry(*producer).or_insert(offset)),
            Some(commit) => {
                let first = open.remove(producer).filter(|_| !commit);
                aborted.extend(first.map(|first| (first, offset, *producer)));
            }
        }
    }
    aborted.sort_unstable();
    (aborted, open)
}

fn below(n: usize) -> usize {
    (rt::random_u64() % n as u64) as usize
}

async fn start() -> (Rc<Shard>, Rc<Replica>) {
    let mut config = EngineConfig::new("/data".into());
    config.memory_bytes = 1;
    let (shard, _shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
    if shard.image().topic("t").is_none() {
        let create = Command::CreateTopic {
            id: ID.topic,
            name: "t".into(),
            internal: false,
            partitions: 1,
            replication_factor: 1,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: [("retention.ms".into(), "-1".into())].into(),
        };
        shard.metadata().propose(create).await.unwrap();
    }
    let replica = shard.partitions().get_or_create(ID).unwrap();
    (shard, replica)
}

/// Only producer 0 commits, with the next batch: a truncation does not reopen a transaction that was committed below the high watermark.
async fn append(shard: &Rc<Shard>, replica: &Rc<Replica>, model: &mut Model, batches: usize) {
    for _ in 0..batches {
        let id = 1 + (rt::random_u64() % PRODUCERS) as i64;
        // The transactions of the last producer span many files.
        let ends = below(if id == PRODUCERS as i64 { 12 } else { 2 }) == 0;
        let steps = match below(8) {
            0 => vec![(0, None), (0, Some(true))],
            _ => vec![(id, ends.then_some(false))],
        };
        for (id, marker) in steps {
            let epoch = ProducerEpoch::FIRST;
            let mut batch = match marker {
                Some(commit) => control::marker(Producer { id, epoch }, 0, commit, 1),
                None => build::transactional(build::batch(1, b"", 1, Some((id, 0, 0)))),
            };
            let leader_epoch = replica.leader_epoch();
            stamp(&mut batch, Offset(model.len() as i64), leader_epoch);
            let header = BatchHeader::parse(&batch).unwrap();
            let log = &replica.log;
            log.append_replicated(replica, leader_epoch, &header, &batch, clock_now(), || true)
                .unwrap();
            model.push((id, marker));
        }
        shard.partitions().writeback().mark_dirty(&replica.log);
        shard.journal.wait_all_durable().await.unwrap();
    }
}

async fn check(replica: &Replica, model: &Model, seed: u64) {
    let (log, (aborted, open)) = (&replica.log, transactions_of(model));
    assert_eq!(log.log_end().0, model.len() as i64, "seed {seed}");
    let found = log.open_transactions().into_iter();
    let found: BTreeMap<i64, i64> = found.map(|(id, _, first)| (id, first.0)).collect();
    assert_eq!(found, open, "seed {seed}");
    let all = (0, model.len() as i64);
    let some = |_| {
        let from = below(model.len() + 1) as i64;
        (from, from + below(20) as i64)
    };
    for (from, to) in [all].into_iter().chain((0..5).map(some)) {
        let mut found = log.aborted().overlapping(Offset(from), Offset(to)).await;
        for _ in 0..100 {
            if found.is_err() {
                rt::sleep(UPKEEP).await;
                found = log.aborted().overlapping(Offset(from), Offset(to)).await;
            }
        }
        let found = found.unwrap().into_iter();
        let found: Vec<_> = found
            .map(|s| (s.first.0, s.last.0, s.producer_id))
            .collect();
        let mut expected = aborted.clone();
        expected.retain(|(first, last, _)| *last >= from && *first < to);
        assert_eq!(found, expected, "seed {seed}: {from}..{to}");
    }
}

#[test]
fn aborted_transactions_survive_spills_truncations_corruption_and_power_cuts() {
    let _shrunk = Capacity::shrink(&[(Capacity::AbortedPerFile, 4)]);
    let (mut most_files, mut corrupted) = (0, 0);
    for seed in 0..12 {
        let (sim, mut model) = (Sim::new(seed, SimConfig::default()), Model::new());
        let files = || {
            let mut all = sim.disk().files();
            all.retain(|path| path.parent().is_some_and(|dir| dir.ends_with(ABORTED_DIR)));
            all
        };
        for _ in 0..6 {
            sim.block_on(async {
                let (shard, replica) = start().await;
                check(&replica, &model, seed).await;
                for _ in 0..4 {
                    append(&shard, &replica, &mut model, below(80)).await;
                    rt::sleep(Duration::from_millis(below(1_500) as u64)).await;
                    if below(2) == 0 {
                        let writeback = shard.partitions();
                        writeback
                            .writeback()
                            .write_checkpoint_now(Ok(()))
                            .await
                            .unwrap();
                    }
                    for file in files().iter().filter(|_| below(10) == 0) {
                        sim.disk().write_raw(file, b"MLA1 corrupt");
                        corrupted += 1;
                    }
                    let to = below(model.len() + 1).max(below(model.len() + 1));
                    if below(2) == 0 && model.get(to).is_some_and(|at| at.1 != Some(true)) {
                        let generation = replica.log.summary().truncation_generation + 1;
                        let (to_offset, reason) = (Offset(to as i64), TruncationReason::Discarded);
                        let truncated =
                            replica.truncate_to(to_offset, generation, reason, clock_now());
                        truncated.await.unwrap();
                        model.truncate(to);
                    }
                    most_files = most_files.max(files().len());
                    if below(2) == 0 {
                        check(&replica, &model, seed).await;
                    }
                }
            });
            sim.crash(CrashPolicy::POWER);
        }
        sim.block_on(async {
            let (shard, replica) = start().await;
            append(&shard, &replica, &mut model, 1).await;
            rt::sleep(UPKEEP).await;
            replica.delete_before(replica.log.log_end()).await.unwrap();
            for _ in 0..2 {
                rt::sleep(UPKEEP).await;
                let writeback = shard.partitions();
                writeback
                    .writeback()
                    .write_checkpoint_now(Ok(()))
                    .await
                    .unwrap();
            }
            rt::sleep(UPKEEP).await;
            assert_eq!(files(), [] as [std::path::PathBuf; 0], "seed {seed}");
        });
    }
    assert!(
        most_files > 20 && corrupted > 100,
        "{most_files}, {corrupted}"
    );
}

/// A node that has crashed after truncating its log inside a corrupt file, and before the next checkpoint.
fn crashed_after_truncation() -> (Sim, Model) {
    let _shrunk = Capacity::shrink(&[(Capacity::AbortedPerFile, 400)]);
    let (sim, mut model) = (Sim::new(1, SimConfig::default()), Model::new());
    sim.block_on(async {
        let (shard, replica) = start().await;
        append(&shard, &replica, &mut model, 4_000).await;
    });
    // Recovery writes the batches back, so that the checkpoint has the checksums of their blocks.
    sim.crash(CrashPolicy::POWER);
    sim.block_on(async {
        let (shard, replica) = start().await;
        rt::sleep(UPKEEP).await;
        let partitions = shard.partitions();
        let checkpoint = partitions.writeback().write_checkpoint_now(Ok(())).await;
        checkpoint.unwrap();
        let file = replica.log.aborted().oldest_file().unwrap();
        sim.disk()
            .write_raw(&file.path(&replica.log.dir.path()), b"MLA1 corrupt");
        // The truncation reopens the file's last transaction.
        let to = file.last_marker.0 as usize;
        let generation = replica.log.summary().truncation_generation + 1;
        let reason = TruncationReason::Discarded;
        let truncated = replica.truncate_to(Offset(to as i64), generation, reason, clock_now());
        truncated.await.unwrap();
        model.truncate(to);
    });
    sim.crash(CrashPolicy::Process);
    (sim, model)
}

#[test]
fn truncation_inside_a_corrupt_file_is_replayed() {
    let (sim, model) = crashed_after_truncation();
    sim.block_on(async { check(&start().await.1, &model, 1).await });
}

#[test]
fn corrupt_file_and_corrupt_records_take_only_their_partition_offline() {
    let (sim, _) = crashed_after_truncation();
    let segment = Path::new("/data/topics/t-0/00000000000000000000.log");
    sim.disk().flip_bit(segment, 30, 0);
    assert!(sim.block_on(async { start().await.1.log.is_offline() }));
}

#[test]
fn recovery_rebuilds_missing_files_before_any_read() {
    let _shrunk = Capacity::shrink(&[(Capacity::AbortedPerFile, 4)]);
    let (sim, mut model) = (Sim::new(1, SimConfig::default()), Model::new());
    let paths = sim.block_on(async {
        let (shard, replica) = start().await;
        append(&shard, &replica, &mut model, 100).await;
        rt::sleep(UPKEEP).await;
        let partitions = shard.partitions();
        let checkpoint = partitions.writeback().write_checkpoint_now(Ok(())).await;
        checkpoint.unwrap();
        append(&shard, &replica, &mut model, 1).await;
        let files = replica.log.checkpoint_state().aborted_files.clone();
        let dir = replica.log.dir.path();
        rt::fs::remove_dir_all(&dir.join(ABORTED_DIR))
            .await
            .unwrap();
        Vec::from_iter(files.all().iter().map(|file| file.path(&dir)))
    });
    assert!(paths.len() > 1);
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let (_shard, replica) = start().await;
        rt::sleep(UPKEEP).await;
        let stored = sim.disk().files();
        assert!(paths.iter().all(|path| stored.contains(path)), "{stored:?}");
        check(&replica, &model, 1).await;
    });
}

//! Tests that recovery depends on no single file or block. Each follows the advice of its error, and then counts the records.

use crate::node::{self, Batch, append, close, damaged_files, read, start, try_start, verify};
use crate::salvage::{
    CHECKPOINT, SEGMENT, drop_corrupt, filled, offsets_after_append, partition, stop,
};
use millrace_engine::api::Broker;
use millrace_engine::offline::inspect::dump::{Item, dump};
use millrace_engine::offline::inspect::repair::{AcceptLoss, Consent, Repaired, repair};
use millrace_engine::offline::inspect::{Directories, Subject};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, FaultOn, Sim, SimConfig};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, Offset};
use std::path::Path;
use std::time::Duration;

const JOURNAL_DIR: &str = "/data/journal/g1-s0";
const JOURNAL: &str = "/data/journal/g1-s0/000000.journal";
/// What a partition skips if the number of its lost records is unknown.
const SKIPPED: i64 = 1_000_000_000;

async fn idle(_: &Broker) {
    rt::sleep(Duration::from_secs(2)).await;
}

fn content(sim: &Sim, path: &str) -> Vec<u8> {
    sim.disk().read_raw(Path::new(path)).unwrap()
}

/// The block in which the value of the record at `offset` begins.
fn block_of(sim: &Sim, path: &str, offset: u8) -> usize {
    let value = content(sim, path)
        .windows(64)
        .position(|w| w == [offset + 1; 64]);
    value.unwrap() / 4096 * 4096
}

fn zero_from(sim: &Sim, path: &str, position: usize) {
    let mut bytes = content(sim, path);
    bytes[position..].fill(0);
    sim.disk().write_raw(Path::new(path), &bytes);
}

#[track_caller]
fn assert_rejected(sim: &Sim, parts: &[&str]) {
    let error = sim.block_on(async { try_start(node::config(), 1).await.err() });
    let error = error.expect("the node does not start");
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    sim.crash(CrashPolicy::Process);
}

fn run_repair(sim: &Sim, accept: &[AcceptLoss]) -> Repaired {
    sim.block_on(repair(
        &Directories::new("/data".into(), None),
        Consent::Truncate(accept),
    ))
    .unwrap()
}

async fn delete_before(broker: &Broker, index: i32, offset: i64) {
    broker
        .partitions
        .delete_records(partition(index), Offset(offset))
        .await
        .unwrap();
}

/// The offsets that a consumer gets from the beginning, after one more record was appended.
async fn served(broker: &Broker, index: i32) -> Vec<i64> {
    let id = partition(index);
    append(broker, id, Batch::new(0, 1).encode()).await.unwrap();
    let earliest = broker
        .partitions
        .list_offset(id, LeaderEpoch::NONE, OffsetSpec::Earliest);
    let batches = read(broker, id, earliest.await.unwrap().offset.0).await;
    batches.iter().map(|batch| batch.0).collect()
}

#[test]
fn zeroed_end_of_a_journal_is_restored_or_dropped() {
    for (kept, restores) in [(0, true), (0, false), (3, true), (3, false)] {
        let sim = filled(5, 300, idle);
        let original = content(&sim, JOURNAL);
        zero_from(&sim, JOURNAL, block_of(&sim, JOURNAL, kept as u8));
        assert_rejected(&sim, &[JOURNAL, "restore it", "--drop-all-corrupt"]);
        assert!(damaged_files(&sim.block_on(verify()).0).contains(&JOURNAL.into()));
        let expected: Vec<i64> = if restores {
            sim.disk().write_raw(Path::new(JOURNAL), &original);
            (0..=5).collect()
        } else {
            sim.block_on(drop_corrupt());
            // An empty batch at `kept` stands in for the skipped offsets.
            (0..=kept).chain([kept + SKIPPED]).collect()
        };
        assert_eq!(offsets_after_append(&sim), expected);
    }
}

#[test]
fn missing_journal_directory_is_restored_or_dropped() {
    for restores in [true, false] {
        let (sim, dir, away) = (
            filled(2, 300, idle),
            Path::new(JOURNAL_DIR),
            Path::new("/away"),
        );
        let rename = async |from: &Path, to: &Path| {
            rt::fs::rename(from, to).await.unwrap();
            rt::fs::sync_file_system(to).await.unwrap();
        };
        sim.block_on(rename(dir, away));
        assert_rejected(
            &sim,
            &[JOURNAL_DIR, "restore the directory", "--drop-all-corrupt"],
        );
        if restores {
            sim.block_on(rename(away, dir));
            assert_eq!(offsets_after_append(&sim), [0, 1, 2]);
        } else {
            sim.block_on(drop_corrupt());
            assert_eq!(offsets_after_append(&sim), [0, SKIPPED]);
        }
    }
}

#[test]
fn bad_sector_without_records_costs_nothing() {
    // The empty commit after the last record, the block after that, and one far behind.
    for blocks in [1, 2, 100] {
        let sim = filled(3, 300, idle);
        let position = block_of(&sim, JOURNAL, 2) + blocks * 4096;
        sim.disk()
            .add_bad_sector(Path::new(JOURNAL), position as u64);
        assert_eq!(sim.block_on(verify()).1.damages, 0);
        assert_eq!(offsets_after_append(&sim), [0, 1, 2, 3]);
    }
}

#[test]
fn bad_sector_with_a_record_is_named_and_costs_one_batch() {
    for (path, sim) in [
        (JOURNAL, filled(3, 20_000, idle)),
        (SEGMENT, filled(3, 20_000, stop)),
    ] {
        let bad = block_of(&sim, path, 1) as u64 + 8192;
        sim.disk().add_bad_sector(Path::new(path), bad);
        let (findings, _) = sim.block_on(verify());
        let mut named = findings.iter().filter(|f| f.file == Path::new(path));
        assert!(named.any(|f| f.what.contains("unreadable")), "{findings:?}");
        let mut is_dumped = false;
        sim.block_on(dump(None, Path::new(path), &mut |item| {
            is_dumped |= matches!(item, Item::Trouble { position, .. } if position == bad);
            true
        }))
        .unwrap();
        assert!(is_dumped, "{path}");
        sim.block_on(drop_corrupt());
        assert_eq!(offsets_after_append(&sim), [0, 2, 3], "{path}");
    }
}

#[test]
fn log_is_truncated_at_a_bad_sector_on_request() {
    let sim = filled(4, 20_000, stop);
    sim.disk().add_bad_sector(Path::new(SEGMENT), 50_000);
    let accept = AcceptLoss {
        partition: "t-0".into(),
        from: Offset(2),
    };
    assert_eq!(run_repair(&sim, &[accept]).left, []);
    assert_eq!(offsets_after_append(&sim), [0, 1, 2]);
}

#[test]
fn bad_sector_in_the_newest_segment_takes_only_its_partition_offline() {
    let sim = filled(2, 20_000, stop);
    sim.block_on(async { assert_eq!(served(&start().await, 0).await, [0, 1, 2]) });
    sim.crash(CrashPolicy::Process);
    sim.disk().add_bad_sector(Path::new(SEGMENT), 40_000);
    sim.block_on(async {
        let broker = start().await;
        assert_eq!(served(&broker, 1).await, [0]);
        assert_eq!(broker.metrics().replication.offline, 1);
        stop(&broker).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(drop_corrupt());
    assert_eq!(
        sim.block_on(verify()).1.records,
        3,
        "all but the one in that block"
    );
}

#[test]
fn transient_read_errors_discard_nothing() {
    for failures in 1..4 {
        let sim = filled(3, 300, idle);
        sim.disk()
            .fail_next_on(Path::new(JOURNAL), FaultOn::Read, failures);
        assert_rejected(&sim, &[JOURNAL]);
        assert_eq!(offsets_after_append(&sim), [0, 1, 2, 3]);
    }
}

#[test]
fn file_with_too_many_bad_sectors_is_moved_away() {
    let (sim, unused) = (filled(2, 300, idle), "/data/journal/g1-s0/000001.journal");
    (0..300).for_each(|block| sim.disk().add_bad_sector(Path::new(unused), block * 4096));
    assert_rejected(&sim, &[unused, "move the file out"]);
    sim.block_on(rt::fs::remove_file(Path::new(unused)))
        .unwrap();
    sim.block_on(drop_corrupt());
    assert_eq!(offsets_after_append(&sim), [0, 1, 2, 2 + SKIPPED]);
}

#[test]
fn deleted_records_stay_deleted_without_checkpoints() {
    for (shards, is_clean) in [(1, true), (1, false), (8, true)] {
        let sim = Sim::new(1, SimConfig::default());
        let mut dirs = Directories::new("/data".into(), None);
        let mut config = node::config();
        if shards > 1 {
            dirs.journals = "/journals".into();
            config.journal_dir = Some(dirs.journals.clone());
        }
        sim.block_on(async {
            let brokers = node::start_with(config.clone(), shards).await;
            node::create_topic(&brokers[0], partition(0).topic, "t", 4, 1 << 20).await;
            for index in 0..4 {
                for _ in 0..3 {
                    served(&brokers[0], index).await;
                }
                delete_before(&brokers[0], index, index.into()).await;
            }
            close(&brokers).await;
        });
        sim.crash(CrashPolicy::POWER);
        if !is_clean {
            sim.block_on(async { drop(start().await) });
            sim.crash(CrashPolicy::POWER);
        }
        for file in sim
            .disk()
            .files()
            .iter()
            .filter(|f| f.starts_with("/data/checkpoints"))
        {
            sim.disk().write_raw(file, b"");
        }
        sim.block_on(async {
            assert_eq!(
                repair(&dirs, Consent::Truncate(&[])).await.unwrap().left,
                []
            );
            let brokers = node::start_with(config, shards).await;
            for index in 0..4 {
                let expected: Vec<i64> = (index.into()..4).collect();
                assert_eq!(
                    served(&brokers[0], index).await,
                    expected,
                    "{shards}, {is_clean}"
                );
            }
        });
    }
}

#[test]
fn deleted_records_stay_deleted_without_their_commit() {
    let sim = filled(5, 300, stop);
    sim.block_on(async {
        delete_before(&start().await, 0, 4).await;
        rt::sleep(Duration::from_secs(6)).await;
    });
    sim.crash(CrashPolicy::POWER);
    zero_from(&sim, "/data/journal/g2-s0/000000.journal", 0);
    assert_eq!(
        sim.block_on(async { served(&start().await, 0).await }),
        [4, 5]
    );
}

#[test]
fn repair_warns_if_both_copies_of_the_log_starts_are_lost() {
    let sim = filled(2, 300, async |broker| {
        delete_before(broker, 0, 1).await;
        stop(broker).await;
    });
    sim.disk().flip_bit(Path::new(CHECKPOINT), 9, 0);
    sim.disk()
        .flip_bit(&Path::new(JOURNAL_DIR).join("log-bounds"), 29, 0);
    assert!(run_repair(&sim, &[]).done[0].contains("may be served again"));
    assert_eq!(offsets_after_append(&sim), [0, 1, 2]);
}

#[test]
fn offline_partition_stays_offline_without_its_checkpoint() {
    let sim = filled(3, 300, idle);
    sim.disk().flip_bit(
        Path::new(JOURNAL),
        block_of(&sim, JOURNAL, 1) as u64 + 400,
        0,
    );
    sim.block_on(async { stop(&start().await).await });
    sim.crash(CrashPolicy::Process);
    zero_from(&sim, "/data/checkpoints/g2-s0", 0);
    let offline = Subject::Records {
        partition: partition(0),
        from: Offset(1),
    };
    assert!(
        run_repair(&sim, &[])
            .left
            .iter()
            .any(|f| f.subject == offline)
    );
    sim.block_on(drop_corrupt());
    assert_eq!(offsets_after_append(&sim), [0, 2, 3]);
}

#[test]
fn checkpoint_of_another_journal_is_restored() {
    let sim = filled(2, 300, stop);
    let (stale, path) = (content(&sim, CHECKPOINT), "/data/checkpoints/g2-s0");
    assert_eq!(offsets_after_append(&sim), [0, 1, 2]);
    sim.crash(CrashPolicy::Process);
    let original = content(&sim, path);
    sim.disk().write_raw(Path::new(path), &stale);
    assert_rejected(&sim, &[path, "restore"]);
    sim.disk().write_raw(Path::new(path), &original);
    assert_eq!(offsets_after_append(&sim), [0, 1, 2, 3]);
}

/// A flush reports an error only once, so the next run cannot tell that the size of such a file is not durable.
#[test]
fn journal_file_whose_first_flush_failed_is_not_reused() {
    // What a failed flush drops is random, and each number of records leads to another draw.
    for records in 1..9 {
        let sim = filled(records, 300, idle);
        let disk = sim.disk();
        sim.block_on(async move {
            // Creates the journal's free file again.
            let path = Path::new(JOURNAL_DIR).join("000001.journal");
            let bytes = rt::fs::stat(&path).await.unwrap().len;
            let marker = path.with_extension(format!("size-{bytes}"));
            rt::fs::remove_file(&marker).await.unwrap();
            rt::fs::remove_file(&path).await.unwrap();
            let options = rt::OpenOptions::new().read(true).write(true).create(true);
            let file = rt::File::open(&path, options).await.unwrap();
            file.allocate(bytes).await.unwrap();
            disk.fail_next_on(&path, FaultOn::Sync, 1);
            file.sync().await.unwrap_err();
        });
        sim.crash(CrashPolicy::Process);
        sim.block_on(start());
        sim.crash(CrashPolicy::POWER_LOST);
        assert_eq!(
            offsets_after_append(&sim),
            Vec::from_iter(0..=i64::from(records))
        );
    }
}

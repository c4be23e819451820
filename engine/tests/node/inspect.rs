//! Tests of `verify`, `repair`, `dump` and the scrubber.
//!
//! A flipped bit in any file must be reported with the file's name before a consumer reads it, and there must be no false positives.

use crate::node::{self, Batch, append, config, damaged_files, read, start, verify};
use millrace_engine::api::Broker;
use millrace_engine::offline::inspect::dump::{Item, dump};
use millrace_engine::offline::inspect::repair::{
    AcceptLoss, Consent, RepairError, Repaired, repair,
};
use millrace_engine::offline::inspect::{Directories, Finding, Level, Subject};
use millrace_records::build;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::checkpoint::Checkpoint;
use millrace_types::{Offset, PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

const TOPIC: TopicId = TopicId([9; 16]);

async fn create_topic(broker: &Broker) {
    crate::node::create_topic(broker, TOPIC, "t", 2, 1 << 20).await;
}

/// Fills some segments in partition 0, and appends a few records to partition 1.
async fn fill(broker: &Broker, batches: i32) {
    for n in 0..batches {
        let (index, bytes) = if n % 10 == 9 { (1, 300) } else { (0, 100_000) };
        let batch = Batch {
            producer: (n % 10 == 3).then_some((77, n / 10)),
            ..Batch::new(n as u8, bytes)
        };
        let done = append(broker, PartitionId::new(TOPIC, index), batch.encode()).await;
        done.unwrap_or_else(|e| panic!("append: {e}"));
    }
}

/// A cleanly stopped node with data.
fn stopped(sim: &Sim) {
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker).await;
        fill(&broker, 50).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
}

/// Whether the file belongs to its partition's newest segment.
fn is_newest(sim: &Sim, file: &Path) -> bool {
    let all = sim.disk().files().into_iter();
    let newest = all.filter(|f| f.parent() == file.parent() && f.extension() == file.extension());
    newest.max().as_deref() == Some(file)
}

fn end_of(sim: &Sim, path: &Path) -> u64 {
    sim.disk().read_raw(path).expect("exists").len() as u64
}

#[test]
fn verify_names_any_file_with_a_flipped_bit() {
    let sim = Sim::new(1, SimConfig::default());
    stopped(&sim);
    let (findings, summary) = sim.block_on(verify());
    assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new());
    assert!(summary.clean && summary.segments >= 5, "{summary:?}");
    assert_eq!((summary.partitions, summary.records), (2, 50));
    let files: Vec<PathBuf> = sim
        .disk()
        .files()
        .into_iter()
        .filter(|f| !f.starts_with("/data/journal"))
        .collect();
    let mut checked = 0;
    for file in files {
        let size = end_of(&sim, &file);
        // Metadata and checksum files are whole blocks with unchecked padding.
        let used = match file.extension().and_then(|e| e.to_str()) {
            // The checksums of the active segment are in the checkpoint.
            Some("sum") if is_newest(&sim, &file) => continue,
            Some("sum") => {
                let log = end_of(&sim, &file.with_extension("log"));
                16 + 4 * log.div_ceil(4096)
            }
            Some(_) => size,
            None if file.ends_with("metadata") => 200,
            None => size,
        };
        if used < 12 {
            continue; // an empty index has nothing to flip
        }
        let newline = file.ends_with("manifest.json");
        // Byte 14 of a segment is in a leader epoch, which the batch's own CRC does not cover.
        for at in [
            0,
            1,
            14.min(used - 1),
            used / 3,
            used / 2,
            used - 2 - u64::from(newline),
        ] {
            sim.disk().flip_bit(&file, at, 3);
            let (findings, _) = sim.block_on(verify());
            let named = damaged_files(&findings);
            assert!(
                named.contains(&file),
                "{} byte {at}: {findings:?}",
                file.display()
            );
            sim.disk().flip_bit(&file, at, 3);
            checked += 1;
        }
    }
    assert!(checked > 100, "{checked}");
    assert_eq!(
        damaged_files(&sim.block_on(verify()).0),
        Vec::<PathBuf>::new()
    );
}

#[test]
fn verify_distinguishes_corrupt_commit_from_torn_tail() {
    let sim = Sim::new(2, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker).await;
        fill(&broker, 20).await;
    });
    sim.crash(CrashPolicy::Process);
    let (findings, summary) = sim.block_on(verify());
    assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new());
    assert!(!summary.clean && summary.commits >= 20, "{summary:?}");

    let journal = PathBuf::from("/data/journal/g1-s0/000000.journal");
    sim.disk().flip_bit(&journal, 5000, 1);
    let (findings, _) = sim.block_on(verify());
    let damage: Vec<&Finding> = findings
        .iter()
        .filter(|f| f.level == Level::Damage)
        .collect();
    assert!(damage.iter().all(|f| f.file == journal), "{damage:?}");
    assert!(damage[0].what.contains("acknowledged"), "{damage:?}");
    assert!(damage[0].byte.is_some_and(|b| b <= 5000), "{damage:?}");
    sim.disk().flip_bit(&journal, 5000, 1);

    // No later commit confirms the last one as flushed, so corruption there is a torn tail.
    let raw = sim.disk().read_raw(&journal).unwrap();
    let last = (0..raw.len() / 4096)
        .rev()
        .find(|b| raw[b * 4096..b * 4096 + 4] == *b"MLJ1")
        .unwrap() as u64;
    sim.disk().flip_bit(&journal, last * 4096 + 200, 1);
    let (findings, _) = sim.block_on(verify());
    assert_eq!(
        damaged_files(&findings),
        Vec::<PathBuf>::new(),
        "{findings:?}"
    );
    assert!(
        findings.iter().any(|f| f.level == Level::TornTail),
        "{findings:?}"
    );
}

/// Flips a bit in a rolled segment while the broker runs without consumers.
#[test]
fn scrubber_reports_corruption_without_fetches() {
    let sim = Sim::new(3, SimConfig::default());
    stopped(&sim);
    let inner = sim.clone();
    sim.block_on(async move {
        let broker = start().await;
        let pass = config().scrub_pause + Duration::from_secs(60);
        rt::sleep(pass).await;
        let sound = broker.metrics().counters;
        assert_eq!(sound.scrub_damaged_blocks, 0);
        assert!(sound.scrubbed_bytes > 3 << 20, "{sound:?}");
        let bound = config().scrub_bytes_per_second * 60;
        assert!(sound.scrubbed_bytes < bound, "{sound:?}");

        let segment = Path::new("/data/topics/t-0/00000000000000000000.log");
        inner.disk().flip_bit(segment, 300_000, 5);
        let sums = Path::new("/data/topics/t-0/00000000000000000010.sum");
        inner.disk().flip_bit(sums, 40, 5);
        rt::sleep(pass).await;
        assert_eq!(broker.metrics().counters.scrub_damaged_blocks, 2);
        rt::sleep(pass).await;
        let told = broker.metrics().counters;
        assert_eq!(told.scrub_damaged_blocks, 2, "each block once");
        assert_eq!((told.reads_disk, told.reads_memory), (0, 0));
    });
}

#[test]
fn scrubber_notices_a_short_file() {
    let sim = Sim::new(3, SimConfig::default());
    stopped(&sim);
    sim.block_on(async {
        let broker = start().await;
        rt::sleep(Duration::from_secs(60)).await;
        let segment = Path::new("/data/topics/t-0/00000000000000000000.log");
        rt::fs::truncate_sync(segment, 40 << 10).await.unwrap();
        rt::sleep(config().scrub_pause).await;
        assert_eq!(broker.metrics().counters.scrub_damaged_blocks, 1);
    });
}

/// Corrupts the last closed segment, and returns whether the scrubber reaches it in each of several incarnations.
fn scrub_across_restarts(bytes_per_second: u64, uptimes_seconds: &[u64]) -> Vec<bool> {
    let sim = Sim::new(3, SimConfig::default());
    stopped(&sim);
    let segment = Path::new("/data/topics/t-0/00000000000000000030.log");
    sim.disk().flip_bit(segment, 300_000, 5);
    let incarnation = |seconds: &u64| {
        let found = sim.block_on(async {
            let mut config = config();
            config.scrub_bytes_per_second = bytes_per_second;
            config.scrub_pause = Duration::from_secs(1);
            let brokers = node::start_with(config, 1).await;
            rt::sleep(Duration::from_secs(*seconds)).await;
            brokers[0].metrics().counters.scrub_damaged_blocks > 0
        });
        sim.crash(CrashPolicy::Process);
        found
    };
    uptimes_seconds.iter().map(incarnation).collect()
}

#[test]
fn scrubber_resumes_after_a_restart() {
    assert_eq!(scrub_across_restarts(3_000, &[700, 700]), [false, true]);
}

#[test]
fn scrubber_speeds_up_to_finish_within_three_days() {
    assert_eq!(scrub_across_restarts(1, &[3 * 86_400]), [true]);
}

/// Arbitrary bytes in any file never cause a panic or an unbounded read.
#[test]
fn verify_and_dump_tolerate_arbitrary_corruption() {
    for seed in 0..12 {
        let sim = Sim::new(100 + seed, SimConfig::default());
        sim.block_on(async move {
            let broker = start().await;
            create_topic(&broker).await;
            fill(&broker, 24).await;
            if seed % 2 == 0 {
                broker.close().await.unwrap();
            }
        });
        sim.crash(CrashPolicy::Process);
        let files = sim.disk().files();
        for _ in 0..25 {
            let file = &files[sim.random() as usize % files.len()];
            let whole = sim.disk().read_raw(file).unwrap();
            let spoilt = spoil(&sim, &whole);
            sim.disk().write_raw(file, &spoilt);
            let looked = file.clone();
            sim.block_on(async move {
                verify().await;
                let mut bytes = 0;
                let dumped = dump(None, &looked, &mut |item| {
                    if let Item::Batch { header, .. } = item {
                        bytes += header.size;
                    }
                    true
                })
                .await;
                let known = looked
                    .extension()
                    .is_some_and(|e| e == "log" || e == "journal");
                assert_eq!(dumped.is_ok(), known, "{}: {dumped:?}", looked.display());
                assert!(bytes <= spoilt.len(), "no batch is longer than its file");
            });
            sim.disk().write_raw(file, &whole);
        }
    }
}

/// Corrupts a file in one way: noise over a range, truncated, extended, emptied, ranges swapped, or bits flipped.
fn spoil(sim: &Sim, whole: &[u8]) -> Vec<u8> {
    let mut out = whole.to_vec();
    let at = |n: usize| sim.random() as usize % n.max(1);
    match at(6) {
        0 => {
            let (from, len) = (at(out.len()), at(5_000));
            for byte in out.iter_mut().skip(from).take(len) {
                *byte = sim.random() as u8;
            }
        }
        1 => out.truncate(at(whole.len())),
        2 => out.extend((0..at(9_000)).map(|_| sim.random() as u8)),
        3 => out.clear(),
        4 => out.rotate_left(at(whole.len())),
        _ => {
            for _ in 0..20 {
                let bit = at(whole.len() * 8);
                if let Some(byte) = out.get_mut(bit / 8) {
                    *byte ^= 1 << (bit % 8);
                }
            }
        }
    }
    out
}

async fn mended(accept: &[AcceptLoss]) -> Result<Repaired, RepairError> {
    repair(
        &Directories::new("/data".into(), None),
        Consent::Truncate(accept),
    )
    .await
}

fn give_up(partition: &str, from: i64) -> AcceptLoss {
    AcceptLoss {
        partition: partition.into(),
        from: Offset(from),
    }
}

/// Checks that everything up to `end` is served, and that the next record gets that offset.
fn serves(sim: &Sim, index: i32, end: i64) {
    sim.block_on(async move {
        let broker = start().await;
        let id = PartitionId::new(TOPIC, index);
        let found = read(&broker, id, 0).await;
        let offsets: Vec<i64> = found.iter().map(|batch| batch.0).collect();
        assert_eq!(offsets, (0..end).collect::<Vec<_>>());
        let batch = Batch::new(7, 50).encode();
        assert_eq!(append(&broker, id, batch).await, Ok(end));
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let (findings, _) = sim.block_on(verify());
    assert_eq!(
        damaged_files(&findings),
        Vec::<PathBuf>::new(),
        "{findings:?}"
    );
}

#[test]
fn repair_rebuilds_derived_files() {
    let sim = Sim::new(4, SimConfig::default());
    stopped(&sim);
    let folder = Path::new("/data/topics/t-0");
    let damaged = [
        ("00000000000000000000.sum", 100),
        ("00000000000000000010.index", 9),
        ("00000000000000000020.timeindex", 3),
        ("00000000000000000030.sum", 2),
        ("partition.metadata", 20),
    ];
    for (name, byte) in damaged {
        sim.disk().flip_bit(&folder.join(name), byte, 2);
    }
    let bad = sim.disk().read_raw(&folder.join(damaged[0].0));
    let repaired = sim.block_on(mended(&[])).unwrap();
    assert_eq!(repaired.left, Vec::new(), "{:?}", repaired.done);
    assert_eq!(repaired.done.len(), damaged.len(), "{:?}", repaired.done);
    let kept = repaired.evidence.unwrap().join("topics/t-0");
    assert_eq!(sim.disk().read_raw(&kept.join(damaged[0].0)), bad);
    serves(&sim, 0, 45);
}

/// Crashes a node that has swapped in a compacted first segment, before it deletes the swap file.
fn crash_after_a_swap(sim: &Sim) {
    sim.block_on(async {
        let config = node::config_with(&[("log.cleaner.backoff.ms", "1000")]);
        let broker = node::start_with(config, 1).await.remove(0);
        let settings = [
            ("cleanup.policy", "compact"),
            ("internal.segment.bytes", "12000"),
        ];
        node::create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
        for offset in 0..15u8 {
            // Only the first record is obsolete.
            let mut body = Vec::new();
            build::put_record(&mut body, 0, 0, Some(&[offset.max(1)]), Some(&[7; 1_000]));
            let batch = build::batch(1, &body, 1_000, None);
            append(&broker, PartitionId::new(TOPIC, 0), batch)
                .await
                .unwrap();
        }
        let has_files = |dir: &str| sim.disk().files().iter().any(|file| file.starts_with(dir));
        let deadline = rt::now() + Duration::from_secs(5);
        while !has_files("/data/swaps") || has_files("/data/topics/t-0/compacted") {
            assert!(rt::now() < deadline, "no segment is swapped");
            rt::sleep(Duration::from_micros(50)).await;
        }
    });
    sim.crash(CrashPolicy::Process);
}

#[test]
fn pending_swap_does_not_undo_a_repair() {
    let sim = Sim::new(5, SimConfig::default());
    crash_after_a_swap(&sim);
    let log = Path::new("/data/topics/t-0/00000000000000000000.log");
    sim.disk().flip_bit(log, 9_000, 2);
    let repaired = sim.block_on(mended(&[give_up("t-0", 3)])).unwrap();
    assert_eq!(repaired.left, Vec::new(), "{:?}", repaired.done);
    sim.crash(CrashPolicy::Process);
    let found = sim.block_on(async { read(&start().await, PartitionId::new(TOPIC, 0), 1).await });
    let offsets: Vec<i64> = found.iter().map(|batch| batch.0).collect();
    assert_eq!(offsets, [1, 2]);
}

#[test]
fn repair_truncates_only_with_accepted_loss() {
    let sim = Sim::new(5, SimConfig::default());
    stopped(&sim);
    let log = Path::new("/data/topics/t-0/00000000000000000010.log");
    let whole = sim.disk().read_raw(log);
    sim.disk().flip_bit(log, 350_000, 2);
    let damaged = sim.disk().read_raw(log);
    // Byte 350,000 belongs to offset 13.
    let repaired = sim.block_on(mended(&[])).unwrap();
    assert!(
        !repaired.left.is_empty(),
        "nothing is truncated without consent"
    );
    assert_eq!(sim.disk().read_raw(log), damaged);
    let refused = sim.block_on(mended(&[give_up("t-0", 14)])).unwrap_err();
    assert!(refused.to_string().contains("at most 13"), "{refused}");
    let refused = sim.block_on(mended(&[give_up("t-1", 0)])).unwrap_err();
    assert!(refused.to_string().contains("no corrupt"), "{refused}");
    let repaired = sim.block_on(mended(&[give_up("t-0", 13)])).unwrap();
    assert_eq!(repaired.left, Vec::new(), "{:?}", repaired.done);
    let kept = repaired
        .evidence
        .unwrap()
        .join("topics/t-0/00000000000000000010.log");
    assert_eq!(sim.disk().read_raw(&kept), damaged);
    assert_ne!(whole, damaged);
    serves(&sim, 0, 13);
    serves(&sim, 1, 5);
}

#[test]
fn corrupt_journal_is_repaired_per_partition() {
    let sim = Sim::new(6, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker).await;
        fill(&broker, 30).await;
    });
    sim.crash(CrashPolicy::Process);
    let journal = PathBuf::from("/data/journal/g1-s0/000000.journal");
    sim.disk().flip_bit(&journal, 1_200_000, 1);
    let (findings, _) = sim.block_on(verify());
    let lost: Vec<(PartitionId, Offset)> = findings
        .iter()
        .filter_map(|f| match f.subject {
            Subject::Records { partition, from } => Some((partition, from)),
            _ => None,
        })
        .collect();
    assert!(!lost.is_empty(), "{findings:?}");
    let accept: Vec<AcceptLoss> = lost
        .iter()
        .map(|(id, from)| give_up(&format!("t-{}", id.index), from.0))
        .collect();
    let repaired = sim.block_on(mended(&accept)).unwrap();
    sim.crash(CrashPolicy::Process);
    assert_eq!(repaired.left, Vec::new(), "{:?}", repaired.done);
    for (id, from) in lost {
        serves(&sim, id.index, from.0);
    }
}

/// Kills a node and corrupts the newest segment of partition 0 in which corruption loses records. Returns the first lost offset.
fn damaged_segment(sim: &Sim) -> i64 {
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker).await;
        fill(&broker, 200).await;
    });
    sim.crash(CrashPolicy::Process);
    let (_, summary) = sim.block_on(verify());
    assert!(
        !summary.clean && summary.segments > 3 && summary.commits > 10,
        "{summary:?}"
    );
    // The journal also has records of this partition.
    let mut logs = sim.disk().files();
    logs.retain(|f| f.starts_with("/data/topics/t-0") && f.extension().is_some_and(|e| e == "log"));
    // The newest segment may have been created just before the kill.
    logs.retain(|f| sim.disk().read_raw(f).is_some_and(|log| log.len() > 50_000));
    logs.sort();
    let from = logs.iter().rev().find_map(|log| {
        sim.disk().flip_bit(log, 50_000, 2);
        sim.block_on(verify())
            .0
            .iter()
            .find_map(|f| match f.subject {
                Subject::Records { partition, from } if partition.index == 0 => Some(from),
                _ => None,
            })
    });
    let from = from.expect("damage is found");
    assert!(from > Offset(13), "{from}");
    from.0
}

#[test]
fn discarded_records_are_not_replayed_from_journal() {
    let sim = Sim::new(7, SimConfig::default());
    let from = damaged_segment(&sim);
    let repaired = sim.block_on(mended(&[give_up("t-0", from)])).unwrap();
    sim.crash(CrashPolicy::Process);
    assert_eq!(repaired.left, Vec::new(), "{:?}", repaired.done);
    serves(&sim, 0, from);
    serves(&sim, 1, 20);
}

/// The truncation generation of partition 0 in the first startup's checkpoint, or 0 without that checkpoint.
fn cuts(sim: &Sim) -> u32 {
    let checkpoint = sim.disk().read_raw(Path::new("/data/checkpoints/g1-s0"));
    let checkpoint = checkpoint.map(|bytes| Checkpoint::decode(&bytes).unwrap());
    let partitions = checkpoint.map_or(Vec::new(), |c| c.partitions);
    let first = partitions.iter().find(|p| p.id.index == 0);
    first.map_or(0, |p| p.truncation_generation)
}

/// The repair is killed after the truncation, which invalidates earlier journal entries.
#[test]
fn discarded_records_are_not_replayed_after_interrupted_repair() {
    let mut met = 0;
    for seed in 0..4 {
        let sim = Sim::new(20 + seed, SimConfig::default());
        let from = damaged_segment(&sim);
        assert_eq!(cuts(&sim), 0);
        let inner = sim.clone();
        sim.block_on(async move {
            let accept = [give_up("t-0", from)];
            let repair = rt::spawn_joined(rt::Class::Storage, async move { mended(&accept).await });
            let mut cut = pin!(repair);
            // Killed after the checkpoint records the truncation and before the following recovery replaces it.
            while cuts(&inner) == 0 {
                let _done = rt::timeout(Duration::from_micros(20), cut.as_mut()).await;
            }
            rt::sleep(Duration::from_micros(rt::random_u64() % 300)).await;
        });
        sim.crash(CrashPolicy::Process);
        met += usize::from(cuts(&sim) == 1);
        serves(&sim, 0, from);
    }
    assert!(met > 0, "no repair was interrupted in time");
}

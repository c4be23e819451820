//! Tests of `verify`, `repair` and `dump` on directories with digests, written-through blocks and recycled segment files.

use crate::node::{Batch, append, create_topic, damaged_files, read, start, verify};
use millrace_engine::api::Broker;
use millrace_engine::offline::inspect::Directories;
use millrace_engine::offline::inspect::dump::{Item, dump};
use millrace_engine::offline::inspect::repair::{AcceptLoss, Consent, Repaired, repair};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{Offset, PartitionId, TopicId};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([9; 16]);
const SEGMENT: &str = "/data/topics/t-0/00000000000000000000.log";
const JOURNAL: &str = "/data/journal/g1-s0/000000.journal";
/// Whole blocks, and enough to be written through to a new file. Five fit in the first journal file, so none is written back.
const LARGE: usize = 600 << 10;

fn large_batch(fill: u8) -> Vec<u8> {
    let overhead = Batch::new(fill, LARGE).encode().len() - LARGE;
    Batch::new(fill, LARGE - overhead).encode()
}

async fn produce(broker: &Broker, index: i32, batch: Vec<u8>) {
    let id = PartitionId::new(TOPIC, index);
    append(broker, id, batch).await.unwrap();
    // Lets the segment be prepared, and the journal record that the commit is durable.
    rt::sleep(Duration::from_millis(200)).await;
}

async fn start_with_topic() -> Broker {
    let broker = start().await;
    create_topic(&broker, TOPIC, "t", 2, 64 << 20).await;
    broker
}

/// Appends five large batches to partition 0. All but the first are written through.
async fn write_through(broker: &Broker) {
    for fill in 1..=5 {
        produce(broker, 0, large_batch(fill)).await;
    }
    assert!(broker.metrics().journal.write_through_bytes >= 3 * LARGE as u64);
}

/// A node that crashed after write-through to a segment that no checkpoint lists.
fn crashed() -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async { write_through(&start_with_topic().await).await });
    sim.crash(CrashPolicy::Process);
    sim
}

fn run_repair(sim: &Sim, accept: &[AcceptLoss]) -> Repaired {
    let dirs = Directories::new("/data".into(), None);
    sim.block_on(repair(&dirs, Consent::Truncate(accept)))
        .unwrap()
}

#[test]
fn referenced_segment_is_no_leftover() {
    let (findings, summary) = crashed().block_on(verify());
    assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new());
    assert!(summary.commits >= 5, "{summary:?}");
    let is_reported = findings.iter().any(|f| f.file == Path::new(SEGMENT));
    assert!(!is_reported, "{findings:?}");
}

#[test]
fn temporary_index_file_is_recognized() {
    let sim = crashed();
    let path = Path::new(SEGMENT).with_extension("timeindex.tmp");
    sim.block_on(rt::fs::write_atomic(&path, &[])).unwrap();
    let (findings, _) = sim.block_on(verify());
    let finding = findings.iter().find(|f| f.file == path).unwrap();
    assert!(finding.what.contains("interrupted write"), "{finding:?}");
}

#[test]
fn verify_names_a_corrupt_or_missing_referenced_segment() {
    let sim = crashed();
    let segment = Path::new(SEGMENT);
    sim.disk().flip_bit(segment, 3 * LARGE as u64 + 5_000, 1);
    let (findings, _) = sim.block_on(verify());
    let named = findings.iter().find(|f| f.file == segment);
    assert_eq!(
        named.and_then(|f| f.byte),
        Some(3 * LARGE as u64),
        "{findings:?}"
    );

    sim.block_on(rt::fs::remove_file(segment)).unwrap();
    let (findings, _) = sim.block_on(verify());
    assert!(
        damaged_files(&findings).contains(&segment.to_path_buf()),
        "{findings:?}"
    );
}

#[test]
fn repair_without_a_remedy_writes_nothing() {
    let sim = crashed();
    let contents = || -> Vec<_> {
        let files = sim.disk().files().into_iter();
        files
            .map(|file| (sim.disk().read_raw(&file), file))
            .collect()
    };
    for is_corrupt in [false, true] {
        if is_corrupt {
            sim.disk().flip_bit(Path::new(SEGMENT), 3 * LARGE as u64, 1);
        }
        let before = contents();
        assert_eq!(run_repair(&sim, &[]).left.is_empty(), !is_corrupt);
        assert!(contents() == before, "a file has changed");
    }
}

/// Without the truncated blocks, the journal would be corrupt, and partition 1 would go offline.
#[test]
fn repair_materializes_before_it_truncates() {
    let sim = Sim::new(2, SimConfig::default());
    sim.block_on(async {
        let broker = start_with_topic().await;
        for fill in [1, 2] {
            produce(&broker, 0, Batch::new(fill, 10_000).encode()).await;
        }
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = start().await;
        produce(&broker, 1, Batch::new(3, 100).encode()).await;
        write_through(&broker).await;
    });
    sim.crash(CrashPolicy::Process);
    assert!(sim.disk().read_raw(Path::new(SEGMENT)).unwrap().len() > 4 * LARGE);
    let (findings, _) = sim.block_on(verify());
    assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new());

    sim.disk().flip_bit(Path::new(SEGMENT), 15_000, 1);
    let accept = AcceptLoss {
        partition: "t-0".into(),
        from: Offset(1),
    };
    let repaired = run_repair(&sim, &[accept]);
    assert_eq!(repaired.left, Vec::new(), "{:?}", repaired.done);
    let has_corrupt_journal = repaired.done.iter().any(|line| line.contains(".damaged"));
    assert!(!has_corrupt_journal, "{:?}", repaired.done);
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = start().await;
        for index in [0, 1] {
            let id = PartitionId::new(TOPIC, index);
            assert_eq!(read(&broker, id, 0).await.len(), 1);
            assert_eq!(
                append(&broker, id, Batch::new(4, 100).encode()).await,
                Ok(1)
            );
        }
    });
}

/// The sequence of each commit in a digest, with a range of partition 0's first segment that it references.
fn dumped_references(sim: &Sim) -> Vec<(u64, Range<u64>)> {
    let (mut sequence, mut references) = (0, Vec::new());
    let mut collect = |item: Item<'_>| {
        match item {
            Item::DigestCommit { header, .. } => sequence = header.sequence.0,
            Item::Reference { segment, bytes } => {
                assert_eq!((segment.dir.as_str(), segment.base), ("t-0", Offset(0)));
                references.push((sequence, bytes));
            }
            Item::Trouble { what, .. } => panic!("{what}"),
            Item::Digest { .. } | Item::Commit { .. } | Item::Entry(_) | Item::Batch { .. } => {}
        }
        true
    };
    sim.block_on(dump(None, Path::new(JOURNAL), &mut collect))
        .unwrap();
    references
}

#[test]
fn dump_shows_digests_after_an_unwritten_slot() {
    let sim = crashed();
    let references = dumped_references(&sim);
    assert!(references.len() >= 3 && references.is_sorted_by(|a, b| a.0 < b.0));
    assert_eq!(
        references.last().unwrap().1,
        4 * LARGE as u64..5 * LARGE as u64
    );

    let mut journal = sim.disk().read_raw(Path::new(JOURNAL)).unwrap();
    // The first block claims another journal, and then none.
    for overwritten in [8..24, 0..4096] {
        journal[overwritten].fill(0);
        sim.disk().write_raw(Path::new(JOURNAL), &journal);
        assert_eq!(dumped_references(&sim), references);
    }
}

/// The base offsets of the dumped batches, and the position at which the dump stopped early.
fn dumped_offsets(sim: &Sim, path: &Path) -> (Vec<i64>, Option<u64>) {
    let (mut offsets, mut stopped_at) = (Vec::new(), None);
    let mut collect = |item: Item<'_>| {
        if let Item::Batch { header, .. } = item {
            offsets.push(header.base_offset.0);
        } else if let Item::Trouble { position, .. } = item {
            stopped_at = Some(position);
        }
        true
    };
    sim.block_on(dump(None, path, &mut collect)).unwrap();
    (offsets, stopped_at)
}

#[test]
fn stale_batches_of_recycled_files_are_ignored() {
    let sim = Sim::new(3, SimConfig::default());
    sim.block_on(async {
        let broker = start_with_topic().await;
        for index in [0, 0, 1, 1, 1, 1] {
            produce(&broker, index, large_batch(index as u8)).await;
        }
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    // The stale batches are intact, and their offsets continue the log.
    let other = Path::new("/data/topics/t-1/00000000000000000000.log");
    let stale = sim.disk().read_raw(other).unwrap();
    let own = sim.disk().read_raw(Path::new(SEGMENT)).unwrap();
    let recycled = [&own[..2 * LARGE], &stale[2 * LARGE..]].concat();
    let unlisted = Path::new("/data/topics/t-0/00000000000000000002.log");
    let copy = Path::new("/copy/00000000000000000000.log");
    sim.disk().write_raw(Path::new(SEGMENT), &recycled);
    sim.disk().write_raw(copy, &recycled);
    sim.disk().write_raw(unlisted, &stale[2 * LARGE..]);
    sim.disk()
        .write_raw(Path::new("/data/pool/g1-s0-0.pooled"), &stale);

    let (findings, summary) = sim.block_on(verify());
    assert_eq!(damaged_files(&findings), Vec::<PathBuf>::new());
    assert_eq!(summary.batches, 6);
    let dumped = dumped_offsets(&sim, Path::new(SEGMENT));
    assert_eq!(dumped, (vec![0, 1], Some(2 * LARGE as u64)));
    assert_eq!(dumped_offsets(&sim, unlisted), (Vec::new(), Some(0)));
    assert_eq!(dumped_offsets(&sim, copy).0, [0, 1, 2, 3]);
}

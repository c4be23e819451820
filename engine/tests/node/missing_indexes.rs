//! Tests of finalized segments that lack their index files.

use crate::captured_log::lines_with;
use crate::node::{self, Batch};
use millrace_engine::api::Broker;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, FaultOn, Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

const PARTITION: PartitionId = PartitionId::new(TopicId([4; 16]), 0);
/// Large enough that an active segment has checksums in its `.sum` file.
const SEGMENT_BYTES: u64 = 8 << 20;
const BATCHES_PER_SEGMENT: usize = 10;

fn file(segment: usize, extension: &str) -> PathBuf {
    let base = segment * BATCHES_PER_SEGMENT;
    format!("/data/topics/t-0/{base:020}.{extension}").into()
}

async fn append(broker: &Broker, batches: usize) {
    for _ in 0..batches {
        let batch = Batch::new(1, 800_000).encode();
        node::append(broker, PARTITION, batch).await.unwrap();
    }
}

/// Starts the node, lets its startup checks end, and stops it cleanly after `action`.
fn run<F: Future<Output = ()>>(sim: &Sim, action: impl FnOnce(Broker) -> F + 'static) {
    sim.block_on(async {
        let broker = node::start().await;
        rt::sleep(Duration::from_secs(5)).await;
        action(broker.clone()).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
}

/// A stopped node with full segments, the last of which is active.
fn filled(segments: usize) -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    run(&sim, async move |broker| {
        node::create_topic(&broker, PARTITION.topic, "t", 1, SEGMENT_BYTES).await;
        append(&broker, segments * BATCHES_PER_SEGMENT).await;
    });
    sim
}

fn remove(sim: &Sim, path: PathBuf) {
    sim.block_on(async move { rt::fs::remove_file(&path).await.unwrap() });
}

fn indexes(sim: &Sim) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_index = |path: &PathBuf| path.to_string_lossy().ends_with("index");
    let paths = sim.disk().files().into_iter().filter(is_index);
    paths
        .map(|path| (path.clone(), sim.disk().read_raw(&path).unwrap()))
        .collect()
}

fn corrupt_files(sim: &Sim) -> Vec<PathBuf> {
    node::damaged_files(&sim.block_on(node::verify()).0)
}

#[test]
fn deleted_indexes_are_rebuilt_after_startup() {
    let sim = filled(4);
    let before = indexes(&sim);
    for (segment, extension) in [
        (0, "index"),
        (1, "timeindex"),
        (2, "index"),
        (2, "timeindex"),
    ] {
        remove(&sim, file(segment, extension));
    }
    run(&sim, async |_| {});
    assert_eq!(indexes(&sim), before);
}

#[test]
fn segment_that_was_unreadable_at_finalization_is_indexed_after_a_restart() {
    let sim = filled(1);
    // As after a crash, in which an active segment has no index files.
    remove(&sim, file(0, "index"));
    remove(&sim, file(0, "timeindex"));
    let disk = sim.disk();
    let reports = lines_with("corrupt segment: leaving it unchanged", || {
        run(&sim, async move |broker| {
            disk.fail_next_on(&file(0, "sum"), FaultOn::Read, 3);
            append(&broker, 1).await;
        });
    });
    assert_eq!(reports.len(), 1);
    assert_eq!(corrupt_files(&sim), [file(0, "index")]);
    run(&sim, async |broker| {
        let batches = node::read(&broker, PARTITION, 0).await;
        assert_eq!(batches.len(), BATCHES_PER_SEGMENT + 1);
    });
    assert_eq!(corrupt_files(&sim), [] as [PathBuf; 0]);
}

#[test]
fn corrupt_segment_gets_no_index() {
    let sim = filled(3);
    let mut expected = indexes(&sim);
    remove(&sim, file(0, "index"));
    remove(&sim, file(1, "index"));
    sim.disk().flip_bit(&file(0, "log"), 10, 0);
    let warnings = lines_with("cannot rebuild", || run(&sim, async |_| {}));
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    expected.remove(&file(0, "index"));
    assert_eq!(indexes(&sim), expected);
}

#[test]
fn rebuild_waits_while_the_disk_is_full() {
    let sim = filled(2);
    remove(&sim, file(0, "index"));
    let (disk, reserve) = (sim.disk(), node::config().disk_reserve_bytes);
    disk.set_capacity(disk.used() + reserve);
    run(&sim, async move |broker| {
        assert!(broker.metrics().disk.full);
        assert_eq!(disk.read_raw(&file(0, "index")), None);
        disk.set_capacity(disk.used() + 100 * reserve);
        rt::sleep(Duration::from_secs(60)).await;
    });
    assert_eq!(corrupt_files(&sim), [] as [PathBuf; 0]);
}

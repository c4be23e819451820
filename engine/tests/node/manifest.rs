//! Tests of startup with a stale or missing manifest or a stale metadata file, as after a disk failure or a restored backup.
//!
//! Startup must fail without changing journals or checkpoints, so that restoring the right file recovers everything.

use crate::node::{self, Batch, config, start_shards, try_start};
use millrace_engine::api::Broker;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

const TOPIC: TopicId = TopicId([7; 16]);
const SHARDS: usize = 2;
const MANIFEST: &str = "/data/manifest.json";

/// Appends one record to each partition, and counts them in `acked`.
async fn append(broker: &Broker, acked: &Cell<i64>) {
    for index in 0..2 {
        let id = PartitionId::new(TOPIC, index);
        let batch = Batch::new(0, 39).encode();
        node::append(broker, id, batch).await.unwrap();
    }
    acked.set(acked.get() + 1);
}

async fn ends(broker: &Broker) -> Vec<i64> {
    let mut ends = Vec::new();
    for index in 0..2 {
        let latest = OffsetSpec::Latest {
            read_committed: false,
        };
        let id = PartitionId::new(TOPIC, index);
        ends.push(
            broker
                .partitions
                .list_offset(id, LeaderEpoch::NONE, latest)
                .await
                .unwrap()
                .offset
                .0,
        );
    }
    ends
}

fn journals_and_checkpoints(sim: &Sim) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = sim.disk();
    let mut files = disk.files();
    files.retain(|path| {
        let text = path.to_string_lossy();
        text.contains("/checkpoints/") || text.contains("/journal")
    });
    let content = |path: PathBuf| disk.read_raw(&path).map(|bytes| (path, bytes));
    files.into_iter().filter_map(content).collect()
}

/// Starts the node, appends, and cuts the power. Returns the manifest written at startup.
fn generation(sim: &Sim, acked: &Rc<Cell<i64>>) -> Vec<u8> {
    let acked = acked.clone();
    sim.block_on(async move {
        let brokers = start_shards(SHARDS).await;
        if brokers[0].image().topic_by_id(TOPIC).is_none() {
            node::create_topic_with(&brokers[0], TOPIC, "t", 2, &[]).await;
        }
        append(&brokers[1], &acked).await;
        rt::sleep(Duration::from_millis(50)).await;
    });
    sim.crash(CrashPolicy::POWER);
    sim.disk().read_raw(Path::new(MANIFEST)).unwrap()
}

#[test]
fn stale_manifest_is_rejected_without_data_loss() {
    for back in [1, 2] {
        let sim = Sim::new(back as u64, SimConfig::default());
        let acked = Rc::new(Cell::new(0));
        let manifests: Vec<Vec<u8>> = (0..4).map(|_| generation(&sim, &acked)).collect();
        let path = Path::new(MANIFEST);
        sim.disk().write_raw(path, &manifests[3 - back]);
        let before = journals_and_checkpoints(&sim);
        assert!(before.len() >= 2 * SHARDS, "{:?}", before.keys());
        let refused = sim.block_on(async { try_start(config(), SHARDS).await.err() });
        let why = refused.expect("a start with an old manifest");
        assert!(why.contains("manifest.json is older"), "{why}");
        sim.crash(CrashPolicy::POWER);
        let after = journals_and_checkpoints(&sim);
        assert!(before == after, "something was removed or changed");

        sim.disk().write_raw(path, &manifests[3]);
        let found = sim.block_on(async { ends(&start_shards(SHARDS).await[0]).await });
        assert_eq!(found, [acked.get(); 2]);
    }
}

/// The manifest records the version of the metadata. The test restores copies from before the last startup and the last clean shutdown.
#[test]
fn stale_metadata_is_rejected_without_data_loss() {
    const METADATA: &str = "/data/meta/metadata";
    for (seed, clean) in [(1, false), (2, true)] {
        let sim = Sim::new(seed, SimConfig::default());
        let acked = Rc::new(Cell::new(0));
        generation(&sim, &acked);
        let old = sim.disk().read_raw(Path::new(METADATA)).unwrap();
        if clean {
            sim.block_on(async { node::close(&start_shards(SHARDS).await).await });
            sim.crash(CrashPolicy::POWER);
        } else {
            generation(&sim, &acked);
        }
        let newest = sim.disk().read_raw(Path::new(METADATA)).unwrap();
        let before = journals_and_checkpoints(&sim);
        sim.disk().write_raw(Path::new(METADATA), &old);
        let refused = sim.block_on(async { try_start(config(), SHARDS).await.err() });
        let why = refused.expect("a start with old metadata");
        assert!(why.contains("older copy"), "{why}");
        sim.crash(CrashPolicy::POWER);
        let after = journals_and_checkpoints(&sim);
        assert!(before == after, "something was removed or changed");
        let kept = sim.disk().read_raw(Path::new(METADATA)).unwrap();
        assert!(kept == old, "refusing changed the copy");

        sim.disk().write_raw(Path::new(METADATA), &newest);
        let found = sim.block_on(async { ends(&start_shards(SHARDS).await[0]).await });
        assert_eq!(found, [acked.get(); 2]);
    }
}

/// The node crashes at a random point of its next startup. The previous manifest must then recover everything or be rejected.
#[test]
fn stale_manifest_never_loses_acknowledged_records() {
    let (mut refused, mut served) = (0, 0);
    for seed in 0..60 {
        let sim = Sim::new(seed, SimConfig::default());
        let acked = Rc::new(Cell::new(0));
        let old = generation(&sim, &acked);
        let also = acked.clone();
        sim.block_on(async move {
            let next = rt::spawn_joined(Class::Network, async move {
                let brokers = start_shards(SHARDS).await;
                append(&brokers[1], &also).await;
                rt::sleep(Duration::from_secs(1)).await;
            });
            let moment = Duration::from_micros(rt::random_u64() % 16_000);
            // It may or may not complete in time.
            let _done = rt::timeout(moment, next).await;
        });
        sim.crash(CrashPolicy::POWER);
        let new = sim.disk().read_raw(Path::new(MANIFEST)).unwrap();
        sim.disk().write_raw(Path::new(MANIFEST), &old);
        let found = sim.block_on(async {
            match try_start(config(), SHARDS).await {
                Ok(brokers) => Some(ends(&brokers[0]).await),
                Err(_) => None,
            }
        });
        let found = match found {
            Some(found) => {
                served += 1;
                found
            }
            None => {
                refused += 1;
                sim.crash(CrashPolicy::Process);
                sim.disk().write_raw(Path::new(MANIFEST), &new);
                sim.block_on(async { ends(&start_shards(SHARDS).await[0]).await })
            }
        };
        assert!(
            found.iter().all(|end| *end >= acked.get()),
            "seed {seed}: {found:?} of {}",
            acked.get()
        );
    }
    assert!(
        refused > 0 && served > 0,
        "{refused} refused, {served} served"
    );
}

/// No directory in `topics` reveals the existence of journal-only records.
#[test]
fn missing_manifest_is_rejected_with_journal_only_records() {
    let sim = Sim::new(3, SimConfig::default());
    let acked = Rc::new(Cell::new(0));
    let manifest = generation(&sim, &acked);
    let before = journals_and_checkpoints(&sim);
    let refused = sim.block_on(async {
        rt::fs::remove_file(Path::new(MANIFEST)).await.unwrap();
        try_start(config(), SHARDS).await.err()
    });
    let why = refused.expect("a start without the manifest");
    assert!(why.contains("no manifest.json"), "{why}");
    sim.crash(CrashPolicy::Process);
    assert!(before == journals_and_checkpoints(&sim));
    sim.disk().write_raw(Path::new(MANIFEST), &manifest);
    let found = sim.block_on(async { ends(&start_shards(SHARDS).await[0]).await });
    assert_eq!(found, [acked.get(); 2]);
}

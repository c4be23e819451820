//! Scenarios about the repair of corrupt segments in place, and about the discard gate.

use super::scenario::*;
use crate::sim::cluster::admin;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, machine};
use crate::sim::cluster::operator_tests::report;
use millrace_engine::api::ClusterRequest;
use millrace_meta::{Command, ConfigEdit};
use millrace_records::{BatchHeader, Compression};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::record::Record;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

const BATCHES: i32 = 100;
const PARTITION_DIR: &str = "/data/topics/t-0";
pub(super) const DISCARDED: &str = "/data/set-aside/discarded";
pub(super) const UNCOMMITTED: &str = "/data/set-aside/uncommitted";

fn logs(cluster: &Cluster, node: NodeId, dir: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = cluster.sim.disk_of(machine(node));
    let is_log =
        |path: &PathBuf| path.starts_with(dir) && path.extension().is_some_and(|e| e == "log");
    let paths = disk.files().into_iter().filter(is_log);
    paths
        .map(|path| (path.clone(), disk.read_raw(&path).unwrap()))
        .collect()
}

fn segment(cluster: &Cluster, node: NodeId, index: usize) -> PathBuf {
    logs(cluster, node, PARTITION_DIR)
        .into_keys()
        .nth(index)
        .unwrap()
}

/// The base offsets of the batches that are set aside in `dir`.
pub fn set_aside(cluster: &Cluster, node: NodeId, dir: &str) -> Vec<i64> {
    let mut offsets = Vec::new();
    for content in logs(cluster, node, dir).values() {
        let mut rest = &content[..];
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).unwrap();
            assert!(header.crc_matches(rest));
            offsets.push(header.base_offset.0);
            rest = &rest[header.size..];
        }
    }
    offsets
}

fn flip(cluster: &Cluster, node: NodeId, path: &Path, byte: u64) {
    cluster.sim.disk_of(machine(node)).flip_bit(path, byte, 0);
}

async fn remove(cluster: &Cluster, node: NodeId, path: PathBuf) {
    let remove = async move { rt::fs::remove_file(&path).await.unwrap() };
    cluster
        .sim
        .spawn_on(machine(node), remove)
        .outcome()
        .await
        .unwrap();
}

pub(super) async fn configure(cluster: &Cluster, via: NodeId, name: &str, value: &str) {
    let broker = cluster.broker(via);
    let id = broker.image().topic(TOPIC).unwrap().id;
    let edit = ConfigEdit::set([(name.to_string(), Some(value.to_string()))]);
    broker
        .metadata
        .propose(Command::SetTopicConfig { id, edit })
        .await
        .unwrap();
    drop(broker);
    sleep_ms(200).await;
}

/// Writes four segments, and restarts the replicas so that they read from disk.
async fn fill(cluster: &Cluster, replicas: &[NodeId], min_isr: usize) -> Client {
    let mut client = create(cluster, &[replicas], min_isr).await;
    configure(cluster, replicas[0], "internal.segment.bytes", "10000").await;
    for sequence in 1..BATCHES {
        client.produce(0, (1, sequence)).await;
    }
    for node in replicas {
        cluster.stop(*node).await.unwrap();
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(logs(cluster, *node, PARTITION_DIR).len(), 4);
    }
    client
}

/// Corrupts two replicas, and requires that each serves every batch from its original files.
fn check_repair(corrupt: impl AsyncFn(&Cluster, NodeId, NodeId)) {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        fill(cluster, &[a, b], 2).await;
        let before = logs(cluster, a, PARTITION_DIR);
        corrupt(cluster, a, b).await;
        for node in [b, a] {
            cluster.lead(TOPIC, 0, node).await;
            assert_eq!(tags().await.len(), BATCHES as usize);
            assert_eq!(partition(cluster).isr.len(), 2, "a replica left the ISR");
        }
        sleep_ms(2_000).await;
        for node in [a, b] {
            assert!(
                logs(cluster, node, "/data") == before,
                "the files of node {node} differ"
            );
            assert_eq!(report(cluster, node).await.corrupt_replicas, 0);
        }
    });
}

#[test]
fn replicas_repair_each_other() {
    check_repair(async |cluster, a, b| {
        // Different batches of one block.
        flip(cluster, a, &segment(cluster, a, 0), 200);
        flip(cluster, b, &segment(cluster, b, 0), 2_000);
        // The base offset, the length and the leader epoch, which the CRC-32C omits.
        flip(cluster, a, &segment(cluster, a, 1), 7);
        flip(cluster, b, &segment(cluster, b, 2), 10);
        flip(cluster, a, &segment(cluster, a, 3), 15);
        // The last blocks of a closed segment and of the active one.
        flip(cluster, b, &segment(cluster, b, 1), 9_000);
        flip(cluster, b, &segment(cluster, b, 3), 6_000);
    });
}

/// Each value repeats its key.
async fn produce_keys(client: &mut Client, keys: impl Iterator<Item = u8>) {
    produce_keys_of_size(client, keys, 1000).await;
}

pub(super) async fn produce_keys_of_size(
    client: &mut Client,
    keys: impl Iterator<Item = u8>,
    value_bytes: usize,
) {
    for key in keys {
        let mut batch = BatchBuilder::new(Compression::None);
        let record = Record {
            key: Some(vec![key].into()),
            value: Some(vec![key; value_bytes].into()),
            timestamp_ms: rt::wall_ms(),
            ..Record::default()
        };
        batch.push(&record).unwrap();
        client
            .append_batch(0, batch.build().unwrap(), -1)
            .await
            .unwrap()
            .unwrap();
    }
}

#[test]
fn batch_after_a_gap_is_repaired_from_an_uncompacted_replica() {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        let mut client = create(cluster, &[&[a, b]], 1).await;
        configure(cluster, a, "internal.segment.bytes", "10000").await;
        produce_keys(&mut client, 1..20).await;
        cluster.stop(b).await.unwrap();
        produce_keys(&mut client, [2].into_iter().chain(20..40)).await;
        configure(cluster, a, "cleanup.policy", "compact").await;
        let first_segment = || {
            logs(cluster, a, PARTITION_DIR)
                .into_values()
                .next()
                .unwrap_or_default()
        };
        let position = |key| {
            first_segment()
                .windows(100)
                .position(|bytes| bytes == [key; 100])
        };
        while position(3).is_none() || position(2).is_some() {
            sleep_ms(1_000).await;
        }
        configure(cluster, a, "cleanup.policy", "delete").await;
        cluster.stop(a).await.unwrap();
        let intact = first_segment();
        flip(
            cluster,
            a,
            &segment(cluster, a, 0),
            position(3).unwrap() as u64,
        );
        cluster.start_all().await.unwrap();
        while client
            .fetch(0, 3)
            .await
            .is_none_or(|records| records.is_empty())
        {
            sleep_ms(500).await;
        }
        assert!(
            first_segment() == intact,
            "the segment was not repaired in place"
        );
    });
}

fn spoil(cluster: &Cluster, node: NodeId, path: &Path, byte: u64) {
    cluster
        .sim
        .disk_of(machine(node))
        .add_bad_sector(path, byte);
}

#[test]
fn bad_sectors_are_repaired() {
    check_repair(async |cluster, a, b| {
        spoil(cluster, a, &segment(cluster, a, 0), 200);
        spoil(cluster, b, &segment(cluster, b, 0), 9_000);
        spoil(cluster, a, &segment(cluster, a, 1).with_extension("sum"), 0);
        spoil(cluster, b, &segment(cluster, b, 3), 6_000);
    });
}

#[test]
fn bad_sector_in_the_last_block_stops_neither_writeback_nor_recovery() {
    for crashes in [false, true] {
        simulate(async |cluster| {
            let [_, a, b] = start(cluster).await;
            let mut client = fill(cluster, &[a, b], 1).await;
            let (path, content) = logs(cluster, a, PARTITION_DIR).pop_last().unwrap();
            spoil(cluster, a, &path, content.len() as u64 - 1);
            client.produce(0, (1, BATCHES)).await;
            if crashes {
                cluster.kill(a, CrashPolicy::Process);
            } else {
                cluster.stop(a).await.unwrap();
            }
            cluster.start_all().await.unwrap();
            assert!(
                cluster
                    .until(|| cluster.is_fully_replicated(TOPIC, 0))
                    .await
            );
            cluster.lead(TOPIC, 0, a).await;
            assert_eq!(tags().await.len(), BATCHES as usize + 1);
            assert_eq!(partition(cluster).leader, a);
        });
    }
}

#[test]
fn missing_and_short_files_are_repaired() {
    check_repair(async |cluster, a, b| {
        let (disk, short) = (cluster.sim.disk_of(machine(b)), segment(cluster, b, 0));
        disk.write_raw(&short, &disk.read_raw(&short).unwrap()[..5_000]);
        flip(
            cluster,
            b,
            &segment(cluster, b, 1).with_extension("sum"),
            20,
        );
        remove(cluster, a, segment(cluster, a, 1).with_extension("sum")).await;
        remove(cluster, a, segment(cluster, a, 2)).await;
    });
}

#[test]
fn repaired_segment_gets_its_missing_index() {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        fill(cluster, &[a, b], 1).await;
        cluster.stop(a).await.unwrap();
        let (disk, first) = (cluster.sim.disk_of(machine(a)), segment(cluster, a, 0));
        let index = first.with_extension("index");
        let intact = disk.read_raw(&index).unwrap();
        flip(cluster, a, &first, 200);
        remove(cluster, a, index.clone()).await;
        cluster.start_all().await.unwrap();
        assert!(cluster.until(|| disk.read_raw(&index).is_some()).await);
        assert_eq!(disk.read_raw(&index).unwrap(), intact);
        assert_eq!(report(cluster, a).await.corrupt_replicas, 0);
    });
}

#[test]
fn batch_that_is_corrupt_everywhere_costs_no_other() {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        let mut client = fill(cluster, &[a, b], 1).await;
        let first = segment(cluster, a, 0);
        flip(cluster, a, &first, 200);
        flip(cluster, b, &first, 200);
        let before = logs(cluster, a, PARTITION_DIR);
        flip(cluster, a, &first, 9_000);
        flip(cluster, b, &first, 6_000);
        for _ in 0..10 {
            assert_eq!(client.fetch(0, 0).await, None);
            sleep_ms(500).await;
        }
        for node in [a, b] {
            assert!(
                logs(cluster, node, "/data") == before,
                "the files of node {node} differ"
            );
            assert_eq!(report(cluster, node).await.corrupt_replicas, 1);
        }
    });
}

#[test]
fn spare_repairs_its_leader_before_it_is_deleted() {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        fill(cluster, &[a, b], 1).await;
        flip(cluster, a, &segment(cluster, a, 1), 200);
        reassign(cluster, &[a]).await;
        assert!(cluster.until(|| !cluster.has_files(b, TOPIC, 0)).await);
        assert_eq!(tags().await.len(), BATCHES as usize);
        assert_eq!(set_aside(cluster, b, DISCARDED), [0; 0]);
    });
}

/// Elects a replica that lacks offsets 1 and 2. Returns the stopped node that has them.
pub(super) async fn elect_shorter_log(cluster: &Cluster) -> NodeId {
    let [controller, a, b] = start(cluster).await;
    let mut client = create(cluster, &[&[a, b]], 1).await;
    cluster.sim.net().partition(machine(a), machine(b));
    client.produce(0, (1, 1)).await;
    client.produce(0, (1, 2)).await;
    cluster.kill(a, CrashPolicy::Process);
    assert!(
        cluster
            .until(|| partition(cluster).leader == NodeId::NONE)
            .await
    );
    assert_eq!(client.elect_unclean(controller, 0).await, 0);
    assert_eq!(client.produce(0, (2, 0)).await, 1);
    cluster.sim.net().heal(machine(a), machine(b));
    a
}

#[test]
fn records_lost_in_an_unclean_election_are_set_aside() {
    simulate(async |cluster| {
        let node = elect_shorter_log(cluster).await;
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(set_aside(cluster, node, DISCARDED), [1, 2]);
        let warnings = report(cluster, node).await.set_aside.concat();
        assert!(
            warnings.contains(DISCARDED) && warnings.contains("--export"),
            "{warnings}"
        );
    });
}

/// Fills a directory below `set-aside/` to over a tenth of the disk.
pub(super) fn fill_area(cluster: &Cluster, node: NodeId, area: &str) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.set_capacity(1 << 30);
    // Hard links fill the area without taking memory.
    let earlier = Path::new(area).join("earlier");
    disk.write_raw(&earlier.join("0"), &vec![0; 1 << 20]);
    (1..103).for_each(|n| disk.hard_link(&earlier.join("0"), &earlier.join(n.to_string())));
}

#[test]
fn replica_keeps_records_that_cannot_be_set_aside_until_an_operator_decides() {
    simulate(async |cluster| {
        let node = elect_shorter_log(cluster).await;
        fill_area(cluster, node, DISCARDED);
        cluster.start_all().await.unwrap();
        sleep_ms(3_000).await;
        assert!(!partition(cluster).isr.contains(&node));
        let warnings = report(cluster, node).await.set_aside.concat();
        assert!(warnings.contains("only 10 %"), "{warnings}");
        assert_eq!(admin::progress(cluster).await.unwrap().kept_spares.len(), 1);
        admin::manage(cluster, &ClusterRequest::DeleteSpares)
            .await
            .unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(set_aside(cluster, node, DISCARDED), [0; 0]);
    });
}

/// Makes a former leader truncate offset 1, which is in the same segment as offset 0. Returns that node.
async fn truncate_uncommitted(cluster: &Cluster) -> NodeId {
    let [_, a, b] = start(cluster).await;
    let mut client = create(cluster, &[&[a, b]], 1).await;
    cluster.sim.net().partition(machine(a), machine(b));
    assert_eq!(produce_to(a, (1, 1), 1).await, Ok(1));
    cluster.kill(a, CrashPolicy::Process);
    assert_eq!(client.produce(0, (2, 0)).await, 1);
    cluster.start_all().await.unwrap();
    cluster.stop(a).await.unwrap();
    cluster.start_all().await.unwrap();
    cluster.sim.net().heal(machine(a), machine(b));
    let size = || {
        logs(cluster, a, PARTITION_DIR)
            .values()
            .next()
            .unwrap()
            .len()
    };
    let before = size();
    while size() == before {
        rt::sleep(Duration::from_millis(1)).await;
    }
    a
}

#[test]
fn uncommitted_records_are_set_aside_without_a_warning() {
    simulate(async |cluster| {
        let node = truncate_uncommitted(cluster).await;
        assert_eq!(set_aside(cluster, node, UNCOMMITTED), [1]);
        assert_eq!(report(cluster, node).await.set_aside, [""; 0]);
    });
}

#[test]
fn uncommitted_records_are_deleted_with_their_topic() {
    simulate_within(Duration::from_secs(900), async |cluster| {
        let node = truncate_uncommitted(cluster).await;
        sleep_ms(301_000).await;
        assert_eq!(set_aside(cluster, node, UNCOMMITTED), [1]);
        let broker = cluster.broker(node);
        let id = broker.image().topic(TOPIC).unwrap().id;
        broker
            .metadata
            .propose(Command::DeleteTopic { id })
            .await
            .unwrap();
        sleep_ms(301_000).await;
        assert_eq!(set_aside(cluster, node, UNCOMMITTED), [0; 0]);
    });
}

#[test]
fn replayed_truncation_does_not_hide_bit_rot() {
    simulate(async |cluster| {
        let node = truncate_uncommitted(cluster).await;
        cluster.kill(node, CrashPolicy::Process);
        flip(cluster, node, &segment(cluster, node, 0), 200);
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        cluster.lead(TOPIC, 0, node).await;
        assert_eq!(tags().await, [(1, 0), (2, 0)]);
    });
}

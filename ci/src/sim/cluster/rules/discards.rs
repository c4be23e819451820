//! Scenarios about the proof that a discard needs, and about disk work that must not delay other partitions.

use super::copies::{DISCARDED, UNCOMMITTED, elect_shorter_log, fill_area, set_aside};
use super::handovers::{slow_link, without_rebalance};
use super::scenario::*;
use crate::sim::cluster::admin;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use crate::sim::cluster::operator_tests::report;
use millrace_engine::api::ClusterRequest;
use millrace_meta::FeatureLevel;
use millrace_meta::operations::BalancerSettings;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use std::ops::Range;
use std::path::Path;

const SET_ASIDE: &str = "/data/set-aside";
const SECOND_DISK: &str = "/disk2";

/// Writes these sequences of producer 2 to partition 0, and then deletes the records below `start`.
async fn produce_and_delete(cluster: &Cluster, sequences: Range<i32>, start: i64) {
    for sequence in sequences {
        Client::default().produce(0, (2, sequence)).await;
    }
    let leader = partition(cluster).leader;
    let broker = cluster.broker(leader);
    let id = PartitionId::new(broker.image().topic(TOPIC).unwrap().id, 0);
    let delete = async move { broker.partitions.delete_records(id, Offset(start)).await };
    let deleted = cluster
        .sim
        .spawn_on(machine(leader), delete)
        .outcome()
        .await;
    assert_eq!(deleted, Some(Ok(Offset(start))));
}

/// Starts the stopped nodes, and returns the offsets that `node` has set aside when it is back in the ISR.
async fn rejoin(cluster: &Cluster, node: NodeId) -> Vec<i64> {
    cluster.start_all().await.unwrap();
    assert!(
        cluster
            .until(|| cluster.is_fully_replicated(TOPIC, 0))
            .await
    );
    let mut offsets = set_aside(cluster, node, SET_ASIDE);
    offsets.sort_unstable();
    offsets
}

/// Below feature level 6, a new replica learns no epoch below its log start offset.
fn without_inherited_epochs(cluster: &Cluster) {
    for node in NODES {
        cluster.limit_feature_level(node, FeatureLevel::V5);
    }
}

/// Replaces the leader of partition 0 with a new replica.
async fn replace_leader(cluster: &Cluster, stopped: NodeId) {
    let old = partition(cluster).leader;
    let new = NODES
        .into_iter()
        .find(|node| ![old, stopped].contains(node))
        .unwrap();
    reassign(cluster, &[new, old, stopped]).await;
    assert!(
        cluster
            .until(|| partition(cluster).isr.contains(&new))
            .await
    );
    cluster.lead(TOPIC, 0, new).await;
}

#[test]
fn deletion_of_other_records_at_the_same_offsets_is_no_proof() {
    for start in [2, 3, 5] {
        simulate(async |cluster| {
            let node = elect_shorter_log(cluster).await;
            produce_and_delete(cluster, 1..5, start).await;
            assert_eq!(rejoin(cluster, node).await, [1, 2], "log start {start}");
        });
    }
}

#[test]
fn leader_without_history_proves_nothing_after_an_unclean_election() {
    simulate(async |cluster| {
        without_inherited_epochs(cluster);
        let node = elect_shorter_log(cluster).await;
        produce_and_delete(cluster, 1..5, 5).await;
        replace_leader(cluster, node).await;
        assert_eq!(rejoin(cluster, node).await, [0, 1, 2]);
    });
}

#[test]
fn new_leader_tells_diverged_records_from_deleted_ones() {
    simulate(async |cluster| {
        let node = elect_shorter_log(cluster).await;
        produce_and_delete(cluster, 1..5, 5).await;
        replace_leader(cluster, node).await;
        assert_eq!(rejoin(cluster, node).await, [1, 2]);
    });
}

#[test]
fn log_that_expired_before_the_leader_was_added_is_not_set_aside() {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        create(cluster, &[&[b, a]], 1).await;
        produce_and_delete(cluster, 0..3, 0).await;
        cluster.stop(b).await.unwrap();
        produce_and_delete(cluster, 3..8, 8).await;
        replace_leader(cluster, b).await;
        assert_eq!(rejoin(cluster, b).await, [0; 0]);
    });
}

#[test]
fn deleted_records_before_a_shared_one_are_not_set_aside() {
    simulate(async |cluster| {
        without_inherited_epochs(cluster);
        let [_, a, b] = start(cluster).await;
        create(cluster, &[&[a, b]], 1).await;
        produce_and_delete(cluster, 0..3, 0).await;
        cluster.stop(b).await.unwrap();
        produce_and_delete(cluster, 3..4, 3).await;
        replace_leader(cluster, b).await;
        produce_and_delete(cluster, 4..6, 6).await;
        assert_eq!(rejoin(cluster, b).await, [0; 0]);
    });
}

#[test]
fn diverged_spare_outlasts_the_deletion_of_its_offsets() {
    simulate(async |cluster| {
        let node = elect_shorter_log(cluster).await;
        produce_and_delete(cluster, 1..5, 5).await;
        let leader = partition(cluster).leader;
        reassign(cluster, &[leader]).await;
        await_reassignment(cluster).await;
        cluster.start_all().await.unwrap();
        sleep_ms(5_000).await;
        assert_eq!(admin::progress(cluster).await.unwrap().kept_spares.len(), 1);
        reassign(cluster, &[leader, node]).await;
        assert_eq!(rejoin(cluster, node).await, [1, 2]);
    });
}

/// Moves partition 0 from `old` to `new` without a handover, and leaves the two disconnected. Only `old` has offset 1, which it has
/// acknowledged, and offset 2, which it has not.
async fn diverge(cluster: &Cluster, old: NodeId, new: NodeId) {
    cluster.sim.net().partition(machine(old), machine(new));
    assert_eq!(produce_to(old, (1, 1), 1).await, Ok(1));
    let waiting = rt::spawn_joined(Class::Background, produce_to(old, (1, 2), -1));
    assert!(
        cluster
            .until(|| cluster.durable_end(old, TOPIC, 0) == Some(3))
            .await
    );
    cluster.lead(TOPIC, 0, new).await;
    assert!(waiting.await.is_err());
}

/// Runs a scenario with the former leader and the leader after [`diverge`].
fn with_diverged_leader(scenario: impl AsyncFn(&Cluster, NodeId, NodeId)) {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [_, old, new] = start(cluster).await;
        create(cluster, &[&[old, new]], 1).await;
        diverge(cluster, old, new).await;
        scenario(cluster, old, new).await;
    });
}

#[test]
fn former_leader_sets_aside_only_what_it_has_acknowledged() {
    with_diverged_leader(async |cluster, old, new| {
        cluster.sim.net().heal(machine(old), machine(new));
        assert_eq!(rejoin(cluster, old).await, [1]);
    });
}

#[test]
fn uncommitted_records_below_the_leaders_log_start_are_set_aside() {
    with_diverged_leader(async |cluster, old, new| {
        cluster.kill(old, CrashPolicy::Process);
        cluster.sim.net().heal(machine(old), machine(new));
        produce_and_delete(cluster, 0..5, 5).await;
        assert_eq!(rejoin(cluster, old).await, [1, 2]);
    });
}

#[test]
fn leader_without_history_proves_nothing_about_uncommitted_records() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        without_inherited_epochs(cluster);
        let [_, old, new] = start(cluster).await;
        create(cluster, &[&[old, new]], 1).await;
        diverge(cluster, old, new).await;
        cluster.kill(old, CrashPolicy::Process);
        cluster.sim.net().heal(machine(old), machine(new));
        produce_and_delete(cluster, 0..5, 5).await;
        replace_leader(cluster, old).await;
        assert_eq!(rejoin(cluster, old).await, [0, 1, 2]);
    });
}

#[test]
fn uncommitted_records_stay_in_the_log_until_the_disk_has_room() {
    with_diverged_leader(async |cluster, old, new| {
        // The balancer would move the replica off the full disk.
        let manual = BalancerSettings {
            is_automatic: false,
            ..Default::default()
        };
        admin::manage(cluster, &ClusterRequest::Configure(manual))
            .await
            .unwrap();
        let disk = cluster.sim.disk_of(machine(old));
        disk.set_capacity(disk.used() + (1 << 20));
        while !report(cluster, old).await.is_disk_full {
            sleep_ms(100).await;
        }
        cluster.sim.net().heal(machine(old), machine(new));
        sleep_ms(5_000).await;
        assert_eq!(cluster.durable_end(old, TOPIC, 0), Some(3));
        let warnings = report(cluster, old).await.set_aside.concat();
        assert!(warnings.contains("Make room"), "{warnings}");
        assert_eq!(Client::default().produce(0, (2, 0)).await, 1);
        disk.set_capacity(1 << 40);
        assert_eq!(rejoin(cluster, old).await, [1]);
        assert_eq!(report(cluster, old).await.set_aside, [""; 0]);
    });
}

#[test]
fn uncommitted_records_above_their_limit_are_kept_as_discarded() {
    with_diverged_leader(async |cluster, old, new| {
        fill_area(cluster, old, UNCOMMITTED);
        cluster.sim.net().heal(machine(old), machine(new));
        rejoin(cluster, old).await;
        assert_eq!(set_aside(cluster, old, DISCARDED), [1]);
    });
}

#[test]
fn follower_with_lost_committed_records_rejoins_with_an_empty_directory() {
    simulate(async |cluster| {
        let [_, a, b] = start(cluster).await;
        let mut client = create(cluster, &[&[a, b]], 1).await;
        let backup = cluster.copy_disk(a);
        client.produce(0, (1, 1)).await;
        sleep_ms(100).await;
        cluster.sim.net().partition(machine(a), machine(b));
        client.produce(0, (1, 2)).await;
        restore_partitions(cluster, a, backup);
        cluster.sim.net().heal(machine(a), machine(b));
        cluster.start_all().await.unwrap();
        sleep_ms(3_000).await;
        assert_eq!(partition(cluster).isr, [a]);
        assert!(set_aside(cluster, b, SET_ASIDE).contains(&1));
        cluster.stop(b).await.unwrap();
        cluster.take_disk(b);
        rejoin(cluster, b).await;
        cluster.lead(TOPIC, 0, b).await;
        assert_eq!(tags().await, [(1, 0)]);
    });
}

/// Starts nodes with one shard, so that two of them share one stream in each direction.
async fn start_with_one_shard(cluster: &Cluster) -> [NodeId; 3] {
    NODES.iter().for_each(|node| cluster.set_shards(*node, 1));
    start(cluster).await
}

async fn produce_mib(index: i32, mib: i32) {
    for sequence in 0..2 * mib {
        let batch = batch_of((3, sequence), 512 << 10).build().unwrap();
        Client::default()
            .append_batch(index, batch, -1)
            .await
            .unwrap()
            .unwrap();
    }
}

#[test]
fn check_of_a_spare_continues_after_a_leader_change() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [a, b, spare] = start(cluster).await;
        create(cluster, &[&[a, b, spare]], 1).await;
        produce_mib(0, 24).await;
        cluster.stop(spare).await.unwrap();
        reassign(cluster, &[a, b]).await;
        await_reassignment(cluster).await;
        slow_link(cluster, a, spare, 100);
        slow_link(cluster, b, spare, 100);
        cluster.start_all().await.unwrap();
        for (round, leader) in [b, a].repeat(5).into_iter().enumerate() {
            sleep_ms(3_000).await;
            assert!(
                round > 0 || cluster.has_files(spare, TOPIC, 0),
                "the check is too short"
            );
            cluster.lead(TOPIC, 0, leader).await;
        }
        assert!(!cluster.has_files(spare, TOPIC, 0));
    });
}

#[test]
fn follower_does_not_wait_for_the_check_of_a_large_spare() {
    simulate(async |cluster| {
        let [controller, a, b] = start_with_one_shard(cluster).await;
        create(cluster, &[&[b, a], &[controller, a]], 1).await;
        produce_mib(1, 32).await;
        cluster.stop(a).await.unwrap();
        produce_and_delete(cluster, 0..5, 5).await;
        assert_eq!(
            admin::reassign_via(controller, TOPIC, 1, Some(&[controller])).await,
            Some(0)
        );
        slow_link(cluster, a, controller, 100);
        cluster.sim.net().partition(machine(a), machine(b));
        cluster.start_all().await.unwrap();
        sleep_ms(1_500).await;
        cluster.sim.net().heal(machine(a), machine(b));
        assert!(
            cluster
                .until(|| cluster.durable_end(a, TOPIC, 0) == Some(6))
                .await
        );
        sleep_ms(2_000).await;
        assert!(cluster.has_files(a, TOPIC, 1));
        assert!(cluster.until(|| !cluster.has_files(a, TOPIC, 1)).await);
    });
}

async fn start_with_two_disks(cluster: &Cluster) -> [NodeId; 3] {
    for node in NODES {
        cluster
            .sim
            .disk_of(machine(node))
            .mount(Path::new(SECOND_DISK), None);
        cluster.set_more_data_dirs(node, &[SECOND_DISK]);
    }
    start_with_one_shard(cluster).await
}

/// Puts partition 0 on the node's second disk, and partition 1 on its first.
async fn separate_partitions(node: NodeId) {
    let dirs = [(SECOND_DISK, 0), ("/data", 1)].map(|(path, index)| AlterReplicaLogDir {
        path: path.into(),
        topics: vec![AlterReplicaLogDirTopic {
            name: TOPIC.into(),
            partitions: vec![index],
        }],
    });
    call(node, &AlterReplicaLogDirsRequest { dirs: dirs.into() }, 2).await;
    sleep_ms(2_000).await;
}

#[test]
fn stream_does_not_wait_for_the_disk_of_a_diverged_follower() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [_, a, b] = start_with_two_disks(cluster).await;
        let mut client = create(cluster, &[&[a, b], &[b, a]], 1).await;
        separate_partitions(a).await;
        diverge(cluster, a, b).await;
        // Leaves the diverged records only in their segment.
        cluster.stop(a).await.unwrap();
        cluster.start_all().await.unwrap();
        sleep_ms(1_000).await;
        cluster
            .sim
            .disk_of(machine(a))
            .stall_device(Path::new(SECOND_DISK));
        cluster.sim.net().heal(machine(a), machine(b));
        sleep_ms(200).await;
        client.produce(1, (1, 0)).await;
        assert!(
            cluster
                .until(|| cluster.durable_end(a, TOPIC, 1) == Some(1))
                .await
        );
        assert!(!cluster.is_fully_replicated(TOPIC, 0));
    });
}

#[test]
fn stream_does_not_wait_for_a_read_of_the_leader() {
    // With a log start offset within a segment, the handshake itself reads.
    for log_start in [0, 3] {
        simulate(async |cluster| {
            let [_, a, b] = start_with_two_disks(cluster).await;
            let mut client = create(cluster, &[&[a, b], &[a, b]], 1).await;
            separate_partitions(a).await;
            cluster.stop(b).await.unwrap();
            let seeds = cluster.hold(b);
            produce_and_delete(cluster, 0..5, log_start).await;
            client.produce(1, (1, 0)).await;
            cluster.stop(a).await.unwrap();
            cluster.start_all().await.unwrap();
            sleep_ms(1_000).await;
            let disk = cluster.sim.disk_of(machine(a));
            disk.stall_device(Path::new(SECOND_DISK));
            cluster.start_only(b, &seeds).await.unwrap();
            assert!(
                cluster
                    .until(|| cluster.durable_end(b, TOPIC, 1) == Some(1))
                    .await
            );
            assert_ne!(cluster.durable_end(b, TOPIC, 0), Some(6));
        });
    }
}

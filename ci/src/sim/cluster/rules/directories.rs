//! Scenarios for the identity of data directories and for the partitions stored in them.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES, joining_options, machine};
use millrace_engine::api::locate;
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::delete_topics::DeleteTopicsRequest;
use std::path::Path;

#[test]
fn empty_disk_is_not_in_the_isr() {
    assert_holds(async |cluster| {
        let [controller, leader, replaced] = start(cluster).await;
        // With this minimum the controller leaves the dead replica in the ISR.
        create(cluster, &[&[leader, replaced]], 2).await;
        cluster.kill(replaced, CrashPolicy::POWER_LOST);
        cluster.take_disk(replaced);
        cluster
            .sim
            .net()
            .partition(machine(leader), machine(replaced));
        cluster.add(replaced, &[controller]);
        cluster.start_all().await.unwrap();
        let isr = partition(cluster).isr;
        ensure(
            isr == [leader],
            format!("the ISR is {isr:?}, but the new disk has replicated nothing"),
        )
    });
}

#[test]
fn last_in_sync_disk_counts_again_when_it_is_put_back() {
    assert_holds(async |cluster| {
        let [_, node, _] = start(cluster).await;
        create(cluster, &[&[node]], 1).await;
        cluster.kill(node, CrashPolicy::POWER_LOST);
        let original = cluster.take_disk(node);
        let started = cluster.start_all().await;
        ensure(
            started.is_err(),
            "an empty disk replaced the only copy of a partition",
        )?;
        cluster.exchange_disk(node, original);
        cluster.start_all().await.unwrap();
        assert_eq!(tags().await, [(1, 0)]);
        Ok(())
    });
}

#[test]
fn disk_is_replaced_while_the_whole_cluster_restarts() {
    assert_holds(async |cluster| {
        let [first, late, replaced] = start(cluster).await;
        create(cluster, &[&[first, late, replaced]], 2).await;
        for node in NODES {
            cluster.kill(node, CrashPolicy::POWER_LOST);
        }
        cluster.take_disk(replaced);
        let seeds = [first, late].map(|node| cluster.hold(node));
        // The new node listens first, so no refused connection shows that its predecessor is gone.
        cluster.add(replaced, &[first]);
        let replacement = start_in_background(cluster);
        sleep_ms(500).await;
        let start_after = async |(node, delay_ms, seeds): (NodeId, u64, &Vec<NodeId>)| {
            sleep_ms(delay_ms).await;
            cluster.start_only(node, seeds).await.unwrap();
        };
        // The request to join waits for a controller, which is elected a session timeout after the late node starts.
        rt::join_all(
            [(first, 0, &seeds[0]), (late, 1_000, &seeds[1])]
                .map(start_after)
                .into_iter(),
        )
        .await;
        replacement.await
    });
}

/// Lets a new node ask the cluster for a node ID, which makes its directory ID known.
async fn request_node_id(cluster: &Cluster) -> NodeId {
    let options = joining_options(&cluster.sim, NodeId(4));
    let request = async move {
        let dir = Path::new("/data");
        rt::fs::create_dir_all(dir).await?;
        rt::fs::sync_dir(Path::new("/")).await?;
        locate(dir, &options, None).await
    };
    let assigned = cluster
        .sim
        .spawn_on(machine(NodeId(4)), request)
        .outcome()
        .await;
    assigned.expect("the machine runs").unwrap().node_id
}

#[test]
fn directory_id_survives_a_power_loss_while_joining() {
    assert_holds(async |cluster| {
        start(cluster).await;
        let first = request_node_id(cluster).await;
        cluster.kill(NodeId(4), CrashPolicy::POWER_LOST);
        sleep_ms(500).await;
        let second = request_node_id(cluster).await;
        ensure(
            first == second,
            format!("one directory joined as nodes {first} and {second}"),
        )
    });
}

#[test]
fn topic_missing_from_the_stored_metadata_keeps_its_records() {
    assert_holds(async |cluster| {
        let [_, node, _] = start(cluster).await;
        let (disk, file) = (cluster.sim.disk_of(machine(node)), Path::new(METADATA_FILE));
        sleep_ms(500).await;
        let without_topic = disk.read_raw(file).expect("the metadata file");
        create(cluster, &[&[node]], 1).await;
        // A new Raft leader does not know how much of the log this node had.
        NODES
            .into_iter()
            .for_each(|node| cluster.kill(node, CrashPolicy::Process));
        disk.write_raw(file, &without_topic);
        cluster.start_all().await.unwrap();
        let found = tags().await;
        ensure(found == [(1, 0)], format!("the partition has {found:?}"))
    });
}

#[test]
fn topic_deleted_while_a_node_is_offline_leaves_no_files() {
    let sim = rt::sim::Sim::new(1, rt::sim::SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        let [controller, node, _] = start(&cluster).await;
        create(&cluster, &[&[node]], 1).await;
        cluster.stop(node).await.unwrap();
        let files = || {
            let all = sim.disk_of(machine(node)).files().into_iter();
            all.filter(|path| path.to_string_lossy().contains("/t-0"))
                .count()
        };
        assert!(files() > 0);
        let delete = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            timeout_ms: 5_000,
            ..Default::default()
        };
        assert_eq!(
            call(controller, &delete, 5).await.responses[0].error_code,
            0
        );
        create_via(controller, &[&[node]], 1).await;
        cluster.start_all().await.unwrap();
        assert_eq!(files(), 0);
        assert_eq!(Client::default().produce(0, (2, 0)).await, 0);
    });
}

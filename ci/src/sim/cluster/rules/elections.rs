//! Scenarios in which an added or emptied replica is live, and a fuller one is offline.

use super::scenario::*;
use crate::sim::cluster::admin::{self, departure};
use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_engine::api::ClusterRequest;
use millrace_types::node_id::NodeId;
use std::path::Path;

/// Runs `millrace cluster recover --write` on a stopped node.
pub async fn recover_quorum(cluster: &Cluster, node: NodeId) {
    let recovering = cluster.sim.spawn_on(machine(node), async {
        let dir = Path::new("/data");
        let stored = millrace_meta::offline::read(dir).await.unwrap().unwrap();
        millrace_meta::quorum_recovery::recover(dir, &stored)
            .await
            .unwrap();
    });
    recovering.outcome().await.unwrap();
}

/// Starts three voters and these observers.
pub async fn start_with_observers(cluster: &Cluster, observers: &[NodeId]) {
    start(cluster).await;
    for node in observers {
        cluster.start_only(*node, &NODES).await.unwrap();
    }
}

#[test]
fn forced_removal_waits_for_a_stopped_replica() {
    simulate(async |cluster| {
        start_with_observers(cluster, &[NodeId(4), NodeId(5)]).await;
        let mut client = create(cluster, &[&[NodeId(4), NodeId(5)]], 1).await;
        cluster.remove(NodeId(5));
        client.produce(0, (1, 1)).await;
        cluster.remove(NodeId(4));
        let (node, departure) = (NodeId(4), departure(true, None));
        admin::manage(cluster, &ClusterRequest::Depart { node, departure })
            .await
            .unwrap();
        let is_stalled =
            || partition(cluster).replicas.len() == 3 && partition(cluster).leader == NodeId::NONE;
        assert!(cluster.until(is_stalled).await);
        let accept = ClusterRequest::AcceptDataLoss { node };
        admin::manage(cluster, &accept).await.unwrap();
        client.elect_unclean(NodeId(1), 0).await;
        assert!(is_stalled(), "the added replica was elected");
        cluster.start_only(NodeId(5), &NODES).await.unwrap();
        let progress = admin::progress(cluster).await.unwrap();
        let reason = &progress.departures[0].stalled[0].reason;
        assert!(reason.contains("from offset 1 on"), "{reason}");
        admin::manage(cluster, &accept).await.unwrap();
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn emptied_replica_is_not_elected_on_request() {
    simulate(async |cluster| {
        start_with_observers(cluster, &[NodeId(4)]).await;
        let mut client = create(cluster, &[&[NodeId(4), NodeId(3)]], 1).await;
        cluster.remove(NodeId(3));
        cluster.remove(NodeId(4));
        cluster.take_disk(NodeId(3));
        cluster.start_only(NodeId(3), &NODES).await.unwrap();
        sleep_ms(4_000).await;
        client.elect_unclean(NodeId(3), 0).await;
        cluster.start_only(NodeId(4), &NODES).await.unwrap();
        assert_eq!(tags().await, [(1, 0)]);
    });
}

/// Replaces the disk of the last ISR member, and starts node 6. Node 5 has a longer log, and stays offline.
async fn start_the_shorter_replica(cluster: &Cluster) {
    start_with_observers(cluster, &[4, 5, 6].map(NodeId)).await;
    let mut client = create(cluster, &[&[4, 5, 6].map(NodeId)], 1).await;
    for (node, sequence) in [(NodeId(6), 1), (NodeId(5), 2)] {
        cluster.remove(node);
        client.produce(0, (1, sequence)).await;
    }
    cluster.remove(NodeId(4));
    cluster.take_disk(NodeId(4));
    cluster
        .replacing_lost_disks()
        .start_only(NodeId(4), &NODES)
        .await
        .unwrap();
    sleep_ms(15_000).await;
    cluster.start_only(NodeId(6), &NODES).await.unwrap();
}

#[test]
fn election_after_a_disk_replacement_waits_for_a_slower_node() {
    simulate(async |cluster| {
        start_the_shorter_replica(cluster).await;
        sleep_ms(5_000).await;
        cluster.start_only(NodeId(5), &NODES).await.unwrap();
        assert_eq!(tags().await, [(1, 0), (1, 1)]);
    });
}

#[test]
fn election_after_a_disk_replacement_proceeds_without_an_offline_node() {
    simulate(async |cluster| {
        start_the_shorter_replica(cluster).await;
        assert!(
            cluster
                .until(|| partition(cluster).leader == NodeId(6))
                .await
        );
    });
}

/// After a quorum recovery, the only node with the records returns and stops again. The other replicas then return empty.
async fn stop_the_survivor(cluster: &Cluster) {
    start_with_observers(cluster, &[NodeId(4)]).await;
    create(cluster, &[&[4, 2, 3].map(NodeId)], 2).await;
    (1..=4).map(NodeId).for_each(|node| cluster.remove(node));
    recover_quorum(cluster, NodeId(1)).await;
    for node in [1, 4].map(NodeId) {
        cluster.start_only(node, &NODES).await.unwrap();
    }
    cluster.remove(NodeId(4));
    for node in [2, 3].map(NodeId) {
        cluster.take_disk(node);
        cluster.start_only(node, &NODES).await.unwrap();
    }
    sleep_ms(5_000).await;
}

#[test]
fn recovery_waits_for_a_survivor_that_restarts() {
    simulate(async |cluster| {
        stop_the_survivor(cluster).await;
        assert_eq!(
            admin::progress(cluster).await.unwrap().recovery_awaits,
            [NodeId(4)]
        );
        cluster.start_only(NodeId(4), &NODES).await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn recovery_stops_waiting_for_a_survivor_on_request() {
    simulate(async |cluster| {
        stop_the_survivor(cluster).await;
        assert_eq!(partition(cluster).leader, NodeId::NONE);
        admin::manage(cluster, &ClusterRequest::StopAwaiting)
            .await
            .unwrap();
        assert!(partition(cluster).leader > NodeId(0));
    });
}

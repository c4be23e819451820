//! Scenarios for backups, restores and quorum recovery with observers, and for the defaults of a new node.

use super::elections::{recover_quorum, start_with_observers};
use super::scenario::*;
use crate::sim::cluster::admin;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES};
use millrace_engine::api::ClusterRequest;
use millrace_meta::operations::BalancerSettings;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;

/// Backs the nodes up in this order, stopped or running, and restores all. Only the last backup has the topic `late`.
async fn restore_from_backups(cluster: &Cluster, order: &[NodeId], stops: bool) {
    create(cluster, &[&order[..2]], 1).await;
    let mut backups = Vec::new();
    for node in order {
        if order.last() == Some(node) {
            Client::of("late").create_with(1, 1, &[]).await;
        }
        sleep_ms(500).await;
        if stops {
            cluster.stop(*node).await.unwrap();
        }
        backups.push(cluster.copy_disk(*node));
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
    }
    for (node, backup) in order.iter().zip(backups) {
        cluster.kill(*node, CrashPolicy::Process);
        cluster.exchange_disk(*node, backup);
    }
    assert_eq!(cluster.start_all().await, Ok(()), "{order:?}");
    assert!(
        cluster.images().iter().all(|i| i.topic("late").is_some()),
        "{order:?}"
    );
    assert_eq!(tags().await, [(1, 0)]);
}

#[test]
fn restore_continues_from_the_newest_metadata_of_any_node() {
    for (order, stops) in [
        ([1, 2, 3, 4, 5].map(NodeId), true),
        ([4, 5, 1, 2, 3].map(NodeId), true),
        ([1, 2, 3, 4, 5].map(NodeId), false),
    ] {
        simulate(async |cluster| {
            start_with_observers(cluster, &[NodeId(4), NodeId(5)]).await;
            restore_from_backups(cluster, &order, stops).await;
        });
    }
}

#[test]
fn two_nodes_are_restored_in_either_order() {
    for order in [[1, 2].map(NodeId), [2, 1].map(NodeId)] {
        simulate(async |cluster| {
            cluster.hold(NodeId(3));
            cluster.start_only(NodeId(1), &[]).await.unwrap();
            cluster.start_only(NodeId(2), &[NodeId(1)]).await.unwrap();
            restore_from_backups(cluster, &order, true).await;
        });
    }
}

#[test]
fn lost_node_gets_its_replicas_back_and_nothing_else_moves() {
    const UNEVEN: [&[NodeId]; 5] = [
        &[NodeId(4), NodeId(1)],
        &[NodeId(1), NodeId(4)],
        &[NodeId(1), NodeId(2)],
        &[NodeId(1), NodeId(2)],
        &[NodeId(1), NodeId(2)],
    ];
    simulate(async |cluster| {
        start_with_observers(cluster, &[NodeId(4)]).await;
        create(cluster, &UNEVEN, 1).await;
        let settings = BalancerSettings {
            rebuild_after_ms: 1_000,
            ..Default::default()
        };
        admin::manage(cluster, &ClusterRequest::Configure(settings))
            .await
            .unwrap();
        let replicas = |index| cluster.partition(TOPIC, index).unwrap().replicas;
        cluster.stop(NodeId(4)).await.unwrap();
        assert!(cluster.until(|| !replicas(0).contains(&NodeId(4))).await);
        cluster.start_all().await.unwrap();
        let is_over = || {
            let operations = cluster.newest_image().operations.clone();
            operations.outages.is_empty() && operations.rebalance.is_none()
        };
        assert!(cluster.until(is_over).await);
        assert_eq!(Vec::from_iter((0..UNEVEN.len()).map(replicas)), UNEVEN);
    });
}

#[test]
fn emptied_seeds_rejoin_a_recovered_observer() {
    simulate(async |cluster| {
        start_with_observers(cluster, &[NodeId(4)]).await;
        create(cluster, &[&[4, 2, 3].map(NodeId)], 1).await;
        (1..=4)
            .map(NodeId)
            .for_each(|node| cluster.kill(node, CrashPolicy::Process));
        recover_quorum(cluster, NodeId(4)).await;
        cluster.start_only(NodeId(4), &NODES).await.unwrap();
        for node in NODES {
            cluster.take_disk(node);
        }
        sleep_ms(2_000).await;
        cluster.start_all().await.unwrap();
        assert!(cluster.images().iter().all(|i| i.topic(TOPIC).is_some()));
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn new_data_directory_with_a_shorter_retention_gets_no_replicas() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&NODES, &NODES], 1).await;
        let shorter = cluster
            .clone()
            .with_settings(&[("log.retention.hours", "1")]);
        shorter.start_only(NodeId(4), &NODES).await.unwrap();
        sleep_ms(2_000).await;
        let load = || cluster.newest_image().summary().load(NodeId(4)).replicas;
        assert_eq!(load(), 0);

        cluster.remove(NodeId(3));
        cluster.take_disk(NodeId(3));
        let error = shorter.start_only(NodeId(3), &NODES).await.unwrap_err();
        assert!(error.contains("log.retention.ms=3600000"), "{error}");
        cluster.remove(NodeId(3));
        cluster.start_only(NodeId(3), &NODES).await.unwrap();

        admin::manage(
            cluster,
            &ClusterRequest::CancelDeparture { node: NodeId(4) },
        )
        .await
        .unwrap();
        assert!(cluster.until(|| load() > 0).await);
    });
}

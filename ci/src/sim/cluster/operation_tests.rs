//! Tests of reassignments, and of nodes that join, leave and restart, in a simulated cluster.

use super::admin::{self, departure};
use super::client::{Client, TOPIC};
use super::nodes::{Cluster, NODES, machine};
use super::rules::scenario::{
    await_reassignment, create, partition, reassign, simulate, sleep_ms, start, tags,
};
use super::simulation;
use millrace_engine::api::{ClusterRequest, ClusterResponse};
use millrace_meta::operations::{BalancerSettings, Departure};
use millrace_meta::{Command, Image, QuorumRole};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::metadata::MetadataRequest;
use std::time::Duration;

async fn configure(cluster: &Cluster, settings: BalancerSettings) {
    admin::manage(cluster, &ClusterRequest::Configure(settings))
        .await
        .unwrap();
}

async fn start_four(cluster: &Cluster) {
    start(cluster).await;
    cluster.start_only(NodeId(4), &NODES).await.unwrap();
}

async fn await_image(cluster: &Cluster, holds: impl Fn(&Image) -> bool) {
    let is_reached = cluster.until(|| holds(&cluster.newest_image())).await;
    assert!(is_reached, "{:?}", admin::progress(cluster).await);
}

fn voters(image: &Image) -> Vec<NodeId> {
    let voters = image
        .members
        .iter()
        .filter(|member| member.seat == QuorumRole::Voter);
    voters.map(|member| member.node).collect()
}

#[test]
fn random_runs_with_operations_violate_nothing() {
    for seed in 0..2 {
        let outcome = simulation::run_with_operations(seed);
        assert!(
            outcome.violation.is_none(),
            "seed {seed}: {:?}",
            outcome.violation
        );
        assert!(outcome.acknowledged > 0);
    }
}

#[test]
fn new_node_gets_its_share_of_replicas_and_leaders() {
    simulate(async |cluster| {
        start(cluster).await;
        let mut client = Client::default();
        client.create(12, 2).await;
        for index in 0..12 {
            client.produce(index, (1, 0)).await;
        }
        cluster.start_only(NodeId(4), &NODES).await.unwrap();
        await_image(cluster, |image| {
            image.operations.rebalance.is_none() && image.summary().unsettled_topics().count() == 0
        })
        .await;
        for node in (1..=4).map(NodeId) {
            let load = cluster.newest_image().summary().load(node);
            assert_eq!((load.replicas, load.preferred), (9, 3), "node {node}");
        }
        for index in 0..12 {
            assert_eq!(client.read(index).await.unwrap().len(), 1);
        }
    });
}

#[test]
fn every_node_is_replaced_in_turn() {
    simulate(async |cluster| {
        start(cluster).await;
        let mut client = create(cluster, &[&NODES], 2).await;
        for node in NODES {
            cluster
                .start_only(NodeId(node.0 + 3), &cluster.nodes())
                .await
                .unwrap();
            if node == NodeId(2) {
                cluster.remove(node);
            }
            let departure = departure(true, Some(NodeId(node.0 + 3)));
            admin::manage(cluster, &ClusterRequest::Depart { node, departure })
                .await
                .unwrap();
            client.produce(0, (1, node.0)).await;
            await_image(cluster, |image| image.operations.removed.contains(&node)).await;
            cluster.remove(node);
        }
        assert_eq!(voters(&cluster.newest_image()), [4, 5, 6].map(NodeId));
        assert_eq!(tags().await, [(1, 0), (1, 1), (1, 2), (1, 3)]);
        for node in NODES {
            let error = cluster
                .start_only(node, &[4, 5, 6].map(NodeId))
                .await
                .unwrap_err();
            assert!(error.contains("removed"), "node {node}: {error}");
            cluster.remove(node);
        }
    });
}

#[test]
fn removal_that_leaves_too_few_nodes_is_rejected_unless_it_may_drop_replicas() {
    simulate(async |cluster| {
        let [node, other, _] = start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        let mut departure = departure(true, None);
        let error = admin::manage_via(other, &ClusterRequest::Depart { node, departure })
            .await
            .unwrap_err();
        assert!(error.contains("too few for t (3 replicas)"), "{error}");
        assert!(cluster.newest_image().operations.is_default());
        departure.allows_fewer_replicas = true;
        assert_eq!(
            admin::manage_via(other, &ClusterRequest::Depart { node, departure }).await,
            Ok(ClusterResponse::FewerReplicas("t (3 replicas)".into()))
        );
        await_image(cluster, |image| image.operations.removed.contains(&node)).await;
        assert_eq!(
            (
                partition(cluster).replicas.len(),
                voters(&cluster.newest_image()).len()
            ),
            (2, 1)
        );
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn dead_node_with_the_only_replica_is_removed_only_with_consent() {
    simulate(async |cluster| {
        start_four(cluster).await;
        create(cluster, &[&[NodeId(4)]], 1).await;
        cluster.remove(NodeId(4));
        await_image(cluster, |image| !image.is_alive(NodeId(4))).await;
        let depart = |removes| ClusterRequest::Depart {
            node: NodeId(4),
            departure: departure(removes, None),
        };
        admin::manage(cluster, &depart(true)).await.unwrap();
        assert!(
            admin::manage_via(NodeId(1), &depart(false))
                .await
                .unwrap_err()
                .contains("cluster remove 4 --cancel")
        );
        sleep_ms(10_000).await;
        let stalled = admin::progress(cluster)
            .await
            .unwrap()
            .departures
            .remove(0)
            .stalled;
        assert!(stalled[0].reason.contains("start that node"), "{stalled:?}");
        let lossy =
            admin::manage(cluster, &ClusterRequest::AcceptDataLoss { node: NodeId(4) }).await;
        assert_eq!(
            lossy,
            Ok(ClusterResponse::UncleanElections(vec![
                stalled[0].subject.clone()
            ]))
        );
        await_image(cluster, |image| {
            image.operations.removed.contains(&NodeId(4))
        })
        .await;
        assert_eq!(Client::default().produce(0, (2, 0)).await, 0);
    });
}

#[test]
fn cluster_shrinks_to_one_node_and_restarts() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        let departure = Departure {
            allows_fewer_replicas: true,
            ..departure(true, None)
        };
        for node in [1, 3].map(NodeId) {
            admin::manage(cluster, &ClusterRequest::Depart { node, departure })
                .await
                .unwrap();
            await_image(cluster, |image| image.operations.removed.contains(&node)).await;
            cluster.remove(node);
        }
        cluster.kill(NodeId(2), CrashPolicy::POWER_LOST);
        cluster.start_all().await.unwrap();
        assert_eq!(Client::default().produce(0, (1, 1)).await, 1);
    });
}

#[test]
fn reassignment_to_an_offline_node_says_so_and_can_be_cancelled() {
    simulate(async |cluster| {
        start_four(cluster).await;
        create(cluster, &[&[1, 2, 3].map(NodeId)], 2).await;
        cluster.remove(NodeId(4));
        await_image(cluster, |image| !image.is_alive(NodeId(4))).await;
        reassign(cluster, &[4, 3, 2].map(NodeId)).await;
        let progress = admin::progress(cluster).await.unwrap();
        assert!(
            progress.reassignments[0]
                .waiting
                .as_ref()
                .unwrap()
                .contains("node 4, which is offline")
        );
        assert_eq!(
            admin::reassign_via(NodeId(1), TOPIC, 0, None).await,
            Some(0)
        );
        await_reassignment(cluster).await;
        assert_eq!(
            (partition(cluster).replicas, partition(cluster).leader),
            (NODES.to_vec(), NodeId(1))
        );
    });
}

#[test]
fn throttle_limits_the_copy_but_not_the_producers() {
    const RATE: u64 = 100_000;
    simulate(async |cluster| {
        start_four(cluster).await;
        let mut client = create(cluster, &[&[1, 2, 3].map(NodeId)], 2).await;
        client.value_bytes = 50_000;
        for sequence in 1..=20 {
            client.produce(0, (1, sequence)).await;
        }
        configure(
            cluster,
            BalancerSettings {
                throttle: Some(RATE),
                ..Default::default()
            },
        )
        .await;
        let began = rt::now();
        reassign(cluster, &[1, 2, 4].map(NodeId)).await;
        client.produce(0, (1, 21)).await;
        assert!(rt::now() - began < Duration::from_secs(1));
        await_reassignment(cluster).await;
        let took = (rt::now() - began).as_secs();
        assert!((10..13).contains(&took), "{took} s");
    });
}

#[test]
fn replicas_and_vote_of_a_lost_node_move_to_other_nodes() {
    simulate(async |cluster| {
        start_four(cluster).await;
        create(cluster, &[&[1, 2, 3].map(NodeId)], 2).await;
        configure(
            cluster,
            BalancerSettings {
                rebuild_after_ms: 20_000,
                ..Default::default()
            },
        )
        .await;
        cluster.remove(NodeId(3));
        sleep_ms(15_000).await;
        assert_eq!(partition(cluster).replicas, [1, 2, 3].map(NodeId));
        await_image(cluster, |image| {
            image.summary().load(NodeId(3)).replicas == 0 && voters(image) == [1, 2, 4].map(NodeId)
        })
        .await;
        assert_eq!(cluster.durable_end(NodeId(4), TOPIC, 0), Some(1));
    });
}

#[test]
fn next_node_may_stop_only_once_the_last_one_is_in_sync() {
    simulate(async |cluster| {
        let [controller, first, second] = start(cluster).await;
        let mut client = create(cluster, &[&[second, first, controller]], 2).await;
        let reasons = async |node| match admin::manage_via(
            controller,
            &ClusterRequest::MayStop {
                node,
                takes_permit: true,
            },
        )
        .await
        {
            Ok(ClusterResponse::Stop(verdict)) => verdict.reasons.join("; "),
            other => panic!("{other:?}"),
        };
        assert_eq!(reasons(first).await, "");
        assert!(reasons(second).await.contains("has the permit"));
        cluster.kill(first, CrashPolicy::Process);
        client.produce(0, (1, 1)).await;
        cluster.sim.net().partition(machine(first), machine(second));
        cluster.start_all().await.unwrap();
        sleep_ms(2_000).await;
        assert!(reasons(second).await.contains("still catching up"));
        cluster.sim.net().heal(machine(first), machine(second));
        await_image(cluster, |image| image.operations.stop_permit.is_none()).await;
        assert_eq!(reasons(second).await, "");
    });
}

/// Leaves a reassignment of partition 0 from nodes 1, 2, 3 to 4, 2, 3 in progress.
async fn start_stalled_reassignment(cluster: &Cluster) -> Client {
    start_four(cluster).await;
    let client = create(cluster, &[&[1, 2, 3].map(NodeId)], 2).await;
    configure(
        cluster,
        BalancerSettings {
            throttle: Some(1),
            ..Default::default()
        },
    )
    .await;
    reassign(cluster, &[4, 2, 3].map(NodeId)).await;
    sleep_ms(1_000).await;
    assert!(partition(cluster).reassignment.is_some());
    client
}

#[test]
fn topic_can_grow_and_be_recreated_during_a_reassignment() {
    simulate(async |cluster| {
        start_stalled_reassignment(cluster).await;
        let (id, metadata) = (
            cluster.newest_image().topic(TOPIC).unwrap().id,
            cluster.broker(NodeId(1)).metadata,
        );
        let propose = async |command| {
            let metadata = metadata.clone();
            let proposing = cluster.sim.spawn_on(machine(NodeId(1)), async move {
                metadata.propose(command).await
            });
            proposing.outcome().await.unwrap().unwrap();
        };
        propose(Command::AddPartitions {
            id,
            new_total: 2,
            assignment: Vec::new(),
        })
        .await;
        assert_eq!(cluster.partition(TOPIC, 1).unwrap().replicas.len(), 3);
        propose(Command::DeleteTopic { id }).await;
        assert_eq!(
            admin::progress(cluster).await.unwrap().reassignment_count,
            0
        );
        create(cluster, &[&[NodeId(4), NodeId(1)]], 2).await;
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn offline_replica_blocks_neither_a_reassignment_nor_its_cancellation() {
    for cancels in [false, true] {
        simulate(async |cluster| {
            let mut client = start_stalled_reassignment(cluster).await;
            cluster.remove(NodeId(3));
            await_image(cluster, |image| !image.is_alive(NodeId(3))).await;
            if cancels {
                assert_eq!(
                    admin::reassign_via(NodeId(1), TOPIC, 0, None).await,
                    Some(0)
                );
            } else {
                configure(cluster, BalancerSettings::default()).await;
            }
            await_reassignment(cluster).await;
            assert_eq!(
                partition(cluster).replicas,
                [if cancels { 1 } else { 4 }, 2, 3].map(NodeId)
            );
            assert_eq!(client.produce(0, (1, 0)).await, 0, "a retry is a duplicate");
            assert_eq!(client.produce(0, (1, 1)).await, 1);
        });
    }
}

#[test]
fn crash_during_the_deletion_of_a_spare_leaves_no_files() {
    for delay_ms in (0..120).step_by(10) {
        simulate(async |cluster| {
            let [_, leader, old] = start(cluster).await;
            create(cluster, &[&[leader, old]], 1).await;
            cluster.stop(old).await.unwrap();
            cluster.start_all().await.unwrap();
            assert!(cluster.wait_for_full_isr(TOPIC).await && cluster.has_files(old, TOPIC, 0));
            cluster
                .sim
                .disk_of(machine(old))
                .latency_spike(Duration::from_millis(5), Duration::from_secs(5));
            reassign(cluster, &[leader]).await;
            assert!(
                cluster
                    .until(|| cluster.durable_end(old, TOPIC, 0) != Some(1))
                    .await
            );
            sleep_ms(delay_ms).await;
            cluster.kill(old, CrashPolicy::POWER_LOST);
            cluster.start_all().await.unwrap();
            let files = || cluster.sim.disk_of(machine(old)).files();
            let is_deleted = cluster
                .until(|| !files().iter().any(|file| file.starts_with("/data/topics")))
                .await;
            assert!(is_deleted, "after {delay_ms} ms: {:?}", files());
        });
    }
}

#[test]
fn slow_shutdown_of_a_follower_does_not_delay_producers() {
    simulate(async |cluster| {
        let [controller, leader, follower] = start(cluster).await;
        let mut client = create(cluster, &[&[leader, controller, follower]], 2).await;
        cluster
            .sim
            .disk_of(machine(follower))
            .latency_spike(Duration::from_millis(20), Duration::from_secs(10));
        let stopping = cluster.clone();
        rt::spawn(rt::Class::Background, async move {
            stopping.stop(follower).await.unwrap()
        });
        for sequence in 1..200 {
            let sent = rt::now();
            client.produce(0, (1, sequence)).await;
            assert!(
                rt::now() - sent < Duration::from_millis(100),
                "{:?}",
                rt::now() - sent
            );
            sleep_ms(10).await;
        }
        assert_eq!(partition(cluster).isr, [leader, controller]);
    });
}

#[test]
fn node_with_the_stop_permit_redirects_clients_before_it_exits() {
    for takes_permit in [true, false] {
        simulate(async |cluster| {
            let [controller, node, other] = start(cluster).await;
            let mut client = create(cluster, &[&[node, other, controller]], 2).await;
            admin::manage(cluster, &ClusterRequest::MayStop { node, takes_permit })
                .await
                .unwrap();
            let stopping = cluster.clone();
            let stopped =
                rt::spawn_joined(
                    rt::Class::Background,
                    async move { stopping.stop(node).await },
                );
            sleep_ms(1_500).await;
            let request = MetadataRequest {
                topics: None,
                ..Default::default()
            };
            let leader = client
                .call(node, &request, 9)
                .await
                .map(|view| view.topics[0].partitions[0].leader_id);
            assert_eq!(leader.ok(), takes_permit.then_some(other.0));
            stopped.await.unwrap();
        });
    }
}

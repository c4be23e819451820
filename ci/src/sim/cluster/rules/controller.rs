//! Scenarios for the controller's failure detection.

use super::scenario::*;
use crate::sim::cluster::nodes::{Cluster, machine};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use std::time::Duration;

/// Checks that another node leads partition 0 within a second.
async fn fails_over_from(cluster: &Cluster, old: NodeId) -> ScenarioResult {
    let began = rt::now();
    assert!(
        cluster
            .until(|| ![old, NodeId::NONE].contains(&partition(cluster).leader))
            .await
    );
    let took = rt::now() - began;
    ensure(
        took < Duration::from_secs(1),
        format!("the failover took {took:?}"),
    )
}

#[test]
fn killed_leader_and_controller_is_replaced_within_a_second() {
    assert_holds(async |cluster| {
        let nodes = start(cluster).await;
        create(cluster, &[&nodes], 2).await;
        cluster.kill(nodes[0], CrashPolicy::Process);
        fails_over_from(cluster, nodes[0]).await
    });
}

#[test]
fn heartbeat_of_a_new_incarnation_fences_the_old_one() {
    assert_holds(async |cluster| {
        let [controller, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower]], 1).await;
        // The controller is slow to notice the closed connection, and its next attempt finds the port open again.
        cluster.sim.freeze(machine(controller));
        cluster.kill(leader, CrashPolicy::Process);
        let _starting = start_in_background(cluster);
        sleep_ms(50).await;
        // The new incarnation sends heartbeats, but its disk is too slow to register.
        let slow = Duration::from_secs(2);
        cluster
            .sim
            .disk_of(machine(leader))
            .latency_spike(slow, slow);
        cluster.sim.thaw(machine(controller));
        sleep_ms(1_000).await;
        let now = partition(cluster).leader;
        ensure(
            now == follower,
            format!("node {now} leads a second after the restart"),
        )
    });
}

#[test]
fn paused_controller_gives_other_nodes_a_full_session() {
    assert_holds_with(&[], async |cluster| {
        // The only voter stays the controller, however long it is paused.
        cluster.add(NodeId(1), &[]);
        cluster.start_all().await.unwrap();
        cluster.add(NodeId(2), &[NodeId(1)]);
        cluster.start_all().await.unwrap();
        create(cluster, &[&[NodeId(2), NodeId(1)]], 1).await;
        sleep_ms(500).await;
        let before = partition(cluster);
        cluster.sim.freeze(machine(NodeId(2)));
        sleep_ms(10).await;
        cluster.sim.freeze(machine(NodeId(1)));
        sleep_ms(5_000).await;
        cluster.sim.thaw(machine(NodeId(1)));
        sleep_ms(1_000).await;
        let after = partition(cluster);
        ensure(
            after == before,
            format!("the pause changed the partition to {after:?}"),
        )?;
        // A node that stays silent is still fenced.
        assert!(
            cluster
                .until(|| partition(cluster).leader == NodeId(1))
                .await
        );
        Ok(())
    });
}

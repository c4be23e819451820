//! Scenarios in which a replica returns far behind its leader.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;

const BACKLOG_BATCHES: i32 = 150;
const BATCH_BYTES: usize = 200_000;

/// Returns the client, and the node that has missed the backlog and is still stopped.
async fn fall_behind(cluster: &Cluster, min_isr: usize) -> (Client, [NodeId; 3]) {
    let [other, leader, returning] = start(cluster).await;
    let mut client = create(cluster, &[&[leader, other, returning]], min_isr).await;
    cluster.kill(returning, CrashPolicy::Process);
    client.value_bytes = BATCH_BYTES;
    for sequence in 1..=BACKLOG_BATCHES {
        client.produce(0, (1, sequence)).await;
    }
    client.value_bytes = 1_000;
    (client, [other, leader, returning])
}

/// The produce requests that are acknowledged while the returning node copies the backlog.
async fn requests_during_catch_up(cluster: &Cluster) -> i32 {
    let (mut client, [_, _, returning]) = fall_behind(cluster, 2).await;
    let received = || cluster.sim.net().traffic(machine(returning)).bytes_received;
    let (before, starting) = (received(), start_in_background(cluster));
    let (mut sequence, mut requests, began) = (BACKLOG_BATCHES, 0, rt::now());
    while !partition(cluster).isr.contains(&returning) {
        // The first window is sent before the follower knows how far behind it is.
        let copied = (received() - before) / BATCH_BYTES as u64;
        requests += i32::from((60..BACKLOG_BATCHES as u64).contains(&copied));
        sequence += 1;
        client.produce(0, (1, sequence)).await;
        assert!(
            (rt::now() - began).as_secs() < 30,
            "the replica does not catch up"
        );
    }
    starting.await.unwrap();
    requests
}

#[test]
fn catch_up_yields_to_producers_at_any_feature_level() {
    for level in [FeatureLevel::V6, FeatureLevel::V5] {
        simulate(async |cluster| {
            NODES
                .into_iter()
                .for_each(|node| cluster.limit_feature_level(node, level));
            let requests = requests_during_catch_up(cluster).await;
            assert!(requests > 45, "{requests} at level {level}");
        });
    }
}

#[test]
fn setting_turns_pacing_off() {
    simulate(async |cluster| {
        let settings = &[("returning.replica.pacing.enable", "false")];
        let requests = requests_during_catch_up(&cluster.clone().with_settings(settings)).await;
        assert!(requests <= 45, "{requests}");
    });
}

#[test]
fn returning_replica_on_a_slow_disk_outruns_the_producer() {
    assert_holds(async |cluster| {
        let (mut client, [_, _, returning]) = fall_behind(cluster, 2).await;
        let _starting = start_in_background(cluster);
        let disk = cluster.sim.disk_of(machine(returning));
        disk.latency_spike(
            std::time::Duration::from_millis(2),
            std::time::Duration::from_secs(60),
        );
        client.value_bytes = BATCH_BYTES;
        for sequence in BACKLOG_BATCHES + 1..5 * BACKLOG_BATCHES {
            client.produce(0, (1, sequence)).await;
            sleep_ms(10).await;
            if partition(cluster).isr.contains(&returning) {
                return Ok(());
            }
        }
        Err(format!(
            "the replica is at {:?}",
            cluster.durable_end(returning, TOPIC, 0)
        ))
    });
}

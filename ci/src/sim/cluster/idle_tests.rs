//! Tests that an idle cluster sleeps, and still reacts promptly.

use super::client::TOPIC;
use super::nodes::{NODES, machine};
use super::rules::scenario::{create, partition, simulate, sleep_ms, start};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use std::time::Duration;

#[test]
fn follower_rejoins_an_idle_leader_without_waiting_for_a_lag_check() {
    simulate(async |cluster| {
        let [_, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower]], 1).await;
        // The restarts fall at different times between two lag checks.
        for idle_ms in [2_000, 2_250, 2_500, 2_750] {
            cluster.kill(follower, CrashPolicy::Process);
            assert!(cluster.until(|| partition(cluster).isr == [leader]).await);
            sleep_ms(idle_ms).await;
            cluster.start_all().await.unwrap();
            let started_at = rt::now();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            let took = rt::now() - started_at;
            assert!(took < Duration::from_millis(300), "rejoining took {took:?}");
        }
    });
}

/// Shard 0 is exempt: it runs the metadata quorum and the heartbeats between nodes.
#[test]
fn idle_shard_wakes_at_most_ten_times_a_second() {
    const SECONDS: u64 = 20;
    simulate(async |cluster| {
        start(cluster).await;
        let assignment: [&[NodeId]; 3] = [&NODES, &[2, 3, 1].map(NodeId), &[3, 1, 2].map(NodeId)];
        let mut client = create(cluster, &assignment.repeat(4), 2).await;
        for index in 1..12 {
            assert_eq!(client.produce(index, (1, 0)).await, 0);
        }
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        sleep_ms(20_000).await;

        let wakeups = || NODES.map(|node| cluster.sim.wakeups(machine(node), 1));
        let before = wakeups();
        sleep_ms(SECONDS * 1_000).await;
        for ((node, before), after) in NODES.into_iter().zip(before).zip(wakeups()) {
            let count = after - before;
            println!("shard 1 of node {node} woke {count} times in {SECONDS} s");
            // The lag check alone takes one wake-up a second.
            assert!(
                (SECONDS..=10 * SECONDS).contains(&count),
                "node {node}: {count} wake-ups"
            );
        }
    });
}

//! Scenarios in which a follower's log ends in an epoch that the leader's epoch history has dropped.

use super::copies::produce_keys_of_size;
use super::scenario::*;
use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::{Cluster, machine};
use millrace_rt::sim::CrashPolicy;
use millrace_types::limits::LEADER_EPOCHS_MAX;
use std::time::Duration;

const OLD_BYTES: usize = 4_000_000;
const UNCOMMITTED: (i64, i32) = (77, 0);

/// Returns the bytes that the first leader receives when it returns after more elections than the history holds.
async fn return_after_many_epochs(cluster: &Cluster, diverges: bool) -> u64 {
    let [a, b, old] = start(cluster).await;
    let mut client = create(cluster, &[&[old, a, b]], 1).await;
    produce_keys_of_size(&mut client, 0..40, OLD_BYTES / 40).await;
    let net = cluster.sim.net();
    if diverges {
        for other in [a, b] {
            net.partition(machine(old), machine(other));
        }
        produce_to(old, UNCOMMITTED, 1).await.unwrap();
    }
    cluster.kill(old, CrashPolicy::Process);
    for other in [a, b] {
        net.reset_between(machine(old), machine(other));
        net.heal(machine(old), machine(other));
    }
    for turn in 0..LEADER_EPOCHS_MAX + 5 {
        let leader = [a, b][turn % 2];
        cluster.lead(TOPIC, 0, leader).await;
        while produce_to(leader, (78, turn as i32), -1).await.is_err() {
            sleep_ms(5).await;
        }
    }
    let before = net.traffic(machine(old)).bytes_received;
    cluster.start_all().await.unwrap();
    assert!(
        cluster
            .until(|| cluster.is_fully_replicated(TOPIC, 0))
            .await
    );
    let received = net.traffic(machine(old)).bytes_received - before;
    let expected = tags().await;
    cluster.lead(TOPIC, 0, old).await;
    assert_eq!(tags().await, expected);
    assert!(!expected.contains(&UNCOMMITTED));
    received
}

#[test]
fn follower_resumes_in_a_dropped_epoch() {
    simulate_within(Duration::from_secs(900), async |cluster| {
        let received = return_after_many_epochs(cluster, false).await;
        assert!(received < OLD_BYTES as u64, "{received}");
    });
}

#[test]
fn follower_that_diverged_in_a_dropped_epoch_starts_over() {
    simulate_within(Duration::from_secs(900), async |cluster| {
        let received = return_after_many_epochs(cluster, true).await;
        assert!(received > OLD_BYTES as u64, "{received}");
    });
}

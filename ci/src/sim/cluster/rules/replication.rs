//! Scenarios for what followers acknowledge and truncate.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use std::time::Duration;

/// Writes to a partition whose follower has a slow disk.
async fn acknowledged_batch_is_durable_on_the_follower(cluster: &Cluster) -> ScenarioResult {
    let [_, leader, follower] = start(cluster).await;
    create(cluster, &[&[leader, follower]], 1).await;
    // A follower that has not opened its replica yet would not count as missing the batch.
    let has_first = || cluster.durable_end(follower, TOPIC, 0) == Some(1);
    assert!(cluster.until(has_first).await);
    let slow = Duration::from_millis(200);
    cluster
        .sim
        .disk_of(machine(follower))
        .latency_spike(slow, slow);
    assert_eq!(produce_to(leader, (1, 1), -1).await, Ok(1));
    match cluster.isr_member_missing(TOPIC, 0, 1) {
        None => Ok(()),
        Some(replica) => Err(format!(
            "the acknowledged batch is not durable on node {replica}"
        )),
    }
}

#[test]
fn leader_acknowledges_only_what_the_isr_has() {
    assert_detects(
        InjectedBug::AcknowledgeWithoutFollowers,
        acknowledged_batch_is_durable_on_the_follower,
    );
}

#[test]
fn follower_acknowledges_only_what_it_has_flushed() {
    assert_detects(
        InjectedBug::FollowerCountsEarly,
        acknowledged_batch_is_durable_on_the_follower,
    );
}

#[test]
fn batch_rejected_by_a_follower_is_not_acknowledged() {
    assert_detects(InjectedBug::RejectedBatchAcknowledged, async |cluster| {
        let [controller, old, new] = start(cluster).await;
        // The other partitions keep the stream between the two nodes open.
        create(cluster, &[&[old, new][..]; 8], 2).await;
        cluster.sim.net().cut(machine(controller), machine(old));
        elect(cluster, new).await;
        sleep_ms(20).await;
        let pending = rt::spawn_joined(Class::Background, produce_to(old, (9, 0), -1));
        sleep_ms(100).await;
        cluster.sim.net().heal(machine(controller), machine(old));
        let result = pending.await;
        ensure(
            result.is_err(),
            "the deposed leader acknowledged a batch that the new one rejected",
        )?;
        assert_eq!(tags().await, [(1, 0)]);
        Ok(())
    });
}

/// Leaves the first replica with three batches that its successor does not have, and commits `(1, 1)` in their place.
async fn diverge(cluster: &Cluster) -> [NodeId; 2] {
    let [_, old, new] = start(cluster).await;
    create(cluster, &[&[old, new]], 1).await;
    cluster.sim.net().partition(machine(old), machine(new));
    for sequence in 0..3 {
        produce_to(old, (9, sequence), 1).await.unwrap();
    }
    cluster.lead(TOPIC, 0, new).await;
    cluster.sim.net().heal(machine(old), machine(new));
    assert_eq!(Client::default().produce(0, (1, 1)).await, 1);
    assert!(cluster.wait_for_full_isr(TOPIC).await);
    [old, new]
}

async fn has_only_committed_batches() -> ScenarioResult {
    let found = tags().await;
    ensure(found == [(1, 0), (1, 1)], format!("the log has {found:?}"))
}

#[test]
fn follower_truncates_a_diverged_log_before_it_counts() {
    assert_detects(InjectedBug::SkipTheCut, async |cluster| {
        let [old, _] = diverge(cluster).await;
        cluster.lead(TOPIC, 0, old).await;
        has_only_committed_batches().await
    });
}

#[test]
fn truncation_survives_a_power_loss() {
    assert_detects(InjectedBug::TruncationNotReplayed, async |cluster| {
        let [old, new] = diverge(cluster).await;
        // No other replica is left to repair the log.
        sleep_ms(100).await;
        cluster.remove(new);
        assert!(cluster.until(|| partition(cluster).isr == [old]).await);
        cluster.kill(old, CrashPolicy::POWER_LOST);
        cluster.start_all().await.unwrap();
        has_only_committed_batches().await
    });
}

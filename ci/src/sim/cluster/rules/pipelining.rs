//! Scenarios in which followers flush a record before their leader does.

use super::scenario::*;
use crate::sim::cluster::captured_log::with_warnings;
use crate::sim::cluster::client::{Client, TOPIC, Tag};
use crate::sim::cluster::nodes::{ADDRESSES, CONVERGENCE_TIMEOUT, Cluster, NODES, machine};
use millrace_meta::FeatureLevel;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class, Joined};
use millrace_types::node_id::NodeId;
use std::pin::pin;
use std::time::Duration;

/// The batch at offset 1 that only the followers have flushed.
const UNFLUSHED: Tag = (1, 1);
/// The first batch after the leader's crash.
const NEXT: Tag = (2, 0);

/// The response to a produce request in flight; `None` if the connection was lost.
type PendingProduce = Joined<Option<Result<i64, i16>>>;

/// Runs a scenario at the lowest and the highest feature level, and asserts that no replica reports an error or lost records.
fn run(founders: &[NodeId], scenario: impl AsyncFn(&Cluster)) {
    for level in [FeatureLevel::V0, FeatureLevel::LATEST] {
        let sim = Sim::new(u64::from(level.0), SimConfig::default());
        let cluster = Cluster::of(&sim, founders);
        for node in founders {
            cluster.limit_feature_level(*node, level);
        }
        let limited = async { rt::timeout(3 * CONVERGENCE_TIMEOUT, scenario(&cluster)).await };
        let (ended, log) = with_warnings(|| sim.block_on(limited));
        assert!(ended.is_some(), "hangs at {level:?}: {log}");
        let alarms = ["ERROR", "data loss:", "lost committed", "corrupt"];
        for line in log.lines().filter(|line| line.contains("replica")) {
            assert!(!alarms.iter().any(|alarm| line.contains(alarm)), "{line}");
        }
    }
}

/// Waits until no journal writes an idle marker, which would delay the next flush.
async fn wait_for_idle_journals() {
    sleep_ms(500).await;
}

/// Creates a partition and produces [`UNFLUSHED`] to its leader, the first replica, which gets a slow disk. Returns once all followers
/// have flushed the batch.
async fn outrun_leader(cluster: &Cluster, replicas: &[NodeId], min_isr: usize) -> PendingProduce {
    let mut client = create(cluster, &[replicas], min_isr).await;
    wait_for_idle_journals().await;
    let (leader, followers) = (replicas[0], &replicas[1..]);
    let disk = cluster.sim.disk_of(machine(leader));
    disk.latency_spike(Duration::from_millis(200), Duration::from_secs(1));
    let produce = async move { client.append(0, UNFLUSHED, -1).await };
    let pending = rt::spawn_joined(Class::Background, produce);
    let has_flushed = |node: &NodeId| cluster.durable_end(*node, TOPIC, 0) == Some(2);
    assert!(cluster.until(|| followers.iter().all(has_flushed)).await);
    assert!(!has_flushed(&leader), "the leader has flushed first");
    pending
}

/// Cuts the power of the leader of two replicas during its flush, and has it elected again while the follower is offline. Returns both.
async fn reelect_leader_without_its_tail(cluster: &Cluster, min_isr: usize) -> [NodeId; 2] {
    let [_, leader, follower, ..] = start_five(cluster).await;
    let pending = outrun_leader(cluster, &[leader, follower], min_isr).await;
    cluster.remove(follower);
    cluster.kill(leader, CrashPolicy::POWER_LOST);
    assert_eq!(pending.await, None);
    cluster.start_all().await.unwrap();
    assert!(cluster.until(|| partition(cluster).leader == leader).await);
    [leader, follower]
}

/// Starts the stopped nodes, and asserts that each replica serves these batches as the leader.
async fn assert_converges_to(cluster: &Cluster, expected: &[Tag]) {
    cluster.start_all().await.unwrap();
    for node in partition(cluster).replicas {
        let is_replicated = || cluster.is_fully_replicated(TOPIC, 0);
        assert!(cluster.until(is_replicated).await);
        cluster.lead(TOPIC, 0, node).await;
        assert_eq!(tags().await, expected, "node {node}");
    }
}

#[test]
fn acks_all_takes_one_flush() {
    run(&NODES, async |cluster: &Cluster| {
        let nodes = start(cluster).await;
        create(cluster, &[&nodes], 2).await;
        let slow = Duration::from_millis(50);
        for node in nodes {
            let disk = cluster.sim.disk_of(machine(node));
            disk.latency_spike(slow, CONVERGENCE_TIMEOUT);
        }
        let mut latencies = Vec::new();
        for (sequence, acks) in [(1, 1), (2, -1)] {
            wait_for_idle_journals().await;
            let began = rt::now();
            let offset = produce_to(nodes[0], (1, sequence), acks).await;
            assert_eq!(offset, Ok(i64::from(sequence)));
            latencies.push(rt::now() - began);
        }
        let (one_flush, replicated) = (latencies[0], latencies[1]);
        assert!(one_flush >= slow, "{latencies:?}");
        assert!(replicated < one_flush * 3 / 2, "{latencies:?}");
    });
}

#[test]
fn record_is_not_committed_before_the_leader_has_flushed_it() {
    assert_holds(async |cluster: &Cluster| {
        let [controller, leader, follower] = start(cluster).await;
        let pending = outrun_leader(cluster, &[leader, follower, controller], 2).await;
        let mut pending = pin!(pending);
        // Long enough for the followers' acknowledgements to arrive.
        let early = rt::timeout(Duration::from_millis(50), pending.as_mut()).await;
        let visible = tags().await;
        assert_eq!(cluster.durable_end(leader, TOPIC, 0), Some(1));
        ensure(early.is_none(), format!("the producer got {early:?}"))?;
        ensure(visible == [(1, 0)], format!("a consumer got {visible:?}"))?;
        // No further message arrives: the leader's flush alone commits the record.
        assert_eq!(pending.await, Some(Ok(1)));
        assert_eq!(tags().await, [(1, 0), UNFLUSHED]);
        Ok(())
    });
}

#[test]
fn new_leader_keeps_the_record_that_its_predecessor_lost() {
    run(&NODES, async |cluster: &Cluster| {
        let [controller, leader, follower] = start(cluster).await;
        let pending = outrun_leader(cluster, &[leader, follower, controller], 2).await;
        cluster.kill(leader, CrashPolicy::POWER_LOST);
        assert_eq!(pending.await, None);
        let mut client = Client::default();
        assert_eq!(client.produce(0, NEXT).await, 2);
        assert_eq!(client.produce(0, UNFLUSHED).await, 1, "a duplicate");
        assert_converges_to(cluster, &[(1, 0), UNFLUSHED, NEXT]).await;
    });
}

#[test]
fn reelected_leader_transfers_leadership_to_the_follower_that_is_ahead() {
    run(&ADDRESSES, async |cluster: &Cluster| {
        let [_, follower] = reelect_leader_without_its_tail(cluster, 2).await;
        cluster.add(follower, &ADDRESSES);
        cluster.start_all().await.unwrap();
        assert_eq!(Client::default().produce(0, NEXT).await, 2);
        assert_converges_to(cluster, &[(1, 0), UNFLUSHED, NEXT]).await;
    });
}

#[test]
fn follower_truncates_the_record_that_its_reelected_leader_lost() {
    run(&ADDRESSES, async |cluster: &Cluster| {
        let [_, follower] = reelect_leader_without_its_tail(cluster, 1).await;
        assert_eq!(Client::default().produce(0, NEXT).await, 1);
        cluster.add(follower, &ADDRESSES);
        assert_converges_to(cluster, &[(1, 0), NEXT]).await;
    });
}

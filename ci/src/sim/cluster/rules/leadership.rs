//! Scenarios for the beginning and the end of a partition's leadership.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic};

/// Isolates a leader for a session timeout and an election, then writes to it.
async fn isolate_leader(cluster: &Cluster, has_unreplicated_batch: bool) -> ScenarioResult {
    let [controller, leader, follower] = start(cluster).await;
    create(cluster, &[&[leader, follower, controller]], 2).await;
    cluster
        .sim
        .net()
        .partition(machine(leader), machine(controller));
    cluster
        .sim
        .net()
        .partition(machine(leader), machine(follower));
    if has_unreplicated_batch {
        assert_eq!(produce_to(leader, (8, 0), 1).await, Ok(1));
    }
    sleep_ms(4_000).await;
    assert_ne!(partition(cluster).leader, leader);
    let result = produce_to(leader, (9, 0), 1).await;
    ensure(
        result == Err(ErrorCode::NotLeaderOrFollower),
        format!("the deposed leader responds with {result:?}"),
    )
}

#[test]
fn isolated_leader_stops_accepting_writes() {
    for has_unreplicated_batch in [false, true] {
        assert_holds(async |cluster| isolate_leader(cluster, has_unreplicated_batch).await);
    }
}

#[test]
fn pending_acknowledgement_fails_when_the_leader_is_deposed() {
    assert_detects(InjectedBug::AcksSurviveRoleChange, async |cluster| {
        let [_, old, new] = start(cluster).await;
        create(cluster, &[&[old, new]], 2).await;
        cluster.sim.net().partition(machine(old), machine(new));
        let pending = rt::spawn_joined(Class::Background, produce_to(old, (9, 0), -1));
        sleep_ms(50).await;
        elect(cluster, new).await;
        cluster.sim.net().heal(machine(old), machine(new));
        // Another batch is committed at the offset that the pending one had.
        assert_eq!(Client::default().produce(0, (1, 1)).await, 1);
        let result = pending.await;
        ensure(
            result == Err(ErrorCode::NotLeaderOrFollower),
            format!("the truncated batch got {result:?}"),
        )
    });
}

#[test]
fn restarted_leader_leads_in_a_new_epoch() {
    assert_holds(async |cluster| {
        let [_, node, _] = start(cluster).await;
        // With one replica there is no election that would raise the epoch.
        let mut client = create(cluster, &[&[node]], 1).await;
        cluster.kill(node, CrashPolicy::POWER_LOST);
        cluster.start_all().await.unwrap();
        assert_eq!(client.produce(0, (1, 1)).await, 1);
        let batches = client.read(0).await.expect("the leader responds");
        ensure(
            batches[&1].leader_epoch > batches[&0].leader_epoch,
            "two incarnations wrote in the same epoch",
        )
    });
}

async fn fetch_error(node: NodeId, fetch_offset: i64) -> i16 {
    let request = FetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![FetchPartition {
                current_leader_epoch: -1,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call(node, &request, 11).await;
    let result = &response.responses[0].partitions[0];
    assert!(result.records.chunks().concat().is_empty());
    result.error_code
}

#[test]
fn fetch_above_the_high_watermark_waits() {
    assert_holds(async |cluster| {
        let [_, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower]], 2).await;
        cluster.sim.freeze(machine(follower));
        // The high watermark stays at 1.
        assert_eq!(produce_to(leader, (1, 1), 1).await, Ok(1));
        assert_eq!(produce_to(leader, (1, 2), 1).await, Ok(2));
        assert_eq!(
            fetch_error(leader, 4).await,
            ErrorCode::OffsetOutOfRange.code()
        );
        let errors = [fetch_error(leader, 2).await, fetch_error(leader, 3).await];
        ensure(
            errors == [0, 0],
            format!("fetches up to the log end fail with {errors:?}"),
        )
    });
}

#[test]
fn new_leader_has_a_sequence_gap_retried_before_it_reports_it() {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        let [_, a, b] = start(&cluster).await;
        create(&cluster, &[&[a, b]], 2).await;
        elect(&cluster, b).await;
        sleep_ms(100).await;
        assert_eq!(
            produce_to(b, (1, 2), 1).await,
            Err(ErrorCode::NotLeaderOrFollower)
        );
        sleep_ms(1_000).await;
        assert_eq!(
            produce_to(b, (1, 2), 1).await,
            Err(ErrorCode::OutOfOrderSequenceNumber)
        );
    });
}

#[test]
fn first_batch_is_not_overtaken_at_a_new_leader() {
    assert_holds(async |cluster| {
        let [_, a, b] = start(cluster).await;
        create(cluster, &[&[a, b]], 2).await;
        elect(cluster, b).await;
        sleep_ms(100).await;
        // Producer 1 is known, 8 sent its first batch to the previous leader, and the state of 9 has expired.
        let mut results = Vec::new();
        for tag in [(1, 1), (8, 1), (8, 0), (8, 1), (9, 5)] {
            results.push(produce_to(b, tag, 1).await);
        }
        sleep_ms(1_000).await;
        results.push(produce_to(b, (9, 5), 1).await);
        let retry = Err(ErrorCode::NotLeaderOrFollower);
        ensure(
            results == [Ok(1), retry, Ok(2), Ok(3), retry, Ok(4)],
            format!("the results are {results:?}"),
        )
    });
}

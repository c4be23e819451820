//! Scenarios in which the leader changes while followers lack records that were acknowledged with `acks=1`.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC, Tag};
use crate::sim::cluster::nodes::{ADDRESSES, Cluster, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::elect_leaders::ElectLeadersRequest;
use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

pub(super) fn without_rebalance(cluster: &Cluster) -> Cluster {
    cluster
        .clone()
        .with_settings(&[("auto.leader.rebalance.enable", "false")])
}

pub(super) fn slow_link(cluster: &Cluster, a: NodeId, b: NodeId, ms: u64) {
    cluster
        .sim
        .net()
        .slow(machine(a), machine(b), Duration::from_millis(ms));
}

/// Requests the preferred leader of the only partition, and returns the error code.
async fn elect_preferred(via: NodeId) -> i16 {
    let request = ElectLeadersRequest {
        election_type: 0,
        topic_partitions: None,
        timeout_ms: 15_000,
    };
    call(via, &request, 1).await.replica_election_results[0].partition_result[0].error_code
}

/// Produces with `acks=1` until `work` is done. Returns the acknowledged batches.
async fn produce_during(work: impl Future<Output = ()>) -> Vec<Tag> {
    let (mut client, mut acknowledged) = (Client::default(), Vec::new());
    let is_done = Rc::new(Cell::new(false));
    let stop = is_done.clone();
    let producing = rt::spawn_joined(Class::Background, async move {
        for producer in (100..).take_while(|_| !is_done.get()) {
            if let Some(Ok(_)) = client.append(0, (producer, 0), 1).await {
                acknowledged.push((producer, 0));
            }
            sleep_ms(20).await;
        }
        acknowledged
    });
    work.await;
    stop.set(true);
    let acknowledged = producing.await;
    assert!(!acknowledged.is_empty());
    acknowledged
}

async fn ensure_kept(acknowledged: &[Tag]) -> ScenarioResult {
    // Commits all that the leader has.
    Client::default().produce(0, (2, 0)).await;
    let found = tags().await;
    let lost = acknowledged
        .iter()
        .filter(|tag| !found.contains(tag))
        .count();
    ensure(lost == 0, format!("{lost} acknowledged records are lost"))
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Cause {
    PreferredElection,
    ElectLeaders,
    MoveOfOnlyReplica,
    Shutdown,
}

async fn change_leader(cluster: &Cluster, cause: Cause) -> ScenarioResult {
    let [controller, old, new] = start(cluster).await;
    let replicas = if cause == Cause::MoveOfOnlyReplica {
        &[old][..]
    } else {
        &[old, new]
    };
    create(cluster, &[replicas], 1).await;
    slow_link(cluster, old, new, 80);
    let change = async {
        sleep_ms(300).await;
        match cause {
            Cause::PreferredElection => reassign(cluster, &[new, old]).await,
            Cause::ElectLeaders => {
                reassign(cluster, &[new, old]).await;
                assert_eq!(elect_preferred(controller).await, 0);
            }
            Cause::MoveOfOnlyReplica => reassign(cluster, &[new]).await,
            Cause::Shutdown => cluster.stop(old).await.unwrap(),
        }
        assert!(cluster.until(|| partition(cluster).leader == new).await);
        sleep_ms(300).await;
    };
    let kept = ensure_kept(&produce_during(change).await).await;
    kept.map_err(|violation| format!("{cause:?}: {violation}"))
}

#[test]
fn planned_leader_changes_lose_no_record() {
    let bug = InjectedBug::HandOverWithoutDrain;
    assert_detects(bug, async |cluster| {
        change_leader(cluster, Cause::PreferredElection).await
    });
    for cause in [
        Cause::ElectLeaders,
        Cause::MoveOfOnlyReplica,
        Cause::Shutdown,
    ] {
        assert_detects(bug, async |cluster| {
            change_leader(&without_rebalance(cluster), cause).await
        });
    }
}

#[test]
fn leader_with_a_full_disk_is_replaced() {
    for free_bytes in [1 << 20, 0] {
        simulate(async |cluster| {
            let [_, old, new] = start(cluster).await;
            create(cluster, &[&[old, new]], 1).await;
            slow_link(cluster, old, new, 200);
            let disk = cluster.sim.disk_of(machine(old));
            let fill = async {
                sleep_ms(300).await;
                disk.set_capacity(disk.used() + free_bytes);
                assert!(cluster.until(|| partition(cluster).leader == new).await);
            };
            let acknowledged = produce_during(fill).await;
            assert_eq!(ensure_kept(&acknowledged).await, Ok(()));
        });
    }
}

#[test]
fn leader_stays_and_serves_if_its_successor_does_not_catch_up() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [controller, old, new] = start(cluster).await;
        create(cluster, &[&[old, new]], 2).await;
        reassign(cluster, &[new, old]).await;
        cluster.sim.net().cut(machine(old), machine(new));
        assert_eq!(produce_to(old, (1, 1), 1).await, Ok(1));
        assert_eq!(
            elect_preferred(controller).await,
            ErrorCode::PreferredLeaderNotAvailable.code()
        );
        assert_eq!(produce_to(old, (1, 2), 1).await, Ok(2));
        cluster.sim.net().heal(machine(old), machine(new));
        assert_eq!(elect_preferred(controller).await, 0);
        assert_eq!(ensure_kept(&[(1, 1), (1, 2)]).await, Ok(()));
    });
}

#[test]
fn second_handover_waits_for_the_records_of_the_first_leader() {
    assert_detects_with(
        &ADDRESSES,
        InjectedBug::HandOverWithoutDrain,
        async |cluster| {
            let cluster = &without_rebalance(cluster);
            let [controller, a, b, c, _] = start_five(cluster).await;
            create(cluster, &[&[a, b, c]], 3).await;
            cluster.sim.net().cut(machine(a), machine(c));
            slow_link(cluster, b, c, 100);
            assert_eq!(produce_to(a, (1, 1), 1).await, Ok(1));
            for order in [[b, a, c], [c, a, b]] {
                reassign(cluster, &order).await;
                assert_eq!(elect_preferred(controller).await, 0);
            }
            sleep_ms(100).await;
            cluster.sim.net().heal(machine(a), machine(c));
            ensure_kept(&[(1, 1)]).await
        },
    );
}

/// Begins a handover, and returns just before the leader proposes the election. Returns the controller, the leader and its successor.
async fn begin_handover(cluster: &Cluster) -> [NodeId; 3] {
    let [controller, old, new] = start(cluster).await;
    create(cluster, &[&[old, new]], 2).await;
    reassign(cluster, &[new, old]).await;
    cluster.sim.net().cut(machine(old), machine(new));
    assert_eq!(produce_to(old, (1, 1), 1).await, Ok(1));
    rt::spawn(Class::Background, async move {
        elect_preferred(old).await;
    });
    sleep_ms(100).await;
    assert!(produce_to(old, (1, 2), 1).await.is_err());
    cluster.sim.net().heal(machine(old), machine(new));
    [controller, old, new]
}

#[test]
fn fence_outlasts_a_proposal_with_an_unknown_outcome() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [controller, old, new] = begin_handover(cluster).await;
        // The proposal is committed, but the leader does not learn that.
        cluster.sim.net().cut(machine(controller), machine(old));
        for _ in 0..100 {
            sleep_ms(60).await;
            assert!(produce_to(old, (1, 2), 1).await.is_err());
        }
        assert_eq!(partition(cluster).leader, new);
    });
}

#[test]
fn fence_is_lowered_after_a_lost_proposal() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [controller, old, new] = begin_handover(cluster).await;
        cluster.sim.freeze(machine(controller));
        sleep_ms(50).await;
        cluster.sim.freeze(machine(new));
        sleep_ms(10_000).await;
        cluster.kill(controller, CrashPolicy::Process);
        cluster.sim.thaw(machine(new));
        while produce_to(old, (1, 2), 1).await.is_err() {
            sleep_ms(100).await;
        }
        assert_eq!(partition(cluster).leader, old);
    });
}

#[test]
fn handover_rejects_acks_all_only_while_it_runs() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [controller, old, new] = start(cluster).await;
        create(cluster, &[&[old, new]], 2).await;
        reassign(cluster, &[new, old]).await;
        cluster.sim.net().cut(machine(old), machine(new));
        assert_eq!(produce_to(old, (1, 1), 1).await, Ok(1));
        let election = rt::spawn_joined(Class::Background, elect_preferred(controller));
        sleep_ms(100).await;
        assert_eq!(
            produce_to(old, (2, 0), -1).await,
            Err(ErrorCode::NotLeaderOrFollower)
        );
        assert_ne!(election.await, 0);
        cluster.sim.net().heal(machine(old), machine(new));
        assert!(
            produce_to(old, (2, 1), -1).await.is_err(),
            "a batch has overtaken the rejected one"
        );
        assert_eq!(produce_to(old, (2, 0), -1).await, Ok(2));
    });
}

#[test]
fn fit_leader_postpones_a_handover_that_would_truncate_a_replica() {
    simulate(async |cluster| {
        let cluster = &without_rebalance(cluster);
        let [controller, old, new] = start(cluster).await;
        create(cluster, &[&[old, new, controller]], 3).await;
        reassign(cluster, &[new, old, controller]).await;
        cluster.sim.net().cut(machine(old), machine(new));
        let waiting = rt::spawn_joined(Class::Background, produce_to(old, (1, 1), -1));
        sleep_ms(50).await;
        assert_ne!(elect_preferred(controller).await, 0);
        cluster.sim.net().heal(machine(old), machine(new));
        assert_eq!(waiting.await, Ok(1));
    });
}

#[test]
fn failover_elects_the_longest_log() {
    // Either follower may be the first whose heartbeat arrives after the failure.
    for order in [[1, 0, 2], [1, 2, 0]] {
        assert_holds(async |cluster| {
            let nodes = start(cluster).await;
            let [leader, behind, ahead] = order.map(|at| nodes[at]);
            create(cluster, &[&[leader, behind, ahead]], 2).await;
            cluster.sim.net().cut(machine(leader), machine(behind));
            assert_eq!(produce_to(leader, (1, 1), 1).await, Ok(1));
            assert!(
                cluster
                    .until(|| cluster.durable_end(ahead, TOPIC, 0) == Some(2))
                    .await
            );
            cluster.kill(leader, CrashPolicy::POWER_LOST);
            assert!(
                cluster
                    .until(|| [behind, ahead].contains(&partition(cluster).leader))
                    .await
            );
            assert_eq!(partition(cluster).leader, ahead);
            ensure_kept(&[(1, 1)]).await
        });
    }
}

#[test]
fn follower_that_never_catches_up_leaves_the_isr() {
    assert_holds(async |cluster| {
        let cluster = &cluster
            .clone()
            .with_settings(&[("replica.lag.time.max.ms", "4000")]);
        let [controller, leader, slow] = start(cluster).await;
        create(cluster, &[&[leader, slow, controller]], 1).await;
        slow_link(cluster, leader, slow, 800);
        let wait = async {
            sleep_ms(4_000).await;
            assert_eq!(partition(cluster).isr.len(), 3);
            sleep_ms(4_000).await;
        };
        produce_during(wait).await;
        let isr = partition(cluster).isr;
        ensure(isr == [leader, controller], format!("the ISR is {isr:?}"))?;
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        Ok(())
    });
}

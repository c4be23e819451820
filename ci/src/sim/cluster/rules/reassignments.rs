//! Scenarios for reassignments, spares, node removal, follower fetching and quorum recovery.

use super::scenario::*;
use crate::sim::cluster::admin::{self, departure};
use crate::sim::cluster::client::{Client, TOPIC, Tag};
use crate::sim::cluster::nodes::{ADDRESSES, Cluster, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_engine::api::{ClusterRequest, ClusterResponse};
use millrace_meta::Command;
use millrace_meta::operations::Operation;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic};
use std::path::Path;
use std::time::Duration;

const RECORDS: i32 = 5;

async fn produce_rest() -> Vec<Tag> {
    let mut client = Client::default();
    for sequence in 1..RECORDS {
        client.produce(0, (1, sequence)).await;
    }
    (0..RECORDS).map(|sequence| (1, sequence)).collect()
}

/// A small log has files only after a clean shutdown.
async fn write_back(cluster: &Cluster, node: NodeId) {
    cluster.stop(node).await.unwrap();
    cluster.start_all().await.unwrap();
    assert!(cluster.wait_for_full_isr(TOPIC).await && cluster.has_files(node, TOPIC, 0));
}

/// Removes the replica of `old` while that node cannot reach the leader. Returns the controller, the leader and `old`.
async fn leave_spare(cluster: &Cluster, has_files: bool) -> [NodeId; 3] {
    let [controller, leader, old] = start(cluster).await;
    create(cluster, &[&[leader, old]], 1).await;
    if has_files {
        write_back(cluster, old).await;
    }
    produce_rest().await;
    sleep_ms(100).await;
    cluster.sim.net().partition(machine(leader), machine(old));
    reassign(cluster, &[leader]).await;
    await_reassignment(cluster).await;
    [controller, leader, old]
}

#[test]
fn completion_counts_only_replicas_that_the_leader_has_seen_caught_up() {
    assert_detects(InjectedBug::CompletionTrustsIsr, async |cluster| {
        let [controller, leader, stale] = start(cluster).await;
        create(cluster, &[&[leader, stale, controller]], 3).await;
        let backup = cluster.copy_disk(stale);
        let all = produce_rest().await;
        cluster.sim.net().partition(machine(leader), machine(stale));
        restore_partitions(cluster, stale, backup);
        cluster.start_all().await.unwrap();
        assert_eq!(partition(cluster).isr.len(), 3);
        reassign(cluster, &[leader, stale]).await;
        sleep_ms(2_000).await;
        ensure(
            partition(cluster).replicas.contains(&controller),
            "an intact replica was removed in favour of an outdated one",
        )?;
        cluster.sim.net().heal(machine(leader), machine(stale));
        await_reassignment(cluster).await;
        assert_eq!(cluster.durable_end(stale, TOPIC, 0), Some(all.len() as i64));
        Ok(())
    });
}

#[test]
fn spare_is_deleted_only_once_the_leader_confirms() {
    assert_detects(InjectedBug::SpareDeletedUnconfirmed, async |cluster| {
        let [_, leader, old] = leave_spare(cluster, true).await;
        sleep_ms(10_000).await;
        ensure(cluster.has_files(old, TOPIC, 0), "the spare was deleted")?;
        cluster.sim.net().heal(machine(leader), machine(old));
        assert!(cluster.until(|| !cluster.has_files(old, TOPIC, 0)).await);
        Ok(())
    });
}

#[test]
fn spare_with_records_that_the_leader_lacks_is_kept_until_an_operator_deletes_it() {
    simulate(async |cluster| {
        let [_, leader, old] = start(cluster).await;
        create(cluster, &[&[leader, old]], 1).await;
        write_back(cluster, old).await;
        let backup = cluster.copy_disk(leader);
        produce_rest().await;
        sleep_ms(100).await;
        cluster.sim.net().partition(machine(leader), machine(old));
        reassign(cluster, &[leader]).await;
        await_reassignment(cluster).await;
        restore_partitions(cluster, leader, backup);
        cluster.start_all().await.unwrap();
        cluster.sim.net().heal(machine(leader), machine(old));
        sleep_ms(15_000).await;
        let kept = admin::progress(cluster).await.unwrap().kept_spares;
        let kept: Vec<_> = kept
            .iter()
            .map(|spare| (spare.node, &spare.partition[..]))
            .collect();
        assert_eq!(kept, [(old, "t-0")]);
        assert!(cluster.has_files(old, TOPIC, 0));
        admin::manage(cluster, &ClusterRequest::DeleteSpares)
            .await
            .unwrap();
        assert!(cluster.until(|| !cluster.has_files(old, TOPIC, 0)).await);
    });
}

#[test]
fn unresponsive_node_is_reported() {
    simulate(async |cluster| {
        let [_, leader, old] = leave_spare(cluster, false).await;
        // The response takes longer than a simulated client waits.
        let serve = async |request| {
            let operations = cluster.broker(leader).operations;
            let serving = async move { operations.serve(request).await.unwrap() };
            cluster
                .sim
                .spawn_on(machine(leader), serving)
                .outcome()
                .await
                .unwrap()
        };
        assert_eq!(
            serve(ClusterRequest::DeleteSpares).await,
            ClusterResponse::Unresponsive(vec![old])
        );
        let progress = serve(ClusterRequest::Progress).await;
        assert!(
            matches!(&progress, ClusterResponse::Progress(p) if p.unresponsive == [old]),
            "{progress:?}"
        );
    });
}

#[test]
fn node_with_a_spare_in_its_journal_starts() {
    assert_holds(async |cluster| {
        let [_, leader, old] = leave_spare(cluster, false).await;
        cluster.kill(old, CrashPolicy::POWER_LOST);
        cluster.sim.net().heal(machine(leader), machine(old));
        cluster.start_all().await
    });
}

#[test]
fn replica_that_returns_during_its_deletion_waits_for_the_end() {
    assert_detects(InjectedBug::SpareReusedDuringDeletion, async |cluster| {
        let [_, leader, old] = leave_spare(cluster, true).await;
        // A slow disk prolongs the deletion.
        cluster
            .sim
            .disk_of(machine(old))
            .latency_spike(Duration::from_millis(100), Duration::from_secs(20));
        cluster.sim.net().heal(machine(leader), machine(old));
        assert!(
            cluster
                .until(|| cluster.durable_end(old, TOPIC, 0) != Some(RECORDS.into()))
                .await
        );
        reassign(cluster, &[old]).await;
        assert!(
            cluster
                .until(|| cluster.durable_end(old, TOPIC, 0) == Some(RECORDS.into()))
                .await
        );
        ensure(
            !cluster.has_files(old, TOPIC, 0),
            "the new log shares the directory that is being deleted",
        )?;
        await_reassignment(cluster).await;
        cluster.kill(old, CrashPolicy::POWER_LOST);
        cluster.start_all().await?;
        let found = Client::default()
            .read(0)
            .await
            .map_err(|violation| violation.to_string())?;
        ensure(
            found.len() == RECORDS as usize,
            format!("the log has {found:?}"),
        )
    });
}

#[test]
fn completion_does_not_fail_a_waiting_request() {
    assert_holds(async |cluster| {
        let [controller, leader, slow] = start(cluster).await;
        create(cluster, &[&[leader, slow, controller]], 2).await;
        sleep_ms(500).await;
        cluster
            .sim
            .net()
            .slow(machine(leader), machine(slow), Duration::from_millis(300));
        let pending = rt::spawn_joined(Class::Background, produce_to(leader, (1, 1), -1));
        reassign(cluster, &[leader, slow]).await;
        await_reassignment(cluster).await;
        let result = pending.await;
        ensure(result == Ok(1), format!("the response is {result:?}"))
    });
}

#[test]
fn voter_is_not_removed() {
    assert_holds(async |cluster| {
        let [controller, node, _] = start(cluster).await;
        let metadata = cluster.broker(controller).metadata;
        let steps = [
            Operation::SetDeparture {
                node,
                departure: Some(departure(true, None)),
            },
            Operation::RemoveNode { node },
        ];
        let proposing = async move {
            rt::join_all(
                steps
                    .into_iter()
                    .map(|step| metadata.propose(Command::Operate(step))),
            )
            .await
        };
        let results = cluster
            .sim
            .spawn_on(machine(controller), proposing)
            .outcome()
            .await
            .unwrap();
        assert!(results[0].is_ok());
        ensure(results[1].is_err(), "a voter was removed")?;
        assert!(
            cluster
                .until(|| cluster.newest_image().operations.removed.contains(&node))
                .await
        );
        Ok(())
    });
}

#[test]
fn follower_serves_only_committed_records_and_never_reports_out_of_range() {
    assert_holds(async |cluster| {
        let cluster = &cluster.clone().with_settings(&[(
            "replica.selector.class",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        )]);
        cluster.set_racks(3);
        let [_, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower]], 1).await;
        sleep_ms(100).await;
        let request = |fetch_offset| FetchRequest {
            max_wait_ms: 600,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            rack_id: cluster.rack(follower).unwrap().into(),
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![FetchPartition {
                    fetch_offset,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut client = Client::default();
        let mut fetch = async |node, offset| {
            let response = client.call(node, &request(offset), 11).await.unwrap();
            let result = &response.responses[0].partitions[0];
            (
                result.error_code,
                result.preferred_read_replica,
                !result.records.chunks().concat().is_empty(),
            )
        };
        assert_eq!(fetch(leader, 0).await, (0, follower.0, false));
        assert_eq!(fetch(follower, 0).await, (0, -1, true));
        let mut codes = Vec::new();
        for _ in 0..3 {
            codes.push(fetch(follower, 7).await.0);
        }
        ensure(
            codes == [0, 0, ErrorCode::OffsetNotAvailable.code()],
            format!("the follower responds with {codes:?}"),
        )
    });
}

#[test]
fn recovery_waits_for_the_surviving_replica_with_the_longest_log() {
    assert_holds_with(&ADDRESSES, async |cluster| {
        let [a, b, c, behind, complete] = start_five(cluster).await;
        create(cluster, &[&[a, behind, complete]], 1).await;
        cluster.sim.net().partition(machine(a), machine(behind));
        let all = produce_rest().await;
        assert!(!partition(cluster).isr.contains(&behind));
        ADDRESSES.into_iter().for_each(|node| cluster.remove(node));
        cluster.sim.net().heal(machine(a), machine(behind));
        let recovering = async {
            let dir = Path::new("/data");
            millrace_meta::quorum_recovery::recover(
                dir,
                &millrace_meta::offline::read(dir).await.unwrap().unwrap(),
            )
            .await
            .unwrap();
        };
        cluster
            .sim
            .spawn_on(machine(behind), recovering)
            .outcome()
            .await
            .unwrap();
        cluster.start_only(behind, &ADDRESSES).await.unwrap();
        sleep_ms(10_000).await;
        cluster.start_only(complete, &ADDRESSES).await.unwrap();
        for node in [a, b, c] {
            cluster.take_disk(node);
            cluster.start_only(node, &ADDRESSES).await.unwrap();
        }
        assert!(cluster.wait_for_full_isr(TOPIC).await && cluster.has_all_voters().await);
        let found = tags().await;
        ensure(found == all, format!("the log has {found:?}"))
    });
}

#[test]
fn new_replica_on_a_slow_disk_outruns_the_producer() {
    const BATCHES: i32 = 600;
    assert_holds(async |cluster| {
        let [_, leader, target] = start(cluster).await;
        let mut client = create(cluster, &[&[leader]], 1).await;
        client.value_bytes = 200_000;
        let disk = cluster.sim.disk_of(machine(target));
        disk.latency_spike(Duration::from_millis(6), Duration::from_secs(60));
        for sequence in 1..BATCHES {
            client.produce(0, (1, sequence)).await;
            sleep_ms(7).await;
            if sequence == 20 {
                reassign(cluster, &[leader, target]).await;
            }
            if partition(cluster).isr.contains(&target) {
                return Ok(());
            }
        }
        let end = cluster.durable_end(target, TOPIC, 0);
        Err(format!("the new replica is at {end:?} of {BATCHES}"))
    });
}

/// Starts a reassignment that adds a node with a slower disk, and returns that node.
async fn add_slower_follower(cluster: &Cluster, latency_ms: u64) -> (Client, NodeId) {
    let [_, leader, target] = start(cluster).await;
    let client = create(cluster, &[&[leader]], 1).await;
    let disk = cluster.sim.disk_of(machine(target));
    disk.latency_spike(Duration::from_millis(latency_ms), Duration::from_secs(60));
    reassign(cluster, &[leader, target]).await;
    (client, target)
}

#[test]
fn slower_follower_joins_the_isr_under_continuous_load() {
    assert_holds(async |cluster| {
        let (mut client, _) = add_slower_follower(cluster, 10).await;
        for sequence in 1..1_000 {
            client.produce(0, (1, sequence)).await;
            sleep_ms(2).await;
            if partition(cluster).reassignment.is_none() {
                return Ok(());
            }
        }
        Err(format!("not completed: {:?}", partition(cluster)))
    });
}

#[test]
fn high_watermark_stops_waiting_for_a_trailing_follower_that_dies() {
    simulate(async |cluster| {
        let (mut client, target) = add_slower_follower(cluster, 50).await;
        let mut sequence = 1;
        while rt::timeout(Duration::from_millis(15), client.produce(0, (1, sequence)))
            .await
            .is_some()
        {
            sequence += 1;
            sleep_ms(2).await;
        }
        cluster.kill(target, CrashPolicy::Process);
        let killed_at = rt::now();
        client.produce(0, (1, sequence)).await;
        let waited = (rt::now() - killed_at).as_millis();
        assert!((500..1_000).contains(&waited), "{waited} ms");
        assert!(!partition(cluster).isr.contains(&target));
    });
}

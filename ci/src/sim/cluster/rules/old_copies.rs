//! Scenarios in which data directories are restored from backups.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, MachineId};
use millrace_types::node_id::NodeId;
use std::time::Duration;

const REMEDY: &str = "Move the file away";

/// Stops a node, backs it up and starts it again.
async fn cold_backup(cluster: &Cluster, node: NodeId) -> MachineId {
    cluster.stop(node).await.unwrap();
    let backup = cluster.copy_disk(node);
    cluster.start_all().await.unwrap();
    assert!(cluster.wait_for_full_isr(TOPIC).await);
    backup
}

/// Kills all nodes and restarts all but `node`, which is restored. The new Raft leader knows nothing of its progress.
async fn restore_after_outage(cluster: &Cluster, node: NodeId, backup: MachineId) {
    NODES
        .into_iter()
        .for_each(|node| cluster.kill(node, CrashPolicy::Process));
    cluster.remove(node);
    cluster.exchange_disk(node, backup);
    cluster.start_all().await.unwrap();
    cluster.add(node, &NODES);
}

/// Checks that a restored node is rejected, also when it is restarted in a loop, and that the remedy works.
async fn is_rejected_until_it_rejoins(cluster: &Cluster, node: NodeId) -> ScenarioResult {
    for attempt in 1..=3 {
        match rt::timeout(Duration::from_secs(20), cluster.start_all()).await {
            Some(Err(error)) => assert!(error.contains(REMEDY), "{error}"),
            Some(Ok(())) => return Err(format!("the old copy was admitted at attempt {attempt}")),
            None => return Err("the old copy waits forever".into()),
        }
    }
    move_metadata_away(cluster, node).await;
    cluster.start_all().await.unwrap();
    assert!(cluster.wait_for_full_isr(TOPIC).await);
    assert_eq!(tags().await, [(1, 0)]);
    Ok(())
}

#[test]
fn copy_from_an_earlier_run_is_rejected() {
    assert_holds(async |cluster| {
        start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        let backup = cold_backup(cluster, NodeId(3)).await;
        restore_after_outage(cluster, NodeId(3), backup).await;
        is_rejected_until_it_rejoins(cluster, NodeId(3)).await
    });
}

#[test]
fn copy_with_a_removed_raft_id_is_told_to_rejoin() {
    assert_holds(async |cluster| {
        start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        cluster.stop(NodeId(3)).await.unwrap();
        let backup = cluster.copy_disk(NodeId(3));
        // The node gets a new Raft ID, but cannot register: nothing else shows that the backup is old.
        let raft_id = || cluster.images()[0].members[2].raft;
        let old_id = raft_id();
        move_metadata_away(cluster, NodeId(3)).await;
        let interrupted = start_in_background(cluster);
        assert!(cluster.until(|| raft_id() != old_id).await);
        cluster.kill(NodeId(3), CrashPolicy::Process);
        assert!(interrupted.await.is_err());
        sleep_ms(1_000).await;
        cluster.exchange_disk(NodeId(3), backup);
        is_rejected_until_it_rejoins(cluster, NodeId(3)).await
    });
}

#[test]
fn cluster_restarts_from_backups_taken_in_turn() {
    assert_holds(async |cluster| {
        start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        let mut backups = Vec::new();
        for node in NODES {
            backups.push(cold_backup(cluster, node).await);
        }
        for (node, backup) in NODES.into_iter().zip(backups) {
            cluster.kill(node, CrashPolicy::Process);
            cluster.exchange_disk(node, backup);
        }
        let started = rt::timeout(Duration::from_secs(20), cluster.start_all()).await;
        started.ok_or("no quorum forms")?.unwrap();
        assert_eq!(Client::default().produce(0, (1, 1)).await, 1);
        Ok(())
    });
}

#[test]
fn cluster_restarts_from_two_of_three_backups() {
    assert_holds(async |cluster| {
        start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        let backups = [
            cold_backup(cluster, NodeId(1)).await,
            cold_backup(cluster, NodeId(2)).await,
        ];
        cluster.remove(NodeId(3));
        for (node, backup) in NODES.into_iter().zip(backups) {
            cluster.kill(node, CrashPolicy::Process);
            cluster.exchange_disk(node, backup);
        }
        let started = rt::timeout(Duration::from_secs(80), cluster.start_all()).await;
        started.ok_or("no quorum forms")?.unwrap();
        Ok(())
    });
}

/// Node 1 is restored, node 3 was offline, and only node 2 has the last record. It starts `delay_ms` after the other two.
async fn start_complete_node_last(cluster: &Cluster, delay_ms: u64) -> Result<(), String> {
    start(cluster).await;
    let mut client = create(cluster, &[&NODES], 2).await;
    sleep_ms(500).await;
    let backup = cluster.copy_disk(NodeId(1));
    cluster.remove(NodeId(3));
    assert_eq!(client.produce(0, (1, 1)).await, 1);
    // Node 2 writes down that the ISR shrink is committed along with a later change.
    Client::of("later").create_with(1, 1, &[]).await;
    sleep_ms(500).await;
    cluster.remove(NodeId(2));
    cluster.kill(NodeId(1), CrashPolicy::Process);
    cluster.exchange_disk(NodeId(1), backup);
    cluster.add(NodeId(3), &NODES);
    let first = start_in_background(cluster);
    sleep_ms(delay_ms).await;
    let last = cluster.start_only(NodeId(2), &NODES).await;
    first.await.unwrap();
    last
}

#[test]
fn restored_and_lagging_voters_wait_for_the_complete_one() {
    assert_detects(
        InjectedBug::FirstElectionIgnoresLongerLog,
        async |cluster| {
            start_complete_node_last(cluster, 2_000).await?;
            ensure(tags().await == [(1, 0), (1, 1)], "a record was lost")
        },
    );
}

#[test]
fn voter_with_entries_that_the_quorum_lost_stops_and_says_so() {
    let sim = rt::sim::Sim::new(1, rt::sim::SimConfig::default());
    let cluster = Cluster::new(&sim);
    let error = sim
        .block_on(start_complete_node_last(&cluster, 6_000))
        .unwrap_err();
    assert!(error.contains("may hold the only copy"), "{error}");
    sim.block_on(async {
        cluster.kill(NodeId(2), CrashPolicy::Process);
        move_metadata_away(&cluster, NodeId(2)).await;
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        // The error has warned that the second record may be discarded.
        let records = tags().await;
        assert!(
            matches!(records[..], [(1, 0)] | [(1, 0), (1, 1)]),
            "{records:?}"
        );
    });
}

#[test]
fn member_with_a_corrupt_metadata_file_keeps_its_records() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&[NodeId(3)]], 1).await;
        cluster.stop(NodeId(3)).await.unwrap();
        let file = std::path::Path::new("/data/meta/metadata");
        cluster
            .sim
            .disk_of(machine(NodeId(3)))
            .flip_bit(file, 100, 0);
        let error = cluster.start_all().await.unwrap_err();
        assert!(
            error.contains("metadata is corrupt") && error.contains("log verify"),
            "{error}"
        );
        cluster.kill(NodeId(3), CrashPolicy::Process);
        move_metadata_away(cluster, NodeId(3)).await;
        cluster.start_all().await.unwrap();
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn copy_from_before_the_cluster_grew_is_put_back_or_emptied() {
    for is_emptied in [false, true] {
        assert_holds_with(&[], async |cluster| {
            cluster.start_only(NodeId(1), &[]).await.unwrap();
            let backup = cluster.copy_disk(NodeId(1));
            for node in [2, 3].map(NodeId) {
                cluster.start_only(node, &[NodeId(1)]).await.unwrap();
            }
            assert!(cluster.has_all_voters().await);
            create(cluster, &[&NODES], 2).await;
            cluster.stop(NodeId(1)).await.unwrap();
            cluster.exchange_disk(NodeId(1), backup);
            let error = cluster.start_only(NodeId(1), &NODES).await.unwrap_err();
            assert!(error.contains("Put the newest directory back"), "{error}");
            cluster.kill(NodeId(1), CrashPolicy::Process);
            if is_emptied {
                cluster.take_disk(NodeId(1));
            } else {
                cluster.exchange_disk(NodeId(1), backup);
            }
            cluster.start_all().await.unwrap();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            ensure(tags().await == [(1, 0)], "the record is lost")
        });
    }
}

#[test]
fn survivors_of_a_quorum_recovery_start_in_the_advised_order() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&[NodeId(3), NodeId(2)]], 1).await;
        NODES.into_iter().for_each(|node| cluster.remove(node));
        super::elections::recover_quorum(cluster, NodeId(2)).await;
        cluster.add(NodeId(3), &NODES);
        let early = start_in_background(cluster);
        sleep_ms(1_000).await;
        let error = cluster.start_only(NodeId(2), &NODES).await.unwrap_err();
        assert!(error.contains("Stop node 3, start this node"), "{error}");
        for node in [2, 3].map(NodeId) {
            cluster.kill(node, CrashPolicy::Process);
        }
        assert!(early.await.is_err());
        for node in [2, 3].map(NodeId) {
            cluster.start_only(node, &NODES).await.unwrap();
        }
        assert_eq!(tags().await, [(1, 0)]);
    });
}

#[test]
fn copy_from_the_current_run_is_admitted() {
    let sim = rt::sim::Sim::new(1, rt::sim::SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        start(&cluster).await;
        let mut client = create(&cluster, &[&NODES], 2).await;
        sleep_ms(500).await;
        let backup = cluster.copy_disk(NodeId(3));
        assert_eq!(client.produce(0, (1, 1)).await, 1);
        restore_after_outage(&cluster, NodeId(3), backup).await;
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(tags().await, [(1, 0), (1, 1)]);
    });
}

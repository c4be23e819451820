//! Scenarios about replicas that are corrupt or have lost records, and about the log start offset.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{ADDRESSES, Cluster, machine};
use crate::sim::corruption;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};
use std::time::Duration;

fn partition_id(cluster: &Cluster) -> PartitionId {
    PartitionId::new(cluster.images()[0].topic(TOPIC).unwrap().id, 0)
}

/// Kills a node and corrupts the first record of producer 1 in its journal.
fn corrupt_journal(cluster: &Cluster, node: NodeId) {
    cluster.kill(node, CrashPolicy::Process);
    let disk = cluster.sim.disk_of(machine(node));
    let found = corruption::snapshot_files(&disk)
        .into_iter()
        .find_map(|(path, bytes)| {
            let is_journal = path
                .extension()
                .is_some_and(|extension| extension == "journal");
            let value =
                is_journal.then(|| bytes.windows(64).position(|window| window == [1; 64]))??;
            Some((path, value as u64))
        });
    let (path, position) = found.expect("the record is in the journal");
    disk.flip_bit(&path, position, 1);
}

#[test]
fn corrupt_replica_keeps_its_log_while_the_leader_is_corrupt_too() {
    assert_detects(
        InjectedBug::RepairFromCorruptLeader,
        async |cluster: &Cluster| {
            let [_, a, b] = start(cluster).await;
            let mut client = create(cluster, &[&[a, b]], 2).await;
            for sequence in 1..4 {
                client.produce(0, (1, sequence)).await;
            }
            corrupt_journal(cluster, a);
            corrupt_journal(cluster, b);
            cluster.start_all().await.unwrap();
            sleep_ms(3_000).await;
            let is_rebuilt = |node| cluster.durable_end(node, TOPIC, 0).is_some();
            ensure(
                !is_rebuilt(a) && !is_rebuilt(b),
                "a replica was rebuilt from a corrupt leader",
            )
        },
    );
}

#[test]
fn corrupt_journal_takes_partitions_offline_that_only_it_knew() {
    assert_detects(
        InjectedBug::CorruptJournalSparesUnknown,
        async |cluster: &Cluster| {
            let [_, a, _] = start(cluster).await;
            let mut client = create(cluster, &[&[a][..]; 4], 1).await;
            // Later commits in the same journal prove that the corrupt one was acknowledged.
            for sequence in 0..2 {
                for index in 1..4 {
                    client.produce(index, (2, sequence)).await;
                }
            }
            corrupt_journal(cluster, a);
            cluster.start_all().await.unwrap();
            let appended = produce_to(a, (3, 0), 1).await;
            ensure(
                appended.is_err(),
                "the offset of a lost record was assigned again",
            )
        },
    );
}

#[test]
fn follower_keeps_committed_records_that_its_leader_has_lost() {
    assert_detects(
        InjectedBug::TruncateBelowHighWatermark,
        async |cluster: &Cluster| {
            let [_, a, b] = start(cluster).await;
            let mut client = create(cluster, &[&[a, b]], 1).await;
            let copy = cluster.copy_disk(a);
            client.produce(0, (1, 1)).await;
            sleep_ms(100).await;
            cluster.sim.net().partition(machine(a), machine(b));
            client.produce(0, (1, 2)).await;
            assert_eq!(partition(cluster).isr, [a]);
            restore_partitions(cluster, a, copy);
            cluster.sim.net().heal(machine(a), machine(b));
            cluster.start_all().await.unwrap();
            sleep_ms(3_000).await;
            let end = cluster.durable_end(b, TOPIC, 0);
            ensure(
                end >= Some(2),
                format!("the follower's log ends at {end:?}"),
            )
        },
    );
}

#[test]
fn delete_records_waits_for_the_isr() {
    assert_detects(
        InjectedBug::DeleteRecordsWithoutFollowers,
        async |cluster: &Cluster| {
            let [_, a, b] = start(cluster).await;
            create(cluster, &[&[a, b]], 2).await;
            let (partitions, id) = (cluster.broker(a).partitions, partition_id(cluster));
            cluster.sim.net().partition(machine(a), machine(b));
            let deadline = rt::now() + Duration::from_millis(500);
            let early = partitions
                .delete_records_until(id, Offset(1), deadline)
                .await;
            cluster.sim.net().heal(machine(a), machine(b));
            assert_eq!(
                partitions.delete_records(id, Offset(1)).await,
                Ok(Offset(1))
            );
            ensure(
                early.is_err(),
                "acknowledged while a follower was unreachable",
            )
        },
    );
}

#[test]
fn restored_leader_adopts_the_log_start_offset_of_the_isr() {
    let bug = InjectedBug::LeaderKeepsStaleLogStart;
    assert_detects_with(&ADDRESSES, bug, async |cluster: &Cluster| {
        let [_, a, b, ..] = start_five(cluster).await;
        create(cluster, &[&[a, b]], 2)
            .await
            .produce(0, (1, 1))
            .await;
        let copy = cluster.copy_disk(a);
        let partitions = cluster.broker(a).partitions;
        partitions
            .delete_records(partition_id(cluster), Offset(1))
            .await
            .unwrap();
        drop(partitions);
        cluster.remove(b);
        restore_partitions(cluster, a, copy);
        cluster.start_all().await.unwrap();
        assert!(cluster.until(|| partition(cluster).leader == a).await);
        cluster.add(b, &ADDRESSES);
        cluster.start_all().await.unwrap();
        let mut client = Client::default();
        client.produce(0, (1, 2)).await;
        let log_start = client.earliest(0).await;
        ensure(
            log_start == Some(1),
            format!("the log starts at {log_start:?}"),
        )
    });
}

#[test]
fn corrupt_follower_leaves_a_minimal_isr_and_is_repaired() {
    assert_holds(async |cluster: &Cluster| {
        let [_, a, b] = start(cluster).await;
        let mut client = create(cluster, &[&[a, b]], 2).await;
        for sequence in 1..4 {
            client.produce(0, (1, sequence)).await;
        }
        corrupt_journal(cluster, b);
        cluster.start_all().await.unwrap();
        sleep_ms(3_000).await;
        ensure(
            cluster.durable_end(b, TOPIC, 0) == Some(4),
            "the replica was not repaired",
        )
    });
}

#[test]
fn verifying_leader_truncates_no_follower() {
    let bug = InjectedBug::UnverifiedLeaderReplicates;
    assert_detects_with(&ADDRESSES, bug, async |cluster: &Cluster| {
        let [_, a, b, c, _] = start_five(cluster).await;
        let mut client = create(cluster, &[&[a, b, c]], 2).await;
        let copy = cluster.copy_disk(a);
        client.produce(0, (1, 1)).await;
        cluster.kill(c, CrashPolicy::Process);
        assert!(cluster.until(|| partition(cluster).isr.len() == 2).await);
        // Verification waits for this member, while the replica outside the ISR subscribes.
        cluster.remove(b);
        restore_partitions(cluster, a, copy);
        cluster.start_all().await.unwrap();
        sleep_ms(1_000).await;
        let end = cluster.durable_end(c, TOPIC, 0);
        ensure(end != Some(1), "a committed record was truncated")
    });
}

//! Scenarios about who may lead, join or leave the ISR.

use super::scenario::*;
use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::{ADDRESSES, Cluster, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::{Command, PartitionChange};
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::produce::ProduceRequest;
use std::time::Duration;

/// Whether `condition` holds at some time within the next `ms`.
async fn happens_within(ms: u64, condition: impl Fn() -> bool) -> bool {
    for _ in 0..ms / 2 {
        if condition() {
            return true;
        }
        sleep_ms(2).await;
    }
    false
}

async fn kill_and_await_fencing(cluster: &Cluster, node: NodeId) {
    cluster.kill(node, CrashPolicy::Process);
    let is_fenced = || cluster.images().iter().all(|image| !image.is_alive(node));
    assert!(cluster.until(is_fenced).await);
}

#[test]
fn clean_election_outside_the_isr_is_ignored() {
    assert_holds(async |cluster: &Cluster| {
        let [controller, a, b] = start(cluster).await;
        create(cluster, &[&[a, b]], 1).await;
        cluster.kill(b, CrashPolicy::Process);
        assert!(cluster.until(|| partition(cluster).isr == [a]).await);
        let broker = cluster.broker(controller);
        let change = PartitionChange {
            topic: broker.image().topic(TOPIC).unwrap().id,
            index: 0,
            version: partition(cluster).version,
            leader: b,
            isr: vec![b],
            replicas: Vec::new(),
            unclean: false,
            judged: Vec::new(),
        };
        let (nodes, partitions) = (Vec::new(), vec![change]);
        let command = Command::ChangePartitions { nodes, partitions };
        broker.metadata.propose(command).await.unwrap();
        ensure(
            partition(cluster).isr == [a],
            "a replica outside the ISR was elected",
        )
    });
}

#[test]
fn dead_member_stays_in_a_minimal_isr() {
    assert_holds(async |cluster: &Cluster| {
        let [_, a, b] = start(cluster).await;
        create(cluster, &[&[a, b]], 2).await;
        sleep_ms(500).await;
        kill_and_await_fencing(cluster, b).await;
        let shrinks = happens_within(500, || partition(cluster).isr.len() < 2).await;
        ensure(!shrinks, "the ISR fell below min.insync.replicas")
    });
}

#[test]
fn isr_does_not_shrink_to_a_leader_that_failed_silently() {
    let bug = InjectedBug::ShrinkIsrWithoutHeartbeat;
    assert_detects_with(&ADDRESSES, bug, async |cluster: &Cluster| {
        let [_, a, b, ..] = start_five(cluster).await;
        create(cluster, &[&[a, b]], 1).await;
        sleep_ms(500).await;
        cluster.sim.freeze(machine(a));
        sleep_ms(10).await;
        cluster.kill(b, CrashPolicy::Process);
        let shrinks = happens_within(1_000, || partition(cluster).isr == [a]).await;
        ensure(!shrinks, "only the frozen leader is left in the ISR")
    });
}

#[test]
fn follower_that_lost_committed_records_leaves_the_isr() {
    assert_detects(
        InjectedBug::KeepIncompleteInIsr,
        async |cluster: &Cluster| {
            let [_, a, b] = start(cluster).await;
            let mut client = create(cluster, &[&[a, b]], 2).await;
            let copy = cluster.copy_disk(b);
            client.produce(0, (1, 1)).await;
            restore_partitions(cluster, b, copy);
            let starting = start_in_background(cluster);
            let leaves = happens_within(3_000, || partition(cluster).isr == [a]).await;
            starting.await.unwrap();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            ensure(
                leaves,
                "a replica without a committed record stayed electable",
            )
        },
    );
}

#[test]
fn follower_joins_only_with_everything_from_earlier_epochs() {
    let bug = InjectedBug::JoinIsrAtHighWatermark;
    assert_detects_with(&ADDRESSES, bug, async |cluster: &Cluster| {
        let [controller, a, b, c, _] = start_five(cluster).await;
        create(cluster, &[&[a, b, c]], 2).await;
        kill_and_await_fencing(cluster, c).await;
        assert!(cluster.until(|| partition(cluster).isr.len() == 2).await);
        // The dead member holds the high watermark at 1 while the log grows.
        cluster.remove(b);
        for sequence in 0..40 {
            let request = ProduceRequest {
                acks: 1,
                ..produce_request(0, batch_of((2, sequence), 60_000))
            };
            let response = call(a, &request, PRODUCE_VERSION).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        let new_epoch = Command::BumpLeaderEpochs { node: a };
        cluster
            .broker(controller)
            .metadata
            .propose(new_epoch)
            .await
            .unwrap();
        // At this latency, catching up takes more than five seconds.
        cluster
            .sim
            .net()
            .slow(machine(a), machine(c), Duration::from_millis(300));
        cluster.start_all().await.unwrap();
        let joins = happens_within(3_000, || partition(cluster).isr.contains(&c)).await;
        ensure(
            !joins,
            "a follower joined the ISR below the start of the leader's epoch",
        )
    });
}

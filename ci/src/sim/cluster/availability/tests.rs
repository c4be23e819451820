//! Scenarios in which a safeguard could do more harm than the fault.

use super::episodes::{Episode, cut_links, pause_disk};
use super::workload::Workload;
use super::{Plan, run_plan};
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, SMALL_JOURNAL, machine};
use crate::sim::cluster::operator_tests::fill_disk;
use crate::sim::cluster::permanent_faults::{OUTAGE_MAX, delay_disk};
use crate::sim::cluster::rules::scenario::*;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use millrace_wire::produce::ProduceRequest;
use std::rc::Rc;
use std::time::Duration;

const FOREVER: Duration = Duration::from_secs(86_400);

async fn start_workload(cluster: &Cluster) -> Rc<Workload> {
    let workload = Rc::new(Workload::default());
    workload.start(cluster, 1);
    sleep_ms(2_000).await;
    workload
}

fn fault_kinds(cluster: &Cluster, node: NodeId) -> Vec<String> {
    cluster
        .broker(node)
        .faults()
        .into_iter()
        .map(|fault| fault.kind)
        .collect()
}

/// Writes with `acks=1` more than the followers get within a minute. Returns the number of batches in the log.
async fn outrun_followers(cluster: &Cluster, leader: NodeId, followers: &[NodeId]) -> usize {
    const BATCHES: i32 = 40;
    sleep_ms(1_000).await;
    for follower in followers {
        cluster.sim.net().slow(
            machine(leader),
            machine(*follower),
            Duration::from_millis(700),
        );
    }
    for sequence in 0..BATCHES {
        let request = ProduceRequest {
            acks: 1,
            ..produce_request(0, batch_of((2, sequence), 500_000))
        };
        let response = call(leader, &request, PRODUCE_VERSION).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    sleep_ms(3_000).await;
    1 + BATCHES as usize
}

/// Gives the leader's disk a write to hang on.
fn produce_in_background(leader: NodeId) {
    rt::spawn(Class::Background, async move {
        sleep_ms(10).await;
        let request = produce_request(0, batch_of((3, 0), 100));
        let response = Client::default()
            .call(leader, &request, PRODUCE_VERSION)
            .await;
        assert!(response.is_err(), "the leader has not paused");
    });
}

#[test]
fn pauses_in_turn_leave_a_successor_and_a_ready_node() {
    let plan = Plan {
        nodes: 3,
        partitions: 6,
        replicas: 3,
        episodes: vec![Episode::PausesInTurn],
    };
    assert_eq!(run_plan(0, &plan).violation, None);
}

#[test]
fn follower_takes_over_after_past_stalls() {
    simulate(async |cluster| {
        let [leader, a, b] = start(cluster).await;
        create(cluster, &[&[leader, a, b]], 1).await;
        let workload = start_workload(cluster).await;
        for node in [a, b, a, b] {
            pause_disk(cluster, node, 5_000).await;
            sleep_ms(1_000).await;
        }
        workload.stop().await;
        cluster.kill(leader, CrashPolicy::Process);
        super::checks::partitions_have_leaders(cluster)
            .await
            .unwrap();
        workload.check_records(1, true).await.unwrap();
    });
}

#[test]
fn short_pause_of_a_leader_loses_no_record() {
    // On ext4, a stalled disk can block the thread that sends the heartbeats.
    for is_silent in [false, true] {
        simulate(async |cluster| {
            let [_, leader, follower] = start(cluster).await;
            create(cluster, &[&[leader, follower]], 2).await;
            let batches = outrun_followers(cluster, leader, &[follower]).await;
            produce_in_background(leader);
            if is_silent {
                cluster.sim.freeze(machine(leader));
            }
            pause_disk(cluster, leader, 12_000).await;
            assert!(cluster.durable_end(follower, TOPIC, 0) < Some(batches as i64));
            cluster.sim.thaw(machine(leader));
            cluster.sim.net().heal(machine(leader), machine(follower));
            assert!(
                cluster
                    .until(|| cluster.is_fully_replicated(TOPIC, 0))
                    .await
            );
            sleep_ms(500).await;
            assert_eq!(
                tags().await.iter().filter(|tag| tag.0 != 3).count(),
                batches,
                "silent: {is_silent}"
            );
        });
    }
}

#[test]
fn leader_that_hangs_for_good_keeps_its_follower_and_is_replaced() {
    simulate(async |cluster| {
        let cluster = &cluster
            .clone()
            .with_settings(&[("replica.lag.time.max.ms", "8000")]);
        let [_, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower]], 1).await;
        outrun_followers(cluster, leader, &[follower]).await;
        delay_disk(cluster, leader, FOREVER);
        produce_in_background(leader);
        sleep_ms(29_500).await;
        assert_eq!(
            (partition(cluster).leader, partition(cluster).isr),
            (leader, vec![leader, follower])
        );
        sleep_ms(6_000).await;
        assert_eq!(
            (partition(cluster).leader, partition(cluster).isr),
            (follower, vec![follower])
        );
    });
}

#[test]
fn stalled_leader_is_replaced_at_once_if_its_followers_keep_up() {
    simulate(async |cluster| {
        let [a, leader, b] = start(cluster).await;
        create(cluster, &[&[leader, a, b][..]; 8], 1).await;
        let workload = start_workload(cluster).await;
        delay_disk(cluster, leader, FOREVER);
        rt::sleep(OUTAGE_MAX).await;
        assert!((0..8).all(|index| cluster.partition(TOPIC, index).unwrap().leader != leader));
        cluster
            .sim
            .net()
            .reset_between(machine(leader), cluster.sim.node());
        workload.stop().await;
        workload.check_records(8, true).await.unwrap();
    });
}

#[test]
fn stuttering_follower_is_reported_and_leaves_unless_fitness_only_reports() {
    for (settings, members) in [(&[][..], 2), (&[("fitness.report.only", "true")][..], 3)] {
        simulate(async |cluster| {
            let cluster = &cluster.clone().with_settings(settings);
            let [a, b, sick] = start(cluster).await;
            create(cluster, &[&[a, b, sick]], 2).await;
            start_workload(cluster).await;
            for round in 0..8 {
                pause_disk(cluster, sick, 2_200).await;
                sleep_ms(1_000).await;
                if round >= 5 {
                    assert_eq!(fault_kinds(cluster, sick), ["disk_slow"]);
                    assert_eq!(partition(cluster).isr.len(), members);
                }
            }
        });
    }
}

#[test]
fn flapping_node_does_not_get_its_partitions_back_until_it_is_stable() {
    simulate(async |cluster| {
        let [a, sick, b] = start(cluster).await;
        create(cluster, &[&[sick, a, b]], 2).await;
        sleep_ms(2_000).await;
        let mut has_returned = Vec::new();
        for _ in 0..4 {
            cut_links(cluster, sick, 6_000).await;
            sleep_ms(9_000).await;
            has_returned.push(partition(cluster).isr.contains(&sick));
        }
        assert_eq!(has_returned, [true, false, false, false]);
        assert!(cluster.until(|| partition(cluster).leader == sick).await);
    });
}

#[test]
fn leader_that_cannot_create_files_hands_over() {
    simulate(async |cluster| {
        let cluster = &cluster
            .clone()
            .with_adjusted_config(|config| config.small = Some(SMALL_JOURNAL));
        let [a, leader, b] = start(cluster).await;
        let mut client = create(cluster, &[&[leader, a, b]], 2).await;
        cluster
            .sim
            .disk_of(machine(leader))
            .use_up_descriptors(true);
        client.value_bytes = 50_000;
        for sequence in 1..40 {
            let offset = rt::timeout(2 * OUTAGE_MAX, client.produce(0, (1, sequence))).await;
            assert_eq!(offset, Some(sequence.into()));
        }
        assert_ne!(partition(cluster).leader, leader);
    });
}

#[test]
fn no_node_may_stop_beside_a_full_disk() {
    simulate(async |cluster| {
        let [a, b, full] = start(cluster).await;
        create(cluster, &[&[a, b, full]], 2).await;
        fill_disk(cluster, full).await;
        assert_eq!(partition(cluster).isr.len(), 3);
        for via in [a, b, full] {
            let operations = cluster.broker(via).operations;
            let verdict =
                cluster.sim.spawn_on(
                    machine(via),
                    async move { operations.may_stop(b, false).await },
                );
            let reasons = verdict.outcome().await.unwrap().unwrap().reasons.join("; ");
            assert!(
                reasons.contains("would reject acks=all") && reasons.contains("is full"),
                "node {via}: {reasons}"
            );
        }
    });
}

#[test]
fn single_node_reports_its_stalled_disk() {
    simulate(async |cluster| {
        let cluster = &Cluster::of(&cluster.sim, &[NodeId(1)])
            .with_adjusted_config(|config| config.cluster = None);
        cluster.start_all().await.unwrap();
        create(cluster, &[&[NodeId(1)]], 1).await;
        produce_in_background(NodeId(1));
        delay_disk(cluster, NodeId(1), Duration::from_secs(14));
        sleep_ms(12_000).await;
        assert_eq!(fault_kinds(cluster, NodeId(1)), ["disk_stalled"]);
        delay_disk(cluster, NodeId(1), Duration::ZERO);
        assert!(
            cluster
                .until(|| fault_kinds(cluster, NodeId(1)).is_empty())
                .await
        );
    });
}

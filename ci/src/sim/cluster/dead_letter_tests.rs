//! Tests that every rejected record gets a dead letter, whichever node fails.

use super::client::{Client, TOPIC};
use super::dead_letters::{QUEUE, SETTINGS, create_queue, origins};
use super::nodes::{CONVERGENCE_TIMEOUT, Cluster, NODES, machine};
use super::rules::scenario::sleep_ms;
use super::share_group::ShareMember;
use millrace_coord::share::SHARE_TOPIC;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use std::collections::BTreeSet;

const PARTITIONS: i32 = 2;
/// Above the default of `message.timestamp.after.max.ms`.
const CLOCK_SKEW_MS: i64 = 6 * 3_600_000;

/// Fetches, so that the leaders load their share-partitions, until each record has a dead letter.
async fn await_dead_letters(member: &mut ShareMember, queue: &mut Client, records: i64) {
    let all = (0..PARTITIONS).flat_map(|index| (0..records).map(move |at| (index.into(), at)));
    let (all, began) = (BTreeSet::from_iter(all), rt::now());
    loop {
        let found = origins(queue).await;
        if found == all {
            return;
        }
        assert!(rt::now() - began < CONVERGENCE_TIMEOUT, "{found:?}");
        for index in 0..PARTITIONS {
            member.reject(index).await.unwrap();
        }
        sleep_ms(200).await;
    }
}

/// Produces a record to each partition, and returns once its rejection is confirmed.
async fn fail_records(client: &mut Client, member: &mut ShareMember, sequence: i32) {
    for index in 0..PARTITIONS {
        client
            .produce(index, (1 + i64::from(index), sequence))
            .await;
        let (done, began) = ((sequence * PARTITIONS + index + 1) as usize, rt::now());
        while member.reject(index).await.unwrap() < done {
            assert!(
                rt::now() - began < CONVERGENCE_TIMEOUT,
                "{index}-{sequence}"
            );
        }
    }
}

fn simulate_seeds(scenario: impl AsyncFn(&Cluster, Client, ShareMember)) {
    for seed in 0..3 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create(PARTITIONS, 2).await;
            scenario(
                &cluster,
                client,
                ShareMember::join_with(&cluster, &SETTINGS).await,
            )
            .await;
        });
    }
}

#[test]
fn dead_letters_survive_the_loss_of_any_node() {
    simulate_seeds(async |cluster, mut client, mut member| {
        let mut queue = create_queue(3).await;
        for (sequence, node) in (0..6).zip(NODES.into_iter().cycle()) {
            fail_records(&mut client, &mut member, sequence).await;
            cluster.kill(node, CrashPolicy::POWER_LOST);
            await_dead_letters(&mut member, &mut queue, (sequence + 1).into()).await;
            cluster.start_all().await.unwrap();
            for topic in [TOPIC, SHARE_TOPIC, QUEUE] {
                assert!(cluster.wait_for_full_isr(topic).await);
            }
        }
    });
}

#[test]
fn dead_letters_are_accepted_from_a_node_whose_clock_is_ahead() {
    simulate_seeds(async |cluster, mut client, mut member| {
        let mut queue = create_queue(3).await;
        assert!(cluster.wait_for_full_isr(QUEUE).await);
        let holder = cluster.partition(QUEUE, 0).unwrap().leader;
        for node in NODES.into_iter().filter(|node| *node != holder) {
            cluster.sim.set_wall_off(machine(node), CLOCK_SKEW_MS);
        }
        fail_records(&mut client, &mut member, 0).await;
        await_dead_letters(&mut member, &mut queue, 1).await;
    });
}

#[test]
fn dead_letters_wait_for_their_topic_across_leader_changes() {
    simulate_seeds(async |cluster, mut client, mut member| {
        fail_records(&mut client, &mut member, 0).await;
        cluster.move_leader(TOPIC, 0).await;
        let mut queue = create_queue(1).await;
        await_dead_letters(&mut member, &mut queue, 1).await;

        let holder = cluster.partition(QUEUE, 0).unwrap().leader;
        cluster.kill(holder, CrashPolicy::POWER_LOST);
        sleep_ms(10_000).await;
        fail_records(&mut client, &mut member, 1).await;
        sleep_ms(120_000).await;
        for node in NODES.into_iter().filter(|node| *node != holder) {
            cluster.kill(node, CrashPolicy::POWER_LOST);
        }
        cluster.start_all().await.unwrap();
        // No member fetches.
        sleep_ms(620_000).await;
        // Reconnects.
        queue.read(0).await.unwrap();
        assert_eq!(origins(&mut queue).await.len(), 4);
    });
}

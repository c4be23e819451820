//! Scenarios with a [permanent fault](super::permanent_faults).

use super::client::{Client, TOPIC};
use super::nodes::{ADDRESSES, Cluster, NODES, client_address, machine};
use super::operator_tests::report;
use super::permanent_faults::{Fault, OUTAGE_MAX, delay_disk, is_named};
use super::rules::scenario::*;
use crate::sim::wire::Conn;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::node_id::NodeId;
use millrace_wire::metadata::{MetadataRequest, MetadataRequestTopic};
use std::time::Duration;

/// Below the delay that any fault adds.
const LATENCY_MAX: Duration = Duration::from_millis(80);

/// Writes to a partition for some seconds, and reads the records back. Returns when the last write that took over [`LATENCY_MAX`] ended.
async fn write_and_read(index: i32, producer: i64, seconds: u64) -> Duration {
    let (mut client, began) = (Client::default(), rt::now());
    client.value_bytes = 3_000;
    let (mut offsets, mut outage) = (Vec::new(), Duration::ZERO);
    while rt::now() - began < Duration::from_secs(seconds) {
        let sent = rt::now();
        let offset = rt::timeout(
            3 * OUTAGE_MAX,
            client.produce(index, (producer, offsets.len() as i32)),
        )
        .await;
        offsets.push(offset.unwrap_or_else(|| panic!("partition {index} is unwritable")));
        if rt::now() - sent > LATENCY_MAX {
            outage = rt::now() - began;
        }
        sleep_ms(200).await;
    }
    let batches = client.read(index).await.expect("the partition is readable");
    for (offset, sequence) in offsets.iter().zip(0..) {
        assert_eq!(batches[offset].tag, (producer, sequence));
    }
    outage
}

/// The version of each partition, which every election and ISR change raises.
fn versions(cluster: &Cluster) -> [u32; 3] {
    [0, 1, 2].map(|index| cluster.partition(TOPIC, index).unwrap().version)
}

async fn create_on(cluster: &Cluster, [a, b, c]: [NodeId; 3], min_isr: usize) {
    create(cluster, &[&[a, b, c], &[b, c, a], &[c, a, b]], min_isr).await;
    sleep_ms(1_000 + cluster.sim.random() % 2_000).await;
}

/// The seed decides whether the controller has the fault, the number of nodes and shards, and `min.insync.replicas`.
fn check_liveness(fault: Fault, seed: u64) {
    let sim = Sim::new(seed, SimConfig::default());
    let founders = if seed % 3 == 2 {
        &ADDRESSES[..]
    } else {
        &NODES
    };
    let cluster = &Cluster::of(&sim, founders).sized_by(seed);
    println!("{fault:?}, seed {seed}");
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let (controller, mut nodes) = (cluster.controller().await.unwrap(), cluster.nodes());
        nodes.sort_by_key(|node| *node != controller);
        let places = match seed % 6 {
            0 | 3 => [1, 0, 2],
            2 => [1, 2, 3],
            _ => [0, 1, 2],
        };
        let replicas = places.map(|at| nodes[at]);
        create_on(cluster, replicas, if seed % 4 == 3 { 1 } else { 2 }).await;
        // Shows the nodes their healthy latency.
        write_and_read(0, 4, 1).await;
        fault.inject(cluster, replicas);
        // These faults only delay writes.
        let is_mild = matches!(
            fault,
            Fault::DegradedDisk | Fault::SlowLink | Fault::SlowInterface | Fault::LossyInterface
        );
        let limit = match fault {
            _ if is_mild => 3 * OUTAGE_MAX,
            // If the controller has this disk, one run in five takes up to 12.3 s.
            Fault::SlowDisk if replicas[0] == controller => OUTAGE_MAX + Duration::from_secs(3),
            _ => OUTAGE_MAX,
        };
        let outages =
            rt::join_all((0..3).map(|index| write_and_read(index, 2, limit.as_secs() + 4))).await;
        println!("outages {outages:?}");
        assert!(outages.iter().all(|outage| *outage < limit));

        let settled = versions(cluster);
        let outages = rt::join_all((0..3).map(|index| write_and_read(index, 3, 12))).await;
        assert_eq!(outages, [Duration::ZERO; 3]);
        assert_eq!(versions(cluster), settled, "leaders or ISRs flap");
        let [sick, _, healthy] = replicas;
        assert!(is_named(cluster, healthy, sick).await);
    });
}

macro_rules! liveness_tests {
    ($($name:ident: $fault:ident,)*) => {
        $(#[test]
        fn $name() {
            check_liveness(Fault::$fault, 0);
        })*

        mod slow {
            $(#[test]
            fn $name() {
                (1..6).for_each(|seed| super::check_liveness(super::Fault::$fault, seed));
            })*
        }
    };
}

liveness_tests! {
    stalled_disk: StalledDisk,
    slow_disk: SlowDisk,
    degraded_disk: DegradedDisk,
    slow_link: SlowLink,
    slow_interface: SlowInterface,
    lossy_interface: LossyInterface,
    node_drops_large_packets: DropsLargePackets,
    node_receives_nothing: ReceivesNothing,
    node_sends_nothing: SendsNothing,
    node_is_cut_from_one_replica: CutFromOne,
    node_is_cut_from_both_replicas: CutFromBoth,
}

#[test]
fn ten_minutes_of_slow_disks_on_all_nodes_change_no_leader() {
    simulate_within(Duration::from_secs(900), async |cluster| {
        let nodes = start(cluster).await;
        create_on(cluster, nodes, 2).await;
        let before = versions(cluster);
        for (node, ms) in nodes.into_iter().zip([100, 200, 300]) {
            delay_disk(cluster, node, Duration::from_millis(ms));
        }
        let end = rt::now() + Duration::from_secs(600);
        for sequence in (1..).take_while(|_| rt::now() < end) {
            assert_eq!(
                produce_to(nodes[0], (1, sequence), -1).await,
                Ok(sequence.into())
            );
        }
        assert_eq!(versions(cluster), before);
    });
}

#[test]
fn slow_follower_is_in_the_isr_only_while_it_is_needed() {
    simulate(async |cluster| {
        let [leader, slow, _] = start(cluster).await;
        // An observer, so that the quorum never depends on the slow disk.
        let other = NodeId(4);
        cluster.start_only(other, &NODES).await.unwrap();
        sleep_ms(1_000).await;
        create(cluster, &[&[leader, other, slow]], 2).await;
        delay_disk(cluster, slow, Duration::from_millis(150));
        write_and_read(0, 2, 10).await;
        assert_eq!(partition(cluster).isr, [leader, other]);

        cluster.kill(other, CrashPolicy::Process);
        write_and_read(0, 3, 8).await;
        assert_eq!(partition(cluster).isr, [leader, slow]);
    });
}

#[test]
fn stalled_leader_releases_its_clients_and_returns_after_recovery() {
    simulate(async |cluster| {
        let [a, sick, b] = start(cluster).await;
        create_on(cluster, [sick, a, b], 2).await;
        let stall = Duration::from_secs(12);
        cluster
            .sim
            .disk_of(machine(sick))
            .latency_spike(stall, stall / 2);
        let mut conn = Conn::open_at(client_address(sick)).await.unwrap();
        let request = produce_request(0, batch_of((1, 1), 100));
        let response = rt::timeout(OUTAGE_MAX, conn.call(&request, PRODUCE_VERSION)).await;
        assert!(
            matches!(response, Some(Err(_))),
            "the request still waits for the disk"
        );

        let topic = MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        };
        let lookup = MetadataRequest {
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let mut conn = Conn::open_at(client_address(sick)).await.unwrap();
        let response = conn.call(&lookup, 9).await.unwrap();
        let leaders = Vec::from_iter(response.topics[0].partitions.iter().map(|p| p.leader_id));
        assert_eq!(leaders, [-1, a.0, b.0]);
        sleep_ms(1_000).await;
        assert!(
            conn.call(&lookup, 9).await.is_err(),
            "the client can keep asking this node"
        );

        let operations = cluster.broker(a).operations;
        let verdict =
            cluster.sim.spawn_on(
                machine(a),
                async move { operations.may_stop(b, false).await },
            );
        let reasons = verdict.outcome().await.unwrap().unwrap().reasons.join("; ");
        assert!(
            reasons.contains("lose its majority") && reasons.contains("a disk is stalled"),
            "{reasons}"
        );

        assert_ne!(partition(cluster).leader, sick);
        assert!(cluster.until(|| partition(cluster).leader == sick).await);
        assert!(report(cluster, sick).await.faults.is_empty());
    });
}

#[test]
fn coordinators_leave_both_ends_of_a_broken_link() {
    simulate(async |cluster| {
        let [controller, a, b] = start(cluster).await;
        create_on(cluster, [a, b, controller], 2).await;
        Client::default().commit(1).await;
        cluster.sim.net().partition(machine(a), machine(b));
        let outages = rt::join_all((0..3).map(|index| write_and_read(index, 2, 10))).await;
        assert!(outages.iter().all(|outage| *outage < OUTAGE_MAX));
        let image = cluster.newest_image();
        let leaders = |topic| {
            Vec::from_iter(
                image
                    .topic(topic)
                    .unwrap()
                    .partitions
                    .iter()
                    .map(|p| p.leader),
            )
        };
        assert_eq!(leaders(TOPIC), [a, b, controller]);
        assert_eq!(leaders("__consumer_offsets"), [controller; 50]);
    });
}

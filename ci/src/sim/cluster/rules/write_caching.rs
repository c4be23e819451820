//! Scenarios for replicated topics with `write.caching`.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::init_producer_id::InitProducerIdRequest;
use std::time::Duration;

fn caching(cluster: &Cluster) -> Cluster {
    let settings = &[
        ("log.write.caching", "true"),
        ("log.flush.interval.ms", "60000"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    cluster.clone().with_settings(settings)
}

/// Delays the disk operations that start within the next second.
fn slow_disks(cluster: &Cluster, nodes: &[NodeId], ms: u64) {
    for node in nodes {
        let disk = cluster.sim.disk_of(machine(*node));
        disk.latency_spike(Duration::from_millis(ms), Duration::from_secs(1));
    }
}

#[test]
fn cached_record_waits_for_the_isr() {
    assert_holds(async |cluster| {
        let cluster = &caching(cluster);
        let [controller, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower, controller]], 2).await;
        cluster.sim.net().cut(machine(leader), machine(follower));
        assert_eq!(produce_to(leader, (1, 1), -1).await, Ok(1));
        ensure(
            !partition(cluster).isr.contains(&follower),
            "an ISR member lacks an acknowledged record",
        )
    });
}

#[test]
fn cached_records_wait_for_no_flush_and_survive_their_leader() {
    simulate(async |cluster| {
        let cluster = &caching(cluster);
        let [controller, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower, controller]], 2).await;
        sleep_ms(500).await;
        slow_disks(cluster, &NODES, 300);
        for sequence in 1..10 {
            assert_eq!(
                produce_to(leader, (1, sequence), -1).await,
                Ok(sequence.into())
            );
        }
        assert_eq!(tags().await, [(1, 0)], "unflushed records are visible");
        assert_eq!(
            NODES.map(|node| cluster.durable_end(node, TOPIC, 0)),
            [Some(1); 3]
        );
        cluster.kill(leader, CrashPolicy::POWER_LOST);
        assert_eq!(Client::default().produce(0, (2, 0)).await, 10);
    });
}

#[test]
fn transactional_batch_waits_for_the_flush() {
    assert_holds(async |cluster| {
        let cluster = &caching(cluster);
        start(cluster).await;
        create(cluster, &[&NODES], 2).await;
        let find = FindCoordinatorRequest {
            key: "pay".into(),
            key_type: 1,
            ..Default::default()
        };
        let init = InitProducerIdRequest {
            transactional_id: Some("pay".into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let producer = loop {
            sleep_ms(100).await;
            let coordinator = call(NodeId(1), &find, 2).await;
            if coordinator.error_code == 0 {
                let response = call(NodeId(coordinator.node_id), &init, 2).await;
                if response.error_code == 0 {
                    break response.producer_id;
                }
            }
        };
        let mut batch = batch_of((producer, 0), 100);
        batch.transactional = true;
        let mut request = produce_request(0, batch);
        request.transactional_id = Some("pay".into());
        slow_disks(cluster, &NODES, 50);
        // Version 12 adds the partition to the transaction.
        let response = call(NodeId(1), &request, 12).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        let ends = NODES.map(|node| cluster.durable_end(node, TOPIC, 0));
        ensure(ends == [Some(2); 3], format!("flushed up to {ends:?}"))
    });
}

#[test]
fn follower_joins_the_isr_only_with_all_cached_records() {
    assert_holds(async |cluster| {
        let cluster = &caching(cluster);
        let [leader, slow, joiner] = start(cluster).await;
        create(cluster, &[&[leader, slow, joiner]], 2).await;
        sleep_ms(500).await;
        cluster.kill(joiner, CrashPolicy::Process);
        assert!(cluster.until(|| partition(cluster).isr.len() == 2).await);
        // This disk holds the high watermark at the joiner's log end offset.
        slow_disks(cluster, &[slow], 30_000);
        let request = |sequence| produce_request(0, batch_of((1, sequence), 60_000));
        for sequence in 1..20 {
            let response = call(leader, &request(sequence), PRODUCE_VERSION).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        let (net, latency) = (cluster.sim.net(), Duration::from_millis(50));
        net.slow(machine(leader), machine(joiner), latency);
        cluster.start_all().await.unwrap();
        assert!(
            cluster
                .until(|| partition(cluster).isr.contains(&joiner))
                .await
        );
        rt::sleep(latency).await;
        let end = cluster.durable_end(joiner, TOPIC, 0);
        ensure(end == Some(20), format!("joined the ISR with {end:?}"))
    });
}

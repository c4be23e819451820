//! Scenarios in which one partition waits for a hung follower.

use super::scenario::*;
use crate::sim::cluster::nodes::{Cluster, client_address, machine};
use crate::sim::wire::Conn;
use millrace_rt::{self as rt, Class};
use millrace_types::limits::PENDING_ACKS_PER_PARTITION_MAX;
use millrace_types::node_id::NodeId;
use std::time::Duration;

/// Creates a partition 0 whose high watermark is stuck, and a healthy partition 1. Returns the leader of both.
async fn stall_partition(cluster: &Cluster) -> NodeId {
    let [controller, leader, hung] = start(cluster).await;
    create(cluster, &[&[leader, hung], &[leader, controller]], 2).await;
    // The follower still sends heartbeats to the controller, so writes are not rejected for too few replicas.
    cluster.sim.net().partition(machine(leader), machine(hung));
    leader
}

#[test]
fn stalled_partition_does_not_block_other_partitions() {
    assert_holds(async |cluster| {
        let leader = stall_partition(cluster).await;
        // Each of the two shards has 4 MiB for requests. Retries of one batch keep the log small.
        let large = |index| produce_request(index, batch_of((9, 0), 500_000));
        for _ in 0..32 {
            let request = large(0);
            rt::spawn(Class::Background, async move {
                call(leader, &request, PRODUCE_VERSION).await;
            });
        }
        sleep_ms(500).await;
        let request = large(1);
        let response = rt::timeout(
            Duration::from_millis(100),
            call(leader, &request, PRODUCE_VERSION),
        )
        .await;
        let response = response.ok_or("a write to a healthy partition waits for memory")?;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        Ok(())
    });
}

#[test]
fn pending_acknowledgements_of_a_partition_are_bounded() {
    const RETRIES_PER_REQUEST: usize = 512;
    assert_holds(async |cluster| {
        let leader = stall_partition(cluster).await;
        // Every retry of the batch waits for the high watermark.
        let mut retries = produce_request(0, batch_of((9, 0), 1));
        let entries = &mut retries.topic_data[0].partition_data;
        entries.resize(RETRIES_PER_REQUEST, entries[0].clone());
        let mut conn = Conn::open_at(client_address(leader)).await.unwrap();
        for _ in 0..PENDING_ACKS_PER_PARTITION_MAX.div_ceil(RETRIES_PER_REQUEST) {
            conn.send(&retries, PRODUCE_VERSION).await.unwrap();
        }
        sleep_ms(200).await;
        let result = rt::timeout(Duration::from_millis(100), produce_to(leader, (8, 0), -1)).await;
        let result = result.ok_or("one more acknowledgement was queued")?;
        assert_eq!(result, Err(millrace_wire::ErrorCode::RequestTimedOut));
        // The rejected batch was not appended, and `acks=1` does not wait for the high watermark.
        assert_eq!(produce_to(leader, (7, 0), 1).await, Ok(2));
        Ok(())
    });
}

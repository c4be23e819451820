//! Tests of a shutdown during which a partition cannot be written back.

use crate::captured_log::lines_with;
use crate::node::{self, Batch};
use millrace_engine::api::Broker;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, FaultOn, Sim, SimConfig};
use millrace_types::limits::JOURNAL_FIRST_FILE_BYTES;
use millrace_types::{PartitionId, TopicId};
use std::path::Path;
use std::time::Duration;

const TOPIC: TopicId = TopicId([3; 16]);
const UNWRITABLE: PartitionId = PartitionId::new(TOPIC, 0);

/// Starts a node with one journal-only batch in each partition. [`UNWRITABLE`] has an earlier batch in a segment whose writes fail.
fn start(sim: &Sim, partitions: i32) -> Broker {
    let batch = || Batch::new(1, 100).encode();
    sim.block_on(async {
        let broker = node::start().await;
        node::create_topic(&broker, TOPIC, "t", partitions, 1 << 30).await;
        node::append(&broker, UNWRITABLE, batch()).await.unwrap();
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let broker = sim.block_on(node::start());
    let segment = Path::new("/data/topics/t-0/00000000000000000000.log");
    sim.disk().fail_next_on(segment, FaultOn::Write, u32::MAX);
    for index in 0..partitions {
        let id = PartitionId::new(TOPIC, index);
        sim.block_on(node::append(&broker, id, batch())).unwrap();
    }
    broker
}

/// Restarts the node with a working disk, and returns the number of batches in each partition.
fn batches_after_restart(sim: &Sim, partitions: i32) -> Vec<usize> {
    sim.disk().heal();
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async move {
        let broker = node::start().await;
        let mut batches = Vec::new();
        for index in 0..partitions {
            let id = PartitionId::new(TOPIC, index);
            batches.push(node::read(&broker, id, 0).await.len());
        }
        batches
    })
}

#[test]
fn shutdown_ends_while_the_writeback_loop_retries() {
    const PARTITIONS: i32 = 400;
    const BATCH_BYTES: usize = 100_000;
    let fillers = JOURNAL_FIRST_FILE_BYTES as usize / BATCH_BYTES + 1;
    let sim = Sim::new(1, SimConfig::default());
    let retries = lines_with("retrying every second", || {
        let broker = start(&sim, PARTITIONS);
        sim.block_on(async {
            for _ in 0..fillers {
                let batch = Batch::new(2, BATCH_BYTES).encode();
                node::append(&broker, UNWRITABLE, batch).await.unwrap();
            }
            rt::sleep(Duration::from_secs(5)).await;
            // The shutdown takes long enough for a retry to fall between two of its steps.
            let (spike, lasting) = (Duration::from_millis(10), Duration::from_secs(10));
            sim.disk().latency_spike(spike, lasting);
            let closed = rt::timeout(Duration::from_secs(60), broker.close()).await;
            let error = closed.expect("the shutdown hangs").unwrap_err();
            assert!(error.to_string().contains("Input/output error"), "{error}");
        });
    });
    assert!(!retries.is_empty());
    let mut expected = vec![1; PARTITIONS as usize];
    expected[0] += 1 + fillers;
    assert_eq!(batches_after_restart(&sim, PARTITIONS), expected);
}

#[test]
fn segment_that_is_not_written_back_is_not_reported_as_corrupt() {
    for is_out_of_descriptors in [true, false] {
        let sim = Sim::new(1, SimConfig::default());
        let reports = lines_with("corrupt", || {
            let broker = start(&sim, 2);
            sim.disk().use_up_descriptors(is_out_of_descriptors);
            sim.block_on(broker.close()).unwrap_err();
        });
        assert!(reports.is_empty(), "{reports:?}");
        sim.disk().use_up_descriptors(false);
        assert_eq!(batches_after_restart(&sim, 2), [2, 1]);
    }
}

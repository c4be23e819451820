//! Counts what ingest costs on a device with a server's bandwidth for one core. The simulator has no file system metadata to write.

use crate::node::{self, Batch};
use millrace_engine::api::EngineConfig;
use millrace_engine::rt;
use millrace_engine::rt::sim::{DeviceLimits, Sim, SimConfig};
use millrace_engine::types::{PartitionId, TopicId};
use std::path::Path;

const TOPIC: TopicId = TopicId([4; 16]);
const PARTITIONS: i32 = 8;
const IN_FLIGHT: i32 = 4;
const BATCH_BYTES: usize = 256 << 10;
/// Of each producer, in the warm-up and in the measurement.
const BATCHES: usize = 16;

/// The share of the bandwidth that producers get, and the bytes that the device writes for each of theirs.
fn ingest(config: EngineConfig) -> (f64, f64) {
    let sim = Sim::new(1, SimConfig::default());
    sim.disk().limit_device(Path::new("/"), DeviceLimits::NVME);
    sim.block_on(async {
        let broker = node::start_with(config, 1).await.remove(0);
        node::create_topic(&broker, TOPIC, "t", PARTITIONS, 1 << 30).await;
        let batch = Batch::new(1, BATCH_BYTES).encode();
        let produce = async |producer: i32| {
            let id = PartitionId::new(TOPIC, producer % PARTITIONS);
            for _ in 0..BATCHES {
                node::append(&broker, id, batch.clone()).await.unwrap();
            }
        };
        let load = || rt::join_all((0..PARTITIONS * IN_FLIGHT).map(&produce));
        load().await;
        let (began, before) = (rt::now(), sim.disk().written_bytes());
        let bytes = (load().await.len() * BATCHES * batch.len()) as f64;
        let bandwidth = DeviceLimits::NVME.write_bytes as f64 * (rt::now() - began).as_secs_f64();
        let written = sim.disk().written_bytes() - before;
        (bytes / bandwidth, written as f64 / bytes)
    })
}

#[test]
fn large_batches_get_the_bandwidth_only_with_write_through() {
    let (share, bytes_per_byte) = ingest(node::config());
    assert!(
        share > 0.9 && bytes_per_byte < 1.1,
        "{share}, {bytes_per_byte}"
    );
    let (share, bytes_per_byte) = ingest(EngineConfig {
        write_through: false,
        ..node::config()
    });
    assert!(
        share < 0.6 && bytes_per_byte > 1.8,
        "{share}, {bytes_per_byte}"
    );
}

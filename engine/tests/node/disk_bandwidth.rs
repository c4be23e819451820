//! Counts what ingest costs on a device with a server's bandwidth for one core. The simulator has no file system metadata to write.

use crate::node::{self, Batch};
use millrace_engine::api::{Broker, EngineConfig};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, DeviceLimits, Sim, SimConfig, Unsynced};
use millrace_types::{Offset, PartitionId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

const TOPIC: TopicId = TopicId([4; 16]);
/// Has a journal of three files of 16 MiB.
const SHARD_MEMORY_BYTES: u64 = 128 << 20;
const JOURNAL_BYTES: u64 = 48 << 20;
/// Long enough to create the journals and to learn the device.
const WARM_UP: Duration = Duration::from_secs(4);
const MEASURED: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct Load {
    partitions: i32,
    /// Of each partition.
    in_flight: i32,
    batch_bytes: usize,
}

const DEFAULT_BATCHES: Load = Load {
    partitions: 24,
    in_flight: 4,
    batch_bytes: 16_000,
};

/// A node whose device has limits.
struct Node<'a> {
    sim: &'a Sim,
    limits: DeviceLimits,
    brokers: Vec<Broker>,
    load: Load,
    acknowledged_ends: RefCell<BTreeMap<PartitionId, i64>>,
}

#[derive(Debug)]
struct Ingest {
    share_of_bandwidth: f64,
    written_per_byte: f64,
}

fn config(shards: usize) -> EngineConfig {
    EngineConfig {
        memory_bytes: SHARD_MEMORY_BYTES * shards as u64,
        ..node::config()
    }
}

impl Node<'_> {
    async fn start(sim: &Sim, config: EngineConfig, limits: DeviceLimits, load: Load) -> Node<'_> {
        sim.disk().limit_device(Path::new("/"), limits);
        let shards = (config.memory_bytes / SHARD_MEMORY_BYTES) as usize;
        let brokers = node::start_with(config, shards).await;
        if brokers[0].image().topic("t").is_none() {
            node::create_topic(&brokers[0], TOPIC, "t", load.partitions, 1 << 30).await;
        }
        Node {
            sim,
            limits,
            brokers,
            load,
            acknowledged_ends: RefCell::default(),
        }
    }

    async fn ingest(&self, time: Duration) -> Ingest {
        let (load, bytes) = (self.load, Cell::new(0));
        let batch = Batch::new(1, load.batch_bytes).encode();
        let (began, before) = (rt::now(), self.sim.disk().written_bytes());
        let produce = async |producer: i32| {
            let id = PartitionId::new(TOPIC, producer % load.partitions);
            while rt::now() < began + time {
                let offset = node::append(&self.brokers[0], id, batch.clone())
                    .await
                    .unwrap();
                let mut ends = self.acknowledged_ends.borrow_mut();
                let end = ends.entry(id).or_default();
                *end = (offset + 1).max(*end);
                bytes.update(|bytes| bytes + batch.len());
            }
        };
        rt::join_all((0..load.partitions * load.in_flight).map(&produce)).await;
        let bandwidth = self.limits.write_bytes as f64 * (rt::now() - began).as_secs_f64();
        let written = self.sim.disk().written_bytes() - before;
        Ingest {
            share_of_bandwidth: bytes.get() as f64 / bandwidth,
            written_per_byte: written as f64 / bytes.get() as f64,
        }
    }
}

fn ingest(config: EngineConfig, limits: DeviceLimits, load: Load) -> Ingest {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let node = Node::start(&sim, config, limits, load).await;
        node.ingest(WARM_UP).await;
        node.ingest(MEASURED).await
    })
}

#[test]
fn default_batches_get_the_bandwidth_only_with_write_through() {
    let once = ingest(config(1), DeviceLimits::NVME, DEFAULT_BATCHES);
    assert!(
        once.share_of_bandwidth > 0.85 && once.written_per_byte < 1.15,
        "{once:?}"
    );
    let config = EngineConfig {
        write_through: false,
        ..config(1)
    };
    let twice = ingest(config, DeviceLimits::NVME, DEFAULT_BATCHES);
    assert!(
        twice.share_of_bandwidth < 0.6 && twice.written_per_byte > 1.8,
        "{twice:?}"
    );
}

#[test]
fn run_of_small_batches_is_written_through() {
    let load = Load {
        partitions: 8,
        in_flight: 24,
        batch_bytes: 3_000,
    };
    let sim = Sim::new(1, SimConfig::default());
    let ingest = sim.block_on(async {
        let node = Node::start(&sim, config(1), DeviceLimits::NVME, load).await;
        node.ingest(WARM_UP).await;
        // So few bytes in flight do not queue once they are written through, so this includes a retry of the journal.
        node.ingest(4 * MEASURED).await
    });
    assert!(ingest.share_of_bandwidth > 0.75, "{ingest:?}");
}

#[test]
fn shards_on_one_device_fill_it_together() {
    let ingest = ingest(config(2), DeviceLimits::NVME, DEFAULT_BATCHES);
    assert!(ingest.share_of_bandwidth > 0.85, "{ingest:?}");
}

/// Writing these runs through would take 0.3 of the bandwidth.
#[test]
fn short_runs_go_to_the_journal_at_an_iops_limit() {
    let load = Load {
        partitions: 24,
        in_flight: 1,
        batch_bytes: 16_000,
    };
    let mut limits = DeviceLimits::NVME;
    limits.writes = 1_500;
    let ingest = ingest(config(1), limits, load);
    assert!(ingest.share_of_bandwidth > 0.42, "{ingest:?}");
}

#[test]
fn crash_or_deletion_writes_only_the_journal_again() {
    let sim = Sim::new(1, SimConfig::default());
    let start = || Node::start(&sim, config(1), DeviceLimits::NVME, DEFAULT_BATCHES);
    let written = || sim.disk().written_bytes();
    sim.block_on(async {
        let node = start().await;
        node.ingest(WARM_UP).await;
        let (broker, before) = (&node.brokers[0], written());
        assert!(broker.metrics().journal.write_through_bytes > 2 * JOURNAL_BYTES);
        let id = PartitionId::new(TOPIC, 0);
        broker
            .partitions
            .delete_records(id, Offset::NONE)
            .await
            .unwrap();
        rt::sleep(Duration::from_secs(120)).await;
        assert!(written() - before < JOURNAL_BYTES, "{}", written() - before);
        node.ingest(MEASURED).await;
        let ingest = node.ingest(MEASURED).await;
        assert!(ingest.written_per_byte < 1.3, "{ingest:?}");
    });
    sim.crash(CrashPolicy::POWER_LOST);
    let before = written();
    sim.block_on(async {
        let node = start().await;
        // Besides the zeros of the new journal, the old one is materialized, replayed and written back.
        assert!(
            written() - before < 3 * JOURNAL_BYTES,
            "{}",
            written() - before
        );
        node.ingest(MEASURED).await;
        let ingest = node.ingest(MEASURED).await;
        assert!(ingest.share_of_bandwidth > 0.85, "{ingest:?}");
    });
}

#[test]
fn short_runs_survive_a_power_cut_and_recovery_reads_them_once() {
    let load = Load {
        partitions: 40,
        in_flight: 30,
        batch_bytes: 1_000,
    };
    let sim = Sim::new(1, SimConfig::default());
    let ids = || (0..load.partitions).map(|index| PartitionId::new(TOPIC, index));
    let ends = sim.block_on(async {
        let mut limits = DeviceLimits::NVME;
        limits.write_bytes /= 4;
        let node = Node::start(&sim, config(1), limits, load).await;
        rt::sleep(WARM_UP).await;
        let mut ingest = pin!(node.ingest(2 * WARM_UP));
        assert!(
            rt::timeout(Duration::from_secs(4), &mut ingest)
                .await
                .is_none()
        );
        let journal = node.brokers[0].metrics().journal;
        assert!(journal.write_through_bytes > journal.bytes, "{journal:?}");
        node.acknowledged_ends.take()
    });
    let (data, names) = (Unsynced::Garbage, Unsynced::Random);
    sim.crash(CrashPolicy::Power { data, names });
    let before = sim.disk().read_bytes();
    sim.block_on(async {
        let broker = node::start_with(config(1), 1).await.remove(0);
        // A read for each reference would add five times the referenced bytes.
        let read_bytes = sim.disk().read_bytes() - before;
        assert!(read_bytes < 4 * JOURNAL_BYTES, "{read_bytes}");
        for id in ids() {
            assert!(
                node::read(&broker, id, 0).await.len() as i64 >= ends[&id],
                "{id}"
            );
        }
    });
}

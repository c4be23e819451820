//! Counts the disk reads of consumers, and checks that cached blocks are current.

use crate::node::{self, Batch};
use futures_lite::future::{poll_once, zip};
use millrace_engine::api::{Broker, EngineConfig};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, DeviceLimits, Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const TOPIC: TopicId = TopicId([5; 16]);
const HOT: PartitionId = PartitionId::new(TOPIC, 0);
const HISTORY: PartitionId = PartitionId::new(TOPIC, 1);
const LIVE: PartitionId = PartitionId::new(TOPIC, 2);
const BATCH_BYTES: usize = 100_000;

/// Has 56 MiB for records, of which the read cache is sure of 8, and of 26 after reloads.
fn config() -> EngineConfig {
    let mut config = node::config();
    config.memory_bytes = 128 * MIB;
    config.scrub_bytes_per_second = 0;
    config.small = Some(millrace_engine::api::SmallParts {
        journal_file_bytes: 7 * MIB,
        journal_files_max: 3,
        backlog_bytes_max: 4 << 20,
        cache_bytes: 56 * MIB,
        file_syncs_max: 32,
    });
    config
}

async fn fill(broker: &Broker, id: PartitionId, mib: u64) {
    let batch = Batch::new(1, BATCH_BYTES).encode();
    for _ in 0..mib * MIB / BATCH_BYTES as u64 {
        node::append(broker, id, batch.clone()).await.unwrap();
    }
}

/// Runs `test` on a node that has these MiB on disk, and none in memory.
fn after_restart(stored: &[(PartitionId, u64)], test: impl AsyncFnOnce(&Sim, &Broker)) {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let brokers = node::start_with(config(), 1).await;
        node::create_topic(&brokers[0], TOPIC, "t", 3, 1 << 30).await;
        for (id, mib) in stored {
            fill(&brokers[0], *id, *mib).await;
        }
        node::close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = node::start_with(config(), 1).await.remove(0);
        rt::sleep(Duration::from_secs(5)).await;
        test(&sim, &broker).await;
    });
}

/// The MiB that the disk reads during `work`.
async fn mib_read<T>(sim: &Sim, work: impl std::future::Future<Output = T>) -> f64 {
    let before = sim.disk().read_bytes();
    work.await;
    (sim.disk().read_bytes() - before) as f64 / MIB as f64
}

/// Reads a partition from `offset` to its end, and spends `pause` on each response.
async fn consume(broker: &Broker, id: PartitionId, mut offset: i64, pause: Duration) {
    while let Some(last) = node::fetch(broker, id, offset).await.unwrap().last() {
        offset = last.next_offset().0;
        rt::sleep(pause).await;
    }
}

#[test]
fn concurrent_and_repeated_reads_reach_the_disk_once() {
    after_restart(&[(HOT, 10)], async |sim, broker| {
        let together = || rt::join_all((0..4).map(|_| node::read(broker, HOT, 0)));
        let mib = mib_read(sim, together()).await;
        assert!((9.5..10.5).contains(&mib), "{mib}");
        let misses = broker.metrics().counters.reads_disk;
        assert_eq!(mib_read(sim, together()).await, 0.0);
        assert_eq!(broker.metrics().counters.reads_disk, misses);
    });
}

#[test]
fn sequential_consumer_does_not_wait_for_the_disk() {
    after_restart(&[(HISTORY, 30)], async |sim, broker| {
        let mib = mib_read(sim, consume(broker, HISTORY, 0, Duration::from_millis(10))).await;
        assert!(mib < 30.5, "{mib}");
        let counters = broker.metrics().counters;
        assert!(
            counters.reads_disk <= 3 && counters.reads_memory > 25,
            "{counters:?}"
        );
    });
}

#[test]
fn single_fetch_reads_nothing_ahead() {
    after_restart(&[(HISTORY, 10)], async |sim, broker| {
        let fetch = async {
            node::fetch_at_most(broker, HISTORY, 50, BATCH_BYTES + 500, |_, _| ())
                .await
                .unwrap();
            rt::sleep(Duration::from_secs(1)).await;
        };
        let mib = mib_read(sim, fetch).await;
        assert!(mib < 0.35, "{mib}");
    });
}

#[test]
fn backfill_evicts_neither_a_hot_topic_nor_the_tail() {
    after_restart(&[(HOT, 1), (HISTORY, 60)], async |sim, broker| {
        fill(broker, LIVE, 60).await;
        rt::sleep(Duration::from_secs(5)).await;
        for _ in 0..4 {
            node::read(broker, HOT, 0).await;
        }
        assert!(mib_read(sim, node::read(broker, HISTORY, 0)).await > 59.0);
        assert_eq!(mib_read(sim, node::read(broker, HOT, 0)).await, 0.0);
        let last_36_mib = (24 * MIB) as i64 / BATCH_BYTES as i64;
        assert_eq!(
            mib_read(sim, node::read(broker, LIVE, last_36_mib)).await,
            0.0
        );
    });
}

#[test]
fn cache_grows_until_consumers_at_a_distance_share_their_reads() {
    after_restart(&[(HISTORY, 100)], async |sim, broker| {
        fill(broker, LIVE, 60).await;
        rt::sleep(Duration::from_secs(5)).await;
        let pause = Duration::from_millis(10);
        let trailing = async {
            // Some 10 MiB.
            rt::sleep(10 * pause).await;
            consume(broker, HISTORY, 0, pause).await;
        };
        let mib = mib_read(sim, zip(consume(broker, HISTORY, 0, pause), trailing)).await;
        assert!(mib < 125.0, "{mib}");
    });
}

/// The Java consumer fetches its partitions in turn, so nothing stays in the cache between two fetches of one.
#[test]
fn replay_of_more_partitions_than_the_cache_holds_reads_each_byte_about_once() {
    const PARTITIONS: i32 = 8;
    let mut small_cache = config();
    small_cache.small.as_mut().unwrap().cache_bytes = 4 * MIB;
    let ids = || (0..PARTITIONS).map(|index| PartitionId::new(TOPIC, index));
    for batch_bytes in [16_000, 900_000] {
        let sim = Sim::new(1, SimConfig::default());
        let batches = 5 * MIB as i64 / batch_bytes;
        sim.block_on(async {
            let brokers = node::start_with(config(), 1).await;
            node::create_topic(&brokers[0], TOPIC, "t", PARTITIONS as _, 1 << 30).await;
            let batch = Batch::new(1, batch_bytes as usize).encode();
            for id in ids().flat_map(|id| (0..batches).map(move |_| id)) {
                node::append(&brokers[0], id, batch.clone()).await.unwrap();
            }
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        sim.block_on(async {
            let broker = node::start_with(small_cache.clone(), 1).await.remove(0);
            rt::sleep(Duration::from_secs(5)).await;
            // Opening a segment reads its last batch.
            for id in ids() {
                node::fetch(&broker, id, batches - 1).await.unwrap();
            }
            let mut turns: VecDeque<_> = ids().map(|id| (id, 0)).collect();
            let replay = async {
                while let Some((id, offset)) = turns.pop_front() {
                    let fetched = node::fetch(&broker, id, offset).await.unwrap();
                    turns.extend(fetched.last().map(|last| (id, last.next_offset().0)));
                }
            };
            let stored_mib = (i64::from(PARTITIONS) * batches * batch_bytes) as f64 / MIB as f64;
            let ratio = mib_read(&sim, replay).await / stored_mib;
            assert!((0.9..1.2).contains(&ratio), "{batch_bytes}: {ratio}");
        });
    }
}

#[test]
fn cache_gives_way_to_new_records() {
    after_restart(&[(HISTORY, 60)], async |sim, broker| {
        node::read(broker, HISTORY, 0).await;
        assert!(broker.metrics().cache_bytes > 50 << 20);
        for _ in 0..12 {
            fill(broker, LIVE, 3).await;
            let bytes = broker.metrics().cache_bytes;
            assert!(bytes <= 57 << 20, "{bytes}");
        }
        assert_eq!(mib_read(sim, node::read(broker, LIVE, 0)).await, 0.0);
    });
}

#[test]
fn cancelled_fetch_does_not_strand_the_fetches_that_wait_for_its_read() {
    after_restart(&[(HOT, 2)], async |sim, broker| {
        // Opens the segment.
        node::fetch_at_most(broker, HOT, 19, 1, |_, _| ())
            .await
            .unwrap();
        sim.disk()
            .limit_device(Path::new("/"), DeviceLimits::NETWORK);
        let mut first = Box::pin(node::fetch(broker, HOT, 0));
        assert!(poll_once(&mut first).await.is_none());
        let cancel = async {
            rt::sleep(Duration::from_millis(1)).await;
            drop(first);
        };
        let (batches, ()) = zip(node::fetch(broker, HOT, 0), cancel).await;
        assert_eq!(batches.unwrap().len(), 10);
    });
}

#[test]
fn block_that_writeback_has_extended_is_read_again() {
    after_restart(&[(HOT, 1)], async |sim, broker| {
        for batches in 10..14 {
            assert_eq!(node::read(broker, HOT, 0).await.len(), batches);
            node::append(broker, HOT, Batch::new(2, 300).encode())
                .await
                .unwrap();
            // Evicts that batch from the journal's cache.
            fill(broker, LIVE, 60).await;
        }
        assert!(mib_read(sim, node::read(broker, HOT, 0)).await > 0.0);
    });
}

#[test]
fn any_fetch_size_returns_each_batch_once() {
    const SIZES: [usize; 9] = [10, 65_400, 3, 300_000, 4_000, 1_040_000, 61, 70_000, 9_000];
    let sim = Sim::new(1, SimConfig::default());
    let sizes = || SIZES.iter().cycle().take(5 * SIZES.len());
    sim.block_on(async {
        let brokers = node::start_with(config(), 1).await;
        node::create_topic(&brokers[0], TOPIC, "t", 1, 4 * MIB).await;
        for (bytes, fill) in sizes().zip(0..) {
            node::append(&brokers[0], HOT, Batch::new(fill, *bytes).encode())
                .await
                .unwrap();
        }
        node::close(&brokers).await;
    });
    for max_bytes in [1, 5_000, 66_000, 400_000, 1 << 20] {
        sim.crash(CrashPolicy::Process);
        sim.block_on(async {
            let broker = node::start_with(config(), 1).await.remove(0);
            for _ in 0..2 {
                let mut offset = 0;
                while offset < sizes().count() as i64 {
                    let describe = |header, batch: &[u8]| (header, batch.len());
                    let fetched = node::fetch_at_most(&broker, HOT, offset, max_bytes, describe);
                    let fetched = fetched.await.unwrap();
                    let bytes: usize = fetched.iter().map(|(_, bytes)| bytes).sum();
                    assert!(
                        fetched.len() == 1 || (1..=max_bytes).contains(&bytes),
                        "{bytes}"
                    );
                    for (header, _) in fetched {
                        assert_eq!(header.base_offset.0, offset);
                        offset += 1;
                    }
                }
            }
        });
    }
}

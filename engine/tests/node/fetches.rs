//! Tests of the fetch path: the memory budget for responses, delayed fetches, and leader epoch end offsets.
//!
//! Holding a response models a stalled consumer. Responses in memory must never exceed 1.5 times the budget.

use crate::node::{self, Batch, append, create_topic, create_topic_with, start};
use millrace_base::capacity::Capacity;
use millrace_base::error::PartitionError;
use millrace_engine::api::Broker;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class, Joined};
use millrace_storage::requests::{FetchItem, FetchOptions, Fetched, OffsetSpec};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::time::Duration;

const ID: PartitionId = PartitionId::new(TopicId([4; 16]), 0);
const BATCHES: i64 = 300;
const BATCH_BYTES: usize = 200_000;
const READERS: usize = 100;

async fn filled() -> Broker {
    let broker = start().await;
    fill(&broker).await;
    broker
}

async fn fill(broker: &Broker) {
    create_topic(broker, ID.topic, "t", 1, 1 << 30).await;
    for n in 0..BATCHES {
        let batch = Batch::new(n as u8, BATCH_BYTES).encode();
        append(broker, ID, batch).await.unwrap();
    }
}

fn read(broker: &Broker, offset: i64) -> Joined<Result<Fetched, PartitionError>> {
    let item = FetchItem {
        partition: ID,
        offset: Offset(offset),
        max_bytes: 1 << 20,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let options = FetchOptions {
        max_wait: Duration::from_millis(500),
        min_bytes: 1,
        max_bytes: 50 << 20,
        read_committed: false,
    };
    let broker = broker.clone();
    rt::spawn_joined(Class::Network, async move {
        broker.partitions.fetch(vec![item], options).await.remove(0)
    })
}

/// The responses to concurrent fetches, served from disk and from memory.
async fn held_by_readers(broker: &Broker) -> Vec<Fetched> {
    let readers: Vec<_> = (0..READERS)
        .map(|reader| read(broker, reader as i64 * BATCHES / READERS as i64))
        .collect();
    let mut held = Vec::new();
    for reader in readers {
        held.push(reader.await.unwrap());
    }
    held
}

/// Asserts that concurrent fetches through `broker` stay within its response budget.
async fn they_stay_within_the_budget(broker: &Broker) {
    let held = held_by_readers(broker).await;
    let bytes: usize = held.iter().map(|fetched| fetched.bytes()).sum();
    let metrics = broker.metrics();
    assert_eq!(metrics.response_bytes, bytes as u64);
    assert!(
        bytes as u64 <= metrics.response_bytes_max * 3 / 2,
        "{bytes}"
    );
    assert!(bytes > BATCH_BYTES);
    let hungry = held.iter().filter(|fetched| fetched.bytes() == 0).count();
    assert!(hungry > READERS / 2, "{hungry}");
    drop(held);
    assert_eq!(broker.metrics().response_bytes, 0);
    assert!(read(broker, 0).await.unwrap().bytes() > BATCH_BYTES);
}

#[test]
fn stalled_consumers_stay_within_budget() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async { they_stay_within_the_budget(&filled().await).await });
}

/// Data from another shard is copied into the memory of the shard that received the request.
#[test]
fn cross_shard_fetches_stay_within_budget() {
    let sim = Sim::new(4, SimConfig::default());
    sim.block_on(async {
        let brokers = node::start_shards(2).await;
        fill(&brokers[0]).await;
        let asked = 1 - brokers[0].owner(ID);
        they_stay_within_the_budget(&brokers[asked]).await;
    });
}

#[test]
fn fetch_waiting_for_memory_fails_if_offset_is_deleted() {
    let sim = Sim::new(2, SimConfig::default());
    sim.block_on(async {
        let broker = filled().await;
        let held = held_by_readers(&broker).await;
        let (gone, there) = (read(&broker, BATCHES - 9), read(&broker, BATCHES - 2));
        rt::sleep(Duration::from_millis(100)).await;
        let start = broker
            .partitions
            .delete_records(ID, Offset(BATCHES - 3))
            .await;
        assert_eq!(start, Ok(Offset(BATCHES - 3)));
        drop(held);
        let refused = gone.await.map(|f| f.bytes());
        assert!(
            matches!(refused, Err(PartitionError::OffsetOutOfRange { .. })),
            "{refused:?}"
        );
        let there = there.await.unwrap();
        assert!(there.bytes() > 0 && there.log_start == Offset(BATCHES - 3));
    });
}

/// Disk reads delay journal commits, so less is read at once while the journal is busy.
#[test]
fn disk_reads_shrink_during_journal_commits() {
    let sim = Sim::new(3, SimConfig::default());
    sim.block_on(async {
        let broker = filled().await;
        rt::sleep(Duration::from_millis(100)).await;
        let at_rest = read(&broker, 0).await.unwrap().bytes();
        assert!(at_rest > 4 * BATCH_BYTES, "{at_rest}");
        let batch = Batch::new(1, BATCH_BYTES).encode();
        append(&broker, ID, batch).await.unwrap();
        // Not in the read cache.
        let beside = read(&broker, 8).await.unwrap().bytes();
        assert!(beside > 0 && beside < 2 * BATCH_BYTES, "{beside}");
    });
}

/// A read may return less than the fetch allows. That alone must not delay the response.
#[test]
fn fetch_does_not_wait_when_min_bytes_are_available() {
    let sim = Sim::new(4, SimConfig::default());
    sim.block_on(async {
        let brokers = node::start_shards(2).await;
        create_topic(&brokers[0], ID.topic, "t", 1, 1 << 30).await;
        for n in 0..BATCHES {
            let batch = Batch::new(n as u8, BATCH_BYTES).encode();
            append(&brokers[0], ID, batch).await.unwrap();
        }
        let item = FetchItem {
            partition: ID,
            offset: Offset::ZERO,
            max_bytes: 3 << 20,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
        };
        for broker in &brokers {
            // The disk is read a mebibyte at a time. The newest data is less than the minimum.
            for (offset, min_bytes, waits) in [(0, 2 << 20, false), (BATCHES - 2, 2 << 20, true)] {
                let options = FetchOptions {
                    max_wait: Duration::from_secs(5),
                    min_bytes,
                    max_bytes: 50 << 20,
                    read_committed: false,
                };
                let began = rt::now();
                let item = FetchItem {
                    offset: Offset(offset),
                    ..item
                };
                let fetched = broker
                    .partitions
                    .fetch(vec![item], options)
                    .await
                    .remove(0)
                    .unwrap();
                let took = rt::now() - began;
                assert!(fetched.bytes() >= BATCH_BYTES);
                assert_eq!(took >= Duration::from_secs(5), waits, "{offset}: {took:?}");
            }
        }
    });
}

/// With `write.caching`, an offset may be acknowledged before consumers can read it.
#[test]
fn fetch_waits_at_acknowledged_offset_above_high_watermark() {
    let sim = Sim::new(6, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        let settings = [("write.caching", "true")];
        create_topic_with(&broker, ID.topic, "t", 1, &settings).await;
        // Make flushes lag behind the acknowledgements.
        let (slower_by, lasting) = (Duration::from_millis(20), Duration::from_secs(9));
        Sim::handle().disk().latency_spike(slower_by, lasting);
        for offset in 0..3 {
            let batch = Batch::new(1, 100).encode();
            assert_eq!(append(&broker, ID, batch).await, Ok(offset));
        }
        let latest = OffsetSpec::Latest {
            read_committed: false,
        };
        let readable = broker
            .partitions
            .list_offset(ID, LeaderEpoch::NONE, latest)
            .await
            .unwrap()
            .offset;
        assert!(readable < Offset(3), "{readable}");
        let at_once = node::fetch(&broker, ID, 3).await;
        assert!(at_once.is_ok_and(|batches| batches.is_empty()));
        let next = read(&broker, 3);
        let beyond = read(&broker, 4).await.map(|f| f.bytes());
        assert!(
            matches!(beyond, Err(PartitionError::OffsetOutOfRange { .. })),
            "{beyond:?}"
        );
        rt::sleep(Duration::from_millis(100)).await;
        let batch = Batch::new(1, 100).encode();
        append(&broker, ID, batch).await.unwrap();
        let next = next.await.unwrap();
        assert!(next.bytes() > 100 && next.high_watermark == Offset(4));
    });
}

/// Every startup begins a new leader epoch, even if nothing is appended in it.
#[test]
fn empty_leader_epoch_ends_at_log_end_offset() {
    let sim = Sim::new(5, SimConfig::default());
    let ends = |epochs: &'static [i32]| {
        sim.block_on(async move {
            let broker = start().await;
            if broker.image().topic("t").is_none() {
                create_topic(&broker, ID.topic, "t", 1, 1 << 20).await;
            }
            let mut ends = Vec::new();
            for epoch in epochs {
                let end = broker
                    .partitions
                    .end_of_epoch(ID, LeaderEpoch::NONE, LeaderEpoch(*epoch))
                    .await
                    .unwrap();
                ends.push((end.epoch.0, end.end_offset.0));
            }
            let batch = Batch::new(1, 100).encode();
            if ends.len() == 2 {
                append(&broker, ID, batch).await.unwrap();
            }
            broker.close().await.unwrap();
            ends
        })
    };
    let restart = || sim.crash(CrashPolicy::Process);
    assert_eq!(ends(&[0]), [(0, 0)]);
    restart();
    // This is epoch 1, in which a record is written.
    assert_eq!(ends(&[0, 2]), [(0, 0), (-1, -1)]);
    restart();
    assert_eq!(ends(&[0, 1, 2]), [(0, 0), (1, 1), (2, 1)]);
    restart();
    // Epoch 2 existed but has no records.
    assert_eq!(ends(&[1, 2, 3, 4]), [(1, 1), (1, 1), (3, 1), (-1, -1)]);
}

#[test]
fn sequential_reads_do_not_rescan_from_a_sparse_index_entry() {
    const BATCHES: i64 = 1_000;
    const BATCH_BYTES: usize = 4_200;
    let _shrunk = Capacity::shrink(&[(Capacity::DenseIndexBytes, 1)]);
    let (sim, id) = (
        Sim::new(1, SimConfig::default()),
        PartitionId::new(TopicId([5; 16]), 0),
    );
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker, id.topic, "sparse", 1, 1 << 30).await;
        for _ in 0..BATCHES {
            let batch = Batch::new(1, BATCH_BYTES).encode();
            append(&broker, id, batch).await.unwrap();
        }
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = start().await;
        let (before, mut offsets) = (sim.disk().read_bytes(), [0, BATCHES / 2]);
        while offsets[1] < BATCHES {
            for offset in &mut offsets {
                let batches =
                    node::fetch_at_most(&broker, id, *offset, 64 << 10, |header, _| header);
                let batches = batches.await.unwrap();
                assert_eq!(batches[0].base_offset.0, *offset);
                *offset = batches.last().unwrap().next_offset().0;
            }
        }
        let read = sim.disk().read_bytes() - before;
        assert!(
            read < BATCHES as u64 * BATCH_BYTES as u64 * 14 / 10,
            "{read}"
        );
    });
}

//! Tests of fetches that span shards. Neither the response nor the cost per record may depend on the number of shards.

use crate::node::{self, Batch, append, create_topic, create_topic_with};
use millrace_base::error::PartitionError;
use millrace_engine::api::{Broker, FetchWatch};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::{FetchItem, FetchOptions, Fetched};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::time::Duration;

const TOPIC: TopicId = TopicId([9; 16]);
const PARTITIONS: i32 = 16;
const WAIT: Duration = Duration::from_secs(5);

fn id(index: i32) -> PartitionId {
    PartitionId::new(TOPIC, index)
}

fn item(index: i32, offset: i64, max_bytes: usize) -> FetchItem {
    FetchItem {
        partition: id(index),
        offset: Offset(offset),
        max_bytes,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    }
}

fn options(max_wait: Duration, min_bytes: usize, max_bytes: usize) -> FetchOptions {
    FetchOptions {
        max_wait,
        min_bytes,
        max_bytes,
        read_committed: false,
    }
}

fn all_at(offsets: &[i64]) -> Vec<FetchItem> {
    let items = offsets.iter().zip(0..);
    items
        .map(|(offset, index)| item(index, *offset, 1 << 20))
        .collect()
}

fn sizes(results: Vec<Result<Fetched, PartitionError>>) -> Vec<usize> {
    results
        .into_iter()
        .map(|result| result.unwrap().bytes())
        .collect()
}

fn calls(brokers: &[Broker]) -> u64 {
    brokers
        .iter()
        .map(|broker| broker.metrics().cross_shard_calls)
        .sum()
}

async fn start(shards: usize, partitions: i32) -> Vec<Broker> {
    let brokers = node::start_shards(shards).await;
    create_topic(&brokers[0], TOPIC, "t", partitions, 1 << 30).await;
    brokers
}

/// Whether a broker that reads one partition after the other could have returned `found` bytes for each. `logs` has the sizes of the
/// batches. A read from disk may end early, but not before its first batch.
fn is_sequential(
    logs: &[Vec<usize>],
    items: &[FetchItem],
    max_bytes: usize,
    found: &[usize],
    is_cold: bool,
) -> bool {
    let (mut total, mut is_full) = (0, false);
    items.iter().zip(found).all(|(item, &found)| {
        let batches = &logs[item.partition.index as usize][item.offset.0 as usize..];
        let limit = item.max_bytes.min(max_bytes.saturating_sub(total));
        let mut expected = 0;
        for size in batches {
            if total + expected > 0 && expected + size > limit {
                break;
            }
            expected += size;
        }
        // A response may end at the first batch that only its own limit excludes.
        is_full |= expected == 0 && batches.first().is_some_and(|size| *size <= item.max_bytes);
        total += found;
        found == expected || found < expected && (is_full || is_cold && found > 0)
    })
}

/// Checks random fetches with [`is_sequential`].
fn compare_with_sequential_reads(shards: usize, is_cold: bool) -> Result<(), String> {
    let sim = Sim::new(shards as u64, SimConfig::default());
    let below = |bound: usize| rt::random_u64() as usize % bound;
    let logs = sim.block_on(async {
        let brokers = start(shards, PARTITIONS).await;
        let mut logs = vec![Vec::new(); PARTITIONS as usize];
        for (log, index) in logs.iter_mut().zip(0..) {
            for _ in 0..below(8) {
                let batch = Batch::new(1, [10, 500, 3_000, 80_000][below(4)]).encode();
                log.push(batch.len());
                append(&brokers[0], id(index), batch).await.unwrap();
            }
        }
        if is_cold {
            node::close(&brokers).await;
        }
        logs
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let (brokers, watch) = (node::start_shards(shards).await, FetchWatch::default());
        for _ in 0..60 {
            let random = |index: i32| {
                let offset = below(logs[index as usize].len() + 1) as i64;
                item(index, offset, [0, 600, 5_000, 200_000][below(4)])
            };
            let mut items: Vec<FetchItem> = (0..PARTITIONS).map(random).collect();
            items.rotate_left(below(PARTITIONS as usize));
            let max_bytes = [0, 4_000, 100_000, 3 << 20][below(4)];
            let options = options(Duration::ZERO, 0, max_bytes);
            let fetch = brokers[0]
                .partitions
                .fetch_watched(&watch, items.clone(), options);
            let found = sizes(fetch.await);
            if !is_sequential(&logs, &items, max_bytes, &found, is_cold) {
                return Err(format!(
                    "{shards} shards, {max_bytes} bytes: {found:?} for {items:?}"
                ));
            }
        }
        Ok(())
    })
}

#[test]
fn response_is_filled_in_request_order() {
    for (shards, is_cold) in [
        (1, false),
        (1, true),
        (2, false),
        (2, true),
        (8, false),
        (8, true),
    ] {
        assert_eq!(compare_with_sequential_reads(shards, is_cold), Ok(()));
    }
}

#[test]
fn tailing_costs_two_cross_shard_messages_per_record() {
    for shards in [2, 8, 32] {
        Sim::new(1, SimConfig::default()).block_on(async {
            let (brokers, watch) = (start(shards, 64).await, FetchWatch::default());
            let mut offsets = [0; 64];
            let fetch = |offsets: &[i64], turn: usize, wait| {
                let mut items = all_at(offsets);
                items.rotate_left(turn);
                let partitions = &brokers[0].partitions;
                let fetch = partitions.fetch_watched(&watch, items, options(wait, 1, 1 << 20));
                rt::spawn_joined(Class::Network, fetch)
            };
            fetch(&offsets, 0, Duration::ZERO).await;
            let before = calls(&brokers);
            fetch(&offsets, 0, WAIT).await;
            assert_eq!(calls(&brokers), before, "an idle consumer causes messages");
            for index in 0..64 {
                let (fetched, began) = (fetch(&offsets, index, WAIT), rt::now());
                rt::sleep(Duration::from_millis(1)).await;
                let partition = id(index as i32);
                let owner = &brokers[brokers[0].owner(partition)];
                append(owner, partition, Batch::new(1, 100).encode())
                    .await
                    .unwrap();
                assert!(sizes(fetched.await)[0] > 100 && rt::now() - began < WAIT);
                offsets[index] = 1;
            }
            let messages = calls(&brokers) - before;
            assert!(messages <= 2 * 64, "{messages} on {shards} shards");
        });
    }
}

#[test]
fn fetch_sees_all_acknowledged_changes() -> Result<(), String> {
    Sim::new(2, SimConfig::default()).block_on(async {
        let (brokers, watch) = (start(8, PARTITIONS).await, FetchWatch::default());
        let partitions = &brokers[0].partitions;
        let at_once = options(Duration::ZERO, 0, 1 << 20);
        let fetch = |offsets: &[i64]| partitions.fetch_watched(&watch, all_at(offsets), at_once);
        let mut offsets = [0; PARTITIONS as usize];
        for index in 0..PARTITIONS {
            let at = index as usize;
            fetch(&offsets).await;
            append(&brokers[1], id(index), Batch::new(1, 100).encode()).await?;
            if sizes(fetch(&offsets).await)[at] == 0 {
                return Err(format!("the record of partition {index} is missing"));
            }
            offsets[at] = 1;
            partitions
                .delete_records(id(index), Offset(1))
                .await
                .unwrap();
            let log_start = fetch(&offsets).await.remove(at).unwrap().log_start;
            assert_eq!(log_start, Offset(1));
        }
        Ok(())
    })
}

#[test]
fn min_bytes_is_summed_across_shards_before_reading() {
    Sim::new(3, SimConfig::default()).block_on(async {
        let brokers = start(8, PARTITIONS).await;
        let batch = Batch::new(1, 1_000).encode();
        let (items, began) = (all_at(&[0; PARTITIONS as usize]), rt::now());
        let fetch = brokers[0]
            .partitions
            .fetch(items, options(WAIT, 10 * batch.len(), 1 << 20));
        let fetched = rt::spawn_joined(Class::Network, fetch);
        for index in 0..10 {
            rt::sleep(Duration::from_millis(10)).await;
            assert!(brokers.iter().all(|b| b.metrics().counters.read_bytes == 0));
            append(&brokers[0], id(index), batch.clone()).await.unwrap();
        }
        assert_eq!(sizes(fetched.await).iter().sum::<usize>(), 10 * batch.len());
        assert!(rt::now() - began < WAIT);
    });
}

#[test]
fn unknown_partition_is_watched_once_created() {
    Sim::new(4, SimConfig::default()).block_on(async {
        let (brokers, watch) = (node::start_shards(2).await, FetchWatch::default());
        let items = all_at(&[0; 4]);
        let fetch = || {
            brokers[0]
                .partitions
                .fetch_watched(&watch, items.clone(), options(WAIT, 1, 1 << 20))
        };
        assert!(fetch().await.iter().all(Result::is_err));
        create_topic(&brokers[0], TOPIC, "t", 4, 1 << 30).await;
        let remote = (0..4)
            .find(|index| brokers[0].owner(id(*index)) == 1)
            .unwrap();
        let (fetched, began) = (rt::spawn_joined(Class::Network, fetch()), rt::now());
        rt::sleep(Duration::from_millis(10)).await;
        append(&brokers[1], id(remote), Batch::new(1, 100).encode())
            .await
            .unwrap();
        assert!(sizes(fetched.await)[remote as usize] > 0 && rt::now() - began < WAIT);
    });
}

#[test]
fn memory_reservation_ignores_max_message_bytes() {
    Sim::new(5, SimConfig::default()).block_on(async {
        let brokers = node::start_shards(2).await;
        let settings = [("max.message.bytes", "50000000")];
        create_topic_with(&brokers[0], TOPIC, "t", 4, &settings).await;
        let batch = Batch::new(1, 100_000).encode();
        for index in 0..4 {
            append(&brokers[0], id(index), batch.clone()).await.unwrap();
        }
        let _slow_consumer = brokers[0].hold_response(brokers[0].response_bytes_left() / 2);
        let fetch = brokers[0]
            .partitions
            .fetch(all_at(&[0; 4]), options(WAIT, 1, 50 << 20));
        assert_eq!(sizes(fetch.await), [batch.len(); 4]);
    });
}

#[test]
fn stalled_consumers_stay_within_shard_budget() -> Result<(), String> {
    Sim::new(6, SimConfig::default()).block_on(async {
        let brokers = start(8, PARTITIONS).await;
        for index in 0..PARTITIONS {
            append(&brokers[0], id(index), Batch::new(1, 100_000).encode()).await?;
        }
        let fetch = |_| {
            let items = all_at(&[0; PARTITIONS as usize]);
            brokers[0]
                .partitions
                .fetch(items, options(WAIT, 1, 50 << 20))
        };
        let _responses = rt::join_all((0..20).map(fetch)).await;
        let metrics = brokers[0].metrics();
        if metrics.response_bytes <= metrics.response_bytes_max * 3 / 2 {
            Ok(())
        } else {
            Err(format!("{} bytes", metrics.response_bytes))
        }
    })
}

#[test]
fn cancelled_fetches_stay_within_owner_budget() -> Result<(), String> {
    let sim = Sim::new(7, SimConfig::default());
    sim.block_on(async {
        let brokers = start(2, PARTITIONS).await;
        for index in 0..PARTITIONS {
            let batch = Batch::new(1, 200_000).encode();
            append(&brokers[0], id(index), batch).await.unwrap();
        }
        node::close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let brokers = node::start_shards(2).await;
        sim.disk().latency_spike(WAIT, WAIT);
        for _ in 0..40 {
            let items = all_at(&[0; PARTITIONS as usize]);
            let options = options(WAIT, 1, 50 << 20);
            let fetch = brokers[0].partitions.fetch(items, options);
            assert!(rt::timeout(WAIT / 100, fetch).await.is_none());
        }
        let owner = brokers[1].metrics();
        assert!(owner.response_bytes > 0, "the owner has not begun to read");
        if owner.response_bytes > owner.response_bytes_max * 3 / 2 {
            return Err(format!("{} bytes", owner.response_bytes));
        }
        rt::sleep(4 * WAIT).await;
        for broker in &brokers {
            assert_eq!(broker.metrics().response_bytes, 0);
        }
        Ok(())
    })
}

#[test]
fn shards_do_not_share_the_reference_count_of_their_image() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let brokers = node::start_shards(2).await;
        let check = || {
            let (first, second) = (brokers[0].image(), brokers[1].image());
            assert_eq!(first, second);
            assert!(!std::sync::Arc::ptr_eq(&first, &second));
        };
        check();
        node::create_topic(&brokers[0], TopicId([9; 16]), "t", 1, 1 << 20).await;
        rt::sleep(Duration::from_secs(1)).await;
        check();
    });
}

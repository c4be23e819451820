//! Tests of ListOffsets by timestamp. A lookup must find existing records, and none that is deleted or not yet durable.

use crate::node::{self, Batch, Setup, Topic};
use millrace_base::error::PartitionError;
use millrace_engine::api::Broker;
use millrace_rt as rt;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem, OffsetSpec};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::future::{Future, poll_fn};
use std::task::Poll;
use std::time::Duration;

const TOPIC: TopicId = TopicId([7; 16]);
const RECORDS: i32 = 5;
/// Several segments on disk, and one in memory.
const BATCHES: i64 = 250;
const FIRST_LEFT: i64 = 90;

const NEWEST: OffsetSpec = OffsetSpec::MaxTimestamp {
    read_committed: false,
};

fn since(timestamp_ms: i64) -> OffsetSpec {
    OffsetSpec::At {
        timestamp_ms,
        read_committed: false,
    }
}

const NODE: Setup = Setup {
    config: node::config,
    topics: &[Topic {
        id: TOPIC,
        name: "t",
        partitions: 1,
        settings: &[("message.timestamp.type", "LogAppendTime")],
    }],
};

fn id() -> PartitionId {
    PartitionId::new(TOPIC, 0)
}

fn item() -> AppendItem {
    let batch = Batch {
        records: RECORDS,
        ..Batch::new(0, 39)
    };
    AppendItem {
        partition: id(),
        batch: batch.encode().into(),
    }
}

/// Appends single-record batches. The first has the largest timestamp and is deleted, so a lookup has to scan its whole segment.
async fn fill(broker: &Broker) {
    for n in 0..BATCHES {
        let batch = Batch {
            timestamp_ms: if n == 0 { BATCHES } else { n },
            ..Batch::new(n as u8, 100_000)
        };
        node::append(broker, id(), batch.encode()).await.unwrap();
    }
    assert_eq!(
        broker.partitions.delete_records(id(), Offset(5)).await,
        Ok(Offset(5))
    );
}

async fn offset_of(broker: &Broker, spec: OffsetSpec) -> i64 {
    broker
        .partitions
        .list_offset(id(), LeaderEpoch::NONE, spec)
        .await
        .unwrap()
        .offset
        .0
}

#[test]
fn lookup_finds_rest_of_partly_deleted_batch() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = NODE.start(1).await.remove(0);
        broker.partitions.append(vec![item()], Acks::All).await;
        let at = rt::wall_ms();
        for (before, first) in [(-2, 0), (3, 3)] {
            if before > 0 {
                assert_eq!(
                    broker.partitions.delete_records(id(), Offset(before)).await,
                    Ok(Offset(first))
                );
            }
            assert_eq!(offset_of(&broker, since(at - 1_000)).await, first);
            assert_eq!(offset_of(&broker, NEWEST).await, first);
        }
    });
}

#[test]
fn max_timestamp_ignores_records_not_yet_durable() {
    let sim = Sim::new(2, SimConfig::default());
    sim.block_on(async {
        let broker = NODE.start(1).await.remove(0);
        broker.partitions.append(vec![item()], Acks::All).await;
        rt::sleep(Duration::from_millis(20)).await;
        // In the log, but not flushed.
        let under_way = broker.partitions.append(vec![item()], Acks::All);
        assert_eq!(offset_of(&broker, NEWEST).await, 0);
        under_way.await;
        let second = i64::from(RECORDS);
        assert_eq!(offset_of(&broker, NEWEST).await, second);
    });
}

/// Whenever a segment is deleted during a lookup, no remaining record is skipped.
#[test]
fn segment_deletion_during_lookup_skips_no_record() {
    for micros in (0..400).step_by(40) {
        let sim = Sim::new(3, SimConfig::default());
        let found = sim.block_on(async move {
            let broker = node::start().await;
            node::create_topic(&broker, TOPIC, "t", 1, 8 << 20).await;
            fill(&broker).await;
            let deleting = broker.clone();
            let deleted = rt::spawn_joined(rt::Class::Network, async move {
                deleting
                    .partitions
                    .delete_records(id(), Offset(FIRST_LEFT))
                    .await
            });
            rt::sleep(Duration::from_micros(micros)).await;
            let found = offset_of(&broker, since(FIRST_LEFT)).await;
            assert_eq!(deleted.await, Ok(Offset(FIRST_LEFT)));
            found
        });
        assert_eq!(found, FIRST_LEFT, "{micros} us after it began");
    }
}

/// Starts a node with a slow disk. Also returns the duration of one timestamp lookup.
async fn slow(shards: usize) -> (Vec<Broker>, Duration) {
    let brokers = node::start_shards(shards).await;
    node::create_topic(&brokers[0], TOPIC, "t", 1, 8 << 20).await;
    fill(&brokers[0]).await;
    let disk = Sim::handle().disk();
    disk.latency_spike(Duration::from_secs(1), Duration::from_secs(100_000));
    let begun = rt::now();
    assert_eq!(look(&brokers[0]).await, Ok(FIRST_LEFT));
    let alone = rt::now().since(begun);
    assert!(alone > Duration::from_secs(5), "{alone:?}");
    (brokers, alone)
}

async fn look(broker: &Broker) -> Result<i64, PartitionError> {
    let found = broker
        .partitions
        .list_offset(id(), LeaderEpoch::NONE, since(FIRST_LEFT));
    Ok(found.await?.offset.0)
}

#[test]
fn cancelled_lookups_do_not_delay_others() {
    for (shards, asking) in [(1, 0), (2, 0), (2, 1)] {
        let sim = Sim::new(4, SimConfig::default());
        sim.block_on(async move {
            let (brokers, alone) = slow(shards).await;
            let mut given_up: Vec<_> = (0..100).map(|_| Box::pin(look(&brokers[asking]))).collect();
            let begin = poll_fn(|cx| {
                for search in &mut given_up {
                    assert!(search.as_mut().poll(cx).is_pending());
                }
                Poll::<()>::Pending
            });
            assert!(rt::timeout(alone / 4, begin).await.is_none());
            drop(given_up);
            let begun = rt::now();
            assert_eq!(look(&brokers[0]).await, Ok(FIRST_LEFT));
            // Reads that had begun when the lookups were dropped still complete.
            let waited = rt::now().since(begun);
            assert!(
                waited < alone + Duration::from_secs(3),
                "{waited:?} and {alone:?}"
            );
        });
    }
}

#[test]
fn lookup_fails_on_shutdown() {
    for (shards, asking) in [(1, 0), (2, 0), (2, 1)] {
        let sim = Sim::new(5, SimConfig::default());
        sim.block_on(async move {
            let (brokers, alone) = slow(shards).await;
            let asker = brokers[asking].clone();
            let search = rt::spawn_joined(rt::Class::Network, async move { look(&asker).await });
            rt::sleep(alone / 4).await;
            let begun = rt::now();
            let closed =
                rt::spawn_joined(
                    rt::Class::Network,
                    async move { node::close(&brokers).await },
                );
            assert_eq!(search.await, Err(PartitionError::Stopping));
            let waited = rt::now().since(begun);
            assert!(waited < alone / 2, "{waited:?} and {alone:?}");
            closed.await;
        });
    }
}

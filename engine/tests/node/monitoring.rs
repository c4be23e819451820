//! Tests of record scans and traffic counters.

use crate::node::{self, Batch, Setup, Topic};
use millrace_engine::api::{Broker, ScannedRecord, Traffic};
use millrace_rt as rt;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_types::{Offset, PartitionId, TopicId};
use std::ops::ControlFlow;

const ID: PartitionId = PartitionId {
    topic: TopicId([7; 16]),
    index: 0,
};
const NODE: Setup = Setup {
    config: node::config,
    topics: &[Topic {
        id: ID.topic,
        name: "t",
        partitions: 2,
        settings: node::KEEP_ALL,
    }],
};

/// Appends batches of five records, and returns their size.
async fn fill(broker: &Broker, batches: u64) -> u64 {
    let batch = Batch {
        records: 5,
        ..Batch::new(1, 100_000)
    }
    .encode();
    for _ in 0..batches {
        node::append(broker, ID, batch.clone()).await.unwrap();
    }
    batches * batch.len() as u64
}

#[test]
fn resumed_scans_visit_each_offset_once_on_disk_and_in_memory() {
    for seed in 0..8 {
        Sim::new(seed, SimConfig::default()).block_on(async move {
            let brokers = NODE.start(1).await;
            fill(&brokers[0], 80).await;
            node::close(&brokers).await;
            let broker = node::start().await;
            fill(&broker, 20).await;
            assert_eq!(
                broker.partitions.delete_records(ID, Offset(7)).await,
                Ok(Offset(7))
            );
            let (start, end) = (
                (rt::random_u64() % 20) as i64,
                480 + (rt::random_u64() % 40) as i64,
            );
            let (mut next, mut seen) = (Offset(start), Vec::new());
            while next.0 < end.min(500) {
                let mut visit = |record: &ScannedRecord<'_>| {
                    seen.push(record.offset.0);
                    if rt::random_u64().is_multiple_of(30) {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    }
                };
                let bytes_max = 1 + rt::random_u64() % 400_000;
                let progress = broker
                    .monitoring
                    .scan(ID, next..Offset(end), bytes_max, &mut visit)
                    .await
                    .unwrap();
                assert!(
                    progress.next > next && progress.bytes < bytes_max + 101_000,
                    "seed {seed}: {progress:?}"
                );
                next = progress.next;
            }
            assert_eq!(
                seen,
                Vec::from_iter(start.max(7)..end.min(500)),
                "seed {seed}"
            );
        });
    }
}

#[test]
fn traffic_is_reported_once_and_only_for_active_partitions() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let broker = NODE.start(1).await.remove(0);
        let bytes = fill(&broker, 3).await;
        assert_eq!(node::read(&broker, ID, 2).await.len(), 3);
        let expected = Traffic {
            bytes_in: bytes,
            bytes_out: bytes,
            records_in: 15,
            records_out: 13,
        };
        assert_eq!(broker.monitoring.take_traffic(), [(ID, expected)]);
        assert_eq!(broker.monitoring.take_traffic(), []);
        let bytes_in = fill(&broker, 1).await;
        assert_eq!(
            broker.monitoring.take_traffic(),
            [(
                ID,
                Traffic {
                    bytes_in,
                    records_in: 5,
                    ..Traffic::default()
                }
            )]
        );
    });
}

//! Benchmarks `Broker::append`, which copies a produce request into the journal's buffer before it returns.
//!
//! Journal writes go to the simulated disk between the timed intervals.

use crate::batches::{BATCH_BYTES, batch};
use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, Throughput};
use futures_lite::future::poll_once;
use millrace_engine::api::{Broker, EngineConfig, Mailboxes};
use millrace_meta::{Command, Overrides};
use millrace_rt::sim::{Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem, AppendResult};
use millrace_types::limits::COMMIT_BYTES;
use millrace_types::{PartitionId, TopicId};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 16;

/// Maximum requests per timed interval. They share a journal commit, as on a busy broker.
const STRETCH_MAX: u64 = 64;

pub fn hand_over(c: &mut Criterion) {
    let config = SimConfig {
        // A benchmark polls many times without being in a busy loop.
        polls_max: u64::MAX,
        ..SimConfig::default()
    };
    let sim = Sim::new(1, config);
    let boxes = Mailboxes::new(1);
    let broker = sim.block_on(start(boxes.clone()));

    let mut group = c.benchmark_group("append");
    let kib = (BATCH_BYTES >> 10) as i32;
    for (partitions, records, value_bytes) in [(1, 1, 100), (1, kib, 1024), (PARTITIONS, 4, 1024)] {
        let batch = Bytes::from(batch(records, value_bytes));
        let bytes = batch.len() * partitions as usize;
        let name = format!("{records} of {value_bytes} B to {partitions}");
        group.throughput(Throughput::Bytes(bytes as u64));
        group.bench_function(BenchmarkId::from_parameter(name), |b| {
            let stretch = STRETCH_MAX.min((COMMIT_BYTES / 2 / bytes) as u64);
            b.iter_custom(|requests| {
                sim.block_on(timed(&broker, requests, stretch, partitions, &batch))
            });
        });
    }
    group.finish();

    boxes.handle().stop();
    sim.block_on(broker.close()).expect("a clean stop");
}

async fn start(boxes: Arc<Mailboxes>) -> Broker {
    let mut config = EngineConfig::new("/data".into());
    config.memory_bytes = 64 << 20;
    // The simulated disk is in memory, so let retention delete records soon (in simulated time).
    config.retention_check = Some(Duration::from_millis(50));
    let broker = Broker::start(config, 0, boxes)
        .await
        .expect("an empty disk");
    let settings = [
        ("segment.bytes", "4194304"),
        ("retention.bytes", "4194304"),
        ("file.delete.delay.ms", "0"),
    ];
    let owned = |(name, value): (&str, &str)| (name.to_string(), value.to_string());
    let topic = Command::CreateTopic {
        id: topic_id(),
        name: "t".into(),
        internal: false,
        partitions: PARTITIONS,
        replication_factor: 1,
        has_automatic_replicas: false,
        assignment: Vec::new(),
        overrides: settings.map(owned).into_iter().collect::<Overrides>(),
    };
    broker.metadata.propose(topic).await.expect("a new topic");
    broker
}

/// The time to submit `requests` requests, each with one batch for each of `partitions` partitions.
async fn timed(
    broker: &Broker,
    requests: u64,
    stretch: u64,
    partitions: i32,
    batch: &Bytes,
) -> Duration {
    let mut spent = Duration::ZERO;
    let mut left = requests;
    while left > 0 {
        let count = left.min(stretch);
        let requests: Vec<_> = (0..count).map(|_| request(partitions, batch)).collect();
        let mut answers = Vec::with_capacity(count as usize);
        let begun = Instant::now();
        // With acks=0, the response is ready as soon as the batches are appended.
        let append = |items| broker.partitions.append(items, Acks::None);
        answers.extend(requests.into_iter().map(append));
        let took = begun.elapsed();
        // A request delayed by backpressure does its work outside the timed interval, so such an interval is discarded.
        if taken_at_once(answers).await {
            spent += took;
            left -= count;
        }
        // Wait for the journal flush, so that the next interval starts a new commit.
        check(broker.partitions.append(request(1, batch), Acks::All).await);
    }
    spent
}

async fn taken_at_once(answers: Vec<impl Future<Output = Vec<AppendResult>>>) -> bool {
    let mut at_once = true;
    for answer in answers {
        let mut answer = pin!(answer);
        match poll_once(answer.as_mut()).await {
            Some(results) => check(results),
            None => {
                at_once = false;
                check(answer.await);
            }
        }
    }
    at_once
}

fn check(results: Vec<AppendResult>) {
    for result in results {
        result.expect("there is room on the disk");
    }
}

fn request(partitions: i32, batch: &Bytes) -> Vec<AppendItem> {
    let item = |index| AppendItem {
        partition: PartitionId::new(topic_id(), index),
        batch: batch.clone(),
    };
    (0..partitions).map(item).collect()
}

fn topic_id() -> TopicId {
    TopicId::from_random(1, 1)
}

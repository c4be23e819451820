//! Tests of a node that cannot open files. `bin/tests/serve` tests real resource limits.
//!
//! A node that runs out of file descriptors must keep every acknowledged record and recover without a restart.

use crate::disk_space::wait_until;
use crate::node::{Batch, append, close, config, create_topic, read, start_with};
use millrace_engine::api::{Broker, EngineConfig, OnFatal, SmallParts};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, ResourceShortage};
use millrace_types::{PartitionId, TopicId};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const BEFORE: TopicId = TopicId([1; 16]);
const DURING: TopicId = TopicId([2; 16]);

fn strict() -> EngineConfig {
    EngineConfig {
        on_fatal: OnFatal::new(|reason| panic!("fatal error: {reason}")),
        scrub_bytes_per_second: 1 << 30,
        scrub_pause: Duration::from_secs(5),
        small: Some(SmallParts {
            journal_file_bytes: 256 << 10,
            journal_files_max: 3,
            backlog_bytes_max: 128 << 10,
            cache_bytes: 256 << 10,
            file_syncs_max: 32,
        }),
        ..config()
    }
}

/// Appends up to `most` batches, until one is rejected or not acknowledged within 30 s. Returns the acknowledged offsets.
async fn fill(broker: &Broker, id: PartitionId, most: usize) -> Vec<i64> {
    let mut taken = Vec::new();
    while taken.len() < most {
        let appended = append(broker, id, Batch::new(7, 4_000).encode());
        match rt::timeout(Duration::from_secs(30), appended).await {
            Some(Ok(offset)) => taken.push(offset),
            Some(Err(_)) | None => break,
        }
    }
    taken
}

#[test]
fn node_recovers_from_file_descriptor_exhaustion() {
    for seed in 0..4 {
        let sim = Sim::new(seed, SimConfig::default());
        let (before, during) = (PartitionId::new(BEFORE, 0), PartitionId::new(DURING, 0));
        let inner = sim.clone();
        let mut acked = sim.block_on(async {
            let brokers = start_with(strict(), 1).await;
            let (broker, disk) = (&brokers[0], inner.disk());
            create_topic(broker, BEFORE, "before", 1, 1 << 20).await;
            let mut acked = fill(broker, before, 600).await;
            disk.use_up_descriptors(true);
            // Requests that only need open files succeed.
            create_topic(broker, DURING, "during", 1, 1 << 20).await;
            broker.metadata.new_producer_id().await.expect("an id");
            let more = fill(broker, before, 1_000).await;
            assert!(more.len() < 1_000, "the journal must fill up");
            acked.extend(more);
            let lacks = || broker.metrics().lacks;
            wait_until("the shortage is reported", 120, || {
                lacks() == [ResourceShortage::Descriptors]
            })
            .await;
            rt::sleep(Duration::from_secs(10)).await;
            disk.use_up_descriptors(false);
            wait_until("the shortage ends", 120, || lacks().is_empty()).await;
            let more = fill(broker, before, 300).await;
            assert_eq!(more.len(), 300, "appends go on");
            acked.extend(more);
            assert_eq!(fill(broker, during, 50).await.len(), 50);
            rt::sleep(Duration::from_secs(12)).await;
            let damaged = broker.metrics().counters.scrub_damaged_blocks;
            assert_eq!(damaged, 0, "a segment that cannot be opened is not damaged");
            if seed % 2 == 0 {
                close(&brokers).await;
            }
            acked
        });
        sim.crash(CrashPolicy::KINDS[seed as usize % 4]);
        sim.block_on(async {
            let brokers = start_with(strict(), 1).await;
            let there = read(&brokers[0], before, 0).await;
            acked.retain(|offset| !there.iter().any(|(at, _)| at == offset));
            assert!(acked.is_empty(), "lost: {acked:?}");
            assert_eq!(read(&brokers[0], during, 0).await.len(), 50);
        });
    }
}

/// Without its metadata file, a node would keep serving but could never add a topic, producer or group.
#[test]
fn missing_metadata_file_is_fatal() {
    let told = Arc::new(Mutex::new(Vec::new()));
    let reasons = told.clone();
    let config = EngineConfig {
        on_fatal: OnFatal::new(move |reason| reasons.lock().unwrap().push(reason.to_string())),
        ..config()
    };
    Sim::new(1, SimConfig::default()).block_on(async {
        let brokers = start_with(config, 1).await;
        let file = Path::new("/data/meta/metadata");
        rt::fs::remove_file(file).await.unwrap();
        let refused = brokers[0].metadata.new_producer_id().await.unwrap_err();
        assert!(
            refused.to_string().contains("/data/meta/metadata"),
            "{refused}"
        );
        wait_until("the fatal error is reported", 120, || {
            !told.lock().unwrap().is_empty()
        })
        .await;
    });
    let told = told.lock().unwrap();
    assert_eq!(told.len(), 1);
    assert!(told[0].contains("/data/meta/metadata"), "{told:?}");
}

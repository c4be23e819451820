//! Tests of recovery from journal commits that are corrupt or larger than the current memory allows.
//!
//! A partition is served in full only if it provably lost nothing, and `verify` must agree with the next startup.

use crate::node::{self, Batch, append, create_topic, fetch, read, start, verify};
use millrace_engine::api::Broker;
use millrace_engine::offline::inspect::{Finding, Subject};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::Path;

const TOPIC: TopicId = TopicId([6; 16]);
const JOURNAL: &str = "/data/journal/g1-s0/000000.journal";
/// Several blocks, so that each batch's value fills at least one.
const BYTES: usize = 20_000;

const fn partition(index: i32) -> PartitionId {
    PartitionId::new(TOPIC, index)
}

/// Appends a batch to each of `partitions`, each in its own commit, filled with its index in the list.
async fn commits(broker: &Broker, partitions: &[i32]) {
    for (place, index) in partitions.iter().enumerate() {
        let batch = Batch::new(1 + place as u8, BYTES).encode();
        append(broker, partition(*index), batch).await.unwrap();
    }
}

/// Flips a bit in the batch that `commits` sent with index `place`.
fn damage(sim: &Sim, place: usize) {
    let content = sim.disk().read_raw(Path::new(JOURNAL)).unwrap();
    let whole = |block: &[u8]| block.iter().all(|b| *b == 1 + place as u8);
    let block = content.chunks(4_096).position(whole).expect("exists");
    sim.disk()
        .flip_bit(Path::new(JOURNAL), block as u64 * 4_096 + 100, 3);
}

/// Partitions that may have lost records according to `verify`, with the first affected offset.
fn lost(findings: &[Finding]) -> Vec<(i32, i64)> {
    let about = |f: &Finding| match f.subject {
        Subject::Records { partition, from } => Some((partition.index, from.0)),
        _ => None,
    };
    findings.iter().filter_map(about).collect()
}

/// Returns the readable offsets. With `below`, asserts that appends and a fetch at that offset fail as corrupt; without, that an append
/// succeeds.
async fn state(broker: &Broker, index: i32, below: Option<i64>) -> Vec<i64> {
    let id = partition(index);
    let more = append(broker, id, Batch::new(99, 10).encode()).await;
    let Some(below) = below else {
        more.unwrap();
        return read(broker, id, 0).await.iter().map(|b| b.0).collect();
    };
    assert!(more.unwrap_err().contains("corrupt"));
    assert!(
        fetch(broker, id, below)
            .await
            .unwrap_err()
            .contains("corrupt")
    );
    let mut offsets = Vec::new();
    while (offsets.len() as i64) < below {
        let batches = fetch(broker, id, offsets.len() as i64).await.unwrap();
        offsets.extend(batches.iter().map(|b| b.base_offset.0));
    }
    offsets
}

#[test]
fn second_corrupt_commit_invalidates_earlier_proof_of_completeness() {
    let sim = Sim::new(11, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker, TOPIC, "t", 4, 1 << 30).await;
        commits(&broker, &[0, 1, 2, 3, 0, 1, 1, 2, 2, 0, 2]).await;
    });
    sim.crash(CrashPolicy::Process);
    // The second batch of partition 0 and the third of partition 1, whose second batch lies between the two.
    damage(&sim, 4);
    damage(&sim, 6);

    let (findings, _) = sim.block_on(verify());
    assert_eq!(lost(&findings), [(0, 1), (1, 2), (3, 1)], "{findings:?}");
    for round in 0..2 {
        sim.block_on(async move {
            let broker = start().await;
            assert_eq!(state(&broker, 0, Some(1)).await, [0]);
            assert_eq!(state(&broker, 1, Some(2)).await, [0, 1]);
            let whole: Vec<i64> = (0..5 + round).collect();
            assert_eq!(state(&broker, 2, None).await, whole);
            assert_eq!(state(&broker, 3, Some(1)).await, [0]);
        });
        sim.crash(CrashPolicy::Process);
    }
}

/// The size of journal files depends on the memory, and a commit never exceeds one file.
#[test]
fn large_commit_is_recovered_with_less_memory() {
    const LARGE: usize = 20 << 20;
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let mut config = node::config();
        config.memory_bytes = 1 << 30;
        let broker = node::start_with(config, 1).await.remove(0);
        let settings = [("max.message.bytes", "33554432")];
        node::create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
        let batch = Batch::new(1, LARGE).encode();
        append(&broker, partition(0), batch).await.unwrap();
    });
    sim.crash(CrashPolicy::POWER);
    for shards in [2, 1] {
        sim.block_on(async move {
            let brokers = node::start_shards(shards).await;
            let latest = OffsetSpec::Latest {
                read_committed: false,
            };
            let end = brokers[0]
                .partitions
                .list_offset(partition(0), LeaderEpoch::NONE, latest)
                .await;
            assert_eq!(end.unwrap().offset, Offset(1));
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
    }
    let (findings, _) = sim.block_on(verify());
    assert!(findings.is_empty(), "{findings:?}");
}

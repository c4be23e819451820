//! Tests of corruption in a partition's active segment and its indexes.
//!
//! Only the corrupt records are lost: no corrupt byte is served, other partitions are unaffected, and appends never hang.

use crate::node::{Batch, append, create_topic, fetch, read, start};
use millrace_engine::api::Broker;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

const HIT: PartitionId = PartitionId::new(TopicId([5; 16]), 0);
const WHOLE: PartitionId = PartitionId::new(TopicId([5; 16]), 1);
const BATCHES: i64 = 100;
/// In virtual time. An append that takes longer would never complete.
const PATIENCE: Duration = Duration::from_secs(600);

/// Large enough that the first segment never rolls.
const SEGMENT_BYTES: u64 = 1 << 30;

/// Appends to both partitions in turn, several times the size of the journal.
async fn fill(broker: &Broker) {
    fill_some(broker, BATCHES, &[HIT, WHOLE]).await;
}

async fn fill_some(broker: &Broker, batches: i64, partitions: &[PartitionId]) {
    for n in 0..batches {
        for id in partitions.iter().copied() {
            let bytes = 70_000 + 777 * n as usize;
            let append = append(broker, id, Batch::new(n as u8, bytes).encode());
            let done = rt::timeout(PATIENCE, append)
                .await
                .expect("the request timed out");
            done.unwrap_or_else(|e| panic!("{id}: {e}"));
        }
    }
}

fn newest_segment(sim: &Sim) -> PathBuf {
    let files = sim.disk().files();
    let logs = files.into_iter().filter(|f| {
        f.parent() == Some(Path::new("/data/topics/t-0"))
            && f.extension().is_some_and(|e| e == "log")
    });
    logs.max().expect("a segment")
}

/// Corrupts the second half of the segment and leaves the first readable. Only the checkpoint records where the segment ends.
fn damage_the_end(sim: &Sim, file: &Path) {
    let content = sim.disk().read_raw(file).expect("exists");
    let written = content.iter().rposition(|b| *b != 0).expect("not empty") as u64;
    for block in written / 8_192..=written / 4_096 {
        sim.disk().flip_bit(file, block * 4_096, 3);
    }
}

/// The readable offsets of the corrupt partition in order, and the number of failed fetches.
async fn read_around(broker: &Broker, end: i64) -> (Vec<i64>, usize) {
    let (mut found, mut refused, mut offset) = (Vec::new(), 0, 0);
    while offset < end {
        match fetch(broker, HIT, offset).await {
            Ok(batches) => {
                let last = batches.last().expect("below the end there is a batch");
                found.extend(
                    batches
                        .iter()
                        .map(|b| b.base_offset.0)
                        .filter(|o| *o >= offset),
                );
                offset = last.next_offset().0;
            }
            Err(error) => {
                assert!(error.contains("corrupt"), "{error}");
                refused += 1;
                offset += 1;
            }
        }
    }
    (found, refused)
}

async fn the_other_is_whole(broker: &Broker, end: i64) {
    let offsets: Vec<i64> = read(broker, WHOLE, 0).await.iter().map(|b| b.0).collect();
    assert_eq!(offsets, (0..end).collect::<Vec<_>>());
}

/// Ten batches on disk. The last block is padded because the journal files that held it were reused.
async fn ten_and_a_padded_block(broker: &Broker) {
    create_topic(broker, HIT.topic, "t", 2, SEGMENT_BYTES).await;
    fill_some(broker, 10, &[HIT]).await;
    fill_some(broker, BATCHES, &[WHOLE]).await;
}

/// Checks that `HIT` has `hit` batches, except for some of the first ten, and that `WHOLE` has `whole`.
fn only_the_damage_is_lost(sim: &Sim, hit: i64, whole: i64) {
    for round in 0..2 {
        sim.block_on(async move {
            let broker = start().await;
            the_other_is_whole(&broker, whole + BATCHES * round).await;
            let end = hit + BATCHES * round;
            let (found, refused) = read_around(&broker, end).await;
            assert_eq!(found.len() + refused, end as usize);
            assert!((1..=6).contains(&refused), "{refused} of the first ten");
            fill(&broker).await;
        });
        sim.crash(CrashPolicy::Process);
    }
}

#[test]
fn corrupt_blocks_at_crash_recovery_lose_no_other_records() {
    let sim = Sim::new(7, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        ten_and_a_padded_block(&broker).await;
        fill_some(&broker, 3, &[HIT]).await;
    });
    sim.crash(CrashPolicy::Process);
    damage_the_end(&sim, &newest_segment(&sim));
    only_the_damage_is_lost(&sim, 13, BATCHES);
}

#[test]
fn block_corrupted_at_runtime_does_not_stall_writeback() {
    let sim = Sim::new(8, SimConfig::default());
    let serving = sim.clone();
    sim.block_on(async move {
        let broker = start().await;
        ten_and_a_padded_block(&broker).await;
        damage_the_end(&serving, &newest_segment(&serving));
        for _ in 0..3 {
            fill_some(&broker, 10, &[HIT]).await;
            fill_some(&broker, BATCHES, &[WHOLE]).await;
        }
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    only_the_damage_is_lost(&sim, 40, 4 * BATCHES);
}

#[test]
fn missing_segment_takes_only_its_partition_offline() {
    let sim = Sim::new(9, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker, HIT.topic, "t", 2, SEGMENT_BYTES).await;
        fill(&broker).await;
    });
    sim.crash(CrashPolicy::Process);
    let lost = newest_segment(&sim);
    sim.block_on(async move { rt::fs::remove_file(&lost).await })
        .unwrap();
    for round in 1..4 {
        sim.block_on(async move {
            let broker = start().await;
            the_other_is_whole(&broker, BATCHES * round).await;
            let refused = fetch(&broker, HIT, 0).await.unwrap_err();
            assert!(refused.contains("corrupt"), "{refused}");
            for n in 0..BATCHES {
                let batch = Batch::new(n as u8, 100_000).encode();
                let refused = append(&broker, HIT, batch.clone()).await.unwrap_err();
                assert!(refused.contains("corrupt"), "{refused}");
                append(&broker, WHOLE, batch).await.unwrap();
            }
        });
        sim.crash(CrashPolicy::Process);
    }
}

#[test]
fn fetch_fails_beyond_end_of_truncated_segment() {
    let sim = Sim::new(10, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        ten_and_a_padded_block(&broker).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let file = newest_segment(&sim);
    let content = sim.disk().read_raw(&file).expect("exists");
    sim.disk().write_raw(&file, &content[..content.len() / 2]);
    sim.block_on(async {
        let broker = start().await;
        the_other_is_whole(&broker, BATCHES).await;
        for offset in 0..10 {
            let fetch = fetch(&broker, HIT, offset);
            let found = rt::timeout(PATIENCE, fetch)
                .await
                .expect("the request timed out");
            assert_eq!(found.is_ok(), offset < 5, "offset {offset}: {found:?}");
        }
    });
}

/// With leader epoch 2, the bytes that start one byte before a batch also parse as a batch header.
#[test]
fn index_entry_off_by_one_byte_hides_no_batch() {
    let sim = Sim::new(11, SimConfig::default());
    for life in 0..3 {
        sim.block_on(async move {
            let broker = start().await;
            if life == 0 {
                create_topic(&broker, HIT.topic, "t", 2, 1 << 20).await;
            }
            fill(&broker).await;
            broker.close().await.unwrap();
        });
        sim.crash(CrashPolicy::Process);
    }
    let files = sim.disk().files().into_iter();
    let indexes = files.filter(|f| f.extension().is_some_and(|e| e == "index"));
    for file in indexes {
        let mut content = sim.disk().read_raw(&file).unwrap();
        for entry in content.as_chunks_mut::<8>().0 {
            let position = u32::from_be_bytes(entry[4..].try_into().unwrap());
            entry[4..].copy_from_slice(&position.saturating_sub(1).to_be_bytes());
        }
        sim.disk().write_raw(&file, &content);
    }
    sim.block_on(async {
        let broker = start().await;
        for id in [HIT, WHOLE] {
            let mut epochs = Vec::new();
            for offset in 0..3 * BATCHES {
                let batches = fetch(&broker, id, offset).await.unwrap();
                assert_eq!(batches[0].base_offset, Offset(offset));
                epochs.push(batches[0].leader_epoch);
            }
            assert!(epochs.contains(&LeaderEpoch(2)), "{epochs:?}");
        }
    });
}

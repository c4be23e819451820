//! Tests of which carry-over in a journal restores the last block of a segment. `verify` must agree with the next startup.

use crate::node::{Batch, append, create_topic, damaged_files, fetch, start, verify};
use millrace_engine::offline::inspect::{Finding, Level};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::journal::entry::{
    CarryOver, CommitHeader, EntryHeader, EntryKind, HEADER_BYTES, body_crc,
};
use millrace_storage::manifest::Manifest;
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::{Path, PathBuf};

const TOPIC: TopicId = TopicId([4; 16]);
const PARTITION: PartitionId = PartitionId::new(TOPIC, 0);
const JOURNAL: &str = "/data/journal/g1-s0/000000.journal";
const SEGMENT: &str = "/data/topics/t-0/00000000000000000000.log";

/// A stopped node whose only segment holds one small batch. Also returns the bytes of that segment.
fn stopped() -> (Sim, Vec<u8>) {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = start().await;
        create_topic(&broker, TOPIC, "t", 1, 1 << 20).await;
        let batch = Batch::new(1, 500).encode();
        append(&broker, PARTITION, batch).await.unwrap();
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let segment = sim.disk().read_raw(Path::new(SEGMENT)).unwrap();
    (sim, segment)
}

fn carry_over(block_position: u64, bytes: &[u8]) -> CarryOver {
    CarryOver {
        segment_base: Offset::ZERO,
        block_position,
        bytes: bytes.to_vec(),
    }
}

/// Makes the stop a crash. The checkpoint is of `truncation_generation`, and the journal holds `carry_overs` of generation 0.
fn crash_with(sim: &Sim, truncation_generation: u32, carry_overs: &[CarryOver]) {
    let checkpoint = sim.block_on(async move {
        let data = Path::new("/data");
        let mut manifest = Manifest::read(data).await.unwrap().unwrap();
        manifest.clean = false;
        manifest.write(data).await.unwrap();
        let mut checkpoint = Checkpoint::read(data, 1, 0).await.unwrap();
        for state in checkpoint
            .partitions
            .iter_mut()
            .filter(|s| s.id == PARTITION)
        {
            state.truncation_generation = truncation_generation;
        }
        checkpoint.write(data, 0).await.unwrap();
        checkpoint
    });
    let mut body = Vec::new();
    for payload in carry_overs.iter().map(CarryOver::encode) {
        let entry = EntryHeader {
            kind: EntryKind::CarryOver,
            partition: PARTITION,
            leader_epoch: LeaderEpoch::NONE,
            truncation_generation: 0,
            base_offset: Offset(1),
            skipped: 0,
            payload_bytes: payload.len() as u32,
        };
        body.extend(entry.encode());
        body.extend(payload);
    }
    let header = CommitHeader {
        generation: checkpoint.generation,
        sequence: checkpoint.replay_from,
        position: 0,
        durable_sequence: JournalSequence::NONE,
        body_bytes: body.len() as u32,
        body_crc: body_crc(checkpoint.journal, &body),
        previous_crc: 0,
    };
    let mut journal = sim.disk().read_raw(Path::new(JOURNAL)).unwrap();
    journal.fill(0);
    header.encode(checkpoint.journal, &mut journal);
    journal[HEADER_BYTES..][..body.len()].copy_from_slice(&body);
    sim.disk().write_raw(Path::new(JOURNAL), &journal);
}

/// Asserts that `verify` finds no corruption, and that the node starts with a readable segment of these bytes.
fn assert_recovers(sim: &Sim, segment: &[u8]) {
    let (findings, _) = sim.block_on(verify());
    assert!(damaged_files(&findings).is_empty(), "{findings:?}");
    let batches = sim.block_on(async { fetch(&start().await, PARTITION, 0).await });
    assert_eq!(sim.disk().read_raw(Path::new(SEGMENT)).unwrap(), segment);
    assert_eq!(batches.unwrap().len(), 1);
}

#[test]
fn carry_over_of_a_removed_segment_does_not_overwrite_its_successor() {
    let (sim, segment) = stopped();
    crash_with(&sim, 1, &[carry_over(0, &[9; 1_000])]);
    assert_recovers(&sim, &segment);
}

#[test]
fn verify_does_not_count_on_the_carry_over_of_a_removed_segment() {
    let (sim, _) = stopped();
    crash_with(&sim, 1, &[carry_over(0, &[9; 1_000])]);
    sim.disk().flip_bit(Path::new(SEGMENT), 300, 3);
    let (findings, _) = sim.block_on(verify());
    let is_torn = |f: &Finding| f.level == Level::TornTail && f.file == Path::new(SEGMENT);
    assert!(!findings.iter().any(is_torn), "{findings:?}");
    assert!(
        damaged_files(&findings).contains(&PathBuf::from(SEGMENT)),
        "{findings:?}"
    );
}

#[test]
fn carry_over_restores_a_torn_block_that_a_truncation_kept() {
    let (sim, segment) = stopped();
    crash_with(&sim, 1, &[carry_over(0, &segment)]);
    sim.disk().write_raw(Path::new(SEGMENT), &[9; 4_096]);
    assert_recovers(&sim, &segment);
}

#[test]
fn carry_over_of_a_later_block_does_not_displace_that_of_the_checkpointed_one() {
    let (sim, segment) = stopped();
    crash_with(
        &sim,
        0,
        &[carry_over(0, &segment), carry_over(4_096, &[9; 100])],
    );
    let mut grown = segment.clone();
    grown.resize(2 * 4_096, 9);
    sim.disk().write_raw(Path::new(SEGMENT), &grown);
    assert_recovers(&sim, &segment);
}

#[test]
fn writeback_copies_a_partial_block_to_the_journal() {
    let (sim, segment) = stopped();
    sim.block_on(async {
        let broker = start().await;
        let batch = Batch::new(1, 500).encode();
        append(&broker, PARTITION, batch).await.unwrap();
        broker.close().await.unwrap();
    });
    let (disk, entry) = (sim.disk(), carry_over(0, &segment[..500]).encode());
    let mut journals = disk.files();
    journals.retain(|path| path.starts_with("/data/journal"));
    let has_entry = |path: &PathBuf| {
        let journal = disk.read_raw(path).unwrap();
        journal.windows(entry.len()).any(|bytes| bytes == entry)
    };
    assert!(journals.iter().any(has_entry), "{journals:?}");
}

//! Tests of writeback that is held up by one log, while another keeps filling the journal.

use super::*;
use crate::api::{EngineConfig, Mailboxes, SmallParts};
use crate::node::{self, ShardShutdown};
use crate::services::partitions::clock_now;
use millrace_meta::Command;
use millrace_records::build;
use millrace_rt::Joined;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::log::truncate::TruncationReason;
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::{Offset, PartitionId, TopicId};
use std::path::Path;

const HOME: &str = "/data";
const DISK: &str = "/disk2";
/// In [`DISK`].
const MOVED: PartitionId = PartitionId::new(TopicId([1; 16]), 0);
const BUSY: PartitionId = PartitionId::new(TopicId([2; 16]), 0);
const STALL: Duration = Duration::from_secs(600);
const MOMENT: Duration = Duration::from_millis(10);

fn two_disks() -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    sim.disk().mount(Path::new(DISK), None);
    sim
}

async fn start() -> (Rc<Shard>, ShardShutdown) {
    let mut config = EngineConfig::new(HOME.into());
    config.memory_bytes = 1;
    config.more_data_dirs = vec![DISK.into()];
    config.small = Some(SmallParts {
        journal_file_bytes: 256 << 10,
        journal_files_max: 3,
        backlog_bytes_max: 512 << 10,
        cache_bytes: 2 << 20,
        file_syncs_max: 32,
    });
    node::start(config, 0, Mailboxes::new(1)).await.unwrap()
}

async fn create_topics(shard: &Rc<Shard>) {
    for (id, name) in [(MOVED, "moved"), (BUSY, "busy")] {
        let create = Command::CreateTopic {
            id: id.topic,
            name: name.into(),
            internal: false,
            partitions: 1,
            replication_factor: 1,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: [("retention.ms".into(), "-1".into())].into(),
        };
        shard.metadata().propose(create).await.unwrap();
    }
}

/// Returns a shard on which [`MOVED`] has three records in its segment, and `journal_only` more in the journal.
async fn prepare(journal_only: usize) -> (Rc<Shard>, ShardShutdown) {
    let (shard, shutdown) = start().await;
    create_topics(&shard).await;
    let partitions = shard.partitions();
    partitions.alter_log_dir("moved", 0, DISK).await.unwrap();
    rt::sleep(Duration::from_secs(5)).await;
    append(&shard, MOVED, 3, 100).await;
    overrun_cache(&shard).await;
    append(&shard, MOVED, journal_only, 100).await;
    (shard, shutdown)
}

async fn try_append(
    shard: &Rc<Shard>,
    partition: PartitionId,
    bytes: usize,
) -> Result<(), PartitionError> {
    let mut body = Vec::new();
    build::put_record(&mut body, 0, 0, None, Some(&vec![7; bytes]));
    let batch = build::batch(1, &body, 1_000, None).into();
    let items = vec![AppendItem { partition, batch }];
    let mut results = shard.partitions().append(items, Acks::All).await;
    results
        .remove(0)
        .map(drop)
        .map_err(|rejected| rejected.error)
}

async fn append(shard: &Rc<Shard>, partition: PartitionId, batches: usize, bytes: usize) {
    for _ in 0..batches {
        try_append(shard, partition, bytes).await.unwrap();
    }
}

/// Appends more than the journal's files and its cache hold.
async fn overrun_cache(shard: &Rc<Shard>) {
    let appended = rt::timeout(STALL / 10, append(shard, BUSY, 100, 50_000)).await;
    appended.expect("the appends are blocked");
}

fn moved_log(shard: &Rc<Shard>) -> Rc<PartitionLog> {
    shard.partitions().find(MOVED).unwrap().log.clone()
}

async fn begin_truncation(shard: &Rc<Shard>, to: Offset) -> Joined<()> {
    let log = moved_log(shard);
    let truncation = rt::spawn_joined(Class::Replication, async move {
        let truncated = log.truncate_to(to, 1, TruncationReason::Discarded, clock_now());
        assert_eq!(truncated.await, Ok(()));
    });
    rt::sleep(MOMENT).await;
    truncation
}

fn assert_recovers_to(sim: &Sim, end: Offset) {
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        rt::sleep(STALL).await;
        let (shard, _shutdown) = start().await;
        let log = moved_log(&shard);
        assert_eq!((log.log_end(), log.corrupt_from()), (end, None));
    });
}

#[test]
fn checkpoint_waits_for_a_journal_entry_of_a_log_that_is_not_queued() {
    let sim = two_disks();
    sim.block_on(async {
        let (shard, _shutdown) = prepare(0).await;
        assert!(
            !shard
                .partitions()
                .state
                .writeback
                .dirty
                .borrow()
                .iter()
                .any(|log| log.id == MOVED)
        );
        sim.disk().pause_device(Path::new(DISK), STALL);
        let _truncation = begin_truncation(&shard, Offset(2)).await;
        overrun_cache(&shard).await;
    });
    assert_recovers_to(&sim, Offset(2));
}

#[test]
fn stalled_truncation_keeps_the_batches_below_it_in_memory() {
    let sim = two_disks();
    sim.block_on(async {
        let (shard, _shutdown) = prepare(3).await;
        sim.disk().pause_device(Path::new(DISK), STALL);
        let truncation = begin_truncation(&shard, Offset(5)).await;
        overrun_cache(&shard).await;
        assert_eq!(moved_log(&shard).log_end(), Offset(6));
        truncation.await;
        overrun_cache(&shard).await;
    });
    assert_recovers_to(&sim, Offset(5));
}

#[test]
fn topic_can_be_deleted_while_a_truncation_waits() {
    two_disks().block_on(async {
        let (shard, _shutdown) = prepare(3).await;
        let log = moved_log(&shard);
        let files = log.files_lock.acquire(1).await;
        let truncation = begin_truncation(&shard, Offset(5)).await;
        let delete = Command::DeleteTopic { id: MOVED.topic };
        shard.metadata().propose(delete).await.unwrap();
        overrun_cache(&shard).await;
        assert!(log.status.is_deleted());
        drop(files);
        truncation.await;
    });
}

#[test]
fn stall_outside_of_segment_io_is_reported_as_a_fault() {
    two_disks().block_on(async {
        let (shard, _shutdown) = prepare(1).await;
        let faults = || shard.peer_board().fitness.assessment().reported_faults();
        let log = moved_log(&shard);
        // As held by an operation on the log's directory or index.
        let files = log.files_lock.acquire(1).await;
        overrun_cache(&shard).await;
        rt::sleep(Duration::from_secs(15)).await;
        assert!(matches!(&faults()[..], [fault] if fault.message.contains(DISK)));
        drop(files);
        rt::sleep(Duration::from_secs(15)).await;
        assert_eq!(faults(), []);
    });
}

#[test]
fn log_that_is_exposed_to_a_stalled_disk_does_not_block_its_home_directory() {
    two_disks().block_on(async {
        let (shard, _shutdown) = start().await;
        create_topics(&shard).await;
        append(&shard, MOVED, 1, 100).await;
        // As in the last step of a move.
        let (partitions, log) = (shard.partitions(), moved_log(&shard));
        let _exposure = partitions.disk_stalls().expose(&log, DataDirIndex(1)).await;
        let _files = log.files_lock.acquire(1).await;
        overrun_cache(&shard).await;
        assert!(partitions.disk_space().is_stalled(MOVED));
    });
}

#[test]
fn journal_without_room_to_grow_is_full_and_not_stalled() {
    let sim = two_disks();
    sim.block_on(async {
        let (shard, _shutdown) = prepare(1).await;
        let partitions = shard.partitions();
        sim.disk().pause_device(Path::new(DISK), 2 * STALL);
        overrun_cache(&shard).await;
        let mut capacity = sim.disk().used() + partitions.disk_space().room().kept + (256 << 20);
        while shard.journal.ring().may_retain() {
            capacity -= 512 << 10;
            sim.disk().set_capacity(capacity);
            rt::sleep(Duration::from_secs(1)).await;
        }
        let error = loop {
            if let Err(error) = try_append(&shard, BUSY, 10_000).await {
                break error;
            }
        };
        assert_eq!(error, PartitionError::DiskStalled);
        assert!(partitions.disk_space().is_node_full());
        assert!(!shard.journal.flush_progress().is_waiting);
        rt::sleep(2 * STALL).await;
        append(&shard, BUSY, 1, 100).await;
    });
}

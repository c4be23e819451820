//! Tests that the cost of a restart does not grow with the size of the active segments, and that a shutdown is clean.

use crate::node::{self, Batch};
use millrace_engine::api::{Broker, OverheadKind};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

const PARTITION: PartitionId = PartitionId::new(TopicId([4; 16]), 0);
const INDEX: &str = "/data/topics/t-0/00000000000000000000.index";
const MIB: u64 = 1 << 20;
const BATCHES_PER_MIB: i64 = 32;
const SETTLE: Duration = Duration::from_secs(5);

/// Mostly increasing.
fn timestamp_ms(offset: i64) -> i64 {
    1_000 + offset + offset * 7_919 % 50
}

/// Appends batches of one record, and returns the next offset.
async fn append(broker: &Broker, from: i64, mib: i64) -> i64 {
    let end = from + mib * BATCHES_PER_MIB;
    for offset in from..end {
        let batch = Batch {
            timestamp_ms: timestamp_ms(offset),
            ..Batch::new(1, (MIB as i64 / BATCHES_PER_MIB) as usize - 100)
        };
        assert_eq!(
            node::append(broker, PARTITION, batch.encode()).await,
            Ok(offset)
        );
    }
    end
}

/// A crashed node whose only segment has received these amounts, with a clean restart between them. Also returns the log end offset.
fn crashed(runs_mib: &[i64]) -> (Sim, i64) {
    let (sim, mut end) = (Sim::new(1, SimConfig::default()), 0);
    for (run, mib) in runs_mib.iter().enumerate() {
        sim.block_on(async {
            let broker = node::start().await;
            if run == 0 {
                node::create_topic(&broker, PARTITION.topic, "t", 1, 1 << 30).await;
            }
            end = append(&broker, end, *mib).await;
            rt::sleep(SETTLE).await;
            if run + 1 < runs_mib.len() {
                broker.close().await.unwrap();
            }
        });
        sim.crash(CrashPolicy::Process);
    }
    (sim, end)
}

async fn check_lookups(broker: &Broker, end: i64) {
    for offset in (0..end).step_by(end as usize / 40) {
        let spec = OffsetSpec::At {
            timestamp_ms: timestamp_ms(offset),
            read_committed: false,
        };
        let found = broker
            .partitions
            .list_offset(PARTITION, LeaderEpoch::NONE, spec);
        let expected = (0..end).find(|first| timestamp_ms(*first) >= timestamp_ms(offset));
        assert_eq!(Some(found.await.unwrap().offset.0), expected);
    }
    assert_eq!(node::read(broker, PARTITION, 0).await.len() as i64, end);
}

/// The bytes read after a crash: until the node serves, and until the old segment is finalized.
fn reads_after_crash(runs_mib: &[i64]) -> (u64, u64) {
    let (sim, end) = crashed(runs_mib);
    let (disk, before) = (sim.disk(), sim.disk().read_bytes());
    let reads = sim.block_on(async move {
        let broker = node::start().await;
        let at_startup = disk.read_bytes() - before;
        let end = append(&broker, end, 12).await;
        rt::sleep(SETTLE).await;
        let in_total = disk.read_bytes() - before;
        check_lookups(&broker, end).await;
        broker.close().await.unwrap();
        (at_startup, in_total)
    });
    assert_eq!(
        node::damaged_files(&sim.block_on(node::verify()).0),
        [] as [PathBuf; 0]
    );
    reads
}

#[test]
fn reads_after_a_crash_do_not_grow_with_the_active_segment() {
    let (small_startup, small_total) = reads_after_crash(&[14]);
    for runs_mib in [&[142][..], &[40, 102]] {
        let (startup, total) = reads_after_crash(runs_mib);
        assert!(
            startup * 10 <= small_startup * 12,
            "{startup} and {small_startup}"
        );
        // A scan covers at most half a journal file, in reads of 1 MiB.
        assert!(total <= small_total + 4 * MIB, "{total} and {small_total}");
    }
}

#[test]
fn producers_do_not_wait_for_the_scan_of_a_segment_without_an_index() {
    let (sim, end) = crashed(&[142]);
    let disk = sim.disk();
    sim.block_on(async move {
        rt::fs::remove_file(Path::new(INDEX)).await.unwrap();
        let broker = node::start().await;
        let (before, mut worst) = (disk.read_bytes(), 0);
        for _ in 0..60 {
            let before = disk.read_bytes();
            node::append(&broker, PARTITION, Batch::new(1, 900_000).encode())
                .await
                .unwrap();
            worst = worst.max(disk.read_bytes() - before);
        }
        rt::sleep(SETTLE).await;
        assert!(
            disk.read_bytes() - before > 130 * MIB && disk.read_raw(Path::new(INDEX)).is_some()
        );
        assert!(worst < 40 * MIB, "an append waited for {worst} bytes");
        assert_eq!(node::read(&broker, PARTITION, end).await.len(), 60);
    });
}

#[test]
fn shutdown_on_a_slow_disk_is_clean() {
    const PARTITIONS: i32 = 200;
    let sim = Sim::new(1, SimConfig::default());
    let disk = sim.disk();
    sim.block_on(async move {
        let broker = node::start().await;
        node::create_topic(&broker, PARTITION.topic, "t", PARTITIONS, 1 << 30).await;
        for index in 0..PARTITIONS {
            let id = PartitionId::new(PARTITION.topic, index);
            node::append(&broker, id, Batch::new(1, 100).encode())
                .await
                .unwrap();
        }
        disk.latency_spike(Duration::from_millis(30), Duration::from_secs(100));
        let began = rt::now();
        broker.close().await.unwrap();
        assert!(
            rt::now() - began > Duration::from_secs(6),
            "{:?}",
            rt::now() - began
        );
    });
    let is_index = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == "index")
    };
    assert_eq!(
        sim.disk().files().into_iter().filter(is_index).count(),
        PARTITIONS as usize
    );
}

#[test]
fn memory_and_first_read_do_not_grow_with_the_checksums_of_a_segment() {
    let costs = |mib| {
        let (sim, end) = crashed(&[mib, 1]);
        let disk = sim.disk();
        sim.block_on(async move {
            let broker = node::start().await;
            rt::sleep(SETTLE).await;
            let before = disk.read_bytes();
            assert!(
                !node::fetch(&broker, PARTITION, end / 2)
                    .await
                    .unwrap()
                    .is_empty()
            );
            let read = disk.read_bytes() - before;
            assert_eq!(node::read(&broker, PARTITION, 0).await.len() as i64, end);
            append(&broker, end, mib).await;
            rt::sleep(SETTLE).await;
            let mut overhead = broker.metrics().overhead_bytes.into_iter();
            (
                read,
                overhead
                    .find(|(kind, _)| *kind == OverheadKind::Partitions)
                    .unwrap()
                    .1,
            )
        })
    };
    let ((small_read, small_memory), (read, memory)) = (costs(14), costs(142));
    assert!(read < small_read + 100_000, "{read} and {small_read}");
    // The checksums of both segments would take 256 KiB more. Their indexes take up to 180 KiB more, and cached pages 20 KiB.
    assert!(
        memory < small_memory + 250_000,
        "{memory} and {small_memory}"
    );
}

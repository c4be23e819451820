//! Tests of moves between data directories: AlterReplicaLogDirs, rebalancing, and their recovery after a crash.

use crate::injected_bugs::assert_detects;
use crate::node::{self, Batch, append, create_topic_with, start_with};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_engine::api::{Broker, EngineConfig, SmallParts};
use millrace_meta::{Command, ConfigEdit};
use millrace_records::build;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::{AlterLogDirError, ReplicaUsage};
use millrace_types::owner::shard_of;
use millrace_types::{Offset, PartitionId, TopicId};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const TOPIC: TopicId = TopicId([5; 16]);
const ID: PartitionId = PartitionId::new(TOPIC, 0);
const DIRS: [&str; 3] = ["/data", "/disk2", "/disk3"];
/// Ten batches fill a segment.
const BATCH_BYTES: usize = 100_000;
const FIRST_SEGMENT: &str = "topics/t-0/00000000000000000000.log";
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

type TestResult = Result<(), String>;

async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

fn config() -> EngineConfig {
    EngineConfig {
        more_data_dirs: vec![DIRS[1].into(), DIRS[2].into()],
        ..node::config()
    }
}

async fn start() -> Broker {
    start_with(config(), 1).await.remove(0)
}

async fn produce(broker: &Broker, batches: i64) {
    for _ in 0..batches {
        append(broker, ID, Batch::new(1, BATCH_BYTES).encode())
            .await
            .unwrap();
    }
}

fn simulation(seed: u64) -> Sim {
    let sim = Sim::new(seed, SimConfig::default());
    for dir in &DIRS[1..] {
        sim.disk().mount(Path::new(dir), None);
    }
    sim
}

/// A simulation whose stopped node has written back `batches` to the first directory.
fn with_batches(seed: u64, batches: i64) -> Sim {
    let sim = simulation(seed);
    sim.block_on(async {
        let broker = start().await;
        let settings = [
            ("segment.bytes", "1048576"),
            ("retention.ms", "-1"),
            ("file.delete.delay.ms", "0"),
        ];
        create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
        produce(&broker, batches).await;
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim
}

async fn set_rate(broker: &Broker, bytes_per_second: Option<u64>) {
    let edit = ConfigEdit::set([(
        RATE.to_string(),
        bytes_per_second.map(|rate| rate.to_string()),
    )]);
    let command = Command::SetBrokerConfig { node: None, edit };
    broker.metadata.propose(command).await.unwrap();
}

async fn request(broker: &Broker, dir: &str) {
    broker.partitions.alter_log_dir("t", 0, dir).await.unwrap();
}

/// Starts a move to the second directory that takes ten seconds for each segment.
async fn start_slow_move() -> Broker {
    let broker = start().await;
    set_rate(&broker, Some(100_000)).await;
    request(&broker, DIRS[1]).await;
    sleep_ms(1_000).await;
    broker
}

/// The directory and the usage of the partition's current or future replica.
async fn described(
    broker: &Broker,
    id: PartitionId,
    is_future: bool,
) -> Option<(String, ReplicaUsage)> {
    let dirs = broker.partitions.describe_log_dirs().await;
    dirs.into_iter().find_map(|dir| {
        let mut replicas = dir.usage.ok()?.replicas.into_iter();
        let replica = replicas.find(|r| r.partition == id && r.is_future == is_future)?;
        Some((dir.path, replica))
    })
}

/// Waits until the partition has no future replica and the other copy is removed. Returns the partition's data directory.
async fn settled(broker: &Broker, id: PartitionId) -> String {
    sleep_ms(10).await;
    for _ in 0..10_000 {
        if described(broker, id, true).await.is_none() {
            sleep_ms(200).await;
            return described(broker, id, false).await.unwrap().0;
        }
        sleep_ms(10).await;
    }
    panic!("the move does not end");
}

/// The directories of topic `t` that have files, under any name.
fn partition_dirs() -> Vec<String> {
    let files = Sim::handle().disk().files();
    let dirs = files.iter().filter_map(|file| file.parent()?.to_str());
    let dirs: BTreeSet<&str> = dirs.filter(|dir| dir.contains("/t-0")).collect();
    dirs.into_iter().map(String::from).collect()
}

async fn check_records(broker: &Broker, mut offset: i64, end: i64) -> TestResult {
    while offset < end {
        let batches = node::fetch(broker, ID, offset).await?;
        if batches.is_empty() {
            return Err(format!("the log ends at {offset}, not at {end}"));
        }
        for batch in batches {
            if batch.base_offset != Offset(offset) {
                return Err(format!("offset {offset} is missing"));
            }
            offset += 1;
        }
    }
    Ok(())
}

/// Checks that the partition has only the directory in `dir`, and the records `from..end`.
async fn check_replica(broker: &Broker, dir: &str, from: i64, end: i64) -> TestResult {
    let (found, dirs) = (settled(broker, ID).await, partition_dirs());
    if found != dir || dirs != [format!("{dir}/topics/t-0")] {
        return Err(format!(
            "the replica is served from {found}, and has files in {dirs:?}"
        ));
    }
    check_records(broker, from, end).await
}

fn check_after(sim: &Sim, crash: CrashPolicy, dir: &str, from: i64, end: i64) -> TestResult {
    sim.crash(crash);
    sim.block_on(async { check_replica(&start().await, dir, from, end).await })
}

#[test]
fn moved_replica_survives_a_power_cut() {
    for bug in [InjectedBug::MoveNotFlushed, InjectedBug::MoveSkipsLastCopy] {
        assert_detects(bug, || {
            let sim = with_batches(1, 25);
            sim.block_on(async {
                let broker = start().await;
                request(&broker, "/disk2//").await;
                check_replica(&broker, DIRS[1], 0, 25).await
            })?;
            check_after(&sim, CrashPolicy::POWER_LOST, DIRS[1], 0, 25)
        });
    }
}

#[test]
fn move_survives_a_crash_at_every_step() {
    for crash in CrashPolicy::KINDS {
        for step in 0.. {
            let sim = with_batches(1, 11);
            let broker = sim.block_on(async {
                let broker = start().await;
                produce(&broker, 1).await;
                request(&broker, DIRS[1]).await;
                broker
            });
            let moved = sim.block_on_until(sim.disk_steps() + step, settled(&broker, ID));
            drop(broker);
            assert_eq!(
                check_after(&sim, crash, DIRS[1], 0, 12),
                Ok(()),
                "{crash:?} at step {step}"
            );
            if moved.is_some() {
                break;
            }
        }
    }
}

#[test]
fn moves_keep_concurrent_appends() {
    for seed in 0..4 {
        let sim = with_batches(seed, 15);
        sim.block_on(async {
            let broker = start().await;
            set_rate(&broker, Some(20_000_000)).await;
            for dir in [DIRS[1], DIRS[0], DIRS[2]] {
                let producer = broker.clone();
                let produced = rt::spawn_joined(Class::Network, async move {
                    for _ in 0..30 {
                        append(&producer, ID, Batch::new(2, 200_000).encode())
                            .await
                            .unwrap();
                        sleep_ms(30).await;
                    }
                });
                request(&broker, dir).await;
                assert_eq!(settled(&broker, ID).await, dir);
                produced.await;
            }
        });
        assert_eq!(
            check_after(&sim, CrashPolicy::POWER, DIRS[2], 0, 105),
            Ok(())
        );
    }
}

#[test]
fn records_that_were_written_through_survive_a_move() {
    // Write-through begins at 32 KiB.
    let small_journal = || EngineConfig {
        small: Some(SmallParts {
            journal_file_bytes: 256 << 10,
            journal_files_max: 3,
            backlog_bytes_max: 512 << 10,
            cache_bytes: 4 << 20,
            file_syncs_max: 32,
        }),
        ..config()
    };
    assert_detects(InjectedBug::ReferencesNotReleased, || {
        let sim = simulation(1);
        sim.block_on(async {
            let broker = start_with(small_journal(), 1).await.remove(0);
            create_topic_with(&broker, TOPIC, "t", 1, node::KEEP_ALL).await;
            for _ in 0..3 {
                append(&broker, ID, Batch::new(1, 36_000).encode())
                    .await
                    .unwrap();
                sleep_ms(1_000).await;
            }
            assert!(broker.metrics().journal.write_through_bytes > 0);
            request(&broker, DIRS[1]).await;
            assert_eq!(settled(&broker, ID).await, DIRS[1]);
        });
        sim.crash(CrashPolicy::POWER_LOST);
        sim.block_on(async {
            let broker = node::try_start(small_journal(), 1).await?.remove(0);
            check_replica(&broker, DIRS[1], 0, 3).await
        })
    });
}

#[test]
fn compaction_waits_for_a_move() {
    let sim = simulation(1);
    sim.block_on(async {
        let broker = start().await;
        let settings = [("segment.bytes", "1048576"), ("cleanup.policy", "compact")];
        create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
        let (value, mut body) = (vec![1; BATCH_BYTES], Vec::new());
        build::put_record(&mut body, 0, 0, Some(b"k"), Some(&value[..]));
        for _ in 0..25 {
            append(&broker, ID, build::batch(1, &body, 1_000, None))
                .await
                .unwrap();
        }
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = start_slow_move().await;
        // The cleaner runs every 15 seconds.
        sleep_ms(20_000).await;
        assert_eq!(node::read(&broker, ID, 0).await.len(), 25);
        assert_eq!(settled(&broker, ID).await, DIRS[1]);
        sleep_ms(20_000).await;
        assert!(node::read(&broker, ID, 0).await.len() < 10);
        assert_eq!(check_records(&broker, 19, 25).await, Ok(()));
    });
}

#[test]
fn fetches_do_not_notice_a_move() {
    assert_detects(InjectedBug::ReadIgnoresMove, || {
        for seed in 0..8 {
            with_batches(seed, 1).block_on(async {
                let broker = start().await;
                for dir in [DIRS[1], DIRS[0]] {
                    let requested = broker.partitions.alter_log_dir("t", 0, dir).await;
                    requested.map_err(|error| error.to_string())?;
                    let end = rt::now() + Duration::from_millis(50);
                    while rt::now() < end {
                        check_records(&broker, 0, 1).await?;
                        // A cached read takes no time.
                        rt::sleep(Duration::from_micros(100)).await;
                    }
                    check_replica(&broker, dir, 0, 1).await?;
                }
                TestResult::Ok(())
            })?;
        }
        Ok(())
    });
}

#[test]
fn future_replica_follows_the_rate_limit() {
    with_batches(1, 25).block_on(async {
        let broker = start_slow_move().await;
        sleep_ms(14_000).await;
        let (dir, future) = described(&broker, ID, true).await.unwrap();
        assert_eq!((dir.as_str(), future.offset_lag), (DIRS[1], 15));
        assert!((1_400_000..1_550_000).contains(&future.bytes), "{future:?}");
        let (dir, current) = described(&broker, ID, false).await.unwrap();
        assert_eq!((dir.as_str(), current.offset_lag), (DIRS[0], 0));
        set_rate(&broker, None).await;
        sleep_ms(500).await;
        assert_eq!(described(&broker, ID, true).await, None);
        assert_eq!(check_replica(&broker, DIRS[1], 0, 25).await, Ok(()));
    });
}

#[test]
fn second_request_redirects_or_cancels_a_move() {
    for dir in [DIRS[2], DIRS[0]] {
        let sim = with_batches(1, 15);
        sim.block_on(async {
            let broker = start_slow_move().await;
            request(&broker, dir).await;
            assert_eq!(check_replica(&broker, dir, 0, 15).await, Ok(()));
        });
        assert_eq!(
            check_after(&sim, CrashPolicy::POWER_LOST, dir, 0, 15),
            Ok(())
        );
    }
}

#[test]
fn move_resumes_after_a_shutdown() {
    let sim = with_batches(1, 15);
    sim.block_on(async { start_slow_move().await.close().await.unwrap() });
    assert_eq!(
        check_after(&sim, CrashPolicy::Process, DIRS[1], 0, 15),
        Ok(())
    );
}

#[test]
fn segments_that_are_deleted_during_a_move_are_not_kept() {
    with_batches(1, 25).block_on(async {
        let broker = start_slow_move().await;
        broker
            .partitions
            .delete_records(ID, Offset(20))
            .await
            .unwrap();
        assert_eq!(check_replica(&broker, DIRS[1], 20, 25).await, Ok(()));
        assert_eq!(
            Sim::handle()
                .disk()
                .read_raw(&Path::new(DIRS[1]).join(FIRST_SEGMENT)),
            None
        );
    });
}

#[test]
fn deleting_the_topic_removes_both_copies() {
    with_batches(1, 15).block_on(async {
        let broker = start_slow_move().await;
        assert_eq!(partition_dirs().len(), 2);
        broker
            .metadata
            .propose(Command::DeleteTopic { id: TOPIC })
            .await
            .unwrap();
        sleep_ms(1_000).await;
        assert_eq!(partition_dirs(), Vec::<String>::new());
    });
}

#[test]
fn move_keeps_the_bytes_and_the_modification_time_of_a_segment() {
    with_batches(1, 15).block_on(async {
        let [from, to] = [DIRS[0], DIRS[1]].map(|dir| Path::new(dir).join(FIRST_SEGMENT));
        rt::fs::set_modified_ms(&from, 12_345).await.unwrap();
        let bytes = Sim::handle().disk().read_raw(&from).unwrap();
        let broker = start().await;
        request(&broker, DIRS[1]).await;
        assert_eq!(settled(&broker, ID).await, DIRS[1]);
        assert_eq!(rt::fs::modified_ms(&to).await.unwrap(), 12_345);
        assert!(Sim::handle().disk().read_raw(&to) == Some(bytes));
    });
}

#[test]
fn corrupt_replica_is_not_moved() {
    let sim = with_batches(1, 15);
    sim.disk()
        .flip_bit(&Path::new(DIRS[0]).join(FIRST_SEGMENT), 500_000, 3);
    sim.block_on(async {
        let broker = start().await;
        request(&broker, DIRS[1]).await;
        assert_eq!(check_replica(&broker, DIRS[0], 10, 15).await, Ok(()));
        let rejected = broker.partitions.alter_log_dir("t", 0, DIRS[1]).await;
        assert!(rejected.unwrap_err().to_string().contains("corrupt"));
    });
}

#[test]
fn replica_stays_if_the_destination_fails() {
    with_batches(1, 15).block_on(async {
        let broker = start_slow_move().await;
        Sim::handle().disk().fail_device(Path::new(DIRS[1]));
        assert_eq!(settled(&broker, ID).await, DIRS[0]);
        produce(&broker, 1).await;
        assert_eq!(check_records(&broker, 0, 16).await, Ok(()));
        // The periodic check of the directories finds the failure.
        sleep_ms(3_000).await;
        let dirs = broker.partitions.describe_log_dirs().await;
        let failed = dirs
            .iter()
            .filter(|dir| matches!(dir.usage, Err(PartitionError::Storage(_))));
        assert!(failed.map(|dir| dir.path.as_str()).eq([DIRS[1]]));
        let rejected = broker.partitions.alter_log_dir("t", 0, DIRS[1]).await;
        assert!(matches!(
            rejected,
            Err(AlterLogDirError::Partition(PartitionError::Storage(_)))
        ));
    });
}

#[test]
fn invalid_requests_are_rejected() {
    with_batches(1, 0).block_on(async {
        let broker = start().await;
        let long = "n".repeat(240);
        create_topic_with(&broker, TopicId([6; 16]), &long, 1, &[]).await;
        let cases = [
            ("t", 0, "/disk4", AlterLogDirError::LogDirNotFound),
            ("t", 0, "disk2", AlterLogDirError::LogDirNotFound),
            ("t", 1, DIRS[1], PartitionError::Unknown.into()),
            ("u", 0, DIRS[1], PartitionError::Unknown.into()),
            (
                long.as_str(),
                0,
                DIRS[1],
                AlterLogDirError::TopicNameTooLong,
            ),
        ];
        for (topic, index, dir, error) in cases {
            assert_eq!(
                broker.partitions.alter_log_dir(topic, index, dir).await,
                Err(error)
            );
        }
    });
}

#[test]
fn empty_replica_moves_and_stays() {
    let sim = with_batches(1, 0);
    sim.block_on(async {
        let broker = start().await;
        request(&broker, DIRS[2]).await;
        assert_eq!(check_replica(&broker, DIRS[2], 0, 0).await, Ok(()));
        produce(&broker, 3).await;
    });
    assert_eq!(
        check_after(&sim, CrashPolicy::POWER_LOST, DIRS[2], 0, 3),
        Ok(())
    );
}

#[test]
fn rebalancing_spares_requested_placements() {
    let sim = simulation(1);
    let ids = [0, 1, 2].map(|index| PartitionId::new(TOPIC, index));
    let home = |id: PartitionId| DIRS[shard_of(id, 3)];
    let pinned = ids.into_iter().find(|id| home(*id) == DIRS[1]).unwrap();
    sim.block_on(async {
        let broker = start().await;
        create_topic_with(&broker, TOPIC, "t", 3, node::KEEP_ALL).await;
        for id in ids {
            append(&broker, id, Batch::new(1, 100).encode())
                .await
                .unwrap();
        }
        broker
            .partitions
            .alter_log_dir("t", pinned.index, DIRS[0])
            .await
            .unwrap();
        broker.close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        let broker = start_with(config(), 3).await.remove(0);
        for id in ids {
            let expected = if id == pinned { DIRS[0] } else { home(id) };
            assert_eq!(settled(&broker, id).await, expected);
            assert_eq!(node::read(&broker, id, 0).await.len(), 1);
        }
    });
}

#[test]
fn offline_tools_can_recover_without_rebalancing() {
    let sim = simulation(1);
    let ids = [0, 1, 2].map(|index| PartitionId::new(TOPIC, index));
    let away = ids.into_iter().find(|id| shard_of(*id, 3) == 1).unwrap();
    sim.block_on(async {
        let brokers = start_with(config(), 3).await;
        create_topic_with(&brokers[0], TOPIC, "t", 3, node::KEEP_ALL).await;
        append(&brokers[0], away, Batch::new(1, 100).encode())
            .await
            .unwrap();
        node::close(&brokers).await;
    });
    for (moves_replicas, expected) in [(false, DIRS[1]), (true, DIRS[0])] {
        sim.crash(CrashPolicy::Process);
        sim.block_on(async {
            let config = EngineConfig {
                moves_replicas,
                ..config()
            };
            let broker = start_with(config, 1).await.remove(0);
            assert_eq!(settled(&broker, away).await, expected);
        });
    }
}

#[test]
fn replica_does_not_move_to_a_bare_mount_point() {
    with_batches(1, 1).block_on(async {
        let broker = start().await;
        let identity = Path::new(DIRS[1]).join("directory.json");
        rt::fs::remove_file(&identity).await.unwrap();
        request(&broker, DIRS[1]).await;
        assert_eq!(check_replica(&broker, DIRS[0], 0, 1).await, Ok(()));
    });
}

#[test]
fn replica_stays_if_the_destination_fills_up() {
    with_batches(1, 15).block_on(async {
        let broker = start_slow_move().await;
        assert_eq!(partition_dirs().len(), 2);
        Sim::handle()
            .disk()
            .mount(Path::new(DIRS[1]), Some(1 << 20));
        assert_eq!(check_replica(&broker, DIRS[0], 0, 15).await, Ok(()));
        produce(&broker, 1).await;
        assert_eq!(check_records(&broker, 0, 16).await, Ok(()));
    });
}

#[test]
fn source_of_a_committed_move_is_not_served_without_its_destination() {
    let sim = with_batches(1, 15);
    let source = format!("/data/topics/t-0.{TOPIC}-moved");
    sim.block_on(async {
        let renamed = rt::fs::rename(Path::new("/data/topics/t-0"), Path::new(&source)).await;
        renamed.unwrap();
    });
    sim.disk().wipe_device(Path::new(DIRS[1]));
    let refused = sim.block_on(async { node::try_start(config(), 1).await.map(drop) });
    assert!(refused.unwrap_err().contains("depends on it: t-0"));
    sim.crash(CrashPolicy::Process);
    sim.block_on(async {
        assert_eq!(partition_dirs(), [source.as_str()]);
        let config = EngineConfig {
            accepts_lost_data_dirs: true,
            ..config()
        };
        let broker = start_with(config, 1).await.remove(0);
        let dirs = partition_dirs();
        assert!(
            dirs.len() == 1 && dirs[0].starts_with("/data/set-aside/"),
            "{dirs:?}"
        );
        assert_eq!(
            append(&broker, ID, Batch::new(1, 100).encode()).await,
            Ok(0)
        );
    });
}

#[test]
fn trailing_slash_is_accepted_but_not_described() {
    with_batches(1, 1).block_on(async {
        let mut config = config();
        config.more_data_dirs = vec!["/disk2/".into(), "/disk3//".into()];
        let broker = start_with(config, 1).await.remove(0);
        for (requested, dir) in [("/disk2", DIRS[1]), ("/disk3/", DIRS[2])] {
            request(&broker, requested).await;
            assert_eq!(settled(&broker, ID).await, dir);
        }
    });
}

/// With two shards, the second directory holds a journal, and replicas with and without a placement.
#[test]
fn cordoned_directory_is_emptied_and_can_be_left_out() {
    const OTHER: TopicId = TopicId([6; 16]);
    let others = [0, 1].map(|index| PartitionId::new(OTHER, index));
    let sim = with_batches(1, 11);
    sim.block_on(async {
        let broker = start_with(config(), 2).await.remove(0);
        request(&broker, DIRS[1]).await;
        assert_eq!(settled(&broker, ID).await, DIRS[1]);
        create_topic_with(&broker, OTHER, "u", 2, node::KEEP_ALL).await;
        for id in others {
            let batch = Batch::new(1, 100).encode();
            append(&broker, id, batch).await.unwrap();
        }
        produce(&broker, 1).await;
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        let mut config = config();
        let cordoned = ("cordoned.log.dirs".to_string(), "/data,/disk2/".to_string());
        config.broker_settings.extend([cordoned]);
        let broker = start_with(config, 2).await.remove(0);
        let rejected = broker.partitions.alter_log_dir("t", 0, DIRS[1]).await;
        assert_eq!(rejected, Err(AlterLogDirError::LogDirCordoned));
        sleep_ms(1_000).await;
        for id in [ID, others[0], others[1]] {
            assert_ne!(settled(&broker, id).await, DIRS[1]);
        }
        let dirs = broker.partitions.describe_log_dirs().await;
        let cordoned = dirs.iter().filter(|dir| dir.is_cordoned);
        let cordoned: Vec<&str> = cordoned.map(|dir| dir.path.as_str()).collect();
        assert_eq!(cordoned, [DIRS[1]]);
        produce(&broker, 1).await;
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.disk().wipe_device(Path::new(DIRS[1]));
    sim.block_on(async {
        let mut config = config();
        config.more_data_dirs = vec![DIRS[2].into()];
        let broker = start_with(config, 2).await.remove(0);
        assert_eq!(check_records(&broker, 0, 13).await, Ok(()));
        for id in others {
            assert_eq!(node::read(&broker, id, 0).await.len(), 1);
        }
    });
}

//! Tests that retention deletes what Apache Kafka would delete, regardless of restarts, and logs each deletion.

use crate::adopt;
use crate::captured_log::lines_with;
use crate::node::{self, Batch, append, create_topic_with, start_with};
use millrace_base::error::PartitionError;
use millrace_engine::api::{Broker, EngineConfig};
use millrace_meta::{Command, ConfigEdit};
use millrace_records::{build, stamp};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::Path;
use std::time::Duration;

const TOPIC: TopicId = TopicId([5; 16]);
const ID: PartitionId = PartitionId::new(TOPIC, 0);
const DAY_MS: i64 = 86_400_000;
const NEWEST: OffsetSpec = OffsetSpec::MaxTimestamp {
    read_committed: false,
};

/// A configuration that checks retention every second.
fn config() -> EngineConfig {
    EngineConfig {
        retention_check: Some(Duration::from_secs(1)),
        ..node::config()
    }
}

async fn send(broker: &Broker, timestamp_ms: i64) -> i64 {
    let batch = Batch {
        timestamp_ms,
        ..Batch::new(1, 100)
    };
    append(broker, ID, batch.encode()).await.unwrap()
}

async fn listed(broker: &Broker, spec: OffsetSpec) -> (i64, i64) {
    let found = broker
        .partitions
        .list_offset(ID, LeaderEpoch::NONE, spec)
        .await
        .unwrap();
    (found.offset.0, found.timestamp_ms)
}

async fn log_start(broker: &Broker) -> i64 {
    listed(broker, OffsetSpec::Earliest).await.0
}

fn since(timestamp_ms: i64) -> OffsetSpec {
    OffsetSpec::At {
        timestamp_ms,
        read_committed: false,
    }
}

/// Appends 50 records, one every 0.8 s, with a restart or power loss before every eighth. Returns the log start.
fn left_of_a_trickle(restart: CrashPolicy) -> i64 {
    let sim = Sim::new(1, SimConfig::default());
    let mut left = 0;
    for round in 0..7 {
        left = sim.block_on(async move {
            let broker = start_with(config(), 1).await.remove(0);
            if round == 0 {
                let settings = [("segment.ms", "10000"), ("retention.ms", "4000")];
                create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
            }
            let begin = rt::wall_ms() / 800 * 800;
            for n in 1..=if round == 6 { 2 } else { 8 } {
                let next = Duration::from_millis((begin + n * 800 - rt::wall_ms()) as u64);
                rt::sleep(next).await;
                send(&broker, rt::wall_ms()).await;
            }
            let left = log_start(&broker).await;
            if restart == CrashPolicy::Process {
                broker.close().await.unwrap();
            }
            left
        });
        sim.crash(restart);
    }
    left
}

#[test]
fn retention_of_slow_topic_is_unaffected_by_restarts() {
    // Segments begin at 0, 13, 26 and 39. The newest record of the third one is 8 s old at the end.
    assert_eq!(left_of_a_trickle(CrashPolicy::Process), 39);
    assert_eq!(left_of_a_trickle(CrashPolicy::POWER_LOST), 39);
}

/// One record is appended per restart, so a segment has to roll on the first append after startup.
#[test]
fn segment_rolls_with_one_record_per_restart() {
    let sim = Sim::new(2, SimConfig::default());
    let mut starts = Vec::new();
    for day in 0..9 {
        let left = sim.block_on(async move {
            let broker = start_with(config(), 1).await.remove(0);
            if day == 0 {
                let (segment, retention) = ((2 * DAY_MS).to_string(), DAY_MS.to_string());
                let settings = [("segment.ms", &*segment), ("retention.ms", &*retention)];
                create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
            }
            send(&broker, rt::wall_ms()).await;
            rt::sleep(Duration::from_secs(2)).await;
            let left = log_start(&broker).await;
            broker.close().await.unwrap();
            left
        });
        starts.push(left);
        sim.crash(CrashPolicy::Process);
        sim.jump_wall(DAY_MS);
    }
    // Two records per segment: the third is two days and some seconds younger than the first.
    assert_eq!(starts, [0, 0, 2, 2, 4, 4, 6, 6, 8]);
}

#[test]
fn backfilled_records_expire_by_their_timestamps() {
    let sim = Sim::new(3, SimConfig::default());
    let left = sim.block_on(async {
        let broker = start_with(config(), 1).await.remove(0);
        let (segment, retention) = (DAY_MS.to_string(), (3 * DAY_MS).to_string());
        let settings = [("segment.ms", &*segment), ("retention.ms", &*retention)];
        create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
        let now = rt::wall_ms();
        for day in 0..=20 {
            send(&broker, now - (20 - day) * DAY_MS).await;
        }
        rt::sleep(Duration::from_secs(3)).await;
        log_start(&broker).await
    });
    assert_eq!(left, 18);
}

#[test]
fn records_without_timestamps_expire_by_write_time() {
    for restarts in [false, true] {
        let sim = Sim::new(4, SimConfig::default());
        let lines = lines_with("removed", || {
            let running = sim.block_on(async move {
                let broker = start_with(config(), 1).await.remove(0);
                let settings = [("retention.ms", "10000")];
                create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
                for _ in 0..5 {
                    send(&broker, -1).await;
                }
                rt::sleep(Duration::from_secs(5)).await;
                if restarts {
                    broker.close().await.unwrap();
                }
                (!restarts).then_some(broker)
            });
            if restarts {
                sim.crash(CrashPolicy::Process);
            }
            sim.block_on(async move {
                let broker = match running {
                    Some(broker) => broker,
                    None => start_with(config(), 1).await.remove(0),
                };
                // As in Kafka, the first record is the newest, and no record is as late as any given time.
                assert_eq!(listed(&broker, NEWEST).await, (0, -1));
                assert_eq!(listed(&broker, since(1)).await, (-1, -1));
                rt::sleep(Duration::from_secs(3)).await;
                assert_eq!(log_start(&broker).await, 0);
                rt::sleep(Duration::from_secs(4)).await;
                assert_eq!(log_start(&broker).await, 5);
            });
        });
        assert_eq!(
            lines,
            [
                "removed offsets 0 to 4 of t-0: older than retention.ms=10000; \
              without timestamps, their age counts from when they were written"
            ],
            "{restarts}"
        );
    }
}

#[test]
fn deletions_are_logged_with_their_cause() {
    let sim = Sim::new(5, SimConfig::default());
    let lines = lines_with("vanishing", || {
        sim.block_on(async {
            let broker = start_with(config(), 1).await.remove(0);
            create_topic_with(&broker, TOPIC, "vanishing", 1, &[]).await;
            // Seconds instead of milliseconds.
            send(&broker, rt::wall_ms() / 1_000).await;
            rt::sleep(Duration::from_secs(5)).await;
            assert_eq!(log_start(&broker).await, 1);
            for _ in 0..3 {
                send(&broker, 1_700_000_000_000).await;
            }
            broker
                .partitions
                .delete_records(ID, Offset(3))
                .await
                .unwrap();
            let delete = Command::DeleteTopic { id: TOPIC };
            broker.metadata.propose(delete).await.unwrap();
        });
    });
    assert_eq!(lines.len(), 3, "{lines:#?}");
    assert_eq!(
        lines[0],
        "removed offsets 0 to 0 of vanishing-0: older than retention.ms=604800000; largest timestamp 1700000000, \
         19656 days ago. That looks like seconds: timestamps are in milliseconds, check the producer"
    );
    let asked = "removed offsets 1 to 2 of vanishing-0: requested by a client with DeleteRecords; largest timestamp 1700000000000, ";
    assert!(lines[1].starts_with(asked), "{}", lines[1]);
    assert_eq!(lines[2], "deleted topic vanishing and its records");
}

/// One line, however many segments are removed.
#[test]
fn size_retention_is_logged_once() {
    let sim = Sim::new(6, SimConfig::default());
    let lines = lines_with("removed", || {
        sim.block_on(async {
            let broker = start_with(config(), 1).await.remove(0);
            let settings = [("segment.bytes", "1048576"), ("retention.bytes", "3000000")];
            create_topic_with(&broker, TOPIC, "t", 1, &settings).await;
            for _ in 0..100 {
                let batch = Batch {
                    timestamp_ms: rt::wall_ms(),
                    ..Batch::new(1, 100_000)
                };
                append(&broker, ID, batch.encode()).await.unwrap();
            }
            rt::sleep(Duration::from_secs(5)).await;
            assert_eq!(log_start(&broker).await, 70);
        });
    });
    assert_eq!(lines.len(), 1, "{lines:#?}");
    let said = "removed offsets 0 to 69 of t-0: the log exceeded retention.bytes=3000000; largest";
    assert!(lines[0].starts_with(said), "{}", lines[0]);
}

#[test]
fn delete_records_is_rejected_for_compact_only_topic() {
    let sim = Sim::new(7, SimConfig::default());
    sim.block_on(async {
        let broker = start_with(config(), 1).await.remove(0);
        create_topic_with(&broker, TOPIC, "t", 1, &[]).await;
        for _ in 0..4 {
            send(&broker, rt::wall_ms()).await;
        }
        for (policy, before) in [
            ("", 1),
            ("delete", 2),
            ("compact,delete", 3),
            ("compact", 4),
        ] {
            let set = ("cleanup.policy".to_string(), Some(policy.to_string()));
            let edit = ConfigEdit::set([set]);
            let command = Command::SetTopicConfig { id: TOPIC, edit };
            broker.metadata.propose(command).await.unwrap();
            let deleted = broker.partitions.delete_records(ID, Offset(before)).await;
            match policy {
                "compact" => assert!(matches!(deleted, Err(PartitionError::Policy(_)))),
                _ => assert_eq!(deleted, Ok(Offset(before)), "{policy}"),
            }
        }
    });
}

/// A Kafka directory of one topic, whose producers set no timestamp in the headers of batches. Kafka itself corrects
/// them; earlier releases of this broker stored them unchanged.
fn put_headers_without_timestamps(sim: &Sim, times: &[i64], per_segment: usize) {
    let put = |name: &str, content: &[u8]| {
        sim.disk()
            .write_raw(&Path::new("/kafka").join(name), content)
    };
    put(".kafka_cleanshutdown", b"{\"version\":0,\"brokerEpoch\":5}");
    put("meta.properties", b"node.id=1\n");
    put("log-start-offset-checkpoint", b"0\n0\n");
    let end = format!("0\n1\nt 0 {}\n", times.len());
    put("replication-offset-checkpoint", end.as_bytes());
    let identity = format!("version: 0\ntopic_id: {TOPIC}\n");
    put("t-0/partition.metadata", identity.as_bytes());
    put("t-0/leader-epoch-checkpoint", b"0\n1\n0 0\n");
    for (n, segment) in times.chunks(per_segment).enumerate() {
        let (base, mut log) = (n * per_segment, Vec::new());
        for (offset, time) in (base..).zip(segment) {
            let batch = Batch {
                timestamp_ms: *time,
                ..Batch::new(1, 100)
            };
            let mut batch = build::with_changes(batch.encode(), |h| h.max_timestamp = -1);
            stamp(&mut batch, Offset(offset as i64), LeaderEpoch::FIRST);
            log.extend(batch);
        }
        put(&format!("t-0/{base:020}.log"), &log);
    }
}

#[test]
fn batches_without_max_timestamp_are_found_and_expire() {
    let sim = Sim::new(8, SimConfig::default());
    let begin = 1_600_000_000_000;
    let times: Vec<i64> = (0..30).map(|n| begin + n * 1_000).collect();
    put_headers_without_timestamps(&sim, &times, 10);
    sim.block_on(async move {
        adopt::take_in(&adopt::options()).await.unwrap();
        let broker = start_with(config(), 1).await.remove(0);
        for offset in [0, 9, 10, 25] {
            let time = begin + offset * 1_000;
            assert_eq!(listed(&broker, since(time)).await, (offset, time));
            assert_eq!(listed(&broker, since(time - 1)).await, (offset, time));
        }
        assert_eq!(listed(&broker, since(begin + 30_000)).await, (-1, -1));
        assert_eq!(listed(&broker, NEWEST).await, (29, begin + 29_000));
        let set = ("retention.ms".to_string(), Some("10000".to_string()));
        let edit = ConfigEdit::set([set]);
        let command = Command::SetTopicConfig { id: TOPIC, edit };
        broker.metadata.propose(command).await.unwrap();
        rt::sleep(Duration::from_secs(5)).await;
        assert_eq!(log_start(&broker).await, 0);
        rt::sleep(Duration::from_secs(10)).await;
        assert_eq!(log_start(&broker).await, 30);
    });
}

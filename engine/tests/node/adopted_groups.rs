//! Tests of adopting Kafka's coordinator state (committed offsets, transactions, share groups) from hand-built files.
//!
//! Every group must resume at its offsets, its members must rejoin, and no transaction may stay open.

use crate::adopt;
use crate::groups::committed_of;
use crate::node::{self, Batch};
use bytes::BufMut;
use millrace_coord::classic::GroupState;
use millrace_coord::txn::types::{EndTxn, InitProducer, TxnProducer, TxnState};
use millrace_engine::api::Broker;
use millrace_engine::offline::adopt::{AdoptError, Options, Report};
use millrace_meta::Command;
use millrace_records::{build, stamp};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::OffsetSpec;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, Producer, ProducerEpoch, TopicId};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: TopicId = TopicId([5; 16]);
const GROUPS: i64 = 12;
const TIMEOUT_MS: i32 = 60_000;
/// Producer IDs of Kafka's transactions: ongoing, prepared to commit, and completed.
const OPEN: i64 = 70;
const DECIDED: i64 = 71;
const DONE: i64 = 72;

type KeyValue = (Vec<u8>, Option<Vec<u8>>);

// Records as Kafka writes them --------------------------------------------------------------------------------------

fn text(text: &str, out: &mut Vec<u8>) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

/// A `__consumer_offsets` key.
fn key(kind: i16, group: &str) -> Vec<u8> {
    let mut key = kind.to_be_bytes().to_vec();
    text(group, &mut key);
    key
}

fn offset_key(group: &str) -> Vec<u8> {
    let mut key = key(1, group);
    text("t", &mut key);
    key.put_i32(1);
    key
}

/// A committed offset of partition 1.
fn offset(group: &str, offset: i64) -> KeyValue {
    let mut value = vec![0, 3];
    value.put_i64(offset);
    value.put_i32(0);
    text("note", &mut value);
    value.put_i64(SimConfig::default().wall_start_ms);
    (offset_key(group), Some(value))
}

/// A classic group with a member.
fn classic(group: &str) -> KeyValue {
    let mut value = vec![0, 3];
    text("consumer", &mut value);
    value.put_i32(7);
    text("range", &mut value);
    text("member", &mut value);
    value.put_i64(SimConfig::default().wall_start_ms);
    value.put_i32(1);
    text("member", &mut value);
    value.put_i16(-1);
    text("client", &mut value);
    text("/127.0.0.1", &mut value);
    value.put_i32(60_000);
    value.put_i32(45_000);
    // Subscription and assignment.
    value.put_i32(0);
    value.put_i32(0);
    (key(2, group), Some(value))
}

/// A record with an epoch, followed by `more`.
fn epoch(kind: i16, group: &str, more: &[u8]) -> KeyValue {
    let mut value = vec![0, 0, 0, 0, 0, 9];
    value.extend(more);
    value.push(0);
    (key(kind, group), Some(value))
}

/// A record that matters only to members.
fn of_member(kind: i16, group: &str) -> KeyValue {
    let mut key = key(kind, group);
    text("member", &mut key);
    (key, Some(vec![0, 0, 1, 2, 3]))
}

/// A share-partition that begins at offset 4, with 6 to 9 acknowledged.
fn share_state(group: &str) -> KeyValue {
    let mut key = key(0, group);
    key.extend(TOPIC.0);
    key.put_i32(1);
    let mut value = vec![0, 0];
    // Epochs of the snapshot, the state and the leader.
    for epoch in [1, 2, 0] {
        value.put_i32(epoch);
    }
    // Start offset, create timestamp and write timestamp.
    for number in [4, 1_000, 1_000] {
        value.put_i64(number);
    }
    value.put_u8(2);
    value.put_i64(6);
    value.put_i64(9);
    value.put_slice(&[2, 0, 1, 0, 0]);
    (key, Some(value))
}

/// The partitions for which a share group has state.
fn share_partitions(group: &str) -> KeyValue {
    let mut value = vec![0, 0, 1, 2];
    value.extend(TOPIC.0);
    value.put_slice(&[2, b't', 2, 0, 0, 0, 1, 0, 1, 0]);
    (key(15, group), Some(value))
}

/// States of transactions in Kafka's encoding.
const ONGOING: u8 = 1;
const PREPARE_COMMIT: u8 = 2;
const COMPLETE_COMMIT: u8 = 4;

fn transaction(id: &str, producer: i64, state: u8, partitions: &[(&str, i32)]) -> KeyValue {
    let mut value = vec![0, 0];
    value.put_i64(producer);
    value.put_i16(0);
    value.put_i32(TIMEOUT_MS);
    value.put_u8(state);
    value.put_i32(partitions.len() as i32);
    for (topic, index) in partitions {
        text(topic, &mut value);
        value.put_i32(1);
        value.put_i32(*index);
    }
    // Last update timestamp and start timestamp.
    value.put_i64(SimConfig::default().wall_start_ms);
    value.put_i64(SimConfig::default().wall_start_ms);
    (key(0, id), Some(value))
}

// Logs ---------------------------------------------------------------------------------------------------------------

/// A batch of one record, compressed with this codec.
fn batch((key, value): &KeyValue, codec: u8, producer: Option<i64>) -> Vec<u8> {
    let mut body = Vec::new();
    build::put_record(&mut body, 0, 0, Some(key), value.as_deref());
    let body = match codec {
        1 => {
            let mut out = flate2::write::GzEncoder::new(Vec::new(), Default::default());
            out.write_all(&body).unwrap();
            out.finish().unwrap()
        }
        2 => snap::raw::Encoder::new().compress_vec(&body).unwrap(),
        3 => {
            let mut out = lz4_flex::frame::FrameEncoder::new(Vec::new());
            out.write_all(&body).unwrap();
            out.finish().unwrap()
        }
        4 => zstd::encode_all(&body[..], 1).unwrap(),
        _ => body,
    };
    let of = producer.map(|id| (id, 0, -1));
    let batch = build::batch(1, &body, 1_000, of);
    let transactional = i16::from(producer.is_some()) << 4;
    build::with_attributes(batch, i16::from(codec) | transactional)
}

/// A coordinator's log that uses each codec in turn. Every second offset is missing, as after a compaction.
fn log(records: &[KeyValue]) -> Vec<u8> {
    batches(records, 5, 2)
}

/// A coordinator's log without gaps.
fn dense(records: &[KeyValue]) -> Vec<u8> {
    batches(records, 1, 1)
}

/// One batch for each record, using the first `codecs` in turn, with offsets that are `step` apart.
fn batches(records: &[KeyValue], codecs: u8, step: i64) -> Vec<u8> {
    let mut log = Vec::new();
    for (at, record) in records.iter().enumerate() {
        let mut batch = batch(record, at as u8 % codecs, None);
        stamp(&mut batch, Offset(step * at as i64), LeaderEpoch::FIRST);
        log.extend(batch);
    }
    log
}

/// A client's record in a producer's transaction.
fn in_transaction(producer: i64, offset: i64) -> Vec<u8> {
    let batch = Batch {
        producer: Some((producer, 0)),
        ..Batch::new(1, 10)
    };
    let mut batch = build::with_attributes(batch.encode(), 1 << 4);
    stamp(&mut batch, Offset(offset), LeaderEpoch::FIRST);
    batch
}

fn put(sim: &Sim, dir: &str, partition: &str, log: &[u8]) {
    let file = format!("/{dir}/{partition}/{:020}.log", 0);
    sim.disk().write_raw(Path::new(&file), log);
}

/// The log directory of a Kafka that was stopped with members in groups and transactions open.
fn kafka_directory(sim: &Sim) {
    let disk = sim.disk();
    disk.write_raw(Path::new("/kafka/.kafka_cleanshutdown"), b"{}");
    let cleaned =
        b"0\n3\n__consumer_offsets 0 900\n__consumer_offsets 1 900\n__consumer_offsets 2 900\n";
    disk.write_raw(Path::new("/kafka/cleaner-offset-checkpoint"), cleaned);
    for index in 0..2 {
        let identity = format!("version: 0\ntopic_id: {TOPIC}\n");
        let path = format!("/kafka/t-{index}/partition.metadata");
        disk.write_raw(Path::new(&path), identity.as_bytes());
        let begun = if index == 0 { OPEN } else { DECIDED };
        let mut log = Vec::new();
        for offset in 0..20 {
            let mut batch = Batch::new(offset as u8, 10).encode();
            stamp(&mut batch, Offset(offset), LeaderEpoch::FIRST);
            log.extend(match offset {
                10 => in_transaction(begun, 10),
                _ => batch,
            });
        }
        put(sim, "kafka", &format!("t-{index}"), &log);
    }

    let names = (0..GROUPS).map(|at| (at, format!("group{at}")));
    let mut records: Vec<KeyValue> = Vec::new();
    for (at, name) in names {
        records.extend([offset(&name, 500), offset(&name, at)]);
    }
    records.extend([offset("forgotten", 1), (offset_key("forgotten"), None)]);
    put(sim, "kafka", "__consumer_offsets-0", &log(&records));
    let records = [
        offset("classic", 40),
        classic("classic"),
        offset("consumers", 41),
        epoch(3, "consumers", &[]),
        epoch(6, "consumers", &[]),
        of_member(5, "consumers"),
        of_member(7, "consumers"),
        of_member(8, "consumers"),
        epoch(11, "sharers", &[0; 8]),
        epoch(12, "sharers", &[]),
        of_member(10, "sharers"),
        share_partitions("sharers"),
        epoch(99, "future", &[]),
        offset("future", 42),
    ];
    put(sim, "kafka", "__consumer_offsets-1", &log(&records));
    // A committed offset, followed by a pending transactional one.
    let mut copier = log(&[offset("copier", 50)]);
    let mut pending = batch(&offset("copier", 60), 0, Some(OPEN));
    stamp(&mut pending, Offset(1), LeaderEpoch::FIRST);
    copier.extend(pending);
    put(sim, "kafka", "__consumer_offsets-2", &copier);

    let transactions = [
        transaction(
            "open",
            OPEN,
            ONGOING,
            &[("t", 0), ("__consumer_offsets", 2)],
        ),
        transaction("decided", DECIDED, PREPARE_COMMIT, &[("t", 1)]),
        transaction("done", DONE, COMPLETE_COMMIT, &[]),
    ];
    put(sim, "kafka", "__transaction_state-0", &dense(&transactions));
    let states = dense(&[share_state("sharers")]);
    put(sim, "kafka", "__share_group_state-0", &states);
}

// ---------------------------------------------------------------------------------------------------------------------

async fn take_in(from: &str) -> Result<Report, AdoptError> {
    let from = vec![from.into()];
    adopt::take_in(&Options {
        from,
        ..adopt::options()
    })
    .await
}

async fn committed(broker: &Broker, group: &str) -> i64 {
    committed_of(broker, group, 1).await
}

async fn state(broker: &Broker, id: &str) -> TxnState {
    broker.transactions.describe(id.into()).await.unwrap().state
}

/// The last stable offset of a partition.
async fn stable_end(broker: &Broker, index: i32) -> i64 {
    let latest = OffsetSpec::Latest {
        read_committed: true,
    };
    let partition = PartitionId::new(TOPIC, index);
    let found = broker
        .partitions
        .list_offset(partition, LeaderEpoch::NONE, latest)
        .await;
    found.unwrap().offset.0
}

async fn is_whole() {
    let (findings, _) = node::verify().await;
    assert_eq!(node::damaged_files(&findings), Vec::<PathBuf>::new());
}

/// Checks that every group has its offsets from Kafka, except one that may have existed here before.
async fn goes_on(broker: &Broker, group3: i64) {
    for at in 0..GROUPS {
        let expected = if at == 3 { group3 } else { at };
        let found = committed(broker, &format!("group{at}")).await;
        assert_eq!(found, expected, "group{at}");
    }
    for (group, offset) in [("classic", 40), ("consumers", 41), ("future", 42)] {
        assert_eq!(committed(broker, group).await, offset, "{group}");
    }
    assert_eq!(committed(broker, "forgotten").await, -1);
}

#[test]
fn adopts_groups_and_transactions() {
    for shards in [1, 3] {
        let sim = Sim::new(shards as u64, SimConfig::default());
        kafka_directory(&sim);
        let report = sim.block_on(take_in("/kafka")).unwrap();
        assert_eq!(report.topics.len(), 1, "{report:?}");
        assert_eq!(report.groups, GROUPS as usize + 5, "{report:?}");
        assert_eq!(report.transactional_ids, 3);
        let left: Vec<&str> = report.skipped.iter().map(|s| s.what.as_str()).collect();
        assert_eq!(
            left,
            [
                "the check for missing topics and partitions",
                "group future"
            ]
        );
        sim.block_on(async move {
            is_whole().await;
            let brokers = node::start_shards(shards).await;
            let broker = &brokers[shards - 1];
            goes_on(broker, 3).await;
            let classic = broker.groups.describe("classic".into()).await.unwrap();
            assert_eq!(
                (classic.state, classic.members.len()),
                (GroupState::Empty, 0)
            );
            assert_eq!(classic.protocol_type, "consumer");
            let consumers = broker.groups.describe_consumer("consumers".into()).await;
            assert_eq!(consumers.unwrap().members.len(), 0);
            let shared = broker.shares.describe_offsets("sharers", None).await;
            let shared = shared.unwrap();
            let (index, at) = &shared[0].2[0];
            assert_eq!((*index, at.as_ref().unwrap().start), (1, Offset(4)));

            // The coordinator completes prepared transactions. Ongoing ones are left to their producers.
            rt::sleep(Duration::from_secs(1)).await;
            assert_eq!(state(broker, "decided").await, TxnState::CompleteCommit);
            assert_eq!(stable_end(broker, 1).await, 21);
            assert_eq!(state(broker, "open").await, TxnState::Ongoing);
            assert_eq!(stable_end(broker, 0).await, 10);
            assert_eq!(committed(broker, "copier").await, 50);
            let of = TxnProducer {
                transactional_id: "open".into(),
                producer: Producer {
                    id: OPEN,
                    epoch: ProducerEpoch::FIRST,
                },
            };
            let end = EndTxn {
                of,
                commit: true,
                version: 0,
            };
            broker.transactions.end(end).await.unwrap();
            rt::sleep(Duration::from_secs(1)).await;
            assert_eq!(stable_end(broker, 0).await, 21);
            assert_eq!(committed(broker, "copier").await, 60);
            let asked = InitProducer {
                transactional_id: "done".into(),
                timeout_ms: TIMEOUT_MS,
                expected: None,
            };
            let back = broker.transactions.init_producer(asked).await.unwrap();
            assert_eq!(
                back,
                Producer {
                    id: DONE,
                    epoch: ProducerEpoch(1)
                },
                "the previous producer epoch is fenced"
            );
            assert!(broker.metadata.new_producer_id().await.unwrap() > DONE);
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        sim.block_on(async move {
            let brokers = node::start_shards(2).await;
            goes_on(&brokers[0], 3).await;
            assert_eq!(committed(&brokers[0], "copier").await, 60);
        });
    }
}

#[test]
fn abandoned_adopted_transaction_times_out() {
    let sim = Sim::new(5, SimConfig::default());
    kafka_directory(&sim);
    sim.block_on(async {
        take_in("/kafka").await.unwrap();
        let brokers = node::start_shards(2).await;
        rt::sleep(Duration::from_millis(TIMEOUT_MS as u64 + 1_000)).await;
        assert_eq!(state(&brokers[0], "open").await, TxnState::CompleteAbort);
        assert_eq!(stable_end(&brokers[0], 0).await, 21);
        assert_eq!(committed(&brokers[0], "copier").await, 50);
    });
}

/// Creates groups in the data directory: one that Kafka has too, and enough others to share partitions with Kafka's.
fn with_groups_of_its_own(sim: &Sim) {
    let disk = sim.disk();
    disk.write_raw(Path::new("/other/.kafka_cleanshutdown"), b"{}");
    let identity = format!("version: 0\ntopic_id: {}\n", TopicId([6; 16]));
    let path = Path::new("/other/u-0/partition.metadata");
    disk.write_raw(path, identity.as_bytes());
    put(sim, "other", "u-0", b"");
    let names = (0..40).map(|at| format!("own{at}"));
    let names = names.chain(["group3".to_string(), "mine".to_string()]);
    let mut log = Vec::new();
    for (at, name) in (0..).zip(names) {
        let mut batch = batch(&offset(&name, 1_000), 0, None);
        stamp(&mut batch, Offset(at), LeaderEpoch::FIRST);
        log.extend(batch);
    }
    put(sim, "other", "__consumer_offsets-0", &log);
    sim.block_on(async {
        take_in("/other").await.unwrap();
        let brokers = node::start_shards(2).await;
        assert_eq!(committed(&brokers[0], "mine").await, 1_000);
        node::close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
}

#[test]
fn existing_groups_are_not_overwritten() {
    let sim = Sim::new(6, SimConfig::default());
    kafka_directory(&sim);
    with_groups_of_its_own(&sim);
    let report = sim.block_on(take_in("/kafka")).unwrap();
    let mut left: Vec<&str> = report.skipped.iter().map(|s| s.what.as_str()).collect();
    left.sort_unstable();
    assert_eq!(
        left,
        [
            "group future",
            "group group3",
            "the check for missing topics and partitions"
        ]
    );
    for shards in [2, 1] {
        sim.block_on(async move {
            is_whole().await;
            let brokers = node::start_shards(shards).await;
            goes_on(&brokers[0], 1_000).await;
            assert_eq!(committed(&brokers[0], "mine").await, 1_000);
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
    }
}

#[test]
fn resuming_older_version_adoption_keeps_existing_groups() {
    let sim = Sim::new(7, SimConfig::default());
    kafka_directory(&sim);
    with_groups_of_its_own(&sim);
    let marker = Path::new("/data/adopt.json");
    sim.disk().write_raw(marker, br#"{"from":["/kafka"]}"#);
    let report = sim.block_on(take_in("/kafka")).unwrap();
    assert!(report.skipped.iter().any(|s| s.what == "group group3"));
    sim.block_on(async {
        let brokers = node::start_shards(2).await;
        goes_on(&brokers[0], 1_000).await;
        assert_eq!(committed(&brokers[0], "mine").await, 1_000);
    });
}

#[test]
fn adopted_producer_ids_do_not_collide() {
    /// Larger than any sequential producer id in the data directory.
    const FAR: i64 = 5_000;
    let sim = Sim::new(8, SimConfig::default());
    kafka_directory(&sim);
    sim.block_on(async {
        let brokers = node::start_shards(1).await;
        // As below feature level 5, where IDs count from 0.
        let (node, count) = (NodeId(1), 1_000);
        let sequential = Command::AllocateProducerIds { node, count };
        brokers[0].metadata.propose(sequential).await.unwrap();
        assert!(brokers[0].metadata.new_producer_id().await.unwrap() > FAR);
        node::close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);

    let refused = sim.block_on(take_in("/kafka"));
    let Err(AdoptError::Refused(why)) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(why.len(), 2, "{why:?}");
    for (problem, (id, producer)) in why.iter().zip([("decided", DECIDED), ("open", OPEN)]) {
        let expected = format!(
            "transactional id {id} has an open transaction, and another producer in the data directory may have \
             its producer id {producer}:"
        );
        assert!(problem.starts_with(&expected), "{problem}");
    }
    assert!(sim.disk().read_raw(Path::new("/data/adopt.json")).is_none());

    // Retry after Kafka has completed the transactions.
    let ended = [("decided", DECIDED), ("done", DONE), ("far", FAR)];
    let ended = ended.map(|(id, producer)| transaction(id, producer, COMPLETE_COMMIT, &[]));
    put(&sim, "kafka", "__transaction_state-0", &dense(&ended));
    let copier = log(&[offset("copier", 60)]);
    put(&sim, "kafka", "__consumer_offsets-2", &copier);
    for partition in ["t-0", "t-1"] {
        put(&sim, "kafka", partition, b"");
    }
    let report = sim.block_on(take_in("/kafka")).unwrap();
    assert_eq!(report.transactional_ids, 1);
    let left = report.skipped.iter().map(|s| s.what.as_str());
    let left: Vec<&str> = left.filter(|what| what.starts_with("trans")).collect();
    assert_eq!(left, ["transactional id decided", "transactional id done"]);
    sim.block_on(async {
        let brokers = node::start_shards(1).await;
        // By then the coordinators have read their logs.
        rt::sleep(Duration::from_secs(1)).await;
        let producer = |id: &str| {
            let asked = InitProducer {
                transactional_id: id.into(),
                timeout_ms: TIMEOUT_MS,
                expected: None,
            };
            brokers[0].transactions.init_producer(asked)
        };
        let far = producer("far").await.unwrap();
        assert_eq!(
            far,
            Producer {
                id: FAR,
                epoch: ProducerEpoch(1)
            }
        );
        for id in ["decided", "done"] {
            let new = producer(id).await.unwrap();
            assert!(
                new.id > FAR && new.epoch == ProducerEpoch::FIRST,
                "{id}: {new:?}"
            );
        }
    });
}

#[test]
fn interrupted_adoption_is_idempotent() {
    let mut cut_short = 0;
    for seed in 0..20 {
        let sim = Sim::new(seed, SimConfig::default());
        kafka_directory(&sim);
        let is_used = seed % 2 == 0;
        if is_used {
            with_groups_of_its_own(&sim);
        }
        let there = |name| {
            let path = Path::new("/data").join(name);
            sim.disk().read_raw(&path).is_some()
        };
        for attempt in 1.. {
            let patience = Duration::from_micros(sim.random() % (20_000 * attempt));
            let done = sim.block_on(async move { rt::timeout(patience, take_in("/kafka")).await });
            if let Some(Err(error)) = &done {
                panic!("seed {seed}: {error}");
            }
            sim.crash(CrashPolicy::POWER);
            let is_marked = there("adopt.json");
            cut_short += i32::from(is_marked);
            // Completed, or interrupted after its last step, the removal of the marker.
            if !is_marked && there("topics/t-0/partition.metadata") {
                break;
            }
            assert!(done.is_none(), "seed {seed}: done, and lost");
        }
        sim.block_on(async move {
            is_whole().await;
            let brokers = node::start_shards(1 + seed as usize % 3).await;
            goes_on(&brokers[0], if is_used { 1_000 } else { 3 }).await;
            rt::sleep(Duration::from_millis(TIMEOUT_MS as u64 + 1_000)).await;
            let ends = [
                stable_end(&brokers[0], 0).await,
                stable_end(&brokers[0], 1).await,
            ];
            assert_eq!(ends, [21, 21], "seed {seed}");
        });
    }
    assert!(cut_short > 10, "interrupted adoptions: {cut_short}");
}

//! Tests of transactional records and offsets across crashes, restarts and zombie producers.
//!
//! `read_committed` consumers must see exactly the committed records, and the last stable offset must never get stuck.

use crate::node::{self, Batch, KEEP_ALL, Setup, Topic};
use crate::salvage;
use millrace_base::error::PartitionError;
use millrace_coord::GROUP_TOPIC;
use millrace_coord::share::types::ShareHeartbeat;
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::txn::types::{
    AddPartitions, EndTxn, InitProducer, Membership, TopicPartitions, TxnError, TxnProducer,
    TxnState,
};
use millrace_coord::types::{
    CommitInTxn, CommitOffsets, CommittedOffset, FetchOffsets, GroupError, GroupMemberIdentity,
    OffsetToCommit,
};
use millrace_engine::api::Broker;
use millrace_records::{BatchHeader, build};
use millrace_rt as rt;
use millrace_rt::sim::{Between, CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::{FetchItem, FetchOptions, Fetched, OffsetSpec, TxnMarker};
use millrace_types::{LeaderEpoch, Offset, PartitionId, Producer, ProducerEpoch, TopicId};
use std::collections::BTreeSet;
use std::time::Duration;

pub const TOPIC: TopicId = TopicId([5; 16]);
const PARTITIONS: i32 = 4;

pub const NODE: Setup = Setup {
    config: node::config,
    topics: &[
        Topic {
            id: TOPIC,
            name: "t",
            partitions: PARTITIONS,
            settings: KEEP_ALL,
        },
        Topic {
            id: TopicId([7; 16]),
            name: GROUP_TOPIC,
            partitions: 50,
            settings: KEEP_ALL,
        },
        Topic {
            id: TopicId([8; 16]),
            name: TXN_TOPIC,
            partitions: 50,
            settings: KEEP_ALL,
        },
    ],
};

fn of(id: &str, producer: Producer) -> TxnProducer {
    TxnProducer {
        transactional_id: id.into(),
        producer,
    }
}

pub async fn init(broker: &Broker, id: &str) -> Producer {
    loop {
        let asked = InitProducer {
            transactional_id: id.into(),
            timeout_ms: 10_000,
            expected: None,
        };
        match broker.transactions.init_producer(asked).await {
            Ok(producer) => return producer,
            Err(TxnError::ConcurrentTransactions) => rt::sleep(Duration::from_millis(5)).await,
            Err(error) => panic!("{error}"),
        }
    }
}

pub async fn end(broker: &Broker, id: &str, producer: Producer, commit: bool) -> Producer {
    let asked = EndTxn {
        of: of(id, producer),
        commit,
        version: 2,
    };
    broker.transactions.end(asked).await.unwrap()
}

/// A batch of one record, as part of a transaction.
fn batch(fill: u8, producer: Producer, sequence: i32) -> Vec<u8> {
    let batch = Batch {
        producer: Some((producer.id, sequence)),
        ..Batch::new(fill, 10)
    };
    let batch = build::with_changes(batch.encode(), |h| h.producer_epoch = producer.epoch);
    build::transactional(batch)
}

pub async fn write(
    broker: &Broker,
    id: &str,
    producer: Producer,
    index: i32,
    fill: u8,
    sequence: i32,
) -> Result<i64, String> {
    let partition = PartitionId::new(TOPIC, index);
    let joined = broker.transactions.join(
        of(id, producer),
        vec![(partition, sequence)],
        Membership::Add(2),
    );
    joined.await.remove(0).map_err(|error| error.to_string())?;
    node::append(broker, partition, batch(fill, producer, sequence)).await
}

async fn fetch(broker: &Broker, index: i32, offset: i64, max_bytes: usize) -> Fetched {
    try_fetch(broker, index, offset, max_bytes).await.unwrap()
}

async fn try_fetch(
    broker: &Broker,
    index: i32,
    offset: i64,
    max_bytes: usize,
) -> Result<Fetched, PartitionError> {
    let item = FetchItem {
        partition: PartitionId::new(TOPIC, index),
        offset: Offset(offset),
        max_bytes,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let options = FetchOptions {
        max_wait: Duration::ZERO,
        min_bytes: 1,
        max_bytes,
        read_committed: true,
    };
    broker.partitions.fetch(vec![item], options).await.remove(0)
}

/// The first byte of each value that a `read_committed` consumer sees.
pub async fn committed(broker: &Broker, index: i32) -> Vec<u8> {
    let (mut offset, mut fills) = (0, Vec::new());
    loop {
        let fetched = fetch(broker, index, offset, 1 << 20).await;
        let mut aborted = fetched.aborted.clone().unwrap().into_iter().peekable();
        let mut dropped = BTreeSet::new();
        let before = offset;
        for chunk in &fetched.records {
            let mut rest = chunk.as_ref();
            while !rest.is_empty() {
                let header = BatchHeader::parse(rest).unwrap();
                let (batch, more) = rest.split_at(header.size);
                rest = more;
                offset = header.next_offset().0;
                // Like a client.
                while let Some(one) = aborted.next_if(|a| a.first_offset <= header.last_offset()) {
                    dropped.insert(one.producer_id);
                }
                if header.is_control() {
                    dropped.remove(&header.producer_id);
                } else if !(header.is_transactional() && dropped.contains(&header.producer_id)) {
                    fills.push(batch[70]);
                }
            }
        }
        if offset == before {
            return fills;
        }
    }
}

async fn state(broker: &Broker, id: &str) -> TxnState {
    broker.transactions.describe(id.into()).await.unwrap().state
}

pub async fn is_over(broker: &Broker, id: &str) {
    for _ in 0..1_000 {
        match state(broker, id).await {
            TxnState::CompleteCommit | TxnState::CompleteAbort | TxnState::Empty => return,
            TxnState::Ongoing
            | TxnState::PrepareCommit
            | TxnState::PrepareAbort
            | TxnState::Dead
            | TxnState::PrepareEpochFence => rt::sleep(Duration::from_millis(20)).await,
        }
    }
    panic!("{id} stays {:?}", state(broker, id).await);
}

#[test]
fn transaction_outcome_survives_power_loss() {
    for seed in 0..30 {
        let sim = Sim::new(seed, SimConfig::default());
        let shards = 1 + (seed % 3) as usize;
        let (commit, wait_us) = (seed % 2 == 0, seed * 40);
        sim.block_on(async move {
            let brokers = NODE.start(shards).await;
            let broker = &brokers[0];
            let mut producer = init(broker, "id").await;
            for (round, fill) in [(true, b'a'), (false, b'b')] {
                for index in 0..PARTITIONS {
                    write(broker, "id", producer, index, fill, 0).await.unwrap();
                }
                producer = end(broker, "id", producer, round).await;
                is_over(broker, "id").await;
            }
            for index in 0..PARTITIONS {
                let fill = b'c';
                write(broker, "id", producer, index, fill, 0).await.unwrap();
                // Its records are invisible before it ends.
                assert_eq!(committed(broker, index).await, b"a");
            }
            end(broker, "id", producer, commit).await;
            // Crash between the decision and the last marker, or later.
            rt::sleep(Duration::from_micros(wait_us)).await;
        });
        sim.crash(CrashPolicy::POWER);
        sim.block_on(async move {
            let brokers = NODE.start(1 + (seed % 2) as usize).await;
            let broker = &brokers[0];
            is_over(broker, "id").await;
            let expected = if commit { &b"ac"[..] } else { b"a" };
            for index in 0..PARTITIONS {
                let read = committed(broker, index).await;
                assert_eq!(read, expected, "seed {seed}, partition {index}");
            }
            let producer = init(broker, "id").await;
            write(broker, "id", producer, 0, b'd', 0).await.unwrap();
            end(broker, "id", producer, true).await;
            is_over(broker, "id").await;
            assert_eq!(committed(broker, 0).await, [expected, b"d"].concat());
            node::close(&brokers).await;
        });
        // Once more from a checkpoint alone.
        sim.crash(CrashPolicy::Process);
        sim.block_on(async move {
            let brokers = NODE.start(2).await;
            let expected = if commit { &b"acd"[..] } else { b"ad" };
            assert_eq!(committed(&brokers[0], 0).await, expected, "seed {seed}");
        });
    }
}

#[test]
fn next_transaction_begins_while_previous_one_completes() {
    for seed in 0..3 {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async move {
            let brokers = NODE.start(1 + (seed % 3) as usize).await;
            let broker = &brokers[0];
            let mut producer = init(broker, "id").await;
            let mut expected = Vec::new();
            for fill in *b"abc" {
                for index in 0..PARTITIONS {
                    // A client retries while its coordinator is busy, and gives up after other errors.
                    let concurrent = TxnError::ConcurrentTransactions.to_string();
                    loop {
                        match write(broker, "id", producer, index, fill, 0).await {
                            Ok(_) => break,
                            Err(why) => {
                                assert_eq!(why, concurrent, "seed {seed}, partition {index}")
                            }
                        }
                    }
                }
                let commit = fill % 3 != 0;
                producer = end(broker, "id", producer, commit).await;
                expected.extend(commit.then_some(fill));
            }
            is_over(broker, "id").await;
            for index in 0..PARTITIONS {
                assert_eq!(committed(broker, index).await, expected, "seed {seed}");
            }
            node::close(&brokers).await;
        });
    }
}

#[test]
fn fetch_lists_only_aborted_transactions_in_its_range() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let brokers = NODE.start(1).await;
        let broker = &brokers[0];
        let mut producer = init(broker, "id").await;
        for fill in 0..5 {
            write(broker, "id", producer, 0, fill, 0).await.unwrap();
            producer = end(broker, "id", producer, false).await;
            is_over(broker, "id").await;
        }
        let told = |fetched: Fetched| {
            let aborted = fetched.aborted.unwrap().into_iter();
            aborted.map(|one| one.first_offset.0).collect::<Vec<i64>>()
        };
        // Each transaction is a batch and its marker. A fetch of one byte returns one batch.
        assert_eq!(told(fetch(broker, 0, 0, 1 << 20).await), [0, 2, 4, 6, 8]);
        assert_eq!(told(fetch(broker, 0, 0, 1).await), [0]);
        assert_eq!(told(fetch(broker, 0, 3, 1).await), [2]);
        assert_eq!(told(fetch(broker, 0, 4, 1 << 20).await), [4, 6, 8]);
    });
}

#[test]
fn fetch_racing_delete_records_still_lists_aborted_transactions() {
    let (mut told, mut late) = (0, 0);
    for seed in 0..80 {
        // Reading the disk takes longer than everything that happens meanwhile.
        let config = SimConfig {
            read: Between(Duration::from_micros(20), Duration::from_millis(20)),
            ..SimConfig::default()
        };
        let sim = Sim::new(seed, config);
        sim.block_on(async {
            let brokers = NODE.start(1).await;
            let producer = init(&brokers[0], "id").await;
            write(&brokers[0], "id", producer, 0, 1, 0).await.unwrap();
            end(&brokers[0], "id", producer, false).await;
            is_over(&brokers[0], "id").await;
            for fill in 0..10 {
                let batch = Batch::new(fill, 100_000).encode();
                let id = PartitionId::new(TOPIC, 0);
                node::append(&brokers[0], id, batch).await.unwrap();
            }
            // From now on, reads come from the disk.
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        let read = sim.block_on(async {
            let broker = NODE.start(1).await.remove(0);
            let producer = init(&broker, "other").await;
            write(&broker, "other", producer, 0, 1, 0).await.unwrap();
            let reading = broker.clone();
            let reader = rt::spawn_joined(rt::Class::Network, async move {
                try_fetch(&reading, 0, 0, 1 << 20).await
            });
            rt::sleep(Duration::from_micros(rt::random_u64() % 100_000)).await;
            // The log start moves past aborted records, and then a marker arrives.
            let id = PartitionId::new(TOPIC, 0);
            broker
                .partitions
                .delete_records(id, Offset(5))
                .await
                .unwrap();
            end(&broker, "other", producer, true).await;
            is_over(&broker, "other").await;
            reader.await
        });
        match read {
            Ok(fetched) if fetched.records.is_empty() => {}
            Ok(fetched) => {
                let aborted = fetched.aborted.unwrap();
                assert_eq!(aborted.len(), 1, "seed {seed}: one of them was aborted");
                told += 1;
            }
            Err(PartitionError::OffsetOutOfRange { .. }) => late += 1,
            Err(other) => panic!("seed {seed}: {other}"),
        }
    }
    assert!(told > 0 && late > 0, "{told} in time, {late} late");
}

#[test]
fn abandoned_transaction_times_out_even_across_restart() {
    for stop in [false, true] {
        let sim = Sim::new(3, SimConfig::default());
        sim.block_on(async move {
            let mut brokers = NODE.start(2).await;
            let producer = init(&brokers[0], "id").await;
            let written = write(&brokers[0], "id", producer, 1, b'a', 0).await;
            written.unwrap();
            if stop {
                node::close(&brokers).await;
                drop(brokers);
                return;
            }
            rt::sleep(Duration::from_secs(11)).await;
            let broker = brokers.remove(0);
            is_over(&broker, "id").await;
            assert_eq!(state(&broker, "id").await, TxnState::CompleteAbort);
            assert_eq!(committed(&broker, 1).await, b"");
            let late = write(&broker, "id", producer, 1, b'z', 1).await;
            assert!(late.is_err(), "a zombie wrote");
            goes_on(&broker, producer).await;
        });
        if !stop {
            continue;
        }
        sim.crash(CrashPolicy::Process);
        sim.block_on(async move {
            let brokers = NODE.start(1).await;
            let broker = &brokers[0];
            assert_eq!(state(broker, "id").await, TxnState::Ongoing);
            rt::sleep(Duration::from_secs(11)).await;
            is_over(broker, "id").await;
            assert_eq!(state(broker, "id").await, TxnState::CompleteAbort);
            assert_eq!(committed(broker, 1).await, b"");
            let described = broker.transactions.describe("id".into()).await.unwrap();
            let epoch = ProducerEpoch(described.producer.epoch.0 - 1);
            let producer = Producer {
                epoch,
                ..described.producer
            };
            goes_on(broker, producer).await;
        });
    }
}

/// The producer of a transaction that timed out aborts it, too, and begins the next one.
async fn goes_on(broker: &Broker, producer: Producer) {
    let next = end(broker, "id", producer, false).await;
    assert_eq!((next.id, next.epoch), (producer.id, producer.epoch.next()));
    write(broker, "id", next, 1, b'n', 0).await.unwrap();
    end(broker, "id", next, true).await;
    is_over(broker, "id").await;
    assert_eq!(committed(broker, 1).await, b"n");
}

/// A coordinator could not read its log when the broker started, and no client asks for it.
#[test]
fn transaction_times_out_when_coordinator_loads_late() {
    for seed in 0..12 {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async {
            let brokers = NODE.start(1).await;
            let producer = init(&brokers[0], "id").await;
            let written = write(&brokers[0], "id", producer, 1, b'a', 0).await;
            written.unwrap();
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        let disk = sim.disk();
        sim.block_on(async {
            let brokers = NODE.start(1).await;
            disk.use_up_descriptors(true);
            rt::sleep(Duration::from_secs(1)).await;
            disk.use_up_descriptors(false);
            rt::sleep(Duration::from_secs(80)).await;
            let read = fetch(&brokers[0], 1, 0, 1 << 20).await;
            assert_eq!(read.last_stable, read.high_watermark, "seed {seed}");
        });
    }
}

#[test]
fn batch_outside_transaction_is_rejected() {
    let sim = Sim::new(4, SimConfig::default());
    sim.block_on(async {
        let brokers = NODE.start(1).await;
        let broker = &brokers[0];
        let producer = init(broker, "id").await;
        let partition = PartitionId::new(TOPIC, 0);
        let unasked = node::append(broker, partition, batch(b'x', producer, 0)).await;
        assert!(unasked.is_err(), "its partition is in no transaction");
        // Transaction version 0 does not bump the producer epoch.
        let asked = AddPartitions {
            of: of("id", producer),
            partitions: TopicPartitions::from([("t".to_string(), BTreeSet::from([0]))]),
            version: 0,
        };
        broker.transactions.add(asked).await.unwrap();
        let joined = broker
            .transactions
            .join(of("id", producer), vec![(partition, 0)], Membership::Verify)
            .await;
        assert_eq!(joined, [Ok(())]);
        let asked = EndTxn {
            of: of("id", producer),
            commit: false,
            version: 0,
        };
        broker.transactions.end(asked).await.unwrap();
        is_over(broker, "id").await;
        let late = node::append(broker, partition, batch(b'x', producer, 0)).await;
        assert!(late.is_err(), "it would stay open for ever");
        let other = PartitionId::new(TOPIC, 1);
        let joined = broker
            .transactions
            .join(of("id", producer), vec![(other, 0)], Membership::Verify)
            .await;
        assert_eq!(joined, [Err(TxnError::TransactionAbortable)]);
    });
}

#[test]
fn read_committed_timestamp_lookup_stops_at_last_stable_offset() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = NODE.start(1).await.remove(0);
        let partition = PartitionId::new(TOPIC, 0);
        let producer = init(&broker, "id").await;
        write(&broker, "id", producer, 0, 1, 0).await.unwrap();
        for over in [false, true] {
            if over {
                end(&broker, "id", producer, true).await;
                is_over(&broker, "id").await;
            }
            for read_committed in [false, true] {
                let at = OffsetSpec::At {
                    timestamp_ms: 0,
                    read_committed,
                };
                // The marker is then the newest batch.
                let newest = OffsetSpec::MaxTimestamp { read_committed };
                for (spec, first) in [(at, 0), (newest, i64::from(over))] {
                    let found = broker
                        .partitions
                        .list_offset(partition, LeaderEpoch::NONE, spec)
                        .await
                        .unwrap();
                    let expected = if over || !read_committed { first } else { -1 };
                    assert_eq!(found.offset, Offset(expected), "{spec:?}, over: {over}");
                }
            }
        }
    });
}

// Groups -----------------------------------------------------------------------------------------------------------------

async fn commit_in(broker: &Broker, producer: Producer, offset: i64) -> Result<(), GroupError> {
    let asked = CommitInTxn {
        of: of("id", producer),
        membership: Membership::Add(2),
        commit: CommitOffsets {
            knows_epochs: true,
            by: GroupMemberIdentity {
                group: "g".into(),
                generation: -1,
                member: String::new(),
                instance: None,
            },
            retention_ms: -1,
            offsets: vec![OffsetToCommit {
                topic: "t".into(),
                topic_id: TOPIC,
                partition: 3,
                offset: Offset(offset),
                leader_epoch: LeaderEpoch(2),
                metadata: String::new(),
            }],
        },
    };
    broker.transactions.commit_offsets(asked).await.remove(0)
}

async fn offset(broker: &Broker, require_stable: bool) -> CommittedOffset {
    let asked = FetchOffsets {
        group: "g".into(),
        member: None,
        member_epoch: -1,
        topics: Some(vec![("t".into(), vec![3])]),
        require_stable,
    };
    let mut fetched = broker.groups.fetch_offsets(asked).await.unwrap();
    fetched.remove(0).1.remove(0).1
}

#[test]
fn transactional_offsets_apply_on_commit_and_survive_crash() {
    for seed in 0..12 {
        let sim = Sim::new(seed, SimConfig::default());
        let (commit, wait_us) = (seed % 2 == 0, seed * 100);
        sim.block_on(async move {
            let brokers = NODE.start(2).await;
            let broker = &brokers[0];
            let mut producer = init(broker, "id").await;
            for (offset_to, round) in [(10, true), (20, false)] {
                commit_in(broker, producer, offset_to).await.unwrap();
                assert!(offset(broker, true).await.unstable);
                producer = end(broker, "id", producer, round).await;
                is_over(broker, "id").await;
                let now = offset(broker, true).await;
                assert_eq!((now.offset, now.unstable), (Offset(10), false));
            }
            commit_in(broker, producer, 30).await.unwrap();
            assert_eq!(offset(broker, false).await.offset, Offset(10));
            if seed < 6 {
                end(broker, "id", producer, commit).await;
                rt::sleep(Duration::from_micros(wait_us)).await;
            }
        });
        sim.crash(CrashPolicy::POWER);
        sim.block_on(async move {
            let brokers = NODE.start(1).await;
            let broker = &brokers[0];
            if seed >= 6 {
                let open = offset(broker, true).await;
                assert!(open.unstable, "seed {seed}: it is not over");
                let of_open = broker.transactions.describe("id".into()).await.unwrap();
                end(broker, "id", of_open.producer, commit).await;
            }
            is_over(broker, "id").await;
            let now = offset(broker, true).await;
            let expected = if commit { 30 } else { 10 };
            assert_eq!(
                (now.offset, now.unstable),
                (Offset(expected), false),
                "seed {seed}"
            );
        });
    }
}

#[test]
fn share_group_rejects_transactional_offset_commit() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = NODE.start(1).await.remove(0);
        let beat = ShareHeartbeat {
            group: "g".into(),
            member: "m".into(),
            epoch: 0,
            rack: None,
            topics: Some(vec!["t".into()]),
            client_id: "c".into(),
            client_host: "/h".into(),
        };
        broker.groups.share_heartbeat(beat).await.unwrap();
        let producer = init(&broker, "id").await;
        let refused = commit_in(&broker, producer, 5).await;
        assert_eq!(refused, Err(GroupError::GroupIdNotFound));
        let groups = broker.groups.list().await.unwrap();
        let kinds: Vec<&str> = groups.iter().map(|group| group.kind).collect();
        assert_eq!(kinds, ["share"]);
    });
}

/// The committed records after a stale coordinator repeats a marker while the next transaction is open.
fn committed_after_a_late_marker() -> Vec<u8> {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = NODE.start(1).await.remove(0);
        let producer = init(&broker, "a").await;
        let marker = |coordinator_epoch: i32, commit: bool| TxnMarker {
            partition: PartitionId::new(TOPIC, 0),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            coordinator_epoch,
            commit,
            // In version 0, one producer epoch spans many transactions.
            transaction_version: 0,
        };
        write(&broker, "a", producer, 0, 1, 0).await.unwrap();
        broker
            .transactions
            .write_marker(marker(6, true))
            .await
            .unwrap();
        write(&broker, "a", producer, 0, 2, 1).await.unwrap();
        let _refused = broker.transactions.write_marker(marker(5, true)).await;
        broker
            .transactions
            .write_marker(marker(6, false))
            .await
            .unwrap();
        committed(&broker, 0).await
    })
}

#[test]
fn stale_coordinator_marker_is_fenced() {
    assert_eq!(committed_after_a_late_marker(), [1]);
}

#[test]
fn outcomes_survive_repair_of_checkpoint_or_abort_marker() {
    // The first marker begins a segment, because its timestamp is far from those of the records.
    for file in [
        salvage::CHECKPOINT,
        "/data/topics/t-0/00000000000000000001.log",
    ] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let broker = &NODE.start(1).await[0];
            let mut producer = init(broker, "id").await;
            for (commit, fill) in [(false, b'a'), (true, b'b'), (false, b'c')] {
                write(broker, "id", producer, 0, fill, 0).await.unwrap();
                producer = end(broker, "id", producer, commit).await;
                is_over(broker, "id").await;
            }
            broker.close().await.unwrap();
        });
        sim.crash(CrashPolicy::Process);
        sim.disk().flip_bit(file.as_ref(), 65, 0);
        sim.block_on(async {
            assert!(salvage::drop_corrupt().await.done[0].starts_with(file));
            assert_eq!(committed(&NODE.start(1).await[0], 0).await, b"b");
        });
    }
}

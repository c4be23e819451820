//! Tests of share groups across crashes, changes of the shard count and topic deletion. The state machines have their own tests.
//!
//! No acknowledged record may be redelivered, and no other record may be lost.

use crate::node::{self, KEEP_ALL, Setup, Topic};
use millrace_coord::GROUP_TOPIC;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::share::types::{
    AckBatch, AckType, ShareAck, ShareError, ShareFetchParams, ShareHeartbeat, ShareMember,
    ShareStep,
};
use millrace_engine::api::{Broker, ShareWatch};
use millrace_meta::{Command, ConfigEdit};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::{Offset, PartitionId, TopicId};
use std::collections::BTreeSet;
use std::time::Duration;

const GROUPS: TopicId = TopicId([7; 16]);
const STATES: TopicId = TopicId([8; 16]);
const TOPIC: TopicId = TopicId([9; 16]);
const PARTITIONS: i32 = 3;
const RECORDS: i64 = 40;

fn id(index: i32) -> PartitionId {
    PartitionId::new(TOPIC, index)
}

const NODE: Setup = Setup {
    config: node::config,
    topics: &[
        Topic {
            id: GROUPS,
            name: GROUP_TOPIC,
            partitions: 5,
            settings: KEEP_ALL,
        },
        Topic {
            id: STATES,
            name: SHARE_TOPIC,
            partitions: 5,
            settings: KEEP_ALL,
        },
        Topic {
            id: TOPIC,
            name: "t",
            partitions: PARTITIONS,
            settings: KEEP_ALL,
        },
    ],
};

/// Starts the node, with `share.auto.offset.reset=earliest` for the group.
async fn start(shards: usize) -> Vec<Broker> {
    let brokers = NODE.start(shards).await;
    if brokers[0].image().group_configs.is_empty() {
        let earliest = ("share.auto.offset.reset".into(), Some("earliest".into()));
        let command = Command::SetGroupConfig {
            group: "g".into(),
            edit: ConfigEdit::set([earliest]),
        };
        brokers[0].metadata.propose(command).await.unwrap();
    }
    brokers
}

async fn fill(broker: &Broker) {
    for index in 0..PARTITIONS {
        for at in 0..RECORDS / 4 {
            let mut batch = node::Batch::new(at as u8, 10);
            batch.records = 4;
            let item = AppendItem {
                partition: id(index),
                batch: batch.encode().into(),
            };
            let appended = broker.partitions.append(vec![item], Acks::All).await;
            assert_eq!(appended[0].as_ref().unwrap().base_offset, Offset(at * 4));
        }
    }
}

fn beat(member: &str, epoch: i32) -> ShareHeartbeat {
    ShareHeartbeat {
        group: "g".into(),
        member: member.into(),
        epoch,
        rack: None,
        topics: (epoch == 0).then(|| vec!["t".into()]),
        client_id: "c".into(),
        client_host: "/h".into(),
    }
}

fn asked(member: &str, max_records: usize, max_wait_ms: u64) -> ShareFetchParams {
    ShareFetchParams {
        group: "g".into(),
        member: member.into(),
        partitions: (0..PARTITIONS).map(id).collect(),
        max_wait_ms,
        max_bytes: 1 << 20,
        max_records,
        strict: true,
        batch_size: 500,
    }
}

/// Fetches records for a member. Returns partition, first and last offset.
async fn take(broker: &Broker, member: &str, most: usize, wait_ms: u64) -> Vec<(i32, i64, i64)> {
    let found = broker.shares.fetch(asked(member, most, wait_ms)).await;
    let mut all = Vec::new();
    for (index, fetched) in found.into_iter().enumerate() {
        for run in fetched.unwrap().acquired {
            all.push((index as i32, run.first.0, run.last.0));
        }
    }
    all
}

async fn accept(broker: &Broker, member: &str, runs: &[(i32, i64, i64)]) -> Result<(), ShareError> {
    let ack = |(index, first, last): &(i32, i64, i64)| ShareAck {
        partition: id(*index),
        batches: vec![AckBatch {
            first: Offset(*first),
            last: Offset(*last),
            types: vec![AckType::Accept],
        }],
    };
    let acks = runs.iter().map(ack).collect();
    let results = broker.shares.acknowledge("g", member, acks).await;
    results.into_iter().collect()
}

fn offsets(runs: &[(i32, i64, i64)]) -> impl Iterator<Item = (i32, i64)> + '_ {
    runs.iter()
        .flat_map(|(index, first, last)| (*first..=*last).map(|at| (*index, at)))
}

#[test]
fn only_unacknowledged_records_are_redelivered_after_crashes() {
    for seed in 1..=6u64 {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async { fill(&start(2).await[0]).await });
        sim.crash(CrashPolicy::Process);
        let mut done: BTreeSet<(i32, i64)> = BTreeSet::new();
        // Acknowledgements interrupted by a crash may have taken effect or not.
        let mut unsure: BTreeSet<(i32, i64)> = BTreeSet::new();
        for round in 0..4u64 {
            let shards = [2, 1, 3, 2][round as usize];
            let told = sim.block_on({
                let (done, unsure) = (done.clone(), unsure.clone());
                async move {
                    let brokers = start(shards).await;
                    let mut told = done.clone();
                    for step in 0..3usize {
                        let member = ["a", "b"][step % 2];
                        let broker = &brokers[step % shards];
                        let runs = take(broker, member, 7 + step, 100).await;
                        for at in offsets(&runs) {
                            assert!(!done.contains(&at), "seed {seed}: {at:?} was redelivered");
                        }
                        if step < 2 {
                            accept(broker, member, &runs).await.unwrap();
                            told.extend(offsets(&runs));
                        } else {
                            // Nothing waits for the result of this one.
                            let (broker, member) = (broker.clone(), member.to_string());
                            let unheard = runs.clone();
                            rt::spawn(Class::Network, async move {
                                let _crash = accept(&broker, &member, &unheard).await;
                            });
                            rt::sleep(Duration::from_micros(seed * 37)).await;
                            return (told, offsets(&runs).collect::<BTreeSet<_>>());
                        }
                    }
                    (told, unsure)
                }
            });
            sim.crash(match round % 2 {
                0 => CrashPolicy::POWER,
                _ => CrashPolicy::Process,
            });
            done = told.0;
            unsure.extend(told.1);
        }
        sim.block_on(async move {
            let brokers = start(2).await;
            let mut seen = done.clone();
            loop {
                let runs = take(&brokers[0], "a", 10, 0).await;
                if runs.is_empty() {
                    break;
                }
                for at in offsets(&runs) {
                    assert!(!done.contains(&at), "seed {seed}: {at:?} was redelivered");
                    seen.insert(at);
                }
                accept(&brokers[0], "a", &runs).await.unwrap();
            }
            seen.extend(unsure);
            let all = PARTITIONS as usize * RECORDS as usize;
            assert_eq!(seen.len(), all, "seed {seed}: a record was lost");
            node::close(&brokers).await;
        });
    }
}

#[test]
fn members_survive_crash_and_fetch_returns_on_first_record() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let brokers = start(2).await;
        let heard = brokers[0]
            .groups
            .share_heartbeat(beat("a", 0))
            .await
            .unwrap();
        assert_eq!(heard.assignment.unwrap()[&TOPIC], [0, 1, 2]);
        let waiting = brokers[1].clone();
        let waits = rt::spawn_joined(Class::Network, async move {
            take(&waiting, "a", 10, 60_000).await
        });
        rt::sleep(Duration::from_millis(50)).await;
        fill(&brokers[0]).await;
        let first = waits.await;
        assert!(!first.is_empty());
        // Released records go to another member.
        let member = first.clone();
        let ids = (0..PARTITIONS).map(id).collect();
        brokers[0].shares.release("g", "a", ids).await;
        let other = take(&brokers[1], "b", 100, 0).await;
        let other: BTreeSet<_> = offsets(&other).collect();
        assert!(offsets(&member).all(|at| other.contains(&at)));
    });
    sim.crash(CrashPolicy::POWER);
    sim.block_on(async {
        let brokers = start(1).await;
        assert_eq!(
            brokers[0]
                .groups
                .share_heartbeat(beat("a", 1))
                .await
                .unwrap()
                .epoch,
            1
        );
        let busy = brokers[0].shares.delete_group("g".into()).await;
        assert!(busy.is_err());
        brokers[0]
            .groups
            .share_heartbeat(beat("a", -1))
            .await
            .unwrap();
        let listed = brokers[0].groups.list().await.unwrap();
        assert_eq!(listed.len(), 1);
        // The group resumes at the altered offset.
        let to = vec![(id(0), "t".to_string(), Offset(RECORDS - 2))];
        let moved = brokers[0].shares.alter_offsets("g", to).await.unwrap();
        assert_eq!(moved, [Ok(())]);
        let of = Some(vec![("t".to_string(), vec![0])]);
        let told = brokers[0].shares.describe_offsets("g", of).await.unwrap();
        let told = told[0].2[0].1.clone().unwrap();
        assert_eq!((told.start, told.lag), (Offset(RECORDS - 2), 2));
        let runs = take(&brokers[0], "a", 1_000, 0).await;
        assert!(runs.contains(&(0, RECORDS - 2, RECORDS - 1)), "{runs:?}");
        brokers[0].shares.delete_group("g".into()).await.unwrap();
        assert!(brokers[0].groups.list().await.unwrap().is_empty());
        node::close(&brokers).await;
    });
}

/// A consumer that crashes on one record is restarted repeatedly, each time as a new member.
#[test]
fn only_poison_record_reaches_delivery_limit() {
    let sim = Sim::new(3, SimConfig::default());
    const BAD: (i32, i64) = (1, 7);
    let mut processed: BTreeSet<(i32, i64)> = BTreeSet::new();
    let mut deaths = 0;
    for restart in 0..2u64 {
        let found = sim.block_on(async move {
            let brokers = start(2).await;
            if restart == 0 {
                fill(&brokers[0]).await;
            }
            let mut processed = BTreeSet::new();
            let mut deaths = 0;
            for life in 0..100u64 {
                let broker = &brokers[life as usize % 2];
                let who = ShareMember {
                    group: "g".into(),
                    member: format!("{restart}-{life}"),
                };
                let open = ShareStep::Open {
                    connection: life,
                    partitions: (0..PARTITIONS).map(id).collect(),
                };
                broker.shares.session(&who, open).await.unwrap();
                let dies = loop {
                    let runs = take(broker, &who.member, 10_000, 0).await;
                    if runs.is_empty() || offsets(&runs).any(|at| at == BAD) {
                        break !runs.is_empty();
                    }
                    accept(broker, &who.member, &runs).await.unwrap();
                    processed.extend(offsets(&runs));
                };
                let home = broker.shares.session_home(&who);
                broker.shares.end_sessions(life, vec![home]).await;
                deaths += u32::from(dies);
                // After two consumer crashes, the broker restarts as well.
                if !dies || (restart == 0 && deaths == 2) {
                    break;
                }
            }
            // Time to store the state that the last member left.
            rt::sleep(Duration::from_millis(100)).await;
            node::close(&brokers).await;
            (processed, deaths)
        });
        processed.extend(found.0);
        deaths += found.1;
        sim.crash(CrashPolicy::Process);
    }
    assert_eq!(deaths, 5, "as many as a record may be delivered");
    assert!(!processed.contains(&BAD));
    let all = PARTITIONS as usize * RECORDS as usize;
    assert_eq!(processed.len(), all - 1);
}

#[test]
fn group_configs_override_defaults() {
    let sim = Sim::new(4, SimConfig::default());
    sim.block_on(async {
        let brokers = start(2).await;
        let mut batch = node::Batch::new(1, 10);
        batch.records = 150;
        let item = AppendItem {
            partition: id(0),
            batch: batch.encode().into(),
        };
        brokers[0].partitions.append(vec![item], Acks::All).await[0]
            .as_ref()
            .unwrap();
        let set = |name: &str, value: &str| {
            let edit = ConfigEdit::set([(name.to_string(), Some(value.to_string()))]);
            let group = "g".into();
            brokers[0]
                .metadata
                .propose(Command::SetGroupConfig { group, edit })
        };
        let renew = || {
            let ack = ShareAck {
                partition: id(0),
                batches: vec![AckBatch {
                    first: Offset::ZERO,
                    last: Offset::ZERO,
                    types: vec![AckType::Renew],
                }],
            };
            brokers[0].shares.acknowledge("g", "a", vec![ack])
        };
        set("share.partition.max.record.locks", "100")
            .await
            .unwrap();
        set("share.delivery.count.limit", "2").await.unwrap();
        assert_eq!(take(&brokers[0], "a", 1_000, 0).await, [(0, 0, 99)]);
        assert_eq!(take(&brokers[0], "b", 1_000, 0).await, []);
        assert_eq!(renew().await, [Ok(())]);
        set("share.renew.acknowledge.enable", "false")
            .await
            .unwrap();
        assert_eq!(renew().await, [Err(ShareError::InvalidRecordState)]);
        // With a delivery limit of 2, the second delivery is the full range again, and the last.
        brokers[0].shares.release("g", "a", vec![id(0)]).await;
        assert_eq!(take(&brokers[0], "a", 1_000, 0).await, [(0, 0, 99)]);
        brokers[0].shares.release("g", "a", vec![id(0)]).await;
        assert_eq!(take(&brokers[0], "a", 1_000, 0).await, [(0, 100, 149)]);
        node::close(&brokers).await;
    });
}

#[test]
fn topic_deletion_fails_waiting_fetch_and_group_can_be_deleted() {
    let sim = Sim::new(2, SimConfig::default());
    sim.block_on(async {
        let brokers = start(2).await;
        brokers[0]
            .groups
            .share_heartbeat(beat("a", 0))
            .await
            .unwrap();
        fill(&brokers[0]).await;
        let runs = take(&brokers[0], "a", 1_000, 0).await;
        accept(&brokers[0], "a", &runs).await.unwrap();
        let waiting = brokers[1].clone();
        let waits = rt::spawn_joined(Class::Network, async move {
            waiting.shares.fetch(asked("a", 10, 600_000)).await
        });
        rt::sleep(Duration::from_millis(50)).await;
        brokers[0]
            .metadata
            .propose(Command::DeleteTopic { id: TOPIC })
            .await
            .unwrap();
        let refused = waits.await;
        assert!(
            refused.iter().all(|r| r.is_err()),
            "the waiting fetch must fail"
        );
        brokers[0]
            .groups
            .share_heartbeat(beat("a", -1))
            .await
            .unwrap();
        brokers[0].shares.delete_group("g".into()).await.unwrap();
        node::close(&brokers).await;
    });
}

/// The cross-shard calls per record of a member that tails 64 partitions. Fails if a record has to wait for a timeout.
fn calls_per_tailed_record(shards: usize) -> Result<f64, String> {
    const WIDE: TopicId = TopicId([10; 16]);
    const TAILED: i32 = 40;
    Sim::new(1, SimConfig::default()).block_on(async {
        let brokers = start(shards).await;
        node::create_topic(&brokers[0], WIDE, "wide", 64, 1 << 30).await;
        brokers[0]
            .groups
            .share_heartbeat(beat("a", 0))
            .await
            .unwrap();
        let request = |max_wait_ms| ShareFetchParams {
            partitions: (0..64).map(|index| PartitionId::new(WIDE, index)).collect(),
            ..asked("a", 500, max_wait_ms)
        };
        let (shares, watch) = (&brokers[0].shares, ShareWatch::default());
        shares.fetch_watched(&watch, request(0)).await;
        let calls = || -> u64 { brokers.iter().map(|b| b.metrics().cross_shard_calls).sum() };
        let before = calls();
        for index in 0..TAILED {
            let partition = PartitionId::new(WIDE, index);
            let owner = &brokers[brokers[0].owner(partition)];
            let append = async {
                rt::sleep(Duration::from_millis(5)).await;
                node::append(owner, partition, node::Batch::new(1, 10).encode())
                    .await
                    .unwrap();
            };
            let (began, fetch) = (rt::now(), shares.fetch_watched(&watch, request(2_000)));
            let (results, ()) = futures_lite::future::zip(fetch, append).await;
            let is_delivered = !results[index as usize]
                .as_ref()
                .unwrap()
                .acquired
                .is_empty();
            if !is_delivered || rt::now() - began > Duration::from_secs(1) {
                return Err(format!(
                    "the record of partition {index} was not delivered in time"
                ));
            }
        }
        Ok((calls() - before) as f64 / f64::from(TAILED))
    })
}

#[test]
fn tailing_cost_is_independent_of_shard_count() {
    for shards in [2, 8, 32] {
        let calls = calls_per_tailed_record(shards).unwrap();
        assert!(calls <= 4.0, "{calls} calls on {shards} shards");
    }
}

//! Tests of the group coordinator across restarts, crashes, shutdown and topic deletion. Its state machines have their own tests.
//!
//! Acknowledged group state must survive, and no request may hang.

use crate::node::{self, KEEP_ALL, Setup, Topic};
use bytes::Bytes;
use millrace_coord::GROUP_TOPIC;
use millrace_coord::classic::{GroupState, JoinGroup, SyncGroup};
use millrace_coord::types::{
    CommitOffsets, FetchOffsets, GroupError, GroupMemberIdentity, OffsetToCommit,
};
use millrace_engine::api::{Broker, EngineConfig, SmallParts};
use millrace_meta::Command;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::OffsetSpec;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::time::Duration;

const GROUPS: TopicId = TopicId([7; 16]);

const NODE: Setup = Setup {
    config: || node::config_with(&[("group.initial.rebalance.delay.ms", "0")]),
    topics: &[Topic {
        id: GROUPS,
        name: GROUP_TOPIC,
        partitions: 50,
        settings: KEEP_ALL,
    }],
};

fn join(group: &str) -> JoinGroup {
    JoinGroup {
        group: group.into(),
        member: String::new(),
        instance: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), Bytes::from_static(b"\0\0\0\0\0\0"))],
        require_known_member: false,
        supports_skipping_assignment: false,
    }
}

fn member(group: &str, id: &str, generation: i32) -> GroupMemberIdentity {
    GroupMemberIdentity {
        group: group.into(),
        generation,
        member: id.into(),
        instance: None,
    }
}

/// Creates a group of one member with an assignment. Returns the member's id.
async fn stable(broker: &Broker, group: &str) -> String {
    let joined = broker.groups.join(join(group)).await;
    assert_eq!(joined.error, None);
    let assignments = vec![(joined.member.clone(), Bytes::from_static(b"mine"))];
    let asked = SyncGroup {
        group: group.into(),
        generation: joined.generation,
        member: joined.member.clone(),
        instance: None,
        protocol_type: None,
        protocol: None,
        assignments,
    };
    let synced = broker.groups.sync(asked).await.unwrap();
    assert_eq!(synced.assignment, &b"mine"[..]);
    joined.member
}

async fn commit(broker: &Broker, by: GroupMemberIdentity, offset: i64) -> Result<(), GroupError> {
    let asked = CommitOffsets {
        knows_epochs: true,
        by,
        retention_ms: -1,
        offsets: vec![OffsetToCommit {
            topic: "t".into(),
            topic_id: TopicId::NIL,
            partition: 3,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(2),
            metadata: "note".into(),
        }],
    };
    broker.groups.commit_offsets(asked).await.remove(0)
}

async fn committed(broker: &Broker, group: &str) -> i64 {
    committed_of(broker, group, 3).await
}

/// The group's committed offset in a partition of topic `t`, or -1.
pub async fn committed_of(broker: &Broker, group: &str, partition: i32) -> i64 {
    let asked = FetchOffsets {
        group: group.into(),
        member: None,
        member_epoch: -1,
        require_stable: false,
        topics: Some(vec![("t".into(), vec![partition])]),
    };
    broker.groups.fetch_offsets(asked).await.unwrap()[0].1[0]
        .1
        .offset
        .0
}

fn names() -> Vec<String> {
    (0..20).map(|i| format!("group{i}")).collect()
}

#[test]
fn groups_survive_restart_with_different_shard_count() {
    for (crash, shards_after) in [(false, 3), (true, 1), (true, 2)] {
        let sim = Sim::new(1, SimConfig::default());
        let members = sim.block_on(async move {
            let brokers = NODE.start(2).await;
            let mut members = Vec::new();
            for (i, group) in names().iter().enumerate() {
                // Works from the shard that does not own the group, too.
                let broker = &brokers[i % 2];
                let id = stable(broker, group).await;
                commit(broker, member(group, &id, 1), 100 + i as i64)
                    .await
                    .unwrap();
                members.push(id);
            }
            if !crash {
                node::close(&brokers).await;
            }
            members
        });
        sim.crash(if crash {
            CrashPolicy::POWER
        } else {
            CrashPolicy::Process
        });
        sim.block_on(async move {
            let brokers = NODE.start(shards_after).await;
            let broker = &brokers[0];
            assert_eq!(broker.groups.list().await.unwrap().len(), names().len());
            for (i, group) in names().iter().enumerate() {
                assert_eq!(committed(broker, group).await, 100 + i as i64);
                let described = broker.groups.describe(group.clone()).await.unwrap();
                assert_eq!(described.state, GroupState::Stable);
                assert_eq!(described.members[0].assignment, &b"mine"[..]);
                let by = member(group, &members[i], 1);
                assert_eq!(broker.groups.heartbeat(by).await, Ok(()));
            }
            // All sessions have expired.
            rt::sleep(Duration::from_secs(11)).await;
            for group in names() {
                let described = broker.groups.describe(group.clone()).await.unwrap();
                assert_eq!(described.state, GroupState::Empty);
                assert_eq!(broker.shares.delete_group(group.clone()).await, Ok(()));
                assert_eq!(committed(broker, &group).await, -1);
            }
            assert_eq!(broker.groups.list().await.unwrap(), []);
        });
    }
}

/// Commits 50 offsets with long metadata: some 200 KiB of records.
async fn commit_much(broker: &Broker, group: &str, offset: i64) {
    let one = |partition| OffsetToCommit {
        topic: "t".into(),
        topic_id: TopicId::NIL,
        partition,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(2),
        metadata: "n".repeat(4_000),
    };
    let asked = CommitOffsets {
        knows_epochs: true,
        by: member(group, "", -1),
        retention_ms: -1,
        offsets: (0..50).map(one).collect(),
    };
    let results = broker.groups.commit_offsets(asked).await;
    assert_eq!(results, vec![Ok(()); 50]);
}

/// Sends eight commits, all within less time than any disk read or write takes. Asserts that the last one takes effect last.
async fn assert_commits_keep_their_order(broker: &Broker, group: &'static str) {
    let mut commits = Vec::new();
    for offset in 1..=8 {
        // Time advances only once the previous request waits.
        rt::sleep(Duration::from_micros(1)).await;
        let broker = broker.clone();
        let request = async move { commit(&broker, member(group, "", -1), offset).await };
        commits.push(rt::spawn_joined(Class::Network, request));
    }
    for result in commits {
        assert_eq!(result.await, Ok(()));
    }
    assert_eq!(committed(broker, group).await, 8);
}

#[test]
fn requests_keep_their_order_while_the_coordinator_loads() {
    for seed in 0..8 {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async {
            let brokers = NODE.start(1).await;
            commit_much(&brokers[0], "g", 0).await;
            node::close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        sim.block_on(async {
            let brokers = NODE.start(1).await;
            assert_commits_keep_their_order(&brokers[0], "g").await;
        });
    }
}

#[test]
fn requests_keep_their_order_while_they_wait_for_room() {
    let small_backlog = Setup {
        config: || EngineConfig {
            small: Some(SmallParts {
                journal_file_bytes: 1 << 20,
                journal_files_max: 3,
                backlog_bytes_max: 128 << 10,
                cache_bytes: 4 << 20,
                file_syncs_max: 32,
            }),
            ..node::config()
        },
        ..NODE
    };
    for seed in 0..8 {
        Sim::new(seed, SimConfig::default()).block_on(async {
            let broker = small_backlog.start(1).await.remove(0);
            commit(&broker, member("g", "", -1), 0).await.unwrap();
            // Exceeds the backlog limit until it is flushed.
            let sender = broker.clone();
            let large = async move { commit_much(&sender, "g", 0).await };
            let large = rt::spawn_joined(Class::Network, large);
            assert_commits_keep_their_order(&broker, "g").await;
            large.await;
        });
    }
}

#[test]
fn old_offset_commits_are_discarded_and_live_state_is_kept() {
    for seed in 0..10 {
        let sim = Sim::new(seed, SimConfig::default());
        sim.block_on(async move {
            let brokers = NODE.start(1).await;
            stable(&brokers[0], "still").await;
            for offset in 0..100 {
                commit_much(&brokers[0], "busy", offset).await;
            }
            // The crash may interrupt the compaction of the log.
            rt::sleep(Duration::from_millis(seed * 3)).await;
        });
        sim.crash(CrashPolicy::POWER);
        sim.block_on(async move {
            let brokers = NODE.start(1).await;
            let broker = &brokers[0];
            assert_eq!(committed(broker, "busy").await, 99);
            let described = broker.groups.describe("still".into()).await.unwrap();
            assert_eq!(described.members[0].assignment, &b"mine"[..]);
            let index = millrace_coord::partition_of("busy", 50);
            let id = PartitionId::new(GROUPS, index);
            let first = broker
                .partitions
                .list_offset(id, LeaderEpoch::NONE, OffsetSpec::Earliest)
                .await
                .unwrap();
            let last = OffsetSpec::Latest {
                read_committed: false,
            };
            let last = broker
                .partitions
                .list_offset(id, LeaderEpoch::NONE, last)
                .await
                .unwrap();
            assert!(first.offset >= Offset(1_000), "{first:?} of {last:?}");
        });
    }
}

#[test]
fn pending_joins_fail_on_shutdown_or_offsets_topic_deletion() {
    for deleted in [false, true] {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async move {
            let brokers = NODE.start(2).await;
            let waiting: Vec<_> = names()
                .into_iter()
                .map(|group| {
                    let broker = brokers[0].clone();
                    rt::spawn_joined(Class::Network, async move {
                        // The first generation gets no assignment, and a second member waits for the first.
                        let first = broker.groups.join(join(&group)).await;
                        assert_eq!(first.error, None);
                        broker.groups.join(join(&group)).await
                    })
                })
                .collect();
            rt::sleep(Duration::from_secs(5)).await;
            if deleted {
                let gone = Command::DeleteTopic { id: GROUPS };
                brokers[0].metadata.propose(gone).await.unwrap();
            } else {
                node::close(&brokers).await;
            }
            for one in waiting {
                let joined = one.await;
                assert_eq!(joined.error, Some(GroupError::NotAvailable));
            }
        });
    }
}

#[test]
fn coordinator_is_unavailable_without_offsets_topic() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let broker = node::start().await;
        let refused = broker.groups.join(join("g")).await;
        assert_eq!(refused.error, Some(GroupError::NotAvailable));
        let by = member("g", "", -1);
        assert_eq!(commit(&broker, by, 1).await, Err(GroupError::NotAvailable));
        assert_eq!(broker.groups.list().await.unwrap(), []);
    });
}

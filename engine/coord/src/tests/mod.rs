//! The fixture of the group coordinator tests: request builders, and a coordinator with a clock.
//!
//! Checks that every request gets exactly one reply, and that replaying the log restores the live state.

mod classic;
mod consumer;
mod consumer_histories;
mod histories;
mod migration;
mod mirrored;
mod offsets;
mod patterns;
mod streams;
mod transactions;

use super::share::ShareGroupTimeouts;
use super::testing::{GROUP_CONFIG as CONFIG, STREAMS_CONFIG, TestLog};
use super::*;
use crate::classic::GroupState;
use crate::classic::records::GroupValue;
use bytes::Bytes;
use millrace_base::streams_config::StreamsConfig;
use millrace_types::{LeaderEpoch, Offset, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// Topics by name, as the tests create them.
#[derive(Clone, Default)]
struct TestTopics {
    version: u64,
    known: BTreeMap<String, TopicSummary>,
    times: BTreeMap<String, GroupTimeouts>,
    mirrored_until_ms: Option<i64>,
    streams: Option<StreamsConfig>,
}

impl TestTopics {
    /// Creates a topic, or changes its partition count.
    fn set(&mut self, name: &str, partitions: i32) -> TopicId {
        self.version += 1;
        let mut id = [0; 16];
        id[..name.len()].copy_from_slice(name.as_bytes());
        let id = TopicId(id);
        let facts = TopicSummary { id, partitions };
        self.known.insert(name.to_string(), facts);
        id
    }

    fn delete(&mut self, name: &str) {
        self.version += 1;
        self.known.remove(name);
    }
}

impl GroupMetadataView for TestTopics {
    fn version(&self) -> u64 {
        self.version
    }

    fn by_name(&self, name: &str) -> Option<TopicSummary> {
        self.known.get(name).copied()
    }

    fn name_of(&self, id: TopicId) -> Option<String> {
        let mut known = self.known.iter();
        let found = known.find(|(_, facts)| facts.id == id);
        found.map(|(name, _)| name.clone())
    }

    fn for_each_visible_name(&self, _: &MemberUser, f: &mut dyn FnMut(&str)) {
        self.known.keys().for_each(|name| f(name));
    }

    fn consumer_timeouts(&self, group: &str) -> GroupTimeouts {
        self.times.get(group).copied().unwrap_or_default()
    }

    fn share_timeouts(&self, _: &str) -> ShareGroupTimeouts {
        ShareGroupTimeouts::default()
    }

    fn streams_config(&self, _: &str) -> StreamsConfig {
        self.streams.clone().unwrap_or(STREAMS_CONFIG)
    }

    fn mirrored_until_ms(&self, _: TopicId) -> i64 {
        self.mirrored_until_ms.unwrap_or(i64::MIN)
    }
}

/// A coordinator with a log, topics and a clock.
struct Bench {
    coordinator: GroupCoordinator,
    log: TestLog,
    topics: TestTopics,
    now_ms: u64,
    random: u128,
    next_token: ReplyToken,
    requests: BTreeSet<ReplyToken>,
    replies: BTreeMap<ReplyToken, DeferredReply>,
}

fn coordinator(config: GroupConfig) -> GroupCoordinator {
    GroupCoordinator::new(config, CoordinatorBudget::new(1 << 30))
}

impl Bench {
    fn new(config: GroupConfig) -> Bench {
        Bench {
            coordinator: coordinator(config),
            log: TestLog::default(),
            topics: TestTopics::default(),
            now_ms: 1_000,
            random: 0,
            next_token: 0,
            requests: BTreeSet::new(),
            replies: BTreeMap::new(),
        }
    }

    fn step<R>(&mut self, f: impl FnOnce(&mut GroupCoordinator, &mut GroupCtx) -> R) -> R {
        let mut replies = Vec::new();
        let random = &mut self.random;
        let mut random = || {
            *random += 1;
            *random
        };
        let mut ctx = GroupCtx {
            now_ms: self.now_ms,
            wall_ms: self.now_ms as i64,
            topics: &self.topics,
            log: &mut self.log,
            random: &mut random,
            replies: &mut replies,
        };
        let result = f(&mut self.coordinator, &mut ctx);
        for (token, reply) in replies {
            assert!(self.requests.contains(&token), "no request has {token}");
            let before = self.replies.insert(token, reply);
            assert!(before.is_none(), "{token} has two replies");
        }
        result
    }

    fn token(&mut self) -> ReplyToken {
        self.next_token += 1;
        self.requests.insert(self.next_token);
        self.next_token
    }

    fn join(&mut self, request: JoinGroup) -> ReplyToken {
        let token = self.token();
        self.step(|c, ctx| c.join(request, token, ctx));
        token
    }

    fn sync(&mut self, request: SyncGroup) -> ReplyToken {
        let token = self.token();
        self.step(|c, ctx| c.sync(request, token, ctx));
        token
    }

    fn joined(&self, token: ReplyToken) -> &JoinGroupResult {
        match self.replies.get(&token) {
            Some(DeferredReply::Joined(joined)) => joined,
            other => panic!("{token} has {other:?}"),
        }
    }

    fn synced(&self, token: ReplyToken) -> Result<&SyncGroupResult, GroupError> {
        match self.replies.get(&token) {
            Some(DeferredReply::Synced(Ok(synced))) => Ok(synced),
            Some(DeferredReply::Synced(Err(why))) => Err(*why),
            other => panic!("{token} has {other:?}"),
        }
    }

    /// Lets time pass, and does what becomes due.
    fn pass(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while let Some(due) = self
            .coordinator
            .next_deadline_ms()
            .filter(|due| *due <= end)
        {
            self.now_ms = self.now_ms.max(due);
            self.step(|c, ctx| c.tick(ctx));
        }
        self.now_ms = end;
    }

    fn state(&self, group: &str) -> GroupState {
        self.coordinator.describe(group).expect("it exists").state
    }

    /// Creates a stable group of these clients, each with its member id as assignment. Returns the ids.
    fn stable(&mut self, names: &[&str]) -> Vec<String> {
        let mut tokens: Vec<ReplyToken> = names.iter().map(|name| self.join(plain(name))).collect();
        if names.len() > 1 {
            // The first member has to join again, after its own generation.
            let first = self.joined(tokens[0]).member.clone();
            let again = JoinGroup {
                member: first,
                ..plain(names[0])
            };
            tokens[0] = self.join(again);
        }
        let ids: Vec<String> = tokens
            .iter()
            .map(|t| self.joined(*t).member.clone())
            .collect();
        let leader = self.joined(tokens[0]).leader.clone();
        let generation = self.joined(tokens[0]).generation;
        for id in ids.iter().filter(|id| **id != leader) {
            self.sync(sync(id, generation, &[]));
        }
        let all: Vec<(&str, &str)> = ids.iter().map(|id| (id.as_str(), id.as_str())).collect();
        self.sync(sync(&leader, generation, &all));
        assert_eq!(self.state("g"), GroupState::Stable);
        ids
    }

    fn generation(&self) -> i32 {
        let values = self.log.records.iter().rev().filter_map(|r| {
            let key = records::RecordKey::decode(&r.key).unwrap()?;
            let value = r.value.as_ref()?;
            matches!(key, records::RecordKey::Group { .. })
                .then(|| GroupValue::decode(value).unwrap().generation)
        });
        values.into_iter().next().unwrap_or(-1)
    }

    fn heartbeat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        let by = member(id, generation);
        self.step(|c, ctx| c.heartbeat(&by, ctx))
    }

    fn leave(&mut self, id: &str) -> Result<(), GroupError> {
        let leaver = LeavingMember {
            member: id.into(),
            instance: None,
        };
        self.step(|c, ctx| c.leave("g", &[leaver], ctx)).remove(0)
    }

    fn commit(&mut self, by: GroupMemberIdentity, offset: i64) -> Result<(), GroupError> {
        let request = commit_of(by, vec![to_commit("t", 0, offset)]);
        self.step(|c, ctx| c.commit(&request, ctx)).remove(0)
    }

    fn expire(&mut self) {
        let ids = self.coordinator.group_ids();
        let expired = self.step(|c, ctx| c.expire(&ids, ctx));
        assert_eq!(expired, Ok(()));
    }

    fn committed(&self) -> i64 {
        let request = FetchOffsets {
            group: "g".into(),
            member: None,
            member_epoch: -1,
            require_stable: false,
            topics: Some(vec![("t".into(), vec![0])]),
        };
        self.coordinator.fetch(&request, &self.topics).unwrap()[0].1[0]
            .1
            .offset
            .0
    }

    /// The coordinator that replaying the log gives.
    fn replayed(&self) -> GroupCoordinator {
        let mut again = coordinator(CONFIG);
        self.log
            .replay(|key, value| again.replay(key, value, self.now_ms));
        again.loaded();
        again
    }
}

/// A consumer's subscription to topic `t`.
fn subscription() -> Bytes {
    Bytes::from_static(b"\x00\x00\x00\x00\x00\x01\x00\x01t\xff\xff\xff\xff")
}

fn plain(client: &str) -> JoinGroup {
    JoinGroup {
        group: "g".into(),
        member: String::new(),
        instance: None,
        client_id: client.into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), subscription())],
        require_known_member: false,
        supports_skipping_assignment: false,
    }
}

fn static_member(client: &str, instance: &str) -> JoinGroup {
    JoinGroup {
        instance: Some(instance.into()),
        ..plain(client)
    }
}

fn sync(id: &str, generation: i32, assignments: &[(&str, &str)]) -> SyncGroup {
    let one = |(id, bytes): &(&str, &str)| (id.to_string(), Bytes::from(bytes.to_string()));
    SyncGroup {
        group: "g".into(),
        generation,
        member: id.into(),
        instance: None,
        protocol_type: None,
        protocol: None,
        assignments: assignments.iter().map(one).collect(),
    }
}

fn member(id: &str, generation: i32) -> GroupMemberIdentity {
    GroupMemberIdentity {
        group: "g".into(),
        generation,
        member: id.into(),
        instance: None,
    }
}

/// A request for all committed offsets of the group.
fn all_offsets() -> FetchOffsets {
    FetchOffsets {
        group: "g".into(),
        member: None,
        member_epoch: -1,
        require_stable: false,
        topics: None,
    }
}

/// A commit of a client that supports the consumer protocol.
fn commit_of(by: GroupMemberIdentity, offsets: Vec<OffsetToCommit>) -> CommitOffsets {
    CommitOffsets {
        knows_epochs: true,
        by,
        retention_ms: -1,
        offsets,
    }
}

fn to_commit(topic: &str, partition: i32, offset: i64) -> OffsetToCommit {
    OffsetToCommit {
        topic: topic.into(),
        topic_id: TopicId::NIL,
        partition,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
    }
}

#[test]
fn groups_belong_to_the_same_partitions_as_in_kafka() {
    // java: Math.abs("..".hashCode()) % 50; "polygenelubricants" has the hash Integer.MIN_VALUE.
    for (id, partition) in [
        ("", 0),
        ("a", 47),
        ("group", 47),
        ("polygenelubricants", 0),
        ("\u{1F600}", 49),
    ] {
        assert_eq!(partition_of(id, 50), partition, "{id}");
    }
}

//! Tests single steps of consumer groups, and that replaying the log restores the live state. Also has the test client.

use super::*;
use crate::consumer::ConsumerGroup;
use crate::group::GroupKind;
use crate::reconcile::{CurrentAssignment, MemberState};

/// The client of a member.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub id: String,
    pub epoch: i32,
    pub instance: Option<String>,
    pub topics: Vec<String>,
    pub regex: Option<String>,
    pub assignor: Option<String>,
    pub owned: BTreeMap<TopicId, BTreeSet<i32>>,
}

pub fn client(id: &str, topics: &[&str]) -> Client {
    Client {
        id: id.into(),
        topics: topics.iter().map(|topic| topic.to_string()).collect(),
        ..Client::default()
    }
}

impl Client {
    /// A heartbeat with all fields, as clients send it when they join or after an error.
    pub fn full(&self) -> ConsumerHeartbeat {
        let owned = self.owned.iter();
        let owned = owned.map(|(topic, p)| (*topic, p.iter().copied().collect()));
        ConsumerHeartbeat {
            group: "g".into(),
            member: self.id.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            rack: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            user: MemberUser {
                principal: "User:ANONYMOUS".into(),
                address: [127, 0, 0, 1].into(),
            },
            rebalance_timeout_ms: 60_000,
            topics: Some(self.topics.clone()),
            regex: self.regex.clone(),
            assignor: self.assignor.clone(),
            owned: Some(owned.collect()),
        }
    }

    /// A heartbeat without changes.
    pub fn short(&self) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            rebalance_timeout_ms: -1,
            topics: None,
            regex: None,
            assignor: None,
            owned: None,
            ..self.full()
        }
    }

    pub fn leaving(&self, epoch: i32) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            epoch,
            ..self.short()
        }
    }

    /// Applies a response.
    pub fn apply(&mut self, beat: &ConsumerHeartbeatResponse) {
        self.epoch = beat.epoch;
        if let Some(assignment) = &beat.assignment {
            self.owned = assignment.clone();
        }
    }
}

impl Bench {
    pub fn beat(
        &mut self,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        self.step(|c, ctx| c.consumer_heartbeat(request, ctx))
    }

    /// Sends a full heartbeat, and applies the response.
    pub fn full(&mut self, client: &mut Client) -> ConsumerHeartbeatResponse {
        let beat = self.beat(&client.full()).expect("it is accepted");
        client.apply(&beat);
        beat
    }

    /// Sends heartbeats of all these clients until nothing changes any more.
    pub fn settle(&mut self, clients: &mut [Client]) {
        for _ in 0..20 {
            let before = self.log.records.len();
            clients.iter_mut().for_each(|client| {
                self.full(client);
            });
            if self.log.records.len() == before {
                return;
            }
        }
        panic!("it does not settle: {:?}", self.group());
    }

    pub fn group(&self) -> &ConsumerGroup {
        match &self.coordinator.groups["g"].kind {
            GroupKind::Consumer(group) => group,
            other => panic!("{other:?}"),
        }
    }

    pub fn current(&self, id: &str) -> &CurrentAssignment {
        &self.group().members[id].current
    }

    pub fn group_state(&self) -> &'static str {
        let listed = self.coordinator.list();
        listed[0].state
    }

    /// Checks that replaying the log gives the live state.
    pub fn check_replay(&self) {
        let again = self.replayed();
        let kinds = |c: &GroupCoordinator| -> Vec<(String, &str)> {
            let listed = c.list().into_iter();
            listed.map(|one| (one.group, one.kind)).collect()
        };
        assert_eq!(kinds(&again), kinds(&self.coordinator));
        for (id, live) in &self.coordinator.groups {
            let replayed = &again.groups[id];
            if let (GroupKind::Consumer(live), GroupKind::Consumer(replayed)) =
                (&live.kind, &replayed.kind)
            {
                assert_eq!(replayed.records(), live.records());
            }
            if let (GroupKind::Streams(live), GroupKind::Streams(replayed)) =
                (&live.kind, &replayed.kind)
            {
                assert_eq!(replayed.records(), live.records());
            }
        }
    }
}

fn bench(topics: &[(&str, i32)]) -> Bench {
    let mut bench = Bench::new(CONFIG);
    for (name, partitions) in topics {
        bench.topics.set(name, *partitions);
    }
    bench
}

fn count(client: &Client) -> usize {
    client.owned.values().map(BTreeSet::len).sum()
}

#[test]
fn a_second_member_gets_its_half_once_the_first_has_revoked_it() {
    let mut bench = bench(&[("t", 4)]);
    let mut a = client("a", &["t"]);
    let beat = bench.full(&mut a);
    assert_eq!((beat.epoch, beat.heartbeat_interval_ms), (1, 5_000));
    assert_eq!(count(&a), 4);
    assert_eq!(bench.group_state(), "Stable");

    let mut b = client("b", &["t"]);
    bench.full(&mut b);
    assert_eq!((b.epoch, count(&b)), (2, 0), "all is held by the first");
    assert_eq!(bench.current("b").state, MemberState::Unreleased);
    assert_eq!(bench.group_state(), "Reconciling");

    // The first member learns what it keeps, and stays in its epoch until it has revoked the rest.
    let held = a.owned.clone();
    let beat = bench.beat(&a.short()).unwrap();
    assert_eq!(beat.epoch, 1);
    assert_eq!(
        beat.assignment
            .as_ref()
            .map(|all| all.values().next().unwrap().len()),
        Some(2)
    );
    assert_eq!(bench.current("a").state, MemberState::Unrevoked);
    a.owned = held;
    assert_eq!(bench.full(&mut a.clone()).epoch, 1, "it still holds all");
    let waiting = bench.beat(&b.short()).unwrap();
    assert_eq!(waiting.assignment, None);

    a.apply(&beat);
    assert_eq!(bench.full(&mut a).epoch, 2);
    let beat = bench.beat(&b.short()).unwrap();
    b.apply(&beat);
    assert_eq!((count(&a), count(&b)), (2, 2));
    assert_eq!(bench.group_state(), "Stable");
    let quiet = bench.beat(&b.short()).unwrap();
    assert_eq!(quiet.assignment, None, "nothing is new");
    bench.check_replay();
}

#[test]
fn unknown_members_and_other_epochs_are_refused() {
    let mut bench = bench(&[("t", 2)]);
    let mut a = client("a", &["t"]);
    let at = |client: &Client, epoch| ConsumerHeartbeat {
        epoch,
        ..client.short()
    };
    assert_eq!(bench.beat(&at(&a, 1)), Err(GroupError::GroupIdNotFound));
    assert_eq!(bench.beat(&a.leaving(-1)), Err(GroupError::GroupIdNotFound));
    bench.full(&mut a);
    let b = client("b", &["t"]);
    assert_eq!(bench.beat(&at(&b, 1)), Err(GroupError::UnknownMemberId));
    assert_eq!(bench.beat(&b.leaving(-1)), Err(GroupError::UnknownMemberId));
    let fenced = Err(GroupError::FencedMemberEpoch);
    assert_eq!(bench.beat(&at(&a, 2)), fenced);
    assert_eq!(
        bench.beat(&at(&a, 0)),
        fenced,
        "it has to report that it has no partitions"
    );
    // The response was lost: the member repeats the request.
    let again = ConsumerHeartbeat {
        owned: Some(Vec::new()),
        ..at(&a, 0)
    };
    assert_eq!(bench.beat(&again).unwrap().epoch, 1);
    assert_eq!(bench.beat(&a.short()).unwrap().epoch, 1);
    let unknown = ConsumerHeartbeat {
        assignor: Some("sticky".into()),
        ..a.full()
    };
    assert_eq!(bench.beat(&unknown), Err(GroupError::UnsupportedAssignor));
    let nameless = ConsumerHeartbeat {
        group: String::new(),
        ..a.full()
    };
    assert_eq!(bench.beat(&nameless), Err(GroupError::InvalidGroupId));
    bench.check_replay();
}

#[test]
fn a_member_that_missed_a_response_may_send_its_previous_epoch() {
    let mut bench = bench(&[("t", 2)]);
    let mut a = client("a", &["t"]);
    bench.full(&mut a);
    bench.topics.set("t", 4);
    let missed = bench.beat(&a.short()).unwrap();
    assert_eq!(missed.epoch, 2);
    let full = bench.full(&mut a);
    assert_eq!((full.epoch, count(&a)), (2, 4));
    let older = ConsumerHeartbeat {
        epoch: 1,
        owned: Some(vec![(bench.topics.known["t"].id, vec![0, 9])]),
        ..a.full()
    };
    assert_eq!(bench.beat(&older), Err(GroupError::FencedMemberEpoch));
}

#[test]
fn members_that_leave_or_are_silent_lose_their_partitions() {
    let mut bench = bench(&[("t", 4)]);
    let mut clients = [
        client("a", &["t"]),
        client("b", &["t"]),
        client("c", &["t"]),
    ];
    bench.settle(&mut clients);
    let [mut a, b, _silent] = clients;
    let left = bench.beat(&b.leaving(-1)).unwrap();
    assert_eq!((left.epoch, left.assignment), (-1, None));
    assert_eq!(bench.group_state(), "Assigning");
    bench.pass(30_000);
    bench.full(&mut a);
    bench.pass(16_000);
    assert_eq!(bench.group().members.len(), 1, "the silent one is removed");
    bench.settle(std::slice::from_mut(&mut a));
    assert_eq!(count(&a), 4);
    bench.check_replay();
    bench.pass(46_000);
    assert_eq!(bench.group_state(), "Empty");
    bench.check_replay();
}

#[test]
fn a_group_may_have_its_own_timeouts() {
    let mut bench = bench(&[("t", 4)]);
    let times = GroupTimeouts {
        session_timeout_ms: Some(10_000),
        heartbeat_interval_ms: Some(1_000),
    };
    bench.topics.times.insert("g".into(), times);
    let mut a = client("a", &["t"]);
    let beat = bench.beat(&a.full()).unwrap();
    a.apply(&beat);
    assert_eq!(beat.heartbeat_interval_ms, 1_000);
    bench.pass(9_000);
    assert_eq!(bench.beat(&a.short()).unwrap().heartbeat_interval_ms, 1_000);
    bench.pass(9_000);
    assert_eq!(bench.group().members.len(), 1);
    bench.pass(2_000);
    assert_eq!(bench.group().members.len(), 0, "its own timeout has passed");
    bench.check_replay();
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed() {
    let mut bench = bench(&[("t", 2)]);
    let mut a = client("a", &["t"]);
    bench.full(&mut a);
    let mut b = client("b", &["t"]);
    bench.full(&mut b);
    let holds = a.clone();
    for _ in 0..7 {
        // It sends heartbeats, but does not revoke anything.
        if bench.beat(&holds.full()).is_err() {
            break;
        }
        let beat = bench.beat(&b.short()).unwrap();
        b.apply(&beat);
        bench.pass(10_000);
    }
    assert_eq!(bench.beat(&holds.full()), Err(GroupError::UnknownMemberId));
    bench.settle(std::slice::from_mut(&mut b));
    assert_eq!(count(&b), 2);
    bench.check_replay();
}

#[test]
fn a_static_member_keeps_its_partitions_while_it_restarts() {
    let mut bench = bench(&[("t", 4)]);
    let fixed = |id: &str| Client {
        instance: Some("i".into()),
        ..client(id, &["t"])
    };
    let mut clients = [fixed("a"), client("b", &["t"])];
    bench.settle(&mut clients);
    let [a, mut b] = clients;
    let early = fixed("a2");
    assert_eq!(
        bench.beat(&early.full()),
        Err(GroupError::UnreleasedInstanceId)
    );
    let other = ConsumerHeartbeat {
        epoch: a.epoch,
        ..early.short()
    };
    assert_eq!(bench.beat(&other), Err(GroupError::FencedInstanceId));
    assert_eq!(
        bench.beat(&early.leaving(-2)),
        Err(GroupError::FencedInstanceId)
    );
    assert_eq!(bench.beat(&a.leaving(-2)).unwrap().epoch, -2);
    let epoch = bench.group().epoch;
    bench.full(&mut b);
    assert_eq!(count(&b), 2, "the partitions of the other are not assigned");
    let mut again = fixed("a2");
    bench.full(&mut again);
    assert_eq!((again.epoch, &again.owned), (epoch, &a.owned));
    assert_eq!(bench.group().epoch, epoch);
    assert_eq!(bench.beat(&a.short()), Err(GroupError::FencedInstanceId));
    bench.check_replay();
    // It does not come back in time.
    assert_eq!(bench.beat(&again.leaving(-2)).unwrap().epoch, -2);
    bench.pass(30_000);
    bench.full(&mut b);
    bench.pass(20_000);
    bench.settle(std::slice::from_mut(&mut b));
    assert_eq!(count(&b), 4);
    bench.check_replay();
}

#[test]
fn assignments_follow_the_topics() {
    let mut bench = bench(&[("t", 2)]);
    let mut a = client("a", &["t", "later"]);
    bench.full(&mut a);
    assert_eq!(count(&a), 2);
    bench.topics.set("other", 7);
    let epoch = bench.group().epoch;
    bench.full(&mut a);
    assert_eq!(
        bench.group().epoch,
        epoch,
        "the group does not subscribe to it"
    );
    bench.topics.set("later", 3);
    bench.full(&mut a);
    assert_eq!((count(&a), bench.group().epoch), (5, epoch + 1));
    bench.topics.set("t", 4);
    bench.full(&mut a);
    assert_eq!(count(&a), 7);
    bench.topics.delete("later");
    bench.settle(std::slice::from_mut(&mut a));
    assert_eq!(count(&a), 4);
    a.topics = vec!["other".into()];
    bench.settle(std::slice::from_mut(&mut a));
    assert_eq!(count(&a), 7);
    bench.check_replay();
}

#[test]
fn expressions_match_whole_names_and_new_topics() {
    let mut bench = bench(&[("ab", 1), ("abc", 2), ("x", 4)]);
    let mut a = Client {
        regex: Some("ab.?".into()),
        ..client("a", &[])
    };
    bench.full(&mut a);
    assert_eq!(count(&a), 3);
    bench.check_replay();
    bench.topics.set("abd", 5);
    bench.pass(1_000);
    bench.full(&mut a);
    assert_eq!(count(&a), 8);
    a.topics = vec!["x".into()];
    bench.full(&mut a);
    assert_eq!(count(&a), 12, "names are added to the matches");
    a.regex = Some(String::new());
    bench.settle(std::slice::from_mut(&mut a));
    assert_eq!(count(&a), 4);
    assert!(bench.group().regexes.is_empty(), "no member uses it");
    for wrong in ["(", "a)(b", &"x".repeat(5_000), "(?:a{500}){500}{500}"] {
        a.regex = Some(wrong.to_string());
        let refused = bench.beat(&a.full());
        let is_refused = matches!(refused, Err(GroupError::InvalidRegularExpression(_)));
        assert!(is_refused, "{wrong}: {refused:?}");
    }
    bench.check_replay();
}

#[test]
fn offsets_are_committed_and_fetched_in_the_epoch_of_the_member() {
    let mut bench = bench(&[("t", 2)]);
    let id = bench.topics.known["t"].id;
    let mut a = client("a", &["t"]);
    bench.full(&mut a);
    let of = |partition, offset| OffsetToCommit {
        topic_id: id,
        ..to_commit("t", partition, offset)
    };
    let commit = |bench: &mut Bench, by: &str, epoch, offset| {
        let request = commit_of(member(by, epoch), vec![of(0, offset)]);
        bench.step(|c, ctx| c.commit(&request, ctx)).remove(0)
    };
    let fetch = |bench: &Bench, by: Option<&str>, epoch| {
        let request = FetchOffsets {
            group: "g".into(),
            member: by.map(str::to_string),
            member_epoch: epoch,
            topics: Some(vec![("t".into(), vec![0])]),
            require_stable: false,
        };
        let fetched = bench.coordinator.fetch(&request, &bench.topics);
        fetched.map(|all| all[0].1[0].1.offset)
    };
    assert_eq!(commit(&mut bench, "a", 1, 5), Ok(()));
    assert_eq!(
        commit(&mut bench, "a", 2, 6),
        Err(GroupError::StaleMemberEpoch)
    );
    assert_eq!(
        commit(&mut bench, "b", 1, 6),
        Err(GroupError::UnknownMemberId)
    );
    assert_eq!(
        commit(&mut bench, "", -1, 6),
        Err(GroupError::UnknownMemberId)
    );
    bench.topics.set("t", 4);
    let missed = bench.beat(&a.short()).unwrap();
    assert_eq!(missed.epoch, 2);
    // It has had the partition since that epoch.
    assert_eq!(commit(&mut bench, "a", 1, 7), Ok(()));
    assert_eq!(fetch(&bench, Some("a"), 2), Ok(Offset(7)));
    assert_eq!(fetch(&bench, None, -1), Ok(Offset(7)));
    assert_eq!(
        fetch(&bench, Some("a"), 1),
        Err(GroupError::StaleMemberEpoch)
    );
    assert_eq!(
        fetch(&bench, Some("b"), 2),
        Err(GroupError::UnknownMemberId)
    );
    let deleted = bench.step(|c, ctx| c.delete_offsets("g", &[("t".into(), vec![0])], ctx));
    assert_eq!(
        deleted,
        Ok(vec![vec![Err(GroupError::GroupSubscribedToTopic)]])
    );
    let delete = |bench: &mut Bench| bench.step(|c, ctx| c.delete("g", ctx));
    assert_eq!(delete(&mut bench), Err(GroupError::NonEmptyGroup));
    a.epoch = missed.epoch;
    bench.beat(&a.leaving(-1)).unwrap();
    assert_eq!(commit(&mut bench, "", -1, 9), Ok(()));
    bench.check_replay();
    assert_eq!(delete(&mut bench), Ok(()));
    assert!(bench.replayed().list().is_empty() && bench.coordinator.list().is_empty());
}

#[test]
fn no_offset_is_committed_for_a_partition_that_was_revoked_since() {
    let mut bench = bench(&[("t", 2)]);
    let mut clients = [client("a", &["t"]), client("b", &["t"])];
    bench.settle(&mut clients);
    let [a, b] = clients;
    let (topic, of_b) = b.owned.iter().next().unwrap();
    let offset = OffsetToCommit {
        topic_id: *topic,
        ..to_commit("t", *of_b.first().unwrap(), 1)
    };
    let request = commit_of(member("a", a.epoch - 1), vec![offset]);
    let result = bench.step(|c, ctx| c.commit(&request, ctx));
    assert_eq!(result, [Err(GroupError::StaleMemberEpoch)]);
}

#[test]
fn nothing_changes_if_the_log_refuses_the_write() {
    let mut bench = bench(&[("t", 2)]);
    let mut a = client("a", &["t"]);
    bench.log.rejects_writes = true;
    assert_eq!(bench.beat(&a.full()), Err(GroupError::NotAvailable));
    assert!(bench.coordinator.list().is_empty());
    bench.log.rejects_writes = false;
    bench.full(&mut a);
    bench.log.rejects_writes = true;
    let b = client("b", &["t"]);
    assert_eq!(bench.beat(&b.full()), Err(GroupError::NotAvailable));
    assert_eq!(bench.beat(&a.leaving(-1)), Err(GroupError::NotAvailable));
    bench.pass(60_000);
    assert_eq!(
        bench.group().members.len(),
        1,
        "it stays until its removal can be written"
    );
    bench.log.rejects_writes = false;
    bench.pass(2_000);
    assert_eq!(bench.group_state(), "Empty");
    bench.check_replay();
}

#[test]
fn a_change_of_the_preferred_assignor_causes_a_new_assignment() {
    let mut bench = bench(&[("t", 2), ("u", 2)]);
    let mut clients = ["a", "b"].map(|id| client(id, &["t", "u"]));
    bench.settle(&mut clients);
    let epoch = bench.group().epoch;
    clients[0].assignor = Some("uniform".into());
    bench.settle(&mut clients);
    assert_eq!(bench.group().epoch, epoch, "this assignor is already used");
    clients[0].assignor = Some("range".into());
    bench.full(&mut clients[0]);
    let group = bench.group();
    assert_eq!((group.epoch, group.target_epoch), (epoch + 1, epoch + 1));
    bench.check_replay();
}

#[test]
fn a_description_includes_partitions_to_revoke() {
    let mut bench = bench(&[("t", 2)]);
    let mut a = client("a", &["t"]);
    bench.full(&mut a);
    bench.full(&mut client("b", &["t"]));
    // It still has both.
    bench.beat(&a.full()).unwrap();
    assert!(!bench.current("a").revoking.is_empty());
    let described = bench.step(|c, ctx| c.describe_consumer("g", ctx)).unwrap();
    let shown = &described.members[0];
    assert_eq!(shown.assignment[0].2, [0, 1]);
    assert_eq!(shown.target[0].2.len(), 1);
}

#[test]
fn members_commit_only_with_versions_that_support_the_protocol() {
    let mut bench = bench(&[("t", 1)]);
    let mut a = client("a", &["t"]);
    bench.full(&mut a);
    let commit = |bench: &mut Bench, knows_epochs| {
        let request = CommitOffsets {
            knows_epochs,
            ..commit_of(member("a", a.epoch), vec![to_commit("t", 0, 5)])
        };
        bench.step(|c, ctx| c.commit(&request, ctx)).remove(0)
    };
    let refused = commit(&mut bench, false);
    assert_eq!(refused, Err(GroupError::UnsupportedVersion));
    assert_eq!(commit(&mut bench, true), Ok(()));
}

#[test]
fn full_groups_refuse_new_members() {
    let mut bench = bench(&[("t", 2)]);
    bench.coordinator.config.consumer.members_max = 1;
    let mut a = client("a", &["t"]);
    bench.full(&mut a);
    let refused = bench.beat(&client("b", &["t"]).full());
    assert_eq!(refused, Err(GroupError::GroupMaxSizeReached));
    let fullest = bench.coordinator.memory.fullest_group().unwrap();
    assert_eq!((fullest.members, fullest.members_max), (1, 1));
    bench.full(&mut a);
}

#[test]
fn after_a_rewrite_earlier_records_are_not_needed() {
    let mut bench = bench(&[("t", 4), ("u", 2)]);
    let mut clients = [client("a", &["t"]), client("b", &["u"])];
    clients[0].regex = Some("u".into());
    bench.settle(&mut clients);
    let begin = bench.log.records.len();
    let ids = bench.coordinator.group_ids();
    bench.step(|c, ctx| c.rewrite(&ids, ctx)).unwrap();
    bench.log.delete_before(begin);
    bench.check_replay();
    let described = bench.step(|c, ctx| c.describe_consumer("g", ctx)).unwrap();
    assert_eq!(
        (described.assignor, described.members.len()),
        ("uniform", 2)
    );
    assert_eq!(described.members[1].assignment, described.members[1].target);
    let classic = bench.coordinator.describe("g");
    assert_eq!(classic, Err(GroupError::GroupIdNotFound));
}

//! Tests of rebalances in a group of 500 members and 1,000 partitions. Members behave like Kafka's clients: they join, leave, rejoin and
//! crash.
//!
//! No partition may have two owners at once, and the assignment must be balanced again within a few heartbeats.

use crate::node::{self, KEEP_ALL, Setup, Topic};
use bytes::Bytes;
use millrace_coord::GROUP_TOPIC;
use millrace_coord::classic::{JoinGroup, LeavingMember, SyncGroup};
use millrace_coord::consumer::{ConsumerHeartbeat, MemberUser};
use millrace_coord::types::{GroupError, GroupMemberIdentity};
use millrace_engine::api::{Broker, EngineConfig};
use millrace_rt::sim::{Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_types::TopicId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const GROUPS: TopicId = TopicId([7; 16]);
const TOPIC: TopicId = TopicId([8; 16]);
const MEMBERS: usize = 500;
const MOVERS: usize = 50;
const PARTITIONS: usize = 1_000;
const HEARTBEAT: Duration = Duration::from_secs(3);
const SESSION: Duration = Duration::from_secs(10);
/// Kafka's default of `group.initial.rebalance.delay.ms`.
const FIRST_DELAY: Duration = Duration::from_secs(3);
/// Total time for requests and the log, in addition to the delays of the protocol.
const WORK: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Protocol {
    Classic,
    Consumer,
}

/// The members, and the partitions that each one reads.
struct Readers {
    reader: RefCell<Vec<Option<usize>>>,
    present: RefCell<Vec<Option<Id>>>,
    /// The latest incarnation number. Distinguishes a rejoined member from its predecessor.
    last_life: Cell<u32>,
}

/// A member ID and its incarnation.
#[derive(Clone)]
struct Id {
    name: String,
    life: u32,
}

impl Readers {
    fn new() -> Rc<Readers> {
        Rc::new(Readers {
            reader: RefCell::new(vec![None; PARTITIONS]),
            present: RefCell::new(vec![None; MEMBERS]),
            last_life: Cell::new(0),
        })
    }

    /// Sets the partitions that a member reads. A member that has left reads nothing.
    fn reads(&self, who: usize, life: u32, partitions: &BTreeSet<i32>) {
        if !self.lives(who, life) {
            return;
        }
        let mut readers = self.reader.borrow_mut();
        for (index, reader) in readers.iter_mut().enumerate() {
            if partitions.contains(&(index as i32)) {
                let by = reader.replace(who);
                assert!(by.is_none_or(|by| by == who), "{index}: {by:?} and {who}");
            } else if *reader == Some(who) {
                *reader = None;
            }
        }
    }

    fn lives(&self, who: usize, life: u32) -> bool {
        let present = self.present.borrow();
        present[who].as_ref().is_some_and(|id| id.life == life)
    }

    fn named(&self, who: usize, life: u32, name: &str) {
        if self.lives(who, life) {
            let name = name.to_string();
            self.present.borrow_mut()[who] = Some(Id { name, life });
        }
    }

    fn appears(&self, who: usize) -> u32 {
        let life = self.last_life.get() + 1;
        self.last_life.set(life);
        let name = String::new();
        self.present.borrow_mut()[who] = Some(Id { name, life });
        life
    }

    /// Removes a member. Returns its id in the group.
    fn disappears(&self, who: usize) -> String {
        let id = self.present.borrow()[who]
            .clone()
            .expect("the member exists");
        self.reads(who, id.life, &BTreeSet::new());
        self.present.borrow_mut()[who] = None;
        id.name
    }

    /// Whether every partition has an owner and the members' partition counts differ by at most one.
    fn are_even(&self) -> bool {
        let mut counts = vec![0; MEMBERS];
        for reader in self.reader.borrow().iter() {
            match reader {
                Some(who) => counts[*who] += 1,
                None => return false,
            }
        }
        let present = self.present.borrow();
        let of_present = |who: &usize| present[*who].is_some();
        let counts: Vec<i32> = (0..MEMBERS).filter(of_present).map(|m| counts[m]).collect();
        counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
    }

    /// Waits for a balanced assignment. Returns the simulated time that it took.
    async fn settle(&self) -> Duration {
        let begin = rt::now();
        while !self.are_even() {
            assert!(
                rt::now() - begin < HEARTBEAT * 60,
                "the assignment never balances"
            );
            rt::sleep(Duration::from_millis(10)).await;
        }
        rt::now() - begin
    }
}

fn join(member: &str) -> JoinGroup {
    JoinGroup {
        group: "g".into(),
        member: member.into(),
        instance: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: SESSION.as_millis() as i32,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), Bytes::from_static(b"\0\0\0\0\0\0"))],
        require_known_member: true,
        supports_skipping_assignment: true,
    }
}

/// The leader's assignment: ranges, as even as possible.
fn ranges(members: &[String]) -> Vec<(String, Bytes)> {
    let bound = |n: usize| n * PARTITIONS / members.len();
    let one = |(n, member): (usize, &String)| {
        let range = format!("{} {}", bound(n), bound(n + 1));
        (member.clone(), Bytes::from(range))
    };
    members.iter().enumerate().map(one).collect()
}

fn range_of(assignment: &[u8]) -> BTreeSet<i32> {
    let text = std::str::from_utf8(assignment).unwrap();
    let (from, to) = text.split_once(' ').unwrap();
    (from.parse().unwrap()..to.parse().unwrap()).collect()
}

/// A classic-protocol member with eager rebalancing: it revokes all partitions in every rebalance.
async fn classic(broker: Broker, readers: Rc<Readers>, who: usize, life: u32) {
    let mut id = String::new();
    while readers.lives(who, life) {
        let joined = broker.groups.join(join(&id)).await;
        id = joined.member.clone();
        readers.named(who, life, &id);
        if joined.error == Some(GroupError::MemberIdRequired) {
            continue;
        }
        assert_eq!(joined.error, None, "{who}");
        let members: Vec<String> = joined.members.into_iter().map(|m| m.member).collect();
        let asked = SyncGroup {
            group: "g".into(),
            generation: joined.generation,
            member: id.clone(),
            instance: None,
            protocol_type: None,
            protocol: None,
            assignments: ranges(&members),
        };
        match broker.groups.sync(asked).await {
            Ok(synced) => readers.reads(who, life, &range_of(&synced.assignment)),
            Err(GroupError::RebalanceInProgress) => continue,
            Err(other) => panic!("{who}: {other}"),
        }
        let mut goes_on = true;
        while goes_on {
            rt::sleep(HEARTBEAT).await;
            if !readers.lives(who, life) {
                return;
            }
            let by = GroupMemberIdentity {
                group: "g".into(),
                generation: joined.generation,
                member: id.clone(),
                instance: None,
            };
            match broker.groups.heartbeat(by).await {
                Ok(()) => {}
                Err(GroupError::RebalanceInProgress) => goes_on = false,
                Err(other) => panic!("{who}: {other}"),
            }
        }
        readers.reads(who, life, &BTreeSet::new());
    }
}

fn beat(name: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: "g".into(),
        member: name.into(),
        epoch,
        instance: None,
        rack: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        user: MemberUser {
            principal: "User:ANONYMOUS".into(),
            address: [127, 0, 0, 1].into(),
        },
        rebalance_timeout_ms: -1,
        topics: None,
        regex: None,
        assignor: None,
        owned: None,
    }
}

/// A consumer-protocol member. It revokes partitions on request, acknowledges at once, and keeps the rest.
async fn consumer(broker: Broker, readers: Rc<Readers>, who: usize, life: u32) {
    let name = format!("member{life}");
    readers.named(who, life, &name);
    let mut asked = ConsumerHeartbeat {
        rebalance_timeout_ms: 60_000,
        topics: Some(vec!["t".into()]),
        owned: Some(Vec::new()),
        ..beat(&name, 0)
    };
    while readers.lives(who, life) {
        let beaten = broker.groups.consumer_heartbeat(asked).await;
        if !readers.lives(who, life) {
            return;
        }
        let beaten = beaten.unwrap_or_else(|why| panic!("{who}: {why}"));
        asked = beat(&name, beaten.epoch);
        match beaten.assignment {
            Some(assignment) => {
                // An assignment without the topic is empty.
                let partitions = assignment.get(&TOPIC).cloned().unwrap_or_default();
                readers.reads(who, life, &partitions);
                asked.owned = Some(vec![(TOPIC, partitions.into_iter().collect())]);
            }
            None => rt::sleep(HEARTBEAT).await,
        }
    }
}

fn begin(broker: &Broker, readers: &Rc<Readers>, protocol: Protocol, who: usize) {
    let (broker, readers, life) = (broker.clone(), readers.clone(), readers.appears(who));
    rt::spawn(Class::Network, async move {
        match protocol {
            Protocol::Classic => classic(broker, readers, who, life).await,
            Protocol::Consumer => consumer(broker, readers, who, life).await,
        }
    });
}

async fn leave(broker: &Broker, protocol: Protocol, name: String) {
    match protocol {
        Protocol::Classic => {
            let instance = None;
            let leaver = LeavingMember {
                member: name,
                instance,
            };
            let left = broker.groups.leave("g".into(), vec![leaver]).await;
            assert_eq!(left, Ok(vec![Ok(())]));
        }
        Protocol::Consumer => {
            let left = broker.groups.consumer_heartbeat(beat(&name, -1)).await;
            left.unwrap_or_else(|why| panic!("{name}: {why}"));
        }
    }
}

const NODE: Setup = Setup {
    config,
    topics: &[
        Topic {
            id: GROUPS,
            name: GROUP_TOPIC,
            partitions: 50,
            settings: KEEP_ALL,
        },
        Topic {
            id: TOPIC,
            name: "t",
            partitions: PARTITIONS as i32,
            settings: KEEP_ALL,
        },
    ],
};

fn config() -> EngineConfig {
    let mut config = node::config();
    for (name, time) in [
        ("group.consumer.min.session.timeout.ms", SESSION),
        ("group.consumer.session.timeout.ms", SESSION),
        ("group.consumer.min.heartbeat.interval.ms", HEARTBEAT),
        ("group.consumer.heartbeat.interval.ms", HEARTBEAT),
        ("group.initial.rebalance.delay.ms", FIRST_DELAY),
    ] {
        let time = time.as_millis().to_string();
        config.broker_settings.insert(name.into(), time);
    }
    config
}

/// The time to reach a balanced assignment: initially, and after some members leave, rejoin and crash.
async fn times(protocol: Protocol) -> [Duration; 4] {
    let brokers = NODE.start(2).await;
    let readers = Readers::new();
    for who in 0..MEMBERS {
        begin(&brokers[who % 2], &readers, protocol, who);
    }
    let come = readers.settle().await;

    // Spread the heartbeats, as in a group that has existed for a long time.
    rt::sleep(HEARTBEAT * 3).await;
    let movers = || (0..MEMBERS).step_by(MEMBERS / MOVERS);
    for who in movers() {
        let name = readers.disappears(who);
        leave(&brokers[0], protocol, name).await;
    }
    let left = readers.settle().await;

    rt::sleep(HEARTBEAT * 3).await;
    for who in movers() {
        begin(&brokers[who % 2], &readers, protocol, who);
    }
    let returned = readers.settle().await;

    rt::sleep(HEARTBEAT * 3).await;
    for who in movers() {
        readers.disappears(who);
    }
    let vanished = readers.settle().await;
    [come, left, returned, vanished]
}

/// A member learns of a revocation with its next heartbeat. In the consumer protocol, the new owner gets the partition one heartbeat later.
/// A crashed member is detected when its session times out.
#[test]
fn large_group_rebalances_within_few_heartbeats() {
    for (protocol, rounds) in [(Protocol::Classic, 1), (Protocol::Consumer, 2)] {
        let sim = Sim::new(1, SimConfig::default());
        let [come, left, returned, vanished] = sim.block_on(times(protocol));
        println!(
            "{protocol:?}: come {come:?}, left {left:?}, returned {returned:?}, vanished {vanished:?}"
        );
        let change = HEARTBEAT * rounds + WORK;
        assert!(come <= FIRST_DELAY + change, "{protocol:?}: {come:?}");
        assert!(left <= change, "{protocol:?}: {left:?}");
        assert!(returned <= change, "{protocol:?}: {returned:?}");
        assert!(vanished <= SESSION + change, "{protocol:?}: {vanished:?}");
    }
}

//! Members of a consumer group or a streams group in a simulated cluster, which check that no partition or task has two owners.
//!
//! A member releases a partition before it reports the revocation, and owns one only after the coordinator has assigned it.

use super::client::{Client, TOPIC};
use super::nodes::{CONVERGENCE_TIMEOUT, STALE_MAX};
use super::streams_group;
use crate::sim::invariants::{Check, Violation, liveness};
use millrace_rt as rt;
use millrace_wire::Str;
use millrace_wire::consumer_group_heartbeat::*;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

pub const CREW: &str = "crew";
const VERSION: i16 = 1;
const LEAVES: i32 = -1;
const UNKNOWN_MEMBER: i16 = 25;
const FENCED_MEMBER: i16 = 110;
const AGAIN: Duration = Duration::from_millis(100);
/// Longer than any simulation run.
pub const REBALANCE_MS: i32 = 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Consumer,
    Streams,
}

/// What at most one member may own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Unit {
    /// A topic ID and a partition index.
    Partition(Uuid, i32),
    ActiveTask(i32),
    /// The state directory of an active or standby task in a process.
    TaskState {
        process: usize,
        task: i32,
    },
}

pub type PartitionOwners = Rc<RefCell<BTreeMap<Unit, String>>>;

/// A heartbeat response of either protocol.
pub struct Beat {
    pub error_code: i16,
    pub member_epoch: i32,
    pub assignment: Option<BTreeSet<Unit>>,
}

/// The error code for which a heartbeat is retried. A member handles being fenced or unknown itself.
pub fn retried(code: i16) -> i16 {
    match code {
        UNKNOWN_MEMBER | FENCED_MEMBER => 0,
        other => other,
    }
}

pub struct GroupMember {
    protocol: Protocol,
    client: Client,
    number: usize,
    incarnation: u32,
    epoch: i32,
    owned: BTreeSet<Unit>,
    owners: PartitionOwners,
}

impl GroupMember {
    pub fn new(protocol: Protocol, number: usize, holders: PartitionOwners) -> GroupMember {
        GroupMember {
            protocol,
            client: Client::default(),
            number,
            incarnation: 0,
            epoch: 0,
            owned: BTreeSet::new(),
            owners: holders,
        }
    }

    /// Each time it joins it is somebody else.
    fn name(&self) -> String {
        format!("member-{}-{}", self.number, self.incarnation)
    }

    /// Joins or heartbeats, and applies the assignment in the response.
    pub async fn heartbeat(&mut self) -> Check {
        let unsure = self.client.indeterminate;
        let (mut response, since) = (self.send_heartbeat(self.epoch).await, rt::now());
        while response.error_code != 0 && rt::now() - since < STALE_MAX {
            rt::sleep(AGAIN).await;
            response = self.send_heartbeat(self.epoch).await;
        }
        let missed = self.client.indeterminate - unsure;
        if response.error_code == FENCED_MEMBER && missed > 1 {
            // It missed more than one step of the group, and begins again.
            self.release();
            return Ok(());
        }
        if response.error_code != 0 {
            let (name, code, epoch) = (self.name(), response.error_code, self.epoch);
            let what =
                format!("{name} is told {code} in epoch {epoch}, after {missed} lost answers");
            return Err(Violation::new("members keep their place", what));
        }
        self.epoch = response.member_epoch;
        let Some(given) = response.assignment else {
            return Ok(());
        };
        let mut holders = self.owners.borrow_mut();
        holders.retain(|place, name| *name != self.name() || given.contains(place));
        for place in &given {
            let before = holders.insert(*place, self.name());
            if let Some(other) = before.filter(|other| *other != self.name()) {
                let what = format!("{place:?} is given to {}, and {other} has it", self.name());
                let name = "a partition of a group has one owner";
                return Err(Violation::new(name, what));
            }
        }
        self.owned = given;
        Ok(())
    }

    /// Leaves the group; the next beat joins it as somebody new.
    pub async fn leave(&mut self) {
        self.release();
        // If an answer was lost, it has left already.
        let _left = self.send_heartbeat(LEAVES).await;
        self.incarnation += 1;
    }

    fn release(&mut self) {
        let name = self.name();
        self.owners.borrow_mut().retain(|_, holder| *holder != name);
        self.owned.clear();
        self.epoch = 0;
    }

    async fn send_heartbeat(&mut self, epoch: i32) -> Beat {
        let member = self.name();
        let beat = match self.protocol {
            Protocol::Consumer => self.send_consumer_heartbeat(epoch).await,
            Protocol::Streams => {
                streams_group::heartbeat(
                    &mut self.client,
                    (&member, self.number),
                    epoch,
                    &self.owned,
                )
                .await
            }
        };
        let (code, new_epoch) = (beat.error_code, beat.member_epoch);
        tracing::debug!(member, epoch, code, new_epoch, "heartbeat response");
        beat
    }

    async fn send_consumer_heartbeat(&mut self, epoch: i32) -> Beat {
        let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for unit in &self.owned {
            if let Unit::Partition(topic, index) = unit {
                topics.entry(*topic).or_default().push(*index);
            }
        }
        let has = topics
            .into_iter()
            .map(|(topic_id, partitions)| TopicPartitions {
                topic_id,
                partitions,
            });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: CREW.into(),
            member_id: Str::from(self.name()),
            member_epoch: epoch,
            rebalance_timeout_ms: REBALANCE_MS,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(has.collect()),
            ..Default::default()
        };
        let code = |response: &ConsumerGroupHeartbeatResponse| retried(response.error_code);
        let response = self
            .client
            .call_coordinator(CREW, &request, VERSION, code)
            .await;
        let units = |given: Assignment| {
            let topics = given.topic_partitions.iter();
            topics
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|p| Unit::Partition(topic.topic_id, *p))
                })
                .collect()
        };
        Beat {
            error_code: response.error_code,
            member_epoch: response.member_epoch,
            assignment: response.assignment.map(units),
        }
    }
}

/// Heartbeats until the members own all `partitions`, or their active and standby tasks.
pub async fn await_stable(members: &mut [GroupMember], partitions: usize) -> Check {
    let began = rt::now();
    loop {
        for member in members.iter_mut() {
            member.heartbeat().await?;
        }
        let owned = members.iter().flat_map(|member| &member.owned);
        let states = owned
            .clone()
            .filter(|unit| matches!(unit, Unit::TaskState { .. }))
            .count();
        let states_due = match members[0].protocol {
            Protocol::Consumer => 0,
            Protocol::Streams => partitions * streams_group::COPIES,
        };
        if states == states_due && owned.count() - states == partitions {
            return Ok(());
        }
        if rt::now() - began > CONVERGENCE_TIMEOUT {
            return Err(liveness::stuck("partitions of a group have no owner"));
        }
        rt::sleep(Duration::from_millis(100)).await;
    }
}

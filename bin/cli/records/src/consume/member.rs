//! A member of a consumer group in the classic protocol, with eager rebalancing.
//!
//! Unlike the load generator's `ClassicMembership`, it shares a group with other clients, whatever topics they subscribe to.

use super::assignor::{self, PartitionCounts, RANGE, ROUND_ROBIN, Subscription};
use millrace_client::assignment::{self, Assignment, CONSUMER};
use millrace_client::dial::Timeouts;
use millrace_client::groups::{Coordinator, commit_request};
use millrace_client::{ClientError, Cluster};
use millrace_common::command::{coordinators, interrupt};
use millrace_common::failure::Failure;
use millrace_common::position::PartitionOffsets;
use millrace_wire::heartbeat::HeartbeatRequest;
use millrace_wire::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use millrace_wire::leave_group::{LeaveGroupRequest, MemberIdentity};
use millrace_wire::offset_commit::OffsetCommitRequest;
use millrace_wire::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use millrace_wire::{ErrorCode, Request, Str};
use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Kafka's default. It outlasts the retries of a request, during which no heartbeat is sent.
const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// A rebalance waits for the slowest member, which has five minutes by default.
const JOIN_TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    answer: Duration::from_secs(330),
};
/// How often the group leader looks for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
/// Later versions of OffsetCommit identify topics by ID.
const COMMIT_VERSION_MAX: i16 = 9;
/// The first version of LeaveGroup with a list of members.
const BATCHED_LEAVE_VERSION: i16 = 3;

pub type TopicOffsets = BTreeMap<String, PartitionOffsets>;

pub struct Member {
    group: Str,
    coordinator: Option<Coordinator>,
    /// Empty until the coordinator assigns one.
    id: Str,
    generation: i32,
    /// The metadata behind the current assignment. Empty unless this member is the group leader.
    assigned_counts: PartitionCounts,
    metadata_checked: Instant,
}

/// Whether the error ends the member's generation, so that it has to join again.
pub fn needs_rejoin(error: &ClientError) -> bool {
    use ErrorCode as E;
    matches!(
        error.code(),
        Some(
            E::RebalanceInProgress
                | E::IllegalGeneration
                | E::UnknownMemberId
                | E::MemberIdRequired
        )
    )
}

impl Member {
    pub fn new(group: &str) -> Member {
        Member {
            group: Str::from(group.to_string()),
            coordinator: None,
            id: Str::default(),
            generation: -1,
            assigned_counts: PartitionCounts::new(),
            metadata_checked: Instant::now(),
        }
    }

    /// Waits for an assignment. Returns `None` after Ctrl-C.
    pub fn join(
        &mut self,
        cluster: &mut Cluster,
        topics: &[String],
    ) -> Result<Option<Assignment>, Failure> {
        while !interrupt::requested() {
            match self.retry(cluster, |member, cluster, coordinator| member.join_once(cluster, coordinator, topics)) {
                Err(error) if needs_rejoin(&error) => std::thread::sleep(PAUSE),
                Err(error) if error.code() == Some(ErrorCode::InconsistentGroupProtocol) => {
                    return Err(Failure::from(error).with_advice(
                        "The group is not a consumer group, or its members support neither the range nor the roundrobin \
                         assignor. Stop them, or choose another --group.",
                    ))
                }
                done => return Ok(done?),
            }
        }
        Ok(None)
    }

    fn join_once(
        &mut self,
        cluster: &mut Cluster,
        coordinator: &Coordinator,
        topics: &[String],
    ) -> Result<Option<Assignment>, ClientError> {
        let metadata = assignor::encode_subscription(topics).map_err(ClientError::Encode)?;
        let protocol = |name| JoinGroupRequestProtocol {
            name: Str::from_static(name),
            metadata: metadata.clone(),
        };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: Str::from_static(CONSUMER),
            protocols: vec![protocol(ROUND_ROBIN), protocol(RANGE)],
            ..Default::default()
        };
        let Some(joined) = call_interruptibly(cluster, coordinator, request)? else {
            return Ok(None);
        };
        if !joined.member_id.is_empty() {
            self.id = joined.member_id.clone();
        }
        self.check("join", joined.error_code)?;
        self.generation = joined.generation_id;
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
            protocol_type: Some(Str::from_static(CONSUMER)),
            protocol_name: joined.protocol_name.clone(),
            assignments: self.assign(cluster, joined)?,
        };
        let Some(synced) = call_interruptibly(cluster, coordinator, request)? else {
            return Ok(None);
        };
        self.check("join", synced.error_code)?;
        let malformed = || {
            ClientError::Batch(format!(
                "the leader of group {} sent a malformed assignment",
                self.group
            ))
        };
        assignment::decode(&synced.assignment)
            .map(Some)
            .ok_or_else(malformed)
    }

    /// The result is empty for a follower, as only the group leader's response lists the members.
    fn assign(
        &mut self,
        cluster: &mut Cluster,
        joined: JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut members = joined.members;
        members.sort_by_cached_key(|member| {
            member
                .group_instance_id
                .as_ref()
                .unwrap_or(&member.member_id)
                .to_string()
        });
        let mut subscriptions = Vec::new();
        for member in &members {
            subscriptions.push(
                assignor::decode_subscription(member.metadata.clone()).map_err(|error| {
                    let id = member.member_id.escape_debug();
                    ClientError::Batch(format!(
                        "member {id} of group {} has a malformed subscription: {error}",
                        self.group
                    ))
                })?,
            );
        }
        let topics: Subscription = subscriptions.iter().flatten().cloned().collect();
        self.assigned_counts = partition_counts(cluster, topics.iter())?;
        let name = joined.protocol_name.as_deref().unwrap_or(RANGE);
        let assignments = members.into_iter().zip(assignor::assign(
            name,
            &subscriptions,
            &self.assigned_counts,
        ));
        assignments
            .map(|(member, assignment)| {
                let assignment =
                    assignor::encode_assignment(&assignment).map_err(ClientError::Encode)?;
                Ok(SyncGroupRequestAssignment {
                    member_id: member.member_id,
                    assignment,
                })
            })
            .collect()
    }

    /// Returns whether the assignment is still current.
    pub fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
        };
        let result = self.retry(cluster, |member, cluster, coordinator| {
            let response = cluster.with_node(coordinator.node, |conn| conn.call(&request))?;
            member.check("send a heartbeat to", response.error_code)
        });
        match result {
            Err(error) if needs_rejoin(&error) => return Ok(false),
            result => result?,
        }
        if self.metadata_checked.elapsed() < METADATA_INTERVAL {
            return Ok(true);
        }
        self.metadata_checked = Instant::now();
        Ok(partition_counts(cluster, self.assigned_counts.keys())? == self.assigned_counts)
    }

    pub fn commit(
        &mut self,
        cluster: &mut Cluster,
        offsets: &TopicOffsets,
        epochs: &BTreeMap<(String, i32), i32>,
    ) -> Result<(), ClientError> {
        let offsets = offsets.iter().flat_map(|(topic, offsets)| {
            offsets
                .iter()
                .map(|(index, offset)| ((topic.clone(), *index), *offset))
        });
        let request = OffsetCommitRequest {
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            ..commit_request(&self.group, &offsets.collect(), epochs)
        };
        self.retry(cluster, |member, cluster, coordinator| {
            let response = cluster.with_node(coordinator.node, |conn| {
                conn.call_at(
                    &request,
                    conn.version_up_to::<OffsetCommitRequest>(COMMIT_VERSION_MAX)?,
                )
            })?;
            response.topics.iter().try_for_each(|topic| {
                let action = format!("commit the offsets of {} for", topic.name);
                topic
                    .partitions
                    .iter()
                    .try_for_each(|p| member.check(&action, p.error_code))
            })
        })
    }

    /// Does not retry, because the session expires anyway.
    pub fn leave(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.id.is_empty() {
            return Ok(());
        }
        let node = self.coordinator(cluster)?.node;
        let response = cluster.with_node(node, |conn| {
            let mut request = LeaveGroupRequest {
                group_id: self.group.clone(),
                ..Default::default()
            };
            if conn.version::<LeaveGroupRequest>()? < BATCHED_LEAVE_VERSION {
                request.member_id = self.id.clone();
            } else {
                request.members = vec![MemberIdentity {
                    member_id: self.id.clone(),
                    ..Default::default()
                }];
            }
            conn.call(&request)
        })?;
        self.check("leave", response.error_code)
    }

    fn check(&mut self, action: &str, code: i16) -> Result<(), ClientError> {
        if code == ErrorCode::UnknownMemberId.code() {
            self.id = Str::default();
        }
        ClientError::check(
            || format!("cannot {action} group {}", self.group),
            code,
            None,
        )
    }

    fn coordinator(&mut self, cluster: &mut Cluster) -> Result<Coordinator, ClientError> {
        match self.coordinator.take() {
            Some(known) => Ok(known),
            None => coordinators::find(cluster, &[&self.group])?.remove(0),
        }
    }

    /// Looks up the coordinator again after each error.
    fn retry<T>(
        &mut self,
        cluster: &mut Cluster,
        attempt: impl Fn(&mut Member, &mut Cluster, &Coordinator) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let should_retry = |error: &ClientError| {
            error.is_retriable() && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
        };
        cluster.retry_if(should_retry, |cluster| {
            let coordinator = self.coordinator(cluster)?;
            let result = attempt(self, cluster, &coordinator)?;
            self.coordinator = Some(coordinator);
            Ok(result)
        })
    }
}

/// A topic that does not exist yet has no partitions. One that ACLs hide is an error, because its subscribers would starve.
fn partition_counts<'a>(
    cluster: &mut Cluster,
    topics: impl Iterator<Item = &'a String>,
) -> Result<PartitionCounts, ClientError> {
    let names: Vec<&str> = topics.map(String::as_str).collect();
    let mut counts: PartitionCounts = names.iter().map(|name| (name.to_string(), 0)).collect();
    for topic in cluster.topics(Some(&names))? {
        match topic {
            Ok(topic) => counts.extend([(topic.name, topic.partitions.len())]),
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(counts)
}

/// Sends a request that may take minutes, on its own thread and connection. Returns `None` after Ctrl-C.
fn call_interruptibly<R>(
    cluster: &Cluster,
    coordinator: &Coordinator,
    request: R,
) -> Result<Option<R::Response>, ClientError>
where
    R: Request + Send + 'static,
    R::Response: Send,
{
    let mut own = cluster.via(&coordinator.at);
    own.set_timeouts(JOIN_TIMEOUTS);
    let (sender, receiver) = channel();
    std::thread::spawn(move || sender.send(own.call_any(&request)).is_ok());
    while !interrupt::requested() {
        match receiver.recv_timeout(PAUSE) {
            Err(RecvTimeoutError::Timeout) => {}
            received => return received.expect("the thread sends its result").map(Some),
        }
    }
    Ok(None)
}

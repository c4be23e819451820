//! Group administration: list, describe and delete groups, and fetch, commit and delete their offsets.

use super::assignment::{self, Assignment};
use super::cluster::Cluster;
use super::consumer_groups;
use super::error::ClientError;
use super::positions::LogPosition;
use super::requests::{self, CoordinatorType, text};
use super::streams_groups;
use millrace_plumbing::host_port::HostPort;
use millrace_wire::delete_groups::DeleteGroupsRequest;
use millrace_wire::describe_groups::{DescribeGroupsRequest, DescribedGroupMember};
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::list_groups::ListGroupsRequest;
use millrace_wire::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_wire::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use millrace_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseTopic,
};
use millrace_wire::{ErrorCode, Request, Str};
use std::collections::{BTreeMap, BTreeSet};

/// Later versions identify topics by ID, but a deleted topic may still have offsets and no known ID.
const NAMES_VERSION_MAX: i16 = 9;

/// The first version of OffsetFetch that takes several groups.
const BATCHED_OFFSET_FETCH_VERSION: i16 = 8;

/// The group states that this client distinguishes.
pub const EMPTY: &str = "Empty";
const DEAD: &str = "Dead";

/// A topic name and a partition index.
pub type TopicPartition = (String, i32);

/// A group's offsets by partition.
pub type GroupOffsets = BTreeMap<TopicPartition, i64>;

/// A group in a ListGroups response.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupListing {
    pub name: String,
    pub protocol_type: String,
    /// Empty before Kafka 2.6.
    pub state: String,
    /// The group type, such as `classic` or `consumer`. Empty before Kafka 3.7.
    pub kind: String,
}

/// The coordinator of a group or a transactional ID.
#[derive(Clone, Debug, PartialEq)]
pub struct Coordinator {
    pub node: i32,
    pub at: HostPort,
}

/// A group as its coordinator describes it.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupDescription {
    pub coordinator: Coordinator,
    pub state: String,
    pub protocol_type: String,
    /// The partition assignor of a consumer group. Empty while there is no assignment.
    pub assignor: String,
    pub members: Vec<GroupMember>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupMember {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// `None` if the assignment cannot be decoded.
    pub assignment: Option<Assignment>,
}

/// The result of looking up a group of any type.
#[derive(Debug)]
pub enum GroupLookup {
    Described(GroupDescription),
    /// The group exists, but its type has its own describe API.
    Listed(GroupListing),
    /// The group does not exist. Holds the broker's error.
    Absent(ClientError),
}

/// Whether the request has had no effect because the coordinator was unreachable, has moved or is loading.
pub(super) fn is_coordinator_error(error: &ClientError) -> bool {
    match error {
        ClientError::Connect { .. } | ClientError::NoLeader(_) => true,
        ClientError::Broker { .. } => matches!(
            error.code(),
            Some(
                ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::NotCoordinator
            )
        ),
        ClientError::Io { .. }
        | ClientError::Handshake { .. }
        | ClientError::Protocol { .. }
        | ClientError::Encode(_)
        | ClientError::UnsupportedApi { .. }
        | ClientError::UnsupportedVersion { .. }
        | ClientError::TooLarge { .. }
        | ClientError::NoQuorum { .. }
        | ClientError::Batch(_) => false,
    }
}

/// Whether an idempotent request to a coordinator should be retried.
pub(super) fn is_retriable_if_idempotent(error: &ClientError) -> bool {
    is_coordinator_error(error) || (matches!(error, ClientError::Io(_)) && error.is_retriable())
}

/// Finds the coordinator of a group or a transactional ID, without retries.
pub(super) fn find_coordinator(
    cluster: &mut Cluster,
    kind: CoordinatorType,
    key: &str,
) -> Result<Coordinator, ClientError> {
    let response = cluster.with_any(|conn| {
        let version = conn.version::<FindCoordinatorRequest>()?;
        conn.call(&requests::find_coordinator(kind, key, version))
    })?;
    let what = || match kind {
        CoordinatorType::Group => format!("the coordinator of group {key}"),
        CoordinatorType::Transaction => format!("the coordinator of transactional ID {key}"),
    };
    ClientError::check(what, response.error_code, response.error_message.as_deref())?;
    let (node, host, port) = match response.coordinators.into_iter().next() {
        None => (response.node_id, response.host, response.port),
        Some(found) => {
            ClientError::check(what, found.error_code, found.error_message.as_deref())?;
            (found.node_id, found.host, found.port)
        }
    };
    let not_there = || {
        let code = ErrorCode::CoordinatorNotAvailable.code();
        ClientError::broker(what(), code, Some("the response has no address"))
    };
    if node < 0 || host.is_empty() {
        return Err(not_there());
    }
    let port = u16::try_from(port).map_err(|_| not_there())?;
    let at = HostPort::new(host.to_string(), port);
    cluster.update_broker(node, at.clone());
    Ok(Coordinator { node, at })
}

/// Runs the idempotent `attempt` with the group's coordinator, which is looked up again for each retry.
fn with_coordinator<T>(
    cluster: &mut Cluster,
    group: &str,
    attempt: impl Fn(&mut Cluster, Coordinator) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    cluster.retry_if(is_retriable_if_idempotent, |cluster| {
        let coordinator = find_coordinator(cluster, CoordinatorType::Group, group)?;
        attempt(cluster, coordinator)
    })
}

/// Sends an idempotent request to the group's coordinator. A retriable error of `read` repeats the request.
pub(super) fn call_coordinator<R: Request, T>(
    cluster: &mut Cluster,
    group: &str,
    request: &R,
    read: impl Fn(Coordinator, R::Response) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    with_coordinator(cluster, group, |cluster, coordinator| {
        let response = cluster.with_node(coordinator.node, |conn| conn.call(request))?;
        read(coordinator, response)
    })
}

/// Lists the groups of all brokers, sorted by name. Also returns the errors of the brokers that failed.
pub fn list(cluster: &mut Cluster) -> Result<(Vec<GroupListing>, Vec<ClientError>), ClientError> {
    cluster.retry(|cluster| cluster.metadata(Some(&[]), false))?;
    // An unreachable broker is not retried, as its groups move to other coordinators.
    let should_retry = |error: &ClientError| {
        matches!(error, ClientError::Broker { .. }) && is_coordinator_error(error)
    };
    let (mut groups, mut errors) = (BTreeMap::new(), Vec::new());
    for node in cluster.nodes() {
        let found = cluster.retry_if(should_retry, |cluster| {
            let request = ListGroupsRequest::default();
            let response = cluster.with_node(node, |conn| conn.call(&request))?;
            let what = || format!("the groups of broker {node}");
            ClientError::check(what, response.error_code, None)?;
            Ok(response.groups)
        });
        match found {
            Err(error) => errors.push(error),
            // A group is listed twice if its coordinator has moved between the requests.
            Ok(found) => groups.extend(found.into_iter().map(|group| {
                let listed = GroupListing {
                    name: group.group_id.to_string(),
                    protocol_type: group.protocol_type.to_string(),
                    state: group.group_state.to_string(),
                    kind: group.group_type.to_string(),
                };
                (listed.name.clone(), listed)
            })),
        }
    }
    Ok((groups.into_values().collect(), errors))
}

/// Describes a classic group. An unknown group is GROUP_ID_NOT_FOUND with every broker version.
pub fn describe(cluster: &mut Cluster, group: &str) -> Result<GroupDescription, ClientError> {
    let request = DescribeGroupsRequest {
        groups: vec![text(group)],
        ..DescribeGroupsRequest::default()
    };
    let what = || format!("group {group}");
    let not_found = || ClientError::broker(what(), ErrorCode::GroupIdNotFound.code(), None);
    call_coordinator(cluster, group, &request, |coordinator, response| {
        let found = response.groups.into_iter().find(|g| g.group_id == *group);
        let found = found.ok_or_else(not_found)?;
        ClientError::check(what, found.error_code, found.error_message.as_deref())?;
        // Before version 6, brokers report an unknown group as dead.
        if found.group_state == *DEAD {
            return Err(not_found());
        }
        let consumers = found.protocol_type == *assignment::CONSUMER;
        Ok(GroupDescription {
            coordinator,
            state: found.group_state.to_string(),
            protocol_type: found.protocol_type.to_string(),
            assignor: found.protocol_data.to_string(),
            members: found
                .members
                .into_iter()
                .map(|member| member_of(member, consumers))
                .collect(),
        })
    })
}

/// Looks up a group of any type. Falls back to listing the groups of all brokers.
pub fn lookup(cluster: &mut Cluster, group: &str) -> Result<GroupLookup, ClientError> {
    match describe(cluster, group) {
        Ok(found) => Ok(GroupLookup::Described(found)),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            let (all, mut errors) = list(cluster)?;
            match all.into_iter().find(|listed| listed.name == *group) {
                Some(listed) if listed.kind == *consumer_groups::KIND => {
                    consumer_groups::describe(cluster, group).map(GroupLookup::Described)
                }
                Some(listed) if listed.kind == streams_groups::STREAMS => {
                    streams_groups::describe(cluster, group).map(GroupLookup::Described)
                }
                Some(listed) => Ok(GroupLookup::Listed(listed)),
                // The group may belong to a broker that has failed to respond.
                None => errors.pop().map_or(Ok(GroupLookup::Absent(error)), Err),
            }
        }
        Err(error) => Err(error),
    }
}

fn member_of(member: DescribedGroupMember, consumer: bool) -> GroupMember {
    // Other protocol types store other data here, which might happen to decode as an assignment.
    let assignment = if consumer {
        assignment::decode(&member.member_assignment)
    } else {
        None
    };
    GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment,
    }
}

/// Fetches all committed offsets of a group. An unknown group has none.
pub fn committed(cluster: &mut Cluster, group: &str) -> Result<GroupOffsets, ClientError> {
    let positions = committed_positions(cluster, group)?.into_iter();
    Ok(positions
        .map(|(key, position)| (key, position.offset))
        .collect())
}

/// Like [`committed`], with the leader epochs.
pub fn committed_positions(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<TopicPartition, LogPosition>, ClientError> {
    let what = || format!("the committed offsets of group {group}");
    let fetched = with_coordinator(cluster, group, |cluster, coordinator| {
        let response = cluster.with_node(coordinator.node, |conn| {
            let version = conn.version_up_to::<OffsetFetchRequest>(NAMES_VERSION_MAX)?;
            // A null list of topics, unlike an empty one, requests all topics.
            let request = if version < BATCHED_OFFSET_FETCH_VERSION {
                OffsetFetchRequest {
                    group_id: text(group),
                    topics: None,
                    ..OffsetFetchRequest::default()
                }
            } else {
                OffsetFetchRequest {
                    groups: vec![OffsetFetchRequestGroup {
                        group_id: text(group),
                        topics: None,
                        ..OffsetFetchRequestGroup::default()
                    }],
                    ..OffsetFetchRequest::default()
                }
            };
            conn.call_at(&request, version)
        })?;
        let mut offsets = BTreeMap::new();
        ClientError::check(what, response.error_code, None)?;
        add_positions(group, response.topics, &mut offsets)?;
        for found in response.groups.into_iter().filter(|g| g.group_id == *group) {
            ClientError::check(what, found.error_code, None)?;
            add_positions(group, found.topics, &mut offsets)?;
        }
        Ok(offsets)
    });
    match fetched {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(BTreeMap::new()),
        done => done,
    }
}

/// Adds the positions of the partitions that have a committed offset.
fn add_positions(
    group: &str,
    topics: Vec<OffsetFetchResponseTopic>,
    positions: &mut BTreeMap<TopicPartition, LogPosition>,
) -> Result<(), ClientError> {
    for topic in topics {
        for p in topic.partitions {
            let (name, index) = (topic.name.to_string(), p.partition_index);
            let what = || format!("the offset of partition {index} of {name} in group {group}");
            ClientError::check(what, p.error_code, None)?;
            let (offset, epoch) = (p.committed_offset, p.committed_leader_epoch);
            if offset >= 0 {
                positions.insert((name, index), LogPosition { offset, epoch });
            }
        }
    }
    Ok(())
}

/// The request that sets the offsets of an empty group, with the leader epochs that are known.
pub fn commit_request(
    group: &str,
    offsets: &GroupOffsets,
    epochs: &BTreeMap<TopicPartition, i32>,
) -> OffsetCommitRequest {
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (key @ (topic, partition), offset) in offsets {
        let partitions = topics.entry(topic).or_default();
        partitions.push(OffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset: *offset,
            committed_leader_epoch: epochs.get(key).copied().unwrap_or(-1),
            committed_metadata: Some(Str::default()),
        });
    }
    let topic = |(name, partitions)| OffsetCommitRequestTopic {
        name: text(name),
        partitions,
        ..OffsetCommitRequestTopic::default()
    };
    // A client outside the group commits without a member ID or generation.
    OffsetCommitRequest {
        group_id: text(group),
        topics: topics.into_iter().map(topic).collect(),
        ..OffsetCommitRequest::default()
    }
}

/// Sends a [`commit_request`]. Returns the errors of individual partitions.
pub fn commit(
    cluster: &mut Cluster,
    group: &str,
    offsets: &GroupOffsets,
    epochs: &BTreeMap<TopicPartition, i32>,
) -> Result<Vec<ClientError>, ClientError> {
    let request = commit_request(group, offsets, epochs);
    with_coordinator(cluster, group, |cluster, coordinator| {
        let response = cluster.with_node(coordinator.node, |conn| {
            let version = conn.version_up_to::<OffsetCommitRequest>(NAMES_VERSION_MAX)?;
            conn.call_at(&request, version)
        })?;
        let mut codes = BTreeMap::new();
        for topic in response.topics {
            let parts = topic.partitions.iter();
            codes
                .extend(parts.map(|p| ((topic.name.to_string(), p.partition_index), p.error_code)));
        }
        partition_errors(group, offsets.keys(), &codes)
    })
}

/// Deletes committed offsets. Returns the errors of individual partitions.
pub fn delete_offsets(
    cluster: &mut Cluster,
    group: &str,
    partitions_to_delete: &BTreeSet<TopicPartition>,
) -> Result<Vec<ClientError>, ClientError> {
    let mut topics: BTreeMap<&str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
    for (topic, partition) in partitions_to_delete {
        let partitions = topics.entry(topic).or_default();
        partitions.push(OffsetDeleteRequestPartition {
            partition_index: *partition,
        });
    }
    let topic = |(name, partitions)| OffsetDeleteRequestTopic {
        name: text(name),
        partitions,
    };
    let request = OffsetDeleteRequest {
        group_id: text(group),
        topics: topics.into_iter().map(topic).collect(),
    };
    call_coordinator(cluster, group, &request, |_, response| {
        ClientError::check(|| format!("group {group}"), response.error_code, None)?;
        let mut codes = BTreeMap::new();
        for topic in response.topics {
            let parts = topic.partitions.iter();
            codes
                .extend(parts.map(|p| ((topic.name.to_string(), p.partition_index), p.error_code)));
        }
        partition_errors(group, partitions_to_delete.iter(), &codes)
    })
}

/// Collects the errors of rejected or missing partitions. Fails as a whole if an error is retriable, or if
/// all partitions were rejected with the same code.
pub(super) fn partition_errors<'a>(
    group: &str,
    requested: impl ExactSizeIterator<Item = &'a TopicPartition>,
    codes: &BTreeMap<TopicPartition, i16>,
) -> Result<Vec<ClientError>, ClientError> {
    let count = requested.len();
    let mut errors = Vec::new();
    for topic_partition in requested {
        let (topic, partition) = topic_partition;
        let what = || format!("the offset of partition {partition} of {topic} in group {group}");
        let result = match codes.get(topic_partition) {
            Some(code) => ClientError::check(what, *code, None),
            None => Err(missing_from_response(what())),
        };
        errors.extend(result.err());
    }
    if let Some(at) = errors.iter().position(is_coordinator_error) {
        return Err(errors.swap_remove(at));
    }
    let reasons: BTreeSet<_> = errors.iter().map(ClientError::code).collect();
    match reasons.first() {
        Some(Some(code)) if count > 1 && errors.len() == count && reasons.len() == 1 => {
            let what = format!("the offsets of {count} partitions in group {group}");
            Err(ClientError::broker(what, code.code(), None))
        }
        Some(_) | None => Ok(errors),
    }
}

fn missing_from_response(what: String) -> ClientError {
    let code = ErrorCode::UnknownServerError.code();
    ClientError::broker(what, code, Some("missing from the broker's response"))
}

/// Deletes an empty group and its offsets.
pub fn delete(cluster: &mut Cluster, group: &str) -> Result<(), ClientError> {
    let request = DeleteGroupsRequest {
        groups_names: vec![text(group)],
    };
    // A retry after a disconnect could report GROUP_ID_NOT_FOUND for a successful deletion.
    cluster.retry_if(is_coordinator_error, |cluster| {
        let coordinator = find_coordinator(cluster, CoordinatorType::Group, group)?;
        let response = cluster.with_node(coordinator.node, |conn| conn.call(&request))?;
        let what = || format!("group {group}");
        let result = response.results.into_iter().find(|r| r.group_id == *group);
        let result = result.ok_or_else(|| missing_from_response(what()))?;
        ClientError::check(what, result.error_code, result.error_message.as_deref())
    })
}

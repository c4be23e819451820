//! The JSON encoding of an image in snapshots.
//!
//! Encoding is lossless for the replicated state, and decoding validates it as the state machine would. Effective settings are not stored:
//! each node derives them from its own static settings.

use super::access::quotas::{self, Limits};
use super::access::users;
use super::access::{Acl, Acls, QuotaEntity};
use super::config::{ConfigEdit, ConfigError, Overrides};
use super::deleted_topics::DeletedTopics;
use super::feature_level::FeatureLevel;
use super::image::{Broker, Image, PartitionMeta, QuorumMember, Topic};
use super::mirrors::StoredMirrors;
use super::names::topic_name_problem;
use super::operations::Operations;
use super::reassignment::Reassignment;
use super::replica_history::TopicHistory;
use super::schema_ids::ReservedSchemaIds;
use super::tiers::Tiers;
use super::{limits, machine};
use millrace_base::id_text;
use millrace_types::credentials::Users;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a snapshot could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("the metadata snapshot cannot be read: {0}")]
    Malformed(String),
    #[error("the metadata snapshot is inconsistent: {0}")]
    Inconsistent(String),
    #[error("the metadata snapshot has a setting that this version rejects: {0}")]
    Config(#[from] ConfigError),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredImage {
    cluster_id: String,
    version: u64,
    #[serde(default, skip_serializing_if = "FeatureLevel::is_v0")]
    feature_level: FeatureLevel,
    next_producer_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_skipped_producer_id: Option<i64>,
    #[serde(default, skip_serializing_if = "ReservedSchemaIds::is_empty")]
    schema_ids: ReservedSchemaIds,
    brokers: Vec<Broker>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<QuorumMember>,
    #[serde(default, skip_serializing_if = "is_alone")]
    founders: usize,
    #[serde(default, skip_serializing_if = "Operations::is_default")]
    operations: Operations,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    returning_rebalance: Option<u64>,
    cluster_config: Overrides,
    node_configs: BTreeMap<NodeId, Overrides>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    group_configs: BTreeMap<String, Overrides>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    users: Users,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_first_user: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_unnamed_first_user: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    are_peers_certified: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    had_other_principals: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acls: Vec<Acl>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    quotas: Vec<(QuotaEntity, Limits)>,
    topics: Vec<StoredTopic>,
    #[serde(default, skip_serializing_if = "DeletedTopics::is_empty")]
    deleted_topics: DeletedTopics,
    #[serde(default, skip_serializing_if = "Tiers::is_default")]
    tiers: Tiers,
    #[serde(default, skip_serializing_if = "StoredMirrors::is_empty")]
    mirrors: StoredMirrors,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredTopic {
    #[serde(with = "id_text")]
    id: TopicId,
    name: String,
    internal: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_automatic_replicas: bool,
    overrides: Overrides,
    partitions: Vec<StoredPartition>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reassignments: Vec<StoredReassignment>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    history: TopicHistory,
}

/// The partition index, the number of target replicas, and the positions of the original replicas among all replicas.
#[derive(Serialize, Deserialize)]
struct StoredReassignment(usize, usize, Vec<usize>);

impl StoredReassignment {
    fn of((index, partition): (usize, &PartitionMeta)) -> Option<StoredReassignment> {
        let Reassignment { from, to } = partition.reassignment.as_deref()?;
        let position = |node: &NodeId| {
            let found = partition.replicas.iter().position(|other| other == node);
            found.expect("the original replicas stay until the reassignment completes")
        };
        Some(StoredReassignment(
            index,
            to.len(),
            from.iter().map(position).collect(),
        ))
    }

    /// Returns `None` if the reassignment does not fit its partition.
    fn restore(self, partitions: &mut [PartitionMeta]) -> Option<()> {
        let StoredReassignment(index, targets, positions) = self;
        let partition = partitions.get_mut(index)?;
        let to = partition.replicas.get(..targets)?.to_vec();
        let from = positions
            .iter()
            .map(|at| partition.replicas.get(*at).copied());
        let from: Vec<NodeId> = from.collect::<Option<_>>()?;
        let is_valid = !to.is_empty() && (1..=partition.replicas.len()).contains(&from.len());
        partition.reassignment = Some(Box::new(Reassignment { from, to }));
        is_valid.then_some(())
    }
}

/// Leader, leader epoch, replicas, ISR, partition epoch and last unclean epoch. A tuple keeps snapshots of many partitions small.
#[derive(Serialize, Deserialize)]
struct StoredPartition(
    NodeId,
    i32,
    Vec<NodeId>,
    Vec<NodeId>,
    /// Omitted when 0, so that a single-node cluster keeps the format of earlier releases.
    #[serde(default, skip_serializing_if = "is_first")]
    u32,
    /// Omitted unless there was an unclean election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    Option<i32>,
);

fn is_alone(founders: &usize) -> bool {
    *founders == 0
}

fn is_first(version: &u32) -> bool {
    *version == 0
}

/// Encodes an image.
pub fn encode(image: &Image) -> Vec<u8> {
    let partition = |p: &PartitionMeta| {
        StoredPartition(
            p.leader,
            p.leader_epoch.0,
            p.replicas.clone(),
            p.isr.clone(),
            p.version,
            Some(p.unclean.0).filter(|epoch| *epoch >= 0),
        )
    };
    let topic = |t: &Arc<Topic>| StoredTopic {
        id: t.id,
        name: t.name.clone(),
        internal: t.internal,
        has_automatic_replicas: t.has_automatic_replicas,
        overrides: t.overrides.clone(),
        partitions: t.partitions.iter().map(partition).collect(),
        history: image
            .replica_history
            .of_topic(t.id)
            .cloned()
            .unwrap_or_default(),
        reassignments: t
            .partitions
            .iter()
            .enumerate()
            .filter_map(StoredReassignment::of)
            .collect(),
    };
    let owned = |(entity, limits): (&QuotaEntity, &Limits)| (entity.clone(), limits.clone());
    let stored = StoredImage {
        cluster_id: image.cluster_id.clone(),
        version: image.version,
        feature_level: image.feature_level,
        next_producer_id: image.next_producer_id,
        first_skipped_producer_id: image.first_skipped_producer_id,
        schema_ids: ReservedSchemaIds::clone(&image.schema_ids),
        brokers: image.brokers.to_vec(),
        members: image.members.to_vec(),
        founders: image.founders,
        operations: Operations::clone(&image.operations),
        returning_rebalance: image.replica_history.returning_rebalance,
        cluster_config: Overrides::clone(&image.cluster_config),
        node_configs: BTreeMap::clone(&image.node_configs),
        group_configs: BTreeMap::clone(&image.group_configs),
        users: Users::clone(&image.users),
        has_first_user: image.has_first_user,
        has_unnamed_first_user: image.has_unnamed_first_user,
        are_peers_certified: image.are_peers_certified,
        had_other_principals: image.had_other_principals,
        acls: image.acls.iter().cloned().collect(),
        quotas: image.quotas.iter().map(owned).collect(),
        topics: image.topics().map(topic).collect(),
        deleted_topics: DeletedTopics::clone(&image.deleted_topics),
        tiers: Tiers::clone(&image.tiers),
        mirrors: StoredMirrors::of(&image.mirrors),
    };
    let bytes = serde_json::to_vec(&stored).expect("all map keys are strings or numbers");
    assert!(
        bytes.len() <= limits::SNAPSHOT_BYTES_MAX,
        "the metadata limits bound the snapshot size"
    );
    bytes
}

/// Decodes an image for this node.
///
/// # Errors
/// Malformed JSON, or an image that violates an invariant or a limit.
pub fn decode(
    bytes: &[u8],
    node_id: NodeId,
    fixed_config: Arc<Overrides>,
) -> Result<Image, SnapshotError> {
    let stored: StoredImage =
        serde_json::from_slice(bytes).map_err(|e| SnapshotError::Malformed(e.to_string()))?;
    let inconsistent = |what: String| Err(SnapshotError::Inconsistent(what));
    if id_text::parse(&stored.cluster_id).is_none() {
        return inconsistent("invalid cluster ID".to_string());
    }
    if stored.next_producer_id < 0 {
        return inconsistent("the next producer ID is negative".to_string());
    }
    if stored.brokers.len() > limits::BROKERS_MAX
        || !stored
            .brokers
            .windows(2)
            .all(|pair| pair[0].id < pair[1].id)
    {
        return inconsistent("the node list is too long or unsorted".to_string());
    }
    let mut image = Image::new(stored.cluster_id, node_id, fixed_config)?;
    image.version = stored.version;
    image.feature_level = stored.feature_level;
    image.next_producer_id = stored.next_producer_id;
    image.first_skipped_producer_id = stored.first_skipped_producer_id;
    if !stored.schema_ids.is_within_limits() {
        return inconsistent("the reserved schema IDs exceed their limits".to_string());
    }
    image.schema_ids = Arc::new(stored.schema_ids);
    image.brokers = Arc::new(stored.brokers);
    if stored.members.len() > limits::BROKERS_MAX
        || !stored
            .members
            .windows(2)
            .all(|pair| pair[0].node < pair[1].node)
    {
        return inconsistent("the member list is too long or unsorted".to_string());
    }
    image.members = Arc::new(stored.members);
    image.founders = stored.founders;
    if !stored.operations.is_within_limits() {
        return inconsistent("cluster operations name too many nodes".to_string());
    }
    image.operations = Arc::new(stored.operations);
    image.replica_history.returning_rebalance = stored.returning_rebalance;
    for (name, user) in &stored.users {
        if users::check(name, &user.keys).is_err() || stored.users.len() > limits::USERS_MAX {
            return inconsistent("invalid users".to_string());
        }
    }
    image.users = Arc::new(stored.users);
    image.has_first_user = stored.has_first_user;
    image.has_unnamed_first_user = stored.has_unnamed_first_user;
    image.are_peers_certified = stored.are_peers_certified;
    image.had_other_principals = stored.had_other_principals;
    let mut acls = Acls::default();
    for acl in stored.acls {
        if machine::check_acl(&acl).is_err() || acls.len() >= limits::SHORT_ACLS_MAX {
            return inconsistent("invalid ACLs".to_string());
        }
        acls.add(acl);
    }
    image.acls = Arc::new(acls);
    for (entity, limits) in &stored.quotas {
        if limits.is_empty() || quotas::change(&mut image.quotas, entity, limits, &[]).is_err() {
            return inconsistent("invalid quotas".to_string());
        }
    }
    let empty = Overrides::new();
    let replace = |o: Overrides| ConfigEdit::Replace(o.into_iter().collect());
    let cluster = replace(stored.cluster_config).apply_to_broker(&empty, true)?;
    image.put_broker_config(None, cluster)?;
    for (node, overrides) in stored.node_configs {
        let overrides = replace(overrides).apply_to_broker(&empty, false)?;
        image.put_broker_config(Some(node), overrides)?;
    }
    for (group, overrides) in stored.group_configs {
        if group.is_empty() || group.len() > limits::GROUP_LEN_MAX {
            return inconsistent("invalid group ID".to_string());
        }
        let overrides = replace(overrides).apply_to_group(&empty)?;
        image.put_group_config(&group, overrides);
    }
    if stored.deleted_topics.len() > limits::DELETED_TOPICS_MAX {
        return inconsistent("there are too many deleted topics".to_string());
    }
    image.deleted_topics = Arc::new(stored.deleted_topics);
    if !stored.tiers.is_within_limits() {
        return inconsistent("there are too many tiered topics".to_string());
    }
    image.tiers = Arc::new(stored.tiers);
    if stored.topics.len() > limits::TOPICS_MAX {
        return inconsistent("there are too many topics".to_string());
    }
    for topic in stored.topics {
        put_topic(&mut image, topic)?;
    }
    let Some(mirrors) = stored.mirrors.restore(&image) else {
        return inconsistent("invalid mirrors".to_string());
    };
    image.mirrors = Arc::new(mirrors);
    if image.config_bytes() > limits::CONFIG_BYTES_MAX {
        return inconsistent("the settings are too large".to_string());
    }
    Ok(image)
}

fn put_topic(image: &mut Image, stored: StoredTopic) -> Result<(), SnapshotError> {
    let inconsistent = |what: String| Err(SnapshotError::Inconsistent(what));
    if let Some(problem) = topic_name_problem(&stored.name) {
        return inconsistent(problem);
    }
    if stored.id.is_nil()
        || image.topic(&stored.name).is_some()
        || image.topic_by_id(stored.id).is_some()
        || image.colliding_topic(&stored.name).is_some()
    {
        return inconsistent(format!("duplicate topic {}", stored.name));
    }
    let count = stored.partitions.len();
    if count == 0
        || count > limits::PARTITIONS_PER_TOPIC_MAX
        || image.partition_count() + count > limits::PARTITIONS_MAX
    {
        return inconsistent(format!("topic {} has {count} partitions", stored.name));
    }
    let mut partitions = Vec::with_capacity(count);
    for StoredPartition(leader, leader_epoch, replicas, isr, version, unclean) in stored.partitions
    {
        let is_valid = (1..=limits::REPLICAS_MAX).contains(&replicas.len())
            && isr.iter().all(|id| replicas.contains(id))
            && isr.len() <= replicas.len()
            && (leader == NodeId::NONE || replicas.contains(&leader))
            && leader_epoch >= 0;
        if !is_valid {
            return inconsistent(format!("topic {} has an invalid partition", stored.name));
        }
        partitions.push(PartitionMeta {
            leader,
            leader_epoch: LeaderEpoch(leader_epoch),
            replicas,
            isr,
            version,
            unclean: LeaderEpoch(unclean.unwrap_or(-1)),
            reassignment: None,
        });
    }
    for reassignment in stored.reassignments {
        if reassignment.restore(&mut partitions).is_none() {
            return inconsistent(format!("topic {} has an invalid reassignment", stored.name));
        }
    }
    let edit = ConfigEdit::Replace(stored.overrides.into_iter().collect());
    let overrides = edit.apply_to_topic(&Overrides::new())?;
    let config = image.topic_config(&stored.name, &overrides)?;
    let (id, name, internal) = (stored.id, stored.name, stored.internal);
    for (index, history) in stored.history {
        *image.replica_history.entry(PartitionId::new(id, index)) = history;
    }
    image.put_topic(Arc::new(Topic {
        id,
        name,
        internal,
        has_automatic_replicas: stored.has_automatic_replicas,
        partitions,
        config,
        overrides,
    }));
    Ok(())
}

//! The metadata image: an immutable view of the cluster's metadata at one log index, shared by all shards of a node.

use super::access::{ANONYMOUS, Acls, Operation, Quotas, Requester, Resource};
use super::apply_error::ApplyError;
use super::automatic_replication;
use super::config::{
    self, BrokerConfig, ConfigEdit, ConfigEntry, ConfigError, GroupSettings, Layers, Overrides,
    TopicConfig, UnknownEntry,
};
use super::cow::{CowMap, Keyed};
use super::deleted_topics::{self, DeletedTopics};
use super::feature_level::FeatureLevel;
use super::internal_topics::effective_overrides;
use super::mirrors::{self, Mirrors};
use super::names;
use super::operations::Operations;
use super::reassignment::Reassignment;
use super::replica_history::ReplicaHistory;
use super::schema_ids::ReservedSchemaIds;
use super::summary::PartitionSummary;
use super::tiers::{self, Tiers};
use millrace_types::credentials::Users;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A registered node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Broker {
    pub id: NodeId,
    /// The advertised address for clients.
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
    /// `None` for a standalone node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerInfo>,
}

/// The host and port by which clients reach a listener.
pub type ClientAddress = (String, u16);

impl Broker {
    /// The address advertised to clients of the named listener; `None` if this node has no such listener.
    pub fn address(&self, listener: &str) -> Option<(&str, u16)> {
        let listeners = self.peer.as_ref().map(|peer| &peer.listeners);
        match listeners.filter(|listeners| !listeners.is_empty()) {
            None => Some((&self.host, self.port)),
            // A node's only listener matches any name, unless both names are security protocols and so are comparable.
            Some(all) if all.len() == 1 && !all.keys().all(|own| are_protocols(own, listener)) => {
                Some((&self.host, self.port))
            }
            Some(all) => all.get(listener).map(|(host, port)| (host.as_str(), *port)),
        }
    }

    /// The port of each shard for clients of the named listener, if the node advertises its cores.
    pub fn core_ports(&self, listener: &str) -> Option<&[u16]> {
        let peer = self.peer.as_ref()?;
        let position = peer.listeners.keys().position(|name| name == listener);
        let position = position.or((peer.listeners.len() == 1).then_some(0))?;
        peer.core_ports.get(position).map(Vec::as_slice)
    }
}

fn are_protocols(a: &str, b: &str) -> bool {
    let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
    protocols.contains(&a) && protocols.contains(&b)
}

/// The part of a node's registration that other nodes need for replication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerInfo {
    /// `host:port` of the inter-node listener.
    pub address: String,
    pub shards: u32,
    /// Chosen at random at each startup.
    pub incarnation: u64,
    /// Advertised addresses by listener name. Earlier releases leave this empty for a single listener.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, ClientAddress>,
    /// Whether the controller has fenced the node.
    #[serde(default)]
    pub away: bool,
    /// The metadata version that the node had durably applied when it registered. Set from feature level 1 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata_version: Option<u64>,
    /// Whether the node was started with seeds other than itself. Set from feature level 1 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_seeds: Option<bool>,
    /// With `--advertise-cores`, the port of each shard, for each of `listeners` in their order. Set from feature level 3 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub core_ports: Vec<Vec<u16>>,
}

/// A member of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuorumMember {
    pub node: NodeId,
    /// The Raft ID. A node that lost its metadata gets a new one.
    pub raft: u64,
    /// The ID of the node's data directory.
    pub directory: String,
    /// `host:port` of the inter-node listener.
    pub address: String,
    #[serde(default)]
    pub seat: QuorumRole,
}

/// A member's role in the metadata quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuorumRole {
    /// Registered, but not yet in the Raft configuration.
    #[default]
    Invited,
    /// Replicates the log without voting.
    Observer,
    Voter,
}

/// A partition's leader, replicas and ISR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMeta {
    /// The leader's node ID, or [`NodeId::NONE`].
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    pub replicas: Vec<NodeId>,
    /// From feature level 1 on, empty between the loss of the last member's disk and the next election.
    pub isr: Vec<NodeId>,
    /// The partition epoch, which grows with every change of leader, ISR or replicas.
    pub version: u32,
    /// The leader epoch of the last unclean election. That leader may lack committed records, and followers truncate to its log anyway.
    pub unclean: LeaderEpoch,
    pub reassignment: Option<Box<Reassignment>>,
}

impl PartitionMeta {
    /// The replicas once the reassignment in progress, if any, has completed.
    pub fn target(&self) -> &[NodeId] {
        self.reassignment.as_ref().map_or(&self.replicas, |r| &r.to)
    }

    /// The replicas before the reassignment in progress, if any.
    pub fn original(&self) -> &[NodeId] {
        self.reassignment
            .as_ref()
            .map_or(&self.replicas, |r| &r.from)
    }

    /// Whether `node` has its replica only through the reassignment in progress.
    pub fn is_new_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) && !self.original().contains(&node)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Topic {
    pub id: TopicId,
    pub name: String,
    pub internal: bool,
    /// Nobody chose the replication factor, so it follows the cluster's size.
    pub has_automatic_replicas: bool,
    /// Indexed by partition.
    pub partitions: Vec<PartitionMeta>,
    /// The effective settings on this node.
    pub config: Arc<TopicConfig>,
    /// Settings of the topic itself.
    pub overrides: Overrides,
}

impl Topic {
    /// The effective `min.insync.replicas` of a partition: at least 1, and at most its replication factor, which a reassignment changes only
    /// when it completes.
    #[inline]
    pub fn min_isr(&self, partition: &PartitionMeta) -> usize {
        self.config.min_isr(partition.original().len())
    }

    pub fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let id = self.id;
        (0..self.partitions.len() as i32).map(move |index| PartitionId::new(id, index))
    }
}

impl Keyed<str> for Arc<Topic> {
    fn key(&self) -> &str {
        &self.name
    }
}

impl Keyed<TopicId> for Arc<Topic> {
    fn key(&self) -> &TopicId {
        &self.id
    }
}

/// A topic name that contains '.' or '_', keyed by the normalized form in which it may collide with another name.
#[derive(Debug, Clone, PartialEq)]
struct CollisionEntry {
    collision_form: Arc<str>,
    name: Arc<str>,
}

impl Keyed<str> for CollisionEntry {
    fn key(&self) -> &str {
        &self.collision_form
    }
}

/// The metadata at one log index. Clones are cheap, and share unchanged data.
#[derive(Debug, Clone, PartialEq)]
pub struct Image {
    /// 22 characters of base64url.
    pub cluster_id: String,
    /// The node that holds this image.
    pub node_id: NodeId,
    /// Index of the last command applied.
    pub version: u64,
    /// Decides which commands, fields and formats the nodes may use.
    pub feature_level: FeatureLevel,
    /// Sorted by ID.
    pub brokers: Arc<Vec<Broker>>,
    /// The members of the metadata quorum, sorted by node ID; empty on a standalone node.
    pub members: Arc<Vec<QuorumMember>>,
    /// The number of nodes that bootstrapped the cluster together; 0 if it began as a standalone node.
    pub founders: usize,
    pub operations: Arc<Operations>,
    /// The first unallocated producer ID.
    pub next_producer_id: i64,
    /// `None` until producer IDs are first skipped.
    pub(super) first_skipped_producer_id: Option<i64>,
    pub schema_ids: Arc<ReservedSchemaIds>,
    /// Dynamic settings of all nodes.
    pub cluster_config: Arc<Overrides>,
    /// Dynamic settings of individual nodes.
    pub node_configs: Arc<BTreeMap<NodeId, Overrides>>,
    pub users: Arc<Users>,
    /// Whether `--first-user` has created a superuser.
    pub has_first_user: bool,
    /// Whether a first user that was created in another way has become a superuser. Set from feature level 7 on, like the next field.
    pub(super) has_unnamed_first_user: bool,
    /// Whether every member was seen with an inter-node certificate, which ends `--peer-identity-optional`.
    pub are_peers_certified: bool,
    /// Whether a node has accepted JAAS passwords, certificates, tokens or tickets without authorization. Set from feature level 7 on.
    pub had_other_principals: bool,
    pub acls: Arc<Acls>,
    pub quotas: Arc<Quotas>,
    /// Settings of groups, by group name.
    pub group_configs: Arc<BTreeMap<String, Overrides>>,
    /// The effective settings of this node.
    pub broker_config: Arc<BrokerConfig>,
    /// The effective settings of topics that have no settings of their own, shared by all of them.
    pub default_topic_config: Arc<TopicConfig>,
    /// The values that topics inherit, before clamping. A change can affect a topic without showing in `default_topic_config`.
    inherited_topic_config: Arc<TopicConfig>,
    fixed_config: Arc<Overrides>,
    by_name: CowMap<str, Arc<Topic>>,
    by_id: CowMap<TopicId, Arc<Topic>>,
    colliding: CowMap<str, CollisionEntry>,
    summary: PartitionSummary,
    pub(super) replica_history: ReplicaHistory,
    pub(super) deleted_topics: Arc<DeletedTopics>,
    pub tiers: Arc<Tiers>,
    pub mirrors: Arc<Mirrors>,
    partitions: usize,
    config_bytes: usize,
}

/// The total length of the names and values.
pub(super) fn config_bytes(overrides: &Overrides) -> usize {
    overrides
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum()
}

static NO_OVERRIDES: Overrides = Overrides::new();

impl Image {
    /// The metadata of an empty cluster. `fixed_config` holds this node's static settings, validated by [`config::check_fixed`].
    ///
    /// # Errors
    /// An invalid value in `fixed_config`.
    pub fn new(
        cluster_id: String,
        node_id: NodeId,
        fixed_config: Arc<Overrides>,
    ) -> Result<Image, ConfigError> {
        let mut image = Image {
            cluster_id,
            node_id,
            version: 0,
            feature_level: FeatureLevel::V0,
            brokers: Arc::default(),
            members: Arc::default(),
            founders: 0,
            operations: Arc::default(),
            next_producer_id: 0,
            first_skipped_producer_id: None,
            schema_ids: Arc::default(),
            cluster_config: Arc::default(),
            node_configs: Arc::default(),
            users: Arc::default(),
            has_first_user: false,
            has_unnamed_first_user: false,
            are_peers_certified: false,
            had_other_principals: false,
            acls: Arc::default(),
            quotas: Arc::default(),
            group_configs: Arc::default(),
            broker_config: Arc::new(BrokerConfig::resolve(Layers {
                node: &NO_OVERRIDES,
                cluster: &NO_OVERRIDES,
                fixed: &fixed_config,
            })?),
            default_topic_config: TopicConfig::defaults(),
            inherited_topic_config: TopicConfig::defaults(),
            fixed_config,
            by_name: CowMap::default(),
            by_id: CowMap::default(),
            colliding: CowMap::default(),
            summary: PartitionSummary::default(),
            replica_history: ReplicaHistory::default(),
            deleted_topics: Arc::default(),
            tiers: Arc::default(),
            mirrors: Arc::default(),
            partitions: 0,
            config_bytes: 0,
        };
        image.refresh_configs()?;
        Ok(image)
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// All topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> + '_ {
        self.by_name.iter()
    }

    /// All partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.topics().flat_map(|topic| topic.partition_ids())
    }

    pub fn partition(&self, id: PartitionId) -> Option<&PartitionMeta> {
        let index = usize::try_from(id.index).ok()?;
        self.topic_by_id(id.topic)?.partitions.get(index)
    }

    /// A partition as operators name it: `topic-index`.
    pub fn partition_name(&self, id: PartitionId) -> String {
        match self.topic_by_id(id.topic) {
            Some(topic) => format!("{}-{}", topic.name, id.index),
            None => id.to_string(),
        }
    }

    pub fn summary(&self) -> &PartitionSummary {
        &self.summary
    }

    pub(super) fn topics_by_id(&self) -> &CowMap<TopicId, Arc<Topic>> {
        &self.by_id
    }

    /// # Errors
    /// The cluster is below the feature level `needed`.
    pub fn require_level(&self, needed: FeatureLevel) -> Result<(), ApplyError> {
        let level = self.feature_level;
        if level < needed {
            return Err(ApplyError::LevelTooLow { needed, level });
        }
        Ok(())
    }

    /// The topics from `name` on, sorted by name.
    pub fn topics_from<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<Topic>> + use<'a> {
        self.by_name.iter_from(name)
    }

    pub fn topic_count(&self) -> usize {
        self.by_name.len()
    }

    /// Number of partitions over all topics.
    pub fn partition_count(&self) -> usize {
        self.partitions
    }

    /// Bytes of all stored settings.
    pub fn config_bytes(&self) -> usize {
        self.config_bytes
    }

    /// `default.replication.factor` if it is set, and [`Image::usual_replicas`] otherwise.
    pub fn default_replication_factor(&self) -> i16 {
        self.configured_replication_factor()
            .unwrap_or_else(|| self.usual_replicas())
    }

    pub(super) fn configured_replication_factor(&self) -> Option<i16> {
        let setting = self.layers().get("default.replication.factor");
        setting.map(|_| self.broker_config.default_replication_factor)
    }

    /// The automatic replication factor: the number of registered nodes or of founders, whichever is larger, up to three. Departing and
    /// removed nodes do not count.
    pub fn usual_replicas(&self) -> i16 {
        let founders = self.founders.saturating_sub(self.operations.removed.len());
        let nodes = self.brokers.len().max(founders);
        let nodes = nodes.saturating_sub(self.operations.departures.len());
        nodes.clamp(1, automatic_replication::REPLICAS_MAX) as i16
    }

    pub fn broker(&self, id: NodeId) -> Option<&Broker> {
        self.brokers
            .binary_search_by_key(&id, |b| b.id)
            .ok()
            .map(|at| &self.brokers[at])
    }

    /// The incarnation with which a node last registered; `None` if it has no inter-node listener.
    pub fn incarnation(&self, id: NodeId) -> Option<u64> {
        Some(self.broker(id)?.peer.as_ref()?.incarnation)
    }

    /// Whether a node is registered and not fenced.
    pub fn is_alive(&self, id: NodeId) -> bool {
        let broker = self.broker(id);
        broker.is_some_and(|b| b.peer.as_ref().is_none_or(|peer| !peer.away))
    }

    /// The existing topic that a new topic of this name would collide with.
    pub fn colliding_topic(&self, name: &str) -> Option<&str> {
        let collision_form = names::collision_form(name)?;
        self.colliding
            .get(collision_form.as_str())
            .map(|c| &*c.name)
            .filter(|other| *other != name)
    }

    /// Whether a first user has become a superuser, which enables authorization if `authorizer.class.name` is unset.
    pub fn has_administrator(&self) -> bool {
        self.has_first_user || self.has_unnamed_first_user
    }

    /// Whether authorization is enabled.
    pub fn has_authorizer(&self) -> bool {
        (self.broker_config.authorizer).unwrap_or(self.has_administrator())
    }

    /// Whether ACLs are enforced for `principal`. Below feature level 7, anonymous clients are exempt unless `authorizer.class.name` is set.
    pub fn judges(&self, principal: &str) -> bool {
        let is_exempt = self.feature_level < FeatureLevel::V7
            && self.broker_config.authorizer.is_none()
            && principal == ANONYMOUS;
        self.has_authorizer() && !is_exempt
    }

    /// Whether an operation on a resource is authorized.
    pub fn allows(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: (Resource, &str),
    ) -> bool {
        let config = &self.broker_config;
        let allow_if_no_acl = config.allow_everyone_if_no_acl_found;
        !self.judges(requester.principal)
            || self.is_superuser(requester.principal)
            || self
                .acls
                .allow(requester, operation, resource, allow_if_no_acl)
    }

    /// Whether a deny ACL applies. A permission on another resource must not override that.
    pub fn denies(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: (Resource, &str),
    ) -> bool {
        self.judges(requester.principal)
            && !self.is_superuser(requester.principal)
            && self.acls.deny(requester, operation, resource)
    }

    /// Whether the operation may be authorized on some resource of this type, like Kafka's `authorizeByResourceType`.
    pub fn allows_any(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource,
    ) -> bool {
        // Kafka also tries a resource of this name first.
        self.allows(requester, operation, (resource, "hardcode"))
            || self.acls.allow_any(requester, operation, resource)
    }

    pub fn is_superuser(&self, principal: &str) -> bool {
        let user = principal.strip_prefix("User:");
        let user = user.and_then(|name| self.users.get(name));
        user.is_some_and(|user| user.superuser)
            || self
                .broker_config
                .super_users
                .iter()
                .any(|name| name == principal)
    }

    /// The layers that the settings of this node are resolved from.
    pub fn layers(&self) -> Layers<'_> {
        Layers {
            node: self
                .node_configs
                .get(&self.node_id)
                .unwrap_or(&NO_OVERRIDES),
            cluster: &self.cluster_config,
            fixed: &self.fixed_config,
        }
    }

    /// The settings of a topic for DescribeConfigs.
    pub fn describe_topic(&self, topic: &Topic) -> Vec<ConfigEntry> {
        let overrides = effective_overrides(&topic.name, &topic.overrides);
        let mut entries = config::describe_topic(&overrides, self.layers());
        config::applied::correct_topic(&mut entries, topic, self);
        entries
    }

    /// The settings of this node for DescribeConfigs.
    pub fn describe_broker(&self) -> Vec<ConfigEntry> {
        config::applied::describe_broker(self)
    }

    /// The unknown settings of this node.
    pub fn describe_unknown(&self) -> Vec<UnknownEntry> {
        config::describe_unknown(self.layers())
    }

    /// The cluster-wide defaults for DescribeConfigs.
    pub fn describe_cluster_default(&self) -> Vec<ConfigEntry> {
        config::describe_cluster_default(&self.cluster_config)
    }

    /// The unknown settings among the cluster-wide defaults.
    pub fn describe_unknown_default(&self) -> Vec<UnknownEntry> {
        config::describe_unknown(Layers {
            node: &NO_OVERRIDES,
            cluster: &self.cluster_config,
            fixed: &NO_OVERRIDES,
        })
    }

    /// The effective settings of a group, which need not exist.
    pub fn group_config(&self, group: &str) -> GroupSettings {
        GroupSettings::resolve(self.group_overrides(group), &self.broker_config)
    }

    pub fn dead_letter_queue(
        &self,
        group: &str,
    ) -> Option<config::dead_letters::DeadLetterQueue<'_>> {
        config::dead_letters::DeadLetterQueue::of(self.group_overrides(group))
    }

    pub fn streams_config(&self, group: &str) -> millrace_base::streams_config::StreamsConfig {
        config::streams::resolve(self.group_overrides(group), &self.broker_config)
    }

    pub(crate) fn group_overrides(&self, group: &str) -> &Overrides {
        self.group_configs.get(group).unwrap_or(&NO_OVERRIDES)
    }

    /// Checks a change to a group's settings against this node's bounds. The state machine cannot do so, because bounds may differ between
    /// nodes and all nodes must reach the same outcome.
    ///
    /// # Errors
    /// The first rejected setting, with Kafka's text.
    pub fn check_group_edit(&self, group: &str, edit: &ConfigEdit) -> Result<(), ApplyError> {
        let edited = edit.apply_to_group(self.group_overrides(group))?;
        config::check_group(&edited, &self.broker_config)?;
        Ok(config::streams::check(&edited, &self.broker_config)?)
    }

    /// The settings of a group for DescribeConfigs.
    pub fn describe_group(&self, group: &str) -> Vec<ConfigEntry> {
        let mut entries = config::describe_group(self.group_overrides(group), self.layers());
        config::applied::correct_group(&mut entries, group, self);
        entries
    }

    /// Replaces the settings of a group.
    pub(super) fn put_group_config(&mut self, group: &str, overrides: Overrides) {
        let size = |settings: &Overrides| group.len() + config_bytes(settings);
        let configs = Arc::make_mut(&mut self.group_configs);
        self.config_bytes -= configs.remove(group).as_ref().map_or(0, size);
        if !overrides.is_empty() {
            self.config_bytes += size(&overrides);
            configs.insert(group.to_string(), overrides);
        }
    }

    /// The effective settings of a topic with these overrides.
    ///
    /// # Errors
    /// An unknown name or an invalid value.
    pub(super) fn topic_config(
        &self,
        name: &str,
        overrides: &Overrides,
    ) -> Result<Arc<TopicConfig>, ConfigError> {
        let overrides = &*effective_overrides(name, overrides);
        if overrides.is_empty() {
            return Ok(self.default_topic_config.clone());
        }
        Ok(Arc::new(self.resolve_topic_config(overrides)?))
    }

    pub(super) fn resolve_topic_config(
        &self,
        overrides: &Overrides,
    ) -> Result<TopicConfig, ConfigError> {
        let mut config = TopicConfig::resolve(overrides, self.layers())?;
        if self.has_automatic_min_isr(overrides) {
            config.min_insync_replicas = None;
        }
        Ok(config)
    }

    /// Inserts a topic, or replaces the one with the same name and id.
    pub(super) fn put_topic(&mut self, topic: Arc<Topic>) {
        if let Some(collision_form) = names::collision_form(&topic.name) {
            let entry = CollisionEntry {
                collision_form: collision_form.into(),
                name: topic.name.as_str().into(),
            };
            self.colliding.insert(entry);
        }
        self.partitions += topic.partitions.len();
        self.config_bytes += config_bytes(&topic.overrides);
        let by_name = self.by_name.insert(topic.clone());
        self.summary.replace(by_name.as_ref(), Some(&topic));
        self.replica_history.prune(&topic);
        let by_id = self.by_id.insert(topic);
        assert_eq!(
            by_name.is_some(),
            by_id.is_some(),
            "a topic keeps its name and id"
        );
        if let Some(old) = by_name {
            self.subtract_from_totals(&old);
        }
    }

    /// Removes a topic.
    pub(super) fn remove_topic(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.by_id.remove(&id)?;
        let by_name = self.by_name.remove(topic.name.as_str());
        assert!(by_name.is_some(), "a topic found by id is found by name");
        if let Some(collision_form) = names::collision_form(&topic.name) {
            self.colliding.remove(collision_form.as_str());
        }
        self.summary.replace(Some(&topic), None);
        self.replica_history.remove(id);
        deleted_topics::record(self, &topic);
        tiers::delete(self, id);
        mirrors::on_topic_deleted(self, id);
        self.subtract_from_totals(&topic);
        Some(topic)
    }

    fn subtract_from_totals(&mut self, topic: &Topic) {
        self.partitions -= topic.partitions.len();
        self.config_bytes -= config_bytes(&topic.overrides);
    }

    /// Replaces the settings of one node, or of all (`None`), and derives the effective settings again.
    pub(super) fn put_broker_config(
        &mut self,
        node: Option<NodeId>,
        overrides: Overrides,
    ) -> Result<(), ConfigError> {
        let old = match node {
            Some(id) => {
                let configs = Arc::make_mut(&mut self.node_configs);
                self.config_bytes += config_bytes(&overrides);
                if overrides.is_empty() {
                    configs.remove(&id)
                } else {
                    configs.insert(id, overrides)
                }
            }
            None => {
                self.config_bytes += config_bytes(&overrides);
                Some(std::mem::replace(
                    Arc::make_mut(&mut self.cluster_config),
                    overrides,
                ))
            }
        };
        self.config_bytes -= old.as_ref().map_or(0, config_bytes);
        match node {
            Some(id) if id != self.node_id => Ok(()),
            Some(_) | None => self.refresh_configs(),
        }
    }

    /// Resolves the effective settings again after a change in one of the layers.
    fn refresh_configs(&mut self) -> Result<(), ConfigError> {
        self.broker_config = Arc::new(BrokerConfig::resolve(self.layers())?);
        let inherited = TopicConfig::resolve_unclamped(&NO_OVERRIDES, self.layers())?;
        if inherited == *self.inherited_topic_config
            && self.resolve_topic_config(&NO_OVERRIDES)? == *self.default_topic_config
        {
            return Ok(());
        }
        self.inherited_topic_config = Arc::new(inherited);
        self.resolve_topic_configs()
    }

    /// Resolves the effective settings of all topics again.
    pub(super) fn resolve_topic_configs(&mut self) -> Result<(), ConfigError> {
        let default = self.resolve_topic_config(&NO_OVERRIDES)?;
        // Topics without overrides keep sharing an unchanged default.
        if default != *self.default_topic_config {
            self.default_topic_config = Arc::new(default);
        }
        let topics: Vec<Arc<Topic>> = self.topics().cloned().collect();
        for topic in topics {
            let config = self.topic_config(&topic.name, &topic.overrides)?;
            if config != topic.config {
                self.put_topic(Arc::new(Topic {
                    config,
                    ..Topic::clone(&topic)
                }));
            }
        }
        Ok(())
    }
}

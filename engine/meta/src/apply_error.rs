//! Errors with which the metadata state machine rejects a command. Clients see their texts.

use super::config::ConfigError;
use super::feature_level::FeatureLevel;
use super::limits;
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;

/// Why a command was rejected. The image is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("Topic '{0}' already exists.")]
    TopicExists(String),
    #[error("Unknown topic ID {0}.")]
    UnknownTopic(TopicId),
    #[error("Topic ID {0} is nil or already in use.")]
    InvalidTopicId(TopicId),
    /// The name is illegal, or collides with another topic's.
    #[error("{0}")]
    InvalidTopicName(String),
    #[error("{0}")]
    InvalidPartitions(String),
    #[error("{0}")]
    InvalidReplicationFactor(String),
    #[error("{0}")]
    InvalidAssignment(String),
    #[error(transparent)]
    InvalidConfig(#[from] ConfigError),
    #[error("The group ID is empty or too long.")]
    InvalidGroup,
    #[error("Node {0} is not registered.")]
    UnknownNode(NodeId),
    #[error(
        "Node {0} is already running with another data directory. Stop that node, or choose another --node-id."
    )]
    NodeRuns(NodeId),
    #[error("Node {0} already exists. Choose another --node-id.")]
    NodeExists(NodeId),
    #[error(
        "The data directory that node {node} last ran with holds the only in-sync replica of {partitions} partitions, such as \
         {first}. Start with that directory, choose another --node-id, or accept the data loss with --replace-lost-disk."
    )]
    OnlyCopy {
        node: NodeId,
        partitions: usize,
        first: String,
    },
    #[error(
        "The cluster is at feature level {level}, and the release on node {node} supports levels up to {supported} only: use the newer \
         millrace that the other nodes run."
    )]
    OutdatedNode {
        node: NodeId,
        supported: FeatureLevel,
        level: FeatureLevel,
    },
    #[error("Node {0} joined or restarted while the feature level was being raised. Try again.")]
    MemberChanged(NodeId),
    #[error(
        "This needs feature level {needed}, and the cluster is at level {level}. Run `millrace cluster upgrade` first."
    )]
    LevelTooLow {
        needed: FeatureLevel,
        level: FeatureLevel,
    },
    #[error(
        "Node {0} was removed from the cluster, and its ID is never used again. To add this machine as a new node, start it with an \
         empty data directory and without that --node-id."
    )]
    NodeRemoved(NodeId),
    #[error("Node {0} has the permit to stop.")]
    StopPermitTaken(NodeId),
    /// A cluster operation is not possible in the current state.
    #[error("{0}")]
    Operation(String),
    #[error("The registration is invalid: {0}")]
    InvalidRegistration(String),
    #[error("The number of producer IDs must be between 1 and {max}.", max = limits::PRODUCER_ID_BLOCK_MAX)]
    InvalidProducerIdCount,
    #[error("Producer IDs are exhausted.")]
    ProducerIdsExhausted,
    #[error("Invalid user: {0}.")]
    InvalidUser(String),
    #[error("Users already exist.")]
    UsersExist,
    #[error("Invalid ACL: {0}.")]
    InvalidAcl(&'static str),
    #[error("Invalid quota: {0}.")]
    InvalidQuota(&'static str),
    /// One of the [`limits`] would be exceeded.
    #[error("{what} would exceed the limit of {max}.")]
    Limit { what: &'static str, max: usize },
}

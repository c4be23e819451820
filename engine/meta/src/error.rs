//! Errors of the metadata log. Each text tells the operator what to do, where there is a remedy.

use super::apply_error::ApplyError;
use super::command::DecodeError;
use super::config::ConfigError;
use super::feature_level::FeatureLevel;
use super::limits;
use super::snapshot::SnapshotError;
use millrace_types::node_id::NodeId;

/// Why the metadata could not be opened or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// The state machine rejected the command. Nothing changed.
    #[error(transparent)]
    Refused(#[from] ApplyError),
    /// The command never reached the log.
    #[error("a command of {len} bytes exceeds the limit of {max}", max = limits::COMMAND_BYTES_MAX)]
    TooLarge { len: usize },
    /// The command never reached the log.
    #[error(
        "only {free} bytes are free on the disk: metadata changes may not use the reserved space"
    )]
    DiskFull { free: u64 },
    /// The quorum had no reachable leader, or its leader changed. The command may or may not take effect.
    #[error("this node is not the leader of the metadata quorum")]
    NotLeader,
    /// A resource shortage keeps the log from being written. An outstanding command may still take effect.
    #[error("the metadata log is temporarily unwritable: {0}; the write is retried automatically")]
    Short(String),
    /// An earlier write failed. Everything acknowledged is safe. Restart the process to recover.
    #[error("the metadata log no longer accepts writes: {0}; restart to recover")]
    Failed(String),
    #[error("the metadata log is closed")]
    Closed,
    /// Reading or writing the metadata file failed.
    #[error("{what}: {cause}")]
    Io { what: String, cause: String },
    /// The file was written by a newer version of Millrace.
    #[error(
        "{file} has format version {found}, this version reads up to {known}: use the newer version of Millrace that wrote it"
    )]
    NewerVersion {
        file: String,
        found: u32,
        known: u32,
    },
    /// The feature level was raised beyond what this release supports.
    #[error(
        "the cluster is at feature level {level}, and this release supports levels up to {supported} only: use the newer millrace that raised the level"
    )]
    UnsupportedFeatureLevel {
        level: FeatureLevel,
        supported: FeatureLevel,
    },
    /// Acknowledged metadata is corrupt. The file was not truncated.
    #[error("{file} is corrupt: {what}; `millrace log verify` gives the remedy")]
    Damaged { file: String, what: String },
    /// The log has a command that this version does not know.
    #[error(
        "the metadata log has an entry at {index} that is {cause}: was it written by a newer version of Millrace?"
    )]
    UnknownCommand { index: u64, cause: DecodeError },
    #[error("{file}: {cause}")]
    Snapshot { file: String, cause: SnapshotError },
    /// The metadata file of a used data directory is missing.
    #[error(
        "{file} is missing, but this data directory has been used: restore it, or point --data-dir elsewhere"
    )]
    Missing { file: String },
    /// The file is an older copy: using it would lose acknowledged changes.
    #[error(
        "{file} is an older copy: it ends at metadata index {version}, but index {known} was durable. Restore the latest copy, or the entire \
     data directory from one backup"
    )]
    Old {
        file: String,
        version: u64,
        known: u64,
    },
    /// The file lacks entries that this node acknowledged: the disk lost flushed writes, or the file is an older copy.
    #[error(
        "{file} ends at metadata index {last}, but this node had acknowledged index {known} to the quorum: the disk lost \
     writes, or the directory is an older copy. Move the file away and restart with --cluster-seeds to fetch the \
     metadata from the other nodes. Records that only this node had are lost if they are newer than the copy"
    )]
    Forgotten { file: String, last: u64, known: u64 },
    /// The node has rejoined the quorum with another metadata file since this one was in use.
    #[error(
        "{file} is an older copy: this node has since rejoined the cluster with another metadata file. Move the file away \
     and restart with --cluster-seeds: the partitions are kept"
    )]
    Removed { file: String },
    /// The other nodes have elected a leader that lacks committed entries.
    #[error(
        "{file} has committed metadata index {index}, which the other nodes have lost: they were started from older data \
     while this node was offline. Keep a copy of this data directory, since it may hold the only copy of acknowledged \
     records. To rejoin and discard those records, move the file away and restart with --cluster-seeds"
    )]
    Diverged { file: String, index: u64 },
    /// The directory belongs to another node.
    #[error(
        "{file} belongs to node {stored}, but this is node {given}: check --node-id and --data-dir"
    )]
    WrongNode {
        file: String,
        stored: NodeId,
        given: NodeId,
    },
    /// The metadata belongs to a multi-node cluster.
    #[error(
        "{file} belongs to a multi-node cluster: start with the same --cluster-seeds as the other nodes"
    )]
    NeedsSeeds { file: String },
    /// A setting that the node was started with is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The Raft library returned an error.
    #[error("raft: {0}")]
    Raft(String),
}

impl MetaError {
    /// The error for proposals after this error has stopped the log.
    pub(super) fn rejection(&self) -> MetaError {
        match self {
            // A restart alone does not help.
            MetaError::Forgotten { .. }
            | MetaError::Removed { .. }
            | MetaError::Diverged { .. }
            | MetaError::UnsupportedFeatureLevel { .. } => self.clone(),
            other => MetaError::Failed(other.to_string()),
        }
    }
}

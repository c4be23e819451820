//! The replicated cluster metadata: nodes, topics, partitions, settings, users, ACLs, quotas and producer IDs.
//!
//! The metadata quorum replicates a log of [`Command`]s with Raft, and each node applies them to its [`Image`]. The replicated state
//! depends only on the commands applied, both in live operation and in recovery.

pub mod access;
mod apply_error;
mod automatic_replication;
mod bootstrap;
mod command;
pub mod config;
pub mod controller;
mod cow;
pub mod deleted_topics;
pub mod delta;
mod driver;
mod edit;
mod error;
mod feature_level;
mod first_election;
pub mod fitness;
pub mod format;
mod image;
pub mod internal_topics;
pub mod isr_policy;
mod joining;
pub mod limits;
mod log_file;
pub mod lost_replicas;
pub mod machine;
mod member;
pub mod mirrors;
pub mod names;
mod node;
mod nodes;
pub mod offline;
pub mod operations;
mod placement;
pub mod planner;
pub mod producer_ids;
mod quorum_plan;
pub mod quorum_recovery;
mod raft_logger;
pub mod reassignment;
mod replica_history;
mod restore;
mod retention_defaults;
pub mod schema_ids;
pub mod snapshot;
mod staleness;
pub mod stop_check;
mod store;
mod summary;
pub mod tiers;
pub mod unclean_election;
pub mod unreplicated;
pub mod upgrade;
pub mod voters;

#[cfg(test)]
mod tests;

pub use apply_error::ApplyError;
pub use bootstrap::{InitialMetadata, NodeInfo};
pub use command::{Command, Outcome, PartitionChange};
pub use config::{BrokerConfig, ConfigEdit, ConfigError, ConfigOp, Overrides, TopicConfig};
pub use error::MetaError;
pub use feature_level::FeatureLevel;
pub use image::{Broker, Image, PartitionMeta, PeerInfo, QuorumMember, QuorumRole, Topic};
pub use node::{
    DiskFormat, MetaHandle, MetaOptions, RaftTransport, discard, exists, new_cluster_id, open,
    open_member,
};
pub use offline::stored_node;
pub use retention_defaults::{RetentionDefaults, StaticRetention};
pub use staleness::{LogPosition, Staleness};

//! Handlers for the cluster, its brokers and their log directories. Unsupported operations are rejected, never ignored.

pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
mod caught_up;
pub(crate) mod describe_cluster;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_quorum;
pub(crate) mod manage_cluster;
mod mirror;
mod tier;
pub(crate) mod unregister_broker;
pub(crate) mod update_features;

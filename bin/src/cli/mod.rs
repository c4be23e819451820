//! The subcommands other than `serve`. They reach a running broker only as ordinary Kafka clients.

pub mod acl;
mod acl_checks;
pub mod adopt;
mod bootstrap;
pub mod check;
pub mod cluster;
pub mod completions;
pub mod consume;
mod disk_progress;
pub mod format;
pub mod group;
mod interrupt;
mod lines;
pub mod log;
pub mod man;
mod node_dirs;
pub mod partition;
pub mod perf;
pub mod produce;
mod prompt;
pub mod quota;
pub mod text;
pub mod tips;
pub mod topic;
pub mod txn;
pub mod user;
mod visibility;

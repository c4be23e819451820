//! The command line of `millrace`. Subcommands reach a running broker only as ordinary Kafka clients.

mod acl;
mod adopt;
mod check;
mod cluster;
mod completions;
mod disk_progress;
mod group;
mod log;
mod man;
mod mirror;
mod node_dirs;
mod partition;
mod profile;
mod prompt;
mod quota;
mod schema;
mod serve;
mod survey;
mod table;
mod tier;
mod tips;
mod topic;
mod tree;
mod txn;
mod user;
mod visibility;

pub use tree::{Broker, run};

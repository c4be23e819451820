//! The subcommands of `millrace cluster`.

mod authority;
mod balance;
mod config;
mod departure;
mod describe;
mod local;
mod may_stop;
mod moves;
pub(super) mod operate;
mod recover;
mod status;
mod upgrade;

use millrace_common::failure::Failure;

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the cluster ID, brokers, controller, features and metadata quorum
    Describe(describe::Args),
    /// Show cluster health: offline nodes, and offline, under-replicated or under-min-ISR partitions
    Status(status::Args),
    /// Show and change broker configs
    Config(config::Args),
    /// Reassign all replicas of a node to other nodes; the node stays in the cluster
    Drain(departure::DrainArgs),
    /// Decommission a node, online or not: drain it, then remove it from the cluster
    Remove(departure::RemoveArgs),
    /// Reassign the replicas of a node, online or not, to another node, then remove it
    Replace(departure::ReplaceArgs),
    /// List the reassignments in progress and what they wait for; cancel or throttle them
    Moves(moves::Args),
    /// Even out replicas and leaders over nodes and racks, or configure automatic balancing
    Balance(balance::Args),
    /// Get the permit to stop a node, if that keeps all partitions and the metadata quorum available
    MayStop(may_stop::Args),
    /// Restore the metadata quorum from a surviving node after most voters were lost for good
    Recover(recover::Args),
    /// Raise the feature level once every node runs the new release; cannot be undone
    Upgrade(upgrade::Args),
    /// Create a CA and node certificates for mutual TLS (mTLS) between nodes
    Authority(authority::Args),
    /// Run a multi-node cluster on this machine, for development and testing
    Local(local::Args),
}

pub fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Describe(args) => describe::run(args),
        Command::Status(args) => status::run(&args),
        Command::Config(args) => config::run(args),
        Command::Drain(args) => departure::drain(&args),
        Command::Remove(args) => departure::remove(&args),
        Command::Replace(args) => departure::replace(&args),
        Command::Moves(args) => moves::run(&args),
        Command::Balance(args) => balance::run(&args),
        Command::MayStop(args) => may_stop::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Authority(args) => authority::run(&args),
        Command::Local(args) => local::run(&args),
    }
}

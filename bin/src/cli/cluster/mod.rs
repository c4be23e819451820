//! The subcommands of `millrace cluster`.

mod authority;
mod describe;
mod local;
mod status;
mod upgrade;

use crate::failure::Failure;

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
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Authority(args) => authority::run(&args),
        Command::Local(args) => local::run(&args),
    }
}

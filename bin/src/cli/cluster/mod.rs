//! Owns `millrace cluster ...`: its subcommands.
//! Does not know what they do.
//! Invariant: one file for each of them.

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
    /// Show its id, its brokers, its features and who agrees on its metadata
    Describe(describe::Args),
    /// Show which nodes are away, and which partitions lack a leader or replicas
    Status(status::Args),
    /// Raise the feature level once every node runs the new release; cannot be undone
    Upgrade(upgrade::Args),
    /// Make the certificates by which the nodes of a cluster know each other
    Authority(authority::Args),
    /// Run a cluster of several nodes on this machine, to try things out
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

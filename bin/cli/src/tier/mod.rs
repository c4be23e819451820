//! `millrace tier`: tiered storage.

mod restore;
mod status;
mod verify;

use millrace_client::Cluster;
use millrace_client::dial::Timeouts;
use millrace_common::command::bootstrap::{Bootstrap, to_failure};
use millrace_common::failure::Failure;
use std::time::Duration;

/// As in `millrace cluster status`.
const EXIT_DEGRADED: i32 = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show each tiered topic's bytes on disk and in the bucket, its upload lag, and current errors
    Status(status::Args),
    /// Restore a lost cluster's topics, records, configs, ACLs, group offsets and schemas from its bucket
    Restore(restore::Args),
    /// Check that the bucket has every object that consumers and a restore need
    Verify(verify::Args),
}

pub fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Status(args) => status::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Verify(args) => verify::run(&args),
    }
}

/// A client for one long request. Timeouts apply only to new connections.
pub(crate) fn with_response_timeout(
    bootstrap: &Bootstrap,
    answer: Duration,
) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::new(
        &bootstrap.bootstrap,
        bootstrap.login.access().map_err(to_failure)?,
    );
    cluster.set_timeouts(Timeouts {
        connect: CONNECT_TIMEOUT,
        answer,
    });
    Ok(cluster)
}

/// A closed pipe must not hide the exit code.
pub(crate) fn exit_if_degraded(
    is_degraded: bool,
    printed: Result<(), Failure>,
) -> Result<(), Failure> {
    match printed {
        Ok(()) | Err(Failure::BrokenPipe) if is_degraded => std::process::exit(EXIT_DEGRADED),
        result => result,
    }
}

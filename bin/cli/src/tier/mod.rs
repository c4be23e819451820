//! `millrace tier`: tiered storage.

mod restore;
mod status;

use millrace_common::failure::Failure;

/// As in `millrace cluster status`.
const EXIT_DEGRADED: i32 = 3;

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
}

pub fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Status(args) => status::run(&args),
        Command::Restore(args) => restore::run(&args),
    }
}

/// A closed pipe must not hide the exit code.
fn exit_if_degraded(is_degraded: bool, printed: Result<(), Failure>) -> Result<(), Failure> {
    match printed {
        Ok(()) | Err(Failure::BrokenPipe) if is_degraded => std::process::exit(EXIT_DEGRADED),
        result => result,
    }
}

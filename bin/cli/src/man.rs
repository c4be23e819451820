//! `millrace man`: generates a manual page for each visible command, for packaging.

use millrace_common::failure::Failure;
use std::path::PathBuf;

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace man /usr/local/share/man/man1")]
pub struct Args {
    /// Output directory, which must exist
    dir: PathBuf,
}

pub fn run(args: Args, command: clap::Command) -> Result<(), Failure> {
    clap_mangen::generate_to(command, &args.dir).map_err(|error| {
        Failure::new(format!(
            "cannot write manual pages to {}: {error}",
            args.dir.display()
        ))
        .with_advice("Choose an existing, writable directory.")
    })
}

//! `millrace perf`: runs the load generator, and fails with the reason if the results are invalid.

use millrace_common::failure::Failure;
use millrace_perf::cli::{self, PerfOutcome};

pub use millrace_perf::cli::Args;

pub fn run(args: Args) -> Result<(), Failure> {
    match cli::run(args) {
        Ok(PerfOutcome::Success) => Ok(()),
        Ok(PerfOutcome::WithFailures(failures)) => Err(Failure::new(format!(
            "the results are invalid\n  {}",
            failures.join("\n  ")
        ))),
        Err(error) => Err(Failure::new(error.to_string())),
    }
}

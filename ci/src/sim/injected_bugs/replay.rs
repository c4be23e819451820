//! Replays the known seeds of the bugs that simulation runs detect. `cargo test` runs the other detectors.

use super::table::{Detector, Row, Table};
use crate::sim::invariants::Violation;
use crate::sim::options::Options;
use crate::sim::workers::{RunKind, RunRequest, Worker};
use millrace_base::injected_bug::InjectedBug;
use std::io;

/// Prints a line for each known seed, and their number. Returns whether every seed detects its bug.
///
/// # Errors
/// The table is invalid or has no such run, or a worker process cannot be run.
pub fn replay_known_seeds(options: &Options) -> io::Result<bool> {
    let only = selected_bug(options)?;
    let (mut ran, mut failed) = (0, 0);
    for row in Table::load()?.rows {
        let Detector::Simulation(kind) = row.detector else {
            continue;
        };
        if only.is_some_and(|bug| bug != row.bug) {
            continue;
        }
        ran += 1;
        match failure(&row, kind)? {
            None => println!("ok {:?}", row.bug),
            Some(why) => {
                failed += 1;
                println!("FAIL {:?}: {why}", row.bug);
            }
        }
    }
    if ran == 0 {
        return Err(io::Error::other(
            "no known seed of a simulation run matches",
        ));
    }
    println!("ran {ran}");
    Ok(failed == 0)
}

/// Why the seed of a row does not count as a detection.
fn failure(row: &Row, kind: RunKind) -> io::Result<Option<String>> {
    const RENEW: &str = "run `ci/sim --renew-seeds` to find one that does";
    let Some(seed) = row.seed.known() else {
        return Ok(Some(format!("no seed is known to detect the bug; {RENEW}")));
    };
    if violation(kind, seed, Some(row.bug))?.is_none() {
        return Ok(Some(format!(
            "seed {seed} no longer detects the bug; {RENEW}"
        )));
    }
    Ok(violation(kind, seed, None)?.map(|violation| {
        let command = &row.detector;
        format!("`{command} --replay {seed}` fails without the bug: {violation}")
    }))
}

/// The bug that `--plant` names, if any. Fails in a build without hooks, where no run could detect a bug.
pub(super) fn selected_bug(options: &Options) -> io::Result<Option<InjectedBug>> {
    super::require_hooks().map_err(io::Error::other)?;
    let bug = options.bug.as_deref().map(super::find);
    bug.transpose().map_err(io::Error::other)
}

/// Executes one run in a process of its own.
pub(super) fn violation(
    kind: RunKind,
    seed: u64,
    bug: Option<InjectedBug>,
) -> io::Result<Option<Violation>> {
    let request = RunRequest {
        seed,
        kind,
        bug: bug.map(|bug| format!("{bug:?}")),
        keep: None,
        limit: None,
    };
    Ok(Worker::default().execute(&request)?.violation)
}

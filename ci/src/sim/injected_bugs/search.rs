//! Searches for seeds that detect injected bugs. The known seed is tried first.

use super::replay::{selected_bug, violation};
use super::table::{Detector, Row, Seed, Table, repository_root};
use crate::sim::options::Options;
use crate::sim::workers::{RunKind, run_seeds};
use millrace_base::injected_bug::InjectedBug;
use std::collections::BTreeMap;
use std::io;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

/// Searches for the bugs of one kind of run, and prints their rows. Returns the number of undetected bugs.
///
/// # Errors
/// The table is invalid or has no such bug, or a worker process cannot be run.
pub fn detect_all(options: &Options, jobs: usize) -> io::Result<usize> {
    let detector = Detector::Simulation(options.kind());
    let mut rows = Table::load()?.rows;
    rows.retain(|row| row.detector == detector);
    if let Some(bug) = selected_bug(options)? {
        // Any live bug may be tried, also one that has another detector.
        let known = rows.iter().find(|row| row.bug == bug);
        let seed = known.map_or(Seed::Unknown, |row| row.seed);
        rows = vec![Row {
            bug,
            seed,
            detector,
        }];
    }
    let mut search = Search::new(options, jobs);
    for row in &mut rows {
        search.renew(row)?;
    }
    search.finish()
}

/// Replaces the stale and unknown seeds in the table. Returns whether every bug is detected.
///
/// # Errors
/// The table is invalid or has no such bug, or a worker process or Cargo cannot be run.
pub fn renew_seeds(options: &Options, jobs: usize) -> io::Result<bool> {
    let only = selected_bug(options)?;
    let mut table = Table::load()?;
    let mut search = Search::new(options, jobs);
    for index in 0..table.rows.len() {
        let row = &mut table.rows[index];
        if row.seed != Seed::Scripted && only.is_none_or(|bug| bug == row.bug) {
            search.renew(row)?;
            // An interrupted search keeps the seeds that it has found.
            table.save()?;
        }
    }
    Ok(search.finish()? == 0)
}

struct Search<'a> {
    options: &'a Options,
    jobs: usize,
    /// By the name of the test, which may detect several bugs. `None` if the test failed.
    test_outputs: BTreeMap<String, Option<String>>,
    tried: usize,
    escaped: usize,
}

impl<'a> Search<'a> {
    fn new(options: &'a Options, jobs: usize) -> Search<'a> {
        Search {
            options,
            jobs,
            test_outputs: BTreeMap::new(),
            tried: 0,
            escaped: 0,
        }
    }

    /// Sets the seed of a row to one that detects its bug, if there is one, and prints the row.
    fn renew(&mut self, row: &mut Row) -> io::Result<()> {
        let seed = match &row.detector {
            Detector::Simulation(kind) => self.seed_of_run(row, *kind)?,
            Detector::Test { name, .. } => self.seed_of_test(row.bug, name)?,
        };
        self.tried += 1;
        if let Some(seed) = seed {
            row.seed = Seed::Known(seed);
            println!("{row}");
        } else {
            self.escaped += 1;
            println!("{row}  ESCAPED");
        }
        Ok(())
    }

    /// Prints the summary, and returns the number of undetected bugs.
    fn finish(self) -> io::Result<usize> {
        if self.tried == 0 {
            return Err(io::Error::other("no bug with a seed matches these options"));
        }
        println!("{} plants, {} escaped", self.tried, self.escaped);
        Ok(self.escaped)
    }

    /// The known seed, or else the first one, that fails with the bug and passes without it.
    fn seed_of_run(&self, row: &Row, kind: RunKind) -> io::Result<Option<u64>> {
        let passes_without_bug = |seed: u64| -> io::Result<bool> {
            let found = violation(kind, seed, None)?;
            if let Some(found) = &found {
                println!("seed {seed} fails without {:?}, too: {found}", row.bug);
            }
            Ok(found.is_none())
        };
        if let Some(seed) = row.seed.known()
            && violation(kind, seed, Some(row.bug))?.is_some()
            && passes_without_bug(seed)?
        {
            return Ok(Some(seed));
        }
        let mut from = self.options.from;
        let end = from.saturating_add(self.options.seeds);
        while let Some(seed) = self.first_failure(row.bug, kind, from, end)? {
            if passes_without_bug(seed)? {
                return Ok(Some(seed));
            }
            from = seed + 1;
        }
        Ok(None)
    }

    /// The first seed in `from..end` that fails with the bug.
    fn first_failure(
        &self,
        bug: InjectedBug,
        kind: RunKind,
        from: u64,
        end: u64,
    ) -> io::Result<Option<u64>> {
        let (first, name) = (AtomicU64::new(end), format!("{bug:?}"));
        run_seeds(from, end - from, self.jobs, kind, Some(&name), |report| {
            if report.violation.is_some() {
                first.fetch_min(report.seed, Ordering::Relaxed);
            }
            report.violation.is_none()
        })?;
        Ok(Some(first.into_inner()).filter(|seed| *seed < end))
    }

    /// The seed at which a test, which tries the known seed first, detects the bug.
    fn seed_of_test(&mut self, bug: InjectedBug, name: &str) -> io::Result<Option<u64>> {
        if !self.test_outputs.contains_key(name) {
            self.test_outputs.insert(name.to_string(), run_test(name)?);
        }
        let output = self.test_outputs[name].as_deref();
        Ok(output.and_then(|output| printed_seed(output, bug)))
    }
}

/// The output of a test, if it passes. The output of a failed test is printed.
fn run_test(name: &str) -> io::Result<Option<String>> {
    let output = Command::new("cargo")
        .args([
            "test",
            "--quiet",
            "--locked",
            "--tests",
            name,
            "--",
            "--show-output",
        ])
        .current_dir(repository_root())
        .stderr(Stdio::inherit())
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        println!("{text}");
        return Ok(None);
    }
    Ok(Some(text))
}

/// Finds the line `seed N detects BUG`.
pub(super) fn printed_seed(output: &str, bug: InjectedBug) -> Option<u64> {
    let suffix = format!(" detects {bug:?}");
    output.lines().find_map(|line| {
        line.strip_prefix("seed ")?
            .strip_suffix(&suffix)?
            .parse()
            .ok()
    })
}

//! The data directories that an offline tool works on: those on the command line, or the first and those in its manifest.

use millrace_common::command::output::Output;
use millrace_common::config::data_dirs::{check_not_a_list, expand};
use millrace_common::failure::Failure;
use millrace_common::host::data_dirs::{is_used, recorded};
use millrace_common::lock::{self, DirLock};
use millrace_common::user_input::visible_path;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct NodeDirs {
    pub first: PathBuf,
    /// The other directories on the command line.
    pub named: Vec<PathBuf>,
    /// `named`, or else those in the manifest.
    pub others: Vec<PathBuf>,
}

impl NodeDirs {
    /// `values` is not empty.
    ///
    /// # Errors
    /// A value is invalid, or only a copy of the first directory is given, whose manifest points to the original's other directories.
    pub fn resolve(values: &[PathBuf]) -> Result<NodeDirs, Failure> {
        let mut named = match values {
            [value] => expand(value)?,
            several => several.to_vec(),
        };
        for dir in &named {
            check_not_a_list(dir)?;
        }
        let first = named.remove(0);
        let mut others = named.clone();
        if let Some(recorded) = recorded(&first).filter(|_| named.is_empty()) {
            others = recorded.others;
            if let Some(original) = recorded.first.filter(|dir| !is_same_directory(dir, &first)) {
                return Err(copy_failure(&first, &original, &others));
            }
        }
        Ok(NodeDirs {
            first,
            named,
            others,
        })
    }

    /// Starts with the first directory. Leaves out those that are missing, which the tools report.
    pub fn present(&self) -> Vec<PathBuf> {
        let others = self.others.iter().filter(|dir| is_used(dir));
        [&self.first].into_iter().chain(others).cloned().collect()
    }

    pub fn lock(&self) -> Result<Vec<DirLock>, Failure> {
        self.present()
            .iter()
            .map(|dir| lock::acquire(dir))
            .collect()
    }

    /// Prints the directories if there are several.
    pub fn print(&self, output: Output) -> Result<(), Failure> {
        if self.others.is_empty() {
            return Ok(());
        }
        output.note(&format!("data directory: {}", visible_path(&self.first)))?;
        for dir in &self.others {
            let note = if is_used(dir) { "" } else { " (not in use)" };
            output.note(&format!("data directory: {}{note}", visible_path(dir)))?;
        }
        Ok(())
    }
}

/// Sees through symbolic links and bind mounts.
fn is_same_directory(a: &Path, b: &Path) -> bool {
    match (a.metadata(), b.metadata()) {
        (Ok(a), Ok(b)) => (a.dev(), a.ino()) == (b.dev(), b.ino()),
        (Err(_), _) | (_, Err(_)) => false,
    }
}

fn copy_failure(first: &Path, original: &Path, others: &[PathBuf]) -> Failure {
    let others: Vec<String> = others.iter().map(|dir| visible_path(dir)).collect();
    Failure::new(format!(
        "{} was copied or moved from {}, so its other data directories may not be those of the last startup: {}",
        visible_path(first),
        visible_path(original),
        others.join(", ")
    ))
    .with_advice("Name all data directories: as further arguments of `millrace log`, or with one --data-dir each for `millrace adopt`.")
}

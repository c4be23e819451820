//! Tells from their files whether directories hold a node's data.

use super::Finding;
use crate::user_input::IN_USE;
use millrace_engine::offline::inspect::RecordedDirs;
use millrace_storage::manifest::DIRECTORY_FILE;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

pub const ITEM: &str = "data directory";
/// The engine's limit for a manifest.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The state of a data directory other than the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    New,
    Used,
    /// On a failed disk, or in the manifest but missing or empty.
    Lost,
}

fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The directories in the manifest of `first`. `None` for a new node, and for an unreadable manifest, which startup reports.
pub fn recorded(first: &Path) -> Option<RecordedDirs> {
    RecordedDirs::decode(&read_small(&first.join(IN_USE)).ok()?)
}

/// The recorded directories other than `first`.
pub fn recorded_others(first: &Path) -> Vec<PathBuf> {
    recorded(first).map_or_else(Vec::new, |recorded| recorded.others)
}

/// Whether `dir` is a readable data directory other than a node's first.
pub fn is_used(dir: &Path) -> bool {
    read_small(&dir.join(DIRECTORY_FILE)).is_ok()
}

/// The state of each of `others`, for the node whose first directory is `first`.
pub fn states<'a>(first: &Path, others: &'a [PathBuf]) -> Vec<(&'a Path, State)> {
    let recorded = recorded_others(first);
    let state = |dir: &Path| {
        let Err(error) = read_small(&dir.join(DIRECTORY_FILE)) else {
            return State::Used;
        };
        // A node that has started without a failed disk does not list it, and must still restart with the same flags.
        let is_failed = !matches!(
            error.kind(),
            ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::NotADirectory
        );
        if is_failed || std::path::absolute(dir).is_ok_and(|dir| recorded.contains(&dir)) {
            State::Lost
        } else {
            State::New
        }
    };
    let dirs = others.iter();
    dirs.map(|dir| (dir.as_path(), state(dir))).collect()
}

/// Reports a further directory that has a manifest.
pub fn misplaced_first(dir: &Path) -> Option<Finding> {
    dir.join(IN_USE).exists().then(|| {
        Finding::fatal(
            ITEM,
            format!("{} is the first data directory of a node", dir.display()),
            "If it belongs to this node, list it first: it holds the metadata.",
        )
    })
}

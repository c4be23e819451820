//! Moves a log to another data directory while it is served.
//!
//! 1. The segments are copied to `<name>-<partition>.<topic id>-future` in the destination, the last bytes under the log's `files_lock`.
//! 2. The source is renamed to `<name>-<partition>.<topic id>-moved`. The move is committed once that name is durable.
//! 3. The copy gets the partition's name, and the log switches to it.
//! 4. The source is removed.
//!
//! At most one directory has the partition's name at any time. [`resolve_interrupted_moves`] completes or undoes a move after a crash.

mod copy;
mod recovery;
mod switch;

pub use copy::{CopyProgress, FutureLog};
pub use recovery::resolve_interrupted_moves;

use super::PartitionLog;
use super::directory::{deleted_dir, has_valid_length, parent, with_suffix};
use millrace_base::id_text;
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::TopicId;
use std::io;
use std::path::{Path, PathBuf};

/// A file in a partition's directory with the path of the data directory that AlterReplicaLogDirs has requested. Such a replica is not
/// rebalanced, and a restart resumes its move.
pub const PLACEMENT_FILE: &str = "placement";
/// Linux's limit for a path.
pub const PLACEMENT_FILE_BYTES_MAX: usize = 4096;
const FUTURE_SUFFIX: &str = "-future";
const MOVED_SUFFIX: &str = "-moved";

/// Why a move ended early.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// By another request, the deletion of the topic or a shutdown.
    #[error("the move was cancelled")]
    Cancelled,
    #[error("{0}")]
    Impossible(String),
    #[error("I/O error in the source directory: {0}")]
    Source(io::Error),
    #[error("I/O error in the destination directory: {0}")]
    Destination(io::Error),
    /// The next startup may choose either copy, so both must be kept, and neither may change.
    #[error("cannot commit or roll back the move: {0}")]
    InDoubt(io::Error),
}

/// Whether a directory below `topics/` is the source or the copy of an unfinished move.
pub fn is_move_directory(name: &str) -> bool {
    parse_name(name, FUTURE_SUFFIX).is_some() || parse_name(name, MOVED_SUFFIX).is_some()
}

/// Splits `<name>-<partition>.<topic id><suffix>` into the usual name of the directory and the topic ID.
fn parse_name<'a>(name: &'a str, suffix: &str) -> Option<(&'a str, TopicId)> {
    let (usual, topic) = name.strip_suffix(suffix)?.rsplit_once('.')?;
    let (_, index) = usual.rsplit_once('-')?;
    index.parse::<u32>().ok()?;
    Some((usual, id_text::parse(topic)?))
}

/// Whether the directory names that a move needs are within the file system's limit.
pub fn has_movable_name(log: &PartitionLog) -> bool {
    has_valid_length(&with_suffix(&log.dir.path(), log.id.topic, FUTURE_SUFFIX))
}

/// Durably records that the log belongs in `data_dir`. The caller holds `files_lock`.
pub async fn write_placement(log: &PartitionLog, data_dir: &str) -> io::Result<()> {
    log.claim_directory().await?;
    rt::fs::write_atomic(&log.dir.join(PLACEMENT_FILE), data_dir.as_bytes()).await
}

async fn read_placement(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    unless_missing(read_file(&dir.join(PLACEMENT_FILE), PLACEMENT_FILE_BYTES_MAX as u64).await)
}

fn moved_dir(dir: &Path, topic: TopicId) -> PathBuf {
    with_suffix(dir, topic, MOVED_SUFFIX)
}

/// Removes the source of a completed move, whose path was `dir`. It is renamed first, because a crash must not leave part of a `-moved`
/// directory.
pub async fn remove_moved(dir: &Path, topic: TopicId) -> io::Result<()> {
    let deleted = deleted_dir(dir, topic);
    remove_dir(&deleted).await?;
    rt::fs::rename(&moved_dir(dir, topic), &deleted).await?;
    rt::fs::sync_dir(parent(dir)).await?;
    remove_dir(&deleted).await
}

/// Durably removes a directory, if it exists.
async fn remove_dir(dir: &Path) -> io::Result<()> {
    if unless_missing(rt::fs::remove_dir_all(dir).await)?.is_some() {
        rt::fs::sync_dir(parent(dir)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_partition_and_a_topic_id_belong_to_moves() {
        let id = TopicId([0xfb; 16]);
        for name in [format!("a.b-0.{id}-future"), format!("a-12.{id}-moved")] {
            assert!(is_move_directory(&name), "{name}");
        }
        let others = [
            format!("a-0.{id}-delete"),
            format!("a-0.{id}-future-0"),
            format!("a.{id}-moved"),
            "a-0.x-future".to_string(),
        ];
        for name in others {
            assert!(!is_move_directory(&name), "{name}");
        }
    }
}

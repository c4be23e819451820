//! Commits a move: renames the source and the copy, and switches the log to the copy.

use super::{FutureLog, MoveError, moved_dir};
use crate::data_dirs::DataDirIndex;
use crate::log::directory::{move_aside, parent};
use millrace_rt::fs::unless_missing;
use millrace_rt::{self as rt, ResourceShortage};
use std::io;
use std::path::Path;
use std::time::Duration;

/// A flush that lacks a file descriptor or memory is retried, because its failure takes a directory out of service.
const FLUSH_RETRIES_MAX: usize = 50;
const FLUSH_RETRY_BACKOFF: Duration = Duration::from_millis(100);

impl FutureLog<'_> {
    /// Switches the log to the complete copy in `data_dir`. The caller holds `files_lock`, and removes the source if this succeeds.
    ///
    /// # Errors
    /// The log stays where it was, unless only the last flush has failed. Then the log has switched, and the source must be kept: the
    /// next startup may need it as proof of the commit.
    pub async fn switch(&self, data_dir: DataDirIndex) -> Result<(), MoveError> {
        let log = self.log;
        // A crash may have left the directory of a deleted topic with the same name.
        let is_taken = rt::fs::exists(&self.destination).await;
        if is_taken.map_err(MoveError::Destination)? && !log.status.is_deleted() {
            move_aside(&self.destination)
                .await
                .map_err(MoveError::Destination)?;
        }
        if log.status.is_deleted() {
            // Both paths may belong to a new topic.
            return Err(MoveError::Cancelled);
        }
        let source = log.dir.path();
        log.dir.begin_switch();
        log.swaps.begin();
        // Reads in flight keep their handles, and start over because of the new version.
        log.state.borrow_mut().segments.close_files();
        let renamed = self.rename(&source).await;
        if let Err(error) = renamed {
            log.swaps.end();
            log.dir.end_switch(&source, log.dir.data_dir());
            return Err(error);
        }
        let flushed = flush_name(&self.destination).await;
        for segment in log.state.borrow_mut().segments.iter_mut() {
            // The copy lacks the blocks that were only written through, so writeback must not skip them.
            segment.write_through = None;
        }
        log.dropped_segments.clear();
        log.swaps.end();
        log.dir.end_switch(&self.destination, data_dir);
        flushed.map_err(MoveError::Destination)
    }

    /// Durably renames the source, and then gives the copy its name. Restores the name of the source if either step fails.
    async fn rename(&self, source: &Path) -> Result<(), MoveError> {
        let moved = moved_dir(source, self.log.id.topic);
        let committed = match rt::fs::rename(source, &moved).await {
            Ok(()) => flush_name(source).await,
            // After a shortage, the rename is known to have had no effect.
            Err(error) if ResourceShortage::of(&error).is_some() => {
                return Err(MoveError::Source(error));
            }
            Err(error) => Err(error),
        };
        let failure = match committed {
            Ok(()) => match rt::fs::rename(&self.dir, &self.destination).await {
                Ok(()) => return Ok(()),
                Err(error) => MoveError::Destination(error),
            },
            Err(error) => MoveError::Source(error),
        };
        unless_missing(rt::fs::rename(&moved, source).await).map_err(MoveError::InDoubt)?;
        flush_name(source).await.map_err(MoveError::InDoubt)?;
        Err(failure)
    }
}

/// Flushes the directory that holds `dir`.
async fn flush_name(dir: &Path) -> io::Result<()> {
    let is_transient = |error: &io::Error| {
        matches!(
            ResourceShortage::of(error),
            Some(ResourceShortage::Descriptors | ResourceShortage::Memory)
        )
    };
    for _ in 0..FLUSH_RETRIES_MAX {
        match rt::fs::sync_dir(parent(dir)).await {
            Err(error) if is_transient(&error) => rt::sleep(FLUSH_RETRY_BACKOFF).await,
            flushed => return flushed,
        }
    }
    rt::fs::sync_dir(parent(dir)).await
}

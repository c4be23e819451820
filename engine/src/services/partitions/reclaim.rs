//! Reclaims the disk space of deleted records and deleted topics, without waiting for further appends.

use super::{Partitions, remove_gradually};
use crate::replica::Replica;
use millrace_rt as rt;
use millrace_storage::log::directory::{
    anonymous_deleted_dir, deleted_dir, has_valid_length, read_topic_id,
};
use millrace_types::Offset;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// Writes back and removes deleted segments whose last records are journal-only. Regular writeback would reach them only when a journal
/// file fills up, which never happens on a full disk. Runs until the shard stops.
pub(super) async fn run(partitions: Partitions) {
    loop {
        let id = partitions.state.deletions.next_blocked().await;
        if partitions.shard.stopping.get() {
            return;
        }
        let Some(replica) = partitions.find(id) else {
            continue;
        };
        let blocker = || replica.log.deleter().blocker();
        if let Some(through) = blocker() {
            if let Err(error) = partitions
                .writeback()
                .write_back_one(&replica.log, through)
                .await
            {
                tracing::debug!(partition = %id, %error, "cannot write back a deleted segment; the next retention check retries");
            }
            // If the shard is stopping, its final checkpoint may already list the segment.
            if partitions.shard.stopping.get() || blocker() == Some(through) {
                continue;
            }
        }
        replica.log.deleter().drop_segments().await;
    }
}

/// Renames a deleted partition's directory immediately, and removes it after `file.delete.delay.ms`.
pub(super) async fn remove_partition(partitions: Partitions, replica: Rc<Replica>) {
    assert!(
        replica.log.status.is_deleted(),
        "removing the directory of {}, which is not deleted",
        replica.id
    );
    let renamed = rename_deleted(&replica).await;
    if renamed.is_some() {
        let delay_ms = replica.log.config().file_delete_delay_ms;
        rt::sleep(Duration::from_millis(delay_ms)).await;
    }
    // Sessions and queues may hold the replica for a long time, and the space of an open file is not freed.
    replica.log.segments().close_files();
    let Some(renamed) = renamed else { return };
    let files_guard = replica.log.files_lock.acquire(1).await;
    let released = replica.log.release_references(Offset::MAX).await;
    drop(files_guard);
    match released {
        Ok(()) => remove_gradually(partitions, renamed).await,
        Err(error) => {
            tracing::warn!(dir = %renamed.display(), %error, "cannot remove a deleted partition")
        }
    }
}

/// Returns the new path, or `None` if there is no directory to remove or the rename fails.
async fn rename_deleted(replica: &Replica) -> Option<PathBuf> {
    let _no_writeback = replica.log.files_lock.acquire(1).await;
    replica.log.segments().release_directory();
    let mut renamed = deleted_dir(&replica.log.dir.path(), replica.id.topic);
    if !has_valid_length(&renamed) {
        if let Err(error) = replica.log.release_references(Offset::MAX).await {
            tracing::warn!(dir = %replica.log.dir.display(), %error, "cannot remove a deleted partition");
            return None;
        }
        renamed = anonymous_deleted_dir(&replica.log.dir.path());
    }
    match read_topic_id(&replica.log.dir.path()).await {
        Ok(Some(id)) if id != replica.id.topic => return None, // the topic was recreated
        // If the directory is unreadable, the rename reports the error.
        Ok(_) | Err(_) => {}
    }
    match rt::fs::rename(&replica.log.dir.path(), &renamed).await {
        Ok(()) => Some(renamed),
        // Nothing was ever written back.
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(dir = %replica.log.dir.display(), %error, "cannot move aside the directory of a deleted partition");
            None
        }
    }
}

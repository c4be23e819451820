//! Removes the directories of deleted partitions and reassigned replicas without stalling the journal.
//!
//! A file system may send the device a discard (TRIM) for every freed block, and flushes queue behind those: unlinking 220 MiB delayed
//! producers by 100 ms. Large files are therefore truncated in steps first.

use super::Partitions;
use millrace_rt::{self as rt, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const STEP_BYTES: u64 = 1 << 20;
/// While the journal is active, the pause after a step is this many times as long as the step.
const PAUSE_FACTOR: u32 = 4;
/// For file systems that defer their discards, so that a step takes no time.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Removes a `-delete` directory. If the shard stops first, the next startup removes the rest.
pub(crate) async fn remove_gradually(partitions: Partitions, dir: PathBuf) {
    if let Err(error) = shrink_files(&partitions, &dir).await {
        tracing::debug!(dir = %dir.display(), %error, "cannot truncate deleted segments; unlinking them");
    }
    if let Err(error) = rt::fs::remove_dir_all(&dir).await {
        tracing::warn!(dir = %dir.display(), %error, "cannot remove a deleted partition; the next startup retries");
    }
}

async fn shrink_files(partitions: &Partitions, dir: &Path) -> io::Result<()> {
    for entry in rt::fs::list_dir(dir).await? {
        if entry.len > STEP_BYTES {
            let _one_at_a_time = partitions.state.removal_lock.acquire(1).await;
            shrink(partitions, &dir.join(&entry.name)).await?;
        }
    }
    Ok(())
}

async fn shrink(partitions: &Partitions, path: &Path) -> io::Result<()> {
    let stat = rt::fs::stat(path).await?;
    if stat.links > 1 {
        // The other link may belong to a backup. Unlinking frees no blocks.
        return Ok(());
    }
    let file = File::open(path, OpenOptions::new().write(true)).await?;
    let mut len = stat.len;
    while len > 0 && !is_space_short(partitions) {
        len = len.saturating_sub(STEP_BYTES);
        let began = rt::now();
        file.truncate(len).await?;
        if partitions.shard.journal.is_active() {
            rt::sleep(((rt::now() - began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
    file.close().await
}

fn is_space_short(partitions: &Partitions) -> bool {
    let room = partitions.disk_space().room();
    room.full || room.free < room.kept.saturating_mul(2)
}

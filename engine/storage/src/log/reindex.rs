//! Rebuilds the index files of finalized segments, as each open of a segment scans the part that they omit.
//!
//! They are missing or end early if the segment was corrupt or unreadable when it was finalized. An operator may also have deleted them.

use super::PartitionLog;
use super::corruption::invalid_data;
use super::index::{SegmentIndex, segment_stem};
use super::segment::SegmentFiles;
use millrace_types::Offset;
use std::io;
use std::rc::Rc;

/// Each swap, move or truncation of the log discards a scan.
const SCANS_MAX: usize = 3;

/// The names of the index files of segment `base`.
pub fn index_file_names(base: Offset) -> [String; 2] {
    ["index", "timeindex"].map(|extension| format!("{}.{extension}", segment_stem(base)))
}

/// Replaces the index files of segment `base`, if it is finalized.
///
/// # Errors
/// `InvalidData` if the segment is corrupt. The files are unchanged then.
pub async fn rebuild_index(log: &PartitionLog, base: Offset) -> io::Result<()> {
    // The files of an offline log stay untouched until they are repaired.
    let is_writable = |swap_version| !log.is_offline() && log.has_same_files(base, swap_version);
    // A swap or a truncation changes the files before it changes the version, so the version only counts under the lock.
    let mut files_guard = log.files_lock.acquire(1).await;
    for _ in 0..SCANS_MAX {
        let swap_version = log.swaps.version();
        let segment = log.segments().get(base);
        let Some(segment) =
            segment.filter(|s| s.is_finalized && s.disk_bytes > 0 && is_writable(swap_version))
        else {
            return Ok(());
        };
        // The scan must not stall writeback.
        drop(files_guard);
        let scanned = scan(log, base, segment.disk_bytes).await;
        files_guard = log.files_lock.acquire(1).await;
        if is_writable(swap_version) {
            let (files, index) = scanned?;
            return files.write_index(index).await;
        }
    }
    Err(io::Error::new(
        io::ErrorKind::Interrupted,
        format!("the log changed during each of {SCANS_MAX} scans"),
    ))
}

async fn scan(
    log: &PartitionLog,
    base: Offset,
    bytes: u64,
) -> io::Result<(Rc<SegmentFiles>, SegmentIndex)> {
    let files = log.segments().open(base).await?;
    let interval = u64::from(log.config().index_interval_bytes);
    // An index that was written around corruption lacks time entries, so it cannot be extended.
    let (index, is_complete) = files
        .extend_index(SegmentIndex::default(), bytes, interval)
        .await?;
    if !is_complete {
        let reason = format!("{} is corrupt or unreadable", files.log_path().display());
        return Err(invalid_data(reason));
    }
    Ok((files, index))
}

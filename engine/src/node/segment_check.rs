//! Looks for missing, truncated and marked segment files after startup. Recovery opens only the files that it changes, so a loss would
//! otherwise go unnoticed until a consumer or the scrubber reaches it. Also trims the other files to their segments, and finds missing
//! indexes.

use crate::shard::Shard;
use millrace_rt::fs::list_if_exists;
use millrace_rt::{self as rt, Class};
use millrace_storage::log::checksums::checksum_position;
use millrace_storage::log::corruption::RepairStatus;
use millrace_storage::log::erasure::trim_restored;
use millrace_storage::log::index::segment_stem;
use millrace_storage::log::reindex::index_file_names;
use millrace_storage::log::{PartitionLog, repair_markers};
use millrace_types::Offset;
use millrace_types::limits::BLOCK_BYTES;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

/// Must be called before replication starts, which holds unchecked replicas back from the ISR.
pub(super) fn start(shard: &Rc<Shard>) {
    for log in shard.partitions().logs() {
        log.status.set_check_pending(true);
    }
    rt::spawn(Class::Background, run(shard.clone()));
}

async fn run(shard: Rc<Shard>) {
    let mut unindexed = Vec::new();
    for log in shard.partitions().logs() {
        if shard.stopping.get() {
            return;
        }
        let on_unindexed = |base| unindexed.push((log.id, base));
        if let Err(error) = check(&log, on_unindexed).await {
            tracing::warn!(dir = %log.dir.display(), %error, "cannot check the segment files");
        }
        log.status.set_check_pending(false);
        shard.partitions().partition_memory().limit_open_files(&log);
        rt::yield_if_needed().await;
    }
    // A rebuild reads an entire segment, so no replica waits for one.
    super::index_rebuild::run(&shard, unindexed).await;
}

/// The segment, name and minimum size of each file that reads depend on. They do not need the indexes.
fn required_files(log: &PartitionLog) -> Vec<(Offset, String, u64)> {
    let log_start = log.log_start();
    let mut files = Vec::new();
    for segment in log
        .segments()
        .list()
        .into_iter()
        .filter(|s| s.disk_bytes > 0 && s.next_offset > log_start)
    {
        let stem = segment_stem(segment.base);
        files.push((segment.base, format!("{stem}.log"), segment.disk_bytes));
        let saved = segment
            .disk_bytes
            .div_ceil(BLOCK_BYTES as u64)
            .min(segment.saved_checksums as u64);
        if saved > 0 {
            files.push((
                segment.base,
                format!("{stem}.sum"),
                checksum_position(saved),
            ));
        }
    }
    files
}

/// Calls `on_unindexed` for each finalized segment that lacks an index file.
async fn check(log: &PartitionLog, on_unindexed: impl FnMut(Offset)) -> io::Result<()> {
    let _files_guard = log.files_lock.acquire(1).await;
    let (required, swap_version) = (required_files(log), log.swaps.version());
    if required.is_empty() || log.status.has_disk_failed() {
        return Ok(());
    }
    let entries = list_if_exists(&log.dir.path()).await?;
    if log.status.is_deleted()
        || log.swaps.has_failed()
        || log.swaps.is_swapping()
        || log.swaps.version() != swap_version
    {
        return Ok(());
    }
    let sizes: BTreeMap<String, u64> = entries
        .into_iter()
        .map(|entry| (entry.name, entry.len))
        .collect();
    // Retention may have deleted segments meanwhile.
    let lost = required.iter().filter(|(base, name, bytes)| {
        sizes.get(name) < Some(bytes) && log.segments().contains(*base)
    });
    for (base, name, _) in lost {
        let error = io::Error::new(
            io::ErrorKind::NotFound,
            format!("{} is missing or truncated", log.dir.join(name).display()),
        );
        tracing::error!(
            "{error}; unless another replica repairs it, stop the node and run `millrace log verify`"
        );
        log.corruption().on_read_error(*base, &error);
    }
    let mut markers: Vec<_> = sizes
        .keys()
        .filter_map(|name| repair_markers::parse(name))
        .collect();
    let found = markers.len();
    markers.retain(|(base, _)| log.segments().contains(*base));
    for (base, status) in &markers {
        tracing::warn!(partition = %log.dir.display(), segment = %base, "a segment is marked as corrupt; repairing it from other replicas");
        log.corruption()
            .on_read_error(*base, &io::ErrorKind::InvalidData.into());
        if *status == RepairStatus::Failed {
            log.corruption().on_repair_failed(*base);
        }
    }
    let is_indexed = |base| {
        index_file_names(base)
            .iter()
            .all(|name| sizes.contains_key(name))
    };
    log.segments()
        .list()
        .into_iter()
        .filter(|s| s.is_finalized && s.next_offset > log.log_start() && !is_indexed(s.base))
        .map(|s| s.base)
        .for_each(on_unindexed);
    if markers.len() < found {
        repair_markers::write(&log.dir.path(), &markers).await?;
    }
    let file_bytes = |base| {
        sizes
            .get(&format!("{}.log", segment_stem(base)))
            .copied()
            .unwrap_or(0)
    };
    trim_restored(log, file_bytes).await
}

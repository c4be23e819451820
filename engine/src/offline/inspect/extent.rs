//! Finds how much of a segment file is known to hold the segment's own batches.
//!
//! The rest of a recycled file holds batches of a deleted segment, which can be intact and even continue the offsets. Only the checkpoint
//! tells them apart.

use super::directory::is_further_directory;
use super::layout::DirectoryMarker;
use millrace_meta::FeatureLevel;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::log::directory::read_topic_id;
use millrace_storage::log::index::base_of_log;
use millrace_storage::manifest::Manifest;
use millrace_types::{Offset, PartitionId};
use std::io;
use std::path::Path;

/// The checkpointed size of the segment at `path`. `None` if the entire file can be trusted, or is not in a data directory.
/// `first` is the node's first data directory, which is needed for a segment in another one.
pub async fn checkpointed_bytes(path: &Path, first: Option<&Path>) -> io::Result<Option<u64>> {
    let Some((data_dir, dir, index, base)) = split(path) else {
        return Ok(None);
    };
    let data_dir = if is_further_directory(data_dir).await? {
        first_of(data_dir, first).await?
    } else {
        data_dir
    };
    let manifest = Manifest::read(data_dir).await?;
    // Lower levels recycle no files.
    let Some(manifest) = manifest.filter(|m| m.feature_level() >= FeatureLevel::V2) else {
        return Ok(None);
    };
    let Some(topic) = read_topic_id(dir).await? else {
        return Err(io::Error::other("partition.metadata is missing or corrupt"));
    };
    let id = PartitionId::new(topic, index);
    let mut unreadable = None;
    for number in 0..manifest.journals.len() {
        let checkpoint = match Checkpoint::of(data_dir, &manifest, number).await {
            Ok(checkpoint) => checkpoint,
            // Its parts may be on another disk, which is lost.
            Err(error) => {
                unreadable = Some(error);
                continue;
            }
        };
        let Some(state) = checkpoint.partitions.iter().find(|state| state.id == id) else {
            continue;
        };
        return Ok(match state.segments.iter().find(|s| s.base == base) {
            Some(segment) => (!segment.finished).then_some(segment.bytes),
            // An older segment was complete when it was deleted.
            None => (base >= state.resume).then_some(0),
        });
    }
    unreadable.map_or(Ok(Some(0)), Err)
}

/// Checks that `first` is the first data directory of the node that `data_dir` belongs to.
async fn first_of<'a>(data_dir: &Path, first: Option<&'a Path>) -> io::Result<&'a Path> {
    let unknown = || io::Error::other("pass the node's first data directory as --data-dir");
    let first = first.ok_or_else(unknown)?;
    let manifest = Manifest::read(first).await?.ok_or_else(unknown)?;
    let marker = DirectoryMarker::read(data_dir).await?;
    if manifest.directories.iter().any(|dir| dir.id == marker.id) {
        Ok(first)
    } else {
        Err(unknown())
    }
}

/// Splits `<data directory>/topics/<topic>-<index>/<base>.log` into the data directory, the partition's directory, index and base.
fn split(path: &Path) -> Option<(&Path, &Path, i32, Offset)> {
    let base = base_of_log(path.file_name()?.to_str()?)?;
    let dir = path.parent()?;
    let (_, index) = dir.file_name()?.to_str()?.rsplit_once('-')?;
    let topics = dir.parent().filter(|parent| parent.ends_with("topics"))?;
    Some((topics.parent()?, dir, index.parse().ok()?, base))
}

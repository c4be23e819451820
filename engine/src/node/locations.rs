//! Finds the data directory of each partition at startup. The file system is the only record of it.

use super::start::StartError;
use millrace_meta::Image;
use millrace_rt::fs::list_if_exists;
use millrace_storage::data_dirs::{DataDirIndex, DataDirs};
use millrace_storage::log::directory::{move_aside, partition_of, read_topic_id};
use millrace_types::PartitionId;
use millrace_types::owner::shard_of;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

/// The data directory of every partition that has a directory. Sets aside the directories of `lost` partitions, and those that an earlier
/// topic of the same name has left.
///
/// # Errors
/// A partition has two directories, and the topic ID does not tell which of them is valid.
pub(super) async fn locate_partitions(
    data_dirs: &DataDirs,
    image: &Image,
    shards: usize,
    lost: &BTreeSet<PartitionId>,
) -> Result<BTreeMap<PartitionId, DataDirIndex>, StartError> {
    let mut locations = BTreeMap::new();
    if data_dirs.count() == 1 && lost.is_empty() {
        return Ok(locations);
    }
    let mut found: BTreeMap<PartitionId, Vec<(DataDirIndex, PathBuf)>> = BTreeMap::new();
    for index in data_dirs.indexes() {
        let topics = data_dirs.path(index).join("topics");
        for entry in list_if_exists(&topics).await? {
            if let Some(id) = partition_of(image, &entry.name) {
                found
                    .entry(id)
                    .or_default()
                    .push((index, topics.join(&entry.name)));
            }
        }
    }
    for (id, candidates) in found {
        let home = data_dirs.home_of(shard_of(id, shards));
        let chosen = if lost.contains(&id) {
            None
        } else if candidates.iter().all(|(index, _)| *index == home) {
            // The log checks the topic ID itself before it writes, which saves a read for most partitions.
            Some(home)
        } else {
            choose(id, &candidates).await?
        };
        for (_, dir) in candidates
            .iter()
            .filter(|(index, _)| Some(*index) != chosen)
        {
            move_aside(dir).await?;
        }
        locations.extend(chosen.map(|index| (id, index)));
    }
    Ok(locations)
}

/// Prefers the directory with the partition's topic ID to one whose ID is missing or corrupt.
async fn choose(
    id: PartitionId,
    candidates: &[(DataDirIndex, PathBuf)],
) -> Result<Option<DataDirIndex>, StartError> {
    let (mut matching, mut unidentified) = (Vec::new(), Vec::new());
    for (index, dir) in candidates {
        match read_topic_id(dir).await? {
            Some(topic) if topic == id.topic => matching.push((*index, dir)),
            Some(_) => {}
            None => unidentified.push((*index, dir)),
        }
    }
    let best = if matching.is_empty() {
        unidentified
    } else {
        matching
    };
    match best.as_slice() {
        [] => Ok(None),
        [(index, _)] => Ok(Some(*index)),
        [(_, one), (_, other), ..] => Err(StartError::Refused(format!(
            "{} and {} hold the same partition: move the outdated one out of its data directory",
            one.display(),
            other.display()
        ))),
    }
}

/// The partitions that have a directory with their topic ID. The copy of an interrupted move does not count: a newer one may be on a lost
/// disk.
pub(super) async fn stored_partitions(
    data_dirs: &[PathBuf],
    image: &Image,
) -> io::Result<BTreeSet<PartitionId>> {
    let mut stored = BTreeSet::new();
    for data_dir in data_dirs {
        let topics = data_dir.join("topics");
        for entry in list_if_exists(&topics).await? {
            let Some(id) = partition_of(image, &entry.name).filter(|_| entry.is_dir) else {
                continue;
            };
            if read_topic_id(&topics.join(&entry.name)).await? == Some(id.topic) {
                stored.insert(id);
            }
        }
    }
    Ok(stored)
}

//! Starts a node without some of its data directories, by discarding the replicas that depended on them.
//!
//! The order makes this crash-safe. The replicas first leave their ISRs. The old manifest then marks the directories as lost, so that they
//! stay lost even if they return. Only then does any other file change. Until the new manifest exists, every startup finds the same
//! replicas lost again.

use super::cluster::Cluster;
use super::directory_set::{DirectorySet, LostDirectory};
use super::locations::stored_partitions;
use super::manifest_file::ManifestFile;
use super::start::StartError;
use crate::shard::config::EngineConfig;
use millrace_meta::{ApplyError, Image, MetaError, MetaHandle, PartitionMeta, lost_replicas};
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::log::compact::swap::{read_pending_swaps, remove_swap_files};
use millrace_storage::manifest::Manifest;
use millrace_types::PartitionId;
use millrace_types::owner::shard_of;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The most partitions that a message names.
const NAMED_PARTITIONS_MAX: usize = 20;

/// Discards the lost directories of `old`, and returns the partitions whose replicas start empty. The metadata must be up to date.
///
/// # Errors
/// One of the replicas is the only one in its ISR, and the operator has not accepted the data loss. No directory has changed.
pub(super) async fn discard(
    config: &EngineConfig,
    directories: &DirectorySet,
    old: &Manifest,
    manifest_file: &ManifestFile,
    meta: &MetaHandle,
    cluster: Option<&Cluster>,
) -> Result<BTreeSet<PartitionId>, StartError> {
    let lost = find_lost_replicas(
        &config.data_dir,
        &directories.intact_paths(),
        old,
        &meta.image(),
    )
    .await?;
    let cause = describe(&directories.lost);
    if lost.is_empty() {
        tracing::warn!("removing a data directory on which no replica depends: {cause}");
    } else {
        leave_isrs(config, &lost, &cause, meta, cluster).await?;
    }
    manifest_file.write(old).await?;
    // A pending swap would later be applied to the new log.
    let swaps = read_pending_swaps(&config.data_dir).await?;
    let obsolete = swaps
        .into_iter()
        .filter(|(_, swap)| lost.contains(&swap.id));
    let obsolete: Vec<PathBuf> = obsolete.map(|(file, _)| file).collect();
    remove_swap_files(&config.data_dir, &obsolete).await?;
    Ok(lost)
}

/// Describes what [`discard`] would do according to the stored metadata, and changes nothing.
///
/// # Errors
/// As for [`discard`].
pub(super) async fn predict(
    config: &EngineConfig,
    intact: &[PathBuf],
    lost_dirs: &[LostDirectory],
    old: &Manifest,
    image: &Image,
) -> Result<String, StartError> {
    let lost = find_lost_replicas(&config.data_dir, intact, old, image).await?;
    let cause = describe(lost_dirs);
    let last = last_replicas(image, &lost, &cause, config.accepts_lost_data_dirs)?;
    let effect = if lost.is_empty() {
        "No replica depends on it".to_string()
    } else if last.is_empty() {
        format!(
            "These partitions would be replicated again: {}",
            names(image, &lost)
        )
    } else {
        format!(
            "These partitions would lose their records: {}",
            names(image, &last)
        )
    };
    Ok(format!("a data directory is lost: {cause}. {effect}"))
}

fn describe(dirs: &[LostDirectory]) -> String {
    let cause = |dir: &LostDirectory| format!("{} {}", dir.path.display(), dir.reason);
    dirs.iter().map(cause).collect::<Vec<_>>().join(", and ")
}

/// Those of the `lost` replicas that are the only one in their ISR.
///
/// # Errors
/// There is such a replica, and the data loss is not accepted.
fn last_replicas(
    image: &Image,
    lost: &BTreeSet<PartitionId>,
    cause: &str,
    accepts_data_loss: bool,
) -> Result<BTreeSet<PartitionId>, StartError> {
    let is_last = |id: &PartitionId| {
        partition(image, *id).is_some_and(|(_, meta)| meta.isr == [image.node_id])
    };
    let last: BTreeSet<PartitionId> = lost.iter().copied().filter(is_last).collect();
    if !last.is_empty() && !accepts_data_loss {
        return Err(StartError::Refused(format!(
            "a data directory is lost: {cause}. The only in-sync replica of these partitions depends on it: {}. Mount the disk and \
             give it as a --data-dir, or accept the data loss with --replace-lost-disk",
            names(image, &last)
        )));
    }
    Ok(last)
}

/// The replicas whose segments are missing, or that may have had records in a missing journal.
async fn find_lost_replicas(
    first: &Path,
    intact: &[PathBuf],
    old: &Manifest,
    image: &Image,
) -> io::Result<BTreeSet<PartitionId>> {
    let stored = stored_partitions(intact, image).await?;
    let mut lost: BTreeSet<PartitionId> = BTreeSet::new();
    // Includes spares, which the metadata does not assign to this node.
    let mut known = stored.clone();
    for (number, journal) in old.journals.iter().enumerate() {
        if !old.clean && old.is_lost(journal) {
            lost.extend(
                image
                    .partitions()
                    .filter(|id| shard_of(*id, old.journals.len()) == number),
            );
            continue;
        }
        for state in Checkpoint::of(first, old, number).await?.partitions {
            if state.segments.iter().any(|segment| segment.bytes > 0) && !stored.contains(&state.id)
            {
                lost.insert(state.id);
                known.insert(state.id);
            }
        }
    }
    lost.retain(|id| {
        partition(image, *id)
            .is_some_and(|(_, meta)| meta.replicas.contains(&image.node_id) || known.contains(id))
    });
    Ok(lost)
}

async fn leave_isrs(
    config: &EngineConfig,
    lost: &BTreeSet<PartitionId>,
    cause: &str,
    meta: &MetaHandle,
    cluster: Option<&Cluster>,
) -> Result<(), StartError> {
    let accepts_data_loss = config.accepts_lost_data_dirs;
    loop {
        let image = meta.image();
        let last = last_replicas(&image, lost, cause, accepts_data_loss)?;
        let command = lost_replicas::command(&image, lost, accepts_data_loss);
        let committed = match cluster {
            Some(cluster) => cluster.commit(meta, command).await,
            None => meta
                .propose(command)
                .await
                .map(drop)
                .map_err(StartError::from),
        };
        match committed {
            Ok(()) => {}
            // The image was outdated. It includes the rejected command by now.
            Err(StartError::Meta(MetaError::Refused(
                ApplyError::OnlyCopy { .. } | ApplyError::MemberChanged(_),
            ))) => continue,
            Err(error) => return Err(error),
        }
        tracing::warn!(partitions = %names(&image, lost), "replicas start empty because a data directory is lost: {cause}");
        if !last.is_empty() {
            tracing::error!(partitions = %names(&image, &last), "data loss: discarding the only in-sync replica of partitions");
        }
        return Ok(());
    }
}

/// The topic name and the metadata of a partition.
fn partition(image: &Image, id: PartitionId) -> Option<(&str, &PartitionMeta)> {
    let topic = image.topic_by_id(id.topic)?;
    let meta = topic.partitions.get(usize::try_from(id.index).ok()?)?;
    Some((topic.name.as_str(), meta))
}

fn names(image: &Image, ids: &BTreeSet<PartitionId>) -> String {
    let name = |id: &PartitionId| Some(format!("{}-{}", partition(image, *id)?.0, id.index));
    let named: Vec<String> = ids
        .iter()
        .take(NAMED_PARTITIONS_MAX)
        .filter_map(name)
        .collect();
    match ids.len().saturating_sub(NAMED_PARTITIONS_MAX) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

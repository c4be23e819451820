//! Rebuilds the files that tie a node's directories together: `manifest.json`, `identity.json` and `directory.json`.
//!
//! Nothing else can be verified without them, so they come first.

use super::RepairError;
use super::evidence::Evidence;
use crate::node::{DirectoryFile, DirectoryIdentity};
use crate::offline::inspect::Directories;
use crate::offline::inspect::verify::name_of;
use millrace_meta::Image;
use millrace_meta::offline::OfflineMetadata;
use millrace_rt as rt;
use millrace_rt::fs::list_if_exists;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::log::corruption::is_corruption;
use millrace_storage::log::directory::partition_exists;
use millrace_storage::manifest::{DIRECTORY_FILE, DirectoryRef, JournalRef, Manifest};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Rebuilds those files that are corrupt or missing, and returns their paths.
pub(super) async fn rebuild(
    dirs: &Directories,
    meta: &OfflineMetadata,
    evidence: &Evidence,
) -> Result<Vec<PathBuf>, RepairError> {
    let mut rebuilt = Vec::new();
    let stored = match Manifest::read(&dirs.data).await {
        Err(_) if Manifest::is_corrupt(&dirs.data).await? => None,
        stored => stored.map_err(|error| RepairError::Refused(error.to_string()))?,
    };
    let manifest = match stored {
        Some(manifest) => manifest,
        None => {
            let path = Manifest::path(&dirs.data);
            let derived = derive_manifest(dirs, &meta.image).await;
            let manifest = derived.map_err(|error| {
                RepairError::Refused(format!("{} cannot be rebuilt: {error}", path.display()))
            })?;
            evidence.copy(&path).await?;
            manifest.write(&dirs.data).await?;
            rebuilt.push(path);
            manifest
        }
    };
    if DirectoryIdentity::defect(&dirs.data, &meta.image)
        .await?
        .is_some()
    {
        let path = dirs.data.join("identity.json");
        evidence.copy(&path).await?;
        DirectoryIdentity::derive(&meta.image)
            .write(&dirs.data)
            .await?;
        rebuilt.push(path);
    }
    for dir in &manifest.directories {
        let is_named = dirs.others.is_empty()
            || dirs
                .others
                .iter()
                .any(|other| std::path::absolute(other).is_ok_and(|path| path == dir.path));
        let has_lost_file = is_named
            && DirectoryFile::read(&dir.path)
                .await
                .is_err_and(|error| is_corruption(&error));
        if has_lost_file && is_current(dirs, &manifest, dir).await? {
            let path = dir.path.join(DIRECTORY_FILE);
            evidence.copy(&path).await?;
            let owner = DirectoryIdentity::load_or_create(&dirs.data)
                .await?
                .directory;
            let generation = manifest.generation;
            DirectoryFile {
                id: dir.id.clone(),
                owner,
                generation,
                served: generation,
            }
            .write(&dir.path)
            .await?;
            rebuilt.push(path);
        }
    }
    Ok(rebuilt)
}

/// Whether a path has the content of `dir`, rather than being a bare mount point or an older copy.
async fn is_current(
    dirs: &Directories,
    manifest: &Manifest,
    dir: &DirectoryRef,
) -> io::Result<bool> {
    let mut is_current = !manifest.lost_directories.contains(&dir.id)
        && rt::fs::exists(&dir.path.join("topics")).await?;
    is_current &= !rt::fs::exists(&dir.path.join("meta")).await?;
    for journal in manifest
        .journals
        .iter()
        .filter(|journal| journal.directory.as_ref() == Some(&dir.id))
    {
        is_current &= rt::fs::exists(&manifest.journal_path(&dirs.journals, journal)).await?;
    }
    Ok(is_current)
}

/// The result assumes a crash: replaying the journals of a clean shutdown changes nothing.
async fn derive_manifest(dirs: &Directories, image: &Image) -> io::Result<Manifest> {
    let mut manifest = Manifest::new(0, false, Vec::new()).at_level(image.feature_level);
    let mut names = names_in(&dirs.data.join("checkpoints")).await?;
    let generations: BTreeSet<u64> = names.iter().map(|(generation, _)| *generation).collect();
    let (Some(&generation), 1) = (generations.first(), generations.len()) else {
        return Err(io::Error::other(
            "the checkpoints are missing or stem from several startups. Restore it from a backup",
        ));
    };
    manifest.generation = generation;
    let mut roots = vec![(None, names_in(&dirs.journals).await?)];
    for path in &dirs.others {
        let id = DirectoryFile::read(path)
            .await
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?
            .id;
        roots.push((Some(id.clone()), names_in(&path.join("journal")).await?));
        manifest.directories.push(DirectoryRef {
            id,
            path: std::path::absolute(path)?,
        });
        manifest.first_path = Some(std::path::absolute(&dirs.data)?);
    }
    // A journal without its checkpoint must fail the repair, or it would be deleted as a leftover.
    names.extend(
        roots
            .iter()
            .flat_map(|(_, journals)| journals)
            .filter(|(of, _)| *of == generation),
    );
    let mut partition_dirs = BTreeSet::new();
    for data_dir in manifest.data_dirs(&dirs.data) {
        partition_dirs.extend(
            list_if_exists(&data_dir.join("topics"))
                .await?
                .into_iter()
                .map(|entry| entry.name),
        );
    }
    let not_found = |what: &str| {
        io::Error::other(format!(
            "{what} was not found. Name all data directories of the node, and its --journal-dir"
        ))
    };
    for shard in 0..names.len() {
        let dir = format!("g{generation}-s{shard}");
        let root = roots
            .iter()
            .find(|(_, journals)| journals.contains(&(generation, shard)));
        manifest.journals.push(JournalRef {
            id: String::new(),
            dir: dir.clone(),
            directory: root.and_then(|root| root.0.clone()),
        });
        let checkpoint = Checkpoint::of(&dirs.data, &manifest, shard).await?;
        manifest.journals[shard].id = format!("{:032x}", checkpoint.journal.0);
        root.ok_or_else(|| not_found(&format!("journal {dir}")))?;
        for state in checkpoint
            .partitions
            .iter()
            .filter(|state| partition_exists(image, state.id))
        {
            let name = name_of(image, state.id);
            if !state.segments.is_empty() && !partition_dirs.contains(&name) {
                return Err(not_found(&name));
            }
            // Only the manifest could otherwise tell that the metadata is an older copy.
            if state.epochs.last().map(|(epoch, _)| *epoch)
                > image
                    .partition(state.id)
                    .map(|partition| partition.leader_epoch)
            {
                return Err(io::Error::other(format!(
                    "meta/metadata is older than {name}. Restore all data directories from one backup"
                )));
            }
        }
    }
    Ok(manifest)
}

/// The generation and shard of each checkpoint or journal in `dir`.
async fn names_in(dir: &Path) -> io::Result<BTreeSet<(u64, usize)>> {
    let parse = |name: &str| {
        let (generation, shard) = name.strip_prefix('g')?.split_once("-s")?;
        Some((generation.parse().ok()?, shard.parse().ok()?))
    };
    Ok(list_if_exists(dir)
        .await?
        .iter()
        .filter_map(|entry| parse(&entry.name))
        .collect())
}

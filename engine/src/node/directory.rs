//! Startup checks and cleanup of the data directory: the manifest, and the checkpoints and journals of earlier generations.
//!
//! Nothing that the manifest references is removed. A directory that has records but not its latest manifest is rejected.

use super::old_journal::CORRUPT_MARKER;
use super::start::StartError;
use crate::shard::Shard;
use crate::shard::config::EngineConfig;
use millrace_rt as rt;
use millrace_rt::fs::list_if_exists;
use millrace_storage::checkpoint::PARTS_DIR;
use millrace_storage::journal::inventory;
use millrace_storage::manifest::{DIRECTORY_FILE, Manifest};
use std::io;
use std::path::Path;
use std::rc::Rc;

pub async fn largest_journal_file(first_journal_root: &Path, old: &Manifest) -> io::Result<u64> {
    let mut largest = 0;
    for journal in old.journals.iter().filter(|journal| !old.is_lost(journal)) {
        let dir = old.journal_path(first_journal_root, journal);
        if !rt::fs::exists(&dir).await? {
            // Recovery reports a missing journal.
            continue;
        }
        let entries = rt::fs::list_dir(&dir).await?;
        let files = entries.iter().filter(|e| e.name.ends_with(".journal"));
        largest = files.map(|e| e.len).max().unwrap_or(0).max(largest);
    }
    Ok(largest)
}

/// Rejects a first data directory that is in use but has no manifest, and would be mistaken for a new one.
pub async fn check_used_directory(
    config: &EngineConfig,
    has_manifest: bool,
) -> Result<(), StartError> {
    if has_manifest {
        return Ok(());
    }
    let entries = list_if_exists(&config.data_dir).await?;
    if entries.iter().any(|entry| entry.name == DIRECTORY_FILE) {
        return Err(StartError::Refused(format!(
            "{} is not the first data directory of its node: give the directory with manifest.json as the first --data-dir, followed \
             by the others",
            config.data_dir.display()
        )));
    }
    let topics = list_if_exists(&config.data_dir.join("topics")).await?;
    if topics.iter().any(|entry| entry.is_dir) {
        return Err(missing_manifest_error(config));
    }
    Ok(())
}

pub fn missing_manifest_error(config: &EngineConfig) -> StartError {
    let dir = config.data_dir.display();
    StartError::Refused(format!(
        "{dir} holds topics but no manifest.json: restore the manifest, rebuild it with `millrace log repair`, or choose an empty --data-dir"
    ))
}

/// Rejects a manifest that is older than the files beside it, as after a partial restore: journals with acknowledged records would be
/// mistaken for leftovers. An interrupted startup also leaves files of the next generation, but together with all checkpoints of the
/// manifest, which are removed before the next generation serves any request.
pub async fn check_manifest_is_latest(
    config: &EngineConfig,
    manifest: &Manifest,
) -> Result<(), StartError> {
    let checkpoints = config.data_dir.join("checkpoints");
    let mut newest = None;
    for dir in [&checkpoints, &config.journal_root()] {
        for entry in list_if_exists(dir).await? {
            let found = generation_of(&entry.name).map(|g| (g, dir.join(&entry.name)));
            newest = newest.max(found.filter(|(g, _)| *g > manifest.generation));
        }
    }
    let Some((generation, path)) = newest else {
        return Ok(());
    };
    let mut was_interrupted = generation == manifest.generation + 1;
    for number in 0..manifest.journals.len() {
        let checkpoint = checkpoints.join(format!("g{}-s{number}", manifest.generation));
        was_interrupted &= rt::fs::exists(&checkpoint).await?;
    }
    if was_interrupted {
        return Ok(());
    }
    Err(StartError::Refused(format!(
        "manifest.json is older than {}: acknowledged records would be lost; restore the latest manifest, or all data directories from \
         one backup",
        path.display()
    )))
}

/// The generation in the name of a journal directory or a checkpoint: 12 for `g12-s3`.
fn generation_of(name: &str) -> Option<u64> {
    let (generation, _shard) = name.strip_prefix('g')?.split_once("-s")?;
    generation.parse().ok()
}

/// Removes the checkpoints of other generations. The removal is durable, because their absence shows that this generation has served.
pub async fn remove_old_checkpoints(dir: &Path, generation: u64) -> io::Result<()> {
    for entry in rt::fs::list_dir(dir).await? {
        if generation_of(&entry.name).is_some_and(|g| g != generation) {
            rt::fs::remove_file(&dir.join(&entry.name)).await?;
        }
    }
    rt::fs::sync_dir(dir).await
}

/// Removes the parts of the previous generation's checkpoints. A shard writes none before it serves.
pub async fn remove_checkpoint_parts(data_dir: &Path) {
    let dir = data_dir.join(PARTS_DIR);
    match rt::fs::remove_dir_all(&dir).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(dir = %dir.display(), %error, "cannot remove the parts of old checkpoints; the next startup retries");
        }
        Ok(()) | Err(_) => {}
    }
}

/// Removes the journals that the manifest does not reference: those of a startup that was interrupted before it wrote its manifest, and old
/// ones that were never retired. Corrupt journals are kept, and renamed if an earlier startup did not get that far.
pub async fn remove_leftover_journals(root: &Path, old: Option<&Manifest>) -> io::Result<()> {
    for entry in rt::fs::list_dir(root).await? {
        let named = old.is_some_and(|m| m.journals.iter().any(|j| j.dir == entry.name));
        let is_leftover = entry.is_dir && !named && entry.name.starts_with('g');
        if !is_leftover || entry.name.ends_with(".damaged") {
            continue;
        }
        let dir = root.join(&entry.name);
        if !rt::fs::exists(&dir.join(CORRUPT_MARKER)).await? {
            rt::fs::remove_dir_all(&dir).await?;
        } else if let Err(error) = rt::fs::rename(&dir, &dir.with_extension("damaged")).await {
            tracing::warn!(dir = %dir.display(), %error, "cannot rename a corrupt journal; keeping it in place");
        }
    }
    Ok(())
}

/// Retires an old journal: the new ring reuses its zero-filled files if both are on the same disk. A journal that is marked as corrupt is
/// renamed and kept.
pub async fn retire_journal(shard: &Rc<Shard>, dir: &Path) -> io::Result<()> {
    if rt::fs::exists(&dir.join(CORRUPT_MARKER)).await? {
        rt::fs::rename(dir, &dir.with_extension("damaged")).await?;
    } else if rt::fs::exists(dir).await? {
        let is_same_disk = dir.starts_with(&shard.config.journal_root);
        let entries = rt::fs::list_dir(dir).await?;
        for entry in &entries {
            let path = dir.join(&entry.name);
            // The flush of a file without a marker may have failed, and flushing it again would succeed without restoring its size.
            let adopted = is_same_disk
                && inventory::is_recorded(entry, &entries)
                && shard.journal.ring().adopt(&path).await?;
            if !adopted {
                rt::fs::remove_file(&path).await?;
            }
        }
        rt::fs::remove_dir_all(dir).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::path::PathBuf;

    /// Asserts which files remain after the cleanup of a journal root that no manifest references.
    fn check_cleanup(before: &[&str], after: &[&str]) {
        let (sim, root) = (Sim::new(1, SimConfig::default()), Path::new("/journal"));
        for file in before {
            sim.disk().write_raw(&root.join(file), b"");
        }
        sim.block_on(remove_leftover_journals(root, None)).unwrap();
        let expected: Vec<PathBuf> = after.iter().map(|file| root.join(file)).collect();
        assert_eq!(sim.disk().files(), expected);
    }

    #[test]
    fn leftover_journal_that_is_marked_as_corrupt_is_set_aside() {
        check_cleanup(
            &["g1-s0/0.journal", "g1-s0/damaged", "g1-s1/0.journal"],
            &["g1-s0.damaged/0.journal", "g1-s0.damaged/damaged"],
        );
    }

    #[test]
    fn corrupt_journal_that_cannot_be_renamed_is_kept() {
        let files = ["g1-s0/0.journal", "g1-s0/damaged", "g1-s0.damaged/damaged"];
        check_cleanup(&files, &files);
    }
}

//! Runs startup's checks of the data directories without changing them, for `millrace check` and the offline tools.

use super::directory::{check_manifest_is_latest, check_used_directory};
use super::directory_set::{DirectorySet, LostDirectory, check_several_allowed};
use super::lost_directories;
use super::start::StartError;
use crate::adoption_marker;
use crate::shard::config::EngineConfig;
use millrace_meta as meta;
use millrace_storage::manifest::Manifest;
use std::path::PathBuf;

/// The configured data directories, matched against the manifest.
pub(crate) struct Survey {
    /// The directories that hold the node's records, starting with the first.
    pub intact: Vec<PathBuf>,
    pub lost: Vec<LostDirectory>,
    /// Has the current paths of the intact directories, and marks the lost ones.
    pub manifest: Option<Manifest>,
}

impl Survey {
    /// # Errors
    /// A directory cannot be read, or the directories do not belong together.
    pub async fn of(config: &EngineConfig, old: Option<Manifest>) -> Result<Survey, StartError> {
        let directories = DirectorySet::discover_intact(config, old.as_ref()).await?;
        let manifest = old.map(|old| directories.relocate(old));
        if let Some(manifest) = &manifest {
            check_manifest_is_latest(config, manifest).await?;
        }
        Ok(Survey {
            intact: directories.intact_paths(),
            lost: directories.lost,
            manifest,
        })
    }
}

/// What a startup would find in data directories that it accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DataDirsReport {
    /// The directories that hold the node's records, starting with the first. Startup writes to each of them.
    pub intact: Vec<PathBuf>,
    /// The directories that the node would start without, and the effect on its replicas.
    pub loss: Option<String>,
}

/// Checks the data directories of a stopped node as startup does. A cluster may have newer metadata than the stored one that is used here.
///
/// # Errors
/// The error that startup would fail with.
pub async fn check_data_dirs(config: &EngineConfig) -> Result<DataDirsReport, StartError> {
    if let Some(why) = adoption_marker::interruption_error(&config.data_dir).await? {
        return Err(StartError::Refused(why));
    }
    let old = Manifest::read(&config.data_dir).await?;
    check_used_directory(config, old.is_some()).await?;
    let Survey {
        intact,
        lost,
        manifest,
    } = Survey::of(config, old).await?;
    let Some(old) = manifest else {
        return Ok(DataDirsReport { intact, loss: None });
    };
    if !config.more_data_dirs.is_empty() {
        check_several_allowed(old.feature_level())?;
    }
    if lost.is_empty() {
        return Ok(DataDirsReport { intact, loss: None });
    }
    let Some(stored) = meta::offline::read(&config.data_dir).await? else {
        let dir = config.data_dir.display();
        return Err(StartError::Refused(format!(
            "the metadata in {dir} is missing"
        )));
    };
    let loss = Some(lost_directories::predict(config, &intact, &lost, &old, &stored.image).await?);
    Ok(DataDirsReport { intact, loss })
}

//! Finds the data directories of a stopped node through its manifest, and the partitions in them.

use super::Directories;
use super::directory::check_permission;
use crate::node::{StartError, Survey};
use crate::shard::config::EngineConfig;
use hashbrown::{HashMap, HashSet};
use millrace_base::unreadable::read_file;
use millrace_meta::{FeatureLevel, Image};
use millrace_rt as rt;
use millrace_rt::fs::list_if_exists;
use millrace_storage::log::directory::{partition_of, read_topic_id};
use millrace_storage::log::moves::is_move_directory;
use millrace_storage::manifest::{DIRECTORY_FILE, Manifest};
use millrace_types::{PartitionId, TopicId};
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};

const MARKER_BYTES_MAX: u64 = 64 << 10;

/// The part of a manifest that a command needs before it locks the data directories.
#[derive(Clone, Debug)]
pub struct RecordedDirs {
    pub feature_level: FeatureLevel,
    /// The absolute path of the first data directory at the last startup, if there are others.
    pub first: Option<PathBuf>,
    /// The absolute paths of the data directories other than the first, as of the last startup.
    pub others: Vec<PathBuf>,
}

impl RecordedDirs {
    /// Decodes the bytes of `manifest.json`; `None` if they are invalid.
    pub fn decode(bytes: &[u8]) -> Option<RecordedDirs> {
        let manifest = Manifest::decode(bytes).ok()?;
        Some(RecordedDirs {
            feature_level: manifest.feature_level(),
            first: manifest.first_path,
            others: manifest.directories.into_iter().map(|d| d.path).collect(),
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LayoutError {
    /// Startup would reject the directories, with this message.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// The data directories of a node.
#[derive(Default)]
pub(crate) struct Layout {
    /// Starts with the first directory.
    pub present: Vec<PathBuf>,
    /// Directories in the manifest that were not found, each with what is wrong.
    pub missing: Vec<(PathBuf, String)>,
}

impl Layout {
    /// Identifies the directories as startup does. Also returns `manifest` with their current paths and the missing ones marked as lost.
    ///
    /// # Errors
    /// The directories do not belong together, or this user may not read one.
    pub async fn of(
        dirs: &Directories,
        manifest: Option<Manifest>,
    ) -> Result<(Layout, Option<Manifest>), LayoutError> {
        let mut config = EngineConfig::new(dirs.data.clone());
        if dirs.journals != config.journal_root() {
            config.journal_dir = Some(dirs.journals.clone());
        }
        config.more_data_dirs = match &manifest {
            Some(manifest) if dirs.others.is_empty() => manifest.data_dirs(&dirs.data).split_off(1),
            Some(_) | None => dirs.others.clone(),
        };
        let survey = match Survey::of(&config, manifest).await {
            Ok(survey) => survey,
            Err(StartError::Refused(why)) => return Err(LayoutError::Refused(why)),
            Err(StartError::Storage(error)) => {
                for dir in [&dirs.data.join("checkpoints"), &dirs.journals] {
                    if let Err(cause) = list_if_exists(dir).await {
                        check_permission(dir, &cause)?;
                    }
                }
                return Err(error.into());
            }
            Err(StartError::Unusable { path, error }) => {
                check_permission(&path, &error)?;
                let what = format!("{}: {error}", path.display());
                return Err(io::Error::new(error.kind(), what).into());
            }
            Err(error @ (StartError::Meta(_) | StartError::Other(_))) => {
                return Err(io::Error::other(error.to_string()).into());
            }
        };
        let missing = survey.lost.into_iter().map(|dir| (dir.path, dir.reason));
        let layout = Layout {
            present: survey.intact,
            missing: missing.collect(),
        };
        Ok((layout, survey.manifest))
    }

    /// The directory of a partition, or its path in the first data directory if it has none.
    pub async fn partition_dir(&self, name: &str, topic: TopicId) -> io::Result<PathBuf> {
        let path = |data_dir: &Path| data_dir.join("topics").join(name);
        if let [only] = self.present.as_slice() {
            return Ok(path(only));
        }
        let mut unidentified = None;
        for data_dir in &self.present {
            let dir = path(data_dir);
            if is_of_topic(&dir, topic).await? {
                return Ok(dir);
            }
            if unidentified.is_none() && rt::fs::exists(&dir).await? {
                unidentified = Some(dir);
            }
        }
        Ok(unidentified.unwrap_or_else(|| path(&self.present[0])))
    }

    /// Lists the journal directory of every data directory that is present.
    pub async fn list_journals(&self, first_journal_root: &Path) -> io::Result<Vec<PathBuf>> {
        let mut roots = vec![first_journal_root.to_path_buf()];
        roots.extend(self.present[1..].iter().map(|dir| dir.join("journal")));
        let mut paths = Vec::new();
        for root in roots {
            let entries = list_if_exists(&root).await?;
            paths.extend(entries.iter().map(|e| root.join(&e.name)));
        }
        Ok(paths)
    }

    /// Lists `topics/` of every directory that is present.
    pub async fn list_topics(&self, image: &Image) -> io::Result<Vec<TopicsEntry>> {
        let mut entries: Vec<TopicsEntry> = Vec::new();
        let mut live: HashMap<PartitionId, usize> = HashMap::new();
        for data_dir in &self.present {
            let root = data_dir.join("topics");
            for entry in list_if_exists(&root).await? {
                let path = root.join(&entry.name);
                let kind = match partition_of(image, &entry.name).filter(|_| entry.is_dir) {
                    None if is_move_directory(&entry.name) => EntryKind::InterruptedMove,
                    None => EntryKind::Unknown,
                    Some(id) => {
                        let index = *live.entry(id).or_insert(entries.len());
                        match entries.get_mut(index) {
                            None => EntryKind::Live(id),
                            Some(earlier) => {
                                let kind = compare(id, earlier, &path).await?;
                                if kind == EntryKind::Live(id) {
                                    live.insert(id, entries.len());
                                }
                                kind
                            }
                        }
                    }
                };
                let name = entry.name;
                entries.push(TopicsEntry { path, name, kind });
            }
        }
        let sources = entries.iter().filter_map(|e| e.name.strip_suffix("-moved"));
        let committed: HashSet<String> = sources.map(|stem| format!("{stem}-future")).collect();
        // Startup completes a committed move by renaming its destination.
        for entry in entries.iter_mut().filter(|e| committed.contains(&e.name)) {
            let name = entry.name.rsplit_once('.').map_or("", |(name, _)| name);
            let id = partition_of(image, name).filter(|id| !live.contains_key(id));
            if let Some(id) = id
                && is_of_topic(&entry.path, id.topic).await?
            {
                entry.kind = EntryKind::Live(id);
            }
        }
        Ok(entries)
    }
}

/// Whether startup has set this journal aside as corrupt.
pub(super) fn is_damaged_journal(path: &Path) -> bool {
    path.extension().is_some_and(|last| last == "damaged")
}

pub(crate) struct TopicsEntry {
    pub path: PathBuf,
    pub name: String,
    pub kind: EntryKind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum EntryKind {
    /// The directory that startup would serve the partition from.
    Live(PartitionId),
    /// A second directory of the partition at this path.
    Duplicate(PathBuf),
    /// The source of a committed move, or the destination of an uncommitted one.
    InterruptedMove,
    Unknown,
}

/// Classifies the `later` of two directories of the same name, and demotes `earlier` if it belongs to another topic.
async fn compare(
    id: PartitionId,
    earlier: &mut TopicsEntry,
    later: &Path,
) -> io::Result<EntryKind> {
    if !is_of_topic(later, id.topic).await? {
        return Ok(EntryKind::Unknown);
    }
    if is_of_topic(&earlier.path, id.topic).await? {
        return Ok(EntryKind::Duplicate(earlier.path.clone()));
    }
    earlier.kind = EntryKind::Unknown;
    Ok(EntryKind::Live(id))
}

async fn is_of_topic(dir: &Path, topic: TopicId) -> io::Result<bool> {
    Ok(read_topic_id(dir).await? == Some(topic))
}

/// The fields of `directory.json` that the tools need.
#[derive(Deserialize)]
pub(super) struct DirectoryMarker {
    pub id: String,
}

impl DirectoryMarker {
    pub async fn read(data_dir: &Path) -> io::Result<DirectoryMarker> {
        let bytes = read_file(&data_dir.join(DIRECTORY_FILE), MARKER_BYTES_MAX).await?;
        serde_json::from_slice(&bytes).map_err(io::Error::other)
    }
}

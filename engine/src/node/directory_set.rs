//! Matches the configured data directories against the manifest by their IDs, so that they may be reordered or mounted elsewhere.
//!
//! A directory's content counts only if the manifest lists the directory. Any other directory of this node joins as a new one, and its
//! content is set aside. That also makes adding a directory crash-safe.

use super::directory_file::DirectoryFile;
use super::directory_paths::further_paths;
use super::identity::DirectoryIdentity;
use super::start::StartError;
use crate::shard::config::EngineConfig;
use millrace_meta::FeatureLevel;
use millrace_rt::fs::list_if_exists;
use millrace_rt::{self as rt, ResourceShortage};
use millrace_storage::data_dirs::DataDirs;
use millrace_storage::log::directory::SET_ASIDE_DIR;
use millrace_storage::manifest::{DIRECTORY_FILE, DirectoryRef, Manifest};
use millrace_types::TopicId;
use millrace_types::limits::DATA_DIRS_MAX;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The subdirectories that hold records.
const RECORD_DIRS: [&str; 2] = ["topics", "journal"];
/// The names that only a node's first data directory has.
const FIRST_DIR_NAMES: [&str; 3] = ["manifest.json", "identity.json", "meta"];

/// The content of a configured path.
enum Content {
    /// No file of a node. The directory may be missing.
    Blank,
    Identified(DirectoryFile),
    /// The first data directory of some node.
    First,
    /// Records without a [`DirectoryFile`].
    Unidentified,
    Unreadable(io::Error),
}

/// A data directory after the first that the node is going to use.
struct Member {
    path: PathBuf,
    file: DirectoryFile,
    /// Whether the manifest lists the directory, and its content is current.
    is_intact: bool,
}

/// A directory of the manifest whose content is not available.
pub(crate) struct LostDirectory {
    pub id: String,
    pub path: PathBuf,
    /// What is wrong, as a predicate of the path.
    pub reason: String,
}

/// The data directories of a starting node.
pub(super) struct DirectorySet {
    first: PathBuf,
    members: Vec<Member>,
    /// The number of cordoned members, which come last.
    cordoned: usize,
    /// See [`DataDirs::unused`].
    unused: Vec<(PathBuf, String)>,
    pub lost: Vec<LostDirectory>,
    /// See [`Manifest::vacant_paths`].
    pub vacant_paths: Vec<PathBuf>,
}

impl DirectorySet {
    /// Identifies the configured directories, and changes none of the further ones.
    pub async fn discover(
        config: &EngineConfig,
        old: Option<&Manifest>,
    ) -> Result<DirectorySet, StartError> {
        let paths = further_paths(config)?;
        let owner = if paths.is_empty() {
            String::new()
        } else {
            DirectoryIdentity::load_or_create(&config.data_dir)
                .await?
                .directory
        };
        let found = identify(paths, &owner, old).await?;
        let lost = old.map_or_else(Vec::new, |old| find_lost(old, &found));
        let mut vacant_paths = old.map_or_else(Vec::new, |old| find_vacant(old, &lost, &found));
        let (mut members, mut unused) = (Vec::new(), Vec::new());
        for (path, content) in found {
            let replaces_lost = vacant_paths.contains(&path);
            match content {
                Content::Identified(file) if old.is_some_and(|old| is_current(&file, old)) => {
                    let owner = owner.clone();
                    members.push(Member {
                        path,
                        file: DirectoryFile { owner, ..file },
                        is_intact: true,
                    });
                }
                Content::Unreadable(error) => {
                    tracing::error!(dir = %path.display(), %error, "not using a data directory: it is unreadable");
                    unused.push((path, format!("unreadable at startup: {error}")));
                }
                // This may be the mount point of a disk that is mounted late, which would then hide the node's files.
                Content::Blank if replaces_lost && !config.accepts_lost_data_dirs => {
                    tracing::warn!(
                        dir = %path.display(),
                        "not using a data directory: it is unexpectedly missing or empty. Mount its disk; if that is a new one, restart \
                         once with --replace-lost-disk"
                    );
                    unused.push((path, "missing or empty at startup".to_string()));
                }
                Content::Blank | Content::Identified(_) => {
                    let file = DirectoryFile {
                        id: TopicId::from_random(rt::random_u64(), rt::random_u64()).to_string(),
                        owner: owner.clone(),
                        generation: 0,
                        served: 0,
                    };
                    members.push(Member {
                        path,
                        file,
                        is_intact: false,
                    });
                }
                Content::First | Content::Unidentified => {
                    unreachable!("such a directory was rejected")
                }
            }
        }
        let cordoned = cordoned_paths(&config.static_settings()?.cordoned_log_dirs, &members);
        members.sort_by_key(|member| {
            let rank = member.rank(listed(old), &lost);
            (cordoned.contains(&member.path), rank)
        });
        vacant_paths.retain(|path| members.iter().all(|member| member.path != *path));
        vacant_paths.truncate(DATA_DIRS_MAX);
        Ok(DirectorySet {
            first: config.data_dir.clone(),
            members,
            cordoned: cordoned.len(),
            unused,
            lost,
            vacant_paths,
        })
    }

    /// Like [`DirectorySet::discover`], but writes nothing, and leaves out the directories that startup would add.
    pub async fn discover_intact(
        config: &EngineConfig,
        old: Option<&Manifest>,
    ) -> Result<DirectorySet, StartError> {
        let paths = further_paths(config)?;
        let identity = if paths.is_empty() {
            None
        } else {
            DirectoryIdentity::load(&config.data_dir).await?
        };
        let owner = identity.map_or_else(String::new, |identity| identity.directory);
        let found = identify(paths, &owner, old).await?;
        let lost = old.map_or_else(Vec::new, |old| find_lost(old, &found));
        let mut members = Vec::new();
        for (path, content) in found {
            let Content::Identified(file) = content else {
                continue;
            };
            if old.is_some_and(|old| is_current(&file, old)) {
                members.push(Member {
                    path,
                    file,
                    is_intact: true,
                });
            }
        }
        Ok(DirectorySet {
            first: config.data_dir.clone(),
            members,
            cordoned: 0,
            unused: Vec::new(),
            lost,
            vacant_paths: Vec::new(),
        })
    }

    /// Updates a manifest with the current paths of its directories, and marks the lost ones.
    pub fn relocate(&self, mut old: Manifest) -> Manifest {
        for dir in &mut old.directories {
            if let Some(member) = self.members.iter().find(|member| member.file.id == dir.id) {
                dir.path.clone_from(&member.path);
            }
        }
        old.lost_directories = self.lost.iter().map(|lost| lost.id.clone()).collect();
        old
    }

    /// The directories that hold records of the previous generation, starting with the first.
    pub fn intact_paths(&self) -> Vec<PathBuf> {
        let intact = self.members.iter().filter(|member| member.is_intact);
        let further = intact.map(|member| member.path.clone());
        [self.first.clone()].into_iter().chain(further).collect()
    }

    pub fn data_dirs(&self) -> DataDirs {
        let further = self.members.iter().map(|member| member.path.clone());
        let mut dirs = DataDirs::new(self.first.clone(), further);
        dirs.cordon_last(self.cordoned);
        dirs.unused.clone_from(&self.unused);
        dirs
    }

    /// The directories after the first, in the order of [`DirectorySet::data_dirs`].
    pub fn references(&self) -> Vec<DirectoryRef> {
        let reference = |member: &Member| DirectoryRef {
            id: member.file.id.clone(),
            path: member.path.clone(),
        };
        self.members.iter().map(reference).collect()
    }

    /// See [`Manifest::first_path`].
    pub fn first_path(&self) -> io::Result<Option<PathBuf>> {
        if self.members.is_empty() {
            return Ok(None);
        }
        let path = std::path::absolute(&self.first)?;
        // JSON cannot hold other paths.
        Ok(path.to_str().map(PathBuf::from))
    }

    pub fn check_feature_level(&self, level: FeatureLevel) -> Result<(), StartError> {
        if self.members.is_empty() {
            return Ok(());
        }
        check_several_allowed(level)
    }

    /// Flushes the names that a killed process may have left in the intact directories.
    pub async fn flush_intact(&self) -> Result<(), StartError> {
        for member in self.members.iter().filter(|member| member.is_intact) {
            create_layout(&member.path)
                .await
                .map_err(|error| unusable(&member.path, error))?;
        }
        Ok(())
    }

    /// Prepares the directories for `generation`. Must precede its recovery.
    pub async fn begin_generation(&mut self, generation: u64) -> Result<(), StartError> {
        for member in &mut self.members {
            member.file.generation = generation;
            member
                .prepare()
                .await
                .map_err(|error| unusable(&member.path, error))?;
        }
        // A link or a bind mount can make two new paths one directory.
        for member in self.members.iter().filter(|member| !member.is_intact) {
            let stored = DirectoryFile::read(&member.path).await;
            if stored.map_err(|error| unusable(&member.path, error))? != member.file {
                let path = member.path.display();
                return Err(StartError::Refused(format!(
                    "the data directory {path} is given twice, under different paths"
                )));
            }
            tracing::info!(dir = %member.path.display(), "adding a data directory");
            let is_replacement = self.lost.iter().any(|lost| lost.path == member.path);
            for lost in self.lost.iter().filter(|_| !is_replacement) {
                tracing::warn!(
                    "{} is new, while {} {}: if the new path is a typo, correct --data-dir and restart",
                    member.path.display(),
                    lost.path.display(),
                    lost.reason
                );
            }
        }
        Ok(())
    }

    /// Records that the manifest of the new generation is durable. Must precede its first request.
    pub async fn mark_served(&mut self) -> Result<(), StartError> {
        for member in &mut self.members {
            member.file.served = member.file.generation;
            let written = member.file.write(&member.path).await;
            written.map_err(|error| unusable(&member.path, error))?;
        }
        Ok(())
    }
}

impl Member {
    /// The order decides the home directories, so it is the manifest's. A new directory takes the place of the one that it replaces, or
    /// comes last.
    fn rank(&self, listed: &[DirectoryRef], lost: &[LostDirectory]) -> usize {
        let is_own_place = |dir: &DirectoryRef| {
            if self.is_intact {
                dir.id == self.file.id
            } else {
                dir.path == self.path && lost.iter().any(|lost| lost.id == dir.id)
            }
        };
        listed.iter().position(is_own_place).unwrap_or(listed.len())
    }

    async fn prepare(&self) -> io::Result<()> {
        if !self.is_intact {
            self.set_content_aside().await?;
            create_layout(&self.path).await?;
        }
        self.file.write(&self.path).await
    }

    async fn set_content_aside(&self) -> io::Result<()> {
        let aside = self.path.join(SET_ASIDE_DIR);
        for name in RECORD_DIRS {
            let from = self.path.join(name);
            if list_if_exists(&from).await?.is_empty() {
                continue;
            }
            rt::fs::create_dir_all(&aside).await?;
            let to = aside.join(format!("{name}.{}", self.file.id));
            rt::fs::rename(&from, &to).await?;
            rt::fs::sync_dir(&aside).await?;
            rt::fs::sync_dir(&self.path).await?;
            tracing::warn!(
                from = %from.display(), to = %to.display(),
                "moved aside outdated files, because the node has started without this data directory; delete them to free the space"
            );
        }
        Ok(())
    }
}

/// The members that `cordoned.log.dirs` names. Other entries only cause a warning, because they may be valid for Kafka.
fn cordoned_paths(entries: &[String], members: &[Member]) -> BTreeSet<PathBuf> {
    let mut cordoned = BTreeSet::new();
    for entry in entries.iter().filter(|entry| !entry.is_empty()) {
        let path = Path::new(entry);
        if members.iter().any(|member| member.path == path) {
            tracing::info!(dir = entry, "emptying a cordoned data directory");
            cordoned.insert(path.to_path_buf());
        } else {
            tracing::warn!(
                "cordoned.log.dirs is ignored for {entry}: give the absolute path of a data directory other than the first"
            );
        }
    }
    cordoned
}

async fn create_layout(data_dir: &Path) -> io::Result<()> {
    for name in RECORD_DIRS {
        let dir = data_dir.join(name);
        rt::fs::create_dir_all(&dir).await?;
        rt::fs::sync_dir(&dir).await?;
    }
    rt::fs::sync_dir(data_dir).await
}

/// Rejects several directories while an older release, which would see only the first, may still open the node's files.
pub(super) fn check_several_allowed(level: FeatureLevel) -> Result<(), StartError> {
    if level >= FeatureLevel::V2 {
        return Ok(());
    }
    Err(StartError::Refused(format!(
        "several data directories need feature level {}, and the cluster is at level {level}: start with the first --data-dir only, \
         and run `millrace cluster upgrade`",
        FeatureLevel::V2
    )))
}

/// Reads what the further directories hold, and rejects those that the node must not start with.
async fn identify(
    paths: Vec<PathBuf>,
    owner: &str,
    old: Option<&Manifest>,
) -> Result<Vec<(PathBuf, Content)>, StartError> {
    let mut found: Vec<(PathBuf, Content)> = Vec::new();
    for path in paths {
        let content = match inspect(&path).await {
            Ok(content) => content,
            Err(error) if !is_disk_failure(&error) => return Err(unusable(&path, error)),
            Err(error) => Content::Unreadable(error),
        };
        if let Some(why) = rejection(&path, &content, &found, owner, old) {
            return Err(StartError::Refused(why));
        }
        found.push((path, content));
    }
    Ok(found)
}

async fn inspect(path: &Path) -> io::Result<Content> {
    let entries = list_if_exists(path).await?;
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    let mut has_records = false;
    for name in RECORD_DIRS {
        has_records |= !list_if_exists(&path.join(name)).await?.is_empty();
    }
    // Giving a further directory first by mistake leaves an `identity.json` in it, so its own file decides.
    Ok(if has(DIRECTORY_FILE) {
        Content::Identified(DirectoryFile::read(path).await?)
    } else if FIRST_DIR_NAMES.into_iter().any(has) {
        Content::First
    } else if has_records {
        Content::Unidentified
    } else {
        Content::Blank
    })
}

/// Why the node must not start with a directory, given the `earlier` ones.
fn rejection(
    path: &Path,
    content: &Content,
    earlier: &[(PathBuf, Content)],
    owner: &str,
    old: Option<&Manifest>,
) -> Option<String> {
    let path = path.display();
    let file = match content {
        Content::Blank | Content::Unreadable(_) => return None,
        Content::First => {
            return Some(format!(
                "{path} is the first data directory of a node: give it as the first --data-dir, or choose an empty directory"
            ));
        }
        Content::Unidentified => {
            return Some(format!(
                "{path} holds topics or journals but no {DIRECTORY_FILE}: rebuild that file with `millrace log repair`, or choose an empty directory"
            ));
        }
        Content::Identified(file) => file,
    };
    if let Some((other, _)) = with_id(earlier, &file.id) {
        let other = other.display();
        return Some(format!(
            "{other} and {path} are the same data directory, or one is a copy of the other: give only one"
        ));
    }
    if file.owner != owner && !listed(old).iter().any(|dir| dir.id == file.id) {
        return Some(format!(
            "{path} belongs to a node with another first data directory: start with that first --data-dir, or empty {path} to reuse it"
        ));
    }
    (file.served > old.map_or(0, |old| old.generation)).then(|| {
        format!(
            "manifest.json is missing or older than {path}: acknowledged records would be lost. Start with the current first data \
             directory, or restore all data directories from one backup"
        )
    })
}

fn listed(old: Option<&Manifest>) -> &[DirectoryRef] {
    old.map(|old| old.directories.as_slice())
        .unwrap_or_default()
}

fn with_id<'a>(found: &'a [(PathBuf, Content)], id: &str) -> Option<(&'a Path, &'a DirectoryFile)> {
    found.iter().find_map(|(path, content)| match content {
        Content::Identified(file) if file.id == id => Some((path.as_path(), file)),
        _ => None,
    })
}

/// Whether a directory has everything that the manifest's generation wrote to it.
fn is_current(file: &DirectoryFile, old: &Manifest) -> bool {
    file.generation >= old.generation
        && old.directories.iter().any(|dir| dir.id == file.id)
        && !old.lost_directories.contains(&file.id)
}

fn find_lost(old: &Manifest, found: &[(PathBuf, Content)]) -> Vec<LostDirectory> {
    let mut lost = Vec::new();
    for dir in &old.directories {
        let copy = with_id(found, &dir.id);
        let at_path = found.iter().find(|(path, _)| *path == dir.path);
        let reason = match (copy, at_path) {
            (Some((_, file)), _) if is_current(file, old) => continue,
            (Some(_), _) if old.lost_directories.contains(&dir.id) => {
                "was discarded by an earlier startup".to_string()
            }
            (Some(_), _) => "is an older copy".to_string(),
            (None, None) => "is not given as a --data-dir".to_string(),
            (None, Some((_, Content::Blank))) => "is missing or empty".to_string(),
            (None, Some((_, Content::Unreadable(error)))) => format!("is unreadable ({error})"),
            (None, Some(_)) => "holds another data directory".to_string(),
        };
        let path = copy.map_or(dir.path.as_path(), |(path, _)| path);
        lost.push(LostDirectory {
            id: dir.id.clone(),
            path: path.to_path_buf(),
            reason,
        });
    }
    lost
}

/// The configured paths of the `lost` directories, followed by those that earlier startups have left vacant.
fn find_vacant(
    old: &Manifest,
    lost: &[LostDirectory],
    found: &[(PathBuf, Content)],
) -> Vec<PathBuf> {
    let is_newly_vacant = |dir: &&DirectoryRef| {
        lost.iter().any(|lost| lost.id == dir.id) && found.iter().any(|(path, _)| *path == dir.path)
    };
    let newly_vacant = old.directories.iter().filter(is_newly_vacant);
    let paths = newly_vacant.map(|dir| &dir.path).chain(&old.vacant_paths);
    paths.cloned().collect()
}

/// A wrong path, missing permissions or a resource shortage must not cost a node its replicas.
fn is_disk_failure(error: &io::Error) -> bool {
    ResourceShortage::of(error).is_none() && error.kind() != ErrorKind::NotADirectory
}

fn unusable(path: &Path, error: io::Error) -> StartError {
    let path = path.to_path_buf();
    StartError::Unusable { path, error }
}

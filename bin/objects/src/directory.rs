//! A store in a local directory, which the processes of one user on one machine may share.
//!
//! An object is flushed under a temporary name, and then renamed under an exclusive lock on its directory. Its ETag is the SHA-256
//! of its content; a range read has none.

use crate::backend::{Backend, Error, Result, checked_length};
use async_trait::async_trait;
use aws_lc_rs::digest;
use bytes::Bytes;
use millrace_common::dirs;
use millrace_common::failure::Failure;
use millrace_rt::fs::unless_missing;
use millrace_tier::store::{ETag, KEYS_PER_REQUEST_MAX, Precondition, Progress};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A blocking call cannot be cancelled, so this also bounds the buffers that a stalled disk holds.
const CALLS_MAX: usize = 8;
const TEMPORARY_PREFIX: &str = ".upload-";
/// A listing removes older temporary files, which a crash has left.
const TEMPORARY_AGE_MAX: Duration = Duration::from_secs(3600);
const ADVICE: &str = "Make the directory writable for this user, or choose another --tier-url.";

pub(crate) struct Directory {
    root: PathBuf,
    calls: Arc<Semaphore>,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        let cause = error.to_string();
        match error.kind() {
            ErrorKind::PermissionDenied => Error::Rejected {
                cause,
                advice: ADVICE,
            },
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::Full(cause),
            _ => Error::Unavailable(cause),
        }
    }
}

impl Directory {
    pub fn new(root: &Path) -> Directory {
        Directory {
            root: root.to_owned(),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }

    pub fn create(root: &Path) -> std::result::Result<(), Failure> {
        let is_object = |name: &str| {
            ["catalog", "cluster", "probe", "topics"].contains(&name)
                || name.starts_with(TEMPORARY_PREFIX)
        };
        dirs::create_private(root, is_object).map_err(|error| {
            Failure::new(format!(
                "tier-url: cannot create {}: {error}",
                root.display()
            ))
            .with_advice(ADVICE)
        })
    }

    /// Passes the root to `call`, on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Path) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = Arc::clone(&self.calls)
            .acquire_owned()
            .await
            .expect("it is never closed");
        let root = self.root.clone();
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let result = call(&root);
            // A missing store must not pass for an empty one.
            fs::metadata(&root)
                .map_err(|error| Error::Unavailable(format!("{}: {error}", root.display())))?;
            result
        });
        task.await
            .map_err(|error| Error::Unavailable(error.to_string()))?
    }

    fn path(&self, key: &str) -> Result<PathBuf> {
        if key.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return Err(Error::Unavailable(format!("{key:?} is not a valid key")));
        }
        Ok(self.root.join(key))
    }
}

#[async_trait]
impl Backend for Directory {
    async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        _: Progress,
    ) -> Result<(Bytes, ETag)> {
        let path = self.path(key)?;
        self.blocking(move |_| {
            if let Some(range) = range {
                return Ok((read(&path, range)?, ETag::new()));
            }
            let content = read(&path, 0..u64::MAX)?;
            // The caller may rely on this version before its writer has flushed the rename.
            unless_missing(File::open(parent(&path)))?
                .ok_or(Error::NotFound)?
                .sync_all()?;
            Ok((content.clone(), etag(&content)))
        })
        .await
    }

    async fn put(
        &self,
        key: &str,
        body: Bytes,
        condition: Precondition,
        _: Progress,
    ) -> Result<ETag> {
        let path = self.path(key)?;
        self.blocking(move |root| {
            let temporary = path.with_file_name(format!(
                "{TEMPORARY_PREFIX}{}",
                uuid::Uuid::new_v4().simple()
            ));
            let stored = write(root, &temporary, &body)
                .and_then(|()| publish(&temporary, &path, &condition));
            if stored.is_err() {
                unless_missing(fs::remove_file(&temporary))?;
            }
            // Nothing uses the ETag of a part, and hashing it would take most of an upload's CPU time.
            stored.map(|()| {
                if condition == Precondition::None {
                    ETag::new()
                } else {
                    etag(&body)
                }
            })
        })
        .await
    }

    async fn list(&self, directory: &str, after: &str) -> Result<Vec<String>> {
        let (path, directory, after) = (
            self.path(directory)?,
            directory.to_owned(),
            after.to_owned(),
        );
        self.blocking(move |_| {
            let mut keys = BTreeSet::new();
            collect_keys(&path, &directory, &after, &mut keys)?;
            Ok(Vec::from_iter(keys))
        })
        .await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<()> {
        let paths = keys
            .iter()
            .map(|key| self.path(key))
            .collect::<Result<Vec<_>>>()?;
        self.blocking(move |root| {
            for path in &paths {
                unless_missing(unlink(path))?;
            }
            for directory in BTreeSet::from_iter(paths.iter().map(|path| parent(path))) {
                remove_if_empty(root, directory)?;
            }
            Ok(())
        })
        .await
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("the path is below the root")
}

fn etag(body: &[u8]) -> ETag {
    let hash = digest::digest(&digest::SHA256, body);
    String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")))
}

/// As in S3, the range may extend beyond the object.
fn read(path: &Path, range: Range<u64>) -> Result<Bytes> {
    let file = unless_missing(File::open(path))?.ok_or(Error::NotFound)?;
    let range = range.start..range.end.min(file.metadata()?.len());
    let mut content = vec![0; checked_length(&range)?];
    file.read_exact_at(&mut content, range.start)?;
    Ok(content.into())
}

fn write(root: &Path, path: &Path, body: &[u8]) -> Result<()> {
    let directories = Vec::from_iter(
        parent(path)
            .ancestors()
            .take_while(|directory| *directory != root),
    );
    // Keeps `remove_if_empty` away until the file exists.
    let tree = File::open(root)?;
    tree.lock_shared()?;
    for directory in directories.iter().rev() {
        match fs::DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created?,
        }
    }
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    drop(tree);
    file.write_all(body)?;
    file.sync_all()?;
    // Also the existing ones: a concurrent write may not have flushed them yet.
    for directory in directories {
        File::open(parent(directory))?.sync_all()?;
    }
    Ok(())
}

fn publish(temporary: &Path, path: &Path, condition: &Precondition) -> Result<()> {
    let directory = File::open(parent(path))?;
    directory.lock()?;
    let holds = match condition {
        Precondition::None => true,
        Precondition::Absent => !path.try_exists()?,
        Precondition::Matches(expected) => match read(path, 0..u64::MAX) {
            Err(Error::NotFound) => false,
            content => etag(&content?) == *expected,
        },
    };
    if !holds {
        return Err(Error::PreconditionFailed);
    }
    fs::rename(temporary, path)?;
    directory.unlock()?;
    Ok(directory.sync_all()?)
}

/// Under the lock, so that a swap cannot bring back what was deleted after its comparison.
fn unlink(path: &Path) -> io::Result<()> {
    let directory = File::open(parent(path))?;
    directory.lock()?;
    fs::remove_file(path)
}

/// Removes `directory` and its ancestors below `root` while they are empty, and flushes the first that remains.
fn remove_if_empty(root: &Path, mut directory: &Path) -> io::Result<()> {
    let tree = File::open(root)?;
    tree.lock()?;
    while directory != root {
        match unless_missing(fs::remove_dir(directory)) {
            Ok(_) => directory = parent(directory),
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => break,
            Err(error) => return Err(error),
        }
    }
    let remaining = File::open(directory)?;
    drop(tree);
    remaining.sync_all()
}

/// Keeps the lowest keys after `after` in `keys`.
fn collect_keys(
    path: &Path,
    directory: &str,
    after: &str,
    keys: &mut BTreeSet<String>,
) -> io::Result<()> {
    for entry in unless_missing(fs::read_dir(path))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let key = format!("{directory}/{name}");
        if name.starts_with(TEMPORARY_PREFIX) {
            unless_missing(remove_if_abandoned(&entry))?;
        } else if entry.file_type()?.is_dir() {
            collect_keys(&entry.path(), &key, after, keys)?;
        } else if key.as_str() > after {
            keys.insert(key);
            if keys.len() > KEYS_PER_REQUEST_MAX {
                keys.pop_last();
            }
        }
    }
    Ok(())
}

fn remove_if_abandoned(entry: &fs::DirEntry) -> io::Result<()> {
    if entry
        .metadata()?
        .modified()?
        .elapsed()
        .is_ok_and(|age| age > TEMPORARY_AGE_MAX)
    {
        fs::remove_file(entry.path())?;
    }
    Ok(())
}

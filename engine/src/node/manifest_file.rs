//! Writes the manifest of a running node, in the format of the cluster's feature level.
//!
//! The manifest's format is the only thing that makes an older release reject a data directory: a
//! journal in a newer format looks empty to it. The format therefore rises durably before any
//! shard sees the new level, and it never falls.

use futures_lite::future::BoxedLocal;
use millrace_meta::{DiskFormat, FeatureLevel, MetaHandle};
use millrace_rt::{self as rt, Class, Semaphore};
use millrace_storage::manifest::Manifest;
use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// Metadata changes within this time share one write of the manifest.
const METADATA_VERSION_DELAY: Duration = Duration::from_secs(1);

/// The only writer of `manifest.json` while the node runs.
pub(super) struct ManifestFile {
    data_dir: PathBuf,
    /// The highest level that this directory has seen.
    level: Cell<FeatureLevel>,
    /// The level may rise while startup or shutdown is writing the file.
    lock: Semaphore,
}

impl ManifestFile {
    /// `found` is the manifest that the directory had at startup, if any.
    pub fn new(data_dir: &Path, found: Option<&Manifest>) -> Rc<ManifestFile> {
        Rc::new(ManifestFile {
            data_dir: data_dir.to_path_buf(),
            level: Cell::new(found.map_or(FeatureLevel::V0, Manifest::feature_level)),
            lock: Semaphore::new(1),
        })
    }

    /// Keeps the manifest's metadata version recent. A single node has no other way to tell a metadata file that has lost its end from a
    /// torn write, and would discard the records of the topics that were created there.
    pub fn follow_metadata(self: &Rc<Self>, meta: &MetaHandle) {
        let (file, pending) = (Rc::downgrade(self), Rc::new(Cell::new(None)));
        meta.subscribe(move |image| {
            if pending.replace(Some(image.version)).is_some() {
                return;
            }
            let (file, pending) = (file.clone(), pending.clone());
            rt::spawn(Class::Background, async move {
                rt::sleep(METADATA_VERSION_DELAY).await;
                let (Some(file), Some(version)) = (file.upgrade(), pending.take()) else {
                    return;
                };
                if let Err(error) = file.raise_metadata_version(version).await {
                    tracing::warn!(%error, "cannot record the metadata version in the manifest; the next change retries");
                }
            });
        });
    }

    async fn raise_metadata_version(&self, metadata: u64) -> io::Result<()> {
        let _exclusive = self.lock.acquire(1).await;
        match Manifest::read(&self.data_dir).await? {
            Some(stored) if stored.metadata < metadata => {
                Manifest { metadata, ..stored }.write(&self.data_dir).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Replaces the manifest durably.
    pub async fn write(&self, manifest: &Manifest) -> io::Result<()> {
        let _exclusive = self.lock.acquire(1).await;
        let manifest = manifest.clone().at_level(self.level.get());
        manifest.write(&self.data_dir).await
    }
}

impl DiskFormat for ManifestFile {
    fn raise(self: Rc<Self>, level: FeatureLevel) -> BoxedLocal<io::Result<()>> {
        Box::pin(async move {
            let _exclusive = self.lock.acquire(1).await;
            if level <= self.level.get() {
                return Ok(());
            }
            // A new directory gets its first manifest later in startup.
            if let Some(manifest) = Manifest::read(&self.data_dir).await? {
                manifest.at_level(level).write(&self.data_dir).await?;
            }
            self.level.set(level);
            Ok(())
        })
    }
}

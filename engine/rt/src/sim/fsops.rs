//! The simulated implementation of `rt::fs`.
//!
//! Each operation takes the same steps as the real one, with a delay before each, so a crash can occur between any two.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::super::file::OpenOptions;
use super::super::fs::{DirEntry, Space, Stat, parent, tmp_name};
use super::core::Core;
use super::disk::{Disk, Entry, FaultOp, errno};
use super::{MachineId, SimFile};

/// The simulated file system of the calling task's node.
pub(crate) struct SimFs {
    core: Rc<Core>,
}

impl SimFs {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        SimFs { core }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.core.with_disk(self.core.node(), |d| d.is_read_only)
    }

    /// Performs one step: waits for its delay, then applies its effect unless the node crashed meanwhile.
    async fn step<T>(&self, f: impl FnOnce(&mut Disk) -> io::Result<T>) -> io::Result<T> {
        let node = self.core.node();
        let life = self.core.with_disk(node, |d| d.incarnation);
        self.core.disk_delay(self.core.cfg.metadata).await;
        self.step_at(node, life, f)
    }

    fn step_at<T>(
        &self,
        node: MachineId,
        life: u32,
        f: impl FnOnce(&mut Disk) -> io::Result<T>,
    ) -> io::Result<T> {
        self.core.with_disk(node, |d| {
            if d.incarnation == life {
                f(d)
            } else {
                Err(errno(libc::EIO))
            }
        })
    }

    /// Writes `content` at `off`, as a single write.
    async fn step_write(&self, path: &Path, off: Option<u64>, content: &[u8]) -> io::Result<()> {
        let node = self.core.node();
        let (life, ino, ticket) = self.core.with_disk(node, |d| {
            let ino = d.file(path)?;
            let off = off.unwrap_or_else(|| d.len(ino));
            io::Result::Ok((d.incarnation, ino, d.begin_write(ino, off, content)))
        })?;
        self.core.disk_delay(self.core.cfg.write).await;
        let random = self.core.chance_ppm(self.core.cfg.write_error_ppm);
        self.step_at(node, life, |d| {
            match (d.fault(FaultOp::Write, ino), random) {
                (Some(e), _) => {
                    d.abort_write(&self.core, ino, ticket);
                    Err(e)
                }
                (None, true) => {
                    d.abort_write(&self.core, ino, ticket);
                    Err(errno(libc::EIO))
                }
                (None, false) => d.end_write(ino, ticket, false),
            }
        })
    }

    async fn step_sync(&self, path: &Path) -> io::Result<()> {
        let o = OpenOptions::new().write(true);
        SimFile::open(self.core.clone(), path, o)
            .await?
            .sync()
            .await
    }

    pub(crate) async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.create_dirs(path, true).await
    }

    async fn create_dirs(&self, path: &Path, durably: bool) -> io::Result<()> {
        let mut missing: Vec<PathBuf> = Vec::new();
        let mut at = path;
        loop {
            match self.step(|d| d.lookup(at)).await? {
                Some(Entry::Dir(_)) => break,
                Some(Entry::File(_)) => return Err(errno(libc::EEXIST)),
                None => missing.push(at.to_owned()),
            }
            at = parent(at);
        }
        for dir in missing.into_iter().rev() {
            match self.step(|d| d.create_dir(&dir)).await {
                Ok(()) => {}
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
                Err(e) => return Err(e),
            }
            if durably {
                self.step(|d| d.sync_dir(parent(&dir))).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn create_missing(
        &self,
        files: &[(PathBuf, Vec<u8>)],
    ) -> io::Result<Vec<bool>> {
        let mut created = Vec::with_capacity(files.len());
        for (path, content) in files {
            self.create_dirs(parent(path), false).await?;
            let new = self.step(|d| match d.lookup(path)? {
                Some(_) => Ok(false),
                None => d
                    .descriptor()
                    .and_then(|()| d.create_file(path))
                    .map(|_| true),
            });
            let new = new.await?;
            if new {
                self.step_write(path, Some(0), content).await?;
            }
            created.push(new);
        }
        Ok(created)
    }

    pub(crate) async fn read(&self, path: &Path, max: u64) -> io::Result<Vec<u8>> {
        self.step_read(path, |len| {
            if len > max {
                Err(io::ErrorKind::FileTooLarge.into())
            } else {
                Ok(len as usize)
            }
        })
        .await
    }

    pub(crate) async fn read_beginnings(
        &self,
        paths: &[PathBuf],
        len: usize,
    ) -> Vec<io::Result<Vec<u8>>> {
        let mut read = Vec::with_capacity(paths.len());
        for path in paths {
            read.push(self.step_read(path, |_| Ok(len)).await);
        }
        read
    }

    /// Reads from a file. `wanted` computes the number of bytes from its length.
    async fn step_read(
        &self,
        path: &Path,
        wanted: impl FnOnce(u64) -> io::Result<usize>,
    ) -> io::Result<Vec<u8>> {
        self.core.disk_delay(self.core.cfg.read).await;
        let random = self.core.chance_ppm(self.core.cfg.read_error_ppm);
        self.step(|d| {
            let ino = d.file(path)?;
            d.descriptor()?;
            if let Some(e) = d.fault(FaultOp::Read, ino) {
                return Err(e);
            }
            let len = wanted(d.len(ino))?;
            if random || d.has_bad_sector(ino, 0, len) {
                return Err(errno(libc::EIO));
            }
            Ok(d.read(ino, 0, len))
        })
        .await
    }

    pub(crate) async fn write_atomic(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let tmp = tmp_name(path)?;
        self.step(|d| {
            d.descriptor()?;
            match d.lookup(&tmp)? {
                Some(Entry::File(f)) => d.set_len(f, 0),
                Some(Entry::Dir(_)) => Err(errno(libc::EISDIR)),
                None => d.create_file(&tmp).map(|_| ()),
            }
        })
        .await?;
        self.step_write(&tmp, Some(0), content).await?;
        self.step_sync(&tmp).await?;
        self.step(|d| d.rename(&tmp, path)).await?;
        self.step(|d| d.sync_dir(parent(path))).await
    }

    pub(crate) async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step(|d| d.rename(from, to)).await
    }

    pub(crate) async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.step(|d| d.remove_file(path)).await
    }

    pub(crate) async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.step(|d| d.remove_dir_all(path)).await
    }

    pub(crate) async fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let entries = self.step(|d| d.descriptor().and_then(|()| d.list(path)));
        let entries = entries.await?;
        let entries = entries.into_iter().map(|(name, e, len)| DirEntry {
            name: name.to_string_lossy().into_owned(),
            is_dir: matches!(e, Entry::Dir(_)),
            len,
        });
        Ok(entries.collect())
    }

    pub(crate) async fn exists(&self, path: &Path) -> io::Result<bool> {
        self.step(|d| Ok(d.lookup(path)?.is_some())).await
    }

    pub(crate) async fn stat(&self, path: &Path) -> io::Result<Stat> {
        self.step(|d| {
            let ino = d.file(path)?;
            Ok(Stat {
                len: d.len(ino),
                links: d.links(ino),
            })
        })
        .await
    }

    pub(crate) async fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        self.step(|d| d.file(path).map(|ino| *d.modified_ms(ino)))
            .await
    }

    pub(crate) async fn set_modified_ms(&self, path: &Path, ms: i64) -> io::Result<()> {
        self.step(|d| d.file(path).map(|ino| *d.modified_ms(ino) = ms))
            .await
    }

    pub(crate) async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.step(|d| d.sync_dir(path)).await
    }

    pub(crate) async fn sync_file_system(&self, path: &Path) -> io::Result<()> {
        let node = self.core.node();
        let (life, point) = self
            .core
            .with_disk(node, |d| (d.incarnation, d.sync_point()));
        self.core.disk_delay(self.core.cfg.sync).await;
        let random = self.core.chance_ppm(self.core.cfg.sync_error_ppm);
        self.step_at(node, life, |d| {
            let dir = d.dir(path)?;
            d.descriptor()?;
            d.sync_all(&self.core, dir, point, random)
        })
    }

    pub(crate) async fn space(&self, path: &Path) -> io::Result<Space> {
        self.step(|d| match d.lookup(path)? {
            Some(entry) => Ok(d.space(entry)),
            None => Err(errno(libc::ENOENT)),
        })
        .await
    }

    pub(crate) async fn append_sync(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let empty = self
            .step(|d| {
                d.descriptor()?;
                match d.lookup(path)? {
                    Some(Entry::File(f)) => Ok(d.len(f) == 0),
                    Some(Entry::Dir(_)) => Err(errno(libc::EISDIR)),
                    None => d.create_file(path).map(|_| true),
                }
            })
            .await?;
        if empty {
            self.step(|d| d.sync_dir(parent(path))).await?;
        }
        self.step_write(path, None, content).await?;
        self.step_sync(path).await
    }

    pub(crate) async fn truncate_sync(&self, path: &Path, len: u64) -> io::Result<()> {
        self.step(|d| {
            let ino = d.file(path)?;
            d.set_len(ino, len)
        })
        .await?;
        self.step_sync(path).await
    }
}

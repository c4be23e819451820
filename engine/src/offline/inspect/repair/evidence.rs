//! Backs up the files that a repair replaces to `repair-evidence/`, in one directory per repair.
//! Each data directory keeps the backups of its own files.
//!
//! A file is changed only after its backup is durable.

use millrace_base::unreadable::LossyFile;
use millrace_rt::fs::unless_missing;
use millrace_rt::{self as rt, DirectBuf, File, OpenOptions};
use millrace_types::limits::IO_BYTES_MAX;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const ROOT: &str = "repair-evidence";

pub struct Evidence {
    data_dirs: Vec<PathBuf>,
    /// In the first data directory.
    dir: PathBuf,
}

impl Evidence {
    /// Chooses a directory in the first of `data_dirs`, named after the time. The first backup creates it.
    pub async fn begin(data_dirs: &[PathBuf]) -> io::Result<Evidence> {
        let root = data_dirs[0].join(ROOT);
        let mut at = rt::wall_ms();
        while rt::fs::exists(&root.join(at.to_string())).await? {
            at += 1;
        }
        let folder = root.join(at.to_string());

        Ok(Evidence {
            data_dirs: data_dirs.to_vec(),
            dir: folder,
        })
    }

    pub fn set_data_dirs(&mut self, data_dirs: &[PathBuf]) {
        self.data_dirs = data_dirs.to_vec();
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of the copy of `file`: the same path inside the directory.
    async fn backup_path(&self, file: &Path) -> io::Result<PathBuf> {
        let name = self.dir.file_name().expect("named after the time");
        let within = self.data_dirs.iter().find_map(|data_dir| {
            let below = file.strip_prefix(data_dir).ok()?;
            Some(data_dir.join(ROOT).join(name).join(below))
        });
        let to = match within {
            Some(to) => to,
            // Journals on another device are distinguished by their directory.
            None => {
                let parts: Vec<_> = file.iter().collect();
                let last = parts.iter().skip(parts.len().saturating_sub(2));
                self.dir.join("journal").join(last.collect::<PathBuf>())
            }
        };
        rt::fs::create_dir_all(&self.dir).await?;
        if let Some(parent) = to.parent() {
            rt::fs::create_dir_all(parent).await?;
        }
        Ok(to)
    }

    /// Copies a file durably, with noise for its unreadable blocks. A missing file needs no copy.
    pub async fn copy(&self, file: &Path) -> io::Result<()> {
        let Some(from) = unless_missing(LossyFile::open(file).await)? else {
            return Ok(());
        };
        let to_path = self.backup_path(file).await?;
        if rt::fs::exists(&to_path).await? {
            return from.file.close().await; // the first copy is the original
        }
        let options = OpenOptions::new().read(true).write(true).create(true);
        let to = File::open(&to_path, options).await?;
        let mut position = 0;
        loop {
            let bytes = from.read(position, IO_BYTES_MAX).await?;
            if bytes.is_empty() {
                break;
            }
            let buf = DirectBuf::padded(&bytes);
            to.write_at(Rc::new(buf), position).await?;
            position += bytes.len() as u64;
            if bytes.len() < IO_BYTES_MAX {
                break;
            }
        }
        to.truncate(position).await?;
        to.sync().await?;
        if let Some(parent) = to_path.parent() {
            rt::fs::sync_dir(parent).await?;
        }
        to.close().await?;
        from.file.close().await
    }

    /// Copies all files of a directory.
    pub async fn copy_all(&self, dir: &Path) -> io::Result<()> {
        let entries = rt::fs::list_if_exists(dir).await?;
        for entry in entries.iter().filter(|e| !e.is_dir) {
            self.copy(&dir.join(&entry.name)).await?;
        }
        Ok(())
    }

    /// Moves a directory here. Returns false if it is on another file system, where it stays.
    pub async fn take(&self, dir: &Path) -> io::Result<bool> {
        let to = self.backup_path(dir).await?;
        match rt::fs::rename(dir, &to).await {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => return Ok(false),
            Err(error) => return Err(error),
        }
        if let Some(parent) = to.parent() {
            rt::fs::sync_dir(parent).await?;
        }
        if let Some(parent) = dir.parent() {
            rt::fs::sync_dir(parent).await?;
        }
        Ok(true)
    }
}

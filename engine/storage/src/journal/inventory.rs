//! Records which files a journal has, because the loss of its newest commits would otherwise look like its end.
//!
//! Each file has an empty *marker* beside it, named `<number>.size-<bytes>`. The marker is created before the file's first commit and
//! removed before the file. It needs no disk blocks, so a journal can still shrink on a full disk. Older releases ignore markers.

use millrace_rt::fs::{DirEntry, unless_missing};
use millrace_rt::{self as rt, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// A journal file that is missing or truncated, or has lost the journal's last commits.
#[derive(Clone, Debug)]
pub struct LostFile {
    pub path: PathBuf,
    /// What is wrong, as a predicate of the path.
    pub reason: String,
}

fn marker_path(file: &Path, bytes: u64) -> PathBuf {
    file.with_extension(format!("size-{bytes}"))
}

async fn sync_parent(file: &Path) -> io::Result<()> {
    rt::fs::sync_dir(file.parent().expect("a journal file is in a directory")).await
}

/// Durably records a file, whose name and size must already be durable.
pub async fn add(file: &Path, bytes: u64) -> io::Result<()> {
    let options = OpenOptions::new().read(true).write(true).create(true);
    File::open(&marker_path(file, bytes), options)
        .await?
        .close()
        .await?;
    sync_parent(file).await
}

/// Whether `file` is a journal file whose marker is among `entries`, which proves that its size is durable.
pub fn is_recorded(file: &DirEntry, entries: &[DirEntry]) -> bool {
    let marker = marker_path(Path::new(&file.name), file.len);
    file.name.ends_with(".journal") && entries.iter().any(|entry| marker == Path::new(&entry.name))
}

/// Deletes a file and its marker, if it has one.
pub async fn remove(file: &Path, bytes: u64) -> io::Result<()> {
    if unless_missing(rt::fs::remove_file(&marker_path(file, bytes)).await)?.is_some() {
        sync_parent(file).await?;
    }
    rt::fs::remove_file(file).await
}

/// Compares the files of the journal in `dir` with their markers.
pub async fn lost_files(dir: &Path) -> io::Result<Vec<LostFile>> {
    let entries = rt::fs::list_dir(dir).await?;
    let check = |marker: &str| {
        let (stem, bytes) = marker.split_once(".size-")?;
        let (name, bytes) = (format!("{stem}.journal"), bytes.parse::<u64>().ok()?);
        let reason = match entries.iter().find(|entry| entry.name == name) {
            None => "is missing".to_string(),
            Some(file) if file.len < bytes => {
                format!("is truncated to {} of {bytes} bytes", file.len)
            }
            Some(_) => return None,
        };
        Some(LostFile {
            path: dir.join(name),
            reason,
        })
    };
    let mut lost: Vec<LostFile> = entries
        .iter()
        .filter_map(|entry| check(&entry.name))
        .collect();
    // A journal always has a file, with or without markers.
    if lost.is_empty() && !entries.iter().any(|entry| entry.name.ends_with(".journal")) {
        lost.push(LostFile {
            path: dir.to_path_buf(),
            reason: "has no journal files".to_string(),
        });
    }
    Ok(lost)
}

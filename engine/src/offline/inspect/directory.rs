//! Checks that a directory is a data directory that this user can read, before any of its files is verified.

use millrace_rt as rt;
use millrace_storage::manifest::DIRECTORY_FILE;
use std::io;
use std::path::{Path, PathBuf};

/// Subdirectories that are searched for the data directory that the user may have meant.
const SUBDIRECTORIES_MAX: usize = 64;
/// How far a partition's directory is below its data directory.
const ANCESTORS_MAX: usize = 2;

/// Checks that `dir` is a data directory. Creates nothing, so callers can run it before they take the lock.
///
/// # Errors
/// `NotFound` if no broker has used `dir`, and `PermissionDenied` if `dir` may not be searched.
pub async fn require_data_directory(dir: &Path) -> io::Result<()> {
    if is_further_directory(dir).await? {
        let reason = "this is not its node's first data directory: pass the one with manifest.json, which lists the others";
        return Err(io::Error::new(io::ErrorKind::NotFound, reason));
    }
    if !is_data_directory(dir).await? {
        let reason = format!("not a Millrace data directory: {}", advice(dir).await?);
        return Err(io::Error::new(io::ErrorKind::NotFound, reason));
    }
    Ok(())
}

/// # Errors
/// `NotFound` if no broker has used `dir`, and `PermissionDenied` if its manifest or metadata may not be read.
pub(super) async fn check(dir: &Path) -> io::Result<()> {
    require_data_directory(dir).await?;
    let paths = essential_files(dir);
    for (path, read) in paths.iter().zip(rt::fs::read_beginnings(&paths, 1).await) {
        // Other errors become findings later.
        if let Err(error) = read {
            check_permission(path, &error)?;
        }
    }
    Ok(())
}

/// Fails if `error` is a missing permission. That says nothing about the file, and must not be reported as corruption.
pub(super) fn check_permission(path: &Path, error: &io::Error) -> io::Result<()> {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return Ok(());
    }
    let reason = format!(
        "no permission to read {}: run the command as the owner of that file",
        path.display()
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
}

/// Whether `dir` is a data directory other than its node's first.
pub(crate) async fn is_further_directory(dir: &Path) -> io::Result<bool> {
    // The manifest comes first, so that a directory that cannot be searched is reported by that name.
    Ok(!exists(&dir.join("manifest.json")).await? && exists(&dir.join(DIRECTORY_FILE)).await?)
}

fn essential_files(dir: &Path) -> [PathBuf; 2] {
    [dir.join("manifest.json"), dir.join("meta/metadata")]
}

/// Includes one that has lost both essential files, or whose first startup was interrupted.
async fn is_data_directory(dir: &Path) -> io::Result<bool> {
    for path in essential_files(dir) {
        if exists(&path).await? {
            return Ok(true);
        }
    }
    Ok(exists(&dir.join("topics")).await? && exists(&dir.join("checkpoints")).await?)
}

async fn exists(path: &Path) -> io::Result<bool> {
    match rt::fs::exists(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        Err(error) => check_permission(path, &error).and(Err(error)),
        exists => exists,
    }
}

async fn advice(dir: &Path) -> io::Result<String> {
    if exists(&dir.join("meta.properties")).await? {
        return Ok("it is a log directory of Apache Kafka, which `millrace adopt` imports".into());
    }
    let entries = rt::fs::list_dir(dir).await?;
    let below = entries.iter().filter(|entry| entry.is_dir);
    let below = below.take(SUBDIRECTORIES_MAX).map(|e| dir.join(&e.name));
    let above = dir.ancestors().skip(1).take(ANCESTORS_MAX);
    for nearby in above.map(Path::to_owned).chain(below) {
        // One that cannot be searched is no suggestion.
        if is_data_directory(&nearby).await.is_ok_and(|is| is) {
            let shown = Some(nearby.as_path()).filter(|path| !path.as_os_str().is_empty());
            let shown = shown.unwrap_or(Path::new(".")).display();
            return Ok(format!("did you mean {shown}?"));
        }
    }
    Ok("it has no manifest.json; pass the broker's --data-dir".into())
}

//! Creates the broker's directories durably, and keeps other users out of them.
//!
//! Their directory entries are flushed before the engine uses them, so a power loss cannot remove a directory with acknowledged records.

use crate::config::{cluster_label, lost_disk};
use crate::host::ownership::this_user;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Name of the lock file in a data directory.
pub const LOCK_FILE: &str = "LOCK";

const GROUP_AND_OTHERS: u32 = 0o077;
/// Marks a directory that users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Whether an entry of a data directory is one of Millrace's.
pub fn is_data(name: &str) -> bool {
    const NAMES: [&str; 18] = [
        "accepted-losses.json",
        "adopt.json",
        "adopt.tmp",
        "checkpoint-parts",
        "checkpoints",
        "directory.json",
        "identity.json",
        "journal",
        "kerberos-replay-cache",
        "manifest.json",
        "meta",
        "pool",
        "repair-evidence",
        "set-aside",
        "swaps",
        "topics",
        cluster_label::FILE,
        lost_disk::FILE,
    ];
    NAMES.contains(&name) || name == LOCK_FILE || name.starts_with("scrub-")
}

/// Whether an entry of a journal directory is a journal, such as `g1-s0`.
pub fn is_journal(name: &str) -> bool {
    journal_generation(name).is_some()
}

/// The generation in the name of a journal's directory, such as `g1-s0`.
pub fn journal_generation(name: &str) -> Option<u64> {
    let (generation, _shard) = name.strip_prefix('g')?.split_once("-s")?;
    generation.parse().ok()
}

/// Creates a directory and what is missing above it, durably. Closes the directory to other users, also if it exists already.
///
/// `is_own` tells Millrace's entries by their names. In a directory that belongs to another user or has other entries, such as the
/// root of a volume or a home directory, only those entries are closed.
pub fn create_private(path: &Path, is_own: fn(&str) -> bool) -> io::Result<()> {
    create_and(path, &mut |dir| fs::File::open(dir)?.sync_all())?;
    // Some file systems have no modes, and a node must not lose access to its data over that.
    if let Err(error) = close(path, is_own) {
        tracing::warn!(
            "cannot close {} to other users: {error}; restrict it with chmod or the options of its mount",
            path.display()
        );
    }
    Ok(())
}

fn close(dir: &Path, is_own: fn(&str) -> bool) -> io::Result<()> {
    let of_dir = dir.metadata()?;
    if of_dir.mode() & GROUP_AND_OTHERS == 0 {
        return Ok(());
    }
    let mut is_shared = of_dir.uid() != this_user() || of_dir.mode() & STICKY != 0;
    let mut own = Vec::new();
    for entry in dir.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        let found = match entry.metadata() {
            Ok(found) => found,
            // A temporary file of another node in a bucket.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        if name.to_str().is_some_and(is_own) && found.uid() == this_user() && !found.is_symlink() {
            own.push((entry.path(), found));
        } else if name != "lost+found" {
            is_shared = true;
        }
    }
    if !is_shared {
        own = vec![(dir.to_owned(), of_dir)];
    }
    own.into_iter().try_for_each(|(path, found)| {
        fs::set_permissions(
            path,
            Permissions::from_mode(found.mode() & !GROUP_AND_OTHERS),
        )
    })
}

/// `sync` makes the names in a directory durable.
fn create_and(path: &Path, sync: &mut impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    let missing = match std::fs::create_dir(&path) {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_and(parent, sync)?;
            match std::fs::create_dir(&path) {
                // Another process was faster.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
                created => created?,
            }
            true
        }
        Err(_) if path.is_dir() => false,
        Err(error) => return Err(error),
    };
    match sync(parent) {
        // Somebody with more rights made it, not a start of ours that was cut short before this.
        Err(error) if !missing && error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_new_name_is_made_durable_in_its_parent_and_an_old_one_again() {
        let root = std::env::temp_dir().join(format!("millrace-dirs-{}", std::process::id()));
        let dir = root.join("a/b/c");
        let mut synced = Vec::new();
        create_and(&dir, &mut |parent| {
            assert!(parent.is_dir());
            synced.push(parent.to_owned());
            Ok(())
        })
        .unwrap();
        let expected = [
            root.parent().unwrap(),
            &root,
            &root.join("a"),
            &root.join("a/b"),
        ];
        assert_eq!(synced, expected);
        assert!(dir.is_dir());

        // The start that made it may have been killed before it could make it durable.
        let mut synced = Vec::new();
        create_and(&dir, &mut |parent| {
            synced.push(parent.to_owned());
            Ok(())
        })
        .unwrap();
        assert_eq!(synced, [root.join("a/b")]);

        let denied = |_: &Path| Err(io::ErrorKind::PermissionDenied.into());
        create_and(&dir, &mut { denied }).unwrap();
        create_and(&root.join("new"), &mut { denied }).unwrap_err();
        let full = |_: &Path| Err(io::ErrorKind::StorageFull.into());
        create_and(&dir, &mut { full }).unwrap_err();
        std::fs::write(root.join("file"), "x").unwrap();
        create_private(&root.join("file"), is_data).unwrap_err();
        create_private(&root.join("file/below"), is_data).unwrap_err();
        create_private(&dir.join("real"), is_data).unwrap();
        std::fs::remove_dir_all(&root).unwrap();
    }
}

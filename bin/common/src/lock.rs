//! The exclusive lock on a data directory. The file `LOCK` holds the owner's process ID. Dropping the lock or exiting releases it.

use crate::config::Config;
use crate::dirs::{self, LOCK_FILE};
use crate::failure::Failure;
use crate::host::data_dirs::{self, State};
use crate::host::ownership;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the kernel may take to clean up behind a holder that was killed: I/O under way ends first.
const DEAD_HOLDER_WAIT: Duration = Duration::from_secs(10);
const DEAD_HOLDER_POLL: Duration = Duration::from_millis(20);

/// Held for as long as the process serves.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

/// The owner of a lock, according to the lock file.
#[derive(Debug)]
pub enum LockOwner {
    Process(u32),
    Unknown,
}

/// The locks on all data directories of a node.
#[derive(Debug)]
pub struct NodeLocks {
    held: Vec<DirLock>,
    /// Directories that may be mount points without their disk. They get no lock file unless the engine takes them into use.
    deferred: Vec<PathBuf>,
}

impl NodeLocks {
    /// Locks the directories before the engine starts.
    pub fn acquire(config: &Config) -> Result<NodeLocks, Failure> {
        let mut locks = NodeLocks {
            held: vec![acquire(&config.data_dir)?],
            deferred: Vec::new(),
        };
        let states = data_dirs::states(&config.data_dir, &config.more_data_dirs);
        let used = states.iter().filter(|(_, state)| *state == State::Used);
        // A directory that looks new may then be the missing one, at another path.
        let is_any_missing = used.count() < data_dirs::recorded_others(&config.data_dir).len();
        for (dir, state) in states {
            match state {
                State::Used => locks.acquire_used(dir)?,
                State::New if !is_any_missing => locks.held.push(acquire(dir)?),
                State::New | State::Lost if is_held(dir) => {
                    return Err(locked_failure(dir, "another process"));
                }
                State::New | State::Lost => locks.deferred.push(dir.to_path_buf()),
            }
        }
        Ok(locks)
    }

    /// Locks the directories that the engine has taken into use since [`NodeLocks::acquire`]. Clients are already being served, so a
    /// failure is only logged.
    pub fn acquire_deferred(&mut self) {
        for dir in std::mem::take(&mut self.deferred) {
            if data_dirs::is_used(&dir) {
                match acquire(&dir) {
                    Ok(lock) => self.held.push(lock),
                    Err(failure) => tracing::warn!("{failure}"),
                }
            }
        }
    }

    /// A failing disk must not stop the node. Its directory is safe without a lock, as it is only served along with the first.
    fn acquire_used(&mut self, dir: &Path) -> Result<(), Failure> {
        match acquire(dir) {
            Ok(lock) => self.held.push(lock),
            Err(failure) if is_held(dir) => return Err(failure),
            Err(failure) => tracing::warn!("{failure}"),
        }
        Ok(())
    }
}

fn is_held(dir: &Path) -> bool {
    matches!(holder(dir), Ok(Some(_)))
}

/// Creates the directory where needed, closes it to other users and locks it.
pub fn acquire(dir: &Path) -> Result<DirLock, Failure> {
    dirs::create_private(dir, dirs::is_data).map_err(|error| {
        Failure::new(format!(
            "cannot create the data directory {}: {error}",
            dir.display()
        ))
        .with_advice("Create it for this user, or choose another --data-dir.")
    })?;
    let failed = |error: io::Error| {
        if error.raw_os_error() == Some(libc::EACCES) {
            let file = dir.join(LOCK_FILE);
            let denied = if file.exists() { &file } else { dir };
            let (what, advice) = ownership::explain(denied, &[dir]);
            return Failure::new(format!("cannot lock the data directory: {what}"))
                .with_advice(advice);
        }
        Failure::new(format!("cannot lock the data directory {}: {error}", dir.display()))
            .with_advice("Check that this user can write to the directory, and that its file system supports locks (NFS may \
                   not).")
    };
    let deadline = Instant::now() + DEAD_HOLDER_WAIT;
    loop {
        match try_acquire(dir).map_err(failed)? {
            Ok(lock) => return Ok(lock),
            Err(LockOwner::Process(pid)) if is_alive(pid) => {
                return Err(locked_failure(dir, &format!("process {pid}")));
            }
            Err(_) if Instant::now() >= deadline => {
                return Err(locked_failure(dir, "another process"));
            }
            Err(_) => std::thread::sleep(DEAD_HOLDER_POLL),
        }
    }
}

fn locked_failure(dir: &Path, who: &str) -> Failure {
    Failure::new(format!(
        "the data directory {} is in use by {who}",
        dir.display()
    ))
    .with_advice("Stop that broker first. A second broker needs another --data-dir.")
}

fn try_acquire(dir: &Path) -> io::Result<Result<DirLock, LockOwner>> {
    let mut options = std::fs::OpenOptions::new();
    let mut file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(dir.join(LOCK_FILE))?;
    match file.try_lock() {
        Ok(()) => {
            file.set_len(0)?;
            file.rewind()?;
            writeln!(file, "{}", std::process::id())?;
            Ok(Ok(DirLock { _file: file }))
        }
        Err(TryLockError::WouldBlock) => read_owner(&file).map(Err),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Who holds the lock, without taking it for longer than the question; creates nothing.
pub fn holder(dir: &Path) -> io::Result<Option<LockOwner>> {
    let file = match File::open(dir.join(LOCK_FILE)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(None),
        Err(TryLockError::WouldBlock) => read_owner(&file).map(Some),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn read_owner(file: &File) -> io::Result<LockOwner> {
    let pid = io::read_to_string(file.take(32))?.trim().parse();
    Ok(pid.map_or(LockOwner::Unknown, LockOwner::Process))
}

fn is_alive(pid: u32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else {
        // Gone, or hidden from us: then the lock itself says before long whether it is held.
        return false;
    };
    // The state follows the name in parentheses; a zombie holds nothing any more.
    stat.rsplit_once(')').is_some_and(|(_, rest)| {
        !matches!(rest.trim_start().chars().next(), None | Some('Z' | 'X'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_holder_is_refused_until_the_first_lets_go() {
        let dir = std::env::temp_dir().join(format!("millrace-lock-{}", std::process::id()));
        let first = acquire(&dir).unwrap();
        let message = acquire(&dir).unwrap_err().to_string();
        assert!(
            message.contains(&format!("in use by process {}", std::process::id())),
            "{message}"
        );
        assert!(
            matches!(holder(&dir).unwrap(), Some(LockOwner::Process(pid)) if pid == std::process::id())
        );
        drop(first);
        assert!(holder(&dir).unwrap().is_none());
        drop(acquire(&dir).unwrap());
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn this_process_is_alive_and_an_impossible_one_is_not() {
        assert!(is_alive(std::process::id()));
        assert!(!is_alive(u32::MAX));
    }
}

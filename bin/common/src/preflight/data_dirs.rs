//! Checks the data directories of a node with several disks.
//!
//! The engine decides whether a node can start without a directory that it has used, so a fault there is only a warning. Nothing is written
//! to a lost directory, which may be a mount point without its disk.

use crate::config::Config;
use crate::dirs::LOCK_FILE;
use crate::host::data_dirs::{ITEM, State, is_used, misplaced_first, recorded_others, states};
use crate::host::{Finding, Severity, disk, ownership};
use crate::user_input::IN_USE;
use millrace_engine::api::{EngineConfig, check_data_dirs};
use millrace_rt as rt;
use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The findings for the directories other than the first, and for the list as a whole.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let mut all = Vec::new();
    let others = states(&config.data_dir, &config.more_data_dirs);
    for (index, (dir, state)) in others.into_iter().enumerate() {
        if let Some(misplaced) = misplaced_first(dir) {
            all.push(misplaced);
        } else if state == State::Lost {
            all.push(lost(dir, "is missing, empty or unreadable"));
        } else {
            let room = disk::SpaceRequirement {
                bytes: super::disk_bytes_min(config, index + 1),
                used: state == State::Used,
            };
            all.extend(disk_findings(dir, room));
            all.extend(ownership::finding(dir, None));
        }
    }
    // Directories are identified by their contents, so one at a new path stands for a recorded one.
    let recorded = recorded_others(&config.data_dir);
    if config.more_data_dirs.len() < recorded.len() {
        let is_listed = |dir: &PathBuf| {
            let mut listed = config.more_data_dirs.iter();
            listed.any(|own| std::path::absolute(own).is_ok_and(|own| own == *dir))
        };
        let unlisted = recorded.iter().filter(|dir| !is_listed(dir));
        all.extend(unlisted.map(|dir| lost(dir, "was in use, but is not listed in --data-dir")));
    }
    all.extend(shared_device(config));
    all.extend(too_few_shards(config));
    all
}

/// What the engine would find in the data directories at startup. Changes nothing.
pub fn startup_findings(config: &Config) -> Vec<Finding> {
    let mut engine = EngineConfig::new(config.data_dir.clone());
    engine.more_data_dirs.clone_from(&config.more_data_dirs);
    engine.journal_dir.clone_from(&config.journal_dir);
    engine.accepts_lost_data_dirs = config.replace_lost_disk;
    let report = match rt::run_one(check_data_dirs(&engine)) {
        Ok(Ok(report)) => report,
        Ok(Err(error)) => {
            let advice = "Check the path of each --data-dir, and that its disk is mounted.";
            return vec![Finding::fatal(ITEM, error.to_string(), advice)];
        }
        Err(error) => {
            let value = format!("the contents were not checked: cannot start an executor: {error}");
            return vec![Finding::warning(
                ITEM,
                value,
                "Check the memlock and nofile limits.",
            )];
        }
    };
    let mut all = Vec::new();
    if let Some(loss) = report.loss {
        let advice = "Unless that is intended, mount the disk and give it as a --data-dir.";
        all.push(Finding::warning(ITEM, loss, advice));
    }
    // The probe of the first directory has succeeded.
    for dir in report.intact.iter().skip(1) {
        if let Err(error) = check_writable(dir) {
            let value = format!("cannot write to {}: {error}", dir.display());
            let advice = "Make the directory writable. If its disk has failed, start without that --data-dir.";
            all.push(Finding::fatal(ITEM, value, advice));
        }
    }
    all
}

fn check_writable(dir: &Path) -> io::Result<()> {
    let path = CString::new(dir.as_os_str().as_bytes())?;
    // SAFETY: `path` is a C string that outlives the call.
    if unsafe { libc::access(path.as_ptr(), libc::W_OK) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

fn disk_findings(dir: &Path, room: disk::SpaceRequirement) -> Vec<Finding> {
    let mut all = disk::findings(ITEM, dir, room);
    for finding in &mut all {
        if finding.item != ITEM {
            finding.value += &format!(" in {}", dir.display());
        }
        if room.used && finding.severity == Severity::Fatal {
            finding.severity = Severity::Warning;
        }
    }
    all
}

fn lost(dir: &Path, why: &str) -> Finding {
    Finding::warning(
        ITEM,
        format!("{} {why}", dir.display()),
        "Check that its disk is mounted. Without the directory, the node only starts if other nodes have its records, or with \
         --replace-lost-disk.",
    )
}

/// Reports a first directory that must not be written to, because the node's metadata is elsewhere.
pub(super) fn wrong_first(config: &Config) -> Option<Finding> {
    let first = &config.data_dir;
    if first.join(IN_USE).exists() {
        return None;
    }
    if is_used(first) {
        return Some(Finding::fatal(
            ITEM,
            format!("{} is not its node's first data directory", first.display()),
            "List the directory with manifest.json first.",
        ));
    }
    // A first startup that was interrupted has left its lock file.
    let is_untouched = !first.join(LOCK_FILE).exists();
    let used = config.more_data_dirs.iter().find(|dir| is_used(dir));
    used.filter(|_| is_untouched).map(|used| {
        Finding::fatal(
            ITEM,
            format!(
                "{} is missing or empty, but {} is in use",
                first.display(),
                used.display()
            ),
            "Mount the first disk. If it is lost, so is the node's metadata: empty the other data directories too.",
        )
    })
}

fn shared_device(config: &Config) -> Option<Finding> {
    let mut seen: Vec<(u64, &Path)> = Vec::new();
    for dir in config.data_dirs() {
        // A directory that is out of reach has a finding of its own.
        let Ok(metadata) = disk::existing(dir).and_then(|place| place.metadata()) else {
            continue;
        };
        if let Some((_, other)) = seen.iter().find(|(device, _)| *device == metadata.dev()) {
            return Some(Finding::warning(
                "disks",
                format!(
                    "{} and {} are on the same file system",
                    other.display(),
                    dir.display()
                ),
                "They share their space and bandwidth, and fail together. Check that each disk is mounted.",
            ));
        }
        seen.push((metadata.dev(), dir));
    }
    None
}

fn too_few_shards(config: &Config) -> Option<Finding> {
    let count = config.data_dirs().count();
    (config.shards < count).then(|| {
        Finding::warning(
            "disks",
            format!("{count} data directories, but --shards is {}", config.shards),
            "Each shard fills one directory, so the others only get replicas that are moved there. Use a multiple of the number \
             of directories.",
        )
    })
}

//! Chooses the data directory in a container, without leaving existing data behind.
//!
//! Release 0.2.0 ignored volumes and mounted files. Its nodes keep their directory and their ID, whatever those ask for.

use super::mounts::{self, Mounts, Volume};
use super::{Report, merged, pairs};
use crate::config::Settings;
use crate::config::data_dirs::holds_data;
use crate::failure::Failure;
use crate::user_input::IN_USE;
use millrace_meta::Overrides;
use millrace_meta::format::stored_node;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Covers the node ID in the header of the metadata log.
const HEADER_BYTES: usize = 32;

/// Removes `log.dirs` and `log.dir`, and returns the one that applies.
pub(super) fn take_log_dirs(settings: &mut Overrides) -> Option<String> {
    let values = ["log.dirs", "log.dir"].map(|name| settings.remove(name));
    let mut values = values.into_iter().flatten();
    values.find(|value| !value.trim().is_empty())
}

fn first_of(log_dirs: &str) -> PathBuf {
    PathBuf::from(log_dirs.split(',').next().unwrap_or_default().trim())
}

/// The log directories of a mounted file, unless a new node would lose them with its container, as it would Kafka's sample ones.
pub(super) fn if_kept(log_dirs: String, mounts: &Mounts, report: &mut Report) -> Option<String> {
    let first = first_of(&log_dirs);
    if mounts.is_on_a_volume(&first) || holds_data(&first) {
        return Some(log_dirs);
    }
    report.warn(format!(
        "log.dirs of the mounted server.properties is ignored: {} is on no volume, so its data would be lost with the container",
        first.display()
    ));
    None
}

/// Applies `requested`, the log directories of a mounted file or an alias, or else a volume. Returns the first data directory.
pub(super) fn place(
    settings: &mut Settings,
    requested: Option<String>,
    mounts: &Mounts,
    report: &mut Report,
) -> Result<PathBuf, Failure> {
    let volumes = mounts.volumes();
    let log_dirs = take_log_dirs(&mut merged(settings));
    let given = settings.data_dir.first().cloned();
    let first = if let Some(dir) = given.or(log_dirs.as_deref().map(first_of)) {
        dir
    } else if holds_data(&mounts.default_dir) {
        let wanted = volumes.first().map(|volume| volume.log_dir.clone());
        if let Some(wanted) = requested.as_deref().map(first_of).or(wanted) {
            let own = std::path::absolute(&mounts.default_dir);
            let own = own.as_deref().unwrap_or(&mounts.default_dir);
            if wanted != own && holds_data(&wanted) {
                let (own, wanted) = (own.display(), wanted.display());
                return Err(Failure::new(format!("both {own} and {wanted} hold the data of a node"))
                    .with_advice("Name the one to use in MILLRACE_DATA_DIR. `millrace log verify DIR` shows what each holds."));
            } else if wanted != own {
                report.warn(format!(
                    "{} is not used, because this node's data is in {}. Stop the node and move that directory's content \
                     there, or set MILLRACE_DATA_DIR to keep it",
                    wanted.display(),
                    own.display()
                ));
            }
        }
        return Ok(mounts.default_dir.clone());
    } else if let Some(dirs) = requested.map_or_else(|| in_volume(&volumes), |d| Ok(Some(d)))? {
        let first = first_of(&dirs);
        settings.set.push(pairs([("log.dirs".into(), dirs)].into()));
        first
    } else {
        return Ok(mounts.default_dir.clone());
    };
    let is_used = |volume: &Volume| first.starts_with(&volume.mount_point);
    if let Some(volume) = volumes.first()
        && settings.data_dir.is_empty()
        && !volumes.iter().any(is_used)
    {
        report.warn(format!(
            "the volume at {} is not used, because log.dirs is {}",
            volume.mount_point.display(),
            first.display()
        ));
    }
    Ok(first)
}

/// The log directory in the volumes. One with data comes first, so that Kafka's records are not hidden by an empty broker.
fn in_volume(volumes: &[Volume]) -> Result<Option<String>, Failure> {
    let usual: BTreeSet<PathBuf> = volumes.iter().map(|v| v.log_dir.clone()).collect();
    let mut all = usual.clone();
    for Volume { mount_point, .. } in volumes {
        all.insert(mount_point.clone());
        // The subdirectories of a data directory are no candidates.
        if !holds_data(mount_point) {
            all.extend(mounts::entries(mount_point)?);
        }
    }
    let with = |file: &str| {
        let found = all.iter().filter(|dir| dir.join(file).exists());
        found.cloned().collect::<BTreeSet<_>>()
    };
    let choices = [with(IN_USE), with("meta.properties"), usual];
    let dirs = choices.into_iter().find(|dirs| !dirs.is_empty());
    let dirs = dirs.into_iter().flatten();
    let mut dirs: Vec<String> = dirs.map(|dir| dir.display().to_string()).collect();
    if dirs.len() > 1 {
        let dirs = dirs.join(", ");
        return Err(
            Failure::new(format!("the volumes offer several log directories: {dirs}"))
                .with_advice("Name the one to use in KAFKA_LOG_DIRS."),
        );
    }
    Ok(dirs.pop())
}

/// Replaces the ID and drops the quorum of a mounted file if the node in `dir` has another ID. The node could not start with them.
pub(super) fn keep_node_id(
    mounted: &mut Overrides,
    settings: &Settings,
    dir: &Path,
    report: &mut Report,
) {
    let mut names = ["node.id", "broker.id"].into_iter();
    let Some((name, wanted)) = names.find_map(|name| mounted.get_key_value(name)) else {
        return;
    };
    // Nodes may share a file, and override its ID.
    let is_overridden = settings.node_id.is_some() || merged(settings).contains_key(name);
    let wanted = wanted.trim().parse::<i32>().ok();
    let Some(wanted) = wanted.filter(|id| *id >= 0 && !is_overridden) else {
        return;
    };
    // The engine reports a metadata log that cannot be read.
    let mut header = [0; HEADER_BYTES];
    let read = std::fs::File::open(dir.join("meta/metadata"))
        .and_then(|mut file| file.read_exact(&mut header));
    let stored = read.ok().and_then(|()| stored_node(&header));
    if let Some(stored) = stored.filter(|stored| stored.0 != wanted) {
        mounted.retain(|name, _| name != "broker.id" && !name.starts_with("controller.quorum."));
        mounted.insert("node.id".to_owned(), stored.to_string());
        report.warn(format!(
            "node ID {wanted} and the controller quorum of the mounted server.properties are ignored: the data belongs to node {stored}"
        ));
    }
}

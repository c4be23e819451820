//! Keeps the [`RepairStatus`] of a replica's corrupt segments across restarts, as empty files beside them.
//!
//! Startup does not read segments. Without a marker, a corrupt replica would stay in the ISR, and the corruption that an offline check has
//! found would wait for a fetch or the scrubber. Older releases ignore markers.

use super::corruption::RepairStatus;
use super::index::segment_path;
use millrace_rt::{self as rt, File, OpenOptions};
use millrace_types::Offset;
use std::io;
use std::path::{Path, PathBuf};

/// The base offset of a segment, and its status.
pub type Marker = (Offset, RepairStatus);

fn extension(status: RepairStatus) -> &'static str {
    match status {
        RepairStatus::Pending => "repair-pending",
        RepairStatus::Failed => "repair-failed",
    }
}

fn path(dir: &Path, (base, status): Marker) -> PathBuf {
    segment_path(dir, base, extension(status))
}

pub fn parse(name: &str) -> Option<Marker> {
    let (stem, found) = name.split_once('.')?;
    let statuses = [RepairStatus::Pending, RepairStatus::Failed];
    let status = statuses
        .into_iter()
        .find(|status| extension(*status) == found)?;
    Some((stem.parse().ok()?, status))
}

pub async fn read(dir: &Path) -> io::Result<Vec<Marker>> {
    let entries = rt::fs::list_dir(dir).await?;
    Ok(entries
        .iter()
        .filter_map(|entry| parse(&entry.name))
        .collect())
}

/// Durably replaces the markers in a partition's directory.
pub async fn write(dir: &Path, markers: &[Marker]) -> io::Result<()> {
    let stored = read(dir).await?;
    for marker in markers.iter().filter(|marker| !stored.contains(marker)) {
        let options = OpenOptions::new().read(true).write(true).create(true);
        File::open(&path(dir, *marker), options)
            .await?
            .close()
            .await?;
    }
    for marker in stored.iter().filter(|marker| !markers.contains(marker)) {
        rt::fs::remove_file(&path(dir, *marker)).await?;
    }
    rt::fs::sync_dir(dir).await
}

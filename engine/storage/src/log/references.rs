//! Finds the segment files that the digests of a journal reference, after a crash.

use super::directory::{SET_ASIDE_DIR, read_topic_id};
use super::index::segment_path;
use crate::journal::digest::SegmentName;
use crate::journal::rebuild::CommitRebuilder;
use millrace_rt as rt;
use std::io;
use std::path::{Path, PathBuf};

/// Creates a rebuilder that reads the segments below `data_dir`.
pub fn commit_rebuilder(data_dir: &Path) -> CommitRebuilder {
    let data_dir = data_dir.to_path_buf();
    CommitRebuilder::new(Box::new(move |name| {
        let data_dir = data_dir.clone();
        Box::pin(async move {
            let dir = find_directory(&data_dir, &name).await?;
            Ok(segment_path(&dir, name.base, "log"))
        })
    }))
}

/// The directory of a deleted partition is renamed or moved aside before its references are released. Its new name begins with the old one.
async fn find_directory(data_dir: &Path, name: &SegmentName) -> io::Result<PathBuf> {
    let topics = data_dir.join("topics");
    let usual = topics.join(&name.dir);
    if read_topic_id(&usual).await? == Some(name.topic) {
        return Ok(usual);
    }
    let renamed = format!("{}.", name.dir);
    for parent in [topics, data_dir.join(SET_ASIDE_DIR)] {
        let entries = rt::fs::list_if_exists(&parent).await?;
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            let is_candidate = entry.name == name.dir || entry.name.starts_with(&renamed);
            let dir = parent.join(&entry.name);
            if is_candidate && read_topic_id(&dir).await? == Some(name.topic) {
                return Ok(dir);
            }
        }
    }
    // The topic ID may be corrupt while the segment is intact. The commit's checksum decides.
    Ok(usual)
}

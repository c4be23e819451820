//! Partition directories: their names, the `partition.metadata` file with their topic ID, and the handling of unknown directories.
//!
//! An unknown directory is moved aside, never deleted, and no log starts among the files of another partition.

use super::{LogState, PartitionLog};
use millrace_base::id_text;
use millrace_base::unreadable::read_file;
use millrace_meta::Image;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::{PartitionId, TopicId};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Unknown directories are moved here, below the data directory.
pub const SET_ASIDE_DIR: &str = "set-aside";
pub const METADATA_FILE: &str = "partition.metadata";
const METADATA_FILE_BYTES_MAX: u64 = 4096;
/// The limit of Linux's file systems.
const FILE_NAME_BYTES_MAX: usize = 255;

impl PartitionLog {
    /// Creates the directory for a new segment. After a crash, the directory of a deleted topic with the same name may still exist: it is
    /// moved aside, unless this log already has segments on disk.
    pub(super) async fn claim_directory(&self) -> io::Result<()> {
        if self.dir.is_claimed() {
            return Ok(());
        }
        if self.state.borrow().has_nothing_on_disk() {
            rt::fs::create_dir_all(&self.dir.path()).await?;
            if read_topic_id(&self.dir.path())
                .await?
                .is_some_and(|id| id != self.id.topic)
            {
                move_aside(&self.dir.path()).await?;
                rt::fs::create_dir_all(&self.dir.path()).await?;
            }
            // Rewrite the file even if it exists: a crash may have come before it was flushed.
            let path = self.dir.join(METADATA_FILE);
            rt::fs::write_atomic(&path, &partition_metadata(self.id.topic)).await?;
            rt::fs::sync_dir(parent(&self.dir.path())).await?;
        }
        self.dir.set_claimed(true);
        Ok(())
    }
}

impl LogState {
    fn has_nothing_on_disk(&self) -> bool {
        self.segments.iter().all(|s| s.disk_bytes == 0)
    }
}

pub fn partition_metadata(topic: TopicId) -> Vec<u8> {
    format!("version: 0\ntopic_id: {topic}\n").into_bytes()
}

/// Creates the directories of the logs that are about to get their first segments with one flush per data directory, if there are more
/// than `each_max`. Smaller groups, and logs whose path is taken, are left to `claim_directory`.
pub async fn claim_directories(group: &[Rc<PartitionLog>], each_max: usize) -> io::Result<()> {
    let is_new = |p: &&Rc<PartitionLog>| {
        !p.dir.is_claimed()
            && p.state.borrow().has_nothing_on_disk()
            && p.state.borrow().first_journal_only().is_some()
    };
    let new: Vec<&Rc<PartitionLog>> = group.iter().filter(is_new).collect();
    if new.len() <= each_max {
        return Ok(());
    }
    let mut locked = Vec::with_capacity(new.len());
    for log in new {
        let lock = log.files_lock.acquire(1).await;
        if !log.status.is_deleted() {
            locked.push((log, lock));
        }
    }
    let identities = locked
        .iter()
        .map(|(p, _)| (p.dir.join(METADATA_FILE), partition_metadata(p.id.topic)));
    let identities: Vec<(PathBuf, Vec<u8>)> = identities.collect();
    let by_data_dir = locked
        .iter()
        .map(|(log, _)| (log.dir.data_dir(), log.dir.path()));
    let one_per_data_dir: BTreeMap<_, _> = by_data_dir.collect();
    if one_per_data_dir.is_empty() {
        return Ok(());
    }
    let created = rt::fs::create_missing(&identities).await?;
    for dir in one_per_data_dir.values() {
        rt::fs::sync_file_system(parent(dir)).await?;
    }
    for ((log, _), created) in locked.iter().zip(created) {
        log.dir.set_claimed(created);
    }
    Ok(())
}

pub(super) fn parent(dir: &Path) -> &Path {
    dir.parent()
        .expect("a partition directory is below topics/")
}

/// The path of a deleted partition's directory until it is removed. Frees the original path for a new topic of the same name.
pub fn deleted_dir(dir: &Path, topic: TopicId) -> PathBuf {
    with_suffix(dir, topic, "-delete")
}

/// Like [`deleted_dir`], but short and unique. Recovery does not follow the journal's references there, so they must have been released.
pub fn anonymous_deleted_dir(dir: &Path) -> PathBuf {
    let id = TopicId::from_random(rt::random_u64(), rt::random_u64());
    deleted_dir(&dir.with_file_name("replica"), id)
}

/// Whether the last component of `path` is within the file system's limit.
pub fn has_valid_length(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.len() <= FILE_NAME_BYTES_MAX)
}

/// `<dir>.<topic id><suffix>`.
pub(super) fn with_suffix(dir: &Path, topic: TopicId, suffix: &str) -> PathBuf {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    dir.with_file_name(format!("{name}.{topic}{suffix}"))
}

/// Whether the metadata has this partition.
pub fn partition_exists(image: &Image, id: PartitionId) -> bool {
    let count = image
        .topic_by_id(id.topic)
        .map_or(0, |t| t.partitions.len());
    usize::try_from(id.index).is_ok_and(|index| index < count)
}

/// The partition that a directory name denotes: `<topic>-<partition>`.
pub fn partition_of(image: &Image, name: &str) -> Option<PartitionId> {
    let (topic, index) = name.rsplit_once('-')?;
    let topic = image.topic(topic)?;
    let number: i32 = index.parse().ok()?;
    let id = PartitionId::new(topic.id, number);
    (partition_exists(image, id) && number.to_string() == index).then_some(id)
}

/// Parses the topic ID in a `partition.metadata` file.
pub fn parse_topic_id(bytes: &[u8]) -> Result<TopicId, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "not valid UTF-8".to_string())?;
    let field = |name: &str| {
        text.lines()
            .find_map(|l| l.strip_prefix(name)?.trim_start().strip_prefix(':'))
            .map(str::trim)
    };
    if field("version") != Some("0") {
        return Err("version is missing or not 0".to_string());
    }
    let id = field("topic_id").and_then(id_text::parse);
    id.filter(|id| !id.is_nil())
        .ok_or_else(|| "topic ID is missing or invalid".to_string())
}

/// Reads the topic ID from a directory's `partition.metadata`; `None` if the file is missing or invalid.
pub async fn read_topic_id(dir: &Path) -> io::Result<Option<TopicId>> {
    let read = read_file(&dir.join(METADATA_FILE), METADATA_FILE_BYTES_MAX).await;
    // A corrupt file names no topic.
    Ok(unless_missing(read)?.and_then(|bytes| parse_topic_id(&bytes).ok()))
}

/// Durably moves a directory from `topics/` to `set-aside/`.
pub async fn move_aside(from: &Path) -> io::Result<()> {
    let topics = parent(from);
    let data_dir = topics.parent().expect("topics/ is in the data directory");
    let name = from
        .file_name()
        .expect("a partition directory has a name")
        .to_string_lossy();
    let aside = data_dir.join(SET_ASIDE_DIR);
    rt::fs::create_dir_all(&aside).await?;
    let mut to: PathBuf = aside.join(&*name);
    let mut copies = 1;
    while rt::fs::exists(&to).await? {
        copies += 1;
        to = aside.join(format!("{name}.{copies}"));
    }
    rt::fs::rename(from, &to).await?;
    tracing::warn!(
        from = %from.display(),
        to = %to.display(),
        "moved aside a directory that belongs to no topic; it is not served. To import Kafka's log directories, use \
         `millrace adopt`"
    );
    rt::fs::sync_dir(&aside).await?;
    rt::fs::sync_dir(topics).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_topic_id() {
        let id = TopicId([7; 16]);
        let text = format!("version: 0\ntopic_id: {id}\n");
        assert_eq!(parse_topic_id(text.as_bytes()), Ok(id));
        assert!(parse_topic_id(b"version: 0\n").is_err());
        assert!(
            parse_topic_id(format!("version: 0\ntopic_id: {}", TopicId::NIL).as_bytes()).is_err()
        );
    }
}

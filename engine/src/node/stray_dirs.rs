//! Startup handling of stray directories under `topics/`, which belong to no partition.
//!
//! They are never served, and are deleted only if they are known to belong to a deleted topic.

use millrace_meta::{Image, deleted_topics};
use millrace_rt as rt;
use millrace_storage::log::directory::{
    anonymous_deleted_dir, move_aside, partition_of, read_topic_id,
};
use millrace_types::TopicId;
use std::io;
use std::path::Path;

/// Moves every stray directory out of `topics/`. Removes deleted partitions whose removal a crash interrupted.
pub async fn move_strays_aside(data_dir: &Path, image: &Image) -> io::Result<()> {
    let topics = data_dir.join("topics");
    let deleted = deleted_topics::ids_by_name(image);
    for entry in rt::fs::list_dir(&topics).await? {
        let dir = topics.join(&entry.name);
        let name = entry.name.rsplit_once('-');
        let deleted_ids = name.and_then(|(topic, _)| deleted.get(topic));
        // A topic that was created again under the same name may not have claimed the directory yet.
        if let Some(ids) = deleted_ids
            && has_any_id(&dir, ids).await
        {
            tracing::info!(dir = %dir.display(), "removing a partition: its topic was deleted before this startup");
            remove_partition(&topics, &dir).await?;
            continue;
        }
        if is_deleted(&entry.name) {
            rt::fs::remove_dir_all(&dir).await?;
        } else if partition_of(image, &entry.name).is_none() {
            move_aside(&dir).await?;
        }
    }
    Ok(())
}

async fn has_any_id(dir: &Path, ids: &[TopicId]) -> bool {
    match read_topic_id(dir).await {
        Ok(id) => id.is_some_and(|id| ids.contains(&id)),
        Err(error) => {
            tracing::warn!(dir = %dir.display(), %error, "cannot read the topic ID; keeping a directory that may belong to a deleted topic");
            false
        }
    }
}

/// Renames the directory first, since a crash could leave its segments without the file that has the topic ID.
async fn remove_partition(topics: &Path, dir: &Path) -> io::Result<()> {
    let renamed = anonymous_deleted_dir(dir);
    rt::fs::rename(dir, &renamed).await?;
    rt::fs::sync_dir(topics).await?;
    rt::fs::remove_dir_all(&renamed).await
}

/// Removes the directories of the topics that are in `stored` but not in `current`: they were deleted while this node
/// was offline.
pub async fn remove_deleted(data_dir: &Path, stored: &Image, current: &Image) -> io::Result<()> {
    let topics = data_dir.join("topics");
    for entry in rt::fs::list_dir(&topics).await? {
        let partition = partition_of(stored, &entry.name);
        let Some(deleted) = partition.filter(|id| current.topic_by_id(id.topic).is_none()) else {
            continue;
        };
        let dir = topics.join(&entry.name);
        // A topic that was created again under the same name may own the directory.
        if read_topic_id(&dir).await? == Some(deleted.topic) {
            tracing::info!(dir = %dir.display(), "removing a partition: its topic was deleted while this node was offline");
            remove_partition(&topics, &dir).await?;
        }
    }
    Ok(())
}

/// Whether the name is `<topic>-<partition>.<topic id>-delete`, which deleted partitions have until they are removed.
fn is_deleted(name: &str) -> bool {
    let id = name
        .strip_suffix("-delete")
        .and_then(|rest| rest.rsplit_once('.'));
    id.is_some_and(|(_, id)| millrace_base::id_text::parse(id).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_topic_id_count_as_deleted() {
        let id = TopicId([5; 16]);
        assert!(is_deleted(&format!("a.b-0.{id}-delete")));
        for name in ["a-delete", "a-0.x-delete", "orders-0"] {
            assert!(!is_deleted(name), "{name}");
        }
    }
}

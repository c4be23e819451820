//! Completes or undoes the moves that a crash or a shutdown interrupted.

use super::{
    FUTURE_SUFFIX, MOVED_SUFFIX, is_move_directory, parse_name, read_placement, remove_dir,
    remove_moved,
};
use crate::log::directory::{METADATA_FILE, move_aside, parent, read_topic_id};
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::TopicId;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

/// The directories that moves of one partition have left.
#[derive(Default)]
struct Leftovers {
    futures: Vec<PathBuf>,
    moved: Vec<PathBuf>,
}

/// Leaves no `-future` or `-moved` directory in `topics/` of the data directories. Must run before anything else looks for partitions.
/// Can be repeated after a crash.
pub async fn resolve_interrupted_moves(data_dirs: &[PathBuf]) -> io::Result<()> {
    let mut all_topics = Vec::new();
    let mut partitions: BTreeMap<(String, TopicId), Leftovers> = BTreeMap::new();
    for topics in data_dirs.iter().map(|dir| dir.join("topics")) {
        let Some(entries) = unless_missing(rt::fs::list_dir(&topics).await)? else {
            continue;
        };
        for entry in entries
            .iter()
            .filter(|e| e.is_dir && is_move_directory(&e.name))
        {
            let dir = topics.join(&entry.name);
            if let Some((name, topic)) = parse_name(&entry.name, FUTURE_SUFFIX) {
                partitions
                    .entry((name.to_string(), topic))
                    .or_default()
                    .futures
                    .push(dir);
            } else if let Some((name, topic)) = parse_name(&entry.name, MOVED_SUFFIX) {
                partitions
                    .entry((name.to_string(), topic))
                    .or_default()
                    .moved
                    .push(dir);
            }
        }
        all_topics.push(topics);
    }
    if partitions.is_empty() {
        return Ok(());
    }
    // If only the process has crashed, the names that decide the outcome may not be durable yet.
    for topics in &all_topics {
        rt::fs::sync_dir(topics).await?;
    }
    for ((name, topic), leftovers) in partitions {
        resolve(&all_topics, &name, topic, &leftovers).await?;
    }
    Ok(())
}

async fn resolve(
    all_topics: &[PathBuf],
    name: &str,
    topic: TopicId,
    leftovers: &Leftovers,
) -> io::Result<()> {
    let mut is_live = false;
    for topics in all_topics {
        is_live |= read_topic_id(&topics.join(name)).await? == Some(topic);
    }
    if !is_live && let Some(future) = committed_copy(topic, leftovers).await? {
        let live = future.with_file_name(name);
        if rt::fs::exists(&live).await? {
            move_aside(&live).await?;
        }
        rt::fs::rename(future, &live).await?;
        rt::fs::sync_dir(parent(&live)).await?;
        tracing::info!(dir = %live.display(), "completed an interrupted move of a replica");
        is_live = true;
    }
    for future in &leftovers.futures {
        // A corrupt or unreadable topic ID does not prove that the copy is incomplete.
        if !is_live
            && !leftovers.moved.is_empty()
            && rt::fs::exists(&future.join(METADATA_FILE)).await?
        {
            move_aside(future).await?;
        } else {
            remove_dir(future).await?;
        }
    }
    for moved in &leftovers.moved {
        if is_live {
            remove_moved(&moved.with_file_name(name), topic).await?;
        } else {
            tracing::warn!(dir = %moved.display(), "the destination of a move is missing; not serving the source, which may be stale");
            move_aside(moved).await?;
        }
    }
    Ok(())
}

/// The copy that belongs to a committed move.
async fn committed_copy(topic: TopicId, leftovers: &Leftovers) -> io::Result<Option<&PathBuf>> {
    let mut found = None;
    for moved in &leftovers.moved {
        for future in &leftovers.futures {
            // Only a complete copy has a topic ID.
            if read_topic_id(future).await? != Some(topic) {
                continue;
            }
            // A failed disk may have kept the copy of an earlier move, which had another placement.
            if found.is_none() || read_placement(future).await? == read_placement(moved).await? {
                found = Some(future);
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::directory::with_suffix;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::path::Path;

    #[test]
    fn copy_with_a_corrupt_topic_id_is_set_aside() {
        let sim = Sim::new(1, SimConfig::default());
        for (dir, suffix) in [
            ("/a/topics/t-0", MOVED_SUFFIX),
            ("/b/topics/t-0", FUTURE_SUFFIX),
        ] {
            let dir = with_suffix(Path::new(dir), TopicId([9; 16]), suffix);
            sim.disk().write_raw(&dir.join(METADATA_FILE), b"noise");
        }
        sim.block_on(resolve_interrupted_moves(&["/a".into(), "/b".into()]))
            .unwrap();
        let files = sim.disk().files();
        assert!(
            files.iter().any(|file| file.starts_with("/b/set-aside")),
            "{files:?}"
        );
    }
}

//! Checks the files in all data directories of a node: each replica has one directory, and offline verification finds no corruption.

use super::{Check, Violation};
use crate::sim::disks::{DATA_DIRS, is_in_move_directory};
use millrace_engine::offline::inspect::{Directories, Finding, Level, verify};
use millrace_rt::sim::{MachineId, Sim, SimDisk};
use std::collections::BTreeMap;
use std::path::Path;

const ONE_DIRECTORY: &str = "a replica has one directory";
const INTACT: &str = "offline verification finds no corruption";

/// For a node without a move in flight.
pub fn check_leftovers(disk: &SimDisk) -> Check {
    let files = disk.files();
    if let Some(file) = files.iter().find(|file| is_in_move_directory(file)) {
        let what = format!("a move has left {}", file.display());
        return Err(Violation::new(ONE_DIRECTORY, what));
    }
    let mut seen = BTreeMap::new();
    for file in &files {
        let Some(name) = identified_partition(file) else {
            continue;
        };
        // The file has the topic ID, which tells a partition from that of a deleted topic with the same name.
        if let Some(other) = seen.insert((name, disk.read_raw(file)), file) {
            let what = format!("{} and {}", other.display(), file.display());
            return Err(Violation::new(ONE_DIRECTORY, what));
        }
    }
    Ok(())
}

/// The name of the partition directory, if `file` is its `partition.metadata`.
fn identified_partition(file: &Path) -> Option<&str> {
    let (_, in_topics) = file.to_str()?.split_once("/topics/")?;
    let name = in_topics.strip_suffix("/partition.metadata")?;
    (!name.ends_with("-delete")).then_some(name)
}

/// Runs `millrace verify` on a stopped node. The manifest names the directories after the first.
pub async fn verify_offline(sim: &Sim, node: MachineId) -> Check {
    let verifying = async {
        let dirs = Directories::new(DATA_DIRS[0].into(), None);
        let mut corrupt = Vec::new();
        let mut collect = |finding: &Finding| {
            if finding.level == Level::Damage {
                corrupt.push(format!("{} {}", finding.file.display(), finding.what));
            }
        };
        let verified = verify(&dirs, &mut collect).await;
        verified.map(|_| corrupt)
    };
    let verified = sim.spawn_on(node, verifying).outcome().await;
    let what = match verified.expect("nothing crashes a stopped node") {
        Ok(corrupt) if corrupt.is_empty() => return Ok(()),
        Ok(corrupt) => corrupt.join("; "),
        Err(error) => error.to_string(),
    };
    Err(Violation::new(INTACT, format!("{node:?}: {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::SimConfig;

    #[test]
    fn second_directory_of_a_replica_is_a_leftover() {
        for (dir, topic_id, is_leftover) in [
            ("/disk2/topics/t-0", "a", true),
            ("/disk2/topics/t-0.a-future", "a", true),
            ("/disk2/topics/t-0.a-moved", "a", true),
            ("/disk2/topics/t-0", "b", false),
            ("/disk2/topics/t-1", "a", false),
            ("/disk2/topics/t-0.a-delete", "a", false),
            ("/disk2/set-aside/t-0.a-moved", "a", false),
        ] {
            let sim = Sim::new(1, SimConfig::default());
            let disk = sim.disk();
            disk.write_raw(Path::new("/data/topics/t-0/partition.metadata"), b"a");
            let file = Path::new(dir).join("partition.metadata");
            disk.write_raw(&file, topic_id.as_bytes());
            assert_eq!(check_leftovers(&disk).is_err(), is_leftover, "{dir}");
        }
    }
}

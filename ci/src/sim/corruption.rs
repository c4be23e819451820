//! Corrupts files at rest on a simulated disk. Every corruption can be undone exactly.

use super::disks::{DATA_DIRS, is_in_move_directory};
use super::run_plan::{CorruptionKind, CorruptionTarget};
use super::seeds::Rng;
use millrace_rt::sim::SimDisk;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const BLOCK: usize = 4096;

/// Earlier file contents, as a source of stale blocks.
pub type FileSnapshots = BTreeMap<PathBuf, Vec<u8>>;

/// A corruption that was applied and can be undone.
pub struct AppliedCorruption {
    pub what: String,
    path: PathBuf,
    before: Vec<u8>,
}

impl AppliedCorruption {
    /// Puts the file back. Only for a broker that is down.
    pub fn undo(&self, disk: &SimDisk) {
        disk.write_raw(&self.path, &self.before);
    }
}

/// Saves the content of all files.
pub fn snapshot_files(disk: &SimDisk) -> FileSnapshots {
    let content = |path: PathBuf| disk.read_raw(&path).map(|bytes| (path, bytes));
    disk.files().into_iter().filter_map(content).collect()
}

fn is_target(path: &Path, target: CorruptionTarget) -> bool {
    let text = path.to_string_lossy();
    let extension = path.extension().map(|e| e.to_string_lossy().into_owned());
    let is = |e: &str| extension.as_deref() == Some(e);
    let is_in_topics = |dir: &&str| path.starts_with(Path::new(dir).join("topics"));
    // A startup renames or deletes the directories of a move, after which a corruption could not be undone.
    let topic = DATA_DIRS.iter().any(is_in_topics)
        && !text.contains("-delete")
        && !is_in_move_directory(path);
    match target {
        CorruptionTarget::Log => topic && is("log"),
        CorruptionTarget::Sum => topic && is("sum"),
        CorruptionTarget::Index => topic && (is("index") || is("timeindex")),
        CorruptionTarget::Journal => is("journal"),
        CorruptionTarget::Checkpoint => {
            text.starts_with("/data/checkpoints/") || text.contains("/checkpoint-parts/")
        }
        CorruptionTarget::Manifest => text.ends_with("manifest.json"),
        CorruptionTarget::Meta => text.starts_with("/data/meta/"),
    }
}

/// Corrupts a file of the given kind. `None` if no such file has content. A `live` broker has its files open, so only bits are flipped
/// then.
pub fn corrupt(
    disk: &SimDisk,
    target: CorruptionTarget,
    harm: CorruptionKind,
    choice: u64,
    live: bool,
    memory: &FileSnapshots,
) -> Option<AppliedCorruption> {
    let mut rng = Rng::new(choice);
    let mut files: Vec<(PathBuf, Vec<u8>)> = snapshot_files(disk).into_iter().collect();
    files.retain(|(path, bytes)| is_target(path, target) && bytes.iter().any(|b| *b != 0));
    if files.is_empty() {
        return None;
    }
    let (path, before) = files.swap_remove(rng.below(files.len() as u64) as usize);
    if let (CorruptionKind::Old, Some(old)) = (harm, memory.get(&path))
        && *old != before
    {
        disk.write_raw(&path, old);
        let what = format!("{harm:?}: {}", path.display());
        return Some(AppliedCorruption { what, path, before });
    }
    let used: Vec<usize> = (0..before.len().div_ceil(BLOCK))
        .filter(|n| block(&before, *n).iter().any(|b| *b != 0))
        .collect();
    let mut after = before.clone();
    let from = used[rng.below(used.len() as u64) as usize];
    let replaced = match harm {
        CorruptionKind::Bit | CorruptionKind::Old => None,
        _ if live => None,
        CorruptionKind::Stale => {
            let old = memory.get(&path);
            let differ = |n: &&usize| {
                old.is_some_and(|old| {
                    let was = block(old, **n);
                    was.len() == block(&before, **n).len() && was != block(&before, **n)
                })
            };
            let stale: Vec<&usize> = used.iter().filter(differ).collect();
            (!stale.is_empty()).then(|| {
                let n = *stale[rng.below(stale.len() as u64) as usize];
                (n, block(old.expect("it differs"), n).to_vec())
            })
        }
        CorruptionKind::Misdirected => {
            let to = used[rng.below(used.len() as u64) as usize];
            let fits = to != from && block(&before, to).len() == block(&before, from).len();
            (fits && block(&before, to) != block(&before, from))
                .then(|| (to, block(&before, from).to_vec()))
        }
    };
    let what = match replaced {
        Some((n, bytes)) => {
            after[n * BLOCK..n * BLOCK + bytes.len()].copy_from_slice(&bytes);
            disk.write_raw(&path, &after);
            format!("{harm:?}: block {n} of {}", path.display())
        }
        None => {
            let start = from * BLOCK;
            let len = block(&before, from).len() as u64;
            let filled = block(&before, from).iter().rposition(|b| *b != 0);
            let len = filled.map_or(len, |last| last as u64 + 1);
            let byte = start as u64 + rng.below(len);
            let bit = rng.below(8) as u8;
            disk.flip_bit(&path, byte, bit);
            format!("bit {bit} of byte {byte} of {}", path.display())
        }
    };
    Some(AppliedCorruption { what, path, before })
}

fn block(bytes: &[u8], n: usize) -> &[u8] {
    let start = (n * BLOCK).min(bytes.len());
    &bytes[start..(start + BLOCK).min(bytes.len())]
}

//! The journals of the previous generation: finds them, and materializes their commits after a crash.

use crate::checkpoint::Checkpoint;
use crate::journal::recover::JournalScan;
use crate::log::references::commit_rebuilder;
use crate::manifest::Manifest;
use crate::meta::FeatureLevel;
use crate::rt;
use crate::shard::config::EngineConfig;
use std::io;
use std::path::{Path, PathBuf};

/// A journal of the manifest, with its checkpoint.
pub(super) struct OldJournal {
    pub dir: PathBuf,
    pub checkpoint: Checkpoint,
}

impl OldJournal {
    /// Finds journal `number` of `old`. After a clean shutdown its directory is not needed.
    pub async fn find(
        data_dir: &Path,
        journal_root: &Path,
        old: &Manifest,
        number: usize,
    ) -> io::Result<OldJournal> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let journal = &old.journals[number];
        let id = journal
            .journal_id()
            .ok_or_else(|| invalid("the manifest lists a journal without an ID".into()))?;
        let checkpoint = Checkpoint::read(data_dir, old.generation, number).await?;
        if checkpoint.journal != id || checkpoint.generation != old.generation {
            return Err(invalid(format!(
                "checkpoint g{}-s{number} belongs to another journal",
                old.generation
            )));
        }
        let dir = journal_root.join(&journal.dir);
        if !old.clean && !rt::fs::exists(&dir).await? {
            let reason = format!(
                "journal {} is missing: acknowledged records may be lost without it; restore the directory",
                dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, reason));
        }
        Ok(OldJournal { dir, checkpoint })
    }
}

/// Whether replayable commits of `old` may reference segments. If so, no segment or partition directory may change before all journals are
/// materialized: the segments hold the only copies.
pub(super) fn may_have_references(old: &Manifest) -> bool {
    !old.clean && old.feature_level() >= FeatureLevel::V2
}

/// Materializes the share of the old journals that falls to shard `index` of `shards`.
pub(super) async fn materialize(
    config: &EngineConfig,
    old: &Manifest,
    index: usize,
    shards: usize,
) -> io::Result<()> {
    for number in (index..old.journals.len()).step_by(shards) {
        let OldJournal { dir, checkpoint } =
            OldJournal::find(&config.data_dir, &config.journal_root(), old, number).await?;
        let (id, first) = (checkpoint.journal, checkpoint.replay_from);
        let rebuilder = commit_rebuilder(&config.data_dir);
        let commits = JournalScan::materialize(&dir, id, old.generation, first, &rebuilder).await?;
        if commits > 0 {
            tracing::info!(journal = %dir.display(), commits, "rebuilt journal commits from their segments");
        }
    }
    Ok(())
}

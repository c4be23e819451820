//! The journals of the previous generation: finds them, materializes their commits after a crash, and retires them.

use super::directory::retire_journal;
use super::directory_set::DirectorySet;
use super::mailboxes::{Mailboxes, StartupCommand, take};
use super::start::StartError;
use crate::shard::Shard;
use crate::shard::config::EngineConfig;
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::journal::entry::JournalId;
use millrace_storage::journal::inventory::{LostFile, lost_files};
use millrace_storage::journal::recover::JournalScan;
use millrace_storage::log::corruption::is_corruption;
use millrace_storage::log::moves::resolve_interrupted_moves;
use millrace_storage::log::references::commit_rebuilder;
use millrace_storage::manifest::Manifest;
use millrace_types::JournalSequence;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The marker file in the directory of an old journal that has to be kept for repair.
pub(crate) const CORRUPT_MARKER: &str = "damaged";

const LOST_JOURNAL_ADVICE: &str =
    "or continue without those records: `millrace log repair --drop-all-corrupt`";

/// Marks a journal to be kept. The marker is a checkpoint without partitions, from which repair can scan the journal later.
pub(crate) async fn mark_corrupt_journal(
    dir: &Path,
    journal: JournalId,
    generation: u64,
    replay_from: JournalSequence,
) -> io::Result<()> {
    let start = Checkpoint {
        journal,
        generation,
        replay_from,
        partitions: Vec::new(),
    };
    rt::fs::write_atomic(&dir.join(CORRUPT_MARKER), &start.encode()).await
}

/// A journal of the manifest, with its checkpoint.
pub(super) struct OldJournal {
    pub dir: PathBuf,
    pub checkpoint: Checkpoint,
}

impl OldJournal {
    /// Finds journal `number` of `old`. After a clean shutdown its directory is not needed.
    pub async fn find(
        data_dir: &Path,
        first_journal_root: &Path,
        old: &Manifest,
        number: usize,
    ) -> io::Result<OldJournal> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let journal = &old.journals[number];
        let id = journal
            .journal_id()
            .ok_or_else(|| invalid("the manifest lists a journal without an ID".into()))?;
        let checkpoint = Checkpoint::of(data_dir, old, number).await;
        let checkpoint = checkpoint.map_err(|error| {
            if is_corruption(&error) {
                io::Error::new(
                    error.kind(),
                    format!("{error}; `millrace log repair` rebuilds a lost checkpoint"),
                )
            } else {
                error
            }
        })?;
        if checkpoint.journal != id || checkpoint.generation != old.generation {
            return Err(invalid(format!(
                "{} belongs to another journal: restore the right file, or all data directories from one backup",
                Checkpoint::path(data_dir, old.generation, number).display()
            )));
        }
        let dir = old.journal_path(first_journal_root, journal);
        if !old.clean && !rt::fs::exists(&dir).await? {
            let reason = format!(
                "journal {} is missing: acknowledged records may be lost without it; restore the directory, {LOST_JOURNAL_ADVICE}",
                dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, reason));
        }
        Ok(OldJournal { dir, checkpoint })
    }
}

/// Whether replayable commits of `old` may reference segments. If so, no segment or partition directory may change before all journals are
/// materialized: the segments hold the only copies.
fn may_have_references(old: &Manifest) -> bool {
    !old.clean && old.feature_level() >= FeatureLevel::V2
}

/// Makes the old journals replayable on their own: resolves interrupted moves, then lets all shards materialize, and waits for them.
pub(super) async fn prepare_replay(
    config: &EngineConfig,
    directories: &DirectorySet,
    old: &Manifest,
    boxes: &Mailboxes,
) -> Result<(), StartError> {
    if !old.clean {
        reject_lost_files(config, old).await?;
    }
    if !old.directories.is_empty() {
        directories.flush_intact().await?;
        resolve_interrupted_moves(&directories.intact_paths()).await?;
    }
    if !may_have_references(old) {
        // Fail before the next generation has files: beside those, a missing checkpoint would make the manifest look outdated.
        for number in (0..old.journals.len())
            .filter(|number| old.clean || !old.is_lost(&old.journals[*number]))
        {
            OldJournal::find(&config.data_dir, &config.journal_root(), old, number).await?;
        }
        return Ok(());
    }
    let shards = boxes.hub.shards();
    for (sender, _) in &boxes.startup[1..] {
        let _gone = sender.send(StartupCommand::Materialize(old.clone()));
    }
    materialize(config, old, 0, shards).await?;
    let (mut receiver, mut reports) = (take(&boxes.materialize_reports.1), Vec::new());
    for _ in 1..shards {
        if receiver.recv_many(&mut reports, 1).await == 0 {
            return Err(StartError::Other("the shard's thread exited".into()));
        }
        reports
            .drain(..)
            .try_for_each(|report| report.map_err(StartError::Other))?;
    }
    Ok(())
}

/// Materializes the share of the old journals that falls to shard `index` of `shards`.
pub(super) async fn materialize(
    config: &EngineConfig,
    old: &Manifest,
    index: usize,
    shards: usize,
) -> io::Result<()> {
    for number in (index..old.journals.len()).step_by(shards) {
        let journal = &old.journals[number];
        if old.is_lost(journal) {
            continue;
        }
        let OldJournal { dir, checkpoint } =
            OldJournal::find(&config.data_dir, &config.journal_root(), old, number).await?;
        let (id, first) = (checkpoint.journal, checkpoint.replay_from);
        let rebuilder = commit_rebuilder(&old.data_dir_of(&config.data_dir, journal));
        let may_lose = may_lose_files(config, &dir).await?;
        let on_lost = |lost: &LostFile| {
            if may_lose {
                Ok(())
            } else {
                Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    lost_file_error(lost),
                ))
            }
        };
        let commits =
            JournalScan::prepare(&dir, id, old.generation, first, &rebuilder, on_lost).await?;
        if commits > 0 {
            tracing::info!(journal = %dir.display(), commits, "rebuilt journal commits from their segments");
        }
    }
    Ok(())
}

/// Reuses or removes the share of the old journals that falls to a shard.
pub(super) async fn retire(shard: &Rc<Shard>, first_journal_root: &Path, old: &Manifest) {
    let share = old.journals.iter().skip(shard.index).step_by(shard.shards);
    for journal in share.filter(|journal| !old.is_lost(journal)) {
        let dir = old.journal_path(first_journal_root, journal);
        if let Err(error) = retire_journal(shard, &dir).await {
            tracing::warn!(dir = %dir.display(), %error, "cannot reuse or remove an old journal");
        }
    }
}

/// Fails while a journal file could still be put back.
async fn reject_lost_files(config: &EngineConfig, old: &Manifest) -> Result<(), StartError> {
    for journal in old.journals.iter().filter(|journal| !old.is_lost(journal)) {
        let dir = old.journal_path(&config.journal_root(), journal);
        if may_lose_files(config, &dir).await? || !rt::fs::exists(&dir).await? {
            continue;
        }
        if let Some(lost) = lost_files(&dir).await?.first() {
            return Err(StartError::Refused(lost_file_error(lost)));
        }
    }
    Ok(())
}

/// Whether startup takes the partitions of a lost journal file offline instead of failing: other replicas may have their records, or the
/// operator has accepted the loss.
async fn may_lose_files(config: &EngineConfig, dir: &Path) -> io::Result<bool> {
    Ok(config.cluster.is_some() || rt::fs::exists(&dir.join(CORRUPT_MARKER)).await?)
}

fn lost_file_error(LostFile { path, reason }: &LostFile) -> String {
    format!(
        "{} {reason}: acknowledged records may be lost; restore it, {LOST_JOURNAL_ADVICE}",
        path.display()
    )
}

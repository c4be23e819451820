//! `repair`: rebuilds derived files, and removes the records whose loss the operator has accepted.
//!
//! No other acknowledged record is removed, and all removed data is backed up. The caller must hold the locks of the data directories.

mod batches;
mod checkpoint;
mod evidence;
mod kept_journal;
mod node_files;
mod salvage;

use super::layout::{Layout, is_damaged_journal};
use super::verify::{has_other_replicas, is_only_isr_member, name_of};
use super::{Directories, Finding, Level, Subject, Summary, verify};
use crate::api::{Broker, EngineConfig, Mailboxes};
use crate::boxed::await_boxed;
use evidence::Evidence;
use hashbrown::HashMap;
use millrace_meta::Image;
use millrace_meta::offline::{self, OfflineMetadata};
use millrace_rt as rt;
use millrace_storage::checkpoint::{Checkpoint, PARTS_DIR, SegmentState};
use millrace_storage::journal::recover::JournalScan;
use millrace_storage::log::aborted::{ABORTED_DIR, inline_offline};
use millrace_storage::log::compact::swap::{read_pending_swaps, remove_swap_files};
use millrace_storage::log::corruption::RepairStatus;
use millrace_storage::log::derived::OpenTransactions;
use millrace_storage::log::directory::partition_of;
use millrace_storage::log::index::{base_of_log, segment_path};
use millrace_storage::log::moves::resolve_interrupted_moves;
use millrace_storage::log::references::commit_rebuilder;
use millrace_storage::log::repair_markers;
use millrace_storage::log::segment::{SEGMENT_EXTENSIONS, SegmentFiles, UnsavedChecksums};
use millrace_storage::log::truncate::{ChecksumSource, truncate_offline};
use millrace_storage::manifest::Manifest;
use millrace_types::owner::shard_of;
use millrace_types::{Offset, PartitionId};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Records of one partition whose loss the operator accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcceptLoss {
    /// `<topic>-<partition>`.
    pub partition: String,
    pub from: Offset,
}

#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// Nothing was changed.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// The changes made by a repair, and the state of the directory afterwards.
#[derive(Debug)]
pub struct Repaired {
    pub done: Vec<String>,
    /// The directory with what was replaced; `None` if nothing was.
    pub evidence: Option<PathBuf>,
    /// Remaining corruption.
    pub left: Vec<Finding>,
    pub summary: Summary,
}

/// The records that a repair may remove.
#[derive(Clone, Copy, Debug)]
pub enum Consent<'a> {
    /// All records of these partitions from their offsets on. Those offsets are assigned again.
    Truncate(&'a [AcceptLoss]),
    /// Only the corrupt batches of these partitions, none of which may precede its offset. No offset is assigned again.
    DropCorrupt(&'a [AcceptLoss]),
    /// The same for all partitions that have no other replica.
    DropAllCorrupt,
}

/// Repairs a stopped node.
///
/// # Errors
/// Corruption that must not be repaired, or a repair that failed.
pub async fn repair(dirs: &Directories, consent: Consent<'_>) -> Result<Repaired, RepairError> {
    await_boxed!(repair_directories, (dirs: &'a Directories, consent: Consent<'a>) -> Result<Repaired, RepairError>)
}

async fn repair_directories(
    dirs: &Directories,
    consent: Consent<'_>,
) -> Result<Repaired, RepairError> {
    let accept = match consent {
        Consent::Truncate(accept) | Consent::DropCorrupt(accept) => accept,
        Consent::DropAllCorrupt => &[],
    };
    let looked = find_corruption(dirs).await;
    let (mut corruption, summary) = looked.map_err(|error| {
        RepairError::Refused(format!("cannot inspect {}: {error}", dirs.data.display()))
    })?;
    if corruption.is_empty() && accept.is_empty() {
        return Ok(Repaired {
            done: Vec::new(),
            evidence: None,
            left: Vec::new(),
            summary,
        });
    }
    let mut repair = Repair::begin(dirs, &mut corruption).await?;
    let accepted = match repair.plan(consent, &corruption).await {
        // Report the files that are already rebuilt, and what remains.
        Err(RepairError::Refused(_)) if !repair.done.is_empty() => return repair.finish().await,
        accepted => accepted?,
    };
    repair.resolve_moves().await?;
    let drops_journal = matches!(consent, Consent::DropAllCorrupt)
        && repair.meta.image.members.len() <= 1
        && corruption
            .iter()
            .any(|f| matches!(f.subject, Subject::Journal { .. }));
    let removes = drops_journal || !accepted.is_empty();
    if removes || corruption.iter().any(|f| can_rebuild(f, &corruption)) {
        repair.materialize_journals().await?;
    }
    match consent {
        _ if !removes => {}
        Consent::Truncate(_) => repair.discard_records(&accepted, summary.clean).await?,
        Consent::DropCorrupt(_) | Consent::DropAllCorrupt => {
            repair.salvage(&accepted, &corruption).await?
        }
    }
    // Cuts create new files, so look again for what remains to be rebuilt.
    let (corruption, _) = find_corruption(dirs).await?;
    // Index files are rebuilt from blocks, whose checksums must match first.
    let (index, others): (Vec<&Finding>, Vec<&Finding>) = corruption
        .iter()
        .filter(|f| can_rebuild(f, &corruption))
        .partition(|f| matches!(f.subject, Subject::Index { .. }));
    for finding in others.into_iter().chain(index) {
        repair.rebuild(finding).await?;
    }
    repair.mark_for_replicas(&corruption).await?;
    repair.finish().await
}

async fn find_corruption(dirs: &Directories) -> io::Result<(Vec<Finding>, Summary)> {
    let mut corruption = Vec::new();
    let summary = verify(dirs, &mut |finding| {
        if finding.level == Level::Damage {
            corruption.push(finding.clone());
        }
    })
    .await?;
    Ok((corruption, summary))
}

/// Whether the subject of a finding can be rebuilt. That takes a partition without corrupt batches: new checksums would
/// otherwise vouch for them.
fn can_rebuild(finding: &Finding, corruption: &[Finding]) -> bool {
    let of = match finding.subject {
        Subject::Sums { partition, .. }
        | Subject::Index { partition, .. }
        | Subject::Padding { partition, .. } => partition,
        Subject::Identity { .. } => return true,
        Subject::Records { .. }
        | Subject::State { .. }
        | Subject::Journal { .. }
        | Subject::Checkpoint { .. }
        | Subject::Layout
        | Subject::Manifest
        | Subject::Metadata
        | Subject::None => return false,
    };
    let corrupt =
        |f: &Finding| matches!(f.subject, Subject::Records { partition, .. } if partition == of);
    !corruption.iter().any(corrupt)
}

/// Fails on corruption that prevents verifying the remaining files.
fn reject_unreadable<'a>(
    mut corruption: impl Iterator<Item = &'a Finding>,
) -> Result<(), RepairError> {
    let hopeless = corruption.find(|f| match f.subject {
        Subject::Layout
        | Subject::Manifest
        | Subject::Metadata
        | Subject::Checkpoint { .. }
        | Subject::State { .. } => true,
        Subject::Records { .. }
        | Subject::Sums { .. }
        | Subject::Index { .. }
        | Subject::Identity { .. }
        | Subject::Padding { .. }
        | Subject::Journal { .. }
        | Subject::None => false,
    });
    match hopeless {
        Some(finding) => Err(RepairError::Refused(format!(
            "{}: {}. This cannot be rebuilt from the other files: {}",
            finding.file.display(),
            finding.what,
            finding.advice
        ))),
        None => Ok(()),
    }
}

/// The partitions that the operator named, with their offsets. Each offset must cover the corruption.
fn accepted(
    image: &Image,
    accept: &[AcceptLoss],
    corruption: &[Finding],
) -> Result<HashMap<PartitionId, Offset>, RepairError> {
    let mut out = HashMap::new();
    for one in accept {
        let name = &one.partition;
        let Some(id) = partition_of(image, name) else {
            return Err(RepairError::Refused(format!(
                "partition {name} does not exist"
            )));
        };
        let corrupt = corruption.iter().filter_map(|f| match f.subject {
            Subject::Records { partition, from } if partition == id => Some(from),
            _ => None,
        });
        match corrupt.min() {
            None => {
                let what = format!("{name} has no corrupt records, so there is nothing to discard");
                return Err(RepairError::Refused(what));
            }
            Some(first) if one.from > first => {
                let what = format!(
                    "{name} is corrupt from offset {first} on: the offset must be at most {first}"
                );
                return Err(RepairError::Refused(what));
            }
            Some(_) => {}
        }
        out.insert(id, one.from);
    }
    Ok(out)
}

struct Repair<'a> {
    dirs: &'a Directories,
    layout: Layout,
    meta: OfflineMetadata,
    evidence: Evidence,
    done: Vec<String>,
}

impl<'a> Repair<'a> {
    /// Rebuilds the files without which the partitions cannot be verified, and updates `corruption`.
    async fn begin(
        dirs: &'a Directories,
        corruption: &mut Vec<Finding>,
    ) -> Result<Repair<'a>, RepairError> {
        reject_unreadable(corruption.iter().filter(|f| f.subject == Subject::Metadata))?;
        let meta = offline::read(&dirs.data).await.map_err(io::Error::other)?;
        let meta = meta
            .ok_or_else(|| RepairError::Refused("the cluster metadata is missing".to_string()))?;
        let evidence = Evidence::begin(std::slice::from_ref(&dirs.data)).await?;
        let rebuilt = node_files::rebuild(dirs, &meta, &evidence).await?;
        if !rebuilt.is_empty() {
            *corruption = find_corruption(dirs).await?.0;
        }
        let done = rebuilt
            .iter()
            .map(|path| format!("{}: rebuilt from the other files", path.display()))
            .collect();
        let mut repair = Repair {
            dirs,
            layout: Layout::default(),
            meta,
            evidence,
            done,
        };
        if corruption
            .iter()
            .any(|f| matches!(f.subject, Subject::Layout | Subject::Manifest))
        {
            return Ok(repair);
        }
        let manifest = repair.manifest().await?;
        repair.layout = Layout::of(dirs, Some(manifest.clone()))
            .await
            .map_err(io::Error::other)?
            .0;
        repair.evidence.set_data_dirs(&repair.layout.present);
        if corruption
            .iter()
            .any(|f| matches!(f.subject, Subject::Checkpoint { .. }))
        {
            for number in 0..manifest.journals.len() {
                if Checkpoint::is_lost(&dirs.data, &manifest, number).await? {
                    repair.resolve_moves().await?;
                    repair.rebuild_checkpoint(number).await?;
                }
            }
            *corruption = find_corruption(dirs).await?.0;
        }
        Ok(repair)
    }

    /// The partitions that lose records, each with the first offset that may be removed.
    async fn plan(
        &self,
        consent: Consent<'_>,
        corruption: &[Finding],
    ) -> Result<HashMap<PartitionId, Offset>, RepairError> {
        reject_unreadable(corruption.iter())?;
        let image = &self.meta.image;
        let planned = match consent {
            Consent::Truncate(accept) => return accepted(image, accept, corruption),
            Consent::DropCorrupt(accept) => accepted(image, accept, corruption)?,
            Consent::DropAllCorrupt => corruption
                .iter()
                .filter_map(|finding| match finding.subject {
                    Subject::Records { partition, .. } if !has_other_replicas(image, partition) => {
                        Some((partition, Offset::ZERO))
                    }
                    _ => None,
                })
                .collect(),
        };
        if let Some(id) = planned
            .keys()
            .find(|id| has_other_replicas(image, **id) && !is_only_isr_member(image, **id))
        {
            let name = name_of(image, *id);
            let isr = image.partition(*id).map_or(&[][..], |meta| &meta.isr);
            return Err(RepairError::Refused(format!(
                "this node is not the last ISR member of {name}, whose ISR is {isr:?}. Run `millrace log repair` without options, and \
                 start the node. If all replicas are corrupt, one ISR member remains: drop the batches there"
            )));
        }
        if !planned.is_empty() && image.members.len() > 1 && !self.manifest().await?.clean {
            let why = "this member of a cluster has to recover from its crash first: start it, stop it, and repeat the repair";
            return Err(RepairError::Refused(why.to_string()));
        }
        Ok(planned)
    }

    /// Marks the corrupt segments that other replicas may have intact, so that the node repairs them as soon as it starts.
    async fn mark_for_replicas(&mut self, corruption: &[Finding]) -> io::Result<()> {
        for finding in corruption {
            let name = finding.file.file_name().and_then(|name| name.to_str());
            let (Subject::Records { partition, .. }, Some(base)) =
                (&finding.subject, name.and_then(base_of_log))
            else {
                continue;
            };
            let dir = self.dir(*partition).await?;
            if !has_other_replicas(&self.meta.image, *partition) || !rt::fs::exists(&dir).await? {
                continue;
            }
            let mut markers = repair_markers::read(&dir).await?;
            if markers.iter().all(|(marked, _)| *marked != base) {
                markers.push((base, RepairStatus::Pending));
                repair_markers::write(&dir, &markers).await?;
                self.note(
                    finding,
                    "marked; start the node, which repairs it from other replicas",
                );
            }
        }
        Ok(())
    }

    async fn finish(self) -> Result<Repaired, RepairError> {
        let (left, summary) = find_corruption(self.dirs).await?;
        let evidence = rt::fs::exists(self.evidence.dir())
            .await?
            .then(|| self.evidence.dir().to_path_buf());
        Ok(Repaired {
            done: self.done,
            evidence,
            left,
            summary,
        })
    }

    async fn resolve_moves(&self) -> io::Result<()> {
        if self.layout.present.len() > 1 {
            resolve_interrupted_moves(&self.layout.present).await?;
        }
        Ok(())
    }

    fn partitions_of(&self, shard: usize, shards: usize) -> Vec<PartitionId> {
        self.meta
            .image
            .partitions()
            .filter(|id| shard_of(*id, shards) == shard)
            .collect()
    }

    async fn dir(&self, id: PartitionId) -> io::Result<PathBuf> {
        let name = name_of(&self.meta.image, id);
        self.layout.partition_dir(&name, id.topic).await
    }

    /// Must precede any change to a segment, which may have the only copy of a commit that other partitions share. It also completes the
    /// journals before they are backed up.
    async fn materialize_journals(&self) -> io::Result<()> {
        let manifest = self.manifest().await?;
        if manifest.clean {
            return Ok(());
        }
        for (number, journal) in manifest.journals.iter().enumerate() {
            let rebuilder = commit_rebuilder(&manifest.data_dir_of(&self.dirs.data, journal));
            let dir = manifest.journal_path(&self.dirs.journals, journal);
            // `verify` reports a missing journal.
            if rt::fs::exists(&dir).await? {
                let checkpoint = Checkpoint::of(&self.dirs.data, &manifest, number).await?;
                let (id, first) = (checkpoint.journal, checkpoint.replay_from);
                JournalScan::materialize(&dir, id, manifest.generation, first, &rebuilder).await?;
            }
        }
        Ok(())
    }

    /// Truncates the partitions with accepted data loss. After a crash it also runs the ordinary recovery, so that the journals'
    /// records of other partitions reach their segments.
    async fn discard_records(
        &mut self,
        accepted: &HashMap<PartitionId, Offset>,
        clean: bool,
    ) -> io::Result<()> {
        self.keep_checkpoints().await?;
        self.settle_swaps(accepted).await?;
        if clean {
            return self.truncate_all(accepted, true).await;
        }
        let manifest = self.manifest().await?;
        for journal in &manifest.journals {
            let dir = manifest.journal_path(&self.dirs.journals, journal);
            self.evidence.copy_all(&dir).await?;
        }
        self.truncate_all(accepted, false).await?;
        self.recover().await?;
        self.done
            .push("replayed the journals, as at startup".to_string());
        self.truncate_all(accepted, true).await?;
        self.take_corrupt_journals().await
    }

    /// Copies the manifest and the checkpoints to the evidence.
    async fn keep_checkpoints(&self) -> io::Result<()> {
        let data = &self.dirs.data;
        self.evidence.copy(&data.join("manifest.json")).await?;
        self.evidence.copy_all(&data.join("checkpoints")).await?;
        for data_dir in &self.layout.present {
            self.evidence.copy_all(&data_dir.join(PARTS_DIR)).await?;
        }
        Ok(())
    }

    /// Finishes the pending segment swaps of these partitions and records them in the checkpoints. Otherwise the next startup would
    /// apply them to the truncated logs.
    async fn settle_swaps(&self, accepted: &HashMap<PartitionId, Offset>) -> io::Result<()> {
        let (data, manifest) = (&self.dirs.data, self.manifest().await?);
        for (file, swap) in read_pending_swaps(data).await? {
            if !accepted.contains_key(&swap.id) {
                continue;
            }
            self.evidence.copy(&file).await?;
            swap.finish(&self.dir(swap.id).await?).await?;
            for number in 0..manifest.journals.len() {
                let mut checkpoint = Checkpoint::of(data, &manifest, number).await?;
                if let Some(state) = checkpoint.partitions.iter_mut().find(|s| s.id == swap.id) {
                    swap.apply(state);
                    checkpoint.write(data, number).await?;
                }
            }
            remove_swap_files(data, &[file]).await?;
        }
        Ok(())
    }

    /// The manifest, with the paths of the directories under repair.
    async fn manifest(&self) -> io::Result<Manifest> {
        let stored = Manifest::read(&self.dirs.data).await?;
        let (_, manifest) = Layout::of(self.dirs, stored)
            .await
            .map_err(io::Error::other)?;
        manifest.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "manifest.json is missing"))
    }

    /// Truncates these partitions in their checkpoints. `last` says that no recovery follows.
    async fn truncate_all(
        &mut self,
        accepted: &HashMap<PartitionId, Offset>,
        last: bool,
    ) -> io::Result<()> {
        let manifest = self.manifest().await?;
        for number in 0..manifest.journals.len() {
            let mut checkpoint = Checkpoint::of(&self.dirs.data, &manifest, number).await?;
            let mut changed = false;
            for state in &mut checkpoint.partitions {
                let Some(from) = accepted.get(&state.id) else {
                    continue;
                };
                if *from >= state.resume && !last {
                    continue; // only the journal is concerned: recovery comes first
                }
                let dir = self.dir(state.id).await?;
                let unknown = inline_offline(&dir, state, *from).await?;
                self.note_lost_markers(state.id, unknown);
                let before = state.clone();
                let keep = async |base: Offset| {
                    for extension in SEGMENT_EXTENSIONS {
                        let file = segment_path(&dir, base, extension);
                        self.evidence.copy(&file).await?;
                    }
                    Ok(())
                };
                let end =
                    truncate_offline(&dir, state, *from, ChecksumSource::Recomputed, keep).await?;
                if *state != before {
                    changed = true;
                    let name = name_of(&self.meta.image, state.id);
                    let lost = (before.resume - end).max(0);
                    self.done.push(format!(
                        "{name} now ends at offset {end}; discarded {lost} records from its segments"
                    ));
                    let open = state
                        .transactions
                        .iter()
                        .filter(|span| span.last < Offset::ZERO);
                    self.note_lost_markers(
                        state.id,
                        open.map(|span| (span.first, span.producer_id)).collect(),
                    );
                }
            }
            if changed {
                checkpoint.write(&self.dirs.data, number).await?;
            }
        }
        Ok(())
    }

    /// Starts the engine and stops it cleanly, without clients.
    async fn recover(&self) -> io::Result<()> {
        let mut config = EngineConfig::new(self.dirs.data.clone());
        config.more_data_dirs = self.layout.present[1..].to_vec();
        if config.more_data_dirs.is_empty() {
            config.journal_dir = Some(self.dirs.journals.clone());
        }
        config.node_id = self.meta.image.node_id;
        if let Some(node) = self.meta.image.broker(self.meta.node_id) {
            config.advertised_host = node.host.clone();
            config.advertised_port = node.port;
        }
        // Only recovery may run.
        config.retention_check = Some(Duration::from_secs(24 * 3600));
        config.scrub_bytes_per_second = 0;
        // With a single shard, rebalancing would move every replica to the first directory.
        config.moves_replicas = false;
        let broker = Broker::start(config, 0, Mailboxes::new(1))
            .await
            .map_err(io::Error::other)?;
        broker.close().await
    }

    /// Moves the kept journals to the evidence, unless a partition is still offline and may have records in them.
    async fn take_corrupt_journals(&mut self) -> io::Result<()> {
        let manifest = self.manifest().await?;
        for number in 0..manifest.journals.len() {
            let checkpoint = Checkpoint::of(&self.dirs.data, &manifest, number).await?;
            if checkpoint
                .partitions
                .iter()
                .any(|state| state.offline_from.is_some())
            {
                return Ok(());
            }
        }
        let journals = self.layout.list_journals(&self.dirs.journals).await?;
        for dir in journals {
            if is_damaged_journal(&dir) && self.evidence.take(&dir).await? {
                self.done
                    .push(format!("kept {} as evidence", dir.display()));
            }
        }
        Ok(())
    }

    /// Rebuilds a file from the batches.
    async fn rebuild(&mut self, finding: &Finding) -> io::Result<()> {
        match &finding.subject {
            Subject::Sums { partition, base } => {
                let dir = self.dir(*partition).await?;
                let bytes = self.segment(*partition, *base).await?.bytes;
                self.evidence
                    .copy(&segment_path(&dir, *base, "sum"))
                    .await?;
                let files = SegmentFiles::with_recomputed_checksums(&dir, *base, bytes).await?;
                files.write_all_checksums().await?;
                files.sync().await?;
                self.all_sums_saved(*partition, *base).await?;
                self.note(finding, "rebuilt from the batches");
            }
            Subject::Index { partition, .. }
                if finding
                    .file
                    .parent()
                    .is_some_and(|dir| dir.ends_with(ABORTED_DIR)) =>
            {
                self.rebuild_aborted(*partition, finding).await?;
            }
            Subject::Index { partition, base } => {
                let dir = self.dir(*partition).await?;
                let segment = self.segment(*partition, *base).await?;
                for extension in ["index", "timeindex"] {
                    self.evidence
                        .copy(&segment_path(&dir, *base, extension))
                        .await?;
                }
                let (bytes, sums) = (segment.bytes, &segment.sums);
                let files = SegmentFiles::open(&dir, *base, bytes, sums, false).await?;
                files.rebuild_index(bytes).await?;
                self.note(finding, "rebuilt from the batches");
            }
            Subject::Padding { partition, base } => {
                let dir = self.dir(*partition).await?;
                let segment = self.segment(*partition, *base).await?;
                self.evidence
                    .copy(&segment_path(&dir, *base, "log"))
                    .await?;
                let (bytes, sums) = (segment.bytes, &segment.sums);
                let files = SegmentFiles::open(&dir, *base, bytes, sums, false).await?;
                let sound = files.truncate(bytes).await?;
                self.all_sums_saved(*partition, *base).await?;
                self.note(
                    finding,
                    if sound {
                        "truncated after the last record"
                    } else {
                        "truncated after the last record, whose block is corrupt"
                    },
                );
            }
            Subject::Identity { partition } => {
                self.evidence.copy(&finding.file).await?;
                let text = format!("version: 0\ntopic_id: {}\n", partition.topic);
                rt::fs::write_atomic(&finding.file, text.as_bytes()).await?;
                self.note(finding, "rewritten");
            }
            Subject::Records { .. }
            | Subject::State { .. }
            | Subject::Journal { .. }
            | Subject::Checkpoint { .. }
            | Subject::Layout
            | Subject::Manifest
            | Subject::Metadata
            | Subject::None => {}
        }
        Ok(())
    }

    /// Replaces the files of a partition's aborted transactions with entries in its checkpoint.
    async fn rebuild_aborted(&mut self, id: PartitionId, finding: &Finding) -> io::Result<()> {
        let manifest = self.manifest().await?;
        // After a crash, markers may be only in the journal.
        if !manifest.clean {
            return Ok(());
        }
        self.evidence.copy(&finding.file).await?;
        for number in 0..manifest.journals.len() {
            let mut checkpoint = Checkpoint::of(&self.dirs.data, &manifest, number).await?;
            if let Some(state) = checkpoint.partitions.iter_mut().find(|s| s.id == id) {
                let unknown = inline_offline(&self.dir(id).await?, state, Offset::MAX).await?;
                self.note_lost_markers(id, unknown);
                checkpoint.write(&self.dirs.data, number).await?;
            }
        }
        self.note(finding, "rebuilt from the batches into the checkpoint; the broker writes the files again once it runs");
        Ok(())
    }

    fn note_lost_markers(&mut self, id: PartitionId, transactions: OpenTransactions) {
        let name = name_of(&self.meta.image, id);
        for (first, producer) in transactions {
            self.done.push(format!(
                "{name}: the transaction of producer {producer} that begins at offset {first} may have lost its marker. If so, that \
                 producer's next marker commits or aborts those records: check them"
            ));
        }
    }

    fn note(&mut self, finding: &Finding, what: &str) {
        self.done
            .push(format!("{}: {what}", finding.file.display()));
    }

    /// The state of a segment in the checkpoint.
    async fn segment(&self, id: PartitionId, base: Offset) -> io::Result<SegmentState> {
        let mut found = None;
        self.edit(id, base, |segment| found = Some(segment.clone()))
            .await?;
        found.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("segment {base} is not in any checkpoint"),
            )
        })
    }

    /// Removes the segment's checksums from the checkpoint, because the rebuilt checksum file has them all.
    async fn all_sums_saved(&self, id: PartitionId, base: Offset) -> io::Result<()> {
        self.edit(id, base, |segment| {
            segment.sums = UnsavedChecksums::none(segment.bytes)
        })
        .await
    }

    /// Lets `change` edit the state of a segment, and writes the checkpoint if it did.
    async fn edit(
        &self,
        id: PartitionId,
        base: Offset,
        mut change: impl FnMut(&mut SegmentState),
    ) -> io::Result<()> {
        let manifest = self.manifest().await?;
        for number in 0..manifest.journals.len() {
            let mut checkpoint = Checkpoint::of(&self.dirs.data, &manifest, number).await?;
            let before = checkpoint.clone();
            let mut states = checkpoint.partitions.iter_mut().filter(|s| s.id == id);
            let segments = states.next().map(|s| s.segments.iter_mut());
            let mut segments = segments.into_iter().flatten();
            if let Some(segment) = segments.find(|s| s.base == base) {
                change(segment);
                if checkpoint != before {
                    checkpoint.write(&self.dirs.data, number).await?;
                }
                return Ok(());
            }
        }
        Ok(())
    }
}

//! `verify`: checks all files of a stopped node without changing them. A node accepts and serves any file that has no findings.

use super::directory::{self, check_permission};
use super::journals::{JournalCheck, LOST_JOURNAL_ADVICE, records_at_risk};
use super::known::KnownPartition;
use super::layout::{EntryKind, Layout, LayoutError, TopicsEntry, is_damaged_journal};
use super::partition::PartitionCheck;
use super::references::{JournalReferences, ReferencedSegments};
use super::{Directories, Finding, Level, Subject, Summary};
use crate::boxed::await_boxed;
use crate::node::DirectoryIdentity;
use hashbrown::{HashMap, HashSet};
use millrace_meta::Image;
use millrace_meta::offline::{self, OfflineMetadata};
use millrace_rt as rt;
use millrace_rt::fs::list_if_exists;
use millrace_storage::checkpoint::Checkpoint;
use millrace_storage::log::compact::swap::{self, SWAPS_DIR, SegmentSwap};
use millrace_storage::log::directory::partition_exists;
use millrace_storage::manifest::Manifest;
use millrace_types::owner;
use millrace_types::{Offset, PartitionId};
use std::io;
use std::path::PathBuf;

/// Checks everything in the directories of a stopped node. Calls `say` with each finding at once.
///
/// # Errors
/// `dirs.data` is no data directory, a directory cannot be listed, or this user may not read a file.
pub async fn verify(dirs: &Directories, say: &mut dyn FnMut(&Finding)) -> io::Result<Summary> {
    await_boxed!(verify_directories, (dirs: &'a Directories, say: &'a mut dyn FnMut(&Finding)) -> io::Result<Summary>)
}

async fn verify_directories(
    dirs: &Directories,
    say: &mut dyn FnMut(&Finding),
) -> io::Result<Summary> {
    directory::check(&dirs.data).await?;
    let mut verifier = Verifier {
        dirs,
        layout: Layout::default(),
        unverifiable: HashSet::new(),
        findings: Vec::new(),
        summary: Summary::default(),
        known: HashMap::new(),
        referenced: ReferencedSegments::default(),
        generation: 0,
        image: None,
        say,
    };
    verifier.run().await?;
    Ok(verifier.summary)
}

struct Verifier<'a> {
    dirs: &'a Directories,
    layout: Layout,
    /// Partitions whose replayable journal is in a missing data directory.
    unverifiable: HashSet<PartitionId>,
    findings: Vec<Finding>,
    summary: Summary,
    known: HashMap<PartitionId, KnownPartition>,
    referenced: ReferencedSegments,
    generation: u64,
    image: Option<Image>,
    say: &'a mut dyn FnMut(&Finding),
}

impl Verifier<'_> {
    async fn run(&mut self) -> io::Result<()> {
        let manifest = self.manifest().await?;
        self.summary.clean = manifest.as_ref().is_some_and(|manifest| manifest.clean);
        let meta = self.metadata(manifest.as_ref()).await;
        self.image = meta.as_ref().map(|meta| meta.image.clone());
        self.identity().await?;
        // The other data directories cannot be identified without these files.
        if self
            .findings
            .iter()
            .any(|finding| finding.subject == Subject::Manifest)
        {
            self.report();
            return Ok(());
        }
        let (layout, manifest) = match Layout::of(self.dirs, manifest).await {
            Ok(found) => found,
            Err(LayoutError::Io(error)) => return Err(error),
            // Against the wrong checkpoints, acknowledged records would look like bytes that a repair may remove.
            Err(LayoutError::Refused(why)) => {
                self.mismatched_data_dirs(why);
                self.report();
                return Ok(());
            }
        };
        self.layout = layout;
        self.missing_data_dirs();

        self.report();
        let image = meta.as_ref().map(|m| &m.image);
        let mut checkpoints = true;
        if let Some(manifest) = &manifest {
            self.generation = manifest.generation;
            checkpoints = self.journals(manifest, image).await?;
            self.report();
        }
        if let Some(image) = image {
            self.name_all(image);
        }
        let judged = manifest.is_some() && checkpoints;
        self.topics(image, judged).await?;
        self.report();
        Ok(())
    }

    /// Counts and reports the new findings.
    fn report(&mut self) {
        for mut finding in self.findings.drain(..) {
            if let (Subject::Records { partition, from }, Some(image)) =
                (&finding.subject, &self.image)
            {
                let separator = if finding.advice.is_empty() {
                    ""
                } else {
                    ", or "
                };
                finding.advice += &format!("{separator}{}", remedy(image, *partition, *from));
            }
            match finding.level {
                Level::TornTail => self.summary.torn_tails += 1,
                Level::Leftover => self.summary.leftovers += 1,
                Level::Damage => self.summary.damages += 1,
            }
            (self.say)(&finding);
        }
    }

    fn mismatched_data_dirs(&mut self, why: String) {
        self.findings.push(
            Finding::new(Level::Damage, &self.dirs.data, None, why)
                .means("the broker will not start with these files, and no partition was checked")
                .advice("use the data directories of one node, all from the same moment")
                .about(Subject::Layout),
        );
    }

    fn missing_data_dirs(&mut self) {
        for (dir, what) in &self.layout.missing {
            self.findings.push(
                Finding::new(Level::Damage, dir, None, what.as_str())
                    .means("the partitions with segments or a journal in this data directory were not checked")
                    .advice("mount its disk at this path. If the disk has another path, name all data directories. If it is lost, \
                        start the broker instead; it says if --replace-lost-disk is needed")
                    .about(Subject::Layout),
            );
        }
    }

    async fn manifest(&mut self) -> io::Result<Option<Manifest>> {
        const UNREADABLE: &str =
            "the live journals are unknown, so the broker will not start; records are not affected";
        let path = self.dirs.data.join("manifest.json");
        let (what, means) = match Manifest::read(&self.dirs.data).await {
            Ok(Some(manifest)) => return Ok(Some(manifest)),
            Ok(None) => {
                let topics = list_if_exists(&self.dirs.data.join("topics")).await?;
                // All records may still be in the journals. A node that joins a cluster has topics before its first manifest.
                let stored = offline::read(&self.dirs.data).await;
                let identity = DirectoryIdentity::load(&self.dirs.data).await;
                let has_joined =
                    matches!(identity, Ok(Some(identity)) if identity.cluster.is_some());
                let has_topics = stored.is_ok_and(|meta| {
                    meta.is_some_and(|meta| {
                        meta.image.topic_count() > 0
                            && (has_joined || meta.image.members.len() <= 1)
                    })
                });
                if !has_topics && !topics.iter().any(|e| e.is_dir) {
                    return Ok(None);
                }
                (
                    "is missing".to_string(),
                    "the live journals are unknown, so the broker will not start",
                )
            }
            Err(error) => (without_path(&error, &path), UNREADABLE),
        };
        self.findings.push(
            Finding::new(Level::Damage, &path, None, what)
                .means(means)
                .advice("`millrace log repair` rebuilds a lost manifest; name all data directories")
                .about(Subject::Manifest),
        );
        Ok(None)
    }

    async fn identity(&mut self) -> io::Result<()> {
        let Some(image) = &self.image else {
            return Ok(());
        };
        if let Some(what) = DirectoryIdentity::defect(&self.dirs.data, image).await? {
            self.findings.push(
                Finding::new(
                    Level::Damage,
                    &self.dirs.data.join("identity.json"),
                    None,
                    what,
                )
                .means("the node cannot identify its data directory; records are not affected")
                .advice("`millrace log repair` rebuilds the file from the metadata")
                .about(Subject::Manifest),
            );
        }
        Ok(())
    }

    async fn metadata(&mut self, manifest: Option<&Manifest>) -> Option<OfflineMetadata> {
        let path = self.dirs.data.join("meta").join("metadata");
        let durable = manifest.map_or(0, |manifest| manifest.metadata);
        let what = match offline::read(&self.dirs.data).await {
            Ok(Some(meta)) if meta.image.version < durable => format!(
                "ends at metadata index {}, but index {durable} was durable",
                meta.image.version
            ),
            Ok(Some(meta)) => {
                if let Some((at, bytes)) = meta.torn {
                    let what = format!("a write of {bytes} bytes was interrupted by a crash");
                    self.findings.push(
                        Finding::new(Level::TornTail, &path, Some(at), what)
                            .means("nothing is lost: the write was never acknowledged"),
                    );
                }
                return Some(meta);
            }
            Ok(None) if manifest.is_none() => return None,
            Ok(None) => "is missing".to_string(),
            Err(error) => error.to_string(),
        };
        self.findings.push(
            Finding::new(Level::Damage, &path, None, what)
                .means("topics and settings cannot be read, so the broker will not start; records are not affected")
                .advice(LOST_METADATA_ADVICE)
                .about(Subject::Metadata),
        );
        None
    }

    /// Checks the checkpoints, and the journals that startup would read. Returns false if a checkpoint is corrupt.
    async fn journals(&mut self, manifest: &Manifest, image: Option<&Image>) -> io::Result<bool> {
        let mut sound = true;
        let swaps = self.interrupted_swaps().await?;
        for (number, journal) in manifest.journals.iter().enumerate() {
            let path = Checkpoint::path(&self.dirs.data, manifest.generation, number);
            let read = Checkpoint::of(&self.dirs.data, manifest, number).await;
            let checkpoint = match read {
                Ok(c) if Some(c.journal) == journal.journal_id() => c,
                Ok(_) => {
                    self.bad_checkpoint(path, number, "belongs to another journal".into());
                    sound = false;
                    continue;
                }
                // The parts of the checkpoint are in the lost directory, and startup does not read them.
                Err(_) if !manifest.clean && manifest.is_lost(journal) => {
                    let all = image.iter().flat_map(|image| image.partitions());
                    let shards = manifest.journals.len();
                    let owned = all.filter(|id| owner::shard_of(*id, shards) == number);
                    self.unverifiable.extend(owned);
                    continue;
                }
                Err(error) => {
                    check_permission(&path, &error)?;
                    let what = without_path(&error, &path);
                    self.bad_checkpoint(path, number, what);
                    sound = false;
                    continue;
                }
            };
            for state in &checkpoint.partitions {
                let mut state = state.clone();
                let (mut swapped_in, mut replaced) = (Vec::new(), Vec::new());
                let id = state.id;
                for swap in swaps.iter().filter(|s| s.id == id) {
                    swap.apply(&mut state);
                    swapped_in.push(swap.new.base);
                    replaced.extend(&swap.old[1..]);
                }
                let known = KnownPartition {
                    swapped_in,
                    replaced,
                    ..KnownPartition::of(state.clone(), number)
                };
                if self.known.insert(state.id, known).is_some() {
                    let what = format!("partition {} is in two checkpoints", state.id);
                    self.bad_checkpoint(path.clone(), number, what);
                }
            }
            let dir = manifest.journal_path(&self.dirs.journals, journal);
            if manifest.clean {
                continue; // nothing in it is needed, and no start reads it
            }
            let data_dir = manifest.data_dir_of(&self.dirs.data, journal);
            if manifest.is_lost(journal) {
                let partitions = checkpoint.partitions.iter();
                self.unverifiable.extend(partitions.map(|state| state.id));
                continue;
            }
            if !rt::fs::exists(&dir).await? {
                self.findings.push(
                    Finding::new(Level::Damage, &dir, None, "is missing")
                        .means("acknowledged records may be lost; the broker will not start")
                        .advice(LOST_JOURNAL_ADVICE)
                        .about(Subject::Journal { number }),
                );
                self.missing_journal(&dir, |id| {
                    owner::shard_of(id, manifest.journals.len()) == number
                });
                continue;
            }
            let Some(image) = image else { continue };
            self.name_all(image);
            let name = |id: PartitionId| partition_exists(image, id).then(|| name_of(image, id));
            let owned: Vec<PartitionId> = image
                .partitions()
                .filter(|id| owner::shard_of(*id, manifest.journals.len()) == number)
                .collect();
            let references = JournalReferences::read(&dir, &checkpoint).await?;
            self.referenced.add(&references);
            let mut check = JournalCheck {
                number,
                first_dir: &self.dirs.data,
                data_dir: &data_dir,
                dir: &dir,
                checkpoint: &checkpoint,
                references: &references,
                known: &mut self.known,
                name: &name,
                owned: &owned,
            };
            self.summary.commits += check.run(&mut self.findings).await?;
            self.summary.journals += 1;
        }
        self.unnamed(manifest).await?;
        Ok(sound)
    }

    /// Reports the partitions that may have had records in a missing journal.
    fn missing_journal(&mut self, dir: &std::path::Path, is_owned: impl Fn(PartitionId) -> bool) {
        let Some(image) = &self.image else { return };
        for id in image.partitions().filter(|id| is_owned(*id)) {
            let from = self
                .known
                .get(&id)
                .map_or(Offset::ZERO, |known| known.added.end);
            let what = format!(
                "{}: any records from offset {from} on were stored only in this journal",
                name_of(image, id)
            );
            self.findings
                .push(records_at_risk(dir, None, what, id, from));
        }
    }

    /// Segment swaps of compaction that were interrupted. The next start completes them.
    async fn interrupted_swaps(&mut self) -> io::Result<Vec<SegmentSwap>> {
        match swap::read_pending_swaps(&self.dirs.data).await {
            Ok(found) => Ok(found.into_iter().map(|(_, swap)| swap).collect()),
            Err(error) => {
                let folder = self.dirs.data.join(SWAPS_DIR);
                let what = without_path(&error, &folder);
                self.findings.push(
                    Finding::new(Level::Damage, &folder, None, what)
                        .means("the live segments of a compacted partition are unknown, so the broker will not start")
                        .advice(MOVE_AWAY)
                        .about(Subject::Layout),
                );
                Ok(Vec::new())
            }
        }
    }

    /// Reports journals and checkpoints of other generations.
    async fn unnamed(&mut self, manifest: &Manifest) -> io::Result<()> {
        let journals = manifest.journals.iter();
        let journals = journals.map(|j| manifest.journal_path(&self.dirs.journals, j));
        let listed: HashSet<PathBuf> = journals.collect();
        let files = self.layout.list_journals(&self.dirs.journals).await?;
        for file in files {
            if listed.contains(&file) {
                continue;
            }
            let (what, means) = if is_damaged_journal(&file) {
                (
                    "is a corrupt journal set aside by an earlier startup",
                    "it is kept as evidence and never read",
                )
            } else {
                (
                    "is not a journal listed in the manifest",
                    "the broker never reads it",
                )
            };
            self.findings
                .push(Finding::new(Level::Leftover, &file, None, what).means(means));
        }
        let folder = self.dirs.data.join("checkpoints");
        for entry in list_if_exists(&folder).await? {
            let ours = (0..manifest.journals.len())
                .any(|n| entry.name == format!("g{}-s{n}", manifest.generation));
            let stranded_prefix = millrace_storage::log::stranded::name_prefix(manifest.generation);
            if !ours && !entry.name.starts_with(&stranded_prefix) {
                self.findings.push(
                    Finding::new(
                        Level::Leftover,
                        &folder.join(&entry.name),
                        None,
                        "is not a current checkpoint",
                    )
                    .means("the broker never reads it"),
                );
            }
        }
        Ok(())
    }

    fn bad_checkpoint(&mut self, path: PathBuf, number: usize, what: String) {
        self.findings.push(
            Finding::new(Level::Damage, &path, None, what)
                .means("the state of the checkpoint's partitions is unknown, so the broker will not start; records \
                    are not affected")
                .advice("run `millrace log repair`, which rebuilds a corrupt or missing checkpoint; if it cannot, restore the data directory from a backup").about(Subject::Checkpoint { number }),
        );
    }

    fn name_all(&mut self, image: &Image) {
        for (id, known) in &mut self.known {
            known.name = name_of(image, *id);
        }
    }

    /// Checks every directory in `topics`. `judged` says that the manifest and the checkpoints could be read.
    async fn topics(&mut self, image: Option<&Image>, judged: bool) -> io::Result<()> {
        let Some(image) = image else { return Ok(()) };
        let mut met = Vec::new();
        let entries = self.layout.list_topics(image).await?;
        for entry in entries {
            let EntryKind::Live(id) = entry.kind else {
                let finding = self.unserved(&entry);
                self.findings.push(finding);
                continue;
            };
            met.push(id);
            if !judged || self.unverifiable.contains(&id) {
                continue;
            }
            let known = self.known.entry(id).or_default();
            known.name = name_of(image, id);
            let number = known.number;
            let checkpoint = Checkpoint::path(&self.dirs.data, self.generation, number);
            let known = self.known.get_mut(&id).expect("just entered");
            let mut check = PartitionCheck {
                id,
                dir: &entry.path,
                known,
                referenced: &self.referenced,
                clean: self.summary.clean,
                checkpoint,
            };
            check.run(&mut self.summary, &mut self.findings).await?;
            self.summary.partitions += 1;
            self.report();
        }
        // A missing data directory explains missing partitions, whose records must not be offered for discarding.
        if self.layout.missing.is_empty() {
            self.missing(image, &met);
            self.offline_partitions(image);
        }
        Ok(())
    }

    /// Reports an entry of `topics` that no partition is served from.
    fn unserved(&self, entry: &TopicsEntry) -> Finding {
        if let EntryKind::Duplicate(other) = &entry.kind {
            let what = format!("holds the same partition as {}", other.display());
            return Finding::new(Level::Damage, &entry.path, None, what)
                .means("a partition was copied between data directories by hand, and one copy may be stale")
                .advice("move the stale copy out of the data directories")
                .about(Subject::Layout);
        }
        let what = if entry.kind == EntryKind::InterruptedMove {
            "was left by an interrupted move between data directories"
        } else if entry.name.ends_with("-delete") {
            "is a deleted partition"
        } else {
            "does not belong to any topic"
        };
        let means = if entry.kind == EntryKind::InterruptedMove {
            "keep it until the next startup, which completes or cancels the move"
        } else if self.referenced.may_be_in(&entry.name) {
            "it is never served, but keep it until the next startup: the journal references its segments"
        } else {
            "it is never served"
        };
        Finding::new(Level::Leftover, &entry.path, None, what).means(means)
    }

    /// Reports the partitions that are offline. Those without segments have no directory.
    fn offline_partitions(&mut self, image: &Image) {
        for id in image.partitions() {
            let Some(known) = self.known.get(&id) else {
                continue;
            };
            if let Some(from) = known.state.as_ref().and_then(|state| state.offline_from) {
                let what = format!(
                    "{} is offline from offset {from} on: an earlier startup found corruption",
                    known.name
                );
                let checkpoint = Checkpoint::path(&self.dirs.data, self.generation, known.number);
                self.findings
                    .push(records_at_risk(&checkpoint, None, what, id, from));
            }
        }
    }

    /// Reports partitions with segments whose directory is missing.
    fn missing(&mut self, image: &Image, met: &[PartitionId]) {
        for (id, known) in &self.known {
            let Some(state) = &known.state else { continue };
            if state.segments.is_empty() || met.contains(id) || !partition_exists(image, *id) {
                continue;
            }
            let dir = self.dirs.data.join("topics").join(name_of(image, *id));
            let finding = records_at_risk(&dir, None, "is missing".into(), *id, state.log_start);
            self.findings
                .push(finding.advice("restore the directory from a backup"));
        }
    }
}

/// `<topic>-<partition>`, or the id of a topic that is no more.
pub fn name_of(image: &Image, id: PartitionId) -> String {
    match image.topic_by_id(id.topic) {
        Some(topic) => format!("{}-{}", topic.name, id.index),
        None => format!("{}-{}", id.topic, id.index),
    }
}

/// The error without the path, which is reported separately.
pub(super) fn without_path(error: &io::Error, path: &std::path::Path) -> String {
    let text = error.to_string();
    let prefix = format!("{}: ", path.display());
    text.strip_prefix(&prefix).unwrap_or(&text).to_string()
}

const LOST_METADATA_ADVICE: &str = "in a cluster, move the file away and start the node with --cluster-seeds. On a single node, restore the \
    entire data directory from a backup, and keep this one: `millrace log dump --export` reads the newer records from it";

/// The advice for a corrupt file that is too short-lived to be in a backup. Its absence is reported for the partitions that it affects.
pub(super) const MOVE_AWAY: &str =
    "move the file out of the data directory, then run `millrace log verify` again";

/// How to continue after records from `from` on were found to be corrupt.
fn remedy(image: &Image, id: PartitionId, from: Offset) -> String {
    let name = name_of(image, id);
    let drop = format!(
        "drop only the corrupt batches: `millrace log repair --partition {name} --drop-corrupt-from {from}`"
    );
    let start = "mark the segment with `millrace log repair`; then start the node, which repairs the partition from its other replicas";
    if !has_other_replicas(image, id) {
        drop
    } else if is_only_isr_member(image, id) {
        format!("{start}. If that has failed with all of them online, {drop}")
    } else {
        format!(
            "{start}. If all of them are corrupt, stop the partition's leader and verify its directory"
        )
    }
}

/// Corrupt replicas leave the ISR, so one member remains if no replica has a batch intact.
pub(super) fn is_only_isr_member(image: &Image, id: PartitionId) -> bool {
    image
        .partition(id)
        .is_some_and(|partition| partition.isr == [image.node_id])
}

pub(super) fn has_other_replicas(image: &Image, id: PartitionId) -> bool {
    image
        .partition(id)
        .is_some_and(|partition| partition.replicas.iter().any(|node| *node != image.node_id))
}

//! Adopts the log directories of a cleanly stopped Apache Kafka cluster into a data directory.
//!
//! The caller must hold the data directory's lock and have made its directory entry durable. A marker file stops brokers from starting
//! until the adoption is complete, and an interrupted adoption can be repeated.

mod access;
mod completeness;
mod coordinator_state;
mod coordinator_topics;
mod existing;
mod findings;
mod group_settings;
mod kafka_metadata;
mod log_dirs;
mod new_logs;
mod plan;
mod retention;
mod scan;
mod selection;
pub(crate) mod source;

use crate::adoption_marker::{self, AdoptionMarker, MARKER};
use crate::boxed::await_boxed;
use crate::offline::inspect::Directories;
use crate::offline::inspect::directory::is_further_directory;
use crate::offline::inspect::layout::{Layout, LayoutError};
use coordinator_state::CoordinatorState;
use coordinator_topics::new_topic;
use existing::ExistingState;
use millrace_meta::access::Acl;
use millrace_meta::{
    self as meta, Command, FeatureLevel, Image, MetaError, MetaHandle, MetaOptions, NodeInfo,
    Overrides, machine, offline,
};
use millrace_rt as rt;
use millrace_storage::checkpoint::{Checkpoint, PartitionState};
use millrace_storage::journal::entry::JournalId;
use millrace_storage::log::moves::resolve_interrupted_moves;
use millrace_storage::manifest::{JournalRef, Manifest};
use millrace_types::limits::TXN_ABORTED_PER_PARTITION_MAX;
use millrace_types::node_id::NodeId;
use millrace_types::owner;
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId};
use plan::{AdoptionPlan, PlannedTopic};
use selection::PlannedPartition;
use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::path::{Path, PathBuf};

pub use findings::Skipped;

type Topics = BTreeMap<String, PlannedTopic>;

/// Temporary directory for the state of Kafka's coordinators.
const NEW_LOGS_DIR: &str = "adopt.tmp";

#[derive(Clone, Debug)]
pub struct Options {
    /// The log directories of Kafka's brokers, and any separate directories of its metadata log.
    pub from: Vec<PathBuf>,
    pub data_dir: PathBuf,
    /// The node's other data directories. If empty, they are at the paths in the manifest.
    pub more_data_dirs: Vec<PathBuf>,
    pub node_id: NodeId,
    /// Topics to leave out.
    pub skip: Vec<String>,
    /// Adopt even if topics, partitions or records are or may be missing. [`Report::skipped`] names them.
    pub partial: bool,
    /// Remove the adopted replica of each partition from their source.
    pub remove: bool,
    /// Kafka's `server.properties`.
    pub kafka_settings: Option<Overrides>,
    /// Leave out Kafka's ACLs.
    pub no_acls: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// Nothing was changed.
    #[error("{}", .0.join("\n  "))]
    Refused(Vec<String>),
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error("{0}")]
    Partition(#[from] scan::ScanError),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// A topic that was adopted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdoptedTopic {
    pub name: String,
    pub partitions: usize,
    pub records: u64,
    pub bytes: u64,
    /// retention.ms was set to -1, because Kafka's retention is unknown.
    pub kept_for_ever: bool,
    /// The settings it had in Kafka; `None` if Kafka's metadata log was not in the directories.
    pub settings: Option<Overrides>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Report {
    pub topics: Vec<AdoptedTopic>,
    /// Groups with committed offsets, or of which at least the name is known.
    pub groups: usize,
    pub transactional_ids: usize,
    pub acls: usize,
    pub skipped: Vec<Skipped>,
    /// Source directories that could not be removed, with `Options::remove`.
    pub left: Vec<String>,
}

/// Runs the checks of Kafka's directories that need only a listing. Creates nothing, so callers can run it before they
/// create and lock the data directory.
///
/// # Errors
/// [`AdoptError::Refused`] if a directory cannot be listed, or is not a log directory that was shut down cleanly.
pub async fn check_sources(from: &[PathBuf]) -> Result<(), AdoptError> {
    let mut problems = Vec::new();
    for dir in from {
        match rt::fs::list_dir(dir).await {
            Ok(entries) => problems.extend(log_dirs::source_problem(dir, &entries)),
            Err(error) => problems.push(format!("cannot list {}: {error}", dir.display())),
        }
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(AdoptError::Refused(problems))
    }
}

/// Adopts the directories. The data directory must exist and its name be durable: a killed attempt may have created it
/// without flushing the name, and nothing here flushes it again.
///
/// # Errors
/// Anything that prevents the adoption. [`AdoptError::Refused`] means that nothing was changed.
pub async fn adopt(options: &Options) -> Result<Report, AdoptError> {
    await_boxed!(adopt_directories, (options: &'a Options) -> Result<Report, AdoptError>)
}

async fn adopt_directories(options: &Options) -> Result<Report, AdoptError> {
    let repeated = adoption_marker::read(&options.data_dir).await?;
    if repeated.as_ref().is_some_and(|m| m.from != options.from) {
        let why = adoption_marker::interruption_error(&options.data_dir).await?;
        return Err(AdoptError::Refused(why.into_iter().collect()));
    }
    let manifest = Manifest::read(&options.data_dir).await?;
    let layout = complete_layout(options, manifest.clone()).await?;
    let mut plan = plan::plan(options).await?;
    let target = Target {
        options,
        layout: &layout,
        repeated: repeated.is_some(),
    };
    let existing = target
        .check(
            manifest.as_ref(),
            &plan.topics,
            &plan.acls,
            &mut plan.findings.problems,
        )
        .await?;
    let existing = match existing {
        Some(existing) if plan.findings.problems.is_empty() => existing,
        Some(_) | None => return Err(AdoptError::Refused(plan.findings.problems)),
    };
    // The coordinators' logs are appended to, so they must be under their own names.
    if layout.present.len() > 1 {
        resolve_interrupted_moves(&layout.present).await?;
    }
    let in_both = match repeated.and_then(|marker| marker.in_both) {
        Some(in_both) => in_both,
        None => existing
            .conflicts(&layout, &plan.coordinators)
            .await
            .map_err(|scan_error| AdoptError::Refused(vec![scan_error.to_string()]))?,
    };
    let problems = in_both.problems(&plan.coordinators);
    if !problems.is_empty() {
        return Err(AdoptError::Refused(problems));
    }
    plan.findings
        .skipped
        .extend(in_both.leave_out(&mut plan.coordinators));
    let marker = AdoptionMarker {
        from: options.from.clone(),
        in_both: Some(in_both),
    };
    let text = serde_json::to_vec(&marker).map_err(io::Error::other)?;
    rt::fs::write_atomic(&options.data_dir.join(MARKER), &text).await?;
    target.take(plan, &existing, manifest).await
}

/// The data directories of the node, all of which must be present.
async fn complete_layout(
    options: &Options,
    manifest: Option<Manifest>,
) -> Result<Layout, AdoptError> {
    let first = &options.data_dir;
    if is_further_directory(first).await? {
        return Err(AdoptError::Refused(vec![format!(
            "{} is not its node's first data directory: pass the one with manifest.json",
            first.display()
        )]));
    }
    let dirs = Directories {
        others: options.more_data_dirs.clone(),
        ..Directories::new(first.clone(), None)
    };
    let layout = match Layout::of(&dirs, manifest).await {
        Ok((layout, _)) => layout,
        Err(LayoutError::Refused(why)) => return Err(AdoptError::Refused(vec![why])),
        Err(LayoutError::Io(error)) => return Err(error.into()),
    };
    if !layout.missing.is_empty() {
        let missing = layout.missing.iter();
        let missing =
            missing.map(|(dir, why)| format!("the data directory {} {why}", dir.display()));
        return Err(AdoptError::Refused(missing.collect()));
    }
    Ok(layout)
}

struct Target<'a> {
    options: &'a Options,
    layout: &'a Layout,
    /// Whether this continues an interrupted adoption of the same directories.
    repeated: bool,
}

impl Target<'_> {
    /// Checks whether the topics can be adopted into the data directory. Returns the coordinators' topics that it has,
    /// unless they cannot be read.
    async fn check(
        &self,
        manifest: Option<&Manifest>,
        topics: &Topics,
        acls: &[Acl],
        problems: &mut Vec<String>,
    ) -> Result<Option<ExistingState>, AdoptError> {
        let dir = self.options.data_dir.display();
        for (name, topic) in topics {
            for index in topic.partitions.keys() {
                let directory = format!("{name}-{index}");
                let path = self.layout.partition_dir(&directory, topic.id).await?;
                if !self.repeated && rt::fs::exists(&path).await? {
                    problems.push(format!("{} already exists", path.display()));
                }
            }
        }
        if manifest.is_some_and(|m| !m.clean) {
            problems.push(format!(
                "the broker of {dir} was not stopped cleanly: start it and stop it with SIGTERM"
            ));
        }
        let node = self.options.node_id;
        let mut image = match offline::read(&self.options.data_dir).await? {
            Some(known) if known.node_id != node => {
                let theirs = known.node_id;
                problems.push(format!(
                    "{dir} belongs to node {theirs}, not {node}: pass --node-id {theirs}"
                ));
                return Ok(None);
            }
            Some(known) => {
                problems.extend(exceeded_aborted(topics, known.image.feature_level));
                known.image
            }
            None => {
                let mut new =
                    Image::new(String::new(), node, Default::default()).map_err(MetaError::from)?;
                new.feature_level = FeatureLevel::LATEST;
                new
            }
        };
        let existing = if manifest.is_none_or(|m| m.clean) {
            Some(ExistingState::read(&self.options.data_dir, manifest, &image).await?)
        } else {
            None
        };
        problems.extend(existing.iter().flat_map(ExistingState::corrupt_logs));
        problems.extend(access::problem(
            acls,
            &image,
            &topics.keys().map(String::as_str).collect(),
        ));
        // Apply the commands to a copy first: a later rejection would leave the adoption half done.
        machine::apply(&mut image, &register(node)).map_err(MetaError::from)?;
        for (name, topic) in topics {
            let here = image.topic(name).is_some_and(|t| t.id == topic.id);
            if here && self.repeated {
                continue;
            }
            let command = create(&image, name, topic);
            if let Err(rejected) = machine::apply(&mut image, &command) {
                problems.push(format!("{rejected} (use --skip {name} to skip the topic)"));
            }
        }
        Ok(existing)
    }

    async fn take(
        &self,
        mut plan: AdoptionPlan,
        existing: &ExistingState,
        manifest: Option<Manifest>,
    ) -> Result<Report, AdoptError> {
        let topics_dir = self.options.data_dir.join("topics");
        rt::fs::create_dir_all(&topics_dir).await?;
        rt::fs::create_dir_all(&self.options.data_dir.join("checkpoints")).await?;
        let mut report = Report {
            skipped: take(&mut plan.findings.skipped),
            groups: plan.coordinators.groups.len(),
            transactional_ids: plan.coordinators.transactions.len(),
            acls: plan.acls.len(),
            ..Report::default()
        };
        let producer_id = plan.coordinators.producer_id_max();
        let coordinators = self
            .distribute(take(&mut plan.coordinators), existing)
            .await?;
        for (name, topic) in plan.topics.iter().chain(&coordinators) {
            for (index, partition) in &topic.partitions {
                // New partitions go to the first data directory, and the broker rebalances them.
                let directory = format!("{name}-{index}");
                let dir = self.layout.partition_dir(&directory, topic.id).await?;
                place(&dir, topic, partition).await?;
            }
        }
        for data_dir in &self.layout.present {
            rt::fs::sync_dir(&data_dir.join("topics")).await?;
        }
        let level = self
            .register(&plan, &coordinators, existing, producer_id, &mut report)
            .await?;
        let all = plan.topics.values().chain(coordinators.values());
        self.checkpoint(all, manifest, level).await?;
        let new_logs = self.options.data_dir.join(NEW_LOGS_DIR);
        rt::fs::unless_missing(rt::fs::remove_dir_all(&new_logs).await)?;
        rt::fs::remove_file(&self.options.data_dir.join(MARKER)).await?;
        rt::fs::sync_dir(&self.options.data_dir).await?;
        if self.options.remove {
            for topic in plan.topics.values() {
                for partition in topic.partitions.values() {
                    if let Err(error) = rt::fs::remove_dir_all(&partition.from).await {
                        report
                            .left
                            .push(format!("{}: {error}", partition.from.display()));
                    }
                }
            }
        }
        Ok(report)
    }

    /// Writes the state of Kafka's coordinators as logs of the partitions that it belongs to here.
    async fn distribute(
        &self,
        coordinators: CoordinatorState,
        existing: &ExistingState,
    ) -> Result<Topics, AdoptError> {
        let new_logs = self.options.data_dir.join(NEW_LOGS_DIR);
        rt::fs::unless_missing(rt::fs::remove_dir_all(&new_logs).await)?;
        let mut topics = Topics::new();
        for ((name, index), records) in new_logs::distribute(coordinators, &existing.counts()) {
            let from = new_logs.join(format!("{name}-{index}"));
            rt::fs::create_dir_all(&from).await?;
            let (begin, epoch) = existing.end(name, index);
            records.write(&from, begin, epoch).await?;
            let planned = PlannedPartition {
                scanned: scan::scan(&from, Offset::ZERO).await?,
                log_start: begin,
                appends: begin > Offset::ZERO,
                from,
            };
            let new = || PlannedTopic {
                id: existing.id(name),
                partition_count: existing.partitions(name),
                partitions: BTreeMap::new(),
                settings: None,
                kept_for_ever: false,
            };
            let topic = topics.entry(name.to_string()).or_insert_with(new);
            topic.partitions.insert(index, planned);
        }
        Ok(topics)
    }

    /// Registers ACLs, topics, settings, epochs and producer ids, through the same state machine as a running node. Returns the
    /// feature level of the directory.
    async fn register(
        &self,
        plan: &AdoptionPlan,
        coordinators: &Topics,
        existing: &ExistingState,
        producer_id: i64,
        report: &mut Report,
    ) -> Result<FeatureLevel, AdoptError> {
        let node = node_info(self.options.node_id);
        let options = MetaOptions {
            must_exist: existing.is_used,
            ..MetaOptions::default()
        };
        let meta = meta::open(&self.options.data_dir, node, options).await?;
        let mut result = propose_all(&meta, plan, report).await;
        if result.is_ok() {
            result = propose_coordinators(&meta, coordinators, existing, producer_id).await;
        }
        let closed = meta.close().await;
        result?;
        closed?;
        Ok(meta.image().feature_level)
    }

    /// Adds the partitions to the checkpoints of the shards that will own them.
    async fn checkpoint<'a>(
        &self,
        topics: impl Iterator<Item = &'a PlannedTopic>,
        manifest: Option<Manifest>,
        level: FeatureLevel,
    ) -> Result<(), AdoptError> {
        let data_dir = &self.options.data_dir;
        let mut states = Vec::new();
        for topic in topics {
            for (index, partition) in &topic.partitions {
                let id = PartitionId::new(topic.id, *index);
                states.push((state(id, partition), partition.appends));
            }
        }
        let Some(manifest) = manifest else {
            let id = (u128::from(rt::random_u64()) << 64) | u128::from(rt::random_u64());
            let checkpoint = Checkpoint {
                journal: JournalId(id),
                generation: 1,
                replay_from: JournalSequence::FIRST,
                partitions: states.into_iter().map(|(state, _)| state).collect(),
            };
            checkpoint.write(data_dir, 0).await?;
            let journal = JournalRef {
                id: format!("{id:032x}"),
                dir: "g1-s0".to_string(),
                directory: None,
            };
            // Clean: the journal that it names is empty and need not exist.
            Manifest::new(1, true, vec![journal])
                .at_level(level)
                .write(data_dir)
                .await?;
            return Ok(());
        };
        let shards = manifest.journals.len();
        for shard in 0..shards {
            let mut checkpoint = Checkpoint::of(data_dir, &manifest, shard).await?;
            let mut known: BTreeMap<PartitionId, PartitionState> = BTreeMap::new();
            known.extend(checkpoint.partitions.drain(..).map(|s| (s.id, s)));
            let own = states
                .iter()
                .filter(|(s, _)| owner::shard_of(s.id, shards) == shard);
            for (new, appends) in own {
                let state = match known.remove(&new.id) {
                    Some(old) if *appends => existing::grown(old, new.clone())?,
                    Some(_) | None => new.clone(),
                };
                known.insert(new.id, state);
            }
            checkpoint.partitions = known.into_values().collect();
            checkpoint.write(data_dir, shard).await?;
        }
        Ok(())
    }
}

/// Reports the partitions with more aborted transactions than a checkpoint at `level` can hold.
fn exceeded_aborted(topics: &Topics, level: FeatureLevel) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, topic) in topics.iter().filter(|_| level < FeatureLevel::V6) {
        for (index, partition) in &topic.partitions {
            let spans = partition.scanned.transactions.iter();
            let aborted = spans.filter(|span| !span.is_open()).count();
            if aborted > TXN_ABORTED_PER_PARTITION_MAX {
                problems.push(format!(
                    "{name}-{index} has {aborted} aborted transactions, which need feature level 6: finalize the upgrade first"
                ));
            }
        }
    }
    problems
}

/// Creates the files of one partition in the data directory.
async fn place(
    dir: &Path,
    topic: &PlannedTopic,
    partition: &PlannedPartition,
) -> Result<(), AdoptError> {
    if !partition.appends {
        // Remove the remains of an interrupted attempt.
        rt::fs::unless_missing(rt::fs::remove_dir_all(dir).await)?;
        rt::fs::create_dir_all(dir).await?;
        let identity = format!("version: 0\ntopic_id: {}\n", topic.id);
        rt::fs::write_atomic(&dir.join("partition.metadata"), identity.as_bytes()).await?;
    }
    for segment in &partition.scanned.segments {
        let file = partition.scanned.file_of(segment);
        scan::copy(&partition.from, file, dir, segment).await?;
    }
    rt::fs::sync_dir(dir).await?;
    Ok(())
}

fn state(id: PartitionId, partition: &PlannedPartition) -> PartitionState {
    let scanned = &partition.scanned;
    PartitionState {
        id,
        log_start: partition.log_start,
        durable: scanned.end,
        truncation_generation: 0,
        offline_from: None,
        cleaned: scanned.cleaned,
        epochs: scanned.epochs.pairs().to_vec(),
        producers: scanned.producers.durable_entries(Offset::MAX, Offset::MAX),
        packed_producers: Default::default(),
        aborted_files: Default::default(),
        transactions: scanned.transactions.clone(),
        segments: scanned.segments.clone(),
        resume: scanned.end,
    }
}

/// This node's registration until it starts and registers its address.
fn node_info(id: NodeId) -> NodeInfo {
    NodeInfo {
        id,
        host: "127.0.0.1".to_string(),
        port: 9092,
        rack: None,
        peer: None,
    }
}

fn register(node: NodeId) -> Command {
    let NodeInfo {
        id,
        host,
        port,
        rack,
        peer,
    } = node_info(node);
    Command::RegisterNode {
        id,
        host,
        port,
        rack,
        peer,
    }
}

fn create(image: &Image, name: &str, topic: &PlannedTopic) -> Command {
    let mut overrides = topic.settings.clone().unwrap_or_default();
    if topic.kept_for_ever {
        overrides.insert("retention.ms".to_string(), "-1".to_string());
    }
    Command::CreateTopic {
        id: topic.id,
        name: name.to_string(),
        internal: false,
        partitions: topic.partition_count,
        replication_factor: 1,
        has_automatic_replicas: image.has_automatic_replicas(),
        assignment: Vec::new(),
        overrides,
    }
}

async fn propose_all(
    meta: &MetaHandle,
    plan: &AdoptionPlan,
    report: &mut Report,
) -> Result<(), AdoptError> {
    for command in access::commands(&plan.acls) {
        meta.propose(command).await?;
    }
    for (name, topic) in &plan.topics {
        if meta.image().topic_by_id(topic.id).is_none() {
            meta.propose(create(&meta.image(), name, topic)).await?;
        }
        let partitions = topic.partitions.values();
        let scanned = partitions.map(|p| &p.scanned);
        let latest = scanned.clone().map(|s| s.latest_epoch).max();
        let producer = scanned.clone().map(|s| s.producer_id_max).max();
        meta.propose(Command::RaiseFloors {
            id: topic.id,
            leader_epoch: latest.unwrap_or(LeaderEpoch::FIRST),
            producer_id: producer.unwrap_or(-1),
        })
        .await?;
        report.topics.push(AdoptedTopic {
            name: name.clone(),
            partitions: topic.partition_count as usize,
            records: scanned.clone().map(|s| s.records).sum(),
            bytes: scanned.map(|s| s.bytes).sum(),
            kept_for_ever: topic.kept_for_ever,
            settings: topic.settings.clone(),
        });
    }
    group_settings::propose(meta, &plan.group_settings, &mut report.skipped).await?;
    Ok(())
}

/// Creates the coordinators' topics, and reserves the producer ids of the transactional ids.
async fn propose_coordinators(
    meta: &MetaHandle,
    topics: &Topics,
    existing: &ExistingState,
    producer_id: i64,
) -> Result<(), AdoptError> {
    for (name, topic) in topics {
        let image = meta.image();
        if image.topic_by_id(topic.id).is_none() {
            let create = Command::CreateTopic {
                id: topic.id,
                name: name.clone(),
                internal: true,
                partitions: existing.partitions(name),
                replication_factor: 1,
                has_automatic_replicas: false,
                assignment: Vec::new(),
                overrides: new_topic(name, &image.broker_config).1,
            };
            meta.propose(create).await?;
        }
        meta.propose(Command::RaiseFloors {
            id: topic.id,
            leader_epoch: LeaderEpoch::FIRST,
            producer_id,
        })
        .await?;
    }
    Ok(())
}

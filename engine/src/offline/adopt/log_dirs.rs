//! Lists Kafka's log directories: the broker of each, its replicas, and the newest copy of the metadata log. Reads no partition's segments.

use super::findings::Findings;
use super::kafka_metadata::KafkaMetadata;
use super::scan::read_small;
use super::{Options, source};
use millrace_meta::names::topic_name_problem;
use millrace_rt as rt;
use millrace_rt::fs::DirEntry;
use millrace_storage::log::directory::parse_topic_id;
use millrace_types::{LeaderEpoch, Offset, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// The file that Kafka writes when it stops cleanly.
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// The directory of Kafka's metadata log.
const CLUSTER_METADATA: &str = "__cluster_metadata-0";

/// The directory of a partition on one broker, and what that broker's small files say about it.
#[derive(Debug)]
pub struct Replica {
    pub path: PathBuf,
    /// `None` without a `meta.properties`.
    pub broker: Option<i32>,
    pub topic_id: Option<TopicId>,
    pub latest_epoch: Option<LeaderEpoch>,
    /// Kafka moves this along with the log start offset.
    pub first_epoch_start: Option<Offset>,
    /// Kafka stores this only while it is within a segment.
    pub log_start: Option<Offset>,
    pub high_watermark: Option<Offset>,
    /// The progress of the log cleaner.
    pub cleaned: Option<Offset>,
}

/// The replicas of a topic, by partition.
pub type TopicReplicas = BTreeMap<i32, Vec<Replica>>;

#[derive(Debug, Default)]
pub struct LogDirs {
    pub topics: BTreeMap<String, TopicReplicas>,
    pub metadata: Option<KafkaMetadata>,
    /// The brokers of which a log directory was given.
    pub brokers: BTreeSet<i32>,
    /// The topics that any copy of the metadata has or has had. Those that the newest one lacks were deleted.
    pub known_topics: BTreeSet<TopicId>,
    /// A directory of each cluster, by its ID.
    clusters: BTreeMap<String, PathBuf>,
    is_kraft: bool,
    has_zookeeper: bool,
}

impl LogDirs {
    pub async fn list(options: &Options, findings: &mut Findings) -> io::Result<LogDirs> {
        let mut dirs = LogDirs::default();
        for from in &options.from {
            dirs.add(from, options, findings).await?;
        }
        if dirs.clusters.len() > 1 {
            let paths = Vec::from_iter(
                dirs.clusters
                    .values()
                    .map(|path| path.display().to_string()),
            );
            findings.reject(format!(
                "{} belong to different Kafka clusters: adopt one cluster at a time",
                paths.join(" and ")
            ));
        }
        let has_unknown_acls = dirs.has_zookeeper && dirs.metadata.is_none();
        if has_unknown_acls && options.kafka_settings.is_none() && !options.no_acls {
            findings.reject(
                "Kafka's ACLs, if any, are in ZooKeeper, and the topics would be open without them: pass Kafka's server.properties with \
                 --kafka-config, or use --no-acls and recreate the ACLs"
                    .to_string(),
            );
        }
        const UNCHECKED: &str = "the check for missing topics and partitions";
        match (&dirs.metadata, dirs.is_kraft) {
            (Some(_), _) => findings.skip("SCRAM users, quotas, and broker settings", "recreate them if the cluster had any"),
            (None, true) => findings.incomplete(
                UNCHECKED,
                format!("no directory has a readable {CLUSTER_METADATA}"),
                "also pass Kafka's metadata.log.dir, or use --partial to adopt what is here, without ACLs",
            ),
            (None, false) => findings.skip(UNCHECKED, "Kafka's metadata is in ZooKeeper: compare the topics with those of `kafka-topics.sh --describe`, and recreate any ACLs and users"),
        }
        Ok(dirs)
    }

    async fn add(
        &mut self,
        from: &Path,
        options: &Options,
        findings: &mut Findings,
    ) -> io::Result<()> {
        let entries = rt::fs::list_dir(from).await?;
        if let Some(problem) = source_problem(from, &entries) {
            findings.reject(problem);
            return Ok(());
        }
        let identity = read(&from.join("meta.properties"), source::identity, findings)
            .await
            .unwrap_or_default();
        let broker = identity.node;
        self.is_kraft |= identity.is_kraft == Some(true);
        self.has_zookeeper |= identity.is_kraft == Some(false);
        self.clusters
            .extend(identity.cluster.map(|id| (id, from.to_path_buf())));
        if entries.iter().any(|entry| entry.name == CLUSTER_METADATA) {
            self.add_metadata(&from.join(CLUSTER_METADATA), findings)
                .await;
        }
        if is_metadata_only(&entries) {
            return Ok(());
        }
        self.brokers.extend(broker);
        // The checkpoints of a directory that has never had a partition are empty files.
        if entries
            .iter()
            .all(|entry| !entry.is_dir || entry.name == "lost+found")
        {
            return Ok(());
        }
        let starts = read(
            &from.join("log-start-offset-checkpoint"),
            source::offsets,
            findings,
        )
        .await;
        let committed = read(
            &from.join("replication-offset-checkpoint"),
            source::offsets,
            findings,
        )
        .await;
        let cleaned = read(
            &from.join("cleaner-offset-checkpoint"),
            source::cleaner_offsets,
            findings,
        )
        .await;
        for entry in entries
            .iter()
            .filter(|entry| entry.is_dir && entry.name != CLUSTER_METADATA)
        {
            let path = from.join(&entry.name);
            let key = match kind(&entry.name, options) {
                Kind::Partition(topic, index) => (topic, index),
                Kind::Skip(why) => {
                    findings.skip(path.display(), why);
                    continue;
                }
            };
            let offset_in =
                |offsets: &Option<source::Offsets>| offsets.as_ref()?.get(&key).copied();
            let parse_epochs = |bytes: &[u8]| {
                Ok((
                    source::latest_epoch(bytes)?,
                    source::first_epoch_start(bytes)?,
                ))
            };
            let (latest_epoch, first_epoch_start) = read(
                &path.join("leader-epoch-checkpoint"),
                parse_epochs,
                findings,
            )
            .await
            .unwrap_or_default();
            let replica = Replica {
                broker,
                topic_id: read(&path.join("partition.metadata"), parse_topic_id, findings).await,
                latest_epoch,
                first_epoch_start,
                log_start: offset_in(&starts),
                high_watermark: offset_in(&committed),
                cleaned: offset_in(&cleaned),
                path,
            };
            let replicas = self
                .topics
                .entry(key.0)
                .or_default()
                .entry(key.1)
                .or_default();
            if let Some(twin) = replicas.iter().find(|other| other.broker == broker) {
                findings.reject(format!(
                    "{} exists in more than one log directory of a broker: pass only one of {} and {}",
                    entry.name, twin.path.display(), replica.path.display()
                ));
            }
            replicas.push(replica);
        }
        Ok(())
    }

    async fn add_metadata(&mut self, dir: &Path, findings: &mut Findings) {
        self.is_kraft = true;
        match KafkaMetadata::read(dir).await {
            Ok(copy) => {
                self.known_topics
                    .extend(copy.topics.values().map(|topic| topic.id));
                self.known_topics.extend(&copy.deleted);
                if self
                    .metadata
                    .as_ref()
                    .is_none_or(|newest| copy.end > newest.end)
                {
                    self.metadata = Some(copy);
                }
            }
            Err(error) => findings.incomplete(
                dir.display(),
                format!(
                    "cannot read this copy of Kafka's metadata, which may be the newest: {error}"
                ),
                "use --partial to continue without it",
            ),
        }
    }
}

/// Reads a small file; `None` if it is missing, or is corrupt and has been reported.
async fn read<T>(
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
    findings: &mut Findings,
) -> Option<T> {
    read_small(path, parse).await.unwrap_or_else(|error| {
        findings.reject(error.to_string());
        None
    })
}

/// Whether these are the entries of a separate metadata.log.dir, which has no clean shutdown marker.
fn is_metadata_only(entries: &[DirEntry]) -> bool {
    let mut dirs = entries.iter().filter(|e| e.is_dir);
    entries.iter().any(|e| e.name == CLUSTER_METADATA)
        && dirs.all(|dir| dir.name == CLUSTER_METADATA || dir.name == "lost+found")
}

/// Why the directory `from` cannot be adopted, as far as its `entries` show.
pub fn source_problem(from: &Path, entries: &[DirEntry]) -> Option<String> {
    let has = |name: &str| entries.iter().any(|e| e.name == name);
    if has(CLEAN_SHUTDOWN) || is_metadata_only(entries) {
        return None;
    }
    let from = from.display();
    Some(if has("meta.properties") {
        format!(
            "{from} was not shut down cleanly ({CLEAN_SHUTDOWN} is missing): start Kafka on it and stop it with SIGTERM, or leave it out if other brokers took over its partitions"
        )
    } else {
        format!(
            "{from} is not a log directory of Apache Kafka, or was not shut down cleanly ({CLEAN_SHUTDOWN} is missing)"
        )
    })
}

enum Kind {
    Partition(String, i32),
    Skip(String),
}

/// Classifies a directory by its name.
fn kind(name: &str, options: &Options) -> Kind {
    let skip = |why: &str| Kind::Skip(why.to_string());
    for (ending, why) in [
        ("-delete", "marked for deletion by Kafka"),
        ("-stray", "marked as a stray partition by Kafka"),
        (
            "-future",
            "incomplete copy from a move between log directories",
        ),
    ] {
        // In these names, Kafka puts a dot and an id before the ending.
        if name.ends_with(ending) && name.contains('.') {
            return skip(why);
        }
    }
    let parsed = name.rsplit_once('-').and_then(|(topic, number)| {
        let index: i32 = number.parse().ok()?;
        (index >= 0 && index.to_string() == number).then(|| (topic.to_string(), index))
    });
    let Some((topic, index)) = parsed else {
        return skip("not a partition directory");
    };
    if options.skip.contains(&topic) {
        return skip("excluded by --skip");
    }
    if topic_name_problem(&topic).is_some() {
        return skip("invalid topic name");
    }
    Kind::Partition(topic, index)
}

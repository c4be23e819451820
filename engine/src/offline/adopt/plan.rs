//! Plans an adoption without changing anything: decides what to adopt, and collects the problems that prevent it.
//!
//! Every partition in a plan has been read in full and found intact.

use super::coordinator_state::{CoordinatorState, SegmentExtent};
use super::coordinator_topics::COORDINATOR_TOPICS;
use super::findings::Findings;
use super::kafka_metadata::KafkaMetadata;
use super::log_dirs::{LogDirs, TopicReplicas};
use super::selection::{PlannedPartition, select};
use super::{Options, access, completeness, retention};
use millrace_coord::GROUP_TOPIC;
use millrace_coord::txn::TXN_TOPIC;
use millrace_meta::Overrides;
use millrace_meta::access::Acl;
use millrace_rt as rt;
use millrace_types::{Offset, TopicId};
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct PlannedTopic {
    pub id: TopicId,
    /// Includes the partitions that start empty.
    pub partition_count: i32,
    pub partitions: BTreeMap<i32, PlannedPartition>,
    /// `None` if Kafka's metadata was not found, or does not have the topic.
    pub settings: Option<Overrides>,
    /// Kafka's retention is unknown, so the topic gets `retention.ms=-1`.
    pub kept_for_ever: bool,
}

/// An open transaction.
#[derive(Debug)]
struct OpenTransaction {
    topic: String,
    index: i32,
    producer_id: i64,
    first: Offset,
}

#[derive(Debug, Default)]
pub struct AdoptionPlan {
    pub topics: BTreeMap<String, PlannedTopic>,
    /// The state of Kafka's coordinators.
    pub coordinators: CoordinatorState,
    pub acls: Vec<Acl>,
    pub group_settings: BTreeMap<String, Overrides>,
    /// The retention in Kafka's `server.properties`, if it is known.
    default_retention: Option<Overrides>,
    open: Vec<OpenTransaction>,
    pub findings: Findings,
}

/// Reads all directories in `options`.
pub async fn plan(options: &Options) -> std::io::Result<AdoptionPlan> {
    let mut plan = AdoptionPlan::default();
    plan.findings.accepts_partial = options.partial;
    let mut dirs = LogDirs::list(options, &mut plan.findings).await?;
    if plan.findings.problems.is_empty() {
        completeness::check(&mut dirs, &options.skip, &mut plan.findings);
    }
    plan.acls = access::select(options, dirs.metadata.as_ref(), &mut plan.findings);
    plan.default_retention =
        retention::defaults(options, dirs.metadata.as_ref(), &mut plan.findings);
    // Reading the segments may take hours.
    if !plan.findings.problems.is_empty() {
        return Ok(plan);
    }
    for (name, found) in &dirs.topics {
        plan.add_topic(name, found, dirs.metadata.as_ref()).await;
    }
    plan.group_settings = dirs
        .metadata
        .map(|metadata| metadata.group_settings)
        .unwrap_or_default();
    // Readers of committed records would wait for ever at a transaction that no coordinator ends.
    for open in &plan.open {
        let (topic, index, producer) = (&open.topic, open.index, open.producer_id);
        if !plan.coordinators.will_end(producer, topic, index) {
            plan.findings.reject(format!(
                "{topic}-{index}: producer {producer} has a hanging transaction from offset {} that no transactional \
                 id in these directories owns: abort it with Kafka's kafka-transactions.sh (or use --skip {topic} to \
                 skip the topic)",
                open.first
            ));
        }
    }
    for group in &plan.coordinators.unknown {
        plan.findings.skip(
            format!("group {group}"),
            "unsupported group protocol: only the committed offsets are adopted",
        );
    }
    if plan.topics.is_empty() && plan.findings.problems.is_empty() {
        plan.findings
            .reject("found no partitions to adopt".to_string());
    }
    Ok(plan)
}

impl AdoptionPlan {
    async fn add_topic(
        &mut self,
        name: &str,
        found: &TopicReplicas,
        metadata: Option<&KafkaMetadata>,
    ) {
        let ids = BTreeMap::from_iter(
            found
                .values()
                .flatten()
                .filter_map(|replica| Some((replica.topic_id?, &replica.path))),
        );
        if ids.len() > 1 {
            let paths = Vec::from_iter(ids.values().map(|path| path.display().to_string()));
            return self.findings.reject(format!(
                "the replicas of {name} have different topic IDs, such as {} (move those of the deleted topic away, or use --skip {name} to skip the topic)",
                paths.join(" and ")
            ));
        }
        let known = metadata.and_then(|metadata| metadata.topics.get(name));
        let known = known.filter(|topic| ids.keys().all(|id| *id == topic.id));
        let is_tiered = metadata.is_some_and(|metadata| metadata.is_tiered(name));
        let mut partitions = BTreeMap::new();
        for (&index, replicas) in found {
            let state = known.and_then(|topic| topic.partitions.get(&index));
            let Some(log) =
                select(name, index, replicas, state, is_tiered, &mut self.findings).await
            else {
                continue;
            };
            let open = log
                .scanned
                .transactions
                .iter()
                .filter(|span| span.last < Offset::ZERO);
            self.open.extend(open.map(|span| OpenTransaction {
                topic: name.to_string(),
                index,
                producer_id: span.producer_id,
                first: span.first,
            }));
            // Only the state in the coordinators' topics is adopted, not their logs.
            if COORDINATOR_TOPICS.contains(&name) {
                self.add_coordinator(name, index, &log).await;
            } else if replicas
                .iter()
                .any(|replica| replica.path == log.from && replica.topic_id.is_none())
            {
                self.findings.reject(format!(
                    "{}: partition.metadata is missing or has no topic ID",
                    log.from.display()
                ));
            } else {
                partitions.insert(index, log);
            }
        }
        let Some((&id, &last_found)) = ids.keys().next().zip(partitions.keys().next_back()) else {
            return;
        };
        let last_known = known.and_then(|topic| topic.partitions.keys().next_back().copied());
        let mut settings =
            metadata.and_then(|metadata| metadata.settings(id, &mut self.findings.skipped));
        if let Some((settings, defaults)) = settings.as_mut().zip(self.default_retention.as_ref()) {
            retention::inherit(settings, defaults);
        }
        let was_compacted = found
            .values()
            .flatten()
            .any(|replica| replica.cleaned.is_some());
        let topic = PlannedTopic {
            id,
            partition_count: last_known.unwrap_or(0).max(last_found).saturating_add(1),
            partitions,
            kept_for_ever: retention::is_unknown(settings.as_ref(), was_compacted),
            settings,
        };
        self.topics.insert(name.to_string(), topic);
    }

    /// Reads the state in a partition of a coordinators' topic.
    async fn add_coordinator(&mut self, topic: &str, index: i32, log: &PlannedPartition) {
        let (path, start) = (&log.from, log.log_start);
        let parts = log.scanned.segments.iter().map(|segment| SegmentExtent {
            file: log.scanned.file_of(segment),
            bytes: segment.bytes,
        });
        let parts: Vec<SegmentExtent> = parts.collect();
        let taken = match topic {
            GROUP_TOPIC => {
                self.coordinators
                    .groups(path, &parts, start, rt::wall_ms())
                    .await
            }
            TXN_TOPIC => self.coordinators.transactions(path, &parts, start).await,
            _ => self.coordinators.shares(path, &parts, start).await,
        };
        if let Err(error) = taken {
            self.findings.reject(format!(
                "{topic}-{index}: {error} (use --skip {topic} to skip the topic)"
            ));
        }
    }
}

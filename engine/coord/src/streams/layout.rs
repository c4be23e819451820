//! Applies a topology to the cluster's topics: derives the partition counts of its internal topics and the number of its tasks.
//!
//! The counts are Kafka's, because an application may bring topics that Kafka or the classic protocol created.

use super::topology::{InternalTopic, Subtopology, Topology};
use super::types::{Status, StatusCode};
use crate::consumer::GroupMetadataView;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Topics that a status names.
const NAMES_MAX: usize = 3;

type Counts<'a> = BTreeMap<&'a str, i32>;

#[derive(Debug, Default)]
pub struct Layout {
    /// Hash of the required topics that exist.
    pub metadata_hash: i64,
    /// Why no task can run; `None` if the topology is ready.
    pub problem: Option<Status>,
    /// The tasks of each subtopology. Empty unless the topology is ready.
    pub tasks: BTreeMap<Arc<str>, i32>,
    /// All tasks, also while internal topics are missing.
    pub task_count: usize,
    pub missing_topics: Arc<BTreeMap<String, InternalTopic>>,
}

impl Layout {
    pub fn metadata_hash(topology: &Topology, topics: &dyn GroupMetadataView) -> i64 {
        let existing = topology
            .required_topics()
            .filter_map(|name| topics.by_name(name));
        existing.fold(0, |hash, topic| topic.add_to_hash(hash))
    }

    pub fn new(topology: &Topology, topics: &dyn GroupMetadataView) -> Layout {
        let existing = |name: &str| topics.by_name(name).map(|topic| topic.partitions);
        let layout = Layout::derive(topology, &existing).unwrap_or_else(|problem| Layout {
            problem: Some(problem),
            ..Layout::default()
        });
        Layout {
            metadata_hash: Layout::metadata_hash(topology, topics),
            ..layout
        }
    }

    fn derive(
        topology: &Topology,
        existing: &dyn Fn(&str) -> Option<i32>,
    ) -> Result<Layout, Status> {
        let all = || topology.subtopologies.values();
        let sources = all().flat_map(|subtopology| &subtopology.source_topics);
        let missing = BTreeSet::from_iter(sources.filter(|name| existing(name).is_none()));
        if !missing.is_empty() {
            let detail = format!(
                "Source topics {} are missing.",
                summarize(missing.into_iter())
            );
            return Err(Status::new(StatusCode::MissingSourceTopics, detail));
        }
        let mut counts = repartition_counts(topology, existing).map_err(incorrect)?;
        for subtopology in all() {
            for group in &subtopology.copartition_groups {
                copartition(subtopology, group, existing, &mut counts).map_err(incorrect)?;
            }
        }
        let mut tasks = BTreeMap::new();
        for (id, subtopology) in &topology.subtopologies {
            let count_of = |name: &String| existing(name).or_else(|| counts.get(&**name).copied());
            let count = subtopology.inputs().filter_map(count_of).max().unwrap_or(0);
            counts.extend(
                subtopology
                    .changelog_topics
                    .keys()
                    .map(|name| (&**name, count)),
            );
            tasks.insert(id.clone(), count);
        }
        let task_count = tasks.values().map(|count| *count as usize).sum();
        let mut missing = BTreeMap::new();
        for (name, topic) in all().flat_map(Subtopology::internal_topics) {
            let partitions = counts[name.as_str()];
            match existing(name) {
                None => drop(missing.insert(
                    name.clone(),
                    InternalTopic {
                        partitions,
                        ..topic.clone()
                    },
                )),
                Some(found) if found == partitions => {}
                Some(found) => {
                    return Err(incorrect(format!(
                        "Internal topic {name} has {found} partitions, but the topology needs {partitions}. If an input topic was \
                         expanded, reset the application with kafka-streams-application-reset.sh."
                    )));
                }
            }
        }
        if missing.is_empty() {
            return Ok(Layout {
                tasks,
                task_count,
                ..Layout::default()
            });
        }
        let detail = format!("Internal topics are missing: {}", summarize(missing.keys()));
        Ok(Layout {
            problem: Some(Status::new(StatusCode::MissingInternalTopics, detail)),
            task_count,
            missing_topics: Arc::new(missing),
            ..Layout::default()
        })
    }

    pub fn is_ready(&self) -> bool {
        self.problem.is_none()
    }
}

fn incorrect(detail: String) -> Status {
    Status::new(StatusCode::IncorrectlyPartitionedTopics, detail)
}

fn summarize<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let shown = Vec::from_iter(names.take(NAMES_MAX).map(String::as_str)).join(", ");
    match more {
        0 => shown,
        more => format!("{shown} and {more} additional topics"),
    }
}

/// A repartition topic without a fixed count gets that of the widest input of the first subtopology that writes to it.
///
/// # Errors
/// No chain of subtopologies leads from a source topic to a repartition topic.
pub fn repartition_counts<'a>(
    topology: &'a Topology,
    existing: &dyn Fn(&str) -> Option<i32>,
) -> Result<Counts<'a>, String> {
    let all = || topology.subtopologies.values();
    let repartitions = || all().flat_map(|subtopology| &subtopology.repartition_source_topics);
    let fixed = repartitions().filter(|(_, topic)| topic.partitions != 0);
    let mut counts = Counts::from_iter(fixed.map(|(name, topic)| (&**name, topic.partitions)));
    // Clients number subtopologies downstream, so one pass in numeric order usually suffices.
    let mut pending = Vec::from_iter(&topology.subtopologies);
    pending.sort_by_key(|(id, _)| id.len());
    loop {
        let before = pending.len();
        pending.retain(|(_, subtopology)| {
            let external = subtopology
                .source_topics
                .iter()
                .filter_map(|name| existing(name));
            let internal = subtopology.repartition_source_topics.keys();
            let internal = internal.filter_map(|name| counts.get(&**name).copied());
            let Some(widest) = external.chain(internal).max() else {
                return true;
            };
            for name in &subtopology.repartition_sink_topics {
                counts.entry(name).or_insert(widest);
            }
            false
        });
        if pending.len() == before {
            break;
        }
    }
    match repartitions().find(|(name, _)| !counts.contains_key(name.as_str())) {
        None => Ok(counts),
        Some((name, _)) => Err(format!(
            "Cannot derive the partition count of repartition topic {name}: no subtopology writes to it, or it is part of a loop."
        )),
    }
}

/// Gives the repartition topics of a copartition group the count of its source topics, of its fixed topics, or else the largest.
fn copartition<'a>(
    subtopology: &Subtopology,
    group: &'a BTreeSet<String>,
    existing: &dyn Fn(&str) -> Option<i32>,
    counts: &mut Counts<'a>,
) -> Result<(), String> {
    let internal = |name: &str| subtopology.repartition_source_topics.get(name);
    let current = |name: &str| existing(name).or_else(|| counts.get(name).copied());
    let all = Counts::from_iter(
        group
            .iter()
            .filter_map(|name| Some((&**name, current(name)?))),
    );
    let mut fixed = all.clone();
    fixed.retain(|name, _| internal(name).is_none_or(|topic| topic.partitions != 0));
    let deciding = if fixed.is_empty() { &all } else { &fixed };
    let Some(count) = deciding.values().copied().max() else {
        return Ok(());
    };
    if let Some((other, fewer)) = fixed.iter().find(|(_, other)| **other != count) {
        let widest = fixed.iter().find(|(_, widest)| **widest == count);
        let (widest, _) = widest.expect("the maximum is one of the counts");
        return Err(format!(
            "Topics {widest} and {other} must be copartitioned, but have {count} and {fewer} partitions. Repartition one of them."
        ));
    }
    let repartitions = all.into_keys().filter(|name| internal(name).is_some());
    counts.extend(repartitions.map(|name| (name, count)));
    Ok(())
}

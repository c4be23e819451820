//! The topology of a Kafka Streams application as the coordinator knows it: the topics of each subtopology.
//!
//! Everything is sorted, so that topologies compare equal in whatever order a client lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subtopology {
    pub source_topics: BTreeSet<String>,
    pub changelog_topics: BTreeMap<String, InternalTopic>,
    pub repartition_sink_topics: BTreeSet<String>,
    pub repartition_source_topics: BTreeMap<String, InternalTopic>,
    /// Input topics that must have the same number of partitions. The groups do not overlap.
    pub copartition_groups: BTreeSet<BTreeSet<String>>,
}

/// A topic that the broker creates for the application.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InternalTopic {
    /// 0 if the broker derives the number.
    pub partitions: i32,
    /// 0 for the broker's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// A copartition group as requests and records have it: indexes into the lists of its subtopology.
#[derive(Clone, Debug)]
pub struct CopartitionIndexes {
    pub source_topics: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

impl Topology {
    /// Whether both have the same subtopologies and topics. The replication factors and configs only matter when a topic is created.
    pub(super) fn has_tasks_of(&self, other: &Topology) -> bool {
        let without_settings = |topology: &Topology| {
            let mut subtopologies = topology.subtopologies.clone();
            for (_, topic) in subtopologies
                .values_mut()
                .flat_map(Subtopology::internal_topics_mut)
            {
                *topic = InternalTopic {
                    partitions: topic.partitions,
                    ..InternalTopic::default()
                };
            }
            subtopologies
        };
        without_settings(self) == without_settings(other)
    }

    /// Every topic that the application reads or restores from, some of them twice.
    pub fn required_topics(&self) -> impl Iterator<Item = &String> {
        let all = self.subtopologies.values();
        all.flat_map(|subtopology| {
            subtopology
                .inputs()
                .chain(subtopology.changelog_topics.keys())
        })
    }

    /// Every topic that the topology names, some of them twice.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        let all = self.subtopologies.values();
        let sinks = all.flat_map(|subtopology| &subtopology.repartition_sink_topics);
        self.required_topics().chain(sinks)
    }
}

impl Subtopology {
    /// Resolves the indexes of the copartition groups.
    ///
    /// # Errors
    /// An index that is out of range.
    pub fn from_lists(
        source_topics: Vec<String>,
        changelog_topics: Vec<(String, InternalTopic)>,
        repartition_sink_topics: Vec<String>,
        repartition_source_topics: Vec<(String, InternalTopic)>,
        copartition_groups: &[CopartitionIndexes],
    ) -> Result<Subtopology, i16> {
        let repartitions = repartition_source_topics.iter().map(|(name, _)| name);
        let inputs = Vec::from_iter(source_topics.iter().chain(repartitions));
        Ok(Subtopology {
            copartition_groups: merge_groups(copartition_groups, &inputs, source_topics.len())?,
            source_topics: source_topics.into_iter().collect(),
            changelog_topics: changelog_topics.into_iter().collect(),
            repartition_sink_topics: repartition_sink_topics.into_iter().collect(),
            repartition_source_topics: repartition_source_topics.into_iter().collect(),
        })
    }

    /// The topics that the tasks consume.
    pub fn inputs(&self) -> impl Iterator<Item = &String> {
        let repartitions = self.repartition_source_topics.keys();
        self.source_topics.iter().chain(repartitions)
    }

    pub(super) fn internal_topics_mut(
        &mut self,
    ) -> impl Iterator<Item = (&String, &mut InternalTopic)> {
        self.repartition_source_topics
            .iter_mut()
            .chain(&mut self.changelog_topics)
    }

    pub fn is_stateful(&self) -> bool {
        !self.changelog_topics.is_empty()
    }

    pub fn internal_topics(&self) -> impl Iterator<Item = (&String, &InternalTopic)> {
        self.repartition_source_topics
            .iter()
            .chain(&self.changelog_topics)
    }
}

/// Clients send groups that overlap, whose topics all have to be copartitioned. The first `sources` of the inputs are source topics.
fn merge_groups(
    groups: &[CopartitionIndexes],
    inputs: &[&String],
    sources: usize,
) -> Result<BTreeSet<BTreeSet<String>>, i16> {
    fn root(parents: &mut BTreeMap<usize, usize>, mut at: usize) -> usize {
        while *parents.entry(at).or_insert(at) != at {
            let grandparent = parents[&parents[&at]];
            parents.insert(at, grandparent);
            at = grandparent;
        }
        at
    }
    let position = |mut list: Range<usize>, index: i16| {
        usize::try_from(index)
            .ok()
            .and_then(|index| list.nth(index))
            .ok_or(index)
    };
    let mut parents = BTreeMap::new();
    for group in groups {
        let external = group
            .source_topics
            .iter()
            .map(|index| position(0..sources, *index));
        let internal = group
            .repartition_source_topics
            .iter()
            .map(|index| position(sources..inputs.len(), *index));
        let mut first = None;
        for at in external.chain(internal) {
            let own = root(&mut parents, at?);
            parents.insert(own, *first.get_or_insert(own));
        }
    }
    let mut merged: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
    for at in Vec::from_iter(parents.keys().copied()) {
        merged
            .entry(root(&mut parents, at))
            .or_default()
            .insert(inputs[at].clone());
    }
    Ok(merged.into_values().collect())
}

//! What mirroring reports to an operator. Field names are those of `--json`.

pub use super::problem::Problem;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The causes that one mirror lists for partitions. The other problems are few, and must not be displaced.
const PARTITION_CAUSES_MAX: usize = 20;
const UNLISTED_CAUSE: &str = "further causes are not listed";

/// The status of a shard, a node or the cluster. Figures cover the partitions that are led there.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroringStatus {
    pub mirrors: BTreeMap<String, MirrorStatus>,
    pub unreachable_nodes: Vec<NodeId>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorStatus {
    pub source: Vec<String>,
    pub source_cluster_id: String,
    pub has_ended: bool,
    pub problems: Vec<Problem>,
    pub topics: BTreeMap<String, TopicStatus>,
    pub groups: BTreeMap<String, GroupState>,
    /// The groups that would skip or repeat records after a cutover, each with the cause and its remedy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub groups_at_risk: BTreeMap<String, String>,
    /// How long ago the group offsets that are in effect were read from the source.
    pub offsets_age_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicState {
    #[default]
    Copying,
    Mirroring,
    Stopped,
    Promoted,
}

impl TopicState {
    pub fn name(self) -> &'static str {
        match self {
            TopicState::Copying => "copying",
            TopicState::Mirroring => "mirroring",
            TopicState::Stopped => "stopped",
            TopicState::Promoted => "promoted",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicStatus {
    pub state: TopicState,
    pub partitions: u64,
    /// The partitions that the record counts cover. The others have no leader, or have not heard from the source.
    pub known_partitions: u64,
    /// Offsets between the source's log start and its high watermark.
    pub source_records: u64,
    pub lag_records: u64,
    /// How long ago the partition that is furthest behind had all of the source's records.
    pub lag_ms: u64,
    /// How fast `lag_records` shrinks, in records per second.
    pub catch_up_rate: f64,
    pub open_transactions: u64,
}

impl TopicStatus {
    /// Adds the figures of other partitions.
    pub fn merge(&mut self, other: &TopicStatus) {
        self.known_partitions += other.known_partitions;
        self.source_records = self.source_records.saturating_add(other.source_records);
        self.lag_records = self.lag_records.saturating_add(other.lag_records);
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.catch_up_rate += other.catch_up_rate;
        self.open_transactions += other.open_transactions;
    }

    /// `None` while the lag does not shrink.
    pub fn seconds_left(&self) -> Option<u64> {
        (self.catch_up_rate > 0.0)
            .then(|| (self.lag_records as f64 / self.catch_up_rate).ceil() as u64)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// The group has members at the source.
    Active,
    /// The offsets here are older than at the source, missing, or were not compared lately.
    Behind,
    /// The group has no member at the source, and has the same offsets here.
    Ready,
    /// The group has members here, or offsets that were committed here.
    Moved,
    /// The group has moved, but has members or higher offsets at the source.
    Split,
}

impl GroupState {
    pub fn name(self) -> &'static str {
        match self {
            GroupState::Active => "active",
            GroupState::Behind => "behind",
            GroupState::Ready => "ready",
            GroupState::Moved => "moved",
            GroupState::Split => "split",
        }
    }
}

impl MirrorStatus {
    pub(crate) fn add_problem(&mut self, mut problem: Problem) {
        let position = |cause: &str| self.problems.iter().position(|known| known.cause == cause);
        let causes = self
            .problems
            .iter()
            .filter(|known| known.partition_count > 0);
        if problem.partition_count > 0
            && causes.count() >= PARTITION_CAUSES_MAX
            && position(&problem.cause).is_none()
        {
            problem.cause = UNLISTED_CAUSE.to_owned();
        }
        match position(&problem.cause) {
            Some(at) => self.problems[at].merge(problem),
            None => self.problems.push(problem),
        }
    }
}

impl MirroringStatus {
    pub fn merge(&mut self, other: MirroringStatus) {
        self.unreachable_nodes.extend(other.unreachable_nodes);
        for (name, other) in other.mirrors {
            let mirror = self.mirrors.entry(name).or_default();
            other
                .problems
                .into_iter()
                .for_each(|problem| mirror.add_problem(problem));
            for (name, other) in other.topics {
                mirror
                    .topics
                    .entry(name)
                    .and_modify(|topic| topic.merge(&other))
                    .or_insert(other);
            }
            mirror.groups.extend(other.groups);
            mirror.groups_at_risk.extend(other.groups_at_risk);
            mirror.offsets_age_ms = mirror.offsets_age_ms.max(other.offsets_age_ms);
        }
    }

    pub fn problem_count(&self) -> usize {
        self.mirrors
            .values()
            .map(|mirror| mirror.problems.len())
            .sum()
    }

    /// `None` without a mirror that is active or has a problem.
    pub fn summary(&self) -> Option<MirroringSummary> {
        let mut summary = MirroringSummary {
            problems: self.problem_count(),
            ..MirroringSummary::default()
        };
        let mut is_relevant = summary.problems > 0;
        for topic in self
            .mirrors
            .values()
            .flat_map(|mirror| mirror.topics.values())
        {
            is_relevant |= topic.state != TopicState::Promoted;
            summary.lag_records = summary.lag_records.saturating_add(topic.lag_records);
            match topic.state {
                TopicState::Copying => summary.copying_topics += 1,
                TopicState::Mirroring => {
                    summary.lag_seconds = summary.lag_seconds.max(topic.lag_ms / 1000)
                }
                TopicState::Stopped => summary.stopped_topics += 1,
                TopicState::Promoted => {}
            }
        }
        is_relevant.then_some(summary)
    }
}

/// The totals of all mirrors, without the name of any topic.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroringSummary {
    pub problems: usize,
    pub stopped_topics: usize,
    pub copying_topics: usize,
    pub lag_records: u64,
    /// Of the topics that have completed their first copy.
    pub lag_seconds: u64,
}

/// What a new mirror is going to copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CreationReport {
    pub source_cluster_id: String,
    pub topics: Vec<String>,
    pub partitions: u64,
    /// Offsets between the source's log starts and high watermarks.
    pub records: u64,
    pub groups: u64,
    pub acls: u64,
    /// What does not carry over, or needs attention.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PromotionReport {
    /// Why no topic was promoted. A later attempt may succeed.
    pub blockers: Vec<String>,
    /// The partitions of each selected topic.
    pub topics: BTreeMap<String, Vec<PromotedPartition>>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PromotedPartition {
    /// The end of the source's records here; `None` while the partition has no leader.
    pub end_offset: Option<i64>,
    /// The last high watermark that the source has reported.
    pub source_end_offset: Option<i64>,
    /// The producers whose open transactions the promotion aborts.
    pub aborted_transactions: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_causes_are_counted_and_displace_no_other_problem() {
        let mut status = MirrorStatus::default();
        for index in 0..60 {
            let cause = format!("broker {} is down", index % 30);
            status.add_problem(Problem::of_partition(format!("t-{index}"), cause));
        }
        status.add_problem("cannot list the ACLs".to_owned().into());
        let lines: Vec<String> = status.problems.iter().map(Problem::to_string).collect();
        assert_eq!(lines[0], "t-0, t-30: broker 0 is down");
        assert_eq!(
            lines[PARTITION_CAUSES_MAX..],
            [
                "t-20, t-21, t-22, t-23, t-24 and 15 more: further causes are not listed",
                "cannot list the ACLs"
            ]
        );
    }
}

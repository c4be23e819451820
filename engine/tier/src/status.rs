//! Reports for `millrace tier`, the metrics and the console.

use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most problems that a report lists.
pub const PROBLEMS_MAX: usize = 20;

/// The state of tiered storage on a shard, or merged over several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierStatus {
    /// `None` without `--tier-url`.
    pub url: Option<String>,
    /// A node runs with `--tier-read-only`.
    pub is_read_only: bool,
    /// Covers the partitions that the reporting shards lead.
    pub topics: BTreeMap<String, TopicStatus>,
    /// Current errors, each a sentence. They may name topics.
    pub problems: Vec<String>,
    /// Up to [`PROBLEMS_MAX`] directories in the bucket that belong to no topic, as of the last daily listing.
    pub unknown_directories: Vec<String>,
    /// Nodes whose figures are missing.
    pub unreachable_nodes: Vec<NodeId>,
    /// The wall-clock time at which the catalog last changed.
    pub catalog_written_ms: Option<i64>,
    pub counters: TierCounters,
    /// `None` in the first minute after startup.
    pub daily_requests: Option<DailyRequests>,
    /// `None` unless a restore is running.
    pub restore: Option<RestoreProgress>,
}

/// How far a restore is, in tiered partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreProgress {
    pub partitions: u64,
    /// Those whose objects were checked.
    pub checked: u64,
    /// Those that serve clients again. They follow once all are checked.
    pub online: u64,
}

/// The requests of the last 24 hours. Those of a shorter uptime are projected to a day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DailyRequests {
    /// Includes listings, which stores bill alike.
    pub writes: u64,
    pub reads: u64,
    pub deletes: u64,
    /// The shortest period that a shard has measured.
    pub measured_ms: u64,
}

impl DailyRequests {
    fn merge(self, other: DailyRequests) -> DailyRequests {
        DailyRequests {
            writes: self.writes + other.writes,
            reads: self.reads + other.reads,
            deletes: self.deletes + other.deletes,
            measured_ms: self.measured_ms.min(other.measured_ms),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicStatus {
    pub partitions: u64,
    /// Partitions whose manifest is not loaded. They count only towards `local_bytes`.
    pub unknown_partitions: u64,
    /// On the leaders' disks.
    pub local_bytes: u64,
    pub remote_bytes: u64,
    /// Committed offsets that are not uploaded yet.
    pub pending_records: u64,
    /// An estimate.
    pub pending_bytes: u64,
    /// For how long the oldest of them has waited; 0 while copying is disabled.
    pub lag_ms: u64,
    /// The part of that beyond the upload interval; 0 with a copy lag.
    pub overdue_ms: u64,
}

/// Totals since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierCounters {
    pub gets: u64,
    pub puts: u64,
    pub lists: u64,
    pub deletes: u64,
    pub errors: u64,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
}

/// What a restore has done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreReport {
    /// The cluster already owned the bucket, so only diverged `partitions` were restored.
    pub was_owner: bool,
    /// Something is missing from the bucket, a partition is offline, or another problem remains. `warnings` has the cause.
    pub is_degraded: bool,
    pub topics: u64,
    /// Tiered partitions.
    pub partitions: u64,
    /// Offsets in those partitions, including transaction markers.
    pub records: u64,
    pub acls: u64,
    pub groups: u64,
    pub schema_records: u64,
    /// What differs from the lost cluster, each a sentence.
    pub warnings: Vec<String>,
}

/// What a verification of the bucket has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifyReport {
    pub partitions: u64,
    /// The offsets and bytes that their manifests list.
    pub records: u64,
    pub bytes: u64,
    pub problem_count: u64,
    /// The first thousand, each a sentence.
    pub problems: Vec<String>,
}

impl VerifyReport {
    const LISTED_MAX: usize = 1000;

    pub fn add_problem(&mut self, problem: String) {
        self.problem_count += 1;
        if self.problems.len() < VerifyReport::LISTED_MAX {
            self.problems.push(problem);
        }
    }
}

impl RestoreReport {
    /// Puts the warning first, so that harmless ones cannot crowd it out.
    pub fn warn_degraded(&mut self, warning: String) {
        self.is_degraded = true;
        if !self.warnings.contains(&warning) {
            let others = std::mem::replace(&mut self.warnings, vec![warning]);
            others.into_iter().for_each(|other| self.warn(other));
        }
    }

    pub fn warn(&mut self, warning: String) {
        if self.warnings.len() < PROBLEMS_MAX {
            self.warnings.push(warning);
        } else if self.warnings.len() == PROBLEMS_MAX {
            self.warnings
                .push("further warnings are in the broker's log".into());
        }
    }
}

impl TopicStatus {
    pub fn merge(&mut self, other: &TopicStatus) {
        self.partitions += other.partitions;
        self.unknown_partitions += other.unknown_partitions;
        self.local_bytes += other.local_bytes;
        self.remote_bytes += other.remote_bytes;
        self.pending_records += other.pending_records;
        self.pending_bytes += other.pending_bytes;
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.overdue_ms = self.overdue_ms.max(other.overdue_ms);
    }
}

impl TierStatus {
    pub fn add_problem(&mut self, problem: String) {
        if self.problems.len() < PROBLEMS_MAX && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    pub fn merge(&mut self, other: TierStatus) {
        self.url = self.url.take().or(other.url);
        self.is_read_only |= other.is_read_only;
        for (name, topic) in other.topics {
            self.topics.entry(name).or_default().merge(&topic);
        }
        other
            .problems
            .into_iter()
            .for_each(|problem| self.add_problem(problem));
        self.unknown_directories.extend(other.unknown_directories);
        self.unreachable_nodes.extend(other.unreachable_nodes);
        self.catalog_written_ms = self.catalog_written_ms.max(other.catalog_written_ms);
        self.restore = self.restore.or(other.restore);
        let daily = self.daily_requests.into_iter().chain(other.daily_requests);
        self.daily_requests = daily.reduce(DailyRequests::merge);
        let (sum, other) = (&mut self.counters, other.counters);
        sum.gets += other.gets;
        sum.puts += other.puts;
        sum.lists += other.lists;
        sum.deletes += other.deletes;
        sum.errors += other.errors;
        sum.uploaded_bytes += other.uploaded_bytes;
        sum.downloaded_bytes += other.downloaded_bytes;
    }
}

/// The safeguards of a restore that an operator has waived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// Takes the bucket without waiting to see whether its owner still runs.
    pub fences_owner: bool,
    /// Restores topics even if more clients can then access them.
    pub ignores_acls: bool,
}

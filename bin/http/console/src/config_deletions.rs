//! The records that a change of a topic's configs deletes. Effective configs are compared, so a removed override counts too.

use super::caller::Caller;
use super::position;
use millrace_common::position::Position;
use millrace_http_monitor::replicas::{ReplicaState, by_leader};
use millrace_http_server::error::{ApiResult, check_code};
use millrace_meta::config::tiering::RetentionLimits;
use millrace_meta::{Topic, TopicConfig};
use millrace_plumbing::time::wall_ms;
use millrace_types::PartitionId;
use millrace_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, timestamp,
};
use serde::Serialize;
use std::collections::HashMap;

type Leaders = HashMap<PartitionId, ReplicaState>;

/// One way in which a change deletes records that the current configs keep.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Age { ms: u64 },
    Size { bytes: u64 },
    Compaction { lag_ms: u64 },
    Tombstones { ms: u64 },
    TieringDisabled,
    UncleanElection,
}

#[derive(Serialize)]
pub struct Deletion {
    /// The effective config that decides which records are deleted.
    config: &'static str,
    value: String,
    summary: &'static str,
    /// How many of today's records may be deleted, counted by offsets. `None` if that is unknown.
    records: Option<i64>,
    /// Otherwise `records` is an upper bound.
    estimated: bool,
}

fn causes(old: &TopicConfig, new: &TopicConfig) -> Vec<Cause> {
    let lowered =
        |old: Option<u64>, new: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
    let of_compaction = |limit: fn(&TopicConfig) -> u64| {
        let applied = |config: &TopicConfig| config.cleanup_policy.compact.then(|| limit(config));
        lowered(applied(old), applied(new))
    };
    let (before, after) = (RetentionLimits::of(old), RetentionLimits::of(new));
    let causes = [
        lowered(before.ms, after.ms).map(|ms| Cause::Age { ms }),
        lowered(before.bytes, after.bytes).map(|bytes| Cause::Size { bytes }),
        of_compaction(|config| config.min_compaction_lag_ms)
            .map(|lag_ms| Cause::Compaction { lag_ms }),
        of_compaction(|config| config.delete_retention_ms)
            .filter(|_| old.cleanup_policy.compact)
            .map(|ms| Cause::Tombstones { ms }),
        (old.remote_storage_enable && !new.remote_storage_enable).then_some(Cause::TieringDisabled),
        (!old.unclean_leader_election_enable && new.unclean_leader_election_enable)
            .then_some(Cause::UncleanElection),
    ];
    causes.into_iter().flatten().collect()
}

impl Cause {
    fn describe(self, records: Option<i64>) -> Deletion {
        let (config, value, summary) = match self {
            Cause::Age { ms } => (
                "retention.ms",
                ms.to_string(),
                "records are deleted once they reach that age",
            ),
            Cause::Size { bytes } => (
                "retention.bytes",
                bytes.to_string(),
                "a partition's oldest records are deleted once it exceeds that size",
            ),
            Cause::Compaction { lag_ms } => (
                "min.compaction.lag.ms",
                lag_ms.to_string(),
                "compaction deletes the records of that age that have no key, or whose key has a later record",
            ),
            Cause::Tombstones { ms } => (
                "delete.retention.ms",
                ms.to_string(),
                "compaction deletes tombstones after that time, and a slower consumer misses them",
            ),
            Cause::TieringDisabled => (
                "remote.storage.enable",
                false.to_string(),
                "the records that are only in the bucket are deleted",
            ),
            Cause::UncleanElection => (
                "unclean.leader.election.enable",
                true.to_string(),
                "a partition without an online in-sync replica loses the records that its other replicas lack",
            ),
        };
        Deletion {
            config,
            value,
            summary,
            records,
            estimated: matches!(self, Cause::Size { .. }),
        }
    }

    async fn count(
        self,
        caller: &Caller,
        topic: &Topic,
        leaders: &Leaders,
    ) -> ApiResult<Option<i64>> {
        Ok(match self {
            Cause::Age { ms } | Cause::Compaction { lag_ms: ms } => {
                Some(older_than(caller, leaders, ms).await?)
            }
            // Replicas report only their size on disk.
            Cause::Size { .. } if topic.config.remote_storage_enable => None,
            Cause::Size { bytes } => {
                Some(leaders.values().map(|log| beyond_size(log, bytes)).sum())
            }
            Cause::TieringDisabled => Some(only_in_bucket(caller, topic, leaders).await?),
            Cause::Tombstones { .. } | Cause::UncleanElection => None,
        })
    }
}

async fn older_than(caller: &Caller, leaders: &Leaders, ms: u64) -> ApiResult<i64> {
    let logs = Vec::from_iter(
        leaders
            .iter()
            .map(|(id, log)| (*id, log.log_start..log.high_watermark)),
    );
    let oldest_kept = Position::Time(wall_ms().saturating_sub_unsigned(ms));
    let starts = position::resolve(oldest_kept, caller, &logs).await?;
    Ok(logs
        .iter()
        .zip(starts)
        .map(|((_, log), start)| start - log.start)
        .sum())
}

/// Assumes records of equal size.
fn beyond_size(log: &ReplicaState, bytes: u64) -> i64 {
    let share = log.bytes.saturating_sub(bytes) as f64 / log.bytes.max(1) as f64;
    (share * (log.high_watermark - log.log_start) as f64).ceil() as i64
}

async fn only_in_bucket(caller: &Caller, topic: &Topic, leaders: &Leaders) -> ApiResult<i64> {
    let lookups = leaders.keys().map(|id| {
        let lookup = ListOffsetsPartition {
            partition_index: id.index,
            timestamp: timestamp::EARLIEST_LOCAL,
            ..Default::default()
        };
        (*id, lookup)
    });
    let (by_node, mut local_starts) = (by_leader(&caller.image, lookups), 0);
    for (node, partitions) in by_node {
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: topic.name.clone().into(),
                partitions,
            }],
            ..Default::default()
        };
        let response = caller.kafka(node, request, 8).await?;
        for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
            check_code(found.error_code, None)?;
            local_starts += found.offset;
        }
    }
    Ok(local_starts - leaders.values().map(|log| log.log_start).sum::<i64>())
}

/// A count that fails is unknown, so that an offline partition does not prevent the change.
pub async fn list(caller: &Caller, topic: &Topic, new: &TopicConfig) -> Vec<Deletion> {
    let leaders = caller
        .monitor
        .leaders(&caller.image, topic.partition_ids().collect())
        .await;
    let can_count = leaders.len() == topic.partitions.len() && caller.sees_topic(&topic.name);
    let mut deletions = Vec::new();
    for cause in causes(&topic.config, new) {
        let records = if can_count {
            cause.count(caller, topic, &leaders).await
        } else {
            Ok(None)
        };
        deletions.push(cause.describe(records.unwrap_or_else(|error| {
            tracing::debug!(%error, topic = topic.name, "cannot count the records that a config change deletes");
            None
        })));
    }
    deletions
}

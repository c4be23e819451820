//! The JSON objects that the HTTP API and `millrace … --json` share. Their field names are a public interface.
//!
//! A figure that is unknown, for example because a leader is offline, is `null`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize)]
pub struct TopicSummary {
    pub topic: String,
    pub internal: bool,
    pub partitions: usize,
    /// Of partition 0.
    pub replication_factor: usize,
    /// The sum of the partitions' offset ranges, which includes transaction markers and compacted records.
    pub records: Option<i64>,
    /// The size of the leaders' logs.
    pub size_bytes: Option<u64>,
    /// The size of all online replicas.
    pub disk_bytes: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct PartitionSummary {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub log_start_offset: Option<i64>,
    /// The high watermark, as in Kafka's tools.
    pub log_end_offset: Option<i64>,
    /// The size of the leader's log.
    pub size_bytes: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct GroupSummary {
    pub group: String,
    pub state: Option<String>,
    pub protocol_type: String,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Summed over the partitions with a committed offset. Unknown if there are none, or if one of them is offline.
    pub lag: Option<i64>,
}

/// A group's position in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct GroupOffset {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub committed_offset: Option<i64>,
    pub log_start_offset: Option<i64>,
    pub log_end_offset: Option<i64>,
    pub lag: Option<i64>,
    pub member_id: Option<String>,
    pub client_id: Option<String>,
    pub host: Option<String>,
}

/// The records left to consume; deleted ones do not count. Negative if the committed offset is beyond the end of the log. Sums count a
/// negative lag as zero.
pub fn lag(committed: i64, log_start: i64, log_end: i64) -> i64 {
    log_end.saturating_sub(committed.max(log_start))
}

/// An ACL. The names of resource types, pattern types and operations are in snake case.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclBinding {
    pub principal: String,
    pub host: String,
    /// `allow` or `deny`.
    pub permission: String,
    pub operation: String,
    pub resource_type: String,
    /// `literal` or `prefixed`.
    pub pattern_type: String,
    pub resource_name: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct QuotaSummary {
    /// By entity type: `user`, `client-id` or `ip`. The name of a default entity is `null`.
    pub entity: BTreeMap<String, Option<String>>,
    /// By Kafka's name of the quota.
    pub quotas: BTreeMap<String, f64>,
}

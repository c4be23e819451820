//! Looks up the earliest or latest offsets of partitions, or their offsets at a timestamp.

use super::cluster::{Cluster, PartitionMetadata};
use super::error::ClientError;
use super::isolation::IsolationLevel;
use super::requests;
use millrace_wire::list_offsets::timestamp;
use std::collections::BTreeMap;

/// The offset to look up. `At` is a Unix timestamp in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    Earliest,
    Latest,
    At(i64),
}

impl OffsetSpec {
    fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Earliest => timestamp::EARLIEST,
            OffsetSpec::Latest => timestamp::LATEST,
            OffsetSpec::At(ms) => ms.max(0),
        }
    }
}

/// Like [`list`], but refreshes the leaders and retries.
pub fn list_retrying(
    cluster: &mut Cluster,
    topic: &str,
    partitions: &[PartitionMetadata],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let mut is_first = true;
    cluster.retry(|cluster| {
        if std::mem::take(&mut is_first) {
            return list(cluster, topic, partitions, spec, isolation);
        }
        let mut current = cluster.topic_once(topic, false)?.partitions;
        current.retain(|p| partitions.iter().any(|wanted| wanted.index == p.index));
        list(cluster, topic, &current, spec, isolation)
    })
}

/// Lists offsets from the given leaders, without retries. With `read_committed`, the latest offset is the last stable
/// offset. The offset is -1 if no record is at or after the timestamp.
pub fn list(
    cluster: &mut Cluster,
    topic: &str,
    partitions: &[PartitionMetadata],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let mut by_leader: BTreeMap<i32, Vec<&PartitionMetadata>> = BTreeMap::new();
    for partition in partitions {
        if partition.leader < 0 {
            return Err(ClientError::NoLeader(format!(
                "partition {} of {topic}",
                partition.index
            )));
        }
        by_leader
            .entry(partition.leader)
            .or_default()
            .push(partition);
    }
    let mut offsets = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let indexes = partitions.iter().map(|p| p.index);
        let request = requests::list_offsets(topic, indexes, spec.timestamp(), isolation);
        let response = cluster.with_node(leader, |conn| conn.call(&request))?;
        for part in response.topics.into_iter().flat_map(|t| t.partitions) {
            let what = || format!("offsets of partition {} of {topic}", part.partition_index);
            ClientError::check(what, part.error_code, None)?;
            offsets.insert(part.partition_index, part.offset);
        }
    }
    match partitions.iter().find(|p| !offsets.contains_key(&p.index)) {
        None => Ok(offsets),
        Some(missing) => Err(ClientError::NoLeader(format!(
            "partition {} of {topic}",
            missing.index
        ))),
    }
}

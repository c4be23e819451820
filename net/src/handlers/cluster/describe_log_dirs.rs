//! DescribeLogDirs: the replicas in each data directory. Each replica is reported by only one of a node's advertised brokers.
//! Partitions of topics that are being deleted are omitted, because they have no topic name.

use crate::admission::ListenerKind;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Image;
use millrace_storage::requests::ReplicaUsage;
use millrace_types::PartitionId;
use millrace_wire::Str;
use millrace_wire::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use std::collections::BTreeMap;
use std::collections::{HashMap, HashSet};

impl_has_error!(DescribeLogDirsResponse: error_code, results.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeLogDirsRequest,
    client: &ClientContext,
) -> DescribeLogDirsResponse {
    let dirs = service.engine.partitions.describe_log_dirs().await;
    let image = service.engine.image();
    let wanted = PartitionFilter::new(request.topics);
    let is_node =
        client.listener == ListenerKind::Node || service.advertised(&image).ignores_cores();
    let is_listed = |topic: &str, id: PartitionId| {
        (is_node || service.engine.owner(id) == service.shard) && wanted.contains(topic, id.index)
    };
    let results = dirs.into_iter().map(|dir| match dir.usage {
        Ok(usage) => DescribeLogDirsResult {
            log_dir: dir.path.into(),
            topics: by_topic(&image, &usage.replicas, is_listed),
            total_bytes: signed(usage.total_bytes),
            usable_bytes: signed(usage.usable_bytes),
            is_cordoned: dir.is_cordoned,
            ..Default::default()
        },
        Err(error) => {
            // Monitoring polls this API, and a failed directory is logged when it fails.
            tracing::debug!(dir = %dir.path, %error, "cannot describe a data directory");
            DescribeLogDirsResult {
                error_code: errors::partition(&error).code(),
                log_dir: dir.path.into(),
                ..Default::default()
            }
        }
    });
    DescribeLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

fn by_topic(
    image: &Image,
    replicas: &[ReplicaUsage],
    is_listed: impl Fn(&str, PartitionId) -> bool,
) -> Vec<DescribeLogDirsTopic> {
    // Sorted, so that the order does not depend on which shard was first.
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for replica in replicas {
        let Some(topic) = image.topic_by_id(replica.partition.topic) else {
            continue;
        };
        if is_listed(&topic.name, replica.partition) {
            topics
                .entry(&topic.name)
                .or_default()
                .push(DescribeLogDirsPartition {
                    partition_index: replica.partition.index,
                    partition_size: signed(replica.bytes),
                    offset_lag: replica.offset_lag,
                    is_future_key: replica.is_future,
                });
        }
    }
    let topics = topics.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic {
            name: Str::from(name.to_owned()),
            partitions,
        }
    });
    topics.collect()
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The partitions that a request names, or all of them if it has no list.
struct PartitionFilter(Option<HashMap<Str, HashSet<i32>>>);

impl PartitionFilter {
    fn new(topics: Option<Vec<DescribableLogDirTopic>>) -> PartitionFilter {
        PartitionFilter(topics.map(|topics| {
            let mut wanted: HashMap<Str, HashSet<i32>> = HashMap::new();
            for topic in topics {
                wanted
                    .entry(topic.topic)
                    .or_default()
                    .extend(topic.partitions);
            }
            wanted
        }))
    }

    fn contains(&self, topic: &str, partition: i32) -> bool {
        self.0.as_ref().is_none_or(|wanted| {
            wanted
                .get(topic)
                .is_some_and(|of_topic| of_topic.contains(&partition))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_means_all_partitions() {
        assert!(PartitionFilter::new(None).contains("a", 7));
        assert!(!PartitionFilter::new(Some(vec![])).contains("a", 7));
        let requested = |partitions| DescribableLogDirTopic {
            topic: "a".into(),
            partitions,
        };
        let wanted = PartitionFilter::new(Some(vec![requested(vec![1]), requested(vec![7])]));
        assert!(wanted.contains("a", 7) && wanted.contains("a", 1));
        assert!(!wanted.contains("a", 2) && !wanted.contains("b", 7));
    }
}

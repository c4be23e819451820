//! Looks up the offsets and sizes of many partitions with a few requests per broker.
//!
//! A figure that ACLs or offline nodes hide is missing from the result, and its cause is reported on standard error.

use millrace_client::cluster::TopicMetadata;
use millrace_client::groups::TopicPartition;
use millrace_client::{ClientError, Cluster};
use millrace_wire::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use millrace_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, timestamp,
};
use millrace_wire::{ErrorCode, Request, Str};
use std::collections::{BTreeMap, BTreeSet};

const PARTITIONS_PER_REQUEST: usize = 5_000;

/// The log start offset and the high watermark of each partition.
pub type LogRanges = BTreeMap<TopicPartition, (i64, i64)>;
/// The bytes of each partition, by broker.
pub type ReplicaSizes = BTreeMap<TopicPartition, BTreeMap<i32, u64>>;

pub struct Survey<'a> {
    pub cluster: &'a mut Cluster,
    /// Brokers that are not tried again, since each attempt may take a timeout.
    unreachable: BTreeSet<i32>,
    reported: BTreeSet<Option<ErrorCode>>,
}

impl<'a> Survey<'a> {
    pub fn new(cluster: &'a mut Cluster) -> Survey<'a> {
        Survey {
            cluster,
            unreachable: BTreeSet::new(),
            reported: BTreeSet::new(),
        }
    }

    /// Turns an error into a warning, which is printed once per error code.
    pub fn known<T>(&mut self, result: Result<T, ClientError>) -> Option<T> {
        if let Err(error) = &result
            && self.reported.insert(error.code())
        {
            eprintln!("millrace: warning: some figures are unknown: {error}");
        }
        result.ok()
    }

    /// Whether `code` means success. Warns otherwise.
    pub fn is_ok(&mut self, code: i16, what: impl FnOnce() -> String) -> bool {
        self.known(ClientError::check(what, code, None)).is_some()
    }

    pub fn call<R: Request>(
        &mut self,
        node: i32,
        request: &R,
        version_max: i16,
    ) -> Option<R::Response> {
        if self.unreachable.contains(&node) {
            return None;
        }
        let result = self.cluster.with_node(node, |conn| {
            conn.call_at(request, conn.version_up_to::<R>(version_max)?)
        });
        if result.as_ref().is_err_and(ClientError::is_retriable) {
            self.unreachable.insert(node);
        }
        self.known(result)
    }

    pub fn log_ranges(&mut self, topics: &[TopicMetadata]) -> LogRanges {
        let mut by_leader: BTreeMap<i32, Vec<(&str, i32)>> = BTreeMap::new();
        for topic in topics {
            for p in &topic.partitions {
                if p.leader < 0 {
                    self.known::<()>(Err(ClientError::NoLeader(format!(
                        "partition {} of {}",
                        p.index, topic.name
                    ))));
                } else {
                    by_leader
                        .entry(p.leader)
                        .or_default()
                        .push((&topic.name, p.index));
                }
            }
        }
        let mut ranges = LogRanges::new();
        for (leader, partitions) in by_leader {
            for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
                let starts = self.offsets(leader, chunk, timestamp::EARLIEST);
                for (partition, end) in self.offsets(leader, chunk, timestamp::LATEST) {
                    ranges.extend(
                        starts
                            .get(&partition)
                            .map(|start| (partition, (*start, end.max(*start)))),
                    );
                }
            }
        }
        ranges
    }

    fn offsets(
        &mut self,
        leader: i32,
        partitions: &[(&str, i32)],
        timestamp: i64,
    ) -> BTreeMap<TopicPartition, i64> {
        let partition = |&(_, partition_index): &(&str, i32)| ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp,
        };
        let topics = partitions
            .chunk_by(|a, b| a.0 == b.0)
            .map(|same| ListOffsetsTopic {
                name: Str::from(same[0].0.to_string()),
                partitions: same.iter().map(partition).collect(),
            });
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: topics.collect(),
            ..Default::default()
        };
        let mut offsets = BTreeMap::new();
        for topic in self
            .call(leader, &request, i16::MAX)
            .into_iter()
            .flat_map(|response| response.topics)
        {
            for p in topic.partitions {
                if self.is_ok(p.error_code, || {
                    format!(
                        "offsets of partition {} of {}",
                        p.partition_index, topic.name
                    )
                }) {
                    offsets.insert((topic.name.to_string(), p.partition_index), p.offset);
                }
            }
        }
        offsets
    }

    pub fn replica_sizes(&mut self, topics: &[TopicMetadata]) -> ReplicaSizes {
        let mut sizes = ReplicaSizes::new();
        let topics = match topics {
            [] => return sizes,
            [topic] => Some(vec![DescribableLogDirTopic {
                topic: Str::from(topic.name.clone()),
                partitions: topic.partitions.iter().map(|p| p.index).collect(),
            }]),
            _all => None,
        };
        let request = DescribeLogDirsRequest { topics };
        for node in self.cluster.nodes() {
            let what = || format!("the log sizes of broker {node}");
            let response = self
                .call(node, &request, i16::MAX)
                .filter(|response| self.is_ok(response.error_code, what));
            let dirs = response.into_iter().flat_map(|response| response.results);
            for topic in dirs
                .filter(|dir| self.is_ok(dir.error_code, what))
                .flat_map(|dir| dir.topics)
            {
                for p in topic.partitions.iter().filter(|p| !p.is_future_key) {
                    let replicas = sizes
                        .entry((topic.name.to_string(), p.partition_index))
                        .or_default();
                    replicas.insert(node, p.partition_size.max(0) as u64);
                }
            }
        }
        sizes
    }
}

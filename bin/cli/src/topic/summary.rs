//! The record counts and sizes of topics and their partitions.

use crate::survey::{LogRanges, ReplicaSizes, Survey};
use millrace_client::Cluster;
use millrace_client::cluster::TopicMetadata;
use millrace_common::model::{PartitionSummary, TopicSummary};
use millrace_plumbing::byte_size::ByteSize;

pub struct Figures {
    ranges: LogRanges,
    sizes: ReplicaSizes,
}

impl Figures {
    pub fn look_up(cluster: &mut Cluster, topics: &[TopicMetadata]) -> Figures {
        let mut survey = Survey::new(cluster);
        Figures {
            ranges: survey.log_ranges(topics),
            sizes: survey.replica_sizes(topics),
        }
    }

    pub fn partitions(&self, topic: &TopicMetadata) -> Vec<PartitionSummary> {
        let summaries = topic.partitions.iter().map(|p| {
            let key = (topic.name.clone(), p.index);
            let (log_start_offset, log_end_offset) = self.ranges.get(&key).copied().unzip();
            PartitionSummary {
                size_bytes: self
                    .sizes
                    .get(&key)
                    .and_then(|sizes| sizes.get(&p.leader))
                    .copied(),
                topic: key.0,
                partition: p.index,
                leader: (p.leader >= 0).then_some(p.leader),
                replicas: p.replicas.clone(),
                isr: p.isr.clone(),
                log_start_offset,
                log_end_offset,
            }
        });
        summaries.collect()
    }

    pub fn topic(&self, topic: &TopicMetadata) -> TopicSummary {
        let partitions = self.partitions(topic);
        let on_disk = |p: &PartitionSummary| {
            Some(
                self.sizes
                    .get(&(p.topic.clone(), p.partition))?
                    .values()
                    .sum::<u64>(),
            )
        };
        TopicSummary {
            topic: topic.name.clone(),
            internal: topic.internal,
            partitions: partitions.len(),
            replication_factor: partitions.first().map_or(0, |p| p.replicas.len()),
            records: partitions
                .iter()
                .map(|p| Some(p.log_end_offset? - p.log_start_offset?))
                .sum(),
            size_bytes: partitions.iter().map(|p| p.size_bytes).sum(),
            disk_bytes: partitions.iter().filter_map(on_disk).reduce(|a, b| a + b),
        }
    }
}

pub fn size_text(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".to_string(), |bytes| ByteSize(bytes).human())
}

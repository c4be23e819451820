//! Describes a streams group for StreamsGroupDescribe.

use super::group::{Member, StreamsGroup};
use super::layout::Layout;
use super::topology::Topology;
use super::types::{MemberMetadata, TaskOffsets, Tasks};
use crate::consumer::GroupMetadataView;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedStreamsGroup {
    pub state: &'static str,
    pub epoch: i32,
    pub assignment_epoch: i32,
    /// With the partition counts of the internal topics, once the topology is ready.
    pub topology: Topology,
    pub members: Vec<DescribedStreamsMember>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedStreamsMember {
    pub id: String,
    pub epoch: i32,
    pub metadata: MemberMetadata,
    /// Includes the tasks that the member still has to revoke.
    pub tasks: Tasks,
    pub target: Tasks,
    pub task_offsets: TaskOffsets,
    pub task_end_offsets: TaskOffsets,
}

impl StreamsGroup {
    pub fn described(&self, topics: &dyn GroupMetadataView) -> DescribedStreamsGroup {
        let mut topology = self.topology.clone();
        if Layout::new(&topology, topics).is_ready() {
            for subtopology in topology.subtopologies.values_mut() {
                for (name, topic) in subtopology.internal_topics_mut() {
                    topic.partitions = topics.by_name(name).map_or(0, |found| found.partitions);
                }
            }
        }
        DescribedStreamsGroup {
            state: self.state(),
            epoch: self.value.epoch,
            assignment_epoch: self.target_epoch,
            topology,
            members: self
                .members
                .iter()
                .map(|(id, member)| described(id, member))
                .collect(),
        }
    }
}

fn described(id: &str, member: &Member) -> DescribedStreamsMember {
    DescribedStreamsMember {
        id: id.to_owned(),
        epoch: member.current.epoch,
        metadata: member.metadata.clone(),
        tasks: member.current.held(),
        target: member.target.clone(),
        task_offsets: member.task_offsets.clone(),
        task_end_offsets: member.task_end_offsets.clone(),
    }
}

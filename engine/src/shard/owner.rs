//! Which partitions a shard serves, and calls on the shard that serves a partition.

use super::Shard;
use millrace_meta::{PartitionMeta, Topic};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_types::owner::shard_of;
use std::future::Future;
use std::rc::Rc;

impl Shard {
    /// The shard that serves a partition.
    pub fn owner_of(&self, partition: PartitionId) -> usize {
        shard_of(partition, self.shards)
    }

    /// Whether this shard serves a partition, if it exists.
    pub fn owns(&self, partition: PartitionId) -> bool {
        self.owner_of(partition) == self.index
    }

    /// The existing partitions of which this shard has a replica.
    pub fn owned_partitions(&self) -> Vec<PartitionId> {
        let image = self.image.borrow();
        let has_replica = |meta: &PartitionMeta| meta.replicas.contains(&image.node_id);
        let topics = image.topics();
        topics
            .flat_map(|topic| self.filter_owned(topic, has_replica))
            .collect()
    }

    /// The partitions of a topic that this shard leads; none if the topic does not exist.
    pub fn led_partitions(&self, topic: &str) -> Vec<PartitionId> {
        let image = self.image.borrow();
        let leads = |meta: &PartitionMeta| meta.leader == image.node_id;
        let topic = image.topic(topic);
        topic.map_or(Vec::new(), |topic| {
            self.filter_owned(topic, leads).collect()
        })
    }

    /// The partitions of a topic that map to this shard and satisfy a predicate.
    pub fn filter_owned<'a>(
        &'a self,
        topic: &'a Topic,
        is_wanted: impl Fn(&PartitionMeta) -> bool + 'a,
    ) -> impl Iterator<Item = PartitionId> + 'a {
        let wanted = topic.partitions.iter().zip(0..);
        let wanted = wanted.filter(move |(meta, _)| is_wanted(meta));
        let ids = wanted.map(|(_, index)| PartitionId::new(topic.id, index));
        ids.filter(|id| self.owns(*id))
    }

    /// The node and shard that lead a partition; `None` if this node is the leader or there is none.
    pub fn remote_leader(&self, id: PartitionId) -> Option<(NodeId, u32)> {
        let image = self.image.borrow();
        let index = usize::try_from(id.index).ok()?;
        let leader = image.topic_by_id(id.topic)?.partitions.get(index)?.leader;
        let peer = image.broker(leader)?.peer.as_ref()?;
        let shard = shard_of(id, peer.shards as usize) as u32;
        (leader != image.node_id).then_some((leader, shard))
    }

    /// Runs `f` on the shard that serves a partition. Returns `None` if that shard stops before `f` completes.
    pub async fn invoke_on_owner<R, F, Fut>(
        self: &Rc<Self>,
        partition: PartitionId,
        f: F,
    ) -> Option<R>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        self.invoke_on(self.owner_of(partition), f).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::TopicId;
    use millrace_types::owner::{first_shard_for, shard_from_first};

    #[test]
    fn mapping_is_stable_across_releases() {
        let topic = TopicId([9, 9, 9, 9, 9, 9, 9, 9, 0, 0, 0, 0, 0, 0, 1, 2]);
        let owner = |(index, shards)| shard_of(PartitionId::new(topic, index), shards);
        assert_eq!(
            [(0, 1), (0, 4), (3, 4), (0, 7), (100, 16)].map(owner),
            [0, 2, 1, 6, 6]
        );
    }

    #[test]
    fn neighbouring_partitions_spread_over_shards() {
        let topic = TopicId::from_random(7, 9);
        for shards in 1..9 {
            let mut seen: Vec<usize> = (0..shards as i32)
                .map(|index| shard_of(PartitionId::new(topic, index), shards))
                .collect();
            seen.sort_unstable();
            assert_eq!(seen, (0..shards).collect::<Vec<_>>());
        }
    }

    #[test]
    fn first_shard_determines_all_owners_of_a_topic() {
        let topic = TopicId::from_random(7, 9);
        for shards in 1..9 {
            let first = shard_of(PartitionId::new(topic, 0), shards);
            for index in 0..20 {
                let owner = shard_of(PartitionId::new(topic, index as i32), shards);
                assert_eq!(shard_from_first(first, index, shards), owner);
                assert_eq!(first_shard_for(owner, index, shards), first);
            }
        }
    }
}

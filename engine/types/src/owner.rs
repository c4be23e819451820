//! Maps each partition to its owner: the shard that serves it.
//!
//! No other module computes an owner. The mapping is part of the stored format and of the inter-node protocol: recovery
//! uses it to find a partition's journal, and a follower to find the leader's shard.

use crate::PartitionId;

/// The owner of a partition on a node with `shards` shards.
///
/// A topic's partitions go round-robin over the shards, so that a topic with one partition per core keeps all cores busy.
/// The topic ID determines the shard of partition 0.
#[inline]
pub fn shard_of(partition: PartitionId, shards: usize) -> usize {
    assert!(shards > 0);
    let seed = u64::from_be_bytes(partition.topic.0[8..16].try_into().expect("eight bytes"));
    (seed.wrapping_add(partition.index as u64) % shards as u64) as usize
}

/// The owner of partition `index` of a topic whose partition 0 is on the shard `first`.
pub fn shard_from_first(first: usize, index: usize, shards: usize) -> usize {
    (first + index % shards) % shards
}

/// The shard that must own partition 0 of a topic for partition `index` to be on `shard`.
pub fn first_shard_for(shard: usize, index: usize, shards: usize) -> usize {
    (shard + shards - index % shards) % shards
}

//! Tells the controller which followers lack records that their leader has acknowledged with `acks=1`.

use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;

/// Bounds a heartbeat. With a thousand entries, their followers also count as lacking about one other partition in nine.
pub const FILTER_BYTES: usize = 1_024;
/// The first bytes have a bit for each follower, so that one which lags everywhere does not hide a complete one.
const FOLLOWER_BYTES: usize = 32;

/// A Bloom filter of partitions and followers. A false positive only delays an election. The hash is part of the inter-node protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unreplicated(Option<Box<[u8; FILTER_BYTES]>>);

/// The bytes and bits of an entry.
fn positions(partition: PartitionId, follower: NodeId) -> [(usize, u8); 2] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&partition.topic.0);
    hasher.update(&partition.index.to_le_bytes());
    hasher.update(&follower.0.to_le_bytes());
    let hash = hasher.finalize() as usize;
    let of_follower = follower.0 as usize % (8 * FOLLOWER_BYTES);
    let of_entry = 8 * FOLLOWER_BYTES + hash % (8 * (FILTER_BYTES - FOLLOWER_BYTES));
    [of_follower, of_entry].map(|bit| (bit / 8, 1 << (bit % 8)))
}

impl Unreplicated {
    pub fn from_bytes(bytes: &[u8; FILTER_BYTES]) -> Unreplicated {
        Unreplicated(Some(Box::new(*bytes)))
    }

    /// `None` for an empty filter.
    pub fn as_bytes(&self) -> Option<&[u8; FILTER_BYTES]> {
        self.0.as_deref()
    }

    fn bytes_mut(&mut self) -> &mut [u8; FILTER_BYTES] {
        self.0.get_or_insert_with(|| Box::new([0; FILTER_BYTES]))
    }

    pub fn insert(&mut self, partition: PartitionId, follower: NodeId) {
        for (byte, bit) in positions(partition, follower) {
            self.bytes_mut()[byte] |= bit;
        }
    }

    pub fn merge(&mut self, other: &Unreplicated) {
        if let Some(other) = other.as_bytes() {
            self.bytes_mut()
                .iter_mut()
                .zip(other)
                .for_each(|(byte, other)| *byte |= other);
        }
    }

    pub fn contains(&self, partition: PartitionId, follower: NodeId) -> bool {
        self.as_bytes().is_some_and(|bytes| {
            let mut positions = positions(partition, follower).into_iter();
            positions.all(|(byte, bit)| bytes[byte] & bit != 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::TopicId;

    #[test]
    fn follower_that_lags_everywhere_does_not_hide_a_complete_one() {
        let partitions = || (0..20_000).map(|index| PartitionId::new(TopicId([7; 16]), index));
        let mut filter = Unreplicated::default();
        partitions().for_each(|partition| filter.insert(partition, NodeId(2)));
        assert!(partitions().all(|partition| filter.contains(partition, NodeId(2))));
        assert!(!partitions().any(|partition| filter.contains(partition, NodeId(3))));
    }
}

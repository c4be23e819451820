//! Tells the controller which followers lack records that their leader has acknowledged with `acks=1`.

use crate::types::PartitionId;

/// Bounds a heartbeat. With a thousand entries, about one other follower in nine counts as an entry too.
pub const FILTER_BYTES: usize = 1_024;

/// A Bloom filter of partitions and followers. A false positive only delays an election. The hash is part of the inter-node protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unreplicated(Option<Box<[u8; FILTER_BYTES]>>);

/// The byte and its bit.
fn position(partition: PartitionId, follower: i32) -> (usize, u8) {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&partition.topic.0);
    hasher.update(&partition.index.to_le_bytes());
    hasher.update(&follower.to_le_bytes());
    let hash = hasher.finalize() as usize;
    (hash / 8 % FILTER_BYTES, 1 << (hash % 8))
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

    pub fn insert(&mut self, partition: PartitionId, follower: i32) {
        let (byte, bit) = position(partition, follower);
        self.bytes_mut()[byte] |= bit;
    }

    pub fn merge(&mut self, other: &Unreplicated) {
        if let Some(other) = other.as_bytes() {
            self.bytes_mut()
                .iter_mut()
                .zip(other)
                .for_each(|(byte, other)| *byte |= other);
        }
    }

    pub fn contains(&self, partition: PartitionId, follower: i32) -> bool {
        let (byte, bit) = position(partition, follower);
        self.as_bytes().is_some_and(|bytes| bytes[byte] & bit != 0)
    }
}

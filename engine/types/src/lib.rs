//! The engine's basic types: offsets, epochs, IDs and limits.
//!
//! Numbers that must not be mixed up are newtypes. A raw number is wrapped where it is read from the wire or from a file.

pub mod core_ids;
pub mod credentials;
pub mod limits;
pub mod node_id;
mod offset;
pub mod owner;
pub mod prefetch;
mod secret;
pub mod state_reader;

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::{Add, Sub};

pub use offset::Offset;

/// A partition's leader epoch, as in Kafka.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
pub struct LeaderEpoch(pub i32);

impl LeaderEpoch {
    /// Unknown, or not specified in the request.
    pub const NONE: LeaderEpoch = LeaderEpoch(-1);
    pub const FIRST: LeaderEpoch = LeaderEpoch(0);
}

impl fmt::Display for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A producer epoch. A higher epoch fences the earlier ones of the same producer ID.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
pub struct ProducerEpoch(pub i16);

impl ProducerEpoch {
    /// The epoch of a producer without an ID.
    pub const NONE: ProducerEpoch = ProducerEpoch(-1);
    pub const FIRST: ProducerEpoch = ProducerEpoch(0);
    pub const MAX: ProducerEpoch = ProducerEpoch(i16::MAX);

    /// The next epoch, saturating at [`ProducerEpoch::MAX`].
    pub fn next(self) -> ProducerEpoch {
        ProducerEpoch(self.0.saturating_add(1))
    }
}

impl fmt::Display for ProducerEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Number of a commit in a shard's journal, counted from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct JournalSequence(pub u64);

impl JournalSequence {
    /// Before the first commit. Always durable, so nothing waits for it.
    pub const NONE: JournalSequence = JournalSequence(0);
    pub const FIRST: JournalSequence = JournalSequence(1);
}

impl Add<u64> for JournalSequence {
    type Output = JournalSequence;

    fn add(self, commits: u64) -> JournalSequence {
        JournalSequence(self.0 + commits)
    }
}

impl Sub<u64> for JournalSequence {
    type Output = JournalSequence;

    fn sub(self, commits: u64) -> JournalSequence {
        JournalSequence(self.0 - commits)
    }
}

impl fmt::Display for JournalSequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A topic ID: 16 random bytes, printed as Kafka prints UUIDs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    /// Kafka's zero UUID, which means "no ID".
    pub const NIL: TopicId = TopicId([0; 16]);

    /// A version 4 UUID from 128 random bits. Never nil.
    pub fn from_random(hi: u64, lo: u64) -> TopicId {
        let bits = (u128::from(hi) << 64) | u128::from(lo);
        TopicId(
            uuid::Builder::from_random_bytes(bits.to_be_bytes())
                .into_uuid()
                .into_bytes(),
        )
    }

    pub fn is_nil(&self) -> bool {
        *self == TopicId::NIL
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base64url(&self.0))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

/// The producer ID and epoch of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Producer {
    pub id: i64,
    pub epoch: ProducerEpoch,
}

impl Producer {
    pub const NONE: Producer = Producer {
        id: -1,
        epoch: ProducerEpoch::NONE,
    };
}

/// Base64url without padding: 22 characters for 16 bytes, as Kafka prints UUIDs.
pub fn base64url(bytes: &[u8]) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut out = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let word =
            chunk.iter().fold(0u32, |w, b| (w << 8) | u32::from(*b)) << (8 * (3 - chunk.len()));
        for i in 0..=chunk.len() {
            out.push(char::from(ALPHABET[(word >> (18 - 6 * i)) as usize & 63]));
        }
    }
    out
}

/// One partition of one topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct PartitionId {
    pub topic: TopicId,
    pub index: i32,
}

impl PartitionId {
    pub const fn new(topic: TopicId, index: i32) -> PartitionId {
        PartitionId { topic, index }
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_ids_print_as_kafka_does() {
        // java: new Uuid(0x0123456789abcdefL, 0xfedcba9876543210L).toString()
        let id = TopicId([
            0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, 0xfe, 0xdc, 0xba, 0x98, 0x76, 0x54,
            0x32, 0x10,
        ]);
        assert_eq!(id.to_string(), "ASNFZ4mrze_-3LqYdlQyEA");
        assert_eq!(TopicId::NIL.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
    }
}

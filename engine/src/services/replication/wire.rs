//! The encoding of the messages on a replication stream.
//!
//! A message is a list of fixed-size, little-endian items. Its length is validated before any item is decoded.

use bytes::{Buf, BufMut};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};

const PARTITION_BYTES: usize = 20;

/// A follower's request to replicate a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SubscribeRequest {
    pub partition: PartitionId,
    /// The follower's current leader epoch.
    pub epoch: LeaderEpoch,
    /// The leader epoch of the follower's last record; -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// The follower's log end offset. All records below it are durable.
    pub log_end: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// The follower's `CompactionProgress::gaps_below`, which covers the tombstones that were already purged when its log was reset.
    pub gaps_below: Offset,
    /// The follower's log is known to be complete.
    pub is_complete: bool,
    /// The follower is corrupt, and truncates its log on any response but [`SubscribeStatus::NotLeader`].
    pub is_corrupt: bool,
}

/// The outcome of a subscription request, or the reason for ending a subscription. Encoded by position: keep the order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubscribeStatus {
    /// The leader will send the records from the follower's log end offset on.
    Accepted,
    /// This node does not lead in that epoch, or is not ready: the follower retries. Either side also sends it to end a subscription.
    NotLeader,
    /// The follower has records that the leader lacks: it truncates them and subscribes again.
    Diverged,
    /// The follower discards its log, restarts it at the given offset, and subscribes again.
    Reset,
    /// From a follower: its disk has no room for the records. The leader need not wait for that follower.
    NoSpace,
}

const STATUSES: [SubscribeStatus; 5] = [
    SubscribeStatus::Accepted,
    SubscribeStatus::NotLeader,
    SubscribeStatus::Diverged,
    SubscribeStatus::Reset,
    SubscribeStatus::NoSpace,
];

/// The leader's response to a [`SubscribeRequest`]. Either side also uses it to end a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SubscribeResponse {
    pub partition: PartitionId,
    pub epoch: LeaderEpoch,
    pub status: SubscribeStatus,
    /// `Diverged`: the leader's latest epoch that is not after the follower's last one, and its end offset. `Reset`: the epoch before
    /// the new log, and that log's first offset. `Accepted`: no epoch, and the leader's log end offset.
    pub epoch_end: (LeaderEpoch, Offset),
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The leader's `LogSummary::purged_below`.
    pub purged_below: Offset,
}

impl SubscribeResponse {
    /// A response without information about the leader's log.
    pub fn new(
        partition: PartitionId,
        epoch: LeaderEpoch,
        status: SubscribeStatus,
    ) -> SubscribeResponse {
        SubscribeResponse {
            partition,
            epoch,
            status,
            epoch_end: (LeaderEpoch::NONE, Offset::NONE),
            log_start: Offset::ZERO,
            purged_below: Offset::ZERO,
        }
    }
}

/// One partition's entry in a records message. Its batches, if any, are the next `bytes` of the payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionUpdate {
    pub partition: PartitionId,
    pub epoch: LeaderEpoch,
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub bytes: u32,
    /// A checksum of the leading header bytes of each batch, which the batch's own CRC does not cover.
    pub headers_crc: u32,
}

/// A follower's durable log start offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogStartReport {
    pub partition: PartitionId,
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

/// A fixed-size element of a message.
pub trait Item: Sized {
    const BYTES: usize;
    fn put(&self, out: &mut Vec<u8>);
    /// `from` must hold at least [`Item::BYTES`] bytes.
    fn take(from: &mut &[u8]) -> Option<Self>;
}

pub fn encode<T: Item>(items: &[T]) -> Vec<u8> {
    let mut out = Vec::with_capacity(items.len() * T::BYTES);
    for item in items {
        item.put(&mut out);
    }
    debug_assert_eq!(out.len(), items.len() * T::BYTES, "encoded size");
    out
}

/// Returns `None` if the bytes are malformed.
pub fn decode<T: Item>(bytes: &[u8]) -> Option<Vec<T>> {
    if !bytes.len().is_multiple_of(T::BYTES) {
        return None;
    }
    let take = |mut bytes: &[u8]| {
        let item = T::take(&mut bytes)?;
        debug_assert!(
            bytes.is_empty(),
            "{} bytes of an item were not decoded",
            bytes.len()
        );
        Some(item)
    };
    bytes.chunks(T::BYTES).map(take).collect()
}

fn put_partition(id: PartitionId, out: &mut Vec<u8>) {
    out.put_slice(&id.topic.0);
    out.put_i32_le(id.index);
}

fn take_partition(from: &mut &[u8]) -> PartitionId {
    let mut topic = [0; 16];
    from.copy_to_slice(&mut topic);
    PartitionId::new(TopicId(topic), from.get_i32_le())
}

impl Item for SubscribeRequest {
    const BYTES: usize = PARTITION_BYTES + 33;

    fn put(&self, out: &mut Vec<u8>) {
        put_partition(self.partition, out);
        out.put_i32_le(self.epoch.0);
        out.put_i32_le(self.last_epoch.0);
        out.put_i64_le(self.log_end.0);
        out.put_i64_le(self.log_start.0);
        out.put_i64_le(self.gaps_below.0);
        out.put_u8(u8::from(self.is_complete) | u8::from(self.is_corrupt) << 1);
    }

    fn take(from: &mut &[u8]) -> Option<SubscribeRequest> {
        let partition = take_partition(from);
        let (epoch, last_epoch) = (from.get_i32_le(), from.get_i32_le());
        let [log_end, log_start, gaps_below] = [(); 3].map(|()| Offset(from.get_i64_le()));
        let flags = from.get_u8();
        Some(SubscribeRequest {
            partition,
            epoch: LeaderEpoch(epoch),
            last_epoch: LeaderEpoch(last_epoch),
            log_end,
            log_start,
            gaps_below,
            is_complete: flags & 1 != 0,
            is_corrupt: flags & 2 != 0,
        })
    }
}

impl Item for SubscribeResponse {
    const BYTES: usize = PARTITION_BYTES + 33;

    fn put(&self, out: &mut Vec<u8>) {
        put_partition(self.partition, out);
        out.put_i32_le(self.epoch.0);
        out.put_i32_le(self.epoch_end.0.0);
        out.put_i64_le(self.epoch_end.1.0);
        out.put_u8(self.status as u8);
        out.put_i64_le(self.log_start.0);
        out.put_i64_le(self.purged_below.0);
    }

    fn take(from: &mut &[u8]) -> Option<SubscribeResponse> {
        Some(SubscribeResponse {
            partition: take_partition(from),
            epoch: LeaderEpoch(from.get_i32_le()),
            epoch_end: (LeaderEpoch(from.get_i32_le()), Offset(from.get_i64_le())),
            status: *STATUSES.get(usize::from(from.get_u8()))?,
            log_start: Offset(from.get_i64_le()),
            purged_below: Offset(from.get_i64_le()),
        })
    }
}

impl Item for LogStartReport {
    const BYTES: usize = PARTITION_BYTES + 12;

    fn put(&self, out: &mut Vec<u8>) {
        put_partition(self.partition, out);
        out.put_i32_le(self.epoch.0);
        out.put_i64_le(self.offset.0);
    }

    fn take(from: &mut &[u8]) -> Option<LogStartReport> {
        Some(LogStartReport {
            partition: take_partition(from),
            epoch: LeaderEpoch(from.get_i32_le()),
            offset: Offset(from.get_i64_le()),
        })
    }
}

impl Item for PartitionUpdate {
    const BYTES: usize = PARTITION_BYTES + 28;

    fn put(&self, out: &mut Vec<u8>) {
        put_partition(self.partition, out);
        out.put_i32_le(self.epoch.0);
        out.put_i64_le(self.high_watermark.0);
        out.put_i64_le(self.log_start.0);
        out.put_u32_le(self.bytes);
        out.put_u32_le(self.headers_crc);
    }

    fn take(from: &mut &[u8]) -> Option<PartitionUpdate> {
        Some(PartitionUpdate {
            partition: take_partition(from),
            epoch: LeaderEpoch(from.get_i32_le()),
            high_watermark: Offset(from.get_i64_le()),
            log_start: Offset(from.get_i64_le()),
            bytes: from.get_u32_le(),
            headers_crc: from.get_u32_le(),
        })
    }
}

/// Encodes the metadata of a records message: its sequence number and its partition updates.
pub fn encode_records(number: u64, updates: &[PartitionUpdate]) -> Vec<u8> {
    let mut out = number.to_le_bytes().to_vec();
    out.extend_from_slice(&encode(updates));
    out
}

pub fn decode_records(bytes: &[u8]) -> Option<(u64, Vec<PartitionUpdate>)> {
    let (number, updates) = bytes.split_first_chunk::<8>()?;
    Some((u64::from_le_bytes(*number), decode(updates)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_truncated_ones_are_rejected() {
        let partition = PartitionId::new(TopicId([7; 16]), 3);
        let epoch = LeaderEpoch(4);
        let request = SubscribeRequest {
            partition,
            epoch,
            last_epoch: LeaderEpoch::NONE,
            log_end: Offset(9),
            log_start: Offset(2),
            gaps_below: Offset(5),
            is_complete: false,
            is_corrupt: true,
        };
        let bytes = encode(&[request; 2]);
        assert_eq!(decode(&bytes), Some(vec![request; 2]));
        assert_eq!(
            bytes.len(),
            2 * 53,
            "the size that released versions expect"
        );
        let responses = STATUSES.map(|status| SubscribeResponse {
            log_start: Offset(3),
            purged_below: Offset(4),
            ..SubscribeResponse::new(partition, epoch, status)
        });
        assert_eq!(encode(&responses[..1]).len(), 53);
        let bytes = encode(&responses);
        assert_eq!(decode(&bytes), Some(responses.to_vec()));
        assert_eq!(decode::<SubscribeResponse>(&bytes[1..]), None);
        let update = PartitionUpdate {
            partition,
            epoch,
            high_watermark: Offset(8),
            log_start: Offset(1),
            bytes: 77,
            headers_crc: 5,
        };
        let bytes = encode_records(12, &[update]);
        assert_eq!(decode_records(&bytes), Some((12, vec![update])));
        for cut in 0..bytes.len() {
            let is_valid = cut == 8;
            assert_eq!(decode_records(&bytes[..cut]).is_some(), is_valid, "{cut}");
        }
    }
}

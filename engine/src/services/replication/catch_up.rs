//! Keeps the bulk transfer to a new or returning replica from delaying producers: it has its own connections and pacing. Only a
//! reassignment has rate limits too.
//!
//! A replica leaves its catch-up lane when it reaches the leader's high watermark, so ISR members are never throttled.

use super::Replication;
use super::wire::PartitionUpdate;
use crate::peers::hello::Purpose;
use crate::shard::{FixedMap, Shard};
use millrace_base::capacity::Capacity;
use millrace_meta::Image;
use millrace_rt::{self as rt, Class, Mono};
use millrace_storage::rate_limits::BURST;
use millrace_types::core_ids::node_of_core;
use millrace_types::limits::REPLICATION_WINDOW_BYTES;
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};
use std::cell::{Cell, OnceCell};
use std::time::Duration;

/// The bytes in flight on a catch-up lane while its leader is busy with little else.
const BUSY_WINDOW_BYTES_MIN: usize = 64 << 10;
/// After a catch-up message, a busy receiver pauses this many times as long as the flush took.
/// Eight halves the copy rate, and lowers the producers' p99 only from 13 to 11 ms.
const PAUSE_FACTOR: u32 = 4;
/// However slow a busy receiver's flushes are, its pauses alone never hold a shard below this rate.
const BYTES_PER_SECOND_MIN: u64 = 8 << 20;
/// A lane is not paced below this multiple of its producers' rate, so that a replica always catches up.
const OUTRUN_FACTOR: u32 = 2;
/// A shard counts as busy for this long after it has seen fresh records.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// A shard's first copy is paced for this long in any case. A new node is still zero-filling its journal files, and has yet to see producers.
const SLOW_START: Duration = Duration::from_secs(5);
/// Longer than a flush takes on a healthy ISR member.
const STALL_MIN: Duration = Duration::from_secs(2);

/// The kind of connection on which a replica receives its records.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lane {
    #[default]
    Live,
    /// For the new replicas of reassignments.
    CatchUp,
    /// Like `CatchUp`, for the replicas that a topic's `throttled.replicas` settings name.
    Throttled,
    /// For the other replicas outside the ISR, once they turn out to be far behind.
    Returning,
}

/// Whether a replica at `log_end` is far behind, if its records are as large as the `copied` ones of this update.
pub(super) fn is_far_behind(update: &PartitionUpdate, copied: i64, log_end: Offset) -> bool {
    let missing = i128::from(update.high_watermark - log_end) * i128::from(update.bytes);
    missing > Capacity::LiveCatchUpBytes.get() as i128 * i128::from(copied)
}

/// Whether this node's replica of a partition may take [`Lane::Returning`]. Not if producers wait for it to join the ISR, nor
/// if the partition depends on a single copy.
pub(super) fn may_pace_return(image: &Image, id: PartitionId) -> bool {
    let (Some(topic), Some(meta)) = (image.topic_by_id(id.topic), image.partition(id)) else {
        return false;
    };
    let live = meta.isr.iter().filter(|node| image.is_alive(**node));
    !meta.isr.contains(&image.node_id)
        && !meta.is_new_replica(image.node_id)
        && live.count() >= topic.min_isr(meta).max(2)
        && image.broker_config.paces_returning_replicas
}

/// Detects that the high watermark waits for a member which has to stay in the ISR until a returning replica joins.
#[derive(Default)]
pub(super) struct StallDetector(Cell<(Offset, Option<Mono>)>);

impl StallDetector {
    pub fn is_stalled(&self, high_watermark: Offset, log_end: Offset, now: Mono) -> bool {
        let (last, since) = self.0.get();
        let since = since.filter(|_| last == high_watermark).unwrap_or(now);
        let since = (high_watermark < log_end).then_some(since);
        self.0.set((high_watermark, since));
        since.is_some_and(|since| now - since >= STALL_MIN)
    }
}

impl Lane {
    /// The lane for this node's replica of a partition, as far as the metadata decides it.
    pub fn of(image: &Image, id: PartitionId) -> Lane {
        let node = image.node_id;
        let is_new = |meta: &&millrace_meta::PartitionMeta| {
            meta.is_new_replica(node) && !meta.isr.contains(&node)
        };
        let (Some(topic), Some(meta)) = (
            image.topic_by_id(id.topic),
            image.partition(id).filter(is_new),
        ) else {
            return Lane::Live;
        };
        let lists = |setting: &str, node: NodeId| {
            // With `--advertise-cores`, tools name a core.
            let is_node = |broker: NodeId| {
                broker == node
                    || (node_of_core(broker.0) == Some(node.0) && image.broker(broker).is_none())
            };
            let is_replica = |(index, broker): (&str, &str)| {
                index.parse() == Ok(id.index) && broker.parse().map(NodeId).is_ok_and(is_node)
            };
            let items = topic
                .overrides
                .get(setting)
                .into_iter()
                .flat_map(|list| list.split(','));
            items
                .map(str::trim)
                .any(|item| item == "*" || item.split_once(':').is_some_and(is_replica))
        };
        if lists("follower.replication.throttled.replicas", node)
            || lists("leader.replication.throttled.replicas", meta.leader)
        {
            Lane::Throttled
        } else {
            Lane::CatchUp
        }
    }

    pub fn from_purpose(purpose: &Purpose) -> Lane {
        match purpose {
            Purpose::CatchUp {
                is_throttled: true, ..
            } => Lane::Throttled,
            Purpose::CatchUp { .. } => Lane::CatchUp,
            Purpose::Returning { .. } => Lane::Returning,
            _ => Lane::Live,
        }
    }

    pub fn purpose(self, shard: u32) -> Purpose {
        let is_throttled = self == Lane::Throttled;
        match self {
            Lane::Live => Purpose::Records { shard },
            Lane::CatchUp | Lane::Throttled => Purpose::CatchUp {
                shard,
                is_throttled,
            },
            Lane::Returning => Purpose::Returning { shard },
        }
    }

    pub fn class(self) -> Class {
        match self {
            Lane::Live => Class::Replication,
            Lane::CatchUp | Lane::Throttled | Lane::Returning => Class::Background,
        }
    }
}

fn finite(rate: i64) -> Option<u64> {
    u64::try_from(rate).ok().filter(|_| rate != i64::MAX)
}

/// The bytes that a leader still has to send on a catch-up lane to outrun its journal, after a message of `sent` bytes. The journal has
/// `written` bytes since the previous message.
pub(super) fn next_credit(credit: usize, written: u64, sent: usize) -> usize {
    let earned = written.saturating_mul(OUTRUN_FACTOR.into()) as usize;
    credit
        .saturating_add(earned)
        .saturating_sub(sent)
        .min(REPLICATION_WINDOW_BYTES)
}

/// Compares what a catch-up lane copies with what producers add at the leader meanwhile.
#[derive(Default)]
pub(super) struct LeaderGrowth {
    /// The leader's last high watermark, and the offsets to copy before the lane may pause again.
    partitions: FixedMap<PartitionId, (Offset, i64)>,
}

impl LeaderGrowth {
    pub fn forget(&mut self, partition: PartitionId) {
        self.partitions.remove(&partition);
    }
}

#[derive(Default)]
pub(super) struct PacerState {
    /// When this shard last saw fresh records: on a live lane, or at the leader of a replica that catches up.
    live_records_at: Cell<Option<Mono>>,
    /// The end of the last pause that a catch-up lane has taken.
    catch_up_paused_until: Cell<Mono>,
    /// When this shard first received records on a catch-up lane.
    first_catch_up_at: OnceCell<Mono>,
}

/// Paces the catch-up lanes of a shard.
pub(super) struct Pacer<'a> {
    shard: &'a Shard,
    state: &'a PacerState,
}

impl Replication {
    pub(super) fn pacer(&self) -> Pacer<'_> {
        Pacer {
            shard: &self.shard,
            state: &self.state().pacer,
        }
    }
}

impl Pacer<'_> {
    fn leader_rate(&self, lane: Lane) -> Option<u64> {
        let rate = self
            .shard
            .borrow_image()
            .broker_config
            .leader_replication_throttled_rate;
        finite(rate).filter(|_| lane == Lane::Throttled)
    }

    fn cluster_rate(&self, lane: Lane) -> Option<u64> {
        let rate = self.shard.borrow_image().operations.balancer.throttle;
        rate.filter(|_| lane != Lane::Returning)
    }

    /// The bytes that a leader may have in flight on a catch-up lane. `credit` comes from [`next_credit`].
    pub(super) fn catch_up_window(&self, lane: Lane, credit: usize) -> usize {
        let window = if self.shard.journal.is_active() || self.is_busy() {
            credit.max(BUSY_WINDOW_BYTES_MIN)
        } else {
            REPLICATION_WINDOW_BYTES
        };
        // The receiver pays for a message before appending it, so a message beyond one burst would stall the visible progress.
        let rates = self
            .leader_rate(lane)
            .into_iter()
            .chain(self.cluster_rate(lane));
        let burst = rates
            .min()
            .map(|rate| (rate as f64 * BURST.as_secs_f64()) as usize);
        window.min(burst.unwrap_or(window)).max(1)
    }

    pub(super) async fn throttle_send(&self, lane: Lane, bytes: usize) {
        self.shard
            .rate_limits()
            .sent
            .pay(bytes, || self.leader_rate(lane))
            .await;
    }

    /// Ends early once `is_wanted` returns false.
    pub(super) async fn throttle_receive(
        &self,
        lane: Lane,
        bytes: usize,
        is_wanted: impl Fn() -> bool,
    ) {
        let of_node = || {
            let rate = self
                .shard
                .borrow_image()
                .broker_config
                .follower_replication_throttled_rate;
            finite(rate).filter(|_| lane == Lane::Throttled && is_wanted())
        };
        self.shard.rate_limits().received.pay(bytes, of_node).await;
        let of_cluster = || self.cluster_rate(lane).filter(|_| is_wanted());
        self.shard
            .rate_limits()
            .reassigned
            .pay(bytes, of_cluster)
            .await;
    }

    /// Called for each message with records on a live lane, in either direction.
    pub(super) fn on_live_records(&self) {
        self.state.live_records_at.set(Some(rt::now()));
    }

    fn is_busy(&self) -> bool {
        let last = self.state.live_records_at.get();
        last.is_some_and(|at| rt::now() - at <= BUSY_FOR)
    }

    /// Accounts for the `copied` offsets of an update. Returns whether the partition's producers outpace the lane.
    pub(super) fn on_copied(
        &self,
        growth: &mut LeaderGrowth,
        update: &PartitionUpdate,
        copied: i64,
    ) -> bool {
        let entry = growth.partitions.entry(update.partition);
        let (high_watermark, deficit) = entry.or_insert((update.high_watermark, 0));
        let grown =
            update.high_watermark - std::mem::replace(high_watermark, update.high_watermark);
        if grown > 0 {
            // A new node has no live lane yet.
            self.on_live_records();
        }
        let due = deficit.saturating_add(grown.saturating_mul(OUTRUN_FACTOR.into()));
        *deficit = due.saturating_sub(copied).max(0);
        *deficit > 0
    }

    /// Delays the acknowledgement of a catch-up message, which is the leader's credit for the next one. The pause of a busy shard grows
    /// with the duration of the flush, so the lane backs off when the disk slows down. The pauses of a shard's lanes add up: otherwise
    /// the load would grow with the number of leaders.
    pub(super) async fn pace_receive(&self, bytes: usize) -> Result<(), String> {
        let since = rt::now();
        let is_starting = since - *self.state.first_catch_up_at.get_or_init(|| since) < SLOW_START;
        if !is_starting && !self.is_busy() {
            return Ok(());
        }
        self.shard.journal.wait_all_durable().await?;
        let pause_max = Duration::from_micros(bytes as u64 * 1_000_000 / BYTES_PER_SECOND_MIN);
        let (now, until) = (rt::now(), &self.state.catch_up_paused_until);
        until.set(until.get().max(now) + ((now - since) * PAUSE_FACTOR).min(pause_max));
        rt::sleep_until(until.get()).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_high_watermark_that_stays_below_the_log_end_is_stalled() {
        let detector = StallDetector::default();
        for (seconds, high_watermark, log_end, expected) in [
            (0, 5, 5, false),
            (9, 5, 5, false),
            (10, 5, 6, false),
            (11, 5, 7, false),
            (12, 5, 7, true),
            (13, 6, 7, false),
            (15, 6, 7, true),
            (16, 7, 7, false),
        ] {
            let now = Mono(0) + Duration::from_secs(seconds);
            let found = detector.is_stalled(Offset(high_watermark), Offset(log_end), now);
            assert_eq!(found, expected, "at {seconds} s");
        }
    }
}

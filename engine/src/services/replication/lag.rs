//! Measures how the followers in the ISR keep up with their leader, and whether the leader's own disk is the cause of their lag.
//!
//! Under load no follower ever has the leader's latest record. As in Kafka, it counts as caught up if it has what the leader had a
//! moment ago: there at its previous fetch, here at the previous check. Time in which the leader could not send does not count.
//!
//! A follower is *unresponsive* if it confirms nothing for a session timeout while records wait. A follower that advances on other
//! partitions, or whose disk latency explains the wait, is only busy.

use crate::replica::{Replica, Role};
use crate::shard::{FixedMap, Shard};
use millrace_meta::controller::SESSION_MS;
use millrace_meta::isr_policy::{Fault, PAUSE_MAX_MS};
use millrace_meta::unreplicated::Unreplicated;
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Not aligned with other timers: a stall is timed from one check to a later one, so an interval that is a little short would delay the
/// ISR shrink by a full check.
pub(super) const LAG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STALL_MAX: Duration = Duration::from_millis(SESSION_MS);

/// A follower that was below the leader's durable end at the last check.
struct Behind {
    end: Offset,
    leader_end: Offset,
    is_subscribed: bool,
    stalled_for: Duration,
    /// `None` if the follower has caught up with the check before.
    lag: Option<Duration>,
    fault: Option<Fault>,
}

/// The journal, or the reads of one disk, while operations are in flight.
#[derive(Clone, Copy)]
struct BusyQueue {
    completed: u64,
    /// The first check with this number of completed operations.
    since: Mono,
}

#[derive(Default)]
pub(super) struct FollowerLag {
    behind: FixedMap<(PartitionId, LeaderEpoch, NodeId), Behind>,
    /// The last progress on any partition, by node and by whether that partition was subscribed. Traffic on a stream says nothing about
    /// the partitions that are not on it.
    progressed_at: BTreeMap<(NodeId, bool), Mono>,
    checked_at: Mono,
    /// The journal, then the reads of each data directory.
    queues: Vec<Option<BusyQueue>>,
}

fn key(replica: &Replica, node: NodeId) -> (PartitionId, LeaderEpoch, NodeId) {
    (replica.id, replica.leader_epoch(), node)
}

impl FollowerLag {
    /// Returns the followers that lag behind `acks=1` records.
    pub fn check(&mut self, shard: &Rc<Shard>, replicas: &[Rc<Replica>]) -> Unreplicated {
        let now = rt::now();
        self.check_own_disks(shard, now);
        let checked_at = std::mem::replace(&mut self.checked_at, now);
        // A late check may mean that this thread was blocked.
        let elapsed = (now - checked_at).min(2 * LAG_CHECK_INTERVAL);
        let (previous, mut unreplicated) =
            (std::mem::take(&mut self.behind), Unreplicated::default());
        for replica in replicas.iter().filter(|replica| !replica.log.is_offline()) {
            let elapsed = if self.is_leader_waiting(replica) {
                Duration::ZERO
            } else {
                elapsed
            };
            let added_lag = match replica.role() {
                Role::Leader => elapsed,
                Role::IsolatedLeader => Duration::ZERO,
                Role::VerifyingLeader | Role::Follower { .. } | Role::Idle => continue,
            };
            let leader_end = replica.log.durable_end();
            for (node, end) in replica.isr().progress().followers() {
                let before = previous.get(&key(replica, node));
                if let Some(before) = before.filter(|before| before.end < end) {
                    self.progressed_at.insert((node, before.is_subscribed), now);
                }
                if end >= leader_end {
                    continue;
                }
                let lags = end < before.map_or(replica.epoch_start(), |before| before.leader_end);
                // The previous leader may have acknowledged any record below the start of this epoch.
                let inherited = if end == Offset::NONE {
                    Offset::ZERO
                } else {
                    replica.epoch_start()
                };
                if lags
                    && end.max(replica.log.high_watermark())
                        < replica.acknowledged_end().max(inherited)
                {
                    unreplicated.insert(replica.id, node);
                }
                let stalled = before.filter(|before| before.end == end);
                let behind = Behind {
                    end,
                    leader_end,
                    is_subscribed: replica.subscribers.contains(node),
                    stalled_for: stalled
                        .map_or(Duration::ZERO, |before| before.stalled_for + elapsed),
                    lag: lags.then(|| {
                        before
                            .and_then(|before| before.lag)
                            .map_or(Duration::ZERO, |lag| lag + added_lag)
                    }),
                    fault: None,
                };
                self.behind.insert(key(replica, node), behind);
            }
        }
        self.progressed_at.retain(|_, at| now - *at < STALL_MAX);
        self.assign_faults(shard);
        unreplicated
    }

    fn check_own_disks(&mut self, shard: &Rc<Shard>, now: Mono) {
        let journal = shard.journal.flush_progress();
        let disks = shard.partitions().segment_io().activity();
        let reads = disks
            .iter()
            .map(|[reads, _]| (reads.in_flight > 0).then_some(reads.completed));
        let queues = [journal.is_waiting.then_some(journal.flushes)]
            .into_iter()
            .chain(reads);
        self.queues.resize(1 + disks.len(), None);
        for (queue, completed) in self.queues.iter_mut().zip(queues) {
            if queue.map(|queue| queue.completed) != completed {
                *queue = completed.map(|completed| BusyQueue {
                    completed,
                    since: now,
                });
            }
        }
    }

    fn assign_faults(&mut self, shard: &Shard) {
        let lag_max = shard.borrow_image().broker_config.replica_lag_time_max;
        let assessment = shard.peer_board().fitness.assessment();
        for ((.., node), behind) in &mut self.behind {
            let is_unresponsive = behind.stalled_for >= STALL_MAX
                && !self
                    .progressed_at
                    .contains_key(&(*node, behind.is_subscribed))
                && !assessment.explains_wait(*node, behind.stalled_for)
                && !assessment.is_report_only;
            let is_lagging = behind.lag.is_some_and(|lag| lag > lag_max);
            behind.fault = is_lagging
                .then_some(if behind.stalled_for > lag_max {
                    Fault::Stuck
                } else {
                    Fault::Lagging
                })
                .or(is_unresponsive.then_some(Fault::Unresponsive));
        }
    }

    /// Whether the journal or the reads of the replica's disk completed nothing between the last two checks.
    pub fn is_leader_waiting(&self, replica: &Replica) -> bool {
        let waited_ms = |index: usize| {
            self.queues
                .get(index)
                .copied()
                .flatten()
                .map_or(0, |queue| (self.checked_at - queue.since).as_millis())
        };
        // A read that hangs for longer may be a consumer's. If the entire disk hangs, the leader is unfit by now.
        waited_ms(0) > 0
            || (1..u128::from(PAUSE_MAX_MS)).contains(&waited_ms(1 + replica.log.dir.data_dir().0))
    }

    /// A returning follower may spend its time on partitions whose ISR it has yet to join.
    pub fn on_stream_progress(&mut self, node: NodeId) {
        self.progressed_at.insert((node, true), rt::now());
    }

    /// Discards the lag of a follower that has caught up since the last check.
    pub fn forget(&mut self, replica: &Replica, node: NodeId) {
        self.behind.remove(&key(replica, node));
    }

    /// The nodes that had not caught up on some partition at the last check.
    pub fn lagging_nodes(&self) -> BTreeSet<NodeId> {
        let lagging = self
            .behind
            .iter()
            .filter(|(_, behind)| behind.lag.is_some());
        lagging.map(|((.., node), _)| *node).collect()
    }

    pub fn has_faults(&self) -> bool {
        self.behind.values().any(|behind| behind.fault.is_some())
    }

    pub fn fault(&self, replica: &Replica, node: NodeId) -> Option<Fault> {
        self.behind.get(&key(replica, node))?.fault
    }

    pub fn is_behind(&self, replica: &Replica, node: NodeId) -> bool {
        self.behind
            .get(&key(replica, node))
            .is_some_and(|behind| behind.lag.is_some())
    }

    /// Whether a follower has made no progress on this partition for a session timeout, for whatever cause.
    pub fn has_stalled_follower(&self, replica: &Replica) -> bool {
        let is_stalled = |node| {
            self.behind
                .get(&key(replica, node))
                .is_some_and(|behind| behind.stalled_for >= STALL_MAX)
        };
        replica
            .isr()
            .progress()
            .followers()
            .any(|(node, _)| is_stalled(node))
    }
}

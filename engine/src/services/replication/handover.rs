//! The leader's side of every planned leader change, which loses no acknowledged record.
//!
//! The leader stops appending, waits until its log is committed, and then proposes the election itself. Every waiting producer thus gets
//! its acknowledgement, and no replica has anything to truncate. If a replica is slow, the leader settles for less: see [`DrainGoal`].

use super::isr::isr_change;
use crate::replica::Replica;
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::{Command, Image, MetaError, PartitionChange, PartitionMeta};
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::Duration;

/// How long a leader waits for the ISR members other than its successor.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a leader waits for a successor to catch up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest that a handover takes.
pub const HANDOVER_TIMEOUT: Duration = DRAIN_TIMEOUT.saturating_add(PROPOSAL_TIMEOUT);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The most elections in one metadata command.
const CHANGES_MAX: usize = 10_000;

/// A request to the leader of `epoch`. The field names are part of the inter-node protocol.
#[derive(Serialize, Deserialize)]
pub struct Handover {
    pub partition: PartitionId,
    pub epoch: LeaderEpoch,
    pub successor: NodeId,
}

/// What a handover waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DrainGoal {
    /// The entire log is committed.
    Committed,
    /// After [`COMMIT_TIMEOUT`]: the successor has the entire log. The producers that still wait have to retry.
    Replicated,
    /// After [`DRAIN_TIMEOUT`], for a leader that cannot stay: the successor has every acknowledged record. The leader's own disk or
    /// link may hold up the others.
    Acknowledged,
}

/// A handover in progress. Holds the replica's fence.
struct Draining {
    replica: Rc<Replica>,
    epoch: LeaderEpoch,
    /// `None` for any ISR member.
    successor: Option<NodeId>,
}

impl Draining {
    fn begin(replica: Rc<Replica>, epoch: LeaderEpoch, successor: Option<NodeId>) -> Draining {
        replica.handover_fence.close();
        Draining {
            replica,
            epoch,
            successor,
        }
    }

    /// The first live ISR member that may take over and satisfies `is_ready`. `None` once the leader epoch has ended.
    fn candidate(&self, image: &Image, is_ready: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let meta = image.partition(self.replica.id)?;
        if (meta.leader, meta.leader_epoch) != (image.node_id, self.epoch) {
            return None;
        }
        meta.replicas.iter().copied().find(|node| {
            !meta.is_led_by(*node)
                && self.successor.is_none_or(|successor| successor == *node)
                && meta.is_in_isr(*node)
                && image.is_alive(*node)
                && is_ready(*node)
        })
    }

    fn has_candidate(&self, image: &Image) -> bool {
        self.candidate(image, |_| true).is_some()
    }

    /// The followers that cannot take over yet, with their log end offsets.
    fn lagging(&self, goal: DrainGoal) -> Vec<(NodeId, Offset)> {
        let replica = &self.replica;
        let needed = match goal {
            DrainGoal::Committed | DrainGoal::Replicated => replica.log.log_end(),
            // The previous leader may have acknowledged any record below the start of this epoch.
            DrainGoal::Acknowledged => replica.acknowledged_end().max(replica.epoch_start()),
        };
        if needed <= replica.log.high_watermark() || InjectedBug::HandOverWithoutDrain.is_active() {
            return Vec::new();
        }
        let progress = replica.isr().progress();
        progress
            .followers()
            .filter(|(_, end)| *end < needed || goal == DrainGoal::Committed)
            .collect()
    }

    /// Elects a candidate that is not among `lagging`. The caller proposes the change.
    fn elect(&self, image: &Image, lagging: &[(NodeId, Offset)]) -> Option<PartitionChange> {
        let leader = self.candidate(image, |node| {
            lagging.iter().all(|(other, _)| *other != node)
        })?;
        let change = PartitionChange {
            leader,
            judged: vec![(leader, image.incarnation(leader)?)],
            ..isr_change(&self.replica, |_| {})?
        };
        self.replica.handover_fence.on_proposal(change.version);
        Some(change)
    }

    /// For a leader that stops although no follower has caught up: removes the lagging ones from the ISR, so that the partition waits
    /// for this node's return.
    fn last_resort(&self, image: &Image) -> Option<PartitionChange> {
        let (replica, mut lagging) = (&self.replica, self.lagging(DrainGoal::Acknowledged));
        if replica.acknowledged_end() <= replica.log.high_watermark() {
            // A follower that has not reported in this epoch may have as much of the earlier ones as this node, or more.
            lagging.retain(|(_, end)| *end != Offset::NONE);
        }
        if let Some(election) = self.elect(image, &lagging) {
            return Some(election);
        }
        let change = isr_change(replica, |isr| {
            for (node, _) in &lagging {
                // An incomplete replica may stay in a minimal ISR: it cannot verify its log, and so cannot serve, without this node.
                if !replica.subscribers.is_incomplete(*node)
                    || isr.len() > replica.assignment.min_isr()
                {
                    isr.retain(|other| other != node);
                }
            }
        })?;
        if !lagging.is_empty() {
            tracing::warn!(
                partition = image.partition_name(replica.id),
                "no follower has all records that were acknowledged with acks=1; the partition is unavailable until this node is back"
            );
        }
        (change.isr != replica.assignment.meta()?.isr).then_some(change)
    }
}

impl Drop for Draining {
    fn drop(&mut self) {
        self.replica.handover_fence.open();
        // ISR maintenance voids an abandoned proposal.
        self.replica.log.watch_entry.watch();
    }
}

async fn propose(shard: &Rc<Shard>, partitions: Vec<PartitionChange>) -> Result<(), MetaError> {
    let (metadata, nodes) = (shard.metadata(), Vec::new());
    let proposal = metadata.propose(Command::ChangePartitions { nodes, partitions });
    let outcome = rt::timeout(PROPOSAL_TIMEOUT, proposal).await;
    outcome.unwrap_or(Err(MetaError::NotLeader)).map(|_| ())
}

/// Elects each successor as soon as it has caught up. Returns the handovers that are left at the deadline.
async fn drain(
    shard: &Rc<Shard>,
    mut all: Vec<Draining>,
    deadline: Mono,
) -> Result<Vec<Draining>, MetaError> {
    let (began, mut goal, mut outcome) = (rt::now(), DrainGoal::Committed, Ok(()));
    loop {
        let image = shard.image();
        all.retain(|one| one.has_candidate(&image));
        if all.is_empty() {
            return Ok(all);
        }
        if goal == DrainGoal::Acknowledged || rt::now() >= deadline && outcome.is_err() {
            return outcome.map(|()| all);
        }
        if rt::now() >= deadline {
            let board = shard.peer_board();
            let is_fit = board
                .fitness
                .assessment()
                .cluster
                .is_node_fit(image.node_id);
            if is_fit && !shard.partitions().disk_space().is_node_full() {
                return Ok(all);
            }
            goal = DrainGoal::Acknowledged;
        } else if rt::now() - began >= COMMIT_TIMEOUT {
            goal = DrainGoal::Replicated;
        }
        let ready = all
            .iter()
            .filter_map(|one| one.elect(&image, &one.lagging(goal)));
        let elections: Vec<_> = ready.take(CHANGES_MAX).collect();
        if !elections.is_empty() {
            // A concurrent ISR change voids an election, and the next round repeats it.
            outcome = propose(shard, elections).await;
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

fn open(shard: &Rc<Shard>, id: PartitionId) -> Option<Rc<Replica>> {
    let opened = shard.partitions().get_or_create(id);
    opened.inspect_err(|error| tracing::debug!(partition = %id, %error, "cannot open a replica for its handover")).ok()
}

/// Hands over partitions of this shard. The leader stays where its successor does not catch up in time.
pub async fn hand_over(shard: Rc<Shard>, handovers: Vec<Handover>) -> Result<(), MetaError> {
    if !shard.metadata().reaches_majority() {
        // A proposal would hold the fences until the quorum is back.
        return Err(MetaError::NotLeader);
    }
    let begin = |h: Handover| {
        Some(Draining::begin(
            open(&shard, h.partition)?,
            h.epoch,
            Some(h.successor),
        ))
    };
    let all = handovers.into_iter().filter_map(begin).collect();
    let left = drain(&shard, all, rt::now() + DRAIN_TIMEOUT).await?;
    if let Some(first) = left.first() {
        tracing::info!(
            partition = shard.image().partition_name(first.replica.id),
            others = left.len() - 1,
            node = first.successor.map(|node| node.0),
            "leader change postponed: the successor has not replicated all records"
        );
    }
    Ok(())
}

/// Hands over all partitions of this shard, for a controlled shutdown.
pub async fn hand_over_all(shard: Rc<Shard>) -> Result<(), MetaError> {
    shard.partitions().roles().begin_drain();
    let begin_all = || -> Vec<Draining> {
        let image = shard.image();
        let leads = |meta: &PartitionMeta| meta.leader == image.node_id && meta.isr.len() > 1;
        let led = image
            .topics()
            .flat_map(|topic| shard.filter_owned(topic, leads));
        let begin =
            |replica: Rc<Replica>| Draining::begin(replica.clone(), replica.leader_epoch(), None);
        led.filter_map(|id| open(&shard, id)).map(begin).collect()
    };
    let deadline = rt::now() + DRAIN_TIMEOUT;
    // This node may be elected for further partitions meanwhile.
    loop {
        let (image, all) = (shard.image(), begin_all());
        if rt::now() < deadline && all.iter().any(|one| one.has_candidate(&image)) {
            drain(&shard, all, deadline).await?;
            continue;
        }
        let changes = all.iter().filter_map(|one| one.last_resort(&image));
        let changes: Vec<_> = changes.take(CHANGES_MAX).collect();
        if changes.is_empty() {
            return Ok(());
        }
        propose(&shard, changes).await?;
    }
}

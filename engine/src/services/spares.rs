//! Deletes spares: the replicas that a reassignment has removed from this node.
//!
//! The nodes that remain may fail between the proposal of a completion and its effect. A spare is therefore kept until the partition's
//! leader confirms that it has everything that the spare knows to be committed, and until the discard gate has verified that. A node
//! that gets the replica back before then continues with its log.

use crate::replica::{Replica, Role};
use crate::services::copies::{DiscardPermit, LeaderHistory, Lineage};
use crate::services::partitions::remove_gradually;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::delta::ImageDelta;
use millrace_rt::{self as rt, Class};
use millrace_storage::log::reset::{ResetPoint, detach_directory};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Bounds of the backoff between two requests. The first pause lets the leader establish its high watermark.
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const VERIFICATION_POLL_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_PARTITIONS_MAX: usize = 5_000;

#[derive(Default)]
pub struct SparesState {
    /// The spares that still have a log.
    pending: RefCell<BTreeSet<PartitionId>>,
    /// Those of `pending` that have records which their leader lacks.
    needed: RefCell<BTreeSet<PartitionId>>,
    /// Those of `pending` that an operator has released.
    discarded: RefCell<BTreeSet<PartitionId>>,
    backoff: Cell<Duration>,
    is_started: Cell<bool>,
    has_task: Cell<bool>,
}

/// The records that a spare knows to be committed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SpareLog {
    partition: PartitionId,
    /// The spare's view of the partition.
    leader_epoch: LeaderEpoch,
    end: Offset,
    /// The epoch of the record before `end`.
    last_epoch: LeaderEpoch,
}

impl SpareLog {
    fn of(replica: &Replica) -> SpareLog {
        let log = replica.log.summary();
        // After an unclean election, nothing proves that the rest of the log was never acknowledged.
        let end = if replica.predates_unclean_election() {
            log.log_end
        } else {
            log.high_watermark
        };
        // Deleted records need no other copy.
        let end = if end > log.log_start {
            end
        } else {
            Offset::ZERO
        };
        SpareLog {
            partition: replica.id,
            leader_epoch: replica.leader_epoch(),
            end,
            last_epoch: replica.log.epoch_at(end - 1),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Released,
    /// The leader lacks records of the spare.
    Needed,
    Undecided,
}

/// Sent to a node that leads the partitions, on whichever shards.
#[derive(Serialize, Deserialize)]
struct ReleaseRequest {
    node: NodeId,
    spares: Vec<SpareLog>,
}

impl Rpc for ReleaseRequest {
    const NAME: &'static str = "release-spares";
    type Response = Vec<(PartitionId, Verdict)>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let mut by_shard: BTreeMap<usize, Vec<SpareLog>> = BTreeMap::new();
        for spare in self.spares {
            by_shard
                .entry(shard.owner_of(spare.partition))
                .or_default()
                .push(spare);
        }
        let node = self.node;
        let calls = by_shard.into_iter().map(|(owner, spares)| {
            shard.invoke_on(owner, move |owner| async move {
                let verdicts = spares
                    .iter()
                    .map(|spare| (spare.partition, verdict(&owner, node, spare)));
                verdicts.collect::<Vec<_>>()
            })
        });
        rt::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }
}

fn verdict(shard: &Rc<Shard>, node: NodeId, spare: &SpareLog) -> Verdict {
    let Ok(leader) = shard.partitions().get_or_create(spare.partition) else {
        return Verdict::Undecided;
    };
    let can_decide = leader.role() == Role::Leader
        && leader.leader_epoch() >= spare.leader_epoch
        && leader
            .assignment
            .meta()
            .is_some_and(|meta| !meta.has_replica(node))
        && leader.is_high_watermark_current()
        && leader.log.corrupt_from().is_none();
    if !can_decide {
        return Verdict::Undecided;
    }
    let (lineage, _) = LeaderHistory::of(&leader.log).lineage(spare.last_epoch, spare.end - 1);
    match lineage {
        Lineage::Diverged => Verdict::Needed,
        // The discard gate still needs a proof for each batch.
        Lineage::Shared | Lineage::Unknown => Verdict::Released,
    }
}

/// A shard's handle to its spares.
#[derive(Clone)]
pub struct Spares {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn spares(self: &Rc<Self>) -> Spares {
        Spares {
            shard: self.clone(),
        }
    }
}

impl Spares {
    fn state(&self) -> &SparesState {
        self.shard.states.get()
    }

    /// Begins to respond to other nodes, and to release the spares that recovery has found.
    pub(crate) fn start(&self) {
        self.shard.remote().register::<ReleaseRequest>();
        self.state().is_started.set(true);
        self.add(self.shard.partitions().replicas());
        rt::spawn(Class::Background, self.clone().finish_deletions());
    }

    /// Removes the directories of the spares whose deletion a stop has interrupted.
    async fn finish_deletions(self) {
        let is_deleted =
            |replica: &Replica| is_spare(replica) && !has_log(replica) && !replica.is_suspended();
        let mut replicas = self.shard.partitions().replicas();
        replicas.retain(|replica| is_deleted(replica));
        for replica in replicas.iter().filter(|replica| is_deleted(replica)) {
            replica.suspend();
            self.remove_directory(replica).await;
            replica.resume();
            self.shard.replication().review([replica.id]);
        }
    }

    /// The replica must be suspended, and its log durably empty. The disk space is freed in the background.
    async fn remove_directory(&self, replica: &Replica) {
        match detach_directory(&replica.log).await {
            Ok(Some(dir)) => rt::spawn(
                Class::Background,
                remove_gradually(self.shard.partitions(), dir),
            ),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(partition = %replica.log.dir.display(), %error, "cannot remove the directory of a reassigned replica; the next startup retries");
            }
        }
    }

    pub(crate) fn apply_image(&self, delta: &ImageDelta<'_>) {
        if !self.state().is_started.get() {
            return;
        }
        let (node, partitions) = (self.shard.node_id(), self.shard.partitions());
        let changed = delta.changed.iter().flat_map(|change| change.partitions());
        let elsewhere = changed.filter(|(_, meta)| !meta.has_replica(node));
        self.add(elsewhere.filter_map(|(id, _)| partitions.find(id)));
    }

    /// The spares that are kept because their leader lacks records of theirs, and the replicas that the discard gate holds.
    pub(crate) fn needed(&self) -> Vec<PartitionId> {
        let mut needed = self.state().needed.borrow().clone();
        needed.extend(self.shard.discard_gate().held().iter().map(|(id, _)| *id));
        needed.into_iter().collect()
    }

    /// Releases those spares all the same.
    pub(crate) fn discard_needed(&self) {
        self.state()
            .discarded
            .borrow_mut()
            .extend(self.state().needed.borrow().iter());
        self.shard.discard_gate().release_held();
    }

    fn is_discarded(&self, id: PartitionId) -> bool {
        self.state().discarded.borrow().contains(&id)
            || InjectedBug::SpareDeletedUnconfirmed.is_active()
    }

    fn add(&self, replicas: impl IntoIterator<Item = Rc<Replica>>) {
        let state = self.state();
        for replica in replicas
            .into_iter()
            .filter(|replica| has_spare_log(replica))
        {
            state.pending.borrow_mut().insert(replica.id);
            state.backoff.set(BACKOFF_MIN);
            if !state.has_task.replace(true) {
                rt::spawn(Class::Background, self.clone().run());
            }
        }
    }

    async fn run(self) {
        let (state, partitions) = (self.state(), self.shard.partitions());
        loop {
            let backoff = state.backoff.get();
            state.backoff.set((backoff * 2).min(BACKOFF_MAX));
            rt::sleep(backoff).await;
            let spares = state
                .pending
                .take()
                .into_iter()
                .filter_map(|id| partitions.find(id));
            let spares: Vec<Rc<Replica>> =
                spares.filter(|replica| has_spare_log(replica)).collect();
            *state.pending.borrow_mut() = spares.iter().map(|replica| replica.id).collect();
            for subset in [&state.needed, &state.discarded] {
                subset
                    .borrow_mut()
                    .retain(|id| state.pending.borrow().contains(id));
            }
            if spares.is_empty() || self.shard.stopping.get() {
                return state.has_task.set(false);
            }
            let released = self.request_release(&spares).await;
            self.delete(released).await;
        }
    }

    async fn request_release(&self, spares: &[Rc<Replica>]) -> Vec<SpareLog> {
        let (state, node) = (self.state(), self.shard.node_id());
        let mut released = Vec::new();
        let mut by_leader: BTreeMap<NodeId, BTreeMap<PartitionId, SpareLog>> = BTreeMap::new();
        for replica in spares {
            let spare = SpareLog::of(replica);
            if self.is_discarded(replica.id) {
                released.push(spare);
            } else if let Some((leader, _)) = self.shard.remote_leader(replica.id) {
                let of_leader = by_leader.entry(leader).or_default();
                if of_leader.len() < REQUEST_PARTITIONS_MAX {
                    of_leader.insert(replica.id, spare);
                }
            }
        }
        let remote = self.shard.remote();
        let requests = by_leader.iter().map(|(leader, spares)| {
            let spares = spares.values().copied().collect();
            remote.call_node(*leader, ReleaseRequest { node, spares })
        });
        for (spares, verdicts) in by_leader.values().zip(rt::join_all(requests).await) {
            // Without a verdict, the spares stay until the next attempt.
            let Ok(verdicts) = verdicts else { continue };
            for (id, verdict) in verdicts {
                match verdict {
                    Verdict::Released => released.extend(spares.get(&id)),
                    Verdict::Needed if state.needed.borrow_mut().insert(id) => tracing::warn!(
                        partition = self.shard.borrow_image().partition_name(id),
                        "keeping a reassigned replica: it has records that the partition's leader lacks. Save them with `millrace log \
                         dump`, then run `millrace cluster moves --delete-spares`"
                    ),
                    Verdict::Needed | Verdict::Undecided => {}
                }
            }
        }
        released
    }

    /// Resets the logs, with one checkpoint for all of them, and removes their directories. The replicas stay in memory: a later log of
    /// the partition must continue their truncation generation, or recovery would replay old journal entries into it.
    async fn delete(&self, released: Vec<SpareLog>) {
        let (partitions, replication) = (self.shard.partitions(), self.shard.replication());
        let mut suspended = Vec::new();
        for spare in released {
            // The replica may have been assigned again while the leader responded.
            let is_unchanged = |replica: &Rc<Replica>| {
                has_spare_log(replica) && SpareLog::of(replica) == spare && !replica.is_suspended()
            };
            let is_moving = partitions.mover().destination_of(spare.partition).is_some();
            let Some(replica) = partitions
                .find(spare.partition)
                .filter(|r| is_unchanged(r) && !is_moving)
            else {
                continue;
            };
            let permit = if self.is_discarded(replica.id) {
                Some(DiscardPermit::accepted_loss(&replica))
            } else {
                self.shard.discard_gate().request(&replica, Offset::ZERO)
            };
            let Some(permit) = permit else {
                self.state()
                    .backoff
                    .update(|backoff| backoff.min(VERIFICATION_POLL_INTERVAL));
                continue;
            };
            replica.suspend();
            match permit.reset(&replica, ResetPoint::EMPTY).await {
                Ok(()) => suspended.push(replica),
                Err(error) => {
                    tracing::warn!(partition = %replica.log.dir.display(), %error, "cannot delete a reassigned replica; retrying");
                    replica.resume();
                    replication.review([replica.id]);
                }
            }
        }
        if InjectedBug::SpareReusedDuringDeletion.is_active() {
            suspended.iter().for_each(|replica| replica.resume());
        }
        let remove = async |replica: &Replica| self.remove_directory(replica).await;
        if suspended.is_empty() || !replication.persist_resets(&suspended, remove).await {
            return;
        }
        tracing::info!(
            replicas = suspended.len(),
            "deleted replicas that were reassigned to other nodes"
        );
        suspended.iter().for_each(|replica| replica.resume());
        replication.review(suspended.iter().map(|replica| replica.id));
    }
}

fn has_log(replica: &Replica) -> bool {
    let log = &replica.log;
    !log.segments().is_empty() || log.log_end() > Offset::ZERO || log.is_offline()
}

fn is_spare(replica: &Replica) -> bool {
    let is_removed = replica
        .assignment
        .meta()
        .is_some_and(|meta| !meta.has_replica(replica.node()));
    is_removed && !replica.log.status.has_disk_failed() && !replica.log.status.is_deleted()
}

fn has_spare_log(replica: &Replica) -> bool {
    is_spare(replica) && has_log(replica)
}

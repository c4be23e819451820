//! The leader's ISR maintenance: proposes adding followers that have caught up, and removing the members that the
//! [ISR policy](millrace_meta::isr_policy) names.
//!
//! The controller removes fenced nodes from the ISR in the same change that fences them, unless the leader has restarted and not yet
//! verified that its log is complete (see `replica::completeness`).
//!
//! A follower enters the maximal ISR before its addition is proposed. While the outcome is unknown, the high watermark may therefore
//! wait for too many replicas, but never for too few.
//!
//! An idle shard skips the ticks between two lag checks. Any event that can call for an ISR change has to end that wait: see
//! `IsrMaintainer::isr_event`.

use super::completion::complete_reassignments;
use super::discards::needs_repair;
use super::evidence::{Evidence, RemovalLog};
use super::isolation::update_leader_isolation;
use super::lag::{FollowerLag, LAG_CHECK_INTERVAL};
use super::leader::{CatchUpStatus, IsrCandidates};
use super::offline::offline_isr_changes;
use super::verification::{report_completeness, verify};
use super::watched::WatchedReplicas;
use super::{Replication, trailing};
use crate::replica::Replica;
use crate::replica::Role;
use crate::services::copies::schedule_repair;
use crate::shard::Shard;
use futures_lite::future::or;
use millrace_meta::isr_policy::Fault;
use millrace_meta::{Command, PartitionChange};
use millrace_rt::{self as rt, Notify};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// How often followers outside the ISR are checked for having caught up.
const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// A fault that a follower has shown on its stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FaultReport {
    /// The report is void once the partition has changed.
    version: u32,
    fault: Fault,
    node: NodeId,
}

/// Replicas with an ISR expansion whose outcome is unknown, each with the partition version that it was based on. The expansion may
/// still take effect, so the follower stays in the maximal ISR until a newer change has been applied.
#[derive(Default)]
struct PendingIsrChanges(Vec<(Rc<Replica>, u32)>);

impl PendingIsrChanges {
    fn add(&mut self, replica: Rc<Replica>) {
        if let Some(change) = isr_change(&replica, |_| {}) {
            self.0.push((replica, change.version));
        }
    }

    fn contains(&self, replica: &Replica) -> bool {
        let mut all = self.0.iter();
        let entry = all.find(|(other, _)| other.id == replica.id);
        entry.is_some_and(|(_, version)| is_at_version(replica, *version))
    }

    /// Drops the resolved entries. For each remaining partition without a change in `changes`, adds a no-op change to bump its version.
    fn add_noop_changes(&mut self, changes: &mut Vec<PartitionChange>) {
        self.0
            .retain(|(replica, version)| is_at_version(replica, *version));
        for (replica, _) in &self.0 {
            let is_this =
                |c: &PartitionChange| (c.topic, c.index) == (replica.id.topic, replica.id.index);
            if !changes.iter().any(is_this) {
                changes.extend(isr_change(replica, |_| {}));
            }
        }
    }
}

/// Whether the partition's metadata is still at `version`.
fn is_at_version(replica: &Replica, version: u32) -> bool {
    isr_change(replica, |_| {}).is_some_and(|now| now.version == version)
}

/// The time until the next tick. Ticks are spaced so that one falls on the lag check, which is `until_lag_check` away.
fn until_next_tick(until_lag_check: Duration) -> Duration {
    let rest = until_lag_check.as_nanos() % TICK_INTERVAL.as_nanos();
    if rest == 0 {
        TICK_INTERVAL.min(until_lag_check)
    } else {
        Duration::from_nanos(rest as u64)
    }
}

/// The requests of a shard's replication streams to its [`IsrMaintainer`].
#[derive(Default)]
pub(super) struct IsrRequests {
    candidates: IsrCandidates,
    /// The worst report of each partition. A follower repeats its report with its next subscription.
    reports: RefCell<BTreeMap<PartitionId, FaultReport>>,
    /// The nodes that have acknowledged a message since the last lag check.
    acknowledging: RefCell<BTreeSet<NodeId>>,
    check_requested: Notify,
}

impl IsrRequests {
    /// The queue to which a stream adds its followers outside the ISR.
    pub(super) fn candidates(&self) -> IsrCandidates {
        self.candidates.clone()
    }

    /// Makes an idle shard check its replicas at the next tick.
    pub(super) fn request_check(&self) {
        self.check_requested.notify_all();
    }

    pub(super) fn on_acknowledged(&self, node: NodeId) {
        self.acknowledging.borrow_mut().insert(node);
    }

    /// Reports a follower that has lost committed records, or has no room for new ones.
    pub(super) fn report_fault(&self, replica: &Replica, node: NodeId, fault: Fault) {
        if let Some(meta) = replica
            .assignment
            .meta()
            .filter(|meta| meta.is_in_isr(node))
        {
            let report = FaultReport {
                version: meta.version,
                fault,
                node,
            };
            let mut reports = self.reports.borrow_mut();
            let worst = reports.entry(replica.id).or_insert(report);
            *worst = report.max(*worst);
            replica.log.watch_entry.watch();
            self.request_check();
        }
    }
}

/// The task that proposes the ISR changes of a shard.
pub(super) struct IsrMaintainer {
    replication: Replication,
    shard: Rc<Shard>,
    watched: WatchedReplicas,
    lag: FollowerLag,
    pending: PendingIsrChanges,
}

impl IsrMaintainer {
    pub(super) fn new(replication: Replication) -> IsrMaintainer {
        IsrMaintainer {
            shard: replication.shard.clone(),
            replication,
            watched: WatchedReplicas::default(),
            lag: FollowerLag::default(),
            pending: PendingIsrChanges::default(),
        }
    }

    fn requests(&self) -> &IsrRequests {
        &self.replication.state().isr_requests
    }

    /// Proposes ISR changes periodically, until the shard stops.
    pub(super) async fn run(mut self) {
        let mut lag_check_at = rt::now() + TICK_INTERVAL;
        loop {
            let now = rt::now();
            rt::sleep_until(now + until_next_tick(lag_check_at - now)).await;
            if self.shard.stopping.get() {
                return;
            }
            let is_lag_check_due = rt::now() >= lag_check_at;
            if is_lag_check_due {
                self.check_lag();
            }
            let (evidence, mut removals) = (Evidence::collect(&self.shard), RemovalLog::default());
            let mut replicas = Vec::new();
            let mut changes = self.begin_isr_expansions(&evidence, &mut replicas);
            let (replica_changes, is_any_verifying) =
                self.check_replicas(&evidence, is_lag_check_due, &mut removals);
            changes.extend(replica_changes);
            changes.extend(offline_isr_changes(&self.shard, |replica| {
                evidence.isr_shrink(
                    replica,
                    &self.lag,
                    Some((replica.node(), Fault::FailedDisk)),
                    &mut removals,
                )
            }));
            report_completeness(&self.shard);
            self.pending.add_noop_changes(&mut changes);
            if is_lag_check_due {
                self.watched.unwatch_resolved(&self.shard.borrow_image());
                lag_check_at = rt::now() + LAG_CHECK_INTERVAL;
            }
            let has_changes = !changes.is_empty();
            if has_changes {
                self.propose_isr_changes(changes, replicas, removals).await;
            }
            let watched = self.watched.list(&self.shard);
            let is_reassigning = complete_reassignments(&self.shard, watched).await;
            if !has_changes && !is_reassigning && !is_any_verifying && !self.needs_ticks() {
                let _event_or_due = rt::until(Some(lag_check_at), self.isr_event()).await;
            }
        }
    }

    fn check_lag(&mut self) {
        for node in self.requests().acknowledging.take() {
            self.lag.on_stream_progress(node);
        }
        let unreplicated = self.lag.check(&self.shard, &self.watched.list(&self.shard));
        self.replication.state().unreplicated.replace(unreplicated);
        let lagging = self.lag.lagging_nodes();
        self.shard
            .peer_board()
            .report(self.shard.index, |status| status.lagging = lagging);
        if self.replication.is_isolated() {
            update_leader_isolation(&self.shard, &self.lag);
        }
    }

    /// `expanding` are the replicas whose ISR `changes` expand.
    async fn propose_isr_changes(
        &mut self,
        changes: Vec<PartitionChange>,
        expanding: Vec<Rc<Replica>>,
        removals: RemovalLog,
    ) {
        let command = Command::ChangePartitions {
            nodes: Vec::new(),
            partitions: changes,
        };
        if let Err(error) = self.shard.metadata().propose_for_shard(command).await {
            tracing::debug!(%error, "cannot change the ISR; retrying");
            return expanding
                .into_iter()
                .for_each(|replica| self.pending.add(replica));
        }
        removals.write();
        // Followers whose addition was not applied leave the maximal ISR.
        let resolved = expanding
            .iter()
            .filter(|replica| !self.pending.contains(replica));
        resolved.for_each(|replica| replica.isr().reset_maximal_isr());
    }

    /// Whether the shard waits for progress that no event reports: of ISR candidates, of incomplete logs, or of isolated leaders.
    fn needs_ticks(&self) -> bool {
        !self.requests().candidates.borrow().is_empty()
            || !self.shard.partitions().roles().are_logs_complete()
            || self.replication.is_isolated()
    }

    /// Resolves at the next event that can call for an ISR change, or when the shard stops.
    fn isr_event(&self) -> impl Future<Output = ()> + use<> {
        let roles_changed = self.replication.state().changed.notified();
        let requested = self.requests().check_requested.notified();
        let read_failed = self.shard.read_failed.notified();
        // Also notified after writeback, which may have found a corrupt segment.
        let progressed = self.shard.journal.progressed.notified();
        or(or(roles_changed, requested), or(read_failed, progressed))
    }

    /// Adds the candidates that have caught up to the maximal ISR, pushes their partitions' replicas to `replicas`, and returns the
    /// changes to propose.
    fn begin_isr_expansions(
        &mut self,
        evidence: &Evidence,
        replicas: &mut Vec<Rc<Replica>>,
    ) -> Vec<PartitionChange> {
        let mut changes = Vec::new();
        let candidates = self.requests().candidates.take();
        for candidate in candidates {
            match candidate.catch_up_status() {
                CatchUpStatus::NotCandidate => continue,
                CatchUpStatus::Trailing(replica, node, end)
                    if evidence.admits(&replica, &self.lag, node) =>
                {
                    trailing::wait_for(replica, node, end)
                }
                CatchUpStatus::Behind | CatchUpStatus::Trailing(..) => {}
                CatchUpStatus::CaughtUp(replica, follower, ..)
                    if !evidence.admits(&replica, &self.lag, follower.node) => {}
                // One change per partition at a time: a second would be based on a stale version.
                CatchUpStatus::CaughtUp(replica, ..)
                    if replicas.iter().any(|p| p.id == replica.id) => {}
                CatchUpStatus::CaughtUp(replica, follower, end, log_start) => {
                    self.lag.forget(&replica, follower.node);
                    replica
                        .isr()
                        .add_to_maximal_isr(follower.node, end, log_start);
                    let (node, incarnation) = (follower.node, follower.incarnation);
                    let change = isr_change(&replica, |isr| isr.push(node));
                    if let Some(PartitionChange { isr, .. }) = &change {
                        let count = isr.iter().filter(|member| **member == node).count();
                        assert_eq!(count, 1, "{}: node {node} in ISR {isr:?}", replica.id);
                    }
                    changes.extend(change.map(|change| PartitionChange {
                        judged: vec![(node, incarnation)],
                        ..change
                    }));
                    replicas.push(replica);
                }
            }
            // The follower remains a candidate until the metadata lists it in the ISR.
            self.requests().candidates.borrow_mut().push(candidate);
        }
        changes
    }

    /// Advances the log verification of restarted leaders. Returns the leadership transfers that result, and the ISR shrinks. Also
    /// returns whether any leader is still verifying its log.
    fn check_replicas(
        &mut self,
        evidence: &Evidence,
        is_lag_check: bool,
        removals: &mut RemovalLog,
    ) -> (Vec<PartitionChange>, bool) {
        let has_faults = evidence.has_faults() || (is_lag_check && self.lag.has_faults());
        let reports = self.requests().reports.take();
        let (mut changes, mut corrupt) = (Vec::new(), Vec::new());
        let mut is_any_verifying = false;
        for replica in self.watched.list(&self.shard) {
            if replica.log.status.has_disk_failed() {
                continue;
            }
            schedule_repair(&self.shard, &replica);
            if let Some(transfer) = verify(&self.shard, &replica) {
                changes.push(transfer);
            } else if needs_repair(&replica) {
                corrupt.push(replica.id);
            } else {
                let of_follower = reports
                    .get(&replica.id)
                    .filter(|report| is_at_version(&replica, report.version));
                let of_follower = of_follower.map(|report| (report.node, report.fault));
                let own = replica
                    .log
                    .corruption()
                    .is_lasting()
                    .then_some((replica.node(), Fault::Corrupt));
                let mut shrink =
                    |reported| evidence.isr_shrink(&replica, &self.lag, reported, removals);
                // A follower that has lost records leaves first, or it could succeed a corrupt leader.
                let change = of_follower
                    .into_iter()
                    .chain(own)
                    .find_map(|reported| shrink(Some(reported)));
                changes.extend(change.or_else(|| has_faults.then(|| shrink(None))?));
            }
            if replica.handover_fence.is_abandoned() {
                // A new partition epoch voids the proposal.
                changes.extend(isr_change(&replica, |_| {}));
            }
            is_any_verifying |= replica.role() == Role::VerifyingLeader;
        }
        if !corrupt.is_empty() && is_lag_check {
            // Makes the streams subscribe again, as corrupt replicas.
            self.replication.review(corrupt);
        }
        (changes, is_any_verifying)
    }
}

/// A change that applies `f` to the partition's current ISR; `None` if the metadata lacks the partition.
pub(super) fn isr_change(
    replica: &Replica,
    f: impl FnOnce(&mut Vec<NodeId>),
) -> Option<PartitionChange> {
    let topic = replica.assignment.topic();
    let meta = topic.partitions.get(replica.id.index as usize)?;
    let mut isr = meta.isr.clone();
    f(&mut isr);
    Some(PartitionChange {
        topic: replica.id.topic,
        index: replica.id.index,
        version: meta.version,
        leader: meta.leader,
        isr,
        replicas: Vec::new(),
        unclean: false,
        judged: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_end_on_the_lag_check() {
        for (until_lag_check, expected) in
            [(0, 0), (1, 1), (50, 50), (51, 1), (980, 30), (1_000, 50)]
        {
            let wait = until_next_tick(Duration::from_millis(until_lag_check));
            assert_eq!(
                wait,
                Duration::from_millis(expected),
                "{until_lag_check} ms"
            );
        }
    }
}

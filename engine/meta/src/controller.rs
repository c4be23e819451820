//! The controller's decisions: fences nodes, and applies the [ISR policy](super::isr_policy) to the affected partitions.
//!
//! This module does no I/O: the caller reports events and proposes the resulting command. After a node fails, a leader is elected or an ISR
//! shrunk only once the leader has sent a later heartbeat, so a power loss of all nodes does neither.

use super::command::{Command, NodeChange, PartitionChange};
use super::feature_level::FeatureLevel;
use super::fitness::ClusterFitness;
use super::image::{Image, PartitionMeta, Topic};
use super::isr_policy::{Decider, Decision, Fault, IsrView, Member, Reach, Removals, decide};
use super::placement;
use millrace_base::injected_bug::InjectedBug;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node that sends no heartbeat for this long is fenced.
pub const SESSION_MS: u64 = 3_000;

/// The interval between preferred leader elections, and the most partitions that one of them changes.
const PREFERRED_ELECTION_INTERVAL_MS: u64 = 5_000;
const REBALANCE_CHANGES_MAX: usize = 500;

/// The most partition changes in one command.
const CHANGES_MAX: usize = 10_000;

/// The liveness state of a node.
#[derive(Clone, Copy, Debug, Default)]
struct NodeSession {
    incarnation: u64,
    last_heartbeat_ms: u64,
    /// When a connection to the node was refused, if that happened after its last heartbeat.
    refused_ms: Option<u64>,
    /// The node still serves consumers, but other replicas are preferred as leaders.
    is_disk_full: bool,
}

/// The state of a node and its replicas, as reported with each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Since its restart, some ISR replica of the node has not yet proven that its log is complete.
    pub is_returning: bool,
    /// The node has begun a controlled shutdown, and must not get its leaderships back.
    pub is_stopping: bool,
    /// The node has transferred its leaderships, and keeps replicating until it is fenced.
    pub wants_fencing: bool,
    /// Followers that lag by a second or more on some partition that the node leads.
    pub lagging: BTreeSet<NodeId>,
}

/// For each partition that fails over, the ISR members that could lead instead of the elected one, with their incarnations, best first.
pub type Alternatives = BTreeMap<PartitionId, Vec<(NodeId, u64)>>;

/// By leader and its fault, the number of partitions.
#[derive(Debug, Default)]
pub struct Reasons {
    pub replaced: BTreeMap<(NodeId, Fault), usize>,
    /// The leader stays for now, because its followers lack `acks=1` records.
    pub awaited: BTreeMap<(NodeId, Fault), usize>,
}

/// The changes that are due.
#[derive(Debug, Default)]
pub struct Plan {
    nodes: Vec<NodeChange>,
    pub partitions: Vec<PartitionChange>,
    pub alternatives: Alternatives,
    /// Elections that replace a live leader. They are not part of the command: that leader has to hand over.
    pub handovers: Vec<PartitionChange>,
    /// `None` if the partitions were not scanned.
    pub reasons: Option<Reasons>,
}

impl Plan {
    /// The command to propose, if any.
    pub fn into_command(self) -> Option<Command> {
        let (nodes, partitions) = (self.nodes, self.partitions);
        let has_changes = !nodes.is_empty() || !partitions.is_empty();
        has_changes.then_some(Command::ChangePartitions { nodes, partitions })
    }
}

/// Runs on every member, so that the next active controller already knows the sessions. Times are milliseconds of this node's clock.
#[derive(Clone, Debug, Default)]
pub struct Controller {
    sessions: BTreeMap<NodeId, NodeSession>,
    /// By node, with the incarnation that reported it.
    statuses: BTreeMap<NodeId, (u64, NodeStatus)>,
    fitness: ClusterFitness,
    /// When this node became the active controller.
    active_since_ms: Option<u64>,
    /// When this node last resumed after a pause.
    resumed_ms: u64,
    /// When each failed node was first found dead.
    failed_at_ms: BTreeMap<NodeId, u64>,
    last_rebalance_ms: u64,
    /// The image version and the ready, full and verifying nodes at the last scan. An unchanged value needs no new scan.
    last_scan: Option<(u64, [BTreeSet<NodeId>; 3])>,
}

impl Controller {
    /// Renews a node's session.
    pub fn on_heartbeat(&mut self, node: NodeId, incarnation: u64, now_ms: u64) {
        let session = self.sessions.entry(node).or_default();
        session.incarnation = incarnation;
        session.last_heartbeat_ms = now_ms;
        session.refused_ms = None;
    }

    /// Records whether a node's disk is full.
    pub fn set_disk_full(&mut self, node: NodeId, is_full: bool) {
        self.sessions.entry(node).or_default().is_disk_full = is_full;
    }

    pub fn set_fitness(&mut self, fitness: &ClusterFitness) {
        if self.fitness != *fitness {
            self.fitness.clone_from(fitness);
            self.last_scan = None;
        }
    }

    /// Records the status from a node's heartbeat.
    pub fn on_status(&mut self, node: NodeId, incarnation: u64, status: NodeStatus) {
        self.statuses.insert(node, (incarnation, status));
    }

    /// Nodes whose registered incarnation may have incomplete logs.
    fn verifying_nodes(&self, image: &Image) -> BTreeSet<NodeId> {
        let returning = self
            .statuses
            .iter()
            .filter(|(node, (incarnation, status))| {
                let peer = image.broker(**node).and_then(|broker| broker.peer.as_ref());
                status.is_returning || peer.is_some_and(|peer| peer.incarnation != *incarnation)
            });
        returning.map(|(node, _)| *node).collect()
    }

    /// Records that a node refused a connection, which means that its process is dead.
    pub fn on_connection_refused(&mut self, node: NodeId, now_ms: u64) {
        self.sessions.entry(node).or_default().refused_ms = Some(now_ms);
    }

    /// Restarts the sessions of all live nodes after this node was paused and could not receive their heartbeats.
    pub fn on_resume(&mut self, now_ms: u64) {
        self.resumed_ms = now_ms;
    }

    fn disk_full_nodes(&self) -> BTreeSet<NodeId> {
        let full = self.sessions.iter().filter(|(_, s)| s.is_disk_full);
        full.map(|(node, _)| *node).collect()
    }

    /// Called when this node is not the active controller.
    pub fn resign(&mut self) {
        self.active_since_ms = None;
        self.last_scan = None;
        self.failed_at_ms.clear();
    }

    fn is_alive(&self, node: NodeId, incarnation: u64, now_ms: u64) -> bool {
        let since = self.active_since_ms.unwrap_or(now_ms);
        // A new controller gives every node a full session. A pause does not unfence a node.
        let session_start = if self.failed_at_ms.contains_key(&node) {
            since
        } else {
            since.max(self.resumed_ms)
        };
        let status = self.statuses.get(&node);
        if status.is_some_and(|(reporter, status)| *reporter == incarnation && status.wants_fencing)
        {
            return false;
        }
        let Some(session) = self.sessions.get(&node) else {
            return now_ms - session_start < SESSION_MS;
        };
        let is_expired = now_ms - session.last_heartbeat_ms.max(session_start) >= SESSION_MS;
        let has_restarted = session.incarnation != incarnation && session.last_heartbeat_ms > since;
        session.refused_ms.is_none() && !is_expired && !has_restarted
    }

    /// The state that later decisions depend on, with times as ages. The model checker deduplicates states by it.
    #[cfg(test)]
    pub fn fingerprint(&self, now_ms: u64) -> String {
        let age = |at_ms: u64| (now_ms - at_ms).min(SESSION_MS);
        let losses: Vec<(NodeId, u64)> = self
            .failed_at_ms
            .iter()
            .map(|(node, at)| (*node, age(*at)))
            .collect();
        let last_loss = self.failed_at_ms.values().max().copied().unwrap_or(0);
        let session = |(node, c): (&NodeId, &NodeSession)| {
            let is_after = c.last_heartbeat_ms > last_loss;
            let is_expired = age(c.last_heartbeat_ms) == SESSION_MS;
            (
                *node,
                c.incarnation,
                c.refused_ms.is_some(),
                is_after,
                is_expired,
            )
        };
        let contacts: Vec<_> = self.sessions.iter().map(session).collect();
        let nodes: Vec<NodeId> = losses.iter().map(|(node, _)| *node).collect();
        format!(
            "{contacts:?} {nodes:?} {:?}",
            self.active_since_ms.map(|at| age(at) == SESSION_MS)
        )
    }

    /// Decides what has to change. A handover that does not take effect is planned again within seconds.
    pub fn plan(&mut self, image: &Image, now_ms: u64) -> Plan {
        if self.active_since_ms.is_none() {
            self.active_since_ms = Some(now_ms);
            // The previous controller may have just transferred its leaderships to shut down, and not reported that yet.
            self.last_rebalance_ms = now_ms;
        }
        let is_removed = |node: &NodeId| image.is_removed(*node);
        self.sessions.retain(|node, _| !is_removed(node));
        self.statuses.retain(|node, _| !is_removed(node));
        self.failed_at_ms.retain(|node, _| !is_removed(node));
        let mut nodes = Vec::new();
        for broker in image.brokers.iter() {
            let Some(peer) = &broker.peer else { continue };
            let node = broker.id;
            let is_alive = self.is_alive(node, peer.incarnation, now_ms);
            if is_alive {
                self.failed_at_ms.remove(&node);
            } else {
                self.failed_at_ms.entry(node).or_insert(now_ms);
            }
            if peer.away == is_alive {
                nodes.push(NodeChange {
                    node: broker.id,
                    incarnation: peer.incarnation,
                    away: !is_alive,
                });
            }
        }
        let ready = self.ready_nodes(image);
        let full = self.disk_full_nodes();
        let verifying = self.verifying_nodes(image);
        let scan_inputs = Some((
            image.version,
            [ready.clone(), full.clone(), verifying.clone()],
        ));
        let is_balance_due = now_ms - self.last_rebalance_ms >= PREFERRED_ELECTION_INTERVAL_MS;
        let mut plan = Plan {
            nodes,
            ..Plan::default()
        };
        if self.last_scan != scan_inputs || is_balance_due {
            let scan = PartitionScan {
                image,
                ready: &ready,
                disk_full_nodes: &full,
                verifying_nodes: &verifying,
                statuses: &self.statuses,
                fitness: &self.fitness,
                failed_nodes: self.failed_at_ms.keys().copied().collect(),
            };
            scan.run(
                &mut plan,
                is_balance_due && image.broker_config.auto_leader_rebalance_enable,
            );
            if plan.partitions.is_empty() && is_balance_due {
                self.last_rebalance_ms = now_ms;
                // From level 3 on, the planner does this with reassignments.
                if image.feature_level < FeatureLevel::V3 {
                    plan.partitions = scan.expand_internal_topics();
                }
            }
            self.last_scan = scan_inputs;
        }
        plan
    }

    /// Live nodes that have sent a heartbeat since the latest node failure.
    fn ready_nodes(&self, image: &Image) -> BTreeSet<NodeId> {
        let last_loss = self.failed_at_ms.values().max();
        let last_loss = last_loss.filter(|_| !InjectedBug::ShrinkIsrWithoutHeartbeat.is_active());
        let is_ready = |node: &NodeId| {
            let last_heartbeat_ms = self
                .sessions
                .get(node)
                .map_or(0, |session| session.last_heartbeat_ms);
            !self.failed_at_ms.contains_key(node)
                && last_loss.is_none_or(|loss| last_heartbeat_ms > *loss)
        };
        let nodes = image.brokers.iter().map(|broker| broker.id);
        nodes.filter(is_ready).collect()
    }
}

/// One scan of the partitions that may need a change.
struct PartitionScan<'a> {
    image: &'a Image,
    ready: &'a BTreeSet<NodeId>,
    disk_full_nodes: &'a BTreeSet<NodeId>,
    verifying_nodes: &'a BTreeSet<NodeId>,
    statuses: &'a BTreeMap<NodeId, (u64, NodeStatus)>,
    fitness: &'a ClusterFitness,
    failed_nodes: BTreeSet<NodeId>,
}

impl PartitionScan<'_> {
    fn run(&self, plan: &mut Plan, elects_preferred: bool) {
        let is_healthy = self.failed_nodes.is_empty()
            && self.disk_full_nodes.is_empty()
            && !self.fitness.has_faults();
        let topics: Vec<&Arc<Topic>> = if is_healthy {
            self.image.summary().unsettled_topics().collect()
        } else {
            self.image.topics().collect()
        };
        plan.reasons = Some(Reasons::default());
        for topic in topics {
            for (id, p) in topic.partition_ids().zip(&topic.partitions) {
                let wanted = wanted_leaders(topic, p, elects_preferred);
                let may_change = p.leader == NodeId::NONE
                    || !wanted.is_empty()
                    || self.fitness.has_faults()
                    || p.leader_node()
                        .is_some_and(|node| self.disk_full_nodes.contains(&node))
                    || p.isr.iter().any(|node| self.failed_nodes.contains(node));
                if may_change && p.replicas.len() > 1 && plan.partitions.len() < CHANGES_MAX {
                    let decision = decide(&self.view(topic, id, p), Decider::Controller { wanted });
                    self.add_to_plan(plan, topic, id, decision);
                }
            }
        }
        if !plan.partitions.is_empty() {
            // Failovers go first, and cause another scan.
            plan.handovers.clear();
        }
    }

    fn view(&self, topic: &Topic, id: PartitionId, p: &PartitionMeta) -> IsrView {
        let (fitness, min_isr, leader) = (self.fitness, topic.min_isr(p), p.leader_node());
        let has_failed = |node: &NodeId| self.failed_nodes.contains(node);
        let status = |node: NodeId| self.statuses.get(&node).map(|(_, status)| status);
        // Without a leader, the last report of the failed one decides if the logs cannot be compared.
        let is_reporter =
            |node: &NodeId| leader.map_or_else(|| has_failed(node), |leader| leader == *node);
        // A stalled leader may not know of its election, so the report of a paused predecessor counts too.
        let witnesses = match leader.and_then(|leader| fitness.fault(leader, id)) {
            Some(Fault::StalledDisk) => &p.isr[..],
            _ => std::slice::from_ref(&p.leader),
        };
        let member = |node: &NodeId| {
            let follows =
                |other: &NodeId| !has_failed(other) && fitness.can_follow(*other, *node, id);
            Member {
                node: *node,
                fault: has_failed(node)
                    .then_some(Fault::Fenced)
                    .or(fitness.fault(*node, id)),
                is_disk_full: self.disk_full_nodes.contains(node),
                is_behind: p
                    .isr
                    .iter()
                    .copied()
                    .filter(is_reporter)
                    .filter_map(status)
                    .any(|status| status.lagging.contains(node)),
                lacks_acknowledged: !p.is_led_by(*node)
                    && witnesses
                        .iter()
                        .filter_map(|witness| fitness.paused.get(witness))
                        .any(|lacking| lacking.contains(id, *node)),
                is_unconfirmed: !self.ready.contains(node),
                is_verifying: self.verifying_nodes.contains(node),
                is_outgoing: false,
                is_stopping: status(*node).is_some_and(|status| status.is_stopping),
                reach: Reach {
                    replicas: p
                        .replicas
                        .iter()
                        .copied()
                        .filter(follows)
                        .take(min_isr)
                        .count(),
                    can_coordinate: !topic.internal || fitness.reaches_all_leaders(*node),
                },
                log_end: None,
            }
        };
        let members = p
            .replicas
            .iter()
            .filter(|node| p.is_in_isr(**node))
            .map(member);
        IsrView {
            leader,
            min_isr,
            members: members.collect(),
        }
    }

    fn add_to_plan(&self, plan: &mut Plan, topic: &Topic, id: PartitionId, decision: Decision) {
        let p = &topic.partitions[id.index as usize];
        let change = |leader: Option<NodeId>, removals: Removals| {
            let isr = p
                .isr
                .iter()
                .filter(|node| removals.iter().all(|(removed, _)| removed != *node));
            let leader = leader.unwrap_or(NodeId::NONE);
            self.partition_change(topic, id.index, p, leader, isr.copied().collect())
        };
        let reasons = plan.reasons.get_or_insert_default();
        match decision {
            Decision::Keep => {}
            Decision::Shrink(removals) => plan.partitions.push(change(p.leader_node(), removals)),
            Decision::Elect {
                leader,
                alternatives,
                removals,
                fault,
            } => {
                plan.partitions.push(change(leader, removals));
                if !alternatives.is_empty() {
                    let others = alternatives
                        .into_iter()
                        .filter_map(|node| Some((node, self.image.incarnation(node)?)));
                    plan.alternatives.insert(id, others.collect());
                }
                if let Some(replaced) = p.leader_node() {
                    *reasons.replaced.entry((replaced, fault)).or_default() += 1;
                }
            }
            Decision::HandOver { successor, fault } => {
                if plan.handovers.len() < fault.map_or(REBALANCE_CHANGES_MAX, |_| CHANGES_MAX) {
                    plan.handovers.push(change(Some(successor), Vec::new()));
                }
                if let Some(fault) = fault {
                    *reasons.replaced.entry((p.leader, fault)).or_default() += 1;
                }
            }
            Decision::AwaitLeader(fault) => {
                *reasons.awaited.entry((p.leader, fault)).or_default() += 1
            }
            Decision::Leave { .. } => unreachable!("only a replica decides to leave"),
        }
    }

    fn partition_change(
        &self,
        topic: &Topic,
        index: i32,
        p: &PartitionMeta,
        leader: NodeId,
        isr: Vec<NodeId>,
    ) -> PartitionChange {
        let peer = self.image.broker(leader).and_then(|b| b.peer.as_ref());
        let elected = peer.filter(|_| leader != p.leader);
        PartitionChange {
            topic: topic.id,
            index,
            version: p.version,
            leader,
            isr,
            replicas: Vec::new(),
            unclean: false,
            judged: elected
                .map(|peer| (leader, peer.incarnation))
                .into_iter()
                .collect(),
        }
    }

    /// Adds replicas to internal topics that were created before enough nodes had joined.
    fn expand_internal_topics(&self) -> Vec<PartitionChange> {
        let target_factor = self.image.usual_replicas() as usize;
        let nodes: Vec<NodeId> = self.ready.iter().copied().collect();
        let internal = self.image.topics().filter(|topic| topic.internal);
        let changes = internal.flat_map(|topic| {
            let partitions = topic.partitions.iter().zip(0..);
            let too_few_replicas = partitions
                .filter(|(p, _)| p.replicas.len() < target_factor && p.leader != NodeId::NONE);
            let nodes = &nodes;
            too_few_replicas.filter_map(move |(p, index)| {
                let replicas =
                    placement::add_replicas(&p.replicas, index as usize, target_factor, nodes);
                // A no-op would still bump the partition epoch, and void a concurrent ISR change.
                (replicas.len() > p.replicas.len()).then(|| PartitionChange {
                    replicas,
                    ..self.partition_change(topic, index, p, p.leader, p.isr.clone())
                })
            })
        });
        changes.take(REBALANCE_CHANGES_MAX).collect()
    }
}

/// The nodes that should take over from a working leader, best first.
fn wanted_leaders<'a>(topic: &Topic, p: &'a PartitionMeta, elects_preferred: bool) -> &'a [NodeId] {
    match &p.reassignment {
        // Only a leader that stays may complete a reassignment.
        Some(reassignment) if !reassignment.to.contains(&p.leader) => {
            let in_sync = Vec::from_iter(
                reassignment
                    .to
                    .iter()
                    .copied()
                    .filter(|node| p.isr.contains(node)),
            );
            if reassignment.is_satisfied(topic, &p.isr, &in_sync) {
                &reassignment.to
            } else {
                &[]
            }
        }
        None if elects_preferred && p.leader != p.replicas[0] => &p.replicas[..1],
        Some(_) | None => &[],
    }
}

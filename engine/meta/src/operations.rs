//! The replicated state of cluster operations, and the commands that change it: node departures, outages, the balancer's settings, the
//! stop permit and quorum recovery.
//!
//! It is separate from the registrations, which every restart overwrites. Everything here needs feature level 3.

use super::apply_error::ApplyError;
use super::command::Outcome;
use super::config::Overrides;
use super::feature_level::FeatureLevel;
use super::image::{Broker, Image};
use super::{limits, replica_history};
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const REBUILD_AFTER_MS_DEFAULT: u64 = 30 * 60_000;

/// What becomes of a node whose replicas are being reassigned to other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Departure {
    /// The node leaves the cluster once it has no replicas. Otherwise it is only drained.
    pub removes: bool,
    /// The node that gets the replicas.
    pub successor: Option<NodeId>,
    /// A replica for which no other node is left may be dropped, which lowers the replication factor.
    pub allows_fewer_replicas: bool,
}

impl Departure {
    /// Completes "node N is ...", for a node with this many replicas left.
    pub fn state(&self, replicas: usize) -> String {
        match self.successor {
            Some(successor) => format!("being replaced by node {successor}"),
            None if self.removes => "being removed".to_string(),
            None if replicas > 0 => "being drained".to_string(),
            None => "drained".to_string(),
        }
    }

    /// The command that cancels this departure of `node`, quoted.
    pub fn cancel_command(&self, node: NodeId) -> String {
        match self.successor {
            Some(_) => format!("`millrace cluster replace {node} --cancel`"),
            None if self.removes => format!("`millrace cluster remove {node} --cancel`"),
            None => format!("`millrace cluster drain {node} --cancel`"),
        }
    }
}

/// A fenced node, as the controller has recorded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outage {
    /// Wall-clock milliseconds.
    pub since_ms: i64,
    /// The outage has lasted so long that other nodes take over the node's replicas and its vote.
    pub is_lost: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalancerSettings {
    /// Whether replicas are reassigned without an operator's request.
    pub is_automatic: bool,
    /// How long a node is fenced before it counts as lost.
    pub rebuild_after_ms: u64,
    /// The bytes per second that a node receives for reassignments.
    pub throttle: Option<u64>,
}

impl Default for BalancerSettings {
    fn default() -> BalancerSettings {
        BalancerSettings {
            is_automatic: true,
            rebuild_after_ms: REBUILD_AFTER_MS_DEFAULT,
            throttle: None,
        }
    }
}

/// The permission for one node to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopPermit {
    pub node: NodeId,
    /// The incarnation that may stop.
    pub incarnation: u64,
    /// The metadata version before the grant, which tells a renewed permit from the earlier one.
    pub granted_at: u64,
}

/// The last recovery from the loss of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuorumRecovery {
    /// The number of recoveries in the upper 32 bits, and a random number in the lower ones.
    pub id: u64,
    /// Nodes that have not registered since. Their partitions have no leader, because these nodes may have the longest logs.
    pub awaited: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Operations {
    pub departures: BTreeMap<NodeId, Departure>,
    /// The IDs of removed nodes, which are never used again.
    pub removed: BTreeSet<NodeId>,
    pub outages: BTreeMap<NodeId, Outage>,
    pub balancer: BalancerSettings,
    /// While a rebalance is due: the metadata version before its latest cause.
    pub rebalance: Option<u64>,
    pub stop_permit: Option<StopPermit>,
    pub recovery: Option<QuorumRecovery>,
}

impl Operations {
    /// Whether there is nothing to store. Releases below level 3 reject the field in a snapshot.
    pub fn is_default(&self) -> bool {
        *self == Operations::default()
    }

    pub fn is_departing(&self, node: NodeId) -> bool {
        self.departures.contains_key(&node)
    }

    /// Whether a node is being removed from the cluster, or has been.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.departures.get(&node).is_some_and(|d| d.removes) || self.removed.contains(&node)
    }

    pub fn is_lost(&self, node: NodeId) -> bool {
        self.outages.get(&node).is_some_and(|outage| outage.is_lost)
    }

    /// The ID of the last quorum recovery; 0 if there was none.
    pub fn recovery_id(&self) -> u64 {
        self.recovery.as_ref().map_or(0, |recovery| recovery.id)
    }

    pub fn is_awaited(&self, node: NodeId) -> bool {
        let recovery = self.recovery.as_ref();
        recovery.is_some_and(|recovery| recovery.awaited.contains(&node))
    }

    pub(super) fn is_within_limits(&self) -> bool {
        let awaited = self.recovery.as_ref().map_or(0, |r| r.awaited.len());
        self.departures.len().max(self.outages.len()).max(awaited) <= limits::BROKERS_MAX
            && self.removed.len() <= limits::REMOVED_NODES_MAX
    }

    fn stop_awaiting(&mut self, node: NodeId) {
        if let Some(recovery) = &mut self.recovery {
            recovery.awaited.remove(&node);
        }
    }
}

/// A change to [`Operations`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Operation {
    /// Starts, changes or (with `None`) cancels a node's departure.
    SetDeparture {
        node: NodeId,
        departure: Option<Departure>,
    },
    /// Forgets a departing node. Rejected while the node has a replica or a vote.
    RemoveNode {
        node: NodeId,
    },
    /// Ignored unless the node is fenced.
    SetOutage {
        node: NodeId,
        outage: Outage,
    },
    /// Ignored while the node is fenced.
    EndOutage {
        node: NodeId,
    },
    SetBalancer(BalancerSettings),
    StartRebalance,
    /// Ignored if the rebalance has had another cause than this one since.
    EndRebalance {
        cause: u64,
    },
    /// Rejected while another node has the permit.
    GrantStop {
        node: NodeId,
    },
    /// Ignored unless this is the current permit.
    ReleaseStop(StopPermit),
    /// Lets partitions elect a leader without the nodes that a quorum recovery still waits for.
    StopAwaiting,
}

pub(super) fn apply(image: &mut Image, operation: &Operation) -> Result<Outcome, ApplyError> {
    image.require_level(FeatureLevel::V3)?;
    let mut state = Operations::clone(&image.operations);
    let mut rebalances = false;
    match *operation {
        Operation::SetDeparture { node, departure } => {
            require_member(image, node)?;
            rebalances = set_departure(image, &mut state, node, departure)?;
        }
        Operation::RemoveNode { node } => rebalances = remove_node(image, &mut state, node)?,
        Operation::SetOutage { node, outage } => {
            if image.broker(node).is_some() && !image.is_alive(node) {
                state.outages.insert(node, outage);
            }
        }
        Operation::EndOutage { node } => {
            if image.is_alive(node) {
                rebalances = state.outages.remove(&node).is_some_and(|o| o.is_lost);
            }
            if rebalances {
                replica_history::on_lost_node_return(image, node);
            }
        }
        Operation::SetBalancer(settings) => {
            if state.balancer.is_automatic && !settings.is_automatic {
                state.rebalance = None;
            }
            state.balancer = settings;
        }
        Operation::StartRebalance => state.rebalance = Some(image.version),
        Operation::EndRebalance { cause } => drop(state.rebalance.take_if(|c| *c == cause)),
        Operation::GrantStop { node } => grant_stop(image, &mut state, node)?,
        Operation::ReleaseStop(permit) => drop(state.stop_permit.take_if(|p| *p == permit)),
        Operation::StopAwaiting => state.recovery.iter_mut().for_each(|r| r.awaited.clear()),
    }
    if rebalances && state.balancer.is_automatic {
        state.rebalance = Some(image.version);
    }
    replica_history::forget_displaced(image, &state);
    image.operations = Arc::new(state);
    Ok(Outcome::Done)
}

fn require_member(image: &Image, node: NodeId) -> Result<(), ApplyError> {
    check_not_removed(image, node)?;
    let is_known = image.broker(node).is_some() || image.members.iter().any(|m| m.node == node);
    is_known.then_some(()).ok_or(ApplyError::UnknownNode(node))
}

pub(super) fn check_not_removed(image: &Image, node: NodeId) -> Result<(), ApplyError> {
    if image.operations.removed.contains(&node) {
        return Err(ApplyError::NodeRemoved(node));
    }
    Ok(())
}

/// Returns whether the node needs its share of replicas again.
fn set_departure(
    image: &Image,
    state: &mut Operations,
    node: NodeId,
    departure: Option<Departure>,
) -> Result<bool, ApplyError> {
    let Some(departure) = departure else {
        return Ok(state.departures.remove(&node).is_some());
    };
    state.departures.insert(node, departure);
    if image.brokers.iter().all(|b| state.is_departing(b.id)) {
        return Err(ApplyError::Operation(format!(
            "Node {node} is the last node that takes replicas. Add another node first."
        )));
    }
    Ok(false)
}

/// Returns whether a rebalance is due: a successor has got the node's replicas on top of its own share, or rack repairs have waited for
/// this node.
fn remove_node(
    image: &mut Image,
    state: &mut Operations,
    node: NodeId,
) -> Result<bool, ApplyError> {
    require_member(image, node)?;
    let replicas = image.summary().load(node).replicas;
    let departure = state.departures.remove(&node).filter(|d| d.removes);
    let Some(departure) = departure else {
        let why = format!("The removal of node {node} was cancelled.");
        return Err(ApplyError::Operation(why));
    };
    if replicas > 0 {
        let why = format!("Node {node} still has {replicas} replicas.");
        return Err(ApplyError::Operation(why));
    }
    let without_rack = image
        .brokers
        .iter()
        .filter(|broker| broker.rack.as_deref().is_none_or(str::is_empty));
    let completes_racks =
        image.feature_level >= FeatureLevel::V5 && without_rack.map(|broker| broker.id).eq([node]);
    image.put_broker_config(Some(node), Overrides::new())?;
    Arc::make_mut(&mut image.brokers).retain(|broker| broker.id != node);
    Arc::make_mut(&mut image.members).retain(|member| member.node != node);
    state.outages.remove(&node);
    state.stop_permit.take_if(|permit| permit.node == node);
    state.stop_awaiting(node);
    state.removed.insert(node);
    if state.removed.len() > limits::REMOVED_NODES_MAX {
        // New nodes get IDs above the highest one, so the lowest is the safest to forget.
        state.removed.pop_first();
    }
    Ok(departure.successor.is_some() || completes_racks)
}

fn grant_stop(image: &Image, state: &mut Operations, node: NodeId) -> Result<(), ApplyError> {
    require_member(image, node)?;
    if let Some(other) = state.stop_permit.filter(|permit| permit.node != node) {
        return Err(ApplyError::StopPermitTaken(other.node));
    }
    state.stop_permit = Some(StopPermit {
        node,
        incarnation: image.incarnation(node).unwrap_or(0),
        granted_at: image.version,
    });
    Ok(())
}

/// Records the consequences of a registration that is about to be applied.
pub(super) fn on_registration(image: &mut Image, broker: &Broker) {
    if image.feature_level < FeatureLevel::V3 {
        return;
    }
    let known = image.broker(broker.id);
    let changes_placement = known.is_none_or(|known| known.rack != broker.rack);
    if changes_placement && image.topic_count() > 0 && image.operations.balancer.is_automatic {
        Arc::make_mut(&mut image.operations).rebalance = Some(image.version);
    }
    if image.operations.is_awaited(broker.id) {
        Arc::make_mut(&mut image.operations).stop_awaiting(broker.id);
    }
}

//! The controller's bookkeeping: records outages, removes departed nodes, and takes the stop permit back.

use super::Operations;
use millrace_meta::operations::{Operation, Outage, StopPermit};
use millrace_meta::{Image, QuorumRole, stop_check};
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// An outage is recorded only once it has lasted this long, so that a restart writes nothing.
const OUTAGE_MIN: Duration = Duration::from_secs(10);
/// A permit expires if its holder has not stopped within this time, or has then stayed offline for the second one.
const PERMIT_UNUSED_MAX: Duration = Duration::from_secs(60);
pub(super) const PERMIT_OFFLINE_MAX: Duration = Duration::from_secs(600);

/// What the holder of the stop permit is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    Running,
    Offline,
    Restarted,
}

/// Since when this controller has seen certain states. A new controller starts again, which can only delay its actions.
#[derive(Default)]
struct Observations {
    fenced: std::collections::BTreeMap<NodeId, Mono>,
    permit: Option<(StopPermit, Holder, Mono)>,
}

impl Operations {
    pub(super) async fn run_housekeeping(self) {
        let mut seen = Observations::default();
        while !self.shard.stopping.get() {
            rt::sleep_until(rt::aligned_deadline(POLL_INTERVAL)).await;
            if !self.is_in_charge() {
                seen = Observations::default();
                continue;
            }
            let image = self.shard.image();
            let mut due = self.outage_changes(&image, &mut seen);
            due.extend(self.permit_release(&image, &mut seen));
            due.extend(removals(&image));
            for operation in due {
                match self.operate(operation.clone()).await {
                    Ok(()) => log(&operation),
                    Err(error) => {
                        tracing::debug!(?operation, %error, "cannot commit a cluster operation; retrying")
                    }
                }
            }
        }
    }

    fn outage_changes(&self, image: &Image, seen: &mut Observations) -> Vec<Operation> {
        let (operations, now) = (&image.operations, rt::now());
        let rebuild_after = Duration::from_millis(operations.balancer.rebuild_after_ms);
        seen.fenced
            .retain(|node, _| image.broker(*node).is_some() && !image.is_alive(*node));
        let change = |node: NodeId| {
            let recorded = operations.outages.get(&node);
            if image.is_alive(node) {
                return recorded.map(|_| Operation::EndOutage { node });
            }
            let fenced_for = now - *seen.fenced.entry(node).or_insert(now);
            let wall_ms = self.shard.peer_board().expiry_wall_ms();
            let since_ms = recorded.map_or(wall_ms - fenced_for.as_millis() as i64, |outage| {
                outage.since_ms
            });
            let lasted =
                Duration::from_millis(u64::try_from(wall_ms.saturating_sub(since_ms)).unwrap_or(0));
            let is_lost = operations.is_lost(node) || lasted.max(fenced_for) >= rebuild_after;
            let outage = Outage { since_ms, is_lost };
            // After an outage of the entire cluster, a node that starts last must not count as lost at once.
            let is_due = fenced_for >= OUTAGE_MIN.min(rebuild_after) && recorded != Some(&outage);
            is_due.then_some(Operation::SetOutage { node, outage })
        };
        image
            .brokers
            .iter()
            .map(|broker| broker.id)
            .filter_map(change)
            .collect()
    }

    fn permit_release(&self, image: &Image, seen: &mut Observations) -> Option<Operation> {
        let permit = image.operations.stop_permit?;
        let holder = if !image.is_alive(permit.node) {
            Holder::Offline
        } else if image.incarnation(permit.node) == Some(permit.incarnation) {
            Holder::Running
        } else {
            Holder::Restarted
        };
        seen.permit
            .take_if(|(known, state, _)| (*known, *state) != (permit, holder));
        let (_, _, since) = *seen.permit.get_or_insert((permit, holder, rt::now()));
        let is_over = match holder {
            Holder::Running => rt::now() - since >= PERMIT_UNUSED_MAX,
            Holder::Offline => rt::now() - since >= PERMIT_OFFLINE_MAX,
            Holder::Restarted => {
                stop_check::replicas_out_of_sync(image, permit.node) == 0
                    && self.has_complete_logs(permit.node)
            }
        };
        is_over.then_some(Operation::ReleaseStop(permit))
    }
}

/// The nodes that are being removed and have neither replicas nor a vote left.
fn removals(image: &Image) -> Vec<Operation> {
    let is_voter = |node: NodeId| {
        image
            .members
            .iter()
            .any(|m| m.node == node && m.seat == QuorumRole::Voter)
    };
    let departures = image.operations.departures.iter();
    let removed = departures
        .filter(|(_, departure)| departure.removes)
        .map(|(node, _)| *node);
    let due = removed.filter(|node| image.summary().load(*node).replicas == 0 && !is_voter(*node));
    due.map(|node| Operation::RemoveNode { node }).collect()
}

fn log(operation: &Operation) {
    match operation {
        Operation::RemoveNode { node } => {
            tracing::info!(node = node.0, "removed a node from the cluster")
        }
        Operation::SetOutage { node, outage } if outage.is_lost => {
            tracing::warn!(
                node = node.0,
                "a node has been offline for too long and counts as lost; see `millrace cluster moves`"
            );
        }
        _ => tracing::debug!(?operation, "committed a cluster operation"),
    }
}

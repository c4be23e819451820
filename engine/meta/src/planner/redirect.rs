//! Gives a planned reassignment another destination when its new replica cannot catch up.

use super::{Planner, partitions_of, replaced, without};
use crate::image::PartitionMeta;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;

impl Planner<'_> {
    pub(super) fn redirect_stalled(&mut self) {
        let (image, inputs) = (self.image, self.inputs);
        let reported = inputs
            .disks
            .iter()
            .flat_map(|(node, usage)| usage.stalls.iter().map(|(id, _)| (*node, *id)));
        let reported: BTreeSet<(NodeId, PartitionId)> = reported.collect();
        for (id, partition) in image
            .summary()
            .unsettled_topics()
            .flat_map(|topic| partitions_of(topic))
        {
            for node in partition.reassignment.iter().flat_map(|r| r.adding()) {
                let is_stalled = inputs.stalled.contains(&node) || reported.contains(&(node, id));
                if is_stalled
                    && image.is_alive(partition.leader)
                    && !partition.isr.contains(&node)
                    && self.has_chosen(id, partition, node)
                {
                    self.redirect(id, partition, node);
                }
            }
        }
    }

    /// Whether the planner has chosen this destination, rather than an operator. The metadata does not say, so a new controller only
    /// takes over the reassignments that evacuate a node.
    fn has_chosen(&self, id: PartitionId, partition: &PartitionMeta, destination: NodeId) -> bool {
        let mut departures = self.image.operations.departures.values();
        let mut removed = partition
            .original()
            .iter()
            .filter(|node| !partition.target().contains(node));
        !departures.any(|departure| departure.successor == Some(destination))
            && (self
                .inputs
                .planned
                .get(&id)
                .is_some_and(|to| to == partition.target())
                || removed.any(|node| self.must_evacuate(*node)))
    }

    /// The new destination may be the node that the replica was to leave.
    fn redirect(&mut self, id: PartitionId, partition: &PartitionMeta, stalled: NodeId) {
        let target = self.target(id, partition);
        let to = self.destination(id, &without(&target, stalled), Some(stalled));
        if let Some(to) = to.filter(|to| self.can_take(*to, id) && self.has_slot(*to)) {
            let target = replaced(&target, stalled, to);
            self.plan.violates_racks |= self.racks.is_violated(&target);
            self.request(id, partition, target);
        }
    }
}

//! Handles a node's removal from the cluster, and metadata that a quorum recovery has superseded.

use super::Cluster;
use crate::node::stop::begin_stop;
use crate::peers::frame::FrameKind;
use crate::peers::hello::Hello;
use millrace_meta::{ApplyError, Image};
use millrace_types::node_id::NodeId;

impl Cluster {
    /// Stops serving, because this node's metadata no longer follows the cluster's. The process keeps running, so that no supervisor
    /// restarts it.
    pub(super) fn on_removed(&self) {
        let why = ApplyError::NodeRemoved(self.hello.borrow().node).to_string();
        // Startup reports the error itself.
        if self.replaced_error.replace(Some(why.clone())).is_some() || !self.is_registered.get() {
            return;
        }
        tracing::warn!(
            "this node was removed from the cluster and no longer serves clients; it can be stopped"
        );
        if let Some(on_removed) = &self.on_removed {
            on_removed.call(&why);
        }
        for shard in 0..self.hub.shards() {
            let _stopping = self.hub.send(shard, Box::new(begin_stop));
        }
    }
}

/// Compares two recovery IDs. Their upper half counts the recoveries; the lower half is random.
fn is_earlier(recovery: u64, other: u64) -> bool {
    recovery >> 32 < other >> 32
}

/// Whether `peer` has metadata from before the last quorum recovery that `image` knows.
pub(super) fn predates_recovery(image: &Image, peer: &Hello) -> bool {
    let (ours, theirs) = (image.operations.recovery_id(), peer.recovery.unwrap_or(0));
    peer.metadata.is_some() && is_earlier(theirs, ours)
}

/// The frame with which to reject a connection that claims membership, and its text.
pub(super) fn rejection(image: &Image, peer: &Hello) -> Option<(FrameKind, String)> {
    if !peer.purpose.requires_membership() {
        return None;
    }
    if image.is_removed(peer.node) {
        return Some((FrameKind::Removed, String::new()));
    }
    if predates_recovery(image, peer) {
        return Some((FrameKind::Recovered, String::new()));
    }
    let differs = peer.recovery.unwrap_or(0) != image.operations.recovery_id();
    differs.then(|| {
        (
            FrameKind::Rejection,
            recovered_twice(image.node_id, peer.node),
        )
    })
}

/// Why a node that has just been recovered must not start while `peer` runs, unless its data directory is merely an older copy.
pub(super) fn recovery_conflict(local: &Hello, peer: &Hello) -> Option<String> {
    let (ours, theirs) = (local.recovery?, peer.recovery.unwrap_or(0));
    if is_earlier(theirs, ours) {
        return Some(format!(
            "node {0} is running with metadata from before `millrace cluster recover --write`. Stop node {0}, start this node, and start \
             node {0} once this node serves",
            peer.node
        ));
    }
    (theirs != ours).then(|| recovered_twice(local.node, peer.node))
}

fn recovered_twice(local: NodeId, peer: NodeId) -> String {
    format!(
        "the metadata of nodes {local} and {peer} is not from the same `millrace cluster recover --write`. If it was run on both, stop the \
         one with the older metadata, move its file meta/metadata away, and start it with --cluster-seeds: its partitions are kept"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::hello::Purpose;
    use millrace_meta::operations::QuorumRecovery;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::sync::Arc;

    #[test]
    fn node_of_another_recovery_is_rejected() {
        const OURS: u64 = 1 << 32 | 7;
        let mut image = Image::new("cluster".to_string(), NodeId(1), Arc::default()).unwrap();
        Arc::make_mut(&mut image.operations).recovery = Some(QuorumRecovery {
            id: OURS,
            awaited: [].into(),
        });
        let mut peer = Sim::new(1, SimConfig::default())
            .block_on(async { Hello::new(NodeId(2), "directory".to_string(), 1, Vec::new()) });
        peer.purpose = Purpose::Metadata;
        let mut is_rejected = |recovery| {
            peer.recovery = Some(recovery);
            rejection(&image, &peer).is_some()
        };
        assert!(!is_rejected(OURS) && is_rejected(OURS + 1));
    }
}

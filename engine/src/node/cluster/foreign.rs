//! Detects a node whose seeds or address belong to another cluster.
//!
//! The usual cause is a member that was restarted with an empty disk and without seeds, and so
//! bootstrapped a cluster of its own. Clients would write to it as if it were still the member, and
//! neither cluster can take over the other's records. A single-node cluster therefore stops. A
//! member of a larger cluster only logs the conflict.
//!
//! The same applies to a node that is restored from a backup taken while it was the only member: it
//! has the cluster's ID, but would run as a separate single-node cluster.

use super::Cluster;
use super::removal;
use crate::node::start::StartError;
use crate::peers::PeerError;
use crate::peers::hello::{Hello, Purpose};
use millrace_meta::MetaHandle;
use millrace_rt::{self as rt, Class, dns};
use std::rc::Rc;

/// A seed's address, and its response to the handshake.
type SeedResponse = (String, Result<Hello, PeerError>);

fn first_rejection(responses: &[SeedResponse]) -> Option<String> {
    responses
        .iter()
        .find_map(|(seed, response)| match response {
            Err(PeerError::Rejected(why)) => Some(format!("{seed} rejected this node: {why}")),
            _ => None,
        })
}

impl Cluster {
    /// Checks that no seed belongs to another cluster.
    ///
    /// # Errors
    /// This node is the only member in its metadata, and a seed belongs to another cluster or is another member of the same one.
    pub(super) async fn check_seeds(self: &Rc<Self>, meta: &MetaHandle) -> Result<(), StartError> {
        if !meta.is_alone() {
            let this = self.clone();
            rt::spawn(Class::Background, async move {
                if let Some(rejection) = first_rejection(&this.probe_seeds().await) {
                    tracing::warn!("{rejection}. Check --cluster-seeds");
                }
            });
            return Ok(());
        }
        let responses = self.probe_seeds().await;
        for (seed, response) in &responses {
            // Without its handshake, a stale backup would go unnoticed.
            if let Err(error @ PeerError::OldRelease(_)) = response {
                return Err(StartError::Refused(format!("{seed}: {error}")));
            }
        }
        let mut peers = responses.iter().filter_map(|(_, r)| r.as_ref().ok());
        if let Some(why) = peers.find_map(|peer| self.stale_backup_error(peer)) {
            return Err(StartError::Refused(why));
        }
        match first_rejection(&responses) {
            Some(rejection) => Err(StartError::Refused(format!(
                "{rejection}. To join that cluster without this node's records, start with an empty --data-dir; to keep \
                 them, correct --cluster-seeds or empty the other nodes"
            ))),
            None => Ok(()),
        }
    }

    async fn probe_seeds(&self) -> Vec<SeedResponse> {
        let (dialer, seeds) = (self.dialer(), &self.config.seeds);
        let calls = seeds.iter().map(async |seed| {
            let response = dialer.connect(seed, Purpose::Greeting).await;
            (seed.clone(), response.map(|link| link.peer))
        });
        rt::join_all(calls).await
    }

    /// For a node that is alone in its metadata: the reason to stop if `peer` is another member of the same cluster.
    fn stale_backup_error(&self, peer: &Hello) -> Option<String> {
        let local = self.hello.borrow();
        let is_member =
            peer.cluster.is_some() && peer.cluster == local.cluster && peer.node != local.node;
        is_member.then(|| {
            removal::recovery_conflict(&local, peer).unwrap_or_else(|| {
                format!(
                    "this data directory is an older copy, from before node {} joined the cluster. Put the newest directory back, or \
                     start with an empty --data-dir and --cluster-seeds",
                    peer.node
                )
            })
        })
    }

    /// Whether `peer` dialed this node's own address as a member of its quorum, and not another member whose IP address this machine has
    /// taken over.
    pub(super) fn is_dialed_as_member(&self, peer: &Hello) -> bool {
        let callee = peer.callee.as_ref();
        peer.purpose == Purpose::Metadata
            && callee.is_none_or(|callee| dns::is_same(&callee.address, &self.config.address))
    }

    /// Stops a single-node cluster if `peer` expects a member at this address: `peer` belongs to another cluster, or this node was restored
    /// from a backup that predates `peer`.
    pub(super) fn stop_if_foreign_member(&self, meta: &MetaHandle, peer: &Hello) {
        if !self.is_dialed_as_member(peer) || !meta.is_alone() {
            return;
        }
        if let Some(why) = self.stale_backup_error(peer) {
            return self.on_rejected.call(&why);
        }
        let ours = &meta.image().cluster_id;
        let Some(theirs) = peer.cluster.as_ref().filter(|theirs| *theirs != ours) else {
            return;
        };
        self.on_rejected.call(&format!(
            "node {} of cluster {theirs} has a member at {}, but this data directory belongs to the single-node cluster {ours}. \
             To join {theirs}, start with an empty --data-dir and its --cluster-seeds; to keep this cluster, choose another --peer-listen",
            peer.node, self.config.address
        ));
    }
}

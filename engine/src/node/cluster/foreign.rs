//! Detects a node whose seeds or address belong to another cluster.
//!
//! The usual cause is a member that was restarted with an empty disk and without seeds, and so
//! bootstrapped a cluster of its own. Clients would write to it as if it were still the member, and
//! neither cluster can take over the other's records. A single-node cluster therefore stops. A
//! member of a larger cluster only logs the conflict.

use super::Cluster;
use crate::meta::MetaHandle;
use crate::node::start::StartError;
use crate::peers::hello::{Hello, Purpose};
use crate::peers::LinkError;
use crate::plant::{self, Plant};
use crate::rt::{self, dns, Class};
use std::rc::Rc;

impl Cluster {
    /// Checks that no seed belongs to another cluster.
    ///
    /// # Errors
    /// One does, and this node is the only member of its own.
    pub(super) async fn check_seeds(self: &Rc<Self>, meta: &MetaHandle) -> Result<(), StartError> {
        if !meta.is_alone() {
            let this = self.clone();
            rt::spawn(Class::Background, async move {
                if let Some(rejection) = this.seed_rejection().await {
                    tracing::warn!("{rejection}. Check --cluster-seeds");
                }
            });
            return Ok(());
        }
        match self.seed_rejection().await {
            Some(rejection) if !plant::active(Plant::ForeignSeedIgnored) => {
                Err(StartError::Refused(format!(
                    "{rejection}. To join that cluster, start with an empty --data-dir"
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Greets all seeds and describes the first rejection.
    async fn seed_rejection(&self) -> Option<String> {
        let caller = self.caller();
        let seeds = self.config.seeds.iter();
        let calls = seeds
            .clone()
            .map(|seed| caller.call(seed, Purpose::Greeting));
        let responses = rt::join_all(calls).await;
        seeds
            .zip(responses)
            .find_map(|(seed, response)| match response {
                Err(LinkError::Refused(why)) => Some(format!("{seed} rejected this node: {why}")),
                _ => None,
            })
    }

    /// Whether `peer` has a member under this node's own name, and not merely at an IP address that this machine has taken over.
    pub(super) fn is_dialed_as_member(&self, peer: &Hello) -> bool {
        let callee = peer.callee.as_ref();
        peer.purpose == Purpose::Metadata
            && callee.is_none_or(|callee| dns::is_same(&callee.address, &self.config.address))
    }

    /// Stops a single-node cluster if `peer` belongs to another cluster that has a member at this address.
    pub(super) fn stop_if_foreign_member(&self, meta: &MetaHandle, peer: &Hello) {
        let ours = &meta.image().cluster_id;
        let Some(theirs) = peer.cluster.as_ref().filter(|theirs| *theirs != ours) else {
            return;
        };
        if self.is_dialed_as_member(peer)
            && meta.is_alone()
            && !plant::active(Plant::ForeignMemberIgnored)
        {
            self.on_rejected.call(&format!(
                "node {} of cluster {theirs} has a member at {}, but this data directory belongs to the single-node cluster {ours}. \
                 To join {theirs}, start with an empty --data-dir and its --cluster-seeds; to keep this cluster, choose another --peer-listen",
                peer.node, self.config.address
            ));
        }
    }
}

//! Handles two data directories, or two copies of one, that claim the same node ID.
//!
//! Copies of one directory share a Raft ID and would vote twice, so only one of them may run. A
//! directory that was replaced may take its place again, as a new member that keeps its partitions.

use super::Cluster;
use crate::node::start::StartError;
use crate::peers::Dialer;
use crate::peers::hello::{ClusterView, Hello, Purpose};
use futures_lite::future::or;
use millrace_meta::{Image, MetaHandle};
use millrace_rt as rt;
use std::cell::RefCell;

/// The status of this node's data directory in the cluster.
#[derive(PartialEq, Eq)]
pub(super) enum DirectoryStatus {
    /// No member has reported a replacement.
    Current,
    Replaced,
}

impl Cluster {
    /// Checks the stored metadata against the cluster, before this node takes part in the quorum.
    ///
    /// # Errors
    /// Another process runs with a copy of this directory.
    pub(super) async fn check_directory(
        &self,
        meta: &MetaHandle,
    ) -> Result<DirectoryStatus, StartError> {
        let image = meta.image();
        let mut local = self.hello();
        // The members must not redirect their connections to what may be a copy.
        (local.address, local.metadata) = (None, Some(meta.position()));
        let dialer = Dialer::new(local.clone(), self.peer_identity.clone());
        let view = first_view(&dialer, &self.contact_addresses(&image)).await;
        let stored = image.member(local.node);
        let reported = view
            .as_ref()
            .and_then(|view| view.addresses.get(&local.node));
        let stored = stored.map(|member| &member.address);
        let mut previous: Vec<String> = stored.into_iter().chain(reported).cloned().collect();
        previous.dedup();
        for (address, response) in previous.iter().zip(dialer.probe_all(&previous).await) {
            let is_copy = response.is_ok_and(|them| {
                them.directory == local.directory && them.incarnation != local.incarnation
            });
            if is_copy {
                return Err(StartError::Refused(format!(
                    "node {} is running at {address} with a copy of this data directory. Stop that node first, or empty this \
                     directory to add a new node",
                    local.node
                )));
            }
        }
        let is_replaced = view.is_some_and(|view| view.is_replaced);
        Ok(if is_replaced {
            DirectoryStatus::Replaced
        } else {
            DirectoryStatus::Current
        })
    }
}

/// The view of the first member that responds, so that an unreachable one does not delay the startup.
async fn first_view(dialer: &Dialer, addresses: &[String]) -> Option<ClusterView> {
    let (found, view) = (&rt::Notify::new(), &RefCell::new(None));
    let greetings = addresses.iter().map(|address| async move {
        match dialer.connect(address, Purpose::Greeting).await {
            Ok(link) if link.peer.view.is_some() => {
                view.replace(link.peer.view);
                found.notify_all();
            }
            Ok(_) => tracing::debug!(address, "node is starting"),
            Err(error) => tracing::debug!(address, %error, "inter-node handshake failed"),
        }
    });
    let all_ended = async { drop(rt::join_all(greetings).await) };
    or(found.notified(), all_ended).await;
    view.take()
}

/// Whether a later startup of the same node has registered since this one did. Decidable from feature level 1 on.
pub(super) fn is_superseded(image: &Image, them: &Hello) -> bool {
    let peer = image.broker(them.node).and_then(|b| b.peer.as_ref());
    let later = peer.filter(|peer| peer.incarnation != them.incarnation);
    let versions = later
        .and_then(|peer| peer.metadata_version)
        .zip(them.registered_at);
    versions.is_some_and(|(later, own)| later >= own)
}

//! Admits a node that has no metadata, as a new member or in place of an existing one.
//!
//! A replacement removes the predecessor's Raft ID and its vote before the new node, which gets a fresh ID, can vote. It is therefore only
//! proposed while the predecessor is silent and the other voters have a quorum by themselves.

use super::Cluster;
use crate::peers::PeerWriter;
use crate::peers::frame::{self, FrameKind};
use crate::peers::hello::{Hello, JoinRequest};
use millrace_meta::controller::SESSION_MS;
use millrace_meta::{ApplyError, Image, MetaError, MetaHandle, QuorumMember, QuorumRole};
use millrace_rt as rt;
use std::io;
use std::time::Duration;

/// Pause before retrying the admission of a node whose predecessor may still be running.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Responds to a request to join with a metadata snapshot or a rejection.
    pub(super) async fn handle_join(
        &self,
        meta: &MetaHandle,
        peer: &Hello,
        joining: &JoinRequest,
        write: &mut PeerWriter,
    ) -> io::Result<()> {
        let error = match self.admit(meta, peer, joining).await {
            Ok(snapshot) => return frame::write_long(write, FrameKind::Metadata, &snapshot).await,
            Err(MetaError::Refused(error)) => error,
            // The node retries, with this seed or another.
            Err(error) => {
                tracing::debug!(node = %peer.node, %error, "cannot handle a node's request to join right now");
                return Ok(());
            }
        };
        let image = meta.image();
        let known = image.member(peer.node);
        let why = match (&error, known) {
            (ApplyError::NodeRuns(node), Some(running)) if running.directory == peer.directory => {
                format!(
                    "node {node} is running at {} with a copy of this data directory. If this is a restored backup, check that it is \
                 this node's own",
                    running.address
                )
            }
            (ApplyError::NodeRuns(node), Some(running)) => format!(
                "node {node} is running at {} with another data directory, so {} cannot take its place. Stop that node \
                 first, or give this one its own addresses and an unused --node-id",
                running.address, joining.address
            ),
            _ => error.to_string(),
        };
        tracing::warn!(node = %peer.node, why, "rejected a node's request to join");
        frame::write(write, FrameKind::Rejection, why.as_bytes(), &[]).await
    }

    async fn admit(
        &self,
        meta: &MetaHandle,
        peer: &Hello,
        joining: &JoinRequest,
    ) -> Result<Vec<u8>, MetaError> {
        let member = QuorumMember {
            node: peer.node,
            raft: joining.raft,
            directory: peer.directory.clone(),
            address: joining.address.clone(),
            seat: QuorumRole::Invited,
        };
        let mut first_rejected = None;
        loop {
            let admitted = async {
                self.check_replacement(&meta.image(), peer, joining)?;
                let (gives_up, level) = (joining.gives_up, peer.feature_level_max);
                meta.admit(member.clone(), gives_up, joining.is_picked, level)
                    .await
            };
            // The controller fences the previous incarnation after a session timeout. The timeout starts with the controller's election,
            // which after an outage may be seconds after this request.
            let mut may_retry = || {
                let since = *first_rejected.get_or_insert_with(rt::now);
                rt::now() - since < Duration::from_millis(2 * SESSION_MS)
            };
            match admitted.await {
                Err(MetaError::Refused(ApplyError::NodeRuns(_))) if may_retry() => {
                    rt::sleep(RETRY_INTERVAL).await;
                }
                admitted => return admitted,
            }
        }
    }

    /// Checks that the member with this node's ID, if there is one, can be removed from the quorum now.
    fn check_replacement(
        &self,
        image: &Image,
        peer: &Hello,
        joining: &JoinRequest,
    ) -> Result<(), MetaError> {
        let predecessor = image.member(peer.node);
        // An automatically chosen ID never replaces another directory, and a repeated request replaces nothing.
        let Some(predecessor) =
            predecessor.filter(|m| !joining.is_picked && m.raft != joining.raft)
        else {
            return Ok(());
        };
        let is_live = |node| node == image.node_id || self.peers.live_incarnation(node).is_some();
        if is_live(peer.node) {
            return Err(MetaError::Refused(ApplyError::NodeRuns(predecessor.node)));
        }
        // A proposal outlives its request. The predecessor could return and cast the vote that commits its own removal.
        let voters = image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
        let remaining = voters.clone().filter(|m| m.node != peer.node);
        let has_quorum = 2 * remaining.filter(|m| is_live(m.node)).count() > voters.count();
        if has_quorum {
            Ok(())
        } else {
            Err(MetaError::NotLeader)
        }
    }
}

//! Keeps nodes that were restored from an old copy of their data directory out of the metadata quorum.
//!
//! The remedy for such a node is to rejoin with a new Raft ID, which takes a working quorum. It is
//! therefore rejected only while there is a leader, and is otherwise made to wait for one. If no
//! leader can be elected without the voters that are old copies, as after restoring all
//! nodes from backups taken in turn, they are admitted: nothing newer is left to protect. The same
//! goes if the other voters stay offline, since the cluster would otherwise never start again.

use super::Cluster;
use crate::injected_bug::InjectedBug;
use crate::meta::{MetaHandle, QuorumRole, Staleness};
use crate::peers::hello::Hello;
use crate::rt::{self, Mono};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an old copy waits for a quorum to form without it.
const QUORUM_WAIT: Duration = Duration::from_secs(60);

/// What to do with a metadata connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    Accept,
    /// Close the connection. The other node retries.
    Defer,
    Reject(Staleness),
}

/// The members that were last seen with an old copy, by node ID.
pub(super) type OldCopies = RefCell<BTreeMap<i32, OldCopy>>;

pub(super) struct OldCopy {
    incarnation: u64,
    first_seen: Mono,
    is_admitted: bool,
}

impl Cluster {
    /// Decides whether Raft messages may be exchanged with a member. A Raft ID that was removed is rejected with or without a leader.
    pub(super) fn check_admission(&self, meta: &MetaHandle, peer: &Hello) -> Admission {
        meta.on_handshake(peer.node, peer.metadata);
        let mut copies = self.old_copies.borrow_mut();
        let staleness = match peer
            .metadata
            .and_then(|at| meta.staleness_of(peer.node, at))
        {
            None => {
                copies.remove(&peer.node);
                return Admission::Accept;
            }
            Some(Staleness::Removed) => return Admission::Reject(Staleness::Removed),
            Some(truncated) => truncated,
        };
        match copies
            .get(&peer.node)
            .filter(|copy| copy.incarnation == peer.incarnation)
        {
            Some(copy) if copy.is_admitted => return Admission::Accept,
            Some(_) => {}
            None => {
                tracing::warn!(
                    node = peer.node,
                    "node started from an older copy of its data directory. Start the other voters: if no quorum forms \
                     without that node within {} s, it is admitted at the risk of data loss",
                    QUORUM_WAIT.as_secs()
                );
                let copy = OldCopy {
                    incarnation: peer.incarnation,
                    first_seen: rt::now(),
                    is_admitted: false,
                };
                copies.insert(peer.node, copy);
            }
        }
        if meta.leader().is_some_and(|leader| leader != peer.node) {
            return Admission::Reject(staleness);
        }
        let image = meta.image();
        let voters = image
            .members
            .iter()
            .filter(|member| member.seat == QuorumRole::Voter);
        let is_excluded = |node| copies.get(&node).is_some_and(|copy| !copy.is_admitted);
        let remaining = voters
            .clone()
            .filter(|voter| !is_excluded(voter.node))
            .count();
        let may_form_quorum = 2 * remaining > voters.count()
            && rt::now() - copies[&peer.node].first_seen < QUORUM_WAIT;
        if may_form_quorum || InjectedBug::OldMajorityLockedOut.is_active() {
            return Admission::Defer;
        }
        tracing::warn!(
            nodes = ?copies.keys(),
            "possible data loss: admitting older copies of data directories, because no quorum can form without them"
        );
        copies.values_mut().for_each(|copy| copy.is_admitted = true);
        Admission::Accept
    }
}

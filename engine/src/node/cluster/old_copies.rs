//! Keeps nodes that were restored from an old copy of their data directory out of the metadata quorum.
//!
//! The remedy for such a node is to rejoin with a new Raft ID, which takes a working quorum. It is
//! therefore rejected only while there is a leader, and is otherwise made to wait for one. If no
//! leader can be elected without the voters that are old copies, as after restoring all
//! nodes from backups taken in turn, they are admitted: nothing newer is left to protect. The same
//! goes if the other voters stay offline, since the cluster would otherwise never start again.
//!
//! The member with the newest metadata, voter or not, makes that decision once all members have reported. Handshakes spread it, and the
//! others install that member's metadata before they elect a leader.

use super::Cluster;
use crate::peers::hello::Hello;
use millrace_meta::{Image, MetaError, MetaHandle, QuorumRole, Staleness, schema_ids};
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an old copy waits for a quorum to form without it.
const QUORUM_WAIT: Duration = Duration::from_secs(60);
/// How long a node leaves the decision to one with newer metadata, which may start later and then wait itself.
const NEWEST_WAIT: Duration = QUORUM_WAIT.saturating_mul(3);

/// What to do with a metadata connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    Accept,
    /// Close the connection. The other node retries.
    Defer,
    Reject(Staleness),
}

/// The metadata files that the other members last announced, by node ID.
pub(super) type MemberFiles = RefCell<BTreeMap<NodeId, MemberFile>>;

pub(super) struct MemberFile {
    incarnation: u64,
    version: u64,
    /// Since when the file is known to be an old copy.
    old_since: Option<Mono>,
}

impl Cluster {
    /// Decides whether Raft messages may be exchanged with a member. A Raft ID that was removed is rejected with or without a leader.
    pub(super) fn check_admission(&self, meta: &MetaHandle, peer: &Hello) -> Admission {
        meta.on_handshake(peer.node, peer.metadata);
        let restored_at = self.hello.borrow().restored_at.max(peer.restored_at);
        self.hello.borrow_mut().restored_at = restored_at;
        let staleness = peer
            .metadata
            .and_then(|at| meta.staleness_of(peer.node, at));
        let waited = self.record_file(peer, matches!(staleness, Some(Staleness::Truncated { .. })));
        let registered = match staleness {
            None => return Admission::Accept,
            Some(Staleness::Removed) => return Admission::Reject(Staleness::Removed),
            Some(Staleness::Truncated { registered }) => registered,
        };
        let version = meta.position().version;
        if let Some(restored_at) = restored_at.filter(|at| registered <= *at) {
            // Old copies must not form a quorum among themselves.
            return if version >= restored_at || waited >= NEWEST_WAIT {
                Admission::Accept
            } else {
                Admission::Defer
            };
        }
        if meta.leader().is_some_and(|leader| leader != peer.node) {
            return Admission::Reject(Staleness::Truncated { registered });
        }
        if self.is_restore_due(&meta.image(), waited) {
            tracing::warn!(
                version,
                "possible data loss: admitting older copies of data directories; the cluster continues from this node's metadata"
            );
            self.hello.borrow_mut().restored_at = Some(version);
            self.reconnect_all();
        }
        Admission::Defer
    }

    /// Skips the schema IDs that a restore may have forgotten. Every restored node does so before it serves, so that none can issue an
    /// ID first. `registered` is the metadata version with which the node last started, so its next restart skips once more.
    ///
    /// # Errors
    /// Only those that are worth a retry. No other error keeps a restored cluster from starting.
    pub(super) async fn skip_forgotten_schema_ids(
        &self,
        meta: &MetaHandle,
        registered: Option<u64>,
    ) -> Result<(), MetaError> {
        let restored_at = self.hello.borrow().restored_at;
        if registered.zip(restored_at).is_none_or(|(own, at)| own > at) {
            return Ok(());
        }
        let commands = schema_ids::skip_commands(&meta.image());
        for command in commands {
            match meta.propose(command).await {
                Ok(_) => {}
                Err(error @ (MetaError::NotLeader | MetaError::Short(_))) => return Err(error),
                Err(error) => {
                    tracing::error!(%error, "cannot skip schema IDs after the restore; raise highest.schema.id of _schemas");
                }
            }
        }
        Ok(())
    }

    /// Returns for how long the member's file has been known to be an old copy.
    fn record_file(&self, peer: &Hello, is_old: bool) -> Duration {
        let mut files = self.member_files.borrow_mut();
        let known = files
            .get(&peer.node)
            .filter(|file| file.incarnation == peer.incarnation);
        let known_since = known.and_then(|file| file.old_since);
        if is_old && known_since.is_none() {
            tracing::warn!(
                node = %peer.node,
                "node started from an older copy of its data directory. Start all other nodes: if no quorum forms \
                 without that node within {} s, it is admitted at the risk of data loss",
                QUORUM_WAIT.as_secs()
            );
        }
        let since = known_since.unwrap_or_else(rt::now);
        let file = MemberFile {
            incarnation: peer.incarnation,
            version: peer.metadata.map_or(0, |at| at.version),
            old_since: is_old.then_some(since),
        };
        files.insert(peer.node, file);
        rt::now() - since
    }

    /// Whether the cluster has to continue from this node's metadata, after an old copy has waited this long for a leader.
    fn is_restore_due(&self, image: &Image, waited: Duration) -> bool {
        let files = self.member_files.borrow();
        let others = || {
            let members = image.other_members();
            members
                .filter(|m| m.seat != QuorumRole::Invited)
                .map(|m| m.node)
        };
        if others()
            .filter_map(|node| files.get(&node))
            .any(|file| file.version > image.version)
        {
            return waited >= NEWEST_WAIT;
        }
        let is_old = |node: NodeId| {
            files
                .get(&node)
                .is_some_and(|file| file.old_since.is_some())
        };
        let voters = || image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
        let may_form_quorum = 2 * voters().filter(|m| !is_old(m.node)).count() > voters().count();
        let is_restored = !may_form_quorum || others().all(is_old);
        waited >= QUORUM_WAIT || (is_restored && others().all(|node| files.contains_key(&node)))
    }

    /// Whether an admitted member needs this node's metadata before it takes part in an election.
    pub(super) fn needs_offer(&self, meta: &MetaHandle, peer: &Hello) -> bool {
        let image = meta.image();
        let Some((_, last)) = peer.metadata.map(|at| at.last_entry) else {
            return false;
        };
        let is_voter = |node| {
            image
                .member(node)
                .is_some_and(|m| m.seat == QuorumRole::Voter)
        };
        let restored_at = self.hello.borrow().restored_at;
        let predates_restore = restored_at.is_some_and(|at| last < at && at <= image.version);
        // Snapshots of running nodes are not recognized as old copies.
        let trails_observer =
            last < image.version && is_voter(peer.node) && !is_voter(image.node_id);
        meta.leader().is_none() && (predates_restore || trails_observer)
    }
}

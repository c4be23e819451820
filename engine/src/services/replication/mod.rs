//! Replicates partitions between the nodes of a cluster.
//!
//! A follower shard opens one stream to each leader shard, for all partitions that the two share, and subscribes to each partition
//! with its log end offset. The leader checks that offset against its leader epoch history, then pushes the records that follow, in
//! order, as soon as its own flush of them starts. A follower may therefore be ahead of the leader's durable end, but the high watermark
//! never is.
//!
//! A follower acknowledges only records that are durable and contiguous with all that it acknowledged earlier in the leader epoch.
//! With `write.caching`, records are sent at once, and the follower also reports their append: see [`crate::replica::cached_acks`].

mod catch_up;
mod completion;
mod discards;
mod evidence;
mod followed;
mod follower;
pub(crate) mod handover;
mod handshake;
mod health;
mod isolation;
mod isr;
mod lag;
mod leader;
mod offline;
mod report;
mod stall_fence;
mod subscriptions;
#[cfg(test)]
mod testing;
mod trailing;
mod verification;
mod watched;
mod wire;

use crate::peers::frame::{self, FrameKind};
use crate::peers::hello::Hello;
use crate::peers::{Dialer, PeerWriter};
use crate::shard::Shard;
use catch_up::PacerState;
use discards::DiscardsState;
use followed::Followed;
pub use health::ReplicationHealth;
pub(crate) use health::cannot_serve;
use isr::{IsrMaintainer, IsrRequests};
use millrace_meta::unreplicated::Unreplicated;
use millrace_rt::{self as rt, Class, Notify};
use millrace_types::node_id::NodeId;
pub use report::NodeReport;
use stall_fence::StallFence;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

#[derive(Default)]
pub struct ReplicationState {
    /// Opens connections to other nodes. `None` before [`Replication::start`], and in a single-node cluster.
    dialer: RefCell<Option<Dialer>>,
    followed: RefCell<Followed>,
    discards: DiscardsState,
    pacer: PacerState,
    isr_requests: IsrRequests,
    /// Nodes whose connection has just broken, and that the controller has not fenced yet.
    disconnected_nodes: RefCell<BTreeSet<NodeId>>,
    /// This node has had no contact with a controller for a session timeout.
    is_isolated: Cell<bool>,
    /// A broken link or a stalled disk keeps this node from following a controller, even if Raft still names one.
    is_detached: Cell<bool>,
    sent_bytes: Cell<u64>,
    stall_fence: RefCell<StallFence>,
    /// The followers that lagged behind `acks=1` records at the last lag check.
    unreplicated: RefCell<Unreplicated>,
    /// Incremented whenever the streams have to review their subscriptions: after a metadata change, a truncation or a reset, and
    /// periodically while a replica needs repair.
    roles_version: Cell<u64>,
    /// Notified when `roles_version` changes, or the shard stops.
    changed: Notify,
}

/// A shard's replication service.
#[derive(Clone)]
pub struct Replication {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn replication(self: &Rc<Self>) -> Replication {
        Replication {
            shard: self.clone(),
        }
    }
}

/// Sends a frame with `items`, unless there are none.
async fn write_items<T: wire::Item>(
    write: &mut PeerWriter,
    kind: FrameKind,
    items: &[T],
) -> io::Result<()> {
    if items.is_empty() {
        return Ok(());
    }
    frame::write(write, kind, &wire::encode(items), &[]).await
}

impl Replication {
    fn state(&self) -> &ReplicationState {
        self.shard.states.get()
    }

    /// Starts replication. `dialer` opens connections on behalf of this node.
    pub(crate) fn start(&self, dialer: Dialer) {
        let dialer = dialer.with_batch_bytes_max(self.shard.journal.payload_bytes_max());
        assert!(
            self.state().dialer.borrow().is_none(),
            "replication was started twice"
        );
        *self.state().dialer.borrow_mut() = Some(dialer);
        rt::spawn(Class::Replication, IsrMaintainer::new(self.clone()).run());
        self.review_all();
    }

    /// Adds a node to [`Replication::disconnected_nodes`], or removes it.
    pub(crate) fn set_disconnected(&self, node: NodeId, is_disconnected: bool) {
        let mut disconnected = self.state().disconnected_nodes.borrow_mut();
        if is_disconnected {
            disconnected.insert(node)
        } else {
            disconnected.remove(&node)
        };
    }

    /// Nodes whose connection has just broken. They are probably dead, but the metadata may still list them as leaders.
    pub(crate) fn disconnected_nodes(&self) -> Vec<NodeId> {
        self.state()
            .disconnected_nodes
            .borrow()
            .iter()
            .copied()
            .collect()
    }

    /// Whether this node has had no contact with a controller for a session timeout.
    pub(crate) fn is_isolated(&self) -> bool {
        self.state().is_isolated.get() || self.state().is_detached.get()
    }

    /// Records whether this node has lost contact with the controller.
    pub(crate) fn set_isolated(&self, is_isolated: bool) {
        self.state().is_isolated.set(is_isolated);
        self.apply_isolation();
    }

    /// The record bytes sent to followers so far.
    pub(crate) fn sent_bytes(&self) -> u64 {
        self.state().sent_bytes.get()
    }

    fn count_sent(&self, bytes: usize) {
        self.state().sent_bytes.update(|sum| sum + bytes as u64);
    }

    /// Called periodically. Repeats the isolation, because ISR maintenance may be blocked on a proposal.
    pub(crate) fn set_detached(&self, is_detached: bool) {
        if self.state().is_detached.replace(is_detached) || is_detached {
            self.apply_isolation();
        }
    }

    fn apply_isolation(&self) {
        self.state().isr_requests.request_check();
        if self.is_isolated() {
            isolation::on_isolated(&self.shard);
        } else {
            let all = self.shard.partitions().replicas();
            all.iter().for_each(|replica| replica.set_isolated(false));
        }
    }

    /// Resolves once the node at the other end of a stream has registered a later incarnation. If its previous machine has
    /// vanished, TCP would take minutes to report that.
    async fn until_restarted(&self, peer: &Hello) -> io::Result<()> {
        let registered = || self.shard.borrow_image().incarnation(peer.node);
        // This shard's image may be older than the peer's registration.
        let known_incarnations = [registered(), Some(peer.incarnation)];
        loop {
            let changed = self.state().changed.notified();
            if !known_incarnations.contains(&registered()) {
                return Ok(());
            }
            changed.await;
        }
    }

    /// Wakes the replication tasks so that they notice a shutdown.
    pub(crate) fn wake(&self) {
        self.state().changed.notify_all();
    }
}

//! Outbound connections to the other members, which carry Raft messages and heartbeats.
//!
//! Messages that cannot be delivered are dropped, and Raft is told that the member is unreachable.

use super::old_copies::Admission;
use super::{Cluster, now_ms};
use crate::peers::frame::{self, FrameKind};
use crate::peers::heartbeat::Heartbeat;
use crate::peers::hello::{Hello, Purpose};
use crate::peers::{self, PeerConnection, PeerError};
use crate::services::partitions::DiskSpaceBoard;
use crate::shard::peer_board::PeerBoard;
use futures_lite::future::or;
use millrace_meta::{Image, MetaHandle, RaftTransport};
use millrace_rt::{self as rt, Class, Mono, Notify};
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Bounds of the exponential reconnect backoff.
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(20);
pub(super) const RECONNECT_BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Backoff after a connection broke. The process is probably dead, which a refused connection confirms at once.
const BACKOFF_AFTER_DISCONNECT: Duration = Duration::from_millis(1);
/// How long a node is avoided after its connection broke.
const DISCONNECT_GRACE: Duration = Duration::from_millis(500);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// One heartbeat in this interval exceeds a jumbo frame. A link that drops large packets, and so cannot replicate, then stops carrying
/// heartbeats too.
const MTU_PROBE_INTERVAL: Duration = Duration::from_secs(2);
const MTU_PROBE_BYTES: usize = 9_216;
/// How long a node may be unreachable before a warning is logged.
const UNREACHABLE_WARNING_DELAY: Duration = Duration::from_secs(1);
/// Messages queued per member. The oldest are dropped, and Raft resends them.
const QUEUED_MESSAGES_MAX: usize = 4_096;

/// The outbox of each member, by node ID.
pub(super) type Links = RefCell<BTreeMap<NodeId, Rc<Outbox>>>;

/// Messages to one member.
#[derive(Default)]
pub(super) struct Outbox {
    messages: RefCell<VecDeque<Vec<u8>>>,
    /// A heartbeat is due immediately.
    is_heartbeat_due: Cell<bool>,
    wake: Notify,
    /// The incarnation at the other end of the open connection.
    connected_to: Cell<Option<u64>>,
    /// Ends the connection, or the attempt to open one.
    reconnect: Notify,
}

impl Outbox {
    async fn until_reconnect<T>(
        &self,
        work: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let requested = self.reconnect.notified();
        or(work, async {
            requested.await;
            Err(PeerError::NoResponse)
        })
        .await
    }
}

impl RaftTransport for Cluster {
    fn send(&self, node: NodeId, message: Vec<u8>) {
        let links = self.links.borrow();
        let Some(outbox) = links.get(&node) else {
            return;
        };
        let mut messages = outbox.messages.borrow_mut();
        if messages.len() >= QUEUED_MESSAGES_MAX {
            messages.pop_front();
        }
        messages.push_back(message);
        outbox.wake.notify_all();
    }
}

impl Cluster {
    /// Connects to every member in the metadata, including those that join later.
    pub(super) fn connect_to_members(self: Rc<Self>, meta: &MetaHandle) {
        let handle = meta.clone();
        let previous = RefCell::new(meta.image().members.clone());
        meta.subscribe(move |image: &Arc<Image>| {
            let node_id = self.hello.borrow().node;
            let previous = previous.replace(image.members.clone());
            if image.is_removed(node_id) {
                self.on_removed();
            }
            for member in image.members.iter().filter(|member| member.node != node_id) {
                let before = previous.binary_search_by_key(&member.node, |m| m.node);
                if before.is_ok_and(|at| previous[at].directory != member.directory) {
                    self.addresses
                        .on_directory_change(member.node, &member.directory);
                }
                let mut links = self.links.borrow_mut();
                links.entry(member.node).or_insert_with(|| {
                    let outbox = Rc::new(Outbox::default());
                    let connection =
                        self.clone()
                            .run_connection(member.node, outbox.clone(), handle.clone());
                    rt::spawn(Class::Replication, connection);
                    outbox
                });
            }
        });
    }

    pub(super) fn has_all_links(&self) -> bool {
        let links = self.links.borrow();
        links.values().all(|link| link.connected_to.get().is_some())
    }

    /// Describes the members to which this node has no connection.
    pub(super) fn unreachable_members(&self, image: &Image) -> Vec<String> {
        let links = self.links.borrow();
        let is_down = |node| {
            links
                .get(&node)
                .is_some_and(|l| l.connected_to.get().is_none())
        };
        let members = image.members.iter().filter(|member| is_down(member.node));
        members
            .map(|m| {
                format!(
                    "node {} at {}",
                    m.node,
                    self.best_address(m.node, &m.address)
                )
            })
            .collect()
    }

    /// Reconnects to a member that has restarted or moved. If its previous machine has vanished, TCP would take minutes to
    /// report that.
    pub(super) fn reconnect_if_outdated(&self, peer: &Hello, has_moved: bool) {
        let Some(outbox) = self.links.borrow().get(&peer.node).cloned() else {
            return;
        };
        let connected_to = outbox.connected_to.get();
        let is_outdated = connected_to.map_or(has_moved, |other| other != peer.incarnation);
        if is_outdated {
            outbox.reconnect.notify_all();
        }
    }

    /// Repeats the handshake with every member.
    pub(super) fn reconnect_all(&self) {
        for outbox in self.links.borrow().values() {
            outbox.reconnect.notify_all();
        }
    }

    /// Sends heartbeats at once: after a node is lost, the controller elects only nodes that have sent one since.
    fn send_heartbeats_now(&self) {
        for outbox in self.links.borrow().values() {
            outbox.is_heartbeat_due.set(true);
            outbox.wake.notify_all();
        }
    }

    /// Steers clients away from a node whose connection broke, until the controller has had time to decide on it.
    async fn on_disconnect(self: Rc<Self>, node: NodeId) {
        self.notify_shards(move |replication| replication.set_disconnected(node, true));
        rt::sleep(DISCONNECT_GRACE).await;
        self.notify_shards(move |replication| replication.set_disconnected(node, false));
    }

    async fn run_connection(self: Rc<Self>, to: NodeId, outbox: Rc<Outbox>, meta: MetaHandle) {
        let mut backoff = RECONNECT_BACKOFF_MIN;
        let (mut has_warned, mut since) = (false, rt::now());
        loop {
            if meta.image().is_removed(to) {
                self.links.borrow_mut().remove(&to);
                self.member_files.borrow_mut().remove(&to);
                return self.peers.forget(to);
            }
            let address = peers::address_of(to, &meta.image()).unwrap_or_default();
            let dialer = self.dialer();
            let connecting = dialer.connect_to_node(to, &address, Purpose::Metadata);
            let ended = match outbox.until_reconnect(connecting).await {
                // The peer learns the reason when it connects to this node.
                Ok(link) if self.check_admission(&meta, &link.peer) != Admission::Accept => {
                    Err(PeerError::NoResponse)
                }
                Ok(link) => {
                    if has_warned {
                        tracing::info!(node = %to, "node is reachable again");
                    }
                    has_warned = false;
                    outbox.connected_to.set(Some(link.peer.incarnation));
                    let sending = async {
                        if self.needs_offer(&meta, &link.peer) {
                            let offer = meta.offer().await;
                            outbox.messages.borrow_mut().push_front(offer);
                        }
                        send_loop(link, &outbox, &self.space, &self.peers).await
                    };
                    let ended = outbox.until_reconnect(sending).await;
                    outbox.connected_to.set(None);
                    since = rt::now();
                    rt::spawn(Class::Replication, self.clone().on_disconnect(to));
                    backoff = BACKOFF_AFTER_DISCONNECT;
                    ended
                }
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                match error {
                    PeerError::Replaced(_) | PeerError::Superseded(_) | PeerError::Recovered => {
                        self.on_replaced(&error.to_string())
                    }
                    PeerError::Removed(_) => self.on_removed(),
                    _ => {}
                }
                if let PeerError::Stale(staleness) = error {
                    meta.report_stale(staleness);
                }
                if error.is_connection_refused() {
                    self.controller
                        .borrow_mut()
                        .on_connection_refused(to, now_ms());
                    self.peers.on_connection_refused(to);
                    meta.report_dead(to);
                    self.send_heartbeats_now();
                }
                // A node that is starting is briefly unreachable.
                if !has_warned && rt::now() - since > UNREACHABLE_WARNING_DELAY {
                    let address = self.best_address(to, &address);
                    tracing::warn!(node = %to, address, %error, "node is unreachable");
                    has_warned = true;
                }
            }
            outbox.messages.borrow_mut().clear();
            meta.report_unreachable(to);
            rt::sleep(backoff).await;
            backoff = (backoff * 2).clamp(RECONNECT_BACKOFF_MIN, RECONNECT_BACKOFF_MAX);
        }
    }
}

/// Sends queued messages and periodic heartbeats until the connection ends.
async fn send_loop(
    link: PeerConnection,
    outbox: &Outbox,
    space: &DiskSpaceBoard,
    peers: &PeerBoard,
) -> Result<(), PeerError> {
    let PeerConnection {
        mut read,
        mut write,
        peer,
    } = link;
    let sending = async {
        let mut last_heartbeat: Option<Mono> = None;
        let mut probe_at = rt::now();
        loop {
            let woken = outbox.wake.notified();
            let since_heartbeat = last_heartbeat.map_or(HEARTBEAT_INTERVAL, |at| rt::now() - at);
            // Send heartbeats even when other messages are flowing: only they report whether the disk is full.
            if outbox.is_heartbeat_due.take() || since_heartbeat >= HEARTBEAT_INTERVAL {
                last_heartbeat = Some(rt::now());
                let stats = write.stats().inspect_err(|error| {
                    tracing::debug!(node = %peer.node, %error, "cannot measure the link");
                });
                let heartbeat = Heartbeat {
                    wall_ms: rt::wall_ms(),
                    status: peers.status(),
                    awaits_stop_permit: peers.awaits_stop_permit(),
                    fitness: peers.fitness.report_for(peer.node, stats.ok()),
                };
                let mut bytes_min = 0;
                if rt::now() >= probe_at {
                    (bytes_min, probe_at) = (MTU_PROBE_BYTES, rt::now() + MTU_PROBE_INTERVAL);
                }
                let is_full = [u8::from(space.is_full())];
                frame::write(
                    &mut write,
                    FrameKind::Heartbeat,
                    &is_full,
                    &[&heartbeat.encode(bytes_min)],
                )
                .await?;
                continue;
            }
            let next = outbox.messages.borrow_mut().pop_front();
            match next {
                Some(message) => {
                    frame::write_long(&mut write, FrameKind::Metadata, &message).await?
                }
                None => {
                    let _woken_or_due =
                        rt::timeout(HEARTBEAT_INTERVAL - since_heartbeat, woken).await;
                }
            }
        }
    };
    // The peer sends nothing, but reading detects at once that its process has exited.
    let ended = async { frame::read(&mut read).await.map(|_| ()) };
    Ok(or(ended, sending).await?)
}

//! Accepts connections from other nodes, validates their handshakes and dispatches them by purpose.
//!
//! A node is treated as a member only if its data directory is the registered one. The exception is the metadata connection of a node with
//! newer metadata, since this node may have missed a disk replacement.

use super::duplicates::is_superseded;
use super::old_copies::Admission;
use super::{Cluster, now_ms, removal};
use crate::peers::frame::{self, Frame, FrameKind, Reassembler};
use crate::peers::heartbeat::Heartbeat;
use crate::peers::hello::{Hello, Purpose};
use crate::peers::{self, DetachedConnection, PeerConnection, PeerError, PeerReader};
use crate::shard::Shard;
use millrace_meta::{ApplyError, Image, MetaHandle, QuorumMember, upgrade};
use millrace_rt::{self as rt, Class, Listener, TcpStream};
use millrace_types::limits::PENDING_HANDSHAKES_MAX;
use millrace_types::node_id::NodeId;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(500);
/// Minimum time between log lines about misconfigured peers, which reconnect continuously.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How a handshake ends if the connection is not accepted.
enum Declined {
    /// Tells the peer why, with a frame of this kind.
    Reject(FrameKind, Vec<u8>),
    /// Closes the connection without a response. The peer retries.
    Defer,
}

impl Cluster {
    pub(super) async fn accept(self: Rc<Self>, listener: Listener) {
        loop {
            match listener.accept().await {
                Ok((stream, from)) => {
                    if self.pending_handshakes.get() >= PENDING_HANDSHAKES_MAX {
                        tracing::debug!(%from, "dropping inter-node connection: too many pending handshakes");
                        continue;
                    }
                    self.pending_handshakes
                        .set(self.pending_handshakes.get() + 1);
                    rt::spawn(Class::Replication, self.clone().handle_connection(stream));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept an inter-node connection; retrying");
                    rt::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn handle_connection(self: Rc<Self>, stream: TcpStream) {
        let from = stream.peer_addr();
        let accepted = peers::accept(stream, self.peer_identity.as_ref()).await;
        self.pending_handshakes
            .set(self.pending_handshakes.get() - 1);
        let served = match accepted {
            Ok(link) => {
                if self.peer_identity.is_some() && matches!(link.read, PeerReader::Plain(_)) {
                    self.log_throttled(|| {
                        tracing::info!(node = %link.peer.node, "accepted a node without a certificate because of --peer-identity-optional");
                    });
                }
                self.serve(link).await.map_err(PeerError::Io)
            }
            Err(error) => Err(error),
        };
        match served {
            Err(error) if error.is_certificate_error() => self.log_throttled(|| {
                let from = from.map_or_else(|_| String::new(), |from| format!(" from {from}"));
                tracing::warn!("inter-node connection{from} failed the certificate check: {error}");
            }),
            Err(error @ (PeerError::KafkaClient | PeerError::OldRelease(_))) => {
                self.log_throttled(|| {
                    let from = from.map_or_else(|_| String::new(), |from| format!(" from {from}"));
                    tracing::warn!("closed a connection{from}: {error}");
                })
            }
            Err(error) => tracing::debug!(?from, %error, "inter-node connection closed"),
            Ok(()) => {}
        }
    }

    fn log_throttled(&self, log: impl FnOnce()) {
        let last = self.last_logged.get();
        if last.is_none_or(|at| rt::now() - at > LOG_INTERVAL) {
            self.last_logged.set(Some(rt::now()));
            log();
        }
    }

    async fn serve(&self, mut link: PeerConnection) -> io::Result<()> {
        let meta = self.meta.borrow().clone();
        let (kind, response) = match self.handshake(meta.as_ref(), &link.peer) {
            Ok(local) => (FrameKind::Hello, local.encode()),
            Err(Declined::Reject(kind, why)) => (kind, why),
            Err(Declined::Defer) => return Ok(()),
        };
        frame::write(&mut link.write, kind, &response, &[]).await?;
        let (FrameKind::Hello, Some(meta)) = (kind, meta) else {
            return Ok(());
        };
        match link.peer.purpose {
            Purpose::Greeting => Ok(()),
            Purpose::Join(ref joining) => {
                self.handle_join(&meta, &link.peer, joining, &mut link.write)
                    .await
            }
            Purpose::Metadata => self.receive_metadata(&meta, link).await,
            Purpose::Records { shard }
            | Purpose::Questions { shard }
            | Purpose::CatchUp { shard, .. }
            | Purpose::Returning { shard } => self.move_to_shard(shard as usize, link),
        }
    }

    /// Validates the peer's handshake message, and returns this node's.
    fn handshake(&self, meta: Option<&MetaHandle>, peer: &Hello) -> Result<Hello, Declined> {
        let mut local = self.hello();
        let image = meta.map(MetaHandle::image);
        self.check_membership(meta, image.as_deref(), &local, peer)?;
        let is_greeting = peer.purpose == Purpose::Greeting;
        let (Some(meta), Some(image)) = (meta, image) else {
            // A node that has not opened its metadata serves only greetings.
            return is_greeting.then_some(local).ok_or(Declined::Defer);
        };
        check_directory(&image, &local, peer)?;
        if is_superseded(&image, peer) {
            return Err(Declined::Reject(FrameKind::Superseded, Vec::new()));
        }
        if is_greeting || peer.purpose == Purpose::Metadata {
            self.learn_address(&image, peer);
        }
        local.free_number = free_node_id(&image, peer);
        local.view = is_greeting.then(|| self.view_for(&image, peer));
        check_release(meta, peer)?;
        if peer.purpose == Purpose::Metadata {
            self.check_metadata_file(meta, peer)?;
        }
        Ok(local)
    }

    /// Rejects a node of another cluster, and one that is no member but connects as one.
    fn check_membership(
        &self,
        meta: Option<&MetaHandle>,
        image: Option<&Image>,
        local: &Hello,
        peer: &Hello,
    ) -> Result<(), Declined> {
        let of_this_cluster = image.filter(|_| local.cluster == peer.cluster);
        if let Some((kind, why)) = of_this_cluster.and_then(|image| removal::rejection(image, peer))
        {
            return Err(Declined::Reject(kind, why.into_bytes()));
        }
        let members = image.map_or(&[][..], |image| &image.members);
        let Some(why) = rejection_reason(local, members, peer) else {
            return Ok(());
        };
        if local.cluster.is_some() {
            tracing::warn!(
                node = %peer.node,
                why,
                "rejected a connection from another node"
            );
        }
        match meta {
            Some(meta) => self.stop_if_foreign_member(meta, peer),
            None if self.is_dialed_as_member(peer) => {
                self.former_peer.replace(Some(peer.clone()));
            }
            None => {}
        }
        Err(Declined::Reject(FrameKind::Rejection, why.into_bytes()))
    }

    /// Rejects a member whose metadata file is an older copy.
    fn check_metadata_file(&self, meta: &MetaHandle, peer: &Hello) -> Result<(), Declined> {
        match self.check_admission(meta, peer) {
            Admission::Accept => Ok(()),
            Admission::Defer => Err(Declined::Defer),
            Admission::Reject(staleness) => {
                let why = serde_json::to_vec(&staleness).expect("plain data serialises");
                Err(Declined::Reject(FrameKind::Stale, why))
            }
        }
    }

    /// Receives a member's Raft messages and heartbeats until the connection ends.
    async fn receive_metadata(
        &self,
        meta: &MetaHandle,
        mut link: PeerConnection,
    ) -> io::Result<()> {
        let peer = &link.peer;
        self.learn_retention(peer);
        let mut pieces = Reassembler::default();
        let mut was_registered = false;
        while let Some(frame) = frame::read(&mut link.read).await? {
            let is_registered = meta.image().incarnation(peer.node) == Some(peer.incarnation);
            if (was_registered && !is_registered)
                || removal::rejection(&meta.image(), peer).is_some()
            {
                // The next handshake tells the node that it is superseded or removed.
                break;
            }
            was_registered = is_registered;
            if check_level(meta, peer).is_err() {
                if frame.kind == FrameKind::Metadata && upgrade::is_acknowledgement(&frame.meta) {
                    meta.receive(frame.meta);
                }
                continue;
            }
            self.controller
                .borrow_mut()
                .on_heartbeat(peer.node, peer.incarnation, now_ms());
            match frame.kind {
                FrameKind::Fragment => {
                    self.peers.fitness.on_traffic(peer.node);
                    pieces.add(&frame.meta)?
                }
                FrameKind::Metadata => meta.receive(pieces.finish(frame.meta)),
                FrameKind::Heartbeat => self.on_heartbeat(peer, &frame)?,
                _ => return Err(frame::unexpected()),
            }
        }
        Ok(())
    }

    /// Passes the status in a heartbeat to the controller and the shards.
    fn on_heartbeat(&self, peer: &Hello, frame: &Frame) -> io::Result<()> {
        let (node, incarnation) = (peer.node, peer.incarnation);
        let Heartbeat {
            wall_ms,
            status,
            awaits_stop_permit,
            fitness,
        } = Heartbeat::decode(&frame.payload)?;
        self.peers.fitness.on_heartbeat(node, incarnation, fitness);
        let is_disk_full = frame.meta == [1];
        let is_returning = status.is_returning;
        let mut controller = self.controller.borrow_mut();
        controller.set_disk_full(node, is_disk_full);
        controller.on_status(node, incarnation, status);
        self.peers
            .on_heartbeat(node, incarnation, wall_ms, awaits_stop_permit);
        self.peers.on_status(node, is_returning, is_disk_full);
        Ok(())
    }

    /// Moves a connection for replication or RPCs to the shard that serves it.
    fn move_to_shard(&self, shard: usize, link: PeerConnection) -> io::Result<()> {
        if shard >= self.hub.shards() {
            return Err(frame::unexpected());
        }
        let PeerConnection { read, write, peer } = link;
        let detached = DetachedConnection::detach(read, write)?;
        let serve = move |shard: &Rc<Shard>| match detached.attach() {
            Ok((read, write)) => serve_on_shard(shard, PeerConnection { read, write, peer }),
            Err(error) => {
                tracing::warn!(%error, "failed to hand an inter-node connection to its shard")
            }
        };
        let _stopping = self.hub.send(shard, Box::new(serve));
        Ok(())
    }
}

fn serve_on_shard(shard: &Rc<Shard>, link: PeerConnection) {
    let class = match link.peer.purpose {
        Purpose::Questions { .. } => return rt::spawn(Class::Network, shard.remote().serve(link)),
        Purpose::CatchUp { .. } | Purpose::Returning { .. } => Class::Background,
        _ => Class::Replication,
    };
    rt::spawn(
        class,
        shard.replication().serve(link.read, link.write, link.peer),
    );
}

/// The ID with which `peer` may join.
fn free_node_id(image: &Image, peer: &Hello) -> NodeId {
    // A node that was admitted but never served gets the same ID again.
    if let Some(own) = image.members.iter().find(|m| m.directory == peer.directory) {
        return own.node;
    }
    // Founders that have not joined yet keep their IDs.
    let founders = image.founders as i32;
    let removed = image.operations.removed.last().map_or(0, |node| node.0);
    let last = image.members.last();
    NodeId(last.map_or(0, |last| last.node.0.max(founders).max(removed) + 1))
}

/// Rejects a member that connects with another data directory than the registered one.
fn check_directory(image: &Image, local: &Hello, peer: &Hello) -> Result<(), Declined> {
    let known = image.member(peer.node);
    let has_other_directory = known.is_some_and(|known| known.directory != peer.directory);
    if !has_other_directory || !peer.purpose.requires_membership() {
        return Ok(());
    }
    // If this node was offline during a disk replacement, the directory it knows is the replaced one.
    let positions = peer.metadata.zip(local.metadata);
    if positions.is_some_and(|(theirs, ours)| theirs.version > ours.version) {
        // The peer retries until this node has caught up over the metadata link.
        return match peer.purpose {
            Purpose::Metadata => Ok(()),
            _ => Err(Declined::Defer),
        };
    }
    tracing::warn!(
        node = %peer.node,
        "a node reconnected with a data directory that has been replaced"
    );
    Err(Declined::Reject(FrameKind::Replaced, Vec::new()))
}

/// Rejects a member whose release is too old for the cluster, except on the metadata link.
fn check_release(meta: &MetaHandle, peer: &Hello) -> Result<(), Declined> {
    match check_level(meta, peer) {
        Err(error) if peer.purpose.requires_membership() => {
            tracing::warn!(node = %peer.node, %error, "rejecting a member that runs an outdated release");
            // The member learns the level from the metadata log: see `upgrade::is_acknowledgement`.
            if peer.purpose == Purpose::Metadata {
                return Ok(());
            }
            Err(Declined::Reject(
                FrameKind::Rejection,
                error.to_string().into_bytes(),
            ))
        }
        _ => Ok(()),
    }
}

/// Checks that the other node's release supports the cluster's feature level.
fn check_level(meta: &MetaHandle, peer: &Hello) -> Result<(), ApplyError> {
    upgrade::check_supported(&meta.image(), peer.node, peer.feature_level_max)
}

/// The reason to reject a node's handshake; `None` to accept it.
fn rejection_reason(local: &Hello, members: &[QuorumMember], peer: &Hello) -> Option<String> {
    let here = local.node;
    match (&local.cluster, &peer.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            return Some(format!(
                "node {here} belongs to cluster {ours}, not to {theirs}"
            ));
        }
        (None, _) if peer.purpose != Purpose::Greeting => {
            return Some(format!("node {here} has not joined a cluster yet"));
        }
        _ => {}
    }
    if !peer.purpose.requires_membership() || members.is_empty() {
        return None;
    }
    let is_known = members.iter().any(|member| member.node == peer.node);
    (!is_known).then(|| format!("node {} is not in this cluster", peer.node))
}

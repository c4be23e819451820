//! Accepts connections from other nodes, validates their handshakes and dispatches them by purpose.
//!
//! A node is treated as a member only if its data directory is the registered one. The exception is the metadata connection of a node with
//! newer metadata, since this node may have missed a disk replacement.

use super::duplicates::is_superseded;
use super::old_copies::Admission;
use super::{now_ms, removal, Cluster};
use crate::meta::{upgrade, ApplyError, MetaHandle, QuorumMember};
use crate::peers::frame::{self, FrameKind, Reassembler};
use crate::peers::heartbeat::Heartbeat;
use crate::peers::hello::{Hello, Purpose};
use crate::peers::{self, DetachedConnection, PeerConnection, PeerError, PeerReader};
use crate::rt::{self, Class, Listener, TcpStream};
use crate::types::limits::PENDING_HANDSHAKES_MAX;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(500);
/// Minimum time between log lines about misconfigured peers, which reconnect continuously.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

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
                        tracing::info!(node = link.peer.node, "accepted a node without a certificate because of --peer-identity-optional");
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
            Err(error @ PeerError::KafkaClient) => self.log_throttled(|| {
                let from = from.map_or_else(|_| String::new(), |from| format!(" from {from}"));
                tracing::warn!("closed a connection{from}: {error}");
            }),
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

    async fn serve(&self, link: PeerConnection) -> io::Result<()> {
        let PeerConnection {
            mut read,
            mut write,
            peer,
        } = link;
        let meta = self.meta.borrow().clone();
        let mut local = self.hello();
        let image = meta.as_ref().map(MetaHandle::image);
        let members = image.as_ref().map(|image| image.members.clone());
        let members = members.unwrap_or_default();
        // A node that was admitted but never served gets the same ID again.
        let own = members.iter().find(|m| m.directory == peer.directory);
        // Founders that have not joined yet keep their IDs.
        let founders = image.as_ref().map_or(0, |image| image.founders as i32);
        let removed = image
            .as_ref()
            .and_then(|image| image.operations.removed.last().copied());
        let free = || {
            members.last().map_or(0, |last| {
                last.node.max(founders).max(removed.unwrap_or(0)) + 1
            })
        };
        local.free_number = own.map_or_else(free, |own| own.node);
        let of_this_cluster = image.as_ref().filter(|_| local.cluster == peer.cluster);
        if let Some((kind, why)) =
            of_this_cluster.and_then(|image| removal::rejection(image, &peer))
        {
            return frame::write(&mut write, kind, why.as_bytes(), &[]).await;
        }
        if let Some(why) = rejection_reason(&local, &members, &peer) {
            if local.cluster.is_some() {
                tracing::warn!(
                    node = peer.node,
                    why,
                    "rejected a connection from another node"
                );
            }
            match &meta {
                Some(meta) => self.stop_if_foreign_member(meta, &peer),
                None if self.is_dialed_as_member(&peer) => {
                    drop(self.former_peer.replace(Some(peer)))
                }
                None => {}
            }
            return frame::write(&mut write, FrameKind::Rejection, why.as_bytes(), &[]).await;
        }
        let is_member = peer.purpose.requires_membership();
        let known = members.iter().find(|member| member.node == peer.node);
        let has_other_directory =
            is_member && known.is_some_and(|known| known.directory != peer.directory);
        // If this node was offline during a disk replacement, the directory it knows is the replaced one.
        let is_newer = matches!((peer.metadata, local.metadata), (Some(theirs), Some(ours)) if theirs.version > ours.version);
        if has_other_directory && is_newer && peer.purpose != Purpose::Metadata {
            // The caller retries until this node has caught up over the metadata link.
            return Ok(());
        }
        if has_other_directory && !is_newer {
            tracing::warn!(
                node = peer.node,
                "a node reconnected with a data directory that has been replaced"
            );
            return frame::write(&mut write, FrameKind::Replaced, &[], &[]).await;
        }
        let is_greeting = peer.purpose == Purpose::Greeting;
        if let Some(image) = image {
            if is_superseded(&image, &peer) {
                return frame::write(&mut write, FrameKind::Superseded, &[], &[]).await;
            }
            if is_greeting || peer.purpose == Purpose::Metadata {
                self.learn_address(&image, &peer);
            }
            local.view = is_greeting.then(|| self.view_for(&image, &peer));
        }
        // The caller retries.
        let meta = match meta {
            None if !is_greeting => return Ok(()),
            meta => meta,
        };
        let supported = meta.as_ref().map(|meta| check_level(meta, &peer));
        if let Some(Err(error)) = supported.filter(|_| is_member) {
            tracing::warn!(node = peer.node, %error, "rejecting a member that runs an outdated release");
            // The member learns the level from the metadata log: see `upgrade::is_acknowledgement`.
            if peer.purpose != Purpose::Metadata {
                let why = error.to_string();
                return frame::write(&mut write, FrameKind::Rejection, why.as_bytes(), &[]).await;
            }
        }
        if let Some(meta) = meta.as_ref().filter(|_| peer.purpose == Purpose::Metadata) {
            match self.check_admission(meta, &peer) {
                Admission::Accept => {}
                Admission::Defer => return Ok(()),
                Admission::Reject(staleness) => {
                    let reason = serde_json::to_vec(&staleness)?;
                    return frame::write(&mut write, FrameKind::Stale, &reason, &[]).await;
                }
            }
        }
        frame::write(&mut write, FrameKind::Hello, &local.encode(), &[]).await?;
        let Some(meta) = meta else { return Ok(()) };
        match &peer.purpose {
            Purpose::Greeting => Ok(()),
            Purpose::Join(joining) => self.handle_join(&meta, &peer, joining, &mut write).await,
            Purpose::Metadata => {
                let mut pieces = Reassembler::default();
                let mut was_registered = false;
                while let Some(frame) = frame::read(&mut read).await? {
                    let is_registered =
                        meta.image().incarnation(peer.node) == Some(peer.incarnation);
                    if (was_registered && !is_registered)
                        || removal::rejection(&meta.image(), &peer).is_some()
                    {
                        // The next handshake tells the node that it is superseded or removed.
                        break;
                    }
                    was_registered = is_registered;
                    if check_level(&meta, &peer).is_err() {
                        if frame.kind == FrameKind::Metadata
                            && upgrade::is_acknowledgement(&frame.meta)
                        {
                            meta.receive(frame.meta);
                        }
                        continue;
                    }
                    let mut controller = self.controller.borrow_mut();
                    controller.on_heartbeat(peer.node, peer.incarnation, now_ms());
                    match frame.kind {
                        FrameKind::Fragment => pieces.add(&frame.meta)?,
                        FrameKind::Metadata => meta.receive(pieces.finish(frame.meta)),
                        FrameKind::Heartbeat => {
                            let (node, incarnation) = (peer.node, peer.incarnation);
                            let heartbeat = Heartbeat::decode(&frame.payload)?;
                            let (wall_ms, status) =
                                heartbeat.map(|h| (h.wall_ms, h.status)).unzip();
                            controller.set_disk_full(node, frame.meta == [1]);
                            let is_returning =
                                status.as_ref().is_some_and(|status| status.is_returning);
                            controller.on_status(node, incarnation, status);
                            self.peers.on_heartbeat(node, incarnation, wall_ms);
                            self.peers.on_status(node, is_returning, frame.meta == [1]);
                        }
                        _ => return Err(frame::unexpected()),
                    }
                }
                Ok(())
            }
            Purpose::Records { shard }
            | Purpose::Questions { shard }
            | Purpose::CatchUp { shard, .. } => {
                let shard = *shard as usize;
                if shard >= self.hub.shards() {
                    return Err(frame::unexpected());
                }
                let detached = DetachedConnection::detach(read, write)?;
                let serve = move |shard: &Rc<crate::shard::Shard>| match detached.attach() {
                    Ok((read, write)) => {
                        if matches!(peer.purpose, Purpose::Questions { .. }) {
                            rt::spawn(Class::Network, shard.remote().serve(read, write));
                            return;
                        }
                        let is_catch_up = matches!(peer.purpose, Purpose::CatchUp { .. });
                        let class = if is_catch_up {
                            Class::Background
                        } else {
                            Class::Replication
                        };
                        rt::spawn(class, shard.replication().serve(read, write, peer));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to hand an inter-node connection to its shard")
                    }
                };
                let _stopping = self.hub.send(shard, Box::new(serve));
                Ok(())
            }
        }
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

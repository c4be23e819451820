//! Obtains the initial metadata for an empty data directory, by joining the cluster of its seeds or bootstrapping one with them.
//!
//! A cluster is bootstrapped only once every seed has responded, none belongs to a cluster, and all have the same seed list.
//! All seeds may have lost their disks, so they first give the other members of a former cluster time to connect.

use super::links::RECONNECT_BACKOFF_MAX;
use super::{Cluster, ProgressLog};
use crate::node::start::StartError;
use crate::peers::frame::{self, Frame, FrameKind, Reassembler};
use crate::peers::hello::{Hello, JoinRequest, Purpose};
use crate::peers::{Dialer, PeerConnection, PeerError};
use crate::shard::config::EngineConfig;
use millrace_meta::voters::{new_raft_id, raft_id};
use millrace_meta::{FeatureLevel, InitialMetadata, QuorumRole, new_cluster_id};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pause between two rounds of handshakes with the seeds.
const SEED_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long an empty node waits for a connection from a cluster that it may have belonged to.
const FORMER_CLUSTER_WAIT: Duration = RECONNECT_BACKOFF_MAX.saturating_mul(3);
/// How long a founder responds before it exits, so that the others report the same error instead of waiting for it.
const FAILING_FOUNDER_WAIT: Duration = Duration::from_secs(2);
/// Timeout for the response to a join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster {
    /// Obtains the initial metadata for this node.
    pub(super) async fn initial_metadata(
        &self,
        config: &EngineConfig,
    ) -> Result<InitialMetadata, StartError> {
        if !self.config.seeds.is_empty() {
            return self.join_or_bootstrap(&self.config.seeds).await;
        }
        let mut progress = ProgressLog::new();
        rt::sleep(FORMER_CLUSTER_WAIT).await;
        while !config.bootstraps_without_seeds && self.former_peer.borrow().is_none() {
            progress.log(|| {
                "waiting for a member of this node's cluster to connect: the data directory is empty, and there are no --cluster-seeds. \
                 If this is a new node, start it once without --peer-listen and --peer-advertise"
                    .to_string()
            });
            rt::sleep(SEED_RETRY_INTERVAL).await;
        }
        let Some(peer) = self.former_peer.take() else {
            self.check_peer_port(FeatureLevel::LATEST)?;
            return Ok(self.new_cluster(&[]));
        };
        let expected = peer.callee.as_ref().map(|callee| callee.node);
        match peer.address {
            Some(address) if expected == Some(self.hello().node) => {
                tracing::warn!(
                    "this node has no --cluster-seeds and an empty data directory; rejoining the cluster of {address}, which \
                     has it as a member. Add --cluster-seeds"
                );
                self.join_or_bootstrap(&[address]).await
            }
            _ => Err(StartError::Refused(format!(
                "node {} of an existing cluster has a member at {}. To rejoin, add that cluster's nodes with --cluster-seeds; to \
                 start a new cluster, start once without --peer-listen, and then choose another",
                peer.node, self.config.address
            ))),
        }
    }

    /// Joins the cluster of these nodes. If none has a cluster and this node is among them, they bootstrap one.
    pub(super) async fn join_or_bootstrap(
        &self,
        seeds: &[String],
    ) -> Result<InitialMetadata, StartError> {
        let (local, dialer) = (self.hello(), self.dialer());
        let raft = new_raft_id(local.node, rt::random_u64());
        let bootstrap_at = rt::now() + FORMER_CLUSTER_WAIT;
        let mut progress = ProgressLog::new();
        loop {
            let mut missing = Vec::new();
            let mut nodes: Vec<(&String, Hello)> = Vec::new();
            for (seed, response) in seeds.iter().zip(dialer.probe_all(seeds).await) {
                match response {
                    Ok(remote) if remote.is_locating => missing.push(format!("{seed} is starting")),
                    Ok(remote) => match nodes.iter().find(|(_, n)| n.directory == remote.directory) {
                        Some((other, _)) => missing.push(format!(
                            "{other} and {seed} are the same node or have copies of one data directory"
                        )),
                        None => nodes.push((seed, remote)),
                    },
                    // Retrying cannot help: the options have to change.
                    Err(error @ PeerError::LocalPlaintext) => {
                        return Err(StartError::Refused(format!("{seed}: {error}")))
                    }
                    Err(error) => missing.push(format!("{seed}: {error}")),
                }
            }
            check_one_cluster(&local, &nodes)?;
            let is_member =
                |remote: &Hello| remote.cluster.is_some() && remote.directory != local.directory;
            let members = nodes.iter().filter(|(_, remote)| is_member(remote));
            let mut members: Vec<&String> = members.map(|(seed, _)| *seed).collect();
            let former = if members.is_empty() {
                self.former_member(&mut missing)
            } else {
                None
            };
            members.extend(&former);
            // A member that is starting or isolated cannot admit a node.
            for seed in &members {
                match self.join(seed, raft).await {
                    Ok(snapshot) => return Ok(InitialMetadata::Snapshot(snapshot)),
                    Err(PeerError::Rejected(why)) => {
                        return Err(StartError::Refused(format!("{seed}: {why}")))
                    }
                    Err(PeerError::NoResponse) => missing.push(format!(
                        "{seed} cannot admit this node yet, which takes a metadata quorum of the other nodes"
                    )),
                    Err(error) => missing.push(format!("{seed}: {error}")),
                }
            }
            let is_seed = nodes
                .iter()
                .any(|(_, remote)| remote.incarnation == local.incarnation);
            if is_seed && members.is_empty() && self.is_new() {
                check_founders(seeds)?;
                if missing.is_empty()
                    && let Err(error) = self.check_peer_port(FeatureLevel::LATEST)
                {
                    rt::sleep(FAILING_FOUNDER_WAIT).await;
                    return Err(error);
                }
                if missing.is_empty()
                    && should_bootstrap(&local, &nodes)?
                    && rt::now() >= bootstrap_at
                {
                    return Ok(self.new_cluster(&nodes));
                }
            }
            progress.log(|| match &missing[..] {
                [] => "waiting for the seeds to bootstrap their cluster".to_string(),
                missing => format!("waiting for the seeds: {}", missing.join("; ")),
            });
            rt::sleep(SEED_RETRY_INTERVAL).await;
        }
    }

    /// The address of a node that has dialed this one as a member. Adds to `missing` why no cluster is bootstrapped then.
    fn former_member(&self, missing: &mut Vec<String>) -> Option<String> {
        let peer = self.former_peer.borrow().clone()?;
        let (address, callee) = (peer.address?, peer.callee?);
        missing.push(format!(
            "{address} belongs to a cluster that has this address as node {0}. To rejoin, add {address} to --cluster-seeds and \
             start as node {0}; to bootstrap a new cluster, stop that node and restart this one",
            callee.node
        ));
        (callee.node == self.hello.borrow().node).then_some(address)
    }

    /// `founders` is empty for a node that bootstraps a cluster alone.
    fn new_cluster(&self, founders: &[(&String, Hello)]) -> InitialMetadata {
        let levels = founders.iter().map(|(_, remote)| remote.feature_level_max);
        let feature_level = levels.fold(self.bootstrap_level_max, Ord::min);
        let mut others = founders.iter().map(|(_, remote)| remote.access);
        (self.are_founders_certified)
            .set(self.peer_identity.is_some() && others.all(|access| access.has_certificate));
        let raft = raft_id(self.hello.borrow().node);
        let mut member = self.member(raft);
        member.seat = QuorumRole::Voter;
        InitialMetadata::New {
            cluster_id: new_cluster_id(),
            founders: founders.len(),
            feature_level,
            members: vec![member],
        }
    }

    /// Joins the cluster of a seed, and returns a metadata snapshot.
    async fn join(&self, seed: &str, raft: u64) -> Result<Vec<u8>, PeerError> {
        let joining = JoinRequest {
            raft,
            address: self.config.address.clone(),
            gives_up: self.config.replaces_lost_disk,
            is_picked: false,
        };
        request_join(&self.dialer(), seed, joining).await
    }
}

/// Sends a join request to a member, and returns the metadata snapshot from its response.
pub(in crate::node) async fn request_join(
    dialer: &Dialer,
    seed: &str,
    joining: JoinRequest,
) -> Result<Vec<u8>, PeerError> {
    let PeerConnection {
        mut read,
        write: _write,
        ..
    } = dialer.connect(seed, Purpose::Join(joining)).await?;
    let mut pieces = Reassembler::default();
    let response = async {
        loop {
            match frame::read(&mut read).await? {
                Some(Frame {
                    kind: FrameKind::Fragment,
                    meta,
                    ..
                }) => pieces.add(&meta)?,
                Some(Frame {
                    kind: FrameKind::Metadata,
                    meta,
                    ..
                }) => return Ok(pieces.finish(meta)),
                Some(Frame {
                    kind: FrameKind::Rejection,
                    meta,
                    ..
                }) => {
                    let why = String::from_utf8_lossy(&meta).into_owned();
                    return Err(PeerError::Rejected(why));
                }
                Some(_) => return Err(frame::unexpected().into()),
                None => return Err(PeerError::NoResponse),
            }
        }
    };
    let result = rt::timeout(JOIN_TIMEOUT, response).await;
    result.unwrap_or(Err(PeerError::NoResponse))
}

/// Checks that the seeds that have a cluster have the same one, and that none has another label than this node. A node that joins
/// the wrong one cannot be removed from it.
pub(in crate::node) fn check_one_cluster(
    local: &Hello,
    seeds: &[(&String, Hello)],
) -> Result<(), StartError> {
    for (seed, remote) in seeds {
        if let (Some(ours), Some(theirs)) = (&local.cluster_label, &remote.cluster_label)
            && ours != theirs
        {
            return Err(StartError::Refused(format!(
                "CLUSTER_ID is {ours:?} on this node, but {theirs:?} on {seed}. Correct the variable or the seeds"
            )));
        }
    }
    let mut clusters = seeds
        .iter()
        .filter_map(|(seed, remote)| Some((seed, remote.cluster.as_ref()?)));
    let Some((first, ours)) = clusters.next() else {
        return Ok(());
    };
    match clusters.find(|(_, theirs)| *theirs != ours) {
        None => Ok(()),
        Some((other, theirs)) => Err(StartError::Refused(format!(
            "the seeds belong to different clusters: {first} to {ours}, {other} to {theirs}. List only one cluster's nodes in --cluster-seeds"
        ))),
    }
}

/// Checks that a cluster may be bootstrapped by this many nodes.
pub(in crate::node) fn check_founders(seeds: &[String]) -> Result<(), StartError> {
    if seeds.len() >= 3 && !seeds.len().is_multiple_of(2) {
        return Ok(());
    }
    Err(StartError::Refused(format!(
        "--cluster-seeds {} cannot bootstrap a cluster, and no seed belongs to one. List three nodes or five, since a majority \
         has to run; to join an existing cluster, start one of its nodes first",
        seeds.join(",")
    )))
}

/// Whether this node is the one to bootstrap the cluster. `seeds` has every seed with its handshake, and they have to be consistent.
fn should_bootstrap(local: &Hello, seeds: &[(&String, Hello)]) -> Result<bool, StartError> {
    let reject = |why: String| Err(StartError::Refused(why));
    if let Some((seed, remote)) = seeds.iter().find(|(_, remote)| remote.seeds != local.seeds) {
        return reject(format!(
            "{seed} was started with other --cluster-seeds: {} there, {} here",
            remote.seeds.join(","),
            local.seeds.join(",")
        ));
    }
    let ids: BTreeSet<NodeId> = seeds.iter().map(|(_, remote)| remote.node).collect();
    if ids.len() < seeds.len() {
        let ids = seeds
            .iter()
            .map(|(seed, remote)| format!("{seed} is node {}", remote.node));
        return reject(format!(
            "two seeds have the same node ID: {}. Give each its own --node-id, or none of them",
            ids.collect::<Vec<_>>().join(", ")
        ));
    }
    Ok(ids.first() == Some(&local.node))
}

//! Determines the ID and the addresses of a starting node.
//!
//! The ID is the first of: the one given or stored in the data directory, that of the member with
//! one of the node's names, the node's position among the seeds, and the next unused one. A node
//! without data waits until a seed knows a cluster or all seeds have reported that they know none.

use super::cluster::{ProgressLog, bind_listeners, joining};
use super::identity::DirectoryIdentity;
use super::own_address::{self, AddressError, OwnAddress, PeerOptions};
use super::start::StartError;
use crate::peers::frame::{self, FrameKind};
use crate::peers::hello::{ClusterView, Hello, JoinRequest, Purpose};
use crate::peers::identity::PeerIdentity;
use crate::peers::{self, Dialer, PeerError};
use futures_lite::future::or;
use millrace_meta as meta;
use millrace_meta::voters::new_raft_id;
use millrace_rt::{self as rt, Class, Joined, Listener, dns};
use millrace_types::node_id::NodeId;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The most rejected claims for an unused ID before startup fails. The usual cause is that another node took the ID first.
const REJECTIONS_MAX: u32 = 100;

/// A node's ID and inter-node addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    pub node_id: NodeId,
    /// The addresses of the inter-node listeners: at least one.
    pub listen: Vec<SocketAddr>,
    /// The `host:port` advertised to other nodes.
    pub address: String,
}

/// Waits until the ID and the addresses of this node are known. Names are resolved again for each attempt.
///
/// # Errors
/// The directory cannot be read, the options are ambiguous, or the cluster rejects this node.
pub async fn locate(
    data_dir: &Path,
    options: &PeerOptions,
    identity: Option<PeerIdentity>,
) -> Result<Placement, StartError> {
    let mut lookup = NodeIdLookup::new(data_dir, &options.seeds, identity).await?;
    lookup.local.cluster_label = options.cluster_label.clone();
    let first = options.seeds.is_empty().then_some(NodeId(1));
    // Opening the metadata rejects a given ID that differs from the stored one.
    let known_id = options.node_id.or(lookup.stored_id).or(first);
    let others = match lookup.stored_id {
        Some(_) => Some(stored_peers(data_dir).await),
        None => None,
    };
    let mut progress = ProgressLog::new();
    let mut responder: Option<SeedResponder> = None;
    let located = loop {
        let own = match own_address::find(options, others.as_deref()).await {
            Ok(own) => own,
            Err(AddressError::Invalid(why)) => break Err(StartError::Refused(why)),
            Err(AddressError::NotReady(why)) => {
                progress.log(|| format!("waiting for DNS or the network: {why}"));
                rt::sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        let attempt = match known_id {
            Some(node_id) => Ok(Attempt::Found(node_id)),
            None => lookup.attempt(&own).await,
        };
        match attempt {
            Err(error) => break Err(error),
            Ok(Attempt::Found(node_id)) => {
                break Ok(Placement {
                    node_id,
                    listen: own.listen,
                    address: own.advertised,
                });
            }
            Ok(Attempt::Waiting(why)) => progress.log(|| why),
        }
        let has_moved =
            |old: &mut SeedResponder| old.own.listen != own.listen || old.own.seed != own.seed;
        if let Some(outdated) = responder.take_if(has_moved) {
            outdated.stop().await;
        }
        if responder.is_none() && own.seed.is_some() {
            responder =
                Some(SeedResponder::start(lookup.hello(&own), own, &lookup.identity).await?);
        }
        rt::sleep(RETRY_INTERVAL).await;
    };
    if let Some(responder) = responder {
        responder.stop().await;
    }
    located
}

/// The addresses of the other members in the stored metadata.
async fn stored_peers(data_dir: &Path) -> Vec<String> {
    // Opening the metadata reports a read error later.
    let Ok(Some(stored)) = meta::offline::read(data_dir).await else {
        return Vec::new();
    };
    let others = stored.image.members.iter();
    let others = others.filter(|member| member.node != stored.node_id);
    others.map(|member| member.address.clone()).collect()
}

enum Attempt {
    Found(NodeId),
    /// With the message for the log.
    Waiting(String),
}

/// The search for the ID of a data directory.
struct NodeIdLookup {
    stored_id: Option<NodeId>,
    local: Hello,
    identity: Option<PeerIdentity>,
    rejections: u32,
}

/// The position of a seed in a list, from 1.
fn position(seeds: &[String], seed: Option<&String>) -> Option<NodeId> {
    let found = seeds.iter().zip(1..).find(|(one, _)| Some(*one) == seed);
    found.map(|(_, position)| NodeId(position))
}

impl NodeIdLookup {
    async fn new(
        data_dir: &Path,
        seeds: &[String],
        identity: Option<PeerIdentity>,
    ) -> Result<NodeIdLookup, StartError> {
        let directory = DirectoryIdentity::load_or_create(data_dir).await?;
        let stored = match directory.node {
            Some(node) => Some(node),
            None => meta::stored_node(data_dir).await?,
        };
        let mut local = Hello::new(NodeId(0), directory.directory, 1, seeds.to_vec());
        local.is_locating = true;
        Ok(NodeIdLookup {
            stored_id: stored,
            local,
            identity,
            rejections: 0,
        })
    }

    fn hello(&self, own: &OwnAddress) -> Hello {
        let mut local = self.local.clone();
        // A provisional ID, until the lookup ends.
        local.node = position(&local.seed_order, own.seed.as_ref()).unwrap_or(NodeId(0));
        local.names.clone_from(&own.names);
        local
    }

    /// Exchanges one round of handshakes with the other seeds.
    async fn attempt(&mut self, own: &OwnAddress) -> Result<Attempt, StartError> {
        if let (Some(seed), []) = (own.unresolved.first(), &own.names[..]) {
            return Ok(Attempt::Waiting(format!(
                "waiting for the seed {seed} to resolve, since it may be this node. If it is not, name this node with --advertise"
            )));
        }
        let mut others = self.local.seed_order.clone();
        others.retain(|seed| Some(seed) != own.seed.as_ref());
        let dialer = Dialer::new(self.hello(own), self.identity.clone());
        let (mut responses, mut missing) = (Vec::new(), Vec::new());
        for (seed, response) in others.iter().zip(dialer.probe_all(&others).await) {
            match response {
                Ok(peer) => responses.push((seed, peer)),
                // Retrying cannot help: the options have to change.
                Err(error @ (PeerError::Rejected(_) | PeerError::LocalPlaintext)) => {
                    return Err(StartError::Refused(format!("{seed}: {error}")));
                }
                Err(error) => missing.push(format!("{seed}: {error}")),
            }
        }
        joining::check_one_cluster(&self.local, &responses)?;
        // A node that is still starting does not know the members, and one that lags may not know the newest.
        let informed = responses
            .iter()
            .filter(|(_, peer)| peer.free_number > NodeId(0));
        let newest =
            informed.max_by_key(|(_, peer)| (peer.metadata.map(|at| at.version), peer.free_number));
        if let Some((seed, peer)) = newest {
            return self.find_in_cluster(own, seed, peer).await;
        }
        let has_cluster = responses.iter().any(|(_, peer)| peer.cluster.is_some());
        let may_bootstrap = own.seed.is_some() && !has_cluster;
        if may_bootstrap {
            joining::check_founders(&self.local.seed_order)?;
        }
        if may_bootstrap && missing.is_empty() {
            // All founders derive their IDs from the seed order of the seed that sorts first.
            let smallest = responses
                .iter()
                .find(|(seed, _)| **seed == self.local.seeds[0]);
            let founder = smallest.map(|(_, peer)| peer);
            return Ok(Attempt::Found(
                self.position_for(own, founder).expect("a seed"),
            ));
        }
        let pending = responses.iter().filter(|_| !may_bootstrap);
        missing.extend(pending.map(|(seed, peer)| match peer.cluster {
            Some(_) => format!("{seed} is starting"),
            None => format!("{seed} has not joined a cluster yet"),
        }));
        let role = match own.seed {
            Some(_) => "",
            None => {
                ". A single broker needs --peer-listen to be a seed. This node is not one of them; if it should be, give its entry with --peer-advertise"
            }
        };
        let missing = missing.join("; ");
        Ok(Attempt::Waiting(format!(
            "waiting for the seeds: {missing}{role}"
        )))
    }

    /// This node's position among the seeds, in the order of `other` if that has the same ones.
    fn position_for(&self, own: &OwnAddress, other: Option<&Hello>) -> Option<NodeId> {
        let theirs = other.filter(|peer| peer.seeds == self.local.seeds);
        let by_theirs = theirs.and_then(|peer| position(&peer.seed_order, own.seed.as_ref()));
        by_theirs.or_else(|| position(&self.local.seed_order, own.seed.as_ref()))
    }

    /// Finds the ID with the help of a member.
    async fn find_in_cluster(
        &mut self,
        own: &OwnAddress,
        seed: &str,
        member: &Hello,
    ) -> Result<Attempt, StartError> {
        let position = self.position_for(own, Some(member));
        let Some(view) = &member.view else {
            return Ok(Attempt::Waiting(format!(
                "waiting for the seeds: {seed} is starting"
            )));
        };
        match view.matches[..] {
            [] => {}
            [node] => return Ok(Attempt::Found(node)),
            _ => {
                return Err(StartError::Refused(format!(
                    "this node's addresses {} belong to several members: {:?}. Select one with --node-id",
                    own.names.join(", "),
                    view.matches
                )));
            }
        }
        match position.filter(|position| !view.removed.contains(position)) {
            Some(position) if !view.addresses.contains_key(&position) => {
                self.claim(own, seed, position).await
            }
            Some(position) if self.replaces_founder(view, position) => Ok(Attempt::Found(position)),
            Some(_) | None => self.claim(own, seed, member.free_number).await,
        }
    }

    /// Whether this node's entry has replaced a founder's in the list of all founders.
    fn replaces_founder(&self, view: &ClusterView, position: NodeId) -> bool {
        let is_listed =
            |address: &String| self.local.seeds.iter().any(|s| dns::is_same(s, address));
        view.founders == self.local.seeds.len()
            && !view.addresses.get(&position).is_some_and(is_listed)
    }

    /// Registers this directory under an ID that was unused.
    async fn claim(
        &mut self,
        own: &OwnAddress,
        seed: &str,
        node_id: NodeId,
    ) -> Result<Attempt, StartError> {
        let joining = JoinRequest {
            raft: new_raft_id(node_id, rt::random_u64()),
            address: own.advertised.clone(),
            gives_up: false,
            is_picked: true,
        };
        let mut local = self.hello(own);
        local.node = node_id;
        let error =
            match joining::request_join(&Dialer::new(local, self.identity.clone()), seed, joining)
                .await
            {
                Ok(_) => return Ok(Attempt::Found(node_id)),
                Err(error) => error,
            };
        // Another node may have been faster.
        self.rejections += u32::from(matches!(error, PeerError::Rejected(_)));
        if self.rejections > REJECTIONS_MAX {
            return Err(StartError::Refused(format!("{seed}: {error}")));
        }
        Ok(Attempt::Waiting(format!(
            "waiting to join the cluster: {seed}: {error}"
        )))
    }
}

/// Responds to the other seeds that this node knows no cluster, while it waits for their responses.
struct SeedResponder {
    own: OwnAddress,
    stop: rt::OneSender<()>,
    task: Joined<()>,
}

impl SeedResponder {
    async fn start(
        local: Hello,
        own: OwnAddress,
        identity: &Option<PeerIdentity>,
    ) -> Result<SeedResponder, StartError> {
        let listeners = bind_listeners(&own.listen).await?;
        let identity = identity.clone();
        let (stop, stopped) = rt::oneshot::<()>();
        let task = rt::spawn_joined(Class::Network, async move {
            let responding = listeners
                .iter()
                .map(|l| respond(l, &local, identity.as_ref()));
            let responding = async { drop(rt::join_all(responding).await) };
            or(async { stopped.await.unwrap_or_default() }, responding).await;
            // The node binds these addresses again as soon as the task has ended.
            drop(listeners);
        });
        Ok(SeedResponder { own, stop, task })
    }

    async fn stop(self) {
        drop(self.stop);
        self.task.await;
    }
}

async fn respond(listener: &Listener, local: &Hello, identity: Option<&PeerIdentity>) {
    let respond_once = async || -> Result<(), PeerError> {
        let (stream, _) = listener.accept().await?;
        let mut link = peers::accept(stream, identity).await?;
        let (kind, body) = match link.peer.purpose {
            Purpose::Greeting => (FrameKind::Hello, local.encode()),
            _ => (
                FrameKind::Rejection,
                b"the node has not joined a cluster yet".to_vec(),
            ),
        };
        Ok(frame::write(&mut link.write, kind, &body, &[]).await?)
    };
    loop {
        if let Err(error) = respond_once().await {
            tracing::debug!(%error, "inter-node connection failed during startup");
            rt::sleep(RETRY_INTERVAL / 10).await;
        }
    }
}

//! RPCs between the shards of different nodes. Each service registers the handlers of its own requests.
//!
//! A request is handled with metadata that is at least as new as the caller's. A failed RPC is logged here, and returned as an
//! [`RpcError`].

mod blob;
mod connection;
mod error;
mod listener;
#[cfg(test)]
mod tests;
mod wire;

use crate::peers::hello::{Hello, Purpose};
use crate::peers::{Dialer, PeerError};
use crate::shard::Shard;
pub use blob::Blob;
use connection::RpcConnection;
pub use error::RpcError;
use futures_lite::future::or;
use millrace_rt::{self as rt, Mono, Notify};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use wire::Body;

/// Minimum time between a shard's warnings about failed RPCs, which callers retry continuously.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A request to a shard of any node, usually the one that leads a partition.
pub trait Rpc: Serialize + DeserializeOwned + Send + 'static {
    /// Identifies the RPC in the inter-node protocol; must not change.
    const NAME: &'static str;
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// The partition on whose owner the request must be handled; `None` if any shard of the node can handle it.
    fn partition(&self, shard: &Rc<Shard>) -> Option<PartitionId>;

    async fn handle(self, shard: Rc<Shard>) -> Self::Response;

    /// The blobs of the request that are sent in binary. The list and its order are part of the inter-node protocol.
    fn blobs(&mut self) -> Vec<&mut Blob> {
        Vec::new()
    }

    /// Like [`Rpc::blobs`], for a response.
    fn response_blobs(_: &mut Self::Response) -> Vec<&mut Blob> {
        Vec::new()
    }
}

type HandlerFuture = Pin<Box<dyn Future<Output = Result<Body, RpcError>>>>;
type Handler = fn(Rc<Shard>, Body) -> HandlerFuture;

fn handle_encoded<Q: Rpc>(shard: Rc<Shard>, body: Body) -> HandlerFuture {
    Box::pin(async move {
        let request = body
            .decode(Q::blobs)
            .map_err(RpcError::UndecodableRequest)?;
        let partition = request.partition(&shard);
        let owner = partition.map_or(shard.index, |id| shard.owner_of(id));
        let metadata = shard.borrow_image().version;
        let handle = move |owner: Rc<Shard>| async move {
            listener::await_metadata(&owner, metadata).await?;
            Ok::<_, RpcError>(request.handle(owner).await)
        };
        let response = shard.invoke_on(owner, handle).await;
        let response = response.ok_or(RpcError::ShardStopping)??;
        Ok(Body::encode(response, Q::response_blobs))
    })
}

/// A shard of another node.
type RemoteShard = (NodeId, u32);

#[derive(Default)]
pub struct RemoteState {
    /// Opens connections to other nodes. `None` in a single-node cluster.
    dialer: RefCell<Option<Dialer>>,
    handlers: RefCell<BTreeMap<&'static str, Handler>>,
    connections: RefCell<BTreeMap<RemoteShard, Rc<RpcConnection>>>,
    warned_at: Cell<Option<Mono>>,
    /// Notified when leaders change while this node is unfit.
    unfit_roles_changed: Notify,
}

/// A shard's RPC client and server.
#[derive(Clone)]
pub struct Remote {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn remote(self: &Rc<Self>) -> Remote {
        Remote {
            shard: self.clone(),
        }
    }
}

impl Remote {
    fn state(&self) -> &RemoteState {
        self.shard.states.get()
    }

    /// Enables RPCs to other nodes. `dialer` opens connections on behalf of this node.
    pub(crate) fn start(&self, dialer: Dialer) {
        assert!(
            self.state().dialer.borrow().is_none(),
            "the RPC service was started twice"
        );
        *self.state().dialer.borrow_mut() = Some(dialer);
    }

    /// Registers the handler of an RPC.
    pub(crate) fn register<Q: Rpc>(&self) {
        let mut handlers = self.state().handlers.borrow_mut();
        assert!(
            !handlers.contains_key(Q::NAME),
            "RPC {} has two handlers",
            Q::NAME
        );
        handlers.insert(Q::NAME, handle_encoded::<Q>);
    }

    /// Cancels the requests to former partition leaders, which may be dead or wait for a stalled disk.
    pub(crate) fn roles_changed(&self) {
        for ((node, _), connection) in self.state().connections.borrow().iter() {
            let leader = |about| self.shard.remote_leader(about).map(|(leader, _)| leader);
            connection.cancel_moved(|about| leader(about) != Some(*node));
        }
        // The shards of a fit node respond by themselves.
        let assessment = self.shard.peer_board().fitness.assessment();
        if assessment.own_faults().next().is_some() {
            self.state().unfit_roles_changed.notify_all();
        }
    }

    /// Resolves once another node has replaced an unfit shard of this node as the leader of a partition.
    async fn until_replaced(&self, partition: PartitionId) {
        // A handler on this shard runs in the caller's task, and must not be dropped halfway.
        while self.shard.owner_of(partition) == self.shard.index
            || self.shard.remote_leader(partition).is_none()
        {
            self.state().unfit_roles_changed.notified().await;
        }
    }

    /// Sends a request to the shard that leads a partition.
    pub(crate) async fn call_leader<Q: Rpc>(
        &self,
        partition: PartitionId,
        request: Q,
    ) -> Result<Q::Response, RpcError> {
        let Some(leader) = self.shard.remote_leader(partition) else {
            let handle = move |shard| request.handle(shard);
            let responded = async {
                let response = self.shard.invoke_on_owner(partition, handle).await;
                response.ok_or(RpcError::ShardStopping)
            };
            let cancelled = async {
                self.until_replaced(partition).await;
                Err(RpcError::Cancelled)
            };
            return or(responded, cancelled).await;
        };
        self.send(self.route(leader), Some(partition), request)
            .await
    }

    /// The shard that receives this shard's requests for `owner`, and forwards them. With one such shard on each node, the connections
    /// between two nodes grow linearly with their shards.
    fn route(&self, (node, owner): RemoteShard) -> RemoteShard {
        let image = self.shard.borrow_image();
        let peer = image.broker(node).and_then(|broker| broker.peer.as_ref());
        match peer {
            Some(peer) => (node, self.shard.index as u32 % peer.shards),
            None => (node, owner),
        }
    }

    /// Sends a request to a node, which may be this one. Any of its shards must be able to handle the request.
    pub(crate) async fn call_node<Q: Rpc>(
        &self,
        node: NodeId,
        request: Q,
    ) -> Result<Q::Response, RpcError> {
        if node == self.shard.node_id() {
            Ok(request.handle(self.shard.clone()).await)
        } else {
            self.send((node, 0), None, request).await
        }
    }

    /// Like [`Remote::call_node`], with a shorter timeout that also applies to this node.
    pub(crate) async fn call_node_within<Q: Rpc>(
        &self,
        node: NodeId,
        request: Q,
        timeout: Duration,
    ) -> Result<Q::Response, RpcError> {
        let response = rt::timeout(timeout, self.call_node(node, request)).await;
        response.unwrap_or_else(|| {
            self.log_failure("outbound", node, Q::NAME, &RpcError::TimedOut);
            Err(RpcError::TimedOut)
        })
    }

    /// Connects to a node only to learn how it introduces itself.
    pub(crate) async fn greet(&self, node: NodeId, address: &str) -> Result<Hello, PeerError> {
        let caller = self
            .state()
            .dialer
            .borrow()
            .clone()
            .ok_or(PeerError::NoResponse)?;
        Ok(caller
            .connect_to_node(node, address, Purpose::Greeting)
            .await?
            .peer)
    }

    async fn send<Q: Rpc>(
        &self,
        to: RemoteShard,
        about: Option<PartitionId>,
        request: Q,
    ) -> Result<Q::Response, RpcError> {
        assert_ne!(
            to.0,
            self.shard.node_id(),
            "RPC {} is addressed to this node",
            Q::NAME
        );
        let metadata = self.shard.borrow_image().version;
        let response = match self.connection(to) {
            Some(connection) => connection.call(about, metadata, request).await,
            None => Err(RpcError::NoConnection),
        };
        response.inspect_err(|error| self.log_failure("outbound", to.0, Q::NAME, error))
    }

    /// Logs at debug level, except for an occasional warning about an error that is not routine.
    fn log_failure(&self, direction: &str, node: NodeId, rpc: &str, error: &RpcError) {
        let warned_at = &self.state().warned_at;
        let is_due = |at| rt::now() - at >= WARNING_INTERVAL;
        if !error.is_routine() && warned_at.get().is_none_or(is_due) {
            warned_at.set(Some(rt::now()));
            tracing::warn!(%node, rpc, %error, "{direction} RPC failed");
        } else {
            tracing::debug!(%node, rpc, %error, "{direction} RPC failed");
        }
    }
}

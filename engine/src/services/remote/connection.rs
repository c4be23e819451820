//! The client side of an RPC connection to a shard of another node.
//!
//! A request whose response can no longer arrive fails at once.

use super::wire::{self, Body, Request, Response};
use super::{Remote, RemoteShard, Rpc, RpcError};
use crate::peers::frame;
use crate::peers::hello::Purpose;
use crate::peers::{self, PeerConnection, PeerError};
use futures_lite::future::or;
use millrace_rt::{self as rt, Class, Notified, Notify, OneSender};
use millrace_types::PartitionId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How long to wait for a response. Callers that need longer retry.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

type PendingCall = (Option<PartitionId>, OneSender<Result<Body, RpcError>>);

#[derive(Default)]
pub(super) struct RpcConnection {
    /// Requests that are not sent yet, by number.
    outgoing: RefCell<BTreeMap<u64, Request>>,
    /// Requests without a response, each with the partition whose leader it is addressed to, if any.
    in_flight: RefCell<BTreeMap<u64, PendingCall>>,
    next_number: Cell<u64>,
    wake: Notify,
    /// The other node's registered incarnation when the connection was opened.
    incarnation: Option<u64>,
    close: Notify,
}

/// Forgets a request when its call ends. Otherwise retries would queue up without bound while the connection is stalled.
struct InFlightGuard<'a> {
    connection: &'a RpcConnection,
    number: u64,
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.connection.in_flight.borrow_mut().remove(&self.number);
        self.connection.outgoing.borrow_mut().remove(&self.number);
    }
}

impl RpcConnection {
    pub async fn call<Q: Rpc>(
        &self,
        about: Option<PartitionId>,
        metadata: u64,
        request: Q,
    ) -> Result<Q::Response, RpcError> {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let unsent = Request {
            number,
            metadata,
            name: Q::NAME.to_string(),
            body: Body::encode(request, Q::blobs),
        };
        let response = self.exchange(number, about, unsent).await?;
        response
            .decode(Q::response_blobs)
            .map_err(RpcError::UndecodableResponse)
    }

    async fn exchange(
        &self,
        number: u64,
        about: Option<PartitionId>,
        request: Request,
    ) -> Result<Body, RpcError> {
        let (sender, receiver) = rt::oneshot();
        self.in_flight.borrow_mut().insert(number, (about, sender));
        let _waiting = InFlightGuard {
            connection: self,
            number,
        };
        self.outgoing.borrow_mut().insert(number, request);
        self.wake.notify_all();
        match rt::timeout(RESPONSE_TIMEOUT, receiver).await {
            Some(Some(outcome)) => outcome,
            // The end of the connection drops the senders.
            Some(None) => Err(RpcError::NoConnection),
            None => Err(RpcError::TimedOut),
        }
    }

    /// Ends a call, unless it has timed out or was cancelled.
    fn complete(&self, number: u64, outcome: Result<Body, RpcError>) {
        if let Some((_, caller)) = self.in_flight.borrow_mut().remove(&number) {
            let _gone = caller.send(outcome);
        }
    }

    /// Cancels the requests for partitions whose leader has moved to another node.
    pub fn cancel_moved(&self, is_moved: impl Fn(PartitionId) -> bool) {
        let mut moved = Vec::new();
        for (number, (about, _)) in self.in_flight.borrow().iter() {
            if about.is_some_and(&is_moved) {
                moved.push(*number);
            }
        }
        for number in moved {
            self.complete(number, Err(RpcError::Cancelled));
        }
    }

    /// Sends requests and receives responses until the connection ends.
    pub async fn run(&self, link: PeerConnection) -> io::Result<()> {
        let PeerConnection {
            mut read,
            mut write,
            ..
        } = link;
        let receiving = async {
            while let Some(frame) = frame::read(&mut read).await? {
                let Response { number, outcome } = Response::decode(frame)?;
                self.complete(number, outcome);
            }
            Ok(())
        };
        let sending = async {
            loop {
                let woken = self.wake.notified();
                let next = self.outgoing.borrow_mut().pop_first();
                match next {
                    Some((_, request)) => wire::write(&mut write, &request.encode()).await?,
                    None => woken.await,
                }
            }
        };
        or(receiving, sending).await
    }
}

impl Remote {
    /// The connection to a shard, opened on first use; `None` in a single-node cluster.
    pub(super) fn connection(&self, to: RemoteShard) -> Option<Rc<RpcConnection>> {
        self.state().dialer.borrow().as_ref()?;
        let (node, _) = to;
        let incarnation = self.shard.borrow_image().incarnation(node);
        if let Some(connection) = self.state().connections.borrow().get(&to) {
            if connection.incarnation == incarnation {
                return Some(connection.clone());
            }
            // If the node's previous machine has vanished, TCP would take minutes to report that.
            connection.close.notify_all();
        }
        let connection = Rc::new(RpcConnection {
            incarnation,
            ..RpcConnection::default()
        });
        self.state()
            .connections
            .borrow_mut()
            .insert(to, connection.clone());
        let closed = connection.close.notified();
        rt::spawn(
            Class::Network,
            self.clone().connect(to, connection.clone(), closed),
        );
        Some(connection)
    }

    async fn connect(self, to: RemoteShard, connection: Rc<RpcConnection>, closed: Notified) {
        let running = async {
            let link = self.dial(to).await?;
            Ok(connection.run(link).await?)
        };
        let closed = async {
            closed.await;
            Err::<(), _>(PeerError::NoResponse)
        };
        if let Err(error) = or(closed, running).await {
            tracing::debug!(node = %to.0, %error, "outbound RPC connection closed");
        }
        let mut connections = self.state().connections.borrow_mut();
        connections.retain(|_, current| !Rc::ptr_eq(current, &connection));
        drop(connections);
        // Fails the calls that still wait for a response.
        connection.in_flight.take();
    }

    async fn dial(&self, (node, shard): RemoteShard) -> Result<PeerConnection, PeerError> {
        let dialer = self.state().dialer.borrow().clone();
        let dialer = dialer.ok_or(PeerError::NoResponse)?;
        let address = peers::address_of(node, &self.shard.borrow_image())?;
        dialer
            .connect_to_node(node, &address, Purpose::Questions { shard })
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};

    #[test]
    fn timed_out_request_leaves_the_send_queue() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let stalled = RpcConnection::default();
            let request = Request {
                number: 0,
                metadata: 0,
                name: "unsent".to_string(),
                body: Body::encode((), |_| Vec::new()),
            };
            let outcome = stalled.exchange(0, None, request).await;
            assert_eq!(outcome, Err(RpcError::TimedOut));
            assert!(stalled.outgoing.borrow().is_empty());
            assert!(stalled.in_flight.borrow().is_empty());
        });
    }
}

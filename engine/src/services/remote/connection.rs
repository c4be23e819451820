//! The client side of an RPC connection to a shard of another node.
//!
//! A request whose response can no longer arrive resolves to `None`.

use super::{Remote, RemoteShard, RequestEnvelope, ResponseEnvelope};
use crate::peers::frame::{self, unexpected, FrameKind};
use crate::peers::hello::Purpose;
use crate::peers::{self, PeerConnection, PeerError};
use crate::rt::{self, Class, Notified, Notify, OneSender};
use crate::types::PartitionId;
use futures_lite::future::or;
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How long to wait for a response. Callers that need longer retry.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

type PendingCall = (Option<PartitionId>, OneSender<Value>);

#[derive(Default)]
pub(super) struct RpcConnection {
    /// Encoded requests that are not sent yet, by number.
    outgoing: RefCell<BTreeMap<u64, Vec<u8>>>,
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
    /// Returns `None` if there is no response.
    pub async fn call(
        &self,
        about: Option<PartitionId>,
        metadata: u64,
        name: &str,
        question: Value,
    ) -> Option<Value> {
        let number = self.next_number.get();
        self.next_number.set(number + 1);
        let envelope = RequestEnvelope {
            number,
            metadata,
            name: name.to_string(),
            question,
        };
        let bytes = serde_json::to_vec(&envelope).expect("plain data serialises");
        let (sender, receiver) = rt::oneshot();
        self.in_flight.borrow_mut().insert(number, (about, sender));
        let _waiting = InFlightGuard {
            connection: self,
            number,
        };
        self.outgoing.borrow_mut().insert(number, bytes);
        self.wake.notify_all();
        rt::timeout(RESPONSE_TIMEOUT, receiver).await.flatten()
    }

    /// Cancels the requests for partitions whose leader has moved to another shard.
    pub fn cancel_moved(&self, is_moved: impl Fn(PartitionId) -> bool) {
        let mut waiting = self.in_flight.borrow_mut();
        waiting.retain(|_, (about, _)| !about.is_some_and(&is_moved));
    }

    async fn run(&self, link: PeerConnection) -> io::Result<()> {
        let PeerConnection {
            mut read,
            mut write,
            ..
        } = link;
        let receiving = async {
            while let Some(frame) = frame::read(&mut read).await? {
                if frame.kind != FrameKind::RpcResponse {
                    return Err(unexpected());
                }
                let ResponseEnvelope { number, answer } = serde_json::from_slice(&frame.meta)?;
                if let Some((_, waiting)) = self.in_flight.borrow_mut().remove(&number) {
                    // The call may have timed out.
                    let _gone = waiting.send(answer);
                }
            }
            Ok(())
        };
        let sending = async {
            loop {
                let woken = self.wake.notified();
                let next = self.outgoing.borrow_mut().pop_first();
                match next {
                    Some((_, request)) => {
                        frame::write(&mut write, FrameKind::RpcRequest, &request, &[]).await?
                    }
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
        let incarnation = self.shard.borrow_image().incarnation(to.0);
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
        let running = async { Ok(connection.run(self.dial(to).await?).await?) };
        let closed = async {
            closed.await;
            Err::<(), _>(PeerError::NoResponse)
        };
        if let Err(error) = or(closed, running).await {
            tracing::debug!(node = to.0, %error, "outbound RPC connection closed");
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
    use crate::rt::sim::{Sim, SimConfig};

    #[test]
    fn timed_out_request_leaves_the_send_queue() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let stalled = RpcConnection::default();
            assert_eq!(stalled.call(None, 0, "mark", Value::Null).await, None);
            assert!(stalled.outgoing.borrow().is_empty());
            assert!(stalled.in_flight.borrow().is_empty());
        });
    }
}

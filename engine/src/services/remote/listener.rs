//! The server side of an RPC connection from a shard of another node.
//!
//! The number of concurrent requests is bounded; further ones wait in the connection.

use super::wire::{self, Body, Request, Response};
use super::{Remote, RpcError};
use crate::peers::frame::{self, Frame};
use crate::peers::{PeerConnection, PeerReader};
use crate::shard::Shard;
use futures_lite::future::or;
use millrace_rt::{self as rt, Class, Notify, Permit, Semaphore};
use millrace_types::limits::RPCS_IN_FLIGHT_MAX;
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How long a request waits for this shard to catch up with the caller's metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
struct Outbox {
    /// Each response holds its request's permit until it is sent.
    responses: RefCell<VecDeque<(Frame, Permit)>>,
    wake: Notify,
}

impl Remote {
    /// Serves requests until the connection ends.
    pub(crate) async fn serve(self, link: PeerConnection) {
        let PeerConnection {
            mut read,
            mut write,
            peer,
        } = link;
        let outbox = Rc::new(Outbox::default());
        let responding = async {
            loop {
                let woken = outbox.wake.notified();
                let next = outbox.responses.borrow_mut().pop_front();
                match next {
                    Some((response, _permit)) => wire::write(&mut write, &response).await?,
                    None => woken.await,
                }
            }
        };
        let receiving = self.receive_requests(&mut read, peer.node, &outbox);
        if let Err(error) = or(receiving, responding).await {
            tracing::debug!(node = %peer.node, %error, "inbound RPC connection closed");
        }
    }

    async fn receive_requests(
        &self,
        read: &mut PeerReader,
        node: NodeId,
        outbox: &Rc<Outbox>,
    ) -> io::Result<()> {
        let permits = Semaphore::new(RPCS_IN_FLIGHT_MAX);
        while let Some(frame) = frame::read(read).await? {
            let request = Request::decode(frame)?;
            let permit = permits.acquire(1).await;
            let (this, outbox) = (self.clone(), outbox.clone());
            rt::spawn(Class::Network, async move {
                let Request {
                    number,
                    metadata,
                    name,
                    body,
                } = request;
                let outcome = this.dispatch(&name, metadata, body).await;
                if let Err(error) = &outcome {
                    this.log_failure("inbound", node, &name, error);
                }
                let response = Response { number, outcome }.encode();
                let queued = outbox.responses.borrow().len() as u64;
                assert!(
                    queued < RPCS_IN_FLIGHT_MAX,
                    "{queued} RPC responses are queued"
                );
                outbox.responses.borrow_mut().push_back((response, permit));
                outbox.wake.notify_all();
            });
        }
        Ok(())
    }

    /// Runs the request's handler, once this shard has applied the caller's version of the metadata.
    async fn dispatch(&self, name: &str, metadata: u64, body: Body) -> Result<Body, RpcError> {
        let handler = self.state().handlers.borrow().get(name).copied();
        let handler = handler.ok_or(RpcError::UnknownRequest)?;
        await_metadata(&self.shard, metadata).await?;
        handler(self.shard.clone(), body).await
    }
}

/// Waits until the shard has applied this version of the metadata.
pub(super) async fn await_metadata(shard: &Shard, version: u64) -> Result<(), RpcError> {
    let since = rt::now();
    while shard.borrow_image().version < version {
        if rt::now() - since > METADATA_TIMEOUT {
            return Err(RpcError::MetadataTimeout);
        }
        rt::sleep(METADATA_POLL_INTERVAL).await;
    }
    Ok(())
}

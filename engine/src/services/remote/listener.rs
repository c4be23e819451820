//! The server side of an RPC connection from a shard of another node.
//!
//! The number of concurrent requests is bounded; further ones wait in the connection.

use super::{Remote, RequestEnvelope, ResponseEnvelope};
use crate::peers::frame::{self, unexpected, FrameKind};
use crate::peers::{PeerReader, PeerWriter};
use crate::rt::{self, Class, Notify, Permit, Semaphore};
use crate::types::limits::RPCS_IN_FLIGHT_MAX;
use futures_lite::future::or;
use serde_json::Value;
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
    responses: RefCell<VecDeque<(Vec<u8>, Permit)>>,
    wake: Notify,
}

impl Remote {
    /// Serves requests until the connection ends.
    pub(crate) async fn serve(self, mut read: PeerReader, mut write: PeerWriter) {
        let outbox = Rc::new(Outbox::default());
        let answering = async {
            loop {
                let woken = outbox.wake.notified();
                let next = outbox.responses.borrow_mut().pop_front();
                match next {
                    Some((answer, _place)) => {
                        frame::write(&mut write, FrameKind::RpcResponse, &answer, &[]).await?
                    }
                    None => woken.await,
                }
            }
        };
        if let Err(error) = or(self.receive_requests(&mut read, &outbox), answering).await {
            tracing::debug!(%error, "inbound RPC connection closed");
        }
    }

    async fn receive_requests(&self, read: &mut PeerReader, outbox: &Rc<Outbox>) -> io::Result<()> {
        let permits = Semaphore::new(RPCS_IN_FLIGHT_MAX);
        while let Some(frame) = frame::read(read).await? {
            if frame.kind != FrameKind::RpcRequest {
                return Err(unexpected());
            }
            let request: RequestEnvelope = serde_json::from_slice(&frame.meta)?;
            let permit = permits.acquire(1).await;
            let (this, outbox) = (self.clone(), outbox.clone());
            rt::spawn(Class::Network, async move {
                let number = request.number;
                let answer = this.dispatch(request).await.unwrap_or(Value::Null);
                let response = ResponseEnvelope { number, answer };
                let bytes = serde_json::to_vec(&response).expect("plain data serialises");
                let queued = outbox.responses.borrow().len() as u64;
                assert!(
                    queued < RPCS_IN_FLIGHT_MAX,
                    "{queued} RPC responses are queued"
                );
                outbox.responses.borrow_mut().push_back((bytes, permit));
                outbox.wake.notify_all();
            });
        }
        Ok(())
    }

    /// Runs the request's handler. Returns `None` if the request is unknown or malformed, or the caller's metadata does not arrive
    /// in time.
    async fn dispatch(&self, request: RequestEnvelope) -> Option<Value> {
        let handler = {
            let handlers = self.state().handlers.borrow();
            *handlers.get(request.name.as_str())?
        };
        let since = rt::now();
        while self.shard.borrow_image().version < request.metadata {
            if rt::now() - since > METADATA_TIMEOUT {
                return None;
            }
            rt::sleep(METADATA_POLL_INTERVAL).await;
        }
        handler(self.shard.clone(), request.question).await
    }
}

//! Serves Kafka requests from within the process, for a user whom the caller has authenticated.
//!
//! The requests run through the handlers of network clients, so validation and ACLs are the same. Client quotas apply only through
//! [`Gateway::throttle`].

use crate::admission::ListenerKind;
use crate::apis::{self, Call, Order, Transfer};
use crate::client_context::ClientContext;
use crate::client_stats::ConnectionInfo;
use crate::connections::Connections;
use crate::handlers::common::response::NoResponse;
use crate::handlers::produce;
use crate::quotas::ClientQuotas;
use crate::sasl::Authenticator;
use crate::schema_check::SchemaChecker;
use crate::send_buffer::SendBuffer;
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_engine::api::{Blob, Broker, ForwardError};
use millrace_wire::frame::{RequestHeader, SIZE_PREFIX_BYTES};
use millrace_wire::produce::ProduceRequest;
use millrace_wire::{ApiKey, Message, Reader, WireError};
use std::cell::RefCell;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("the request or its response is malformed: {0}")]
    Wire(#[from] WireError),
    #[error("this {0} request needs a client connection")]
    Unsupported(ApiKey),
}

impl From<NoResponse> for GatewayError {
    fn from(reason: NoResponse) -> GatewayError {
        match reason {
            NoResponse::Malformed(error) | NoResponse::NotEncodable(error) => {
                GatewayError::Wire(error)
            }
            NoResponse::UnacknowledgedFailed(_) => GatewayError::Unsupported(ApiKey::Produce),
        }
    }
}

/// In-process access to one shard. Cheap to clone; not `Send`.
#[derive(Clone)]
pub struct Gateway(Rc<Connections>);

impl Gateway {
    /// Also serves the requests that other shards and nodes forward to this one.
    pub(crate) fn start(connections: Rc<Connections>) -> Gateway {
        let weak = Rc::downgrade(&connections);
        connections
            .service
            .engine
            .forwarding
            .set_request_handler(Box::new(move |request| {
                let gateway = weak.upgrade().map(Gateway);
                Box::pin(async move {
                    let gateway = gateway.ok_or(PartitionError::Stopping)?;
                    let response = gateway
                        .call(&request.user, request.address, request.frame.0)
                        .await;
                    response
                        .map(Blob)
                        .map_err(|error| ForwardError::Rejected(error.to_string()))
                })
            }));
        Gateway(connections)
    }

    /// Until this is called, topics with schema validation accept no records on this shard.
    pub fn set_schema_checker(&self, checker: Box<dyn SchemaChecker>) {
        assert!(
            self.0.service.schema_checker.set(checker).is_ok(),
            "a shard has one schema checker"
        );
    }

    /// Counts produced or consumed bytes against a principal's quotas, and returns how long the client has to wait.
    pub fn throttle(
        &self,
        principal: &str,
        client_id: &str,
        is_produce: bool,
        bytes: usize,
    ) -> Duration {
        if !self.engine().has_quotas() {
            return Duration::ZERO;
        }
        let quotas = ClientQuotas::default();
        quotas.begin(
            &self.engine().image(),
            &self.0.service.meters,
            &principal.into(),
            client_id,
        );
        if is_produce {
            quotas.record_produce(bytes);
        } else {
            quotas.record_share_fetch(bytes);
        }
        let wait = quotas.throttle_time();
        if !wait.is_zero() {
            self.0.service.metrics.throttled();
        }
        wait
    }

    pub fn engine(&self) -> &Broker {
        &self.0.service.engine
    }

    /// The open connections, each with the latest error code that it was sent.
    pub async fn connections(&self) -> Vec<(ConnectionInfo, Option<i16>)> {
        self.0.describe().await
    }

    /// Serves a request as `User:<user>`. Both frames are without their size prefix. Fetches, long polls and `acks=0` are not supported.
    pub fn call<'a>(
        &'a self,
        user: &'a str,
        address: IpAddr,
        frame: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, GatewayError>> + 'a>> {
        // Boxed, or the calling crate would compile every handler again.
        Box::pin(self.serve(user, address, frame))
    }

    async fn serve(
        &self,
        user: &str,
        address: IpAddr,
        frame: Bytes,
    ) -> Result<Bytes, GatewayError> {
        let service = &self.0.service;
        let authenticator = Authenticator::new(false);
        authenticator.set_certificate_principal(user);
        let client = ClientContext {
            is_in_process: true,
            ..ClientContext::new(service, address, ListenerKind::Core, authenticator)
        };
        let mut body = Reader::new(frame);
        let (
            RequestHeader {
                key,
                version,
                correlation_id,
                client_id,
            },
            served,
        ) = RequestHeader::decode(&mut body)?;
        let unsupported = || GatewayError::Unsupported(key);
        if !served.serves(version) {
            return Err(unsupported());
        }
        let out = RefCell::new(SendBuffer::default());
        match apis::order(key) {
            Order::Pipelined(Transfer::Produce) => {
                let request = ProduceRequest::decode(&mut body, version)?;
                if request.acks == 0 {
                    return Err(unsupported());
                }
                let (results, reply) =
                    produce::start(service, &client, request, version, client_id.as_deref()).await;
                let results = results.await;
                reply.encode(
                    results,
                    service,
                    correlation_id,
                    version,
                    &mut out.borrow_mut(),
                )?;
            }
            Order::Serial | Order::ReadOnly => {
                let client_id = client_id.map_or_else(String::new, |id| id.to_string());
                apis::serve(
                    service,
                    &client,
                    &out,
                    Call {
                        key,
                        version,
                        correlation_id,
                        client_id,
                        body,
                    },
                )
                .await?;
            }
            Order::Pipelined(Transfer::Fetch) | Order::LongPoll => {
                return Err(unsupported());
            }
        }
        Ok(Bytes::from(out.into_inner().pieces().concat()).slice(SIZE_PREFIX_BYTES..))
    }
}

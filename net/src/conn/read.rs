//! The read side of a connection: splits the input into frames and dispatches each request in order.
//!
//! A request is read only when there is memory for it, and dispatched only once the earlier requests that it depends on have taken effect.

use super::timeouts::HeldFrame;
use super::transport::Incoming;
use super::write::{GATHER_BYTES_MAX, InFlight, Work};
use super::{CloseReason, Conn};
use crate::apis::{self, Call, Order, Transfer};
use crate::audit::{Field, Outcome};
use crate::handlers::access::sasl_authenticate;
use crate::handlers::cluster::api_versions;
use crate::handlers::common::response::is_failure;
use crate::handlers::{fetch, produce};
use crate::receive_buffer::{Framed, ReceiveBuffer};
use crate::request_memory::{FrameMemory, PRESSURE_TICK, SMALL_FRAME_BYTES_MAX, is_fast};
use bytes::Bytes;
use millrace_engine::api::Limit;
use millrace_rt as rt;
use millrace_wire::fetch::FetchRequest;
use millrace_wire::frame::RequestHeader;
use millrace_wire::produce::ProduceRequest;
use millrace_wire::{ApiKey, Message, Reader, WireError};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::task::Poll;

/// Why the read loop ended.
pub(super) enum ReadEnd {
    Close(CloseReason),
    /// The connection moves to the given shard.
    Move(usize),
    /// The reason is in `Conn::abort_reason`.
    Aborted,
}

impl Conn {
    pub(super) async fn read_loop(
        &self,
        half: &mut Incoming,
        received: &mut ReceiveBuffer,
    ) -> ReadEnd {
        match self.read_requests(half, received).await {
            Ok(end) => end,
            Err(reason) => ReadEnd::Close(reason),
        }
    }

    async fn read_requests(
        &self,
        half: &mut Incoming,
        received: &mut ReceiveBuffer,
    ) -> Result<ReadEnd, CloseReason> {
        // Memory for the incoming frame. Acquired before the body is read, or, for a small frame, once it is complete.
        let mut memory = None;
        // When the incomplete frame acquired its memory.
        let mut arriving_since = None;
        loop {
            if self.is_aborted() {
                return Ok(ReadEnd::Aborted);
            }
            if self.shard.stopping.get() {
                return Err(CloseReason::Stopping);
            }
            let authenticator = &self.client.authenticator;
            let size_max = if authenticator.is_complete() {
                self.service.config.request_bytes_max
            } else {
                self.service.config.login_bytes_max
            };
            let framed = received.framed(size_max).map_err(|error| match error {
                WireError::Foreign(protocol) => CloseReason::Foreign {
                    protocol,
                    admin: self.service.config.admin,
                },
                other => other.into(),
            })?;
            let partial = match framed {
                Framed::Nothing => None,
                Framed::Partial { size } if size <= SMALL_FRAME_BYTES_MAX => {
                    self.activity.begin_frame(size);
                    Some(size)
                }
                Framed::Partial { size } if size > self.shard.request_memory.size_max() => {
                    // Boxed: few connections ever need it.
                    Box::pin(self.reject_oversized(half, received, size)).await?;
                    continue;
                }
                Framed::Partial { size } | Framed::Whole { size } => {
                    if memory.is_none() {
                        self.activity.begin_frame(size);
                        let is_partial = matches!(framed, Framed::Partial { .. });
                        let may_be_slow = is_partial && !self.activity.sends_fast.get();
                        self.wait_for_room(size, may_be_slow, &mut memory).await;
                        if memory.is_none() {
                            continue;
                        }
                        arriving_since = is_partial.then(rt::now);
                    }
                    Some(size)
                }
            };
            if let Framed::Whole { size } = framed {
                self.activity.end_frame();
                let mut memory = memory.take().expect("taken above");
                if let Some(since) = arriving_since.take() {
                    memory.complete();
                    self.activity
                        .sends_fast
                        .set(is_fast(size, rt::now() - since));
                }
                self.dispatch(received.take(size), memory, None).await?;
                if authenticator.has_failed() {
                    return Err(CloseReason::AuthenticationFailed);
                }
                self.wait_out_throttle().await;
                if let Some(to) = self.next_shard()
                    && self.wait_until(|| self.is_drained()).await
                {
                    return Ok(ReadEnd::Move(to));
                }
                if rt::should_yield() {
                    self.yielding.set(true);
                    rt::yield_now().await;
                    self.yielding.set(false);
                }
                continue;
            }
            if self.activity.shrink.take() {
                received.release();
                self.release_send_buffers();
            }
            if !received.is_empty() {
                self.activity.begin_frame(0);
            }
            self.receive(half, received, partial).await?;
        }
    }

    /// Reads from the socket once. Returns early if the connection's state needs attention.
    pub(super) async fn receive(
        &self,
        half: &mut Incoming,
        received: &mut ReceiveBuffer,
        partial: Option<usize>,
    ) -> Result<(), CloseReason> {
        match self.read_some(half, received, partial).await.transpose()? {
            None => {}
            Some(0) => return Err(CloseReason::Eof),
            Some(count) => {
                received.read(count);
                self.activity.received(count);
                self.service.metrics.bytes_in(count);
                self.client.stats.on_received(count);
            }
        }
        Ok(())
    }

    /// Responds to a request that the configuration allows, but that does not fit the shard's memory.
    async fn reject_oversized(
        &self,
        half: &mut Incoming,
        received: &mut ReceiveBuffer,
        size: usize,
    ) -> Result<(), CloseReason> {
        self.service.engine.report_limit(Limit::RequestSize);
        // The buffer is about to be used, and a pending request to shrink it would interrupt every read.
        self.activity.shrink.set(false);
        let frame = self.strip_records(half, received, size).await?;
        let mut memory = None;
        self.wait_for_room(frame.len(), false, &mut memory).await;
        self.activity.end_frame();
        let memory = memory.ok_or(CloseReason::Stopping)?;
        self.dispatch(frame, memory, Some(size)).await?;
        self.wait_out_throttle().await;
        Ok(())
    }

    /// Stops reading for the client's throttle time, as Kafka mutes a channel.
    async fn wait_out_throttle(&self) {
        let wait = self.client.quotas.throttle_time();
        if wait.is_zero() {
            return;
        }
        self.service.metrics.throttled();
        self.client.stats.on_throttled();
        self.activity.throttled.set(true);
        rt::timeout(wait, self.wait_until(|| false)).await;
        self.activity.throttled.set(false);
        self.activity.last_active.set(rt::now());
    }

    /// Resolves the quotas that apply to a request.
    fn begin_quotas(&self, client_id: Option<&str>) {
        let (client, service) = (&self.client, &self.service);
        if service.engine.has_quotas() && client.authenticator.is_complete() {
            client.quotas.begin(
                &service.engine.image(),
                &service.meters,
                &client.authenticator.principal(),
                client_id.unwrap_or_default(),
            )
        } else {
            client.quotas.clear()
        }
    }

    /// Waits until this connection and then its shard have room for a request of `size` bytes. The wait does not count towards the client's
    /// timeouts. Leaves `memory` empty if the connection is closing.
    async fn wait_for_room(
        &self,
        size: usize,
        may_be_slow: bool,
        memory: &mut Option<FrameMemory>,
    ) {
        let activity = &self.activity;
        let begun = activity.frame_begun.take();
        activity.waits_for_room.set(true);
        if self.wait_until(|| self.has_room(size)).await {
            *memory = self.acquire_frame_memory(size, may_be_slow).await;
        }
        activity.waits_for_room.set(false);
        let now = rt::now();
        activity.last_active.set(now);
        activity.frame_begun.set(begun.map(|(_, size)| (now, size)));
        activity
            .held_frame
            .set(memory.is_some().then_some(HeldFrame {
                since: now,
                bytes: 0,
                grace: self.service.config.frame_grace_pressed,
            }));
    }

    /// Acquires request memory from the shard. While waiting, signals memory pressure so that stalled connections release theirs.
    async fn acquire_frame_memory(&self, size: usize, may_be_slow: bool) -> Option<FrameMemory> {
        let shard = &self.shard.request_memory;
        let mut memory = pin!(shard.take(&self.service.engine, size, may_be_slow));
        loop {
            let taken = poll_fn(|cx| {
                if self.is_closing() {
                    return Poll::Ready(None);
                }
                memory.as_mut().poll(cx).map(Some)
            });
            match rt::timeout(PRESSURE_TICK, taken).await {
                Some(taken) => return taken,
                None => shard.pressure.signal(rt::now()),
            }
        }
    }

    /// Reads once. Returns `None` if the connection is closing or has to shrink its buffers first.
    async fn read_some(
        &self,
        half: &mut Incoming,
        received: &mut ReceiveBuffer,
        partial: Option<usize>,
    ) -> Option<io::Result<usize>> {
        let mut read = pin!(half.read(self.prepare_read(received, partial)));
        self.activity.reading.set(true);
        // The half-close may have been detected before all of the client's data was read.
        self.activity.finish_begun.set(None);
        let read = poll_fn(|cx| {
            if self.is_closing() || self.activity.shrink.get() {
                return Poll::Ready(None);
            }
            read.as_mut().poll(cx).map(Some)
        })
        .await;
        self.activity.reading.set(false);
        read
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_aborted() || self.shard.stopping.get()
    }

    /// Waits until the condition holds. Returns false if the connection starts closing first.
    async fn wait_until(&self, condition: impl Fn() -> bool) -> bool {
        poll_fn(|_| {
            if self.is_aborted() {
                Poll::Ready(false)
            } else if condition() {
                Poll::Ready(true)
            } else if self.shard.stopping.get() {
                Poll::Ready(false)
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Runs a cancel-safe future, and drops it if the connection is aborted.
    pub(super) async fn unless_aborted<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, CloseReason> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            if self.is_aborted() {
                // The real reason is in `abort_reason`.
                return Poll::Ready(Err(CloseReason::Stopping));
            }
            work.as_mut().poll(cx).map(Ok)
        })
        .await
    }

    fn held_bytes(&self) -> usize {
        self.request_bytes.get()
            + self.reserved_bytes.get()
            + self.out.borrow().len()
            + self.writing_bytes.get()
    }

    /// Whether the connection may hold `size` more bytes. Always true if it holds nothing.
    fn has_room(&self, size: usize) -> bool {
        let config = &self.service.config;
        let held = self.held_bytes();
        self.queue.borrow().len() < config.requests_in_flight_max
            && (held == 0 || held.saturating_add(size) <= config.connection_bytes_max)
    }

    pub(super) fn has_no_in_flight(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// Whether the client keeps up with its responses, so that little is left to send.
    fn is_client_reading(&self) -> bool {
        self.out.borrow().len() + self.writing_bytes.get() < GATHER_BYTES_MAX
    }

    /// Whether no request is in flight and nothing is left to send.
    pub(super) fn is_drained(&self) -> bool {
        self.has_no_in_flight() && self.out.borrow().is_empty() && self.writing_bytes.get() == 0
    }

    /// The record bytes allowed in the response to a fetch; `None` while there is no room for it.
    fn fetch_room(&self, request: &FetchRequest) -> Option<usize> {
        let limit = fetch::response_bytes_max(&self.service, request);
        if limit.under_pressure {
            self.shard.response_pressure.signal(rt::now());
        }
        // Under memory pressure, allow one response at a time: the first batch of each may exceed the limit.
        let alone = !limit.under_pressure || self.held_bytes() == 0;
        (alone && self.has_room(limit.bytes)).then_some(limit.bytes)
    }

    /// `oversized` is the original size of a produce request whose records were discarded.
    async fn dispatch(
        &self,
        frame: Bytes,
        memory: FrameMemory,
        oversized: Option<usize>,
    ) -> Result<(), CloseReason> {
        let begun = rt::now();
        let request_bytes = frame.len();
        let service = &self.service;
        if self.client.authenticator.expects_raw_token() {
            return self.handle_raw_sasl_token(&frame).await;
        }
        if let Some(correlation_id) = api_versions::unknown_version(&frame) {
            // Respond in the format that every client can parse, whichever version it requested.
            if !self.wait_until(|| self.has_no_in_flight()).await {
                return Err(CloseReason::Stopping);
            }
            api_versions::reject_version(&mut self.out.borrow_mut(), correlation_id)
                .map_err(CloseReason::Response)?;
            let took = rt::now().since(begun);
            service
                .metrics
                .record_request(ApiKey::ApiVersions, true, took);
            return Ok(());
        }
        let (frame, memory) = self
            .shard
            .request_memory
            .hold(&service.engine, frame, memory);
        let mut body = Reader::new(frame);
        let (header, served) = RequestHeader::decode(&mut body)?;
        let RequestHeader {
            key,
            version,
            correlation_id,
            client_id,
        } = header;
        if !served.serves(version) {
            let unsupported = &self.shard.shared.unsupported;
            unsupported.report(self.peer, client_id.as_deref(), served, version);
            return Err(CloseReason::UnsupportedVersion { key, version });
        }
        let authenticator = &self.client.authenticator;
        if !authenticator.is_sasl_disabled
            && !authenticator.allows_api(key, &service.engine.image())
        {
            self.log_unauthenticated(key);
            return Err(CloseReason::NotAuthenticated);
        }
        if self.client.stats.on_request(key) {
            self.client.stats.set_client_id(client_id.as_deref());
        }
        self.begin_quotas(client_id.as_deref());
        let quotas = &self.client.quotas;
        let in_flight = |work, reserved_bytes| InFlight {
            key,
            version,
            correlation_id,
            begun,
            request_bytes,
            reserved_bytes,
            _memory: memory,
            work,
        };
        match apis::order(key) {
            Order::Pipelined(Transfer::Produce) => {
                let request = ProduceRequest::decode(&mut body, version)?;
                let client_id = client_id.as_deref();
                let (results, mut reply) = match oversized {
                    Some(size) => {
                        let max = self.shard.request_memory.size_max();
                        produce::reject_oversized(request, version, size, max)
                    }
                    None => {
                        let started =
                            produce::start(service, &self.client, request, version, client_id);
                        self.unless_aborted(started).await?
                    }
                };
                quotas.record_produce(oversized.unwrap_or(request_bytes));
                reply.set_throttle_time(quotas.throttle_time_ms());
                self.push(in_flight(Work::Produce { results, reply }, 0));
            }
            Order::Pipelined(Transfer::Fetch) => {
                let request = FetchRequest::decode(&mut body, version)?;
                if !self
                    .wait_until(|| self.fetch_room(&request).is_some())
                    .await
                {
                    return Err(CloseReason::Stopping);
                }
                // No other task has run since the check above.
                let reserved = self.fetch_room(&request).unwrap_or(0);
                let reserved = reserved.min(quotas.fetch_bytes_max());
                let (results, reply) =
                    fetch::start(service, &self.client, request, version, reserved);
                self.push(in_flight(Work::Fetch { results, reply }, reserved));
            }
            order @ (Order::Serial | Order::ReadOnly | Order::LongPoll) => {
                // The request must see the effects of all earlier ones, and its response must follow theirs. No further response is built
                // for a client that is not reading.
                if !self
                    .wait_until(|| self.has_no_in_flight() && self.is_client_reading())
                    .await
                {
                    return Err(CloseReason::Stopping);
                }
                self.request_bytes
                    .set(self.request_bytes.get() + request_bytes);
                let call = Call {
                    key,
                    version,
                    correlation_id,
                    // Copied: the header's client ID is a slice of the frame and would keep all of it alive.
                    client_id: client_id.map_or_else(String::new, |id| id.to_string()),
                    body,
                };
                let before = self.out.borrow().len();
                let serving = apis::serve(service, &self.client, &self.out, call);
                let served = match order {
                    Order::ReadOnly => self.unless_aborted(serving).await,
                    Order::LongPoll => {
                        drop(in_flight);
                        self.unless_aborted(serving).await
                    }
                    Order::Serial | Order::Pipelined(_) => Ok(serving.await),
                };
                self.request_bytes
                    .set(self.request_bytes.get() - request_bytes);
                let error = served??.filter(is_failure);
                self.client.stats.on_response(error);
                if key == ApiKey::ShareFetch {
                    let response_bytes = self.out.borrow().len().saturating_sub(before);
                    quotas.record_share_fetch(response_bytes);
                }
                let took = rt::now().since(begun);
                service.metrics.record_request(key, error.is_some(), took);
            }
        }
        Ok(())
    }

    #[cold]
    fn log_unauthenticated(&self, key: ApiKey) {
        self.client
            .authentication(&self.service, Outcome::AuthenticationFailed, "")
            .with(Field::Request, key.name())
            .with(Field::Reason, CloseReason::NotAuthenticated.to_string())
            .log();
    }

    /// Handles a raw SASL token, which follows SaslHandshake v0 (clients before Kafka 1.0).
    async fn handle_raw_sasl_token(&self, token: &[u8]) -> Result<(), CloseReason> {
        let step = sasl_authenticate::step(&self.service, &self.client, token).await;
        let step = step.map_err(|_| CloseReason::AuthenticationFailed)?;
        self.out.borrow_mut().raw_sasl_token(&step.token);
        Ok(())
    }

    fn push(&self, request: InFlight) {
        self.request_bytes
            .set(self.request_bytes.get() + request.request_bytes);
        self.reserved_bytes
            .set(self.reserved_bytes.get() + request.reserved_bytes);
        self.queue.borrow_mut().push_back(request);
    }
}

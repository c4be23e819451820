//! The write side of a connection: waits for in-flight requests and sends their responses.
//!
//! Responses are sent in request order, whatever order the requests complete in.

use super::Conn;
use super::transport::Outgoing;
use crate::handlers::{fetch, produce};
use crate::request_memory::HeldMemory;
use crate::send_buffer::SendBuffer;
use millrace_rt as rt;
use millrace_storage::requests::AppendResult;
use millrace_wire::ApiKey;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Gathering responses for one write stops at this size. A write starts as soon as any response is ready.
pub(super) const GATHER_BYTES_MAX: usize = 1 << 20;

/// Bytes sent before yielding to other connections: a socket accepts megabytes, and filling it takes milliseconds. As much as a connection
/// reads at once, or the consumers of a busy shard would fall behind its producers.
const PART_BYTES: usize = 256 << 10;
/// The progress that resets the write timeout.
const PROGRESS_BYTES: usize = 64 << 10;

/// A request that was submitted to the engine and has no response yet.
pub(super) struct InFlight {
    pub(super) key: ApiKey,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
    pub(super) begun: rt::Mono,
    pub(super) request_bytes: usize,
    pub(super) reserved_bytes: usize,
    /// Released when the response is encoded, at the latest.
    pub(super) _memory: HeldMemory,
    pub(super) work: Work,
}

pub(super) enum Work {
    Produce {
        results: produce::ResultsFuture,
        reply: produce::PendingResponse,
    },
    Fetch {
        results: Pin<Box<dyn Future<Output = fetch::FetchResults>>>,
        reply: fetch::PendingResponse,
    },
}

enum Gathered {
    Write,
    Nothing,
}

enum Results {
    Produce(Vec<AppendResult>),
    Fetch(fetch::FetchResults),
}

impl Conn {
    pub(super) async fn write_loop(&self, half: &mut Outgoing) {
        loop {
            match poll_fn(|cx| self.poll_gather(cx)).await {
                Gathered::Nothing => return,
                Gathered::Write => {}
            }
            let out = self.out.replace(self.spare.take());
            self.writing_bytes.set(out.len());
            let held = self.service.engine.hold_response(out.len());
            self.activity.write_begun.set(Some(rt::now()));
            let result = self.write(half, &out).await;
            self.service.metrics.bytes_out(out.len());
            self.client.stats.on_sent(out.len());
            drop(held);
            self.activity.write_begun.set(None);
            self.activity.last_active.set(rt::now());
            self.writing_bytes.set(0);
            self.repoll.set(true);
            let mut out = out;
            out.clear();
            self.spare.replace(out);
            match result {
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    self.abort(error.into());
                    return;
                }
                None => return,
            }
        }
    }

    /// Writes in parts, to let other tasks run. Returns `None` if the connection is aborted.
    async fn write(&self, half: &mut Outgoing, out: &SendBuffer) -> Option<io::Result<()>> {
        let mut progress = 0;
        for (n, mut part) in parts(&out.pieces(), PART_BYTES).into_iter().enumerate() {
            if n > 0 && rt::should_yield() {
                self.yielding.set(true);
                rt::yield_now().await;
                self.yielding.set(false);
            }
            let mut rest = &mut part[..];
            while !rest.is_empty() {
                let written = self.unless_aborted(half.write_vectored(rest)).await;
                let bytes = match written.ok()? {
                    Ok(0) => return Some(Err(io::ErrorKind::WriteZero.into())),
                    Ok(bytes) => bytes,
                    Err(error) => return Some(Err(error)),
                };
                IoSlice::advance_slices(&mut rest, bytes);
                progress += bytes;
                if progress >= PROGRESS_BYTES {
                    progress %= PROGRESS_BYTES;
                    self.activity.write_begun.set(Some(rt::now()));
                }
            }
        }
        Some(Ok(()))
    }

    /// Encodes the completed responses at the head of the queue. Ready once there is something to write, or never will be again.
    fn poll_gather(&self, cx: &mut Context<'_>) -> Poll<Gathered> {
        let mut now = None;
        while !self.is_aborted() && self.out.borrow().len() < GATHER_BYTES_MAX {
            let Some(mut request) = self.queue.borrow_mut().pop_front() else {
                break;
            };
            match request.poll(cx) {
                Poll::Pending => {
                    self.queue.borrow_mut().push_front(request);
                    break;
                }
                Poll::Ready(results) => {
                    let now = *now.get_or_insert_with(rt::now);
                    self.encode_response(request, results, now);
                }
            }
        }
        if self.is_aborted() {
            return Poll::Ready(Gathered::Nothing);
        }
        if !self.out.borrow().is_empty() {
            return Poll::Ready(Gathered::Write);
        }
        if self.finishing.get() && self.has_no_in_flight() {
            return Poll::Ready(Gathered::Nothing);
        }
        Poll::Pending
    }

    fn encode_response(&self, request: InFlight, results: Results, now: rt::Mono) {
        let InFlight {
            key,
            version,
            correlation_id,
            begun,
            ..
        } = request;
        self.request_bytes
            .set(self.request_bytes.get() - request.request_bytes);
        self.reserved_bytes
            .set(self.reserved_bytes.get() - request.reserved_bytes);
        self.repoll.set(true);
        // An empty throttled response does not count against the quota, or the throttling would never end.
        let is_counted =
            matches!(&request.work, Work::Fetch { reply, .. } if !reply.is_throttled());
        let before = self.out.borrow().len();
        let encoded = match (request.work, results) {
            (Work::Produce { reply, .. }, Results::Produce(results)) => reply.encode(
                results,
                &self.service,
                correlation_id,
                version,
                &mut self.out.borrow_mut(),
            ),
            (Work::Fetch { reply, .. }, Results::Fetch(fetch_results)) => {
                if let Some(begun) = read_begun(&fetch_results) {
                    self.service.metrics.fetch_read(now.since(begun));
                }
                reply.encode(
                    fetch_results,
                    &self.service,
                    correlation_id,
                    version,
                    &mut self.out.borrow_mut(),
                )
            }
            (Work::Produce { .. } | Work::Fetch { .. }, _) => {
                unreachable!("results match the kind of request")
            }
        };
        match encoded {
            Ok(error) => {
                self.client.stats.on_response(error);
                if is_counted {
                    let response_bytes = self.out.borrow().len() - before;
                    self.client.quotas.record_fetch(response_bytes);
                }
                let took = now.since(begun);
                self.service
                    .metrics
                    .record_request(key, error.is_some(), took);
            }
            Err(reason) => self.abort(reason.into()),
        }
    }
}

impl InFlight {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Results> {
        match &mut self.work {
            Work::Produce { results, .. } => results.as_mut().poll(cx).map(Results::Produce),
            Work::Fetch { results, .. } => results.as_mut().poll(cx).map(Results::Fetch),
        }
    }
}

/// When a fetch stopped waiting and began to read; `None` if it has read nothing.
fn read_begun(fetch_results: &fetch::FetchResults) -> Option<rt::Mono> {
    let partitions = fetch_results.iter().flatten().flatten();
    let reservations = partitions.filter_map(|fetched| fetched.held.as_ref());
    reservations.map(|held| held.requested_at()).min()
}

/// Regroups the pieces, in order, into parts of `bytes` each; the last may be smaller. A piece may be split.
fn parts<'a>(pieces: &[&'a [u8]], bytes: usize) -> Vec<Vec<IoSlice<'a>>> {
    let mut parts = vec![Vec::new()];
    let mut room = bytes;
    for piece in pieces {
        let mut rest = *piece;
        while !rest.is_empty() {
            if room == 0 {
                parts.push(Vec::new());
                room = bytes;
            }
            let (now, later) = rest.split_at(rest.len().min(room));
            parts
                .last_mut()
                .expect("never empty")
                .push(IoSlice::new(now));
            room -= now.len();
            rest = later;
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_preserve_order_and_respect_the_size_limit() {
        let data: Vec<u8> = (0..100).collect();
        for cuts in [vec![100], vec![1, 99], vec![10, 10, 80], vec![30, 70]] {
            let mut rest = &data[..];
            let pieces: Vec<&[u8]> = cuts
                .iter()
                .map(|cut| rest.split_off(..*cut).expect("the lengths add up to 100"))
                .collect();
            for bytes in [1, 7, 10, 99, 100, 1000] {
                let parts = parts(&pieces, bytes);
                let parts: Vec<Vec<&[u8]>> = parts
                    .iter()
                    .map(|part| part.iter().map(|piece| &**piece).collect())
                    .collect();
                assert_eq!(parts.concat().concat(), data);
                assert_eq!(parts.len(), 100usize.div_ceil(bytes));
                assert!(parts.iter().all(|p| p.concat().len() <= bytes));
            }
        }
        assert!(parts(&[], 5).concat().is_empty());
    }
}

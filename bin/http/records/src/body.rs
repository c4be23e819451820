//! Bounds the memory of request and response bodies.

use axum::body::{Body, HttpBody};
use axum::http::{header, HeaderMap};
use bytes::Bytes;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_http_server::guard::header_text;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{timeout, timeout_at, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const MEMORY_DIVISOR: u64 = 16;
/// The largest response fits.
const BUDGET_BYTES_MIN: usize = 64 << 20;
/// A request is in memory as text, as records, and as batches.
const COPIES: usize = 3;
/// How much of a body is reserved before it arrives. Otherwise a few stalled uploads would hold the entire budget.
const ADVANCE_BYTES_MAX: usize = 1 << 20;
/// A smaller body counts as part of its connection, so that the outcome of a write is never withheld.
const UNCOUNTED_BYTES: usize = 16 << 10;

pub struct Budget {
    bytes: Arc<Semaphore>,
    /// Separate, or a queue of uploads would fail every read.
    responses: Arc<Semaphore>,
    /// Lets one request at a time exceed the budget. Otherwise requests that each hold a part and wait for more would deadlock.
    overdraft: Arc<Semaphore>,
}

/// The memory of one request.
pub struct Reservation {
    reserved: OwnedSemaphorePermit,
    used_bytes: usize,
    overdraft: Option<OwnedSemaphorePermit>,
}

fn busy() -> ApiError {
    ApiError::with_code(
        429,
        "the memory for HTTP requests is in use; retry, or raise the broker's --memory",
    )
}

/// A response that keeps its memory reserved until the client has received it.
struct Held {
    response: String,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        self.response.as_bytes()
    }
}

impl Reservation {
    pub fn attach(self, response: String) -> Bytes {
        Bytes::from_owner(Held {
            response,
            _memory: self.reserved,
        })
    }
}

async fn next_chunk(body: &mut Body) -> Option<Result<Bytes, axum::Error>> {
    let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?;
    // Trailers have no data.
    Some(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Reads the rest of a rejected request. A client that is still sending would otherwise see a reset instead of the error.
pub fn discard(mut body: Body) {
    if !body.is_end_stream() {
        tokio::spawn(timeout(TIMEOUT, async move {
            while let Some(Ok(_)) = next_chunk(&mut body).await {}
        }));
    }
}

impl Budget {
    pub fn new(memory_bytes: u64) -> Budget {
        let bytes = ((memory_bytes / MEMORY_DIVISOR) as usize).max(BUDGET_BYTES_MIN);
        Budget {
            bytes: Arc::new(Semaphore::new(bytes)),
            responses: Arc::new(Semaphore::new(bytes)),
            overdraft: Arc::new(Semaphore::new(1)),
        }
    }

    pub fn hold(&self, response: String) -> ApiResult<Bytes> {
        let bytes = response
            .len()
            .saturating_sub(UNCOUNTED_BYTES)
            .min(BUDGET_BYTES_MIN);
        let permit = self.responses.clone().try_acquire_many_owned(bytes as u32);
        Ok(Bytes::from_owner(Held {
            response,
            _memory: permit.map_err(|_| busy())?,
        }))
    }

    pub async fn grow(&self, memory: &mut Reservation, bytes: usize) -> ApiResult<()> {
        memory.used_bytes += bytes;
        let missing = memory
            .used_bytes
            .saturating_sub(memory.reserved.num_permits() + UNCOUNTED_BYTES);
        if missing > 0 && memory.overdraft.is_none() {
            tokio::select! {
                biased;
                Ok(more) = self.bytes.clone().acquire_many_owned(missing as u32) => memory.reserved.merge(more),
                Ok(turn) = self.overdraft.clone().acquire_owned() => memory.overdraft = Some(turn),
                () = tokio::time::sleep(TIMEOUT) => return Err(busy()),
            }
        }
        Ok(())
    }

    /// `bytes_max` applies before and after decompression.
    pub async fn read(
        &self,
        headers: &HeaderMap,
        body: &mut Body,
        bytes_max: usize,
    ) -> ApiResult<(Bytes, Reservation)> {
        let check = |bytes: usize| {
            (bytes <= bytes_max).then_some(bytes).ok_or_else(|| {
                ApiError::with_code(413, format!("the request body exceeds {bytes_max} bytes"))
            })
        };
        let is_gzip = match header_text(headers, header::CONTENT_ENCODING)
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None | Some("" | "identity" | "utf-8") => false,
            Some("gzip" | "x-gzip") => true,
            Some(other) => {
                return Err(ApiError::with_code(
                    415,
                    format!("the Content-Encoding {other} is not supported; use gzip"),
                ))
            }
        };
        let (advance, deadline) = (
            check(body.size_hint().lower() as usize)?.min(ADVANCE_BYTES_MAX),
            Instant::now() + TIMEOUT,
        );
        // Doubled for the overhead of small records, so that most requests wait only here.
        let permit = timeout_at(
            deadline,
            self.bytes
                .clone()
                .acquire_many_owned((2 * COPIES * advance).saturating_sub(UNCOUNTED_BYTES) as u32),
        )
        .await
        .map_err(|_| busy())?;
        let (mut memory, mut bytes) = (
            Reservation {
                reserved: permit.expect("the semaphore is never closed"),
                used_bytes: 0,
                overdraft: None,
            },
            Vec::with_capacity(advance),
        );
        let timed_out = |_| {
            ApiError::with_code(
                408,
                format!("the request body did not arrive within {TIMEOUT:?}"),
            )
        };
        while let Some(chunk) = timeout_at(deadline, next_chunk(body))
            .await
            .map_err(timed_out)?
        {
            let chunk = chunk.map_err(|error| {
                ApiError::invalid(format!("cannot read the request body: {error}"))
            })?;
            bytes.extend_from_slice(&chunk);
            check(bytes.len())?;
            self.grow(&mut memory, COPIES * chunk.len()).await?;
        }
        if is_gzip {
            let compressed = std::mem::take(&mut bytes);
            let read = flate2::read::MultiGzDecoder::new(&compressed[..])
                .take(bytes_max as u64 + 1)
                .read_to_end(&mut bytes);
            check(read.map_err(|error| {
                ApiError::invalid(format!("the request body is not valid gzip: {error}"))
            })?)?;
            self.grow(&mut memory, COPIES * bytes.len()).await?;
        }
        Ok((bytes.into(), memory))
    }
}

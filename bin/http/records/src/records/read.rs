//! Reads a partition by offset, as one page or as server-sent events. The client keeps the position.

use super::{RETRY_PAUSE, RETRY_TIME, partition};
use crate::{Call, Decoded};
use axum::http::header;
use axum::response::IntoResponse;
use millrace_common::position::Position;
use millrace_engine::api::{ForwardError, OwnedRecord, ReadRecords, RecordPage};
use millrace_formats::record::Json;
use millrace_http_monitor::scan::FindTime;
use millrace_http_server::error::{ApiError, ApiResult, json_text, respond};
use millrace_http_server::guard::header_text;
use millrace_http_server::input::Params;
use millrace_http_server::position::take_position;
use millrace_http_server::stream;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_rt::Class;
use millrace_types::node_id::NodeId;
use millrace_types::owner::shard_of;
use millrace_types::{Offset, PartitionId};
use millrace_wire::record::{Header, Record};
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

const RECORDS: usize = 1_000;
const RECORDS_MAX: usize = 10_000;
const BYTES: usize = 256 << 10;
const BYTES_MAX: usize = 1 << 20;
const WAIT_MS_MAX: usize = 30_000;
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(1);

struct Reader {
    call: Call,
    topic: Arc<Topic>,
    request: ReadRecords,
    decodes: bool,
    /// Shared with the job on the shard, which outlives a client that disconnects.
    permit: Arc<OwnedSemaphorePermit>,
}

#[derive(Serialize)]
struct DecodedRecord<'a> {
    #[serde(flatten)]
    record: Json<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_decoded: Option<Decoded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_decoded: Option<Decoded>,
}

fn record_of(owned: OwnedRecord) -> Record {
    let headers = owned
        .headers
        .into_iter()
        .map(|(key, value)| Header {
            key: key.0,
            value: value.map(|value| value.0),
        })
        .collect();
    Record {
        offset: owned.offset.0,
        timestamp_ms: owned.timestamp_ms,
        key: owned.key.map(|key| key.0),
        value: owned.value.map(|value| value.0),
        headers,
    }
}

impl Reader {
    /// Starts past the end of any log, where a read returns only the log's bounds.
    async fn open(
        mut call: Call,
        name: &str,
        index: &str,
        operation: Operation,
    ) -> ApiResult<Reader> {
        let topic = call.topic(name, operation).await?;
        let request = ReadRecords {
            partition: partition(&topic, index)?,
            offset: Offset(i64::MAX),
            records_max: RECORDS,
            bytes_max: BYTES,
            wait: Duration::ZERO,
        };
        let permit =
            tokio::time::timeout(ADMISSION_TIMEOUT, call.server.reads.clone().acquire_owned())
                .await;
        let permit = permit.map_err(|_| ApiError::with_code(429, "this node is at its limit of concurrent HTTP reads; close one, or use another node"))?;
        Ok(Reader {
            call,
            topic,
            request,
            decodes: false,
            permit: Arc::new(permit.expect("the semaphore is never closed")),
        })
    }

    async fn fetch(&self) -> ApiResult<RecordPage> {
        let (request, shards, started) = (
            self.request,
            &self.call.server.monitor.shards,
            Instant::now(),
        );
        loop {
            let permit = self.permit.clone();
            let read = move |gateway: millrace_net::Gateway| async move {
                (gateway.engine().forwarding.read(request).await, permit).0
            };
            match shards
                .run(
                    shard_of(request.partition, shards.count()),
                    Class::Network,
                    read,
                )
                .await?
            {
                Err(_)
                    if self
                        .call
                        .server
                        .monitor
                        .image()
                        .await?
                        .topic_by_id(self.topic.id)
                        .is_none() =>
                {
                    return Err(ApiError::with_code(
                        40401,
                        format!("topic {} was deleted", self.topic.name),
                    ));
                }
                Err(ForwardError::Unavailable(_)) if started.elapsed() < RETRY_TIME => {
                    tokio::time::sleep(RETRY_PAUSE).await
                }
                result => return Ok(result?),
            }
        }
    }

    async fn find_time(&self, id: PartitionId, timestamp_ms: i64) -> ApiResult<Option<i64>> {
        let monitor = &self.call.server.monitor;
        let leader = monitor
            .image()
            .await?
            .partition(id)
            .map_or(NodeId::NONE, |meta| meta.leader);
        Ok(monitor
            .call(
                leader,
                FindTime {
                    id,
                    timestamp_ms: timestamp_ms.max(0),
                },
            )
            .await?)
    }

    async fn seek(&mut self, position: Position) -> ApiResult<()> {
        self.request.offset = match position {
            Position::Offset(offset) => Offset(offset),
            Position::Beginning => self.fetch().await?.log_start,
            Position::End => self.fetch().await?.last_stable,
            Position::Last(count) => self
                .fetch()
                .await
                .map(|log| Offset(log.last_stable.0 - count).max(log.log_start))?,
            Position::Time(ms) => {
                let end = self.fetch().await?.last_stable;
                self.find_time(self.request.partition, ms)
                    .await?
                    .map_or(end, Offset)
            }
        };
        Ok(())
    }

    /// Returns the next records as JSON, each with its offset, and the log's bounds.
    async fn next(&mut self, wait: Duration) -> ApiResult<(Vec<(i64, String)>, RecordPage)> {
        self.request.wait = wait;
        let (offset, mut page) = (self.request.offset, self.fetch().await?);
        if !wait.is_zero() {
            // The password or the ACL may have been revoked meanwhile.
            self.call.access = self
                .call
                .server
                .authenticate(&self.call.peer, &self.call.headers)
                .await?;
            self.call.topic(&self.topic.name, Operation::Read).await?;
        }
        if !(page.log_start..=page.high_watermark).contains(&offset) {
            let (start, end) = (page.log_start, page.high_watermark);
            return Err(ApiError::with_code(
                416,
                format!(
                    "offset {offset} is out of range: the partition starts at {start} and ends at {end}; use offset=earliest or offset=latest"
                ),
            ));
        }
        self.request.offset = page.next;
        let records = Vec::from_iter(std::mem::take(&mut page.records).into_iter().map(record_of));
        let wanted = Vec::from_iter(
            records
                .iter()
                .take(if self.decodes { usize::MAX } else { 0 }),
        );
        let mut decoded = self
            .call
            .server
            .schemas
            .decode(self.call.access.clone(), self.topic.clone(), &wanted)
            .await?
            .into_iter();
        let texts = Vec::from_iter(records.iter().map(|record| {
            let [key_decoded, value_decoded] = decoded.next().unwrap_or_default();
            let plain = Json {
                topic: &self.topic.name,
                partition: self.request.partition.index,
                record,
            };
            (
                record.offset,
                json_text(&DecodedRecord {
                    record: plain,
                    key_decoded,
                    value_decoded,
                }),
            )
        }));
        self.call
            .throttle_read(texts.iter().map(|(_, text)| text.len()).sum())
            .await?;
        Ok((texts, page))
    }

    async fn page(mut self, wait: Duration) -> ApiResult {
        let deadline = Instant::now() + wait;
        let (records, page) = loop {
            let (records, page) = self.next(deadline - Instant::now()).await?;
            // A long run of aborted records must not look like the end of the log.
            let patience = if page.next < page.last_stable {
                RETRY_TIME
            } else {
                Duration::ZERO
            };
            if !records.is_empty() || Instant::now() >= deadline + patience {
                break (
                    Vec::from_iter(records.into_iter().map(|(_, text)| text)).join(","),
                    page,
                );
            }
        };
        let RecordPage {
            next,
            log_start,
            last_stable,
            ..
        } = page;
        let body = format!(
            "{{\"records\":[{records}],\"next_offset\":{next},\"beginning_offset\":{log_start},\"end_offset\":{last_stable}}}\n"
        );
        Ok(self.call.server.memory.hold(body)?.into_response())
    }

    async fn stream(mut self, mut records_left: usize) -> ApiResult {
        // Before the response, so that a wrong offset gets an error status.
        let (mut records, _) = self.next(Duration::ZERO).await?;
        Ok(stream::events(
            self.permit.clone(),
            move |sink| async move {
                loop {
                    records.truncate(records_left);
                    records_left -= records.len();
                    let text = if records.is_empty() {
                        // Keeps the connection alive, and lets a client that started at "latest" resume without a gap.
                        format!("id: {}\n\n", self.request.offset.0 - 1)
                    } else {
                        records
                            .into_iter()
                            .map(|(offset, json)| format!("id: {offset}\ndata: {json}\n\n"))
                            .collect()
                    };
                    sink.write(text.into_bytes()).await?;
                    if records_left == 0 {
                        return Ok(());
                    }
                    (records, _) = self.next(RETRY_TIME).await?;
                }
            },
        ))
    }
}

pub async fn offsets(call: Call, name: &str, index: &str) -> ApiResult {
    let log = Reader::open(call, name, index, Operation::Describe)
        .await?
        .fetch()
        .await?;
    Ok(respond(
        json!({"beginning_offset": log.log_start, "end_offset": log.last_stable}),
    ))
}

pub async fn serve(call: Call, name: &str, index: &str) -> ApiResult {
    let (mut params, mut reader) = (
        Params::of(call.query.clone())?,
        Reader::open(call, name, index, Operation::Read).await?,
    );
    let mut position = take_position(&mut params, "offset")?.unwrap_or(Position::Beginning);
    let (limit, wait_ms) = (
        params.number("limit", 1..=RECORDS_MAX)?,
        params.number("wait_ms", 0..=WAIT_MS_MAX)?.unwrap_or(0),
    );
    reader.request.records_max = limit.unwrap_or(RECORDS);
    reader.request.bytes_max = params
        .number("max_bytes", 1..=i32::MAX as usize)?
        .map_or(BYTES, |bytes| bytes.min(BYTES_MAX));
    reader.decodes = params.flag("decode")?;
    params.finish()?;
    if let Some(id) = header_text(&reader.call.headers, "last-event-id").filter(|id| !id.is_empty())
    {
        let last: i64 = id
            .parse()
            .map_err(|_| ApiError::invalid(format!("Last-Event-ID: {id:?} is not an offset")))?;
        position = Position::Offset(last.saturating_add(1));
    }
    reader.seek(position).await?;
    if header_text(&reader.call.headers, header::ACCEPT)
        .is_some_and(|accepted| accepted.contains("text/event-stream"))
    {
        return reader.stream(limit.unwrap_or(usize::MAX)).await;
    }
    reader.page(Duration::from_millis(wait_ms as u64)).await
}

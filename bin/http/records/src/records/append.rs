//! Divides the records of a request into batches, and sends those to their leaders with `acks=all`.

use super::input::{Entry, unprocessable};
use super::produce::Form;
use super::rejections::Rejections;
use super::{API_VERSION, RETRY_PAUSE, RETRY_TIME, frame, internal, no_partition};
use crate::Call;
use aws_lc_rs::digest::{SHA256, digest};
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::future::join_all;
use millrace_client::partitioner::Partitioner;
use millrace_engine::api::{Blob, ForwardedRequest};
use millrace_http_monitor::kafka::REQUEST_TIMEOUT_MS;
use millrace_http_server::error::{ApiError, ApiResult, check_write_code, json_text};
use millrace_meta::config::TimestampType;
use millrace_meta::{FeatureLevel, Topic};
use millrace_plumbing::time::wall_ms;
use millrace_records::schema_tags::{RecordPart, SchemaTag};
use millrace_registry::State;
use millrace_registry::codec::split_tag;
use millrace_registry::validation::fault;
use millrace_rt::Class;
use millrace_storage::log::producers::idempotency_key_id;
use millrace_types::PartitionId;
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_types::node_id::NodeId;
use millrace_types::owner::shard_of;
use millrace_wire::ErrorCode;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::frame::decode_response;
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millrace_wire::record::Record;
use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

const KEY_BYTES_MAX: usize = 255;
/// Just below Kafka's default of `max.message.bytes`. A larger record gets a batch of its own.
const BATCH_BYTES: usize = 1_000_000;
/// Upper bounds for the varints of a record and of a header.
const RECORD_OVERHEAD_BYTES: usize = 28;
const HEADER_OVERHEAD_BYTES: usize = 8;

/// Makes each batch of a request that of an idempotent producer. The derivation and the division into batches must not change between
/// releases, or a retry during an upgrade would be written again.
#[derive(Clone, Copy)]
pub struct IdempotencyKey {
    /// Of the user and the key.
    hash: u64,
    /// Of the request. As the sequence number, it exposes the reuse of a key for other records.
    checksum: u32,
}

impl IdempotencyKey {
    pub fn of(call: &Call, body: &[u8]) -> ApiResult<Option<IdempotencyKey>> {
        let Some(key) = call
            .headers
            .get("idempotency-key")
            .map(|key| key.as_bytes())
        else {
            return Ok(None);
        };
        let key = key
            .strip_prefix(b"\"")
            .and_then(|key| key.strip_suffix(b"\""))
            .unwrap_or(key);
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(ApiError::invalid(format!(
                "an Idempotency-Key has 1 to {KEY_BYTES_MAX} bytes"
            )));
        }
        call.access
            .image
            .require_level(FeatureLevel::V4)
            .map_err(|error| ApiError::invalid(format!("Idempotency-Key: {error}")))?;
        let hash = digest(
            &SHA256,
            &[call.access.principal.as_bytes(), b"\n", key].concat(),
        );
        let (mut checksum, mut query) = (crc32fast::Hasher::new(), Vec::from_iter(&call.query));
        query.sort_unstable();
        checksum.update(json_text(&query).as_bytes());
        checksum.update(body);
        Ok(Some(IdempotencyKey {
            hash: u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")),
            checksum: checksum.finalize(),
        }))
    }

    /// `number` counts the request's batches within their partition.
    fn stamp(self, builder: &mut BatchBuilder, number: usize) {
        builder.producer_id = idempotency_key_id(self.hash.wrapping_add((number as u64) << 32));
        (builder.producer_epoch, builder.base_sequence) = (0, (self.checksum >> 2) as i32);
    }
}

pub struct Batch {
    pub partition: i32,
    /// See [`Entry::place`].
    pub places: Vec<usize>,
    /// Neither is set if an earlier batch of the partition has failed.
    pub base_offset: Option<i64>,
    pub error: Option<ApiError>,
    frame: Bytes,
}

impl Batch {
    pub fn bytes(&self) -> usize {
        self.frame.len()
    }
}

#[derive(Default)]
struct OpenBatch {
    builder: BatchBuilder,
    places: Vec<usize>,
    bytes: usize,
}

/// An upper bound that does not depend on the time, so that a retry forms the same batches.
pub fn record_bytes(entry: &Entry) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = entry
        .headers
        .iter()
        .map(|header| HEADER_OVERHEAD_BYTES + header.key.len() + length(&header.value));
    RECORD_OVERHEAD_BYTES + length(&entry.key) + length(&entry.value) + headers.sum::<usize>()
}

fn batch_bytes_max(topic: &Topic) -> usize {
    topic
        .config
        .max_message_bytes
        .min(topic.config.segment_bytes) as usize
}

/// The largest value that fits a batch beside the key and the headers of `entry`.
pub fn value_bytes_max(topic: &Topic, entry: &Entry) -> usize {
    batch_bytes_max(topic).saturating_sub(BATCH_HEADER_BYTES + record_bytes(entry))
}

/// The leader checks this too, but by then other batches of the request may be written.
fn check_entry(topic: &Topic, entry: &Entry, now_ms: i64) -> ApiResult<()> {
    let config = &topic.config;
    if let Some(index) = entry
        .partition
        .filter(|index| !(0..topic.partitions.len() as i32).contains(index))
    {
        return Err(no_partition(topic, index));
    }
    if config.cleanup_policy.compact && entry.key.is_none() {
        return Err(unprocessable("a compacted topic requires a key"));
    }
    if let Some(ms) = entry
        .timestamp_ms
        .filter(|_| config.message_timestamp_type == TimestampType::CreateTime)
    {
        let (side, max) = if ms < now_ms {
            ("before", config.message_timestamp_before_max_ms)
        } else {
            ("after", config.message_timestamp_after_max_ms)
        };
        if ms.abs_diff(now_ms) > max {
            return Err(unprocessable(format!(
                "the timestamp {ms} is further from the broker's time than message.timestamp.{side}.max.ms ({max}) allows"
            )));
        }
    }
    Ok(())
}

/// `bytes` is the upper bound of [`record_bytes`]. A record that may not fit starts a batch, so it is measured alone.
fn check_size(record: &Record, bytes: usize, bytes_max: usize) -> ApiResult<()> {
    if BATCH_HEADER_BYTES + bytes <= bytes_max {
        return Ok(());
    }
    let mut alone = BatchBuilder::default();
    alone.push(record).map_err(internal)?;
    let size = alone.bytes_uncompressed();
    if size > bytes_max {
        return Err(ApiError::with_code(
            413,
            format!(
                "the record takes {size} bytes, and the topic's max.message.bytes allows {bytes_max}; raise that setting, or shorten the record"
            ),
        ));
    }
    Ok(())
}

/// `tags` has the place of each first use.
async fn check_schemas(
    call: &Call,
    topic: &Topic,
    tags: HashMap<(RecordPart, SchemaTag), usize>,
    form: Form,
) -> ApiResult<()> {
    let first_fault = |state: &State| {
        tags.iter()
            .filter_map(|((part, tag), place)| Some((*place, fault(state, topic, *part, *tag)?)))
            .min()
    };
    if tags.is_empty()
        || call
            .server
            .schemas
            .store
            .cached()
            .is_some_and(|state| first_fault(&state).is_none())
    {
        return Ok(());
    }
    let state = call
        .server
        .schemas
        .sync()
        .await
        .map_err(|error| ApiError::unavailable(error.message))?;
    let hint = if tags.contains_key(&(RecordPart::Value, SchemaTag::Missing)) {
        ". To encode JSON, add ?schema=latest"
    } else {
        ""
    };
    first_fault(&state).map_or(Ok(()), |(place, why)| {
        Err(form.blame(place, unprocessable(why + hint)))
    })
}

/// Returns the batches sorted by partition. Records without a key all go to one partition, and so keep their order.
pub async fn plan(
    call: &Call,
    topic: &Topic,
    entries: Vec<Entry>,
    form: Form,
    key: Option<IdempotencyKey>,
    rejections: &mut Rejections,
) -> ApiResult<Vec<Batch>> {
    let (count, now_ms, validation) = (
        topic.partitions.len(),
        wall_ms(),
        &topic.config.schema_validation,
    );
    let (partitioner, bytes_max) = (Partitioner::new(count), batch_bytes_max(topic));
    let first = partitioner.choose(None, count);
    let unkeyed = match key {
        Some(key) => key.hash as usize % count,
        None => (first..count)
            .chain(0..first)
            .find(|index| topic.partitions[*index].leader != NodeId::NONE)
            .unwrap_or(first),
    };
    let (mut open, mut tags) = (BTreeMap::<i32, Vec<OpenBatch>>::new(), HashMap::new());
    for entry in entries {
        let (place, bytes) = (entry.place, record_bytes(&entry));
        let checked = check_entry(topic, &entry, now_ms);
        let record = Record {
            offset: 0,
            timestamp_ms: entry.timestamp_ms.unwrap_or(now_ms),
            key: entry.key,
            value: entry.value,
            headers: entry.headers,
        };
        if let Err(error) = checked.and_then(|()| check_size(&record, bytes, bytes_max)) {
            rejections.reject(place, form.blame(place, error))?;
            continue;
        }
        let by_key = || {
            record
                .key
                .as_deref()
                .map_or(unkeyed, |key| partitioner.choose(Some(key), count)) as i32
        };
        let batches = open
            .entry(entry.partition.unwrap_or_else(by_key))
            .or_default();
        if batches
            .last()
            .is_none_or(|last| BATCH_HEADER_BYTES + last.bytes + bytes > bytes_max.min(BATCH_BYTES))
        {
            batches.push(OpenBatch::default());
        }
        let batch = batches.last_mut().expect("a batch is open");
        batch.builder.push(&record).map_err(internal)?;
        batch.places.push(place);
        batch.bytes += bytes;
        for (part, is_validated) in [
            (RecordPart::Key, validation.validates_keys),
            (RecordPart::Value, validation.validates_values),
        ] {
            if let Some((tag, _)) = is_validated.then(|| split_tag(&record, part)).flatten() {
                tags.entry((part, tag)).or_insert(place);
            }
        }
    }
    check_schemas(call, topic, tags, form).await?;
    let mut batches = Vec::new();
    for (partition, own) in open {
        for (
            number,
            OpenBatch {
                mut builder,
                places,
                ..
            },
        ) in own.into_iter().enumerate()
        {
            if let Some(key) = key {
                key.stamp(&mut builder, number);
            }
            let partition_data = vec![PartitionProduceData {
                index: partition,
                records: Some(builder.build().map_err(internal)?),
            }];
            let topic_data = vec![TopicProduceData {
                name: topic.name.clone().into(),
                partition_data,
                ..Default::default()
            }];
            let frame = frame(&ProduceRequest {
                transactional_id: None,
                acks: -1,
                timeout_ms: REQUEST_TIMEOUT_MS,
                topic_data,
            })?;
            batches.push(Batch {
                partition,
                places,
                base_offset: None,
                error: None,
                frame,
            });
        }
    }
    Ok(batches)
}

/// Sets the outcome of each batch. Only with an idempotency key is it safe to retry one.
pub async fn send(call: &Call, topic: &Topic, batches: &mut [Batch], form: Form, may_retry: bool) {
    let (deadline, mut partitions) = (may_retry.then(|| Instant::now() + RETRY_TIME), Vec::new());
    for batches in batches.chunk_by_mut(|a, b| a.partition == b.partition) {
        partitions.push(send_in_order(call, topic, batches, form, deadline));
    }
    join_all(partitions).await;
}

async fn send_in_order(
    call: &Call,
    topic: &Topic,
    batches: &mut [Batch],
    form: Form,
    retry_until: Option<Instant>,
) {
    for batch in batches {
        while batch.base_offset.is_none() {
            match send_one(call, topic, batch, form).await {
                Ok(offset) => batch.base_offset = Some(offset),
                Err(mut error) => {
                    if error.status == StatusCode::SERVICE_UNAVAILABLE {
                        if retry_until.is_some_and(|deadline| Instant::now() < deadline) {
                            tokio::time::sleep(RETRY_PAUSE).await;
                            continue;
                        }
                        error.message = format!(
                            "partition {}: {error}. The records may have been written; with an Idempotency-Key, retries are safe",
                            batch.partition
                        );
                    }
                    batch.error = Some(error);
                    return;
                }
            }
        }
    }
}

async fn send_one(call: &Call, topic: &Topic, batch: &Batch, form: Form) -> ApiResult<i64> {
    let (shards, partition) = (
        &call.server.monitor.shards,
        PartitionId::new(topic.id, batch.partition),
    );
    let request = ForwardedRequest {
        partition,
        user: call.user(),
        address: call.access.address,
        frame: Blob(batch.frame.clone()),
    };
    let _permit = call.server.appends.acquire().await;
    let response = shards
        .run(
            shard_of(partition, shards.count()),
            Class::Network,
            |gateway| gateway.engine().forwarding.request(request),
        )
        .await??;
    let response =
        decode_response::<ProduceRequest>(response.0, 0, API_VERSION).map_err(internal)?;
    let result = response
        .responses
        .first()
        .and_then(|topic| topic.partition_responses.first())
        .ok_or_else(|| internal("the leader sent no result"))?;
    if let Some((place, why)) = result.record_errors.iter().find_map(|error| {
        batch
            .places
            .get(error.batch_index as usize)
            .zip(error.batch_index_error_message.as_ref())
    }) {
        return Err(form.blame(*place, unprocessable(why)));
    }
    match (
        check_write_code(result.error_code, result.error_message.as_ref()),
        ErrorCode::from_code(result.error_code),
    ) {
        (Ok(()), _) => Ok(result.base_offset),
        (_, Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::DuplicateSequenceNumber)) => {
            Err(unprocessable(
                "this Idempotency-Key was used for another body or other parameters; use a new key for each request",
            ))
        }
        (Err(error), Some(ErrorCode::PolicyViolation)) => {
            Err(ApiError::with_code(429, error.message))
        }
        (Err(error), _) => Err(error),
    }
}

//! Produces one record, and responds once the whole ISR has it.

use super::decode;
use super::format::Format;
use super::key_partition;
use crate::caller::Caller;
use bytes::Bytes;
use millrace_client::partitioner::Partitioner;
use millrace_engine::api::Blob;
use millrace_http_monitor::kafka::REQUEST_TIMEOUT_MS;
use millrace_http_server::error::{ApiError, ApiResult, check_code};
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_meta::internal_topics::InternalTopic;
use millrace_plumbing::time::PLAUSIBLE_MS;
use millrace_plumbing::time::wall_ms;
use millrace_records::Compression;
use millrace_records::schema_tags::RecordPart;
use millrace_registry::codec::Notation;
use millrace_types::PartitionId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millrace_wire::record::{Header, Record};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    key: Option<String>,
    key_base64: Option<Blob>,
    value: Option<String>,
    value_base64: Option<Blob>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRecord {
    partition: Option<i32>,
    timestamp: Option<i64>,
    key: Option<String>,
    key_base64: Option<Blob>,
    /// A tombstone takes an explicit `null`, so that a forgotten value deletes no key.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    value_base64: Option<Blob>,
    /// Encodes the value, which is then JSON, with this schema.
    value_schema_id: Option<i32>,
    /// `latest`, an ID, or `SUBJECT[:VERSION]`.
    key_schema: Option<String>,
    value_schema: Option<String>,
    key_format: Option<Format>,
    value_format: Option<Format>,
    #[serde(default)]
    headers: Vec<NewHeader>,
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(from).map(Some)
}

fn field(name: &str, text: Option<String>, binary: Option<Blob>) -> ApiResult<Option<Bytes>> {
    match (text, binary) {
        (Some(_), Some(_)) => Err(ApiError::invalid(format!(
            "give either {name} or {name}_base64"
        ))),
        (text, binary) => Ok(text.map(Bytes::from).or(binary.map(|blob| blob.0))),
    }
}

impl NewRecord {
    fn into_record(self) -> ApiResult<Record> {
        if self.value.is_none() && self.value_base64.is_none() {
            return Err(ApiError::invalid(
                "the record needs a value: a string, or null for a tombstone",
            ));
        }
        // Retention would delete a record that is dated 1970.
        if let Some(timestamp) = self.timestamp.filter(|ms| !PLAUSIBLE_MS.contains(ms)) {
            return Err(ApiError::invalid(format!(
                "timestamp: {timestamp} does not look like milliseconds since 1970"
            )));
        }
        let headers = self.headers.into_iter().map(|header| {
            let key = field("key", header.key, header.key_base64)?
                .ok_or_else(|| ApiError::invalid("a header needs a key"))?;
            Ok(Header {
                key,
                value: field("value", header.value, header.value_base64)?,
            })
        });
        Ok(Record {
            offset: 0,
            timestamp_ms: self.timestamp.unwrap_or_else(wall_ms),
            key: field("key", self.key, self.key_base64)?,
            value: field("value", self.value.flatten(), self.value_base64)?,
            headers: headers.collect::<ApiResult<_>>()?,
        })
    }
}

/// How the text of a key or value becomes its bytes.
enum Encoding {
    Schema(String, Notation),
    Format(Format),
}

impl Encoding {
    fn of(new: &NewRecord, part: RecordPart) -> ApiResult<Option<Encoding>> {
        let (id, schema, format) = match part {
            RecordPart::Key => (None, &new.key_schema, new.key_format),
            RecordPart::Value => (new.value_schema_id, &new.value_schema, new.value_format),
        };
        Ok(Some(match (id, schema, format) {
            (None, None, None) => return Ok(None),
            (Some(id), None, None) => Encoding::Schema(id.to_string(), Notation::Json),
            (None, Some(selector), None) => {
                Encoding::Schema(selector.trim().to_owned(), Notation::Untyped)
            }
            (None, None, Some(format)) => Encoding::Format(format),
            _ => return Err(ApiError::invalid("give only one schema or format").at(part.name())),
        }))
    }

    async fn apply(
        self,
        caller: &Caller,
        topic: &Topic,
        part: RecordPart,
        input: Bytes,
    ) -> ApiResult<Bytes> {
        match self {
            Encoding::Schema(selector, notation) => {
                decode::encode(caller, topic, part, &selector, input, notation).await
            }
            Encoding::Format(format) => {
                let bytes = std::str::from_utf8(&input)
                    .or(Err("UTF-8 text"))
                    .and_then(|text| format.serialize(text));
                bytes
                    .map(Bytes::from)
                    .map_err(|expected| ApiError::invalid(format!("expected {expected}")))
            }
        }
    }
}

async fn encode(
    caller: &mut Caller,
    name: &str,
    new: NewRecord,
) -> ApiResult<(Arc<Topic>, Record)> {
    let topic = caller.topic(name, Operation::Write).await?;
    // The Kafka protocol lets other registries write to `_schemas`.
    if InternalTopic::named(name).is_some() {
        return Err(ApiError::invalid(format!(
            "{name} is an internal topic, whose records the cluster writes itself"
        )));
    }
    let encodings = RecordPart::ALL.map(|part| (part, Encoding::of(&new, part)));
    let mut record = new.into_record()?;
    for ((part, encoding), field) in encodings
        .into_iter()
        .zip([&mut record.key, &mut record.value])
    {
        if let Some((encoding, bytes)) = encoding?.zip(field.as_mut()) {
            *bytes = encoding
                .apply(caller, &topic, part, bytes.clone())
                .await
                .map_err(|error| error.at(part.name()))?;
        }
    }
    Ok((topic, record))
}

/// The partitions that the record may belong in, and warnings about its effects.
pub async fn preview_produce(mut caller: Caller, name: &str, new: NewRecord) -> ApiResult<Value> {
    let partition = new.partition;
    let (topic, record) = encode(&mut caller, name, new).await?;
    let mut warnings = crate::schemas::check_record(&caller, &topic, &record)
        .await
        .unwrap_or_else(|error| vec![format!("Cannot look up the topic's schemas: {error}")]);
    let is_tombstone = record.value.is_none();
    if is_tombstone && topic.config.cleanup_policy.compact {
        warnings.push(
            "This is a tombstone: compaction deletes the earlier records of its key.".to_owned(),
        );
    }
    let partitions = match (&record.key, partition) {
        (Some(key), None) => key_partition::candidates(&caller, &topic, key, is_tombstone).await,
        _ => Vec::new(),
    };
    Ok(json!({"topic": name, "partitions": partitions, "warnings": warnings}))
}

pub async fn produce(mut caller: Caller, name: &str, new: NewRecord) -> ApiResult<Value> {
    let partition = new.partition;
    let (topic, record) = encode(&mut caller, name, new).await?;
    let count = topic.partitions.len();
    let index = partition
        .unwrap_or_else(|| Partitioner::new(count).choose(record.key.as_deref(), count) as i32);
    let mut builder = BatchBuilder::new(Compression::None);
    let batch = builder.push(&record).and_then(|()| builder.build());
    let batch =
        batch.map_err(|error| ApiError::invalid(format!("cannot encode the record: {error}")))?;
    let partition_data = vec![PartitionProduceData {
        index,
        records: Some(batch),
    }];
    let topic_data = vec![TopicProduceData {
        name: name.to_owned().into(),
        partition_data,
        ..Default::default()
    }];
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: REQUEST_TIMEOUT_MS,
        topic_data,
    };
    let response = caller
        .kafka(
            caller.leader(PartitionId::new(topic.id, index))?,
            request,
            9,
        )
        .await?;
    let result = response
        .responses
        .first()
        .and_then(|topic| topic.partition_responses.first());
    let result =
        result.ok_or_else(|| ApiError::unavailable("the leader sent no result for the record"))?;
    let of_record = result
        .record_errors
        .first()
        .and_then(|error| error.batch_index_error_message.as_ref());
    check_code(
        result.error_code,
        of_record.or(result.error_message.as_ref()),
    )?;
    Ok(json!({"topic": name, "partition": index, "offset": result.base_offset}))
}

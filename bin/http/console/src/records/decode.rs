//! Decodes keys and values by their schema ID or a chosen format, and searches the result.

use super::encode::ApiRecord;
use super::format::Formats;
use super::reader::ReadOptions;
use crate::caller::Caller;
use bytes::Bytes;
use millrace_http_monitor::filter::Filter;
use millrace_http_monitor::scan::FoundRecord;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_meta::Topic;
use millrace_records::schema_tags::RecordPart::{self, Key, Value};
use millrace_records::schema_tags::SchemaTag;
use millrace_registry::codec::{Notation, split_tag};
use std::collections::VecDeque;
use std::sync::Arc;

const CHUNK_RECORDS: usize = 500;

/// Fails if the registry is unavailable.
pub async fn decode(
    caller: &Caller,
    topic: &Arc<Topic>,
    [key_format, value_format]: Formats,
    records: &mut [ApiRecord],
) -> ApiResult<()> {
    for record in &mut *records {
        record.key_deserialized =
            key_format.and_then(|format| format.deserialize(&record.plain.record, Key));
        record.value_deserialized =
            value_format.and_then(|format| format.deserialize(&record.plain.record, Value));
    }
    if key_format.is_some() && value_format.is_some() {
        return Ok(());
    }
    let plain = Vec::from_iter(records.iter().map(|record| &record.plain.record));
    let all = caller
        .api
        .schemas
        .decode(caller.access(), topic.clone(), &plain)
        .await?;
    for (record, [key, mut value]) in records.iter_mut().zip(all) {
        // Some prefixes of a Protobuf message are valid messages.
        if let Some(value) = value.as_mut().filter(|_| record.truncated) {
            (value.json, value.error) = (
                None,
                Some("is too large for a preview; open the record".to_owned()),
            );
        }
        // The first bytes of a long look like a schema ID.
        let may_be_long = record
            .plain
            .record
            .key
            .as_ref()
            .is_some_and(|key| key.len() == size_of::<i64>());
        record.key_decoded =
            key.filter(|key| key_format.is_none() && (key.json.is_some() || !may_be_long));
        record.value_decoded = value.filter(|_| value_format.is_none());
    }
    Ok(())
}

/// Decodes as many of the first records as the registry's limits for a page allow, and at least one. After an error they are undecoded.
pub async fn decode_next<'a>(
    caller: &Caller,
    topic: &Arc<Topic>,
    formats: Formats,
    found: impl Iterator<Item = (i32, &'a FoundRecord)>,
) -> (Vec<ApiRecord>, ApiResult<()>) {
    let mut records = Vec::new();
    for (partition, record) in found.take(CHUNK_RECORDS) {
        records.push(ApiRecord::of(&topic.name, partition, record));
    }
    let outcome = decode(caller, topic, formats, &mut records).await;
    let exceeds = |record: &ApiRecord| {
        record
            .key_decoded
            .iter()
            .chain(&record.value_decoded)
            .any(|part| part.exceeds_page)
    };
    if let Some(at) = records.iter().position(exceeds) {
        records.truncate(at.max(1));
    }
    (records, outcome)
}

/// Includes values whose schema is unknown, or hidden by ACLs.
fn is_undecodable(record: &ApiRecord) -> bool {
    let has_schema_id = || {
        split_tag(&record.plain.record, Value)
            .is_some_and(|(tag, _)| !matches!(tag, SchemaTag::Missing | SchemaTag::Id(0)))
    };
    let [key, value] = record.decoded();
    key == Some(None) || value.map_or_else(has_schema_id, |text| text.is_none())
}

fn matches(filter: &Filter, record: &ApiRecord) -> bool {
    let (stored, [key, value]) = (&record.plain.record, record.decoded().map(Option::flatten));
    let with_key = |key: Option<&str>| {
        let headers = stored
            .headers
            .iter()
            .map(|header| (&header.key[..], header.value.as_deref()));
        filter.matches_content(
            key.map(str::as_bytes).or(stored.key.as_deref()),
            value.map(str::as_bytes).or(stored.value.as_deref()),
            headers,
        )
    };
    // Users type a string key without its quotes.
    with_key(key)
        || key.is_some_and(|json| {
            serde_json::from_str::<String>(json).is_ok_and(|text| with_key(Some(&text)))
        })
}

/// Whether each record of a scan matches once it is decoded, and how many of the others cannot be decoded.
pub async fn search(
    caller: &Caller,
    topic: &Arc<Topic>,
    options: &ReadOptions,
    found: &VecDeque<FoundRecord>,
) -> ApiResult<(Vec<bool>, u64)> {
    if !found.iter().any(|record| record.is_candidate) {
        return Ok((vec![true; found.len()], 0));
    }
    let filter = Arc::new(options.conditions.compile().map_err(ApiError::invalid)?);
    let (mut verdicts, mut undecodable) = (Vec::new(), 0);
    while verdicts.len() < found.len() {
        let rest = found.range(verdicts.len()..);
        let (records, outcome) = decode_next(
            caller,
            topic,
            options.formats,
            std::iter::repeat(0).zip(rest.clone()),
        )
        .await;
        if let Err(error) = outcome {
            // Only a page can report the records that were searched as bytes.
            if !options.is_preview {
                return Err(error);
            }
            tracing::debug!(%error, "searching records without decoding them");
        }
        let filter = filter.clone();
        let check = move || {
            Vec::from_iter(
                records
                    .iter()
                    .map(|record| (matches(&filter, record), is_undecodable(record))),
            )
        };
        for (found, (is_match, has_failed)) in rest.zip(caller.api.schemas.compute(check).await?) {
            let is_match = is_match || !found.is_candidate;
            undecodable += u64::from(has_failed && !is_match);
            verdicts.push(is_match);
        }
    }
    Ok((verdicts, undecodable))
}

/// Whether the JSON encodes to the same bytes, so that editing the JSON changes nothing else.
pub async fn is_editable(
    caller: &Caller,
    topic: &Topic,
    record: &ApiRecord,
    part: RecordPart,
) -> bool {
    let (decoded, stored) = match part {
        Key => (&record.key_decoded, &record.plain.record.key),
        Value => (&record.value_decoded, &record.plain.record.value),
    };
    let Some((id, json)) = decoded
        .as_ref()
        .and_then(|own| Some((own.id, own.json.clone()?)))
    else {
        return false;
    };
    encode(
        caller,
        topic,
        part,
        &id.to_string(),
        json.into(),
        Notation::Json,
    )
    .await
    .is_ok_and(|bytes| Some(bytes) == *stored)
}

pub async fn encode(
    caller: &Caller,
    topic: &Topic,
    part: RecordPart,
    selector: &str,
    input: Bytes,
    notation: Notation,
) -> ApiResult<Bytes> {
    let schemas = &caller.api.schemas;
    let codec = schemas
        .codec(&caller.access(), topic, part, selector)
        .await?;
    Ok(schemas
        .compute(move || codec.encode(&input, notation, None))
        .await??)
}

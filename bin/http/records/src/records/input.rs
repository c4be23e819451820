//! Parses the bodies of produce requests. JSON keys and values keep their text, so that no number is rounded.

use super::json_split::{Cursor, fault};
use super::rejections::Rejections;
use bytes::Bytes;
use millrace_engine::api::Blob;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_http_server::input::parse_body;
use millrace_plumbing::text::{compact_json, strip_bom};
use millrace_registry::codec::Notation;
use millrace_wire::record::Header;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Also the limit of all their headers together.
pub const RECORDS_MAX: usize = 100_000;
/// Each level of `key_field` parses the value again.
const KEY_DEPTH_MAX: usize = 8;

/// A record as the body has it, before the query parameters apply.
#[derive(Default)]
pub struct Entry {
    /// The line, or the index in an array.
    pub place: usize,
    pub key: Option<Bytes>,
    /// Set if the key is a field of the value.
    pub key_notation: Option<Notation>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
    pub partition: Option<i32>,
    pub timestamp_ms: Option<i64>,
}

/// How a key or value is written within a JSON object.
#[derive(Clone, Copy, PartialEq)]
pub enum Embedding {
    Base64,
    /// Stored as JSON, so a string keeps its quotes.
    Json,
    /// A string is stored as its text, and any other value as JSON.
    Text,
}

impl Embedding {
    fn bytes(
        self,
        name: &str,
        field: Option<&RawValue>,
        binary: Option<Blob>,
    ) -> ApiResult<Option<Bytes>> {
        let json = match (field, binary) {
            (Some(_), Some(_)) => {
                return Err(unprocessable(format!(
                    "give either {name} or {name}_base64"
                )));
            }
            (None, binary) => return Ok(binary.map(|blob| blob.0)),
            (Some(json), None) => json.get(),
        };
        let not_base64 = |_| {
            unprocessable(format!(
                "the {name} is not a base64 string; for JSON, send the Content-Type application/vnd.kafka.json.v2+json"
            ))
        };
        Ok(Some(match self {
            Embedding::Base64 => serde_json::from_str::<Blob>(json).map_err(not_base64)?.0,
            Embedding::Text if json.starts_with('"') => serde_json::from_str::<String>(json)
                .map_err(|error| unprocessable(error).at(name))?
                .into(),
            // As in REST Proxy: the partition of a key depends on its bytes.
            Embedding::Json | Embedding::Text => Bytes::from(compact_json(json)),
        }))
    }
}

pub fn unprocessable(message: impl ToString) -> ApiError {
    ApiError::with_code(422, message.to_string())
}

pub fn too_many() -> ApiError {
    ApiError::with_code(
        413,
        format!("a request may have at most {RECORDS_MAX} records, and as many headers in all"),
    )
}

/// Fails at the limit, before a long array of tiny items has taken many times its size.
pub fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct Items<T>(Vec<T>);
    impl<'de, T: Deserialize<'de>> serde::de::Visitor<'de> for Items<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("an array of objects")
        }

        fn visit_unit<E>(self) -> Result<Vec<T>, E> {
            Ok(self.0)
        }

        fn visit_seq<A: serde::de::SeqAccess<'de>>(
            mut self,
            mut items: A,
        ) -> Result<Vec<T>, A::Error> {
            while let Some(item) = items.next_element()? {
                if self.0.len() == RECORDS_MAX {
                    return Err(serde::de::Error::custom(too_many()));
                }
                self.0.push(item);
            }
            Ok(self.0)
        }
    }
    from.deserialize_any(Items(Vec::new()))
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<&'de RawValue>>, D::Error> {
    Option::deserialize(from).map(Some)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EnvelopeHeader<'a> {
    #[serde(borrow, alias = "name")]
    key: Option<&'a RawValue>,
    key_base64: Option<Blob>,
    value: Option<&'a RawValue>,
    value_base64: Option<Blob>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    key_base64: Option<Blob>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<&'a RawValue>>,
    value_base64: Option<Blob>,
    #[serde(default, deserialize_with = "bounded")]
    headers: Vec<EnvelopeHeader<'a>>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    /// Records that were read can be produced again.
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "key_decoded")]
    _key_decoded: Option<IgnoredAny>,
    #[serde(rename = "value_decoded")]
    _value_decoded: Option<IgnoredAny>,
}

/// `v2` is the embedding of REST Proxy's form, in which header values are base64 and a missing value is null.
fn envelope(json: &str, v2: Option<Embedding>) -> ApiResult<Entry> {
    if !json.trim_start().starts_with('{') {
        return Err(unprocessable("a record is an object with a value"));
    }
    let record: Envelope<'_> =
        serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json))
            .map_err(unprocessable)?;
    if record.value.is_none()
        && record.value_base64.is_none()
        && (v2.is_none() || record.key.is_none())
    {
        return Err(unprocessable(
            "the record needs a value, or null for a tombstone",
        ));
    }
    let header = |header: EnvelopeHeader<'_>| {
        let key = Embedding::Text
            .bytes("key", header.key, header.key_base64)?
            .ok_or_else(|| unprocessable("a header needs a key"))?;
        let value = match v2 {
            Some(_) => Embedding::Base64
                .bytes("value", header.value, header.value_base64)
                .map_err(|_| unprocessable("in the v2 form, a header's value is base64"))?,
            None => Embedding::Text.bytes("value", header.value, header.value_base64)?,
        };
        Ok(Header { key, value })
    };
    let embedding = v2.unwrap_or(Embedding::Text);
    Ok(Entry {
        place: 0,
        key_notation: None,
        key: embedding.bytes("key", record.key, record.key_base64)?,
        value: embedding.bytes("value", record.value.flatten(), record.value_base64)?,
        headers: record
            .headers
            .into_iter()
            .map(header)
            .collect::<ApiResult<_>>()?,
        partition: record.partition,
        timestamp_ms: record.timestamp,
    })
}

/// `a.b` selects a nested field, unless a field has that very name.
fn select<'a>(mut object: &'a [u8], mut path: &str) -> Option<&'a RawValue> {
    for _ in 0..KEY_DEPTH_MAX {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(object).ok()?;
        if let Some(field) = fields.get(path) {
            return Some(field);
        }
        let (outer, inner) = path.split_once('.')?;
        (object, path) = (fields.get(outer)?.get().as_bytes(), inner);
    }
    None
}

/// A field of a JSON object, as a key.
pub fn key_field(value: &[u8], path: &str) -> ApiResult<(Option<Bytes>, Notation)> {
    let value = strip_bom(value);
    let field = select(value, path).ok_or_else(|| {
        if value.trim_ascii_start().starts_with(b"{")
            && serde_json::from_slice::<IgnoredAny>(value).is_ok()
        {
            unprocessable(format!("the value has no field {path:?}"))
        } else {
            unprocessable("key_field needs a JSON object")
        }
    })?;
    let key = Embedding::Text.bytes(
        "key",
        Some(field).filter(|field| field.get() != "null"),
        None,
    )?;
    Ok((key, Notation::of_field(field.get())))
}

/// Rejects a body that would be split as text although it is in another encoding.
fn check_encoding(body: &[u8]) -> ApiResult<()> {
    let advice = match body {
        [0x1f, 0x8b, ..] => "gzip; add the header Content-Encoding: gzip",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "zstd; add the header Content-Encoding: zstd",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "UTF-16; send UTF-8",
        [0x92, 0x92 | 0xd7, ..] => "MessagePack; in Fluent Bit, set the format json_lines",
        _ => return Ok(()),
    };
    Err(ApiError::invalid(format!("the request body is {advice}")))
}

fn utf8(body: &[u8]) -> ApiResult<&str> {
    check_encoding(body)?;
    std::str::from_utf8(body).map_err(|error| {
        let line = body[..error.valid_up_to()]
            .split(|byte| *byte == b'\n')
            .count();
        ApiError::invalid(format!("line {line} is not UTF-8"))
    })
}

fn push_value(entries: &mut Vec<Entry>, place: usize, value: Bytes) -> ApiResult<()> {
    if entries.len() == RECORDS_MAX {
        return Err(too_many());
    }
    entries.push(Entry {
        place,
        value: Some(value),
        ..Entry::default()
    });
    Ok(())
}

/// Each line is a value, whatever its bytes. Empty lines are skipped.
pub fn text_lines(body: &Bytes) -> ApiResult<Vec<Entry>> {
    check_encoding(body)?;
    let (text, mut entries) = (strip_bom(body), Vec::new());
    for (place, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if !line.is_empty() {
            push_value(&mut entries, place, body.slice_ref(line))?;
        }
    }
    Ok(entries)
}

/// Any sequence of JSON values, in which an array stands for its elements.
pub fn json_values(body: &Bytes) -> ApiResult<Vec<Entry>> {
    let (text, mut entries) = (utf8(body)?.trim_start_matches('\u{feff}'), Vec::new());
    for value in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value.map_err(|error| {
            ApiError::invalid(format!("invalid JSON in the request body: {error}"))
        })?;
        // The syntax is valid, so only the limit can fail.
        let items: Vec<&RawValue> = if value.get().starts_with('[') {
            bounded(value).map_err(|_| too_many())?
        } else {
            vec![value]
        };
        for item in items {
            let index = entries.len();
            push_value(&mut entries, index, body.slice_ref(item.get().as_bytes()))?;
        }
    }
    Ok(entries)
}

/// Like [`json_values`], but rejects a value that has a fault, and continues after it.
pub fn valid_json_values(body: &Bytes, rejections: &mut Rejections) -> ApiResult<Vec<Entry>> {
    check_encoding(body)?;
    let (mut cursor, mut entries) = (Cursor::new(strip_bom(body)), Vec::new());
    let mut take = |value: &[u8]| {
        let index = entries.len() + rejections.count();
        match fault(value) {
            None => push_value(&mut entries, index, body.slice_ref(value)),
            Some(cause) => {
                rejections.reject(index, ApiError::invalid(format!("index {index} {cause}")))
            }
        }
    };
    while let Some(first) = cursor.peek() {
        let offset = body.len() - cursor.remaining_bytes();
        let broken = |cause: &str| {
            ApiError::invalid(format!(
                "invalid JSON in the request body, in the value at byte {offset}: {cause}. With format=lines, a broken line costs only itself"
            ))
        };
        if first == b'[' {
            for element in cursor.elements() {
                take(element.map_err(broken)?)?;
            }
        } else {
            take(cursor.value().map_err(broken)?)?;
        }
    }
    Ok(entries)
}

/// Each line is a value, or with `has_envelopes` an entire record. Empty lines are skipped.
pub fn lines(
    body: &Bytes,
    has_envelopes: bool,
    rejections: &mut Rejections,
) -> ApiResult<Vec<Entry>> {
    check_encoding(body)?;
    let line_end = if body.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut entries = Vec::new();
    for (place, line) in (1..).zip(body.split(|byte| *byte == line_end)) {
        let line = strip_bom(line).trim_ascii();
        if line.is_empty() {
            continue;
        }
        if entries.len() == RECORDS_MAX {
            return Err(too_many());
        }
        if let Some(cause) = fault(line) {
            let hint = match std::str::from_utf8(line) {
                Ok("{" | "[") => "; `jq -c` puts each value on one line",
                Ok(line) if line.contains("}{") => {
                    "; `curl -d` removes line breaks, unlike --data-binary"
                }
                _ => "",
            };
            rejections.reject(
                place,
                ApiError::invalid(format!("line {place} {cause}{hint}")),
            )?;
            continue;
        }
        let entry = if has_envelopes {
            envelope(utf8(line)?, None).map_err(|error| error.at(format_args!("line {place}")))?
        } else {
            Entry {
                value: Some(body.slice_ref(line)),
                ..Entry::default()
            }
        };
        entries.push(Entry { place, ..entry });
    }
    Ok(entries)
}

/// REST Proxy accepts a number in quotes too.
fn schema_id<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i32>, D::Error> {
    let id =
        Option::<&RawValue>::deserialize(from)?.map(|json| json.get().trim_matches('"').parse());
    id.transpose()
        .map_err(|_| serde::de::Error::custom("expected a schema ID"))
}

/// REST Proxy's v2 form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct V2 {
    pub key_schema: Option<String>,
    #[serde(default, deserialize_with = "schema_id")]
    pub key_schema_id: Option<i32>,
    pub value_schema: Option<String>,
    #[serde(default, deserialize_with = "schema_id")]
    pub value_schema_id: Option<i32>,
    #[serde(deserialize_with = "bounded")]
    records: Vec<Box<RawValue>>,
}

impl V2 {
    pub fn parse(body: &[u8], embedding: Embedding) -> ApiResult<(V2, Vec<Entry>)> {
        parse_body::<IgnoredAny>(body)?;
        let hint = r#"this form is {"records": [{"value": ...}]}, and a plain body goes to /topics/TOPIC/records"#;
        let mut request: V2 =
            parse_body(body).map_err(|error| unprocessable(format!("{error}; {hint}")))?;
        let entries = std::mem::take(&mut request.records)
            .into_iter()
            .enumerate()
            .map(|(place, json)| {
                Ok(Entry {
                    place,
                    ..envelope(json.get(), Some(embedding))
                        .map_err(|error| error.at(format_args!("records[{place}]")))?
                })
            });
        Ok((request, entries.collect::<ApiResult<_>>()?))
    }
}

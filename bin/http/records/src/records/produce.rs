//! Handles a produce request: its options, its schemas and its response. Every record is checked before any is appended.

use super::append::{self, Batch, IdempotencyKey};
use super::input::{self, Embedding, Entry, RECORDS_MAX, V2, unprocessable};
use super::losses;
use super::otlp::Export;
use super::quota::THROTTLE_MAX;
use super::rejections::{Rejections, SCHEMA_MISMATCH};
use crate::budget::{BODY_BYTES_MAX, COPIES};
use crate::{Call, body, detached};
use axum::Extension;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use millrace_http_server::error::{ApiError, ApiResult, json_text};
use millrace_http_server::guard::header_text;
use millrace_http_server::input::Params;
use millrace_meta::Topic;
use millrace_meta::access::{Operation, Resource};
use millrace_plumbing::time::{PLAUSIBLE_MS, parse_time};
use millrace_records::schema_tags::RecordPart;
use millrace_registry::Request;
use millrace_registry::codec::{Codec, Notation, subject_of};
use millrace_schema::Format;
use millrace_wire::record::Header;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const ENCODE_TIME_MAX: Duration = Duration::from_secs(20);
const LINES_TYPES: [&str; 7] = [
    "x-ndjson",
    "ndjson",
    "jsonl",
    "x-jsonl",
    "jsonlines",
    "x-jsonlines",
    "json-lines",
];

#[derive(Clone, Copy, PartialEq)]
pub enum Route {
    Records,
    V2,
    Otlp(Export),
}

#[derive(Clone, Copy, PartialEq)]
pub enum Form {
    Raw,
    Text,
    Json,
    Otlp(Export),
    Lines,
    Envelopes,
    V2(Embedding, Option<Format>),
}

impl Form {
    fn of(call: &Call, params: &mut Params, route: Route) -> ApiResult<Form> {
        if let Route::Otlp(export) = route {
            return Ok(Form::Otlp(export));
        }
        let content_type = header_text(&call.headers, header::CONTENT_TYPE)
            .unwrap_or("")
            .to_ascii_lowercase()
            .replace(".v1+json", ".v2+json");
        let subtype = content_type.split([';', '/']).nth(1).unwrap_or("").trim();
        Ok(
            match (
                params.choice("format", &["raw", "text", "json", "lines", "records", "v2"])?,
                subtype.strip_prefix("vnd.kafka"),
            ) {
                (Some("raw"), _) => Form::Raw,
                (Some("text"), _) => Form::Text,
                (Some("json"), _) => Form::Json,
                (Some("lines"), _) => Form::Lines,
                (Some("records"), _) => Form::Envelopes,
                (Some(_), _) | (_, Some(".json.v2+json")) => Form::V2(Embedding::Json, None),
                (_, Some(".text.v2+json")) => Form::V2(Embedding::Text, None),
                (_, Some(".binary.v2+json" | ".v2+json" | "+json")) => {
                    Form::V2(Embedding::Base64, None)
                }
                (_, Some(".avro.v2+json")) => Form::V2(Embedding::Json, Some(Format::Avro)),
                (_, Some(".jsonschema.v2+json")) => Form::V2(Embedding::Json, Some(Format::Json)),
                (_, Some(".protobuf.v2+json")) => Form::V2(Embedding::Json, Some(Format::Protobuf)),
                (_, Some(_)) => {
                    return Err(ApiError::with_code(
                        415,
                        "use the Content-Type application/vnd.kafka.FORMAT.v2+json with json, binary, text, avro, jsonschema or protobuf",
                    ));
                }
                _ if subtype == "form-data" => {
                    return Err(ApiError::with_code(
                        415,
                        "multipart forms are not unpacked; send the file itself, as `curl --data-binary @FILE` does",
                    ));
                }
                _ if LINES_TYPES.contains(&subtype) => Form::Lines,
                // Short text is often valid base64, so REST Proxy's default would store garbage.
                _ if route == Route::V2 => {
                    return Err(ApiError::with_code(
                        415,
                        "this route needs a Content-Type such as application/vnd.kafka.json.v2+json, or ?format=v2; a plain body goes to /topics/TOPIC/records",
                    ));
                }
                _ => Form::Raw,
            },
        )
    }

    /// Names the record that caused an error.
    pub fn blame(self, place: usize, error: ApiError) -> ApiError {
        match self {
            Form::Raw | Form::Otlp(_) => error,
            Form::Json => error.at(format_args!("index {place}")),
            Form::Text | Form::Lines | Form::Envelopes => error.at(format_args!("line {place}")),
            Form::V2(..) => error.at(format_args!("records[{place}]")),
        }
    }
}

/// The query parameters. They apply to the records that lack the field.
struct Options {
    form: Form,
    defaults: Entry,
    key_field: Option<String>,
    is_tombstone: bool,
    skips_invalid: bool,
    /// Selectors, by [`RecordPart`].
    schemas: [Option<String>; 2],
    message: Option<String>,
}

impl Options {
    fn of(call: &Call, partition: Option<&str>, route: Route) -> ApiResult<Options> {
        let (headers, mut others): (Vec<_>, Vec<_>) = call
            .query
            .iter()
            .cloned()
            .partition(|pair| pair.0 == "header");
        others.extend(partition.map(|index| ("partition".to_owned(), index.to_owned())));
        let header = |(_, text): &(String, String)| {
            let (key, value) = text
                .split_once('=')
                .or(text.split_once(':'))
                .ok_or_else(|| ApiError::invalid(format!("header: {text:?} is not NAME=VALUE")))?;
            Ok(Header {
                key: key.to_owned().into(),
                value: Some(value.to_owned().into()),
            })
        };
        let mut params = Params::of(others)?;
        // For the list of known parameters.
        params.exact("header");
        let time = |text: &str| {
            text.parse()
                .ok()
                .or_else(|| parse_time(text))
                .or_else(|| parse_time(&text.replace(' ', "+")))
        };
        let form = Form::of(call, &mut params, route)?;
        let skips_invalid = match (params.choice("on_invalid", &["fail", "skip"])?, form) {
            // OTLP defines partial success, so its clients expect it.
            (None, Form::Otlp(_)) => true,
            (None | Some("fail"), _) => false,
            (_, Form::Text | Form::Json | Form::Lines | Form::Otlp(_)) => true,
            (_, Form::Raw | Form::Envelopes | Form::V2(..)) => {
                return Err(ApiError::invalid(
                    "on_invalid=skip needs format=json, format=lines or format=text",
                ));
            }
        };
        let options = Options {
            form,
            skips_invalid,
            defaults: Entry {
                key: params.exact("key").map(Bytes::from),
                headers: headers.iter().map(header).collect::<ApiResult<_>>()?,
                partition: params.parsed("partition", "a number", |text| text.parse().ok())?,
                timestamp_ms: params.parsed(
                    "timestamp",
                    "milliseconds since 1970, or a time such as 2026-01-31T12:00:00Z",
                    time,
                )?,
                ..Entry::default()
            },
            key_field: params.text("key_field"),
            is_tombstone: params.flag("tombstone")?,
            schemas: [params.text("key_schema"), params.text("schema")],
            message: params.text("message"),
        };
        if options.defaults.key.is_some() && options.key_field.is_some() {
            return Err(ApiError::invalid("give either key or key_field"));
        }
        if options.message.is_some()
            && options.schemas[RecordPart::Value as usize].is_none()
            && !matches!(options.form, Form::V2(_, Some(_)))
        {
            return Err(ApiError::invalid(
                "message needs a schema, such as schema=latest",
            ));
        }
        params.finish().map(|()| options)
    }

    fn parse(
        &self,
        body: &Bytes,
        rejections: &mut Rejections,
    ) -> ApiResult<(Option<V2>, Vec<Entry>)> {
        let entries = match self.form {
            _ if self.is_tombstone && (!body.is_empty() || self.defaults.key.is_none()) => {
                return Err(ApiError::invalid("a tombstone has a key and no body"));
            }
            _ if self.is_tombstone => vec![Entry::default()],
            // The parts depend on the topic.
            Form::Otlp(_) => Vec::new(),
            // curl sends an empty body for a file that it cannot read.
            _ if body.is_empty() => {
                return Err(ApiError::invalid(
                    "the request body is empty; to delete a key, add ?key=KEY&tombstone=true",
                ));
            }
            Form::Raw => vec![Entry {
                value: Some(body.clone()),
                ..Entry::default()
            }],
            Form::Text => input::text_lines(body)?,
            Form::Json if self.skips_invalid => input::valid_json_values(body, rejections)?,
            Form::Json => input::json_values(body)?,
            Form::Lines | Form::Envelopes => {
                input::lines(body, self.form == Form::Envelopes, rejections)?
            }
            Form::V2(embedding, _) => {
                return V2::parse(body, embedding)
                    .map(|(request, entries)| (Some(request), entries));
            }
        };
        Ok((None, entries))
    }

    fn apply(&self, entry: &mut Entry) -> ApiResult<()> {
        if let (None, Some(name), Some(value)) = (&entry.key, &self.key_field, &entry.value) {
            let (key, notation) = input::key_field(value, name)?;
            (entry.key, entry.key_notation) = (key, Some(notation));
        }
        entry.key = entry.key.take().or_else(|| self.defaults.key.clone());
        entry.headers.extend_from_slice(&self.defaults.headers);
        entry.partition = self.defaults.partition.or(entry.partition);
        entry.timestamp_ms = entry.timestamp_ms.or(self.defaults.timestamp_ms);
        // Retention would delete a record that is dated 1970.
        match entry.timestamp_ms.filter(|ms| !PLAUSIBLE_MS.contains(ms)) {
            Some(ms) => Err(unprocessable(format!(
                "the timestamp {ms} does not look like milliseconds since 1970"
            ))),
            None => Ok(()),
        }
    }
}

pub async fn serve(
    mut call: Call,
    name: &str,
    partition: Option<&str>,
    route: Route,
    body: &mut Body,
) -> ApiResult {
    call.access
        .require(Operation::Write, (Resource::Topic, name))?;
    let mut options = Options::of(&call, partition, route)?;
    if let Err(rejection) = call.server.quota_debts.check(&call.access) {
        return Ok(rejection.into_response());
    }
    let throttle_deadline = tokio::time::Instant::now() + THROTTLE_MAX;
    // A record takes at least a byte and a separator.
    let entry_bytes_max = |bytes: usize| bytes.div_ceil(2).min(RECORDS_MAX) * size_of::<Entry>();
    let (body, mut memory) = body::read(
        &call.server.memory,
        &call.headers,
        body,
        BODY_BYTES_MAX,
        entry_bytes_max,
    )
    .await?;
    let mut rejections = Rejections::new(options.skips_invalid);
    let (form, key, (v2, mut entries)) = (
        options.form,
        IdempotencyKey::of(&call, &body)?,
        options.parse(&body, &mut rejections)?,
    );
    if let Form::Otlp(export) = form {
        entries = export.entries(
            &body,
            &*call.topic(name, Operation::Write).await?,
            &options.defaults,
            &mut rejections,
        )?;
        // From here on a record holds many items, which could not be counted.
        rejections.skips = false;
    } else if entries.len() + rejections.count() == 0 {
        return Err(unprocessable("the request has no records"));
    }
    let headers: usize = entries
        .iter()
        .map(|entry| entry.headers.len() + options.defaults.headers.len())
        .sum();
    if headers > RECORDS_MAX {
        return Err(input::too_many());
    }
    // The query's key and headers are repeated in every record.
    let repeated = entries.len() * append::record_bytes(&options.defaults);
    if repeated > BODY_BYTES_MAX {
        return Err(too_large());
    }
    let value_bytes = entries
        .iter()
        .flat_map(|entry| &entry.value)
        .map(Bytes::len)
        .sum();
    let mut used_bytes = COPIES * body.len().max(value_bytes)
        + repeated
        + entries.len() * size_of::<Entry>()
        + headers * size_of::<Header>();
    drop(body);
    call.server.memory.resize(&mut memory, used_bytes).await?;
    retain_valid(&mut entries, form, &mut rejections, |entry| {
        Ok(options.apply(entry))
    })?;
    rejections.require_some(entries.len())?;
    let topic = call.topic(name, Operation::Write).await?;
    if let Some(request) = v2 {
        select_v2_schemas(&call, &topic, request, &entries, &mut options).await?;
    }
    let mut schema_ids = [None; 2];
    for part in RecordPart::ALL {
        if let Some(selector) = &options.schemas[part as usize] {
            let (mut codec, message) = (
                call.server
                    .schemas
                    .codec(&call.access, &topic, part, selector)
                    .await?,
                options.message.clone(),
            );
            codec.takes_avro_json = matches!(form, Form::V2(_, Some(Format::Avro)));
            schema_ids[part as usize] = Some(codec.id);
            let work = move || {
                encode(
                    &mut entries,
                    form,
                    part,
                    &codec,
                    message.as_deref(),
                    &mut rejections,
                )
                .map(|grown| (entries, rejections, grown))
            };
            let grown;
            (entries, rejections, grown) = call.server.schemas.compute(work).await??;
            used_bytes += grown;
            call.server.memory.resize(&mut memory, used_bytes).await?;
        }
    }
    let mut batches = append::plan(&call, &topic, entries, form, key, &mut rejections).await?;
    rejections.require_some(batches.len())?;
    let batch_bytes = batches.iter().map(Batch::bytes).sum();
    // A batch is copied on its way to the leader.
    call.server
        .memory
        .resize(&mut memory, used_bytes.min(2 * batch_bytes))
        .await?;
    let throttle_time = match call.charge_produce(batch_bytes).await? {
        Ok(time) => time,
        Err(rejection) => return Ok(rejection.into_response()),
    };
    let throttled_until = throttle_deadline.min(tokio::time::Instant::now() + throttle_time);
    // A client that times out and retries before the write causes no duplicates.
    if !throttle_time.is_zero() && call.server.memory.park(&mut memory, batch_bytes) {
        tokio::time::sleep_until(throttled_until).await;
    }
    // Detached, so that a client that disconnects does not leave half of its batches.
    let response = detached(async move {
        append::send(&call, &topic, &mut batches, form, key.is_some()).await;
        let error = batches.iter().find_map(|batch| batch.error.clone());
        if error.is_none() {
            losses::report_records(&call.access, &topic.name, &rejections);
        }
        if let Form::Otlp(export) = form {
            return error.map_or_else(|| Ok(export.success(&rejections)), Err);
        }
        let (status, body) = report(&topic, &batches, form, schema_ids, &rejections);
        let body = call.server.memory.hold_outcome(body + "\n", memory);
        Ok((status, error.map(Extension), body).into_response())
    })
    .await?;
    // A request that could not be parked has been written first, so that it holds no work memory now.
    if !throttle_time.is_zero() {
        tokio::time::sleep_until(throttled_until).await;
    }
    response
}

fn too_large() -> ApiError {
    ApiError::with_code(
        413,
        format!("the encoded records exceed {BODY_BYTES_MAX} bytes; send fewer"),
    )
}

/// The outer error of `check` fails the request, and the inner one rejects the record.
fn retain_valid(
    entries: &mut Vec<Entry>,
    form: Form,
    rejections: &mut Rejections,
    mut check: impl FnMut(&mut Entry) -> ApiResult<ApiResult<()>>,
) -> ApiResult<()> {
    let mut kept = 0;
    for index in 0..entries.len() {
        let place = entries[index].place;
        match check(&mut entries[index])? {
            Ok(()) => {
                entries.swap(kept, index);
                kept += 1;
            }
            Err(error) => rejections.reject(place, form.blame(place, error))?,
        }
    }
    entries.truncate(kept);
    Ok(())
}

/// Returns by how much the records have grown.
fn encode(
    entries: &mut Vec<Entry>,
    form: Form,
    part: RecordPart,
    codec: &Codec,
    message: Option<&str>,
    rejections: &mut Rejections,
) -> ApiResult<usize> {
    let (started, mut grown) = (Instant::now(), 0);
    retain_valid(entries, form, rejections, |entry| {
        if started.elapsed() > ENCODE_TIME_MAX {
            return Err(ApiError::with_code(
                413,
                format!("the records cannot be encoded within {ENCODE_TIME_MAX:?}; send fewer"),
            ));
        }
        let (bytes, notation, message) = match part {
            RecordPart::Key => (
                &mut entry.key,
                entry.key_notation.unwrap_or(Notation::Untyped),
                None,
            ),
            RecordPart::Value if form == Form::Text => (&mut entry.value, Notation::Text, message),
            RecordPart::Value => (&mut entry.value, Notation::Json, message),
        };
        let Some(bytes) = bytes else {
            return Ok(Ok(()));
        };
        let encoded = match codec.encode(bytes, notation, message) {
            Ok(encoded) => encoded,
            Err(error) => {
                let message = format!("the {} {error}", part.name());
                return Ok(Err(ApiError::with_code(SCHEMA_MISMATCH, message)));
            }
        };
        // Defaults can make a record far larger than its JSON.
        grown += encoded.len().saturating_sub(bytes.len());
        *bytes = encoded;
        if grown > BODY_BYTES_MAX {
            return Err(too_large());
        }
        Ok(Ok(()))
    })?;
    Ok(grown)
}

/// Registers the schemas that a v2 request brings, as a serializer would.
async fn select_v2_schemas(
    call: &Call,
    topic: &Topic,
    request: V2,
    entries: &[Entry],
    options: &mut Options,
) -> ApiResult<()> {
    let parts = [
        (
            RecordPart::Key,
            request.key_schema_id,
            request.key_schema,
            entries.iter().any(|entry| entry.key.is_some()),
            42201,
        ),
        (
            RecordPart::Value,
            request.value_schema_id,
            request.value_schema,
            entries.iter().any(|entry| entry.value.is_some()),
            42202,
        ),
    ];
    for (part, id, text, is_used, code) in &parts {
        let (name, is_given) = (part.name(), id.is_some() || text.is_some());
        match options.form {
            Form::V2(_, None) if is_given => {
                return Err(unprocessable(format!(
                    "{name}_schema needs a Content-Type such as application/vnd.kafka.avro.v2+json"
                )));
            }
            Form::V2(_, Some(_))
                if *is_used && !is_given && options.schemas[*part as usize].is_none() =>
            {
                return Err(ApiError::with_code(
                    *code,
                    format!(
                        "the request has {name}s, but neither {name}_schema nor {name}_schema_id"
                    ),
                ));
            }
            _ => {}
        }
    }
    for (part, id, text, ..) in parts {
        options.schemas[part as usize] = Some(match (id, text, options.form) {
            (Some(id), ..) => id.to_string(),
            (_, Some(text), Form::V2(_, format)) => {
                let request = Request {
                    method: "POST".to_owned(),
                    path: vec![
                        "subjects".to_owned(),
                        subject_of(&topic.config.schema_validation.context, &topic.name, part),
                        "versions".to_owned(),
                    ],
                    query: Vec::new(),
                    body: json!({"schemaType": format, "schema": text})
                        .to_string()
                        .into(),
                    access: call.access.clone(),
                    accepts_new_fields: false,
                };
                serde_json::from_str::<Value>(&call.server.schemas.execute(request).await?)
                    .map_err(super::internal)?["id"]
                    .to_string()
            }
            _ => continue,
        });
    }
    Ok(())
}

/// The outcome of one record in the v2 form.
#[derive(Clone, Default, Serialize)]
struct V2Offset {
    partition: Option<i32>,
    offset: Option<i64>,
    /// 2 if a retry may succeed, and otherwise 1.
    error_code: Option<u8>,
    error: Option<&'static str>,
}

/// The status is 200 only if every record that was not rejected is durable.
fn report(
    topic: &Topic,
    batches: &[Batch],
    form: Form,
    [key_schema_id, value_schema_id]: [Option<i32>; 2],
    rejections: &Rejections,
) -> (StatusCode, String) {
    #[derive(Serialize)]
    struct Report {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        offsets: Vec<V2Offset>,
        #[serde(flatten)]
        fields: Value,
    }
    let written = || {
        batches
            .iter()
            .filter_map(|batch| Some((batch, batch.base_offset?)))
    };
    let (error, mut offsets) = (
        batches.iter().find_map(|batch| batch.error.as_ref()),
        Vec::new(),
    );
    let mut fields = match form {
        Form::Raw => {
            json!({"topic": topic.name, "partition": batches[0].partition, "offset": batches[0].base_offset})
        }
        Form::Text | Form::Json | Form::Lines | Form::Envelopes | Form::Otlp(_) => {
            let ranges = written().map(|(batch, offset)| json!({"partition": batch.partition, "offset": offset, "count": batch.places.len()}));
            let mut fields = json!({"topic": topic.name, "count": written().map(|(batch, _)| batch.places.len()).sum::<usize>(), "batches": Value::from_iter(ranges)});
            if rejections.skips {
                let name = if form == Form::Json { "index" } else { "line" };
                let examples = rejections.examples.iter().map(|(place, error)| json!({name: place, "error_code": error.code, "message": error.message}));
                fields["rejected_count"] = rejections.count().into();
                fields["rejected"] = Value::from_iter(examples);
            }
            if error.is_some() {
                let failed = batches.iter().filter(|batch| batch.base_offset.is_none());
                let name = if form == Form::Json {
                    "failed_indexes"
                } else {
                    "failed_lines"
                };
                fields[name] = json!(std::collections::BTreeSet::from_iter(
                    failed.flat_map(|batch| &batch.places)
                ));
            }
            fields
        }
        Form::V2(..) => {
            let error_code = error.map(|error| if error.status.is_server_error() { 2 } else { 1 });
            offsets.resize(
                batches.iter().map(|batch| batch.places.len()).sum(),
                V2Offset {
                    error_code,
                    error: Some("not acknowledged"),
                    ..V2Offset::default()
                },
            );
            for (batch, base_offset) in written() {
                for (place, offset) in batch.places.iter().zip(base_offset..) {
                    offsets[*place] = V2Offset {
                        partition: Some(batch.partition),
                        offset: Some(offset),
                        ..V2Offset::default()
                    };
                }
            }
            json!({"key_schema_id": key_schema_id, "value_schema_id": value_schema_id})
        }
    };
    if let Some(error) = error {
        (fields["error_code"], fields["message"]) =
            (error.code.into(), error.message.as_str().into());
    }
    (
        error.map_or(StatusCode::OK, |error| error.status),
        json_text(&Report { offsets, fields }),
    )
}

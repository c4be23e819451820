//! Browses, searches, tails, exports and produces records.

mod consumer_offsets;
mod decode;
mod encode;
mod export;
mod format;
mod key_partition;
mod produce;
mod reader;
mod selection;

pub use export::export;
pub use produce::{preview_produce, produce};

use super::caller::Caller;
use encode::ApiRecord;
use format::Formats;
use millrace_http_monitor::filter::Conditions;
use millrace_http_server::error::{ApiError, ApiResult, respond};
use millrace_http_server::input::Params;
use millrace_http_server::stream;
use millrace_meta::access::Operation;
use millrace_plumbing::byte_size::ByteSize;
use millrace_records::schema_tags::RecordPart;
use millrace_types::PartitionId;
use reader::{Progress, ReadOptions, Reader};
use selection::{Bounds, PageCursor, Selection};
use serde::Serialize;
use serde_json::json;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const PAGE_RECORDS: usize = 50;
const PAGE_RECORDS_MAX: usize = 1_000;
const BUDGET_BYTES: u64 = 1 << 30;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The admin server closes a connection that is silent for a minute.
const SILENT_SEARCH_MAX: Duration = Duration::from_secs(20);
const TAIL_INTERVAL: Duration = Duration::from_millis(250);
/// For each interval.
const TAIL_BUDGET_BYTES: u64 = 16 << 20;

#[derive(Serialize)]
struct Page {
    records: Vec<ApiRecord>,
    #[serde(flatten)]
    progress: Progress,
    stopped: Option<&'static str>,
    cursor: Option<String>,
    offline_partitions: Vec<i32>,
}

impl Page {
    fn of(records: Vec<ApiRecord>, reader: &Reader, offline: &[i32]) -> Page {
        let cursor = PageCursor(reader.remaining().collect()).text();
        Page {
            records,
            progress: reader.progress(),
            stopped: reader.stopped(),
            cursor,
            offline_partitions: offline.to_vec(),
        }
    }
}

fn offline_error(topic: &str, partitions: &[i32]) -> ApiError {
    ApiError::unavailable(format!(
        "the partitions {partitions:?} of {topic} are offline; retry later, or select the others"
    ))
}

/// Reads until the reader stops, or for about `duration`.
async fn read_for(
    reader: &mut Reader,
    topic: &str,
    duration: Duration,
) -> ApiResult<Vec<ApiRecord>> {
    let (mut records, since) = (Vec::new(), Instant::now());
    while let Some(found) = reader.step().await? {
        records.extend(
            found
                .iter()
                .map(|(partition, found)| ApiRecord::of(topic, *partition, found)),
        );
        if since.elapsed() >= duration {
            break;
        }
    }
    if let Err(error) = decode::decode(
        &reader.caller,
        &reader.topic,
        reader.options.formats,
        &mut records,
    )
    .await
    {
        tracing::debug!(%error, "showing records without decoding them");
    }
    Ok(records)
}

pub async fn browse(
    mut caller: Caller,
    name: &str,
    mut params: Params,
    as_events: bool,
) -> ApiResult {
    let (selection, bounds) = (
        Selection::take(&mut caller, name, &mut params).await?,
        Bounds::take(&mut params)?,
    );
    let options = ReadOptions {
        conditions: selection.conditions.clone(),
        formats: selection.formats,
        is_newest_first: params
            .choice("order", &["newest", "oldest"])?
            .map_or(bounds.from.is_none(), |order| order == "newest"),
        records_max: params
            .number("limit", 1..=PAGE_RECORDS_MAX)?
            .unwrap_or(PAGE_RECORDS),
        budget_bytes: params
            .parsed("budget", "a size such as 512MiB", |text| {
                text.parse::<ByteSize>().ok()
            })?
            .map_or(BUDGET_BYTES, |size| size.0),
        is_preview: true,
    };
    let cursor = params.parsed("cursor", "the cursor of an earlier page", PageCursor::parse)?;
    params.finish()?;
    let permit = caller.api.admit_long()?;
    let (logs, offline) = selection.logs(&caller).await;
    let ranges = match cursor {
        // The next cursor would skip the rest of that partition.
        Some(cursor) if offline.iter().any(|index| cursor.0.contains_key(index)) => {
            return Err(offline_error(name, &offline));
        }
        Some(cursor) => cursor.narrow(logs),
        None => bounds.narrow(&caller, logs).await?,
    };
    let mut reader = Reader::new(caller, selection.topic.clone(), ranges, options);
    if !as_events {
        let mut page = Page::of(
            read_for(&mut reader, name, SILENT_SEARCH_MAX).await?,
            &reader,
            &offline,
        );
        page.stopped.get_or_insert("time");
        return Ok(respond(page));
    }
    Ok(stream::events(permit, |sink| async move {
        loop {
            let records = read_for(&mut reader, &selection.topic.name, PROGRESS_INTERVAL).await?;
            sink.event("page", Page::of(records, &reader, &offline))
                .await?;
            if reader.stopped().is_some() {
                return Ok(());
            }
        }
    }))
}

/// Sends the newest records of each interval and counts the rest, so that it keeps up with any topic.
pub async fn tail(mut caller: Caller, name: &str, mut params: Params) -> ApiResult {
    let selection = Selection::take(&mut caller, name, &mut params).await?;
    let options = ReadOptions {
        conditions: selection.conditions.clone(),
        formats: selection.formats,
        is_newest_first: true,
        records_max: params
            .number("limit", 1..=PAGE_RECORDS_MAX)?
            .unwrap_or(PAGE_RECORDS),
        budget_bytes: TAIL_BUDGET_BYTES,
        is_preview: true,
    };
    params.finish()?;
    Ok(stream::events(
        caller.api.admit_long()?,
        |sink| async move {
            let (topic, mut ends) = (&selection.topic, HashMap::new());
            loop {
                caller.refresh().await?;
                if caller.topic(&topic.name, Operation::Read).await?.id != topic.id {
                    return Err(ApiError::not_found(format!(
                        "topic {} was deleted",
                        topic.name
                    )));
                }
                let (mut logs, offline) = selection.logs(&caller).await;
                for (id, log) in &mut logs {
                    let seen = ends.entry(*id).or_insert(log.end);
                    (log.start, *seen) = (*seen, log.end.max(*seen));
                }
                let mut reader = Reader::new(caller.clone(), topic.clone(), logs, options.clone());
                let mut records = read_for(&mut reader, &topic.name, SILENT_SEARCH_MAX).await?;
                records.reverse();
                let skipped = reader.progress().remaining_offsets;
                sink.event("tail", json!({"records": records, "skipped_offsets": skipped, "offline_partitions": offline})).await?;
                tokio::time::sleep(TAIL_INTERVAL).await;
            }
        },
    ))
}

fn complete_records(conditions: Conditions, formats: Formats, records_max: usize) -> ReadOptions {
    ReadOptions {
        formats,
        conditions,
        is_newest_first: false,
        records_max,
        budget_bytes: u64::MAX,
        is_preview: false,
    }
}

pub async fn get(
    mut caller: Caller,
    name: &str,
    partition: &str,
    offset: &str,
    mut params: Params,
) -> ApiResult {
    let formats = format::take(&mut params, name)?;
    params.finish()?;
    let topic = caller.topic(name, Operation::Read).await?;
    let missing = || {
        ApiError::not_found(format!(
            "partition {name}-{partition} has no record at offset {offset}"
        ))
    };
    let (Ok(index), Ok(offset)) = (partition.parse(), offset.parse::<i64>()) else {
        return Err(missing());
    };
    let id = PartitionId::new(topic.id, index);
    caller.leader(id)?;
    let leader = caller
        .monitor
        .leaders(&caller.image, [id].into())
        .await
        .remove(&id);
    let leader = leader
        .ok_or_else(|| ApiError::unavailable(format!("partition {name}-{partition} is offline")))?;
    if !(leader.log_start..leader.high_watermark).contains(&offset) {
        return Err(missing());
    }
    let options = complete_records(
        Conditions {
            aborted: true,
            ..Conditions::default()
        },
        formats,
        1,
    );
    let mut reader = Reader::new(caller, topic, vec![(id, offset..offset + 1)], options);
    let mut record = read_for(&mut reader, name, Duration::MAX)
        .await?
        .pop()
        .ok_or_else(missing)?;
    record.key_editable =
        decode::is_editable(&reader.caller, &reader.topic, &record, RecordPart::Key).await;
    record.value_editable =
        decode::is_editable(&reader.caller, &reader.topic, &record, RecordPart::Value).await;
    Ok(respond(record))
}

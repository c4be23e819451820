//! Exports the records that a search selects. An export has no budget: it has every selected record, or fails.

use super::encode::{ApiRecord, PlainRecord, csv_header};
use super::reader::{RETRY_BACKOFF, RETRY_TIME_MAX, ReadOptions, Reader};
use super::selection::{Bounds, Ranges, Selection};
use super::{SILENT_SEARCH_MAX, complete_records, decode, offline_error};
use crate::caller::Caller;
use crate::position;
use axum::http::header;
use axum::response::IntoResponse;
use millrace_engine::api::RecordTransaction;
use millrace_http_monitor::scan::FoundRecord;
use millrace_http_server::error::{ApiError, ApiResult, json_text};
use millrace_http_server::input::Params;
use millrace_http_server::stream::{self, Sink};
use millrace_meta::Topic;
use millrace_types::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Most transactions end within this time.
const TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(5);
const TRANSACTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub async fn export(mut caller: Caller, name: &str, mut params: Params) -> ApiResult {
    let (selection, bounds) = (
        Selection::take(&mut caller, name, &mut params).await?,
        Bounds::take(&mut params)?,
    );
    let format = params
        .choice("format", &["jsonl", "csv"])?
        .unwrap_or("jsonl");
    let limit = params.number("limit", 1..=i32::MAX as usize)?;
    let decodes = params.flag("decode")?;
    let includes_open = params.flag("open")? || selection.conditions.aborted;
    params.finish()?;
    let permit = caller.api.admit_long()?;
    let (logs, offline) = selection.logs(&caller).await;
    if !offline.is_empty() {
        return Err(offline_error(name, &offline));
    }
    let ranges = bounds.narrow(&caller, logs).await?;
    let options = complete_records(
        selection.conditions,
        selection.formats,
        limit.unwrap_or(usize::MAX),
    );
    if !includes_open {
        let undecided = await_transactions(&caller, &ranges).await;
        // The limit may be reached before these records.
        if limit.is_none() {
            reject_open_early(&caller, &selection.topic, undecided, &options).await?;
        }
    }
    let mut export = Export {
        reader: Reader::new(caller, selection.topic, ranges, options),
        is_csv: format == "csv",
        decodes,
        includes_open,
        unsent: Vec::new(),
    };
    let offsets = export.reader.progress().total_offsets;
    crate::audit::log_export(&export.reader.caller, name, format, offsets);
    let content_type = if export.is_csv {
        "text/csv; charset=utf-8"
    } else {
        "application/x-ndjson"
    };
    let body = stream::body(permit, |sink| async move {
        let outcome = export.write_rows(&sink).await;
        // A proxy may hide the aborted connection, and a client may keep the partial file.
        if let Err(error) = &outcome {
            export.unsent.extend(
                format!(
                    "\"THIS EXPORT IS INCOMPLETE: {}\n",
                    error.message.replace('"', "'")
                )
                .bytes(),
            );
        }
        sink.write(export.unsent).await?;
        outcome
    });
    let disposition = format!("attachment; filename=\"{name}.{format}\"");
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_DISPOSITION, &disposition),
    ];
    Ok((headers, body).into_response())
}

/// Waits briefly for the transactions within `ranges` to end. Returns the parts that may still have open ones.
async fn await_transactions(caller: &Caller, ranges: &Ranges) -> Ranges {
    let (mut undecided, since) = (ranges.clone(), Instant::now());
    loop {
        let ids = undecided.iter().map(|(id, _)| *id).collect();
        let leaders = caller.monitor.leaders(&caller.image, ids).await;
        undecided.retain_mut(|(id, range)| {
            range.start = range
                .start
                .max(leaders.get(id).map_or(0, |log| log.last_stable));
            range.start < range.end
        });
        if undecided.is_empty() || since.elapsed() >= TRANSACTION_WAIT_MAX {
            return undecided;
        }
        tokio::time::sleep(TRANSACTION_POLL_INTERVAL).await;
    }
}

/// Looks for selected records of open transactions before the download begins, while an error still has a status.
async fn reject_open_early(
    caller: &Caller,
    topic: &Arc<Topic>,
    undecided: Ranges,
    options: &ReadOptions,
) -> ApiResult<()> {
    let mut reader = Reader::new(caller.clone(), topic.clone(), undecided, options.clone());
    let since = Instant::now();
    while since.elapsed() < SILENT_SEARCH_MAX
        && let Some(found) = reader.step().await?
    {
        reject_open(&topic.name, &found)?;
    }
    Ok(())
}

/// Leaving such a record out would be a gap once its transaction commits.
fn reject_open(topic: &str, found: &[(i32, FoundRecord)]) -> ApiResult<()> {
    let open = Some(RecordTransaction::Open);
    match found.iter().find(|(_, record)| record.transaction == open) {
        Some((partition, record)) => Err(ApiError::conflict(format!(
            "offset {} of {topic}-{partition} belongs to an open transaction; retry once that has ended, or include such records with open=true",
            record.offset
        ))),
        None => Ok(()),
    }
}

/// Outlasts a failover, as the reader does.
async fn logs_retrying(mut caller: Caller, ids: BTreeSet<PartitionId>) -> ApiResult<Ranges> {
    let since = Instant::now();
    loop {
        match position::logs(&caller, ids.clone()).await {
            Err(_) if since.elapsed() < RETRY_TIME_MAX => tokio::time::sleep(RETRY_BACKOFF).await,
            outcome => return outcome,
        }
        caller.refresh().await?;
    }
}

struct Export {
    reader: Reader,
    is_csv: bool,
    decodes: bool,
    includes_open: bool,
    /// The latest row without its first byte. If the node or the connection fails, the file thus ends within a row, and does not parse.
    unsent: Vec<u8>,
}

impl Export {
    async fn write_rows(&mut self, sink: &Sink) -> ApiResult<()> {
        let (topic, mut written) = (self.reader.topic.clone(), Instant::now());
        if self.is_csv {
            self.unsent = csv_header().into_bytes();
        }
        while let Some(found) = self.step().await? {
            let ((partitions, found), mut done): ((Vec<i32>, Vec<_>), _) =
                (found.into_iter().unzip(), 0);
            while done < found.len() {
                let rest = partitions[done..].iter().copied().zip(&found[done..]);
                let records = if self.decodes {
                    let (caller, formats) = (&self.reader.caller, self.reader.options.formats);
                    let (records, outcome) =
                        decode::decode_next(caller, &topic, formats, rest).await;
                    outcome.map(|()| records)?
                } else {
                    rest.map(|(partition, found)| ApiRecord::of(&topic.name, partition, found))
                        .collect()
                };
                done += records.len();
                let mut last_row = 0;
                for record in records {
                    let row = self.row(&record.into_decoded());
                    last_row = self.unsent.len();
                    self.unsent.extend_from_slice(row.as_bytes());
                }
                let held = self.unsent.split_off(last_row + 1);
                sink.write(std::mem::replace(&mut self.unsent, held))
                    .await?;
                written = Instant::now();
            }
            // An empty line keeps the connection of a long search open.
            if written.elapsed() > SILENT_SEARCH_MAX {
                self.unsent.extend_from_slice(b"\r\n");
                sink.write(std::mem::take(&mut self.unsent)).await?;
                written = Instant::now();
            }
        }
        Ok(())
    }

    fn row(&self, record: &PlainRecord) -> String {
        if self.is_csv {
            record.csv_row()
        } else {
            json_text(record) + "\n"
        }
    }

    /// Like [`Reader::step`], but fails where that would leave out a record.
    async fn step(&mut self) -> ApiResult<Option<Vec<(i32, FoundRecord)>>> {
        let before = BTreeMap::from_iter(self.reader.remaining());
        let Some(found) = self.reader.step().await? else {
            return Ok(None);
        };
        let (caller, topic) = (&self.reader.caller, &self.reader.topic);
        if self.reader.progress().unreadable_batches > 0
            || found.iter().any(|(_, record)| record.is_truncated)
        {
            return Err(ApiError::unavailable(format!(
                "topic {} has a record that cannot be exported",
                topic.name
            )));
        }
        if !self.includes_open {
            reject_open(&topic.name, &found)?;
        }
        // A scan skips to the log start.
        let after = BTreeMap::from_iter(self.reader.remaining());
        let scanned = before
            .iter()
            .filter(|(index, range)| after.get(*index) != Some(*range));
        let scanned = scanned
            .map(|(index, _)| PartitionId::new(topic.id, *index))
            .collect();
        for (id, log) in logs_retrying(caller.clone(), scanned).await? {
            if log.start > before[&id.index].start {
                return Err(ApiError::conflict(format!(
                    "the records of {}-{} before offset {} were deleted during the export",
                    topic.name, id.index, log.start
                )));
            }
        }
        Ok(Some(found))
    }
}

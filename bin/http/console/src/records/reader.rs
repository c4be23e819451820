//! Reads several partitions in steps, forwards or backwards, within a byte budget.
//!
//! Browsing merges the partitions by timestamp. A search returns matches as it finds them, so that one large partition does not hold
//! back the others. The records of one partition are always in offset order.

use super::decode;
use super::format::Formats;
use super::key_partition;
use crate::caller::Caller;
use futures_util::future::join_all;
use millrace_http_monitor::filter::Conditions;
use millrace_http_monitor::scan::{FoundRecord, Scan, Scanned};
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_meta::Topic;
use millrace_meta::access::{Operation, Resource};
use millrace_records::schema_tags::SchemaTag;
use millrace_types::PartitionId;
use serde::Serialize;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SCANS_IN_FLIGHT_MAX: usize = 8;
const SCAN_BYTES_MAX: u64 = 2 << 20;
/// For the records of all partitions, each of which may exceed its share by one record.
const BUFFER_BYTES_MAX: usize = 2 << 20;
/// Longer than a failover.
pub const RETRY_TIME_MAX: Duration = Duration::from_secs(10);
pub const RETRY_BACKOFF: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct ReadOptions {
    pub conditions: Conditions,
    pub formats: Formats,
    pub is_newest_first: bool,
    pub records_max: usize,
    pub budget_bytes: u64,
    /// Complete records are neither merged nor read in parallel, as each may be large.
    pub is_preview: bool,
}

struct Cursor {
    id: PartitionId,
    unscanned: Range<i64>,
    /// Found and not yet returned, in reading order.
    buffer: VecDeque<FoundRecord>,
    /// The offsets of the next backward step. Logs can only be read forwards.
    window: i64,
    /// Partitions take turns by this count.
    scans: u64,
    /// A common partitioner maps the searched key to this partition.
    has_key: bool,
    /// Few candidates may match, so the page size must not limit a scan.
    has_candidates: bool,
}

impl Cursor {
    fn needs_scan(&self) -> bool {
        self.buffer.is_empty() && !self.unscanned.is_empty()
    }

    fn remaining(&self, is_newest_first: bool) -> Range<i64> {
        match self.buffer.front() {
            None => self.unscanned.clone(),
            Some(next) if is_newest_first => self.unscanned.start..next.offset + 1,
            Some(next) => next.offset..self.unscanned.end,
        }
    }

    /// Returns whether the cursor has moved.
    fn advance(&mut self, scan: &Scan, scanned: Scanned) -> bool {
        let (range, next) = (&scan.range, scanned.progress.next.0);
        if !scan.keeps_last {
            self.unscanned.start = next.min(self.unscanned.end);
            self.buffer = scanned.records;
        } else if next < range.end {
            self.window = ((next - range.start) / 2).max(1);
            return false;
        } else {
            let first_kept = scanned.records.front().filter(|_| scanned.has_earlier);
            self.unscanned.end = first_kept.map_or(range.start, |record| record.offset);
            // Fills three quarters of a step, unless the window had enough matches.
            let result_bytes: usize = scanned.records.iter().map(FoundRecord::memory_bytes).sum();
            let filled = (scanned.progress.bytes as f64 / scan.scan_bytes_max as f64)
                .max(result_bytes as f64 / scan.result_bytes_max as f64);
            let growth = (0.75 / filled).clamp(1.0, 16.0);
            let growth = if scanned.has_earlier || scanned.records.len() >= scan.records_max {
                1.0
            } else {
                growth
            };
            self.window = (((range.end - self.unscanned.end) as f64 * growth) as i64).max(1);
            self.buffer = scanned.records.into_iter().rev().collect();
        }
        true
    }
}

#[derive(Clone, Default, Serialize)]
pub struct Progress {
    pub scanned_bytes: u64,
    pub total_offsets: i64,
    pub remaining_offsets: i64,
    pub unreadable_batches: u64,
    /// Records of which a search saw only the stored bytes.
    pub undecodable_records: u64,
}

pub struct Reader {
    pub caller: Caller,
    pub topic: Arc<Topic>,
    pub options: ReadOptions,
    cursors: Vec<Cursor>,
    progress: Progress,
    returned: usize,
    /// The budget applies only after this, so that every request makes progress.
    has_moved: bool,
    failing_since: Option<Instant>,
}

impl Reader {
    pub fn new(
        caller: Caller,
        topic: Arc<Topic>,
        ranges: Vec<(PartitionId, Range<i64>)>,
        options: ReadOptions,
    ) -> Reader {
        let hashed = options.conditions.key.as_ref().map(|key| {
            let bytes = options.formats[0]
                .and_then(|format| format.serialize(key).ok())
                .unwrap_or_else(|| key.clone().into());
            key_partition::hashed(&bytes, &topic)
        });
        let window = if options.conditions.is_search() {
            1_024
        } else {
            share(options.records_max, ranges.len()) as i64
        };
        let cursors = ranges
            .into_iter()
            .filter(|(_, range)| !range.is_empty())
            .map(|(id, unscanned)| {
                let has_key = hashed.iter().flatten().any(|(_, index)| *index == id.index);
                Cursor {
                    id,
                    unscanned,
                    buffer: VecDeque::new(),
                    window,
                    scans: 0,
                    has_key,
                    has_candidates: false,
                }
            });
        let cursors = cursors.collect();
        let mut reader = Reader {
            caller,
            topic,
            options,
            cursors,
            progress: Progress::default(),
            returned: 0,
            has_moved: false,
            failing_since: None,
        };
        reader.progress.total_offsets = reader.progress().remaining_offsets;
        reader
    }

    /// The offsets that have been neither returned nor rejected by the conditions.
    pub fn remaining(&self) -> impl Iterator<Item = (i32, Range<i64>)> + '_ {
        let all = self.cursors.iter().map(|cursor| {
            (
                cursor.id.index,
                cursor.remaining(self.options.is_newest_first),
            )
        });
        all.filter(|(_, range)| !range.is_empty())
    }

    pub fn progress(&self) -> Progress {
        Progress {
            remaining_offsets: self
                .remaining()
                .map(|(_, range)| range.end - range.start)
                .sum(),
            ..self.progress
        }
    }

    /// Why the reader has stopped: `end`, `limit` or `budget`.
    pub fn stopped(&self) -> Option<&'static str> {
        if self.remaining().next().is_none() {
            Some("end")
        } else if self.returned >= self.options.records_max {
            Some("limit")
        } else {
            self.is_over_budget().then_some("budget")
        }
    }

    fn is_over_budget(&self) -> bool {
        self.has_moved && self.progress.scanned_bytes >= self.options.budget_bytes
    }

    fn is_merging(&self) -> bool {
        self.options.is_preview && !self.options.conditions.is_search()
    }

    /// The next records with their partitions, perhaps none. `None` once the reader has stopped.
    pub async fn step(&mut self) -> ApiResult<Option<Vec<(i32, FoundRecord)>>> {
        if self.stopped().is_some() {
            return Ok(None);
        }
        self.caller.refresh().await?;
        self.caller
            .require(Operation::Read, (Resource::Topic, &self.topic.name))?;
        if self.caller.image.topic_by_id(self.topic.id).is_none() {
            return Err(ApiError::not_found(format!(
                "topic {} was deleted",
                self.topic.name
            )));
        }
        match self.scan().await {
            Ok(()) => self.failing_since = None,
            Err(error)
                if self
                    .failing_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    > RETRY_TIME_MAX =>
            {
                return Err(error);
            }
            Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
        }
        Ok(Some(self.take_records()))
    }

    fn next_scans(&self) -> Vec<(usize, Scan)> {
        let options = &self.options;
        let mut due: Vec<(usize, &Cursor)> = self
            .cursors
            .iter()
            .enumerate()
            .filter(|(_, cursor)| cursor.needs_scan())
            .collect();
        if due.iter().any(|(_, cursor)| cursor.has_key) {
            due.retain(|(_, cursor)| cursor.has_key);
        }
        due.sort_by_key(|(_, cursor)| cursor.scans);
        due.truncate(if options.is_preview {
            SCANS_IN_FLIGHT_MAX
        } else {
            1
        });
        let budget = options
            .budget_bytes
            .saturating_sub(self.progress.scanned_bytes)
            / due.len().max(1) as u64;
        let sharing = if self.is_merging() {
            self.cursors.len()
        } else {
            due.len()
        };
        let wanted = options.records_max - self.returned;
        let scan = |cursor: &Cursor| {
            let Range { start, end } = cursor.unscanned;
            Scan {
                id: cursor.id,
                range: if options.is_newest_first {
                    start.max(end.saturating_sub(cursor.window))..end
                } else {
                    start..end
                },
                conditions: options.conditions.clone(),
                scan_bytes_max: budget.clamp(64 << 10, SCAN_BYTES_MAX),
                records_max: if self.is_merging() && cursor.scans == 0 {
                    share(wanted, sharing)
                } else if cursor.has_candidates {
                    usize::MAX
                } else {
                    wanted
                },
                result_bytes_max: BUFFER_BYTES_MAX / sharing,
                keeps_last: options.is_newest_first,
                is_preview: options.is_preview,
            }
        };
        due.iter()
            .map(|(index, cursor)| (*index, scan(cursor)))
            .collect()
    }

    async fn scan_and_decode(&self, scan: Scan) -> ApiResult<(Scanned, (Vec<bool>, u64))> {
        let (scanned, options) = (scan_leader(&self.caller, scan).await?, &self.options);
        let verdicts = decode::search(&self.caller, &self.topic, options, &scanned.records).await?;
        Ok((scanned, verdicts))
    }

    async fn scan(&mut self) -> ApiResult<()> {
        let (scans, mut outcome) = (self.next_scans(), Ok(()));
        let calls: Vec<_> = scans
            .iter()
            .map(|(_, scan)| self.scan_and_decode(scan.clone()))
            .collect();
        for (result, (index, scan)) in join_all(calls).await.into_iter().zip(scans) {
            let cursor = &mut self.cursors[index];
            cursor.scans += 1;
            match result {
                Ok((scanned, (mut verdicts, undecodable))) => {
                    cursor.has_candidates |=
                        scanned.records.iter().any(|record| record.is_candidate);
                    self.progress.scanned_bytes += scanned.progress.bytes;
                    self.progress.unreadable_batches += scanned.progress.unreadable_batches;
                    // The partition of a key with a schema does not follow from its text.
                    cursor.has_key &= self.options.formats[0].is_some()
                        || scanned
                            .records
                            .iter()
                            .flat_map(|record| &record.key)
                            .all(|key| SchemaTag::split(&key.0).0 == SchemaTag::Missing);
                    if !cursor.advance(&scan, scanned) {
                        continue;
                    }
                    self.has_moved = true;
                    self.progress.undecodable_records += undecodable;
                    if !scan.keeps_last {
                        verdicts.reverse();
                    }
                    cursor.buffer.retain(|_| verdicts.pop() == Some(true));
                    if scan.is_preview {
                        cursor
                            .buffer
                            .iter_mut()
                            .filter(|record| record.is_candidate)
                            .for_each(FoundRecord::truncate);
                    }
                }
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    fn take_records(&mut self) -> Vec<(i32, FoundRecord)> {
        let (waits_for_all, is_newest_first) = (
            self.is_merging() && !self.is_over_budget(),
            self.options.is_newest_first,
        );
        let mut records = Vec::new();
        if waits_for_all && self.cursors.iter().any(Cursor::needs_scan) {
            return records;
        }
        let mut buffered: Vec<&mut Cursor> = self
            .cursors
            .iter_mut()
            .filter(|cursor| !cursor.buffer.is_empty())
            .collect();
        while self.returned < self.options.records_max {
            let heads = buffered
                .iter_mut()
                .filter_map(|cursor| Some((cursor.buffer.front()?.timestamp_ms, cursor)));
            let next = if is_newest_first {
                heads.max_by_key(|head| head.0)
            } else {
                heads.min_by_key(|head| head.0)
            };
            let Some((_, cursor)) = next else { break };
            records.extend(
                cursor
                    .buffer
                    .pop_front()
                    .map(|record| (cursor.id.index, record)),
            );
            self.returned += 1;
            if waits_for_all && cursor.needs_scan() {
                break;
            }
        }
        records
    }
}

/// The records to request from each partition at first: twice its even share.
fn share(records: usize, partitions: usize) -> usize {
    records
        .div_ceil(partitions.max(1))
        .saturating_mul(2)
        .min(records)
        .min(i32::MAX as usize)
}

async fn scan_leader(caller: &Caller, scan: Scan) -> ApiResult<Scanned> {
    let (id, offset) = (scan.id, scan.range.start);
    let scanned = caller.monitor.call(caller.leader(id)?, scan).await;
    scanned.map_err(|why| {
        ApiError::unavailable(format!(
            "cannot read {} from offset {offset}: {why}",
            caller.image.partition_name(id)
        ))
    })
}

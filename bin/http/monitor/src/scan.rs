//! Reads records on the shard that leads their partition. Each request is one bounded step, so a search ends when its caller stops.

use super::filter::{Conditions, Filter};
use super::peers::{Handling, NodeRequest};
use super::{Monitor, Unavailable};
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_client_manage::caught_up::TAIL_OFFSETS_MAX;
use millrace_engine::api::Blob;
use millrace_engine::api::{RecordTransaction, ScanProgress, ScannedRecord};
use millrace_net::Gateway;
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::OffsetSpec;
use millrace_types::owner::shard_of;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use millrace_wire::record::{Header, Record};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

/// A preview has this much of the key, of the value, and of all headers together.
const PREVIEW_BYTES: usize = 4 << 10;
/// The memory of a record or a header besides its bytes.
const OVERHEAD_BYTES: usize = 64;
/// Each costs far more memory than its two bytes in the log.
const HEADERS_MAX: usize = 100_000;
/// How long a shard looks up timestamps for one request.
const LOOKUP_TIME_MAX: Duration = Duration::from_millis(300);
const LOOKUP_BYTES_MAX: u64 = 16 << 10;

#[derive(Serialize, Deserialize)]
pub struct FoundRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Blob>,
    pub value: Option<Blob>,
    pub headers: Vec<(Blob, Option<Blob>)>,
    pub transaction: Option<RecordTransaction>,
    /// Of the key, the value and the headers, before truncation.
    pub size_bytes: usize,
    pub is_truncated: bool,
    /// See [`Candidates`](super::filter::Candidates). Such a record is never a preview.
    pub is_candidate: bool,
}

/// At most `bytes_max` bytes, without a partial character that would turn text into binary data.
fn prefix(bytes: &[u8], bytes_max: usize) -> Blob {
    let length = match bytes
        .get(..bytes_max)
        .filter(|_| bytes.len() > bytes_max)
        .map(std::str::from_utf8)
    {
        None => bytes.len(),
        Some(Err(error)) if error.error_len().is_none() => error.valid_up_to(),
        Some(_) => bytes_max,
    };
    Blob(Bytes::copy_from_slice(&bytes[..length]))
}

impl FoundRecord {
    fn of(record: &ScannedRecord<'_>, is_preview: bool) -> FoundRecord {
        let bytes_max = if is_preview {
            PREVIEW_BYTES
        } else {
            usize::MAX
        };
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let mut found = FoundRecord {
            offset: record.offset.0,
            timestamp_ms: record.timestamp_ms,
            key: record.key.map(|key| prefix(key, bytes_max)),
            value: record.value.map(|value| prefix(value, bytes_max)),
            headers: Vec::new(),
            is_candidate: false,
            transaction: record.transaction,
            size_bytes: length(record.key) + length(record.value),
            is_truncated: length(record.key).max(length(record.value)) > bytes_max,
        };
        let mut header_bytes = 0;
        for (name, value) in record.headers() {
            found.size_bytes += name.len() + length(value);
            header_bytes += name.len() + length(value) + OVERHEAD_BYTES;
            if header_bytes <= bytes_max && found.headers.len() < HEADERS_MAX {
                found.headers.push((
                    prefix(name, bytes_max),
                    value.map(|value| prefix(value, bytes_max)),
                ));
            } else {
                found.is_truncated = true;
            }
        }
        found
    }

    /// Turns a complete record into a preview.
    pub fn truncate(&mut self) {
        let (before, mut header_bytes) = (self.memory_bytes(), 0);
        for field in [&mut self.key, &mut self.value].into_iter().flatten() {
            *field = prefix(&field.0, PREVIEW_BYTES);
        }
        self.headers.retain(|(name, value)| {
            header_bytes +=
                name.0.len() + value.as_ref().map_or(0, |value| value.0.len()) + OVERHEAD_BYTES;
            header_bytes <= PREVIEW_BYTES
        });
        self.is_truncated |= self.memory_bytes() < before;
    }

    pub fn to_record(&self) -> Record {
        let bytes = |field: &Option<Blob>| field.as_ref().map(|blob| blob.0.clone());
        let headers = self.headers.iter().map(|(key, value)| Header {
            key: key.0.clone(),
            value: bytes(value),
        });
        Record {
            offset: self.offset,
            timestamp_ms: self.timestamp_ms,
            key: bytes(&self.key),
            value: bytes(&self.value),
            headers: headers.collect(),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let length =
            |field: &Option<Blob>| OVERHEAD_BYTES + field.as_ref().map_or(0, |blob| blob.0.len());
        length(&self.key)
            + length(&self.value)
            + self
                .headers
                .iter()
                .map(|(name, value)| name.0.len() + length(value))
                .sum::<usize>()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Scan {
    pub id: PartitionId,
    pub range: Range<i64>,
    pub conditions: Conditions,
    pub scan_bytes_max: u64,
    pub records_max: usize,
    /// One record may exceed this.
    pub result_bytes_max: usize,
    /// Returns the last matches instead of the first.
    pub keeps_last: bool,
    pub is_preview: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Scanned {
    /// In offset order.
    pub records: VecDeque<FoundRecord>,
    pub progress: ScanProgress,
    /// With `keeps_last`, whether there are matches before `records`.
    pub has_earlier: bool,
}

impl Scan {
    async fn run(self, gateway: Gateway, filter: Filter) -> Result<Scanned, PartitionError> {
        let engine = gateway.engine();
        // The high watermark of a new leader may be behind that of the previous one.
        if engine
            .monitoring
            .replica_status(self.id)
            .is_some_and(|status| status.high_watermark.0 < self.range.end)
        {
            return Err(PartitionError::OffsetNotAvailable);
        }
        let (mut records, mut bytes, mut has_earlier) = (VecDeque::new(), 0, false);
        let mut visit = |record: &ScannedRecord<'_>| {
            let is_match = filter.matches(record);
            if !is_match && !filter.is_candidate(record) {
                return ControlFlow::Continue(());
            }
            let found = FoundRecord {
                is_candidate: !is_match,
                ..FoundRecord::of(record, self.is_preview && is_match)
            };
            bytes += found.memory_bytes();
            records.push_back(found);
            if !self.keeps_last
                && (records.len() >= self.records_max || bytes >= self.result_bytes_max)
            {
                return ControlFlow::Break(());
            }
            while records.len() > 1
                && (records.len() > self.records_max || bytes > self.result_bytes_max)
            {
                bytes -= records
                    .pop_front()
                    .map_or(0, |dropped| dropped.memory_bytes());
                has_earlier = true;
            }
            ControlFlow::Continue(())
        };
        let range = Offset(self.range.start)..Offset(self.range.end);
        let progress = engine
            .monitoring
            .scan(self.id, range, self.scan_bytes_max, &mut visit)
            .await?;
        Ok(Scanned {
            records,
            progress,
            has_earlier,
        })
    }
}

impl NodeRequest for Scan {
    const NAME: &'static str = "scan";
    const TIMEOUT: Duration = Duration::from_secs(10);
    type Response = Scanned;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Scanned> {
        Box::pin(async move {
            let (filter, shard) = (
                self.conditions.compile().map_err(Unavailable)?,
                shard_of(self.id, monitor.shards.count()),
            );
            let scanned = monitor
                .shards
                .run(shard, Class::Background, |gateway| {
                    self.run(gateway, filter)
                })
                .await?;
            scanned.map_err(|error| Unavailable(error.to_string()))
        })
    }
}

/// Finds the offset of the first record at or after a time.
#[derive(Clone, Serialize, Deserialize)]
pub struct FindTime {
    pub id: PartitionId,
    pub timestamp_ms: i64,
}

impl NodeRequest for FindTime {
    const NAME: &'static str = "find-time";
    const TIMEOUT: Duration = Duration::from_secs(10);
    type Response = Option<i64>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Option<i64>> {
        Box::pin(async move {
            let found = monitor.shards.run(
                shard_of(self.id, monitor.shards.count()),
                Class::Background,
                move |gateway| async move {
                    let spec = OffsetSpec::At {
                        timestamp_ms: self.timestamp_ms,
                        read_committed: false,
                    };
                    let search =
                        gateway
                            .engine()
                            .partitions
                            .list_offset(self.id, LeaderEpoch::NONE, spec);
                    rt::timeout(Self::TIMEOUT, search)
                        .await
                        .unwrap_or(Err(PartitionError::TimedOut))
                },
            );
            let offset = found
                .await?
                .map_err(|error| Unavailable(error.to_string()))?
                .offset;
            Ok((offset != Offset::NONE).then_some(offset.0))
        })
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NextRecord {
    /// Only transaction markers and aborted records are left.
    None,
    /// The record's timestamp.
    At(i64),
}

/// Finds the next record from each of these offsets. The response leaves out lookups that failed or did not fit in the time limit.
#[derive(Serialize, Deserialize)]
pub struct GetRecordTimes(pub Vec<(PartitionId, i64)>);

async fn next_record(gateway: &Gateway, id: PartitionId, offset: i64) -> Option<NextRecord> {
    let end = gateway
        .engine()
        .monitoring
        .replica_status(id)?
        .high_watermark;
    let (mut timestamp_ms, mut is_aborted) = (None, true);
    let mut visit = |record: &ScannedRecord<'_>| {
        (timestamp_ms, is_aborted) = (
            Some(record.timestamp_ms),
            record.transaction == Some(RecordTransaction::Aborted),
        );
        if is_aborted {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    // The scan ends at the first record that is not aborted.
    let bytes_max = if end.0 - offset <= TAIL_OFFSETS_MAX {
        u64::MAX
    } else {
        LOOKUP_BYTES_MAX
    };
    let progress = gateway
        .engine()
        .monitoring
        .scan(id, Offset(offset)..end, bytes_max, &mut visit)
        .await;
    let progress = progress
        .inspect_err(|error| tracing::debug!(%id, %error, "cannot find the lag in seconds"))
        .ok()?;
    if is_aborted && progress.next >= end && progress.unreadable_batches == 0 {
        return Some(NextRecord::None);
    }
    timestamp_ms.map(NextRecord::At)
}

impl NodeRequest for GetRecordTimes {
    const NAME: &'static str = "record-times";
    type Response = Vec<((PartitionId, i64), NextRecord)>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response> {
        let wanted = Arc::new(self.0);
        let look_up = |gateway: Gateway| async move {
            let (engine, mut found, deadline) =
                (gateway.engine(), Vec::new(), rt::now() + LOOKUP_TIME_MAX);
            let owned = wanted
                .iter()
                .filter(|(id, _)| engine.owner(*id) == engine.shard());
            for &(id, offset) in owned.take_while(|_| rt::now() < deadline) {
                found.extend(
                    next_record(&gateway, id, offset)
                        .await
                        .map(|record| ((id, offset), record)),
                );
            }
            found
        };
        Box::pin(async move { Ok(monitor.shards.run_on_all(look_up).await?.concat()) })
    }
}

//! Passes the records of a partition to a visitor on the owning shard, so that a search moves only its matches between cores.

use super::fetch::THROTTLED_READ_BYTES;
use super::{Partitions, tier};
use millrace_base::error::PartitionError;
use millrace_records::BatchHeader;
use millrace_records::framing::long;
use millrace_records::reader::Records;
use millrace_rt as rt;
use millrace_storage::log::compact::filter::AbortedTransactions;
use millrace_storage::log::consumer_view::end_of;
use millrace_storage::log::read::ReadRequest;
use millrace_storage::log::transactions::TxnSpan;
use millrace_storage::requests::RecordChunk;
use millrace_tier::extent::AbortedTxn;
use millrace_types::{Offset, PartitionId, ProducerEpoch};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::{ControlFlow, Range};

/// The state of the transaction that a record belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordTransaction {
    Committed,
    Aborted,
    Open,
}

pub struct ScannedRecord<'a> {
    pub offset: Offset,
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub transaction: Option<RecordTransaction>,
    encoded_headers: &'a [u8],
}

impl<'a> ScannedRecord<'a> {
    /// The size of the key, the value and the headers.
    pub(crate) fn content_bytes(&self) -> usize {
        let parts = [self.key, self.value].into_iter().flatten();
        parts.map(<[u8]>::len).sum::<usize>() + self.encoded_headers.len()
    }

    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.encoded_headers;
        std::iter::from_fn(move || Some((nullable_bytes(&mut rest)??, nullable_bytes(&mut rest)?)))
    }
}

/// `None` if the field is truncated.
fn nullable_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(long(rest)?) {
        Ok(length) => rest.split_off(..length).map(Some),
        Err(_) => Some(None),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanProgress {
    /// Where the next scan continues.
    pub next: Offset,
    /// The size of the visited batches, after decompression.
    pub bytes: u64,
    /// Batches that were skipped because their records cannot be decoded.
    pub unreadable_batches: u64,
}

pub type RecordVisitor<'a> = dyn FnMut(&ScannedRecord<'_>) -> ControlFlow<()> + 'a;

/// See `Monitoring::scan`.
pub async fn scan(
    partitions: &Partitions,
    id: PartitionId,
    range: Range<Offset>,
    bytes_max: u64,
    visit: &mut RecordVisitor<'_>,
) -> Result<ScanProgress, PartitionError> {
    let replica = partitions.get_or_create(id)?;
    let log = &replica.log;
    let mut permit = partitions.state.scan_lock.acquire(log).await;
    let mut progress = ScanProgress {
        next: range.start,
        bytes: 0,
        unreadable_batches: 0,
    };
    loop {
        replica.check_leader()?;
        progress.next = progress.next.max(log.client_start());
        let high_watermark = log.high_watermark();
        let end = range.end.min(high_watermark);
        if progress.next >= end || progress.bytes >= bytes_max {
            return Ok(progress);
        }
        let max_bytes = THROTTLED_READ_BYTES.min(bytes_max as usize);
        let request = ReadRequest {
            offset: progress.next,
            max_bytes,
            disk_read_bytes: max_bytes,
            at_least_one: true,
        };
        let (records, aborted, open) = if let Some(remote) = log.remote_for(progress.next) {
            // An outage of the bucket must not delay the scans of other topics.
            drop(permit);
            let read = tier::read(log, &remote, progress.next, max_bytes).await?;
            permit = partitions.state.scan_lock.acquire(log).await;
            let span = |txn: &AbortedTxn| TxnSpan {
                producer_id: txn.producer_id,
                epoch: ProducerEpoch::NONE,
                first: txn.first,
                last: txn.marker,
            };
            (
                vec![RecordChunk::Owned(read.records)],
                read.aborted.iter().map(span).collect(),
                Vec::new(),
            )
        } else {
            // `end` may be inside a batch, which a read up to there would leave out.
            let read = log.reader().read(request, high_watermark).await;
            partitions.partition_memory().limit_open_files(log);
            if progress.next < log.log_start() {
                continue;
            }
            let read = read.inspect_err(|_| partitions.shard.read_failed.notify_all())?;
            let Some(read_end) = end_of(&read.records) else {
                progress.next = end;
                continue;
            };
            let open = log.open_transactions();
            let aborted = log.aborted().overlapping(progress.next, read_end).await;
            if progress.next < log.log_start() {
                continue;
            }
            let aborted = aborted.map_err(|error| PartitionError::Storage(error.to_string()))?;
            (read.records, aborted, open)
        };
        let _held = partitions
            .shard
            .responses
            .hold(records.iter().map(|chunk| chunk.as_ref().len()).sum());
        let aborted = AbortedTransactions::new(&aborted);
        for chunk in &records {
            let mut rest = chunk.as_ref();
            while !rest.is_empty() && progress.next < end && progress.bytes < bytes_max {
                let header = BatchHeader::parse(rest)
                    .map_err(|error| PartitionError::Storage(error.to_string()))?;
                let transaction = header.is_transactional().then(|| {
                    if aborted.contains(&header) {
                        RecordTransaction::Aborted
                    } else if open.iter().any(|(id, _, first)| {
                        *id == header.producer_id && *first <= header.base_offset
                    }) {
                        RecordTransaction::Open
                    } else {
                        RecordTransaction::Committed
                    }
                });
                let stored = progress.bytes + header.size as u64;
                let visited =
                    visit_batch(&header, rest, transaction, end, &mut progress, visit).await;
                progress.bytes = progress.bytes.max(stored);
                match visited {
                    Ok(ControlFlow::Break(())) => return Ok(progress),
                    Ok(ControlFlow::Continue(())) => {}
                    Err(_) => progress.unreadable_batches += 1,
                }
                progress.next = header.next_offset().clamp(progress.next, end);
                rest = &rest[header.size.min(rest.len())..];
            }
        }
        rt::yield_if_needed().await;
    }
}

async fn visit_batch(
    header: &BatchHeader,
    batch: &[u8],
    transaction: Option<RecordTransaction>,
    end: Offset,
    progress: &mut ScanProgress,
    visit: &mut RecordVisitor<'_>,
) -> io::Result<ControlFlow<()>> {
    if header.is_control() {
        return Ok(ControlFlow::Continue(()));
    }
    let mut records = Records::of(header, batch)?;
    while let Some(record) = records.next().await? {
        progress.bytes += record.rest.len() as u64;
        let offset = Offset(header.base_offset.0 + i64::from(record.offset_delta));
        if offset >= end {
            break;
        }
        if offset < progress.next {
            continue;
        }
        let mut rest = record.rest;
        let (Some(key), Some(value), Some(_header_count)) = (
            nullable_bytes(&mut rest),
            nullable_bytes(&mut rest),
            long(&mut rest),
        ) else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        progress.next = Offset(offset.0 + 1);
        let timestamp_ms = if header.is_log_append_time() {
            header.max_timestamp
        } else {
            header.timestamp(record.timestamp_delta)
        };
        if visit(&ScannedRecord {
            offset,
            timestamp_ms,
            key,
            value,
            transaction,
            encoded_headers: rest,
        })
        .is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

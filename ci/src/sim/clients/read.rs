//! A single Fetch or ListOffsets request for one partition, decoded for the invariant checks.
//!
//! Responses can overtake each other, so each carries the bounds that were known when its request was sent.

use super::super::model::{BatchDigest, FetchResult, OffsetBounds, PartitionKey, SeenBatch};
use super::super::wire::{Conn, ConnectionLost};
use super::ClientContext;
use millrace_records::BatchHeader;
use millrace_wire::Str;
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use millrace_wire::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};

const FETCH_VERSION: i16 = 11;
/// The first with the largest timestamp.
const LIST_VERSION: i16 = 7;
const HEADER_BYTES: usize = 61;

/// The parameters of a fetch from one partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchParams {
    pub place: PartitionKey,
    pub offset: i64,
    pub bytes_max: i32,
    pub wait_ms: i32,
}

/// A partition's answer, before it is checked; the error code goes with it.
pub async fn fetch(
    shared: &ClientContext,
    conn: &mut Conn,
    ask: FetchParams,
) -> Result<(i16, FetchResult), ConnectionLost> {
    let before = shared.model.borrow().bounds(ask.place);
    let request = FetchRequest {
        max_wait_ms: ask.wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: vec![FetchTopic {
            topic: Str::from(format!("t{}", ask.place.topic)),
            partitions: vec![FetchPartition {
                partition: ask.place.index,
                fetch_offset: ask.offset,
                partition_max_bytes: ask.bytes_max,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = conn.call(&request, FETCH_VERSION).await?;
    let mut data = response.responses.into_iter().flat_map(|t| t.partitions);
    let data = data.next().expect("an answer for the partition");
    Ok((
        data.error_code,
        seen(shared, ask.place, ask.offset, before, &data),
    ))
}

/// What a partition's answer to a fetch says.
pub fn seen(
    shared: &ClientContext,
    place: PartitionKey,
    asked: i64,
    before: OffsetBounds,
    data: &PartitionData,
) -> FetchResult {
    let mut read = FetchResult {
        place,
        fetch_offset: asked,
        before,
        high_watermark: data.high_watermark,
        log_start: data.log_start_offset,
        batches: Vec::new(),
        alone: true,
        garbage: None,
    };
    if data.error_code == 0 {
        decode(shared, data, &mut read);
    }
    read
}

fn decode(shared: &ClientContext, data: &PartitionData, read: &mut FetchResult) {
    let model = shared.model.borrow();
    let bytes: Vec<u8> = data.records.chunks().concat();
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let header = match BatchHeader::parse(rest) {
            Ok(header) if header.size <= rest.len() && header.size >= HEADER_BYTES => header,
            Ok(header) => {
                read.garbage = Some(format!("a batch of {} bytes", header.size));
                return;
            }
            Err(error) => {
                read.garbage = Some(error.to_string());
                return;
            }
        };
        let (batch, behind) = rest.split_at(header.size);
        read.batches.push(SeenBatch {
            tag: model.tag_of(BatchDigest::of(&batch[HEADER_BYTES..])),
            intact: header.crc_matches(batch),
            header,
        });
        rest = behind;
    }
}

/// One partition's part of a ListOffsets response.
#[derive(Clone, Copy, Debug)]
pub struct ListedOffset {
    pub code: i16,
    /// -1 where there is none.
    pub offset: i64,
    pub timestamp_ms: i64,
}

/// The offset for a timestamp (or one of Kafka's special ones).
pub async fn list_offset(
    conn: &mut Conn,
    place: PartitionKey,
    timestamp: i64,
) -> Result<ListedOffset, ConnectionLost> {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: Str::from(format!("t{}", place.topic)),
            partitions: vec![ListOffsetsPartition {
                partition_index: place.index,
                current_leader_epoch: -1,
                timestamp,
            }],
        }],
        ..Default::default()
    };
    let response = conn.call(&request, LIST_VERSION).await?;
    let found = response.topics.iter().flat_map(|t| &t.partitions).next();
    let found = found.expect("an answer for the partition");
    Ok(ListedOffset {
        code: found.error_code,
        offset: found.offset,
        timestamp_ms: found.timestamp,
    })
}

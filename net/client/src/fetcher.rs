//! Fetches and decodes the partitions of one topic from their leaders.
//!
//! Each record is delivered once and in order. A position only advances past delivered or aborted records, control
//! batches and gaps. It goes back only if the log was truncated below it.

use super::cluster::{Cluster, TopicMetadata};
use super::error::ClientError;
use super::isolation::{AbortedTransactions, IsolationLevel};
use millrace_wire::batch::Batch;
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use millrace_wire::record::Record;
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

const FETCH_BYTES_MAX: i32 = 16 << 20;
const PARTITION_BYTES_INITIAL: i32 = 1 << 20;
/// A batch that is larger than this cannot be read.
const PARTITION_BYTES_MAX: i32 = 128 << 20;
/// A batch may not decompress to more than a broker accepts.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// The first version of Fetch with which a leader reports a truncation.
const DIVERGING_EPOCH_VERSION: i16 = 12;

#[derive(Clone, Debug)]
struct Position {
    offset: i64,
    /// See [`LogPosition::epoch`](super::positions::LogPosition::epoch).
    epoch: i32,
    leader: i32,
    bytes_max: i32,
}

/// Receives a partition index and a record, and decides whether to continue.
pub type RecordHandler<'a> = dyn FnMut(i32, Record) -> ControlFlow<()> + 'a;

/// Fetches some partitions of one topic.
pub struct Fetcher {
    topic: String,
    positions: BTreeMap<i32, Position>,
    isolation: IsolationLevel,
}

impl Fetcher {
    /// Starts each partition at the given offset.
    pub fn new(
        topic: &TopicMetadata,
        offsets: &BTreeMap<i32, i64>,
        isolation: IsolationLevel,
    ) -> Fetcher {
        let positions = topic.partitions.iter().filter_map(|p| {
            let offset = *offsets.get(&p.index)?;
            Some((
                p.index,
                Position {
                    offset,
                    epoch: -1,
                    leader: p.leader,
                    bytes_max: PARTITION_BYTES_INITIAL,
                },
            ))
        });
        Fetcher {
            topic: topic.name.clone(),
            positions: positions.collect(),
            isolation,
        }
    }

    /// The fetch position of a partition.
    pub fn offset(&self, partition: i32) -> Option<i64> {
        self.positions.get(&partition).map(|p| p.offset)
    }

    pub fn set_offset(&mut self, partition: i32, offset: i64) {
        if let Some(position) = self.positions.get_mut(&partition) {
            position.offset = offset;
        }
    }

    /// The leader epoch to commit with the position, or with a lower offset.
    pub fn epoch(&self, partition: i32) -> Option<i32> {
        self.positions.get(&partition).map(|p| p.epoch)
    }

    pub fn set_epoch(&mut self, partition: i32, epoch: i32) {
        if let Some(position) = self.positions.get_mut(&partition) {
            position.epoch = epoch;
        }
    }

    /// Stops fetching the partitions for which `keep`, given the index and the position, returns false.
    pub fn retain(&mut self, keep: impl Fn(i32, i64) -> bool) {
        self.positions
            .retain(|index, position| keep(*index, position.offset));
    }

    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Updates the leaders from fresh metadata.
    pub fn refresh(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let topic = cluster.topic(&self.topic, false)?;
        for partition in topic.partitions {
            if let Some(position) = self.positions.get_mut(&partition.index) {
                position.leader = partition.leader;
            }
        }
        Ok(())
    }

    /// Fetches from all leaders concurrently, waiting up to `wait_ms` for records.
    pub fn poll(
        &mut self,
        cluster: &mut Cluster,
        wait_ms: i32,
        on_record: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<()>, ClientError> {
        let mut leaders: Vec<i32> = self.positions.values().map(|p| p.leader).collect();
        leaders.sort_unstable();
        leaders.dedup();
        let result = self.poll_leaders(cluster, &leaders, wait_ms, on_record);
        if !matches!(result, Ok(ControlFlow::Continue(()))) {
            // In-flight responses must not be mistaken for those of later requests.
            leaders
                .iter()
                .for_each(|leader| cluster.disconnect(*leader));
        }
        result
    }

    fn poll_leaders(
        &mut self,
        cluster: &mut Cluster,
        leaders: &[i32],
        wait_ms: i32,
        on_record: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<()>, ClientError> {
        for leader in leaders {
            cluster.with_node(*leader, |conn| {
                let has_epochs = conn.version::<FetchRequest>()? >= DIVERGING_EPOCH_VERSION;
                conn.send(&self.request(*leader, wait_ms, has_epochs))
            })?;
        }
        let mut first_error = None;
        for leader in leaders {
            let response = cluster.with_node(*leader, |conn| conn.receive::<FetchRequest>())?;
            ClientError::check(
                || format!("fetch from {}", self.topic),
                response.error_code,
                None,
            )?;
            for part in response.responses.into_iter().flat_map(|t| t.partitions) {
                match self.handle_partition(part, on_record) {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => return Ok(ControlFlow::Break(())),
                    Err(error) => {
                        first_error.get_or_insert(error);
                    }
                }
            }
        }
        first_error.map_or(Ok(ControlFlow::Continue(())), Err)
    }

    fn request(&self, leader: i32, wait_ms: i32, has_epochs: bool) -> FetchRequest {
        let partitions = self
            .positions
            .iter()
            .filter(|(_, p)| p.leader == leader)
            .map(|(index, p)| FetchPartition {
                partition: *index,
                fetch_offset: p.offset,
                last_fetched_epoch: if has_epochs { p.epoch } else { -1 },
                partition_max_bytes: p.bytes_max,
                ..FetchPartition::default()
            });
        let partitions: Vec<FetchPartition> = partitions.collect();
        let max_bytes = partitions
            .iter()
            .map(|p| p.partition_max_bytes)
            .fold(FETCH_BYTES_MAX, i32::max);
        FetchRequest {
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_bytes,
            isolation_level: self.isolation.code(),
            topics: vec![FetchTopic {
                topic: Str::from(self.topic.clone()),
                partitions,
                ..Default::default()
            }],
            ..FetchRequest::default()
        }
    }

    fn handle_partition(
        &mut self,
        part: PartitionData,
        on_record: &mut RecordHandler<'_>,
    ) -> Result<ControlFlow<()>, ClientError> {
        let index = part.partition_index;
        if part.error_code == ErrorCode::OffsetOutOfRange.code() {
            // The leader also responds so to an epoch that it does not know.
            self.set_epoch(index, -1);
        }
        let what = || format!("partition {index} of {}", self.topic);
        ClientError::check(what, part.error_code, None)?;
        let Some(position) = self.positions.get_mut(&index) else {
            return Ok(ControlFlow::Continue(()));
        };
        if part.diverging_epoch.end_offset >= 0 {
            position.offset = position.offset.min(part.diverging_epoch.end_offset);
            position.epoch = part.diverging_epoch.epoch;
            return Ok(ControlFlow::Continue(()));
        }
        // Null and empty both mean that there are no new records.
        let mut bytes = part.records.to_bytes().unwrap_or_default();
        let got_bytes = !bytes.is_empty();
        let fetch_offset = position.offset;
        let corrupt = |e: &dyn std::fmt::Display, offset: i64| {
            ClientError::Batch(format!(
                "partition {index} of {} is unreadable at offset {offset}: {e}",
                self.topic
            ))
        };
        let mut aborted = AbortedTransactions::new(part.aborted_transactions);
        while let Some(batch) = Batch::take(&mut bytes).map_err(|e| corrupt(&e, position.offset))? {
            position.epoch = batch.header.leader_epoch.0;
            let is_aborted = aborted.is_aborted(&batch, DECOMPRESSED_BYTES_MAX);
            let is_aborted = is_aborted.map_err(|e| corrupt(&e, position.offset))?;
            if !is_aborted && !batch.header.is_control() {
                for record in batch
                    .records(DECOMPRESSED_BYTES_MAX)
                    .map_err(|e| corrupt(&e, position.offset))?
                {
                    let record = record.map_err(|e| corrupt(&e, position.offset))?;
                    if record.offset < position.offset {
                        // The first batch may start before the fetch offset.
                        continue;
                    }
                    position.offset = record.offset + 1;
                    if on_record(index, record).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
            }
            position.offset = position.offset.max(batch.header.next_offset().0);
        }
        if got_bytes && position.offset == fetch_offset {
            // Older brokers truncate the first batch at the limit, so raise the limit.
            if position.bytes_max >= PARTITION_BYTES_MAX {
                return Err(corrupt(
                    &format!("a batch exceeds {PARTITION_BYTES_MAX} bytes"),
                    fetch_offset,
                ));
            }
            position.bytes_max *= 2;
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Whether a fetch failed because its position is outside the log.
pub fn is_out_of_range(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::OffsetOutOfRange)
}

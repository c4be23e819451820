//! The producer: batching, sequence numbers and retries.
//!
//! At most one request per leader is in flight, and batches are retried unchanged. This preserves the order within a
//! partition and lets the broker deduplicate retries.

use super::cluster::{Cluster, TopicMetadata};
use super::error::ClientError;
use super::partitioner::Partitioner;
use super::{BROKER_TIMEOUT_MS, requests, size_limit};
use bytes::Bytes;
use millrace_records::Compression;
use millrace_wire::ErrorCode;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::init_producer_id::InitProducerIdRequest;
use millrace_wire::record::Record;
use std::collections::BTreeMap;

/// A partition's batch is sent when it would grow beyond this; well below Kafka's default of
/// `max.message.bytes` (1 MiB).
const BATCH_BYTES: usize = 256 << 10;

/// The producer flushes when this many bytes are buffered.
const BUFFERED_BYTES_MAX: usize = 2 << 20;

/// The maximum overhead of a record: lengths, deltas and attributes.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// The settings of a producer.
#[derive(Clone, Copy, Debug)]
pub struct ProducerOptions {
    /// 0: no acknowledgement; 1: the leader; -1: all in-sync replicas.
    pub acks: i16,
    pub compression: Compression,
}

/// An encoded batch that is not yet acknowledged.
struct ProducerBatch {
    /// The index into the topic's list of partitions.
    slot: usize,
    bytes: Bytes,
    records: usize,
}

/// Produces to one topic.
pub struct Producer {
    topic: TopicMetadata,
    options: ProducerOptions,
    partitioner: Partitioner,
    /// The producer ID and epoch for idempotence. Needs acks=all and a broker that assigns IDs.
    producer_id_and_epoch: Option<(i64, i16)>,
    /// The next sequence number of each partition.
    sequences: Vec<i32>,
    buffered: BTreeMap<usize, BatchBuilder>,
    buffered_bytes: usize,
    acknowledged: u64,
}

impl Producer {
    /// Fetches the topic's metadata, which may auto-create the topic.
    pub fn open(
        cluster: &mut Cluster,
        topic: &str,
        options: ProducerOptions,
    ) -> Result<Producer, ClientError> {
        let topic = cluster.topic(topic, true)?;
        let producer_id_and_epoch = if options.acks == -1 {
            init_producer_id(cluster)?
        } else {
            None
        };
        Ok(Producer {
            partitioner: Partitioner::new(topic.partitions.len()),
            sequences: vec![0; topic.partitions.len()],
            topic,
            options,
            producer_id_and_epoch,
            buffered: BTreeMap::new(),
            buffered_bytes: 0,
            acknowledged: 0,
        })
    }

    /// Appends a record to the batch of `partition`, or of the partitioner's choice. Flushes first if the batch
    /// or the buffer is full.
    pub fn push(
        &mut self,
        cluster: &mut Cluster,
        record: &Record,
        partition: Option<i32>,
    ) -> Result<(), ClientError> {
        let slot = self.slot(record, partition)?;
        let bytes = record_bytes(record);
        let full = self
            .buffered
            .get(&slot)
            .is_some_and(|b| b.bytes_uncompressed() + bytes > BATCH_BYTES);
        if full || self.buffered_bytes + bytes > BUFFERED_BYTES_MAX {
            self.flush(cluster)?;
        }
        // A flush may have changed the sticky partition.
        let slot = self.slot(record, partition)?;
        let compression = self.options.compression;
        let batch = self
            .buffered
            .entry(slot)
            .or_insert_with(|| BatchBuilder::new(compression));
        batch
            .push(record)
            .map_err(|e| ClientError::Batch(format!("cannot build a batch: {e}")))?;
        self.buffered_bytes += bytes;
        Ok(())
    }

    fn slot(&self, record: &Record, partition: Option<i32>) -> Result<usize, ClientError> {
        let partitions = &self.topic.partitions;
        match partition {
            None => Ok(self
                .partitioner
                .choose(record.key.as_deref(), partitions.len())),
            Some(index) => partitions
                .iter()
                .position(|p| p.index == index)
                .ok_or_else(|| {
                    ClientError::Batch(format!(
                        "topic {} has no partition {index}, only 0 to {}",
                        self.topic.name,
                        partitions.len() - 1
                    ))
                }),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.buffered.is_empty()
    }

    /// Records acknowledged so far (with acks=0: handed to the network).
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Sends all buffered records and waits for the acknowledgements.
    pub fn flush(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let buffered = std::mem::take(&mut self.buffered);
        self.buffered_bytes = 0;
        let mut waiting = Vec::with_capacity(buffered.len());
        for (slot, mut batch) in buffered {
            let records = batch.count();
            if let Some((id, epoch)) = self.producer_id_and_epoch {
                (batch.producer_id, batch.producer_epoch) = (id, epoch);
                batch.base_sequence = self.sequences[slot];
                self.sequences[slot] = sequence_after(self.sequences[slot], records);
            }
            let bytes = batch
                .build()
                .map_err(|e| ClientError::Batch(format!("cannot build a batch: {e}")))?;
            waiting.push(ProducerBatch {
                slot,
                bytes,
                records,
            });
        }
        self.partitioner.next_batch(self.topic.partitions.len());
        let mut stale = false;
        cluster.retry(|cluster| {
            if stale {
                self.topic = cluster.topic(&self.topic.name, false)?;
            }
            let result = self.send(cluster, &mut waiting);
            stale = result.is_err();
            result
        })
    }

    /// Sends one request per leader, without retries. Unacknowledged batches stay in `waiting`.
    fn send(
        &mut self,
        cluster: &mut Cluster,
        waiting: &mut Vec<ProducerBatch>,
    ) -> Result<(), ClientError> {
        let mut by_leader: BTreeMap<i32, Vec<ProducerBatch>> = BTreeMap::new();
        for batch in waiting.drain(..) {
            by_leader
                .entry(self.topic.partitions[batch.slot].leader)
                .or_default()
                .push(batch);
        }
        let mut first_error = None;
        for (leader, mut batches) in by_leader {
            let result = self.send_to(cluster, leader, &mut batches);
            waiting.extend(batches);
            if let Err(error) = result {
                // A non-retriable error takes precedence.
                match &first_error {
                    Some(first) if !ClientError::is_retriable(first) || error.is_retriable() => {}
                    _ => first_error = Some(error),
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Sends `batches` to their leader and removes the acknowledged ones.
    fn send_to(
        &mut self,
        cluster: &mut Cluster,
        leader: i32,
        batches: &mut Vec<ProducerBatch>,
    ) -> Result<(), ClientError> {
        let index = |slot: usize| self.topic.partitions[slot].index;
        let data = batches.iter().map(|b| (index(b.slot), b.bytes.clone()));
        let request =
            requests::produce(&self.topic.name, data, self.options.acks, BROKER_TIMEOUT_MS);
        if self.options.acks == 0 {
            cluster.with_node(leader, |conn| conn.send_without_response(&request))?;
            self.acknowledged += batches.drain(..).map(|b| b.records as u64).sum::<u64>();
            return Ok(());
        }
        let response = cluster.with_node(leader, |conn| conn.call(&request))?;
        let mut first_error = None;
        for part in response
            .responses
            .into_iter()
            .flat_map(|t| t.partition_responses)
        {
            let what = || format!("partition {} of {}", part.index, self.topic.name);
            let code = part.error_code;
            let stored =
                code == ErrorCode::None.code() || code == ErrorCode::DuplicateSequenceNumber.code();
            if !stored {
                first_error.get_or_insert_with(|| {
                    let error = ClientError::broker(what(), code, part.error_message.as_deref());
                    let batch = batches.iter().find(|b| index(b.slot) == part.index);
                    let bytes = batch.map_or(0, |batch| batch.bytes.len());
                    size_limit::explain(cluster, &self.topic.name, bytes, error)
                });
                continue;
            }
            if let Some(at) = batches.iter().position(|b| index(b.slot) == part.index) {
                self.acknowledged += batches.swap_remove(at).records as u64;
            }
        }
        match (first_error, batches.first()) {
            (Some(error), _) => Err(error),
            (None, None) => Ok(()),
            (None, Some(missing)) => Err(ClientError::Batch(format!(
                "the broker's response omits partition {} of {}",
                index(missing.slot),
                self.topic.name
            ))),
        }
    }
}

/// Requests a producer ID and epoch. Returns `None` if the broker does not assign one.
fn init_producer_id(cluster: &mut Cluster) -> Result<Option<(i64, i16)>, ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: 0,
        ..InitProducerIdRequest::default()
    };
    let result = cluster.retry(|cluster| {
        let response = cluster.call_any(&request)?;
        ClientError::check(|| "a producer ID".to_string(), response.error_code, None)?;
        Ok((response.producer_id, response.producer_epoch))
    });
    match result {
        Ok(producer) => Ok(Some(producer)),
        Err(ClientError::UnsupportedApi { .. } | ClientError::UnsupportedVersion { .. }) => {
            Ok(None)
        }
        // A user who may not write to any topic is denied. The produce error then names the topic.
        Err(ClientError::Broker { code, .. })
            if code == ErrorCode::ClusterAuthorizationFailed.code() =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Wraps from `i32::MAX` to 0 as brokers expect.
fn sequence_after(sequence: i32, records: usize) -> i32 {
    ((sequence as u64 + records as u64) % (1 << 31)) as i32
}

fn record_bytes(record: &Record) -> usize {
    let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers: usize = record
        .headers
        .iter()
        .map(|h| h.key.len() + len(&h.value) + RECORD_OVERHEAD_BYTES)
        .sum();
    len(&record.key) + len(&record.value) + headers + RECORD_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(sequence_after(0, 3), 3);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(i32::MAX - 1, 3), 1);
    }
}

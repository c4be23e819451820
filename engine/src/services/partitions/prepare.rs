//! Prepares produced batches for an append: decompresses them to validate their records, and recompresses them if the topic's
//! `compression.type` requires another codec. Collects their schema IDs if the topic validates those.
//!
//! The work yields to other requests, and all batches share one memory budget. Only a single batch may exceed the budget, since it could
//! never be stored otherwise.

use super::Partitions;
use crate::shard::Shard;
use crate::shard::limits::Limit;
use crate::shard::overhead::{Charge, OverheadKind};
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_meta::TopicConfig;
use millrace_records::framing::Summary;
use millrace_records::schema_tags::{TagCollector, TagUse};
use millrace_records::{BatchHeader, Checked, Compression, claimed_codec, inflate};
use millrace_rt::{self as rt, Permit, Semaphore};
use millrace_storage::log::append::check_size;
use millrace_storage::log::decompress::{
    self, DecompressedSink, DecompressingValidator, DiscardSink, RecordSizeLimit,
};
use millrace_storage::log::recompress::{self, Recompressor, codec_of};
use millrace_storage::log::validate::RecordValidator;
use millrace_storage::requests::AppendItem;
use millrace_types::PartitionId;
use millrace_types::limits::BATCH_HEADER_BYTES;
use std::sync::Arc;

/// A batch that has passed all validation that does not depend on the partition's state.
pub struct CheckedBatch {
    pub(super) header: BatchHeader,
    pub(super) records: Summary,
    pub(super) batch: Bytes,
    /// There was no memory to recompress the batch, so the producer has to retry.
    pub(super) must_retry: bool,
}

/// Batches that [`Partitions::prepare`] has validated.
#[derive(Default)]
pub struct Prepared {
    /// Each with its index in the request, in ascending order.
    pub(super) batches: Vec<(usize, Result<CheckedBatch, PartitionError>)>,
    /// The memory reserved for the recompressed batches.
    pub(super) memory: Option<Permit>,
    schema_tags: Vec<(usize, Vec<TagUse>)>,
}

impl Prepared {
    /// The schema IDs that the caller has to validate, with the index of their batch in the request.
    pub fn take_schema_tags(&mut self) -> Vec<(usize, Vec<TagUse>)> {
        std::mem::take(&mut self.schema_tags)
    }

    /// Fails a prepared batch. After [`PartitionError::Busy`], later batches of its producer cannot overtake the retry.
    pub fn reject(&mut self, index: usize, error: PartitionError) {
        let at = self
            .batches
            .binary_search_by_key(&index, |(index, _)| *index);
        match (
            &mut self.batches[at.expect("the batch was prepared")].1,
            error,
        ) {
            (Ok(checked), PartitionError::Busy) => checked.must_retry = true,
            (batch, error) => *batch = Err(error),
        }
    }
}

/// Collects schema IDs on the way to another sink, so that a batch is decompressed once.
struct TaggingSink<S>(TagCollector, S);

impl<S: DecompressedSink> DecompressedSink for TaggingSink<S> {
    const STEP_BYTES: usize = S::STEP_BYTES;

    fn write(&mut self, bytes: &[u8]) -> Result<(), PartitionError> {
        self.0.push(bytes);
        self.1.write(bytes)
    }
}

/// Whether a produced batch needs [`Partitions::prepare`] before it is appended to a topic with this config.
pub fn needs_preparing(config: &TopicConfig, batch: &[u8]) -> bool {
    claimed_codec(batch) != 0
        || config.schema_validation.is_enabled()
        || codec_of(config).is_some_and(|wanted| wanted != Compression::None)
}

impl CheckedBatch {
    pub(super) fn new(header: BatchHeader, records: Summary, batch: Bytes) -> CheckedBatch {
        CheckedBatch {
            header,
            records,
            batch,
            must_retry: false,
        }
    }
}

impl Partitions {
    /// Validates the batches at `indexes` in order, and recompresses them if their topic requires another codec. Yields to other requests
    /// meanwhile. Only needed for batches for which [`needs_preparing`] is true. Pass the result to [`Partitions::append_prepared`].
    pub async fn prepare(&self, items: &[AppendItem], indexes: &[usize]) -> Prepared {
        let preparer = Preparer::new(self);
        let (mut output_max, mut working_max) = (0, 0);
        let mut plans = Vec::with_capacity(indexes.len());
        for index in indexes {
            let plan = preparer.plan(&items[*index]);
            if let Ok(plan) = &plan {
                output_max += plan.output_max;
                // One batch is compressed at a time.
                working_max = (plan.encoder_max + plan.decoder_max).max(working_max);
            }
            plans.push(plan);
        }
        // Acquired in one step: requests that each hold a part and wait for more could deadlock.
        let mut memory = match output_max {
            0 => None,
            _ => {
                let needed_bytes = (output_max + working_max).min(preparer.memory.capacity());
                Some(preparer.memory.acquire(needed_bytes).await)
            }
        };
        let (mut output_bytes, mut schema_tags) = (0, Vec::new());
        let mut batches = Vec::with_capacity(indexes.len());
        for (index, plan) in indexes.iter().zip(plans) {
            let batch = &items[*index].batch;
            let prepared = match plan {
                Err(error) => Err(error),
                Ok(mut plan) => match (plan.codec, &memory) {
                    (Some(codec), Some(memory))
                        if output_bytes == 0 || output_bytes < memory.count() =>
                    {
                        let prepared = preparer.recompress(&plan, codec, batch).await;
                        output_bytes += prepared
                            .as_ref()
                            .map_or(0, |(checked, _)| checked.batch.len() as u64);
                        prepared
                    }
                    (Some(_), _) => Ok((
                        CheckedBatch {
                            must_retry: true,
                            ..CheckedBatch::new(plan.header, Summary::EMPTY, batch.clone())
                        },
                        TagCollector::default(),
                    )),
                    (None, memory) => preparer.check(&mut plan, batch, memory.is_some()).await,
                },
            };
            let prepared = prepared.and_then(|(checked, tags)| {
                let tags = tags.finish().ok_or(PartitionError::InvalidRecord(
                    "the batch has more than 256 distinct schema IDs",
                ))?;
                schema_tags.extend((!tags.is_empty()).then_some((*index, tags)));
                Ok(checked)
            });
            batches.push((*index, prepared));
            if batches.len() < indexes.len() {
                rt::yield_if_needed().await;
            }
        }
        if let Some(memory) = &mut memory {
            memory.shrink(output_bytes.min(memory.count()));
        }
        Prepared {
            batches,
            memory,
            schema_tags,
        }
    }
}

/// Validates and recompresses single batches.
pub(super) struct Preparer<'a> {
    shard: &'a Shard,
    memory: &'a Semaphore,
}

impl Preparer<'_> {
    #[inline]
    pub(super) fn new(partitions: &Partitions) -> Preparer<'_> {
        Preparer {
            shard: &partitions.shard,
            memory: &partitions.state.prepare_memory,
        }
    }

    fn plan(&self, item: &AppendItem) -> Result<BatchPlan, PartitionError> {
        let config = self.config_of(item.partition);
        let mut tags = config
            .as_deref()
            .map_or_else(|_| TagCollector::default(), tag_collector);
        let checked = Checked::from_client_with(&item.batch, Some(&mut tags))
            .map_err(PartitionError::from_batch)?;
        let config = config?;
        let journal_max = self.shard.journal.payload_bytes_max();
        check_size(&config, item.batch.len(), journal_max)?;
        let header = checked.header;
        let source_codec = header.codec().map_err(PartitionError::from_batch)?;
        let codec = codec_of(&config).filter(|wanted| *wanted != source_codec);
        let (output_max, encoder_max) = codec.map_or((0, 0), |codec| {
            let output_max = recompress::output_max(&config, source_codec, item.batch.len());
            (output_max, recompress::encoder_memory_max(&config, codec))
        });
        let body = &item.batch[BATCH_HEADER_BYTES..];
        let decoder_max = inflate::memory_max(source_codec, body);
        Ok(BatchPlan {
            rules: RecordValidator::of(&config, rt::wall_ms()),
            config,
            header,
            records: checked.records.map(|records| (records, tags)),
            codec,
            output_max: output_max as u64,
            encoder_max: encoder_max as u64,
            decoder_max: decoder_max as u64,
            wide_window_bytes: inflate::wide_window_bytes(source_codec, body),
            wide_window_bytes_max: self.shard.config.wide_window_bytes_max,
        })
    }

    fn config_of(&self, id: PartitionId) -> Result<Arc<TopicConfig>, PartitionError> {
        let image = self.shard.borrow_image();
        let topic = image.topic_by_id(id.topic).ok_or(PartitionError::Unknown)?;
        Ok(topic.config.clone())
    }

    async fn recompress(
        &self,
        plan: &BatchPlan,
        codec: Compression,
        batch: &Bytes,
    ) -> Result<(CheckedBatch, TagCollector), PartitionError> {
        let sink = Recompressor::new(codec, &plan.config, self.shard.journal.payload_bytes_max())?;
        let mut unpack = plan.unpack(batch, sink)?;
        let window = self.shard.overhead.charge(OverheadKind::Records, 0);
        let records = loop {
            match self.step(plan, &mut unpack, &window)? {
                Some(records) => break records,
                None => rt::yield_now().await,
            }
        };
        let (header, batch) = unpack.sink.1.finish(&plan.header, &records)?;
        Ok((CheckedBatch::new(header, records, batch), unpack.sink.0))
    }

    /// Validates a batch that is stored unchanged. Most take a single step, and need no memory permit.
    async fn check(
        &self,
        plan: &mut BatchPlan,
        batch: &Bytes,
        has_memory: bool,
    ) -> Result<(CheckedBatch, TagCollector), PartitionError> {
        if let Some((records, tags)) = plan.records.take() {
            return Ok((CheckedBatch::new(plan.header, records, batch.clone()), tags));
        }
        let mut permit = None;
        let window = self.shard.overhead.charge(OverheadKind::Records, 0);
        let mut unpack = plan.unpack(batch, DiscardSink)?;
        let records = loop {
            if let Some(records) = self.step(plan, &mut unpack, &window)? {
                break records;
            }
            if permit.is_none() && !has_memory {
                let bytes = plan.decoder_max.min(self.memory.capacity());
                permit = self.memory.try_acquire(bytes);
                if permit.is_none() {
                    // Free the decoder's memory before waiting.
                    drop(unpack);
                    permit = Some(self.memory.acquire(bytes).await);
                    unpack = plan.unpack(batch, DiscardSink)?;
                    continue;
                }
            }
            rt::yield_now().await;
        };
        Ok((
            CheckedBatch::new(plan.header, records, batch.clone()),
            unpack.sink.0,
        ))
    }

    /// Runs one decompression step. Charges `window` for the used part of a wide zstd window that no permit covers.
    fn step<S: DecompressedSink>(
        &self,
        plan: &BatchPlan,
        unpack: &mut DecompressingValidator<'_, S>,
        window: &Charge,
    ) -> Result<Option<Summary>, PartitionError> {
        let stepped = unpack.step();
        if plan.wide_window_bytes > 0 {
            let covered = plan.decoder_max.min(self.memory.capacity());
            let used = unpack.inflated_bytes().min(plan.wide_window_bytes);
            window.set(used.saturating_sub(covered as usize));
            if matches!(stepped, Err(PartitionError::WideWindow)) {
                self.shard.limit_hits.record(Limit::ZstdWindow, 1);
            }
        }
        stepped
    }

    /// Validates a batch without yielding. Ignores the topic's `compression.type`.
    pub(super) fn check_blocking(&self, item: AppendItem) -> Result<CheckedBatch, PartitionError> {
        let checked = Checked::from_client(&item.batch).map_err(PartitionError::from_batch)?;
        let records = match checked.records {
            Some(records) => records,
            None => {
                let config = self.config_of(item.partition)?;
                let rules = RecordValidator::of(&config, rt::wall_ms());
                decompress::validate_blocking(
                    &checked.header,
                    &item.batch,
                    rules,
                    RecordSizeLimit::of(&config),
                )?
            }
        };
        Ok(CheckedBatch::new(checked.header, records, item.batch))
    }
}

/// How to prepare a batch, and the memory that this needs.
struct BatchPlan {
    config: Arc<TopicConfig>,
    rules: RecordValidator,
    header: BatchHeader,
    /// Known already if the batch is not compressed.
    records: Option<(Summary, TagCollector)>,
    /// The codec to recompress with; `None` if the batch is stored unchanged.
    codec: Option<Compression>,
    /// Upper bound for the size of the recompressed batch; 0 if it is stored unchanged.
    output_max: u64,
    /// Upper bounds for the memory of the encoder and the decoder.
    encoder_max: u64,
    decoder_max: u64,
    /// The batch's zstd window size if it exceeds 8 MiB, and how much of such a window the shard has memory for.
    wide_window_bytes: usize,
    wide_window_bytes_max: usize,
}

fn tag_collector(config: &TopicConfig) -> TagCollector {
    let validation = &config.schema_validation;
    TagCollector::new(validation.validates_keys, validation.validates_values)
}

impl BatchPlan {
    fn unpack<'a, S: DecompressedSink>(
        &'a self,
        batch: &'a [u8],
        sink: S,
    ) -> Result<DecompressingValidator<'a, TaggingSink<S>>, PartitionError> {
        let record_max = RecordSizeLimit::of(&self.config);
        let window_max = self.wide_window_bytes_max;
        DecompressingValidator::new(
            &self.header,
            batch,
            self.rules,
            record_max,
            TaggingSink(tag_collector(&self.config), sink),
            window_max,
        )
    }
}

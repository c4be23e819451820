//! Uploads an extent: its parts concurrently, then its index, and last the manifest that references it.

use crate::bucket::Bucket;
use crate::codec::{self, ObjectName};
use crate::extent::{batches, max_timestamp, AbortedTxn, BlockEntry, ExtentIndex};
use crate::manifest::{Entry, Manifest, SpanningTxn, Writer};
use crate::store::Precondition;
use crate::{Confirmed, RemoteLog, TierError};
use bytes::Bytes;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Class, Joined, Permit};
use millrace_types::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(crate) const PART_BLOCKS: usize = 8;
const EXTENT_BLOCKS: u64 = 1024;
const PARTS_IN_FLIGHT_MAX: usize = 8;
/// One failed request should not cost an entire extent.
const RETRY_BACKOFFS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];

/// The part that is being filled.
struct Part {
    bytes: Vec<u8>,
    memory: Permit,
}

/// Call [`Upload::reserve`] and [`Upload::append`] in turns, and then [`Upload::commit`] or [`Upload::abandon`].
pub struct Upload<'a> {
    log: &'a RemoteLog,
    base: Confirmed,
    next: Manifest,
    extent: Entry,
    blocks: Vec<BlockEntry>,
    block_bytes: usize,
    expected_bytes: u64,
    /// The transactions without a marker so far, by producer ID.
    open: BTreeMap<i64, SpanningTxn>,
    part: Option<Part>,
    sent_parts: u32,
    in_flight: VecDeque<Joined<Result<(), TierError>>>,
}

impl<'a> Upload<'a> {
    /// `expected_bytes` only limits the memory of the first part.
    pub fn begin(
        log: &'a RemoteLog,
        base: Confirmed,
        from: Offset,
        expected_bytes: u64,
    ) -> Result<Upload<'a>, TierError> {
        let next = base.value.clone();
        assert!(
            from >= next.end,
            "{}: extents do not overlap",
            log.directory
        );
        let continued = next.spanning.iter().filter(|_| from == next.end);
        Ok(Upload {
            log,
            base,
            extent: Entry {
                name: ObjectName::begin_on(next.version),
                base: from,
                end: from,
                position: next.end_position,
                bytes: 0,
                max_timestamp_ms: -1,
                newest_ms: rt::wall_ms(),
            },
            open: continued.map(|txn| (txn.producer_id, *txn)).collect(),
            next,
            blocks: Vec::new(),
            block_bytes: log.bucket.options()?.block_bytes,
            expected_bytes,
            part: None,
            sent_parts: 0,
            in_flight: VecDeque::new(),
        })
    }

    /// The offset after the appended batches.
    pub fn end(&self) -> Offset {
        self.extent.end
    }

    /// Whether the extent has reached `bytes_max` or its own limit.
    pub fn is_full(&self, bytes_max: u64) -> bool {
        self.extent.bytes >= bytes_max.min(EXTENT_BLOCKS * self.block_bytes as u64)
    }

    /// Waits for the memory of a part, and returns the bytes that are free in it. One batch may exceed them.
    pub async fn reserve(&mut self) -> Result<usize, TierError> {
        if let Some(part) = self
            .part
            .as_ref()
            .filter(|part| (part.bytes.len() as u64) < part.memory.count())
        {
            return Ok(part.memory.count() as usize - part.bytes.len());
        }
        self.send_part();
        self.wait_for_parts(PARTS_IN_FLIGHT_MAX - 1).await?;
        let budget = &self.log.bucket.upload_memory;
        let mut bytes = budget
            .capacity()
            .min((PART_BLOCKS * self.block_bytes) as u64);
        if self.sent_parts == 0 {
            bytes = bytes.min(self.expected_bytes + self.block_bytes as u64);
        }
        let memory = budget.acquire(bytes).await;
        self.part = Some(Part {
            bytes: Vec::with_capacity(bytes as usize + self.block_bytes),
            memory,
        });
        Ok(bytes as usize)
    }

    /// Appends complete batches.
    ///
    /// # Errors
    /// A batch is corrupt.
    pub fn append(&mut self, records: &[u8]) -> Result<(), TierError> {
        for (at, header) in batches(records) {
            let batch = &records[at..at + header.size];
            // The upload may become the only copy.
            if !header.crc_matches(batch) || header.next_offset() <= self.extent.end {
                return Err(TierError::Cluster(format!(
                    "the batch at offset {} is corrupt on this node",
                    self.extent.end
                )));
            }
            self.append_to_block(&header, batch);
            self.next
                .observe_epoch(header.leader_epoch, header.base_offset);
            self.next.last_crc = Some(header.crc);
            self.extent.end = header.next_offset();
            self.extent.bytes += batch.len() as u64;
            self.extent.max_timestamp_ms = self.extent.max_timestamp_ms.max(max_timestamp(&header));
            SpanningTxn::track(&mut self.open, &header);
        }
        Ok(())
    }

    fn append_to_block(&mut self, header: &BatchHeader, batch: &[u8]) {
        let part = &mut self.part.as_mut().expect("`reserve` comes first").bytes;
        let has_room = |block: &BlockEntry| {
            block.part == self.sent_parts && block.bytes as usize + batch.len() <= self.block_bytes
        };
        if !self.blocks.last().is_some_and(has_room) {
            let base = self.extent.end;
            self.blocks.push(BlockEntry {
                base,
                end: base,
                part: self.sent_parts,
                position: part.len() as u32,
                bytes: 0,
                crc: 0,
                max_timestamp_ms: -1,
            });
        }
        let block = self.blocks.last_mut().expect("a block was just added");
        let mut crc = crc32fast::Hasher::new_with_initial(block.crc);
        crc.update(batch);
        block.crc = crc.finalize();
        block.end = header.next_offset();
        block.bytes += batch.len() as u32;
        block.max_timestamp_ms = block.max_timestamp_ms.max(max_timestamp(header));
        part.reserve_exact(batch.len());
        part.extend_from_slice(batch);
    }

    fn send_part(&mut self) {
        let Some(Part { bytes, memory }) = self.part.take().filter(|part| !part.bytes.is_empty())
        else {
            return;
        };
        let (bucket, key) = (
            self.log.bucket.clone(),
            self.log.key(self.extent.name, self.sent_parts),
        );
        self.sent_parts += 1;
        self.in_flight
            .push_back(rt::spawn_joined(Class::Background, async move {
                let _memory = memory;
                bucket.options()?.copy_throttle.admit(bytes.len()).await;
                put_immutable(&bucket, &key, bytes.into()).await
            }));
    }

    async fn wait_for_parts(&mut self, remaining: usize) -> Result<(), TierError> {
        while self.in_flight.len() > remaining {
            self.in_flight
                .pop_front()
                .expect("more than none remain")
                .await?;
        }
        Ok(())
    }

    /// Waits for the parts in flight, so that the next sweep finds them.
    pub async fn abandon(self) {
        drop(self.part);
        for part in self.in_flight {
            let _no_longer_needed = part.await;
        }
    }

    /// Adds the extent to the manifest. `aborted` lists the aborted transactions that overlap the extent, whose end must be stable.
    pub async fn commit(
        mut self,
        writer: Writer,
        aborted: Vec<AbortedTxn>,
    ) -> Result<Confirmed, TierError> {
        assert!(
            self.extent.bytes > 0,
            "{}: an extent has a batch",
            self.log.directory
        );
        self.send_part();
        if let Err(error) = self.wait_for_parts(0).await {
            self.abandon().await;
            return Err(error);
        }
        let Upload {
            log,
            base,
            mut next,
            mut extent,
            blocks,
            mut open,
            ..
        } = self;
        for txn in aborted.iter().filter(|txn| txn.marker >= extent.end) {
            open.entry(txn.producer_id)
                .and_modify(|spanning| spanning.is_committed = false);
        }
        if extent.max_timestamp_ms > 0 {
            extent.newest_ms = extent.max_timestamp_ms;
        }
        next.spanning = open.into_values().collect();
        next.end = extent.end;
        next.end_position += extent.bytes;
        next.extents.push(extent);
        put_immutable(
            &log.bucket,
            &log.key(extent.name, "index"),
            codec::encode(&ExtentIndex {
                name: extent.name,
                blocks,
                aborted,
            }),
        )
        .await?;
        if next.extents.len() >= log.bucket.options()?.page_extents {
            put_immutable(
                &log.bucket,
                &log.key(extent.name, "page"),
                codec::encode(&next.spill()),
            )
            .await?;
        }
        log.swap(&base, writer, next).await
    }
}

async fn put_immutable(bucket: &Bucket, key: &str, body: Bytes) -> Result<(), TierError> {
    let mut backoffs = RETRY_BACKOFFS.into_iter();
    while let Err(error) = bucket.put(key, body.clone(), Precondition::None).await {
        rt::sleep(backoffs.next().ok_or(error)?).await;
    }
    Ok(())
}

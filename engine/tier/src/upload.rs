//! Uploads an extent: its parts concurrently, then its index, and last the manifest that references it.
//!
//! An upload can pause between parts, to wait for more records or for the end of an outage. It keeps the parts that are stored.

use crate::codec::{self, ObjectName};
use crate::extent::{AbortedTxn, BlockEntry, ExtentIndex, batches, max_timestamp};
use crate::manifest::{Entry, Manifest, SpanningTxn, Writer};
use crate::store::Precondition;
use crate::{Confirmed, RemoteLog, TierError};
use bytes::Bytes;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Class, Joined, Permit};
use millrace_types::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::ops::Range;
use std::time::Duration;

pub(crate) const PART_BLOCKS: usize = 8;
const EXTENT_BLOCKS: u64 = 1024;
const PARTS_IN_FLIGHT_MAX: usize = 8;
/// One failed request should not end an extent.
const RETRY_BACKOFFS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];

/// The part that is being filled.
struct Part {
    bytes: Vec<u8>,
    memory: Permit,
}

/// An extent up to some batch, and what its batches make of the manifest.
#[derive(Clone)]
struct Draft {
    next: Manifest,
    extent: Entry,
    /// The transactions without a marker so far, by producer ID.
    open: BTreeMap<i64, SpanningTxn>,
    /// The parts that were sent.
    parts: u32,
}

/// The stored parts of an extent. Only the swap from the manifest on which the extent was begun can add them.
pub struct PausedUpload {
    base: Confirmed,
    draft: Draft,
    blocks: Vec<BlockEntry>,
    /// A failed write may still take effect, so its key must never get other content.
    is_closed: bool,
    /// The index and the page that are not stored yet, by suffix. `None` until the extent is sealed.
    unwritten: Option<Vec<(&'static str, Bytes)>>,
}

/// Call [`Upload::reserve`] and [`Upload::append`] in turns, and then [`Upload::flush`] and [`Upload::pause`].
pub struct Upload<'a> {
    log: &'a RemoteLog,
    /// Its blocks include those of the parts that are not stored yet.
    stored: PausedUpload,
    draft: Draft,
    block_bytes: usize,
    expected_bytes: u64,
    part: Option<Part>,
    /// Each with the draft that ends after it.
    in_flight: VecDeque<(Draft, Joined<Result<(), TierError>>)>,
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
        let draft = Draft {
            extent: Entry {
                name: ObjectName::begin_on(next.version),
                base: from,
                end: from,
                position: next.end_position,
                bytes: 0,
                max_timestamp_ms: -1,
                newest_ms: -1,
            },
            open: continued.map(|txn| (txn.producer_id, *txn)).collect(),
            next,
            parts: 0,
        };
        let empty = PausedUpload {
            base,
            draft,
            blocks: Vec::new(),
            is_closed: false,
            unwritten: None,
        };
        let upload = Upload::resume(log, empty)?;
        Ok(Upload {
            expected_bytes,
            ..upload
        })
    }

    /// # Panics
    /// `paused` is closed.
    pub fn resume(log: &'a RemoteLog, paused: PausedUpload) -> Result<Upload<'a>, TierError> {
        assert!(
            !paused.is_closed,
            "{}: a closed extent never grows",
            log.directory
        );
        Ok(Upload {
            log,
            draft: paused.draft.clone(),
            stored: paused,
            block_bytes: log.bucket.options()?.block_bytes,
            expected_bytes: 0,
            part: None,
            in_flight: VecDeque::new(),
        })
    }

    /// The size of a full part on the shard of `log`.
    pub fn part_bytes(log: &RemoteLog) -> Result<u64, TierError> {
        let bytes = PART_BLOCKS * log.bucket.options()?.block_bytes;
        Ok(log.bucket.upload_memory.capacity().min(bytes as u64))
    }

    /// The offset after the appended batches.
    pub fn end(&self) -> Offset {
        self.draft.extent.end
    }

    /// Whether the extent has reached `bytes_max` or its own limit.
    pub fn is_full(&self, bytes_max: u64) -> bool {
        self.draft.extent.bytes >= bytes_max.min(EXTENT_BLOCKS * self.block_bytes as u64)
    }

    /// The bytes that are free in the part that is being filled.
    pub fn part_room(&self) -> usize {
        let room = |part: &Part| (part.memory.count() as usize).saturating_sub(part.bytes.len());
        self.part.as_ref().map_or(0, room)
    }

    /// Waits for the memory of a part, and returns the bytes that are free in it. One batch may exceed them.
    pub async fn reserve(&mut self) -> Result<usize, TierError> {
        if self.part_room() > 0 {
            return Ok(self.part_room());
        }
        self.send_part();
        self.wait_for_parts(PARTS_IN_FLIGHT_MAX - 1).await?;
        let mut bytes = Upload::part_bytes(self.log)?;
        if self.draft.parts == 0 {
            bytes = bytes.min(self.expected_bytes + self.block_bytes as u64);
        }
        let memory = self.log.bucket.upload_memory.acquire(bytes).await;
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
            if !header.crc_matches(batch) || header.next_offset() <= self.end() {
                return Err(TierError::Cluster(format!(
                    "the batch at offset {} is corrupt on this node",
                    self.end()
                )));
            }
            self.append_to_block(&header, batch);
            let Draft {
                next, extent, open, ..
            } = &mut self.draft;
            next.observe_epoch(header.leader_epoch, header.base_offset);
            next.last_crc = Some(header.crc);
            extent.end = header.next_offset();
            extent.bytes += batch.len() as u64;
            extent.max_timestamp_ms = extent.max_timestamp_ms.max(max_timestamp(&header));
            SpanningTxn::track(open, &header);
        }
        Ok(())
    }

    fn append_to_block(&mut self, header: &BatchHeader, batch: &[u8]) {
        let part = &mut self.part.as_mut().expect("`reserve` comes first").bytes;
        let blocks = &mut self.stored.blocks;
        let has_room = |block: &BlockEntry| {
            block.part == self.draft.parts && block.bytes as usize + batch.len() <= self.block_bytes
        };
        if !blocks.last().is_some_and(has_room) {
            let base = self.draft.extent.end;
            blocks.push(BlockEntry {
                base,
                end: base,
                part: self.draft.parts,
                position: part.len() as u32,
                bytes: 0,
                crc: 0,
                max_timestamp_ms: -1,
            });
        }
        let block = blocks.last_mut().expect("a block was just added");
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
            self.log.key(self.draft.extent.name, self.draft.parts),
        );
        self.draft.parts += 1;
        let stored = rt::spawn_joined(Class::Background, async move {
            let (_memory, body) = (memory, Bytes::from(bytes));
            with_retries(|| bucket.put_part(&key, body.clone())).await
        });
        self.in_flight.push_back((self.draft.clone(), stored));
    }

    /// After a failure, the extent ends before the part that has failed.
    async fn wait_for_parts(&mut self, remaining: usize) -> Result<(), TierError> {
        while self.in_flight.len() > remaining {
            let (draft, stored) = self.in_flight.pop_front().expect("more than none remain");
            if let Err(error) = stored.await {
                self.stored.is_closed = true;
                // So that the next sweep finds them.
                for (_, later) in self.in_flight.drain(..) {
                    let _no_longer_needed = later.await;
                }
                return Err(error);
            }
            self.stored.draft = draft;
        }
        Ok(())
    }

    /// Stores all appended batches.
    pub async fn flush(&mut self) -> Result<(), TierError> {
        self.send_part();
        self.wait_for_parts(0).await
    }

    /// Waits for the parts in flight, and drops the batches that are not stored. `None` if no part is.
    pub async fn pause(mut self) -> Option<PausedUpload> {
        self.part = None;
        // The extent is then closed, and the failure recurs with its commit or with the next extent.
        let _failed = self.wait_for_parts(0).await;
        let mut paused = self.stored;
        paused
            .blocks
            .retain(|block| block.part < paused.draft.parts);
        (paused.draft.parts > 0).then_some(paused)
    }
}

impl PausedUpload {
    /// The version of the manifest on which the extent was begun.
    pub fn version(&self) -> u64 {
        self.base.value.version
    }

    pub fn offsets(&self) -> Range<Offset> {
        self.draft.extent.base..self.draft.extent.end
    }

    /// Whether the extent can no longer grow.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub fn is_sealed(&self) -> bool {
        self.unwritten.is_some()
    }

    pub fn memory_bytes(&self) -> usize {
        let unwritten = self.unwritten.iter().flatten();
        self.draft.next.memory_bytes()
            + size_of_val(&*self.blocks)
            + unwritten.map(|(_, body)| body.len()).sum::<usize>()
    }

    /// Closes the extent, and prepares its commit. `aborted` lists the aborted transactions that overlap the extent, whose end must be stable.
    pub fn seal(&mut self, log: &RemoteLog, aborted: Vec<AbortedTxn>) -> Result<(), TierError> {
        let page_extents = log.bucket.options()?.page_extents;
        assert!(
            !self.is_sealed(),
            "{}: an extent is sealed once",
            log.directory
        );
        let Draft {
            next, extent, open, ..
        } = &mut self.draft;
        assert!(extent.bytes > 0, "{}: an extent has a batch", log.directory);
        for txn in aborted.iter().filter(|txn| txn.marker >= extent.end) {
            open.entry(txn.producer_id)
                .and_modify(|spanning| spanning.is_committed = false);
        }
        extent.newest_ms = match extent.max_timestamp_ms {
            ..=0 => rt::wall_ms(),
            newest_ms => newest_ms,
        };
        next.spanning = std::mem::take(open).into_values().collect();
        next.end = extent.end;
        next.end_position += extent.bytes;
        next.extents.push(*extent);
        let index = ExtentIndex {
            name: extent.name,
            blocks: std::mem::take(&mut self.blocks),
            aborted,
        };
        let mut unwritten = vec![("index", codec::encode(&index))];
        if next.extents.len() >= page_extents {
            unwritten.push(("page", codec::encode(&next.spill())));
        }
        (self.is_closed, self.unwritten) = (true, Some(unwritten));
        Ok(())
    }

    /// Adds a sealed extent to the manifest, and in the same swap raises the manifest's log start to `start`. Can be repeated after an error:
    /// if the earlier swap has taken effect, this one is a conflict.
    pub async fn commit(
        &mut self,
        log: &RemoteLog,
        writer: Writer,
        start: Offset,
    ) -> Result<Confirmed, TierError> {
        let unwritten = self.unwritten.as_mut().expect("`seal` comes first");
        while let Some((suffix, body)) = unwritten.first() {
            let key = log.key(self.draft.extent.name, suffix);
            with_retries(|| log.bucket.put(&key, body.clone(), Precondition::None)).await?;
            unwritten.remove(0);
        }
        let mut next = self.draft.next.clone();
        if start > next.log_start {
            let is_kept = |entry: &Entry| entry.end > start;
            let first = log.first_extent(&self.base.value, &is_kept).await?;
            next.trim(start, first.or(Some(self.draft.extent).filter(is_kept)));
        }
        log.swap(&self.base, writer, next).await
    }
}

pub(crate) async fn with_retries<T, F: Future<Output = Result<T, TierError>>>(
    write: impl Fn() -> F,
) -> Result<(), TierError> {
    let mut backoffs = RETRY_BACKOFFS.into_iter();
    while let Err(error) = write().await {
        rt::sleep(backoffs.next().ok_or(error)?).await;
    }
    Ok(())
}

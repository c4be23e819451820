//! Downloads the blocks of a remote log, on demand and ahead of sequential readers.

use crate::cache::Lookup;
use crate::extent::{AbortedTxn, BlockEntry, ExtentIndex, batches};
use crate::manifest::Entry;
use crate::{RemoteLog, TierError};
use bytes::Bytes;
use futures_lite::future::or;
use millrace_rt::{self as rt, Class, Joined, Mono, Permit};
use millrace_types::Offset;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// Enough for over 200 MiB/s at 30 ms per request.
const READ_AHEAD_BLOCKS: usize = 8;
/// Small blocks are read further ahead, while they take less than half of those bytes.
const READ_AHEAD_SMALL_BLOCKS: usize = 32;
/// The indexes of small extents that read-ahead loads at the same time.
const READ_AHEAD_INDEXES: usize = 16;
/// A download that waits for memory is cancelled if no fetch has asked for it in two such periods.
const INTEREST_PERIOD: Duration = Duration::from_millis(400);
/// The offsets of one partition that fetches may wait for. Further fetches try again when one of those has arrived.
const AWAITED_OFFSETS_MAX: usize = 1024;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How long the status shows a failed read.
const ERROR_LIFETIME: Duration = Duration::from_secs(60);

/// Verified batches, with the aborted transactions that overlap them.
pub struct Block {
    pub(crate) bytes: Bytes,
    base: Offset,
    pub(crate) end: Offset,
    aborted: Vec<AbortedTxn>,
}

/// The batches of a block that a read returns.
pub struct RemoteBatches {
    pub records: Bytes,
    /// Sorted by first offset.
    pub aborted: Vec<AbortedTxn>,
}

impl Block {
    pub fn offsets(&self) -> Range<Offset> {
        self.base..self.end
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&*self.aborted)
    }

    /// The size of the batch that has `offset`, and of the block from that batch on.
    pub fn sizes_from(&self, offset: Offset) -> (usize, usize) {
        let first = batches(&self.bytes).find(|(_, header)| header.next_offset() > offset);
        first.map_or((0, 0), |(at, header)| (header.size, self.bytes.len() - at))
    }
}

/// An offset that fetches wait for.
#[derive(Default)]
struct Awaited {
    /// The error of a download that is backing off.
    error: Option<TierError>,
    was_asked: bool,
}

#[derive(Default)]
pub(crate) struct Readers {
    awaited: RefCell<BTreeMap<Offset, Awaited>>,
    last_error: RefCell<Option<(Mono, Offset, TierError)>>,
    is_reading_ahead: Cell<bool>,
}

/// Where a block is.
struct Located {
    key: String,
    entry: BlockEntry,
    aborted: Vec<AbortedTxn>,
}

impl Located {
    fn memory_bytes(&self) -> usize {
        self.entry.bytes as usize + size_of_val(&*self.aborted)
    }
}

impl RemoteLog {
    fn retained(&self, offset: Offset) -> Option<Rc<Block>> {
        self.retained.as_ref()?.get(offset)
    }

    fn lookup(&self, offset: Offset) -> Lookup {
        match self.bucket.blocks.lookup(&self.directory, offset) {
            Lookup::Absent => self.retained(offset).map_or(Lookup::Absent, Lookup::Ready),
            found => found,
        }
    }

    /// The end and the memory of the block with `offset`, if that is cached or being downloaded.
    fn keep(&self, offset: Offset) -> Option<(Offset, u64)> {
        let retained = || {
            self.retained(offset)
                .map(|block| (block.end, block.memory_bytes() as u64))
        };
        self.bucket
            .blocks
            .keep(&self.directory, offset)
            .or_else(retained)
    }

    /// Hands a consumed block over to the read cache.
    pub(crate) fn release(&self, block: &Block) {
        let consumed = self
            .bucket
            .blocks
            .take(&(self.directory.clone(), block.end));
        if let Some((block, retained)) = consumed.zip(self.retained.as_ref()) {
            retained.insert(block);
        }
    }

    /// The block with `offset` if it is in memory. Otherwise `wake`, or that of an earlier call, runs when the caller should try again.
    ///
    /// # Errors
    /// An object is missing or corrupt. An outage is no error, because a client would retry at once.
    pub fn try_block(
        self: &Rc<Self>,
        offset: Offset,
        wake: impl Fn() + 'static,
    ) -> Result<Option<Rc<Block>>, TierError> {
        if let Lookup::Ready(block) = self.lookup(offset) {
            return Ok(Some(block));
        }
        let mut awaited = self.readers.awaited.borrow_mut();
        let has_room = awaited.len() < AWAITED_OFFSETS_MAX;
        match awaited.get_mut(&offset) {
            Some(Awaited {
                error: None | Some(TierError::Unavailable(_)),
                was_asked,
            }) => *was_asked = true,
            Some(Awaited {
                error: Some(error), ..
            }) => return Err(error.clone()),
            None if !has_room => {}
            None => {
                awaited.insert(offset, Awaited::default());
                rt::spawn(
                    Class::Network,
                    self.clone().await_offset(offset, Box::new(wake)),
                );
            }
        }
        Ok(None)
    }

    async fn await_offset(self: Rc<Self>, offset: Offset, wake: Box<dyn Fn()>) {
        let readers = &self.readers;
        if let Err(error) = self
            .block_unless(offset, || self.abandoned(offset, &*wake))
            .await
        {
            readers
                .last_error
                .replace(Some((rt::now(), offset, error.clone())));
            readers
                .awaited
                .borrow_mut()
                .entry(offset)
                .or_default()
                .error = Some(error);
            wake();
            rt::sleep(RETRY_BACKOFF).await;
        } else {
            readers
                .last_error
                .borrow_mut()
                .take_if(|(_, failed, _)| *failed == offset);
        }
        readers.awaited.borrow_mut().remove(&offset);
        wake();
    }

    /// Returns once no fetch waits for `offset`. A consumer that is busy with its last response would find the block evicted.
    async fn abandoned(&self, offset: Offset, wake: &dyn Fn()) {
        let is_asked = async || {
            rt::sleep(INTEREST_PERIOD).await;
            let mut awaited = self.readers.awaited.borrow_mut();
            awaited
                .get_mut(&offset)
                .is_some_and(|awaited| std::mem::take(&mut awaited.was_asked))
        };
        loop {
            if !is_asked().await {
                // A fetch that is waiting asks again.
                wake();
                if !is_asked().await {
                    return;
                }
            }
        }
    }

    /// The error of a recent fetch at or above `log_start`, unless a retry has succeeded.
    pub fn read_error(&self, log_start: Offset) -> Option<TierError> {
        let (at, offset, error) = self.readers.last_error.borrow().clone()?;
        (offset >= log_start && rt::now() - at < ERROR_LIFETIME).then_some(error)
    }

    /// After a rebuild, by this leader or another, other records may take the offsets that it has left out.
    pub(crate) fn evict_blocks(&self) {
        self.bucket.blocks.evict_all(&self.directory);
        self.retained.iter().for_each(|retained| retained.clear());
    }

    pub(crate) fn clear_read_error(&self) {
        self.readers.last_error.take();
    }

    /// Waits for the block with `offset`. A download outlives its caller.
    pub async fn block(self: &Rc<Self>, offset: Offset) -> Result<Rc<Block>, TierError> {
        let block = self.block_unless(offset, std::future::pending).await?;
        Ok(block.expect("nothing cancels the wait"))
    }

    /// `None` if `cancelled` completes during a wait for memory.
    async fn block_unless<F: Future<Output = ()>>(
        &self,
        offset: Offset,
        cancelled: impl Fn() -> F,
    ) -> Result<Option<Rc<Block>>, TierError> {
        let blocks = &self.bucket.blocks;
        loop {
            match self.lookup(offset) {
                Lookup::Ready(block) => return Ok(Some(block)),
                Lookup::Downloading => blocks.changed.notified().await,
                Lookup::Absent => {
                    let located = self.locate(offset).await?;
                    let reserved = async { Some(blocks.reserve(located.memory_bytes()).await) };
                    let given_up = async {
                        cancelled().await;
                        None
                    };
                    let Some(memory) = or(reserved, given_up).await else {
                        return Ok(None);
                    };
                    if self.keep(offset).is_none() {
                        let download = self.download(located, memory);
                        blocks.lookup(&self.directory, offset);
                        return download.await.map(Some);
                    }
                }
            }
        }
    }

    pub(crate) async fn index(&self, extent: &Entry) -> Result<Rc<ExtentIndex>, TierError> {
        self.bucket
            .load(self.key(extent.name, "index"), |index: &ExtentIndex| {
                index.name == extent.name
            })
            .await
    }

    async fn locate(&self, offset: Offset) -> Result<Located, TierError> {
        let _permit = self.bucket.lookups.acquire(1).await;
        let manifest = self.manifest_through(offset + 1).await?;
        let extent = self
            .first_extent(&manifest.value, &|entry| entry.end > offset)
            .await?
            .ok_or(TierError::Gap(offset))?;
        let index = self.index(&extent).await?;
        let entry = index
            .blocks
            .get(index.blocks.partition_point(|block| block.end <= offset));
        let entry = *entry
            .filter(|block| block.base <= offset)
            .ok_or(TierError::Gap(offset))?;
        let aborted = index
            .aborted
            .iter()
            .filter(|txn| txn.overlaps(entry.base, entry.end));
        Ok(Located {
            key: self.key(extent.name, entry.part),
            entry,
            aborted: aborted.copied().collect(),
        })
    }

    fn download(
        &self,
        Located {
            key,
            entry,
            aborted,
        }: Located,
        memory: Permit,
    ) -> Joined<Result<Rc<Block>, TierError>> {
        let (bucket, slot) = (self.bucket.clone(), (self.directory.clone(), entry.end));
        let number = bucket
            .blocks
            .begin_download(slot.clone(), entry.base, memory);
        rt::spawn_joined(Class::Background, async move {
            let verified = async {
                bucket
                    .options()?
                    .fetch_throttle
                    .admit(entry.bytes as usize)
                    .await;
                let (bytes, _) = bucket.get(&key, Some(entry.range())).await?;
                entry.verify(&key, &bytes)?;
                Ok(Rc::new(Block {
                    bytes,
                    base: entry.base,
                    end: entry.end,
                    aborted,
                }))
            };
            let block = verified.await;
            bucket
                .blocks
                .end_download(&slot, number, block.as_ref().ok().cloned());
            block
        })
    }

    /// The batches of `block` from `offset` to `local_start` that fit into `max_bytes`. Reading a block to its end starts read-ahead.
    pub fn read(
        self: &Rc<Self>,
        block: &Block,
        offset: Offset,
        local_start: Offset,
        max_bytes: usize,
    ) -> RemoteBatches {
        let rest = block
            .bytes
            .slice(block.bytes.len() - block.sizes_from(offset).1..);
        let fitting = batches(&rest).take_while(|(at, header)| {
            at + header.size <= max_bytes && (*at == 0 || header.base_offset < local_start)
        });
        let (bytes, end) = fitting.last().map_or((0, offset), |(at, header)| {
            (at + header.size, header.next_offset())
        });
        if let Some(retained) = &self.retained {
            retained.count_served(block, bytes);
        }
        if end >= block.end.min(local_start) {
            self.release(block);
            if !self.readers.is_reading_ahead.replace(true) {
                rt::spawn(Class::Network, self.clone().read_ahead(end, local_start));
            }
        }
        // A response is charged only for its own bytes, but a slice keeps the entire block in memory.
        let records = if bytes < block.bytes.len() / 8 * 7 {
            Bytes::copy_from_slice(&rest[..bytes])
        } else {
            rest.slice(..bytes)
        };
        RemoteBatches {
            records,
            aborted: block
                .aborted
                .iter()
                .filter(|txn| txn.overlaps(offset, end))
                .copied()
                .collect(),
        }
    }

    async fn read_ahead(self: Rc<Self>, from: Offset, end: Offset) {
        let _left_to_the_reader = self.download_ahead(from, end).await;
        self.readers.is_reading_ahead.set(false);
    }

    async fn download_ahead(&self, from: Offset, end: Offset) -> Result<(), TierError> {
        let (blocks, mut offset, mut bytes) = (&self.bucket.blocks, from, 0);
        let bytes_max = (READ_AHEAD_BLOCKS * self.bucket.options()?.block_bytes) as u64;
        for count in 0..READ_AHEAD_SMALL_BLOCKS {
            if offset >= end || count >= READ_AHEAD_BLOCKS && bytes >= bytes_max / 2 {
                break;
            }
            if self.keep(offset).is_none() {
                self.load_small_indexes(offset..end).await?;
                let located = self.locate(offset).await?;
                if self.keep(offset).is_none() {
                    let Some(memory) = blocks.try_reserve(located.memory_bytes(), offset == from)
                    else {
                        break;
                    };
                    drop(self.download(located, memory));
                }
            }
            let (next, memory) = self.keep(offset).expect("the block has a slot");
            (offset, bytes) = (next, bytes + memory);
            // The partitions of a fetch take turns, or the first ones would take the memory for the next blocks of the others.
            rt::yield_now().await;
        }
        Ok(())
    }

    /// Loads the indexes of the single-block extents at the beginning of `offsets` concurrently, unless the first one is cached.
    async fn load_small_indexes(&self, offsets: Range<Offset>) -> Result<(), TierError> {
        let manifest = self.manifest_through(offsets.start + 1).await?;
        let block_bytes = self.bucket.options()?.block_bytes as u64;
        let (mut extents, mut next) = (Vec::new(), offsets.start);
        while next < offsets.end && extents.len() < READ_AHEAD_INDEXES {
            let found = self
                .first_extent(&manifest.value, &|entry| entry.end > next)
                .await?;
            let is_needed = |extent: &Entry| {
                let key = self.key(extent.name, "index");
                extent.bytes <= block_bytes
                    && self.bucket.indexes.get::<ExtentIndex>(&key).is_none()
            };
            let Some(extent) = found.filter(is_needed) else {
                break;
            };
            next = extent.end;
            extents.push(extent);
        }
        let loads = extents.iter().map(async |extent| {
            let _permit = self.bucket.lookups.acquire(1).await;
            self.index(extent).await.map(drop)
        });
        // The blocks before a lost index can still be read ahead.
        rt::join_all(loads)
            .await
            .into_iter()
            .next()
            .unwrap_or(Ok(()))
    }
}

//! Downloads the blocks of a remote log, on demand and ahead of sequential readers.

use crate::cache::Lookup;
use crate::extent::{batches, AbortedTxn, BlockEntry, ExtentIndex};
use crate::manifest::Entry;
use crate::{RemoteLog, TierError};
use bytes::Bytes;
use millrace_rt::{self as rt, Class, Joined, Mono, Permit};
use millrace_types::Offset;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Enough for over 200 MiB/s at 30 ms per request.
const READ_AHEAD_BLOCKS: usize = 8;
/// The offsets of one partition that fetches may wait for. Further fetches try again when one of those has arrived.
const AWAITED_OFFSETS_MAX: usize = 64;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How long the status shows a failed read.
const ERROR_LIFETIME: Duration = Duration::from_secs(60);

/// Verified batches, with the aborted transactions that overlap them.
pub struct Block {
    pub(crate) bytes: Bytes,
    pub(crate) end: Offset,
    aborted: Vec<AbortedTxn>,
}

/// The batches of a block that a read returns.
#[non_exhaustive]
pub struct RemoteBatches {
    pub records: Bytes,
    /// Sorted by first offset.
    pub aborted: Vec<AbortedTxn>,
}

impl Block {
    /// The size of the batch that has `offset`, and of the block from that batch on.
    pub fn sizes_from(&self, offset: Offset) -> (usize, usize) {
        let first = batches(&self.bytes).find(|(_, header)| header.next_offset() > offset);
        first.map_or((0, 0), |(at, header)| (header.size, self.bytes.len() - at))
    }
}

#[derive(Default)]
pub(crate) struct Readers {
    /// The offsets that fetches wait for, each with the error of a download that is backing off.
    awaited: RefCell<BTreeMap<Offset, Option<TierError>>>,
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
    /// The block with `offset` if it is in memory. Otherwise `wake`, or that of an earlier call, runs when the caller should try again.
    ///
    /// # Errors
    /// An object is missing or corrupt. An outage is no error, because a client would retry at once.
    pub fn try_block(
        self: &Rc<Self>,
        offset: Offset,
        wake: impl Fn() + 'static,
    ) -> Result<Option<Rc<Block>>, TierError> {
        if let Lookup::Ready(block) = self.bucket.blocks.lookup(&self.directory, offset) {
            return Ok(Some(block));
        }
        let mut awaited = self.readers.awaited.borrow_mut();
        match awaited.get(&offset) {
            Some(None | Some(TierError::Unavailable(_))) => {}
            Some(Some(error)) => return Err(error.clone()),
            None if awaited.len() >= AWAITED_OFFSETS_MAX => {}
            None => {
                awaited.insert(offset, None);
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
        if let Err(error) = self.block(offset).await {
            readers
                .last_error
                .replace(Some((rt::now(), offset, error.clone())));
            readers.awaited.borrow_mut().insert(offset, Some(error));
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

    /// The error of a recent fetch at or above `log_start`, unless a retry has succeeded.
    pub fn read_error(&self, log_start: Offset) -> Option<TierError> {
        let (at, offset, error) = self.readers.last_error.borrow().clone()?;
        (offset >= log_start && rt::now() - at < ERROR_LIFETIME).then_some(error)
    }

    pub(crate) fn clear_read_error(&self) {
        self.readers.last_error.take();
    }

    /// Waits for the block with `offset`. A download outlives its caller.
    pub async fn block(self: &Rc<Self>, offset: Offset) -> Result<Rc<Block>, TierError> {
        let blocks = &self.bucket.blocks;
        loop {
            match blocks.lookup(&self.directory, offset) {
                Lookup::Ready(block) => return Ok(block),
                Lookup::Downloading => blocks.changed.notified().await,
                Lookup::Absent => {
                    let located = self.locate(offset).await?;
                    let memory = blocks.reserve(located.memory_bytes()).await;
                    if self.is_absent(offset) {
                        return self.download(located, memory).await;
                    }
                }
            }
        }
    }

    fn is_absent(&self, offset: Offset) -> bool {
        matches!(
            self.bucket.blocks.lookup(&self.directory, offset),
            Lookup::Absent
        )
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
        bucket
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
                    end: entry.end,
                    aborted,
                }))
            };
            let block = verified.await;
            bucket
                .blocks
                .end_download(slot, block.as_ref().ok().cloned());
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
        if end >= block.end.min(local_start) {
            self.bucket
                .blocks
                .release(&(self.directory.clone(), block.end));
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

    /// Errors are left to the reader that needs the block.
    async fn read_ahead(self: Rc<Self>, mut offset: Offset, end: Offset) {
        for _ in 0..READ_AHEAD_BLOCKS {
            if offset >= end {
                break;
            }
            let Ok(located) = self.locate(offset).await else {
                break;
            };
            offset = located.entry.end;
            if self.is_absent(located.entry.base) {
                let Some(memory) = self.bucket.blocks.try_reserve(located.memory_bytes()) else {
                    break;
                };
                drop(self.download(located, memory));
            }
        }
        self.readers.is_reading_ahead.set(false);
    }
}

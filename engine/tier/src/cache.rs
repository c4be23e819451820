//! A shard's memory for downloaded blocks, indexes and pages.

use crate::read::Block;
use millrace_rt::{self as rt, Mono, Notify, Permit, Semaphore};
use millrace_types::Offset;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long a block that was not read to its end is safe from eviction. Without that, readers could evict each other's blocks forever.
const PROTECTION: Duration = Duration::from_secs(1);
/// Bounds the number of blocks, which eviction scans, and of concurrent downloads.
const BLOCKS_MAX: u64 = 256;
const INDEXES_MAX: usize = 1024;

/// A partition's directory, and a block's end offset.
pub(crate) type BlockKey = (Rc<str>, Offset);

struct Slot {
    base: Offset,
    /// `None` during the download.
    block: Option<Rc<Block>>,
    evictable_at: Mono,
    _memory: Permit,
}

pub(crate) enum Lookup {
    Ready(Rc<Block>),
    Downloading,
    Absent,
}

pub(crate) struct BlockCache {
    slots: RefCell<BTreeMap<BlockKey, Slot>>,
    memory: Semaphore,
    /// Held by the first of the readers that wait for memory.
    turn: Semaphore,
    pub changed: Notify,
}

impl BlockCache {
    pub fn new(bytes: usize) -> BlockCache {
        BlockCache {
            slots: RefCell::default(),
            memory: Semaphore::new(bytes as u64),
            turn: Semaphore::new(1),
            changed: Notify::new(),
        }
    }

    pub fn lookup(&self, directory: &Rc<str>, offset: Offset) -> Lookup {
        let slots = self.slots.borrow();
        match slots.range((directory.clone(), offset + 1)..).next() {
            Some((key, slot)) if key.0 == *directory && slot.base <= offset => slot
                .block
                .clone()
                .map_or(Lookup::Downloading, Lookup::Ready),
            Some(_) | None => Lookup::Absent,
        }
    }

    /// Evicts blocks until `bytes` are free. The error is the time at which the next block becomes evictable, if any does.
    fn make_room(&self, bytes: usize) -> Result<Permit, Option<Mono>> {
        let capacity = self.memory.capacity();
        let bytes = (bytes as u64).clamp(capacity / BLOCKS_MAX, capacity);
        let mut slots = self.slots.borrow_mut();
        loop {
            if let Some(permit) = self.memory.try_acquire(bytes) {
                return Ok(permit);
            }
            let ready = slots.iter().filter(|(_, slot)| slot.block.is_some());
            let (key, oldest) = ready
                .min_by_key(|(_, slot)| slot.evictable_at)
                .ok_or(None)?;
            if oldest.evictable_at > rt::now() {
                return Err(Some(oldest.evictable_at));
            }
            let key = key.clone();
            slots.remove(&key);
        }
    }

    /// Waits for memory, in the order of the calls.
    pub async fn reserve(&self, bytes: usize) -> Permit {
        let _turn = self.turn.acquire(1).await;
        loop {
            match self.make_room(bytes) {
                Ok(permit) => return permit,
                Err(retry_at) => rt::until(retry_at, self.changed.notified()).await,
            };
        }
    }

    /// Memory for read-ahead, which yields to waiting readers.
    pub fn try_reserve(&self, bytes: usize) -> Option<Permit> {
        let _turn = self.turn.try_acquire(1)?;
        self.make_room(bytes).ok()
    }

    pub fn begin_download(&self, key: BlockKey, base: Offset, memory: Permit) {
        self.slots.borrow_mut().insert(
            key,
            Slot {
                base,
                block: None,
                evictable_at: Mono::MAX,
                _memory: memory,
            },
        );
    }

    /// `block` is `None` if the download has failed.
    pub fn end_download(&self, key: BlockKey, block: Option<Rc<Block>>) {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.remove(&key).expect("a download is not evicted");
        if block.is_some() {
            slots.insert(
                key,
                Slot {
                    block,
                    evictable_at: rt::now() + PROTECTION,
                    ..slot
                },
            );
        }
        self.changed.notify_all();
    }

    /// Ends the protection of a block that was read to its end.
    pub fn release(&self, key: &BlockKey) {
        if let Some(slot) = self.slots.borrow_mut().get_mut(key) {
            slot.evictable_at = rt::now();
            self.changed.notify_all();
        }
    }
}

struct CachedIndex {
    value: Rc<dyn Any>,
    bytes: usize,
    used_at: Mono,
}

/// Decoded indexes and pages by their keys. The least recently used one is evicted first.
pub(crate) struct IndexCache {
    entries: RefCell<BTreeMap<String, CachedIndex>>,
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl IndexCache {
    pub fn new(bytes_max: usize) -> IndexCache {
        IndexCache {
            entries: RefCell::default(),
            bytes: Cell::new(0),
            bytes_max,
        }
    }

    pub fn get<T: 'static>(&self, key: &str) -> Option<Rc<T>> {
        let mut entries = self.entries.borrow_mut();
        let entry = entries.get_mut(key)?;
        entry.used_at = rt::now();
        Some(
            entry
                .value
                .clone()
                .downcast()
                .expect("a key's suffix decides its type"),
        )
    }

    pub fn insert(&self, key: String, value: Rc<dyn Any>, bytes: usize) {
        let mut entries = self.entries.borrow_mut();
        let bytes = bytes.clamp(self.bytes_max / INDEXES_MAX, self.bytes_max);
        let mut total = self.bytes.get() + bytes - entries.remove(&key).map_or(0, |old| old.bytes);
        while total > self.bytes_max {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.used_at);
            let (key, freed) = oldest
                .map(|(key, entry)| (key.clone(), entry.bytes))
                .expect("one entry fits");
            entries.remove(&key);
            total -= freed;
        }
        entries.insert(
            key,
            CachedIndex {
                value,
                bytes,
                used_at: rt::now(),
            },
        );
        self.bytes.set(total);
    }
}

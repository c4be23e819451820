//! Accounts for the memory that has no share of its own in a shard's budget. The record cache shrinks by that much.

use super::config::ShardConfig;
use millrace_rt::Notify;
use millrace_storage::journal::Journal;
use std::cell::Cell;
use std::rc::Rc;

/// The cache is resized once the overhead has changed by this much.
const STEP_BYTES: usize = 128 << 10;

/// The purpose of a memory charge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OverheadKind {
    /// Open connections, their fetch sessions and their waiting fetches.
    Connections,
    /// The read and write buffers of connections. They are released when they exceed half of the limit.
    Buffers,
    /// Partitions, their segments, indexes, checksums and transactions, and the metadata.
    Partitions,
    /// The entries that locate batches in the cache, zstd windows, and the buffers of tiered storage. All are bounded by the size of the cache.
    Records,
}

const KINDS: [OverheadKind; 4] = [
    OverheadKind::Connections,
    OverheadKind::Buffers,
    OverheadKind::Partitions,
    OverheadKind::Records,
];

impl OverheadKind {
    /// The label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            OverheadKind::Connections => "connections",
            OverheadKind::Buffers => "buffers",
            OverheadKind::Partitions => "partitions",
            OverheadKind::Records => "records",
        }
    }
}

pub struct Overhead {
    journal: Rc<Journal>,
    cache_bytes: usize,
    limit: usize,
    journal_file_bytes: usize,
    bytes: [Cell<usize>; KINDS.len()],
    total: Cell<usize>,
    /// The total by which the cache was last shrunk.
    applied_bytes: Cell<usize>,
    /// The memory that the journal's cache leaves to the read cache.
    read_cache_bytes: Cell<usize>,
    /// Notified when [`Overhead::cache_bytes_left`] changes.
    pub resized: Notify,
}

impl Overhead {
    pub fn new(journal: Rc<Journal>, config: &ShardConfig) -> Rc<Overhead> {
        Rc::new(Overhead {
            journal,
            cache_bytes: config.cache_bytes as usize,
            limit: config.overhead_bytes_max,
            journal_file_bytes: config.journal_file_bytes as usize,
            bytes: Default::default(),
            total: Cell::new(0),
            applied_bytes: Cell::new(0),
            read_cache_bytes: Cell::new(0),
            resized: Notify::new(),
        })
    }

    pub fn bytes(&self, kind: OverheadKind) -> usize {
        self.bytes[kind as usize].get()
    }

    pub fn by_kind(&self) -> Vec<(OverheadKind, usize)> {
        KINDS.map(|kind| (kind, self.bytes(kind))).into()
    }

    pub fn charge(self: &Rc<Self>, kind: OverheadKind, bytes: usize) -> Charge {
        let charge = Charge {
            overhead: self.clone(),
            kind,
            bytes: Cell::new(0),
        };
        charge.set(bytes);
        charge
    }

    fn replace(&self, kind: OverheadKind, old: usize, new: usize) {
        self.bytes[kind as usize].update(|bytes| bytes - old + new);
        self.total.update(|bytes| bytes - old + new);
        let total = self.total.get();
        if total.abs_diff(self.applied_bytes.get()) >= STEP_BYTES {
            self.applied_bytes.set(total);
            self.resize_journal_cache();
            self.resized.notify_all();
        }
    }

    /// The memory for the journal's cache and the read cache together.
    pub fn cache_bytes_left(&self) -> usize {
        self.cache_bytes.saturating_sub(self.applied_bytes.get())
    }

    pub fn set_read_cache_bytes(&self, bytes: usize) {
        if self.read_cache_bytes.replace(bytes) != bytes {
            self.resize_journal_cache();
        }
    }

    fn resize_journal_cache(&self) {
        // Whatever the overhead, appends can continue while a full file is written back.
        let journal_only_max = self.limit + 2 * self.journal_file_bytes;
        let journal_only_max = journal_only_max.saturating_sub(self.applied_bytes.get());
        let journal_only_max = journal_only_max.max(self.journal_file_bytes / 2 * 3);
        let bytes = self.cache_bytes_left();
        let cached_max = bytes.saturating_sub(self.read_cache_bytes.get());
        self.journal
            .resize_cache(cached_max, journal_only_max.max(bytes));
    }
}

/// Memory that counts against a shard's budget until this is dropped.
pub struct Charge {
    overhead: Rc<Overhead>,
    kind: OverheadKind,
    bytes: Cell<usize>,
}

impl Charge {
    #[inline]
    pub fn set(&self, bytes: usize) {
        let old = self.bytes.replace(bytes);
        if old != bytes {
            self.overhead.replace(self.kind, old, bytes);
        }
    }

    /// All charges of this kind on the shard.
    #[inline]
    pub fn total_of_kind(&self) -> usize {
        self.overhead.bytes(self.kind)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

//! Owns a fetch from start to end: reading on the shards that serve its partitions, byte budgets, waiting until there
//! is enough.
//! Does not know sessions or the wire.
//! Invariant: a fetch ends at its deadline, and everything that it parked on other shards ends with it.

use super::Partitions;
use crate::error::PartitionError;
use crate::log::read::ReadRequest;
use crate::log::Partition;
use crate::plant::{self, Plant};
use crate::requests::{
    AbortedTransaction, Diverging, FetchItem, FetchOptions, FetchResult, Fetched, RecordChunk,
};
use crate::rt::{self, Class, Mono, Notify, Semaphore};
use crate::shard::{FixedMap, Shard};
use crate::types::limits::IO_BYTES_MAX;
use crate::types::Offset;
use bytes::{Bytes, BytesMut};
use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

type Item = (usize, FetchItem);

/// Bytes that a read gets even while slow readers hold the whole budget, as long as there is any memory.
const READ_BYTES_NEEDED: usize = 64 << 10;

/// How long a fetch waits for memory, even past its own deadline. Reads under way end sooner, and slow readers are
/// closed sooner while others wait.
const MEMORY_WAIT_MIN: Duration = Duration::from_secs(5);

/// Bytes of one read from disk while records are committed: a commit's write and its flush each wait for what the
/// device has begun. With a megabyte, and a read for each reader, the p99 of producers was about five times as long.
const READ_BESIDE_COMMITS_BYTES: usize = 256 << 10;

/// What fetches share on a shard.
pub(super) struct Fetches {
    /// Fetches of other shards that wait here: (caller, token) -> cancellation.
    watches: RefCell<FixedMap<(usize, u64), Rc<Notify>>>,
    /// Held while reading a segment during commits: one read at a time per device.
    cold_reads: Semaphore,
}

impl Fetches {
    pub(super) fn new() -> Fetches {
        Fetches {
            watches: RefCell::default(),
            cold_reads: Semaphore::new(1),
        }
    }

    pub(super) fn wake(&self) {
        let watches = self.watches.borrow();
        watches.values().for_each(|watch| watch.notify_all());
    }
}

/// One partition's turn in a fetch.
struct Turn {
    /// Bytes that the partitions before it left.
    left: usize,
    /// Nothing was found before it: it gets a whole batch of any size.
    first: bool,
    deadline: Mono,
    memory: Memory,
}

/// Where the memory of a read comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Memory {
    /// From this shard, after waiting for it.
    Here,
    /// The calling shard holds as much until it has the result. Waiting for more here could mean waiting for fetches
    /// that hold it and wait for the caller's memory.
    Caller,
    /// Without waiting: a few bytes that are in memory anyway, or nothing.
    Small,
}

/// How many bytes a fetch may find. The first batch may be larger, except with `Memory::Small`.
#[derive(Clone, Copy)]
struct Budget {
    bytes: usize,
    memory: Memory,
}

impl Budget {
    fn new(bytes: usize, memory: Memory) -> Budget {
        Budget { bytes, memory }
    }
}

/// A result on its way to another shard: a `Fetched` with its bytes in one piece.
struct Shipped {
    bounds: Bounds,
    records: Bytes,
    aborted: Option<Vec<AbortedTransaction>>,
}

/// High watermark, last stable offset, log start and divergence of a `Fetched`.
type Bounds = (Offset, Offset, Offset, Option<Diverging>);

/// The results of the partitions that another shard serves.
struct ShippedResults {
    results: Vec<(usize, Result<Shipped, PartitionError>)>,
    /// Bytes available for them, as far as that was checked; at least what was read.
    ready: usize,
}

/// What a fetch has parked, here and on other shards. Dropping it cancels all of that.
struct Parked {
    shard: Rc<Shard>,
    cancel: Rc<Notify>,
    away: Vec<usize>,
    token: u64,
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.cancel.notify_all();
        for owner in &self.away {
            let (caller, token) = (self.shard.index, self.token);
            let cancel = move |there: &Rc<Shard>| there.partitions().cancel_watch(caller, token);
            let _gone = self.shard.calls.hub().send(*owner, Box::new(cancel));
        }
    }
}

impl Partitions {
    /// Reads from each partition. Waits until `min_bytes` are available, or `max_wait` has passed. Results are in the
    /// order of `items`. The first partition with records may exceed the byte limits by one batch, so that a reader
    /// always makes progress.
    pub fn fetch(
        &self,
        items: Vec<FetchItem>,
        options: FetchOptions,
    ) -> impl Future<Output = Vec<FetchResult>> + 'static {
        self.clone().fetch_all(items, options)
    }

    async fn fetch_all(self, items: Vec<FetchItem>, options: FetchOptions) -> Vec<FetchResult> {
        let deadline = rt::now() + options.max_wait;
        let mut local: Vec<Item> = Vec::new();
        let mut remote: Vec<Vec<Item>> = Vec::new();
        remote.resize_with(self.shard.shards, Vec::new);
        for (index, item) in items.iter().enumerate() {
            let owner = self.shard.owner_of(item.partition);
            if owner == self.shard.index {
                local.push((index, *item));
            } else {
                remote[owner].push((index, *item));
            }
        }
        if local.len() == items.len() {
            self.wait_for_bytes(&local, &options, deadline).await;
            return self
                .read_items(
                    &local,
                    &options,
                    Budget::new(options.max_bytes, Memory::Here),
                    deadline,
                )
                .await
                .into_iter()
                .map(|r| r.1)
                .collect();
        }
        self.fetch_across(items.len(), local, remote, options, deadline)
            .await
    }

    async fn fetch_across(
        self,
        total: usize,
        local: Vec<Item>,
        remote: Vec<Vec<Item>>,
        options: FetchOptions,
        deadline: Mono,
    ) -> Vec<FetchResult> {
        loop {
            let mut results: Vec<Option<FetchResult>> = (0..total).map(|_| None).collect();
            let mut bytes = 0;
            let mut failed = false;
            let mut note = |index: usize, result: FetchResult, bytes: &mut usize| {
                match &result {
                    Ok(fetched) => *bytes += fetched.bytes(),
                    Err(_) => failed = true,
                }
                results[index] = Some(result);
            };
            // The shards share the budget in a fixed order. The last partition has its turn too, because clients rotate
            // theirs.
            let read = self.read_items(
                &local,
                &options,
                Budget::new(options.max_bytes, Memory::Here),
                deadline,
            );
            for (index, result) in read.await {
                note(index, result, &mut bytes);
            }
            let mut ready = self.ready_after(&local, &options, bytes);
            for (owner, items) in remote
                .iter()
                .enumerate()
                .filter(|(_, items)| !items.is_empty())
            {
                let wanted = items.iter().map(|(_, item)| item.max_bytes.max(1)).sum();
                let budget = options.max_bytes.saturating_sub(bytes).min(wanted);
                let until = memory_deadline(bytes == 0, deadline);
                let shipped = self
                    .ask_owner(owner, items, options, deadline, budget, until)
                    .await;
                match shipped {
                    Some(list) => {
                        ready = ready.saturating_add(list.ready);
                        let results = list.results.into_iter();
                        results.for_each(|(i, r)| {
                            note(i, r.map(|s| s.unpack(&self.shard)), &mut bytes)
                        });
                    }
                    None => items
                        .iter()
                        .for_each(|(i, _)| note(*i, Err(PartitionError::Stopping), &mut bytes)),
                }
            }
            let enough = failed || ready >= options.min_bytes;
            if enough || rt::now() >= deadline || self.shard.stopping.get() {
                return results
                    .into_iter()
                    .map(|r| r.expect("every item was read"))
                    .collect();
            }
            let marks: Vec<Offset> = results
                .iter()
                .map(|r| {
                    r.as_ref()
                        .and_then(|r| r.as_ref().ok())
                        .map_or(Offset::NONE, |f| f.high_watermark)
                })
                .collect();
            self.park_across(&local, &remote, &marks, deadline).await;
        }
    }

    /// Has another shard read its items. The result is a copy, which takes memory here as well; waits for it.
    async fn ask_owner(
        &self,
        owner: usize,
        items: &[Item],
        options: FetchOptions,
        deadline: Mono,
        budget: usize,
        memory_until: Mono,
    ) -> Option<ShippedResults> {
        let ask = |budget: Budget| {
            let items = items.to_vec();
            self.shard.at(owner, move |there| async move {
                there
                    .partitions()
                    .read_for_caller(items, options, budget, deadline)
                    .await
            })
        };
        // The first batch may be larger than what is asked for.
        let one = self.largest_batch(items);
        let little = budget.min(READ_BYTES_NEEDED);
        let needed = one.max(little);
        if self.shard.responses.left() < needed {
            let small = self.shard.responses.take_small(little, memory_until).await;
            if small.is_some() {
                let found = ask(Budget::new(little, Memory::Small)).await?;
                let says_something = |(_, result): &(usize, Result<Shipped, PartitionError>)| {
                    result.as_ref().map_or(true, |s| !s.records.is_empty())
                };
                if found.results.iter().any(says_something) {
                    return Some(found);
                }
            }
        }
        let wanted = one.max(budget);
        let Some(memory) = self
            .shard
            .responses
            .take(wanted, needed, memory_until)
            .await
        else {
            // Offsets only; the client fetches again.
            return ask(Budget::new(0, Memory::Small)).await;
        };
        // Held until the result is counted by itself.
        ask(Budget::new(budget.min(memory.bytes()), Memory::Caller)).await
    }

    /// The largest batch that these topics allow; bytes.
    fn largest_batch(&self, items: &[Item]) -> usize {
        let image = self.shard.borrow_image();
        let topics = items
            .iter()
            .filter_map(|(_, item)| image.topic_by_id(item.partition.topic));
        let sizes = topics.map(|topic| topic.config.max_message_bytes as usize);
        sizes.max().unwrap_or(0)
    }

    /// Waits until a high watermark differs from its mark (by item index), or until the deadline.
    async fn park_across(
        &self,
        local: &[Item],
        remote: &[Vec<Item>],
        marks: &[Offset],
        deadline: Mono,
    ) {
        let marked = |items: &[Item]| -> Vec<(FetchItem, Offset)> {
            items.iter().map(|(i, item)| (*item, marks[*i])).collect()
        };
        let wake = Rc::new(Notify::new());
        let woken = wake.notified();
        let token = rt::random_u64();
        // Any change counts: the next read decides whether all shards together have enough.
        let away: Vec<usize> = (0..remote.len())
            .filter(|owner| !remote[*owner].is_empty())
            .collect();
        for owner in &away {
            let items = marked(&remote[*owner]);
            let (shard, wake) = (self.shard.clone(), wake.clone());
            let owner = *owner;
            let caller = self.shard.index;
            rt::spawn(Class::Network, async move {
                let wait = move |there: Rc<Shard>| async move {
                    let cancel = there.partitions().watch(caller, token);
                    there
                        .partitions()
                        .wait_for_news(&items, deadline, &cancel)
                        .await;
                    there.partitions().unwatch(caller, token);
                };
                if shard.at(owner, wait).await.is_some() {
                    wake.notify_all();
                }
            });
        }
        let cancel = Rc::new(Notify::new());
        if !local.is_empty() {
            let (shard, wake, cancel, items) = (
                self.shard.clone(),
                wake.clone(),
                cancel.clone(),
                marked(local),
            );
            rt::spawn(Class::Network, async move {
                shard
                    .partitions()
                    .wait_for_news(&items, deadline, &cancel)
                    .await;
                wake.notify_all();
            });
        }
        // A node that stops wakes its parked fetches, but a shard that has stopped never replies.
        let left = (deadline - rt::now()) + Duration::from_millis(1);
        let _ends_with_this = Parked {
            shard: self.shard.clone(),
            cancel,
            away,
            token,
        };
        let _woken_or_late = rt::timeout(left, woken).await;
    }

    /// Waits until a high watermark differs from its mark, a cancellation, or the deadline.
    async fn wait_for_news(
        &self,
        marked: &[(FetchItem, Offset)],
        deadline: Mono,
        cancel: &Rc<Notify>,
    ) {
        let cancelled = cancel.notified();
        let waiter = Rc::new(Notify::new());
        let moved = waiter.notified();
        let found = marked
            .iter()
            .map(|(item, mark)| (self.get(item.partition), *mark));
        let mut parked = Vec::with_capacity(marked.len());
        let mut news = false;
        for (partition, mark) in found {
            match partition {
                Ok(partition) => {
                    news |= partition.log.borrow().high_watermark() != mark;
                    parked.push(partition);
                }
                Err(_) => news = true,
            }
        }
        if news {
            return;
        }
        parked.iter().for_each(|p| p.park(&waiter));
        let left = deadline - rt::now();
        let _moved_or_late = rt::timeout(left, futures_lite::future::or(moved, cancelled)).await;
        parked.iter().for_each(|p| p.unpark(&waiter));
    }

    pub(crate) fn watch(&self, caller: usize, token: u64) -> Rc<Notify> {
        let cancel = Rc::new(Notify::new());
        self.state
            .fetches
            .watches
            .borrow_mut()
            .insert((caller, token), cancel.clone());
        cancel
    }

    pub(crate) fn unwatch(&self, caller: usize, token: u64) {
        self.state
            .fetches
            .watches
            .borrow_mut()
            .remove(&(caller, token));
    }

    pub(crate) fn cancel_watch(&self, caller: usize, token: u64) {
        if let Some(cancel) = self
            .state
            .fetches
            .watches
            .borrow_mut()
            .remove(&(caller, token))
        {
            cancel.notify_all();
        }
    }

    fn park(&self, items: &[Item], waiter: &Rc<Notify>) -> Vec<Rc<Partition>> {
        let parked: Vec<Rc<Partition>> = items
            .iter()
            .filter_map(|(_, i)| self.get(i.partition).ok())
            .collect();
        parked.iter().for_each(|p| p.park(waiter));
        parked
    }

    /// Waits until the items have `min_bytes`, one of them an error, or the deadline passes.
    async fn wait_for_bytes(&self, items: &[Item], options: &FetchOptions, deadline: Mono) {
        if self.enough(items, options) {
            return;
        }
        let waiter = Rc::new(Notify::new());
        let parked = self.park(items, &waiter);
        loop {
            let moved = waiter.notified();
            let left = deadline - rt::now();
            if left.is_zero() || self.shard.stopping.get() || self.enough(items, options) {
                break;
            }
            if rt::timeout(left, moved).await.is_none() {
                break;
            }
        }
        parked.iter().for_each(|p| p.unpark(&waiter));
    }

    /// Whether a read would end the wait.
    fn enough(&self, items: &[Item], options: &FetchOptions) -> bool {
        items.is_empty() || self.ready(items, options) >= options.min_bytes
    }

    /// Bytes available for these items. A read may stop early, so if it returned less than `min_bytes`, count what
    /// remains.
    fn ready_after(&self, items: &[Item], options: &FetchOptions, read: usize) -> usize {
        match read > 0 && read < options.min_bytes {
            true => self.ready(items, options).max(read),
            false => read,
        }
    }

    /// Bytes available for these items, counted only until there are enough; an error counts as enough. Looks only at
    /// offsets and positions in memory.
    fn ready(&self, items: &[Item], options: &FetchOptions) -> usize {
        let mut bytes: usize = 0;
        for (_, item) in items {
            let ready = self
                .get(item.partition)
                .and_then(|partition| partition.ready_bytes(item, options.read_committed));
            match ready {
                Ok(ready) => bytes += ready.min(item.max_bytes.max(1)),
                Err(_) => return options.min_bytes.max(1),
            }
            if bytes >= options.min_bytes {
                break;
            }
        }
        bytes
    }

    async fn read_items(
        &self,
        items: &[Item],
        options: &FetchOptions,
        budget: Budget,
        deadline: Mono,
    ) -> Vec<(usize, FetchResult)> {
        let mut left = budget.bytes;
        let mut any = false;
        let mut out = Vec::with_capacity(items.len());
        for (index, item) in items {
            let result = match self.get(item.partition) {
                Ok(partition) => {
                    let turn = Turn {
                        left,
                        first: !any,
                        deadline,
                        memory: budget.memory,
                    };
                    self.read_one(&partition, item, options, turn).await
                }
                Err(error) => Err(error),
            };
            if let Ok(fetched) = &result {
                let bytes = fetched.bytes();
                any |= bytes > 0;
                left = left.saturating_sub(bytes);
            }
            out.push((*index, result));
        }
        out
    }

    async fn read_one(
        &self,
        partition: &Rc<Partition>,
        item: &FetchItem,
        options: &FetchOptions,
        turn: Turn,
    ) -> FetchResult {
        partition.check_epoch(item.current_leader_epoch)?;
        partition.check_fetched_epoch(item)?;
        let (mut fetched, mut end) = partition.bounds(options.read_committed);
        if let Some(diverging) = partition.divergence(item.last_fetched_epoch, item.offset) {
            fetched.diverging = Some(diverging);
            return Ok(fetched);
        }
        let log_end = match plant::active(Plant::UncommittedOffsetOutOfRange) {
            true => fetched.high_watermark,
            false => partition.log.borrow().next_offset,
        };
        partition.check_offset(item.offset, log_end)?;
        let mut request = ReadRequest {
            offset: item.offset,
            max_bytes: item.max_bytes.min(turn.left),
            at_once: IO_BYTES_MAX,
            at_least_one: turn.first,
        };
        if (request.max_bytes == 0 && !turn.first) || item.offset >= end {
            return Ok(fetched);
        }
        // The first batch may be larger than what is asked for.
        let one = match turn.first {
            true => partition.config().max_message_bytes as usize,
            false => 0,
        };
        let needed = one.max(request.max_bytes.min(READ_BYTES_NEEDED));
        let short = turn.memory == Memory::Here && self.shard.responses.left() < needed;
        if turn.memory == Memory::Small || short {
            // Readers at the end of the log get their few records, whatever others hold.
            let small = ReadRequest {
                max_bytes: request.max_bytes.min(READ_BYTES_NEEDED),
                at_least_one: false,
                ..request
            };
            let found = partition.read_memory(small, end).filter(|b| b.bytes > 0);
            if let Some(batches) = found {
                let until = memory_deadline(turn.first, turn.deadline);
                if let Some(held) = self.shard.responses.take_small(batches.bytes, until).await {
                    self.shard.count_read(&batches);
                    fetched.held = Some(Rc::new(held));
                    fetched.records = batches.records;
                    partition.add_aborted(&mut fetched, item.offset, end)?;
                    return Ok(fetched);
                }
            }
        }
        if turn.memory == Memory::Small {
            return Ok(fetched);
        }
        let wanted = one.max(request.max_bytes);
        let until = memory_deadline(turn.first, turn.deadline);
        let memory = match turn.memory {
            Memory::Caller => Some(self.shard.responses.hold(wanted)),
            Memory::Here | Memory::Small => self.shard.responses.take(wanted, needed, until).await,
        };
        let Some(memory) = memory else {
            return Ok(fetched); // the client asks again
        };
        // The records may have been deleted while we waited for memory, and may be deleted during the read.
        let is_there = || partition.check_offset(item.offset, partition.log.borrow().next_offset);
        is_there()?;
        (fetched, end) = partition.bounds(options.read_committed);
        request.max_bytes = request.max_bytes.min(memory.bytes());
        let batches = match partition.read_memory(request, end) {
            Some(batches) => batches,
            None => {
                let mut alone = None;
                if self.shard.journal.is_active() {
                    request.at_once = READ_BESIDE_COMMITS_BYTES;
                    alone = Some(self.state.fetches.cold_reads.acquire(1).await);
                    // They may have been deleted while we waited, again.
                    is_there()?;
                    (fetched, end) = partition.bounds(options.read_committed);
                }
                let read = partition.read(request, end).await;
                drop(alone);
                self.limit_open_files(partition);
                let read = read.or_else(|error| is_there().and(Err(error)))?;
                if read.records.is_empty() {
                    is_there()?;
                }
                read
            }
        };
        self.shard.count_read(&batches);
        fetched.held = Some(Rc::new(memory.resized(batches.bytes)));
        fetched.records = batches.records;
        partition.add_aborted(&mut fetched, item.offset, end)?;
        Ok(fetched)
    }

    async fn read_for_caller(
        self,
        items: Vec<Item>,
        options: FetchOptions,
        budget: Budget,
        deadline: Mono,
    ) -> ShippedResults {
        let read = self.read_items(&items, &options, budget, deadline).await;
        let bytes = read.iter().flat_map(|(_, r)| r).map(Fetched::bytes).sum();
        ShippedResults {
            ready: self.ready_after(&items, &options, bytes),
            results: read
                .into_iter()
                .map(|(i, r)| (i, r.map(Shipped::pack)))
                .collect(),
        }
    }
}

/// Until when a fetch waits for memory. One that holds some does not wait for more: two of them could wait for each
/// other.
fn memory_deadline(holds_none: bool, deadline: Mono) -> Mono {
    match holds_none {
        true => deadline.max(rt::now() + MEMORY_WAIT_MIN),
        false => rt::now(),
    }
}

impl Shipped {
    fn pack(fetched: Fetched) -> Shipped {
        let mut records = BytesMut::with_capacity(fetched.bytes());
        fetched
            .records
            .iter()
            .for_each(|chunk| records.extend_from_slice(chunk.as_ref()));
        Shipped {
            bounds: (
                fetched.high_watermark,
                fetched.last_stable,
                fetched.log_start,
                fetched.diverging,
            ),
            aborted: fetched.aborted,
            records: records.freeze(),
        }
    }

    fn unpack(self, shard: &Shard) -> Fetched {
        let held = Some(Rc::new(shard.responses.hold(self.records.len())));
        let (high_watermark, last_stable, log_start, diverging) = self.bounds;
        let records = if self.records.is_empty() {
            Vec::new()
        } else {
            vec![RecordChunk::Owned(self.records)]
        };
        Fetched {
            high_watermark,
            last_stable,
            log_start,
            diverging,
            aborted: self.aborted,
            records,
            held,
        }
    }
}

//! The write-ahead journal, which makes all appends of one shard durable with group commit.
//!
//! A sequence is durable only once it and all earlier ones have been written and flushed.
//!
//! Terms, from the smallest unit to the largest:
//!
//! - *entry*: a header of 48 bytes and its payload, such as one record batch.
//! - *commit*: entries in one contiguous write, padded to whole blocks. Each commit has one *sequence*, counted from 1.
//! - *group*: the commits that one flush covers, up to 8 MiB. Several groups may be in flight.
//! - *file*: up to 64 MiB of commits, recycled once all their records are written back to segments. A commit never spans files.
//! - *ring*: all files of the journal.
//!
//! With [write-through](write_through), a partition with many bytes in a group has them flushed in its segment instead.

pub mod device;
mod device_model;
pub mod digest;
pub mod entry;
pub(crate) mod file;
mod flush_policy;
mod flush_selector;
mod group;
mod invariants;
pub mod inventory;
pub mod losses;
mod progress;
pub mod rebuild;
pub mod recover;
pub mod ring;
mod scheduler;
mod state;
#[cfg(test)]
mod tests;
pub mod write_through;

use device::{Device, OperationCosts};
use entry::{CommitHeader, ENTRY_HEADER_BYTES, EntryHeader, EntryKind, HEADER_BYTES, JournalId};
use futures_lite::future::BoxedLocal;
use group::{
    CommitGroup, GroupWritten, InFlightGroup, PlacedCommit, RingWrite, next_completed,
    write_and_flush,
};
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, DirectBuf, Notified, Notify, Semaphore};
use millrace_types::JournalSequence;
use millrace_types::limits::{COMMIT_BYTES, COMMIT_PIPELINE_DIVISOR};
use progress::Progress;
use ring::Ring;
use scheduler::{GroupScheduler, Wait};
use state::{CachedCommit, OpenCommit, SealedCommit, State};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;
use write_through::SegmentWrite;

/// After this long without appends, an empty commit records the last durable sequence, so that recovery can tell corruption of the last
/// commit from a torn tail.
const IDLE_MARKER_DELAY: Duration = Duration::from_millis(20);

/// Follows the entries that it appended until they are durable. A method may be called more than once for one group.
pub trait DurabilityListener {
    /// The write of the commits up to `sequence` begins, and [`Journal::buffer`] has them.
    fn on_flush_started(&self, _sequence: JournalSequence) {}

    /// Offers to write the listener's batches in the commits `group` straight to their segment.
    fn plan_write_through(
        &self,
        _group: RangeInclusive<JournalSequence>,
        _costs: OperationCosts,
    ) -> Option<SegmentWrite> {
        None
    }

    fn on_durable(&self, sequence: JournalSequence);
}

/// Called with the cause when a journal fails.
type FailureHandler = Box<dyn Fn(&str)>;

/// Location of a payload: its commit, and the position in that commit's buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PayloadLocation {
    pub sequence: JournalSequence,
    pub position: u32,
}

/// Counters since startup. Sizes are in bytes, times in nanoseconds.
#[derive(Clone, Debug)]
pub struct JournalStats {
    pub commits: u64,
    pub groups: u64,
    pub bytes: u64,
    /// Bytes that groups wrote straight to segments.
    pub write_through_bytes: u64,
    pub commit_bytes: hdrhistogram::Histogram<u64>,
    pub flush_ns: hdrhistogram::Histogram<u64>,
}

/// The flushes of a journal since startup.
#[derive(Clone, Copy, Debug, Default)]
pub struct FlushProgress {
    pub flushes: u64,
    /// The sum of their latencies.
    pub flush_ns: u64,
    /// Entries wait for the disk, rather than for writeback or free space.
    pub is_waiting: bool,
}

pub struct Journal {
    id: JournalId,
    generation: u64,
    ring: Rc<Ring>,
    state: RefCell<State>,
    work: Notify,
    /// An append wakes the commit loop once this many bytes are queued.
    wake_bytes: Cell<usize>,
    stats: RefCell<JournalStats>,
    flush_ns: Cell<u64>,
    stopping: Cell<bool>,
    is_write_through_enabled: Cell<bool>,
    /// Held to materialize commits, and to recycle their files.
    slots_lock: Semaphore,
    /// Cache size above which buffers that are written back are evicted.
    cache_bytes_max: Cell<usize>,
    /// Cache size above which appends wait for writeback.
    journal_only_bytes_max: Cell<usize>,
    /// Notified when a group completes, which shortens the backlog, and when the journal stops or fails.
    pub progressed: Notify,
    /// What the progress file should record.
    progress: Cell<Option<Progress>>,
    /// Notified when `progress` moves to another file.
    file_entered: Notify,
    /// See [`Journal::wait_for_log_start`].
    has_new_log_start: Cell<bool>,
    log_start_appended: Notify,
    on_failure: RefCell<FailureHandler>,
}

impl Journal {
    /// Creates a journal on an empty ring. `on_failure` is called once if a write or flush fails. Nothing is acknowledged after that, and
    /// the process has to restart and recover.
    pub fn new(
        id: JournalId,
        generation: u64,
        ring: Rc<Ring>,
        cache_bytes: usize,
        on_failure: FailureHandler,
    ) -> Rc<Journal> {
        let histogram = |max| hdrhistogram::Histogram::new_with_max(max, 2).expect("valid bounds");
        Rc::new(Journal {
            id,
            generation,
            ring,
            state: RefCell::new(State::new()),
            work: Notify::new(),
            wake_bytes: Cell::new(0),
            stats: RefCell::new(JournalStats {
                commits: 0,
                groups: 0,
                bytes: 0,
                write_through_bytes: 0,
                commit_bytes: histogram(1 << 30),
                flush_ns: histogram(60_000_000_000),
            }),
            flush_ns: Cell::new(0),
            stopping: Cell::new(false),
            is_write_through_enabled: Cell::new(false),
            slots_lock: Semaphore::new(1),
            cache_bytes_max: Cell::new(cache_bytes),
            journal_only_bytes_max: Cell::new(usize::MAX),
            progressed: Notify::new(),
            progress: Cell::new(None),
            file_entered: Notify::new(),
            has_new_log_start: Cell::new(false),
            log_start_appended: Notify::new(),
            on_failure: RefCell::new(on_failure),
        })
    }

    /// Replaces the handler that [`Journal::new`] was given.
    pub fn set_on_failure(&self, on_failure: FailureHandler) {
        *self.on_failure.borrow_mut() = on_failure;
    }

    pub fn ring(&self) -> &Rc<Ring> {
        &self.ring
    }

    pub fn device(&self) -> &Device {
        &self.ring.device_use
    }

    pub fn stats(&self) -> JournalStats {
        self.stats.borrow().clone()
    }

    pub fn flush_progress(&self) -> FlushProgress {
        let is_flushing = self.started_sequence() > self.durable_sequence();
        let awaits_file =
            self.backlog_bytes() > 0 && !self.is_full() && self.ring.shortage().is_none();
        FlushProgress {
            flushes: self.stats.borrow().groups,
            flush_ns: self.flush_ns.get(),
            is_waiting: (is_flushing || awaits_file) && !self.failed(),
        }
    }

    /// The bytes written so far, to the journal and through to segments.
    pub fn written_bytes(&self) -> u64 {
        let stats = self.stats.borrow();
        stats.bytes + stats.write_through_bytes
    }

    /// Appends an entry and returns the location of its payload. `finish` may patch the copied payload (offset, epoch, timestamp) before
    /// its checksum is computed. `listener` receives the entry's sequence and returns the listener to notify once it is durable.
    pub fn append(
        &self,
        entry: &EntryHeader,
        payload: &[u8],
        finish: impl FnOnce(&mut [u8]),
        listener: impl FnOnce(JournalSequence) -> Option<Rc<dyn DurabilityListener>>,
    ) -> PayloadLocation {
        assert_eq!(entry.payload_bytes as usize, payload.len());
        assert_eq!(invariants::check_entry(entry), Ok(()));
        if entry.kind == EntryKind::LogStart {
            self.has_new_log_start.set(true);
            self.log_start_appended.notify_all();
        }
        let mut state = self.state.borrow_mut();
        let bytes = ENTRY_HEADER_BYTES + payload.len();
        if state
            .open
            .as_ref()
            .is_some_and(|f| f.used_bytes + bytes > f.buf.len())
        {
            // Entries arrive faster than expected.
            state.buffer_bytes = (state.buffer_bytes * 2).min(COMMIT_BYTES);
            state.seal();
        }
        if state.open.is_none() {
            let need = (HEADER_BYTES + bytes).next_multiple_of(rt::BLOCK);
            let spare = state.spare.take().filter(|b| b.len() >= need);
            let len = need.max(state.buffer_bytes.min(self.commit_bytes()));
            let buf = spare.unwrap_or_else(|| DirectBuf::with_len(len));
            let hasher = self.id.body_hasher();
            state.open = Some(OpenCommit {
                buf,
                used_bytes: HEADER_BYTES,
                hasher,
                listeners: Vec::new(),
            });
        }
        let sequence = state.next;
        let open = state.open.as_mut().expect("a commit is open");
        let start = open.used_bytes;
        let at = start + ENTRY_HEADER_BYTES;
        open.buf[start..at].copy_from_slice(&entry.encode());
        let copy = &mut open.buf[at..at + payload.len()];
        copy.copy_from_slice(payload);
        finish(copy);
        open.hasher.update(&open.buf[start..start + bytes]);
        open.used_bytes += bytes;
        open.listeners.extend(listener(sequence));
        state.needs_idle_marker = true;
        let should_wake = state.queued_bytes() >= self.wake_bytes.get();
        drop(state);
        if should_wake {
            self.work.notify_all();
        }
        PayloadLocation {
            sequence,
            position: at as u32,
        }
    }

    /// Sequence of the next appended entry.
    pub fn next_sequence(&self) -> JournalSequence {
        self.state.borrow().next
    }

    /// Highest durable sequence; 0 before the first.
    pub fn durable_sequence(&self) -> JournalSequence {
        self.state.borrow().durable
    }

    /// Highest sequence whose write has begun.
    pub fn started_sequence(&self) -> JournalSequence {
        let state = self.state.borrow();
        state.durable + state.started.len() as u64
    }

    pub fn failed(&self) -> bool {
        self.state.borrow().failure.is_some()
    }

    fn has_ended(&self) -> bool {
        self.stopping.get() || self.failed()
    }

    /// Waits until a log start offset was appended since the previous call returned.
    pub async fn wait_for_log_start(&self) {
        while !self.has_new_log_start.replace(false) {
            self.log_start_appended.notified().await;
        }
    }

    /// Waits until `sequence` is durable.
    ///
    /// # Errors
    /// The journal has failed; the error is the cause.
    pub async fn wait_durable(&self, sequence: JournalSequence) -> Result<(), String> {
        // The task of a connection is polled for many reasons; register its waker only once.
        let mut registered: Option<Waker> = None;
        std::future::poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            if state.durable >= sequence {
                return Poll::Ready(Ok(()));
            }
            if let Some(reason) = &state.failure {
                return Poll::Ready(Err(reason.clone()));
            }
            let waker = cx.waker();
            if !registered.as_ref().is_some_and(|w| w.will_wake(waker)) {
                state.waiters.push((sequence, waker.clone()));
                registered = Some(waker.clone());
            }
            Poll::Pending
        })
        .await
    }

    /// Waits until everything appended so far is durable.
    pub async fn wait_all_durable(&self) -> Result<(), String> {
        let last = {
            let state = self.state.borrow();
            if state.open.is_some() {
                state.next
            } else {
                state.next - 1
            }
        };
        self.wait_durable(last).await
    }

    /// The buffer of a commit that is durable or in flight, if it is still in memory.
    pub fn buffer(&self, sequence: JournalSequence) -> Option<Rc<DirectBuf>> {
        let state = self.state.borrow();
        let Some(index) = sequence.0.checked_sub(state.first_cached.0) else {
            return state.pinned.get(&sequence).map(|c| c.buf.clone());
        };
        let index = index as usize;
        match state.cache.get(index) {
            Some(cached) => Some(cached.buf.clone()),
            None => state.started.get(index - state.cache.len()).cloned(),
        }
    }

    /// Whether the buffer of a commit has not been evicted.
    pub fn has_buffer(&self, sequence: JournalSequence) -> bool {
        let state = self.state.borrow();
        sequence >= state.first_cached || state.pinned.contains_key(&sequence)
    }

    /// Calls `read` with the buffer of a commit whose write has not begun. `None` also while the commit waits for room in the ring.
    pub fn read_queued<T>(
        &self,
        sequence: JournalSequence,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Option<T> {
        let state = self.state.borrow();
        let buf = if sequence == state.next {
            &state.open.as_ref()?.buf
        } else {
            &state.sealed.iter().find(|c| c.sequence == sequence)?.buf
        };
        Some(read(buf))
    }

    /// The buffers from this sequence on are in memory. Older ones are only if they are pinned.
    pub fn first_cached(&self) -> JournalSequence {
        self.state.borrow().first_cached
    }

    pub fn cached_bytes(&self) -> usize {
        self.state.borrow().cached_bytes
    }

    /// Evicts buffers above `bytes`. Journal-only buffers may take up to `journal_only_bytes_max`.
    pub fn resize_cache(&self, bytes: usize, journal_only_bytes_max: usize) {
        self.journal_only_bytes_max
            .set(journal_only_bytes_max.max(bytes));
        self.cache_bytes_max.set(bytes);
        self.state.borrow_mut().evict(bytes);
    }

    /// Marks all commits up to `sequence` as written back, so that their buffers may be evicted.
    pub fn set_written_back(&self, sequence: JournalSequence) {
        let mut state = self.state.borrow_mut();
        state.written_back = state.written_back.max(sequence);
        state.evict(self.cache_bytes_max.get());
        state.check_invariants();
    }

    /// Appended bytes that are not durable yet.
    pub fn backlog_bytes(&self) -> usize {
        let state = self.state.borrow();
        state.queued_bytes() + state.in_flight_bytes
    }

    /// Whether appends should wait for a journal file to be recycled.
    pub fn is_full(&self) -> bool {
        self.ring.is_full(self.backlog_bytes()) || self.is_short_of_memory()
    }

    /// Whether the buffers that cannot be evicted exceed their limit, and writing back a full file would free some.
    pub fn is_short_of_memory(&self) -> bool {
        self.cached_bytes() > self.journal_only_bytes_max.get() && self.ring.oldest_full().is_some()
    }

    /// Whether entries are pending or were appended recently.
    pub fn is_active(&self) -> bool {
        self.state.borrow().needs_idle_marker
    }

    /// The commit loop. Runs until `stop` was called and all entries are durable, or the journal fails. Several groups may be in flight;
    /// they complete in sequence order, even if a later one is flushed first.
    pub async fn run(self: Rc<Self>) {
        let mut in_flight: VecDeque<InFlightGroup> = VecDeque::new();
        let mut scheduler = GroupScheduler::new(self.commit_bytes() / COMMIT_PIPELINE_DIVISOR);
        loop {
            let work = self.work.notified();
            let wait = match self.start_groups(&mut scheduler, &mut in_flight).await {
                Ok(wait) => wait,
                Err(error) => return self.fail_with(&error),
            };
            self.wake_bytes.set(wait.queued_bytes);
            if in_flight.is_empty() && wait.deadline.is_none() {
                if self.has_ended() {
                    return;
                }
                self.wait_for_work(work).await;
                continue;
            }
            let completed = next_completed(&mut in_flight, work, wait != Wait::FOR_COMPLETION);
            match rt::until(wait.deadline, completed).await.flatten() {
                None => {}
                // A failed materialization may have consumed the error of this group's flush.
                Some(_) if self.failed() => return,
                Some((group, Ok(written))) => {
                    let GroupWritten { work, ended, took } = written;
                    scheduler.record(work.bytes, took, self.state.borrow().open.is_some());
                    self.device().record_group(work, ended, took);
                    self.complete_group(group, &written);
                }
                Some((_, Err(error))) => return self.fail_with(&error),
            }
        }
    }

    /// Starts the groups that are due and have room in the ring. Returns what the next group waits for.
    async fn start_groups(
        &self,
        scheduler: &mut GroupScheduler,
        in_flight: &mut VecDeque<InFlightGroup>,
    ) -> io::Result<Wait> {
        loop {
            let queued_bytes = self.state.borrow().queued_bytes();
            let saturating_bytes = if self.device().is_saturated() {
                in_flight.iter().map(|one| one.group.bytes).sum()
            } else {
                0
            };
            let wait = scheduler.poll(in_flight.len(), saturating_bytes, queued_bytes, rt::now);
            if let Some(wait) = wait {
                return Ok(wait);
            }
            let queued = self.state.borrow_mut().take_group();
            let mut group = self.place(queued, in_flight.is_empty()).await?;
            if group.placed.is_empty() {
                // The ring is full, or the journal has failed.
                return Ok(Wait::FOR_COMPLETION);
            }
            let write: BoxedLocal<_> = match self.plan_write_through(&mut group) {
                Some(writes) => Box::pin(writes.write_and_flush()),
                None => Box::pin(write_and_flush(
                    group.placed.iter().map(|p| p.slot.clone()).collect(),
                )),
            };
            for listener in &group.listeners {
                listener.on_flush_started(group.last);
            }
            in_flight.push_back(InFlightGroup {
                write,
                group,
                result: None,
            });
        }
    }

    /// Size at which a commit is sealed.
    pub fn commit_bytes(&self) -> usize {
        self.ring.commit_bytes()
    }

    /// Largest batch that fits in a commit of its own.
    pub fn payload_bytes_max(&self) -> usize {
        self.ring.commit_bytes_max() - rt::BLOCK
    }

    /// Ends the commit loop once all queued entries are durable.
    pub fn stop(&self) {
        self.stopping.set(true);
        self.progressed.notify_all();
        self.work.notify_all();
    }

    async fn wait_for_work(&self, work: Notified) {
        if !self.state.borrow().needs_idle_marker {
            return work.await;
        }
        if rt::timeout(IDLE_MARKER_DELAY, work).await.is_none() {
            let mut state = self.state.borrow_mut();
            state.needs_idle_marker = false;
            if state.open.is_none() && state.sealed.is_empty() {
                let buf = DirectBuf::zeroed(rt::BLOCK);
                let hasher = self.id.body_hasher();
                state.open = Some(OpenCommit {
                    buf,
                    used_bytes: HEADER_BYTES,
                    hasher,
                    listeners: Vec::new(),
                });
            }
        }
    }

    /// Assigns positions in the ring to as many commits as fit, and requeues the rest. With `wait`, waits for room for the first one.
    async fn place(&self, group: Vec<SealedCommit>, wait: bool) -> io::Result<CommitGroup> {
        let durable_sequence = self.durable_sequence();
        let mut placed: Vec<PlacedCommit> = Vec::with_capacity(group.len());
        let mut owners = Vec::new();
        let (mut last, mut group_bytes) = (JournalSequence::NONE, 0);
        let mut rest = VecDeque::from(group);
        while let Some(mut sealed) = rest.pop_front() {
            let (sequence, bytes) = (sealed.sequence, sealed.buf.len() as u64);
            let place = if (wait && placed.is_empty()) || InjectedBug::PlacedCommitsWait.is_active()
            {
                Some(self.ring.place(sequence, bytes).await?)
            } else {
                self.ring.try_place(sequence, bytes)
            };
            let Some((file, position)) = place else {
                // A file is recycled only once its commits are durable, so waiting while holding unwritten commits could deadlock.
                rest.push_front(sealed);
                break;
            };
            last = sequence;
            let mut state = self.state.borrow_mut();
            let header = CommitHeader {
                generation: self.generation,
                sequence: sealed.sequence,
                position,
                durable_sequence,
                body_bytes: sealed.body_bytes,
                body_crc: sealed.body_crc,
                previous_crc: state.previous_crc,
            };
            assert_eq!(header.padded_bytes(), sealed.buf.len());
            assert!(
                position + bytes <= file.bytes,
                "{header:?} exceeds its file"
            );
            let previous = state.previous_header.replace(header);
            assert_eq!(
                invariants::check_commit(&header, previous.as_ref()),
                Ok(()),
                "{header:?} after {previous:?}"
            );
            state.previous_crc = header.encode(self.id, &mut sealed.buf);
            let buf = Rc::new(sealed.buf);
            state.started.push_back(buf.clone());
            placed.push(PlacedCommit {
                sequence,
                slot: RingWrite {
                    buf,
                    file,
                    position,
                },
                capacity: sealed.capacity,
                body_bytes: sealed.body_bytes,
            });
            group_bytes += bytes as usize;
            // Most groups have one commit, whose list needs no copy.
            if owners.is_empty() {
                owners = sealed.listeners;
            } else {
                owners.append(&mut sealed.listeners);
            }
        }
        self.state.borrow_mut().requeue(rest);
        Ok(CommitGroup {
            placed,
            listeners: owners,
            last,
            bytes: group_bytes,
            copied_bytes: 0,
        })
    }

    /// Completes a durable group: caches its buffers, and notifies listeners and waiters.
    fn complete_group(&self, group: CommitGroup, written: &GroupWritten) {
        let CommitGroup {
            placed,
            listeners: owners,
            last,
            copied_bytes,
            ..
        } = group;
        let mut stats = self.stats.borrow_mut();
        stats.groups += 1;
        stats.commits += placed.len() as u64;
        stats.bytes += (written.work.bytes - written.work.through_bytes) as u64;
        stats.write_through_bytes += written.work.through_bytes as u64;
        let took_ns = written.took.as_nanos() as u64;
        stats.flush_ns.saturating_record(took_ns);
        self.flush_ns.update(|sum| sum + took_ns);
        let mut state = self.state.borrow_mut();
        let mut bytes = copied_bytes;
        assert_eq!(
            state.durable + placed.len() as u64,
            last,
            "groups complete in order"
        );
        if let Some(commit) = placed.iter().rfind(|commit| commit.body_bytes > 0) {
            self.advance_progress(Progress {
                sequence: commit.sequence,
                file: commit.slot.file.number,
            });
        }
        for commit in placed {
            let (buf, capacity) = (commit.slot.buf, commit.capacity);
            state.started.pop_front();
            bytes += buf.len();
            stats.commit_bytes.saturating_record(buf.len() as u64);
            state.cached_bytes += capacity;
            state.cache.push_back(CachedCommit { buf, capacity });
        }
        state.durable = last;
        assert!(
            bytes <= state.in_flight_bytes,
            "{bytes} bytes were not in flight"
        );
        state.in_flight_bytes -= bytes;
        state.evict(self.cache_bytes_max.get());
        state.check_invariants();
        let ready: Vec<Waker> = state.drain_waiters(last);
        drop((stats, state));
        for owner in owners {
            owner.on_durable(last);
        }
        ready.into_iter().for_each(Waker::wake);
        self.progressed.notify_all();
    }

    /// Fails the journal because its disk has failed elsewhere, and ends the commit loop.
    pub fn abort(&self, reason: &str) {
        self.fail(reason);
        self.work.notify_all();
    }

    fn fail_with(&self, error: &io::Error) {
        self.fail(&format!("journal {}: {error}", self.ring.dir().display()));
    }

    fn fail(&self, reason: &str) {
        let mut state = self.state.borrow_mut();
        if state.failure.is_some() {
            return;
        }
        state.failure = Some(reason.to_string());
        let waiters: Vec<Waker> = state.waiters.drain(..).map(|(_, w)| w).collect();
        drop(state);
        self.ring.close();
        (self.on_failure.borrow())(reason);
        waiters.into_iter().for_each(Waker::wake);
        self.progressed.notify_all();
    }
}

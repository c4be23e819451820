//! The commits that a journal has in memory: open, sealed, in flight and cached.

use super::DurabilityListener;
use super::entry::{CommitHeader, HEADER_BYTES};
use super::group::PlacedCommit;
use millrace_rt::{self as rt, DirectBuf};
use millrace_types::JournalSequence;
use millrace_types::limits::{
    COMMIT_BYTES, COMMIT_BYTES_MIN, COMMIT_COPY_BYTES_MAX, COMMIT_GROUP_BYTES_MAX,
};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::Waker;

/// The commit to which entries are currently appended.
pub(super) struct OpenCommit {
    pub buf: DirectBuf,
    pub used_bytes: usize,
    pub hasher: crc32fast::Hasher,
    /// Notified when the commit is durable.
    pub listeners: Vec<Rc<dyn DurabilityListener>>,
}

/// A commit that accepts no more entries and has not been written yet.
pub(super) struct SealedCommit {
    pub sequence: JournalSequence,
    pub buf: DirectBuf,
    /// Memory of the whole buffer, including its unused end.
    pub capacity: usize,
    pub body_bytes: u32,
    pub body_crc: u32,
    pub listeners: Vec<Rc<dyn DurabilityListener>>,
}

/// The buffer of a durable commit.
#[derive(Clone)]
pub(super) struct CachedCommit {
    pub buf: Rc<DirectBuf>,
    pub capacity: usize,
}

#[derive(Default)]
pub(super) struct State {
    pub open: Option<OpenCommit>,
    /// Sequence of the open commit, or of the next one if none is open. Sequences start at 1.
    pub next: JournalSequence,
    pub sealed: VecDeque<SealedCommit>,
    /// Buffers of the commits in flight, oldest first.
    pub started: VecDeque<Rc<DirectBuf>>,
    /// The commits that recovery would have to rebuild from segments, oldest first.
    pub referenced: VecDeque<PlacedCommit>,
    /// Buffers of durable commits, oldest first: the shard's cache of recent records.
    pub cache: VecDeque<CachedCommit>,
    pub first_cached: JournalSequence,
    /// The total capacity of the cached buffers, plus `pinned_bytes`.
    pub cached_bytes: usize,
    /// Buffers at or below `written_back` that the logs on a stalled disk still need.
    pub pinned: BTreeMap<JournalSequence, CachedCommit>,
    pub pinned_bytes: usize,
    /// All commits up to this sequence are written back or pinned, so their buffers may be evicted.
    pub written_back: JournalSequence,
    /// All commits up to this sequence are flushed. Acknowledgements wait for it.
    pub durable: JournalSequence,
    /// Bytes of the groups in flight, including their copies for write-through.
    pub in_flight_bytes: usize,
    /// CRC of the last header. The next header repeats it, which chains the commits.
    pub previous_crc: u32,
    pub previous_header: Option<CommitHeader>,
    pub waiters: Vec<(JournalSequence, Waker)>,
    pub failure: Option<String>,
    /// A buffer for the next commit, left over from one that was copied to an exact-size buffer.
    pub spare: Option<DirectBuf>,
    /// Size of the next buffer: only slightly more than recent commits needed, because the cache keeps unused capacity in memory.
    pub buffer_bytes: usize,
    /// Entries were appended since the last idle marker (see `IDLE_MARKER_DELAY`).
    pub needs_idle_marker: bool,
}

impl State {
    pub fn new() -> State {
        State {
            next: JournalSequence::FIRST,
            first_cached: JournalSequence::FIRST,
            buffer_bytes: COMMIT_BYTES_MIN,
            ..State::default()
        }
    }

    /// Asserts that `written_back <= durable <= started < next`, and that the cache holds every durable commit from `first_cached` on.
    pub fn check_invariants(&self) {
        let (written_back, durable, next) = (self.written_back, self.durable, self.next);
        assert!(
            written_back <= durable,
            "written back up to {written_back}, durable only up to {durable}"
        );
        let started = durable + self.started.len() as u64;
        assert!(started < next, "started up to {started}, next is {next}");
        assert!(
            self.first_cached <= written_back + 1,
            "evicted a commit after {written_back}, which is not written back"
        );
        assert_eq!(
            self.first_cached + self.cache.len() as u64,
            durable + 1,
            "buffers of durable commits are missing"
        );
    }

    pub fn seal(&mut self) {
        let Some(mut open) = self.open.take() else {
            return;
        };
        let body_bytes = open.used_bytes - HEADER_BYTES;
        let padded = open.used_bytes.next_multiple_of(rt::BLOCK);
        open.buf[open.used_bytes..padded].fill(0);
        // Track the size of recent commits: grow at once, shrink slowly.
        let target_bytes = (padded + padded / 4).clamp(COMMIT_BYTES_MIN, COMMIT_BYTES);
        self.buffer_bytes = target_bytes
            .max(self.buffer_bytes - self.buffer_bytes / 8)
            .next_multiple_of(COMMIT_BYTES_MIN);
        let mut capacity = open.buf.len();
        let wasteful = capacity - padded > padded / 4;
        let buf = if padded <= COMMIT_COPY_BYTES_MAX && wasteful {
            let mut exact = DirectBuf::with_len(padded);
            exact.copy_from_slice(&open.buf[..padded]);
            capacity = padded;
            self.spare = Some(open.buf);
            exact
        } else {
            open.buf.truncate(padded);
            open.buf
        };
        self.sealed.push_back(SealedCommit {
            sequence: self.next,
            buf,
            capacity,
            body_bytes: body_bytes as u32,
            body_crc: open.hasher.finalize(),
            listeners: open.listeners,
        });
        self.next = self.next + 1;
    }

    /// Appended bytes that are not in any group yet.
    pub fn queued_bytes(&self) -> usize {
        let filling = self.open.as_ref().map_or(0, |f| f.used_bytes);
        filling + self.sealed.iter().map(|s| s.buf.len()).sum::<usize>()
    }

    pub fn take_group(&mut self) -> Vec<SealedCommit> {
        if self.failure.is_some() {
            return Vec::new();
        }
        self.seal();
        let mut group = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.sealed.front() {
            if !group.is_empty() && bytes + next.buf.len() > COMMIT_GROUP_BYTES_MAX {
                break;
            }
            bytes += next.buf.len();
            group.extend(self.sealed.pop_front());
        }
        self.in_flight_bytes += bytes;
        group
    }

    /// Requeues commits for which the ring had no room. They start the next group.
    pub fn requeue(&mut self, rest: VecDeque<SealedCommit>) {
        for sealed in rest.into_iter().rev() {
            self.in_flight_bytes -= sealed.buf.len();
            self.sealed.push_front(sealed);
        }
    }

    /// Pins the buffers of these durable commits, as far as they are still in memory, and no others.
    pub fn set_pinned(&mut self, sequences: impl Iterator<Item = JournalSequence>) {
        let find = |sequence: JournalSequence| {
            let commit = match sequence.0.checked_sub(self.first_cached.0) {
                Some(index) => self.cache.get(index as usize),
                None => self.pinned.get(&sequence),
            };
            Some((sequence, commit?.clone()))
        };
        let pinned: BTreeMap<_, _> = sequences.filter_map(find).collect();
        self.cached_bytes -= self.pinned_bytes;
        self.pinned_bytes = pinned.values().map(|commit| commit.capacity).sum();
        self.cached_bytes += self.pinned_bytes;
        self.pinned = pinned;
    }

    pub fn evict(&mut self, budget: usize) {
        while self.cached_bytes > budget && self.first_cached <= self.written_back {
            let Some(oldest) = self.cache.pop_front() else {
                break;
            };
            self.cached_bytes -= oldest.capacity;
            self.first_cached = self.first_cached + 1;
        }
    }

    pub fn drain_waiters(&mut self, durable: JournalSequence) -> Vec<Waker> {
        let is_durable = |waiter: &mut (JournalSequence, Waker)| waiter.0 <= durable;
        self.waiters
            .extract_if(.., is_durable)
            .map(|(_, w)| w)
            .collect()
    }
}

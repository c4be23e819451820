//! The files of one journal, which are zero-filled once and then reused in rotation.
//!
//! A file is reused only after `recycle` has declared all its commits unneeded.

mod erasure;
mod retention;

pub use retention::RETAINED_FILES_MAX;

use super::device::Device;
use super::file::JournalFile;
use super::flush_policy::FlushPolicy;
use super::inventory;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::fs::unless_missing;
use millrace_rt::{self as rt, Class, FlushMethod, Mono, Notify, ResourceShortage};
use millrace_types::JournalSequence;
use millrace_types::limits::COMMIT_BYTES;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// Appends may fill `1 / APPEND_SHARE_DIVISOR` of the last file before they have to wait. Waiting as soon as the second-to-last file is
/// full costs 9 % of the throughput with a thousand partitions.
const APPEND_SHARE_DIVISOR: u64 = 2;

#[derive(Clone, Debug)]
pub struct RingConfig {
    pub dir: PathBuf,
    /// Size of the first file: small, so that the first startup is quick.
    pub first_file_bytes: u64,
    pub file_bytes: u64,
    pub files_max: usize,
}

#[derive(Default)]
struct State {
    current: Option<Rc<JournalFile>>,
    position: u64,
    /// The size of the current file, or less to end the file early.
    current_end: u64,
    free: VecDeque<Rc<JournalFile>>,
    used: VecDeque<Rc<JournalFile>>,
    /// Full files that precede `used`, and are out of the rotation: see [`retention`].
    retained: Vec<Rc<JournalFile>>,
    /// Recycled files that become free once they are erased.
    erasing: VecDeque<Rc<JournalFile>>,
    next_number: u64,
    /// A commit is waiting for a file.
    is_starved: bool,
    /// When the current file came into use, and how long the previous one took to fill.
    current_since: Mono,
    fill_time: Duration,
}

pub struct Ring {
    pub(super) device_use: Device,
    config: RingConfig,
    flush_policy: Rc<RefCell<FlushPolicy>>,
    state: RefCell<State>,
    space_available: Notify,
    file_needed: Notify,
    /// Notified when a file is full, so that its records are written back.
    pub file_filled: Notify,
    closed: Cell<bool>,
    /// Files beyond `files_max`, for commits that have to be written before any file can be recycled.
    extra_files: Rc<Cell<usize>>,
    /// Whether the disk has room for more files than the necessary ones.
    may_grow: Cell<bool>,
    /// The resource shortage, if any, that failed the last attempt to add a file.
    shortage: Cell<Option<ResourceShortage>>,
}

/// While held, the ring may grow past its limit instead of waiting for a file to be recycled.
pub struct GrowthPermit {
    files: usize,
    total: Rc<Cell<usize>>,
}

impl Drop for GrowthPermit {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.files);
    }
}

impl RingConfig {
    /// At least four full commits fit in a regular file.
    fn commit_bytes(&self) -> usize {
        COMMIT_BYTES.min(self.file_bytes as usize / 4)
    }

    /// Whether the file has the regular size; the very first one is smaller.
    fn is_regular(&self, file: &JournalFile) -> bool {
        file.bytes >= self.file_bytes
    }
}

impl State {
    fn files(&self) -> impl Iterator<Item = &Rc<JournalFile>> {
        self.rotating_files().chain(&self.retained)
    }

    fn rotating_files(&self) -> impl Iterator<Item = &Rc<JournalFile>> {
        self.current
            .iter()
            .chain(&self.free)
            .chain(&self.used)
            .chain(&self.erasing)
    }

    /// Number of files that count towards `files_max`. The small first file does not: in rotation with the others it
    /// would be full almost at once.
    fn regular_files(&self, config: &RingConfig) -> usize {
        let files = self.rotating_files();
        files.filter(|f| config.is_regular(f)).count()
    }
}

impl Ring {
    /// Lets the ring grow for `bytes` of entries that must become durable before any file can be recycled.
    pub fn growth_permit(&self, bytes: u64) -> GrowthPermit {
        // Count from the current size: the ring may have grown for an earlier wait that then failed.
        let beyond = {
            let all = self.state.borrow().regular_files(&self.config);
            all.saturating_sub(self.config.files_max)
        };
        // Commits do not span files, so each file may leave as much unused as the largest commit takes.
        let files = beyond + 2 + 2 * (bytes / self.config.file_bytes) as usize;
        self.extra_files.set(self.extra_files.get() + files);
        self.file_needed.notify_all();
        GrowthPermit {
            files,
            total: self.extra_files.clone(),
        }
    }

    /// Creates the directory and the first, small file.
    pub async fn create(config: RingConfig) -> io::Result<Ring> {
        assert!(config.files_max >= 2 && config.first_file_bytes <= config.file_bytes);
        rt::fs::create_dir_all(&config.dir).await?;
        let path = file_path(&config.dir, 0);
        let bytes = config.first_file_bytes;
        let flush_policy = Rc::new(RefCell::new(FlushPolicy::new(FlushMethod::pinned())));
        let first =
            Rc::new(JournalFile::create(&path, 0, bytes, flush_policy.clone(), |_| true).await?);

        Ok(Ring {
            device_use: Device::new(config.commit_bytes()),
            config,
            flush_policy,
            state: RefCell::new(State {
                free: VecDeque::from([first]),
                next_number: 1,
                current_since: rt::now(),
                ..State::default()
            }),
            space_available: Notify::new(),
            file_needed: Notify::new(),
            file_filled: Notify::new(),
            closed: Cell::new(false),
            extra_files: Rc::new(Cell::new(0)),
            may_grow: Cell::new(true),
            shortage: Cell::new(None),
        })
    }

    /// Reuses an obsolete journal file of an earlier run instead of zero-filling a new one. Returns false if its size differs or the ring
    /// has enough files; the caller then deletes it. The file's size must be durable.
    pub async fn adopt(&self, old: &Path) -> io::Result<bool> {
        let mut adopted = JournalFile::open(old, false, self.flush_policy.clone()).await?;
        let number = {
            let mut state = self.state.borrow_mut();
            let all = state.regular_files(&self.config);
            if adopted.bytes != self.config.file_bytes || all >= self.config.files_max {
                return Ok(false);
            }
            state.next_number += 1;
            state.next_number - 1
        };
        // The first commit's flush must not wait for writes that a killed run has left unflushed.
        adopted.file.sync().await?;
        adopted.written_end.set(adopted.bytes);
        adopted.number = number;
        adopted.path = file_path(&self.config.dir, number);
        rt::fs::rename(old, &adopted.path).await?;
        rt::fs::sync_dir(&self.config.dir).await?;
        inventory::add(&adopted.path, adopted.bytes).await?;
        self.state.borrow_mut().free.push_back(Rc::new(adopted));
        self.space_available.notify_all();
        Ok(true)
    }

    /// The resource shortage that keeps the ring from adding a file.
    pub fn shortage(&self) -> Option<ResourceShortage> {
        self.shortage.get()
    }

    /// Whether a commit waits for a file that the ring cannot add.
    pub fn is_blocked(&self) -> bool {
        self.shortage().is_some() && self.state.borrow().is_starved
    }

    /// Small commits that were flushed on their own, by method.
    pub fn small_commits(&self) -> [(FlushMethod, u64); 2] {
        self.flush_policy.borrow().commits()
    }

    pub fn dir(&self) -> &Path {
        &self.config.dir
    }

    /// The path of one of the ring's files.
    pub fn any_path(&self) -> Option<PathBuf> {
        let state = self.state.borrow();
        let mut files = state.files();
        files.next().map(|file| file.path.clone())
    }

    /// The device of the ring's files.
    pub fn device(&self) -> Option<u64> {
        let state = self.state.borrow();
        let mut files = state.files();
        files.next().map(|file| file.file.device())
    }

    /// Size at which a commit is sealed.
    pub fn commit_bytes(&self) -> usize {
        self.config.commit_bytes()
    }

    /// Largest commit that fits any regular file.
    pub fn commit_bytes_max(&self) -> usize {
        self.config.file_bytes as usize
    }

    /// Assigns a file and position to commit `sequence` of `bytes`, waiting while no file is free. The caller must not hold commits that
    /// are placed but unwritten: no file can be recycled before they are written.
    pub async fn place(
        &self,
        sequence: JournalSequence,
        bytes: u64,
    ) -> io::Result<(Rc<JournalFile>, u64)> {
        loop {
            if self.closed.get() {
                return Err(io::Error::other("the journal ring could not be extended"));
            }
            if let Some(place) = self.try_place(sequence, bytes) {
                return Ok(place);
            }
            self.state.borrow_mut().is_starved = true;
            self.file_needed.notify_all();
            self.space_available.notified().await;
        }
    }

    /// Like `place`, but returns `None` instead of waiting.
    pub fn try_place(
        &self,
        sequence: JournalSequence,
        bytes: u64,
    ) -> Option<(Rc<JournalFile>, u64)> {
        assert!(bytes <= self.config.file_bytes);
        assert!(
            bytes.is_multiple_of(rt::BLOCK as u64),
            "a slot of {bytes} bytes"
        );
        let mut state = self.state.borrow_mut();
        let position = state.position;
        if let Some(current) = state.current.clone() {
            let last = current.last_sequence.get();
            // A digest has the sequence of its last commit.
            assert!(last <= sequence, "commit {sequence} after {last}");
            if position + bytes <= state.current_end {
                current.last_sequence.set(sequence);
                state.position += bytes;
                return Some((current, position));
            }
            let now = rt::now();
            state.fill_time = now - state.current_since;
            state.current_since = now;
            current.written_end.update(|end| end.max(position));
            state.used.push_back(current);
            state.current = None;
            self.file_filled.notify_all();
        }
        let fits = state.free.iter().position(|f| f.bytes >= bytes)?;
        let next = state.free.remove(fits)?;
        next.last_sequence.set(sequence);
        state.current = Some(next.clone());
        (state.position, state.current_end) = (bytes, next.bytes);
        state.is_starved = false;
        self.file_needed.notify_all();
        Some((next, 0))
    }

    /// Whether appends should wait for a file to be recycled: the ring is at its file limit, no file is free, and appends have used their
    /// share of the last file, counting the `backlog` bytes that are not in any file yet. The rest of that file is reserved for commits
    /// that recycling depends on.
    pub fn is_full(&self, backlog: usize) -> bool {
        if InjectedBug::AppendsUseExtraFiles.is_active() {
            return false;
        }
        let state = self.state.borrow();
        let filled = state.position + backlog as u64;
        let is_filled = |last: &Rc<JournalFile>| filled >= last.bytes / APPEND_SHARE_DIVISOR;
        // Retained files do not return, so the others are all there is if the disk has no room for more.
        let is_at_limit = || {
            state.regular_files(&self.config) >= self.config.files_max
                || (!self.may_grow.get() && !state.retained.is_empty())
        };
        state.free.is_empty() && is_at_limit() && state.current.as_ref().is_none_or(is_filled)
    }

    /// How long the last full file took to fill; `None` if no other file is ready, which makes writeback urgent.
    pub fn fill_time(&self) -> Option<Duration> {
        let state = self.state.borrow();
        (!state.free.is_empty() && !state.is_starved).then_some(state.fill_time)
    }

    /// Highest sequence in the oldest full file, which has to be written back next.
    pub fn oldest_full(&self) -> Option<JournalSequence> {
        self.state
            .borrow()
            .used
            .front()
            .map(|f| f.last_sequence.get())
    }

    /// Recycles every full file whose commits are all at or below `sequence`.
    pub fn recycle(&self, sequence: JournalSequence) {
        let mut state = self.state.borrow_mut();
        let is_due = |file: &Rc<JournalFile>| file.last_sequence.get() <= sequence;
        let due = state.retained.partition_point(is_due);
        let released: Vec<_> = state.retained.drain(..due).collect();
        for file in released.into_iter().rev() {
            state.used.push_front(file);
        }
        while state.used.front().is_some_and(is_due) {
            let regular = state.regular_files(&self.config);
            let file = state.used.pop_front().expect("the queue is not empty");
            let is_surplus = if self.config.is_regular(&file) {
                regular > self.config.files_max
            } else {
                regular >= self.config.files_max || !state.free.is_empty()
            };
            if is_surplus {
                // A surplus file, or the small first one. It is closed on drop.
                rt::spawn(Class::Background, remove(file));
            } else if file.needs_erasure.get() {
                state.erasing.push_back(file);
            } else {
                state.free.push_back(file);
            }
        }
        drop(state);
        self.space_available.notify_all();
    }

    /// Size of all files.
    pub fn bytes(&self) -> u64 {
        self.state.borrow().files().map(|f| f.bytes).sum()
    }

    /// Bytes of commits in files that are neither recycled nor retained.
    pub fn used_bytes(&self) -> u64 {
        let state = self.state.borrow();
        let current = state.current.as_ref().map_or(0, |_| state.position);
        state.used.iter().map(|f| f.bytes).sum::<u64>() + current
    }

    /// Sets whether the disk has room for the ring to grow.
    pub fn allow_growth(&self, allowed: bool) {
        if allowed && !self.may_grow.get() {
            self.file_needed.notify_all();
        }
        self.may_grow.set(allowed);
    }

    /// Keeps one zero-filled file ready as long as the ring may grow. Runs until `close`.
    pub async fn run_filler(self: Rc<Self>) {
        loop {
            if self.closed.get() {
                return;
            }
            let number = {
                let mut state = self.state.borrow_mut();
                let regular = |f: &Rc<JournalFile>| self.config.is_regular(f);
                // An erasure rotates the files of an idle ring, which is no reason to grow.
                let returning = state
                    .used
                    .iter()
                    .filter(|f| f.needs_erasure.get() && !state.is_starved);
                let ready = state
                    .free
                    .iter()
                    .chain(&state.erasing)
                    .chain(returning)
                    .any(regular);
                let all = state.regular_files(&self.config);
                let extra = if state.is_starved {
                    self.extra_files.get()
                } else {
                    0
                };
                let has_no_regular_file = !state.used.iter().chain(&state.current).any(regular);
                // On a full disk, add a file only if commits in progress cannot finish without it.
                let may_add =
                    self.may_grow.get() || (state.is_starved && (extra > 0 || has_no_regular_file));
                (!ready && may_add && all < self.config.files_max + extra).then(|| {
                    state.next_number += 1;
                    state.next_number - 1
                })
            };
            let Some(number) = number else {
                self.file_needed.notified().await;
                continue;
            };
            let path = file_path(&self.config.dir, number);
            let hurry = |bytes| self.on_zeroed(bytes);
            let bytes = self.config.file_bytes;
            match JournalFile::create(&path, number, bytes, self.flush_policy.clone(), hurry).await
            {
                Ok(file) => {
                    self.shortage.set(None);
                    let mut state = self.state.borrow_mut();
                    // Remove the small first file: it would take the place of a larger one.
                    while let Some(at) = state.free.iter().position(|f| f.bytes < bytes) {
                        let small = state.free.remove(at).expect("the index is in range");
                        rt::spawn(Class::Background, remove(small));
                    }
                    state.free.push_back(Rc::new(file));
                }
                Err(error) => {
                    let shortage = ResourceShortage::of(&error);
                    let has_changed = self.shortage.replace(shortage) != shortage;
                    if has_changed || shortage.is_none() {
                        tracing::error!(path = %path.display(), %error, "cannot extend the journal; retrying every second");
                    }
                    // A partially filled file takes space that writeback may need.
                    self.remove_partial(&path).await;
                    let stuck = {
                        let state = self.state.borrow();
                        state.free.is_empty()
                            && state.used.is_empty()
                            && state.retained.is_empty()
                            && state.erasing.is_empty()
                            && state.is_starved
                    };
                    if stuck && shortage.is_none() {
                        self.closed.set(true);
                    } else {
                        rt::sleep(Duration::from_secs(1)).await;
                    }
                }
            }
            self.space_available.notify_all();
        }
    }

    /// Counts a write of zeros, and returns whether the next one is urgent.
    fn on_zeroed(&self, bytes: usize) -> bool {
        self.device_use.record_write(bytes);
        self.state.borrow().is_starved || self.closed.get()
    }

    async fn remove_partial(&self, path: &Path) {
        if let Err(error) = unless_missing(inventory::remove(path, self.config.file_bytes).await) {
            tracing::warn!(path = %path.display(), %error, "cannot remove a partially created journal file");
        }
    }

    pub fn start_filler(self: &Rc<Self>) {
        rt::spawn(Class::Background, self.clone().run_filler());
    }

    pub fn close(&self) {
        self.closed.set(true);
        self.file_needed.notify_all();
        self.space_available.notify_all();
    }
}

async fn remove(file: Rc<JournalFile>) {
    if let Err(error) = inventory::remove(&file.path, file.bytes).await {
        tracing::warn!(path = %file.path.display(), %error, "cannot remove a spare journal file");
    }
}

pub(super) fn file_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:06}.journal"))
}

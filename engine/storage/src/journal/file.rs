//! One file of a journal: its lock, its descriptors, and durable writes of small commits.

use super::flush_policy::FlushPolicy;
use millrace_base::unreadable::name_file;
use millrace_rt::{self as rt, DirectBuf, File, FlushMethod, OpenOptions, ResourceShortage};
use millrace_types::JournalSequence;
use millrace_types::limits::IO_BYTES_MAX;
use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// Pause after each zeroed MiB while no commit waits for the file, to keep journal flushes short.
const FILL_PAUSE: Duration = Duration::from_millis(2);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);
const LOCK_RETRIES: usize = 1_500;

pub struct JournalFile {
    pub path: PathBuf,
    /// The number in the file's name.
    pub(super) number: u64,
    pub file: File,
    /// A second descriptor, with `O_DSYNC`.
    dsync: File,
    flush_policy: Rc<RefCell<FlushPolicy>>,
    pub bytes: u64,
    pub(super) last_sequence: Cell<JournalSequence>,
    /// The file is zero from this position on.
    pub(super) written_end: Cell<u64>,
    /// The file has to be erased when it is recycled, or while it is free.
    pub(super) needs_erasure: Cell<bool>,
    /// Why a flush of commits has failed.
    flush_failure: OnceCell<String>,
}

impl JournalFile {
    /// Creates a file full of zeros, so that later writes need no file-system metadata.
    pub(super) async fn create(
        path: &Path,
        number: u64,
        bytes: u64,
        flush_policy: Rc<RefCell<FlushPolicy>>,
        hurry: impl Fn(usize) -> bool,
    ) -> io::Result<JournalFile> {
        let mut created = JournalFile::open(path, true, flush_policy).await?;
        fill_with_zeros(&created.file, path, bytes, hurry).await?;
        super::inventory::add(path, bytes).await?;
        (created.number, created.bytes) = (number, bytes);
        Ok(created)
    }

    /// Opens and locks a file. This waits for the I/O of a killed process, whose descriptors hold the lock until the kernel has
    /// completed it.
    pub(super) async fn open(
        path: &Path,
        create: bool,
        flush_policy: Rc<RefCell<FlushPolicy>>,
    ) -> io::Result<JournalFile> {
        let file = open_with_lock(path, create, false).await?;
        let options = OpenOptions::new().read(true).write(true).direct_sync(true);
        let dsync = File::open(path, options).await?;
        file.extend_lock_to(&dsync)?;
        Ok(JournalFile {
            path: path.to_owned(),
            number: 0,
            bytes: file.size().await?,
            file,
            dsync,
            flush_policy,
            last_sequence: Cell::new(JournalSequence::NONE),
            written_end: Cell::new(0),
            needs_erasure: Cell::new(false),
            flush_failure: OnceCell::new(),
        })
    }

    /// Durably overwrites all commits with zeros.
    pub(super) async fn erase(&self, hurry: impl Fn(usize) -> bool) -> io::Result<()> {
        write_zeros(&self.file, self.written_end.get(), hurry).await?;
        self.written_end.set(0);
        self.needs_erasure.set(false);
        Ok(())
    }

    /// Writes a small commit durably. Other writes to the file may stay unflushed.
    pub(super) async fn write_durably(&self, buf: Rc<DirectBuf>, position: u64) -> io::Result<()> {
        let bytes = buf.len();
        let method = self.flush_policy.borrow().method(bytes);
        let started = rt::now();
        let written = match method {
            FlushMethod::Fdatasync => self.file.write_synced(buf, position).await,
            FlushMethod::Dsync => self.dsync.write_at(buf, position).await,
        };
        written.inspect_err(|error| {
            // That write is retried.
            if ResourceShortage::of(error) != Some(ResourceShortage::Memory) {
                self.record_failure(error);
            }
        })?;
        let now = rt::now();
        let mut policy = self.flush_policy.borrow_mut();
        policy.record(method, bytes, now - started, now);
        Ok(())
    }

    /// Flushes the commits that have been written.
    pub(super) async fn flush(&self) -> io::Result<()> {
        let flushed = self.file.sync().await;
        flushed.inspect_err(|error| self.record_failure(error))?;
        self.check_flushes()
    }

    fn record_failure(&self, error: &io::Error) {
        self.flush_failure.get_or_init(|| error.to_string());
    }

    /// Fails if any flush has. A failed flush may drop the writes of a concurrent one, which still reports success.
    pub(super) fn check_flushes(&self) -> io::Result<()> {
        match self.flush_failure.get() {
            None => Ok(()),
            Some(cause) => Err(io::Error::other(cause.clone())),
        }
    }
}

/// Opens a file of an earlier run for recovery, with a lock that the shards of this run share.
pub async fn open_to_recover(path: &Path) -> io::Result<File> {
    open_with_lock(path, false, true)
        .await
        .map_err(|error| name_file(path, error))
}

async fn open_with_lock(path: &Path, create: bool, shared: bool) -> io::Result<File> {
    let options = OpenOptions::new().read(true).write(true).create(create);
    let file = File::open(path, options).await?;
    for _ in 0..LOCK_RETRIES {
        let locked = if shared {
            file.try_lock_shared().await?
        } else {
            file.try_lock().await?
        };
        if locked {
            return Ok(file);
        }
        rt::sleep(LOCK_RETRY_INTERVAL).await;
    }
    Err(io::Error::new(
        io::ErrorKind::WouldBlock,
        format!(
            "{} is locked by another process: stop that broker first",
            path.display()
        ),
    ))
}

async fn fill_with_zeros(
    file: &File,
    path: &Path,
    bytes: u64,
    hurry: impl Fn(usize) -> bool,
) -> io::Result<()> {
    match file.allocate(bytes).await {
        // Writing the zeros also allocates the blocks, only less contiguously.
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
            file.truncate(bytes).await?;
        }
        allocated => allocated?,
    }
    write_zeros(file, bytes, hurry).await?;
    // Make the directory entry durable too: flushing a commit covers only the file's data.
    if let Some(dir) = path.parent() {
        rt::fs::sync_dir(dir).await?;
    }
    Ok(())
}

/// Zeroes the first `bytes`, which are whole blocks, and flushes them. `hurry` gets the size of each write, and decides on a pause.
async fn write_zeros(file: &File, bytes: u64, hurry: impl Fn(usize) -> bool) -> io::Result<()> {
    let zeros_up_to = |bytes: u64| Rc::new(DirectBuf::zeroed(IO_BYTES_MAX.min(bytes as usize)));
    let (mut zeros, mut position) = (zeros_up_to(bytes), 0);
    while position < bytes {
        if bytes - position < zeros.len() as u64 {
            zeros = zeros_up_to(bytes - position);
        }
        file.write_at(zeros.clone(), position).await?;
        position += zeros.len() as u64;
        if !hurry(zeros.len()) {
            rt::sleep(FILL_PAUSE).await;
        }
    }
    file.sync().await
}

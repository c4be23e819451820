//! Aligned buffers and concurrent direct writes, with the kernel's native asynchronous I/O.

use crate::error::PerfError;
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::rc::Rc;

const HUGE_PAGE_BYTES: usize = 2 << 20;
const WRITES_IN_FLIGHT_MAX: usize = 16;
const IOCB_CMD_PWRITE: u16 = 1;
const IOCB_FLAG_RESFD: u32 = 1;

/// Creates a direct I/O file with the additional open `flags`, and unlinks it so that Ctrl-C leaves nothing behind.
pub fn unlinked_file(dir: &Path, flags: i32) -> io::Result<File> {
    let path = dir.join(format!(
        ".millrace-perf-{:x}",
        RandomState::new().hash_one(())
    ));
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .custom_flags(flags)
        .open(&path)?;
    std::fs::remove_file(&path)?;
    // SAFETY: the descriptor is open. F_SETFL leaves O_DSYNC alone.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_DIRECT) } != 0 {
        let error = io::Error::last_os_error();
        if !matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) {
            return Err(error);
        }
        eprintln!(
            "{} has no direct I/O: measuring buffered writes",
            dir.display()
        );
    }
    Ok(file)
}

/// Incompressible bytes for direct I/O. They are in huge pages where available, like the broker's buffers.
pub struct AlignedBytes {
    storage: Vec<u8>,
    range: Range<usize>,
}

impl AlignedBytes {
    pub fn new(length: usize) -> AlignedBytes {
        let mut storage: Vec<u8> = Vec::with_capacity(length + HUGE_PAGE_BYTES);
        let start = storage.as_ptr().align_offset(HUGE_PAGE_BYTES);
        // SAFETY: the range is within the allocation, and the advice changes no contents.
        unsafe {
            libc::madvise(
                storage.as_mut_ptr().add(start).cast(),
                length,
                libc::MADV_HUGEPAGE,
            )
        };
        storage.resize(start, 0);
        let mut state = 0x2545_f491_4f6c_dd1d_u64;
        for filled in (0..length).step_by(8) {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            storage.extend_from_slice(&state.to_le_bytes()[..(length - filled).min(8)]);
        }
        AlignedBytes {
            storage,
            range: start..start + length,
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.storage[self.range.clone()]
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.storage[self.range.clone()]
    }
}

/// `struct iocb` of linux/aio_abi.h.
#[repr(C)]
#[derive(Default)]
struct ControlBlock {
    data: u64,
    key: u32,
    rw_flags: i32,
    opcode: u16,
    priority: i16,
    file: u32,
    buffer: u64,
    length: u64,
    offset: i64,
    reserved: u64,
    flags: u32,
    event_file: u32,
}

/// `struct io_event` of linux/aio_abi.h.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Event {
    data: u64,
    block: u64,
    result: i64,
    result2: i64,
}

struct PendingWrite {
    _buffer: Rc<AlignedBytes>,
    bytes: usize,
    is_done: bool,
}

/// Writes to one file concurrently. A write counts as completed only after all earlier ones.
pub struct DirectWriter {
    context: libc::c_ulong,
    file: File,
    completions: File,
    pending: VecDeque<PendingWrite>,
    completed: u64,
}

impl DirectWriter {
    pub fn new(file: File) -> Result<DirectWriter, PerfError> {
        // SAFETY: no pointers are passed.
        let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
        if fd < 0 {
            return Err(PerfError::io("eventfd")(io::Error::last_os_error()));
        }
        // SAFETY: the descriptor is new and has no other owner.
        let completions = unsafe { File::from_raw_fd(fd) };
        let mut context: libc::c_ulong = 0;
        // SAFETY: `context` is zero, as required, and outlives the call.
        if unsafe { libc::syscall(libc::SYS_io_setup, WRITES_IN_FLIGHT_MAX, &mut context) } < 0 {
            return Err(PerfError::io("io_setup")(io::Error::last_os_error()));
        }
        Ok(DirectWriter {
            context,
            file,
            completions,
            pending: VecDeque::new(),
            completed: 0,
        })
    }

    /// An eventfd that is readable while there are writes to [`reap`](Self::reap).
    pub fn completions(&self) -> &File {
        &self.completions
    }

    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    pub fn submitted(&self) -> u64 {
        self.completed + self.pending.len() as u64
    }

    pub fn completed(&self) -> u64 {
        self.completed
    }

    /// Starts to write `range` of `buffer` at `offset`.
    pub fn submit(
        &mut self,
        buffer: Rc<AlignedBytes>,
        range: Range<usize>,
        offset: u64,
    ) -> Result<(), PerfError> {
        assert!(self.in_flight() < WRITES_IN_FLIGHT_MAX);
        let bytes = range.len();
        let mut block = ControlBlock {
            data: self.submitted(),
            opcode: IOCB_CMD_PWRITE,
            file: self.file.as_raw_fd() as u32,
            buffer: buffer.bytes()[range].as_ptr() as u64,
            length: bytes as u64,
            offset: offset as i64,
            flags: IOCB_FLAG_RESFD,
            event_file: self.completions.as_raw_fd() as u32,
            ..ControlBlock::default()
        };
        let blocks = [std::ptr::from_mut(&mut block)];
        // SAFETY: the kernel copies the control block, and `pending` keeps the buffer until the write has completed.
        if unsafe {
            libc::syscall(
                libc::SYS_io_submit,
                self.context,
                blocks.len(),
                blocks.as_ptr(),
            )
        } != 1
        {
            return Err(PerfError::io("io_submit")(io::Error::last_os_error()));
        }
        self.pending.push_back(PendingWrite {
            _buffer: buffer,
            bytes,
            is_done: false,
        });
        Ok(())
    }

    /// Collects the finished writes. With `wait`, blocks until there is one or a signal arrives.
    pub fn reap(&mut self, wait: bool) -> Result<(), PerfError> {
        match self.completions.read_exact(&mut [0; 8]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            result => result.map_err(PerfError::io("eventfd"))?,
        }
        let mut events = [Event::default(); WRITES_IN_FLIGHT_MAX];
        // SAFETY: `events` has room for as many events as are requested.
        let count = unsafe {
            libc::syscall(
                libc::SYS_io_getevents,
                self.context,
                usize::from(wait),
                events.len(),
                events.as_mut_ptr(),
                std::ptr::null::<libc::timespec>(),
            )
        };
        let count = match usize::try_from(count).map_err(|_| io::Error::last_os_error()) {
            Err(error) if error.kind() == ErrorKind::Interrupted => 0,
            count => count.map_err(PerfError::io("io_getevents"))?,
        };
        for event in &events[..count] {
            let write = &mut self.pending[(event.data - self.completed) as usize];
            if event.result != write.bytes as i64 {
                let error = match event.result {
                    code @ ..0 => io::Error::from_raw_os_error(-code as i32),
                    bytes => io::Error::other(format!("{bytes} of {} bytes written", write.bytes)),
                };
                return Err(PerfError::io("direct write")(error));
            }
            write.is_done = true;
        }
        while self.pending.front().is_some_and(|write| write.is_done) {
            self.pending.pop_front();
            self.completed += 1;
        }
        Ok(())
    }
}

impl Drop for DirectWriter {
    fn drop(&mut self) {
        // SAFETY: the context is not used again. The call waits for writes in flight, whose buffers are dropped afterwards.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.context) };
    }
}

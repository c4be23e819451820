//! The log of the minimal durable server: one checksum, one copy and one durable write for each byte. The log is never read.

use crate::direct_io::{self, AlignedBytes, DirectWriter};
use crate::error::PerfError;
use millrace_records::crc32c;
use millrace_types::limits::BLOCK_BYTES;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

const COMMIT_BYTES_MAX: usize = 4 << 20;
/// A commit of this size starts without waiting for the other readable connections, to keep the disk busy.
const COMMIT_BYTES: usize = 1 << 20;
/// Keeps the commits in flight from overlapping when the log wraps around.
const LOG_BYTES_MIN: u64 = 64 << 20;

#[derive(Clone, Copy)]
pub struct LogConfig {
    pub bytes: u64,
    /// Whether the blocks are written beforehand, or only allocated.
    pub is_recycled: bool,
    pub commits_in_flight: usize,
}

/// An allocated file with `O_DSYNC`.
pub struct LogFile {
    file: File,
    config: LogConfig,
}

impl LogFile {
    pub fn create(dir: &Path, config: LogConfig) -> Result<LogFile, PerfError> {
        let bytes = config.bytes;
        if bytes < LOG_BYTES_MIN {
            return Err(PerfError::Usage(format!(
                "--log-bytes is {bytes}, but must be at least {}MiB",
                LOG_BYTES_MIN >> 20
            )));
        }
        let what = format!("cannot create a log of {bytes} bytes in {}", dir.display());
        let file = allocate(dir, config).map_err(PerfError::io(what))?;
        Ok(LogFile { file, config })
    }
}

fn allocate(dir: &Path, config: LogConfig) -> io::Result<File> {
    let file = direct_io::unlinked_file(dir, libc::O_DSYNC)?;
    let bytes = i64::try_from(config.bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
    // SAFETY: the descriptor is open.
    if unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, bytes) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if config.is_recycled {
        let filler = AlignedBytes::new(COMMIT_BYTES_MAX);
        for offset in (0..config.bytes).step_by(COMMIT_BYTES_MAX) {
            file.write_all_at(filler.bytes(), offset)?;
        }
    }
    file.sync_all()?;
    Ok(file)
}

pub(super) struct DurableLog {
    config: LogConfig,
    writer: DirectWriter,
    /// Used in turn: one for each commit in flight, and one for the open commit.
    buffers: Vec<Rc<AlignedBytes>>,
    open_bytes: usize,
    offset: u64,
    failure: Option<PerfError>,
}

impl DurableLog {
    pub fn new(LogFile { file, config }: LogFile) -> Result<DurableLog, PerfError> {
        let buffers = (0..=config.commits_in_flight).map(|_| AlignedBytes::new(COMMIT_BYTES_MAX));
        Ok(DurableLog {
            config,
            writer: DirectWriter::new(file)?,
            buffers: buffers.map(Rc::new).collect(),
            open_bytes: 0,
            offset: 0,
            failure: None,
        })
    }

    /// Readable when [`reap`](Self::reap) is due.
    pub fn completions(&self) -> &File {
        self.writer.completions()
    }

    pub fn reap(&mut self) -> Result<(), PerfError> {
        self.writer.reap(false)
    }

    /// The number of commits that hold everything appended so far.
    pub fn appended_commits(&self) -> u64 {
        self.writer.submitted() + u64::from(self.open_bytes > 0)
    }

    pub fn durable_commits(&self) -> u64 {
        self.writer.completed()
    }

    /// Blocks while all buffers are full. A disk error concerns all connections, so the next [`commit`](Self::commit) returns it.
    pub fn append(&mut self, request: &[u8]) {
        std::hint::black_box(crc32c(request));
        if self.failure.is_none() {
            self.failure = self.copy(request).err();
        }
    }

    fn copy(&mut self, mut rest: &[u8]) -> Result<(), PerfError> {
        while !rest.is_empty() {
            let start = self.open_bytes;
            if start == COMMIT_BYTES_MAX && !self.has_free_slot() {
                self.writer.reap(true)?;
            }
            let bytes = rest.len().min(COMMIT_BYTES_MAX - start);
            let open = Rc::get_mut(self.open_buffer()).expect("the open commit is not in flight");
            open.bytes_mut()[start..start + bytes].copy_from_slice(&rest[..bytes]);
            rest = &rest[bytes..];
            self.open_bytes += bytes;
            if self.open_bytes >= COMMIT_BYTES {
                self.commit()?;
            }
        }
        Ok(())
    }

    /// Starts to write the open commit, unless too many are in flight.
    pub fn commit(&mut self) -> Result<(), PerfError> {
        self.failure.take().map_or(Ok(()), Err)?;
        if self.open_bytes == 0 || !self.has_free_slot() {
            return Ok(());
        }
        let bytes = self.open_bytes.next_multiple_of(BLOCK_BYTES);
        if self.offset + bytes as u64 > self.config.bytes {
            self.offset = 0;
        }
        let buffer = self.open_buffer().clone();
        self.writer.submit(buffer, 0..bytes, self.offset)?;
        self.offset += bytes as u64;
        self.open_bytes = 0;
        Ok(())
    }

    fn has_free_slot(&self) -> bool {
        self.writer.in_flight() < self.config.commits_in_flight
    }

    fn open_buffer(&mut self) -> &mut Rc<AlignedBytes> {
        let index = self.writer.submitted() as usize % self.buffers.len();
        &mut self.buffers[index]
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Beside the test binary, because the temporary directory may not support direct I/O.
    pub fn log_file(commits_in_flight: usize) -> LogFile {
        let config = LogConfig {
            bytes: LOG_BYTES_MIN,
            is_recycled: false,
            commits_in_flight,
        };
        LogFile::create(std::env::current_exe().unwrap().parent().unwrap(), config).unwrap()
    }

    #[test]
    fn request_larger_than_all_buffers_reaches_the_file() {
        let created = log_file(1);
        let file = created.file.try_clone().unwrap();
        let mut log = DurableLog::new(created).unwrap();
        let request = b"0123456".repeat(COMMIT_BYTES_MAX / 3);
        log.append(&request);
        assert_eq!(log.appended_commits(), 3);
        while log.durable_commits() < 3 {
            log.commit().unwrap();
            log.writer.reap(true).unwrap();
        }
        let mut read = AlignedBytes::new(request.len().next_multiple_of(BLOCK_BYTES));
        file.read_exact_at(read.bytes_mut(), 0).unwrap();
        assert!(read.bytes().starts_with(&request));
    }
}

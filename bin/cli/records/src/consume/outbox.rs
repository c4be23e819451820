//! Writes formatted records to standard output without blocking, and tracks which of them are complete.
//!
//! A group member has to send heartbeats and rebalance while nobody reads its output. `O_NONBLOCK` would affect other processes that
//! share the pipe or terminal, so this polls first and then writes no more than a writable pipe is sure to accept.

use millrace_formats::record::Format;
use millrace_wire::record::Record;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

/// The outbox holds this much, plus one record.
const QUEUED_BYTES_MAX: usize = 32 << 20;
const WAIT_MS: i32 = 100;

#[derive(Clone, Copy)]
pub struct Queued {
    pub partition: i32,
    pub offset: i64,
    pub value_bytes: usize,
    /// The record's range in the buffer.
    start: usize,
    end: usize,
}

pub struct Outbox {
    file: File,
    write_bytes_max: usize,
    buffer: Vec<u8>,
    written: usize,
    records: VecDeque<Queued>,
}

impl Outbox {
    pub fn new(file: File) -> io::Result<Outbox> {
        let write_bytes_max = if file.metadata()?.is_file() {
            QUEUED_BYTES_MAX
        } else {
            libc::PIPE_BUF
        };
        Ok(Outbox {
            file,
            write_bytes_max,
            buffer: Vec::new(),
            written: 0,
            records: VecDeque::new(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.buffer.len() + self.records.len() * size_of::<Queued>() >= QUEUED_BYTES_MAX
    }

    pub fn push(
        &mut self,
        format: &Format,
        topic: &str,
        partition: i32,
        record: &Record,
    ) -> io::Result<()> {
        if self.is_empty() {
            self.buffer.clear();
            self.written = 0;
        }
        let start = self.buffer.len();
        format.write(&mut self.buffer, topic, partition, record)?;
        let value_bytes = record.value.as_ref().map_or(0, |value| value.len());
        self.records.push_back(Queued {
            partition,
            offset: record.offset,
            value_bytes,
            start,
            end: self.buffer.len(),
        });
        Ok(())
    }

    /// Drops the queued records, except one that is partly written. Returns that one.
    pub fn discard(&mut self) -> Option<Queued> {
        self.records.retain(|record| record.start < self.written);
        self.records.front().copied()
    }

    /// Writes once, and reports each record that this completes. Returns false if the output stayed blocked for a moment.
    pub fn write(&mut self, mut on_written: impl FnMut(Queued)) -> io::Result<bool> {
        assert!(!self.is_empty());
        match self.write_if_ready() {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock
                ) =>
            {
                return Ok(false);
            }
            bytes => self.written += bytes?,
        }
        let complete = self
            .records
            .partition_point(|record| record.end <= self.written);
        self.records.drain(..complete).for_each(&mut on_written);
        Ok(true)
    }

    fn write_if_ready(&mut self) -> io::Result<usize> {
        let mut wanted = libc::pollfd {
            fd: self.file.as_raw_fd(),
            events: libc::POLLOUT,
            revents: 0,
        };
        // SAFETY: `wanted` is one valid entry, and lives through the call.
        match unsafe { libc::poll(&mut wanted, 1, WAIT_MS) } {
            ..0 => return Err(io::Error::last_os_error()),
            0 => return Err(io::ErrorKind::WouldBlock.into()),
            1.. => {}
        }
        // Ends between two records if possible.
        let limit = self.written + self.write_bytes_max;
        let fitting = self.records.partition_point(|record| record.end <= limit);
        let end = fitting
            .checked_sub(1)
            .map_or(limit, |last| self.records[last].end);
        self.file.write(&self.buffer[self.written..end])
    }
}

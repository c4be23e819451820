//! Throttles a compaction's I/O, and cancels it at its next read or write once the shard stops or the partition is deleted.

use crate::log::status::LogStatus;
use crate::rt::{self, Permit, Semaphore};
use std::cell::Cell;
use std::io;
use std::time::Duration;

pub struct CompactionThrottle<'a> {
    /// Bytes read plus bytes written; `u64::MAX` for no limit.
    bytes_per_second: u64,
    /// Bounds the bytes of writes in flight, so that journal flushes stay short.
    writes: &'a Semaphore,
    stopping: &'a Cell<bool>,
    status: &'a LogStatus,
    /// Bytes read and written so far.
    total_bytes: Cell<u64>,
}

impl<'a> CompactionThrottle<'a> {
    pub fn new(
        bytes_per_second: u64,
        writes: &'a Semaphore,
        stopping: &'a Cell<bool>,
        status: &'a LogStatus,
    ) -> CompactionThrottle<'a> {
        CompactionThrottle {
            bytes_per_second,
            writes,
            stopping,
            status,
            total_bytes: Cell::new(0),
        }
    }

    pub fn total_bytes(&self) -> u64 {
        self.total_bytes.get()
    }

    /// Accounts for bytes that were read or written, and sleeps to keep to the rate.
    ///
    /// # Errors
    /// `Interrupted`: the shard is stopping, or the partition was deleted.
    pub async fn record_io(&self, bytes: u64) -> io::Result<()> {
        self.total_bytes.set(self.total_bytes.get() + bytes);
        if bytes > 0 && self.bytes_per_second < u64::MAX {
            let seconds = bytes as f64 / self.bytes_per_second.max(1) as f64;
            rt::sleep(Duration::from_secs_f64(seconds)).await;
        }
        if self.stopping.get() || self.status.is_deleted() {
            Err(io::ErrorKind::Interrupted.into())
        } else {
            Ok(())
        }
    }

    pub async fn acquire_write(&self, bytes: u64) -> Permit {
        self.writes.acquire(bytes.min(self.writes.capacity())).await
    }
}

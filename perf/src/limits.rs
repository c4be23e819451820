//! Measures the machine's own limits: disk bandwidth, fsync latency and loopback throughput.
//!
//! The disk is measured on previously written blocks, like those of a recycled journal file.

use crate::clock::{self, Nanos};
use crate::direct_io::{self, AlignedBytes, DirectWriter};
use crate::error::PerfError;
use crate::poll;
use crate::stats::{Latencies, LatencySummary};
use millrace_system::process;
use serde::Serialize;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Size of one direct write.
pub const WRITE_BYTES: usize = 512 << 10;
/// So much is written between two flushes.
pub const GROUP_BYTES: usize = 8 << 20;
/// Size of a small durable write.
pub const FLUSH_BYTES: usize = 4 << 10;
/// Size of one send over the loopback.
const SEND_BYTES: usize = 64 << 10;

/// What the disk can do.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Disk {
    /// Direct writes of [`WRITE_BYTES`] each, [`GROUP_BYTES`] at once, each group followed by a flush.
    pub sequential_mib_per_second: f64,
    pub group_bytes: usize,
    pub write_bytes: usize,
    /// The flush after each group.
    pub group_flush: LatencySummary,
    /// The flush alone, after a direct write of [`FLUSH_BYTES`].
    pub small_flush: LatencySummary,
    /// That write and its flush together.
    pub small_durable_write: LatencySummary,
}

/// What the loopback and one core can do.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Loopback {
    /// One connection received and checksummed (CRC-32C) on one core, sent from another.
    pub mib_per_second: f64,
    pub receiver_cpu_seconds_per_gib: f64,
}

/// What the machine can do.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Limits {
    pub disk: Disk,
    pub loopback: Loopback,
}

/// Writes `bytes` at `offset` in concurrent pieces, and waits for all of them.
fn write_group(
    writer: &mut DirectWriter,
    bytes: &Rc<AlignedBytes>,
    offset: u64,
) -> Result<(), PerfError> {
    for start in (0..GROUP_BYTES).step_by(WRITE_BYTES) {
        writer.submit(
            bytes.clone(),
            start..start + WRITE_BYTES,
            offset + start as u64,
        )?;
    }
    while writer.in_flight() > 0 {
        writer.reap(true)?;
    }
    Ok(())
}

/// Measures the disk under `folder`, from `cpu`, with a file of `file_bytes` that is removed again. Where it is asked from
/// matters: the interrupts of a disk may all come to one core, and another waits longer for its answers.
pub fn disk(
    folder: &Path,
    file_bytes: u64,
    cpu: Option<usize>,
    duration: Duration,
) -> Result<Disk, PerfError> {
    let what = format!("cannot measure the disk of {}", folder.display());
    let groups = (file_bytes / GROUP_BYTES as u64).max(1);
    let file = direct_io::unlinked_file(folder, 0).map_err(PerfError::io(&what))?;
    std::thread::scope(|scope| {
        let measuring = scope.spawn(|| {
            cpu.map_or(Ok(()), poll::pin_to_cpu)?;
            disk_in(&file, groups, duration, &what)
        });
        measuring.join().expect("measuring the disk does not panic")
    })
}

fn disk_in(file: &File, groups: u64, duration: Duration, what: &str) -> Result<Disk, PerfError> {
    let bytes = Rc::new(AlignedBytes::new(GROUP_BYTES));
    let duplicate = file.try_clone().map_err(PerfError::io(what))?;
    let mut writer = DirectWriter::new(duplicate)?;
    let at = |group: u64| (group % groups) * GROUP_BYTES as u64;
    for group in 0..groups {
        write_group(&mut writer, &bytes, at(group))?;
    }
    file.sync_all().map_err(PerfError::io(what))?;

    let mut group_flush = Latencies::default();
    let started = clock::now();
    let end = started.after(duration);
    let (mut group, mut now) = (0, started);
    while now < end {
        write_group(&mut writer, &bytes, at(group))?;
        let written = clock::now();
        file.sync_data().map_err(PerfError::io(what))?;
        now = clock::now();
        group_flush.record(written, now);
        group += 1;
    }
    let sequential =
        (group * GROUP_BYTES as u64) as f64 / f64::from(1 << 20) / elapsed(started, now);

    let (mut small_flush, mut small_durable_write) = (Latencies::default(), Latencies::default());
    let small = &bytes.bytes()[..FLUSH_BYTES];
    let end = clock::now().after(duration);
    let blocks = groups * (GROUP_BYTES / FLUSH_BYTES) as u64;
    let mut block = 0;
    loop {
        let before = clock::now();
        if before >= end {
            break;
        }
        let offset = (block % blocks) * FLUSH_BYTES as u64;
        file.write_all_at(small, offset)
            .map_err(PerfError::io(what))?;
        let written = clock::now();
        file.sync_data().map_err(PerfError::io(what))?;
        let flushed = clock::now();
        small_flush.record(written, flushed);
        small_durable_write.record(before, flushed);
        block += 1;
    }
    Ok(Disk {
        sequential_mib_per_second: sequential,
        group_bytes: GROUP_BYTES,
        write_bytes: WRITE_BYTES,
        group_flush: group_flush.summary(),
        small_flush: small_flush.summary(),
        small_durable_write: small_durable_write.summary(),
    })
}

fn elapsed(from: Nanos, to: Nanos) -> f64 {
    to.since(from).max(1) as f64 / 1e9
}

/// Measures receiving and checksumming on `receiver_cpu` what `sender_cpu` sends.
pub fn loopback(
    receiver_cpu: Option<usize>,
    sender_cpu: Option<usize>,
    duration: Duration,
) -> Result<Loopback, PerfError> {
    let what = "cannot measure the loopback";
    let listener = TcpListener::bind(("127.0.0.1", 0)).map_err(PerfError::io(what))?;
    let address = listener.local_addr().map_err(PerfError::io(what))?;
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| -> Result<(), PerfError> {
            sender_cpu.map_or(Ok(()), poll::pin_to_cpu)?;
            let mut stream = TcpStream::connect(address).map_err(PerfError::io(what))?;
            let bytes = AlignedBytes::new(SEND_BYTES);
            while !stop.load(Ordering::Relaxed) {
                stream
                    .write_all(bytes.bytes())
                    .map_err(PerfError::io(what))?;
            }
            Ok(())
        });
        let receiver = scope.spawn(|| -> Result<Loopback, PerfError> {
            receiver_cpu.map_or(Ok(()), poll::pin_to_cpu)?;
            let (mut stream, _) = listener.accept().map_err(PerfError::io(what))?;
            let result = receive(&mut stream, duration, what);
            stop.store(true, Ordering::Relaxed);
            // The sender may be waiting for room; it must see the flag.
            let mut rest = vec![0; SEND_BYTES];
            while stream.read(&mut rest).map_err(PerfError::io(what))? > 0 {}
            result
        });
        let measured = receiver.join().expect("the receiver does not panic");
        let sent = sender.join().expect("the sender does not panic");
        measured.and_then(|measured| sent.map(|()| measured))
    })
}

fn receive(stream: &mut TcpStream, duration: Duration, what: &str) -> Result<Loopback, PerfError> {
    let mut buffer = vec![0; SEND_BYTES];
    let mut total = 0u64;
    let started = clock::now();
    let cpu_before = process::cpu_seconds(libc::CLOCK_THREAD_CPUTIME_ID);
    let end = started.after(duration);
    let mut checksums = 0;
    let mut now = started;
    while now < end {
        stream
            .read_exact(&mut buffer)
            .map_err(PerfError::io(what))?;
        checksums ^= millrace_records::crc32c(&buffer);
        total += buffer.len() as u64;
        now = clock::now();
    }
    std::hint::black_box(checksums);
    let cpu_seconds = process::cpu_seconds(libc::CLOCK_THREAD_CPUTIME_ID) - cpu_before;
    let mib = total as f64 / f64::from(1 << 20);
    Ok(Loopback {
        mib_per_second: mib / elapsed(started, now),
        receiver_cpu_seconds_per_gib: cpu_seconds / (mib / 1_024.0).max(f64::MIN_POSITIVE),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_is_measured() {
        let measured = loopback(None, None, Duration::from_millis(20)).expect("measures");
        assert!(measured.mib_per_second > 0.0 && measured.receiver_cpu_seconds_per_gib > 0.0);
    }
}

//! Judges a disk by the work that it completes, against the disks of other nodes.
//!
//! High latency alone is no fault: the disk may have more load, or no faster one may exist. Moving leaders would then only add load.
//! A tick is bad if the latency is several times what the peers have reached within the [window](super::window), under no less load.
//!
//! A disk is *stalled* while it completes no write at all, or for longer no operation of one kind. A stall needs no window, and ends
//! with the next completion.

use super::disk_work::DiskWork;
use super::links::reports;
use super::window::{Load, SLOW_MS, Streak, WINDOW_TICKS, Window, is_busier};
use super::{TICK_MS, ticks};
use crate::shard::fitness_board::PeerSamples;
use millrace_meta::fitness::{DiskFault, OUTLIER_FACTOR};
use std::collections::{BTreeSet, VecDeque};

const STALLED_TICKS: u32 = ticks(3);
/// A wait of this length is reported even if other work completes, or if no other node does better.
pub(super) const WAIT_TICKS_MAX: u32 = ticks(10);
/// A disk's usual latency ignores this many of the window's worst ticks.
const SPIKE_TICKS: usize = 3;

/// The disks of the other live nodes.
#[derive(Clone, Copy, Default)]
pub(super) struct PeerDisks {
    /// The latency that most fit nodes stay within; `None` if all of them are idle.
    pub usual_ms: Option<u32>,
    /// The latency that half of the nodes stay within. An idle disk is no measure for a slow one, but is better than a stalled one.
    pub better_ms: Option<u32>,
    pub load_kib: u32,
}

impl PeerDisks {
    pub fn of(peers: &PeerSamples) -> PeerDisks {
        let mut all = Vec::from_iter(reports(peers).map(|(_, report)| report));
        all.sort_by_key(|report| report.flush_ms);
        let better_ms = all
            .get(all.len().saturating_sub(1) / 2)
            .map(|report| report.flush_ms);
        // One faulty disk must not excuse another.
        all.retain(|report| report.shard_faults.is_empty() && report.flush_ms > 0);
        all.truncate(all.len() / 2 + 1);
        PeerDisks {
            usual_ms: all.last().map(|report| report.flush_ms),
            better_ms,
            load_kib: all
                .iter()
                .map(|report| report.disk_load_kib)
                .fold(0, u32::max),
        }
    }
}

#[derive(Default)]
pub(super) struct DiskMonitor {
    pub fault: Option<DiskFault>,
    pub is_suspect: bool,
    /// Regardless of the other nodes.
    pub is_stalled: bool,
    /// The fault is a stall of a journal or of the metadata log.
    pub blocks_logs: bool,
    /// The shards whose segment I/O has waited during the fault.
    pub waiting_shards: BTreeSet<usize>,
    pub waited_ms: u32,
    pub load_kib: u32,
    /// For each tick of the window, latest first; 0 if the disk was idle.
    latencies_ms: VecDeque<u32>,
    without_write: Streak,
    load: Load,
    window: Window,
}

impl DiskMonitor {
    pub fn tick(&mut self, work: &DiskWork, peers: PeerDisks) {
        let waiting_ticks = work.log_waiting_ticks.max(work.segment_waiting_ticks);
        // The wait may have begun just before its first tick.
        self.waited_ms = waiting_ticks.saturating_sub(1).saturating_mul(TICK_MS);
        self.load_kib = self.load.tick(work.total_bytes);
        let latency_ms = self.record_latency(work);
        let exceeds = |ms: u32, peers_ms: Option<u32>| {
            peers_ms.is_some_and(|peers_ms| ms / OUTLIER_FACTOR >= peers_ms)
        };

        let is_silent = self
            .without_write
            .tick(work.flushes + work.segment_writes == 0)
            .min(waiting_ticks)
            >= STALLED_TICKS;
        let is_overdue = waiting_ticks >= WAIT_TICKS_MAX;
        let is_stalled_alone =
            (is_silent || is_overdue) && exceeds(self.waited_ms, peers.better_ms);
        self.is_stalled = is_stalled_alone || is_overdue;
        self.blocks_logs = is_stalled_alone && work.log_waiting_ticks >= STALLED_TICKS;

        let is_slow = latency_ms >= SLOW_MS
            && exceeds(latency_ms, peers.usual_ms)
            && !is_busier(self.load_kib, peers.load_kib);
        self.window.record(is_slow || is_stalled_alone);
        // Each bad tick was compared with the peers already.
        self.is_suspect = self.window.judge(true);
        self.fault = is_stalled_alone
            .then_some(DiskFault::Stalled)
            .or(self.is_suspect.then_some(DiskFault::Slow));
        match self.fault {
            Some(_) => self.waiting_shards.extend(&work.waiting_shards),
            None => self.waiting_shards.clear(),
        }
    }

    fn record_latency(&mut self, work: &DiskWork) -> u32 {
        let flush_ms = match work.flush_ns.checked_div(work.flushes * 1_000_000) {
            Some(mean_ms) => u32::try_from(mean_ms).unwrap_or(u32::MAX).max(1),
            // A flush that takes longer than a tick does not end in every one.
            None if work.log_waiting_ticks > 0 => self.latencies_ms.front().copied().unwrap_or(0),
            None => 0,
        };
        self.latencies_ms.truncate(WINDOW_TICKS as usize - 1);
        self.latencies_ms.push_front(flush_ms.max(self.waited_ms));
        self.latencies_ms[0]
    }

    /// The latency with which other nodes compare theirs; 0 for an idle disk. It covers the window, so that neither writeback at
    /// different times nor a late recovery from a common stall makes an outlier.
    pub fn usual_ms(&self) -> u32 {
        let mut busy = Vec::from_iter(self.latencies_ms.iter().copied().filter(|ms| *ms > 0));
        busy.sort_unstable();
        let high = busy.get(busy.len().saturating_sub(SPIKE_TICKS + 1));
        high.max(self.latencies_ms.front()).copied().unwrap_or(0)
    }
}

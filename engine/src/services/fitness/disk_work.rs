//! Turns the counters of a node's shards into the work that each disk has done during a tick.

use super::window::Streak;
use crate::shard::fitness_board::ShardSample;
use millrace_storage::journal::FlushProgress;

#[derive(Clone, Default)]
pub(super) struct DiskWork {
    /// Of the journals.
    pub flushes: u64,
    pub flush_ns: u64,
    pub segment_writes: u64,
    /// Read and written since startup.
    pub total_bytes: u64,
    /// The most ticks for which a journal or the metadata log has completed nothing.
    pub log_waiting_ticks: u32,
    /// The most ticks for which no shard has completed a segment read, or none a segment write.
    pub segment_waiting_ticks: u32,
    /// The shards that wait for such a read or write.
    pub waiting_shards: Vec<usize>,
}

#[derive(Clone, Default)]
struct Journal {
    sample_number: u64,
    progress: FlushProgress,
    waiting: Streak,
}

/// One kind of operation on one disk.
#[derive(Clone, Default)]
struct Queue {
    /// Changes with every completion.
    position: u64,
    waiting: Streak,
}

impl Queue {
    /// Returns the ticks for which the queue has waited.
    fn tick(&mut self, position: u64, is_in_flight: bool) -> u32 {
        let has_moved = std::mem::replace(&mut self.position, position) != position;
        self.waiting.tick(is_in_flight && !has_moved)
    }
}

#[derive(Default)]
pub(super) struct WorkMeter {
    /// By shard.
    journals: Vec<Journal>,
    metadata: Queue,
    /// By disk: reads, then writes.
    segments: Vec<[Queue; 2]>,
}

impl WorkMeter {
    pub fn new(disks: usize, shards: usize) -> WorkMeter {
        WorkMeter {
            journals: vec![Journal::default(); shards],
            metadata: Queue::default(),
            segments: vec![Default::default(); disks],
        }
    }

    /// `homes` has the disk of each shard's journal. `metadata_append` is the number of the append in flight, on the first disk.
    pub fn tick(
        &mut self,
        samples: &[ShardSample],
        homes: &[usize],
        metadata_append: Option<u64>,
    ) -> Vec<DiskWork> {
        assert_eq!(samples.len(), self.journals.len());
        let mut disks = vec![DiskWork::default(); self.segments.len()];
        disks[0].log_waiting_ticks = self.metadata.tick(
            metadata_append.unwrap_or(u64::MAX),
            metadata_append.is_some(),
        );
        for ((journal, sample), home) in self.journals.iter_mut().zip(samples).zip(homes) {
            let previous = std::mem::replace(&mut journal.progress, sample.journal);
            let previous_number = std::mem::replace(&mut journal.sample_number, sample.number);
            let work = &mut disks[*home];
            work.total_bytes += sample.journal_bytes;
            if previous_number == 0 {
                continue;
            }
            let flushes = sample.journal.flushes - previous.flushes;
            // On ext4, a write to a stalled disk can block the submitting thread.
            let is_waiting = sample.journal.is_waiting || sample.number == previous_number;
            work.log_waiting_ticks = work
                .log_waiting_ticks
                .max(journal.waiting.tick(is_waiting && flushes == 0));
            work.flushes += flushes;
            work.flush_ns += sample.journal.flush_ns - previous.flush_ns;
        }
        for (disk, (queues, work)) in self.segments.iter_mut().zip(&mut disks).enumerate() {
            let writes_before = queues[1].position;
            for (kind, queue) in queues.iter_mut().enumerate() {
                let by_shard = || {
                    samples.iter().enumerate().filter_map(|(shard, sample)| {
                        Some((shard, sample.segments.get(disk)?[kind]))
                    })
                };
                let in_flight = Vec::from_iter(
                    by_shard()
                        .filter(|(_, io)| io.in_flight > 0)
                        .map(|(shard, _)| shard),
                );
                let waiting_ticks = queue.tick(
                    by_shard().map(|(_, io)| io.completed).sum(),
                    !in_flight.is_empty(),
                );
                work.total_bytes += by_shard().map(|(_, io)| io.bytes).sum::<u64>();
                work.segment_waiting_ticks = work.segment_waiting_ticks.max(waiting_ticks);
                if waiting_ticks > 1 {
                    work.waiting_shards.extend(in_flight);
                }
            }
            work.segment_writes = queues[1].position - writes_before;
        }
        disks
    }
}

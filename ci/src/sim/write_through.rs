//! Selects how much of a simulation run is written through, and gives single-node runs the workload for it.
//!
//! The choices have their own random sequences, so that the rest of a run does not depend on them.

use super::run_plan::{ProducerWork, RunPlan, SendMode, Step};
use super::seeds::Rng;
use millrace_engine::api::ShardMetrics;

const MODE_SEED: u64 = 0x6d6f_6465;
const ERASURE_SEED: u64 = 0x6572_6173;
const STEPS_SEED: u64 = 0x7374_6570;

/// The topic that gets the large batches. Every plan creates it.
const TOPIC: u8 = 0;
/// Few partitions, so that few bytes make a segment large enough for the pool.
const PARTITIONS_MAX: i32 = 2;
const SEGMENT_BYTES: u64 = 128 << 10;
/// A burst sends about 120 KB to each partition.
const BURST_BYTES_MAX: u64 = 160_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteThroughMode {
    Off,
    /// Enabled, with a workload that is not made for it.
    Occasional,
    /// Batches are large relative to the journal, and segments are deleted and recycled.
    Frequent {
        shares_flush: bool,
    },
}

impl WriteThroughMode {
    pub fn of(seed: u64) -> WriteThroughMode {
        match Rng::new(seed ^ MODE_SEED).below(6) {
            0 => WriteThroughMode::Off,
            1 => WriteThroughMode::Frequent { shares_flush: true },
            2 => WriteThroughMode::Frequent {
                shares_flush: false,
            },
            _ => WriteThroughMode::Occasional,
        }
    }

    pub fn is_frequent(self) -> bool {
        matches!(self, WriteThroughMode::Frequent { .. })
    }

    /// Whether the journal's flush covers overwrites in segments, in the run of `seed`.
    pub fn shares_flush(self, seed: u64) -> bool {
        match self {
            WriteThroughMode::Frequent { shares_flush } => shares_flush,
            WriteThroughMode::Off | WriteThroughMode::Occasional => !seed.is_multiple_of(7),
        }
    }
}

/// The `log.erase.delay.max.ms` with which a quarter of the runs erase deleted records all the time.
pub fn erase_delay_ms(seed: u64) -> Option<u64> {
    let rng = &mut Rng::new(seed ^ ERASURE_SEED);
    rng.one_in(4).then(|| rng.between(100, 1_000))
}

pub fn erase_delay_setting(ms: u64) -> (String, String) {
    ("log.erase.delay.max.ms".to_string(), ms.to_string())
}

/// How much write-through a run has exercised.
#[derive(Clone, Copy, Default, Debug)]
pub struct WriteThroughCounts {
    pub bytes: u64,
    pub recycled_segments: u64,
}

impl WriteThroughCounts {
    /// Adds the final metrics of a shard.
    pub fn add_shard(&mut self, metrics: &ShardMetrics) {
        self.bytes += metrics.journal.write_through_bytes;
        self.recycled_segments += metrics.recycled_segments;
    }
}

/// Makes the plan fill the segment pool after every startup, and write to recycled files during its faults and crashes. The other producers
/// send half as much in return.
pub(super) fn add_recycling(plan: &mut RunPlan) {
    let rng = &mut Rng::new(plan.seed ^ STEPS_SEED);
    let mut is_pool_empty = true;
    for mut step in std::mem::take(&mut plan.steps) {
        if let Step::Produce { work, .. } = &mut step {
            work.requests = work.requests.div_ceil(2);
        }
        if let Step::CreateTopic(new) = &mut step {
            if new.topic == TOPIC {
                new.partitions = new.partitions.min(PARTITIONS_MAX);
                new.segment_bytes = SEGMENT_BYTES;
                new.segment_ms = new.segment_ms.map(|ms| ms.max(300));
            }
        } else if std::mem::take(&mut is_pool_empty) {
            fill_pool(&mut plan.steps, rng);
            plan.steps.push(burst(rng));
        }
        if matches!(step, Step::Crash { .. } | Step::DeleteTopic { .. }) && rng.one_in(2) {
            plan.steps.push(burst(rng));
            let us = rng.between(1, 10_000);
            plan.steps.push(Step::Wait { us });
        }
        is_pool_empty |= matches!(step, Step::Crash { .. } | Step::Stop { .. });
        plan.steps.push(step);
    }
}

fn fill_pool(steps: &mut Vec<Step>, rng: &mut Rng) {
    steps.push(burst(rng));
    steps.push(Step::Wait { us: 60_000 });
    steps.extend((0..PARTITIONS_MAX).map(|index| Step::DeleteRecords {
        topic: TOPIC,
        index,
        percent: 100,
    }));
    // Mostly longer than `file.delete.delay.ms`.
    let us = rng.between(40_000, 150_000);
    steps.push(Step::Wait { us });
}

/// Two producers whose batches lie on both sides of the thresholds for write-through, which are 4 to 32 KiB with the journals of a run.
fn burst(rng: &mut Rng) -> Step {
    let bytes_max = rng.pick(&[12_000, 24_000, 50_000]);
    let work = ProducerWork {
        topic: TOPIC,
        sending: rng.pick(&[SendMode::Idempotent, SendMode::Plain(-1)]),
        requests: (BURST_BYTES_MAX / bytes_max) as u32,
        window: rng.between(1, 3) as u32,
        parts: 2,
        records_max: 3,
        bytes_max,
        pause_us: rng.pick(&[500, 5_000]),
        compressed: false,
        torn: false,
    };
    Step::Produce { producers: 2, work }
}

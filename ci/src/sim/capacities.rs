//! Shrinks the engine's capacities in half of all runs, so that a minute reaches what a year would.

use super::seeds::Rng;
use millrace_engine::api::{Capacity, ShrunkCapacities};

/// Each capacity, and the range of its tiny values.
const TINY: [(Capacity, u64, u64); 7] = [
    (Capacity::AbortedPerFile, 1, 6),
    (Capacity::WholeCheckpointBytes, 1, 300),
    (Capacity::CheckpointParts, 1, 8),
    (Capacity::LeaderEpochs, 3, 8),
    (Capacity::LiveCatchUpBytes, 1, 2_000),
    (Capacity::ChecksumPages, 1, 2),
    (Capacity::DenseIndexBytes, 1, 100),
];

/// The capacities of the run of `seed`, until the result is dropped.
pub fn draw(seed: u64) -> ShrunkCapacities {
    // The plan of the run draws from `seed` itself.
    let mut rng = Rng::new(!seed);
    let sizes = TINY.map(|(capacity, from, to)| (capacity, rng.between(from, to) as usize));
    Capacity::shrink(if rng.one_in(2) { &sizes } else { &[] })
}

//! Shrinks the engine's capacities in half of all runs, so that a minute reaches what a year would.

use super::seeds::Rng;
use millrace_base::capacity::Capacity;
#[cfg(feature = "plants")]
use millrace_base::capacity::ShrunkCapacities;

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
    shrink(if rng.one_in(2) { &sizes } else { &[] })
}

/// Replaces sizes on the current thread, until the result is dropped.
#[cfg(feature = "plants")]
pub fn shrink(sizes: &[(Capacity, usize)]) -> ShrunkCapacities {
    Capacity::shrink(sizes)
}

/// A plain `cargo build` has no hooks, and keeps the standard sizes.
#[cfg(not(feature = "plants"))]
pub fn shrink(_sizes: &[(Capacity, usize)]) -> ShrunkCapacities {
    ShrunkCapacities
}

/// Has nothing to restore.
#[cfg(not(feature = "plants"))]
pub struct ShrunkCapacities;

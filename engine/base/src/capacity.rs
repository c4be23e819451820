//! Sizes at which state is spilled, evicted or rewritten. A simulation run shrinks them, so that a minute reaches what a year would.
//!
//! Without the feature `plants`, each is a constant.

use millrace_types::limits::LEADER_EPOCHS_MAX;

/// A size that affects only the cost of an operation, never its result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Capacity {
    /// The aborted transactions in one file.
    AbortedPerFile,
    /// The bytes up to which a checkpoint is written in one piece.
    WholeCheckpointBytes,
    /// The files over which a checkpoint is spread.
    CheckpointParts,
    /// The leader epochs that a log remembers.
    LeaderEpochs,
    /// The bytes by which a replica outside the ISR may lag and still share the stream of ISR members.
    LiveCatchUpBytes,
    /// The blocks of its checksum file that an open segment caches.
    ChecksumPages,
    /// The memory up to which the index of a segment is not thinned.
    DenseIndexBytes,
}

impl Capacity {
    const fn standard(self) -> usize {
        match self {
            Capacity::AbortedPerFile => 4_096,
            Capacity::WholeCheckpointBytes => 128 << 10,
            Capacity::CheckpointParts => 256,
            Capacity::LeaderEpochs => LEADER_EPOCHS_MAX,
            Capacity::LiveCatchUpBytes => 256 << 10,
            Capacity::ChecksumPages => 8,
            Capacity::DenseIndexBytes => 256 << 10,
        }
    }

    #[cfg(not(feature = "plants"))]
    #[inline(always)]
    pub const fn get(self) -> usize {
        self.standard()
    }

    #[cfg(feature = "plants")]
    pub fn get(self) -> usize {
        let find = |all: &Vec<(Capacity, usize)>| all.iter().find(|one| one.0 == self).copied();
        SHRUNK
            .with_borrow(find)
            .map_or(self.standard(), |one| one.1)
    }

    /// Replaces sizes on the current thread until the guard is dropped.
    ///
    /// # Panics
    /// A size is 0, or above the standard one.
    #[cfg(feature = "plants")]
    pub fn shrink(sizes: &[(Capacity, usize)]) -> ShrunkCapacities {
        for (capacity, size) in sizes {
            assert!(
                (1..=capacity.standard()).contains(size),
                "{capacity:?} cannot be {size}"
            );
        }
        ShrunkCapacities(SHRUNK.replace(sizes.to_vec()))
    }
}

#[cfg(feature = "plants")]
thread_local! {
    static SHRUNK: std::cell::RefCell<Vec<(Capacity, usize)>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// Restores the previous sizes when it is dropped.
#[cfg(feature = "plants")]
#[must_use]
pub struct ShrunkCapacities(Vec<(Capacity, usize)>);

#[cfg(feature = "plants")]
impl Drop for ShrunkCapacities {
    fn drop(&mut self) {
        SHRUNK.set(std::mem::take(&mut self.0));
    }
}

//! What consumers see of a partition that is or was a mirror.
//!
//! A consumer that comes from the source has that cluster's leader epochs, and may be ahead of the copy. All epochs before the promotion
//! have the source's records, so they count as one, which ends at the promotion.

use super::Replica;
use millrace_meta::mirrors::PartitionOrigin;
use millrace_types::{LeaderEpoch, Offset};

impl Replica {
    #[inline]
    pub fn origin(&self) -> PartitionOrigin {
        self.origin.get()
    }

    pub fn set_origin(&self, origin: PartitionOrigin) {
        if self.origin.replace(origin) != origin {
            self.watchers.wake();
        }
    }

    /// The end of `epoch`, if that precedes the promotion. Until then more of the source's records may follow, so it has no end.
    #[inline]
    pub fn end_of_mirrored_epoch(&self, epoch: LeaderEpoch) -> Option<Offset> {
        match self.origin() {
            PartitionOrigin::Local => None,
            _ if !(LeaderEpoch::FIRST..=self.leader_epoch()).contains(&epoch) => None,
            PartitionOrigin::Copying | PartitionOrigin::Mirrored => Some(Offset::MAX),
            PartitionOrigin::Promoted(promotion) => {
                (epoch < promotion).then(|| self.log.mirrored_end(promotion))
            }
        }
    }

    /// Whether a fetch at `offset` waits for the copy. An incomplete copy of a compacted topic would pass for its current state.
    #[inline]
    pub fn awaits_source(&self, offset: Offset) -> bool {
        match self.origin() {
            PartitionOrigin::Local | PartitionOrigin::Promoted(_) => false,
            PartitionOrigin::Copying => true,
            PartitionOrigin::Mirrored => offset > self.log.log_end(),
        }
    }
}

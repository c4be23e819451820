//! The offsets that other replicas have reported, which bound the high watermark.

use millrace_types::Offset;
use millrace_types::node_id::NodeId;

/// A replica's view of the other replicas' progress. Every offset is exclusive, like the log end offset.
#[derive(Clone, Debug)]
pub enum ReplicationProgress {
    Leader {
        /// The other members of the maximal ISR, which includes replicas whose ISR expansion is in flight.
        followers: Vec<FollowerOffsets>,
        /// The node and the log end offset of a follower that only delays the high watermark, so that it can join the ISR.
        trailing: Option<(NodeId, Offset)>,
    },
    /// The highest high watermark that the leader has sent; -1 before the first one, and for an idle replica.
    Follower { leader_high_watermark: Offset },
}

/// The durable offsets that a follower has reported; -1 until its first report.
#[derive(Clone, Copy, Debug)]
pub struct FollowerOffsets {
    node: NodeId,
    log_end: Offset,
    log_start: Offset,
    /// Includes unflushed records. Reported only with `write.caching`, so it may be below `log_end`.
    appended_end: Offset,
}

impl FollowerOffsets {
    fn unknown(node: NodeId) -> FollowerOffsets {
        FollowerOffsets {
            node,
            log_end: Offset::NONE,
            log_start: Offset::NONE,
            appended_end: Offset::NONE,
        }
    }
}

impl Default for ReplicationProgress {
    fn default() -> ReplicationProgress {
        ReplicationProgress::Follower {
            leader_high_watermark: Offset::NONE,
        }
    }
}

impl ReplicationProgress {
    /// The progress of a new leader epoch. Earlier reports do not count: each follower has to report again.
    pub fn leader(followers: impl Iterator<Item = NodeId>) -> ReplicationProgress {
        let followers = followers.map(FollowerOffsets::unknown).collect();
        ReplicationProgress::Leader {
            followers,
            trailing: None,
        }
    }

    /// The offset below which records are known to be committed, if the local log is durable below `durable_end`. Followers flush in
    /// parallel with their leader, so their offsets may be above its `durable_end`.
    #[inline]
    pub fn committed_end(&self, durable_end: Offset) -> Offset {
        match self {
            ReplicationProgress::Leader {
                followers,
                trailing,
            } => {
                let ends = followers.iter().map(|follower| follower.log_end);
                let end = ends.fold(durable_end, Offset::min);
                trailing.map_or(end, |(_, trailing_end)| end.min(trailing_end))
            }
            ReplicationProgress::Follower {
                leader_high_watermark,
            } => durable_end.min(*leader_high_watermark),
        }
    }

    /// The offset, up to `limit`, below which all followers that the leader waits for have appended the records.
    pub fn appended_end(&self, limit: Offset) -> Offset {
        let ReplicationProgress::Leader {
            followers,
            trailing,
        } = self
        else {
            return Offset::NONE;
        };
        let ends = followers.iter().map(|f| f.log_end.max(f.appended_end));
        ends.chain(trailing.map(|(_, end)| end))
            .fold(limit, Offset::min)
    }

    pub fn update_follower_appended(&mut self, node: NodeId, end: Offset) {
        if let Some(follower) = self.follower_mut(node) {
            follower.appended_end = follower.appended_end.max(end);
        }
    }

    /// Replaces the maximal ISR within a leader epoch. Members that stay keep their offsets.
    pub fn set_isr(&mut self, isr: impl Iterator<Item = NodeId>, leader: NodeId) {
        if let ReplicationProgress::Leader { followers, .. } = self {
            let previous_followers = std::mem::take(followers);
            let offsets = |node| {
                let found = previous_followers
                    .iter()
                    .find(|follower| follower.node == node);
                found.map_or(FollowerOffsets::unknown(node), |found| *found)
            };
            let others = isr.filter(|node| *node != leader);
            *followers = others.map(offsets).collect();
        }
    }

    pub fn add_to_maximal_isr(&mut self, node: NodeId, log_end: Offset, log_start: Offset) {
        if let ReplicationProgress::Leader {
            followers,
            trailing,
        } = self
        {
            trailing.take_if(|(other, _)| *other == node);
            if followers.iter().all(|follower| follower.node != node) {
                followers.push(FollowerOffsets {
                    node,
                    log_end,
                    log_start,
                    appended_end: log_end,
                });
            }
        }
    }

    /// Returns whether this replaces a trailing follower.
    pub fn set_trailing(&mut self, follower: Option<(NodeId, Offset)>) -> bool {
        match self {
            ReplicationProgress::Leader { trailing, .. } => {
                std::mem::replace(trailing, follower).is_some()
            }
            ReplicationProgress::Follower { .. } => false,
        }
    }

    /// Discards a follower's reports. The follower stays in the maximal ISR.
    pub fn reset_follower(&mut self, node: NodeId) {
        if let Some(follower) = self.follower_mut(node) {
            *follower = FollowerOffsets::unknown(node);
        }
    }

    fn maximal_isr(&self) -> &[FollowerOffsets] {
        match self {
            ReplicationProgress::Leader { followers, .. } => followers,
            ReplicationProgress::Follower { .. } => &[],
        }
    }

    fn follower_mut(&mut self, node: NodeId) -> Option<&mut FollowerOffsets> {
        match self {
            ReplicationProgress::Leader { followers, .. } => {
                followers.iter_mut().find(|follower| follower.node == node)
            }
            ReplicationProgress::Follower { .. } => None,
        }
    }

    /// The followers in the maximal ISR, with their durable log end offsets.
    pub fn followers(&self) -> impl Iterator<Item = (NodeId, Offset)> + '_ {
        self.maximal_isr().iter().map(|f| (f.node, f.log_end))
    }

    pub fn is_in_maximal_isr(&self, node: NodeId) -> bool {
        self.followers().any(|(other, _)| other == node)
    }

    /// Records a follower's durable log end offset. Returns false if the high watermark does not wait for the follower.
    pub fn update_follower_log_end(&mut self, node: NodeId, log_end: Offset) -> bool {
        let is_trailing = match self {
            ReplicationProgress::Leader {
                trailing: Some((other, end)),
                ..
            } if *other == node => {
                *end = log_end;
                true
            }
            ReplicationProgress::Leader { .. } | ReplicationProgress::Follower { .. } => false,
        };
        let Some(follower) = self.follower_mut(node) else {
            return is_trailing;
        };
        follower.log_end = follower.log_end.max(log_end);
        true
    }

    /// Records a follower's durable log start offset.
    pub fn update_follower_log_start(&mut self, node: NodeId, log_start: Offset) {
        if let Some(follower) = self.follower_mut(node) {
            follower.log_start = follower.log_start.max(log_start);
        }
    }

    /// Whether every follower in the maximal ISR has durably deleted the records below `log_start`.
    pub fn is_log_start_replicated(&self, log_start: Offset) -> bool {
        let mut followers = self.maximal_isr().iter();
        followers.all(|follower| follower.log_start >= log_start)
    }

    /// Records the leader's high watermark. Returns false if this replica leads.
    pub fn update_leader_high_watermark(&mut self, high_watermark: Offset) -> bool {
        let ReplicationProgress::Follower {
            leader_high_watermark: known,
        } = self
        else {
            return false;
        };
        *known = high_watermark.max(*known);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowest_isr_member_bounds_the_high_watermark() {
        let mut progress = ReplicationProgress::leader([2, 3].into_iter().map(NodeId));
        assert!(progress.update_follower_log_end(NodeId(2), Offset(5)));
        assert_eq!(progress.committed_end(Offset(10)), Offset::NONE);
        assert!(progress.update_follower_log_end(NodeId(3), Offset(8)));
        assert_eq!(progress.committed_end(Offset(10)), Offset(5));
        assert!(!progress.update_follower_log_end(NodeId(4), Offset(9)));
        assert!(progress.update_follower_log_end(NodeId(2), Offset(12)));
        assert_eq!(progress.committed_end(Offset(10)), Offset(8));
        assert_eq!(progress.committed_end(Offset(7)), Offset(7));
        let alone = ReplicationProgress::leader(std::iter::empty());
        assert_eq!(alone.committed_end(Offset(4)), Offset(4));
    }

    #[test]
    fn isr_change_keeps_the_offsets_of_remaining_members() {
        let mut progress = ReplicationProgress::leader([2, 3].into_iter().map(NodeId));
        progress.update_follower_log_end(NodeId(2), Offset(4));
        progress.set_isr([1, 2].into_iter().map(NodeId), NodeId(1));
        assert_eq!(progress.committed_end(Offset(10)), Offset(4));
        progress.add_to_maximal_isr(NodeId(3), Offset(3), Offset::ZERO);
        assert_eq!(progress.committed_end(Offset(10)), Offset(3));
        progress.reset_follower(NodeId(2));
        assert_eq!(progress.committed_end(Offset(10)), Offset::NONE);
    }

    #[test]
    fn follower_high_watermark_is_bounded_by_its_own_flush() {
        let mut progress = ReplicationProgress::default();
        assert_eq!(progress.committed_end(Offset(12)), Offset::NONE);
        assert!(progress.update_leader_high_watermark(Offset(20)));
        assert_eq!(progress.committed_end(Offset(12)), Offset(12));
        assert!(progress.update_leader_high_watermark(Offset(5)));
        assert_eq!(progress.committed_end(Offset(25)), Offset(20));
    }
}

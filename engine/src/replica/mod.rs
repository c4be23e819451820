//! Owns what makes a record committed: the durable offsets of the in-sync replicas, and which of them leads.
//! Does not know files, streams or clocks.
//! Invariant: the high watermark never goes back and never passes the slowest in-sync replica.

use crate::types::Offset;

/// What this node's replica of a partition does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Takes appends and serves clients.
    Leader,
    /// Elected, but has yet to verify that no other ISR member has a longer log: see `log::completeness`.
    VerifyingLeader,
    /// Leads, and reaches neither the controller nor all that are in sync: others may lead by now, so it only serves readers.
    CutOff,
    /// Copies the log of the leader, which is on this node.
    Follower { leader: i32 },
    /// The partition has no leader, or no replica here.
    Idle,
}

/// A replica's view of which records are durable and committed. Each point is an end offset: the record at that offset is not
/// included.
#[derive(Clone, Debug)]
pub struct Progress {
    /// This replica's log is flushed up to here.
    durable: Offset,
    /// Records below are durable on every in-sync replica: committed, and never lost by a change of leader.
    high_watermark: Offset,
    limit: Limit,
}

/// What holds the high watermark back besides this replica's own disk.
#[derive(Clone, Debug)]
enum Limit {
    /// This replica leads: the other members of the maximal ISR, which includes replicas that are about to join.
    Followers(Vec<Follower>),
    /// Another replica leads, and has said up to where records are committed.
    Leader(Offset),
}

/// What a follower has reported as durable; -1 until it reports.
#[derive(Clone, Copy, Debug)]
struct Follower {
    node: i32,
    end: Offset,
    log_start: Offset,
}

impl Follower {
    fn unknown(node: i32) -> Follower {
        Follower {
            node,
            end: Offset::NONE,
            log_start: Offset::NONE,
        }
    }
}

impl Progress {
    /// The progress of a partition whose only in-sync replica is this one, durable up to `offset`.
    pub fn single(offset: Offset) -> Progress {
        Progress {
            durable: offset,
            high_watermark: offset,
            limit: Limit::Followers(Vec::new()),
        }
    }

    /// The progress after a start: records are durable up to `durable`, and known to be committed up to `committed`.
    pub fn restored(durable: Offset, committed: Offset) -> Progress {
        Progress {
            durable,
            high_watermark: committed,
            limit: Limit::Leader(committed),
        }
    }

    pub fn durable(&self) -> Offset {
        self.durable
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Begins to lead with these other nodes in sync. Nothing that they had before counts: each reports again. Returns whether
    /// the high watermark advanced.
    pub fn lead(&mut self, in_sync: impl Iterator<Item = i32>) -> bool {
        self.limit = Limit::Followers(in_sync.map(Follower::unknown).collect());
        self.advance()
    }

    /// Changes the nodes in sync within an epoch. What is known of those that stay goes on counting.
    pub fn in_sync(&mut self, nodes: &[i32], this: i32) -> bool {
        if let Limit::Followers(followers) = &mut self.limit {
            let known = std::mem::take(followers);
            let others = nodes.iter().filter(|node| **node != this);
            let position = |node: &i32| {
                let found = known.iter().find(|follower| follower.node == *node);
                found.map_or(Follower::unknown(*node), |found| *found)
            };
            *followers = others.map(position).collect();
        }
        self.advance()
    }

    /// Waits for one more node from here on.
    pub fn count(&mut self, node: i32, end: Offset, log_start: Offset) {
        if let Limit::Followers(followers) = &mut self.limit {
            if followers.iter().all(|follower| follower.node != node) {
                followers.push(Follower {
                    node,
                    end,
                    log_start,
                });
            }
        }
    }

    /// Takes back what was known of a follower.
    pub fn forget(&mut self, node: i32) {
        if let Some(follower) = self.follower_mut(node) {
            *follower = Follower::unknown(node);
        }
    }

    fn maximal_isr(&self) -> &[Follower] {
        match &self.limit {
            Limit::Followers(followers) => followers,
            Limit::Leader(_) => &[],
        }
    }

    fn follower_mut(&mut self, node: i32) -> Option<&mut Follower> {
        match &mut self.limit {
            Limit::Followers(followers) => followers.iter_mut().find(|f| f.node == node),
            Limit::Leader(_) => None,
        }
    }

    /// The followers in the maximal ISR, with their durable log end offsets.
    pub fn followers(&self) -> impl Iterator<Item = (i32, Offset)> + '_ {
        self.maximal_isr().iter().map(|f| (f.node, f.end))
    }

    /// Whether the high watermark waits for this follower.
    pub fn counts(&self, node: i32) -> bool {
        self.followers().any(|(other, _)| other == node)
    }

    /// Followers that lack what is durable here, with their durable ends.
    pub fn behind(&self) -> Vec<(i32, Offset)> {
        let behind = self.followers().filter(|(_, end)| *end < self.durable);
        behind.collect()
    }

    /// Begins to follow.
    pub fn follow(&mut self) {
        self.limit = Limit::Leader(self.high_watermark);
    }

    /// Records that this replica's log is durable up to `end`. Returns whether the high watermark advanced.
    pub fn durable_to(&mut self, end: Offset) -> bool {
        assert!(
            end >= self.durable,
            "durable offset went back from {} to {end}",
            self.durable
        );
        self.durable = end;
        self.advance()
    }

    /// Records that a follower's log is durable up to `end`. Returns whether the high watermark advanced.
    pub fn follower_durable_to(&mut self, node: i32, end: Offset) -> bool {
        let Some(follower) = self.follower_mut(node) else {
            return false; // not in sync
        };
        follower.end = follower.end.max(end);
        self.advance()
    }

    /// Records a follower's durable log start offset.
    pub fn follower_starts_at(&mut self, node: i32, log_start: Offset) {
        if let Some(follower) = self.follower_mut(node) {
            follower.log_start = follower.log_start.max(log_start);
        }
    }

    /// Whether every follower in the maximal ISR has durably deleted the records below `log_start`.
    pub fn followers_start_at(&self, log_start: Offset) -> bool {
        let mut followers = self.maximal_isr().iter();
        followers.all(|follower| follower.log_start >= log_start)
    }

    /// Records that the leader has committed up to `end`. Returns whether the high watermark advanced.
    pub fn leader_committed_to(&mut self, end: Offset) -> bool {
        let Limit::Leader(committed) = &mut self.limit else {
            return false;
        };
        *committed = end.max(*committed);
        self.advance()
    }

    /// Takes records below the log start for committed: nobody deletes others.
    pub fn starts_at(&mut self, log_start: Offset) {
        if let Limit::Leader(committed) = &mut self.limit {
            *committed = log_start.max(*committed);
        }
        self.high_watermark = self.high_watermark.max(log_start);
    }

    fn advance(&mut self) -> bool {
        let others = match &self.limit {
            Limit::Followers(followers) => followers.iter().map(|f| f.end).min(),
            Limit::Leader(committed) => Some(*committed),
        };
        let committed = others.map_or(self.durable, |others| others.min(self.durable));
        let moved = committed > self.high_watermark;
        self.high_watermark = self.high_watermark.max(committed);
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_high_watermark_follows_the_slowest_in_sync_replica() {
        let mut progress = Progress::single(Offset::ZERO);
        assert!(!progress.lead([2, 3].into_iter()));
        assert!(!progress.durable_to(Offset(10)));
        assert!(!progress.follower_durable_to(2, Offset(5)));
        assert!(progress.follower_durable_to(3, Offset(8)));
        assert_eq!(progress.high_watermark(), Offset(5));
        assert!(!progress.follower_durable_to(4, Offset(9)), "not in sync");
        assert!(progress.follower_durable_to(2, Offset(12)));
        assert_eq!(progress.high_watermark(), Offset(8));
        let mut alone = Progress::single(Offset(3));
        assert!(alone.durable_to(Offset(4)));
        assert_eq!(
            (alone.durable(), alone.high_watermark()),
            (Offset(4), Offset(4))
        );
    }

    #[test]
    fn a_new_leader_waits_for_every_follower_to_report_again() {
        let mut progress = Progress::single(Offset::ZERO);
        progress.lead([2].into_iter());
        progress.durable_to(Offset(10));
        progress.follower_durable_to(2, Offset(4));
        assert!(!progress.lead([2].into_iter()));
        progress.durable_to(Offset(11));
        assert_eq!(progress.high_watermark(), Offset(4));
        assert!(progress.follower_durable_to(2, Offset(6)));
    }

    #[test]
    fn a_follower_believes_the_leader_as_far_as_its_own_disk_goes() {
        let mut progress = Progress::restored(Offset(10), Offset(3));
        assert!(!progress.durable_to(Offset(12)));
        assert!(progress.leader_committed_to(Offset(20)));
        assert_eq!(progress.high_watermark(), Offset(12));
        assert!(!progress.leader_committed_to(Offset(5)));
        assert!(progress.durable_to(Offset(15)));
        assert_eq!(progress.high_watermark(), Offset(15));
        assert!(progress.lead(std::iter::empty()) || progress.high_watermark() == Offset(15));
    }
}

//! Tracks which member owns each partition, and when the group is balanced. Overlapping ownership is counted.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Instant;

/// The end of a phase: the group is balanced.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Balanced {
    pub at: Instant,
    pub unowned_partition_seconds: f64,
    pub requests: u64,
}

/// When the partitions count as evenly distributed.
#[derive(Clone, Copy, Debug)]
pub enum Balance {
    WithinOne,
    /// All that Kafka's task assignor guarantees.
    NoneAboveShare,
}

#[derive(Debug)]
struct State {
    balance: Balance,
    /// By partition: the member that has it.
    owners: Vec<Option<usize>>,
    /// Living members and how many partitions each has.
    members: BTreeMap<usize, usize>,
    overlaps: u64,
    requests: u64,
    unowned: usize,
    unowned_partition_seconds: f64,
    changed: Instant,
}

/// The partition ownership that all members report.
#[derive(Debug)]
pub struct AssignmentBoard {
    state: Mutex<State>,
    updated: Condvar,
}

impl AssignmentBoard {
    pub fn new(partitions: usize, balance: Balance) -> AssignmentBoard {
        AssignmentBoard {
            state: Mutex::new(State {
                balance,
                owners: vec![None; partitions],
                members: BTreeMap::new(),
                overlaps: 0,
                requests: 0,
                unowned: partitions,
                unowned_partition_seconds: 0.0,
                changed: Instant::now(),
            }),
            updated: Condvar::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A member that panicked is reported when it is joined.
        self.state
            .lock()
            .unwrap_or_else(|broken| broken.into_inner())
    }

    /// A phase begins.
    pub fn begin(&self) {
        let mut state = self.state();
        state.advance();
        state.unowned_partition_seconds = 0.0;
        state.requests = 0;
    }

    /// A member lives and has nothing yet.
    pub fn arrive(&self, member: usize) {
        self.state().members.insert(member, 0);
    }

    /// A member has exactly these partitions from now on.
    pub fn own(&self, member: usize, partitions: &[usize]) {
        let mut state = self.state();
        state.advance();
        state.release(member, partitions);
        let mut count = 0;
        for &partition in partitions {
            let Some(owner) = state.owners.get(partition).copied() else {
                continue;
            };
            match owner {
                Some(other) if other != member => {
                    state.overlaps += 1;
                    if let Some(has) = state.members.get_mut(&other) {
                        *has -= 1;
                    }
                }
                Some(_) => {}
                None => state.unowned -= 1,
            }
            state.owners[partition] = Some(member);
            count += 1;
        }
        if let Some(has) = state.members.get_mut(&member) {
            *has = count;
        }
        self.updated.notify_all();
    }

    /// A member is no more.
    pub fn depart(&self, member: usize) {
        let mut state = self.state();
        state.advance();
        state.release(member, &[]);
        state.members.remove(&member);
        self.updated.notify_all();
    }

    pub fn count_request(&self) {
        self.state().requests += 1;
    }

    pub fn overlaps(&self) -> u64 {
        self.state().overlaps
    }

    /// Waits until `members` members are alive and own all partitions evenly. `None` at the deadline.
    pub fn wait_balanced(&self, members: usize, deadline: Instant) -> Option<Balanced> {
        let mut state = self.state();
        while !state.is_balanced(members) {
            let left = deadline.checked_duration_since(Instant::now())?;
            let (woken, _) = self
                .updated
                .wait_timeout(state, left)
                .unwrap_or_else(|broken| broken.into_inner());
            state = woken;
        }
        Some(Balanced {
            at: state.changed,
            unowned_partition_seconds: state.unowned_partition_seconds,
            requests: state.requests,
        })
    }

    /// How far it has come, for who waits in vain.
    pub fn describe(&self, members: usize) -> String {
        let state = self.state();
        let with = state.members.values().filter(|has| **has > 0).count();
        format!(
            "{} partitions are unassigned, and {with} of {members} members have an assignment",
            state.unowned
        )
    }
}

impl State {
    fn advance(&mut self) {
        let now = Instant::now();
        let seconds = now.duration_since(self.changed).as_secs_f64();
        self.unowned_partition_seconds += seconds * self.unowned as f64;
        self.changed = now;
    }

    /// Takes from a member all but `kept`.
    fn release(&mut self, member: usize, kept: &[usize]) {
        let had = self.members.get(&member).copied().unwrap_or(0);
        if had == 0 {
            return;
        }
        for partition in 0..self.owners.len() {
            if self.owners[partition] == Some(member) && !kept.contains(&partition) {
                self.owners[partition] = None;
                self.unowned += 1;
            }
        }
        self.members.insert(member, kept.len().min(had));
    }

    fn is_balanced(&self, members: usize) -> bool {
        let most = self.members.values().max().copied().unwrap_or(0);
        let least = self.members.values().min().copied().unwrap_or(0);
        let is_even = match self.balance {
            Balance::WithinOne => most - least <= 1,
            Balance::NoneAboveShare => {
                least > 0 && most <= self.owners.len().div_ceil(members.max(1))
            }
        };
        self.members.len() == members && self.unowned == 0 && is_even
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_shared(board: &AssignmentBoard, members: usize) -> bool {
        board.wait_balanced(members, Instant::now()).is_some()
    }

    #[test]
    fn all_is_shared_when_each_partition_has_one_owner_and_nobody_much_more() {
        let board = AssignmentBoard::new(5, Balance::WithinOne);
        board.arrive(0);
        board.own(0, &[0, 1, 2, 3, 4]);
        assert!(is_shared(&board, 1));
        assert!(!is_shared(&board, 2), "somebody is missing");
        board.arrive(1);
        assert!(!is_shared(&board, 2), "one has all");
        board.own(0, &[0, 1, 2]);
        assert!(!is_shared(&board, 2), "two have no owner");
        board.own(1, &[3, 4]);
        assert!(is_shared(&board, 2));
        board.depart(0);
        assert!(!is_shared(&board, 1));
        assert_eq!(board.overlaps(), 0);
    }

    #[test]
    fn share_bounds_only_the_fullest_member() {
        let board = AssignmentBoard::new(7, Balance::NoneAboveShare);
        for (member, partitions) in [&[0, 1, 2, 3][..], &[4, 5], &[6]].into_iter().enumerate() {
            board.arrive(member);
            board.own(member, partitions);
        }
        assert!(!is_shared(&board, 3));
        board.own(0, &[0, 1, 2]);
        board.own(1, &[3, 4, 5]);
        assert!(is_shared(&board, 3));
    }

    #[test]
    fn who_takes_what_another_has_is_counted() {
        let board = AssignmentBoard::new(2, Balance::WithinOne);
        board.arrive(0);
        board.arrive(1);
        board.own(0, &[0, 1]);
        board.own(1, &[1]);
        assert_eq!(board.overlaps(), 1);
        assert!(is_shared(&board, 2));
    }

    #[test]
    fn partitions_beyond_the_topic_are_nobodys() {
        let board = AssignmentBoard::new(1, Balance::WithinOne);
        board.arrive(0);
        board.own(0, &[7]);
        assert!(!is_shared(&board, 1));
    }
}

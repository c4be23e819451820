//! The session and rebalance timeouts of a member.

use super::assignment::{CurrentAssignment, MemberState};

/// The rebalance timeout of members that never sent one.
const REBALANCE_MS_DEFAULT: u64 = 300_000;

/// The rebalance timeout of a member that has `sent` this one.
pub fn rebalance_timeout_ms(sent: i32) -> u64 {
    u64::try_from(sent).unwrap_or(REBALANCE_MS_DEFAULT)
}

/// The deadlines of a member, in monotonic milliseconds.
#[derive(Clone, Copy, Default, Debug)]
pub struct Deadlines {
    /// End of its session.
    pub session_ms: Option<u64>,
    /// When it has to have revoked its partitions, and the epoch in which that holds.
    pub revoke: Option<(u64, i32)>,
    /// When a classic member has to have joined again.
    pub join_ms: Option<u64>,
    /// When a classic member has to have synced.
    pub sync_ms: Option<u64>,
}

impl Deadlines {
    pub fn next_ms(&self) -> Option<u64> {
        let revoke_ms = self.revoke.map(|(at_ms, _)| at_ms);
        let all = [self.session_ms, revoke_ms, self.join_ms, self.sync_ms];
        all.into_iter().flatten().min()
    }

    /// Starts the time for revoking partitions again if the member has `moved`, and ends it once nothing is left to revoke.
    pub fn track_revocation<K>(
        &mut self,
        current: &CurrentAssignment<K>,
        moved: bool,
        until_ms: u64,
    ) {
        match current.state {
            MemberState::Unrevoked if moved => self.revoke = Some((until_ms, current.epoch)),
            MemberState::Unrevoked => {}
            MemberState::Stable | MemberState::Unreleased | MemberState::Unknown => {
                self.revoke = None;
            }
        }
    }

    /// Whether a member with this epoch has missed a deadline.
    pub fn is_overdue(&self, epoch: i32, now_ms: u64) -> bool {
        let revoke = self.revoke.filter(|(_, of)| *of == epoch);
        let next_ms = Deadlines { revoke, ..*self }.next_ms();
        next_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// Postpones the deadlines of a member with this epoch, if one has passed.
    pub fn postpone_due(&mut self, epoch: i32, now_ms: u64, by_ms: u64) {
        if self.next_ms().is_none_or(|at_ms| at_ms > now_ms) {
            return;
        }
        // A deadline of an earlier epoch has no effect any more.
        self.revoke = self.revoke.filter(|(_, of)| *of == epoch);
        let revoke_ms = self.revoke.as_mut().map(|(at_ms, _)| at_ms);
        let others = [&mut self.session_ms, &mut self.join_ms, &mut self.sync_ms];
        for at_ms in others.into_iter().flatten().chain(revoke_ms) {
            *at_ms = (*at_ms).max(now_ms + by_ms);
        }
    }
}

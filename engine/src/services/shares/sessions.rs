//! Access to share sessions from any shard.
//!
//! The group ID and member ID determine the shard that keeps a session, so a member has one session whichever connection or shard
//! its requests arrive on.

use super::{Shares, SharesState};
use crate::shard::Shard;
use crate::shard::limits::Limit;
use millrace_coord as coord;
use millrace_coord::share::{ShareError, ShareMember, ShareStep};
use millrace_types::PartitionId;
use std::rc::Rc;

impl Shares {
    /// The shard that keeps the session of a member.
    pub fn session_home(&self, who: &ShareMember) -> usize {
        let name = format!("{}:{}", who.group, who.member);
        coord::partition_of(&name, self.shard.shards as i32) as usize
    }

    /// The sessions of the node, and the most that it may have.
    pub(crate) fn session_usage(&self) -> (usize, usize) {
        let image = self.shard.borrow_image();
        let most = image.broker_config.group_share_max_share_sessions.max(1);
        (self.state().sessions.borrow().node_count(), most as usize)
    }

    /// Applies a request to a session. Returns the partitions that the member reads now.
    pub async fn session(
        &self,
        who: &ShareMember,
        step: ShareStep,
    ) -> Result<Vec<PartitionId>, ShareError> {
        let home = self.session_home(who);
        let who = who.clone();
        let work = move |shard: Rc<Shard>| async move {
            let (_, most) = shard.shares().session_usage();
            let mut sessions = shard.states.get::<SharesState>().sessions.borrow_mut();
            let stepped = sessions.step(&who, step, most);
            if stepped == Err(ShareError::SessionLimitReached) {
                shard.limit_hits.record(Limit::ShareSessions, 1);
            }
            stepped
        };
        let done = self.shard.invoke_on(home, work).await;
        done.unwrap_or(Err(ShareError::NotAvailable))
    }

    /// Closes a session. The records that the member has acquired, also of the partitions in `also`, are available again.
    pub async fn close_session(&self, who: &ShareMember, also: Vec<PartitionId>) {
        let key = who.clone();
        let work = move |shard: Rc<Shard>| async move {
            shard
                .states
                .get::<SharesState>()
                .sessions
                .borrow_mut()
                .close(&key)
        };
        // A shard that stops drops its sessions.
        let closed = self.shard.invoke_on(self.session_home(who), work).await;
        let Some(mut partitions) = closed.flatten() else {
            return;
        };
        partitions.extend(also);
        partitions.sort_unstable();
        partitions.dedup();
        self.release(&who.group, &who.member, partitions).await;
    }

    /// Closes the sessions that an ended connection had opened. `homes` are the shards that keep them.
    pub async fn end_sessions(&self, connection: u64, homes: Vec<usize>) {
        for home in homes {
            let work = move |shard: Rc<Shard>| async move {
                let mut sessions = shard.states.get::<SharesState>().sessions.borrow_mut();
                sessions.disconnect(connection)
            };
            for (who, partitions) in self.shard.invoke_on(home, work).await.unwrap_or_default() {
                self.release(&who.group, &who.member, partitions).await;
            }
        }
    }
}

//! The share sessions of one shard: each has a member's partitions, its next session epoch, and the connection that opened it.
//!
//! A member has at most one session, which counts towards the node's limit as long as it exists.

use super::types::{ShareError, ShareMember, ShareStep};
use millrace_types::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most partitions of one session.
const PARTITIONS_MAX: usize = 10_000;

#[derive(Debug)]
struct Session {
    /// Of the next request.
    epoch: i32,
    partitions: Vec<PartitionId>,
    connection: u64,
}

#[derive(Default)]
pub struct ShareSessions {
    sessions: BTreeMap<ShareMember, Session>,
    /// The sessions that each connection opened and that still exist.
    opened: BTreeMap<u64, BTreeSet<ShareMember>>,
    /// Sessions of all shards.
    count: Arc<AtomicUsize>,
}

impl ShareSessions {
    /// All shards share one `count`.
    pub fn new(count: Arc<AtomicUsize>) -> ShareSessions {
        ShareSessions {
            sessions: BTreeMap::new(),
            opened: BTreeMap::new(),
            count,
        }
    }

    /// The sessions of all shards.
    pub fn node_count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Advances the session by one request, and returns the partitions that the member reads now.
    ///
    /// # Errors
    /// There is no such session, the request is not the one that follows, or the node has `sessions_max`.
    pub fn step(
        &mut self,
        who: &ShareMember,
        step: ShareStep,
        sessions_max: usize,
    ) -> Result<Vec<PartitionId>, ShareError> {
        match step {
            ShareStep::Open {
                connection,
                partitions,
            } => self.open(who, connection, partitions, sessions_max),
            ShareStep::Next {
                epoch,
                added,
                forgotten,
            } => {
                let session = self.sessions.get_mut(who);
                let session = session.ok_or(ShareError::SessionNotFound)?;
                if session.epoch != epoch {
                    return Err(ShareError::InvalidSessionEpoch);
                }
                session.epoch = epoch.checked_add(1).unwrap_or(1);
                if !added.is_empty() || !forgotten.is_empty() {
                    let mut known: BTreeSet<PartitionId> =
                        session.partitions.iter().copied().collect();
                    let new = added.into_iter().filter(|id| known.insert(*id));
                    session.partitions.extend(new);
                    let forgotten: BTreeSet<PartitionId> = forgotten.into_iter().collect();
                    session.partitions.retain(|id| !forgotten.contains(id));
                    session.partitions.truncate(PARTITIONS_MAX);
                }
                Ok(session.partitions.clone())
            }
            ShareStep::Last => {
                self.sessions.get(who).ok_or(ShareError::SessionNotFound)?;
                Ok(Vec::new())
            }
        }
    }

    fn open(
        &mut self,
        who: &ShareMember,
        connection: u64,
        mut partitions: Vec<PartitionId>,
        sessions_max: usize,
    ) -> Result<Vec<PartitionId>, ShareError> {
        // This replaces the member's old session, but the member keeps the records it has.
        self.close(who);
        let one_more = |count: usize| (count < sessions_max).then_some(count + 1);
        let counted = self
            .count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        if counted.is_err() {
            return Err(ShareError::SessionLimitReached);
        }
        let mut seen = BTreeSet::new();
        partitions.retain(|id| seen.insert(*id));
        partitions.truncate(PARTITIONS_MAX);
        let session = Session {
            epoch: 1,
            partitions: partitions.clone(),
            connection,
        };
        self.sessions.insert(who.clone(), session);
        let opened = self.opened.entry(connection).or_default();
        opened.insert(who.clone());
        Ok(partitions)
    }

    /// Ends a session and returns its partitions; None if there is no such session.
    pub fn close(&mut self, who: &ShareMember) -> Option<Vec<PartitionId>> {
        let session = self.sessions.remove(who)?;
        self.count.fetch_sub(1, Ordering::Relaxed);
        if let Some(opened) = self.opened.get_mut(&session.connection) {
            opened.remove(who);
            if opened.is_empty() {
                self.opened.remove(&session.connection);
            }
        }
        Some(session.partitions)
    }

    /// Ends the sessions that a connection opened, and returns them with their partitions.
    pub fn disconnect(&mut self, connection: u64) -> Vec<(ShareMember, Vec<PartitionId>)> {
        let opened = self.opened.remove(&connection).unwrap_or_default();
        let close = |who: ShareMember| self.close(&who).map(|partitions| (who, partitions));
        opened.into_iter().filter_map(close).collect()
    }
}

impl Drop for ShareSessions {
    fn drop(&mut self) {
        self.count.fetch_sub(self.sessions.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::TopicId;

    fn who(member: &str) -> ShareMember {
        ShareMember {
            group: "g".into(),
            member: member.into(),
        }
    }

    fn ids(indexes: &[i32]) -> Vec<PartitionId> {
        let id = |index: &i32| PartitionId::new(TopicId([1; 16]), *index);
        indexes.iter().map(id).collect()
    }

    fn open(connection: u64, partitions: &[i32]) -> ShareStep {
        ShareStep::Open {
            connection,
            partitions: ids(partitions),
        }
    }

    fn next(epoch: i32, added: &[i32], forgotten: &[i32]) -> ShareStep {
        ShareStep::Next {
            epoch,
            added: ids(added),
            forgotten: ids(forgotten),
        }
    }

    #[test]
    fn each_request_follows_the_one_before() {
        let mut all = ShareSessions::default();
        let a = who("a");
        let refused = all.step(&a, next(1, &[], &[]), 9);
        assert_eq!(refused, Err(ShareError::SessionNotFound));
        assert_eq!(all.step(&a, open(7, &[0, 1, 0]), 9), Ok(ids(&[0, 1])));
        assert_eq!(all.step(&a, next(1, &[2, 1], &[0]), 9), Ok(ids(&[1, 2])));
        let again = all.step(&a, next(1, &[5], &[]), 9);
        assert_eq!(again, Err(ShareError::InvalidSessionEpoch));
        assert_eq!(all.step(&a, next(2, &[], &[]), 9), Ok(ids(&[1, 2])));
        assert_eq!(all.step(&a, ShareStep::Last, 9), Ok(vec![]));
        assert_eq!(all.close(&a), Some(ids(&[1, 2])));
        let gone = all.step(&a, ShareStep::Last, 9);
        assert_eq!(gone, Err(ShareError::SessionNotFound));
    }

    #[test]
    fn a_session_ends_with_the_connection_that_opened_it_last() {
        let mut all = ShareSessions::default();
        for member in ["a", "b"] {
            all.step(&who(member), open(7, &[0]), 9).unwrap();
        }
        // A session that is opened again belongs to the new connection.
        all.step(&who("a"), open(8, &[1]), 9).unwrap();
        assert_eq!(all.disconnect(7), [(who("b"), ids(&[0]))]);
        assert_eq!(all.disconnect(7), []);
        assert_eq!(all.disconnect(8), [(who("a"), ids(&[1]))]);
        assert!(all.opened.is_empty() && all.sessions.is_empty());
    }

    #[test]
    fn shards_count_their_sessions_together() {
        let count = Arc::new(AtomicUsize::new(0));
        let mut one = ShareSessions::new(count.clone());
        let mut other = ShareSessions::new(count.clone());
        one.step(&who("a"), open(1, &[]), 2).unwrap();
        other.step(&who("b"), open(1, &[]), 2).unwrap();
        let full = one.step(&who("c"), open(1, &[]), 2);
        assert_eq!(full, Err(ShareError::SessionLimitReached));
        // A member that has a session may replace it.
        assert!(one.step(&who("a"), open(2, &[]), 2).is_ok());
        drop(other);
        assert!(one.step(&who("c"), open(1, &[]), 2).is_ok());
        drop(one);
        assert_eq!(count.load(Ordering::Relaxed), 0);
    }
}

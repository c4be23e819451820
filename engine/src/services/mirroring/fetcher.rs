//! A fetch session with one broker of the source.
//!
//! A response is appended only once the previous one is committed, so the copy is no faster than replication.

use super::client::{Connection, SourceClient};
use super::leader::{MirrorLeader, Setback};
use super::router::Router;
use super::{Mirroring, spawn};
use crate::mirror::source::{LogBound, ResourceError, SourceError, SourceFetch, SourcePartition};
use crate::replica::PendingAck;
use millrace_rt::{self as rt, Class};
use millrace_types::{Offset, PartitionId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Also how long a new partition may wait to join the session.
const FETCH_WAIT: Duration = Duration::from_secs(1);
/// Without a backlog, thousands of sessions would otherwise send the source a request for every produced batch.
const CAUGHT_UP_INTERVAL: Duration = Duration::from_millis(50);
const FETCH_BYTES_MIN: usize = 1 << 20;
const FETCH_BYTES_MAX: usize = 24 << 20;
/// A response has room for this many partitions with a backlog.
const PARTITIONS_PER_RESPONSE: usize = 4;
/// Longer than a leader takes to remove a dead follower from the ISR.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

type Member = (Rc<MirrorLeader>, SourcePartition);

pub(super) struct Fetcher {
    pub address: String,
    pub lane: usize,
    added: RefCell<Vec<Member>>,
}

impl Fetcher {
    pub fn start(
        mirroring: &Mirroring,
        router: &Rc<Router>,
        client: &Rc<SourceClient>,
        address: &str,
        lane: usize,
    ) -> Rc<Fetcher> {
        let fetcher = Rc::new(Fetcher {
            address: address.to_owned(),
            lane,
            added: RefCell::default(),
        });
        let mut session = Session {
            mirroring: mirroring.clone(),
            router: router.clone(),
            fetcher: fetcher.clone(),
            members: BTreeMap::new(),
            changed: BTreeSet::new(),
            removed: Vec::new(),
            uncommitted: Vec::new(),
        };
        let client = client.clone();
        spawn(&mirroring.shard, Class::Replication, async move {
            let ended = session.run(&client).await;
            session.router.remove_fetcher(&session.fetcher);
            for (leader, _) in session
                .members
                .into_values()
                .chain(session.fetcher.added.take())
            {
                let setback = match &ended {
                    Ok(_) => Setback::Routine,
                    Err(error) => Setback::Source(error.0.clone()),
                };
                session.router.retry(leader, setback);
            }
            if let Ok(mut connection) = ended
                && let Err(error) = connection.close_fetch_session().await
            {
                tracing::debug!(%error, "cannot close a fetch session; the source will evict it");
            }
        });
        fetcher
    }

    pub fn add(&self, leader: Rc<MirrorLeader>, partition: SourcePartition) {
        self.added.borrow_mut().push((leader, partition));
    }
}

struct Session {
    mirroring: Mirroring,
    router: Rc<Router>,
    fetcher: Rc<Fetcher>,
    /// By the source's ID, like the two fields below.
    members: BTreeMap<PartitionId, Member>,
    /// The changes that the next request announces.
    changed: BTreeSet<PartitionId>,
    removed: Vec<PartitionId>,
    uncommitted: Vec<PendingAck>,
}

impl Session {
    /// Returns the connection when no partition is left.
    async fn run(&mut self, client: &SourceClient) -> Result<Connection, SourceError> {
        let mut connection = client.connect(&self.fetcher.address).await?;
        let mut ended_leaders = self.router.ended_leaders.get();
        loop {
            self.admit(connection.drops_tombstones_early()).await;
            if std::mem::replace(&mut ended_leaders, self.router.ended_leaders.get())
                != ended_leaders
            {
                let ended = self
                    .members
                    .extract_if(.., |_, (leader, _)| leader.has_ended());
                self.removed.extend(ended.map(|(id, _)| id));
            }
            if self.members.is_empty() {
                return Ok(connection);
            }
            let (sent_at, mut has_backlog) = (rt::now(), false);
            let size = connection.send_fetch(self.request()).await?;
            let memory = self.mirroring.reserve(size).await;
            let response = connection.receive_fetch().await?;
            self.await_commit().await;
            let mut out_of_range = Vec::new();
            for (id, result) in response {
                let Some((leader, _)) = self.members.get(&id).cloned() else {
                    continue;
                };
                let before = leader.fetch_offset();
                let outcome = match result {
                    Ok(records) => {
                        let appended = leader.on_records(&self.mirroring, &records).await;
                        has_backlog |= leader.log_end() < records.high_watermark
                            || leader.recheck.position().is_some();
                        appended
                    }
                    Err(ResourceError::OutOfRange) => {
                        out_of_range.push(id);
                        continue;
                    }
                    Err(ResourceError::Denied) => Err(Setback::Source(
                        "the source denies Read on the topic".into(),
                    )),
                    Err(error) => Err(Setback::Source(error.to_string())),
                };
                match outcome {
                    Ok(ack) => self.uncommitted.extend(ack),
                    Err(setback) => self.release(id, setback),
                }
                if leader.fetch_offset() != before {
                    self.changed.insert(id);
                }
                rt::yield_if_needed().await;
            }
            drop(memory);
            self.locate(&mut connection, out_of_range).await?;
            if !has_backlog && rt::now() < sent_at + CAUGHT_UP_INTERVAL {
                rt::sleep_until(sent_at + CAUGHT_UP_INTERVAL).await;
            }
        }
    }

    /// Adds the partitions that the router has assigned.
    async fn admit(&mut self, drops_tombstones_early: bool) {
        while let Some((leader, partition)) = self.next_added() {
            match leader
                .begin_session(&self.mirroring, drops_tombstones_early)
                .await
            {
                Ok(()) => {
                    self.changed.insert(partition.id);
                    // Replaces at most a leader that has ended.
                    self.members.insert(partition.id, (leader, partition));
                }
                Err(setback) => self.router.retry(leader, setback),
            }
            rt::yield_if_needed().await;
        }
    }

    fn next_added(&self) -> Option<Member> {
        let mut added = self.fetcher.added.borrow_mut();
        std::iter::from_fn(|| added.pop()).find(|(leader, _)| !leader.has_ended())
    }

    fn release(&mut self, id: PartitionId, setback: Setback) {
        if let Some((leader, _)) = self.members.remove(&id) {
            self.removed.push(id);
            self.router.retry(leader, setback);
        }
    }

    fn request(&mut self) -> SourceFetch {
        let share =
            self.mirroring.state().memory.capacity() as usize / self.router.fetcher_count().max(1);
        let bytes_max = share.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX);
        let changed = std::mem::take(&mut self.changed)
            .into_iter()
            .filter_map(|id| self.members.get(&id));
        SourceFetch {
            changed: changed
                .map(|(leader, partition)| (partition.clone(), leader.fetch_offset()))
                .collect(),
            removed: std::mem::take(&mut self.removed),
            bytes_max,
            partition_bytes_max: (bytes_max / self.members.len().min(PARTITIONS_PER_RESPONSE))
                .max(FETCH_BYTES_MIN),
            wait: FETCH_WAIT,
        }
    }

    async fn await_commit(&mut self) {
        let deadline = Some(rt::now() + COMMIT_WAIT_MAX);
        for ack in self.uncommitted.drain(..) {
            // Nothing was acknowledged to anyone: the next leader continues at its own log end offset.
            if let Err(error) = ack.wait(&self.mirroring.shard.journal, deadline).await {
                tracing::debug!(%error, "mirrored records are not committed yet");
            }
        }
    }

    /// Finds out on which side of the source's log these fetch offsets are. The same connection guarantees that the broker has not
    /// restarted in between, which may lower its log start offset.
    async fn locate(
        &mut self,
        connection: &mut Connection,
        ids: Vec<PartitionId>,
    ) -> Result<(), SourceError> {
        if ids.is_empty() {
            return Ok(());
        }
        let ids: BTreeSet<PartitionId> = ids
            .into_iter()
            .filter(|id| self.members.contains_key(id))
            .collect();
        let partitions: Vec<SourcePartition> =
            ids.iter().map(|id| self.members[id].1.clone()).collect();
        let starts = connection
            .offsets(partitions.clone(), LogBound::Start)
            .await?;
        let ends = connection
            .offsets(partitions, LogBound::HighWatermark)
            .await?;
        for (id, (start, end)) in ids.into_iter().zip(starts.into_iter().zip(ends)) {
            let bounds: Result<(Offset, Offset), ResourceError> =
                start.and_then(|start| Ok((start, end?)));
            let bounds = bounds.map_err(|error| Setback::Source(error.to_string()));
            match bounds.and_then(|(start, end)| self.members[&id].0.on_out_of_range(start, end)) {
                Ok(()) => drop(self.changed.insert(id)),
                Err(setback) => self.release(id, setback),
            }
        }
        Ok(())
    }
}

//! Assigns the partitions that a shard leads for one mirror to connections with their leaders at the source.
//!
//! A partition is either with one fetcher or with the router. After any error it returns to the router, backs off, and is verified again.

use super::client::{SourceClient, find_leader};
use super::fetcher::Fetcher;
use super::leader::{MirrorLeader, Setback};
use super::{Mirroring, spawn};
use crate::mirror::status::{MirrorStatus, Problem};
use millrace_meta::Image;
use millrace_meta::mirrors::{MirrorChange, TopicStop};
use millrace_rt::{self as rt, Class, Mono, Notify};
use millrace_types::PartitionId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

/// The connections that a shard spreads its partitions over, unless the source has more brokers. With two, appends overlap with round trips.
const SHARD_CONNECTIONS: RangeInclusive<usize> = 2..=4;
/// A node needs this many so that TCP windows do not limit a long link. More only take fetch sessions from the source's consumers.
const NODE_CONNECTIONS: usize = 32;
/// The connection for metadata outlasts the longest backoff.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Collects the partitions of one leader change into one metadata request.
const ROUTING_PAUSE: Duration = Duration::from_millis(20);
/// After this many setbacks in a row, the metadata may be stale.
const ROTATION_ATTEMPTS: u32 = 3;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Router {
    leaders: RefCell<BTreeMap<PartitionId, Rc<MirrorLeader>>>,
    /// The partitions without a fetcher, by the end of their backoff.
    unrouted: RefCell<BTreeMap<(Mono, PartitionId), Rc<MirrorLeader>>>,
    /// By address and lane.
    fetchers: RefCell<BTreeMap<(String, usize), Rc<Fetcher>>>,
    next_lane: Cell<usize>,
    /// Counts the leaders that have ended, so that fetchers know when to drop some.
    pub ended_leaders: Cell<u64>,
    /// Replaced when the mirror's options change.
    client: RefCell<Option<Rc<SourceClient>>>,
    has_ended: Cell<bool>,
    wake: Notify,
    warned_at: Cell<Option<Mono>>,
}

/// The connections of each shard to each broker of the source.
fn lanes(shards: usize, brokers: usize) -> usize {
    NODE_CONNECTIONS
        .div_ceil(shards)
        .clamp(*SHARD_CONNECTIONS.start(), *SHARD_CONNECTIONS.end())
        .div_ceil(brokers)
}

impl Router {
    pub fn start(mirroring: &Mirroring, mirror: &str) -> Rc<Router> {
        let router = Rc::new(Router::default());
        spawn(
            &mirroring.shard,
            Class::Replication,
            router.clone().run(mirroring.clone(), mirror.to_owned()),
        );
        router
    }

    pub fn end(&self) {
        self.leaders.take().values().for_each(|leader| leader.end());
        self.ended_leaders.update(|count| count + 1);
        self.has_ended.set(true);
        self.wake.notify_all();
    }

    pub fn add(&self, leader: Rc<MirrorLeader>) {
        self.leaders
            .borrow_mut()
            .insert(leader.replica.id, leader.clone());
        self.enqueue(leader, Duration::ZERO);
    }

    /// Ends the partition's leader if its epoch or the topic's state has changed. Returns whether there still is one.
    pub fn keep_if_current(&self, id: PartitionId, image: &Image) -> bool {
        let mut leaders = self.leaders.borrow_mut();
        let Some(leader) = leaders.get(&id) else {
            return false;
        };
        let is_current = image
            .partition(id)
            .is_some_and(|meta| meta.leader_epoch == leader.epoch && meta.leader == image.node_id)
            && image
                .mirrors
                .topic(id.topic)
                .is_some_and(|topic| topic.is_following());
        if !is_current {
            leader.end();
            leaders.remove(&id);
            self.ended_leaders.update(|count| count + 1);
        }
        is_current
    }

    pub fn for_each_leader(&self, visit: impl FnMut(&Rc<MirrorLeader>)) {
        self.leaders.borrow().values().for_each(visit);
    }

    pub fn leader(&self, id: PartitionId) -> Option<Rc<MirrorLeader>> {
        self.leaders.borrow().get(&id).cloned()
    }

    /// Takes a partition back.
    pub fn retry(&self, leader: Rc<MirrorLeader>, setback: Setback) {
        if !leader.has_ended() {
            let backoff = leader.record(setback);
            self.enqueue(leader, backoff);
        }
    }

    fn enqueue(&self, leader: Rc<MirrorLeader>, backoff: Duration) {
        self.unrouted
            .borrow_mut()
            .insert((rt::now() + backoff, leader.replica.id), leader);
        self.wake.notify_all();
    }

    pub fn remove_fetcher(&self, fetcher: &Fetcher) {
        self.fetchers
            .borrow_mut()
            .remove(&(fetcher.address.clone(), fetcher.lane));
    }

    pub fn fetcher_count(&self) -> usize {
        self.fetchers.borrow().len()
    }

    /// Adds the errors that have lasted.
    pub fn report_problems(&self, status: &mut MirrorStatus) {
        self.for_each_leader(|leader| {
            if let Some(cause) = leader.problem() {
                status.add_problem(Problem::of_partition(leader.name(), cause));
            }
        });
    }

    fn first_problem(&self) -> Option<Problem> {
        let mut status = MirrorStatus::default();
        self.report_problems(&mut status);
        status.problems.into_iter().next()
    }

    async fn run(self: Rc<Self>, mirroring: Mirroring, mirror: String) {
        while !self.has_ended.get() {
            let woken = self.wake.notified();
            let next = self
                .unrouted
                .borrow()
                .first_key_value()
                .map(|((at, _), _)| *at);
            if next.is_none_or(|at| at > rt::now()) {
                let idle = self
                    .client
                    .borrow()
                    .clone()
                    .filter(|client| next.is_none() && client.is_connected());
                match idle {
                    Some(client) => {
                        if rt::timeout(IDLE_TIMEOUT, woken).await.is_none() {
                            client.disconnect();
                        }
                    }
                    None => drop(rt::until(next, woken).await),
                }
                continue;
            }
            rt::sleep(ROUTING_PAUSE).await;
            let now = rt::now();
            let due = self
                .unrouted
                .borrow_mut()
                .extract_if(.., |(at, _), _| *at <= now)
                .map(|(_, leader)| leader)
                .collect();
            self.route(&mirroring, &mirror, due).await;
            if self
                .warned_at
                .get()
                .is_none_or(|at| now - at >= WARNING_INTERVAL)
                && let Some(problem) = self.first_problem()
            {
                self.warned_at.set(Some(now));
                tracing::warn!(
                    mirror,
                    problem = problem.to_string(),
                    "cannot copy records; see `millrace mirror status`"
                );
            }
        }
    }

    async fn route(
        self: &Rc<Self>,
        mirroring: &Mirroring,
        mirror: &str,
        mut due: Vec<Rc<MirrorLeader>>,
    ) {
        due.retain(|leader| !leader.has_ended());
        let stopped = due
            .extract_if(.., |leader| leader.stop_reason().is_some())
            .collect();
        self.stop(mirroring, stopped).await;
        for leader in due.extract_if(.., |leader| !leader.is_writable()) {
            self.retry(leader, Setback::Routine);
        }
        let Some(client) = self.client(mirroring, mirror).filter(|_| !due.is_empty()) else {
            return;
        };
        if due
            .iter()
            .any(|leader| leader.attempts() >= ROTATION_ATTEMPTS)
        {
            client.rotate();
        }
        let names: BTreeSet<&str> = due.iter().map(|leader| &*leader.topic).collect();
        let metadata = client
            .metadata(Some(names.into_iter().map(str::to_owned).collect()))
            .await;
        for leader in due {
            let found = metadata
                .as_ref()
                .map_err(ToString::to_string)
                .and_then(|metadata| {
                    let (address, partition) =
                        find_leader(metadata, &leader.topic, leader.source_id)?;
                    Ok((
                        address,
                        partition,
                        lanes(mirroring.shard.shards, metadata.brokers.len()),
                    ))
                });
            match found {
                Ok((address, partition, lanes)) => {
                    let lane = self.next_lane.replace(self.next_lane.get().wrapping_add(1)) % lanes;
                    let start = || Fetcher::start(mirroring, self, &client, address, lane);
                    let mut fetchers = self.fetchers.borrow_mut();
                    fetchers
                        .entry((address.to_owned(), lane))
                        .or_insert_with(start)
                        .add(leader, partition);
                }
                Err(why) => self.retry(leader, Setback::Source(why)),
            }
        }
    }

    fn client(&self, mirroring: &Mirroring, mirror: &str) -> Option<Rc<SourceClient>> {
        let image = mirroring.shard.image();
        let (mirror, mut client) = (image.mirrors.get(mirror)?, self.client.borrow_mut());
        client.take_if(|client| !client.is_for(mirror));
        Some(
            client
                .get_or_insert_with(|| Rc::new(SourceClient::of(mirroring, mirror)))
                .clone(),
        )
    }

    async fn stop(&self, mirroring: &Mirroring, leaders: Vec<Rc<MirrorLeader>>) {
        let stop = |leader: &Rc<MirrorLeader>| {
            let id = leader.replica.id;
            Some(TopicStop {
                topic: id.topic,
                reason: leader.stop_reason()?,
                leader: Some((id.index, leader.epoch)),
            })
        };
        let topics: Vec<TopicStop> = leaders.iter().filter_map(stop).collect();
        if topics.is_empty() {
            return;
        }
        if let Err(error) = mirroring.propose(MirrorChange::Stop { topics }).await {
            tracing::debug!(error, "cannot stop mirror topics; retrying");
        }
        // The command ends these leaders.
        leaders
            .into_iter()
            .for_each(|leader| self.retry(leader, Setback::Routine));
    }
}

#[cfg(test)]
mod tests {
    use super::lanes;

    #[test]
    fn large_node_opens_one_connection_for_each_shard_and_broker() {
        let shapes = [(1, 1), (1, 3), (8, 3), (16, 3), (64, 1), (64, 30)];
        assert_eq!(
            shapes.map(|(shards, brokers)| lanes(shards, brokers)),
            [4, 2, 2, 1, 2, 1]
        );
    }
}

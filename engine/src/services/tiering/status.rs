//! Tracks the errors of tiered storage, and reports them with the sizes of both tiers.

use super::Tiering;
use super::leader::TierLeader;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_plumbing::backoff::Backoff;
use millrace_rt::{self as rt, Mono};
use millrace_tier::TierError;
use millrace_tier::status::{TierStatus, TopicStatus};
use millrace_types::PartitionId;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF_MIN: Duration = Duration::from_millis(200);

struct Failure {
    error: TierError,
    at: Mono,
    attempts: u32,
}

/// The error of a job whose last attempt has failed.
#[derive(Default)]
pub(super) struct Problem(RefCell<Option<Failure>>);

impl Problem {
    pub fn record(&self, tiering: &Tiering, subject: &str, outcome: Result<(), TierError>) {
        let attempts = self
            .0
            .take()
            .map_or(1, |earlier| earlier.attempts.saturating_add(1));
        let Err(error) = outcome else { return };
        let (warned_at, at) = (&tiering.state().warned_at, rt::now());
        if attempts > 1
            && warned_at
                .get()
                .is_none_or(|last| at - last >= WARNING_INTERVAL)
        {
            warned_at.set(Some(at));
            tracing::warn!(subject, attempts, %error, "tiered storage is failing; see `millrace tier status`");
        } else {
            tracing::debug!(subject, attempts, %error, "tiered storage is failing");
        }
        self.0.replace(Some(Failure {
            error,
            at,
            attempts,
        }));
    }

    pub fn exists(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub fn is_backing_off(&self, backoff_max: Duration) -> bool {
        let backoff =
            |failure: &Failure| Backoff::new(BACKOFF_MIN, backoff_max).delay(failure.attempts);
        self.0
            .borrow()
            .as_ref()
            .is_some_and(|failure| rt::now() - failure.at < backoff(failure))
    }

    pub fn error(&self) -> Option<TierError> {
        self.0
            .borrow()
            .as_ref()
            .map(|failure| failure.error.clone())
    }

    /// A single failure is routine, for example after a leader change.
    fn lasting_error(&self) -> Option<TierError> {
        self.error().filter(|_| {
            self.0
                .borrow()
                .as_ref()
                .is_some_and(|failure| failure.attempts > 1)
        })
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub status: TierStatus,
    /// The partitions whose logs do not continue the bucket.
    pub diverged: Vec<PartitionId>,
}

impl Report {
    fn merge(&mut self, other: Report) {
        self.status.merge(other.status);
        self.diverged.extend(other.diverged);
    }
}

fn of_partition(tiering: &Tiering, leader: &TierLeader) -> TopicStatus {
    let (log, mut status) = (&leader.replica.log, TopicStatus::default());
    status.partitions = 1;
    // Expired segments stay in the list until their journal file is written back.
    status.local_bytes = log.bytes_from(log.log_start()).1;
    let Some(manifest) = leader.remote.confirmed() else {
        status.unknown_partitions = 1;
        return status;
    };
    status.remote_bytes = manifest.value.bytes();
    let from = leader.uploaded_end();
    if log.high_watermark() > from {
        status.pending_records = (log.high_watermark() - from) as u64;
        status.pending_bytes = log.bytes_from(from).1;
        let settings = leader.settings();
        if !settings.is_copy_disabled {
            status.lag_ms = leader.lag().as_millis() as u64;
        }
        if let (None, Ok(options)) = (settings.copy_lag, tiering.bucket().options()) {
            let overdue_ms = status
                .lag_ms
                .saturating_sub(options.interval.as_millis() as u64);
            status.overdue_ms = if options.is_read_only { 0 } else { overdue_ms };
        }
    }
    status
}

/// The first hole, and the one that holds up local retention.
fn describe_holes(leader: &TierLeader) -> impl Iterator<Item = String> + use<> {
    let local = leader.hole_above(leader.replica.log.log_start());
    let first = leader.hole_above(leader.state().log_start);
    let first = first.filter(|first| local.as_ref() != Some(first));
    let local = local.map(|hole| {
        format!(
            "{hole}. Local retention is paused there until then, or until `millrace topic delete-records` discards all offsets below {}",
            hole.offsets.end
        )
    });
    first.map(|hole| hole.to_string()).into_iter().chain(local)
}

pub(super) fn of_shard(tiering: &Tiering) -> Report {
    let (state, mut status, mut diverged) = (tiering.state(), TierStatus::default(), Vec::new());
    status.url = tiering
        .bucket()
        .options()
        .ok()
        .map(|options| options.url.clone());
    status.is_read_only = tiering.bucket().is_read_only();
    status.counters = tiering.bucket().counters();
    status.daily_requests = tiering.bucket().daily_requests();
    status.restore = state.restore_progress.get();
    status.unknown_directories = state.unknown_directories.borrow().clone();
    status.catalog_written_ms = state.catalog_written_ms.get();
    if tiering.shard.borrow_image().tiers.is_restoring {
        status.add_problem("tiered topics are offline until a restore has finished; if none is running, repeat `millrace tier restore`".into());
    }
    let mut add = |subject: &str, error: TierError| match error {
        // An outage would otherwise appear once for each partition.
        TierError::Unavailable(_) | TierError::NotConfigured => {
            status.add_problem(error.to_string())
        }
        _ => status.add_problem(format!("{subject}{error}")),
    };
    state
        .bucket_problem
        .error()
        .into_iter()
        .for_each(|error| add("", error));
    state
        .catalog_problem
        .lasting_error()
        .into_iter()
        .for_each(|error| add("the catalog is not up to date: ", error));
    state
        .purge_problem
        .lasting_error()
        .into_iter()
        .for_each(|error| add("a deleted topic is not purged: ", error));
    let leaders = state.leaders.borrow();
    for leader in leaders.values() {
        let jobs = [
            &leader.problem,
            &leader.sweeper.problem,
            &leader.retention_problem,
        ];
        for error in jobs
            .into_iter()
            .filter_map(Problem::lasting_error)
            .chain(describe_holes(leader).map(TierError::Cluster))
            .chain(leader.remote.read_error(leader.state().log_start))
        {
            diverged.extend(matches!(error, TierError::Diverged(_)).then_some(leader.replica.id));
            add(&format!("{}: ", leader.name()), error);
        }
    }
    for leader in leaders.values() {
        let topic = status
            .topics
            .entry(leader.replica.assignment.topic().name.clone());
        topic.or_default().merge(&of_partition(tiering, leader));
    }
    Report { status, diverged }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadStatus {}

impl Rpc for ReadStatus {
    const NAME: &'static str = "tier-status";
    type Response = Report;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Report {
        let mut node = Report::default();
        for index in 0..shard.shards {
            match shard
                .invoke_on(index, |shard| async move { of_shard(&shard.tiering()) })
                .await
            {
                Some(report) => node.merge(report),
                None => node.status.unreachable_nodes = vec![shard.node_id()],
            }
        }
        node
    }
}

pub(super) async fn of_cluster(tiering: &Tiering) -> Report {
    let (image, remote, mut cluster) = (
        tiering.shard.image(),
        tiering.shard.remote(),
        Report::default(),
    );
    let calls = image
        .brokers
        .iter()
        .map(|node| remote.call_node_within(node.id, ReadStatus {}, NODE_TIMEOUT));
    for (node, response) in image.brokers.iter().zip(rt::join_all(calls).await) {
        match response {
            Ok(mut report) => {
                for problem in report
                    .status
                    .problems
                    .iter_mut()
                    .filter(|_| image.brokers.len() > 1)
                {
                    *problem = format!("node {}: {problem}", node.id);
                }
                cluster.merge(report);
            }
            Err(_logged) => cluster.status.unreachable_nodes.push(node.id),
        }
    }
    for topic in image
        .tiers
        .topics
        .keys()
        .filter_map(|id| image.topic_by_id(*id))
    {
        let (status, count) = (
            cluster.status.topics.entry(topic.name.clone()).or_default(),
            topic.partitions.len() as u64,
        );
        status.unknown_partitions += count.saturating_sub(status.partitions);
        status.partitions = count;
    }
    cluster
}

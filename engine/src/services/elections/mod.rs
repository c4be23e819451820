//! Holds unclean leader elections: collects the log ends of all live replicas, then proposes the
//! winner. [`millrace_meta::unclean_election`] makes the decision.
//!
//! No leader is elected while a live replica has not reported, since it may have the longest log. A
//! replica that stays silent is fenced by the controller, and the next attempt leaves it out.
//!
//! [`planned`] and [`failover`] elect leaders within the ISR.

mod data_loss;
mod failover;
mod grace;
mod log_ends;
mod planned;

use crate::shard::Shard;
pub(crate) use data_loss::log_data_loss;
use grace::GracePeriods;
pub(crate) use log_ends::LogEnds;
use log_ends::LogEndsRequest;
use millrace_meta::unclean_election::{self, UncleanElection, UncleanElectionTrigger};
use millrace_meta::{Command, MetaError};
use millrace_rt::{self as rt, Class, Mono};
use millrace_types::PartitionId;
use std::rc::Rc;
use std::time::Duration;

/// Elections in one metadata command, and so partitions in one request for log ends.
pub(crate) const BATCH_PARTITIONS_MAX: usize = 5_000;
/// How often the controller looks for new metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before undecided elections are repeated although the metadata has not changed.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// Pause between two warnings about undecided elections.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// An election that ended without a leader.
struct Undecided {
    partition: PartitionId,
    reason: String,
}

/// A shard's handle to leader elections.
#[derive(Clone)]
pub struct Elections {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn elections(self: &Rc<Self>) -> Elections {
        Elections {
            shard: self.clone(),
        }
    }
}

impl Elections {
    /// Begins to report log ends and, on shard 0, to hold the elections that need no request.
    pub(crate) fn start(&self) {
        self.shard.remote().register::<LogEndsRequest>();
        self.shard.remote().register::<planned::HandoverRequest>();
        if self.shard.index == 0 {
            rt::spawn(Class::Replication, self.clone().run());
        }
    }

    /// Elects the live replica with the longest log for each partition that has neither a leader
    /// nor a live ISR member. The image shows afterwards which of them have a leader.
    ///
    /// # Errors
    /// The metadata could not be changed. Some of the elections may have taken effect.
    pub async fn elect_unclean(&self, partitions: &[PartitionId]) -> Result<(), MetaError> {
        self.elect(partitions, UncleanElectionTrigger::Request)
            .await
    }

    /// Holds the elections that an operator has requested.
    pub(crate) async fn elect(
        &self,
        partitions: &[PartitionId],
        trigger: UncleanElectionTrigger,
    ) -> Result<(), MetaError> {
        let requested: Vec<_> = partitions.iter().map(|id| (*id, trigger)).collect();
        let undecided = self.hold(&requested, &mut GracePeriods::default()).await?;
        self.warn_undecided(&undecided);
        Ok(())
    }

    /// Holds the automatic elections whenever this node is the controller.
    async fn run(self) {
        let (mut scanned_version, mut retry_at) = (None, None);
        let mut warned_at: Option<Mono> = None;
        let mut grace = GracePeriods::default();
        while !self.shard.stopping.get() {
            rt::sleep(POLL_INTERVAL).await;
            let image = self.shard.image();
            let is_retry_due = retry_at.is_some_and(|at| rt::now() >= at);
            let is_due = scanned_version != Some(image.version) || is_retry_due;
            if !is_due {
                continue;
            }
            if !self.shard.metadata().is_controller() {
                grace.retain(&[]);
                continue;
            }
            scanned_version = Some(image.version);
            let due = unclean_election::due_elections(&image);
            grace.retain(&due);
            let held = self.hold(&due, &mut grace).await;
            if held.as_ref().is_ok_and(Vec::is_empty) {
                retry_at = None;
                continue;
            }
            retry_at = Some(rt::now() + RETRY_BACKOFF);
            if warned_at.is_none_or(|at| rt::now() - at >= WARNING_INTERVAL) {
                warned_at = Some(rt::now());
                match held {
                    Ok(undecided) => self.warn_undecided(&undecided),
                    Err(error) => {
                        tracing::warn!(%error, "cannot commit an unclean leader election; retrying");
                    }
                }
            }
        }
    }

    async fn hold(
        &self,
        due: &[(PartitionId, UncleanElectionTrigger)],
        grace: &mut GracePeriods,
    ) -> Result<Vec<Undecided>, MetaError> {
        let mut undecided = Vec::new();
        for batch in due.chunks(BATCH_PARTITIONS_MAX) {
            undecided.extend(self.hold_batch(batch, grace).await?);
        }
        Ok(undecided)
    }

    async fn hold_batch(
        &self,
        due: &[(PartitionId, UncleanElectionTrigger)],
        grace: &mut GracePeriods,
    ) -> Result<Vec<Undecided>, MetaError> {
        let image = self.shard.image();
        let begin = |(id, trigger): &(PartitionId, UncleanElectionTrigger)| {
            UncleanElection::begin(&image, *id, *trigger)
        };
        let elections: Vec<UncleanElection> = due.iter().filter_map(begin).collect();
        let reported = LogEnds::collect(&self.shard, &elections).await;
        let image = self.shard.image();
        let (mut partitions, mut undecided) = (Vec::new(), Vec::new());
        for election in elections {
            let (partition, trigger) = (election.partition, election.trigger);
            let mut postpone = |reason: &str| {
                undecided.push(Undecided {
                    partition,
                    reason: reason.to_string(),
                })
            };
            // An ISR member or another replica may have returned in the meantime.
            match UncleanElection::begin(&image, partition, trigger) {
                None => continue,
                Some(current) if current == election => {}
                Some(_) => {
                    postpone("the live replicas changed during the election");
                    continue;
                }
            }
            let Some(ends) = reported.of(&election) else {
                postpone("a live replica did not report its log end offset");
                continue;
            };
            let change = match election.decide(&ends) {
                Ok(change) => change,
                Err(awaited) => {
                    postpone(&awaited.to_string());
                    continue;
                }
            };
            if grace.delays(&election) {
                postpone("waiting briefly for offline replicas, which may have longer logs");
                continue;
            }
            assert!(
                election
                    .candidates
                    .iter()
                    .any(|(node, _)| *node == change.leader),
                "{partition}: elected node {} is not a candidate",
                change.leader
            );
            let nodes = election.candidates.iter().map(|(node, _)| node);
            tracing::info!(
                partition = %self.name(partition),
                leader = change.leader.0,
                ?trigger,
                log_ends = ?nodes.zip(&ends).collect::<Vec<_>>(),
                "proposing an unclean leader election"
            );
            partitions.push(change);
        }
        if !partitions.is_empty() {
            let nodes = Vec::new();
            let command = Command::ChangePartitions { nodes, partitions };
            self.shard.metadata().propose(command).await?;
        }
        Ok(undecided)
    }

    fn warn_undecided(&self, undecided: &[Undecided]) {
        if let Some(first) = undecided.first() {
            tracing::warn!(
                partition = %self.name(first.partition),
                others = undecided.len() - 1,
                "unclean leader election postponed: {}",
                first.reason
            );
        }
    }

    fn name(&self, id: PartitionId) -> String {
        self.shard.borrow_image().partition_name(id)
    }
}

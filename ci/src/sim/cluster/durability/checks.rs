//! Lets the cluster of a durability run settle, and compares its logs and disks with the ledgers.

use super::copies;
use super::ledger::Stage;
use super::workload::Topic;
use super::{NODES_MIN, Run};
use crate::sim::cluster::admin;
use crate::sim::cluster::nodes::CONVERGENCE_TIMEOUT;
use crate::sim::invariants::{Check, liveness};
use millrace_meta::QuorumRole;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the high watermark may take to reach the last acknowledged record.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Run {
    /// Waits for something that the cluster has to achieve by itself.
    pub(super) async fn until(&self, failure: &str, is_done: impl AsyncFn() -> bool) -> Check {
        let deadline = rt::now() + CONVERGENCE_TIMEOUT;
        while !is_done().await {
            if rt::now() > deadline {
                let partitions = self.topics.iter().map(|t| (t.name, self.partition(t)));
                let partitions: Vec<_> = partitions.collect();
                let (voters, progress) = (self.voters(), admin::progress(&self.cluster).await);
                let what = format!("{failure}; {partitions:?}; voters {voters:?}; {progress:?}");
                return Err(liveness::stuck(&what));
            }
            rt::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn has_settled_metadata(&self) -> bool {
        let image = self.cluster.newest_image();
        let mut partitions = self.topics.iter().map(|topic| self.partition(topic));
        self.voters().len() >= NODES_MIN
            && image.members.iter().all(|m| m.seat != QuorumRole::Invited)
            && image.operations.rebalance.is_none()
            && partitions.all(|p| {
                p.leader != NodeId::NONE
                    && p.isr.len() == p.replicas.len()
                    && p.reassignment.is_none()
            })
    }

    /// Stops the producers once all operations have completed, and waits until every replica has its leader's log.
    pub(super) async fn settle(&self) -> Check {
        self.until("the cluster does not become healthy", async || {
            self.has_settled_metadata()
        })
        .await?;
        self.set_producing(false);
        rt::sleep(POLL_INTERVAL).await;
        self.until("a replica does not catch up", async || {
            for topic in &self.topics {
                // A node opens an empty partition without followers only when a client asks for it.
                if let [only] = self.partition(topic).replicas[..]
                    && self.cluster.durable_end(only, topic.name, 0).is_none()
                {
                    topic.read().await;
                }
            }
            let mut topics = self.topics.iter();
            self.has_settled_metadata()
                && topics.all(|t| self.cluster.is_fully_replicated(t.name, 0))
        })
        .await
    }

    pub(super) async fn check_served(&self) -> Check {
        self.settle().await?;
        for topic in &self.topics {
            self.check_log(topic).await?;
        }
        Ok(())
    }

    /// Reads the log of a settled partition. From then on, all that it has must stay.
    pub(super) async fn check_log(&self, topic: &Topic) -> Check {
        let began = rt::now();
        loop {
            let waited = rt::now() - began;
            if let Some(log) = topic.read().await {
                let result = topic.ledger.borrow().check_served(&log);
                if result.is_ok() {
                    for (offset, id) in log {
                        topic.track(id, offset, Stage::OnAllReplicas);
                    }
                }
                if result.is_ok() || waited > COMMIT_TIMEOUT {
                    return result.map_err(|violation| topic.annotate(violation));
                }
            } else if waited > CONVERGENCE_TIMEOUT {
                let what = format!("the log cannot be read; {:?}", self.partition(topic));
                return Err(topic.annotate(liveness::stuck(&what)));
            }
            rt::sleep(2 * POLL_INTERVAL).await;
        }
    }

    /// Stops all nodes first: until then, the stale bytes in a journal cannot be told from a copy.
    pub(super) async fn check_copies(&mut self) -> Check {
        self.set_producing(false);
        self.stop(&self.cluster.nodes()).await?;
        for topic in &self.topics {
            let scan = |node: &NodeId| {
                (
                    self.copies(*node, topic),
                    !self.machines.stopped.contains(node),
                )
            };
            let disks: Vec<_> = self.machines.all.iter().map(scan).collect();
            let objects = self
                .cluster
                .tier
                .iter()
                .flat_map(|tier| tier.referenced_batches());
            let in_bucket: BTreeSet<_> = objects
                .flat_map(|batch| copies::labels(topic.name, &batch))
                .map(|(_, id)| id)
                .collect();
            let result = topic.ledger.borrow().check_copies(|id| {
                let mut disks = disks.iter();
                in_bucket.contains(&id)
                    || disks.any(|(copies, replays)| {
                        copies.has_intact(id) || *replays && copies.in_journals.contains(&id)
                    })
            });
            result.map_err(|violation| topic.annotate(violation))?;
        }
        Ok(())
    }
}

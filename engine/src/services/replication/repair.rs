//! Repairs replicas: truncates or resets logs that cannot continue from where they end.
//!
//! A repair discards records only outside the ISR, and only on the response of a verified leader. Corrupt segments are first
//! repaired in place, which discards nothing: see [`crate::services::copies`].

use super::Replication;
use crate::log::reset::ResetPoint;
use crate::log::truncate::TruncationReason;
use crate::replica::Replica;
use crate::replica::Role;
use crate::rt::{self, Class};
use crate::services::copies::{DiscardPermit, ReadHistory};
use crate::types::{LeaderEpoch, Offset};
use std::io;
use std::rc::Rc;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A reset that follows from a response of the leader of `epoch`.
pub(super) struct PendingReset {
    pub replica: Rc<Replica>,
    pub epoch: LeaderEpoch,
    pub to: ResetPoint,
    pub permit: DiscardPermit,
}

/// Whether the replica is corrupt and has left the ISR.
pub(super) fn needs_repair(replica: &Replica) -> bool {
    replica.log.corruption().is_lasting() && !replica.assignment.is_in_isr(replica.node())
}

fn follows_in(replica: &Replica, epoch: LeaderEpoch) -> bool {
    matches!(replica.role(), Role::Follower { .. }) && replica.leader_epoch() == epoch
}

impl Replication {
    /// Truncates a corrupt replica at the corruption. Runs to completion even if the caller is cancelled.
    pub(super) async fn truncate_corrupt(
        &self,
        replica: Rc<Replica>,
        epoch: LeaderEpoch,
        from: Offset,
        permit: DiscardPermit,
    ) {
        let this = self.clone();
        let truncation = rt::spawn_joined(Class::Replication, async move {
            if !follows_in(&replica, epoch) {
                return;
            }
            if let Err(error) = this
                .truncate(&replica, from, TruncationReason::Discarded, permit)
                .await
            {
                tracing::error!(partition = %replica.log.dir.display(), %error, "cannot truncate a corrupt replica; retrying");
                replica.suspend();
                rt::sleep(RETRY_BACKOFF).await;
                replica.resume();
                this.review([replica.id]);
            }
        });
        truncation.await;
    }

    /// Resets logs, with one checkpoint for all of them. Runs to completion even if the caller is cancelled.
    pub(super) async fn reset_logs(&self, resets: Vec<PendingReset>) {
        if !resets.is_empty() {
            rt::spawn_joined(Class::Replication, self.clone().run_resets(resets)).await;
        }
    }

    async fn run_resets(self, resets: Vec<PendingReset>) {
        let mut suspended = Vec::with_capacity(resets.len());
        for reset in resets {
            let (replica, to) = (reset.replica, reset.to);
            let mut history = None;
            if replica.log.tier.get().is_some()
                && to.offset > Offset::ZERO
                && follows_in(&replica, reset.epoch)
            {
                let request = ReadHistory {
                    partition: replica.id,
                    epoch: reset.epoch,
                    below: to.offset,
                };
                match request.send(&self.shard).await {
                    Ok(read) => history = Some(read),
                    Err(error) => {
                        tracing::info!(partition = %replica.log.dir.display(), %error, "cannot read the leader's producer state; retrying");
                        // The remaining resets have the same leader, and each would wait as long.
                        break;
                    }
                }
            }
            if !follows_in(&replica, reset.epoch) {
                continue;
            }
            let old = replica.extent();
            replica.suspend();
            if let Err(error) = reset.permit.reset(&replica, to).await {
                tracing::error!(partition = %replica.log.dir.display(), %error, "cannot reset the log of this replica; retrying");
                replica.resume();
                self.review([replica.id]);
                continue;
            }
            if let Some(history) = &history {
                replica.log.inherit(history);
                self.shard.partitions().producer_memory().charge(&replica);
            }
            if old.end > old.start {
                tracing::info!(
                    partition = %replica.log.dir.display(), log_start = %old.start, log_end = %old.end, offset = %to.offset,
                    "discarding the log of this replica: replication restarts from the leader's first batch"
                );
            }
            suspended.push(replica);
        }
        if !suspended.is_empty() && self.persist_resets(&suspended, async |_| {}).await {
            suspended.iter().for_each(|replica| replica.resume());
            self.review(suspended.iter().map(|replica| replica.id));
        }
    }

    /// Makes the resets of suspended replicas durable, and removes their segments. Returns false if the shard cannot go on.
    ///
    /// `on_durable` runs in between, and may take a replica's files away.
    pub(crate) async fn persist_resets(
        &self,
        replicas: &[Rc<Replica>],
        on_durable: impl AsyncFn(&Replica),
    ) -> bool {
        while let Err(error) = self.try_persist_resets(replicas, &on_durable).await {
            if self.shard.stopping.get() || self.shard.partitions().disk_failure().has_home_failed()
            {
                return false;
            }
            tracing::error!(partitions = replicas.len(), %error, "cannot persist the reset of replicas; retrying");
            rt::sleep(RETRY_BACKOFF).await;
        }
        true
    }

    async fn try_persist_resets(
        &self,
        replicas: &[Rc<Replica>],
        on_durable: &impl AsyncFn(&Replica),
    ) -> io::Result<()> {
        self.shard
            .partitions()
            .writeback()
            .write_checkpoint_now(Ok(()))
            .await?;
        // Recovery removes the discarded segments of an offline replica.
        for replica in replicas.iter().filter(|r| !r.log.status.has_disk_failed()) {
            on_durable(replica).await;
            replica.log.remove_discarded_segments().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Acks, AppendItem, EngineConfig, Mailboxes};
    use crate::meta::Command;
    use crate::node::{self, ShardShutdown};
    use crate::records::build;
    use crate::rt::sim::{CrashPolicy, Sim, SimConfig};
    use crate::shard::Shard;
    use crate::types::{PartitionId, TopicId};

    const ID: PartitionId = PartitionId::new(TopicId([1; 16]), 0);
    /// Within the compacted segment.
    const TRUNCATED_END: Offset = Offset(3);

    async fn start() -> (Rc<Shard>, ShardShutdown) {
        let mut config = EngineConfig::new("/data".into());
        config.memory_bytes = 1;
        config
            .broker_settings
            .insert("log.cleaner.backoff.ms".into(), "1000".into());
        node::start(config, 0, Mailboxes::new(1)).await.unwrap()
    }

    fn has_swap_file(sim: &Sim) -> bool {
        let files = sim.disk().files();
        files
            .iter()
            .any(|file| file.starts_with("/data/swaps") && file.extension().is_none())
    }

    /// Fills a segment whose first record is obsolete, and returns as soon as its compaction has reached a stage.
    async fn compact_until(sim: &Sim, shard: &Rc<Shard>, has_reached: fn(&Sim) -> bool) {
        let settings = [
            ("cleanup.policy", "compact"),
            ("internal.segment.bytes", "12000"),
        ];
        let create = Command::CreateTopic {
            id: ID.topic,
            name: "t".into(),
            internal: false,
            partitions: 1,
            replication_factor: 1,
            assignment: Vec::new(),
            overrides: settings
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
        };
        shard.metadata().propose(create).await.unwrap();
        for offset in 0..15u8 {
            let mut body = Vec::new();
            build::put_record(&mut body, 0, 0, Some(&[offset.max(1)]), Some(&[7; 1_000]));
            let item = AppendItem {
                partition: ID,
                batch: build::batch(1, &body, 1_000, None).into(),
            };
            let results = shard.partitions().append(vec![item], Acks::All).await;
            assert!(results[0].is_ok());
        }
        let deadline = rt::now() + Duration::from_secs(5);
        while !has_reached(sim) {
            assert!(rt::now() < deadline, "the compaction does not get there");
            rt::sleep(Duration::from_micros(50)).await;
        }
    }

    async fn truncate(sim: &Sim, shard: &Rc<Shard>) {
        assert!(has_swap_file(sim));
        let replica = shard.partitions().find(ID).unwrap();
        let replication = shard.replication();
        let truncated = replication.truncate(
            &replica,
            TRUNCATED_END,
            TruncationReason::Discarded,
            DiscardPermit::accepted_loss(&replica),
        );
        assert_eq!(truncated.await, Ok(()));
        assert!(!has_swap_file(sim), "recovery would repeat the swap");
        assert!(
            !replica.log.swaps.is_checkpointed(TRUNCATED_END + 1),
            "the next swap would rely on an outdated checkpoint"
        );
    }

    #[test]
    fn reset_during_a_compaction_is_no_failure() {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let (shard, _shutdown) = start().await;
            let is_writing_back = |sim: &Sim| {
                sim.disk()
                    .files()
                    .iter()
                    .any(|file| file.extension().is_some_and(|e| e == "log"))
            };
            compact_until(&sim, &shard, is_writing_back).await;
            let replica = shard.partitions().find(ID).unwrap();
            replica.suspend();
            replica.reset_log(ResetPoint::EMPTY).await.unwrap();
            rt::sleep(Duration::from_secs(1)).await;
            let counters = shard.counters.borrow().compaction;
            assert_eq!((counters.passes, counters.failures), (0, 0));
        });
    }

    #[test]
    fn swap_file_does_not_outlive_a_truncation() {
        for is_recovered_swap in [false, true] {
            let sim = Sim::new(1, SimConfig::default());
            sim.block_on(async {
                let (shard, _shutdown) = start().await;
                compact_until(&sim, &shard, has_swap_file).await;
                if !is_recovered_swap {
                    truncate(&sim, &shard).await;
                }
            });
            sim.crash(CrashPolicy::Process);
            if is_recovered_swap {
                sim.block_on(async {
                    let (shard, _shutdown) = start().await;
                    // The cleaner starts, and sleeps before its first pass.
                    rt::sleep(Duration::from_millis(1)).await;
                    truncate(&sim, &shard).await;
                });
                sim.crash(CrashPolicy::Process);
            }
            sim.block_on(async {
                let (shard, _shutdown) = start().await;
                let replica = shard.partitions().find(ID).unwrap();
                assert_eq!(replica.log.corrupt_from(), None);
                assert_eq!(replica.log.log_end(), TRUNCATED_END);
            });
        }
    }
}

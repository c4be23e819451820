//! Truncates and resets the logs of followers, outside their replication streams.
//!
//! A stream only decides what has to go, and goes on with its other partitions. Truncations run concurrently, so that they share the
//! journal's flushes, and resets share a checkpoint. The replica subscribes again when the work is done.

use super::Replication;
use super::subscriptions::ReplicaStamp;
use super::wire::{SubscribeResponse, SubscribeStatus};
use crate::replica::{Replica, Role};
use crate::services::copies::{DiscardPermit, ReadEpochs, ReadHistory};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::FeatureLevel;
use millrace_rt::{self as rt, Class, Semaphore};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::reset::ResetPoint;
use millrace_storage::log::truncate::TruncationReason;
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// For each data directory of a shard. A truncation holds the files of one segment and a read buffer.
const CONCURRENT_TRUNCATIONS_MAX: u64 = 16;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// A diverged log that cannot be truncated usually needs an operator.
const DIVERGED_BACKOFF: Duration = Duration::from_secs(60);

/// What a follower has to do before it can replicate.
#[derive(Clone, Copy)]
enum Action {
    Truncate(Offset, TruncationReason),
    Reset(ResetPoint),
}

/// A replica whose discard is pending, and the state in which the leader has judged it.
struct Job {
    replica: Rc<Replica>,
    stamp: ReplicaStamp,
}

#[derive(Default)]
pub(super) struct DiscardsState {
    /// The replicas that must not subscribe while they have this stamp: they could join the ISR with records that are about to go.
    pending: RefCell<BTreeMap<PartitionId, ReplicaStamp>>,
    truncations: RefCell<BTreeMap<DataDirIndex, Semaphore>>,
    resets: RefCell<Vec<(Job, ResetPoint, DiscardPermit)>>,
    has_reset_task: Cell<bool>,
}

impl DiscardsState {
    /// Whether the replica waits for a discard. A new stamp cancels one that has not started.
    pub fn is_pending(&self, replica: &Replica) -> bool {
        let mut pending = self.pending.borrow_mut();
        let is_pending = pending.get(&replica.id) == Some(&ReplicaStamp::of(replica));
        if !is_pending {
            pending.remove(&replica.id);
        }
        is_pending
    }

    /// The leader that has ordered the job, unless its response is stale: a newer leader may have sent records that must be kept.
    fn leader_of(&self, Job { replica, stamp }: &Job) -> Option<NodeId> {
        match replica.role() {
            Role::Follower { leader }
                if ReplicaStamp::of(replica) == *stamp && self.is_pending(replica) =>
            {
                Some(leader)
            }
            _ => None,
        }
    }
}

/// Whether the replica is corrupt, could not be repaired in place, and has left the ISR.
pub(super) fn needs_repair(replica: &Replica) -> bool {
    replica.log.corruption().is_lasting() && !replica.assignment.is_in_isr(replica.node())
}

/// Returns the offset at which the log diverges from the leader's, and the reason for truncating there.
fn divergence_point(replica: &Replica, response: &SubscribeResponse) -> (Offset, TruncationReason) {
    let (epoch, theirs) = response.epoch_end;
    let ours = replica.log.common_epoch(epoch);
    // If this log lacks the leader's epoch, the logs can share only earlier epochs.
    let to = if ours.0 == epoch {
        ours.1.min(theirs)
    } else {
        ours.1
    };
    let reason = if replica.predates_unclean_election() {
        TruncationReason::Discarded
    } else {
        TruncationReason::Uncommitted
    };
    (to, reason)
}

fn action_for(Job { replica, stamp }: &Job, response: &SubscribeResponse) -> Action {
    let log = replica.log.summary();
    match replica.log.corrupt_from().filter(|_| stamp.needs_repair) {
        Some(from) if from <= log.log_start => Action::Reset(ResetPoint::EMPTY),
        Some(from) => Action::Truncate(from, TruncationReason::Discarded),
        None if response.status == SubscribeStatus::Reset => Action::Reset(ResetPoint {
            offset: response.epoch_end.1,
            last_epoch: response.epoch_end.0,
            purged_below: response.purged_below,
        }),
        None => {
            let (to, reason) = divergence_point(replica, response);
            // Compaction may have removed earlier records in favour of those to be truncated.
            let is_compacted = to < log.compaction.below.max(log.compaction.gaps_below);
            let is_deleted = to <= log.log_start && log.log_start > Offset::ZERO;
            if reason == TruncationReason::Discarded && (is_compacted || is_deleted) {
                Action::Reset(ResetPoint::EMPTY)
            } else {
                Action::Truncate(to, reason)
            }
        }
    }
}

fn log_action(Job { replica, stamp }: &Job, action: Action, status: SubscribeStatus) {
    let partition = replica.log.dir.display();
    if let Some(from) = replica.log.corrupt_from().filter(|_| stamp.needs_repair) {
        return tracing::warn!(%partition, %from, "this replica is corrupt; replicating the affected records from the leader again");
    }
    match action {
        Action::Truncate(to, TruncationReason::Discarded) if to < replica.log.high_watermark() => {
            tracing::warn!(%partition, %to, "data loss: truncating committed records after an unclean leader election")
        }
        Action::Truncate(to, _) => {
            tracing::info!(%partition, %to, "truncating records that the leader does not have")
        }
        Action::Reset(_) if status == SubscribeStatus::Diverged => {
            tracing::warn!(%partition, "data loss: discarding the log after an unclean leader election")
        }
        Action::Reset(_) => {}
    }
}

impl Replication {
    /// Starts the truncation or reset that a response calls for. Returns false if the gate has granted no permit yet: the stream then
    /// repeats the handshake, so that a discard always follows a recent response.
    pub(super) fn begin_discard(&self, replica: Rc<Replica>, response: &SubscribeResponse) -> bool {
        let (state, gate) = (&self.state().discards, self.shard.discard_gate());
        let job = Job {
            stamp: ReplicaStamp::of(&replica),
            replica,
        };
        let (replica, action) = (&job.replica, action_for(&job, response));
        let permit = match action {
            _ if InjectedBug::LateAnswerCuts.is_active() => {
                Some(DiscardPermit::accepted_loss(replica))
            }
            Action::Truncate(to, TruncationReason::Uncommitted) => {
                gate.request_uncommitted(replica, to)
            }
            Action::Truncate(to, _) => gate.request(replica, to),
            Action::Reset(_) => gate.request(replica, Offset::ZERO),
        };
        let Some(permit) = permit else {
            return false;
        };
        log_action(&job, action, response.status);
        state.pending.borrow_mut().insert(replica.id, job.stamp);
        match action {
            Action::Truncate(to, reason) => {
                rt::spawn(
                    Class::Replication,
                    self.clone().run_truncation(job, to, reason, permit),
                );
            }
            Action::Reset(to) => {
                state.resets.borrow_mut().push((job, to, permit));
                if !state.has_reset_task.replace(true) {
                    rt::spawn(Class::Replication, self.clone().run_resets());
                }
            }
        }
        true
    }

    /// Lets the replica subscribe again.
    fn end_discard(&self, id: PartitionId, stamp: ReplicaStamp) {
        let mut pending = self.state().discards.pending.borrow_mut();
        if pending.get(&id) == Some(&stamp) {
            pending.remove(&id);
        }
        drop(pending);
        self.review([id]);
    }

    /// Lets the replica subscribe again after `backoff`, or when its stamp changes.
    fn retry_discard(&self, replica: &Replica, backoff: Duration) {
        let (this, id, stamp) = (self.clone(), replica.id, ReplicaStamp::of(replica));
        self.state().discards.pending.borrow_mut().insert(id, stamp);
        rt::spawn(Class::Replication, async move {
            rt::sleep(backoff).await;
            this.end_discard(id, stamp);
        });
    }

    async fn run_truncation(
        self,
        job: Job,
        to: Offset,
        reason: TruncationReason,
        permit: DiscardPermit,
    ) {
        let (state, replica) = (&self.state().discards, &job.replica);
        let slot = state
            .truncations
            .borrow_mut()
            .entry(replica.log.dir.data_dir())
            .or_insert_with(|| Semaphore::new(CONCURRENT_TRUNCATIONS_MAX))
            .acquire(1);
        let _slot = slot.await;
        let is_stale = state.leader_of(&job).is_none() && !InjectedBug::LateAnswerCuts.is_active();
        if is_stale || self.shard.stopping.get() {
            return self.end_discard(replica.id, job.stamp);
        }
        let Err(error) = self.truncate(replica, to, reason, permit).await else {
            return self.end_discard(replica.id, job.stamp);
        };
        let partition = replica.log.dir.display();
        let is_committed = to
            < replica
                .log
                .high_watermark()
                .max(replica.log.summary().compaction.below);
        if reason == TruncationReason::Uncommitted
            && is_committed
            && ReplicaStamp::of(replica) == job.stamp
        {
            tracing::error!(%partition, %error, "replication stopped: this replica's log diverges \
                from the leader's and cannot be truncated. If the leader has lost committed records, \
                back up this data directory; to accept the loss, start this node with an empty one");
            self.retry_discard(replica, DIVERGED_BACKOFF);
        } else {
            tracing::error!(%partition, %error, "cannot truncate the log of this replica; retrying");
            self.retry_discard(replica, RETRY_BACKOFF);
        }
    }

    /// Truncates the log of a replica that this node does not lead. The replica is suspended meanwhile.
    async fn truncate(
        &self,
        replica: &Rc<Replica>,
        to: Offset,
        reason: TruncationReason,
        permit: DiscardPermit,
    ) -> Result<(), PartitionError> {
        replica.suspend();
        let partitions = self.shard.partitions();
        let result = match partitions.cleaner().settle_swaps(replica).await {
            Ok(()) => permit.truncate(replica, to, reason).await,
            Err(error) => Err(PartitionError::Storage(error.to_string())),
        };
        replica.resume();
        result
    }

    /// Resets the queued logs, with one checkpoint for all that are queued at a time.
    async fn run_resets(self) {
        let state = &self.state().discards;
        loop {
            let queued = state.resets.take();
            if queued.is_empty() || self.shard.stopping.get() {
                return state.has_reset_task.set(false);
            }
            let (mut done, mut unreachable) = (Vec::new(), BTreeSet::new());
            for (job, to, permit) in queued {
                match self.reset(&job, to, permit, &mut unreachable).await {
                    Ok(true) => done.push(job),
                    Ok(false) if state.leader_of(&job).is_none() => {
                        self.end_discard(job.replica.id, job.stamp)
                    }
                    Ok(false) => self.retry_discard(&job.replica, RETRY_BACKOFF),
                    Err(error) => {
                        tracing::error!(partition = %job.replica.log.dir.display(), %error, "cannot reset the log of this replica; retrying");
                        self.retry_discard(&job.replica, RETRY_BACKOFF);
                    }
                }
            }
            let suspended: Vec<_> = done.iter().map(|job| job.replica.clone()).collect();
            if !done.is_empty() && self.persist_resets(&suspended, async |_| {}).await {
                for Job { replica, stamp } in done {
                    replica.resume();
                    self.end_discard(replica.id, stamp);
                }
            }
        }
    }

    /// Resets a log in memory, and leaves its replica suspended. Returns false if the job is stale, or needs a leader that is
    /// `unreachable`: each request to that one would wait as long as the first.
    async fn reset(
        &self,
        job: &Job,
        to: ResetPoint,
        permit: DiscardPermit,
        unreachable: &mut BTreeSet<NodeId>,
    ) -> Result<bool, PartitionError> {
        let (state, replica) = (&self.state().discards, &job.replica);
        let Some(leader) = state
            .leader_of(job)
            .filter(|leader| !unreachable.contains(leader))
        else {
            return Ok(false);
        };
        let request = ReadHistory {
            partition: replica.id,
            epoch: job.stamp.leader_epoch,
            below: to.offset,
        };
        let (mut history, mut epochs) = (None, Vec::new());
        let read = if to.offset == Offset::ZERO {
            Ok(())
        } else if replica.log.tier.get().is_some() {
            let read = request.send(&self.shard).await;
            read.map(|read| history = Some(read))
        } else if to.purged_below == Offset::ZERO
            && self.shard.borrow_image().feature_level >= FeatureLevel::V6
        {
            let read = ReadEpochs(request).send(&self.shard).await;
            read.map(|read| epochs = read)
        } else {
            Ok(())
        };
        if let Err(error) = read {
            tracing::info!(partition = %replica.log.dir.display(), %error, "cannot read the history of the leader's log; retrying");
            unreachable.insert(leader);
            return Ok(false);
        }
        if state.leader_of(job).is_none() {
            return Ok(false);
        }
        let old = replica.extent();
        replica.suspend();
        permit
            .reset(replica, to)
            .await
            .inspect_err(|_| replica.resume())?;
        if let Some(history) = &history {
            replica.log.inherit(history);
            self.shard.partitions().producer_memory().charge(replica);
        } else if !epochs.is_empty() {
            replica.log.inherit_epochs(&epochs);
        }
        if old.end > old.start {
            tracing::info!(
                partition = %replica.log.dir.display(), log_start = %old.start, log_end = %old.end, offset = %to.offset,
                "discarding the log of this replica: replication restarts from the leader's first batch"
            );
        }
        Ok(true)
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
        self.shard.partitions().await_checkpoint().await?;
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
    use crate::api::{EngineConfig, Mailboxes};
    use crate::node::{self, ShardShutdown};
    use crate::shard::Shard;
    use millrace_meta::Command;
    use millrace_records::build;
    use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
    use millrace_storage::requests::{Acks, AppendItem};
    use millrace_types::TopicId;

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
            has_automatic_replicas: false,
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

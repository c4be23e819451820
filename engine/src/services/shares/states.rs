//! Runs the share coordinators, which store the state of share-partitions, and calls them from any shard of any node.
//!
//! A write is acknowledged once it is durable, and a read returns only durable state.

use super::rpc::{
    DeleteShareState, InitializeShareState, ReadShareState, ShareRpcError, WriteShareState,
};
use super::{Shares, SharesState};
use crate::services::coordinators::ReplayedRecord;
use crate::services::coordinators::{CoordinatorHost, CoordinatorHosts, CoordinatorMachine};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_coord::records::RecordError;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::states::{ShareStateUpdate, StoredShareState};
use millrace_coord::share::{SHARE_TOPIC, ShareCoordinator, ShareError};
use millrace_coord::{self as coord, CoordinatorLog, GroupError};
use millrace_meta::FeatureLevel;
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::rc::Rc;
use std::time::Duration;

/// What a record of a state takes without its batches, and what each batch takes; bytes.
pub(super) const STATE_BYTES: usize = 256;
pub(super) const BATCH_BYTES: usize = 24;

/// How often to delete any leftover state of deleted topics, and to resume dead letters.
const EXPIRATION_INTERVAL: Duration = Duration::from_secs(600);

/// How long a coordinator may take to move to another node, and the backoff between requests meanwhile.
const COORDINATOR_MOVE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

impl CoordinatorMachine for ShareCoordinator {
    const LABEL: &'static str = "share states";
    type Waiters = ();
    type Key = ShareKey;

    fn hosts(shard: &Shard) -> &CoordinatorHosts<ShareCoordinator> {
        &shard.states.get::<SharesState>().states
    }

    fn empty(shard: &Rc<Shard>) -> ShareCoordinator {
        ShareCoordinator::new(shard.coordinator_memory.clone())
    }

    fn replay_record(
        &mut self,
        _header: &BatchHeader,
        record: ReplayedRecord,
    ) -> Result<(), RecordError> {
        match record {
            ReplayedRecord::Record { key, value } => self.replay(key, value),
            // Transactions do not write here.
            ReplayedRecord::Marker { .. } => Ok(()),
        }
    }

    fn bytes(&self) -> usize {
        ShareCoordinator::bytes(self)
    }

    fn expiration_interval(_shard: &Rc<Shard>) -> Duration {
        EXPIRATION_INTERVAL
    }

    async fn expire(shard: &Rc<Shard>, host: &Rc<CoordinatorHost<ShareCoordinator>>) {
        shard.shares().delete_orphaned_states(host);
        let keys = shard
            .coordinators()
            .step_now(host, |states, _| states.archiving_keys());
        if let Some(keys) = keys.filter(|keys| !keys.is_empty()) {
            rt::spawn(
                rt::Class::Background,
                shard.shares().resume_dead_letters(keys),
            );
        }
    }

    fn state_keys(&self) -> Vec<ShareKey> {
        self.keys()
    }

    fn rewrite(
        shard: &Rc<Shard>,
        host: &Rc<CoordinatorHost<ShareCoordinator>>,
        names: &[ShareKey],
    ) -> Option<Result<(), GroupError>> {
        let written = shard.coordinators().step_now(host, |states, log| {
            let wall_ms = log.wall_ms;
            states.rewrite(names, wall_ms, log)
        });
        // Only the log can reject this.
        Some(written?.map_err(|_| GroupError::NotAvailable))
    }
}

impl Shares {
    /// The partition of the states' topic that stores a share-partition's state.
    pub(crate) fn state_partition(&self, key: &ShareKey) -> Result<PartitionId, ShareError> {
        let image = self.shard.borrow_image();
        let topic = image.topic(SHARE_TOPIC).ok_or(ShareError::NotAvailable)?;
        let index = coord::partition_of(&key.to_string(), topic.partitions.len() as i32);
        Ok(PartitionId::new(topic.id, index))
    }

    /// Runs `f` on the coordinator of a share-partition's state, which this shard runs; it may write up to `bytes`. `f`
    /// gets the wall clock's milliseconds and the log. Returns its result once everything it saw is committed.
    pub(super) async fn at_state<R>(
        &self,
        key: &ShareKey,
        bytes: usize,
        f: impl FnOnce(&mut ShareCoordinator, i64, &mut dyn CoordinatorLog) -> Result<R, ShareError>,
    ) -> Result<R, ShareError> {
        self.at_states(self.state_partition(key)?, bytes, f).await
    }

    /// Like [`Shares::at_state`], for all states in a partition of their topic.
    pub(crate) async fn at_states<R>(
        &self,
        id: PartitionId,
        bytes: usize,
        f: impl FnOnce(&mut ShareCoordinator, i64, &mut dyn CoordinatorLog) -> Result<R, ShareError>,
    ) -> Result<R, ShareError> {
        let coordinators = self.shard.coordinators();
        let step = |host: &Rc<CoordinatorHost<ShareCoordinator>>| {
            coordinators.step_now(host, |states, log| {
                let wall_ms = log.wall_ms;
                f(states, wall_ms, log)
            })
        };
        coordinators
            .step::<ShareCoordinator, _>(id, bytes, step)
            .await?
    }

    /// Sends a request to a share-partition's coordinator on any node. Retries for a while, since the coordinator may be moving.
    async fn call_coordinator<T, Q>(&self, key: &ShareKey, question: Q) -> Result<T, ShareError>
    where
        Q: Rpc<Response = Result<T, ShareRpcError>> + Clone,
    {
        let until = rt::now() + COORDINATOR_MOVE_TIMEOUT;
        loop {
            let id = self.state_partition(key)?;
            let answer = self.shard.remote().call_leader(id, question.clone()).await;
            let answer = answer.unwrap_or_else(|error| Err(error.into()));
            let may_move = self.shard.borrow_image().members.len() > 1;
            let is_over = !may_move || self.shard.stopping.get() || rt::now() >= until;
            if answer.as_ref().err() != Some(&ShareRpcError::NotAvailable) || is_over {
                return Ok(answer?);
            }
            rt::sleep(RETRY_BACKOFF).await;
        }
    }

    pub(super) async fn read_state(
        &self,
        key: &ShareKey,
    ) -> Result<Option<StoredShareState>, ShareError> {
        self.call_coordinator(key, ReadShareState(key.clone()))
            .await
    }

    /// See [`ShareCoordinator::initialize`].
    pub(super) async fn initialize_state(
        &self,
        key: &ShareKey,
        start: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<i32, ShareError> {
        let question = InitializeShareState {
            key: key.clone(),
            start,
            leader_epoch,
            is_provisional: false,
        };
        self.call_coordinator(key, question).await
    }

    /// Like [`Shares::initialize_state`], for a start offset that nobody has chosen. In a mirror topic, the source's replaces it.
    pub(super) async fn initialize_default_state(
        &self,
        key: &ShareKey,
        start: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<i32, ShareError> {
        let image = self.shard.image();
        let question = InitializeShareState {
            key: key.clone(),
            start,
            leader_epoch,
            is_provisional: image.feature_level >= FeatureLevel::V7
                && image.mirrors.origin(key.partition).is_read_only(),
        };
        self.call_coordinator(key, question).await
    }

    pub(super) async fn write_state(
        &self,
        key: &ShareKey,
        write: ShareStateUpdate,
    ) -> Result<(), ShareError> {
        self.call_coordinator(key, WriteShareState(key.clone(), write))
            .await
    }

    pub(super) async fn delete_state(&self, key: &ShareKey) -> Result<(), ShareError> {
        self.call_coordinator(key, DeleteShareState(key.clone()))
            .await
    }

    /// Deletes the states of topics that no longer exist.
    pub(super) fn delete_orphaned_states(&self, host: &Rc<CoordinatorHost<ShareCoordinator>>) {
        let image = self.shard.image();
        let gone = |id: PartitionId| image.topic_by_id(id.topic).is_none();
        let forgotten = self
            .shard
            .coordinators()
            .step_now(host, |states, log| states.delete_where(gone, log));
        if let Some(Err(error)) = forgotten {
            // The next round tries again.
            tracing::warn!(%error, "cannot remove the share states of deleted topics");
        }
    }
}

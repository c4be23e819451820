//! The transaction service: runs a shard's transaction coordinators, and writes markers to the partitions that it leads.
//!
//! The state machine is in [`millrace_coord::txn`]. No marker is written until every record that the decision depends on is
//! committed.

mod completion;
mod eviction;
mod markers;
mod requests;
mod rpc;

use crate::services::coordinators::{CoordinatorHost, CoordinatorHosts, CoordinatorMachine};
use crate::services::coordinators::{ReplayedRecord, now_ms};
use crate::shard::Shard;
use hashbrown::HashMap;
use millrace_coord::records::RecordError;
use millrace_coord::txn::{TXN_TOPIC, TxnConfig, TxnCoordinator, TxnCtx, TxnError};
use millrace_coord::{self as coord, GroupError};
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Class, Notified, Notify};
use millrace_types::PartitionId;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

pub type TxnHost = CoordinatorHost<TxnCoordinator>;

#[derive(Default)]
pub struct TransactionsState {
    hosts: CoordinatorHosts<TxnCoordinator>,
}

/// A shard's handle to the transaction coordinators.
#[derive(Clone)]
pub struct Transactions {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn transactions(self: &Rc<Self>) -> Transactions {
        Transactions {
            shard: self.clone(),
        }
    }
}

/// Wakes the requests that wait for a transaction to complete, by transactional ID.
#[derive(Default)]
pub struct CompletionWaiters(RefCell<HashMap<String, Notify>>);

impl CompletionWaiters {
    /// Resolves when the prepared transaction has all its markers, or when the coordinator stops.
    pub fn completed(&self, transactional_id: &str) -> Notified {
        let mut all = self.0.borrow_mut();
        let waiting = all.entry_ref(transactional_id).or_default();
        waiting.notified()
    }

    pub fn notify_completed(&self, transactional_id: &str) {
        if let Some(waiting) = self.0.borrow_mut().remove(transactional_id) {
            waiting.notify_all();
        }
    }
}

impl CoordinatorMachine for TxnCoordinator {
    const LABEL: &'static str = "transactions";
    type Waiters = CompletionWaiters;
    type Key = String;

    fn hosts(shard: &Shard) -> &CoordinatorHosts<TxnCoordinator> {
        &shard.states.get::<TransactionsState>().hosts
    }

    fn empty(shard: &Rc<Shard>) -> TxnCoordinator {
        TxnCoordinator::new(
            shard.transactions().config().0,
            shard.coordinator_memory.clone(),
        )
    }

    fn replay_record(
        &mut self,
        _header: &BatchHeader,
        record: ReplayedRecord,
    ) -> Result<(), RecordError> {
        match record {
            ReplayedRecord::Record { key, value } => {
                self.replay(key, value, now_ms(), rt::wall_ms())
            }
            // Transactions do not write here.
            ReplayedRecord::Marker { .. } => Ok(()),
        }
    }

    fn bytes(&self) -> usize {
        TxnCoordinator::bytes(self)
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        TxnCoordinator::next_deadline_ms(self)
    }

    fn tick(shard: &Rc<Shard>, host: &Rc<TxnHost>) {
        let needs_id = shard
            .transactions()
            .step_now(host, None, |coordinator, ctx| coordinator.tick(ctx));
        if needs_id == Some(true) {
            rt::spawn(
                Class::Network,
                shard.transactions().fetch_spare_id(host.clone()),
            );
        }
    }

    fn expiration_interval(shard: &Rc<Shard>) -> Duration {
        shard.transactions().config().1
    }

    async fn expire(shard: &Rc<Shard>, host: &Rc<TxnHost>) {
        let config = shard.transactions().config().0;
        let _ready = shard
            .transactions()
            .step_now(host, None, |coordinator, ctx| {
                coordinator.configure(config);
                ctx.wall_ms = shard.peer_board().expiry_wall_ms();
                coordinator.expire(ctx);
            });
    }

    fn state_keys(&self) -> Vec<String> {
        self.ids()
    }

    fn rewrite(
        shard: &Rc<Shard>,
        host: &Rc<TxnHost>,
        names: &[String],
    ) -> Option<Result<(), GroupError>> {
        let written = shard
            .transactions()
            .step_now(host, None, |coordinator, ctx| {
                coordinator.rewrite(names, ctx)
            });
        // Only the log can reject this.
        Some(written?.map_err(|_| GroupError::NotAvailable))
    }

    /// Carries out what was decided before the start.
    fn on_started(shard: &Rc<Shard>, host: &Rc<TxnHost>) {
        let _ready = shard.transactions().step_now(host, None, |_, _| ());
    }

    fn on_stopped(host: &TxnHost) {
        let all = host.pending_replies.0.take();
        all.values().for_each(Notify::notify_all);
    }
}

impl Transactions {
    /// The partition of the transactions' topic that a transactional id belongs to.
    ///
    /// # Errors
    /// There is no such topic: no client has looked for a coordinator yet.
    pub(crate) fn partition_of(&self, transactional_id: &str) -> Result<PartitionId, TxnError> {
        let image = self.shard.borrow_image();
        let topic = image.topic(TXN_TOPIC).ok_or(TxnError::NotAvailable)?;
        let index = coord::partition_of(transactional_id, topic.partitions.len() as i32);
        Ok(PartitionId::new(topic.id, index))
    }

    /// Runs a step on the coordinator of a partition of this shard; it may write up to `bytes`, and use `spare_id` as a
    /// new producer id. Returns its result when everything it saw is committed.
    pub(crate) async fn step<R>(
        &self,
        id: PartitionId,
        bytes: usize,
        spare_id: Option<i64>,
        f: impl FnOnce(&mut TxnCoordinator, &mut TxnCtx) -> R,
    ) -> Result<R, TxnError> {
        assert!(
            self.shard.owns(id),
            "transaction request for {id} on shard {}",
            self.shard.index
        );
        let step = |host: &Rc<TxnHost>| self.step_now(host, spare_id, f);
        Ok(self.shard.coordinators().step(id, bytes, step).await?)
    }

    /// Runs `f` on a coordinator at once, and carries out what it decided; `None` if it is not loaded.
    pub(crate) fn step_now<R>(
        &self,
        host: &Rc<TxnHost>,
        spare_id: Option<i64>,
        f: impl FnOnce(&mut TxnCoordinator, &mut TxnCtx) -> R,
    ) -> Option<R> {
        let (result, prepared) = self
            .shard
            .coordinators()
            .step_now(host, |coordinator, log| {
                let mut ctx = TxnCtx {
                    now_ms: now_ms(),
                    wall_ms: log.wall_ms,
                    log,
                    spare_id,
                };
                let result = f(coordinator, &mut ctx);
                (result, coordinator.take_prepared())
            })?;
        for one in prepared {
            let ending = self.clone().complete_prepared(host.clone(), one);
            rt::spawn(Class::Network, ending);
        }
        Some(result)
    }

    /// Gets a producer id with which to abort a timed-out transaction whose producer has no epochs left.
    async fn fetch_spare_id(self, host: Rc<TxnHost>) {
        match self.shard.metadata().new_producer_id().await {
            Ok(id) => {
                let _gone = self.step_now(&host, None, |c, _| c.keep_spare_id(id));
            }
            Err(error) => tracing::error!(%error, "cannot allocate a producer ID"),
        }
    }

    /// See `Coordinators::start`.
    pub(crate) fn start(&self) {
        self.register_rpcs();
        rt::spawn(Class::Background, self.clone().run_eviction());
        self.shard.coordinators().start::<TxnCoordinator>(TXN_TOPIC);
    }

    /// The metadata of the transactions' topic changed.
    pub(crate) fn leaders_changed(&self) {
        self.shard
            .coordinators()
            .leaders_changed::<TxnCoordinator>(TXN_TOPIC);
    }

    /// The shard stops, or a topic was deleted.
    pub(crate) fn wake(&self) {
        TxnCoordinator::hosts(&self.shard).wake();
    }

    /// The partitions of the transactions' topic that this shard serves.
    pub(crate) fn owned_partitions(&self) -> Vec<PartitionId> {
        self.shard.led_partitions(TXN_TOPIC)
    }

    fn config(&self) -> (TxnConfig, Duration) {
        let image = self.shard.borrow_image();
        let settings = &image.broker_config;
        let config = TxnConfig {
            timeout_max_ms: settings.transaction_max_timeout_ms,
            id_expiration_ms: i64::from(settings.transactional_id_expiration_ms),
        };
        let check_ms = settings
            .transaction_remove_expired_cleanup_interval_ms
            .max(1) as u64;
        (config, Duration::from_millis(check_ms))
    }
}

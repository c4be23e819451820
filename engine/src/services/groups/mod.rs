//! The group service: runs a shard's group coordinators, which keep the membership and committed offsets of all group types.
//!
//! The state machines are in [`millrace_coord`]. A reply is sent only once every record that it depends on is committed.

mod classic;
mod consumer;
mod share;
mod streams;
mod topics;

use crate::services::coordinators::{CoordinatorHost, CoordinatorHosts, CoordinatorMachine};
use crate::services::coordinators::{ReplayedRecord, now_ms};
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_coord::records::RecordError;
use millrace_coord::{
    self as coord, DeferredReply, GroupConfig, GroupCoordinator, GroupCtx, GroupError, ReplyToken,
};
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Class, OneReceiver, OneSender};
use millrace_types::{JournalSequence, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;
use topics::{GroupTopics, consumer_config, share_config};

const GROUPS_PER_STEP_MAX: usize = 64;
/// Estimated records of a heartbeat that changes something: the member's, and a new target assignment for others;
/// bytes.
const CHANGE_BYTES: usize = 16 << 10;
/// The same for any other heartbeat: one step of its member; bytes.
const STEP_BYTES: usize = 1 << 10;

#[derive(Default)]
pub struct GroupsState {
    hosts: CoordinatorHosts<GroupCoordinator>,
}

/// Callers whose reply comes later than their request. Cleared when the coordinator ends.
#[derive(Default)]
pub struct PendingReplies {
    next_token: Cell<ReplyToken>,
    senders: RefCell<BTreeMap<ReplyToken, OneSender<DeferredReply>>>,
}

impl PendingReplies {
    /// Returns a token for a request, and the receiver of its reply.
    fn register(&self) -> (ReplyToken, OneReceiver<DeferredReply>) {
        let token = self.next_token.get();
        self.next_token.set(token + 1);
        let (sender, receiver) = rt::oneshot();
        self.senders.borrow_mut().insert(token, sender);
        (token, receiver)
    }

    fn send_replies(&self, replies: Vec<(ReplyToken, DeferredReply)>) {
        for (token, reply) in replies {
            assert!(
                token < self.next_token.get(),
                "response to token {token}, which was never issued"
            );
            if let Some(sender) = self.senders.borrow_mut().remove(&token) {
                // Its connection may have ended.
                let _gone = sender.send(reply);
            }
        }
    }
}

/// A shard's handle to the group coordinators.
#[derive(Clone)]
pub struct Groups {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn groups(self: &Rc<Self>) -> Groups {
        Groups {
            shard: self.clone(),
        }
    }
}

pub type GroupHost = CoordinatorHost<GroupCoordinator>;

impl CoordinatorMachine for GroupCoordinator {
    const LABEL: &'static str = "groups";
    type Waiters = PendingReplies;
    type Key = String;

    fn hosts(shard: &Shard) -> &CoordinatorHosts<GroupCoordinator> {
        &shard.states.get::<GroupsState>().hosts
    }

    fn empty(shard: &Rc<Shard>) -> GroupCoordinator {
        GroupCoordinator::new(shard.groups().config().0, shard.coordinator_memory.clone())
    }

    fn replay_record(
        &mut self,
        header: &BatchHeader,
        record: ReplayedRecord,
    ) -> Result<(), RecordError> {
        match record {
            ReplayedRecord::Marker { commit } => {
                self.end_transaction(header.producer_id, commit);
                Ok(())
            }
            ReplayedRecord::Record { key, value } if header.is_transactional() => {
                let (producer, offset) = (header.producer_id, header.base_offset);
                self.replay_in_transaction(producer, offset, key, value)
            }
            ReplayedRecord::Record { key, value } => self.replay(key, value, now_ms()),
        }
    }

    fn on_replayed(&mut self) {
        GroupCoordinator::loaded(self);
    }

    fn bytes(&self) -> usize {
        GroupCoordinator::bytes(self)
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        GroupCoordinator::next_deadline_ms(self)
    }

    fn tick(shard: &Rc<Shard>, host: &Rc<GroupHost>) {
        let groups = shard.groups();
        let _ready = groups.step_now(host, |coordinator, ctx| coordinator.tick(ctx));
    }

    fn expiration_interval(shard: &Rc<Shard>) -> Duration {
        shard.groups().config().1
    }

    async fn expire(shard: &Rc<Shard>, host: &Rc<GroupHost>) {
        let groups = shard.groups();
        let config = groups.config().0;
        let _ready = groups.step_now(host, |coordinator, _| coordinator.configure(config));
        let expire = |coordinator: &mut GroupCoordinator, ids: &[String], ctx: &mut GroupCtx| {
            ctx.wall_ms = shard.peer_board().expiry_wall_ms();
            coordinator.expire(ids, ctx)
        };
        groups.for_each_group(host, expire).await;
    }

    fn state_keys(&self) -> Vec<String> {
        self.group_ids()
    }

    fn rewrite(
        shard: &Rc<Shard>,
        host: &Rc<GroupHost>,
        names: &[String],
    ) -> Option<Result<(), GroupError>> {
        let groups = shard.groups();
        groups.step_now(host, |coordinator, ctx| coordinator.rewrite(names, ctx))
    }

    /// `rewrite` leaves out offsets of open transactions: only their producer could write them again.
    fn first_retained_offset(&self) -> Option<Offset> {
        self.first_open_txn_offset()
    }

    fn on_stopped(host: &GroupHost) {
        host.pending_replies.senders.borrow_mut().clear();
    }
}

impl Groups {
    /// The partition of the groups' topic that a group belongs to.
    ///
    /// # Errors
    /// There is no such topic: no client has looked for a coordinator yet.
    pub(crate) fn partition_of(&self, group: &str) -> Result<PartitionId, GroupError> {
        let image = self.shard.borrow_image();
        let topic = image
            .topic(coord::GROUP_TOPIC)
            .ok_or(GroupError::NotAvailable)?;
        let index = coord::partition_of(group, topic.partitions.len() as i32);
        Ok(PartitionId::new(topic.id, index))
    }

    /// Runs `f` on the shard that serves the group.
    async fn at_group<R, F, Fut>(&self, group: &str, f: F) -> Result<R, GroupError>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>, PartitionId) -> Fut + Send + 'static,
        Fut: Future<Output = Result<R, GroupError>> + 'static,
    {
        let id = self.partition_of(group)?;
        let result = self
            .shard
            .invoke_on_owner(id, move |shard| f(shard, id))
            .await;
        result.unwrap_or(Err(GroupError::NotAvailable))
    }

    /// Runs a step on the coordinator of a group, on any shard; it may write up to `bytes`. Returns its result when
    /// everything it saw is committed.
    pub(crate) async fn step_at<R: Send + 'static>(
        &self,
        group: &str,
        bytes: usize,
        f: impl FnOnce(&mut GroupCoordinator, &mut GroupCtx) -> R + Send + 'static,
    ) -> Result<R, GroupError> {
        self.at_group(group, move |shard, id| async move {
            shard.groups().step(id, bytes, f).await
        })
        .await
    }

    /// Like [`Groups::step_at`], for a request whose reply may come in a later step.
    async fn step_deferred_at(
        &self,
        group: &str,
        bytes: usize,
        f: impl FnOnce(&mut GroupCoordinator, ReplyToken, &mut GroupCtx) + Send + 'static,
    ) -> Result<DeferredReply, GroupError> {
        self.at_group(group, move |shard, id| async move {
            shard.groups().step_deferred(id, bytes, f).await
        })
        .await
    }

    /// Runs a step on the groups of a partition of this shard; it may write up to `bytes`. Returns its result when
    /// everything it saw is committed.
    pub(crate) async fn step<R>(
        &self,
        id: PartitionId,
        bytes: usize,
        f: impl FnOnce(&mut GroupCoordinator, &mut GroupCtx) -> R,
    ) -> Result<R, GroupError> {
        assert!(
            self.shard.owns(id),
            "group request for {id} on shard {}",
            self.shard.index
        );
        self.shard
            .coordinators()
            .step(id, bytes, |host| self.step_now(host, f))
            .await
    }

    async fn step_deferred(
        &self,
        id: PartitionId,
        bytes: usize,
        f: impl FnOnce(&mut GroupCoordinator, ReplyToken, &mut GroupCtx),
    ) -> Result<DeferredReply, GroupError> {
        assert!(
            self.shard.owns(id),
            "group request for {id} on shard {}",
            self.shard.index
        );
        let host = self
            .shard
            .coordinators()
            .wait_for_turn::<GroupCoordinator>(id, bytes)
            .await?;
        let (token, receiver) = host.pending_replies.register();
        let refusals = host.rejected_writes.count();
        let step = self.step_now(&host, |coordinator, ctx| f(coordinator, token, ctx));
        let pause = host.rejected_writes.delay_since(refusals);
        if step.is_none() {
            host.pending_replies.senders.borrow_mut().remove(&token);
        }
        let reply = receiver.await.ok_or(GroupError::NotAvailable);
        if !pause.is_zero() {
            rt::sleep(pause).await;
        }
        reply
    }

    /// Runs `f` on the groups of a partition at once; `None` if their coordinator is not loaded.
    pub(crate) fn step_now<R>(
        &self,
        host: &Rc<GroupHost>,
        f: impl FnOnce(&mut GroupCoordinator, &mut GroupCtx) -> R,
    ) -> Option<R> {
        let mut replies = Vec::new();
        let topics = GroupTopics(self.shard.image());
        let mut random = || u128::from(rt::random_u64()) << 64 | u128::from(rt::random_u64());
        let result = self
            .shard
            .coordinators()
            .step_now(host, |coordinator, log| {
                let mut ctx = GroupCtx {
                    now_ms: now_ms(),
                    wall_ms: log.wall_ms,
                    topics: &topics,
                    log,
                    random: &mut random,
                    replies: &mut replies,
                };
                f(coordinator, &mut ctx)
            })?;
        if !replies.is_empty() {
            let (shard, host) = (self.shard.clone(), host.clone());
            rt::spawn(Class::Network, async move {
                match host.wait_committed(&shard).await {
                    Ok(()) => host.pending_replies.send_replies(replies),
                    // Nothing is committed here any more.
                    Err(_) => GroupCoordinator::on_stopped(&host),
                }
            });
        }
        Some(result)
    }

    /// See `Coordinators::start`.
    pub(crate) fn start(&self) {
        self.shard
            .coordinators()
            .start::<GroupCoordinator>(coord::GROUP_TOPIC);
    }

    /// The metadata of the groups' topic changed.
    pub(crate) fn leaders_changed(&self) {
        self.shard
            .coordinators()
            .leaders_changed::<GroupCoordinator>(coord::GROUP_TOPIC);
    }

    /// The shard stops, or a topic was deleted.
    pub(crate) fn wake(&self) {
        GroupCoordinator::hosts(&self.shard).wake();
    }

    /// The partitions of the groups' topic that this shard serves.
    pub(crate) fn owned_partitions(&self) -> Vec<PartitionId> {
        self.shard.led_partitions(coord::GROUP_TOPIC)
    }

    /// Waits until a marker can be written to a partition, which its coordinator has to see if it is one of the groups'
    /// topic.
    pub(crate) async fn ready_for_marker(&self, id: PartitionId) -> Result<(), PartitionError> {
        if !self.has_partition(id) {
            return Ok(());
        }
        match self
            .shard
            .coordinators()
            .wait_loaded::<GroupCoordinator>(id)
            .await
        {
            Ok(_) => Ok(()),
            Err(_) if self.shard.stopping.get() => Err(PartitionError::Stopping),
            Err(error) => Err(PartitionError::Storage(error.to_string())),
        }
    }

    /// Notes a marker that was just appended. Call it in the same step, after [`Groups::ready_for_marker`].
    pub(crate) fn marker_appended(
        &self,
        id: PartitionId,
        producer_id: i64,
        commit: bool,
        sequence: JournalSequence,
    ) {
        if !self.has_partition(id) {
            return;
        }
        // If the coordinator has ended, the next one reads the marker.
        if let Some(host) = GroupCoordinator::hosts(&self.shard).get(id) {
            host.on_external_append(sequence);
            let _ready = self.step_now(&host, |coordinator, _| {
                coordinator.end_transaction(producer_id, commit)
            });
        }
    }

    fn has_partition(&self, id: PartitionId) -> bool {
        let image = self.shard.borrow_image();
        let topic = image.topic(coord::GROUP_TOPIC);
        topic.is_some_and(|topic| topic.id == id.topic)
    }

    /// Deletes the offsets of deleted topics.
    pub(crate) fn on_topics_deleted(&self, gone: BTreeSet<String>) {
        let shard = self.shard.clone();
        rt::spawn(Class::Background, async move {
            for host in GroupCoordinator::hosts(&shard).all() {
                let forget = |c: &mut GroupCoordinator, ids: &[String], ctx: &mut GroupCtx| {
                    let image = shard.borrow_image();
                    let id_now = |name: &str| image.topic(name).map(|topic| topic.id);
                    c.remove_deleted_topics(ids, &gone, id_now, ctx)
                };
                shard.groups().for_each_group(&host, forget).await;
            }
        });
    }

    /// Runs `f` on all groups of a partition, a few at a time so that other tasks can run. Stops when the log rejects a write,
    /// which the host has logged.
    async fn for_each_group(
        &self,
        host: &Rc<GroupHost>,
        f: impl Fn(&mut GroupCoordinator, &[String], &mut GroupCtx) -> Result<(), GroupError>,
    ) {
        let ids = self.step_now(host, |coordinator, _| coordinator.group_ids());
        for some in ids.unwrap_or_default().chunks(GROUPS_PER_STEP_MAX) {
            let done = self.step_now(host, |coordinator, ctx| f(coordinator, some, ctx));
            if !matches!(done, Some(Ok(()))) {
                return;
            }
            rt::yield_if_needed().await;
        }
    }

    fn config(&self) -> (GroupConfig, Duration) {
        let image = self.shard.borrow_image();
        let settings = &image.broker_config;
        let config = GroupConfig {
            initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms.max(0) as u64,
            members_max: settings.group_max_size.max(1) as usize,
            session_timeout_min_ms: settings.group_min_session_timeout_ms,
            session_timeout_max_ms: settings.group_max_session_timeout_ms,
            offset_metadata_max: settings.offset_metadata_max_bytes.max(0) as usize,
            offsets_retention_ms: i64::from(self.shard.offsets_retention_minutes()) * 60_000,
            consumer: consumer_config(settings),
            share: share_config(settings),
        };
        let check_ms = settings.offsets_retention_check_interval_ms.max(1) as u64;
        (config, Duration::from_millis(check_ms))
    }
}

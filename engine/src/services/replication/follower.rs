//! The follower's side of a replication stream: subscribes to the partitions of one leader shard and appends their records.
//!
//! A message is acknowledged once all records appended from it are durable. An acknowledgement covers the entire message, so the
//! follower first reports each partition whose records it rejected.

use super::catch_up::{Lane, is_far_behind};
use super::discards::needs_repair;
use super::followed::Source;
use super::offline::offline_rejections;
use super::subscriptions::{ReplicaStamp, Stream, SubscriptionState};
use super::wire::{
    self, LogStartReport, PartitionUpdate, SubscribeRequest, SubscribeResponse, SubscribeStatus,
};
use super::{Replication, write_items};
use crate::peers::frame::{self, FrameKind, unexpected};
use crate::peers::frame_reader::{FrameReader, FrameRef};
use crate::peers::{self, PeerConnection, PeerError, PeerReader, PeerWriter};
use crate::replica::Replica;
use crate::replica::Role;
use crate::services::partitions::clock_now;
use crate::shard::Shard;
use futures_lite::future::or;
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_plumbing::backoff::Backoff;
use millrace_records::{BatchHeader, CRC_START};
use millrace_rt::{self as rt, Class, Mono};
use millrace_storage::log::follower_append::FollowerAppendError;
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId};
use std::io;
use std::rc::Rc;
use std::time::Duration;

const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), RECONNECT_BACKOFF_MAX);
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The shortest interval between two log messages about failures to replicate from the same leader shard.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Advances the log start offset to the leader's, at most to the local high watermark, and reports it once it is durable.
fn follow_log_start(stream: &Rc<Stream>, replica: &Rc<Replica>, update: &PartitionUpdate) {
    let log_start = update.log_start.min(replica.log.high_watermark());
    let subscribed = match stream.subscriptions.borrow_mut().get_mut(&replica.id) {
        Some((stamp, SubscriptionState::Active(applied))) if *applied < log_start => {
            *applied = log_start;
            *stamp
        }
        Some(_) | None => return,
    };
    let (stream, replica) = (Rc::downgrade(stream), replica.clone());
    rt::spawn(Class::Replication, async move {
        if ReplicaStamp::of(&replica) != subscribed {
            return;
        }
        if let Err(error) = replica.delete_before(log_start).await {
            tracing::warn!(partition = %replica.id, %error, "cannot advance the log start offset to the leader's");
            return;
        }
        let stream = stream.upgrade();
        if let Some(stream) = stream.filter(|_| ReplicaStamp::of(&replica) == subscribed) {
            stream.log_starts.borrow_mut().push(LogStartReport {
                partition: replica.id,
                epoch: subscribed.leader_epoch,
                offset: replica.log.log_start(),
            });
            stream.wake.notify_all();
        }
    });
}

impl Replication {
    /// Replicates from one leader shard, reconnecting as needed, as long as it leads any partition of this shard.
    pub(super) async fn follow(self, leader: Source) {
        assert_ne!(
            leader.node,
            self.shard.node_id(),
            "a node cannot follow itself"
        );
        let mut backoff = RECONNECT_BACKOFF;
        let mut logged_at: Option<Mono> = None;
        while !self.shard.stopping.get() {
            if !self.state().followed.borrow().has_partitions(leader) {
                return self.state().followed.borrow_mut().remove_stream(leader);
            }
            let ended = match self.connect_to_leader(leader).await {
                Ok(link) => {
                    let began = rt::now();
                    let ended = self.run_stream(leader, link).await;
                    if rt::now() - began > RECONNECT_BACKOFF_MAX {
                        backoff = RECONNECT_BACKOFF;
                    }
                    ended
                }
                Err(error) => Err(io::Error::other(error.to_string())),
            };
            if let Err(error) = ended
                && logged_at.is_none_or(|at| rt::now() - at > ERROR_LOG_INTERVAL)
            {
                logged_at = Some(rt::now());
                tracing::info!(node = %leader.node, %error, "cannot replicate from the leader; retrying");
            }
            let delay = backoff.advance();
            if self.state().followed.borrow().has_partitions(leader) {
                rt::sleep(delay).await;
            }
        }
    }

    async fn connect_to_leader(
        &self,
        Source { node, shard, lane }: Source,
    ) -> Result<PeerConnection, PeerError> {
        let dialer = self.state().dialer.borrow().clone();
        let dialer = dialer.expect("follower tasks are spawned only after `start`");
        let address = peers::address_of(node, &self.shard.borrow_image())?;
        dialer
            .connect_to_node(node, &address, lane.purpose(shard))
            .await
    }

    async fn run_stream(&self, source: Source, link: PeerConnection) -> io::Result<()> {
        let stream = Rc::new(Stream {
            source,
            opened_at: rt::now(),
            ..Stream::default()
        });
        self.state().followed.borrow_mut().review_all(source);
        let PeerConnection {
            mut read,
            mut write,
            peer,
        } = link;
        let session = FollowerSession {
            replication: self,
            shard: &self.shard,
            stream,
        };
        let receiving = session.receive_loop(&mut read);
        let sending = session.send_loop(&mut write);
        or(or(receiving, sending), self.until_restarted(&peer)).await
    }
}

/// Replicates from one leader shard for as long as the connection lasts.
struct FollowerSession<'a> {
    replication: &'a Replication,
    shard: &'a Rc<Shard>,
    stream: Rc<Stream>,
}

impl FollowerSession<'_> {
    /// Whether the partition is assigned to this stream.
    fn replicates(&self, id: PartitionId) -> bool {
        self.replication.state().followed.borrow().source_of(id) == Some(self.stream.source)
    }

    async fn receive_loop(&self, read: &mut PeerReader) -> io::Result<()> {
        let stream = &self.stream;
        let mut frames = FrameReader::new(read);
        while let Some(FrameRef {
            kind,
            meta,
            payload,
        }) = frames.read().await?
        {
            if self.shard.stopping.get() {
                return Ok(());
            }
            match kind {
                FrameKind::SubscribeResponse => {
                    let responses: Vec<SubscribeResponse> =
                        wire::decode(meta).ok_or_else(unexpected)?;
                    for response in &responses {
                        self.on_subscribe_response(response);
                    }
                }
                FrameKind::Unsubscribe => {
                    let cancelled: Vec<SubscribeResponse> =
                        wire::decode(meta).ok_or_else(unexpected)?;
                    for one in &cancelled {
                        // Producers wait for this replica, or retention has overtaken it.
                        if stream.on_cancelled(one) && stream.source.lane == Lane::Returning {
                            self.replication.end_pacing(one.partition);
                        }
                    }
                }
                FrameKind::Records => {
                    let (number, updates) = wire::decode_records(meta).ok_or_else(unexpected)?;
                    self.on_records(number, &updates, payload).await?;
                }
                _ => return Err(unexpected()),
            }
            stream.wake.notify_all();
        }
        Ok(())
    }

    /// Handles the leader's response for one partition.
    fn on_subscribe_response(&self, response: &SubscribeResponse) {
        let stream = &self.stream;
        let (id, epoch) = (response.partition, response.epoch);
        let known = stream.subscriptions.borrow().get(&id).copied();
        let Some((requested_stamp, SubscriptionState::Requested(outstanding))) = known else {
            return;
        };
        assert!(
            outstanding > 0,
            "{id} is waiting without a request in flight"
        );
        let set = |state| {
            stream
                .subscriptions
                .borrow_mut()
                .insert(id, (requested_stamp, state))
        };
        let retry = || {
            stream.subscriptions.borrow_mut().remove(&id);
            stream.schedule_retry(id);
        };
        if outstanding > 1 {
            set(SubscriptionState::Requested(outstanding - 1));
            return;
        }
        if requested_stamp.leader_epoch != epoch {
            return;
        }
        if !self.replicates(id) && !InjectedBug::LateAnswerCuts.is_active() {
            // The leader may have accepted the request, and has to be told.
            set(SubscriptionState::Active(Offset::ZERO));
            stream.forget(id);
            return;
        }
        let Ok(replica) = self.shard.partitions().get_or_create(id) else {
            return;
        };
        if replica.log.status.has_disk_failed() {
            return;
        }
        let is_stale = ReplicaStamp::of(&replica) != requested_stamp
            && !InjectedBug::LateAnswerCuts.is_active();
        if is_stale {
            return retry();
        }
        match response.status {
            SubscribeStatus::NotLeader | SubscribeStatus::NoSpace => retry(),
            SubscribeStatus::Accepted if !requested_stamp.needs_repair => {
                set(SubscriptionState::Active(Offset::ZERO));
                stream.backoff.set(Duration::ZERO);
                replica.completeness.catch_up_to(
                    &replica.log,
                    response.log_start,
                    response.epoch_end.1,
                );
                if stream.source.lane != Lane::Live && replica.log.log_end() >= response.epoch_end.1
                {
                    self.replication.end_pacing(id);
                }
            }
            SubscribeStatus::Accepted | SubscribeStatus::Reset | SubscribeStatus::Diverged => {
                stream.subscriptions.borrow_mut().remove(&id);
                if !self.replication.begin_discard(replica, response) {
                    stream.schedule_retry(id);
                }
            }
        }
    }

    /// Appends the records of a message, applies its offset updates, and queues its acknowledgement.
    async fn on_records(
        &self,
        number: u64,
        updates: &[PartitionUpdate],
        payload: &[u8],
    ) -> io::Result<()> {
        let stream = &self.stream;
        let (mut rest, lane) = (payload, stream.source.lane);
        let mut last = JournalSequence::NONE;
        let (mut is_outpaced, mut is_cached) = (false, false);
        for update in updates {
            let (records, others) = rest
                .split_at_checked(update.bytes as usize)
                .ok_or_else(unexpected)?;
            rest = others;
            let is_assigned = || self.replicates(update.partition);
            if lane != Lane::Live && !records.is_empty() {
                self.replication
                    .pacer()
                    .throttle_receive(lane, records.len(), is_assigned)
                    .await;
            }
            let known = stream
                .subscriptions
                .borrow()
                .get(&update.partition)
                .copied();
            let is_subscribed = |replica: &Rc<Replica>| {
                let stamp = ReplicaStamp::of(replica);
                stamp.leader_epoch == update.epoch
                    && (lane == Lane::Live || is_assigned())
                    && matches!(known, Some((subscribed, SubscriptionState::Active(_))) if subscribed == stamp)
            };
            let replica = self.shard.partitions().get_or_create(update.partition).ok();
            let Some(replica) = replica.filter(is_subscribed) else {
                // A request in flight already ends the subscription for which these records were sent.
                let is_superseded = matches!(known, Some((_, SubscriptionState::Requested(_))));
                if !records.is_empty() && !is_superseded {
                    // Otherwise the acknowledgement of the message would cover these records.
                    stream.reject(update.partition, update.epoch);
                }
                continue;
            };
            let mut is_behind = false;
            if !records.is_empty() {
                if let Err(error) = self
                    .shard
                    .partitions()
                    .disk_space()
                    .wait_for_room(replica.id, records.len())
                    .await
                {
                    if matches!(error, PartitionError::Stopping) {
                        return Err(io::Error::other(error));
                    }
                    if self.shard.partitions().disk_space().is_stalled(replica.id) {
                        stream.on_stall(update);
                    } else {
                        stream.on_no_space(update);
                    }
                    continue;
                }
                let log_end = replica.log.log_end();
                match self.append(&replica, update, records) {
                    Ok(sequence) => {
                        let copied = replica.log.log_end() - log_end;
                        if lane == Lane::Live {
                            is_behind = is_far_behind(update, copied, log_end + copied);
                        } else {
                            is_outpaced |= self.replication.pacer().on_copied(
                                &mut stream.leader_growth.borrow_mut(),
                                update,
                                copied,
                            );
                        }
                        last = last.max(sequence);
                        if replica.assignment.topic().config.write_caching {
                            is_cached = true;
                            rt::suspend_blocking();
                        }
                        stream
                            .partition_backoffs
                            .borrow_mut()
                            .remove(&update.partition);
                    }
                    Err(error) => {
                        let retry_in = stream.retry_later(update);
                        tracing::warn!(partition = %update.partition, %error, ?retry_in, "cannot append records from the leader; retrying");
                        continue;
                    }
                }
            }
            replica
                .isr()
                .on_leader_high_watermark(update.high_watermark);
            if InjectedBug::CompleteAtHighWatermark.is_active() {
                replica
                    .completeness
                    .catch_up_to(&replica.log, Offset::ZERO, update.high_watermark);
            }
            if matches!(known, Some((_, SubscriptionState::Active(applied))) if applied < update.log_start)
            {
                follow_log_start(stream, &replica, update);
            }
            if lane != Lane::Live && replica.log.log_end() >= update.high_watermark {
                self.replication.end_pacing(replica.id);
            } else if is_behind && self.replication.on_far_behind(replica.id) {
                // The records in flight must not be appended once the other lane has subscribed.
                stream.forget(replica.id);
            }
            rt::yield_if_needed().await;
        }
        if !payload.is_empty() {
            if lane == Lane::Live {
                self.replication.pacer().on_live_records();
            } else if !is_outpaced {
                self.replication
                    .pacer()
                    .pace_receive(payload.len())
                    .await
                    .map_err(io::Error::other)?;
            }
            let mut unconfirmed = stream.unacknowledged.borrow_mut();
            unconfirmed.push_back((number, last));
            if is_cached {
                stream.appended.set(Some(number));
            }
        }
        Ok(())
    }

    fn append(
        &self,
        replica: &Rc<Replica>,
        update: &PartitionUpdate,
        records: &[u8],
    ) -> Result<JournalSequence, FollowerAppendError> {
        let clock = clock_now();
        let mut hasher = crc32fast::Hasher::new();
        let mut batches = Vec::new();
        let mut rest = records;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).map_err(|_| FollowerAppendError::Corrupt)?;
            let (batch, others) = rest
                .split_at_checked(header.size)
                .ok_or(FollowerAppendError::Corrupt)?;
            hasher.update(&batch[..CRC_START]);
            batches.push((header, batch));
            rest = others;
        }
        if hasher.finalize() != update.headers_crc {
            return Err(FollowerAppendError::Corrupt);
        }
        let append = |_, (header, batch): (BatchHeader, &[u8])| {
            replica.append_as_follower(update.epoch, &header, batch, clock)
        };
        // The batches before a rejected one stay in the log.
        let last = batches.into_iter().try_fold(JournalSequence::NONE, append);
        let partitions = self.shard.partitions();
        partitions.writeback().mark_dirty(&replica.log);
        partitions.producer_memory().charge(replica);
        last
    }

    /// Sends rejections, log start offsets, acknowledgements and subscription requests.
    async fn send_loop(&self, write: &mut PeerWriter) -> io::Result<()> {
        let stream = &self.stream;
        while !self.shard.stopping.get() {
            let woken = stream.wake.notified();
            let changed = self.replication.state().changed.notified();
            let progressed = self.shard.journal.progressed.notified();
            // Take these without an await in between: a message's rejections must precede its acknowledgement.
            let (rejections, acknowledged) =
                (stream.rejections.take(), self.take_acknowledgeable());
            let appended = stream.appended.take();
            write_items(write, FrameKind::Unsubscribe, &rejections).await?;
            let log_starts = stream.log_starts.take();
            write_items(write, FrameKind::LogStart, &log_starts).await?;
            if let Some(number) = appended {
                frame::write(write, FrameKind::Appended, &number.to_le_bytes(), &[]).await?;
            }
            if let Some(number) = acknowledged {
                frame::write(write, FrameKind::Durable, &number.to_le_bytes(), &[]).await?;
                continue;
            }
            if stream.reviewed_roles_version.get() != self.replication.state().roles_version.get()
                && !self
                    .replication
                    .state()
                    .followed
                    .borrow()
                    .has_partitions(stream.source)
            {
                return Ok(());
            }
            let replicas = self.replicas_to_subscribe();
            if !replicas.is_empty() {
                // Records that this node appended as leader must be durable before a request reports them as replicated.
                let durable = self.shard.journal.wait_all_durable().await;
                durable.map_err(io::Error::other)?;
                // A rejection that is sent after the new requests would end the new subscriptions, so no await may separate these.
                let (rejections, requests) =
                    (stream.rejections.take(), self.subscribe_requests(&replicas));
                write_items(write, FrameKind::Unsubscribe, &rejections).await?;
                write_items(write, FrameKind::Subscribe, &requests).await?;
                continue;
            }
            let event = or(woken, or(changed, progressed));
            match stream.retry_at.get() {
                None => event.await,
                Some(at) => {
                    let _sooner = rt::timeout(at - rt::now(), event).await;
                }
            }
        }
        Ok(())
    }

    /// Those of the partitions that are due for a review that follow this leader, have no valid subscription, and are not backing off.
    fn replicas_to_subscribe(&self) -> Vec<Rc<Replica>> {
        let stream = &self.stream;
        let Source { node, shard, .. } = stream.source;
        let version = self.replication.state().roles_version.get();
        let is_due = stream.retry_at.get().is_some_and(|at| at <= rt::now());
        if stream.reviewed_roles_version.replace(version) != version {
            stream.backoff.set(Duration::ZERO);
            for rejection in offline_rejections(self.shard, (node, shard)) {
                stream
                    .subscriptions
                    .borrow_mut()
                    .remove(&rejection.partition);
                stream.rejections.borrow_mut().push(rejection);
                stream.wake.notify_all();
            }
        } else if !is_due {
            return Vec::new();
        }
        stream.retry_at.set(None);
        let mut due = self
            .replication
            .state()
            .followed
            .borrow_mut()
            .take_to_review(stream.source);
        due.extend(stream.to_retry.take());
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|id| self.replicates(*id));
        elsewhere.into_iter().for_each(|id| stream.forget(id));
        let subscriptions = stream.subscriptions.borrow();
        let replicas = here
            .into_iter()
            .filter_map(|id| self.shard.partitions().get_or_create(id).ok());
        let follows = |replica: &Rc<Replica>| replica.role() == Role::Follower { leader: node };
        let is_new = |replica: &Rc<Replica>| {
            let known = subscriptions.get(&replica.id);
            known.is_none_or(|(known, _)| *known != ReplicaStamp::of(replica))
        };
        let can_replicate = |replica: &Rc<Replica>| {
            follows(replica) && (!replica.log.is_offline() || needs_repair(replica))
        };
        let partitions = self.shard.partitions();
        let is_paused = |replica: &Rc<Replica>| {
            let is_disk_full = partitions.disk_space().rejection_of(replica.id).is_some();
            stream.is_backing_off(replica.id)
                || stream.awaits_space(replica, is_disk_full)
                || stream.awaits_segment_check(replica)
        };
        let is_due = |replica: &Rc<Replica>| {
            can_replicate(replica) && is_new(replica) && !is_paused(replica)
        };
        replicas.filter(is_due).collect()
    }

    /// Builds the requests for these replicas, and records them as in flight.
    fn subscribe_requests(&self, replicas: &[Rc<Replica>]) -> Vec<SubscribeRequest> {
        let mut subscriptions = self.stream.subscriptions.borrow_mut();
        let build_request = |replica: &Rc<Replica>| {
            let log = replica.log.summary();
            let in_flight = match subscriptions.get(&replica.id) {
                Some((_, SubscriptionState::Requested(outstanding))) => *outstanding,
                Some((_, SubscriptionState::Active(_))) | None => 0,
            };
            let waiting = (
                ReplicaStamp::of(replica),
                SubscriptionState::Requested(in_flight + 1),
            );
            subscriptions.insert(replica.id, waiting);
            SubscribeRequest {
                partition: replica.id,
                epoch: replica.leader_epoch(),
                last_epoch: log.last_epoch.unwrap_or(LeaderEpoch::NONE),
                log_end: log.log_end,
                log_start: log.log_start,
                gaps_below: log.compaction.gaps_below,
                is_complete: replica.completeness.is_complete()
                    && replica.log.corrupt_from().is_none(),
                is_corrupt: needs_repair(replica),
            }
        };
        // The end of a discard has the replica reviewed again.
        let discards = &self.replication.state().discards;
        replicas
            .iter()
            .filter(|replica| !discards.is_pending(replica))
            .map(build_request)
            .collect()
    }

    /// Dequeues the messages that have become durable, and returns the number of the last one.
    fn take_acknowledgeable(&self) -> Option<u64> {
        let durable = if InjectedBug::FollowerCountsEarly.is_active() {
            self.shard.journal.next_sequence()
        } else {
            self.shard.journal.durable_sequence()
        };
        let mut all = self.stream.unacknowledged.borrow_mut();
        let mut last = None;
        while all
            .front()
            .is_some_and(|(_, sequence)| *sequence <= durable)
        {
            last = all.pop_front().map(|(number, _)| number);
        }
        last
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::TestNode;
    use super::*;
    use crate::shard::FixedMap;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::cell::RefCell;

    fn keys<V>(map: &RefCell<FixedMap<PartitionId, V>>) -> Vec<PartitionId> {
        map.borrow().keys().copied().collect()
    }

    #[test]
    fn follower_forgets_deleted_partitions() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let node = TestNode::start().await;
            let (stream, epoch) = (Stream::default(), LeaderEpoch::FIRST);
            for id in [node.live, node.deleted] {
                let stamp = ReplicaStamp {
                    leader_epoch: epoch,
                    truncation_generation: 0,
                    needs_repair: false,
                };
                let subscription = (stamp, SubscriptionState::Active(Offset::ZERO));
                stream.subscriptions.borrow_mut().insert(id, subscription);
                stream
                    .awaiting_space
                    .borrow_mut()
                    .insert(id, (epoch, rt::now()));
                stream.back_off(id);
            }

            stream.forget(node.deleted);

            assert_eq!(keys(&stream.subscriptions), [node.live]);
            assert_eq!(keys(&stream.partition_backoffs), [node.live]);
            assert_eq!(keys(&stream.awaiting_space), [node.live]);
        });
    }
}

//! The leader's side of a replication stream: pushes records to one follower shard and processes its acknowledgements.
//!
//! An acknowledgement counts only for the leader epoch and the stream in which the records were sent.

mod disk_reads;
mod sending;

use super::Replication;
use super::catch_up::{Lane, Pacer, StallDetector};
use super::handshake::{FollowerId, Handshake, LogProbe, handshake};
use super::isr::IsrRequests;
use super::trailing::LagTracker;
use super::wire::{
    self, LogStartReport, PartitionUpdate, SubscribeRequest, SubscribeResponse, SubscribeStatus,
};
use crate::peers::frame::{FrameKind, unexpected};
use crate::peers::frame_reader::{FrameReader, FrameRef};
use crate::peers::hello::Hello;
use crate::peers::{PeerReader, PeerWriter};
use crate::replica::Replica;
use crate::replica::Subscriber;
use crate::shard::{FixedMap, Shard};
use disk_reads::{DiskRead, DiskReads};
use futures_lite::future::or;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::Image;
use millrace_meta::isr_policy::Fault;
use millrace_rt::{self as rt, Mono, Notify};
use millrace_types::limits::REPLICATION_WINDOW_BYTES;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::rc::{Rc, Weak};

/// The kind of update that a stream has to send next for a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Due {
    Nothing,
    /// The high watermark or the log start offset has advanced.
    OffsetUpdate,
    Records,
}

/// Whether an ISR candidate has caught up.
pub(super) enum CatchUpStatus {
    /// No longer a candidate: the subscription has ended, or the follower has joined the ISR.
    NotCandidate,
    Behind,
    /// Keeps up with a constant lag, with the follower's node ID and log end offset.
    Trailing(Rc<Replica>, NodeId, Offset),
    /// Caught up, with the follower's log end offset and log start offset.
    CaughtUp(Rc<Replica>, FollowerId, Offset, Offset),
}

/// The leader's state for one follower's subscription to one partition.
pub(super) struct FollowerState {
    replica: Weak<Replica>,
    epoch: LeaderEpoch,
    /// A leader can become idle, and lead again, within one epoch.
    role_number: u32,
    stream: Weak<Stream>,
    this: Weak<FollowerState>,
    /// The next offset to send.
    next_offset: Cell<Offset>,
    /// The follower's durable log end offset, which may be above the leader's.
    log_end: Cell<Offset>,
    /// Includes unflushed records. Reported only with `write.caching`, so it may be below `log_end`.
    appended_end: Cell<Offset>,
    /// The follower's durable log start offset.
    log_start: Cell<Offset>,
    /// The log end offset at which the follower's log is complete; 0 if it is complete already.
    complete_at: Offset,
    due: Cell<Due>,
    /// The subscription has ended: no more records are sent, and acknowledgements are ignored.
    ended: Cell<bool>,
    /// Whether this follower is queued as a candidate for ISR expansion.
    is_isr_candidate: Cell<bool>,
    /// Allocated once the follower is found behind.
    lag: RefCell<Option<Box<LagTracker>>>,
    /// Only on [`Lane::Returning`].
    stall: StallDetector,
}

/// The subscribed followers that are outside the ISR, over all streams of a shard.
pub(super) type IsrCandidates = Rc<RefCell<Vec<Rc<FollowerState>>>>;

impl Subscriber for FollowerState {
    fn out_of_sync(self: Rc<Self>) {
        if let Some(stream) = self.stream.upgrade()
            && !self.is_isr_candidate.replace(true)
        {
            stream.isr_candidates.borrow_mut().push(self);
        }
    }

    fn is_incomplete(&self) -> bool {
        self.log_end.get() < self.complete_at
    }

    fn incarnation(&self) -> Option<u64> {
        Some(self.stream.upgrade()?.follower.incarnation)
    }

    fn superseded(self: Rc<Self>) {
        if let (Some(replica), Some(stream)) = (self.replica.upgrade(), self.stream.upgrade()) {
            stream.cancel(&self, replica.id);
            stream.wake.notify_all();
        }
    }

    fn advanced(&self) {
        let (Some(replica), Some(stream)) = (self.replica.upgrade(), self.stream.upgrade()) else {
            return;
        };
        let has_records = self.has_unsent_records(&replica);
        let this = || self.this.upgrade().expect("`self` is owned by an Rc");
        match self.due.get() {
            Due::Records => {}
            _ if has_records => {
                self.due.set(Due::Records);
                stream.records_due.borrow_mut().push_back((this(), None));
                stream.wake.notify_all();
            }
            Due::OffsetUpdate => {}
            Due::Nothing => {
                self.due.set(Due::OffsetUpdate);
                let mut updates = stream.offset_updates_due.borrow_mut();
                updates.push(this());
                if updates.len() == 1 {
                    stream.wake.notify_all();
                }
            }
        }
    }
}

/// A message with records that the follower has not acknowledged yet.
struct InFlightMessage {
    number: u64,
    bytes: usize,
    /// The follower's log end offset in each partition once it has appended the message.
    ends: Vec<(Rc<FollowerState>, Offset)>,
}

/// A subscription with unsent records, and those records if they have been read from disk.
type DueRecords = (Rc<FollowerState>, Option<Box<DiskRead>>);

/// The leader's end of a stream to one follower shard.
struct Stream {
    follower: FollowerId,
    /// An active subscription that is [`Due::Records`] is either here or in `disk_reads`, exactly once.
    records_due: RefCell<VecDeque<DueRecords>>,
    disk_reads: DiskReads,
    /// Holds every subscription that is [`Due::OffsetUpdate`]. May also hold stale and duplicate entries, which are harmless.
    offset_updates_due: RefCell<Vec<Rc<FollowerState>>>,
    responses: RefCell<Vec<SubscribeResponse>>,
    /// Subscriptions that cannot continue, and that the follower has to renew.
    cancelled: RefCell<Vec<SubscribeResponse>>,
    read_error_logged_at: Cell<Option<Mono>>,
    isr_candidates: IsrCandidates,
    subscriptions: RefCell<FixedMap<PartitionId, Rc<FollowerState>>>,
    /// The number of subscriptions at which the obsolete ones are removed next.
    prune_at: Cell<usize>,
    in_flight: RefCell<VecDeque<InFlightMessage>>,
    /// The last message that the follower has reported as appended.
    appended: Cell<u64>,
    /// The record bytes in `in_flight`. Checked before a message is built, so one message can exceed the window.
    in_flight_bytes: Cell<usize>,
    /// [`REPLICATION_WINDOW_BYTES`], or less on a catch-up lane.
    window_bytes: Cell<usize>,
    wake: Notify,
}

impl Stream {
    fn new(peer: &Hello, isr_candidates: IsrCandidates) -> Rc<Stream> {
        Rc::new(Stream {
            follower: FollowerId {
                node: peer.node,
                incarnation: peer.incarnation,
                lane: Lane::from_purpose(&peer.purpose),
            },
            records_due: RefCell::default(),
            disk_reads: DiskReads::default(),
            offset_updates_due: RefCell::default(),
            responses: RefCell::default(),
            cancelled: RefCell::default(),
            read_error_logged_at: Cell::new(None),
            isr_candidates,
            subscriptions: RefCell::default(),
            in_flight: RefCell::default(),
            appended: Cell::new(0),
            in_flight_bytes: Cell::new(0),
            window_bytes: Cell::new(REPLICATION_WINDOW_BYTES),
            prune_at: Cell::new(0),
            wake: Notify::new(),
        })
    }

    fn is_window_full(&self) -> bool {
        self.in_flight_bytes.get() >= self.window_bytes.get()
    }

    /// Ends a subscription and tells the follower to repeat the handshake.
    fn cancel(&self, subscription: &Rc<FollowerState>, partition: PartitionId) {
        if !subscription.ended.get() {
            self.send_cancellation(subscription, partition);
        }
        end_subscription(subscription);
    }

    fn send_cancellation(&self, subscription: &FollowerState, partition: PartitionId) {
        let cancelled =
            SubscribeResponse::new(partition, subscription.epoch, SubscribeStatus::NotLeader);
        self.cancelled.borrow_mut().push(cancelled);
    }

    /// Ends the subscriptions to deleted partitions. No message does so, and a recreated topic has a new ID. Scans only when the number
    /// of subscriptions has doubled, so that each costs constant time.
    fn forget_deleted(&self, image: &Image) {
        let mut subscriptions = self.subscriptions.borrow_mut();
        if subscriptions.len() < self.prune_at.get() {
            return;
        }
        subscriptions.retain(|id, subscription| {
            let exists = image.topic_by_id(id.topic).is_some();
            if !exists {
                end_subscription(subscription);
            }
            exists
        });
        self.prune_at.set(2 * subscriptions.len());
    }

    /// Handles a cumulative report: the follower has appended all messages up to and including `number`.
    fn on_appended(&self, number: u64) {
        let (in_flight, previous) = (self.in_flight.borrow(), self.appended.replace(number));
        let unreported =
            in_flight.range(in_flight.partition_point(|sent| sent.number <= previous)..);
        let appended = unreported.take_while(|sent| sent.number <= number);
        for (subscription, end) in appended.flat_map(|sent| &sent.ends) {
            if let Some(replica) = subscription.active_replica() {
                subscription.appended_end.set(*end);
                replica.isr().on_follower_appended(self.follower.node, *end);
            }
        }
    }

    fn on_log_start(&self, report: &LogStartReport) {
        let subscriptions = self.subscriptions.borrow();
        let subscription = subscriptions.get(&report.partition);
        let Some(subscription) =
            subscription.filter(|subscription| subscription.epoch == report.epoch)
        else {
            return;
        };
        if let Some(replica) = subscription.active_replica() {
            subscription
                .log_start
                .set(subscription.log_start.get().max(report.offset));
            replica
                .isr()
                .on_follower_log_start(self.follower.node, report.offset);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        for subscription in self.subscriptions.get_mut().values() {
            end_subscription(subscription);
        }
    }
}

fn end_subscription(subscription: &Rc<FollowerState>) {
    subscription.ended.set(true);
    if let Some(replica) = subscription.replica.upgrade() {
        let subscriber: Rc<dyn Subscriber> = subscription.clone();
        replica.subscribers.remove(&subscriber);
    }
}

impl Replication {
    /// Sends records to a follower until the connection ends.
    pub(crate) async fn serve(self, mut read: PeerReader, mut write: PeerWriter, peer: Hello) {
        let stream = Stream::new(&peer, self.state().isr_requests.candidates());
        if stream.follower.lane != Lane::Live {
            stream
                .window_bytes
                .set(self.pacer().catch_up_window(stream.follower.lane, 0));
        }
        let partitions = self.shard.partitions();
        partitions
            .replica_limits()
            .set(peer.node, peer.batch_bytes_max);
        tracing::debug!(node = %peer.node, "a follower connected to this shard");
        let session = LeaderSession::new(&self, &stream);
        let receiving = session.receive_loop(&mut read);
        let sending = session.send_loop(&mut write);
        if let Err(error) = or(or(receiving, sending), self.until_restarted(&peer)).await {
            tracing::debug!(node = %peer.node, %error, "the replication stream to a follower ended");
        }
    }
}

/// Serves one follower shard for as long as its connection lasts.
struct LeaderSession<'a> {
    shard: &'a Rc<Shard>,
    isr_requests: &'a IsrRequests,
    pacer: Pacer<'a>,
    stream: &'a Rc<Stream>,
}

impl<'a> LeaderSession<'a> {
    fn new(replication: &'a Replication, stream: &'a Rc<Stream>) -> LeaderSession<'a> {
        LeaderSession {
            shard: &replication.shard,
            isr_requests: &replication.state().isr_requests,
            pacer: replication.pacer(),
            stream,
        }
    }

    async fn receive_loop(&self, read: &mut PeerReader) -> io::Result<()> {
        let stream = self.stream;
        let mut frames = FrameReader::new(read);
        while let Some(FrameRef { kind, meta, .. }) = frames.read().await? {
            match kind {
                FrameKind::Subscribe => {
                    let requests: Vec<SubscribeRequest> =
                        wire::decode(meta).ok_or_else(unexpected)?;
                    // Only these requests add subscriptions, so pruning here bounds their number.
                    stream.forget_deleted(&self.shard.borrow_image());
                    for request in requests {
                        self.handle_subscribe(request, None);
                    }
                }
                FrameKind::Durable => {
                    let number = meta.try_into().map_err(|_| unexpected())?;
                    let was_full = stream.is_window_full();
                    on_acknowledged(stream, u64::from_le_bytes(number));
                    self.isr_requests.on_acknowledged(stream.follower.node);
                    if !was_full {
                        // The sender does not wait for this acknowledgement, and a wake-up would restart its timer.
                        continue;
                    }
                }
                FrameKind::Appended => {
                    let number = meta.try_into().map_err(|_| unexpected())?;
                    stream.on_appended(u64::from_le_bytes(number));
                    continue;
                }
                FrameKind::LogStart => {
                    let reports: Vec<LogStartReport> = wire::decode(meta).ok_or_else(unexpected)?;
                    reports
                        .iter()
                        .for_each(|report| stream.on_log_start(report));
                }
                FrameKind::Unsubscribe => {
                    let rejections: Vec<SubscribeResponse> =
                        wire::decode(meta).ok_or_else(unexpected)?;
                    for rejection in rejections {
                        stream.reject_deferred(rejection.partition);
                        let mut subscriptions = stream.subscriptions.borrow_mut();
                        let known = subscriptions.get(&rejection.partition);
                        let Some(subscription) =
                            known.filter(|subscription| subscription.epoch == rejection.epoch)
                        else {
                            continue;
                        };
                        let has_no_space = rejection.status == SubscribeStatus::NoSpace;
                        if let Some(replica) =
                            subscription.active_replica().filter(|_| has_no_space)
                        {
                            self.isr_requests.report_fault(
                                &replica,
                                stream.follower.node,
                                Fault::NoSpace,
                            );
                        }
                        subscriptions
                            .remove(&rejection.partition)
                            .iter()
                            .for_each(end_subscription);
                    }
                }
                _ => return Err(unexpected()),
            }
            stream.wake.notify_all();
        }
        Ok(())
    }

    /// Responds to a subscription request, and registers the subscription if replication can start.
    fn handle_subscribe(&self, request: SubscribeRequest, probe: Option<LogProbe>) {
        let stream = self.stream;
        let follower = stream.follower;
        let superseded = stream.subscriptions.borrow_mut().remove(&request.partition);
        superseded.iter().for_each(end_subscription);
        stream.reject_deferred(request.partition);
        self.isr_requests.request_check();
        let (response, replica) =
            match handshake(self.shard, self.isr_requests, follower, &request, probe) {
                Handshake::Accepted(response, replica) => (response, replica),
                Handshake::Rejected(response) => {
                    return stream.responses.borrow_mut().push(response);
                }
                Handshake::NeedsProbe(replica) => return self.defer_handshake(replica, request),
            };
        let leader = replica.extent();
        let subscription = Rc::new_cyclic(|this| FollowerState {
            replica: Rc::downgrade(&replica),
            epoch: request.epoch,
            role_number: replica.subscribers.role_number(),
            stream: Rc::downgrade(stream),
            this: this.clone(),
            next_offset: Cell::new(request.log_end.max(leader.start)),
            log_end: Cell::new(request.log_end),
            appended_end: Cell::new(request.log_end),
            log_start: Cell::new(request.log_start),
            complete_at: if request.is_complete {
                Offset::ZERO
            } else {
                leader.end
            },
            due: Cell::new(Due::Nothing),
            ended: Cell::new(false),
            is_isr_candidate: Cell::new(false),
            lag: RefCell::default(),
            stall: StallDetector::default(),
        });
        stream
            .subscriptions
            .borrow_mut()
            .insert(request.partition, subscription);
        replica
            .isr()
            .on_follower_subscribed(follower.node, request.log_end, request.log_start);
        stream.responses.borrow_mut().push(response);
    }
}

impl FollowerState {
    /// Whether this ISR candidate has caught up. Clears `is_isr_candidate` if the follower has joined the ISR.
    pub(super) fn catch_up_status(&self) -> CatchUpStatus {
        assert!(
            self.is_isr_candidate.get(),
            "an ISR candidate was queued twice in leader epoch {}",
            self.epoch
        );
        let (Some(replica), Some(stream)) = (self.active_replica(), self.stream.upgrade()) else {
            return CatchUpStatus::NotCandidate;
        };
        if replica.assignment.is_in_isr(stream.follower.node) {
            self.is_isr_candidate.set(false);
            return CatchUpStatus::NotCandidate;
        }
        let (end, log_start) = (self.log_end.get(), self.log_start.get());
        let needed = if InjectedBug::JoinIsrAtHighWatermark.is_active() {
            replica.log.high_watermark()
        } else {
            replica.isr().join_offset()
        };
        let has_log_start = log_start >= replica.log.summary().requested_log_start;
        let has_cached = end.max(self.appended_end.get()) >= replica.cached_acks.acknowledged_end();
        let is_trailing = || {
            stream.follower.lane == Lane::Live
                && self
                    .lag
                    .borrow_mut()
                    .get_or_insert_default()
                    .is_trailing(end, needed, rt::now())
        };
        if !replica.completeness.is_complete() || !has_log_start {
            CatchUpStatus::Behind
        } else if end >= needed && has_cached {
            CatchUpStatus::CaughtUp(replica, stream.follower, end, log_start)
        } else if is_trailing() {
            CatchUpStatus::Trailing(replica, stream.follower.node, end)
        } else {
            CatchUpStatus::Behind
        }
    }

    /// The leader's replica, as long as the subscription has not ended and this node leads in the role that accepted it.
    fn active_replica(&self) -> Option<Rc<Replica>> {
        let replica = self.replica.upgrade()?;
        let is_same_role = replica.subscribers.role_number() == self.role_number;
        (replica.is_leader_in(self.epoch) && is_same_role && !self.ended.get()).then_some(replica)
    }

    fn has_unsent_records(&self, replica: &Replica) -> bool {
        let next = self.next_offset.get();
        replica.log.started_end() > next || replica.cached_acks.awaited_end() > next
            // A successor needs these records even if this disk never flushes them.
            || (replica.handover_fence.is_raised() && replica.acknowledged_end() > next)
    }

    fn partition_update(&self, replica: &Replica, bytes: u32, headers_crc: u32) -> PartitionUpdate {
        let log = replica.log.summary();
        PartitionUpdate {
            partition: replica.id,
            epoch: self.epoch,
            high_watermark: log.high_watermark,
            log_start: log.log_start,
            bytes,
            headers_crc,
        }
    }
}

/// Handles a cumulative acknowledgement: all messages up to and including `number` are durable on the follower.
fn on_acknowledged(stream: &Stream, number: u64) {
    loop {
        let mut all = stream.in_flight.borrow_mut();
        if all.front().is_none_or(|sent| sent.number > number) {
            return;
        }
        let Some(sent) = all.pop_front() else { return };
        drop(all);
        stream
            .in_flight_bytes
            .set(stream.in_flight_bytes.get() - sent.bytes);
        debug_assert_eq!(
            stream.in_flight.borrow().is_empty(),
            stream.in_flight_bytes.get() == 0,
            "{} bytes are in flight after message {}",
            stream.in_flight_bytes.get(),
            sent.number
        );
        for (subscription, end) in sent.ends {
            if let Some(replica) = subscription.active_replica() {
                subscription.log_end.set(end);
                replica.isr().on_follower_log_end(stream.follower.node, end);
                // A follower cannot move its log start offset past its high watermark, so it needs the update again.
                let is_stale = subscription.log_start.get() < replica.log.log_start();
                if is_stale {
                    subscription.advanced();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::TestNode;
    use super::super::write_items;
    use super::*;
    use futures_lite::future::zip;
    use millrace_meta::Topic;
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_rt::{Listener, TcpStream};
    use millrace_types::TopicId;
    use std::sync::Arc;
    use std::time::Duration;

    fn subscription(stream: &Rc<Stream>, replica: Option<&Rc<Replica>>) -> Rc<FollowerState> {
        Rc::new_cyclic(|this| FollowerState {
            replica: replica.map_or_else(Weak::new, Rc::downgrade),
            epoch: replica.map_or(LeaderEpoch::FIRST, |replica| replica.leader_epoch()),
            role_number: replica.map_or(0, |replica| replica.subscribers.role_number()),
            stream: Rc::downgrade(stream),
            this: this.clone(),
            next_offset: Cell::new(Offset::ZERO),
            log_end: Cell::new(Offset::ZERO),
            appended_end: Cell::new(Offset::ZERO),
            log_start: Cell::new(Offset::ZERO),
            complete_at: Offset::ZERO,
            due: Cell::new(Due::Nothing),
            ended: Cell::new(false),
            is_isr_candidate: Cell::new(false),
            lag: RefCell::default(),
            stall: StallDetector::default(),
        })
    }

    /// One direction of a connection.
    async fn connect() -> (PeerReader, PeerWriter) {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let connecting = TcpStream::connect(listener.local_addr().unwrap());
        let (connected, accepted) = zip(connecting, listener.accept()).await;
        let (_, write) = connected.unwrap().split();
        let (read, _) = accepted.unwrap().0.split();
        (PeerReader::Plain(read), PeerWriter::Plain(write))
    }

    /// Has the leader handle a request from the follower of `stream`, and takes the queued response.
    async fn subscribe(
        replication: &Replication,
        stream: &Rc<Stream>,
        partition: PartitionId,
    ) -> SubscribeResponse {
        let (mut read, mut write) = connect().await;
        let requests = [SubscribeRequest {
            partition,
            epoch: LeaderEpoch::FIRST,
            last_epoch: LeaderEpoch::NONE,
            log_end: Offset::ZERO,
            log_start: Offset::ZERO,
            gaps_below: Offset::ZERO,
            is_complete: true,
            is_corrupt: false,
        }];
        write_items(&mut write, FrameKind::Subscribe, &requests)
            .await
            .unwrap();
        let session = LeaderSession::new(replication, stream);
        let receiving = session.receive_loop(&mut read);
        let ended = rt::timeout(Duration::from_secs(1), receiving).await;
        assert!(ended.is_none(), "{ended:?}");
        let mut responses = stream.responses.take();
        assert_eq!(responses.len(), 1);
        responses.remove(0)
    }

    #[test]
    fn follower_is_told_if_its_leader_pauses_within_an_epoch() {
        for pauses_before_response in [false, true] {
            Sim::new(1, SimConfig::default()).block_on(async {
                let node = TestNode::start().await;
                let replica = node.replication.shard.partitions().get_or_create(node.live);
                let replica = replica.unwrap();
                let peer = Hello::new(NodeId(2), "directory".to_string(), 1, Vec::new());
                let stream = Stream::new(&peer, IsrCandidates::default());
                let accepted = subscription(&stream, Some(&replica));
                let response =
                    SubscribeResponse::new(node.live, accepted.epoch, SubscribeStatus::Accepted);
                stream.responses.borrow_mut().push(response);
                stream
                    .subscriptions
                    .borrow_mut()
                    .insert(node.live, accepted);

                let (mut read, mut write) = connect().await;
                let session = LeaderSession::new(&node.replication, &stream);
                let second = Duration::from_secs(1);
                if !pauses_before_response {
                    assert!(
                        rt::timeout(second, session.send_loop(&mut write))
                            .await
                            .is_none()
                    );
                }
                replica.suspend();
                replica.resume();
                assert!(
                    rt::timeout(second, session.send_loop(&mut write))
                        .await
                        .is_none()
                );

                let (mut frames, mut kinds) = (FrameReader::new(&mut read), Vec::new());
                while let Some(frame) = rt::timeout(second, frames.read()).await {
                    kinds.push(frame.unwrap().unwrap().kind);
                }
                kinds.retain(|kind| *kind != FrameKind::Records);
                assert_eq!(
                    kinds,
                    [FrameKind::SubscribeResponse, FrameKind::Unsubscribe]
                );
            });
        }
    }

    #[test]
    fn follower_removed_from_the_isr_before_its_response_becomes_a_candidate() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let node = TestNode::start().await;
            let replica = node.replication.shard.partitions().get_or_create(node.live);
            let replica = replica.unwrap();
            let (leader, follower) = (replica.node(), NodeId(2));
            let set_isr = |isr: &[NodeId]| {
                let mut topic = Topic::clone(&replica.assignment.topic());
                topic.partitions[0].replicas = vec![leader, follower];
                topic.partitions[0].isr = isr.to_vec();
                replica.set_topic(Arc::new(topic));
            };
            let peer = Hello::new(follower, "directory".to_string(), 1, Vec::new());
            let stream = Stream::new(&peer, IsrCandidates::default());

            set_isr(&[leader, follower]);
            let response = subscribe(&node.replication, &stream, node.live).await;
            assert_eq!(response.status, SubscribeStatus::Accepted);
            set_isr(&[leader]);
            stream.responses.borrow_mut().push(response);
            let (_read, mut write) = connect().await;
            let session = LeaderSession::new(&node.replication, &stream);
            let ended = rt::timeout(Duration::from_secs(1), session.send_loop(&mut write)).await;
            assert!(ended.is_none(), "{ended:?}");

            let candidates = stream.isr_candidates.take();
            assert_eq!(candidates.len(), 1);
            let status = candidates[0].catch_up_status();
            assert!(matches!(status, CatchUpStatus::CaughtUp(..)));
        });
    }

    #[test]
    fn leader_forgets_deleted_partitions() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let node = TestNode::start().await;
            let peer = Hello::new(NodeId(2), "directory".to_string(), 1, Vec::new());
            let stream = Stream::new(&peer, IsrCandidates::default());
            let (live, deleted) = (subscription(&stream, None), subscription(&stream, None));
            let entries = [(node.live, live.clone()), (node.deleted, deleted.clone())];
            stream.subscriptions.borrow_mut().extend(entries);

            let other = PartitionId::new(TopicId([3; 16]), 0);
            subscribe(&node.replication, &stream, other).await;

            let left: Vec<PartitionId> = stream.subscriptions.borrow().keys().copied().collect();
            assert_eq!(left, [node.live]);
            assert!(deleted.ended.get() && !live.ended.get());
        });
    }
}

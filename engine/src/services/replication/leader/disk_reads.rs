//! Reads segments for the leader's end of a stream, so that the partitions whose records are in memory do not wait for a disk.

use super::super::Replication;
use super::super::handshake::probe_log;
use super::super::wire::{SubscribeRequest, SubscribeResponse, SubscribeStatus};
use super::{FollowerState, LeaderSession, Stream};
use crate::replica::Replica;
use millrace_base::error::PartitionError;
use millrace_rt::{self as rt, Permit, Semaphore};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::read::{ReadBatches, ReadRequest};
use millrace_types::limits::REPLICATION_FRAME_BYTES;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

enum Job {
    Records(Rc<FollowerState>, ReadRequest),
    /// With the follower's last epoch and log end offset.
    Probe(Rc<Replica>, (LeaderEpoch, Offset)),
}

/// Records that wait for their message.
pub(super) struct DiskRead {
    pub result: Result<ReadBatches, PartitionError>,
    _memory: Permit,
}

pub(super) struct DiskReads {
    /// A data directory has an entry for as long as its task runs.
    queues: RefCell<BTreeMap<DataDirIndex, VecDeque<Job>>>,
    /// The requests whose response waits for a [`Job::Probe`].
    handshakes: RefCell<BTreeMap<PartitionId, SubscribeRequest>>,
    /// The bytes that are read and not yet sent.
    memory: Semaphore,
}

impl Default for DiskReads {
    fn default() -> DiskReads {
        DiskReads {
            queues: RefCell::default(),
            handshakes: RefCell::default(),
            memory: Semaphore::new(REPLICATION_FRAME_BYTES as u64),
        }
    }
}

impl DiskReads {
    fn next_job(&self, dir: DataDirIndex) -> Option<Job> {
        let mut queues = self.queues.borrow_mut();
        let job = queues.get_mut(&dir)?.pop_front();
        if job.is_none() {
            queues.remove(&dir);
        }
        job
    }
}

impl Stream {
    /// Rejects the partition's deferred request, if there is one. The follower expects one response to each request, in order.
    pub(super) fn reject_deferred(&self, id: PartitionId) {
        if let Some(request) = self.disk_reads.handshakes.borrow_mut().remove(&id) {
            let retry = SubscribeResponse::new(id, request.epoch, SubscribeStatus::NotLeader);
            self.responses.borrow_mut().push(retry);
        }
    }
}

impl LeaderSession<'_> {
    /// Queues the subscription again once its records are read.
    pub(super) fn defer_records(
        &self,
        replica: &Replica,
        subscription: Rc<FollowerState>,
        request: ReadRequest,
    ) {
        self.enqueue(
            replica.log.dir.data_dir(),
            Job::Records(subscription, request),
        );
    }

    /// Handles the request again once the log is probed.
    pub(super) fn defer_handshake(&self, replica: Rc<Replica>, request: SubscribeRequest) {
        let handshakes = &self.stream.disk_reads.handshakes;
        let end = (request.last_epoch, request.log_end);
        let earlier = handshakes.borrow_mut().insert(replica.id, request);
        assert!(
            earlier.is_none(),
            "{}: a request has no response",
            replica.id
        );
        self.enqueue(replica.log.dir.data_dir(), Job::Probe(replica, end));
    }

    fn enqueue(&self, dir: DataDirIndex, job: Job) {
        let mut queues = self.stream.disk_reads.queues.borrow_mut();
        let has_task = queues.contains_key(&dir);
        queues.entry(dir).or_default().push_back(job);
        drop(queues);
        if !has_task {
            let task = run(self.shard.replication(), Rc::downgrade(self.stream), dir);
            rt::spawn(self.stream.follower.lane.class(), task);
        }
    }
}

/// Does not keep the stream alive while it waits: dropping the stream ends its subscriptions.
async fn run(replication: Replication, stream: Weak<Stream>, dir: DataDirIndex) {
    while let Some(job) = stream
        .upgrade()
        .and_then(|stream| stream.disk_reads.next_job(dir))
    {
        match job {
            Job::Records(subscription, request) => read_records(subscription, request).await,
            Job::Probe(replica, end) => {
                resume_handshake(&replication, &stream, &replica, end).await
            }
        }
        rt::yield_if_needed().await;
    }
}

async fn read_records(subscription: Rc<FollowerState>, request: ReadRequest) {
    let Some(replica) = subscription.active_replica() else {
        return;
    };
    let result = replica
        .log
        .reader()
        .read(request, replica.log.started_end())
        .await;
    let bytes = result
        .as_ref()
        .map_or(0, |read| read.bytes)
        .clamp(1, REPLICATION_FRAME_BYTES);
    let acquire = |stream: Rc<Stream>| stream.disk_reads.memory.acquire(bytes as u64);
    let Some(memory) = subscription.stream.upgrade().map(acquire) else {
        return;
    };
    let read = Box::new(DiskRead {
        result,
        _memory: memory.await,
    });
    if let Some(stream) = subscription.stream.upgrade() {
        stream
            .records_due
            .borrow_mut()
            .push_back((subscription, Some(read)));
        stream.wake.notify_all();
    }
}

async fn resume_handshake(
    replication: &Replication,
    stream: &Weak<Stream>,
    replica: &Replica,
    end: (LeaderEpoch, Offset),
) {
    let epoch = replica.leader_epoch();
    let probe = probe_log(replica, end).await;
    let Some(stream) = stream.upgrade() else {
        return;
    };
    if probe.is_none() || !replica.is_leader_in(epoch) {
        stream.reject_deferred(replica.id);
    }
    let request = stream
        .disk_reads
        .handshakes
        .borrow_mut()
        .remove(&replica.id);
    if let Some(request) = request {
        LeaderSession::new(replication, &stream).handle_subscribe(request, probe);
    }
    stream.wake.notify_all();
}

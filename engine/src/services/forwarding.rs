//! Reads and writes a partition from any node, through its leader. For the schema registry and for HTTP clients, which do not know
//! the leaders.

use crate::replica::{PendingAck, Replica};
use crate::services::partitions::{self, RecordTransaction, ScannedRecord};
use crate::services::remote::{Blob, Rpc, RpcError};
use crate::shard::Shard;
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, Mono};
use millrace_storage::requests::{FetchItem, FetchOptions};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// Below the timeout of an RPC.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The records of one read, which must fit an inter-node frame.
const READ_BYTES_MAX: usize = 32 << 20;
/// The size of an empty record or header in memory and in JSON.
const ENTRY_BYTES: usize = 96;
/// How long the next conditional append is reserved for a node that has lost a race.
const TURN: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ForwardError {
    #[error("another write came first")]
    Conflict,
    #[error("{0}")]
    TooLarge(String),
    /// A retry would fail too.
    #[error("{0}")]
    Rejected(String),
    /// A write may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl From<PartitionError> for ForwardError {
    fn from(error: PartitionError) -> ForwardError {
        match error {
            PartitionError::TooLarge { .. } => ForwardError::TooLarge(error.to_string()),
            PartitionError::NotLeader => {
                ForwardError::Unavailable("the partition has no active leader".into())
            }
            _ => ForwardError::Unavailable(error.to_string()),
        }
    }
}

impl From<RpcError> for ForwardError {
    fn from(error: RpcError) -> ForwardError {
        ForwardError::Unavailable(format!("the leader does not respond: {error}"))
    }
}

type Forwarded<T> = Result<T, ForwardError>;
pub type ForwardFuture<T> = Pin<Box<dyn Future<Output = Forwarded<T>>>>;

#[derive(Default)]
pub struct ForwardingState {
    request_handler: RefCell<Option<RequestHandler>>,
    /// The node whose conditional append is next, and until when. Otherwise the leader's own node would win every race.
    turn: Cell<Option<(NodeId, Mono)>>,
}

type RequestHandler = Box<dyn Fn(ForwardedRequest) -> ForwardFuture<Blob>>;

/// A request of a user whom the sending node has authenticated. The engine does not look into `frame`.
#[derive(Clone, Serialize, Deserialize)]
pub struct ForwardedRequest {
    pub partition: PartitionId,
    pub user: String,
    pub address: IpAddr,
    pub frame: Blob,
}

impl Rpc for ForwardedRequest {
    const NAME: &'static str = "forward-request";
    type Response = Forwarded<Blob>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Forwarded<Blob> {
        let state: &ForwardingState = shard.states.get();
        let response = state
            .request_handler
            .borrow()
            .as_ref()
            .ok_or(PartitionError::NotLeader)?(self);
        response.await
    }

    fn blobs(&mut self) -> Vec<&mut Blob> {
        vec![&mut self.frame]
    }

    fn response_blobs(response: &mut Self::Response) -> Vec<&mut Blob> {
        response.iter_mut().collect()
    }
}

/// Reads with `read_committed`. An offset below the log's start reads from there; one past its end reads nothing.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct ReadRecords {
    pub partition: PartitionId,
    pub offset: Offset,
    pub records_max: usize,
    /// The read ends after the record that reaches this.
    pub bytes_max: usize,
    /// How long to wait at the end of the log. Capped at five seconds.
    pub wait: Duration,
}

#[derive(Serialize, Deserialize)]
pub struct OwnedRecord {
    pub offset: Offset,
    pub timestamp_ms: i64,
    pub key: Option<Blob>,
    pub value: Option<Blob>,
    pub headers: Vec<(Blob, Option<Blob>)>,
}

#[derive(Serialize, Deserialize)]
pub struct RecordPage {
    pub records: Vec<OwnedRecord>,
    pub next: Offset,
    pub log_start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    /// The leader epoch of the last unclean election. If it changes, records that were read earlier may be gone.
    pub unclean_epoch: LeaderEpoch,
}

/// The leader, once its high watermark covers every acknowledged record.
fn current_leader(shard: &Rc<Shard>, id: PartitionId) -> Result<Rc<Replica>, PartitionError> {
    let replica = shard.partitions().get_or_create(id)?;
    replica.check_leader_epoch(LeaderEpoch::NONE)?;
    if !replica.is_high_watermark_current() {
        return Err(PartitionError::OffsetNotAvailable);
    }
    Ok(replica)
}

fn unclean_epoch(shard: &Shard, id: PartitionId) -> LeaderEpoch {
    shard
        .borrow_image()
        .partition(id)
        .map_or(LeaderEpoch::NONE, |meta| meta.unclean)
}

fn owned_bytes(record: &ScannedRecord<'_>) -> usize {
    let entries = record
        .headers()
        .chain([(record.key.unwrap_or_default(), record.value)]);
    entries
        .map(|(key, value)| ENTRY_BYTES + key.len() + value.map_or(0, <[u8]>::len))
        .sum()
}

impl ReadRecords {
    async fn wait_for_records(&self, shard: &Rc<Shard>) -> Result<(), PartitionError> {
        let (bounds, _) = current_leader(shard, self.partition)?
            .log
            .reader()
            .bounds(false);
        if self.wait.is_zero()
            || self.offset < bounds.last_stable
            || self.offset > bounds.high_watermark
        {
            return Ok(());
        }
        let item = FetchItem {
            partition: self.partition,
            offset: self.offset,
            max_bytes: 1,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
        };
        let options = FetchOptions {
            max_wait: self.wait.min(WAIT_MAX),
            min_bytes: 1,
            max_bytes: 1,
            read_committed: true,
        };
        shard
            .partitions()
            .fetch(vec![item], options)
            .await
            .into_iter()
            .try_for_each(|fetched| fetched.map(drop))
    }
}

impl Rpc for ReadRecords {
    const NAME: &'static str = "read-records";
    type Response = Forwarded<RecordPage>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Forwarded<RecordPage> {
        self.wait_for_records(&shard).await?;
        let replica = current_leader(&shard, self.partition)?;
        let (bounds, _) = replica.log.reader().bounds(false);
        let mut page = RecordPage {
            records: Vec::new(),
            next: self.offset,
            log_start: bounds.log_start,
            last_stable: bounds.last_stable,
            high_watermark: bounds.high_watermark,
            unclean_epoch: unclean_epoch(&shard, self.partition),
        };
        if self.offset >= page.last_stable {
            return Ok(page);
        }
        let (range, mut bytes, mut oversized) = (self.offset..page.last_stable, 0, None);
        let mut visit = |record: &ScannedRecord<'_>| {
            if record.transaction == Some(RecordTransaction::Aborted) {
                return ControlFlow::Continue(());
            }
            bytes += owned_bytes(record);
            if bytes > READ_BYTES_MAX {
                oversized = Some(record.offset);
                return ControlFlow::Break(());
            }
            let copy = |bytes: &[u8]| Blob(Bytes::copy_from_slice(bytes));
            page.records.push(OwnedRecord {
                offset: record.offset,
                timestamp_ms: record.timestamp_ms,
                key: record.key.map(copy),
                value: record.value.map(copy),
                headers: record
                    .headers()
                    .map(|(key, value)| (copy(key), value.map(copy)))
                    .collect(),
            });
            if bytes >= self.bytes_max || page.records.len() >= self.records_max {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        let progress = partitions::scan(
            &shard.partitions(),
            self.partition,
            range,
            self.bytes_max as u64,
            &mut visit,
        )
        .await?;
        if progress.unreadable_batches > 0 {
            return Err(ForwardError::Rejected(format!(
                "a batch between the offsets {} and {} cannot be decoded",
                self.offset, progress.next
            )));
        }
        if let Some(offset) = oversized.filter(|_| page.records.is_empty()) {
            return Err(ForwardError::TooLarge(format!(
                "the record at offset {offset} exceeds {READ_BYTES_MAX} bytes; read it with a Kafka client"
            )));
        }
        // Retention may have overtaken the scan.
        page.log_start = replica.log.client_start();
        page.next = oversized.unwrap_or(progress.next);
        Ok(page)
    }

    fn response_blobs(response: &mut Self::Response) -> Vec<&mut Blob> {
        let mut blobs = Vec::new();
        for record in response.iter_mut().flat_map(|page| &mut page.records) {
            blobs.extend(&mut record.key);
            blobs.extend(&mut record.value);
            for (key, value) in &mut record.headers {
                blobs.push(key);
                blobs.extend(value);
            }
        }
        blobs
    }
}

/// Appends a batch only if the log is exactly what the sender has read.
#[derive(Serialize, Deserialize)]
pub struct ConditionalAppend {
    pub partition: PartitionId,
    pub sender: NodeId,
    /// From the sender's last [`RecordPage`].
    pub log_end: Offset,
    pub unclean_epoch: LeaderEpoch,
    pub batch: Blob,
}

impl Rpc for ConditionalAppend {
    const NAME: &'static str = "conditional-append";
    type Response = Forwarded<()>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Forwarded<()> {
        let (partitions, deadline) = (shard.partitions(), Some(rt::now() + WAIT_MAX));
        let room = rt::until(
            deadline,
            partitions
                .disk_space()
                .wait_for_room(self.partition, self.batch.0.len()),
        )
        .await;
        room.ok_or(PartitionError::TimedOut)??;
        let replica = current_leader(&shard, self.partition)?;
        let turn = &shard.states.get::<ForwardingState>().turn;
        if turn
            .get()
            .is_some_and(|(node, until)| node != self.sender && rt::now() < until)
        {
            return Err(ForwardError::Conflict);
        }
        let is_current = replica.log.log_end() == self.log_end
            && unclean_epoch(&shard, self.partition) == self.unclean_epoch;
        if !is_current && !InjectedBug::AppendIgnoresCondition.is_active() {
            turn.set(Some((self.sender, rt::now() + TURN)));
            return Err(ForwardError::Conflict);
        }
        turn.set(None);
        let accepted = partitions
            .appender()
            .append_internal(self.partition, self.batch.0)?;
        Ok(
            PendingAck::for_coordinator(&replica, accepted.sequence, replica.leader_epoch())
                .wait(&shard.journal, deadline)
                .await?,
        )
    }

    fn blobs(&mut self) -> Vec<&mut Blob> {
        vec![&mut self.batch]
    }
}

/// A shard's handle for requests to partition leaders. Nothing here checks ACLs.
#[derive(Clone)]
pub struct Forwarding {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn forwarding(self: &Rc<Self>) -> Forwarding {
        Forwarding {
            shard: self.clone(),
        }
    }
}

impl Forwarding {
    pub(crate) fn start(&self) {
        self.shard.remote().register::<ForwardedRequest>();
        self.shard.remote().register::<ReadRecords>();
        self.shard.remote().register::<ConditionalAppend>();
    }

    /// The handler must not keep the shard alive.
    pub fn set_request_handler(&self, handler: RequestHandler) {
        self.shard
            .states
            .get::<ForwardingState>()
            .request_handler
            .replace(Some(handler));
    }

    /// Boxed, or the calling crate would compile the handlers again.
    fn call<T>(
        &self,
        partition: PartitionId,
        request: impl Rpc<Response = Forwarded<T>>,
    ) -> ForwardFuture<T> {
        let remote = self.shard.remote();
        Box::pin(async move { remote.call_leader(partition, request).await? })
    }

    pub fn request(&self, request: ForwardedRequest) -> ForwardFuture<Blob> {
        self.call(request.partition, request)
    }

    pub fn read(&self, request: ReadRecords) -> ForwardFuture<RecordPage> {
        self.call(request.partition, request)
    }

    /// Resolves once the batch is committed.
    pub fn append(&self, request: ConditionalAppend) -> ForwardFuture<()> {
        self.call(request.partition, request)
    }
}

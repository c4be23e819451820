//! Reads the intact batches of a replica on another node, whatever its role.

use super::lineage::LeaderHistory;
use crate::replica::Role;
use crate::services::remote::{Blob, Rpc};
use crate::shard::Shard;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Class};
use millrace_storage::log::intact::{IntactBatch, IntactScan};
use millrace_storage::log::patch::BatchSource;
use millrace_types::limits::{IO_BYTES_MAX, PEER_FRAME_BYTES_MAX};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use std::rc::Rc;

const PAGE_BATCHES_MAX: usize = 1024;
/// A page has to fit a frame, so a larger batch is listed without its bytes.
const SENT_BATCH_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX / 2;

#[derive(Serialize, Deserialize)]
pub(super) struct ReadIntact {
    partition: PartitionId,
    from: Offset,
    with_bytes: bool,
}

#[derive(Serialize, Deserialize)]
struct ListedBatch {
    offset: Offset,
    epoch: LeaderEpoch,
    crc: u32,
    bytes: Option<Blob>,
}

/// The durable, intact batches from `from` to `end`, sorted by offset.
#[derive(Serialize, Deserialize)]
pub(super) struct Page {
    from: Offset,
    end: Offset,
    batches: Vec<ListedBatch>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    remote_epochs: Vec<(LeaderEpoch, Range<Offset>)>,
    pub history: LeaderHistory,
    /// Of both tiers.
    pub log_start: Offset,
    pub gaps_below: Offset,
    /// The leader epoch, if the replica is the active leader.
    pub leads_in: Option<LeaderEpoch>,
    pub is_corrupt: bool,
}

impl Page {
    fn first_from(&self, offset: Offset) -> Option<&ListedBatch> {
        self.batches
            .get(self.batches.partition_point(|batch| batch.offset < offset))
    }

    /// If only the bucket has the batch, the offset up to which that holds for its leader epoch.
    pub fn remote_end(&self, header: &BatchHeader) -> Option<Offset> {
        let mut epochs = self.remote_epochs.iter();
        let (_, offsets) = epochs.find(|(epoch, _)| *epoch == header.leader_epoch)?;
        offsets
            .contains(&header.last_offset())
            .then_some(offsets.end)
    }

    pub fn contains(&self, header: &BatchHeader) -> bool {
        let listed = self.first_from(header.base_offset);
        listed.is_some_and(|b| {
            (b.offset, b.epoch, b.crc) == (header.base_offset, header.leader_epoch, header.crc)
        })
    }
}

impl Rpc for ReadIntact {
    const NAME: &'static str = "read-intact";
    type Response = Result<Page, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let read = rt::spawn_joined(Class::Background, async move { self.read(&shard).await });
        read.await.map_err(|error| error.to_string())
    }

    fn response_blobs(response: &mut Self::Response) -> Vec<&mut Blob> {
        let batches = response.iter_mut().flat_map(|page| &mut page.batches);
        batches.filter_map(|batch| batch.bytes.as_mut()).collect()
    }
}

impl ReadIntact {
    async fn read(&self, shard: &Rc<Shard>) -> io::Result<Page> {
        let partitions = shard.partitions();
        let replica = partitions
            .find(self.partition)
            .filter(|replica| !replica.is_suspended());
        let replica = replica.ok_or_else(|| io::Error::other("the node has no such replica"))?;
        // A follower may have batches that its leader is still flushing.
        shard
            .journal
            .wait_all_durable()
            .await
            .map_err(io::Error::other)?;
        let mut scan = IntactScan::new(&replica.log, self.from);
        let (mut batches, mut read, mut end) = (Vec::new(), 0, Offset::MAX);
        while let Some(IntactBatch { header, bytes }) = scan.next().await? {
            read += bytes.len();
            let bytes =
                (self.with_bytes && bytes.len() <= SENT_BATCH_BYTES_MAX).then_some(Blob(bytes));
            batches.push(ListedBatch {
                offset: header.base_offset,
                epoch: header.leader_epoch,
                crc: header.crc,
                bytes,
            });
            if read >= IO_BYTES_MAX || batches.len() == PAGE_BATCHES_MAX {
                end = header.next_offset();
                break;
            }
        }
        batches.sort_by_key(|batch| batch.offset);
        partitions.partition_memory().limit_open_files(&replica.log);
        let log = replica.log.summary();
        Ok(Page {
            from: self.from,
            end,
            batches,
            remote_epochs: replica.log.remote_epochs(self.from),
            history: LeaderHistory::of(&replica.log),
            log_start: replica.log.client_start(),
            gaps_below: log.compaction.gaps_below,
            leads_in: (replica.role() == Role::Leader).then(|| replica.leader_epoch()),
            is_corrupt: replica.log.corrupt_from().is_some(),
        })
    }
}

/// The log of a partition on another node. Holds one page, and sends no further request after a failure.
pub(super) struct PeerLog {
    shard: Rc<Shard>,
    node: NodeId,
    partition: PartitionId,
    with_bytes: bool,
    page: Option<Result<Page, String>>,
}

impl PeerLog {
    /// Lists batches without transferring them.
    pub fn listing(shard: &Rc<Shard>, node: NodeId, partition: PartitionId) -> PeerLog {
        PeerLog {
            shard: shard.clone(),
            node,
            partition,
            with_bytes: false,
            page: None,
        }
    }

    pub fn source(shard: &Rc<Shard>, node: NodeId, partition: PartitionId) -> PeerLog {
        PeerLog {
            with_bytes: true,
            ..PeerLog::listing(shard, node, partition)
        }
    }

    /// The page that covers `offset`; `None` if the node cannot supply it.
    pub async fn page(&mut self, offset: Offset) -> Option<&Page> {
        self.page.take_if(|page| {
            page.as_ref()
                .is_ok_and(|page| !(page.from..page.end).contains(&offset))
        });
        if self.page.is_none() {
            let (partition, with_bytes) = (self.partition, self.with_bytes);
            let request = ReadIntact {
                partition,
                from: offset,
                with_bytes,
            };
            let response = self.shard.remote().call_node(self.node, request).await;
            let response = response.unwrap_or_else(|error| Err(error.to_string()));
            if let Err(error) = &response {
                tracing::debug!(%partition, node = %self.node, %error, "cannot read another replica");
            }
            self.page = Some(response);
        }
        self.page.as_ref()?.as_ref().ok()
    }
}

impl BatchSource for PeerLog {
    async fn batch_from(&mut self, offset: Offset) -> Option<IntactBatch> {
        let Blob(bytes) = self.page(offset).await?.first_from(offset)?.bytes.clone()?;
        Some(IntactBatch {
            header: BatchHeader::parse(&bytes).ok()?,
            bytes,
        })
    }
}

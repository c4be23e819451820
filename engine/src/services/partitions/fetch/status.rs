//! The offsets and available bytes of a fetched partition, determined without reading any records.

use crate::replica::{Replica, Role};
use crate::services::partitions::tier;
use millrace_base::error::PartitionError;
use millrace_storage::log::read::ReadEstimate;
use millrace_storage::requests::{Diverging, FetchItem, Fetched};
use millrace_types::Offset;
use std::rc::Rc;

pub(super) type StatusResult = Result<FetchStatus, PartitionError>;

#[derive(Clone, Copy, Debug)]
pub(super) struct FetchStatus {
    high_watermark: Offset,
    last_stable: Offset,
    log_start: Offset,
    diverging: Option<Diverging>,
    pub readable: ReadEstimate,
}

impl FetchStatus {
    /// The result for the partition, without records.
    pub fn to_fetched(self, read_committed: bool) -> Fetched {
        Fetched {
            high_watermark: self.high_watermark,
            last_stable: self.last_stable,
            log_start: self.log_start,
            diverging: self.diverging,
            aborted: read_committed.then(Vec::new),
            ..Fetched::default()
        }
    }

    /// The offset up to which the consumer may read.
    pub fn end(&self, read_committed: bool) -> Offset {
        if read_committed {
            self.last_stable
        } else {
            self.high_watermark
        }
    }
}

/// The bytes that a partition contributes to `min_bytes`. An error or a diverging epoch completes the fetch.
pub(super) fn ready_bytes(item: &FetchItem, status: &StatusResult) -> usize {
    match status {
        Ok(status) if status.diverging.is_none() => {
            status.readable.bytes.min(item.max_bytes.max(1))
        }
        Ok(_) | Err(_) => usize::MAX,
    }
}

/// Whether the replica is an intact follower in the ISR, from which consumers may fetch.
fn is_readable_follower(replica: &Replica) -> bool {
    matches!(replica.role(), Role::Follower { .. })
        && replica.assignment.is_in_isr(replica.node())
        && replica.log.corrupt_from().is_none()
}

/// A follower serves only what is below its own high watermark, and leaves every doubt to the leader: a consumer may reset its position
/// on OFFSET_OUT_OF_RANGE, and skip records.
fn of_follower(replica: &Replica, item: &FetchItem, read_committed: bool) -> StatusResult {
    replica.check_client_epoch(item.current_leader_epoch)?;
    let reader = replica.log.reader();
    let (bounds, end) = reader.bounds(read_committed);
    if item.offset < replica.log.log_start() {
        return Err(PartitionError::OffsetNotAvailable);
    }
    Ok(FetchStatus {
        high_watermark: bounds.high_watermark,
        last_stable: bounds.last_stable,
        log_start: bounds.log_start,
        diverging: None,
        readable: if item.offset < end && !replica.awaits_source(item.offset) {
            reader.estimate(item.offset, end, item.max_bytes)
        } else {
            ReadEstimate::default()
        },
    })
}

pub(super) fn of(
    replica: &Rc<Replica>,
    item: &FetchItem,
    read_committed: bool,
    allows_followers: bool,
) -> StatusResult {
    if allows_followers && is_readable_follower(replica) {
        return of_follower(replica, item, read_committed);
    }
    replica.check_leader_epoch(item.current_leader_epoch)?;
    replica
        .log
        .reader()
        .check_fetched_epoch(item, replica.leader_epoch())?;
    let (bounds, end) = replica.log.reader().bounds(read_committed);
    let mut status = FetchStatus {
        high_watermark: bounds.high_watermark,
        last_stable: bounds.last_stable,
        log_start: bounds.log_start,
        diverging: match replica.end_of_mirrored_epoch(item.last_fetched_epoch) {
            Some(end_offset) => (end_offset < item.offset).then_some(Diverging {
                epoch: item.last_fetched_epoch,
                end_offset,
            }),
            None => replica
                .log
                .reader()
                .diverging_epoch(item.last_fetched_epoch, item.offset),
        },
        readable: ReadEstimate::default(),
    };
    if status.diverging.is_some() || replica.awaits_source(item.offset) {
        return Ok(status);
    }
    if let Some(remote) = replica.log.remote_for(item.offset) {
        if let Some(block) = tier::try_block(replica, &remote, item.offset)? {
            let (first_batch_bytes, read_bytes) = block.sizes_from(item.offset);
            status.readable = ReadEstimate {
                bytes: usize::MAX,
                read_bytes,
                first_batch_bytes,
                is_in_memory: true,
            };
        }
    } else {
        // A consumer may wait for records that were appended but are not committed yet.
        let log_end = replica.log.log_end();
        replica.log.reader().check_offset(item.offset, log_end)?;
        status.readable = replica
            .log
            .reader()
            .estimate(item.offset, end, item.max_bytes);
    }
    Ok(status)
}

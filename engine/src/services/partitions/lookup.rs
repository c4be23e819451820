//! Partition requests other than produce and fetch: ListOffsets, OffsetForLeaderEpoch, DeleteRecords and DescribeProducers.

use super::{Partitions, tier};
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_records::search::{RecordTime, TimestampQuery};
use millrace_rt::{self as rt, Mono};
use millrace_storage::requests::{ActiveProducer, Diverging, ListedOffset, OffsetSpec};
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

/// The longest that DeleteRecords waits for followers.
const DELETE_RECORDS_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Cancels a search on another shard when dropped.
#[derive(Default)]
struct CancelOnDrop {
    is_cancelled: Arc<AtomicBool>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

impl Partitions {
    /// Runs `f` on the shard that owns the partition.
    async fn on_owner_shard<R, F, Fut>(
        &self,
        partition: PartitionId,
        f: F,
    ) -> Result<R, PartitionError>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Send + 'static,
        Fut: std::future::Future<Output = Result<R, PartitionError>> + 'static,
    {
        self.shard
            .invoke_on_owner(partition, f)
            .await
            .unwrap_or(Err(PartitionError::Stopping))
    }

    pub async fn list_offset(
        &self,
        partition: PartitionId,
        current_leader_epoch: LeaderEpoch,
        spec: OffsetSpec,
    ) -> Result<ListedOffset, PartitionError> {
        let cancel_guard = CancelOnDrop::default();
        let is_cancelled = cancel_guard.is_cancelled.clone();
        self.on_owner_shard(partition, move |shard| async move {
            let replica = shard.partitions().get_or_create(partition)?;
            replica.check_leader_epoch(current_leader_epoch)?;

            if matches!(spec, OffsetSpec::Latest { .. }) && !replica.is_high_watermark_current() {
                return Err(PartitionError::OffsetNotAvailable);
            }
            let (bounds, _) = replica.log.reader().bounds(false);
            let end = |read_committed: bool| {
                if read_committed {
                    bounds.last_stable
                } else {
                    bounds.high_watermark
                }
            };
            let without_timestamp = |offset: Offset| ListedOffset {
                offset,
                timestamp_ms: -1,
                leader_epoch: replica.log.epoch_at(offset),
            };
            let found = |record: Option<RecordTime>| match record {
                Some(r) => ListedOffset {
                    offset: r.offset,
                    timestamp_ms: r.timestamp_ms,
                    leader_epoch: replica.log.epoch_at(r.offset),
                },
                None => ListedOffset {
                    offset: Offset::NONE,
                    timestamp_ms: -1,
                    leader_epoch: LeaderEpoch::NONE,
                },
            };
            let partitions = shard.partitions();
            let search = |query| {
                partitions.run_cancellable(
                    &is_cancelled,
                    partitions.find_by_time(&replica.log, query, bounds.high_watermark),
                )
            };
            Ok(match spec {
                OffsetSpec::Earliest | OffsetSpec::EarliestLocal => {
                    let first = without_timestamp(if spec == OffsetSpec::Earliest {
                        bounds.log_start
                    } else {
                        replica.log.log_start()
                    });
                    if first.leader_epoch == LeaderEpoch::NONE {
                        // The log has never had records, so the first one will have the current epoch.
                        ListedOffset {
                            leader_epoch: replica.leader_epoch(),
                            ..first
                        }
                    } else {
                        first
                    }
                }
                OffsetSpec::Latest { read_committed } => ListedOffset {
                    leader_epoch: replica.leader_epoch(),
                    ..without_timestamp(end(read_committed))
                },
                OffsetSpec::LatestTiered => tier::last_tiered(&replica.log)
                    .await?
                    .map_or(found(None), without_timestamp),
                OffsetSpec::MaxTimestamp { read_committed } => {
                    let newest = search(TimestampQuery::Newest).await?;
                    found(newest.filter(|r| r.offset < end(read_committed)))
                }
                OffsetSpec::At {
                    timestamp_ms,
                    read_committed,
                } => {
                    let first = search(TimestampQuery::AtOrAfter(timestamp_ms)).await?;
                    found(first.filter(|r| r.offset < end(read_committed)))
                }
            })
        })
        .await
    }

    /// The leader's log end offset, which includes the records that are not committed yet.
    pub async fn log_end_offset(
        &self,
        partition: PartitionId,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, PartitionError> {
        self.on_owner_shard(partition, move |shard| async move {
            let replica = shard.partitions().get_or_create(partition)?;
            replica.check_leader_epoch(current_leader_epoch)?;
            Ok(ListedOffset {
                offset: replica.log.log_end(),
                timestamp_ms: -1,
                leader_epoch: replica.leader_epoch(),
            })
        })
        .await
    }

    /// The first offset that is not in tiered storage; -1 if nothing has been uploaded.
    pub async fn first_pending_upload(
        &self,
        partition: PartitionId,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, PartitionError> {
        self.on_owner_shard(partition, move |shard| async move {
            let replica = shard.partitions().get_or_create(partition)?;
            replica.check_leader_epoch(current_leader_epoch)?;
            let last = tier::last_tiered(&replica.log).await?;
            let offset = last.map_or(Offset::NONE, |last| {
                replica.log.client_start().max(last + 1)
            });
            Ok(ListedOffset {
                offset,
                timestamp_ms: -1,
                leader_epoch: replica.log.epoch_at(offset),
            })
        })
        .await
    }

    /// Runs `search` until it completes, its caller cancels it, or the shard stops. A search may scan entire segments and many may be
    /// queued, so abandoned ones must not keep running.
    async fn run_cancellable<R>(
        &self,
        is_cancelled: &AtomicBool,
        search: impl Future<Output = Result<R, PartitionError>>,
    ) -> Result<R, PartitionError> {
        let mut search = pin!(search);
        // The search yields after each step, so this checks often enough.
        let found = poll_fn(|cx| {
            if is_cancelled.load(Ordering::Relaxed) || self.shard.stopping.get() {
                return Poll::Ready(Err(PartitionError::Stopping));
            }
            search.as_mut().poll(cx)
        })
        .await;
        if matches!(
            found,
            Err(PartitionError::Storage(_)
                | PartitionError::DiskFailed
                | PartitionError::DiskStalled)
        ) {
            self.shard.read_failed.notify_all();
        }
        found
    }

    /// Returns the largest leader epoch at or below `epoch`, and its end offset (OffsetForLeaderEpoch). Both are -1 if `epoch` is later
    /// than all known epochs.
    pub async fn end_of_epoch(
        &self,
        partition: PartitionId,
        current_leader_epoch: LeaderEpoch,
        epoch: LeaderEpoch,
    ) -> Result<Diverging, PartitionError> {
        self.on_owner_shard(partition, move |shard| async move {
            let replica = shard.partitions().get_or_create(partition)?;
            replica.check_leader_epoch(current_leader_epoch)?;
            if let Some(end_offset) = replica.end_of_mirrored_epoch(epoch) {
                return Ok(Diverging { epoch, end_offset });
            }
            let log = replica.log.summary();
            if epoch == replica.leader_epoch() {
                return Ok(Diverging {
                    epoch,
                    end_offset: log.log_end,
                });
            }
            let ended = replica.log.end_of_epoch(epoch);
            // An earlier epoch with no records in or after it ends at the log end offset.
            let without_records = || {
                let is_earlier_epoch =
                    (LeaderEpoch::FIRST..replica.leader_epoch()).contains(&epoch);
                is_earlier_epoch.then(|| (log.last_epoch.unwrap_or(epoch), log.log_end))
            };
            let (epoch, end_offset) = ended
                .or_else(without_records)
                .unwrap_or((LeaderEpoch::NONE, Offset::NONE));
            Ok(Diverging { epoch, end_offset })
        })
        .await
    }

    /// Advances the log start offset to `before` (-1 for the high watermark), and returns it once the whole ISR has applied it.
    pub async fn delete_records(
        &self,
        partition: PartitionId,
        before: Offset,
    ) -> Result<Offset, PartitionError> {
        let deadline = rt::now() + DELETE_RECORDS_TIMEOUT_MAX;
        self.delete_records_until(partition, before, deadline).await
    }

    /// Like [`Partitions::delete_records`], but waits for the followers only until `deadline`.
    pub async fn delete_records_until(
        &self,
        partition: PartitionId,
        before: Offset,
        deadline: Mono,
    ) -> Result<Offset, PartitionError> {
        let deadline = deadline.min(rt::now() + DELETE_RECORDS_TIMEOUT_MAX);
        self.on_owner_shard(partition, move |shard| async move {
            let replica = shard.partitions().get_or_create(partition)?;
            let before = match replica.log.tier.get() {
                Some(_) => rt::until(
                    Some(deadline),
                    shard.partitions().delete_tiered(&replica, before),
                )
                .await
                .ok_or(PartitionError::NotReplicated)??,
                None => before,
            };
            let (log_start, ack) = replica.delete_records(before).await?;
            ack.wait(&shard.journal, Some(deadline)).await?;
            Ok(log_start)
        })
        .await
    }

    /// The idempotent and transactional producers of a partition. Any replica can serve this.
    pub async fn active_producers(
        &self,
        partition: PartitionId,
    ) -> Result<Vec<ActiveProducer>, PartitionError> {
        self.on_owner_shard(partition, move |shard| async move {
            let replica = shard.partitions().get_or_create(partition)?;
            Ok(replica.log.with_producers(|producers| producers.describe()))
        })
        .await
    }
}

//! The requests of a tiered partition that reach below its local start, and its state in the metadata.

use super::Partitions;
use crate::replica::Replica;
use millrace_base::error::PartitionError;
use millrace_meta::Command;
use millrace_meta::tiers::{PartitionTier, TierChange};
use millrace_records::search::{RecordTime, TimestampQuery};
use millrace_rt as rt;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::removal::RemovalReason;
use millrace_storage::log::tier::LogTier;
use millrace_storage::log::time_lookup::TimeSearch;
use millrace_tier::read::{Block, RemoteBatches};
use millrace_tier::{RemoteLog, TierError};
use millrace_types::{LeaderEpoch, Offset};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// How long a request waits for the bucket. Below the timeout of an RPC.
const WAIT_MAX: Duration = Duration::from_secs(8);

fn storage_error(error: TierError) -> PartitionError {
    PartitionError::Storage(error.to_string())
}

async fn from_bucket<T>(
    request: impl Future<Output = Result<T, TierError>>,
) -> Result<T, PartitionError> {
    let timed_out = || {
        Err(TierError::Unavailable(format!(
            "no response within {WAIT_MAX:?}"
        )))
    };
    rt::timeout(WAIT_MAX, Box::pin(request))
        .await
        .unwrap_or_else(timed_out)
        .map_err(storage_error)
}

/// The block with `offset`, if it has been downloaded. Otherwise the replica's watchers are woken later.
pub(super) fn try_block(
    replica: &Rc<Replica>,
    remote: &Rc<RemoteLog>,
    offset: Offset,
) -> Result<Option<Rc<Block>>, PartitionError> {
    let replica = Rc::downgrade(replica);
    let wake = move || {
        replica
            .upgrade()
            .iter()
            .for_each(|replica| replica.watchers.wake())
    };
    remote.try_block(offset, wake).map_err(storage_error)
}

/// Waits for at least one batch from `offset` on.
pub(super) async fn read(
    log: &PartitionLog,
    remote: &Rc<RemoteLog>,
    offset: Offset,
    max_bytes: usize,
) -> Result<RemoteBatches, PartitionError> {
    let block = from_bucket(remote.block(offset)).await?;
    Ok(remote.read(
        &block,
        offset,
        log.log_start(),
        max_bytes.max(block.sizes_from(offset).0),
    ))
}

/// The last offset in the bucket, if there is any.
pub(super) async fn last_tiered(log: &PartitionLog) -> Result<Option<Offset>, PartitionError> {
    let Some(tier) = log.tier.get().filter(|tier| tier.state.has_manifest) else {
        return Ok(None);
    };
    let manifest = from_bucket(tier.remote.manifest_through(log.log_start())).await?;
    Ok(manifest.value.last_crc.map(|_| manifest.value.end - 1))
}

impl Partitions {
    /// Searches the records below `end` by timestamp, in both tiers.
    pub(super) async fn find_by_time(
        &self,
        log: &PartitionLog,
        query: TimestampQuery,
        end: Offset,
    ) -> Result<Option<RecordTime>, PartitionError> {
        loop {
            let range = log.client_start()..log.log_start();
            let remote = match (log.remote_for(range.start), query) {
                (None, _) => None,
                (Some(remote), TimestampQuery::Newest) => {
                    from_bucket(remote.find_newest(range.clone())).await?
                }
                (Some(remote), TimestampQuery::AtOrAfter(ms)) => {
                    from_bucket(remote.find_at_or_after(range.clone(), ms)).await?
                }
            };
            // Not earlier: an outage of the bucket must not delay the searches of other topics.
            let _permit = self.state.search_permits.acquire(log).await;
            let search = TimeSearch::new(log.reader(), end);
            let local = match query {
                TimestampQuery::AtOrAfter(_) if remote.is_some() => return Ok(remote),
                TimestampQuery::AtOrAfter(ms) => search.find_at_or_after(ms).await,
                TimestampQuery::Newest => search.find_newest().await,
            };
            // Otherwise local retention has removed records that neither search has seen.
            if log.log_start() <= range.end.max(log.client_start()) {
                return Ok(local?
                    .filter(|local| {
                        remote.is_none_or(|remote| local.timestamp_ms > remote.timestamp_ms)
                    })
                    .or(remote));
            }
        }
    }

    /// Deletes the files of the segments that tiered partitions have dropped, without the rest of their delay.
    pub(crate) fn hasten_tiered_deletions(&self) {
        self.state.deletions.space_wanted.notify_all();
    }

    /// Gives a log its state in the latest metadata.
    pub(super) fn link_tier(&self, log: &PartitionLog) {
        let tiers = &self.shard.borrow_image().tiers;
        log.tier.set(tiers.topics.get(&log.id.topic).map(|topic| {
            let (shard, known) = (
                self.shard.tier(),
                log.tier.get().filter(|known| known.id == topic.id),
            );
            let state = topic.partition(log.id.index);
            LogTier {
                id: topic.id.clone(),
                remote: known.map_or_else(
                    || {
                        let cache = Some(self.read_cache().for_remote_log());
                        RemoteLog::with_cache(shard.bucket.clone(), &topic.id, log.id.index, cache)
                    },
                    |known| known.remote.clone(),
                ),
                state,
                // Enabling must not make a leader idle.
                is_frozen: tiers.is_restoring || shard.is_stale_copy.get() && state.has_manifest,
            }
        }));
    }

    /// Like [`Partitions::link_tier`], for a replica that may have a role.
    pub(crate) fn update_tier(&self, replica: &Replica) {
        let awaited = replica.awaits_bucket();
        self.link_tier(&replica.log);
        let leads = replica
            .assignment
            .meta()
            .is_some_and(|meta| meta.is_led_by(replica.node()));
        if leads && awaited != replica.awaits_bucket() {
            self.roles().begin(replica);
        }
        replica.watchers.wake();
    }

    /// Merges `to` into the partition's state in the metadata, as the leader of `leader_epoch`.
    pub(crate) async fn advance_tier(
        &self,
        log: &PartitionLog,
        leader_epoch: LeaderEpoch,
        to: PartitionTier,
    ) -> Result<(), PartitionError> {
        let tier = log.tier.get().ok_or(PartitionError::NotLeader)?;
        let is_merged = || {
            log.tier
                .get()
                .is_some_and(|now| now.id == tier.id && now.state.merge(to) == now.state)
        };
        if !is_merged() {
            let change = TierChange::Advance {
                partition: log.id,
                tier: tier.id.clone(),
                leader_epoch,
                to,
            };
            let proposed = self
                .shard
                .metadata()
                .propose(Command::ChangeTiers(change))
                .await;
            proposed.map_err(|error| {
                PartitionError::Storage(format!("cannot update the metadata: {error}"))
            })?;
        }
        is_merged().then_some(()).ok_or(PartitionError::NotLeader)
    }

    /// The first step of DeleteRecords on a tiered partition. Returns the offset that `before` stands for.
    pub(super) async fn delete_tiered(
        &self,
        replica: &Replica,
        before: Offset,
    ) -> Result<Offset, PartitionError> {
        let (log, log_start) = (&replica.log, replica.deletion_target(before)?);
        let removal = log.describe_removal(
            log_start.min(log.log_start()),
            RemovalReason::Requested,
            rt::wall_ms(),
        );
        self.advance_tier(
            log,
            replica.leader_epoch(),
            PartitionTier {
                log_start,
                ..PartitionTier::NEW
            },
        )
        .await?;
        if removal.from < removal.to {
            tracing::info!("{removal}");
        }
        Ok(log_start)
    }
}

//! Serves a fetch as one request, however many shards own its partitions.
//!
//! 1. Each owner reports the [`status`] of its partitions, from offsets and sizes in memory. The fetch waits on these reports until they
//!    add up to `min_bytes`: see [`watch`].
//! 2. The byte limits are divided among the partitions in request order: see [`plan`].
//! 3. The fetch reserves that much memory, and the owners with data [`read`] in parallel.

mod plan;
mod read;
mod status;
mod transfer;
mod watch;
mod watcher;

use super::Partitions;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::shard::overhead::OverheadKind;
use millrace_base::error::PartitionError;
use millrace_rt::{self as rt, Mono};
use millrace_storage::log::read::{ReadBatches, ReadRequest};
use millrace_storage::requests::{FetchItem, FetchOptions, FetchResult};
use millrace_types::Offset;
use read::FetchReader;
pub(crate) use read::THROTTLED_READ_BYTES;
use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;
pub use watch::FetchWatch;
use watch::Watches;
use watcher::Watchers;

/// How long a consumer waits for a follower to reach its offset.
const FOLLOWER_LAG_MAX: Duration = Duration::from_secs(1);

/// The state that the fetches of a shard share.
pub(super) struct Fetches {
    watches: Watches,
    watchers: Watchers,
}

impl Fetches {
    pub(super) fn new() -> Fetches {
        Fetches {
            watches: Watches::default(),
            watchers: Watchers::default(),
        }
    }

    /// Wakes every waiting fetch.
    pub(super) fn wake(&self) {
        self.watches.wake();
    }
}

/// The partitions of a request that one shard owns, sorted by ID because clients rotate theirs.
struct OwnerGroup {
    owner: usize,
    items: Vec<FetchItem>,
    /// The position of each item in the request.
    positions: Vec<usize>,
}

/// Sends a consumer back to the leader for the partitions whose follower here cannot serve its offset, or has lagged it for too long.
fn redirect_to_leaders(
    shard: &Shard,
    items: &[FetchItem],
    results: &mut [FetchResult],
    ahead_since: &Cell<Option<Mono>>,
) {
    let now = rt::now();
    let since = ahead_since.take().unwrap_or(now);
    for (item, result) in items.iter().zip(results) {
        let is_follower = || shard.remote_leader(item.partition).is_some();
        let is_unavailable = match result {
            Ok(fetched) if item.offset > fetched.high_watermark && is_follower() => {
                let is_late = now - since >= FOLLOWER_LAG_MAX;
                ahead_since.set((!is_late).then_some(since));
                is_late
            }
            // The records were deleted during the read.
            Err(PartitionError::OffsetOutOfRange { .. }) => is_follower(),
            Ok(_) | Err(_) => false,
        };
        if is_unavailable {
            *result = Err(PartitionError::OffsetNotAvailable);
        }
    }
}

fn group_by_owner(shard: &Shard, items: &[FetchItem]) -> Vec<OwnerGroup> {
    let key = |(position, item): (usize, &FetchItem)| {
        let owner = shard.owner_of(item.partition);
        (owner, item.partition, position)
    };
    let mut keys: Vec<_> = items.iter().enumerate().map(key).collect();
    keys.sort();
    let group = |keys: &[(usize, _, usize)]| OwnerGroup {
        owner: keys[0].0,
        items: keys.iter().map(|key| items[key.2]).collect(),
        positions: keys.iter().map(|key| key.2).collect(),
    };
    keys.chunk_by(|a, b| a.0 == b.0).map(group).collect()
}

impl Partitions {
    /// Fetches from each partition, waiting until `min_bytes` are available or `max_wait` has passed. Results are in the order of `items`.
    /// The first partition with records may exceed the byte limits by one batch, so that a consumer always makes progress.
    pub fn fetch(
        &self,
        items: Vec<FetchItem>,
        options: FetchOptions,
    ) -> impl Future<Output = Vec<FetchResult>> + 'static + use<> {
        self.fetch_watched(&FetchWatch::default(), items, options)
    }

    /// Reads for a background job, in turn with the fetches that read from disk.
    pub(crate) async fn read_in_turn(
        &self,
        replica: &Rc<Replica>,
        request: ReadRequest,
        end: Offset,
    ) -> Result<ReadBatches, PartitionError> {
        let reader = replica.log.reader();
        reader.check_offset(request.offset, end)?;
        if let Some(batches) = reader.read_memory(request, end) {
            return Ok(batches);
        }
        FetchReader::new(self)
            .read_from_disk(replica, request, end, true)
            .await
    }

    /// Like [`Partitions::fetch`]. Shards whose partitions have not changed since the last fetch with `watch` are not contacted.
    pub fn fetch_watched(
        &self,
        watch: &FetchWatch,
        items: Vec<FetchItem>,
        options: FetchOptions,
    ) -> impl Future<Output = Vec<FetchResult>> + 'static + use<> {
        let (this, kept) = (self.clone(), watch.clone());
        async move {
            let deadline = rt::now() + options.max_wait;
            let bytes = items.len() * watch::ITEM_BYTES;
            let _memory = this.shard.overhead.charge(OverheadKind::Connections, bytes);
            let groups = group_by_owner(&this.shard, &items);
            // A cancelled fetch drops the watch, whose state on the owners would be unknown.
            let watch = kept.take(&this);
            watch.wait(&groups, &options, deadline).await;
            let reader = FetchReader::new(&this);
            let mut results = reader.read_all(&watch, &groups, &options, deadline).await;
            kept.keep(watch);
            if let Some(ahead_since) = &kept.ahead_since {
                redirect_to_leaders(&this.shard, &items, &mut results, ahead_since);
            }
            results
        }
    }
}

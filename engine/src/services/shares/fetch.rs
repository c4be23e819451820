//! Serves a ShareFetch: finds available records, waits for them until the deadline, and acquires them for the member.
//!
//! A member acquires records only together with their bytes. A record on its last delivery attempt is alone in the response, so
//! that no other record is archived with it if it crashes the member.

use super::Shares;
use super::partitions::HostedSharePartition;
use super::watch::{ShareWatch, Watch};
use crate::services::coordinators::now_ms;
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::{
    AcquireRequest, Acquired, FetchedRange, ShareError, ShareFetchParams, ShareFetched,
    SharePartition, SharePartitionConfig,
};
use millrace_records::control::outcome;
use millrace_records::{BatchHeader, key_values};
use millrace_rt as rt;
use millrace_storage::requests::{FetchItem, FetchOptions, Fetched};
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Reads of one partition that find only records nobody can get, before other partitions have their turn.
const READS_MAX: usize = 16;

/// Backoff after two attempts in a row found records that could not be acquired.
const ACQUIRE_BACKOFF: Duration = Duration::from_millis(10);

/// The record bytes that a response may always have, however much memory other responses hold.
const BYTES_MIN: usize = 64 << 10;

pub type ShareFetchResult = Result<ShareFetched, ShareError>;

/// What still fits into a response.
#[derive(Clone, Copy)]
struct ResponseBudget {
    bytes: usize,
    records: usize,
    /// The response is still empty.
    is_unused: bool,
}

impl ResponseBudget {
    fn of(request: &ShareFetchParams) -> ResponseBudget {
        ResponseBudget {
            bytes: request.max_bytes,
            records: request.max_records,
            is_unused: true,
        }
    }

    fn take(&mut self, fetched: &ShareFetched, config: &SharePartitionConfig) {
        for run in &fetched.acquired {
            let records = (run.last - run.first + 1) as usize;
            self.records = if config.is_last_attempt(run.delivery_count) {
                0
            } else {
                self.records.saturating_sub(records)
            };
            self.is_unused = false;
        }
        self.bytes = self.bytes.saturating_sub(fetched.records.len());
    }
}

/// A batch that was read, and its bytes.
struct Batch<'a> {
    first: Offset,
    last: Offset,
    bytes: &'a [u8],
    /// Its records may be delivered: they are neither control records nor aborted.
    is_data: bool,
}

impl Shares {
    /// Delivers records of these partitions to a member, or waits for some; results in the order of the partitions.
    pub async fn fetch(&self, request: ShareFetchParams) -> Vec<ShareFetchResult> {
        self.fetch_watched(&ShareWatch::default(), request).await
    }

    /// Like [`Shares::fetch`]. Shards that have had no records since the last fetch with `kept` are not contacted.
    pub async fn fetch_watched(
        &self,
        kept: &ShareWatch,
        request: ShareFetchParams,
    ) -> Vec<ShareFetchResult> {
        let deadline = rt::now() + Duration::from_millis(request.max_wait_ms);
        if request.partitions.is_empty() {
            return Vec::new();
        }
        // A cancelled fetch drops the watch, whose state on the owners would be unknown.
        let mut watch = kept.take(self, &request);
        let mut had_records = false;
        loop {
            let results = self.fetch_once(&request, &mut watch).await;
            let is_empty =
                |result: &ShareFetchResult| result.as_ref().is_ok_and(|f| f.acquired.is_empty());
            if !results.iter().all(is_empty) || rt::now() >= deadline || self.shard.stopping.get() {
                kept.keep(watch);
                return results;
            }
            let has_records = watch.wait(deadline).await;
            if std::mem::replace(&mut had_records, has_records) && has_records {
                rt::sleep(ACQUIRE_BACKOFF).await;
            }
        }
    }

    /// Asks the shards that may have records. They are asked in turn, because each acquires what the others have left room for.
    async fn fetch_once(
        &self,
        request: &ShareFetchParams,
        watch: &mut Watch,
    ) -> Vec<ShareFetchResult> {
        let count = request.partitions.len();
        // Every partition is the first equally often, however the partitions are spread over the shards.
        let first = rt::random_u64() as usize % count;
        let mut by_owner: Vec<Vec<usize>> = vec![Vec::new(); self.shard.shards];
        let mut owners = Vec::new();
        for at in (first..count).chain(0..first) {
            let owner = self.shard.owner_of(request.partitions[at]);
            owners.extend(by_owner[owner].is_empty().then_some(owner));
            by_owner[owner].push(at);
        }
        let mut results = vec![Ok(ShareFetched::default()); count];
        let config = self.config_of(&request.group);
        let mut room = ResponseBudget::of(request);
        let mut held = Vec::new();
        for owner in owners {
            if room.bytes == 0 || room.records == 0 {
                break;
            }
            let Some(signal) = watch.signal_unless_drained(owner) else {
                continue;
            };
            let places = &by_owner[owner];
            let part = ShareFetchParams {
                partitions: places.iter().map(|at| request.partitions[*at]).collect(),
                ..request.clone()
            };
            room.bytes = room
                .bytes
                .min(self.shard.responses.available().max(BYTES_MIN));
            let work = move |shard: Rc<Shard>| async move {
                let shares = shard.shares();
                let results = shares.fetch_local(&part, room).await;
                (results, shares.watch_partitions(&signal, &part))
            };
            let stopped = || (vec![Err(ShareError::NotAvailable); places.len()], None);
            let (found, drained_at) = self
                .shard
                .invoke_on(owner, work)
                .await
                .unwrap_or_else(stopped);
            debug_assert_eq!(found.len(), places.len(), "one result per partition");
            watch.set_drained(owner, drained_at);
            for (at, result) in places.iter().zip(found) {
                if let Ok(fetched) = &result {
                    room.take(fetched, &config);
                    held.push(self.shard.responses.hold(fetched.records.len()));
                }
                results[*at] = result;
            }
        }
        results
    }

    async fn fetch_local(
        &self,
        request: &ShareFetchParams,
        mut room: ResponseBudget,
    ) -> Vec<ShareFetchResult> {
        let config = self.config_of(&request.group);
        let mut results = vec![Ok(ShareFetched::default()); request.partitions.len()];
        let first = if room.is_unused {
            self.last_delivery(request)
        } else {
            None
        };
        let others = (0..results.len()).filter(|at| Some(*at) != first);
        for at in first.into_iter().chain(others) {
            if room.bytes == 0 || room.records == 0 {
                break;
            }
            let result = self.acquire(request, request.partitions[at], room).await;
            if let Ok(fetched) = &result {
                room.take(fetched, &config);
            }
            results[at] = result;
        }
        results
    }

    /// In every second fetch, on average: finds a partition whose next record is on its last delivery. Such a record
    /// has to be the first of a response, but the other records should not have to wait for all of them.
    fn last_delivery(&self, request: &ShareFetchParams) -> Option<usize> {
        if !rt::random_u64().is_multiple_of(2) {
            return None;
        }
        let mut key = ShareKey {
            group: request.group.clone(),
            partition: *request.partitions.first()?,
        };
        request.partitions.iter().position(|id| {
            key.partition = *id;
            let hosted = self.find(&key);
            hosted
                .is_some_and(|hosted| hosted.inspect(|m| m.is_next_on_last_attempt()) == Some(true))
        })
    }

    /// Reads from the first available record on, and acquires what it finds.
    async fn acquire(
        &self,
        request: &ShareFetchParams,
        id: PartitionId,
        room: ResponseBudget,
    ) -> ShareFetchResult {
        debug_assert!(
            self.shard.owns(id),
            "share fetch for {id} on shard {}",
            self.shard.index
        );
        let hosted = self.hosted(&request.group, id).await?;
        if hosted.is_in_first_copy() {
            return Ok(ShareFetched::default());
        }
        let _turn = hosted.reading.acquire(1).await;
        let options = FetchOptions {
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: room.bytes,
            read_committed: self.reads_committed(&request.group),
        };
        for _ in 0..READS_MAX {
            let log_start = hosted.replica.log.client_start();
            let next = |m: &mut SharePartition| {
                m.on_log_start(log_start);
                let is_last = m.is_next_on_last_attempt();
                let offset = m.next_offset().filter(|_| room.is_unused || !is_last);
                offset.map(|offset| (offset, is_last))
            };
            let Some((offset, is_last)) = self.step(&hosted, next)?.0 else {
                break;
            };
            let item = FetchItem {
                partition: id,
                offset,
                // A record on its last delivery is alone: one byte stands for one batch of any size.
                max_bytes: if is_last { 1 } else { room.bytes },
                current_leader_epoch: LeaderEpoch::NONE,
                last_fetched_epoch: LeaderEpoch::NONE,
            };
            let fetched = self
                .shard
                .partitions()
                .fetch(vec![item], options)
                .await
                .pop();
            let fetched = match fetched.expect("one result for one item") {
                Ok(fetched) => fetched,
                // Nothing is written there yet, or retention deleted it meanwhile, which the next fetch sees.
                Err(PartitionError::OffsetOutOfRange { .. }) => break,
                Err(error) => return Err(ShareError::Partition(error)),
            };
            let mut whole: Vec<u8> = Vec::with_capacity(fetched.bytes());
            for chunk in &fetched.records {
                whole.extend_from_slice(chunk.as_ref());
            }
            let batches = batches(&whole, &fetched, offset)?;
            drop(fetched);
            if batches.is_empty() {
                break;
            }
            let acquired =
                self.acquire_batches(&hosted, request, offset, room.records, &batches)?;
            if let (Some(first), Some(last)) = (acquired.first(), acquired.last()) {
                let (first, last) = (first.first, last.last);
                let of = batches
                    .iter()
                    .filter(|b| b.last >= first && b.first <= last);
                let records: Vec<u8> = of.flat_map(|b| b.bytes.iter().copied()).collect();
                return Ok(ShareFetched {
                    acquired,
                    records: records.into(),
                });
            }
        }
        Ok(ShareFetched::default())
    }

    fn acquire_batches(
        &self,
        hosted: &Rc<HostedSharePartition>,
        request: &ShareFetchParams,
        offset: Offset,
        max_records: usize,
        batches: &[Batch],
    ) -> Result<Vec<Acquired>, ShareError> {
        let wanted = AcquireRequest {
            member: &request.member,
            records_max: max_records,
            strict: request.strict,
            batch_size: request.batch_size,
        };
        let stretch = |batch: &Batch| FetchedRange {
            first: batch.first,
            last: batch.last,
            has_records: batch.is_data,
        };
        let read: Vec<FetchedRange> = batches.iter().map(stretch).collect();
        let deliver = |m: &mut SharePartition| m.deliver(wanted, offset, &read, now_ms());
        Ok(self.step(hosted, deliver)?.0)
    }
}

/// The batches in what was read, with whether their records may be delivered. Leaves out batches that end before
/// `offset`.
fn batches<'a>(
    whole: &'a [u8],
    fetched: &Fetched,
    offset: Offset,
) -> Result<Vec<Batch<'a>>, ShareError> {
    let damaged = |why: String| ShareError::Partition(PartitionError::Storage(why));
    let mut aborted = fetched.aborted.iter().flatten().peekable();
    // Producers whose records belong to aborted transactions, up to their next marker.
    let mut aborting: BTreeSet<i64> = BTreeSet::new();
    let mut all = Vec::new();
    let mut rest = whole;
    while !rest.is_empty() {
        let header = BatchHeader::parse(rest);
        let header = header.map_err(|e| ShareError::Partition(PartitionError::Corrupt(e)))?;
        if header.size > rest.len() {
            return Err(damaged("a batch ends beyond what was read".to_string()));
        }
        let (bytes, behind) = rest.split_at(header.size);
        rest = behind;
        while let Some(one) = aborted.next_if(|one| one.first_offset <= header.last_offset()) {
            aborting.insert(one.producer_id);
        }
        let mut is_data = !header.is_control();
        if header.is_control() {
            let records = key_values::records(bytes).map_err(|e| damaged(e.to_string()))?;
            let key = records.into_iter().next().and_then(|(key, _)| key);
            if key.and_then(|key| outcome(&key)) == Some(false) {
                aborting.remove(&header.producer_id);
            }
        } else if header.is_transactional() && aborting.contains(&header.producer_id) {
            is_data = false;
        }
        if header.last_offset() >= offset {
            all.push(Batch {
                first: header.base_offset,
                last: header.last_offset(),
                bytes,
                is_data,
            });
        }
    }
    Ok(all)
}

//! Reads the records of a fetch: reserves memory for a round of the [`plan`], and has its owners read in parallel.

use super::OwnerGroup;
use super::plan::{self, ReadCandidate, ReadRound};
use super::status;
use super::transfer::transfer;
use super::watch::Watch;
use super::watcher::StatusReport;
use crate::replica::Replica;
use crate::services::partitions::{Partitions, tier};
use crate::shard::Shard;
use crate::shard::watch_signal::WatchSignal;
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_rt::{self as rt, Mono};
use millrace_storage::log::consumer_view::end_of;
use millrace_storage::log::read::{ReadBatches, ReadRequest};
use millrace_storage::requests::{
    AbortedTransaction, FetchItem, FetchOptions, FetchResult, Fetched, RecordChunk,
};
use millrace_storage::response_memory::ResponseBytes;
use millrace_tier::RemoteLog;
use millrace_types::Offset;
use millrace_types::limits::IO_BYTES_MAX;
use std::any::Any;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Bytes that a fetch is granted even while slow consumers hold the whole budget, which reads may exceed by half.
const READ_BYTES_MIN: usize = 64 << 10;

/// How long a fetch waits for memory at least, even past its own deadline. Reads in flight finish within this time, and slow consumers are
/// disconnected within it while others wait.
const MEMORY_WAIT_MIN: Duration = Duration::from_secs(5);

/// The size of a disk read while the journal is active. A commit's write and its flush each wait for the reads that the device has started.
/// With 1 MiB, and a concurrent read per consumer, produce p99 latency was about five times higher.
pub const THROTTLED_READ_BYTES: usize = 256 << 10;

/// A read of one partition, executed by the shard that owns it.
#[derive(Clone, Copy)]
struct PartitionRead {
    /// The partition's index in its [`OwnerGroup`].
    index: usize,
    item: FetchItem,
    max_bytes: usize,
}

/// The result of a read. `R` holds the records.
struct ReadOutcome<R> {
    status: status::FetchStatus,
    aborted: Option<Vec<AbortedTransaction>>,
    records: R,
    /// The size of the first batch, if it exceeds the read's limit.
    too_large: Option<usize>,
}

type ReadResult<R = Vec<RecordChunk>> = Result<ReadOutcome<R>, PartitionError>;

impl<R> ReadOutcome<R> {
    fn map<S>(self, f: impl FnOnce(R) -> S) -> ReadOutcome<S> {
        ReadOutcome {
            status: self.status,
            aborted: self.aborted,
            records: f(self.records),
            too_large: self.too_large,
        }
    }
}

/// A response that is being filled.
struct Response {
    results: Vec<FetchResult>,
    /// The group of each partition, and its index there.
    locations: Vec<(usize, usize)>,
    candidates: Vec<ReadCandidate>,
}

impl Response {
    fn new(watch: &Watch, groups: &[OwnerGroup], read_committed: bool) -> Response {
        let count = groups.iter().map(|group| group.items.len()).sum();
        let mut response = Response {
            results: vec![Ok(Fetched::default()); count],
            locations: vec![(0, 0); count],
            candidates: Vec::new(),
        };
        for (number, group) in groups.iter().enumerate() {
            watch.with_statuses(group, |statuses| {
                for (index, status) in statuses.iter().enumerate() {
                    let position = group.positions[index];
                    response.locations[position] = (number, index);
                    response.results[position] =
                        status.clone().map(|s| s.to_fetched(read_committed));
                    let readable = status.iter().map(|status| status.readable);
                    let readable = readable.filter(|readable| readable.bytes > 0);
                    response
                        .candidates
                        .extend(readable.map(|readable| ReadCandidate {
                            position,
                            max_bytes: group.items[index].max_bytes,
                            readable,
                        }));
                }
            });
        }
        response.candidates.sort_unstable_by_key(|c| c.position);
        response
    }
}

/// Reads the records of a fetch.
pub(super) struct FetchReader<'a> {
    partitions: &'a Partitions,
    shard: &'a Shard,
}

impl FetchReader<'_> {
    pub(super) fn new(partitions: &Partitions) -> FetchReader<'_> {
        let shard = &partitions.shard;
        FetchReader { partitions, shard }
    }

    pub(super) async fn read_all(
        &self,
        watch: &Watch,
        groups: &[OwnerGroup],
        options: &FetchOptions,
        deadline: Mono,
    ) -> Vec<FetchResult> {
        let Response {
            mut results,
            locations,
            mut candidates,
        } = Response::new(watch, groups, options.read_committed);
        let (mut next, mut bytes, mut max_bytes) = (0, 0, options.max_bytes);
        while next < candidates.len() {
            let rest = &candidates[next..];
            let mut round = plan::round(rest, max_bytes.saturating_sub(bytes), bytes == 0);
            // A fetch that already holds memory does not wait for more: two such fetches could deadlock.
            let until = match bytes {
                0 => deadline.max(rt::now() + MEMORY_WAIT_MIN),
                _ => rt::now(),
            };
            let Some(memory) = self.reserve(&round, rest, until).await else {
                break;
            };
            if memory.bytes() < round.bytes() {
                max_bytes = bytes + memory.bytes();
                round = plan::round(rest, memory.bytes(), bytes == 0);
            }
            let granted = rest.iter().zip(&round.grants);
            let reads = granted.map(|(candidate, grant)| (locations[candidate.position], *grant));
            let memory = Rc::new(memory);
            let outcomes = self
                .read_round(watch, groups, reads, options, &memory)
                .await;
            let memory = Rc::into_inner(memory).expect("every owner has replied");
            debug_assert_eq!(outcomes.len(), round.grants.len(), "one outcome per grant");
            let (before, mut filled) = (bytes, Vec::new());
            for outcome in outcomes {
                let mut candidate = candidates[next];
                if let Some(Ok(ReadOutcome {
                    too_large: Some(size),
                    ..
                })) = outcome
                {
                    // Only reading from disk shows the size of a batch.
                    candidate.readable.first_batch_bytes = size;
                    if bytes == 0 {
                        // That batch becomes the first of the response, so the round has to be planned again.
                        candidates[next] = candidate;
                        break;
                    } else if size <= candidate.max_bytes {
                        round.is_full |= bytes + size > max_bytes;
                        candidates.push(candidate);
                    }
                } else if outcome.is_none() && bytes == 0 {
                    // The earlier partitions returned nothing, so this skipped one may exceed the limits after all.
                    break;
                }
                next += 1;
                let Some(outcome) = outcome else { continue };
                let result = outcome.map(|outcome| Fetched {
                    aborted: outcome.aborted,
                    records: outcome.records,
                    ..outcome.status.to_fetched(options.read_committed)
                });
                bytes += result.as_ref().map_or(0, Fetched::bytes);
                results[candidate.position] = result;
                filled.push(candidate.position);
            }
            let held = Rc::new(memory.resized(bytes - before));
            for position in filled {
                if let Ok(fetched) = &mut results[position] {
                    fetched.held = Some(held.clone());
                }
            }
            if round.is_full {
                break;
            }
        }
        results
    }

    /// Reserves memory for a round, or at least for its first batch.
    async fn reserve(
        &self,
        round: &ReadRound,
        candidates: &[ReadCandidate],
        until: Mono,
    ) -> Option<ResponseBytes> {
        let (memory, wanted) = (&self.shard.responses, round.bytes());
        let Some(first) = round.grants.iter().position(|grant| *grant > 0) else {
            return Some(memory.hold(0));
        };
        let first = candidates[first].readable;
        let needed = first.first_batch_bytes.max(wanted.min(READ_BYTES_MIN));
        if memory.available() < needed && needed <= READ_BYTES_MIN && first.is_in_memory {
            // Small reads have a share of their own, so consumers at the log end get their few records however much large reads hold.
            return memory.reserve_small(needed, until).await;
        }
        memory.reserve(wanted, needed, until).await
    }

    /// Executes `reads`, each a location in `groups` and a grant. A grant of 0 yields `None`.
    async fn read_round(
        &self,
        watch: &Watch,
        groups: &[OwnerGroup],
        reads: impl ExactSizeIterator<Item = ((usize, usize), usize)>,
        options: &FetchOptions,
        memory: &Rc<ResponseBytes>,
    ) -> Vec<Option<ReadResult>> {
        let mut outcomes: Vec<Option<ReadResult>> = (0..reads.len()).map(|_| None).collect();
        let mut by_group: BTreeMap<usize, (Vec<usize>, Vec<PartitionRead>)> = BTreeMap::new();
        for (slot, ((group, index), max_bytes)) in reads.enumerate().filter(|(_, r)| r.1 > 0) {
            let (slots, reads) = by_group.entry(group).or_default();
            slots.push(slot);
            reads.push(PartitionRead {
                index,
                item: groups[group].items[index],
                max_bytes,
            });
        }
        // Send the requests to other shards before starting the local reads.
        let mut by_group: Vec<_> = by_group.into_iter().collect();
        by_group.sort_by_key(|(group, _)| groups[*group].owner == self.shard.index);
        let calls = by_group.into_iter().map(async |(group, (slots, reads))| {
            let owner = groups[group].owner;
            let results = self.read_at(owner, watch, reads, options.read_committed, memory);
            slots.into_iter().zip(results.await)
        });
        for (slot, result) in rt::join_all(calls).await.into_iter().flatten() {
            outcomes[slot] = Some(result);
        }
        outcomes
    }

    async fn read_at(
        &self,
        owner: usize,
        watch: &Watch,
        reads: Vec<PartitionRead>,
        read_committed: bool,
        memory: &Rc<ResponseBytes>,
    ) -> Vec<ReadResult> {
        let (signal, count) = (watch.signal(owner), reads.len());
        let (results, report) = if owner == self.shard.index {
            self.read_local(&signal, &reads, read_committed).await
        } else {
            // The owner goes on reading if the consumer disconnects, so the reservation has to outlive this future.
            let guard = Some(memory.clone() as Rc<dyn Any>);
            let call = self
                .shard
                .invoke_on_other(owner, guard, move |owner| async move {
                    // The caller's reservation covers the transferred records. Waiting for memory here could deadlock with fetches of this shard.
                    let bytes = reads.iter().map(|read| read.max_bytes).sum();
                    let _originals = owner.responses.hold(bytes);
                    let partitions = owner.partitions();
                    let reader = FetchReader::new(&partitions);
                    let (results, report) =
                        reader.read_local(&signal, &reads, read_committed).await;
                    (make_sendable(&owner, results), report)
                });
            let Some((results, report)) = call.await else {
                return (0..count).map(|_| Err(PartitionError::Stopping)).collect();
            };
            let chunks = |sent: Vec<Bytes>| sent.into_iter().map(RecordChunk::Owned).collect();
            let unpack = |result: ReadResult<Vec<Bytes>>| result.map(|outcome| outcome.map(chunks));
            (results.into_iter().map(unpack).collect(), report)
        };
        debug_assert_eq!(results.len(), count, "one result per read of shard {owner}");
        report.into_iter().for_each(|one| watch.store(owner, one));
        results
    }

    async fn read_local(
        &self,
        signal: &WatchSignal,
        reads: &[PartitionRead],
        read_committed: bool,
    ) -> (Vec<ReadResult>, Option<StatusReport>) {
        let mut results = Vec::with_capacity(reads.len());
        for read in reads {
            results.push(
                self.read_one(read, read_committed, signal.allows_followers)
                    .await,
            );
        }
        let next_offset = |(read, result): (&PartitionRead, &ReadResult)| {
            Some((read.index, end_of(&result.as_ref().ok()?.records)?))
        };
        let offsets = reads.iter().zip(&results).filter_map(next_offset);
        let watchers = &self.partitions.state.fetches.watchers;
        let report = watchers.advance(self.partitions, signal, offsets);
        (results, report)
    }

    async fn read_one(
        &self,
        read: &PartitionRead,
        read_committed: bool,
        allows_followers: bool,
    ) -> ReadResult {
        let (item, replica) = (
            &read.item,
            self.partitions.get_or_create(read.item.partition)?,
        );
        let mut request = ReadRequest {
            offset: item.offset,
            max_bytes: read.max_bytes,
            disk_read_bytes: IO_BYTES_MAX,
            at_least_one: false,
        };
        let status = status::of(&replica, item, read_committed, allows_followers)?;
        let is_throttled = self.shard.journal.is_active();
        if is_throttled {
            request.disk_read_bytes = THROTTLED_READ_BYTES;
        }
        if let Some(remote) = replica.log.remote_for(item.offset) {
            return self.read_remote(&replica, &remote, read, status, read_committed);
        }
        let end = status.end(read_committed);
        let batches = match status.readable.bytes {
            0 => ReadBatches::default(),
            _ => match replica.log.reader().read_memory(request, end) {
                Some(batches) => batches,
                None => match self
                    .read_from_disk(&replica, request, end, is_throttled)
                    .await
                {
                    // Local retention has overtaken the read, so the next fetch goes to the bucket.
                    _ if replica.log.remote_for(item.offset).is_some() => ReadBatches::default(),
                    read => read?,
                },
            },
        };
        self.shard.count_read(&batches);
        self.partitions
            .state
            .active
            .count_fetched(&replica, &batches.records, item.offset);
        let mut fetched = Fetched {
            records: batches.records,
            ..status.to_fetched(read_committed)
        };
        if read_committed && !fetched.records.is_empty() {
            let aborted = replica.log.aborted_of(&fetched.records, item.offset, end);
            match aborted.await {
                // As above: the read of a file of aborted transactions can be overtaken too.
                Err(_) if replica.log.remote_for(item.offset).is_some() => fetched.records.clear(),
                aborted => fetched.aborted = Some(aborted?),
            }
        }
        Ok(ReadOutcome {
            status,
            aborted: fetched.aborted,
            records: fetched.records,
            too_large: batches.too_large,
        })
    }

    /// Returns no records until their block has been downloaded.
    fn read_remote(
        &self,
        replica: &Rc<Replica>,
        remote: &Rc<RemoteLog>,
        read: &PartitionRead,
        status: status::FetchStatus,
        read_committed: bool,
    ) -> ReadResult {
        let mut outcome = ReadOutcome {
            status,
            aborted: read_committed.then(Vec::new),
            records: Vec::new(),
            too_large: None,
        };
        let offset = read.item.offset;
        let Some(block) =
            tier::try_block(replica, remote, offset)?.filter(|_| status.readable.bytes > 0)
        else {
            return Ok(outcome);
        };
        let batches = remote.read(&block, offset, replica.log.log_start(), read.max_bytes);
        if batches.records.is_empty() {
            outcome.too_large = Some(status.readable.first_batch_bytes);
            return Ok(outcome);
        }
        if let Some(aborted) = &mut outcome.aborted {
            aborted.extend(batches.aborted.iter().map(|txn| AbortedTransaction {
                producer_id: txn.producer_id,
                first_offset: txn.first,
            }));
        }
        let batches = ReadBatches {
            bytes: batches.records.len(),
            records: vec![RecordChunk::Owned(batches.records)],
            cold: true,
            too_large: None,
        };
        self.shard.count_read(&batches);
        self.partitions
            .state
            .active
            .count_fetched(replica, &batches.records, offset);
        Ok(outcome.map(|_| batches.records))
    }

    pub(super) async fn read_from_disk(
        &self,
        replica: &Rc<Replica>,
        request: ReadRequest,
        end: Offset,
        is_throttled: bool,
    ) -> Result<ReadBatches, PartitionError> {
        let reader = replica.log.reader().throttled(is_throttled);
        let read = reader.read(request, end).await;
        if read.is_err() {
            self.shard.read_failed.notify_all();
        }
        self.partitions
            .partition_memory()
            .limit_open_files(&replica.log);
        if !read.as_ref().is_ok_and(|batches| batches.bytes > 0) {
            // The records may have been deleted during the read.
            let log_end = replica.log.log_end();
            replica.log.reader().check_offset(request.offset, log_end)?;
        }
        read
    }
}

fn make_sendable(shard: &Shard, mut results: Vec<ReadResult>) -> Vec<ReadResult<Vec<Bytes>>> {
    let records = results.iter_mut().map(|result| match result {
        Ok(outcome) => std::mem::take(&mut outcome.records),
        Err(_) => Vec::new(),
    });
    let records = transfer(shard, records.collect());
    results
        .into_iter()
        .zip(records)
        .map(|(result, records)| Ok(result?.map(|_| records)))
        .collect()
}

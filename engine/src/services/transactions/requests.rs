//! Routes requests from any shard to transaction coordinators.
//!
//! A transaction changes only on the shard that owns its `__transaction_state` partition.

use super::rpc::AddOrVerifyPartitions;
use super::{Transactions, TxnHost};
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_coord::txn::{
    AddPartitions, DescribedTxn, EndTxn, InitProducer, ListedTxn, Membership, TopicPartitions,
    TxnCoordinator, TxnCtx, TxnError, TxnProducer, TxnStepResult,
};
use millrace_coord::{CommitInTxn, GroupCoordinator, GroupCtx, GroupError, OffsetToCommit};
use millrace_rt as rt;
use millrace_storage::log::transactions::TxnMembership;
use millrace_types::{PartitionId, Producer};
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Size of a transaction's record without its partitions; bytes.
const TXN_BYTES: usize = 1 << 10;
/// Size of an offset's record without its texts; bytes.
const OFFSET_BYTES: usize = 128;

/// How long a batch waits for the markers of the transaction before its own. They mostly take a flush or two, and
/// clients wait longer before they retry.
pub(super) const CONCURRENT_WAIT: Duration = Duration::from_millis(100);

/// How often the request to the coordinator is repeated because a marker arrived in the meantime.
const INTERVENING_MARKERS_MAX: usize = 3;

impl Transactions {
    /// Runs `f` on the shard that coordinates the transactional id.
    async fn at_coordinator<R, F, Fut>(&self, transactional_id: &str, f: F) -> Result<R, TxnError>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>, PartitionId) -> Fut + Send + 'static,
        Fut: Future<Output = Result<R, TxnError>> + 'static,
    {
        let id = self.partition_of(transactional_id)?;
        let result = self
            .shard
            .invoke_on_owner(id, move |shard| f(shard, id))
            .await;
        result.unwrap_or(Err(TxnError::NotAvailable))
    }

    /// Runs a step that may need a new producer id, and gets one only if so.
    async fn step_with_spare_id(
        &self,
        id: PartitionId,
        bytes: usize,
        f: impl Fn(&mut TxnCoordinator, &mut TxnCtx) -> Result<TxnStepResult, TxnError>,
    ) -> Result<Producer, TxnError> {
        let mut spare_id = None;
        loop {
            match self.step(id, bytes, spare_id, &f).await?? {
                TxnStepResult::Done(producer) => return Ok(producer),
                TxnStepResult::NeedsProducerId => {
                    match self.shard.metadata().new_producer_id().await {
                        Ok(new) => spare_id = Some(new),
                        Err(error) => {
                            tracing::error!(%error, "cannot allocate a producer ID");
                            return Err(TxnError::NotAvailable);
                        }
                    }
                }
            }
        }
    }

    /// Registers a transactional producer. Fences the previous one with the same id.
    pub async fn init_producer(&self, request: InitProducer) -> Result<Producer, TxnError> {
        let id = request.transactional_id.clone();
        self.at_coordinator(&id, move |shard, id| async move {
            shard.transactions().evict_idle_ids();
            let init = |c: &mut TxnCoordinator, ctx: &mut TxnCtx| c.init(&request, ctx);
            shard
                .transactions()
                .step_with_spare_id(id, TXN_BYTES, init)
                .await
        })
        .await
    }

    /// Commits or aborts a transaction. Returns the producer's id and epoch from now on. The markers are written
    /// afterwards.
    pub async fn end(&self, request: EndTxn) -> Result<Producer, TxnError> {
        let id = request.of.transactional_id.clone();
        self.at_coordinator(&id, move |shard, id| async move {
            let end = |c: &mut TxnCoordinator, ctx: &mut TxnCtx| c.end(&request, ctx);
            shard
                .transactions()
                .step_with_spare_id(id, TXN_BYTES, end)
                .await
        })
        .await
    }

    /// Adds partitions to a transaction. The caller checks whether they exist.
    pub async fn add(&self, request: AddPartitions) -> Result<(), TxnError> {
        self.add_within(request, Duration::ZERO).await
    }

    /// Adds partitions, after waiting up to `limit` for the end of the previous transaction.
    pub(super) async fn add_within(
        &self,
        request: AddPartitions,
        limit: Duration,
    ) -> Result<(), TxnError> {
        let id = request.of.transactional_id.clone();
        let one = |(topic, indexes): (&String, &BTreeSet<i32>)| topic.len() + 8 * indexes.len();
        let bytes = TXN_BYTES + request.partitions.iter().map(one).sum::<usize>();
        self.at_coordinator(&id, move |shard, id| async move {
            let until = rt::now() + limit;
            loop {
                let step = |host: &Rc<TxnHost>| {
                    let added = shard
                        .transactions()
                        .step_now(host, None, |c, ctx| c.add(&request, ctx))?;
                    // Subscribe in the same step, so that the end cannot be missed.
                    let waits = added == Err(TxnError::ConcurrentTransactions);
                    let end =
                        waits.then(|| host.pending_replies.completed(&request.of.transactional_id));
                    Some((added, end))
                };
                let (added, end) = shard.coordinators().step(id, bytes, step).await?;
                let left = until.since(rt::now());
                let Some(end) = end.filter(|_| !left.is_zero()) else {
                    return added;
                };
                let _over_or_late = rt::timeout(left, end).await;
            }
        })
        .await
    }

    /// Adds the partition that stores a group's offsets.
    pub async fn add_group(
        &self,
        of: TxnProducer,
        group: &str,
        version: i16,
    ) -> Result<(), TxnError> {
        let partition = self.shard.groups().partition_of(group)?;
        let partitions = self.names_of(&[partition]).ok_or(TxnError::NotAvailable)?;
        self.add(AddPartitions {
            of,
            partitions,
            version,
        })
        .await
    }

    /// Which of these partitions are not in a transaction.
    pub async fn missing(
        &self,
        of: TxnProducer,
        partitions: TopicPartitions,
    ) -> Result<TopicPartitions, TxnError> {
        let id = of.transactional_id.clone();
        self.at_coordinator(&id, move |shard, id| async move {
            let missing =
                |c: &mut TxnCoordinator, _: &mut TxnCtx| c.missing_partitions(&of, &partitions);
            shard.transactions().step(id, 0, None, missing).await?
        })
        .await
    }

    /// Partitions by the names of their topics; `None` if one does not exist any more.
    fn names_of(&self, partitions: &[PartitionId]) -> Option<TopicPartitions> {
        let image = self.shard.image();
        let mut names = TopicPartitions::new();
        for id in partitions {
            let topic = image.topic_by_id(id.topic)?;
            names
                .entry(topic.name.clone())
                .or_default()
                .insert(id.index);
        }
        Some(names)
    }

    /// The transactional IDs of all shards, in no particular order. Each coordinator copies only those that `is_wanted` accepts: there may
    /// be millions of others.
    pub async fn list_matching(
        &self,
        is_wanted: Arc<dyn Fn(&ListedTxn) -> bool + Send + Sync>,
    ) -> Result<Vec<ListedTxn>, TxnError> {
        let mut all = Vec::new();
        for shard in 0..self.shard.shards {
            let is_wanted = is_wanted.clone();
            let listed = self.shard.invoke_on(shard, |shard| async move {
                let mut listed = Vec::new();
                for id in shard.transactions().owned_partitions() {
                    let list = |c: &mut TxnCoordinator, _: &mut TxnCtx| c.list(&*is_wanted);
                    listed.extend(shard.transactions().step(id, 0, None, list).await?);
                    rt::yield_if_needed().await;
                }
                Ok(listed)
            });
            all.extend(listed.await.unwrap_or(Err(TxnError::NotAvailable))?);
        }
        Ok(all)
    }

    pub async fn describe(&self, transactional_id: String) -> Result<DescribedTxn, TxnError> {
        self.at_coordinator(&transactional_id.clone(), move |shard, id| async move {
            let describe = |c: &mut TxnCoordinator, _: &mut TxnCtx| c.describe(&transactional_id);
            shard.transactions().step(id, 0, None, describe).await?
        })
        .await
    }

    /// Makes sure that partitions are in a transaction before batches of it are appended to them. Each partition comes
    /// with the sequence of its next batch; results in the order of the partitions.
    pub async fn join(
        &self,
        of: TxnProducer,
        partitions: Vec<(PartitionId, i32)>,
        membership: Membership,
    ) -> Vec<Result<(), TxnError>> {
        let mut results = vec![Ok(()); partitions.len()];
        let mut left: Vec<usize> = (0..partitions.len()).collect();
        for round in 0..=INTERVENING_MARKERS_MAX {
            // Ask the partitions before the coordinator, so that a marker that arrives in between is noticed. It ends
            // the previous transaction, for which the coordinator waits, and then its answer is outdated.
            let looks = left
                .iter()
                .map(|at| partitions[*at])
                .map(|(id, sequence)| self.await_batch(id, of.producer, sequence));
            let before = rt::join_all(looks).await;
            let mut to_join = Vec::new();
            for (at, before) in left.into_iter().zip(before) {
                match before {
                    Ok(TxnMembership::Open) => {}
                    Ok(TxnMembership::Verifying) if round > 0 => {}
                    Ok(TxnMembership::Verifying | TxnMembership::New) => to_join.push(at),
                    // The append reports what is wrong.
                    Err(
                        PartitionError::Unknown
                        | PartitionError::NotLeader
                        | PartitionError::DiskFailed
                        | PartitionError::Mirrored,
                    ) => {}
                    Err(_) => results[at] = Err(TxnError::NotAvailable),
                }
            }
            let ids: Vec<PartitionId> = to_join.iter().map(|at| partitions[*at].0).collect();
            let joined = self
                .add_or_verify_at_coordinator(of.clone(), &ids, membership)
                .await;
            debug_assert_eq!(joined.len(), to_join.len(), "one result per partition");
            to_join
                .iter()
                .zip(joined)
                .for_each(|(at, joined)| results[*at] = joined);
            left = to_join;
            left.retain(|at| results[*at].is_ok());
            if left.is_empty() {
                break;
            }
        }
        results
    }

    /// Adds or verifies the partitions that have no batch of the transaction yet.
    async fn add_or_verify_at_coordinator(
        &self,
        of: TxnProducer,
        partitions: &[PartitionId],
        membership: Membership,
    ) -> Vec<Result<(), TxnError>> {
        if partitions.is_empty() {
            return Vec::new();
        }
        let all = |result: Result<(), TxnError>| vec![result; partitions.len()];
        let Some(names) = self.names_of(partitions) else {
            return all(Err(TxnError::TransactionAbortable));
        };
        let Ok(coordinator) = self.partition_of(&of.transactional_id) else {
            return all(Err(TxnError::NotAvailable));
        };
        let question = AddOrVerifyPartitions {
            of,
            partitions: names,
            membership,
        };
        let missing = match self.shard.remote().call_leader(coordinator, question).await {
            Ok(Ok(missing)) => missing,
            Ok(Err(error)) => return all(Err(error)),
            // The producer retries, which is safe even if the partitions were added.
            Err(_) => return all(Err(TxnError::NotAvailable)),
        };
        let image = self.shard.image();
        let is_missing = |id: &PartitionId| {
            let topic = image.topic_by_id(id.topic);
            let missing = topic.and_then(|topic| missing.get(&topic.name));
            missing.is_some_and(|indexes| indexes.contains(&id.index))
        };
        let one = |id: &PartitionId| {
            if is_missing(id) {
                Err(TxnError::TransactionAbortable)
            } else {
                Ok(())
            }
        };
        partitions.iter().map(one).collect()
    }

    /// Commits offsets in a transaction; results in their order.
    pub async fn commit_offsets(&self, request: CommitInTxn) -> Vec<Result<(), GroupError>> {
        let (group, count) = (
            request.commit.by.group.clone(),
            request.commit.offsets.len(),
        );
        let all = |why: GroupError| vec![Err(why); count];
        let id = match self.shard.groups().partition_of(&group) {
            Ok(id) => id,
            Err(why) => return all(why),
        };
        let CommitInTxn {
            of,
            membership,
            commit,
        } = request;
        let producer = of.producer;
        let joined = self.join(of, vec![(id, -1)], membership).await;
        if let Some(Err(why)) = joined.into_iter().next() {
            return all(GroupError::Txn(why));
        }
        let texts = |o: &OffsetToCommit| o.topic.len() + o.metadata.len() + group.len();
        let one = |o: &OffsetToCommit| OFFSET_BYTES + texts(o);
        let bytes: usize = commit.offsets.iter().map(one).sum();
        let results = self.shard.invoke_on_owner(id, move |shard| async move {
            let step = |coordinator: &mut GroupCoordinator, ctx: &mut GroupCtx| {
                coordinator.commit_in_transaction(producer, &commit, ctx)
            };
            shard.groups().step(id, bytes, step).await
        });
        let results = results.await.unwrap_or(Err(GroupError::NotAvailable));
        results.unwrap_or_else(all)
    }
}

//! Completes prepared transactions: writes a marker to every partition, then the record that the transaction is complete.
//!
//! No marker is written before the decision is committed, and a marker is retried as long as its partition exists.

use super::rpc::WriteMarker;
use super::{Transactions, TxnHost};
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::txn::{PreparedTxn, TxnError};
use millrace_plumbing::backoff::Backoff;
use millrace_rt as rt;
use millrace_storage::requests::TxnMarker;
use millrace_types::PartitionId;
use millrace_types::limits::TXN_MARKERS_IN_FLIGHT_MAX;
use std::rc::Rc;
use std::time::Duration;

/// The backoff before a marker is retried.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));

/// Estimated size of the record of a complete transaction; bytes.
const COMPLETE_BYTES: usize = 1 << 10;

impl Transactions {
    /// Completes a prepared transaction. If a shutdown or a crash interrupts this, it resumes after the next startup.
    pub(super) async fn complete_prepared(self, host: Rc<TxnHost>, prepared: PreparedTxn) {
        let early = InjectedBug::MarkersBeforeDecision.is_active();
        let mut backoff = RETRY_BACKOFF;
        // The wait also fails if this leader is isolated or its ISR is too small. It may then go on in the same epoch.
        while !early && host.wait_committed(&self.shard).await.is_err() {
            let gives_up = InjectedBug::DecidedTransactionAbandoned.is_active();
            if self.has_stopped(&host) || self.shard.journal.failed() || gives_up {
                // The next coordinator goes on.
                return;
            }
            rt::sleep(backoff.advance()).await;
        }
        let all = prepared.partitions.iter().flat_map(|(topic, indexes)| {
            let each = indexes.iter().copied();
            each.map(move |index| (topic.as_str(), index))
        });
        let all: Vec<(&str, i32)> = all.collect();
        for some in all.chunks(TXN_MARKERS_IN_FLIGHT_MAX) {
            let markers = some.iter().map(|(topic, index)| {
                self.write_marker_with_retries(&host, &prepared, topic, *index)
            });
            if rt::join_all(markers).await.contains(&false) {
                return;
            }
        }
        let (mut backoff, mut is_logged) = (RETRY_BACKOFF, false);
        while !self.has_stopped(&host) {
            let outcome = match self
                .shard
                .coordinators()
                .wait_for_room(host.replica.id, COMPLETE_BYTES)
                .await
            {
                // If the coordinator has ended, the next one goes on.
                Ok(()) => self
                    .step_now(&host, None, |c, ctx| c.complete(&prepared, ctx))
                    .unwrap_or(Ok(())),
                Err(error) => Err(TxnError::from(error)),
            };
            let id = &prepared.of.transactional_id;
            let Err(error) = outcome else {
                host.pending_replies.notify_completed(id);
                return;
            };
            if !is_logged {
                is_logged = true;
                tracing::warn!(id, %error, "cannot write the end of a transaction yet; retrying");
            }
            rt::sleep(backoff.advance()).await;
        }
    }

    /// Writes one marker, however long that takes. Returns false if the shard stops before.
    async fn write_marker_with_retries(
        &self,
        host: &TxnHost,
        prepared: &PreparedTxn,
        topic: &str,
        index: i32,
    ) -> bool {
        let mut backoff = RETRY_BACKOFF;
        let mut is_logged = false;
        while !self.has_stopped(host) {
            let Some(partition) = self.find_partition(topic, index) else {
                // The partition was deleted, and the records of the transaction with it.
                return true;
            };
            let marker = TxnMarker {
                partition,
                producer_id: prepared.of.producer.id,
                producer_epoch: prepared.of.producer.epoch,
                coordinator_epoch: host.replica.leader_epoch().0,
                commit: prepared.commit,
                transaction_version: prepared.version,
            };
            let id = &prepared.of.transactional_id;
            let why = match self
                .shard
                .remote()
                .call_leader(partition, WriteMarker(marker))
                .await
            {
                Ok(Ok(())) => return true,
                Ok(Err(error)) if error.is_final => {
                    tracing::warn!(id, topic, index, %error, "a partition rejected a transaction marker; not retrying");
                    return true;
                }
                _ if InjectedBug::MarkersNotAwaited.is_active() => return true,
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            if !is_logged {
                is_logged = true;
                tracing::info!(
                    id,
                    topic,
                    index,
                    reason = why,
                    "cannot write a transaction marker; retrying"
                );
            }
            rt::sleep(backoff.advance()).await;
        }
        false
    }

    /// Whether this host's coordinator has stopped for good.
    fn has_stopped(&self, host: &TxnHost) -> bool {
        self.shard.stopping.get() || host.replica.log.status.is_deleted() || !host.is_leader()
    }

    fn find_partition(&self, topic: &str, index: i32) -> Option<PartitionId> {
        let image = self.shard.borrow_image();
        let topic = image.topic(topic)?;
        let is_there = usize::try_from(index).is_ok_and(|index| index < topic.partitions.len());
        is_there.then(|| PartitionId::new(topic.id, index))
    }
}

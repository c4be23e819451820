//! Decides when a write may be acknowledged.
//!
//! Produce requests, coordinators, transaction markers and DeleteRecords all wait through a [`PendingAck`]: first for the flush of the
//! local journal, then for the ISR. Only `acks=0` and topics with `write.caching` skip the flush, and only `acks=0` and `acks=1` skip
//! the ISR. Transactions, markers and coordinators ignore `write.caching`.

use super::{Replica, cached_acks};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::{self as rt, Mono, Notify, OneReceiver};
use millrace_storage::journal::Journal;
use millrace_storage::log::append::AcceptedBatch;
use millrace_storage::requests::Acks;
use millrace_types::limits::PENDING_ACKS_PER_PARTITION_MAX;
use millrace_types::{JournalSequence, LeaderEpoch, Offset};
use std::rc::Rc;

/// The conditions under which one write may be acknowledged.
#[must_use = "a write is acknowledged only after `wait`"]
pub struct PendingAck {
    /// The journal sequence that has to be flushed, if any.
    flush: Option<JournalSequence>,
    replication: ReplicationWait,
}

enum ReplicationWait {
    None,
    /// Registered at the append, so that it counts against the partition's limit of pending acknowledgements.
    Produce(OneReceiver<()>),
    /// The high watermark has to reach the offset while the replica leads in the epoch.
    HighWatermark(Rc<Replica>, Offset, LeaderEpoch),
    /// The maximal ISR has to reach the log start offset while the replica leads in the epoch.
    LogStart(Rc<Replica>, Offset, LeaderEpoch),
}

impl PendingAck {
    /// For a produced batch. Call it in the same step as the append.
    #[inline]
    pub fn for_produce(replica: &Replica, accepted: &AcceptedBatch, acks: Acks) -> PendingAck {
        let awaits_flush = acks != Acks::None
            && !accepted.cached
            && !InjectedBug::AcknowledgeBeforeFlush.is_active();
        let awaits_isr = acks == Acks::All
            && replica.assignment.is_replicated()
            && !InjectedBug::AcknowledgeWithoutFollowers.is_active();
        let replication = if awaits_isr {
            ReplicationWait::Produce(if accepted.cached {
                cached_acks::add_waiter(replica, accepted.end)
            } else {
                replica.add_commit_waiter(accepted.end)
            })
        } else {
            let acknowledged = &replica.acknowledged_end;
            acknowledged.set(accepted.end.max(acknowledged.get()));
            ReplicationWait::None
        };
        PendingAck {
            flush: awaits_flush.then_some(accepted.sequence),
            replication,
        }
    }

    /// For a transaction marker. Call it in the same step as the append.
    pub fn for_marker(replica: &Rc<Replica>, accepted: &AcceptedBatch) -> PendingAck {
        let (end, epoch) = (accepted.end, replica.leader_epoch());
        PendingAck {
            flush: Some(accepted.sequence),
            replication: ReplicationWait::HighWatermark(replica.clone(), end, epoch),
        }
    }

    /// For the batches that a mirror has appended in `epoch`, the last of which is in journal sequence `sequence`.
    pub fn for_mirror(
        replica: &Rc<Replica>,
        sequence: JournalSequence,
        epoch: LeaderEpoch,
    ) -> PendingAck {
        PendingAck {
            flush: Some(sequence),
            replication: ReplicationWait::HighWatermark(
                replica.clone(),
                replica.log.log_end(),
                epoch,
            ),
        }
    }

    /// For a response of the coordinator that was loaded in `epoch`. The response may depend on any record in the log, the last of
    /// which is in journal sequence `sequence`.
    pub fn for_coordinator(
        replica: &Rc<Replica>,
        sequence: JournalSequence,
        epoch: LeaderEpoch,
    ) -> PendingAck {
        let replication = if InjectedBug::CoordinatorAnswersEarly.is_active() {
            ReplicationWait::None
        } else {
            ReplicationWait::HighWatermark(replica.clone(), replica.log.log_end(), epoch)
        };
        PendingAck {
            flush: Some(sequence),
            replication,
        }
    }

    /// For DeleteRecords, which began in `epoch`. `sequence` is `None` if the log already started at `log_start`.
    pub(super) fn for_log_start(
        replica: &Rc<Replica>,
        log_start: Offset,
        sequence: Option<JournalSequence>,
        epoch: LeaderEpoch,
    ) -> PendingAck {
        PendingAck {
            flush: sequence,
            replication: ReplicationWait::LogStart(replica.clone(), log_start, epoch),
        }
    }

    /// The journal sequence that has to be flushed, if any.
    #[inline]
    pub fn flush_sequence(&self) -> Option<JournalSequence> {
        self.flush
    }

    /// Extends the wait for the flush, if there is one, to `last`. The writes of one request then wake their task only once.
    #[inline]
    pub fn flush_through(mut self, last: Option<JournalSequence>) -> PendingAck {
        self.flush = self.flush.map(|own| last.map_or(own, |last| own.max(last)));
        self
    }

    /// Waits until the write may be acknowledged. `deadline` limits only the wait for the ISR.
    ///
    /// # Errors
    /// The journal has failed, the leader epoch has ended, the leader has become isolated, the ISR has shrunk below its minimum, too
    /// many acknowledgements are pending, or the deadline has passed. The write may still take effect.
    #[inline]
    pub async fn wait(
        self,
        journal: &Journal,
        deadline: Option<Mono>,
    ) -> Result<(), PartitionError> {
        if let Some(sequence) = self.flush {
            let flushed = journal.wait_durable(sequence).await;
            flushed.map_err(PartitionError::Storage)?;
        }
        let committed = match self.replication {
            ReplicationWait::None => return Ok(()),
            ReplicationWait::Produce(committed) => committed,
            ReplicationWait::HighWatermark(replica, end, epoch) => {
                if !replica.assignment.has_other_replicas() {
                    return Ok(());
                }
                if !replica.has_led_since(epoch) {
                    return Err(PartitionError::NotLeader);
                }
                replica.add_commit_waiter(end)
            }
            ReplicationWait::LogStart(replica, log_start, epoch) => {
                // Boxed, to keep the future of a produce request small.
                return Box::pin(wait_for_log_start(&replica, log_start, epoch, deadline)).await;
            }
        };
        let committed = rt::until(deadline, committed).await;
        let committed = committed.ok_or(PartitionError::NotReplicated)?;
        committed.ok_or(PartitionError::NotLeader)
    }
}

/// Unparks a waiter when its future completes or is dropped.
struct Parked<'a>(&'a Replica, &'a Rc<Notify>);

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        self.0.watchers.unpark(&**self.1);
    }
}

async fn wait_for_log_start(
    replica: &Replica,
    log_start: Offset,
    epoch: LeaderEpoch,
    deadline: Option<Mono>,
) -> Result<(), PartitionError> {
    if !replica.assignment.is_replicated() {
        return Ok(());
    }
    let changed = Rc::new(Notify::new());
    replica.watchers.park(&changed);
    let _parked = Parked(replica, &changed);
    loop {
        let woken = changed.notified();
        if replica.log.status.is_deleted() || !replica.has_led_since(epoch) {
            return Err(PartitionError::NotLeader);
        }
        if replica.isr().progress().is_log_start_replicated(log_start)
            || InjectedBug::DeleteRecordsWithoutFollowers.is_active()
            || InjectedBug::LogStartWaitsForRecords.is_active()
        {
            return Ok(());
        }
        let woken = rt::until(deadline, woken).await;
        woken.ok_or(PartitionError::NotReplicated)?;
    }
}

impl Replica {
    /// The end of the last append of this leader epoch that was acknowledged without waiting for the ISR; 0 for a follower.
    pub fn acknowledged_end(&self) -> Offset {
        self.acknowledged_end.get()
    }

    /// Whether the partition is at its limit of acknowledgements that wait for the high watermark.
    pub fn has_max_pending_acks(&self) -> bool {
        self.commit_waiters.len() >= PENDING_ACKS_PER_PARTITION_MAX
    }

    /// Resolves when the records below `end` are committed; with `None` if too many acknowledgements are pending, or if
    /// first the leadership ends, the leader becomes isolated or the ISR shrinks below its minimum.
    pub(super) fn add_commit_waiter(&self, end: Offset) -> OneReceiver<()> {
        let (sender, receiver) = rt::oneshot();
        if self.log.high_watermark() >= end {
            // Cannot fail: the receiver is alive.
            let _sent = sender.send(());
        } else if !self.has_max_pending_acks() {
            self.commit_waiters.add(end, sender);
        }
        receiver
    }
}

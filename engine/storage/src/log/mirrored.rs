//! The log of a mirror partition: the batches of another cluster at their offsets, and the local ones that follow its promotion.

use super::PartitionLog;
use super::append::Clock;
use super::follower_append::FollowerAppendError;
use crate::journal::DurabilityListener;
use millrace_base::error::{PartitionError, SizeLimit};
use millrace_records::{BatchError, BatchHeader};
use millrace_types::limits::BATCH_BYTES_MAX;
use millrace_types::{JournalSequence, LeaderEpoch, Offset, Producer};
use std::rc::Rc;

impl PartitionLog {
    /// Appends a batch of the source, and changes only its leader epoch. Returns the journal sequence that makes it durable.
    pub fn append_mirrored(
        &self,
        owner: &Rc<impl DurabilityListener + 'static>,
        leader_epoch: LeaderEpoch,
        header: &BatchHeader,
        batch: &[u8],
        clock: Clock,
    ) -> Result<JournalSequence, PartitionError> {
        let (size, max) = (
            batch.len(),
            self.journal.payload_bytes_max().min(BATCH_BYTES_MAX),
        );
        if size > max {
            return Err(PartitionError::TooLarge {
                size,
                max,
                limit: SizeLimit::Journal,
            });
        }
        if header.is_transactional() && !header.is_control() {
            let transactions = &self.state.borrow().transactions;
            if !transactions.has_open(header.producer_id) {
                transactions.check_room()?;
            }
        }
        let header = BatchHeader {
            leader_epoch,
            ..*header
        };
        // Like a follower outside the ISR, so that the producers of old records do not crowd out active ones.
        let appended = self.append_replicated(owner, leader_epoch, &header, batch, clock, || false);
        appended.map_err(|error| match error {
            FollowerAppendError::Corrupt => PartitionError::Corrupt(BatchError::Crc),
            other => PartitionError::Storage(other.to_string()),
        })
    }

    /// The end of the source's batches in a partition that was promoted in `promotion`. If the epoch history no longer reaches back that
    /// far, the start of the history.
    pub fn mirrored_end(&self, promotion: LeaderEpoch) -> Offset {
        let ended = self.end_of_epoch(LeaderEpoch(promotion.0 - 1));
        ended.map_or_else(|| self.log_end(), |(_, end)| end)
    }

    /// The producers of the open transactions that began before `promotion`, each in its latest epoch.
    pub fn transactions_before(&self, promotion: LeaderEpoch) -> Vec<Producer> {
        let state = self.state.borrow();
        // A history without such an epoch cannot tell the source's transactions from old local ones.
        if state
            .epochs
            .pairs()
            .first()
            .is_none_or(|(first, _)| *first >= promotion)
        {
            return Vec::new();
        }
        let end = self.mirrored_end(promotion);
        let open = state
            .transactions
            .open()
            .take_while(|(_, _, first)| *first < end);
        open.map(|(id, epoch, _)| Producer {
            id,
            epoch: state
                .producers
                .last_batch(id)
                .map_or(epoch, |last| last.epoch.max(epoch)),
        })
        .collect()
    }

    /// Forgets the source's batches of a producer ID that a local producer has too, so that they cannot make its batches duplicates.
    pub fn forget_mirrored_producer(&self, producer_id: i64, promotion: LeaderEpoch) {
        let end = self.mirrored_end(promotion);
        let state = &mut *self.state.borrow_mut();
        if state
            .epochs
            .pairs()
            .first()
            .is_some_and(|(first, _)| *first < promotion)
        {
            state.producers.forget_below(producer_id, end);
        }
    }
}

//! Appends replicated batches on a follower, with the offsets, epochs and timestamps that the leader assigned.
//!
//! An append never truncates: a batch that overlaps the log is rejected.

use super::append::Clock;
use super::producers::replicated_seen_ms;
use super::{LogState, PartitionLog};
use crate::journal::DurabilityListener;
use crate::journal::entry::{EntryHeader, EntryKind};
use millrace_records::BatchHeader;
use millrace_records::control::{coordinator_epoch, marker_outcome};
use millrace_types::{JournalSequence, LeaderEpoch, Offset};
use std::rc::Rc;

/// Why a follower rejected a batch from its leader.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FollowerAppendError {
    #[error("this node is not a follower in leader epoch {0}")]
    NotFollower(LeaderEpoch),
    #[error("the batch was corrupted in transit")]
    Corrupt,
    #[error("the batch starts at offset {got}, but the log end offset is {end}")]
    UnexpectedOffset { got: Offset, end: Offset },
    #[error("unexpected leader epoch {got} in a batch; the log's latest epoch is {last}")]
    UnexpectedEpoch { got: LeaderEpoch, last: LeaderEpoch },
    #[error(
        "a batch of {0} bytes is too large for this node's journal; give this node as much --memory as the others"
    )]
    TooLarge(usize),
    #[error("acknowledged records of this partition are corrupt")]
    Offline,
}

impl PartitionLog {
    /// Appends a batch that the leader of `epoch` sent. Returns the journal sequence that makes it durable.
    pub fn append_replicated(
        &self,
        owner: &Rc<impl DurabilityListener + 'static>,
        epoch: LeaderEpoch,
        header: &BatchHeader,
        batch: &[u8],
        clock: Clock,
        is_in_isr: impl FnOnce() -> bool,
    ) -> Result<JournalSequence, FollowerAppendError> {
        if !header.crc_matches(batch) {
            return Err(FollowerAppendError::Corrupt);
        }
        if batch.len() > self.journal.payload_bytes_max() {
            return Err(FollowerAppendError::TooLarge(batch.len()));
        }
        let mut state = self.state.borrow_mut();
        if state.offline_from.is_some() {
            return Err(FollowerAppendError::Offline);
        }
        let (got, end) = (header.base_offset, state.next_offset);
        let skipped = u32::try_from(got - end)
            .map_err(|_| FollowerAppendError::UnexpectedOffset { got, end })?;
        let last = state.epochs.latest().unwrap_or(LeaderEpoch::NONE);
        if header.leader_epoch < last || header.leader_epoch > epoch {
            let got = header.leader_epoch;
            return Err(FollowerAppendError::UnexpectedEpoch { got, last });
        }
        let marker = marker_outcome(header, batch).map_err(|_| FollowerAppendError::Corrupt)?;
        let entry = EntryHeader {
            kind: EntryKind::Append,
            partition: self.id,
            leader_epoch: header.leader_epoch,
            truncation_generation: state.truncation_generation,
            base_offset: got,
            skipped,
            payload_bytes: batch.len() as u32,
        };
        let sequence = self.append_verbatim(owner, &mut state, &entry, header, batch, clock);
        if header.has_producer() {
            let committed = state.high_watermark();
            let seen_ms = replicated_seen_ms(header, clock, is_in_isr);
            state.update_producer_state(header, marker, seen_ms, committed);
            if marker.is_some() {
                let epoch = coordinator_epoch(batch);
                state
                    .producers
                    .set_coordinator_epoch(header.producer_id, epoch);
            }
        }
        state.assert_offset_order();
        Ok(sequence)
    }

    /// Appends a batch to the journal and the log. Only a mirror changes its bytes, by giving `header` another leader epoch.
    pub(super) fn append_verbatim(
        &self,
        owner: &Rc<impl DurabilityListener + 'static>,
        state: &mut LogState,
        entry: &EntryHeader,
        header: &BatchHeader,
        batch: &[u8],
        clock: Clock,
    ) -> JournalSequence {
        // Borrowed, since all shards share the reference count of a topic's config.
        let config = self.config.borrow();
        if entry.skipped > 0 {
            state.compaction.gaps_below = state.compaction.gaps_below.max(header.base_offset);
            state.next_offset = header.base_offset;
        }
        state.roll_if_due(&config, header, clock);
        let stamp = |copy: &mut [u8]| {
            millrace_records::stamp(copy, header.base_offset, header.leader_epoch)
        };
        let location = self
            .journal
            .append(entry, batch, stamp, |_| Some(owner.clone() as _));
        state.track_batch(
            header,
            location.sequence,
            location.position,
            u64::from(config.index_interval_bytes),
            clock.mono,
        );
        location.sequence
    }
}

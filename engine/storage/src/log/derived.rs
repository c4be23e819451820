//! Derives the leader epochs, producers and transactions of a partition from its batches, for an offline repair.

use super::LogState;
use super::state::PartitionState;
use millrace_records::BatchHeader;
use millrace_records::control::{coordinator_epoch, marker_outcome};
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset};
use std::collections::BTreeMap;
use std::io;

/// Producer IDs, by the first offsets of their transactions.
pub type OpenTransactions = BTreeMap<Offset, i64>;

pub struct DerivedState(LogState);

impl DerivedState {
    /// Continues after the segments of `state`.
    pub fn resume(state: &PartitionState) -> io::Result<DerivedState> {
        let mut log = LogState::restore(state, rt::now())?;
        log.epochs.truncate_to(state.resume);
        log.producers.truncate(state.resume);
        assert!(
            state.aborted_files.starting_at(state.resume).is_empty(),
            "{}: the truncated aborted transactions must be inlined first",
            state.id
        );
        log.transactions.truncate(state.resume, &[]);
        Ok(DerivedState(log))
    }

    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.0.epochs.latest()
    }

    pub fn open_transactions(&self) -> OpenTransactions {
        let open = self.0.transactions.open();
        open.map(|(producer, _, first)| (first, producer)).collect()
    }

    pub fn observe(&mut self, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        let LogState {
            epochs,
            producers,
            transactions,
            ..
        } = &mut self.0;
        epochs.observe(header.leader_epoch, header.base_offset);
        if !header.has_producer() {
            return Ok(());
        }
        producers.observe(header, 0, Offset::MAX, transactions);
        // A batch that compaction has emptied neither begins nor ends a transaction.
        if header.record_count == 0 {
            return Ok(());
        }
        if let Some(commit) = marker_outcome(header, batch)? {
            transactions.on_marker(
                header.producer_id,
                header.base_offset,
                commit,
                Offset::MAX,
                Offset::ZERO,
            );
            producers.set_coordinator_epoch(header.producer_id, coordinator_epoch(batch));
        } else if header.is_transactional() {
            transactions.on_batch(header);
        }
        Ok(())
    }

    /// Stores the result in `state`, whose log now ends at `end`.
    pub fn store(self, state: &mut PartitionState, end: Offset) {
        (state.resume, state.durable) = (end, end);
        state.epochs = self.0.epochs.pairs().to_vec();
        state.producers = self.0.producers.durable_entries(end, end);
        state.packed_producers = self.0.producers.packed().clone();
        state.transactions = self.0.transactions.durable_spans(end);
    }
}

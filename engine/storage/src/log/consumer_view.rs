//! The parts of a fetch response besides the records: offsets, the diverging epoch and aborted transactions.
//!
//! A `read_committed` response lists every aborted transaction of which it has records.

use super::PartitionLog;
use super::read::LogReader;
use crate::requests::{AbortedTransaction, Diverging, FetchItem, Fetched, RecordChunk};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_records::BatchHeader;
use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};

impl LogReader<'_> {
    /// The offsets for a fetch response, and the offset up to which the consumer may read.
    pub fn bounds(self, read_committed: bool) -> (Fetched, Offset) {
        let state = self.log.state.borrow();
        let beyond = InjectedBug::ServeBeyondHighWatermark.is_active();
        let fetched = Fetched {
            high_watermark: if beyond {
                state.next_offset
            } else {
                state.high_watermark()
            },
            last_stable: state.last_stable(),
            log_start: self.log.tier.client_start(state.log_start),
            // Filled in with the records.
            aborted: read_committed.then(Vec::new),
            ..Fetched::default()
        };
        let end = if read_committed {
            state.last_stable()
        } else {
            state.high_watermark()
        };
        (fetched, end)
    }

    /// Rejects a fetch whose last fetched epoch is newer than the leader's, as the end of that epoch is unknown. Kafka also responds with
    /// OFFSET_OUT_OF_RANGE.
    pub fn check_fetched_epoch(
        self,
        item: &FetchItem,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), PartitionError> {
        if item.last_fetched_epoch < LeaderEpoch::FIRST || item.last_fetched_epoch <= leader_epoch {
            return Ok(());
        }
        let state = self.log.state.borrow();
        Err(PartitionError::OffsetOutOfRange {
            wanted: item.offset,
            log_start: self.log.tier.client_start(state.log_start),
            end: state.next_offset,
        })
    }

    /// The diverging epoch, if the consumer's last fetched epoch is missing from this log or ended before the fetch offset.
    pub fn diverging_epoch(
        self,
        last_fetched_epoch: LeaderEpoch,
        offset: Offset,
    ) -> Option<Diverging> {
        if last_fetched_epoch < LeaderEpoch::FIRST {
            return None;
        }
        let state = self.log.state.borrow();
        let (epoch, end_offset) = state
            .epochs
            .end_of(last_fetched_epoch, state.next_offset)
            .unwrap_or((LeaderEpoch::NONE, Offset::NONE));
        let diverged =
            epoch >= LeaderEpoch::FIRST && (epoch < last_fetched_epoch || end_offset < offset);
        diverged.then_some(Diverging { epoch, end_offset })
    }
}

impl PartitionLog {
    /// The aborted transactions that overlap the `records` of a `read_committed` response, which were read between `from` and `to`.
    ///
    /// # Errors
    /// The log start offset has passed `from`, so the aborted transactions there are no longer known, or their file cannot be read.
    pub async fn aborted_of(
        &self,
        records: &[RecordChunk],
        from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTransaction>, PartitionError> {
        let mut found = Ok(Vec::new());
        if self.state.borrow().transactions.has_aborted() {
            // A lagging consumer needs only the transactions that begin before the end of the returned batches.
            let (aborted, to) = (self.aborted(), end_of(records).unwrap_or(to));
            found = match aborted.in_memory(from, to) {
                Some(spans) => Ok(spans),
                // Boxed, to keep the future of a fetch small.
                None => Box::pin(aborted.overlapping(from, to)).await,
            };
        }
        self.reader().check_offset(from, self.high_watermark())?;
        let found = found.map_err(|error| PartitionError::Storage(error.to_string()))?;
        let aborted = found.iter().map(|span| AbortedTransaction {
            producer_id: span.producer_id,
            first_offset: span.first,
        });
        Ok(aborted.collect())
    }

    /// The producer, epoch and first offset of each open transaction.
    pub fn open_transactions(&self) -> Vec<(i64, ProducerEpoch, Offset)> {
        self.state.borrow().transactions.open().collect()
    }
}

/// The offset after the last of these batches; `None` if there are none.
pub fn end_of(records: &[RecordChunk]) -> Option<Offset> {
    let mut bytes: &[u8] = records.last()?.as_ref();
    let mut end = None;
    while let Ok(header) = BatchHeader::parse(bytes) {
        end = Some(header.next_offset());
        bytes = bytes.get(header.size..).unwrap_or_default();
    }
    end
}

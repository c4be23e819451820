//! Isolation levels, and the filtering of aborted transactions for `read_committed`.

use millrace_wire::batch::{Batch, BatchError, ControlKind};
use millrace_wire::fetch::AbortedTransaction;
use std::collections::{HashSet, VecDeque};

/// The isolation level of a consumer.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum IsolationLevel {
    /// All records, including those of open and aborted transactions
    #[value(name = "read_uncommitted")]
    Uncommitted,
    /// No records of aborted transactions, and none beyond the last stable offset
    #[value(name = "read_committed")]
    Committed,
}

impl IsolationLevel {
    /// The value of `isolation_level` in requests.
    pub fn code(self) -> i8 {
        match self {
            IsolationLevel::Uncommitted => 0,
            IsolationLevel::Committed => 1,
        }
    }
}

/// The aborted transactions of one partition in a fetch response. The client has to skip their batches.
pub struct AbortedTransactions {
    /// Transactions that have not started yet, sorted by first offset.
    upcoming: VecDeque<AbortedTransaction>,
    /// The producers that are inside an aborted transaction.
    aborted_producers: HashSet<i64>,
}

impl AbortedTransactions {
    /// Takes the list in the response, which is empty for `read_uncommitted`.
    pub fn new(listed: Option<Vec<AbortedTransaction>>) -> AbortedTransactions {
        // Null means that no transaction was aborted.
        let mut upcoming = listed.unwrap_or_default();
        upcoming.sort_by_key(|transaction| transaction.first_offset);
        AbortedTransactions {
            upcoming: upcoming.into(),
            aborted_producers: HashSet::new(),
        }
    }

    /// Whether the next batch belongs to an aborted transaction. `bytes_max` limits a decompressed marker.
    pub fn is_aborted(&mut self, batch: &Batch, bytes_max: usize) -> Result<bool, BatchError> {
        let header = &batch.header;
        while let Some(transaction) = self.upcoming.front() {
            if transaction.first_offset >= header.next_offset().0 {
                break;
            }
            self.aborted_producers.insert(transaction.producer_id);
            self.upcoming.pop_front();
        }
        if !self.aborted_producers.contains(&header.producer_id) {
            return Ok(false);
        }
        if header.is_control() {
            for marker in batch.records(bytes_max)? {
                if ControlKind::of(&marker?)? == ControlKind::Abort {
                    self.aborted_producers.remove(&header.producer_id);
                }
            }
        }
        Ok(header.is_transactional())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use millrace_records::crc32c;
    use millrace_wire::batch::BatchBuilder;
    use millrace_wire::record::Record;

    const TRANSACTIONAL: u8 = 1 << 4;
    const CONTROL: u8 = 1 << 5;

    /// One record at an offset, with the attributes given.
    fn batch(offset: i64, producer_id: i64, attributes: u8, key: Option<&'static [u8]>) -> Batch {
        let mut builder = BatchBuilder::default();
        builder.producer_id = producer_id;
        let record = Record {
            offset: 0,
            timestamp_ms: 0,
            key: key.map(Bytes::from_static),
            value: None,
            headers: vec![],
        };
        builder.push(&record).unwrap();
        let mut bytes = BytesMut::from(&builder.build().unwrap()[..]);
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[22] |= attributes;
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        Batch::take(&mut bytes.freeze()).unwrap().unwrap()
    }

    #[test]
    fn batches_up_to_the_abort_marker_are_skipped() {
        let mut aborted = AbortedTransactions::new(Some(
            // Unsorted on purpose.
            [(8, 14), (7, 11), (7, 17)]
                .map(|(producer_id, first_offset)| AbortedTransaction {
                    producer_id,
                    first_offset,
                })
                .into(),
        ));
        let data = |offset, producer| batch(offset, producer, TRANSACTIONAL, None);
        let marker = |offset, producer, kind: &'static [u8]| {
            batch(offset, producer, TRANSACTIONAL | CONTROL, Some(kind))
        };
        let (abort, commit) = (&[0, 0, 0, 0], &[0, 0, 0, 1]);
        for (batch, hidden) in [
            (data(10, 7), false),
            (data(11, 7), true),
            (data(12, 9), false),
            (batch(13, 7, 0, None), false),
            (data(14, 8), true),
            (marker(15, 7, abort), true),
            (data(16, 7), false),
            (data(17, 7), true),
            (data(18, 8), true),
            (marker(19, 8, abort), true),
            (marker(20, 9, commit), false),
            (data(21, 8), false),
        ] {
            let offset = batch.header.base_offset.0;
            assert_eq!(aborted.is_aborted(&batch, 100).unwrap(), hidden, "{offset}");
        }
        assert!(
            !AbortedTransactions::new(None)
                .is_aborted(&data(1, 7), 100)
                .unwrap()
        );
    }
}

//! The expected state of a partition according to checkpoints and journals, against which its files are verified.

use hashbrown::HashMap;
use millrace_records::BatchHeader;
use millrace_storage::checkpoint::PartitionState;
use millrace_storage::log::producers::StoredBatch;
use millrace_storage::log::restore::LastBlockCopy;
use millrace_types::Offset;

/// The changes to one partition in a journal.
#[derive(Default, Debug)]
pub struct JournalChanges {
    pub carried: Option<LastBlockCopy>,
    /// Offset after the last record, once the journal is replayed.
    pub end: Offset,
    /// Entries of other truncation generations do not count.
    pub generation: u32,
    pub log_start: Offset,
    pub batches: u64,
}

/// Batches of idempotent producers in the checkpoint, by base offset, that were not found in the log yet.
pub type MissingBatches = HashMap<Offset, (i64, StoredBatch)>;

/// A partition's state in the checkpoint, and the changes to it in the journal.
#[derive(Default)]
pub struct KnownPartition {
    pub name: String,
    pub state: Option<PartitionState>,
    /// Number of the checkpoint with the state.
    pub number: usize,
    pub added: JournalChanges,
    pub producers: MissingBatches,
    /// Base offsets of the segments that compaction is swapping in.
    pub swapped_in: Vec<Offset>,
    /// Base offsets of the segments that they replace.
    pub replaced: Vec<Offset>,
}

impl KnownPartition {
    pub fn of(state: PartitionState, number: usize) -> KnownPartition {
        let mut producers = MissingBatches::new();
        let unpacked = state.producers.iter().cloned();
        for (id, batches) in unpacked.chain(state.packed_producers.batches()) {
            producers.extend(batches.iter().map(|b| (b.base_offset, (id, *b))));
        }
        KnownPartition {
            name: String::new(),
            added: JournalChanges {
                end: state.resume,
                generation: state.truncation_generation,
                log_start: state.log_start,
                ..JournalChanges::default()
            },
            number,
            producers,
            swapped_in: Vec::new(),
            replaced: Vec::new(),
            state: Some(state),
        }
    }

    pub fn mark_found(&mut self, header: &BatchHeader) {
        mark_found(&mut self.producers, header);
    }
}

/// Removes a batch that was found in the log, if it is the one that the checkpoint describes.
pub fn mark_found(missing: &mut MissingBatches, header: &BatchHeader) {
    let met = missing.get(&header.base_offset).is_some_and(|(id, b)| {
        // A marker has no sequence. The checkpoint has the one of its producer's last batch.
        let ends = header.base_sequence < 0 || b.last_sequence == header.last_sequence();
        *id == header.producer_id
            && b.epoch == header.producer_epoch
            && b.first_sequence == header.base_sequence
            && ends
            && b.last_offset == header.last_offset()
    });
    if met {
        missing.remove(&header.base_offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_records::build;
    use millrace_types::ProducerEpoch;

    fn header(attributes: i16, sequence: i32) -> BatchHeader {
        let b = build::batch(3, b"abc", 7, Some((40, 2, sequence)));
        let b = build::with_attributes(b, attributes);
        let mut header = BatchHeader::parse(&b).unwrap();
        header.base_offset = Offset(100);
        header
    }

    fn of_checkpoint(first_sequence: i32, last_sequence: i32) -> MissingBatches {
        let stored = StoredBatch {
            epoch: ProducerEpoch(2),
            first_sequence,
            last_sequence,
            base_offset: Offset(100),
            last_offset: Offset(102),
            timestamp_ms: 7,
        };
        MissingBatches::from([(Offset(100), (40, stored))])
    }

    fn is_met(first: i32, last: i32, header: &BatchHeader) -> bool {
        let mut missing = of_checkpoint(first, last);
        mark_found(&mut missing, header);
        missing.is_empty()
    }

    #[test]
    fn a_batch_that_the_checkpoint_knows_is_met_by_no_other() {
        let batch = header(0, 5);
        assert!(is_met(5, 7, &batch));
        assert!(!is_met(4, 7, &batch), "another first sequence");
        assert!(!is_met(5, 8, &batch), "another last sequence");
        type Change = fn(&mut BatchHeader);
        let changes: [(Change, &str); 4] = [
            (|h| h.producer_id = 41, "another producer"),
            (|h| h.producer_epoch = ProducerEpoch(3), "another epoch"),
            (|h| h.base_offset = Offset(101), "elsewhere"),
            (|h| h.last_offset_delta = 3, "it ends behind"),
        ];
        for (change, what) in changes {
            let mut other = batch;
            change(&mut other);
            assert!(!is_met(5, 7, &other), "{what}");
        }
    }

    #[test]
    fn a_marker_is_met_whatever_sequence_its_producer_is_at() {
        let marker = header(0b11_0000, -1);
        assert!(is_met(-1, 7, &marker));
        assert!(is_met(-1, -1, &marker));
        assert!(!is_met(5, 7, &marker), "that was a batch with records");
    }
}

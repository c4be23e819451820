//! Tracks which replicas have had client traffic, so that a sample costs nothing for idle partitions.

use super::Partitions;
use crate::replica::{Replica, Traffic};
use millrace_records::BatchHeader;
use millrace_storage::requests::RecordChunk;
use millrace_types::{Offset, PartitionId};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The partitions with traffic since the last sample.
#[derive(Default)]
pub(super) struct ActivePartitions(RefCell<BTreeSet<PartitionId>>);

impl ActivePartitions {
    #[inline]
    pub(super) fn count_produced(&self, replica: &Replica, header: &BatchHeader) {
        let (bytes, records) = (header.size as u64, header.record_count as u64);
        if replica.traffic.add_produced(bytes, records) {
            self.insert(replica.id);
        }
    }

    /// Counts the batches of a fetch, whose first batch may begin before the fetch offset `from`.
    pub(super) fn count_fetched(&self, replica: &Replica, chunks: &[RecordChunk], from: Offset) {
        let (mut bytes_out, mut records_out) = (0, 0);
        for chunk in chunks {
            let mut rest = chunk.as_ref();
            bytes_out += rest.len() as u64;
            while let Ok(header) = BatchHeader::parse(rest) {
                if !header.is_control() {
                    let records = (header.next_offset() - from).min(header.record_count.into());
                    records_out += records.max(0) as u64;
                }
                rest = &rest[header.size.min(rest.len())..];
            }
        }
        if replica.traffic.add_fetched(bytes_out, records_out) && !chunks.is_empty() {
            self.insert(replica.id);
        }
    }

    #[cold]
    fn insert(&self, id: PartitionId) {
        self.0.borrow_mut().insert(id);
    }

    pub(super) fn remove(&self, id: PartitionId) {
        self.0.borrow_mut().remove(&id);
    }
}

pub fn take_traffic(partitions: &Partitions) -> Vec<(PartitionId, Traffic)> {
    let active = partitions.state.active.0.take().into_iter();
    active
        .filter_map(|id| Some((id, partitions.find(id)?.traffic.take())))
        .collect()
}

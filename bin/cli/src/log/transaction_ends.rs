//! The transaction markers in the files of an export, which decide whether a transactional batch was committed.

use millrace_records::{BatchHeader, control};
use std::collections::{BTreeMap, HashMap};
use std::io;

/// By topic, then by partition, producer ID and the marker's offset: whether the marker commits.
#[derive(Default)]
pub(super) struct TransactionEnds(HashMap<String, BTreeMap<(i32, i64, i64), bool>>);

impl TransactionEnds {
    /// Remembers the batch if it is a marker.
    pub(super) fn observe(
        &mut self,
        (topic, partition): (&str, i32),
        header: &BatchHeader,
        batch: &[u8],
    ) -> io::Result<()> {
        if let Some(commits) = control::marker_outcome(header, batch)? {
            let markers = self.0.entry(topic.to_owned()).or_default();
            markers.insert(
                (partition, header.producer_id, header.base_offset.0),
                commits,
            );
        }
        Ok(())
    }

    /// Whether a batch was committed; `None` if no file has the end of its transaction.
    pub(super) fn is_committed(
        &self,
        (topic, partition): (&str, i32),
        header: &BatchHeader,
    ) -> Option<bool> {
        if !header.is_transactional() {
            return Some(true);
        }
        let at = |offset| (partition, header.producer_id, offset);
        let mut later = (self.0.get(topic)?).range(at(header.base_offset.0)..=at(i64::MAX));
        later.next().map(|(_, commits)| *commits)
    }
}

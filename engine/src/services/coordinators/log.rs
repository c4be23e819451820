//! Replays a coordinator's log: passes every record and transaction marker to a callback, once and in log order.

use super::Coordinators;
use crate::replica::Replica;
use millrace_base::error::PartitionError;
use millrace_records::control::outcome;
use millrace_records::{BatchHeader, key_values};
use millrace_rt as rt;
use millrace_storage::requests::{FetchItem, FetchOptions, Fetched};
use millrace_types::limits::COORDINATOR_READ_BYTES;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::time::Duration;

/// A data record or a transaction marker from a coordinator's log.
pub enum ReplayedRecord<'a> {
    Record {
        key: &'a [u8],
        value: Option<&'a [u8]>,
    },
    /// The end of a transaction of the batch's producer.
    Marker { commit: bool },
}

impl Coordinators {
    /// Replays the entire log of a partition, each record with the header of its batch. Returns the number of bytes read.
    pub(super) async fn replay_log(
        &self,
        replica: &Replica,
        mut apply: impl FnMut(&BatchHeader, ReplayedRecord),
    ) -> Result<u64, PartitionError> {
        let (bounds, _) = replica.log.reader().bounds(false);
        let mut offset = bounds.log_start;
        let mut bytes = 0;
        let options = FetchOptions {
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: COORDINATOR_READ_BYTES,
            read_committed: false,
        };
        while offset < bounds.high_watermark {
            let item = FetchItem {
                partition: replica.id,
                offset,
                max_bytes: COORDINATOR_READ_BYTES,
                current_leader_epoch: LeaderEpoch::NONE,
                last_fetched_epoch: LeaderEpoch::NONE,
            };
            let mut fetched = self.shard.partitions().fetch(vec![item], options).await;
            let fetched = fetched.pop().expect("one result for one item")?;
            bytes += fetched.bytes() as u64;
            match apply_all(&fetched, offset, &mut apply).await? {
                Some(next) if next > offset => offset = next,
                // A fetch that waits for memory may return nothing.
                Some(_) | None if self.shard.stopping.get() => {
                    return Err(PartitionError::Stopping);
                }
                Some(_) | None => rt::sleep(Duration::from_millis(10)).await,
            }
        }
        Ok(bytes)
    }

    pub(super) fn has_records(&self, id: PartitionId) -> bool {
        let replica = self.shard.partitions().find(id);
        replica.is_some_and(|p| {
            let log = p.log.summary();
            log.log_end > log.log_start
        })
    }
}

/// Applies what was read, and returns the offset after it. Skips batches that end before `offset`: they were applied
/// already.
async fn apply_all(
    fetched: &Fetched,
    offset: Offset,
    apply: &mut impl FnMut(&BatchHeader, ReplayedRecord<'_>),
) -> Result<Option<Offset>, PartitionError> {
    let mut next = None;
    for chunk in &fetched.records {
        let mut bytes: &[u8] = chunk.as_ref();
        while !bytes.is_empty() {
            let header = BatchHeader::parse(bytes).map_err(PartitionError::Corrupt)?;
            if header.size > bytes.len() {
                return Err(PartitionError::Storage(
                    "a batch ends beyond what was read".into(),
                ));
            }
            let (batch, rest) = bytes.split_at(header.size);
            bytes = rest;
            next = Some(header.next_offset());
            if header.next_offset() <= offset {
                continue;
            }
            let records =
                key_values::records(batch).map_err(|e| PartitionError::Storage(e.to_string()))?;
            for (key, value) in records {
                let Some(key) = key else { continue };
                if header.is_control() {
                    if let Some(commit) = outcome(&key) {
                        apply(&header, ReplayedRecord::Marker { commit });
                    }
                } else {
                    apply(
                        &header,
                        ReplayedRecord::Record {
                            key: &key,
                            value: value.as_deref(),
                        },
                    )
                }
            }
            rt::yield_if_needed().await;
        }
    }
    Ok(next)
}

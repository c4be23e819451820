//! Proves that a first copy from Kafka before 3.1 has missed no tombstone.
//!
//! Those releases count `delete.retention.ms` from the age of a tombstone's segment, so two cleanings in a row may remove a value that
//! was copied, and then its tombstone, which was not. The value always goes first. The leader therefore copies up to the source's end,
//! and then reads the source again up to the last gap: if every copied record is still there, no gap hides a tombstone of one. Later
//! tombstones are younger than the copy, and are covered by their retention.

use super::Mirroring;
use super::leader::Setback;
use crate::mirror::source::SourceRecords;
use crate::replica::Replica;
use millrace_base::error::PartitionError;
use millrace_meta::mirrors::{PartitionOrigin, StopReason};
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_storage::log::read::ReadRequest;
use millrace_types::Offset;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

const READ_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Default)]
enum State {
    /// The leader has had no session yet.
    #[default]
    Undecided,
    Unneeded,
    /// `until` is the first high watermark that the source has reported.
    Copying {
        until: Option<Offset>,
        last_gap: Offset,
    },
    Reading {
        next: Offset,
        last_gap: Offset,
    },
    Passed,
}

/// Nothing is stored: a new leader begins again.
#[derive(Default)]
pub(super) struct Recheck(Cell<State>);

fn is_compacted_first_copy(replica: &Replica) -> bool {
    replica.origin() == PartitionOrigin::Copying && replica.log.config().cleanup_policy.compact
}

/// The headers of the complete batches.
fn headers(mut batches: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(batches).ok()?;
        batches = batches.get(header.size..)?;
        Some(header)
    })
}

impl Recheck {
    /// Whether the first copy must not end yet.
    pub fn is_pending(&self, replica: &Replica) -> bool {
        !matches!(self.0.get(), State::Unneeded | State::Passed) && is_compacted_first_copy(replica)
    }

    /// The fetch offset, while the source is read again.
    pub fn position(&self) -> Option<Offset> {
        match self.0.get() {
            State::Reading { next, .. } => Some(next),
            State::Undecided | State::Unneeded | State::Copying { .. } | State::Passed => None,
        }
    }

    pub fn on_session(&self, replica: &Replica, drops_tombstones_early: bool) {
        if !matches!(self.0.get(), State::Undecided | State::Unneeded) {
            return;
        }
        let is_needed = drops_tombstones_early && is_compacted_first_copy(replica);
        self.0.set(if is_needed {
            // The gaps that an earlier leader has seen are unknown.
            State::Copying {
                until: None,
                last_gap: replica.log.log_end(),
            }
        } else {
            State::Unneeded
        });
    }

    /// Compaction has removed records before or in the batch at `last_gap`.
    pub fn on_gap(&self, last_gap: Offset) {
        if let State::Copying { until, .. } = self.0.get() {
            self.0.set(State::Copying { until, last_gap });
        }
    }

    pub fn on_appended(&self, replica: &Replica, high_watermark: Offset) {
        let State::Copying { until, last_gap } = self.0.get() else {
            return;
        };
        let until = until.unwrap_or(high_watermark);
        if replica.log.log_end() < until {
            let until = Some(until);
            return self.0.set(State::Copying { until, last_gap });
        }
        self.0.set(State::Reading {
            next: Offset::ZERO,
            last_gap,
        });
        self.advance(replica.log.client_start());
    }

    /// The records below `offset` are compared, or deleted at the source.
    pub fn advance(&self, offset: Offset) {
        if let State::Reading { next, last_gap } = self.0.get() {
            let next = next.max(offset);
            self.0.set(if next < last_gap {
                State::Reading { next, last_gap }
            } else {
                State::Passed
            });
        }
    }

    /// Compares the response to a fetch at [`Recheck::position`] with the log.
    pub async fn compare(
        &self,
        mirroring: &Mirroring,
        replica: &Rc<Replica>,
        records: &SourceRecords,
    ) -> Result<(), Setback> {
        let State::Reading { next, last_gap } = self.0.get() else {
            return Ok(());
        };
        let (mut theirs, mut end) = (BTreeMap::new(), next);
        for header in headers(&records.batches) {
            theirs.insert(header.base_offset, header.record_count);
            end = header.next_offset().min(last_gap);
        }
        let mut offset = next.max(records.log_start).max(replica.log.client_start());
        while offset < end {
            let ours = read_headers(mirroring, replica, offset)
                .await
                .map_err(|error| Setback::Blocked(format!("cannot read this replica: {error}")))?;
            // Compaction here may have removed more.
            let is_intact = |ours: &BatchHeader| {
                ours.is_control()
                    || ours.base_offset >= end
                    || ours.record_count <= theirs.get(&ours.base_offset).copied().unwrap_or(0)
            };
            if let Some(changed) = ours.iter().find(|ours| !is_intact(ours)) {
                return Err(Setback::Stop(StopReason::Compacted {
                    partition: replica.id.index,
                    offset: changed.next_offset(),
                }));
            }
            let last = ours.last().ok_or_else(|| {
                Setback::Blocked(format!("this replica has no batch from offset {offset} on"))
            })?;
            offset = last.next_offset();
            rt::yield_if_needed().await;
        }
        self.advance(end);
        Ok(())
    }
}

async fn read_headers(
    mirroring: &Mirroring,
    replica: &Rc<Replica>,
    offset: Offset,
) -> Result<Vec<BatchHeader>, PartitionError> {
    let (shard, end) = (&mirroring.shard, replica.log.log_end());
    let durable = shard.journal.wait_all_durable().await;
    durable.map_err(PartitionError::Storage)?;
    let request = ReadRequest {
        offset,
        max_bytes: READ_BYTES,
        disk_read_bytes: READ_BYTES,
        at_least_one: true,
    };
    let read = shard
        .partitions()
        .read_in_turn(replica, request, end)
        .await?;
    let chunks: Vec<&[u8]> = read.records.iter().map(AsRef::as_ref).collect();
    Ok(headers(&chunks.concat()).collect())
}

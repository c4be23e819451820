//! Moves the log end offset over offsets at which the source has no records.
//!
//! Only a batch can do that on every replica, so the leader appends *fillers*: empty batches, like those that compaction leaves. They lie
//! below the source's log start offset, and are deleted as soon as they are committed.

use super::Mirroring;
use super::leader::{MirrorLeader, Setback};
use millrace_records::{BatchHeader, build, control};
use millrace_rt as rt;
use millrace_types::{JournalSequence, Offset, Producer};
use std::collections::BTreeMap;

/// The largest gap before a batch, and the most offsets of a filler. Offsets within a segment are relative to its base, and have 31 bits.
pub(super) const GAP_MAX: i64 = 2_000_000_000;
/// Each filler of a long gap takes a segment.
const FILLERS_MAX: i64 = 16_384;

pub(super) fn is_filler(header: &BatchHeader) -> bool {
    header.record_count == 0 && !header.has_producer()
}

fn append(
    leader: &MirrorLeader,
    mirroring: &Mirroring,
    batch: &[u8],
) -> Result<JournalSequence, Setback> {
    let header = BatchHeader::parse(batch).expect("the batch was built here");
    leader.append(
        mirroring,
        &BatchHeader {
            base_offset: leader.log_end(),
            ..header
        },
        batch,
    )
}

/// Moves the log end offset to `to`. Returns the journal sequence of the last filler, if one was needed.
pub(super) fn fill(
    leader: &MirrorLeader,
    mirroring: &Mirroring,
    to: Offset,
) -> Result<Option<JournalSequence>, Setback> {
    if to - leader.log_end() > GAP_MAX * FILLERS_MAX {
        let max = GAP_MAX * FILLERS_MAX;
        return Err(Setback::Blocked(format!(
            "the source continues at offset {to}, and a mirror can skip at most {max} offsets"
        )));
    }
    let mut sequence = None;
    while leader.log_end() < to {
        let offsets = (to - leader.log_end()).min(GAP_MAX) as i32;
        // Without a timestamp, so that the filler neither rolls its segment nor holds up retention.
        let filler = build::with_changes(build::batch(1, &[], -1, None), |header| {
            (header.record_count, header.last_offset_delta) = (0, offsets - 1)
        });
        sequence = Some(append(leader, mirroring, &filler)?);
    }
    Ok(sequence)
}

/// The producers whose markers may have been in a gap, after which the source continues with `batches`.
///
/// A producer that has a later batch also gets a later marker, which ends the earlier transaction too.
pub(super) fn without_later_batch(leader: &MirrorLeader, mut batches: &[u8]) -> Vec<Producer> {
    let open = leader.replica.log.open_transactions().into_iter();
    let mut open: BTreeMap<i64, Producer> = open
        .map(|(id, epoch, _)| (id, Producer { id, epoch }))
        .collect();
    while let Ok(header) = BatchHeader::parse(batches)
        && header.size <= batches.len()
    {
        if header.is_transactional() {
            open.remove(&header.producer_id);
        }
        batches = &batches[header.size..];
    }
    open.into_values().collect()
}

/// Each marker takes one offset of the gap.
pub(super) fn abort(
    leader: &MirrorLeader,
    mirroring: &Mirroring,
    producers: Vec<Producer>,
) -> Result<(), Setback> {
    for producer in producers {
        append(
            leader,
            mirroring,
            &control::marker(producer, -1, false, rt::wall_ms()),
        )?;
    }
    Ok(())
}

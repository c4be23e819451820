//! The index of an extent. Field names are part of the stored format.

use crate::TierError;
use crate::codec::ObjectName;
use millrace_records::BatchHeader;
use millrace_types::Offset;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Consecutive complete batches within a part: the unit of downloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockEntry {
    /// The end of the previous block, even where compaction once left a gap.
    pub base: Offset,
    pub end: Offset,
    pub part: u32,
    pub position: u32,
    pub bytes: u32,
    /// Unlike the batches' own CRCs, this covers their offsets and epochs.
    pub crc: u32,
    pub max_timestamp_ms: i64,
}

impl BlockEntry {
    /// The block's bytes within its part.
    pub(crate) fn range(&self) -> Range<u64> {
        let start = u64::from(self.position);
        start..start + u64::from(self.bytes)
    }

    pub(crate) fn verify(&self, key: &str, bytes: &[u8]) -> Result<(), TierError> {
        if crc32fast::hash(bytes) == self.crc {
            return Ok(());
        }
        let (first, last) = (self.base, self.end - 1);
        Err(TierError::corrupt(
            key,
            format!("the checksum of offsets {first} to {last} does not match"),
        ))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTxn {
    pub producer_id: i64,
    pub first: Offset,
    pub marker: Offset,
}

impl AbortedTxn {
    pub fn overlaps(&self, from: Offset, to: Offset) -> bool {
        self.marker >= from && self.first < to
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExtentIndex {
    pub name: ObjectName,
    pub blocks: Vec<BlockEntry>,
    /// Every aborted transaction that overlaps the extent, sorted by first offset.
    pub aborted: Vec<AbortedTxn>,
}

/// The position and header of each batch in bytes whose checksum was verified.
pub(crate) fn batches(bytes: &[u8]) -> impl Iterator<Item = (usize, BatchHeader)> + '_ {
    let mut next = 0;
    std::iter::from_fn(move || {
        let (at, header) = (next, BatchHeader::parse(bytes.get(next..)?).ok()?);
        next += header.size;
        (next <= bytes.len()).then_some((at, header))
    })
}

/// Some producers leave out a batch's largest timestamp.
pub(crate) fn max_timestamp(header: &BatchHeader) -> i64 {
    match header.max_timestamp {
        ..=0 if header.delete_horizon().is_none() => {
            header.base_timestamp.max(header.max_timestamp)
        }
        given => given,
    }
}

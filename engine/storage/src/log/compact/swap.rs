//! Swaps old segments for their compacted replacement. A swap file records each swap in progress.
//!
//! The old segments are valid until the swap file is durable, and the new one from then on. After a crash, the next startup finishes the
//! swap. The file is deleted once a checkpoint lists the new segment.

use crate::log::corruption::invalid_data;
use crate::log::index::segment_stem;
use crate::log::seal::{unseal, with_checksum};
use crate::log::segment::{SEGMENT_EXTENSIONS, UnsavedChecksums, remove_files};
use crate::log::state::{PartitionState, SegmentState};
use bytes::BufMut;
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::state_reader::StateReader;
use millrace_types::{Offset, PartitionId, TopicId};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The directory of swap files, below the data directory.
pub const SWAPS_DIR: &str = "swaps";
/// The directory of segments that are being written, below a partition's directory.
pub const COMPACTED_DIR: &str = "compacted";
const MAGIC: u32 = 0x5753_4c4d; // "MLSW"
const FORMAT: u32 = 1;
const BYTES_MAX: u64 = 256 << 20;
const OLD_MAX: usize = 1 << 24;
const REMOVED_ABORTED_MAX: usize = 1 << 24;

/// The replacement of adjacent segments by one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentSwap {
    pub id: PartitionId,
    /// Base offsets of the old segments; the new one has the base offset of the first.
    pub old: Vec<Offset>,
    pub new: SegmentState,
    /// Producer ID and marker offset of the aborted transactions that compaction removed entirely.
    pub removed_aborted: Vec<(i64, Offset)>,
}

impl SegmentSwap {
    /// Path of the swap file.
    pub fn path(&self, data_dir: &Path) -> PathBuf {
        let (id, base) = (self.id, self.new.base);
        let name = format!("{}-{}-{}", id.topic, id.index, segment_stem(base));
        data_dir.join(SWAPS_DIR).join(name)
    }

    /// Writes the swap file. From then on the swap has to be finished.
    pub async fn begin(&self, data_dir: &Path) -> io::Result<()> {
        rt::fs::create_dir_all(&data_dir.join(SWAPS_DIR)).await?;
        rt::fs::write_atomic(&self.path(data_dir), &self.encode()).await
    }

    /// Moves the new files over the old ones and deletes the rest, durably. Can be repeated.
    pub async fn finish(&self, dir: &Path) -> io::Result<()> {
        let aside = dir.join(COMPACTED_DIR);
        let stem = segment_stem(self.new.base);
        let mut moved = false;
        for extension in SEGMENT_EXTENSIONS {
            let from = aside.join(&stem).with_extension(extension);
            let to = dir.join(&stem).with_extension(extension);
            // An earlier attempt moved the file before a crash.
            moved |= unless_missing(rt::fs::rename(&from, &to).await)?.is_some();
        }
        for base in &self.old[1..] {
            remove_files(dir, *base).await?;
        }
        rt::fs::sync_dir(dir).await?;
        if moved {
            rt::fs::sync_dir(&aside).await
        } else {
            Ok(())
        }
    }

    /// Updates the checkpointed state of a partition for the finished swap; does nothing if it is up to date.
    pub fn apply(&self, state: &mut PartitionState) {
        let begins = state
            .segments
            .iter()
            .position(|s| self.old.contains(&s.base));
        // `None` if retention has deleted all of the old segments.
        if let Some(begins) = begins {
            state.segments.retain(|s| !self.old.contains(&s.base));
            state.segments.insert(begins, self.new.clone());
        }
        let removed: BTreeSet<&(i64, Offset)> = self.removed_aborted.iter().collect();
        state
            .transactions
            .retain(|t| t.is_open() || !removed.contains(&(t.producer_id, t.last)));
        state.aborted_files.remove_markers(&self.removed_aborted);
        let gaps = &mut state.cleaned.gaps_below;
        *gaps = (*gaps).max(self.new.next_offset);
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128 + 8 * self.old.len());
        out.put_u32_le(MAGIC);
        out.put_u32_le(FORMAT);
        out.put_slice(&self.id.topic.0);
        out.put_i32_le(self.id.index);
        out.put_i64_le(self.new.base.0);
        out.put_u64_le(self.new.bytes);
        out.put_i64_le(self.new.next_offset.0);
        out.put_i64_le(self.new.max_timestamp_ms);
        out.put_i64_le(self.new.max_timestamp_offset.0);
        out.put_u32_le(self.old.len() as u32);
        self.old.iter().for_each(|base| out.put_i64_le(base.0));
        out.put_u32_le(self.removed_aborted.len() as u32);
        for (producer, marker) in &self.removed_aborted {
            out.put_i64_le(*producer);
            out.put_i64_le(marker.0);
        }
        with_checksum(out)
    }

    /// Decodes the swap file.
    ///
    /// # Errors
    /// Why the file is invalid.
    pub fn decode(bytes: &[u8]) -> Result<SegmentSwap, &'static str> {
        let mut r = StateReader(unseal(bytes)?);
        if r.u32()? != MAGIC {
            return Err("not a segment swap file");
        }
        if r.u32()? != FORMAT {
            return Err("unsupported format version: use the newer millrace");
        }
        let id = PartitionId::new(TopicId(r.bytes()?), r.i32()?);
        let (base, size) = (r.offset()?, r.u64()?);
        let new = SegmentState {
            base,
            bytes: size,
            next_offset: r.offset()?,
            max_timestamp_ms: r.i64()?,
            max_timestamp_offset: r.offset()?,
            closed: true,
            finished: true,
            sums: UnsavedChecksums::none(size),
        };
        let old = r.list(OLD_MAX, StateReader::offset)?;
        let forgotten = r.list(REMOVED_ABORTED_MAX, |r| Ok((r.i64()?, r.offset()?)))?;
        let is_sorted = old.windows(2).all(|w| w[0] < w[1]) && old.first() == Some(&base);
        if !is_sorted || !r.0.is_empty() || size == 0 || size > i32::MAX as u64 {
            return Err("invalid segment list or size");
        }
        Ok(SegmentSwap {
            id,
            old,
            new,
            removed_aborted: forgotten,
        })
    }
}

/// Reads all swap files below a data directory.
pub async fn read_pending_swaps(data_dir: &Path) -> io::Result<Vec<(PathBuf, SegmentSwap)>> {
    let dir = data_dir.join(SWAPS_DIR);
    let entries = rt::fs::list_if_exists(&dir).await?;
    let mut found = Vec::new();
    for entry in entries.iter().filter(|e| !e.name.ends_with(".tmp")) {
        let path = dir.join(&entry.name);
        let bytes = read_file(&path, BYTES_MAX).await?;
        let swap = SegmentSwap::decode(&bytes).map_err(|why| {
            let what = format!(
                "{}: {why}; `millrace log verify` gives the remedy",
                path.display()
            );
            invalid_data(what)
        })?;
        found.push((path, swap));
    }
    Ok(found)
}

/// Returns once a shard has been able to write a file where swap files go.
pub async fn probe(data_dir: &Path, shard: usize) -> io::Result<()> {
    let dir = data_dir.join(SWAPS_DIR);
    rt::fs::create_dir_all(&dir).await?;
    let file = dir.join(format!("probe-{shard}.tmp"));
    rt::fs::write_atomic(&file, b"probe\n").await?;
    rt::fs::remove_file(&file).await
}

/// Durably deletes swap files, once a checkpoint lists the new segments.
pub async fn remove_swap_files(data_dir: &Path, files: &[PathBuf]) -> io::Result<()> {
    for file in files {
        unless_missing(rt::fs::remove_file(file).await)?;
    }
    match files {
        [] => Ok(()),
        [..] => rt::fs::sync_dir(&data_dir.join(SWAPS_DIR)).await,
    }
}

/// Deletes the remains of a compaction that was interrupted before its swap.
pub async fn remove_compacted_dir(dir: &Path) -> io::Result<()> {
    unless_missing(rt::fs::remove_dir_all(&dir.join(COMPACTED_DIR)).await).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn swap() -> SegmentSwap {
        SegmentSwap {
            id: PartitionId::new(TopicId([3; 16]), 4),
            old: vec![Offset(10), Offset(40), Offset(60)],
            new: SegmentState {
                base: Offset(10),
                bytes: 5_000,
                next_offset: Offset(90),
                max_timestamp_ms: 7,
                max_timestamp_offset: Offset(12),
                closed: true,
                finished: true,
                sums: UnsavedChecksums::none(5_000),
            },
            removed_aborted: vec![(9, Offset(33))],
        }
    }

    #[test]
    fn swap_file_round_trips_and_corruption_is_detected() {
        let bytes = swap().encode();
        assert_eq!(SegmentSwap::decode(&bytes), Ok(swap()));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x40;
            assert!(SegmentSwap::decode(&bad).is_err(), "byte {at}");
            assert!(
                SegmentSwap::decode(&bytes[..at]).is_err(),
                "truncated at {at}"
            );
        }
        let mut elsewhere = swap();
        elsewhere.old[0] = Offset(9);
        assert!(SegmentSwap::decode(&elsewhere.encode()).is_err());
    }
}

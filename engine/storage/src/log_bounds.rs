//! A second copy of the part of a checkpoint that cannot be rebuilt from the records: where each log starts, and whether it is empty or
//! offline.
//!
//! The file is in the directory of the checkpoint's journal, and is removed with it. It is replaced before the checkpoint, and only if it
//! has changed. Only `millrace log repair` reads it.

use crate::checkpoint::{Checkpoint, PartitionState};
use crate::journal::entry::{JournalId, body_crc};
use bytes::BufMut;
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_types::limits::PARTITIONS_MAX;
use millrace_types::state_reader::StateReader;
use millrace_types::{Offset, PartitionId, TopicId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const FILE_NAME: &str = "log-bounds";
const MAGIC: u32 = 0x3142_4c4d; // "MLB1"
const BYTES_MAX: u64 = 64 * PARTITIONS_MAX as u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogBounds {
    pub start: Offset,
    /// The log also ends at `start`.
    pub is_empty: bool,
    pub offline_from: Option<Offset>,
}

/// Omits the logs that start at 0 and are online, so that their first records do not change the file.
pub type ShardBounds = BTreeMap<PartitionId, LogBounds>;

/// The writer of a shard's file.
#[derive(Default)]
pub struct LogBoundsFile {
    /// `None` while the content of the file is unknown.
    stored: RefCell<Option<ShardBounds>>,
}

impl LogBoundsFile {
    /// Stores the bounds of a checkpoint that is about to be written.
    ///
    /// # Errors
    /// The file can be neither replaced nor removed. It must not be older than the checkpoint, as a reset can lower a log start offset.
    pub async fn update(&self, journal_dir: &Path, checkpoint: &Checkpoint) -> io::Result<()> {
        let bounds: ShardBounds = checkpoint.partitions.iter().filter_map(bounds_of).collect();
        if self.stored.take().as_ref() != Some(&bounds) {
            let path = journal_dir.join(FILE_NAME);
            if let Err(error) =
                rt::fs::write_atomic_owned(&path, encode(checkpoint.journal, &bounds)).await
            {
                // A full journal disk must not hold up the checkpoint, which frees journal files.
                match rt::fs::remove_file(&path).await {
                    Err(missing) if missing.kind() == io::ErrorKind::NotFound => {}
                    removed => {
                        tracing::warn!(path = %path.display(), %error, "cannot copy the log start offsets; the next checkpoint retries");
                        removed?;
                    }
                }
                return rt::fs::sync_dir(journal_dir).await;
            }
        }
        self.stored.replace(Some(bounds));
        Ok(())
    }
}

/// `None` if the file is corrupt or missing, as in a journal of an older release.
pub async fn read(journal_dir: &Path, journal: JournalId) -> io::Result<Option<ShardBounds>> {
    let bytes = unless_missing(read_file(&journal_dir.join(FILE_NAME), BYTES_MAX).await)?;
    Ok(bytes.and_then(|bytes| decode(journal, &bytes)))
}

fn bounds_of(state: &PartitionState) -> Option<(PartitionId, LogBounds)> {
    let bounds = LogBounds {
        start: state.log_start,
        is_empty: state.log_start >= state.durable,
        offline_from: state.offline_from,
    };
    (bounds.start > Offset::ZERO || bounds.offline_from.is_some()).then_some((state.id, bounds))
}

fn encode(journal: JournalId, all: &ShardBounds) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u32_le(MAGIC);
    out.put_u32_le(all.len() as u32);
    for (id, bounds) in all {
        out.put_slice(&id.topic.0);
        out.put_i32_le(id.index);
        out.put_i64_le(bounds.start.0);
        out.put_u8(bounds.is_empty.into());
        out.put_i64_le(bounds.offline_from.unwrap_or(Offset::NONE).0);
    }
    out.put_u32_le(body_crc(journal, &out));
    out
}

fn decode(journal: JournalId, bytes: &[u8]) -> Option<ShardBounds> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    let mut reader = StateReader(body);
    if body_crc(journal, body) != u32::from_le_bytes(*crc) || reader.u32() != Ok(MAGIC) {
        return None;
    }
    let all = reader.list(PARTITIONS_MAX, |reader| {
        let id = PartitionId::new(TopicId(reader.bytes()?), reader.i32()?);
        let bounds = LogBounds {
            start: reader.offset()?,
            is_empty: reader.bytes::<1>()? != [0],
            offline_from: Some(Offset(reader.i64()?)).filter(|from| *from != Offset::NONE),
        };
        Ok((id, bounds))
    });
    Some(all.ok()?.into_iter().collect())
}

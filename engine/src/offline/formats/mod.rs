//! Re-exports the stored formats for tests that feed malformed input to their decoders. A running broker must not use this module.

mod deprecated;
mod segment_scan;

pub use deprecated::*;

pub use crate::checkpoint::{Checkpoint, PartitionState, SegmentState};
pub use crate::journal::digest::{Digest, DigestCommit, Reference, SegmentName};
pub use crate::journal::entry::{
    body_crc, entries, CarryOver, CommitHeader, EntryHeader, EntryKind, JournalId,
    ENTRY_HEADER_BYTES, HEADER_BYTES,
};
pub use crate::journal::rebuild::CommitRebuilder;
pub use crate::journal::recover::{Commit, JournalScan};
pub use crate::log::checksums::block_checksum;
pub use crate::log::decompress::{validate_blocking as check_compressed, RecordSizeLimit};
pub use crate::log::epochs::EpochHistory;
pub use crate::log::index::{segment_stem, OffsetEntry, SegmentIndex, TimeEntry};
pub use crate::log::restore::LastBlockCopy;
pub use crate::log::segment::{SegmentFiles, UnsavedChecksums};
pub use crate::log::validate::RecordValidator;
pub use crate::manifest::{DirectoryRef, JournalRef, Manifest};
pub use crate::meta::{format as meta_log, snapshot as meta_snapshot};
pub use crate::offline::inspect::segment::{check as check_segment, Contents, Expected};
pub use crate::offline::inspect::walk::{Seen, Walker};
pub use crate::records::search::{RecordTime, Search, TimestampQuery};
pub use segment_scan::SegmentScan;

/// The small files of an Apache Kafka log directory.
pub mod kafka {
    pub use crate::log::directory::parse_topic_id;
    pub use crate::offline::adopt::source::{latest_epoch, offsets, producers};

    /// Deprecated: renamed to [`parse_topic_id`].
    pub use self::parse_topic_id as topic_id;
}

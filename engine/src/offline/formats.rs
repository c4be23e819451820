//! Re-exports the stored formats for tests that feed malformed input to their decoders. A running broker must not use this module.

pub use crate::checkpoint::{Checkpoint, PartitionState, SegmentState};
pub use crate::journal::digest::{Digest, DigestCommit, Reference, SegmentName};
pub use crate::journal::entry::{
    CarryOver, CommitHeader, ENTRY_HEADER_BYTES, EntryHeader, EntryKind, HEADER_BYTES, JournalId,
    body_crc, entries,
};
pub use crate::journal::rebuild::CommitRebuilder;
pub use crate::journal::recover::{Commit, JournalScan};
pub use crate::log::checksums::block_checksum;
pub use crate::log::decompress::{RecordSizeLimit, validate_blocking as check_compressed};
pub use crate::log::epochs::EpochHistory;
pub use crate::log::header_scan::HeaderScan;
pub use crate::log::index::{OffsetEntry, SegmentIndex, TimeEntry, segment_stem};
pub use crate::log::restore::LastBlockCopy;
pub use crate::log::segment::{SegmentFiles, UnsavedChecksums};
pub use crate::log::validate::RecordValidator;
pub use crate::manifest::{DirectoryRef, JournalRef, Manifest};
pub use crate::meta::{format as meta_log, snapshot as meta_snapshot};
pub use crate::offline::inspect::segment::{Contents, Expected, check as check_segment};
pub use crate::offline::inspect::walk::{Seen, Walker};
pub use crate::records::search::{RecordTime, Search, TimestampQuery};

/// The small files of an Apache Kafka log directory.
pub mod kafka {
    pub use crate::log::directory::parse_topic_id;
    pub use crate::offline::adopt::source::{latest_epoch, offsets, producers};
}

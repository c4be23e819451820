//! Inspects the data directory of a stopped node: verify, dump and repair. Only `repair` changes files, and it backs them up first.

pub(crate) mod directory;
pub mod dump;
mod extent;
mod index;
mod journals;
mod known;
pub(crate) mod layout;
mod partition;
mod references;
pub mod repair;
pub(crate) mod segment;
pub mod verify;
pub(crate) mod walk;

use millrace_types::{Offset, PartitionId};
use std::path::{Path, PathBuf};

pub use directory::require_data_directory;
pub use layout::RecordedDirs;
pub use verify::verify;

/// The data directories of a node and its journals.
#[derive(Clone, Debug)]
pub struct Directories {
    /// The first data directory.
    pub data: PathBuf,
    /// The other data directories. If empty, they are at the paths in the manifest.
    pub others: Vec<PathBuf>,
    pub journals: PathBuf,
}

impl Directories {
    /// `journal_dir` is set if the journals are outside of the data directory.
    pub fn new(data: PathBuf, journal_dir: Option<PathBuf>) -> Directories {
        let journals = journal_dir.unwrap_or_else(|| data.join("journal"));
        Directories {
            data,
            others: Vec::new(),
            journals,
        }
    }
}

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// A write that a crash cut short. It was never acknowledged.
    TornTail,
    /// A file that no start reads: about to be deleted, or not ours.
    Leftover,
    /// Bytes that differ from those written.
    Damage,
}

/// The subject of a finding, for repairs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Subject {
    /// Records from `from` on cannot all be trusted.
    Records {
        partition: PartitionId,
        from: Offset,
    },
    /// Block checksums that do not match intact batches.
    Sums {
        partition: PartitionId,
        base: Offset,
    },
    /// Index files of a segment with intact batches.
    Index {
        partition: PartitionId,
        base: Offset,
    },
    /// `partition.metadata`.
    Identity {
        partition: PartitionId,
    },
    /// Bytes after the last record, in the last block of a segment.
    Padding {
        partition: PartitionId,
        base: Offset,
    },
    /// A checkpoint's state of a partition that does not match its batches.
    State {
        partition: PartitionId,
    },
    /// Acknowledged commits of a journal.
    Journal {
        number: usize,
    },
    Checkpoint {
        number: usize,
    },
    /// A data directory that is missing or does not belong with the others, or a partition that is in two of them.
    Layout,
    /// `manifest.json` or `identity.json`.
    Manifest,
    Metadata,
    /// Nothing that a repair could act on.
    None,
}

/// A result: where, what, its consequence for acknowledged records, and the remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub level: Level,
    pub file: PathBuf,
    pub byte: Option<u64>,
    pub what: String,
    pub means: String,
    pub advice: String,
    pub subject: Subject,
}

impl Finding {
    fn new(level: Level, file: &Path, byte: Option<u64>, what: impl Into<String>) -> Finding {
        Finding {
            level,
            file: file.to_path_buf(),
            byte,
            what: what.into(),
            means: String::new(),
            advice: String::new(),
            subject: Subject::None,
        }
    }

    fn means(mut self, means: impl Into<String>) -> Finding {
        self.means = means.into();
        self
    }

    fn advice(mut self, advice: impl Into<String>) -> Finding {
        self.advice = advice.into();
        self
    }

    fn about(mut self, subject: Subject) -> Finding {
        self.subject = subject;
        self
    }
}

/// Totals of what was checked.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Summary {
    pub partitions: u64,
    pub segments: u64,
    pub batches: u64,
    pub records: u64,
    pub segment_bytes: u64,
    pub journals: u64,
    pub commits: u64,
    pub torn_tails: u64,
    pub leftovers: u64,
    pub damages: u64,
    /// Whether the broker was stopped cleanly; false after a crash.
    pub clean: bool,
}

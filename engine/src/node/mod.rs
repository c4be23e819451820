//! The lifecycle of a node: startup, recovery, metadata updates and shutdown.
//!
//! Every change to the data directory is crash-safe: the next startup can recover from an interruption at any point.

#[cfg(test)]
mod aborted_transactions_tests;
mod accepted_losses;
mod checked_json;
mod cluster;
mod controlled_shutdown;
mod directory;
mod directory_file;
mod directory_paths;
mod directory_set;
mod disk_failure;
mod identity;
mod images;
mod index_rebuild;
mod limit_usage;
mod locations;
mod lost_directories;
mod mailboxes;
mod manifest_file;
pub mod metrics;
mod node_id;
mod old_journal;
mod own_address;
mod recovery;
mod recovery_plan;
mod segment_check;
mod start;
mod stop;
mod stray_dirs;
mod survey;

pub(crate) use directory_file::DirectoryFile;
pub(crate) use identity::DirectoryIdentity;
pub use mailboxes::{EngineHandle, Mailboxes};
pub use node_id::{Placement, locate};
pub(crate) use old_journal::{CORRUPT_MARKER, mark_corrupt_journal};
pub use own_address::{PEER_PORT, PeerOptions};
pub use start::{StartError, start};
pub use stop::ShardShutdown;
pub(crate) use survey::Survey;
pub use survey::{DataDirsReport, check_data_dirs};

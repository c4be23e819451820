//! Quorum recovery on the data directory of a stopped node.

pub use crate::meta::offline::{read, OfflineMetadata as StoredMetadata};
pub use crate::meta::quorum_recovery::recover;

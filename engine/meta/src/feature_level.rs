//! The feature level, which lets two releases run in one cluster.
//!
//! A node stops on a metadata command or field that its release does not know. Every change to the metadata log, to snapshots, to the
//! result of applying a command or to a format on disk is therefore tied to a level, and is used only once
//! [`Image::feature_level`](super::Image::feature_level) has reached that level.
//!
//! The level never decreases, and only an operator raises it.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The set of commands, fields and formats that a cluster may use.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct FeatureLevel(pub u16);

impl FeatureLevel {
    /// The releases that predate feature levels, up to commit b41cfe7.
    pub const V0: FeatureLevel = FeatureLevel(0);
    /// Adds the detection of restored data directories, an election by log length after a disk replacement, and packed producer state.
    pub const V1: FeatureLevel = FeatureLevel(1);
    /// Large batches are written once: the journal has digests.
    pub const V2: FeatureLevel = FeatureLevel(2);
    /// Adds reassignments, node removal, stop permits, follower fetching, the core ports of nodes, and quorum recovery.
    pub const V3: FeatureLevel = FeatureLevel(3);
    /// Adds the topic settings for schema validation, and idempotency keys in the producer state.
    pub const V4: FeatureLevel = FeatureLevel(4);
    /// Adds tiered storage, and the safeguards against data loss in repair, elections and restores.
    pub const V5: FeatureLevel = FeatureLevel(5);
    /// Adds the record of uploads and pending deletions in tiered storage, group offsets that are consistent with the uploads, more ACLs, files of
    /// aborted transactions, checkpoints in parts, mirroring, dead letter queues, and streams groups.
    pub const V6: FeatureLevel = FeatureLevel(6);
    /// Adds the safe defaults: replication that follows the cluster's size, ACLs for anonymous clients, closed inter-node ports, and mirrors
    /// that copy share groups.
    pub const V7: FeatureLevel = FeatureLevel(7);
    /// The highest level that this release supports. Gate a feature on its own level, not on this.
    pub const LATEST: FeatureLevel = FeatureLevel::V7;
    /// The highest level of release 0.3.0, the oldest that may run beside this one. Their cluster may be at any level.
    pub const OLDEST_PEER: FeatureLevel = FeatureLevel::V6;

    /// Whether this is level 0, which is never serialized: its releases reject unknown fields.
    pub fn is_v0(&self) -> bool {
        *self == FeatureLevel::V0
    }

    /// Describes for an operator what the cluster lacks while it stays at this level.
    pub fn missing_features(self) -> &'static str {
        match self {
            FeatureLevel::V0 => {
                "a restored data directory may go unrecognized, --replace-lost-disk may not elect the longest log, \
                short-lived producers can exceed --memory, large batches are written to disk twice, and replicas cannot be reassigned"
            }
            FeatureLevel::V1 => {
                "large batches are written to disk twice, and replicas cannot be reassigned"
            }
            FeatureLevel::V2 => "replicas cannot be reassigned",
            FeatureLevel::V3 => "schema validation and idempotency keys are not available",
            FeatureLevel::V4 => {
                "tiered storage and some safeguards against data loss in repair, elections and restores are disabled"
            }
            FeatureLevel::V5 => {
                "mirroring, dead letter queues, streams groups and some safeguards against data loss in tiered storage are disabled, ACLs are limited to 20,000, \
                and aborted transactions to 100,000 a partition"
            }
            FeatureLevel::V6 => {
                "acks=all may mean one copy, replication factors do not follow the cluster's size, and some safeguards of access control and \
                mirrors are disabled"
            }
            _ => "the features of later levels are disabled",
        }
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

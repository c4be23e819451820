//! The errors of tiered storage. Operators see their texts.

use millrace_types::Offset;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    #[error(
        "this node has no bucket for its tiered topics; start it with the cluster's --tier-url"
    )]
    NotConfigured,
    #[error("a request to the bucket failed: {0}")]
    Unavailable(String),
    #[error("another writer changed {0} in the bucket")]
    Conflict(String),
    #[error("{0} belongs to a newer leader or to a restored cluster")]
    Fenced(String),
    #[error(
        "the object {0} is missing from the bucket; put it back from a backup or from the bucket's versions"
    )]
    Missing(String),
    #[error(
        "the object {key} in the bucket is corrupt: {why}; put it back from a backup or from the bucket's versions"
    )]
    Corrupt { key: String, why: String },
    #[error(
        "offset {0} is neither on disk nor in the bucket; put the deleted objects back, or move consumers past the offsets that `millrace tier verify` names"
    )]
    Gap(Offset),
    #[error(
        "the log differs from the bucket below offset {0}, so uploads have stopped; `millrace tier restore` continues from the bucket"
    )]
    Diverged(Offset),
    #[error("this node runs with --tier-read-only, and so does not change the bucket")]
    ReadOnly,
    /// A failure within the cluster, such as of a disk or of the metadata quorum.
    #[error("{0}")]
    Cluster(String),
}

impl TierError {
    pub fn cluster(cause: impl ToString) -> TierError {
        TierError::Cluster(cause.to_string())
    }

    /// The key of the object, if the error is that it is missing or corrupt.
    pub fn lost_object(&self) -> Option<&str> {
        if let TierError::Missing(key) | TierError::Corrupt { key, .. } = self {
            return Some(key);
        }
        None
    }

    /// Whether a [`Rebuild`](crate::Rebuild) may end the error.
    pub fn suggests_rebuild(&self) -> bool {
        matches!(self, TierError::Gap(_))
            || self.lost_object().is_some_and(|key| key.ends_with(".page"))
    }

    pub(crate) fn corrupt(key: &str, why: impl ToString) -> TierError {
        TierError::Corrupt {
            key: key.to_owned(),
            why: why.to_string(),
        }
    }
}

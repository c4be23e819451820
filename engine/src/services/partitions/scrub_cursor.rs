//! Stores how far a shard's scrub pass has come, so that frequent restarts do not leave the last segments unverified.
//!
//! The file is only a hint. It exists during long passes, and a pass without it starts at the beginning.

use crate::shard::Shard;
use millrace_meta::FeatureLevel;
use millrace_rt::{self as rt, Mono};
use millrace_types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

const SAVE_INTERVAL: Duration = Duration::from_secs(300);
const FILE_BYTES_MAX: u64 = 4_096;

/// A pass visits the segments in this order.
pub(super) type SegmentId = (PartitionId, Offset);

#[derive(Serialize, Deserialize)]
struct Stored {
    /// With another count, the shard has other partitions.
    shards: usize,
    last_verified: SegmentId,
}

pub(super) struct ScrubCursor<'a> {
    shard: &'a Shard,
    path: PathBuf,
    saved_at: Mono,
    last_verified: Option<SegmentId>,
}

impl<'a> ScrubCursor<'a> {
    pub async fn load(shard: &'a Shard) -> ScrubCursor<'a> {
        let path = shard
            .config
            .data_dir
            .join(format!("scrub-{}.json", shard.index));
        let mut cursor = ScrubCursor {
            shard,
            path,
            saved_at: rt::now(),
            last_verified: None,
        };
        let content = rt::fs::read(&cursor.path, FILE_BYTES_MAX).await;
        match content.and_then(|bytes| Ok(serde_json::from_slice::<Stored>(&bytes)?)) {
            Ok(stored) => {
                cursor.last_verified =
                    (stored.shards == shard.shards).then_some(stored.last_verified)
            }
            Err(error) => cursor.warn(&error),
        }
        cursor
    }

    pub fn is_verified(&self, segment: SegmentId) -> bool {
        Some(segment) <= self.last_verified
    }

    pub async fn advance(&mut self, last_verified: SegmentId) {
        self.last_verified = Some(last_verified);
        if rt::now() - self.saved_at < SAVE_INTERVAL
            || self.shard.image().feature_level < FeatureLevel::V5
        {
            return;
        }
        self.saved_at = rt::now();
        let stored = Stored {
            shards: self.shard.shards,
            last_verified,
        };
        let content = serde_json::to_vec(&stored).expect("plain data serializes");
        if let Err(error) = rt::fs::write_atomic(&self.path, &content).await {
            self.warn(&error);
        }
    }

    pub async fn finish(self) {
        if let Err(error) = rt::fs::remove_file(&self.path).await {
            self.warn(&error);
        }
    }

    fn warn(&self, error: &io::Error) {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(path = %self.path.display(), %error, "cannot use the scrubber's position; its pass may start over");
        }
    }
}

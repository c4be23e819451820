//! Prepares the segments of logs with large batches for write-through.

use super::Partitions;
use millrace_meta::FeatureLevel;
use millrace_rt::join_all;

/// Each preparation flushes a directory, and concurrent ones share the file system's commit.
const LOGS_AT_ONCE: usize = 16;

impl Partitions {
    /// Enables write-through if the configuration and the feature level allow it. Must not be called during recovery, whose journal is not
    /// in the manifest yet.
    pub(crate) fn update_write_through(&self) {
        let is_supported = self.shard.borrow_image().feature_level >= FeatureLevel::V2;
        if is_supported && self.shard.config.write_through {
            self.shard.journal.enable_write_through();
        }
    }

    /// Prepares the segments that the logs ask for. Runs until the shard stops.
    pub(crate) async fn run_write_through(self) {
        loop {
            let ids = self.state.unprepared.take(LOGS_AT_ONCE).await;
            if self.shard.stopping.get() {
                return;
            }
            let replicas: Vec<_> = ids.into_iter().filter_map(|id| self.find(id)).collect();
            join_all(replicas.iter().map(|r| r.log.write_through().prepare())).await;
            for replica in replicas {
                self.partition_memory().limit_open_files(&replica.log);
            }
        }
    }
}

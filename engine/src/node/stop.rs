//! The clean shutdown of a node's shards, after their connections have closed.
//!
//! The manifest is marked clean only if no shard has journal-only records left.

use super::mailboxes::{Mailboxes, ShutdownReport};
use super::manifest_file::ManifestFile;
use crate::services::partitions::StopOutcome;
use crate::shard::Shard;
use millrace_meta::MetaHandle;
use millrace_rt::InboxReceiver;
use millrace_storage::manifest::Manifest;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

/// Begins to stop a shard: appends are rejected, and all waiting requests return.
pub fn begin_stop(shard: &Rc<Shard>) {
    shard.stop();
    shard.partitions().wake();
    shard.replication().wake();
    shard.groups().wake();
    shard.transactions().wake();
    shard.shares().wake();
}

/// The state with which shard 0 coordinates the shutdown.
pub(super) struct ShutdownCoordinator {
    pub(super) meta: MetaHandle,
    pub(super) manifest: Manifest,
    pub(super) manifest_file: Rc<ManifestFile>,
    pub(super) shutdown_reports: RefCell<Option<InboxReceiver<ShutdownReport>>>,
}

/// The state that a shard needs for a clean stop.
pub struct ShardShutdown {
    pub(super) boxes: Arc<Mailboxes>,
    pub(super) coordinator: Option<ShutdownCoordinator>,
}

impl ShardShutdown {
    /// Writes back the shard's records. Shard 0 then waits for all others, and marks the data directory clean if no journal-only records
    /// are left.
    pub async fn close(&self, shard: &Rc<Shard>) -> io::Result<()> {
        let closed = self.close_storage(shard).await;
        shard.partitions().close_segment_pool().await;
        closed
    }

    async fn close_storage(&self, shard: &Rc<Shard>) -> io::Result<()> {
        begin_stop(shard);
        let progress = self.boxes.shutdown_progress.clone();
        let result = shard.partitions().writeback().close(progress).await;
        let replicas: Vec<_> = shard.partitions().replicas();
        for replica in replicas {
            replica.log.deleter().unlink_dropped().await;
        }
        let Some(lead) = &self.coordinator else {
            let _gone = self.boxes.shutdown_reports.0.send((
                shard.index,
                result.as_ref().copied().map_err(|e| e.to_string()),
            ));
            return result.map(|_| ());
        };
        let mut outcome = result?;
        let closed = lead.shutdown_reports.borrow_mut().take();
        let mut closed = closed.ok_or_else(|| io::Error::other("the shard is already closed"))?;
        let mut remaining = shard.shards - 1;
        let mut batch = Vec::new();
        while remaining > 0 {
            if closed.recv_many(&mut batch, remaining).await == 0 {
                return Err(io::Error::other("a shard's thread exited before flushing"));
            }
            for (_, result) in batch.drain(..) {
                outcome = outcome.max(result.map_err(io::Error::other)?);
                remaining -= 1;
            }
        }
        lead.meta.close().await.map_err(io::Error::other)?;
        if outcome == StopOutcome::InJournal {
            return Ok(());
        }
        let clean = Manifest {
            clean: true,
            metadata: lead.meta.image().version,
            ..lead.manifest.clone()
        };
        lead.manifest_file.write(&clean).await?;
        tracing::info!("stopped cleanly; the next startup replays no journal");
        Ok(())
    }
}

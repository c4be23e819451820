//! Brings a starting node's metadata up to date before its partitions are recovered.
//!
//! Recovery drops the journal entries of partitions that the image does not contain. The stored
//! image is not a safe basis for that: corruption at the end of the metadata file looks like a torn
//! write, and can hide a topic for which this node has acknowledged records.

use super::{Cluster, ProgressLog};
use crate::node::start::StartError;
use millrace_meta::{Command, MetaError, MetaHandle, limits};
use millrace_rt as rt;

impl Cluster {
    /// Waits until the image contains every change that was committed before the call.
    ///
    /// # Errors
    /// The cluster rejects this data directory, or the metadata log has failed.
    pub async fn catch_up(&self, meta: &MetaHandle) -> Result<(), StartError> {
        if meta.is_alone() {
            return Ok(());
        }
        let barrier = Command::ChangePartitions {
            nodes: Vec::new(),
            partitions: Vec::new(),
        };
        self.commit(meta, barrier).await
    }

    /// Proposes a command during startup until a quorum has committed it, which may happen more than once.
    pub async fn commit(&self, meta: &MetaHandle, command: Command) -> Result<(), StartError> {
        let mut progress = ProgressLog::new();
        loop {
            match meta.propose(command.clone()).await {
                Ok(_) => return Ok(()),
                // The quorum has no leader yet, or the proposal was lost.
                Err(MetaError::NotLeader) => {}
                // This error is returned without waiting, so pause before the retry.
                Err(MetaError::Short(_)) => rt::sleep(limits::SHORTAGE_PATIENCE).await,
                Err(error) => return Err(error.into()),
            }
            if let Some(why) = self.replaced_error.borrow().clone() {
                return Err(StartError::Refused(why));
            }
            progress.log(|| self.quorum_wait_message(meta));
        }
    }
}

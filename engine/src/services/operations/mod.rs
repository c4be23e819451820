//! Cluster operations: serves an operator's requests, and runs the controller's long-running work on shard 0.
//!
//! All of the state is in the metadata, so a restart or a new controller forgets nothing, and a command only watches.

mod balancer;
mod departures;
mod disk_usage;
mod forced_removal;
mod housekeeping;
mod messages;
mod progress;
mod stopping;

use crate::shard::Shard;
pub use forced_removal::{DataLoss, DataLossRequest};
pub use messages::{
    ClusterProgress, ClusterRequest, ClusterResponse, DepartureProgress, KeptSpare,
    ReassignmentProgress, Stalled,
};
use millrace_meta::operations::Operation;
use millrace_meta::unclean_election::{UncleanElectionTrigger, recovering_partitions};
use millrace_meta::{Command, FeatureLevel, MetaError, limits, machine};
use millrace_rt::{self as rt, Class};
use std::cell::Cell;
use std::rc::Rc;
pub use stopping::Readiness;

#[derive(Default)]
pub struct OperationsState {
    /// This node has been ready since its startup; only on shard 0.
    was_ready: Cell<bool>,
}

/// A shard's handle to cluster operations.
#[derive(Clone)]
pub struct Operations {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn operations(self: &Rc<Self>) -> Operations {
        Operations {
            shard: self.clone(),
        }
    }
}

impl Operations {
    fn state(&self) -> &OperationsState {
        self.shard.states.get()
    }

    /// Begins to respond to other nodes and, on shard 0, to act whenever this node is the controller.
    pub(crate) fn start(&self) {
        self.shard
            .remote()
            .register::<disk_usage::DiskUsageRequest>();
        self.shard.remote().register::<progress::SparesRequest>();
        if self.shard.index == 0 {
            rt::spawn(Class::Background, self.clone().run_balancer());
            rt::spawn(Class::Background, self.clone().run_housekeeping());
        }
    }

    /// Serves an operator's request. All requests are idempotent.
    ///
    /// # Errors
    /// [`MetaError::Refused`] with the cause, if nothing has changed. After other errors the request may still take effect.
    pub async fn serve(&self, request: ClusterRequest) -> Result<ClusterResponse, MetaError> {
        if let ClusterRequest::MayStop { node, takes_permit } = request {
            return self
                .may_stop(node, takes_permit)
                .await
                .map(ClusterResponse::Stop);
        }
        self.shard
            .metadata()
            .catch_up(limits::LEADER_PATIENCE)
            .await?;
        let image = self.shard.image();
        if !request.is_read_only() {
            image.require_level(FeatureLevel::V3)?;
        }
        match request {
            ClusterRequest::Progress | ClusterRequest::MayStop { .. } => {
                return Ok(ClusterResponse::Progress(Box::new(self.progress().await)));
            }
            ClusterRequest::Depart { node, departure } => {
                return self.depart(node, departure).await;
            }
            ClusterRequest::CancelDeparture { node } => self.cancel_departure(node).await?,
            ClusterRequest::AcceptDataLoss { node } => {
                return self
                    .accept_data_loss(node)
                    .await
                    .map(ClusterResponse::UncleanElections);
            }
            ClusterRequest::CancelReassignments => self.cancel_reassignments().await?,
            ClusterRequest::Rebalance => self.operate(Operation::StartRebalance).await?,
            ClusterRequest::Configure(settings) => {
                self.operate(Operation::SetBalancer(settings)).await?
            }
            ClusterRequest::DeleteSpares => {
                let (_, unresponsive) = self.collect_spares(true).await;
                if !unresponsive.is_empty() {
                    return Ok(ClusterResponse::Unresponsive(Vec::from_iter(unresponsive)));
                }
            }
            ClusterRequest::StopAwaiting => {
                self.operate(Operation::StopAwaiting).await?;
                // The controller still waits for the nodes that have returned and stopped again.
                let waiting: Vec<_> = recovering_partitions(&image).collect();
                self.shard
                    .elections()
                    .elect(&waiting, UncleanElectionTrigger::StopWaiting)
                    .await?;
            }
        }
        Ok(ClusterResponse::Done)
    }

    async fn operate(&self, operation: Operation) -> Result<(), MetaError> {
        self.propose(Command::Operate(operation)).await
    }

    /// Checks the command first: a node of an older release stops even on a command that is rejected.
    async fn propose(&self, command: Command) -> Result<(), MetaError> {
        machine::check(&self.shard.image(), &command)?;
        self.shard.metadata().propose(command).await.map(drop)
    }

    /// Whether this node is the controller of a cluster that has operations. Only on shard 0.
    fn is_in_charge(&self) -> bool {
        self.shard.borrow_image().feature_level >= FeatureLevel::V3
            && self.shard.metadata().is_controller()
    }
}

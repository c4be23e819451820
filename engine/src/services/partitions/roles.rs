//! The phases of a node that limit the roles of its replicas: before its registration, before its logs are complete, and during shutdown.

use super::Partitions;
use crate::replica::Replica;
use std::cell::Cell;

#[derive(Default)]
pub(super) struct RolesState {
    /// Whether replicas of replicated partitions may become leaders or followers. False until this incarnation of the node is registered
    /// in the metadata.
    has_roles: Cell<bool>,
    /// Whether the log of every ISR replica on this shard has been found complete since startup: see `replica::completeness`.
    are_logs_complete: Cell<bool>,
    /// The node is shutting down, and only accepts records that are replicated before they are acknowledged.
    is_draining: Cell<bool>,
}

/// Applies the phase of the node to the replicas of a shard.
pub(crate) struct Roles<'a> {
    partitions: &'a Partitions,
    state: &'a RolesState,
}

impl Partitions {
    pub(crate) fn roles(&self) -> Roles<'_> {
        Roles {
            partitions: self,
            state: &self.state.roles,
        }
    }
}

impl Roles<'_> {
    pub(crate) fn are_logs_complete(&self) -> bool {
        self.state.are_logs_complete.get()
    }

    pub(crate) fn mark_logs_complete(&self) {
        self.state.are_logs_complete.set(true);
    }

    /// Raises the handover fence of every present and future replica for good.
    pub(crate) fn begin_drain(&self) {
        self.state.is_draining.set(true);
        for replica in self.partitions.replicas() {
            replica.handover_fence.raise();
        }
    }

    /// Begins the role of a new replica, unless it has to wait for [`Roles::begin_all`].
    pub(super) fn begin(&self, replica: &Replica) {
        if self.state.has_roles.get() || !replica.assignment.has_other_replicas() {
            replica.begin_role();
        }
    }

    /// Lets all replicas become leaders or followers. Called once the metadata contains this node's registration.
    pub(crate) fn begin_all(&self) {
        self.state.has_roles.set(true);
        self.partitions
            .state
            .replicas
            .borrow()
            .values()
            .for_each(|replica| replica.begin_role());
    }

    pub(super) fn is_draining(&self) -> bool {
        self.state.is_draining.get()
    }
}

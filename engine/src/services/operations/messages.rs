//! The requests for cluster operations and their responses. They travel as JSON, whose names must not change.

use millrace_meta::operations::{BalancerSettings, Departure};
use millrace_meta::stop_check::StopVerdict;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ClusterRequest {
    Progress,
    /// Drains, removes or replaces a node.
    Depart {
        node: NodeId,
        departure: Departure,
    },
    /// What has been reassigned stays so until the rebalance that follows.
    CancelDeparture {
        node: NodeId,
    },
    /// Elects other leaders for the partitions whose only in-sync replica is on this offline node, which is being removed.
    AcceptDataLoss {
        node: NodeId,
    },
    /// Cancels all reassignments, and the rebalance that is due.
    CancelReassignments,
    Rebalance,
    Configure(BalancerSettings),
    /// Deletes the spares that are kept because they have records which their leader lacks.
    DeleteSpares,
    MayStop {
        node: NodeId,
        takes_permit: bool,
    },
    /// After a quorum recovery, elects leaders without the nodes that are still missing.
    StopAwaiting,
}

impl ClusterRequest {
    pub fn is_read_only(&self) -> bool {
        matches!(
            self,
            ClusterRequest::Progress
                | ClusterRequest::MayStop {
                    takes_permit: false,
                    ..
                }
        )
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterResponse {
    Done,
    Progress(Box<ClusterProgress>),
    Stop(StopVerdict),
    /// The partitions that lose records, each as `topic-index`. At most 10,000: the request has to be repeated for more.
    UncleanElections(Vec<String>),
    /// The request has taken effect on all unfenced nodes but these.
    Unresponsive(Vec<NodeId>),
    /// The departure has started, and lowers the replication factor of the topics that the text lists.
    FewerReplicas(String),
}

/// The operations in progress. Readers ignore unknown fields and default missing ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterProgress {
    /// At most 10,000.
    pub reassignments: Vec<ReassignmentProgress>,
    pub reassignment_count: usize,
    pub departures: Vec<DepartureProgress>,
    pub removed_nodes: Vec<NodeId>,
    pub is_rebalancing: bool,
    /// Offline nodes that the rebalance waits for.
    pub rebalance_awaits: Vec<NodeId>,
    /// Nodes that a quorum recovery waits for.
    pub recovery_awaits: Vec<NodeId>,
    pub balancer: BalancerSettings,
    pub kept_spares: Vec<KeptSpare>,
    /// Unfenced nodes that did not report their replica sizes and spares.
    pub unresponsive: Vec<NodeId>,
    /// Nodes that lack the disk space for their share of the replicas.
    pub without_room: Vec<NodeId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReassignmentProgress {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// Summed over the new replicas.
    pub bytes_left: u64,
    /// Why the reassignment makes no progress.
    pub waiting: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartureProgress {
    pub node: NodeId,
    pub departure: Departure,
    pub replicas_left: usize,
    pub bytes_left: u64,
    pub is_voter: bool,
    /// At most 1,000.
    pub stalled: Vec<Stalled>,
    pub stalled_count: usize,
}

/// What a departure waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stalled {
    /// A partition as `topic-index`, or the node's vote.
    pub subject: String,
    pub reason: String,
}

/// A removed replica that is not deleted, because the partition's leader lacks records of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptSpare {
    pub node: NodeId,
    /// As `topic-index`.
    pub partition: String,
}

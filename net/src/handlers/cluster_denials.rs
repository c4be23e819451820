//! CLUSTER_AUTHORIZATION_FAILED responses, for the APIs that `apis` authorizes against the cluster as a whole.
//! They only echo the request, and reveal nothing about the cluster.

use crate::handlers::common::rejection::CLUSTER_DENIED;
use millrace_wire::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredEntryData,
};
use millrace_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use millrace_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};
use millrace_wire::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use millrace_wire::delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse};
use millrace_wire::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use millrace_wire::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use millrace_wire::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use millrace_wire::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
use millrace_wire::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use millrace_wire::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use millrace_wire::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use millrace_wire::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use millrace_wire::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use millrace_wire::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use millrace_wire::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use millrace_wire::{ErrorCode, Request, Str};
use std::collections::BTreeSet;

const CODE: i16 = ErrorCode::ClusterAuthorizationFailed.code();

fn denial_message() -> Option<Str> {
    Some(Str::from_static(CLUSTER_DENIED))
}

/// A request that is authorized against the cluster resource.
pub(crate) trait ClusterAuthorized: Request {
    /// The response to an unauthorized client.
    fn denied(self) -> Self::Response;
}

/// Requests whose response has one error for everything, with or without a text.
macro_rules! with_one_error {
    ($($request:ident => $response:ident $($message:ident)?;)*) => {
        $(impl ClusterAuthorized for $request {
            fn denied(self) -> $response {
                $response {
                    error_code: CODE,
                    $($message: denial_message(),)?
                    ..Default::default()
                }
            }
        })*
    };
}

with_one_error! {
    DescribeAclsRequest => DescribeAclsResponse error_message;
    DescribeClientQuotasRequest => DescribeClientQuotasResponse error_message;
    DescribeLogDirsRequest => DescribeLogDirsResponse;
    DescribeQuorumRequest => DescribeQuorumResponse error_message;
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse error_message;
    ListConfigResourcesRequest => ListConfigResourcesResponse;
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse error_message;
    UnregisterBrokerRequest => UnregisterBrokerResponse error_message;
    UpdateFeaturesRequest => UpdateFeaturesResponse error_message;
}

impl ClusterAuthorized for CreateAclsRequest {
    fn denied(self) -> CreateAclsResponse {
        let one = |_| AclCreationResult {
            error_code: CODE,
            error_message: denial_message(),
        };
        CreateAclsResponse {
            results: self.creations.into_iter().map(one).collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for DeleteAclsRequest {
    fn denied(self) -> DeleteAclsResponse {
        let one = |_| DeleteAclsFilterResult {
            error_code: CODE,
            error_message: denial_message(),
            ..Default::default()
        };
        DeleteAclsResponse {
            filter_results: self.filters.into_iter().map(one).collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for AlterClientQuotasRequest {
    fn denied(self) -> AlterClientQuotasResponse {
        let entities = self.entries.into_iter().map(|entry| entry.entity);
        let one = |entity| AlteredEntryData {
            error_code: CODE,
            error_message: denial_message(),
            entity,
        };
        AlterClientQuotasResponse {
            entries: entities.map(one).collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for AlterUserScramCredentialsRequest {
    fn denied(self) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.into_iter().map(|deletion| deletion.name);
        let set = self.upsertions.into_iter().map(|upsertion| upsertion.name);
        let users: BTreeSet<Str> = deleted.chain(set).collect();
        let one = |user| AlterUserScramCredentialsResult {
            user,
            error_code: CODE,
            error_message: denial_message(),
        };
        AlterUserScramCredentialsResponse {
            results: users.into_iter().map(one).collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for AlterReplicaLogDirsRequest {
    fn denied(self) -> AlterReplicaLogDirsResponse {
        let partition = |partition_index| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: CODE,
        };
        let topics = self.dirs.into_iter().flat_map(|dir| dir.topics);
        let results = topics.map(|topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name,
            partitions: topic.partitions.into_iter().map(partition).collect(),
        });
        AlterReplicaLogDirsResponse {
            results: results.collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for ElectLeadersRequest {
    fn denied(self) -> ElectLeadersResponse {
        let partition = |partition_id| PartitionResult {
            partition_id,
            error_code: CODE,
            error_message: denial_message(),
        };
        let topics = self.topic_partitions.into_iter().flatten();
        let results = topics.map(|topic| ReplicaElectionResult {
            topic: topic.topic,
            partition_result: topic.partitions.into_iter().map(partition).collect(),
        });
        ElectLeadersResponse {
            error_code: CODE,
            replica_election_results: results.collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for AlterPartitionReassignmentsRequest {
    fn denied(self) -> AlterPartitionReassignmentsResponse {
        let responses = self.topics.into_iter().map(|topic| {
            let indexes = topic.partitions.iter().map(|one| one.partition_index);
            let partitions = indexes.map(|partition_index| ReassignablePartitionResponse {
                partition_index,
                error_code: CODE,
                error_message: denial_message(),
            });
            ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            }
        });
        AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: self.allow_replication_factor_change,
            error_code: CODE,
            error_message: denial_message(),
            responses: responses.collect(),
            ..Default::default()
        }
    }
}

impl ClusterAuthorized for WriteTxnMarkersRequest {
    fn denied(self) -> WriteTxnMarkersResponse {
        let partition = |partition_index| WritableTxnMarkerPartitionResult {
            partition_index,
            error_code: CODE,
        };
        let markers = self.markers.into_iter().map(|marker| {
            let topics = marker.topics.into_iter();
            let topics = topics.map(|topic| WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions: topic.partition_indexes.into_iter().map(partition).collect(),
            });
            WritableTxnMarkerResult {
                producer_id: marker.producer_id,
                topics: topics.collect(),
            }
        });
        WriteTxnMarkersResponse {
            markers: markers.collect(),
        }
    }
}

//! Owns the table of what is served: every API key with its versions.
//! Does not know handlers, nor how versions differ.
//! Keeps: everything that is advertised comes from this table, and the codec can decode everything that the table
//! serves.
use super::add_offsets_to_txn::AddOffsetsToTxnRequest;
use super::add_partitions_to_txn::AddPartitionsToTxnRequest;
use super::alter_client_quotas::AlterClientQuotasRequest;
use super::alter_configs::AlterConfigsRequest;
use super::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use super::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use super::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use super::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use super::api_key::ApiKey;
use super::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use super::consumer_group_describe::ConsumerGroupDescribeRequest;
use super::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use super::create_acls::CreateAclsRequest;
use super::create_delegation_token::CreateDelegationTokenRequest;
use super::create_partitions::CreatePartitionsRequest;
use super::create_topics::CreateTopicsRequest;
use super::delete_acls::DeleteAclsRequest;
use super::delete_groups::DeleteGroupsRequest;
use super::delete_records::DeleteRecordsRequest;
use super::delete_share_group_offsets::DeleteShareGroupOffsetsRequest;
use super::delete_topics::DeleteTopicsRequest;
use super::describe_acls::DescribeAclsRequest;
use super::describe_client_quotas::DescribeClientQuotasRequest;
use super::describe_cluster::DescribeClusterRequest;
use super::describe_configs::DescribeConfigsRequest;
use super::describe_delegation_token::DescribeDelegationTokenRequest;
use super::describe_groups::DescribeGroupsRequest;
use super::describe_log_dirs::DescribeLogDirsRequest;
use super::describe_producers::DescribeProducersRequest;
use super::describe_quorum::DescribeQuorumRequest;
use super::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
use super::describe_topic_partitions::DescribeTopicPartitionsRequest;
use super::describe_transactions::DescribeTransactionsRequest;
use super::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use super::elect_leaders::ElectLeadersRequest;
use super::end_txn::EndTxnRequest;
use super::error_code::ErrorCode;
use super::expire_delegation_token::ExpireDelegationTokenRequest;
use super::fetch::FetchRequest;
use super::find_coordinator::FindCoordinatorRequest;
use super::heartbeat::HeartbeatRequest;
use super::incremental_alter_configs::IncrementalAlterConfigsRequest;
use super::init_producer_id::InitProducerIdRequest;
use super::join_group::JoinGroupRequest;
use super::leave_group::LeaveGroupRequest;
use super::list_config_resources::ListConfigResourcesRequest;
use super::list_groups::ListGroupsRequest;
use super::list_offsets::ListOffsetsRequest;
use super::list_partition_reassignments::ListPartitionReassignmentsRequest;
use super::list_transactions::ListTransactionsRequest;
use super::metadata::MetadataRequest;
use super::offset_commit::OffsetCommitRequest;
use super::offset_delete::OffsetDeleteRequest;
use super::offset_fetch::OffsetFetchRequest;
use super::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use super::produce::ProduceRequest;
use super::renew_delegation_token::RenewDelegationTokenRequest;
use super::sasl_authenticate::SaslAuthenticateRequest;
use super::sasl_handshake::SaslHandshakeRequest;
use super::schema::Request;
use super::share_acknowledge::ShareAcknowledgeRequest;
use super::share_fetch::ShareFetchRequest;
use super::share_group_describe::ShareGroupDescribeRequest;
use super::share_group_heartbeat::ShareGroupHeartbeatRequest;
use super::sync_group::SyncGroupRequest;
use super::txn_offset_commit::TxnOffsetCommitRequest;
use super::unregister_broker::UnregisterBrokerRequest;
use super::update_features::UpdateFeaturesRequest;
use super::write_txn_markers::WriteTxnMarkersRequest;

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Served {
    pub key: ApiKey,
    /// The minimum that ApiVersions advertises; may be lower than what is served.
    pub min_advertised: i16,
    pub min: i16,
    pub max: i16,
    /// First version with compact lengths, tagged fields and the flexible header.
    pub first_flexible: i16,
}

impl Served {
    /// Whether this version is served, rather than refused with UNSUPPORTED_VERSION.
    pub const fn serves(&self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

const fn row<R: Request>(min_advertised: i16, min: i16, max: i16) -> Served {
    assert!(min_advertised <= min && min <= max);
    assert!(R::VERSIONS.0 <= min && max <= R::VERSIONS.1);
    Served {
        key: R::KEY,
        min_advertised,
        min,
        max,
        first_flexible: R::FLEXIBLE,
    }
}

/// The served APIs, by ascending key.
pub const SERVED: &[Served] = &[
    // Clients of librdkafka take a minimum above 0 for a broker that is too old to compress (KAFKA-18659), so 0 is
    // advertised although nothing below 3 is accepted. From 13 on both name topics by id.
    row::<ProduceRequest>(0, 3, 13),
    row::<FetchRequest>(4, 4, 18),
    row::<ListOffsetsRequest>(1, 1, 11),
    row::<MetadataRequest>(0, 0, 13),
    row::<OffsetCommitRequest>(2, 2, 10),
    row::<OffsetFetchRequest>(1, 1, 10),
    row::<FindCoordinatorRequest>(0, 0, 6),
    row::<JoinGroupRequest>(0, 0, 9),
    row::<HeartbeatRequest>(0, 0, 4),
    row::<LeaveGroupRequest>(0, 0, 5),
    row::<SyncGroupRequest>(0, 0, 5),
    row::<DescribeGroupsRequest>(0, 0, 6),
    row::<ListGroupsRequest>(0, 0, 5),
    row::<SaslHandshakeRequest>(0, 0, 1),
    row::<ApiVersionsRequest>(0, 0, 5),
    row::<CreateTopicsRequest>(2, 2, 7),
    row::<DeleteTopicsRequest>(1, 1, 6),
    row::<DeleteRecordsRequest>(0, 0, 2),
    row::<InitProducerIdRequest>(0, 0, 5),
    row::<OffsetForLeaderEpochRequest>(2, 2, 4),
    row::<AddPartitionsToTxnRequest>(0, 0, 5),
    row::<AddOffsetsToTxnRequest>(0, 0, 4),
    row::<EndTxnRequest>(0, 0, 5),
    row::<WriteTxnMarkersRequest>(1, 1, 2),
    row::<TxnOffsetCommitRequest>(0, 0, 6),
    row::<DescribeAclsRequest>(1, 1, 3),
    row::<CreateAclsRequest>(1, 1, 3),
    row::<DeleteAclsRequest>(1, 1, 3),
    row::<DescribeConfigsRequest>(1, 1, 4),
    row::<AlterConfigsRequest>(0, 0, 2),
    row::<AlterReplicaLogDirsRequest>(1, 1, 2),
    row::<DescribeLogDirsRequest>(1, 1, 5),
    row::<SaslAuthenticateRequest>(0, 0, 2),
    row::<CreatePartitionsRequest>(0, 0, 3),
    row::<CreateDelegationTokenRequest>(1, 1, 3),
    row::<RenewDelegationTokenRequest>(1, 1, 2),
    row::<ExpireDelegationTokenRequest>(1, 1, 2),
    row::<DescribeDelegationTokenRequest>(1, 1, 3),
    row::<DeleteGroupsRequest>(0, 0, 3),
    row::<ElectLeadersRequest>(0, 0, 2),
    row::<IncrementalAlterConfigsRequest>(0, 0, 1),
    row::<AlterPartitionReassignmentsRequest>(0, 0, 1),
    row::<ListPartitionReassignmentsRequest>(0, 0, 0),
    row::<OffsetDeleteRequest>(0, 0, 0),
    row::<DescribeClientQuotasRequest>(0, 0, 1),
    row::<AlterClientQuotasRequest>(0, 0, 1),
    row::<DescribeUserScramCredentialsRequest>(0, 0, 0),
    row::<AlterUserScramCredentialsRequest>(0, 0, 0),
    row::<DescribeQuorumRequest>(0, 0, 2),
    row::<UpdateFeaturesRequest>(0, 0, 2),
    row::<DescribeClusterRequest>(0, 0, 2),
    row::<DescribeProducersRequest>(0, 0, 0),
    row::<UnregisterBrokerRequest>(0, 0, 0),
    row::<DescribeTransactionsRequest>(0, 0, 0),
    row::<ListTransactionsRequest>(0, 0, 2),
    row::<ConsumerGroupHeartbeatRequest>(0, 0, 1),
    row::<ConsumerGroupDescribeRequest>(0, 0, 1),
    row::<ListConfigResourcesRequest>(0, 0, 1),
    row::<DescribeTopicPartitionsRequest>(0, 0, 0),
    row::<ShareGroupHeartbeatRequest>(1, 1, 1),
    row::<ShareGroupDescribeRequest>(1, 1, 1),
    row::<ShareFetchRequest>(1, 1, 2),
    row::<ShareAcknowledgeRequest>(1, 1, 2),
    row::<DescribeShareGroupOffsetsRequest>(0, 0, 1),
    row::<AlterShareGroupOffsetsRequest>(0, 0, 0),
    row::<DeleteShareGroupOffsetsRequest>(0, 0, 0),
];

/// The row for a key on the wire; `None` if it is not served.
pub fn served(code: i16) -> Option<&'static Served> {
    SERVED.iter().find(|served| served.key.code() == code)
}

/// The table in the form of ApiVersions.
pub fn advertised() -> Vec<ApiVersion> {
    SERVED
        .iter()
        .map(|served| ApiVersion {
            api_key: served.key.code(),
            min_version: served.min_advertised,
            max_version: served.max,
        })
        .collect()
}

/// The response, always in version 0, to an ApiVersions request of a version that is not served. It only lists the
/// versions of ApiVersions, with which the client retries.
pub fn refusal() -> ApiVersionsResponse {
    let api_keys = advertised()
        .into_iter()
        .filter(|version| version.api_key == ApiKey::ApiVersions.code())
        .collect();
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_api() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/compatibility.md");
        let text = std::fs::read_to_string(path).expect("the page is there");
        let row = |s: &Served| {
            format!(
                "| {} | {:?} | {} to {} |",
                s.key.code(),
                s.key,
                s.min,
                s.max
            )
        };
        let expected: Vec<String> = SERVED.iter().map(row).collect();
        let is_row =
            |line: &&str| line.starts_with("| ") && line[2..].starts_with(char::is_numeric);
        let found: Vec<&str> = text.lines().filter(is_row).collect();
        assert_eq!(found, expected, "as it should be:\n{}", expected.join("\n"));
    }

    #[test]
    fn table_is_sorted_and_finds_its_rows() {
        assert!(SERVED.is_sorted_by(|a, b| a.key < b.key));
        for row in SERVED {
            assert_eq!(served(row.key.code()), Some(row));
            assert!(row.serves(row.min) && row.serves(row.max));
            assert!(!row.serves(row.min - 1) && !row.serves(row.max + 1));
        }
        assert_eq!(served(4), None);
    }

    #[test]
    fn produce_is_advertised_from_zero_and_served_from_three() {
        let row = served(0).expect("produce");
        assert!(!row.serves(2) && row.serves(3));
        assert_eq!(
            advertised()[0],
            ApiVersion {
                api_key: 0,
                min_version: 0,
                max_version: 13
            }
        );
    }
}

//! The table of APIs, from which the message modules, `ApiKey` and the served versions are generated.
//!
//! To add an API:
//! 1. Declare its request and response with `wire_struct!` in a new file in this directory.
//! 2. Add a row to the table below, in ascending order of keys. The fuzzer then covers both messages.
//! 3. Add its handler to `net/src/apis.rs`, its denial to `net/tests/server/denied_requests.rs` and its versions to
//!    `net/docs/compatibility.md`. The build or a test fails until all three are there.

/// Invokes the macro `$callback` once, with the rows of all APIs. A row has the key, its number, the messages and the
/// served versions, and matches this pattern:
///
/// ```text
/// $key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;
/// ```
#[macro_export]
macro_rules! for_each_api {
    ($callback:ident) => {
        $callback! {
            Produce = 0, produce::{ProduceRequest, ProduceResponse}, 3..=13;
            Fetch = 1, fetch::{FetchRequest, FetchResponse}, 4..=18;
            ListOffsets = 2, list_offsets::{ListOffsetsRequest, ListOffsetsResponse}, 1..=11;
            Metadata = 3, metadata::{MetadataRequest, MetadataResponse}, 0..=13;
            OffsetCommit = 8, offset_commit::{OffsetCommitRequest, OffsetCommitResponse}, 2..=10;
            OffsetFetch = 9, offset_fetch::{OffsetFetchRequest, OffsetFetchResponse}, 1..=10;
            FindCoordinator = 10, find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse}, 0..=6;
            JoinGroup = 11, join_group::{JoinGroupRequest, JoinGroupResponse}, 0..=9;
            Heartbeat = 12, heartbeat::{HeartbeatRequest, HeartbeatResponse}, 0..=4;
            LeaveGroup = 13, leave_group::{LeaveGroupRequest, LeaveGroupResponse}, 0..=5;
            SyncGroup = 14, sync_group::{SyncGroupRequest, SyncGroupResponse}, 0..=5;
            DescribeGroups = 15, describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse}, 0..=6;
            ListGroups = 16, list_groups::{ListGroupsRequest, ListGroupsResponse}, 0..=5;
            SaslHandshake = 17, sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse}, 0..=1;
            ApiVersions = 18, api_versions::{ApiVersionsRequest, ApiVersionsResponse}, 0..=5;
            CreateTopics = 19, create_topics::{CreateTopicsRequest, CreateTopicsResponse}, 2..=7;
            DeleteTopics = 20, delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse}, 1..=6;
            DeleteRecords = 21, delete_records::{DeleteRecordsRequest, DeleteRecordsResponse}, 0..=2;
            InitProducerId = 22, init_producer_id::{InitProducerIdRequest, InitProducerIdResponse}, 0..=5;
            OffsetForLeaderEpoch = 23, offset_for_leader_epoch::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse}, 2..=4;
            AddPartitionsToTxn = 24, add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse}, 0..=5;
            AddOffsetsToTxn = 25, add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse}, 0..=4;
            EndTxn = 26, end_txn::{EndTxnRequest, EndTxnResponse}, 0..=5;
            WriteTxnMarkers = 27, write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse}, 1..=2;
            TxnOffsetCommit = 28, txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse}, 0..=6;
            DescribeAcls = 29, describe_acls::{DescribeAclsRequest, DescribeAclsResponse}, 1..=3;
            CreateAcls = 30, create_acls::{CreateAclsRequest, CreateAclsResponse}, 1..=3;
            DeleteAcls = 31, delete_acls::{DeleteAclsRequest, DeleteAclsResponse}, 1..=3;
            DescribeConfigs = 32, describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse}, 1..=4;
            AlterConfigs = 33, alter_configs::{AlterConfigsRequest, AlterConfigsResponse}, 0..=2;
            AlterReplicaLogDirs = 34, alter_replica_log_dirs::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse}, 1..=2;
            DescribeLogDirs = 35, describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse}, 1..=5;
            SaslAuthenticate = 36, sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse}, 0..=2;
            CreatePartitions = 37, create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse}, 0..=3;
            CreateDelegationToken = 38, create_delegation_token::{CreateDelegationTokenRequest, CreateDelegationTokenResponse}, 1..=3;
            RenewDelegationToken = 39, renew_delegation_token::{RenewDelegationTokenRequest, RenewDelegationTokenResponse}, 1..=2;
            ExpireDelegationToken = 40, expire_delegation_token::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse}, 1..=2;
            DescribeDelegationToken = 41, describe_delegation_token::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse}, 1..=3;
            DeleteGroups = 42, delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse}, 0..=3;
            ElectLeaders = 43, elect_leaders::{ElectLeadersRequest, ElectLeadersResponse}, 0..=2;
            IncrementalAlterConfigs = 44, incremental_alter_configs::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse}, 0..=1;
            AlterPartitionReassignments = 45, alter_partition_reassignments::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse}, 0..=1;
            ListPartitionReassignments = 46, list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse}, 0..=0;
            OffsetDelete = 47, offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse}, 0..=0;
            DescribeClientQuotas = 48, describe_client_quotas::{DescribeClientQuotasRequest, DescribeClientQuotasResponse}, 0..=1;
            AlterClientQuotas = 49, alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse}, 0..=1;
            DescribeUserScramCredentials = 50, describe_user_scram_credentials::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse}, 0..=0;
            AlterUserScramCredentials = 51, alter_user_scram_credentials::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse}, 0..=0;
            DescribeQuorum = 55, describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse}, 0..=2;
            UpdateFeatures = 57, update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse}, 0..=2;
            DescribeCluster = 60, describe_cluster::{DescribeClusterRequest, DescribeClusterResponse}, 0..=2;
            DescribeProducers = 61, describe_producers::{DescribeProducersRequest, DescribeProducersResponse}, 0..=0;
            UnregisterBroker = 64, unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse}, 0..=0;
            DescribeTransactions = 65, describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse}, 0..=0;
            ListTransactions = 66, list_transactions::{ListTransactionsRequest, ListTransactionsResponse}, 0..=2;
            ConsumerGroupHeartbeat = 68, consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse}, 0..=1;
            ConsumerGroupDescribe = 69, consumer_group_describe::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse}, 0..=1;
            ListConfigResources = 74, list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse}, 0..=1;
            DescribeTopicPartitions = 75, describe_topic_partitions::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse}, 0..=0;
            ShareGroupHeartbeat = 76, share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse}, 1..=1;
            ShareGroupDescribe = 77, share_group_describe::{ShareGroupDescribeRequest, ShareGroupDescribeResponse}, 1..=1;
            ShareFetch = 78, share_fetch::{ShareFetchRequest, ShareFetchResponse}, 1..=2;
            ShareAcknowledge = 79, share_acknowledge::{ShareAcknowledgeRequest, ShareAcknowledgeResponse}, 1..=2;
            StreamsGroupHeartbeat = 88, streams_group_heartbeat::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse}, 0..=1;
            StreamsGroupDescribe = 89, streams_group_describe::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse}, 0..=1;
            DescribeShareGroupOffsets = 90, describe_share_group_offsets::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse}, 0..=1;
            AlterShareGroupOffsets = 91, alter_share_group_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse}, 0..=0;
            DeleteShareGroupOffsets = 92, delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse}, 0..=0;
            ManageCluster = 30000, manage_cluster::{ManageClusterRequest, ManageClusterResponse}, 0..=0;
        }
    };
}

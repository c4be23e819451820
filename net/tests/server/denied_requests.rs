//! Tests that every API requires authorization: a client without ACLs gets Kafka's error code, and its requests change
//! nothing. `acls` tests individual ACLs.

use crate::acls::{Guarded, everything, rule};
use crate::support::*;
use millrace_meta::access::{Operation, Resource};
use millrace_wire::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use millrace_wire::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignableTopic,
};
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millrace_wire::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use millrace_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use millrace_wire::config_codes::resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, TOPIC};
use millrace_wire::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_wire::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_wire::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use millrace_wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, ShareOffsetsGroup,
};
use millrace_wire::fetch::FetchRequest;
use millrace_wire::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_wire::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use millrace_wire::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_wire::{
    self as w, ApiKey, ErrorCode, Str, describe_topic_partitions, elect_leaders, versions,
};
use uuid::Uuid;

const OF_TOPIC: i16 = ErrorCode::TopicAuthorizationFailed.code();
const OF_GROUP: i16 = ErrorCode::GroupAuthorizationFailed.code();
const OF_CLUSTER: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const OF_TXN: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();

/// A client without rights, which asks for topic `t` with this id, group `g` and transactional id `x`.
struct Stranger {
    client: Client,
    topic: Uuid,
}

fn text(text: &'static str) -> Str {
    Str::from(text)
}

impl Stranger {
    /// Sends a request of this key. Returns the code that is expected everywhere, and the codes in the response; none if
    /// everybody is answered, and no codes if what is refused is left out.
    async fn ask(&mut self, key: ApiKey, version: i16) -> Option<(i16, Vec<i16>)> {
        let by_id = |from: i16| {
            if version >= from {
                (Str::default(), self.topic)
            } else {
                (text("t"), Uuid::nil())
            }
        };
        let client = &mut self.client;
        // Sends a request with these fields. `$codes` takes the codes out of the response.
        macro_rules! ask {
            ($module:ident $request:ident { $($field:ident: $value:expr),* $(,)? } $codes:expr) => {{
                // Some calls name every field of their request.
                #[allow(clippy::needless_update)]
                let request = w::$module::$request { $($field: $value,)* ..Default::default() };
                let response = client.call(&request, version).await;
                // The macro is given a closure, since only there the type of the response is known.
                #[allow(clippy::redundant_closure_call)]
                let codes: Vec<i16> = ($codes)(response);
                codes
            }};
        }
        macro_rules! one {
            ($module:ident $request:ident { $($fields:tt)* }) => {
                ask!($module $request { $($fields)* } |r: <w::$module::$request as w::Request>::Response| vec![r.error_code])
            };
        }
        macro_rules! each {
            ($list:expr) => {
                $list.iter().map(|one| one.error_code).collect::<Vec<_>>()
            };
        }
        Some(match key {
            ApiKey::SaslHandshake
            | ApiKey::SaslAuthenticate
            | ApiKey::ApiVersions
            | ApiKey::CreateDelegationToken
            | ApiKey::RenewDelegationToken
            | ApiKey::ExpireDelegationToken
            | ApiKey::DescribeDelegationToken
            | ApiKey::DescribeCluster => return None,
            ApiKey::Produce => {
                let mut request = produce("t", 0, 1, Some(batch(&[b"new"])));
                let topic = &mut request.topic_data[0];
                (topic.name, topic.topic_id) = by_id(13);
                let response = client.call(&request, version).await;
                let answers = &response.responses[0].partition_responses;
                (OF_TOPIC, vec![answers[0].error_code])
            }
            ApiKey::Fetch => {
                let mut request: FetchRequest = fetch("t", &[(0, 0)]);
                let topic = &mut request.topics[0];
                (topic.topic, topic.topic_id) = by_id(13);
                let response = client.call(&request, version).await;
                (
                    OF_TOPIC,
                    vec![response.responses[0].partitions[0].error_code],
                )
            }
            ApiKey::ListOffsets => {
                let response = client.call(&latest("t"), version).await;
                (OF_TOPIC, vec![response.topics[0].partitions[0].error_code])
            }
            ApiKey::Metadata => {
                let request = ask(Some(vec![named("t"), named("new")]), true);
                let topics = client.call(&request, version).await.topics;
                (
                    OF_TOPIC,
                    topics.iter().map(|topic| topic.error_code).collect(),
                )
            }
            ApiKey::OffsetCommit => {
                let (name, topic_id) = by_id(10);
                let request = OffsetCommitRequest {
                    group_id: text("g"),
                    topics: vec![OffsetCommitRequestTopic {
                        name,
                        topic_id,
                        partitions: vec![OffsetCommitRequestPartition::default()],
                    }],
                    ..Default::default()
                };
                let response = client.call(&request, version).await;
                (OF_GROUP, vec![response.topics[0].partitions[0].error_code])
            }
            ApiKey::OffsetFetch => {
                let topics = (version < 2).then(|| {
                    vec![w::offset_fetch::OffsetFetchRequestTopic {
                        name: text("t"),
                        partition_indexes: vec![0],
                        ..Default::default()
                    }]
                });
                let group = OffsetFetchRequestGroup {
                    group_id: text("g"),
                    ..Default::default()
                };
                let request = match version {
                    8.. => OffsetFetchRequest {
                        groups: vec![group],
                        ..Default::default()
                    },
                    ..8 => OffsetFetchRequest {
                        group_id: text("g"),
                        topics,
                        ..Default::default()
                    },
                };
                let response = client.call(&request, version).await;
                let code = match version {
                    8.. => response.groups[0].error_code,
                    2..8 => response.error_code,
                    ..2 => response.topics[0].partitions[0].error_code,
                };
                (OF_GROUP, vec![code])
            }
            ApiKey::FindCoordinator => {
                let kinds = [(0, OF_GROUP), (1, OF_TXN), (2, OF_CLUSTER)];
                let allowed = match version {
                    6.. => 3,
                    1..6 => 2,
                    ..1 => 1,
                };
                let mut all_right = Vec::new();
                for (key_type, expected) in kinds.into_iter().take(allowed) {
                    let key = match key_type {
                        2 => Str::from(format!("g:{}:0", "A".repeat(22))),
                        _ => text("g"),
                    };
                    let mut request = w::find_coordinator::FindCoordinatorRequest {
                        key_type,
                        ..Default::default()
                    };
                    match version {
                        4.. => request.coordinator_keys = vec![key],
                        ..4 => request.key = key,
                    }
                    let response = client.call(&request, version).await;
                    let code = match response.coordinators.first() {
                        Some(found) => found.error_code,
                        None => response.error_code,
                    };
                    all_right.push(code - expected);
                }
                (0, all_right)
            }
            ApiKey::JoinGroup => (
                OF_GROUP,
                one!(join_group JoinGroupRequest { group_id: text("g") }),
            ),
            ApiKey::Heartbeat => (
                OF_GROUP,
                one!(heartbeat HeartbeatRequest { group_id: text("g") }),
            ),
            ApiKey::LeaveGroup => (
                OF_GROUP,
                one!(leave_group LeaveGroupRequest { group_id: text("g") }),
            ),
            ApiKey::SyncGroup => (
                OF_GROUP,
                one!(sync_group SyncGroupRequest { group_id: text("g") }),
            ),
            ApiKey::DescribeGroups => (
                OF_GROUP,
                ask!(describe_groups DescribeGroupsRequest { groups: vec![text("g")] }
                    |r: w::describe_groups::DescribeGroupsResponse| each!(r.groups)),
            ),
            ApiKey::ListGroups => (
                0,
                ask!(list_groups ListGroupsRequest {}
                    |r: w::list_groups::ListGroupsResponse| r.groups.iter().map(|_| -1).collect()),
            ),
            ApiKey::CreateTopics => {
                let topic = |name| CreatableTopic {
                    name: text(name),
                    num_partitions: 1,
                    replication_factor: 1,
                    ..Default::default()
                };
                let request = CreateTopicsRequest {
                    topics: vec![topic("t"), topic("new")],
                    ..Default::default()
                };
                let topics = client.call(&request, version).await.topics;
                (OF_TOPIC, each!(topics))
            }
            ApiKey::DeleteTopics => {
                let state = |name: Option<Str>, topic_id| DeleteTopicState { name, topic_id };
                let named = |name| state(Some(text(name)), Uuid::nil());
                let mut request = DeleteTopicsRequest::default();
                match version {
                    6.. => {
                        let by_id = state(None, self.topic);
                        request.topics = vec![named("none"), by_id];
                    }
                    ..6 => request.topic_names = vec![text("t"), text("none")],
                }
                let responses = client.call(&request, version).await.responses;
                let is_nameless = responses.iter().any(|topic| topic.name.is_none());
                assert_eq!(is_nameless, version >= 6, "an id does not tell a name");
                (OF_TOPIC, each!(responses))
            }
            ApiKey::DeleteRecords => (
                OF_TOPIC,
                ask!(delete_records DeleteRecordsRequest {
                    topics: vec![w::delete_records::DeleteRecordsTopic {
                        name: text("t"),
                        partitions: vec![w::delete_records::DeleteRecordsPartition {
                            partition_index: 0,
                            offset: 1,
                        }],
                    }],
                } |r: w::delete_records::DeleteRecordsResponse| each!(r.topics[0].partitions)),
            ),
            ApiKey::InitProducerId => {
                let mut request = w::init_producer_id::InitProducerIdRequest {
                    transaction_timeout_ms: 1_000,
                    ..Default::default()
                };
                let idempotent = client.call(&request, version).await.error_code;
                request.transactional_id = Some(text("x"));
                let transactional = client.call(&request, version).await.error_code;
                (0, vec![idempotent - OF_CLUSTER, transactional - OF_TXN])
            }
            ApiKey::OffsetForLeaderEpoch => (
                OF_TOPIC,
                ask!(offset_for_leader_epoch OffsetForLeaderEpochRequest {
                    topics: vec![w::offset_for_leader_epoch::OffsetForLeaderTopic {
                        topic: text("t"),
                        partitions: vec![Default::default()],
                    }],
                } |r: w::offset_for_leader_epoch::OffsetForLeaderEpochResponse| {
                    each!(r.topics[0].partitions)
                }),
            ),
            ApiKey::AddPartitionsToTxn => {
                let mut request = AddPartitionsToTxnRequest::default();
                if version < 4 {
                    request.v3_and_below_transactional_id = text("x");
                    request.v3_and_below_topics = vec![AddPartitionsToTxnTopic {
                        name: text("t"),
                        partitions: vec![0],
                    }];
                }
                let response = client.call(&request, version).await;
                match response.results_by_topic_v3_and_below.first() {
                    None => (OF_CLUSTER, vec![response.error_code]),
                    Some(topic) => {
                        let partition = &topic.results_by_partition[0];
                        (OF_TXN, vec![partition.partition_error_code])
                    }
                }
            }
            ApiKey::AddOffsetsToTxn => (
                OF_TXN,
                one!(add_offsets_to_txn AddOffsetsToTxnRequest {
                    transactional_id: text("x"),
                    group_id: text("g"),
                }),
            ),
            ApiKey::EndTxn => (
                OF_TXN,
                one!(end_txn EndTxnRequest { transactional_id: text("x") }),
            ),
            ApiKey::WriteTxnMarkers => (
                OF_CLUSTER,
                ask!(write_txn_markers WriteTxnMarkersRequest {
                    markers: vec![w::write_txn_markers::WritableTxnMarker {
                        topics: vec![w::write_txn_markers::WritableTxnMarkerTopic {
                            name: text("t"),
                            partition_indexes: vec![0],
                        }],
                        ..Default::default()
                    }],
                } |r: w::write_txn_markers::WriteTxnMarkersResponse| {
                    each!(r.markers[0].topics[0].partitions)
                }),
            ),
            ApiKey::TxnOffsetCommit => {
                let (name, topic_id) = by_id(6);
                let request = TxnOffsetCommitRequest {
                    transactional_id: text("x"),
                    group_id: text("g"),
                    topics: vec![TxnOffsetCommitRequestTopic {
                        name,
                        topic_id,
                        partitions: vec![TxnOffsetCommitRequestPartition::default()],
                    }],
                    ..Default::default()
                };
                let response = client.call(&request, version).await;
                (OF_TXN, vec![response.topics[0].partitions[0].error_code])
            }
            ApiKey::DescribeAcls => (OF_CLUSTER, one!(describe_acls DescribeAclsRequest {})),
            ApiKey::CreateAcls => (
                OF_CLUSTER,
                ask!(create_acls CreateAclsRequest { creations: vec![Default::default()] }
                    |r: w::create_acls::CreateAclsResponse| each!(r.results)),
            ),
            ApiKey::DeleteAcls => (
                OF_CLUSTER,
                ask!(delete_acls DeleteAclsRequest { filters: vec![Default::default()] }
                    |r: w::delete_acls::DeleteAclsResponse| each!(r.filter_results)),
            ),
            ApiKey::DescribeConfigs | ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => {
                let all = [
                    (TOPIC, "t", OF_TOPIC),
                    (TOPIC, "none", OF_TOPIC),
                    (GROUP, "g", OF_GROUP),
                    (BROKER, "1", OF_CLUSTER),
                    (BROKER, "", OF_CLUSTER),
                    (BROKER_LOGGER, "1", OF_CLUSTER),
                    (CLIENT_METRICS, "m", OF_CLUSTER),
                ];
                macro_rules! of {
                    ($module:ident $request:ident $resource:ident $results:ident) => {{
                        let resource =
                            |(kind, name, _): &(i8, &'static str, i16)| w::$module::$resource {
                                resource_type: *kind,
                                resource_name: text(name),
                                ..Default::default()
                            };
                        let request = w::$module::$request {
                            resources: all.iter().map(resource).collect(),
                            ..Default::default()
                        };
                        each!(client.call(&request, version).await.$results)
                    }};
                }
                let codes = match key {
                    ApiKey::DescribeConfigs => {
                        of!(describe_configs DescribeConfigsRequest DescribeConfigsResource results)
                    }
                    ApiKey::AlterConfigs => {
                        of!(alter_configs AlterConfigsRequest AlterConfigsResource responses)
                    }
                    _ => {
                        of!(incremental_alter_configs IncrementalAlterConfigsRequest AlterConfigsResource responses)
                    }
                };
                let wrong = codes.iter().zip(all).map(|(code, one)| code - one.2);
                (0, wrong.collect())
            }
            ApiKey::AlterReplicaLogDirs => {
                let request = AlterReplicaLogDirsRequest {
                    dirs: vec![AlterReplicaLogDir {
                        path: text("/data"),
                        topics: vec![AlterReplicaLogDirTopic {
                            name: text("t"),
                            partitions: vec![0],
                        }],
                    }],
                };
                let response = client.call(&request, version).await;
                (OF_CLUSTER, each!(response.results[0].partitions))
            }
            ApiKey::DescribeLogDirs => {
                let request = w::describe_log_dirs::DescribeLogDirsRequest::default();
                let response = client.call(&request, version).await;
                assert!(response.results.is_empty());
                // Before version 3 there is no place for the code.
                let code = match version {
                    3.. => response.error_code,
                    ..3 => OF_CLUSTER,
                };
                (OF_CLUSTER, vec![code])
            }
            ApiKey::CreatePartitions => (
                OF_TOPIC,
                ask!(create_partitions CreatePartitionsRequest {
                    topics: ["t", "none"].map(|name| w::create_partitions::CreatePartitionsTopic {
                        name: text(name),
                        count: 5,
                        ..Default::default()
                    }).to_vec(),
                } |r: w::create_partitions::CreatePartitionsResponse| each!(r.results)),
            ),
            ApiKey::DeleteGroups => (
                OF_GROUP,
                ask!(delete_groups DeleteGroupsRequest { groups_names: vec![text("g")] }
                    |r: w::delete_groups::DeleteGroupsResponse| each!(r.results)),
            ),
            ApiKey::ElectLeaders => {
                let request = elect_leaders::ElectLeadersRequest {
                    topic_partitions: Some(vec![elect_leaders::TopicPartitions {
                        topic: text("t"),
                        partitions: vec![0],
                    }]),
                    ..Default::default()
                };
                let response = client.call(&request, version).await;
                let result = &response.replica_election_results[0];
                (OF_CLUSTER, each!(result.partition_result))
            }
            ApiKey::AlterPartitionReassignments => {
                let request = AlterPartitionReassignmentsRequest {
                    topics: vec![ReassignableTopic {
                        name: text("t"),
                        partitions: vec![Default::default()],
                    }],
                    ..Default::default()
                };
                let response = client.call(&request, version).await;
                let partition = &response.responses[0].partitions[0];
                (OF_CLUSTER, vec![response.error_code, partition.error_code])
            }
            ApiKey::ListPartitionReassignments => (
                OF_CLUSTER,
                one!(list_partition_reassignments ListPartitionReassignmentsRequest {}),
            ),
            ApiKey::OffsetDelete => (
                OF_GROUP,
                one!(offset_delete OffsetDeleteRequest { group_id: text("g") }),
            ),
            ApiKey::DescribeClientQuotas => (
                OF_CLUSTER,
                one!(describe_client_quotas DescribeClientQuotasRequest {}),
            ),
            ApiKey::AlterClientQuotas => (
                OF_CLUSTER,
                ask!(alter_client_quotas AlterClientQuotasRequest { entries: vec![Default::default()] }
                    |r: w::alter_client_quotas::AlterClientQuotasResponse| each!(r.entries)),
            ),
            ApiKey::DescribeUserScramCredentials => (
                OF_CLUSTER,
                one!(describe_user_scram_credentials DescribeUserScramCredentialsRequest {}),
            ),
            ApiKey::AlterUserScramCredentials => {
                let request = AlterUserScramCredentialsRequest {
                    deletions: vec![ScramCredentialDeletion {
                        name: text("a"),
                        mechanism: 1,
                    }],
                    ..Default::default()
                };
                let results = client.call(&request, version).await.results;
                (OF_CLUSTER, each!(results))
            }
            ApiKey::DescribeQuorum => (OF_CLUSTER, one!(describe_quorum DescribeQuorumRequest {})),
            ApiKey::UpdateFeatures => (OF_CLUSTER, one!(update_features UpdateFeaturesRequest {})),
            ApiKey::DescribeProducers => (
                OF_TOPIC,
                ask!(describe_producers DescribeProducersRequest {
                    topics: vec![w::describe_producers::TopicRequest {
                        name: text("t"),
                        partition_indexes: vec![0, 7],
                    }],
                } |r: w::describe_producers::DescribeProducersResponse| {
                    each!(r.topics[0].partitions)
                }),
            ),
            ApiKey::UnregisterBroker => (
                OF_CLUSTER,
                one!(unregister_broker UnregisterBrokerRequest { broker_id: 9 }),
            ),
            ApiKey::ManageCluster => (
                OF_CLUSTER,
                one!(manage_cluster ManageClusterRequest { request: text("\"rebalance\"") }),
            ),
            ApiKey::DescribeTransactions => (
                OF_TXN,
                ask!(describe_transactions DescribeTransactionsRequest {
                    transactional_ids: vec![text("x"), text("none")],
                } |r: w::describe_transactions::DescribeTransactionsResponse| {
                    each!(r.transaction_states)
                }),
            ),
            ApiKey::ListTransactions => (
                0,
                ask!(list_transactions ListTransactionsRequest {}
                |r: w::list_transactions::ListTransactionsResponse| {
                    r.transaction_states.iter().map(|_| -1).collect()
                }),
            ),
            ApiKey::ConsumerGroupHeartbeat => {
                let request = ConsumerGroupHeartbeatRequest {
                    group_id: text("new"),
                    member_id: text("m"),
                    rebalance_timeout_ms: 1_000,
                    subscribed_topic_names: Some(vec![text("t")]),
                    topic_partitions: Some(Vec::new()),
                    ..Default::default()
                };
                let response = client.call(&request, version).await;
                (OF_GROUP, vec![response.error_code])
            }
            ApiKey::ConsumerGroupDescribe => (
                OF_GROUP,
                ask!(consumer_group_describe ConsumerGroupDescribeRequest { group_ids: vec![text("g")] }
                    |r: w::consumer_group_describe::ConsumerGroupDescribeResponse| each!(r.groups)),
            ),
            ApiKey::ListConfigResources => (
                OF_CLUSTER,
                one!(list_config_resources ListConfigResourcesRequest {}),
            ),
            ApiKey::DescribeTopicPartitions => {
                let topics = ["t", "none"]
                    .map(|name| describe_topic_partitions::TopicRequest { name: text(name) });
                let request = describe_topic_partitions::DescribeTopicPartitionsRequest {
                    topics: topics.to_vec(),
                    response_partition_limit: 10,
                    ..Default::default()
                };
                let topics = client.call(&request, version).await.topics;
                (OF_TOPIC, each!(topics))
            }
            ApiKey::ShareGroupHeartbeat => (
                OF_GROUP,
                one!(share_group_heartbeat ShareGroupHeartbeatRequest {
                    group_id: text("new"),
                    member_id: text("m"),
                    subscribed_topic_names: Some(vec![text("t")]),
                }),
            ),
            ApiKey::ShareGroupDescribe => (
                OF_GROUP,
                ask!(share_group_describe ShareGroupDescribeRequest { group_ids: vec![text("g")] }
                    |r: w::share_group_describe::ShareGroupDescribeResponse| each!(r.groups)),
            ),
            ApiKey::StreamsGroupHeartbeat => (
                OF_GROUP,
                one!(streams_group_heartbeat StreamsGroupHeartbeatRequest { group_id: text("new"), member_id: text("m") }),
            ),
            ApiKey::StreamsGroupDescribe => (
                OF_GROUP,
                ask!(streams_group_describe StreamsGroupDescribeRequest { group_ids: vec![text("g")] }
                    |r: w::streams_group_describe::StreamsGroupDescribeResponse| each!(r.groups)),
            ),
            ApiKey::ShareFetch => (
                OF_GROUP,
                one!(share_fetch ShareFetchRequest {
                    group_id: Some(text("g")),
                    member_id: Some(text("m")),
                }),
            ),
            ApiKey::ShareAcknowledge => (
                OF_GROUP,
                one!(share_acknowledge ShareAcknowledgeRequest {
                    group_id: Some(text("g")),
                    member_id: Some(text("m")),
                }),
            ),
            ApiKey::DescribeShareGroupOffsets => {
                let request = DescribeShareGroupOffsetsRequest {
                    groups: vec![ShareOffsetsGroup {
                        group_id: text("g"),
                        topics: None,
                    }],
                };
                let groups = client.call(&request, version).await.groups;
                (OF_GROUP, each!(groups))
            }
            ApiKey::AlterShareGroupOffsets => {
                let request = AlterShareGroupOffsetsRequest {
                    group_id: text("g"),
                    ..Default::default()
                };
                let response = client.call(&request, version).await;
                (OF_GROUP, vec![response.error_code])
            }
            ApiKey::DeleteShareGroupOffsets => (
                OF_GROUP,
                one!(delete_share_group_offsets DeleteShareGroupOffsetsRequest { group_id: text("g") }),
            ),
        })
    }
}

#[test]
fn client_without_acls_is_denied_every_request_and_changes_nothing() {
    simulate(|_| async {
        let server = Guarded::start("").await;
        let mut client = Client::connect().await;
        server.allow(&everything()).await;
        client.create_topic("t", 1).await;
        let first = produce("t", 0, -1, Some(batch(&[b"old"])));
        client.call(&first, 7).await;
        let join = ConsumerGroupHeartbeatRequest {
            group_id: text("g"),
            member_id: text("m"),
            rebalance_timeout_ms: 1_000,
            subscribed_topic_names: Some(vec![text("t")]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        client.call(&find(0, "g"), 4).await;
        client.call(&find(1, "x"), 4).await;
        assert_eq!(client.call(&join, 1).await.error_code, 0);
        let transactional = w::init_producer_id::InitProducerIdRequest {
            transactional_id: Some(text("x")),
            transaction_timeout_ms: 1_000,
            ..Default::default()
        };
        assert_eq!(client.call(&transactional, 4).await.error_code, 0);
        server.forbid(&everything()).await;

        let topic = server.image().topic("t").unwrap().id;
        let mut stranger = Stranger {
            client,
            topic: Uuid::from_bytes(topic.0),
        };
        for &key in ApiKey::ALL {
            let served = versions::find(key.code()).unwrap();
            for version in served.min..=served.max {
                let before = server.image().version;
                let what = format!("{key} version {version}");
                if let Some((expected, codes)) = stranger.ask(key, version).await {
                    let is_expected = codes.iter().all(|code| *code == expected);
                    assert!(is_expected, "{what}: {codes:?} instead of {expected}");
                    let is_list = [ApiKey::ListGroups, ApiKey::ListTransactions].contains(&key);
                    assert_eq!(codes.is_empty(), is_list, "{what}");
                }
                assert_eq!(server.image().version, before, "{what} changed something");
            }
        }
        let groups = server.brokers()[0].groups.list().await.unwrap();
        let groups: Vec<&str> = groups.iter().map(|group| &*group.group).collect();
        assert_eq!(groups, ["g"]);
        let rules = [rule(Resource::Topic, "t", Operation::Describe)];
        server.allow(&rules).await;
        let end = stranger.client.call(&latest("t"), 7).await;
        assert_eq!(end.topics[0].partitions[0].offset, 1);
        drop(stranger);
        server.stop().await;
    });
}

fn find(key_type: i8, key: &'static str) -> w::find_coordinator::FindCoordinatorRequest {
    w::find_coordinator::FindCoordinatorRequest {
        key_type,
        coordinator_keys: vec![text(key)],
        ..Default::default()
    }
}

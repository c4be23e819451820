//! Tests requests that need permissions on several resources. Only the unauthorized parts of such a request are denied.

use crate::acls::{Guarded, everything, rule};
use crate::support::*;
use crate::transactions::{begin, write};
use millrace_meta::access::{Acl, Operation, Resource};
use millrace_wire::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use millrace_wire::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareOffset, AlterShareOffsetsTopic,
};
use millrace_wire::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareOffsetsTopic,
};
use millrace_wire::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use millrace_wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, ShareOffsetsGroup, ShareOffsetsTopic,
};
use millrace_wire::describe_transactions::DescribeTransactionsRequest;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::list_groups::ListGroupsRequest;
use millrace_wire::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_wire::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use millrace_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic,
};
use millrace_wire::share_fetch::{ShareFetchPartition, ShareFetchRequest, ShareFetchTopic};
use millrace_wire::share_group_heartbeat::ShareGroupHeartbeatRequest;
use millrace_wire::{ErrorCode, Str};
use uuid::Uuid;

const OF_TOPIC: i16 = ErrorCode::TopicAuthorizationFailed.code();
const OF_TXN: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();

/// A topic to which the client has no right, and one that it may read.
const TOPICS: [&str; 2] = ["t", "u"];

fn text(text: &'static str) -> Str {
    Str::from(text)
}

/// Starts with both topics and the coordinators of group `g`, then leaves only these rules.
async fn prepared(rules: &[Acl]) -> (Guarded, Client) {
    let server = Guarded::start("").await;
    let mut client = Client::connect().await;
    server.allow(&everything()).await;
    for name in TOPICS {
        client.create_topic(name, 1).await;
    }
    let group = FindCoordinatorRequest {
        key: text("g"),
        ..Default::default()
    };
    assert_eq!(client.call(&group, 3).await.error_code, 0);
    server.forbid(&everything()).await;
    server.allow(rules).await;
    (server, client)
}

fn commit(group: &'static str) -> OffsetCommitRequest {
    let topic = |name| OffsetCommitRequestTopic {
        name: text(name),
        partitions: vec![OffsetCommitRequestPartition {
            committed_offset: 5,
            ..Default::default()
        }],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: text(group),
        topics: TOPICS.map(topic).to_vec(),
        ..Default::default()
    }
}

#[test]
fn group_permission_does_not_grant_topic_access() {
    simulate(|_| async {
        let rules = [
            rule(Resource::Group, "*", Operation::All),
            rule(Resource::Topic, "u", Operation::Read),
        ];
        let (server, mut client) = prepared(&rules).await;
        for group in ["g", "h"] {
            let committed = client.call(&commit(group), 9).await.topics;
            let codes = committed.iter().map(|topic| topic.partitions[0].error_code);
            assert_eq!(codes.collect::<Vec<_>>(), [OF_TOPIC, 0]);
        }
        // Offsets of the other topic are there, but not for this client.
        let others = [rule(Resource::Topic, "t", Operation::Read)];
        server.allow(&others).await;
        let committed = client.call(&commit("g"), 9).await.topics;
        assert_eq!(committed[0].partitions[0].error_code, 0);
        server.forbid(&others).await;
        let topic = |name| OffsetFetchRequestTopic {
            name: text(name),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let fetch = |topics| OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: text("g"),
                topics,
                ..Default::default()
            }],
            ..Default::default()
        };
        let named = fetch(Some(TOPICS.map(topic).to_vec()));
        let topics = client.call(&named, 9).await.groups.remove(0).topics;
        let offsets = topics.iter().map(|topic| &topic.partitions[0]);
        let offsets = offsets.map(|one| (one.error_code, one.committed_offset));
        assert_eq!(offsets.collect::<Vec<_>>(), [(OF_TOPIC, -1), (0, 5)]);
        let all = client.call(&fetch(None), 9).await.groups.remove(0).topics;
        let all: Vec<&str> = all.iter().map(|topic| &*topic.name).collect();
        assert_eq!(all, ["u"]);
        let delete = OffsetDeleteRequest {
            group_id: text("g"),
            topics: TOPICS
                .map(|name| OffsetDeleteRequestTopic {
                    name: text(name),
                    partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
                })
                .to_vec(),
        };
        let deleted = client.call(&delete, 0).await.topics;
        let codes = deleted.iter().map(|topic| topic.partitions[0].error_code);
        assert_eq!(codes.collect::<Vec<_>>(), [OF_TOPIC, 0]);

        server.forbid(&rules[..1]).await;
        let group = rule(Resource::Group, "h", Operation::Describe);
        server.allow(&[group]).await;
        let listed = client.call(&ListGroupsRequest::default(), 5).await.groups;
        let listed: Vec<&str> = listed.iter().map(|group| &*group.group_id).collect();
        assert_eq!(listed, ["h"]);
        drop(client);
        server.stop().await;
    });
}

#[test]
fn transaction_requires_write_permission_on_its_topics() {
    simulate(|_| async {
        let transaction = [rule(Resource::TransactionalId, "tx", Operation::Write)];
        let topic = [rule(Resource::Topic, "t", Operation::Write)];
        let (server, mut client) = prepared(&transaction).await;
        let producer = begin(&mut client).await;
        for version in [11, 12] {
            let code = write(&mut client, producer, 0, 0, version).await;
            assert_eq!(code, OF_TOPIC, "version {version}");
        }
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: text("tx"),
            v3_and_below_producer_id: producer.id,
            v3_and_below_producer_epoch: producer.epoch,
            v3_and_below_topics: TOPICS
                .map(|name| AddPartitionsToTxnTopic {
                    name: text(name),
                    partitions: vec![0],
                })
                .to_vec(),
            ..Default::default()
        };
        server.allow(&topic).await;
        let added = client.call(&add, 3).await.results_by_topic_v3_and_below;
        let codes = added
            .iter()
            .map(|topic| topic.results_by_partition[0].partition_error_code);
        let not_attempted = ErrorCode::OperationNotAttempted.code();
        assert_eq!(codes.collect::<Vec<_>>(), [not_attempted, OF_TOPIC]);
        assert_eq!(write(&mut client, producer, 0, 0, 12).await, 0);
        let state = DescribeTransactionsRequest {
            transactional_ids: vec![text("tx")],
        };
        let states = client.call(&state, 0).await.transaction_states;
        assert_eq!(states[0].topics.len(), 1);
        server.forbid(&topic).await;
        let states = client.call(&state, 0).await.transaction_states;
        assert_eq!((states[0].error_code, states[0].topics.len()), (0, 0));
        server.allow(&topic).await;
        server.forbid(&transaction).await;
        assert_eq!(write(&mut client, producer, 0, 1, 12).await, OF_TXN);
        drop(client);
        server.stop().await;
    });
}

#[test]
fn share_group_permission_does_not_grant_topic_access() {
    simulate(|_| async {
        let rules = [
            rule(Resource::Group, "s", Operation::All),
            rule(Resource::Topic, "u", Operation::Read),
        ];
        let (server, mut client) = prepared(&rules).await;
        let alter = AlterShareGroupOffsetsRequest {
            group_id: text("s"),
            topics: TOPICS
                .map(|name| AlterShareOffsetsTopic {
                    topic_name: text(name),
                    partitions: vec![AlterShareOffset::default()],
                })
                .to_vec(),
        };
        let altered = client.call(&alter, 0).await.responses;
        assert_eq!(altered[0].partitions[0].error_code, OF_TOPIC);
        assert_eq!(altered[0].topic_id, Uuid::nil());
        let beat = |topic| ShareGroupHeartbeatRequest {
            group_id: text("s"),
            member_id: text("m"),
            subscribed_topic_names: Some(vec![text(topic)]),
            ..Default::default()
        };
        assert_eq!(client.call(&beat("t"), 1).await.error_code, OF_TOPIC);
        assert_eq!(client.call(&beat("u"), 1).await.error_code, 0);
        let topic = |name: &str| ShareFetchTopic {
            topic_id: Uuid::from_bytes(server.image().topic(name).unwrap().id.0),
            partitions: vec![ShareFetchPartition::default()],
        };
        let fetch = ShareFetchRequest {
            group_id: Some(text("s")),
            member_id: Some(text("m")),
            max_bytes: 1_000,
            max_records: 10,
            topics: TOPICS.map(topic).to_vec(),
            ..Default::default()
        };
        let fetched = client.call(&fetch, 1).await;
        assert_eq!(fetched.error_code, 0, "{:?}", fetched.error_message);
        let code = |name: &str| {
            let id = topic(name).topic_id;
            let mut topics = fetched.responses.iter();
            let found = topics.find(|topic| topic.topic_id == id);
            found.map(|topic| topic.partitions[0].error_code)
        };
        assert_eq!((code("t"), code("u")), (Some(OF_TOPIC), Some(0)));
        // The session has the other topic, until the right to it is gone.
        server.forbid(&rules[1..]).await;
        let next = ShareFetchRequest {
            share_session_epoch: 1,
            topics: Vec::new(),
            ..fetch.clone()
        };
        let fetched = client.call(&next, 1).await.responses;
        assert_eq!(fetched.len(), 1);
        assert_eq!(fetched[0].partitions[0].error_code, OF_TOPIC);

        let describe = DescribeShareGroupOffsetsRequest {
            groups: vec![ShareOffsetsGroup {
                group_id: text("s"),
                topics: Some(vec![ShareOffsetsTopic {
                    topic_name: text("t"),
                    partitions: vec![0],
                }]),
            }],
        };
        let group = client.call(&describe, 0).await.groups.remove(0);
        assert_eq!(group.topics[0].partitions[0].error_code, OF_TOPIC);
        // That the group has a member would be said first.
        let leave = ShareGroupHeartbeatRequest {
            member_epoch: -1,
            subscribed_topic_names: None,
            ..beat("u")
        };
        assert_eq!(client.call(&leave, 1).await.error_code, 0);
        let delete = DeleteShareGroupOffsetsRequest {
            group_id: text("s"),
            topics: vec![DeleteShareOffsetsTopic {
                topic_name: text("t"),
            }],
        };
        let deleted = client.call(&delete, 0).await.responses;
        assert_eq!(deleted[0].error_code, OF_TOPIC);
        drop(client);
        server.stop().await;
    });
}

#[test]
fn denied_delete_returns_the_topic_name_with_describe_permission() {
    simulate(|_| async {
        let rules = [
            rule(Resource::Topic, "t", Operation::Describe),
            rule(Resource::Topic, "u", Operation::Delete),
        ];
        let (server, mut client) = prepared(&rules).await;
        let by_id = |name: &str| DeleteTopicState {
            name: None,
            topic_id: Uuid::from_bytes(server.image().topic(name).unwrap().id.0),
        };
        let request = DeleteTopicsRequest {
            topics: TOPICS.map(by_id).to_vec(),
            ..Default::default()
        };
        let deleted = client.call(&request, 6).await.responses;
        let told = deleted
            .iter()
            .map(|one| (one.name.as_deref(), one.error_code));
        assert_eq!(
            told.collect::<Vec<_>>(),
            [(Some("t"), OF_TOPIC), (Some("u"), 0)]
        );
        drop(client);
        server.stop().await;
    });
}

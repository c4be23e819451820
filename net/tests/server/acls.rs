//! Tests what individual ACLs allow and deny, and the ACL APIs. Clients are ANONYMOUS. `denied_requests` tests that every
//! API requires authorization.
//!
//! A client that may not describe a topic must not learn whether the topic exists.

use crate::support::*;
use millrace_engine::api::{Broker, EngineConfig};
use millrace_meta::access::codes;
use millrace_meta::access::{Acl, Operation, Pattern, Resource, acls};
use millrace_meta::{Command, Image};
use millrace_net::NetConfig;
use millrace_net::acl_codes::{ANY, MATCH};
use millrace_rt as rt;
use millrace_wire::consumer_group_describe::ConsumerGroupDescribeRequest;
use millrace_wire::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use millrace_wire::create_acls::{AclCreation, CreateAclsRequest};
use millrace_wire::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_wire::delete_acls::DeleteAclsRequest;
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::describe_acls::DescribeAclsRequest;
use millrace_wire::describe_cluster::DescribeClusterRequest;
use millrace_wire::describe_topic_partitions::{self, DescribeTopicPartitionsRequest};
use millrace_wire::fetch::ForgottenTopic;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::metadata::MetadataRequest;
use millrace_wire::{ErrorCode, Str};
use std::sync::Arc;

const OF_TOPIC: i16 = ErrorCode::TopicAuthorizationFailed.code();
const UNKNOWN_TOPIC: i16 = ErrorCode::UnknownTopicOrPartition.code();
const EVERYBODY: &str = "User:ANONYMOUS";

/// A broker with an authorizer.
pub struct Guarded(Server);

impl Guarded {
    pub async fn start(super_users: &str) -> Guarded {
        let config = NetConfig::advertising("127.0.0.1", 9192, Vec::new());
        let set = |engine: &mut EngineConfig| {
            let settings = [
                (
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                ),
                ("super.users", super_users),
            ];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
            engine.broker_settings.extend(settings);
        };
        Guarded(Server::start_set(2, config, set).await)
    }

    pub fn brokers(&self) -> &[Broker] {
        &self.0.brokers
    }

    pub fn image(&self) -> Arc<Image> {
        self.0.brokers[0].image()
    }

    async fn change(&self, add: &[Acl], remove: &[Acl]) {
        let command = Command::ChangeAcls {
            add: add.to_vec(),
            remove: remove.to_vec(),
        };
        let metadata = &self.0.brokers[0].metadata;
        metadata.propose(command).await.unwrap();
    }

    /// Adds rules.
    pub async fn allow(&self, rules: &[Acl]) {
        self.change(rules, &[]).await;
    }

    /// Removes rules.
    pub async fn forbid(&self, rules: &[Acl]) {
        self.change(&[], rules).await;
    }

    pub async fn stop(self) {
        self.0.stop().await;
    }
}

/// Allows something to everybody. A name that ends with a dash is a prefix.
pub fn rule(resource: Resource, name: &str, operation: Operation) -> Acl {
    Acl {
        resource,
        pattern: if name.ends_with('-') {
            Pattern::Prefixed
        } else {
            Pattern::Literal
        },
        name: name.to_owned(),
        principal: EVERYBODY.to_owned(),
        host: acls::ANY.to_owned(),
        operation,
        allows: true,
    }
}

fn refusal(resource: Resource, name: &str, operation: Operation) -> Acl {
    Acl {
        allows: false,
        ..rule(resource, name, operation)
    }
}

pub fn everything() -> Vec<Acl> {
    let all = [
        (Resource::Topic, acls::ANY),
        (Resource::Group, acls::ANY),
        (Resource::TransactionalId, acls::ANY),
        (Resource::Cluster, acls::CLUSTER_NAME),
    ];
    all.map(|(resource, name)| rule(resource, name, Operation::All))
        .to_vec()
}

fn on_topic(name: &str, operation: Operation) -> Acl {
    rule(Resource::Topic, name, operation)
}

/// Runs a test against a broker with an authorizer, and a client that may do nothing yet.
fn with_guarded<F: std::future::Future<Output = (Guarded, Client)>>(
    super_users: &str,
    test: impl Fn(Guarded, Client) -> F,
) {
    let test = &test;
    simulate(|_| async move {
        let server = Guarded::start(super_users).await;
        let (server, client) = test(server, Client::connect().await).await;
        drop(client);
        server.stop().await;
    });
}

async fn write(client: &mut Client, topic: &str) -> i16 {
    let request = produce(topic, 0, -1, Some(batch(&[b"value"])));
    let response = client.call(&request, 9).await;
    response.responses[0].partition_responses[0].error_code
}

async fn create(client: &mut Client, name: &'static str) -> i16 {
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    client.call(&request, 7).await.topics[0].error_code
}

#[test]
fn prefixed_acls_match_and_deny_overrides_allow() {
    with_guarded("", |server, mut client| async move {
        let all = [on_topic("in-", Operation::All)];
        server.allow(&all).await;
        assert_eq!(create(&mut client, "in-1").await, 0);
        assert_eq!(create(&mut client, "out-1").await, OF_TOPIC);
        assert_eq!(write(&mut client, "in-1").await, 0);
        let refusal = [refusal(Resource::Topic, "in-1", Operation::Write)];
        server.allow(&refusal).await;
        assert_eq!(write(&mut client, "in-1").await, OF_TOPIC);
        let read = client.call(&latest("in-1"), 7).await;
        assert_eq!(read.topics[0].partitions[0].offset, 1);
        server.forbid(&refusal).await;
        assert_eq!(write(&mut client, "in-1").await, 0);
        server.forbid(&all).await;
        assert_eq!(write(&mut client, "in-1").await, OF_TOPIC);
        (server, client)
    });
}

#[test]
fn cluster_delete_permission_covers_every_topic() {
    with_guarded("", |server, mut client| async move {
        let of_cluster = |operation| [rule(Resource::Cluster, acls::CLUSTER_NAME, operation)];
        server.allow(&of_cluster(Operation::Create)).await;
        assert_eq!(create(&mut client, "t").await, 0);
        let delete = DeleteTopicsRequest {
            topic_names: vec!["t".into(), "nope".into()],
            ..Default::default()
        };
        for codes in [[OF_TOPIC; 2], [0, UNKNOWN_TOPIC]] {
            let answers = client.call(&delete, 3).await.responses;
            let found: Vec<i16> = answers.iter().map(|one| one.error_code).collect();
            assert_eq!(found, codes);
            server.allow(&of_cluster(Operation::Delete)).await;
        }
        (server, client)
    });
}

#[test]
fn superuser_bypasses_acls() {
    with_guarded(
        "User:other;User:ANONYMOUS",
        |server, mut client| async move {
            let refusals = everything().into_iter().map(|rule| Acl {
                allows: false,
                ..rule
            });
            server.allow(&refusals.collect::<Vec<_>>()).await;
            client.create_topic("t", 1).await;
            assert_eq!(write(&mut client, "t").await, 0);
            (server, client)
        },
    );
}

#[test]
fn unauthorized_topic_is_indistinguishable_from_a_missing_one() {
    with_guarded("", |server, mut client| async move {
        server.allow(&everything()).await;
        client.create_topic("a", 3).await;
        server.forbid(&everything()).await;
        // Rights that say nothing about topics, and one for another topic.
        let others = [
            rule(Resource::Group, "*", Operation::All),
            on_topic("c", Operation::Create),
        ];
        server.allow(&others).await;
        for version in 0..=13 {
            let request = MetadataRequest {
                topics: Some(vec![named("a"), named("b")]),
                include_topic_authorized_operations: version >= 8,
                ..Default::default()
            };
            let mut topics = client.call(&request, version).await.topics;
            topics.iter_mut().for_each(|topic| topic.name = None);
            assert_eq!(topics[0], topics[1], "version {version}");
            assert_eq!(topics[0].error_code, OF_TOPIC);
            let all = (version > 0).then_some(ask(None, true));
            let all = all.unwrap_or_else(|| ask(Some(Vec::new()), true));
            assert_eq!(client.call(&all, version).await.topics, []);
        }
        let names =
            ["a", "b"].map(|name| describe_topic_partitions::TopicRequest { name: name.into() });
        for (names, expected) in [(names.to_vec(), 2), (Vec::new(), 0)] {
            let request = DescribeTopicPartitionsRequest {
                topics: names,
                response_partition_limit: 1,
                ..Default::default()
            };
            let response = client.call(&request, 0).await;
            assert_eq!(
                (response.topics.len(), response.next_cursor),
                (expected, None)
            );
            let mut topics = response.topics;
            topics.iter_mut().for_each(|topic| topic.name = None);
            assert!(topics.windows(2).all(|two| two[0] == two[1]), "{topics:?}");
        }
        for name in ["a", "b"] {
            assert_eq!(write(&mut client, name).await, OF_TOPIC);
            assert_eq!(create(&mut client, name).await, OF_TOPIC);
        }
        assert!(server.image().topic("b").is_none());
        (server, client)
    });
}

#[test]
fn auto_topic_creation_requires_create_permission() {
    with_guarded("", |server, mut client| async move {
        let describe = on_topic("new-", Operation::Describe);
        server.allow(&[describe]).await;
        let asked = ask(Some(vec![named("new-1")]), true);
        let code = client.call(&asked, 9).await.topics[0].error_code;
        assert_eq!(code, OF_TOPIC);
        assert!(server.image().topic("new-1").is_none());
        let not_to_make = ask(Some(vec![named("new-1")]), false);
        let unknown = client.call(&not_to_make, 9).await.topics[0].error_code;
        assert_eq!(unknown, ErrorCode::UnknownTopicOrPartition.code());
        server.allow(&[on_topic("new-1", Operation::Create)]).await;
        assert_eq!(client.call(&asked, 9).await.topics[0].error_code, 0);
        let cluster = rule(Resource::Cluster, acls::CLUSTER_NAME, Operation::Create);
        server.allow(&[cluster]).await;
        let other = ask(Some(vec![named("new-2")]), true);
        assert_eq!(client.call(&other, 9).await.topics[0].error_code, 0);
        (server, client)
    });
}

#[test]
fn create_topics_omits_configs_without_describe_configs_permission() {
    with_guarded("", |server, mut client| async move {
        server.allow(&[on_topic("t", Operation::Create)]).await;
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: "t".into(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            validate_only: true,
            ..Default::default()
        };
        for version in 2..=7 {
            let topic = client.call(&request, version).await.topics.remove(0);
            assert_eq!((topic.error_code, topic.num_partitions), (0, -1));
            let withheld = if version < 5 { 0 } else { OF_TOPIC };
            assert_eq!(topic.topic_config_error_code, withheld);
        }
        server
            .allow(&[on_topic("t", Operation::AlterConfigs)])
            .await;
        let topic = client.call(&request, 7).await.topics.remove(0);
        assert_eq!(
            (topic.topic_config_error_code, topic.num_partitions),
            (0, 1)
        );
        (server, client)
    });
}

#[test]
fn fetch_session_is_reauthorized_on_each_fetch_and_bound_to_its_connection() {
    with_guarded("", |server, mut client| async move {
        server.allow(&everything()).await;
        for name in ["a", "b"] {
            client.create_topic(name, 1).await;
            write(&mut client, name).await;
        }
        server.forbid(&everything()).await;
        let (a, b) = (
            on_topic("a", Operation::Read),
            on_topic("b", Operation::Read),
        );
        server.allow(&[a, b.clone()]).await;
        let mut request = fetch("a", &[(0, 0)]);
        request.topics.extend(fetch("b", &[(0, 0)]).topics);
        (request.session_epoch, request.max_wait_ms) = (0, 0);
        let first = client.call(&request, 12).await;
        let codes = |response: &millrace_wire::fetch::FetchResponse| {
            let topics = response.responses.iter();
            let codes = topics.map(|t| (t.topic.to_string(), t.partitions[0].error_code));
            codes.collect::<Vec<_>>()
        };
        assert_eq!(codes(&first), [("a".to_owned(), 0), ("b".to_owned(), 0)]);
        server.forbid(&[b]).await;
        request.session_id = first.session_id;
        request.session_epoch = 1;
        request.topics.clear();
        let mut other = Client::connect().await;
        let stolen = other.call(&request, 12).await;
        let unknown = ErrorCode::FetchSessionIdNotFound.code();
        assert_eq!((stolen.error_code, stolen.responses.len()), (unknown, 0));
        let second = client.call(&request, 12).await;
        assert!(codes(&second).contains(&("b".to_owned(), OF_TOPIC)));
        request.session_epoch = 2;
        request.forgotten_topics_data = vec![ForgottenTopic {
            topic: "b".into(),
            partitions: vec![0],
            ..Default::default()
        }];
        let third = client.call(&request, 12).await;
        assert!(codes(&third).iter().all(|(topic, _)| topic == "a"));
        (server, client)
    });
}

fn beat(epoch: i32, regex: Option<&'static str>) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch: epoch,
        rebalance_timeout_ms: if epoch == 0 { 60_000 } else { -1 },
        subscribed_topic_regex: regex.map(Str::from),
        topic_partitions: (epoch == 0).then(Vec::new),
        ..Default::default()
    }
}

fn topics_of(response: &ConsumerGroupHeartbeatResponse) -> Vec<TopicPartitions> {
    let assignment = response.assignment.iter();
    assignment
        .flat_map(|assignment| assignment.topic_partitions.clone())
        .collect()
}

#[test]
fn regex_subscription_matches_only_describable_topics() {
    with_guarded("", |server, mut client| async move {
        server.allow(&everything()).await;
        client.create_topic("ab1", 1).await;
        client.create_topic("ab2", 1).await;
        let find = FindCoordinatorRequest {
            key: "g".into(),
            ..Default::default()
        };
        assert_eq!(client.call(&find, 3).await.error_code, 0);
        server.forbid(&everything()).await;
        let seen = [
            rule(Resource::Group, "g", Operation::Read),
            on_topic("ab1", Operation::Describe),
        ];
        server.allow(&seen).await;
        let joined = client.call(&beat(0, Some("ab.*")), 1).await;
        assert_eq!(joined.error_code, 0, "{:?}", joined.error_message);
        let id = |name: &str| server.image().topic(name).unwrap().id.0;
        let of = |response: &ConsumerGroupHeartbeatResponse| -> Vec<[u8; 16]> {
            let topics = topics_of(response).into_iter();
            topics.map(|topic| topic.topic_id.into_bytes()).collect()
        };
        assert_eq!(of(&joined), [id("ab1")]);
        // The group has only topics that the client may describe, until that right is gone.
        let describe = ConsumerGroupDescribeRequest {
            group_ids: vec!["g".into()],
            include_authorized_operations: true,
        };
        let group = client.call(&describe, 1).await.groups.remove(0);
        assert_eq!((group.error_code, group.members.len()), (0, 1));
        assert_eq!(group.authorized_operations, 1 << 3 | 1 << 8);
        server.forbid(&seen[1..]).await;
        let group = client.call(&describe, 1).await.groups.remove(0);
        assert_eq!((group.error_code, group.members.len()), (OF_TOPIC, 0));

        server.allow(&[on_topic("ab2", Operation::Read)]).await;
        rt::sleep(millis(2_000)).await;
        let mut latest = joined;
        for _ in 0..5 {
            let request = ConsumerGroupHeartbeatRequest {
                topic_partitions: Some(topics_of(&latest)),
                ..beat(latest.member_epoch, None)
            };
            let next = client.call(&request, 1).await;
            assert_eq!(next.error_code, 0, "{:?}", next.error_message);
            latest = ConsumerGroupHeartbeatResponse {
                assignment: next.assignment.clone().or(latest.assignment),
                ..next
            };
            if of(&latest) == [id("ab2")] {
                break;
            }
            rt::sleep(millis(1_000)).await;
        }
        assert_eq!(of(&latest), [id("ab2")]);
        let named = ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(vec!["ab2".into(), "none".into()]),
            ..beat(latest.member_epoch, None)
        };
        assert_eq!(client.call(&named, 1).await.error_code, OF_TOPIC);
        (server, client)
    });
}

#[test]
fn authorized_operations_match_the_acls() {
    with_guarded("", |server, mut client| async move {
        server.allow(&everything()).await;
        client.create_topic("t", 1).await;
        server.forbid(&everything()).await;
        server.allow(&[on_topic("t", Operation::Write)]).await;
        let request = MetadataRequest {
            topics: Some(vec![named("t"), named("u")]),
            include_cluster_authorized_operations: true,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let metadata = client.call(&request, 8).await;
        let topics = metadata
            .topics
            .iter()
            .map(|t| t.topic_authorized_operations);
        assert_eq!(topics.collect::<Vec<_>>(), [1 << 4 | 1 << 8, i32::MIN]);
        assert_eq!(metadata.cluster_authorized_operations, 0);
        let cluster = rule(Resource::Cluster, acls::CLUSTER_NAME, Operation::Alter);
        server.allow(&[cluster]).await;
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let cluster = client.call(&request, 1).await;
        assert_eq!(cluster.cluster_authorized_operations, 1 << 7 | 1 << 8);
        (server, client)
    });
}

/// A filter that selects everything.
fn filter() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    }
}

#[test]
fn acls_are_created_described_and_deleted() {
    with_guarded("", |server, mut client| async move {
        let manage = rule(Resource::Cluster, acls::CLUSTER_NAME, Operation::Alter);
        server.allow(&[manage]).await;
        let new = |name: &'static str, pattern: i8, operation: i8| AclCreation {
            resource_type: 2,
            resource_name: name.into(),
            resource_pattern_type: pattern,
            principal: EVERYBODY.into(),
            host: "*".into(),
            operation,
            permission_type: 3,
        };
        for version in 1..=3 {
            let wrong = |change: fn(&mut AclCreation)| {
                let mut rule = new("t", 3, 3);
                change(&mut rule);
                rule
            };
            let creations = vec![
                new("t", 3, 3),
                new("in-", 4, 4),
                new("t", 3, 3),
                wrong(|rule| rule.resource_name = "".into()),
                wrong(|rule| rule.resource_type = 4),
                wrong(|rule| rule.resource_type = ANY),
                wrong(|rule| rule.resource_pattern_type = MATCH),
                wrong(|rule| rule.operation = ANY),
                wrong(|rule| rule.permission_type = ANY),
                wrong(|rule| rule.principal = "a".into()),
                wrong(|rule| rule.host = "".into()),
                wrong(|rule| rule.principal = Str::from(format!("User:{}", "a".repeat(300)))),
            ];
            let created = client.call(&CreateAclsRequest { creations }, version).await;
            let codes: Vec<i16> = created.results.iter().map(|one| one.error_code).collect();
            let invalid = ErrorCode::InvalidRequest.code();
            assert_eq!(codes[..3], [0; 3]);
            assert_eq!(codes[3..], [invalid; 9]);
            let made = server.image().acls.len();
            assert_eq!(made, 3);

            let described = client.call(&filter(), version).await;
            let all: Vec<_> = described
                .resources
                .iter()
                .map(|one| (one.resource_type, &*one.resource_name, one.pattern_type))
                .collect();
            assert_eq!(all, [(2, "t", 3), (2, "in-", 4), (4, "kafka-cluster", 3)]);
            let read = &described.resources[0].acls[0];
            assert_eq!((&*read.principal, &*read.host), (EVERYBODY, "*"));
            assert_eq!((read.operation, read.permission_type), (3, 3));
            assert_eq!(
                write(&mut client, "in-1").await,
                3,
                "there is no such topic"
            );

            let covering = DescribeAclsRequest {
                resource_type_filter: codes::resource_code(Resource::Topic),
                resource_name_filter: Some("in-1".into()),
                pattern_type_filter: MATCH,
                ..filter()
            };
            let filters = vec![
                covering,
                DescribeAclsRequest::default(),
                DescribeAclsRequest {
                    resource_name_filter: Some("t".into()),
                    ..filter()
                },
            ];
            let deleted = client.call(&DeleteAclsRequest { filters }, version).await;
            let results = deleted.filter_results.iter();
            let gone: Vec<_> = results
                .map(|one| (one.error_code, one.matching_acls.len()))
                .collect();
            assert_eq!(gone, [(0, 1), (invalid, 0), (0, 1)]);
            assert_eq!(
                &*deleted.filter_results[0].matching_acls[0].resource_name,
                "in-"
            );
            assert_eq!(write(&mut client, "in-1").await, OF_TOPIC);
        }
        let unknown = client.call(&DescribeAclsRequest::default(), 3).await;
        assert_eq!(unknown.error_code, ErrorCode::InvalidRequest.code());
        (server, client)
    });
}

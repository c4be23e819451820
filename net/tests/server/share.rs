//! Tests share groups: membership, share sessions, acknowledgements and offsets.

use crate::support::{
    Client, GROUP, Server, batch, configure_group, millis, produce, simulate, with_broker,
    with_server,
};
use millrace_engine::api::{EngineConfig, Limit};
use millrace_net::NetConfig;
use millrace_rt as rt;
use millrace_wire::Str;
use millrace_wire::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareOffset, AlterShareOffsetsTopic,
};
use millrace_wire::api_versions::ApiVersionsRequest;
use millrace_wire::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use millrace_wire::delete_groups::DeleteGroupsRequest;
use millrace_wire::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareOffsetsTopic,
};
use millrace_wire::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use millrace_wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, ShareOffsetsGroup, ShareOffsetsTopic,
};
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::list_groups::ListGroupsRequest;
use millrace_wire::metadata::MetadataRequest;
use millrace_wire::share_acknowledge::{
    ShareAcknowledgePartition, ShareAcknowledgeRequest, ShareAcknowledgeTopic,
};
use millrace_wire::share_fetch::{
    AcknowledgementBatch, ShareFetchPartition, ShareFetchRequest, ShareFetchResponse,
    ShareFetchTopic, ShareForgottenTopic,
};
use millrace_wire::share_group_describe::ShareGroupDescribeRequest;
use millrace_wire::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use uuid::Uuid;

fn beat(member: &'static str, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch: epoch,
        subscribed_topic_names: (epoch == 0).then(|| vec!["t".into()]),
        ..Default::default()
    }
}

async fn join(client: &mut Client, member: &'static str) -> ShareGroupHeartbeatResponse {
    let joined = client.call(&beat(member, 0), 1).await;
    assert_eq!(joined.error_code, 0, "{:?}", joined.error_message);
    joined
}

async fn topic_id(client: &mut Client) -> Uuid {
    let all = client.call(&MetadataRequest::default(), 12).await;
    let found = all.topics.iter().find(|t| t.name.as_deref() == Some("t"));
    found.expect("it was created").topic_id
}

/// Creates topic `t` with one partition and these records, for a group that reads from its beginning.
async fn prepared(client: &mut Client, values: &[&[u8]]) -> Uuid {
    prepared_for(client, &[0, 2], values).await
}

/// Looks up coordinators of groups (0) or of share states (2), which creates their topics.
async fn prepared_for(client: &mut Client, key_types: &[i8], values: &[&[u8]]) -> Uuid {
    for key_type in key_types.iter().copied() {
        let key = match key_type {
            2 => "g:AQEBAQEBAQEBAQEBAQEBBQ:0",
            _ => "g",
        };
        let search = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key.into()],
            ..Default::default()
        };
        let found = client.call(&search, 6).await;
        assert_eq!(found.coordinators[0].error_code, 0);
    }
    client.create_topic("t", 1).await;
    assert_eq!(
        configure_group(client, "share.auto.offset.reset", "earliest").await,
        0
    );
    // A new member gets partitions at once.
    assert_eq!(
        configure_group(client, "share.assignment.interval.ms", "0").await,
        0
    );
    let sent = client
        .call(&produce("t", 0, -1, Some(batch(values))), 11)
        .await;
    assert_eq!(sent.responses[0].partition_responses[0].error_code, 0);
    topic_id(client).await
}

fn fetch(member: &'static str, epoch: i32, id: Uuid) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some(member.into()),
        share_session_epoch: epoch,
        max_wait_ms: 500,
        min_bytes: 1,
        max_records: 100,
        batch_size: 100,
        topics: match epoch {
            0 => vec![ShareFetchTopic {
                topic_id: id,
                partitions: vec![ShareFetchPartition::default()],
            }],
            _ => Vec::new(),
        },
        ..Default::default()
    }
}

fn acks(first: i64, last: i64, types: &[i8]) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset: first,
        last_offset: last,
        acknowledge_types: types.to_vec(),
    }
}

fn acknowledging(
    mut request: ShareFetchRequest,
    id: Uuid,
    batches: Vec<AcknowledgementBatch>,
) -> ShareFetchRequest {
    request.topics = vec![ShareFetchTopic {
        topic_id: id,
        partitions: vec![ShareFetchPartition {
            partition_index: 0,
            acknowledgement_batches: batches,
        }],
    }];
    request
}

fn acknowledge(
    member: &'static str,
    epoch: i32,
    id: Uuid,
    batches: Vec<AcknowledgementBatch>,
) -> ShareAcknowledgeRequest {
    ShareAcknowledgeRequest {
        group_id: Some("g".into()),
        member_id: Some(member.into()),
        share_session_epoch: epoch,
        topics: vec![ShareAcknowledgeTopic {
            topic_id: id,
            partitions: vec![ShareAcknowledgePartition {
                partition_index: 0,
                acknowledgement_batches: batches,
            }],
        }],
        ..Default::default()
    }
}

/// The acquired records: first, last and delivery count.
fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i64, i16)> {
    assert_eq!(response.error_code, 0);
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let runs = partitions.flat_map(|p| {
        assert_eq!(p.error_code, 0, "{:?}", p.error_message);
        assert_eq!(p.records.is_empty(), p.acquired_records.is_empty());
        &p.acquired_records
    });
    runs.map(|r| (r.first_offset, r.last_offset, r.delivery_count))
        .collect()
}

fn acknowledged(response: &ShareFetchResponse) -> Vec<i16> {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions.map(|p| p.acknowledge_error_code).collect()
}

#[test]
fn two_members_share_one_partition_and_released_records_go_to_the_other() {
    with_broker(|mut a| async move {
        let id = prepared(&mut a, &[b"0", b"1", b"2", b"3", b"4", b"5"]).await;
        let mut b = Client::connect().await;
        assert_eq!(
            join(&mut a, "a").await.assignment.unwrap().topic_partitions[0].partitions,
            [0]
        );
        assert_eq!(
            join(&mut b, "b").await.assignment.unwrap().topic_partitions[0].partitions,
            [0]
        );
        let mut strict = fetch("a", 0, id);
        (strict.share_acquire_mode, strict.max_records) = (1, 4);
        let first = a.call(&strict, 2).await;
        assert_eq!(acquired(&first), [(0, 3, 1)]);
        assert_eq!(first.acquisition_lock_timeout_ms, 30_000);
        let second = b.call(&fetch("b", 0, id), 1).await;
        assert_eq!(acquired(&second), [(4, 5, 1)]);
        // Accepts, releases, rejects. The released record now goes to the other member, as its second delivery.
        let said = acknowledging(fetch("a", 1, id), id, vec![acks(0, 3, &[1, 2, 3, 1])]);
        let mut said = said;
        said.max_records = 0;
        let said = a.call(&said, 2).await;
        assert_eq!((acknowledged(&said), acquired(&said)), (vec![0], vec![]));
        let again = b.call(&fetch("b", 1, id), 2).await;
        assert_eq!(acquired(&again), [(1, 1, 2)]);
        // This member does not have the record.
        let refused = a
            .call(&acknowledge("a", 2, id, vec![acks(1, 1, &[1])]), 2)
            .await;
        assert_eq!(refused.responses[0].partitions[0].error_code, 121);
        let batches = vec![acks(1, 1, &[1]), acks(4, 5, &[1])];
        let done = b.call(&acknowledge("b", 2, id, batches), 1).await;
        assert_eq!(done.responses[0].partitions[0].error_code, 0);
        let nothing = b.call(&fetch("b", 3, id), 2).await;
        assert_eq!(acquired(&nothing), []);
        let offsets = DescribeShareGroupOffsetsRequest {
            groups: vec![ShareOffsetsGroup {
                group_id: "g".into(),
                topics: None,
            }],
        };
        let told = a.call(&offsets, 1).await;
        let told = &told.groups[0].topics[0].partitions[0];
        assert_eq!((told.start_offset, told.lag, told.error_code), (6, 0, 0));
        // Unknown groups and topics are no errors: nothing was read.
        let of = |group: &'static str, topics: &[&'static str]| ShareOffsetsGroup {
            group_id: group.into(),
            topics: (!topics.is_empty()).then(|| {
                let topic = |name: &&'static str| ShareOffsetsTopic {
                    topic_name: (*name).into(),
                    partitions: vec![0, 7],
                };
                topics.iter().map(topic).collect()
            }),
        };
        let offsets = DescribeShareGroupOffsetsRequest {
            groups: vec![
                of("none", &[]),
                of("none", &["t"]),
                of("g", &["missing", "t"]),
            ],
        };
        let told = a.call(&offsets, 1).await;
        let starts = |at: usize| {
            let group = &told.groups[at];
            assert_eq!(group.error_code, 0, "{:?}", group.error_message);
            let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            let all = partitions.map(|p| (p.start_offset, p.lag, p.error_code));
            all.collect::<Vec<_>>()
        };
        let nothing = (-1, -1, 0);
        assert_eq!(starts(0), []);
        assert_eq!(starts(1), [nothing, nothing]);
        assert_eq!(starts(2), [(6, 0, 0), nothing, nothing, nothing]);
    });
}

#[test]
fn share_sessions_check_epochs_and_end_with_their_connection() {
    with_broker(|mut a| async move {
        let id = prepared(&mut a, &[b"0", b"1"]).await;
        let code = |response: ShareFetchResponse| response.error_code;
        assert_eq!(code(a.call(&fetch("a", 1, id), 2).await), 122);
        assert_eq!(code(a.call(&fetch("a", -1, id), 2).await), 122);
        let early = acknowledging(fetch("a", 0, id), id, vec![acks(0, 0, &[1])]);
        assert_eq!(code(a.call(&early, 2).await), 42);
        let unnamed = ShareFetchRequest {
            member_id: None,
            ..fetch("a", 0, id)
        };
        assert_eq!(code(a.call(&unnamed, 2).await), 42);
        let opened = a.call(&fetch("a", 0, id), 2).await;
        assert_eq!(acquired(&opened), [(0, 1, 1)]);
        assert_eq!(code(a.call(&fetch("a", 2, id), 2).await), 123);
        let first = acknowledge("a", 0, id, vec![acks(0, 0, &[1])]);
        assert_eq!(a.call(&first, 2).await.error_code, 123);
        // A renewal must be marked as one, and fetches nothing.
        let mut renewal = acknowledge("a", 1, id, vec![acks(0, 1, &[4])]);
        let refused = a.call(&renewal, 2).await;
        assert_eq!(refused.responses[0].partitions[0].error_code, 42);
        (renewal.is_renew_ack, renewal.share_session_epoch) = (true, 2);
        let renewed = a.call(&renewal, 2).await;
        assert_eq!(renewed.responses[0].partitions[0].error_code, 0);
        // When its connection ends, a member releases its records; that counts as a delivery.
        drop(a);
        let mut b = Client::connect().await;
        let taken = b.call(&fetch("b", 0, id), 2).await;
        let taken = match acquired(&taken)[..] {
            [] => b.call(&fetch("b", 1, id), 2).await,
            _ => taken,
        };
        assert_eq!(acquired(&taken), [(0, 1, 2)]);
        // A partition that left the session is no longer read.
        let mut c = Client::connect().await;
        let opened = c.call(&fetch("c", 0, id), 2).await;
        assert_eq!(acquired(&opened), []);
        let mut forgets = fetch("c", 1, id);
        forgets.max_wait_ms = 600_000;
        forgets.forgotten_topics_data = vec![ShareForgottenTopic {
            topic_id: id,
            partitions: vec![0],
        }];
        assert_eq!(acquired(&c.call(&forgets, 2).await), []);
        let closed = c.call(&fetch("c", -1, id), 2).await;
        assert_eq!(code(closed), 0);
        assert_eq!(code(c.call(&fetch("c", 2, id), 2).await), 122);
    });
}

/// One client fetches and acknowledges over different connections, as franz-go does. They live on different shards.
#[test]
fn share_session_belongs_to_its_member_not_to_a_connection() {
    with_server(2, NetConfig::default(), |server, mut a| async move {
        let id = prepared(&mut a, &[b"0", b"1", b"2"]).await;
        drop(a);
        let left = |server: &Server| server.shared.connections().iter().sum::<usize>();
        while left(&server) > 0 {
            rt::sleep(millis(10)).await;
        }
        let mut fetches = Client::connect().await;
        let one_by_one = |epoch| {
            let mut request = fetch("a", epoch, id);
            (request.share_acquire_mode, request.max_records) = (1, 1);
            request
        };
        let first = fetches.call(&one_by_one(0), 2).await;
        assert_eq!(acquired(&first), [(0, 0, 1)]);
        let mut says = Client::connect().await;
        for offset in 0..2 {
            let epoch = 1 + 2 * offset as i32;
            let batches = vec![acks(offset, offset, &[1])];
            let said = says.call(&acknowledge("a", epoch, id, batches), 2).await;
            assert_eq!(
                (said.error_code, said.responses[0].partitions[0].error_code),
                (0, 0)
            );
            let next = fetches.call(&one_by_one(epoch + 1), 2).await;
            assert_eq!(acquired(&next), [(offset + 1, offset + 1, 1)]);
        }
        assert_eq!(server.shared.connections(), [1, 1]);
        // The session outlives a connection that only used it.
        drop(says);
        while left(&server) > 1 {
            rt::sleep(millis(10)).await;
        }
        rt::sleep(millis(100)).await;
        let mut says = Client::connect().await;
        let still = says
            .call(&acknowledge("a", 5, id, vec![acks(2, 2, &[4])]), 2)
            .await;
        assert_eq!(still.error_code, 0);
        // It ends with the connection that opened it, and another member gets the record.
        drop(fetches);
        let taken = loop {
            let taken = acquired(&says.call(&fetch("b", 0, id), 2).await);
            if !taken.is_empty() {
                break taken;
            }
        };
        assert_eq!(taken, [(2, 2, 2)]);
        let gone = says.call(&acknowledge("a", 6, id, Vec::new()), 2).await;
        assert_eq!(gone.error_code, 122);
    });
}

#[test]
fn share_session_survives_connection_migration() {
    let config = NetConfig {
        move_after_requests: 4,
        ..NetConfig::default()
    };
    with_server(2, config, |server, mut a| async move {
        let id = prepared(&mut a, &[b"0"]).await;
        assert_eq!(acquired(&a.call(&fetch("a", 0, id), 2).await), [(0, 0, 1)]);
        // One of the partitions is on the other shard.
        a.create_topic("u", 2).await;
        for partition in [0, 1] {
            for _ in 0..10 {
                let request = produce("u", partition, -1, Some(batch(&[b"x"])));
                a.call(&request, 11).await;
            }
        }
        let snapshot = server.shared.snapshot();
        let moved: u64 = snapshot.iter().map(|s| s.connections_moved_in).sum();
        assert!(moved >= 1);
        rt::sleep(millis(100)).await;
        let accepted = acknowledge("a", 1, id, vec![acks(0, 0, &[1])]);
        let accepted = a.call(&accepted, 2).await;
        assert_eq!(accepted.error_code, 0);
        assert_eq!(accepted.responses[0].partitions[0].error_code, 0);
    });
}

#[test]
fn share_session_over_the_limit_is_rejected_after_max_wait() {
    simulate(|_| async {
        let one = (
            "group.share.max.share.sessions".to_string(),
            "1".to_string(),
        );
        let set = |engine: &mut EngineConfig| engine.broker_settings.extend([one]);
        let server = Server::start_set(2, NetConfig::default(), set).await;
        let mut a = Client::connect().await;
        let id = prepared(&mut a, &[b"0"]).await;
        let mut b = Client::connect().await;
        assert_eq!(acquired(&a.call(&fetch("a", 0, id), 2).await), [(0, 0, 1)]);
        let begun = rt::now();
        let refused = b.call(&fetch("b", 0, id), 2).await;
        assert_eq!(refused.error_code, 133);
        assert!(rt::now().since(begun) >= millis(500));
        rt::sleep(millis(6_000)).await;
        let all = server.brokers.iter().flat_map(|b| b.metrics().limits);
        let statuses: Vec<_> = all.filter(|s| s.limit == Limit::ShareSessions).collect();
        let usage = statuses[0].usage.unwrap();
        assert_eq!((usage.used, usage.max), (1, 1));
        assert_eq!(statuses.iter().map(|s| s.hits).sum::<u64>(), 1);
        // A closed session makes room.
        assert_eq!(a.call(&fetch("a", -1, id), 2).await.error_code, 0);
        assert_eq!(acquired(&b.call(&fetch("b", 0, id), 2).await), [(0, 0, 2)]);
        drop((a, b));
        server.stop().await;
    });
}

#[test]
fn unknown_partitions_and_invalid_acknowledgements_are_errors() {
    with_broker(|mut a| async move {
        let id = prepared(&mut a, &[b"0", b"1"]).await;
        let mut request = fetch("a", 0, id);
        request.topics[0].partitions.push(ShareFetchPartition {
            partition_index: 7,
            ..Default::default()
        });
        request.topics.push(ShareFetchTopic {
            topic_id: Uuid::from_bytes([3; 16]),
            partitions: vec![ShareFetchPartition::default()],
        });
        let response = a.call(&request, 2).await;
        let errors = response.responses.iter().flat_map(|t| &t.partitions);
        let errors: Vec<i16> = errors.map(|p| p.error_code).filter(|e| *e != 0).collect();
        let mut sorted = errors.clone();
        sorted.sort_unstable();
        assert_eq!(sorted, [3, 100]);
        let mut epoch = 1;
        for bad in [
            acks(0, 1, &[]),
            acks(0, 1, &[9]),
            acks(1, 0, &[1]),
            acks(0, 1, &[1, 1, 1]),
        ] {
            let said = a.call(&acknowledge("a", epoch, id, vec![bad]), 2).await;
            assert_eq!(said.responses[0].partitions[0].error_code, 42);
            epoch += 1;
        }
        let beyond = acknowledge("a", epoch, id, vec![acks(0, 1 << 40, &[1])]);
        let said = a.call(&beyond, 2).await;
        let partition = &said.responses[0].partitions[0];
        assert_eq!(
            (partition.error_code, partition.error_message.is_some()),
            (42, true)
        );
        // Without acknowledgements there are no results.
        let said = a
            .call(&acknowledge("a", epoch + 1, id, Vec::new()), 2)
            .await;
        assert_eq!((said.error_code, said.responses.len()), (0, 0));
    });
}

#[test]
fn empty_rack_is_rejected_and_leaving_member_gets_no_heartbeat_interval() {
    with_broker(|mut a| async move {
        prepared(&mut a, &[b"0"]).await;
        let mut nowhere = beat("a", 0);
        nowhere.rack_id = Some("".into());
        assert_eq!(a.call(&nowhere, 1).await.error_code, 42);
        assert_eq!(join(&mut a, "a").await.heartbeat_interval_ms, 5_000);
        let left = a.call(&beat("a", -1), 1).await;
        assert_eq!((left.error_code, left.heartbeat_interval_ms), (0, 0));
    });
}

#[test]
fn share_groups_are_described_listed_reset_and_deleted() {
    with_broker(|mut a| async move {
        let id = prepared(&mut a, &[b"0", b"1", b"2"]).await;
        let hello = ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        let versions = a.call(&hello, 4).await;
        let level = versions
            .finalized_features
            .iter()
            .find(|f| f.name == "share.version");
        assert_eq!(level.map(|f| f.max_version_level), Some(2));
        join(&mut a, "a").await;
        assert_eq!(a.call(&beat("a", 7), 1).await.error_code, 110);
        assert_eq!(a.call(&beat("x", 1), 1).await.error_code, 25);
        let describe = ShareGroupDescribeRequest {
            group_ids: vec!["g".into(), "none".into()],
            ..Default::default()
        };
        let described = a.call(&describe, 1).await;
        let group = &described.groups[0];
        assert_eq!(
            (&*group.group_state, &*group.assignor_name),
            ("Stable", "simple")
        );
        let member = &group.members[0];
        assert_eq!(member.assignment.topic_partitions[0].topic_name, "t");
        assert_eq!(described.groups[1].error_code, 69);
        let listed = ListGroupsRequest {
            types_filter: vec!["share".into()],
            ..Default::default()
        };
        let listed = a.call(&listed, 5).await;
        let names: Vec<(&str, &str)> = listed
            .groups
            .iter()
            .map(|g| (&*g.group_id, &*g.group_type))
            .collect();
        assert_eq!(names, [("g", "share")]);
        let to = |offset| AlterShareGroupOffsetsRequest {
            group_id: "g".into(),
            topics: vec![AlterShareOffsetsTopic {
                topic_name: "t".into(),
                partitions: vec![AlterShareOffset {
                    partition_index: 0,
                    start_offset: offset,
                }],
            }],
        };
        assert_eq!(a.call(&to(2), 0).await.error_code, 68);
        let names = || vec![Str::from("g")];
        let delete = || DeleteGroupsRequest {
            groups_names: names(),
        };
        assert_eq!(a.call(&delete(), 2).await.results[0].error_code, 68);
        assert_eq!(a.call(&beat("a", -1), 1).await.error_code, 0);
        let moved = a.call(&to(2), 0).await;
        assert_eq!(moved.responses[0].partitions[0].error_code, 0);
        let fetched = a.call(&fetch("b", 0, id), 2).await;
        assert_eq!(acquired(&fetched), [(2, 2, 1)]);
        let forget = DeleteShareGroupOffsetsRequest {
            group_id: "g".into(),
            topics: vec![DeleteShareOffsetsTopic {
                topic_name: "t".into(),
            }],
        };
        assert_eq!(a.call(&forget, 0).await.responses[0].error_code, 0);
        assert_eq!(a.call(&forget, 0).await.responses[0].error_code, 3);
        assert_eq!(a.call(&delete(), 2).await.results[0].error_code, 0);
        assert_eq!(a.call(&delete(), 2).await.results[0].error_code, 69);
    });
}

#[test]
fn altering_offsets_creates_the_share_group() {
    with_broker(|mut a| async move {
        // A client that alters a group has not looked up the coordinator of its states.
        let id = prepared_for(&mut a, &[0], &[b"one", b"two", b"three"]).await;
        let to = |group: &'static str, topic: &'static str| AlterShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: vec![AlterShareOffsetsTopic {
                topic_name: topic.into(),
                partitions: vec![AlterShareOffset {
                    partition_index: 0,
                    start_offset: 2,
                }],
            }],
        };
        assert_eq!(a.call(&to("", "t"), 0).await.error_code, 24);
        let unknown = a.call(&to("g", "no such"), 0).await;
        let partition = &unknown.responses[0].partitions[0];
        assert_eq!(
            (partition.error_code, partition.error_message.is_some()),
            (3, true)
        );
        let listed = ListGroupsRequest {
            types_filter: vec!["share".into()],
            ..Default::default()
        };
        assert_eq!(a.call(&listed, 5).await.groups, []);
        let made = a.call(&to("g", "t"), 0).await;
        assert_eq!(made.error_code, 0, "{:?}", made.error_message);
        assert_eq!(made.responses[0].partitions[0].error_code, 0);
        assert_eq!(a.call(&listed, 5).await.groups.len(), 1);
        join(&mut a, "a").await;
        let fetched = a.call(&fetch("a", 0, id), 2).await;
        assert_eq!(acquired(&fetched), [(2, 2, 1)]);
        let delete = DeleteGroupsRequest {
            groups_names: vec!["g".into()],
        };
        assert_eq!(a.call(&beat("a", -1), 1).await.error_code, 0);
        assert_eq!(a.call(&delete, 2).await.results[0].error_code, 0);
    });
}

#[test]
fn group_configs_are_stored_and_validated() {
    with_broker(|mut a| async move {
        assert_eq!(
            configure_group(&mut a, "share.auto.offset.reset", "middle").await,
            40
        );
        assert_eq!(configure_group(&mut a, "no.such", "1").await, 40);
        assert_eq!(
            configure_group(&mut a, "consumer.session.timeout.ms", "44999").await,
            40
        );
        assert_eq!(
            configure_group(&mut a, "consumer.session.timeout.ms", "50000").await,
            0
        );
        assert_eq!(
            configure_group(&mut a, "share.isolation.level", "read_committed").await,
            0
        );
        let describe = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: GROUP,
                resource_name: "g".into(),
                configuration_keys: None,
            }],
            ..Default::default()
        };
        let described = a.call(&describe, 4).await;
        let shown: Vec<(String, String, i8)> = described.results[0]
            .configs
            .iter()
            .map(|c| {
                let value = c.value.as_deref().unwrap_or_default().to_string();
                (c.name.to_string(), value, c.config_source)
            })
            .collect();
        let row = |name: &str, value: &str, source| (name.to_string(), value.to_string(), source);
        assert_eq!(
            shown,
            [
                row("consumer.assignment.interval.ms", "1000", 5),
                row("consumer.heartbeat.interval.ms", "5000", 5),
                row("consumer.session.timeout.ms", "50000", 8),
                row("errors.deadletterqueue.copy.record.enable", "false", 5),
                row("errors.deadletterqueue.topic.name", "", 5),
                row("share.assignment.interval.ms", "1000", 5),
                row("share.auto.offset.reset", "latest", 5),
                row("share.delivery.count.limit", "5", 5),
                row("share.heartbeat.interval.ms", "5000", 5),
                row("share.isolation.level", "read_committed", 8),
                row("share.partition.max.record.locks", "2000", 5),
                row("share.record.lock.duration.ms", "30000", 5),
                row("share.renew.acknowledge.enable", "true", 5),
                row("share.session.timeout.ms", "45000", 5),
                row("streams.assignment.interval.ms", "1000", 5),
                row("streams.assignor.name", "sticky", 5),
                row("streams.heartbeat.interval.ms", "5000", 5),
                row("streams.initial.rebalance.delay.ms", "3000", 5),
                row("streams.num.standby.replicas", "0", 5),
                row("streams.rack.aware.assignment.tags", "", 5),
                row("streams.session.timeout.ms", "45000", 5),
            ]
        );
    });
}

#[test]
fn added_partitions_start_at_offset_0_with_or_without_members() {
    for is_empty in [false, true] {
        with_broker(|mut client| async move {
            let id = prepared(&mut client, &[b"before the group"]).await;
            let reset = configure_group(&mut client, "share.auto.offset.reset", "latest").await;
            assert_eq!(reset, 0);
            let mut epoch = join(&mut client, "a").await.member_epoch;
            if is_empty {
                assert_eq!(client.call(&beat("a", -1), 1).await.error_code, 0);
                epoch = 0;
            }
            let grow = CreatePartitionsRequest {
                topics: vec![CreatePartitionsTopic {
                    name: "t".into(),
                    count: 2,
                    assignments: None,
                }],
                ..Default::default()
            };
            assert_eq!(client.call(&grow, 3).await.results[0].error_code, 0);
            let records = produce("t", 1, -1, Some(batch(&[b"x", b"y"])));
            client.call(&records, 11).await;
            let assignment = client.call(&beat("a", epoch), 1).await.assignment.unwrap();
            assert_eq!(assignment.topic_partitions[0].partitions, [0, 1]);
            let mut request = fetch("a", 0, id);
            request.topics[0].partitions.push(ShareFetchPartition {
                partition_index: 1,
                ..Default::default()
            });
            // Partition 0 still starts at its end.
            assert_eq!(acquired(&client.call(&request, 1).await), [(0, 1, 1)]);
        });
    }
}

//! Tests the handlers of streams groups (KIP-1071): internal topics, settings, limits and the feature level.

use crate::support::{Client, Server, configure_group, millis, simulate, with_broker};
use millrace_meta::FeatureLevel;
use millrace_net::NetConfig;
use millrace_rt as rt;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::streams_group_heartbeat::*;

async fn begin(client: &mut Client) {
    client.create_topic("t", 3).await;
    let request = FindCoordinatorRequest {
        key: "g".into(),
        ..Default::default()
    };
    assert_eq!(client.call(&request, 3).await.error_code, 0);
}

fn joining(
    group: &'static str,
    change: impl FnOnce(&mut Vec<Subtopology>),
) -> StreamsGroupHeartbeatRequest {
    let changelog = TopicInfo {
        name: format!("{group}-changelog").into(),
        topic_configs: vec![KeyValue {
            key: "cleanup.policy".into(),
            value: "compact".into(),
        }],
        ..Default::default()
    };
    let mut subtopologies = vec![Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    }];
    change(&mut subtopologies);
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies,
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

fn codes(response: &StreamsGroupHeartbeatResponse) -> Vec<i8> {
    response
        .status
        .iter()
        .flatten()
        .map(|status| status.status_code)
        .collect()
}

#[test]
fn broker_creates_internal_topics_or_says_why_not() {
    simulate(|_| async {
        let server = Server::start(3, NetConfig::advertising("127.0.0.1", 9192, Vec::new())).await;
        let mut client = Client::connect().await;
        begin(&mut client).await;
        assert_eq!(
            configure_group(&mut client, "streams.rack.aware.assignment.tags", "zone").await,
            0
        );
        assert_eq!(
            codes(&client.call(&joining("g", |_| {}), 1).await),
            [5, 3, 6]
        );
        let image = server.brokers[0].image();
        let created = image.topic("g-changelog").unwrap();
        assert_eq!(
            (
                created.partitions.len(),
                &*created.overrides["cleanup.policy"]
            ),
            (3, "compact")
        );
        rt::sleep(millis(3_000)).await;
        let assigned = client.call(&joining("g", |_| {}), 0).await;
        assert!(
            codes(&assigned).is_empty(),
            "version 0 does not know status 6"
        );
        assert_eq!(assigned.active_tasks.unwrap()[0].partitions, [0, 1, 2]);

        let request = joining("h", |all| {
            all[0].state_changelog_topics[0].replication_factor = 3
        });
        let statuses = client.call(&request, 1).await.status.unwrap();
        assert!(
            statuses[1]
                .status_detail
                .contains("Creation failed: h-changelog"),
            "{statuses:?}"
        );
        drop(client);
        server.stop().await;
    });
}

#[test]
fn malformed_topologies_are_rejected() {
    with_broker(|mut client| async move {
        begin(&mut client).await;
        fn copartitioned(source_topics: Vec<i16>) -> Vec<CopartitionGroup> {
            vec![CopartitionGroup {
                source_topics,
                ..Default::default()
            }]
        }
        type Change = fn(&mut Vec<Subtopology>);
        let cases: [(Change, i16, &str); 7] = [
            (|all| all.push(all[0].clone()), 130, "Two subtopologies"),
            (
                |all| all[0].copartition_groups = copartitioned(vec![1]),
                130,
                "index 1",
            ),
            (
                |all| all[0].copartition_groups = copartitioned(vec![0; 70_000]),
                130,
                "at most 65536",
            ),
            (
                |all| all[0].source_topics.push("__consumer_offsets".into()),
                130,
                "broker's topic",
            ),
            (|all| all[0].source_topics.push("a b".into()), 130, "a b"),
            (
                |all| all[0].source_topic_regex.push("t.*".into()),
                42,
                "patterns",
            ),
            (
                |all| {
                    all[0]
                        .source_topics
                        .extend((0..3_000).map(|n| format!("{n:0200}").into()))
                },
                130,
                "at most 524288",
            ),
        ];
        for (change, code, cause) in cases {
            let response = client.call(&joining("g", change), 1).await;
            let message = response.error_message.unwrap_or_default();
            assert!(
                response.error_code == code && message.contains(cause),
                "{cause}: {message}"
            );
        }
    });
}

#[test]
fn settings_stay_within_the_brokers_bounds() {
    with_broker(|mut client| async move {
        begin(&mut client).await;
        for (name, value, code) in [
            ("streams.num.standby.replicas", "3", 40),
            ("streams.session.timeout.ms", "44999", 40),
            ("streams.heartbeat.interval.ms", "15001", 40),
            ("streams.assignor.name", "other", 40),
            ("streams.rack.aware.assignment.tags", "a,,b", 40),
            ("streams.rack.aware.assignment.tags", "", 0),
            (
                "streams.rack.aware.assignment.tags",
                "a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q",
                40,
            ),
            ("streams.assignor.name", "sticky", 0),
            ("streams.heartbeat.interval.ms", "6000", 0),
            ("streams.initial.rebalance.delay.ms", "0", 0),
        ] {
            assert_eq!(
                configure_group(&mut client, name, value).await,
                code,
                "{name}={value}"
            );
        }
        assert_eq!(
            client
                .call(&joining("g", |_| {}), 1)
                .await
                .heartbeat_interval_ms,
            6_000
        );
    });
}

#[test]
fn streams_groups_wait_for_their_feature_level() {
    simulate(|_| async {
        let config = NetConfig::advertising("127.0.0.1", 9192, Vec::new());
        let server = Server::start_set(1, config, |engine| {
            engine.feature_level_max = FeatureLevel::V5
        })
        .await;
        let mut client = Client::connect().await;
        begin(&mut client).await;
        assert_eq!(client.call(&joining("g", |_| {}), 1).await.error_code, 35);
        assert_ne!(
            configure_group(&mut client, "streams.num.standby.replicas", "1").await,
            0
        );
        drop(client);
        server.stop().await;
    });
}

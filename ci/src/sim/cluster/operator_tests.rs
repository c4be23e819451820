//! Tests of what a cluster reports to operators and their tools, and of full disks and leader changes.

use super::admin;
use super::captured_log::with_warnings;
use super::client::{GROUP, TOPIC};
use super::nodes::{Cluster, client_address, machine};
use super::rules::scenario::{call, create, partition, simulate, sleep_ms, start};
use crate::sim::wire::Conn;
use millrace_engine::api::{ClusterRequest, NodeReport, ReplicationHealth};
use millrace_meta::operations::BalancerSettings;
use millrace_rt::sim::{CrashPolicy, FaultOn, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::describe_cluster::DescribeClusterRequest;
use millrace_wire::describe_quorum::{AskedPartition, AskedTopic, DescribeQuorumRequest};
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_wire::metadata::MetadataRequest;
use millrace_wire::share_fetch::{ShareFetchPartition, ShareFetchRequest, ShareFetchTopic};
use millrace_wire::unregister_broker::UnregisterBrokerRequest;
use std::path::Path;
use std::time::Duration;

async fn kill_and_await_fencing(cluster: &Cluster, node: NodeId) {
    cluster.kill(node, CrashPolicy::Process);
    let is_fenced = || cluster.images().iter().all(|image| !image.is_alive(node));
    assert!(cluster.until(is_fenced).await);
}

/// The counts of a node's first shard, and how many of the first `partitions` of [`TOPIC`] map to that shard.
fn health(cluster: &Cluster, node: NodeId, partitions: i32) -> (ReplicationHealth, u64) {
    let broker = cluster.broker(node);
    let topic = broker.image().topic(TOPIC).unwrap().id;
    let mapped = (0..partitions).filter(|index| broker.owner(PartitionId::new(topic, *index)) == 0);
    (broker.metrics().replication, mapped.count() as u64)
}

pub(super) async fn report(cluster: &Cluster, node: NodeId) -> NodeReport {
    let metadata = cluster.broker(node).metadata;
    let collect = async move { NodeReport::collect(&metadata).await };
    let outcome = cluster.sim.spawn_on(machine(node), collect).outcome().await;
    outcome.unwrap().unwrap()
}

#[test]
fn partitions_of_a_dead_node_are_counted_offline_once() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&[NodeId(2)][..]; 6], 1).await;
        kill_and_await_fencing(cluster, NodeId(2)).await;
        let (counts, expected) = health(cluster, NodeId(1), 6);
        assert!(expected > 0);
        assert_eq!((counts.offline, counts.is_isolated), (expected, false));
        assert_eq!(health(cluster, NodeId(3), 6).0.offline, 0);
    });
}

#[test]
fn tools_see_the_fenced_node_and_the_last_isr() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&[NodeId(2)], &[NodeId(2)]], 1).await;
        kill_and_await_fencing(cluster, NodeId(2)).await;
        for (include_fenced_brokers, expected) in [
            (false, &[(1, false), (3, false)][..]),
            (true, &[(1, false), (3, false), (2, true)]),
        ] {
            let request = DescribeClusterRequest {
                include_fenced_brokers,
                ..Default::default()
            };
            let brokers = call(NodeId(1), &request, 2).await.brokers;
            let listed: Vec<_> = brokers.iter().map(|b| (b.broker_id, b.is_fenced)).collect();
            assert_eq!(listed, expected);
        }
        let all = MetadataRequest {
            topics: None,
            ..Default::default()
        };
        let metadata = call(NodeId(1), &all, 12).await;
        let offline = &metadata.topics[0].partitions[0];
        assert_eq!((offline.leader_id, &offline.isr_nodes[..]), (-1, &[2][..]));
        for (broker_id, reason) in [
            (2, "it has replicas of t-0, t-1"),
            (9, "not currently registered"),
        ] {
            let response = call(NodeId(1), &UnregisterBrokerRequest { broker_id }, 0).await;
            let message = response.error_message.unwrap();
            assert!(message.contains(reason), "{}", &*message);
        }
    });
}

#[test]
fn voters_and_observers_report_the_loss_of_the_quorum() {
    simulate(async |cluster| {
        start(cluster).await;
        cluster.add(NodeId(4), &[NodeId(1)]);
        cluster.start_all().await.unwrap();
        create(cluster, &[&[1, 2, 4].map(NodeId)[..]; 6], 2).await;
        assert!(report(cluster, NodeId(4)).await.has_quorum);
        for node in [2, 3].map(NodeId) {
            cluster.kill(node, CrashPolicy::Process);
        }
        sleep_ms(5_000).await;
        let request = DescribeQuorumRequest {
            topics: vec![AskedTopic {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![AskedPartition { partition_index: 0 }],
            }],
        };
        for node in [1, 4].map(NodeId) {
            assert!(health(cluster, node, 6).0.is_isolated, "node {node}");
            let report = report(cluster, node).await;
            assert_eq!(
                (report.has_quorum, report.unreachable),
                (false, vec![NodeId(2), NodeId(3)])
            );
            let response = call(node, &request, 2).await;
            let quorum = &response.topics[0].partitions[0];
            let voters = quorum.current_voters.iter();
            let caught_up = voters.filter(|voter| voter.log_end_offset >= 0);
            let caught_up: Vec<i32> = caught_up.map(|voter| voter.replica_id).collect();
            assert_eq!((quorum.leader_id, caught_up), (-1, vec![1]), "node {node}");
        }
        let (counts, expected) = health(cluster, NodeId(1), 6);
        assert!(expected > 0);
        assert_eq!(counts.under_replicated, expected);
    });
}

#[test]
fn any_node_serves_tools_that_bootstrap_from_a_controller() {
    simulate(async |cluster| {
        let [controller, other, _] = start(cluster).await;
        let request = DescribeClusterRequest {
            endpoint_type: 2,
            ..Default::default()
        };
        let response = call(other, &request, 1).await;
        assert_eq!((response.error_code, response.endpoint_type), (0, 2));
        assert_eq!(response.controller_id, controller.0);
        assert_eq!(response.brokers.len(), 3);
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: resource::BROKER,
                resource_name: other.to_string().into(),
                configs: vec![AlterableConfig {
                    name: "log.cleaner.threads".into(),
                    config_operation: operation::SET,
                    value: Some("2".into()),
                }],
            }],
            validate_only: false,
        };
        let response = call(controller, &request, 1).await;
        assert_eq!(response.responses[0].error_code, 0);
        let image = cluster.broker(controller).image();
        assert!(image.node_configs.keys().eq([&other]));
    });
}

#[test]
fn share_fetch_to_a_node_without_a_replica_names_the_leader() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&[NodeId(2)]], 1).await;
        let topic = cluster.broker(NodeId(1)).image().topic(TOPIC).unwrap().id;
        let wanted = ShareFetchTopic {
            topic_id: uuid::Uuid::from_bytes(topic.0),
            partitions: vec![ShareFetchPartition::default()],
        };
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("m".into()),
            max_records: 10,
            batch_size: 10,
            topics: vec![wanted],
            ..Default::default()
        };
        let response = call(NodeId(1), &request, 1).await;
        let result = &response.responses[0].partitions[0];
        assert_eq!(result.error_code, ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(result.current_leader.leader_id, 2);
    });
}

#[test]
fn move_of_an_absent_replica_fails_only_with_several_directories() {
    simulate(async |cluster| {
        let disk = cluster.sim.disk_of(machine(NodeId(3)));
        disk.mount(Path::new("/disk2"), None);
        cluster.set_more_data_dirs(NodeId(3), &["/disk2"]);
        start(cluster).await;
        create(cluster, &[&[NodeId(2)]], 1).await;
        let request = AlterReplicaLogDirsRequest {
            dirs: vec![AlterReplicaLogDir {
                path: "/data".into(),
                topics: vec![AlterReplicaLogDirTopic {
                    name: TOPIC.into(),
                    partitions: vec![0],
                }],
            }],
        };
        for (node, expected) in [
            (NodeId(1), ErrorCode::None),
            (NodeId(3), ErrorCode::ReplicaNotAvailable),
        ] {
            let response = call(node, &request, 2).await;
            let code = response.results[0].partitions[0].error_code;
            assert_eq!(code, expected.code(), "node {node}");
        }
    });
}

pub(super) async fn fill_disk(cluster: &Cluster, node: NodeId) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.set_capacity(disk.used() + (16 << 20));
    sleep_ms(3_000).await;
    assert!(report(cluster, node).await.is_disk_full);
}

pub(super) fn free_disk(cluster: &Cluster, node: NodeId) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.set_capacity(SimConfig::default().disk_bytes);
}

#[test]
fn full_follower_leaves_the_isr_without_stalling_producers() {
    simulate(async |cluster| {
        let [a, b, full] = start(cluster).await;
        let mut client = create(cluster, &[&[a, b, full][..]; 3], 2).await;
        fill_disk(cluster, full).await;
        for index in 0..3 {
            let sent = rt::now();
            client.produce(index, (2, 0)).await;
            let waited = rt::now() - sent;
            assert!(waited < Duration::from_secs(1), "{waited:?}");
        }
        let shrunk = partition(cluster);
        assert_eq!(shrunk.isr, [a, b]);
        sleep_ms(15_000).await;
        assert_eq!(partition(cluster), shrunk, "the ISR flaps");
        free_disk(cluster, full);
        sleep_ms(3_000).await;
        assert!((0..3).all(|index| cluster.is_fully_replicated(TOPIC, index)));
        assert_eq!(partition(cluster).isr.len(), 3);
    });
}

#[test]
fn full_follower_stays_in_a_minimal_isr() {
    simulate(async |cluster| {
        let [a, _, full] = start(cluster).await;
        let mut client = create(cluster, &[&[a, full]], 2).await;
        // The balancer would reassign the replica to the third node.
        let manual = BalancerSettings {
            is_automatic: false,
            ..Default::default()
        };
        admin::manage(cluster, &ClusterRequest::Configure(manual))
            .await
            .unwrap();
        fill_disk(cluster, full).await;
        let producing = async move { client.produce(0, (1, 1)).await };
        let producing = rt::spawn_joined(Class::Background, producing);
        sleep_ms(5_000).await;
        assert_eq!(partition(cluster).isr, [a, full]);
        assert_eq!(cluster.durable_end(full, TOPIC, 0), Some(1));
        free_disk(cluster, full);
        assert_eq!(producing.await, 1);
    });
}

#[test]
fn replica_on_a_full_disk_is_reassigned() {
    simulate(async |cluster| {
        let [a, b, full] = start(cluster).await;
        let mut client = create(cluster, &[&[a, full]], 2).await;
        fill_disk(cluster, full).await;
        assert_eq!(client.produce(0, (1, 1)).await, 1);
        assert_eq!(partition(cluster).replicas, [a, b]);
    });
}

#[test]
fn controller_without_disk_space_does_not_warn_at_every_tick() {
    const ENOSPC: i32 = 28;
    let ((), log) = with_warnings(|| {
        simulate(async |cluster| {
            let [controller, other, _] = start(cluster).await;
            sleep_ms(3_000).await;
            let disk = cluster.sim.disk_of(machine(controller));
            disk.fail_next_with(FaultOn::Write, u32::MAX, ENOSPC);
            // The controller tries to fence this node. The third cannot win an election alone.
            cluster.kill(other, CrashPolicy::Process);
            sleep_ms(15_000).await;
        })
    });
    let warnings = log.matches("failed to commit leader and ISR changes");
    assert_eq!(warnings.count(), 1, "{log}");
}

#[test]
fn waiting_fetch_learns_of_a_new_leader_only_by_fetching_again() {
    simulate(async |cluster| {
        start(cluster).await;
        create(cluster, &[&[1, 2, 3].map(NodeId)], 2).await;
        let topic = cluster.broker(NodeId(1)).image().topic(TOPIC).unwrap().id;
        let mut request = FetchRequest {
            session_epoch: 0,
            min_bytes: 1,
            topics: vec![FetchTopic {
                topic_id: uuid::Uuid::from_bytes(topic.0),
                partitions: vec![FetchPartition {
                    fetch_offset: 1,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut conn = Conn::open_at(client_address(NodeId(1))).await.unwrap();
        request.session_id = conn.call(&request, 16).await.unwrap().session_id;
        (request.session_epoch, request.max_wait_ms) = (1, 2_000);
        let moved = cluster.clone();
        rt::spawn(Class::Background, async move {
            sleep_ms(100).await;
            moved.lead(TOPIC, 0, NodeId(2)).await;
        });
        let interrupted = conn.call(&request, 16).await.unwrap();
        assert_eq!((interrupted.error_code, interrupted.responses), (0, vec![]));
        request.session_epoch = 2;
        let response = conn.call(&request, 16).await.unwrap();
        let result = &response.responses[0].partitions[0];
        assert_ne!(result.error_code, 0);
        assert_eq!(result.current_leader.leader_id, 2);
    });
}

//! Scenarios for decisions that are based on outdated metadata.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{ADDRESSES, Cluster, machine};
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::{GROUP_TOPIC, partition_of};
use millrace_meta::{Command, Image, PartitionChange, machine as state_machine};
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use millrace_wire::Str;
use millrace_wire::config_codes::resource;
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::end_txn::EndTxnRequest;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, IncrementalAlterConfigsRequest,
};
use millrace_wire::init_producer_id::InitProducerIdRequest;
use millrace_wire::offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic};
use millrace_wire::produce::ProduceRequest;

fn newest_image(cluster: &Cluster) -> Image {
    let newest = cluster
        .images()
        .into_iter()
        .max_by_key(|image| image.version);
    Image::clone(&newest.expect("a node runs"))
}

/// The election of `leader` for partition 0, as it would be proposed now.
fn election(cluster: &Cluster, leader: NodeId) -> Command {
    let (image, current) = (newest_image(cluster), partition(cluster));
    let peer = image.broker(leader).and_then(|broker| broker.peer.as_ref());
    let change = PartitionChange {
        topic: image.topic(TOPIC).expect("the topic exists").id,
        index: 0,
        version: current.version,
        leader,
        isr: current.isr,
        replicas: Vec::new(),
        unclean: false,
        judged: vec![(leader, peer.expect("it is registered").incarnation)],
    };
    Command::ChangePartitions {
        nodes: Vec::new(),
        partitions: vec![change],
    }
}

/// The leader of partition 0 if a delayed command were applied now.
fn leader_after(cluster: &Cluster, command: &Command) -> NodeId {
    let mut image = newest_image(cluster);
    state_machine::apply(&mut image, command).unwrap();
    image.topic(TOPIC).expect("the topic exists").partitions[0].leader
}

#[test]
fn change_based_on_an_old_partition_epoch_is_ignored() {
    assert_holds(async |cluster| {
        let [first, second, third] = start(cluster).await;
        create(cluster, &[&[first, second, third]], 1).await;
        let delayed = election(cluster, second);
        assert_eq!(leader_after(cluster, &delayed), second);
        cluster.kill(third, CrashPolicy::Process);
        assert!(
            cluster
                .until(|| !partition(cluster).isr.contains(&third))
                .await
        );
        ensure(
            leader_after(cluster, &delayed) == first,
            "a delayed change put a dead node back into the ISR",
        )
    });
}

#[test]
fn election_of_an_earlier_incarnation_is_ignored() {
    assert_holds(async |cluster| {
        let [first, second, _] = start(cluster).await;
        create(cluster, &[&[first, second]], 2).await;
        let mut delayed = election(cluster, second);
        assert_eq!(leader_after(cluster, &delayed), second);
        cluster.kill(second, CrashPolicy::Process);
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        // Only the incarnation is to be outdated, whatever the restart did to the partition epoch.
        if let Command::ChangePartitions { partitions, .. } = &mut delayed {
            partitions[0].version = partition(cluster).version;
        }
        ensure(
            leader_after(cluster, &delayed) == first,
            "a node was elected for what it had before its restart",
        )
    });
}

/// Withholds the controller's messages from a node for `ms`.
fn delay_metadata(cluster: &Cluster, controller: NodeId, node: NodeId, ms: u64) {
    let net = cluster.sim.net();
    net.cut(machine(controller), machine(node));
    rt::spawn(Class::Background, async move {
        sleep_ms(ms).await;
        net.heal(machine(controller), machine(node));
    });
}

#[test]
fn lagging_node_serves_admin_requests_for_a_new_topic() {
    assert_holds(async |cluster| {
        let [controller, lagging, _] = start(cluster).await;
        assert!(cluster.has_all_voters().await);
        let alter = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: resource::TOPIC,
                resource_name: TOPIC.into(),
                configs: Vec::new(),
            }],
            validate_only: true,
        };
        let delete = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            ..Default::default()
        };

        delay_metadata(cluster, controller, lagging, 200);
        create_via(controller, &[&[controller]], 1).await;
        let version = newest_image(cluster).version;
        let code = call(lagging, &alter, 1).await.responses[0].error_code;
        ensure(code == 0, format!("altering a new topic gave error {code}"))?;
        assert_eq!(newest_image(cluster).version, version, "a read was logged");

        assert_eq!(call(lagging, &delete, 4).await.responses[0].error_code, 0);
        delay_metadata(cluster, controller, lagging, 200);
        create_via(controller, &[&[controller]], 1).await;
        let code = call(lagging, &delete, 4).await.responses[0].error_code;
        ensure(code == 0, format!("deleting a new topic gave error {code}"))
    });
}

#[test]
fn lagging_coordinator_accepts_offsets_of_a_new_topic() {
    assert_holds(async |cluster| {
        let [controller, lagging, _] = start(cluster).await;
        assert!(cluster.has_all_voters().await);
        let find = FindCoordinatorRequest {
            key: "any".into(),
            ..Default::default()
        };
        while call(lagging, &find, 2).await.error_code != 0 {
            sleep_ms(10).await;
        }
        assert!(cluster.wait_for_full_isr(GROUP_TOPIC).await);
        let image = newest_image(cluster);
        let logs = &image.topic(GROUP_TOPIC).expect("it was created").partitions;
        let mut groups = (0..1_000).map(|number| format!("group-{number}"));
        let group =
            groups.find(|id| logs[partition_of(id, logs.len() as i32) as usize].leader == lagging);
        let commit = OffsetCommitRequest {
            group_id: group.expect("the node coordinates a group").into(),
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        delay_metadata(cluster, controller, lagging, 200);
        create_via(controller, &[&[controller]], 1).await;
        let code = call(lagging, &commit, 7).await.topics[0].partitions[0].error_code;
        ensure(
            code == 0,
            format!("a commit for a new topic gave error {code}"),
        )
    });
}

/// A transactional ID and its coordinator, none of whose replicas is on `excluded`.
async fn coordinator_apart_from(cluster: &Cluster, excluded: NodeId) -> (Str, NodeId) {
    let find = FindCoordinatorRequest {
        key: "any".into(),
        key_type: 1,
        ..Default::default()
    };
    while call(excluded, &find, 2).await.error_code != 0 {
        sleep_ms(10).await;
    }
    let image = newest_image(cluster);
    let partitions = &image.topic(TXN_TOPIC).expect("it was created").partitions;
    let candidate = |number| {
        let id = format!("txn-{number}");
        let log = &partitions[partition_of(&id, partitions.len() as i32) as usize];
        (!log.replicas.contains(&excluded)).then(|| (Str::from(id), log.leader))
    };
    (0..100)
        .find_map(candidate)
        .expect("three replicas leave out two of five nodes")
}

#[test]
fn lagging_coordinator_does_not_take_a_new_topic_for_deleted() {
    assert_holds_with(&ADDRESSES, async |cluster| {
        cluster.start_all().await.unwrap();
        let controller = cluster.controller().await.unwrap();
        let (id, coordinator) = coordinator_apart_from(cluster, controller).await;
        let leader = ADDRESSES
            .into_iter()
            .find(|node| ![controller, coordinator].contains(node))
            .unwrap();
        let init = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let producer = loop {
            sleep_ms(100).await;
            let response = call(coordinator, &init, 5).await;
            if response.error_code == 0 {
                break response;
            }
        };

        delay_metadata(cluster, controller, coordinator, 1_000);
        create_via(leader, &[&[leader]], 1).await;
        let mut batch = batch_of((producer.producer_id, 0), 100);
        batch.producer_epoch = producer.producer_epoch;
        batch.transactional = true;
        let produce = ProduceRequest {
            transactional_id: Some(id.clone()),
            ..produce_request(0, batch)
        };
        // From version 12 on, the leader adds the partition to the transaction with an RPC.
        let produced = call(leader, &produce, 12).await;
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        let commit = EndTxnRequest {
            transactional_id: id,
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            committed: true,
        };
        assert_eq!(call(coordinator, &commit, 5).await.error_code, 0);
        sleep_ms(2_000).await;
        let end = Client::default()
            .latest(0)
            .await
            .expect("the leader responds");
        ensure(
            end == 2,
            "the committed transaction has no marker, and stays open forever",
        )
    });
}

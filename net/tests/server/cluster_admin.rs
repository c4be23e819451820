//! Tests the admin APIs for the metadata quorum, features, log directories and broker registration. A single node never
//! reports that it moved, changed or removed anything.

use crate::support::{Client, with_broker, with_server};
use millrace_net::NetConfig;
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millrace_wire::describe_quorum::{
    AskedPartition, AskedTopic, DescribeQuorumRequest, DescribeQuorumResponse,
};
use millrace_wire::unregister_broker::UnregisterBrokerRequest;
use millrace_wire::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

fn quorum(topic: &'static str, partitions: &[i32]) -> AskedTopic {
    let partitions = partitions.iter();
    let partitions = partitions.map(|index| AskedPartition {
        partition_index: *index,
    });
    AskedTopic {
        topic_name: topic.into(),
        partitions: partitions.collect(),
    }
}

async fn metadata_quorum(client: &mut Client, version: i16) -> DescribeQuorumResponse {
    let request = DescribeQuorumRequest {
        topics: vec![quorum("__cluster_metadata", &[0])],
    };
    client.call(&request, version).await
}

#[test]
fn single_node_is_its_own_metadata_quorum() {
    with_broker(|mut client| async move {
        let mut before = 0;
        for version in 0..=2 {
            client.create_topic(&format!("t{version}"), 1).await;
            let told = metadata_quorum(&mut client, version).await;
            assert_eq!(told.error_code, 0);
            let partition = &told.topics[0].partitions[0];
            assert_eq!((partition.error_code, partition.leader_id), (0, 1));
            assert!(partition.leader_epoch > 0);
            assert!(partition.high_watermark > before, "a topic was created");
            before = partition.high_watermark;
            let [voter] = &partition.current_voters[..] else {
                panic!("one votes");
            };
            assert_eq!((voter.replica_id, voter.log_end_offset), (1, before));
            assert_eq!(voter.last_caught_up_timestamp > 0, version > 0);
            assert!(partition.observers.is_empty());
            let nodes = told.nodes.iter().flat_map(|node| &node.listeners);
            let ports: Vec<u16> = nodes.map(|listener| listener.port).collect();
            assert_eq!(ports, [9192][..usize::from(version == 2)]);
        }
        for topics in [
            vec![quorum("t0", &[0])],
            vec![quorum("__cluster_metadata", &[1])],
            vec![quorum("__cluster_metadata", &[0, 0])],
            vec![quorum("__cluster_metadata", &[0]), quorum("t0", &[])],
        ] {
            let asked: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
            let told = client.call(&DescribeQuorumRequest { topics }, 2).await;
            let partitions = told.topics.iter().flat_map(|topic| &topic.partitions);
            let errors: Vec<_> = partitions
                .map(|p| (p.error_code, p.error_message.is_some()))
                .collect();
            assert_eq!(errors, vec![(3, true); asked]);
        }
    });
}

#[test]
fn partitions_stay_in_the_only_log_directory() {
    with_broker(|mut client| async move {
        client.create_topic("t", 2).await;
        let dir = |path: &'static str, partitions: &[i32]| AlterReplicaLogDir {
            path: path.into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: "t".into(),
                partitions: partitions.to_vec(),
            }],
        };
        let request = AlterReplicaLogDirsRequest {
            dirs: vec![dir("/data", &[0, 2]), dir("/other", &[1])],
        };
        for version in 1..=2 {
            let told = client.call(&request, version).await;
            let partitions = told.results[0].partitions.iter();
            let codes: Vec<_> = partitions
                .map(|p| (p.partition_index, p.error_code))
                .collect();
            assert_eq!(
                (told.results.len(), codes),
                (1, vec![(0, 0), (1, 57), (2, 3)])
            );
        }
    });
}

#[test]
fn feature_levels_cannot_be_changed() {
    with_broker(|mut client| async move {
        let request = |level| UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey {
                feature: "transaction.version".into(),
                max_version_level: level,
                ..Default::default()
            }],
            ..Default::default()
        };
        for version in 0..=2 {
            for (level, code) in [(2, 0), (1, 95), (3, 95)] {
                let told = client.call(&request(level), version).await;
                let results = usize::from(code == 0 && version < 2);
                let got = (told.error_code, told.results.len());
                assert_eq!(got, (code, results), "{level} by {version}");
            }
        }
    });
}

#[test]
fn unregistering_the_only_node_or_an_unknown_node_fails() {
    with_broker(|mut client| async move {
        for (broker_id, code) in [(1, 42), (2, 102), (-1, 102)] {
            let told = client.call(&UnregisterBrokerRequest { broker_id }, 0).await;
            assert_eq!(told.error_code, code, "{broker_id}");
            assert!(told.error_message.is_some());
        }
    });
    let cores = NetConfig::advertising("127.0.0.1", 9092, vec![9101, 9102]);
    with_server(2, cores, |_, mut client| async move {
        for (broker_id, code) in [(1_001, 42), (1, 42), (1_002, 102)] {
            let told = client.call(&UnregisterBrokerRequest { broker_id }, 0).await;
            assert_eq!(told.error_code, code, "{broker_id}");
        }
        let told = metadata_quorum(&mut client, 2).await;
        assert_eq!(
            told.topics[0].partitions[0].leader_id, 1,
            "not one of its cores"
        );
    });
}

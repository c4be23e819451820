//! Producer IDs and schema IDs stay unique when the records that prove their use are gone.

use super::registry::{call, new_store, schema};
use super::scenario::{self, ScenarioResult, ensure};
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_meta::{Command, FeatureLevel};
use millrace_registry::TOPIC;
use millrace_types::node_id::NodeId;

/// The run at level 4 shows that the scenario does provoke the reuse of an ID.
fn assert_holds_from_level_5(check: impl AsyncFn(&Cluster) -> ScenarioResult) {
    for level in [FeatureLevel::V4, FeatureLevel::V5] {
        scenario::simulate(async |cluster| {
            for node in NODES {
                cluster.limit_feature_level(node, level);
            }
            let result = check(cluster).await;
            assert_eq!(
                result.is_ok(),
                level == FeatureLevel::V5,
                "level {level}: {result:?}"
            );
        });
    }
}

async fn producer_id(cluster: &Cluster) -> i64 {
    let broker = cluster.broker(NodeId(1));
    let request = cluster.sim.spawn_on(machine(NodeId(1)), async move {
        broker.metadata.new_producer_id().await
    });
    request.outcome().await.unwrap().unwrap()
}

async fn register(cluster: &Cluster, node: NodeId, doc: &'static str) -> i64 {
    let broker = cluster.broker(node);
    let request = cluster.sim.spawn_on(machine(node), async move {
        call(
            &broker,
            &new_store(),
            "POST",
            "subjects/s/versions",
            schema(doc),
        )
        .await
    });
    request.outcome().await.unwrap()["id"].as_i64().unwrap()
}

async fn stop_all(cluster: &Cluster) {
    for node in NODES {
        cluster.stop(node).await.unwrap();
    }
}

#[test]
fn restored_cluster_reuses_no_producer_id() {
    assert_holds_from_level_5(async |cluster| {
        scenario::start(cluster).await;
        producer_id(cluster).await;
        stop_all(cluster).await;
        let backups = NODES.map(|node| (node, cluster.copy_disk(node)));
        cluster.start_all().await.unwrap();
        let forgotten = producer_id(cluster).await;
        stop_all(cluster).await;
        for (node, backup) in backups {
            cluster.exchange_disk(node, backup);
        }
        cluster.start_all().await.unwrap();
        ensure(
            producer_id(cluster).await != forgotten,
            "a producer ID was issued twice",
        )
    });
}

#[test]
fn deleted_schemas_topic_frees_no_schema_id() {
    assert_holds_from_level_5(async |cluster| {
        scenario::start(cluster).await;
        let lost = register(cluster, NodeId(1), "lost").await;
        let (broker, id) = (
            cluster.broker(NodeId(2)),
            cluster.newest_image().topic(TOPIC).unwrap().id,
        );
        let deletion = cluster.sim.spawn_on(machine(NodeId(2)), async move {
            broker.metadata.propose(Command::DeleteTopic { id }).await
        });
        deletion.outcome().await.unwrap().unwrap();
        let next = register(cluster, NodeId(2), "next").await;
        ensure(next == lost + 1, format!("schema ID {next} follows {lost}"))
    });
}

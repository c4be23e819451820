//! Enabling, disabling and deleting.

use crate::sim::cluster::nodes::NODES;
use crate::sim::cluster::rules::scenario::{create_via, sleep_ms};
use crate::sim::cluster::tiering::requests::{EARLIEST, EARLIEST_LOCAL};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_meta::FeatureLevel;
use millrace_types::node_id::NodeId;

const DISABLE: [(&str, &str); 2] = [
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];

async fn assert_rejected(site: &mut Site, configs: &[(&str, &str)], reason: &str) {
    let error = site.try_set(configs).await.expect_err(reason);
    assert!(error.contains(reason), "{configs:?}: {error}");
}

async fn await_purge(site: &Site, directory: &str) {
    until("the objects are purged", async || {
        !site
            .store
            .objects()
            .keys()
            .any(|key| key.starts_with(directory))
    })
    .await;
}

#[test]
fn invalid_combinations_are_rejected() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        assert_rejected(site, &[("cleanup.policy", "compact")], "compact").await;
        assert_rejected(site, &[("cleanup.policy", "compact,delete")], "compact").await;
        assert_rejected(site, &DISABLE[..1], "remote.log.delete.on.disable").await;
        assert_rejected(
            site,
            &[("remote.log.copy.disable", "true")],
            "local.retention",
        )
        .await;
        assert_rejected(
            site,
            &[("retention.ms", "5000"), ("local.retention.ms", "6000")],
            "local.retention.ms",
        )
        .await;
        assert_rejected(
            site,
            &[
                ("retention.bytes", "5000"),
                ("local.retention.bytes", "6000"),
            ],
            "local.retention.bytes",
        )
        .await;
        site.client.commit(0).await;
        site.client.topic = "compacted";
        site.client
            .create_topic(1, 1, &[("cleanup.policy", "compact")])
            .await;
        assert_rejected(site, &[ENABLE], "compact").await;
        site.client.topic = "__consumer_offsets";
        assert_rejected(site, &[ENABLE, ("cleanup.policy", "delete")], "internal").await;
    });
}

#[test]
fn feature_level_4_leaves_the_bucket_alone() {
    scenario_with(
        ONE_NODE,
        |site| {
            site.cluster
                .limit_feature_level(NodeId(1), FeatureLevel::V4)
        },
        async |site| {
            create_via(NodeId(1), &[&[NodeId(1)]], 1).await;
            sleep_ms(3_000).await;
            assert_rejected(site, &[ENABLE], "level").await;
            assert!(site.store.objects().is_empty());
        },
    );
}

#[test]
fn disabled_copying_keeps_remote_records_readable() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(1, 5).await;
        site.set(&[
            ("remote.log.copy.disable", "true"),
            ("local.retention.bytes", "-2"),
        ])
        .await;
        site.produce(3).await;
        sleep_ms(3_000).await;
        assert_eq!(site.remote(), 0..5);
        site.assert_log(0..8).await;
        site.set(&[("remote.log.copy.disable", "false")]).await;
        site.assert_settles(0..8).await;
    });
}

#[test]
fn enabling_again_leaves_no_gap() {
    scenario(&NODES, async |site| {
        site.create(&NODES[..2]).await;
        site.offload(1, 3).await;
        // The replicas get different local starts.
        site.cluster.stop(NodeId(2)).await.unwrap();
        site.offload(1, 5).await;
        let (directory, start) = (site.directory(), site.offset(EARLIEST_LOCAL).await);
        site.set(&DISABLE).await;
        site.produce(2).await;
        assert_eq!(site.offset(EARLIEST).await, start);
        site.lead(NodeId(2)).await;
        site.assert_log(start..10).await;
        site.set(&[ENABLE]).await;
        until("the topic has another tier ID", async || {
            site.directory() != directory
        })
        .await;
        site.offload(1, 2).await;
        await_purge(site, &directory).await;
        site.assert_settles(start..12).await;
    });
}

#[test]
fn deleted_topic_is_purged_despite_an_outage_and_a_late_write() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(5, 1).await;
        let directory = site.directory();
        site.store.set_script(|request| {
            (request.method == Method::Put && request.key.ends_with(".0")).then_some(Fault::Held)
        });
        site.produce(1).await;
        sleep_ms(2_000).await;
        site.store.set_script(|_| Some(Fault::Rejected));
        site.delete_topic().await;
        site.restart().await;
        site.store.set_script(|_| None);
        await_purge(site, &directory).await;
        assert!(site.store.is_writing());
        site.store.heal();
        sleep_ms(100).await;
        await_purge(site, &directory).await;

        site.store.set_condition(Condition::Flaky(5));
        site.client = Default::default();
        site.create(ONE_NODE).await;
        site.offload(1, 2).await;
        site.assert_settles(0..2).await;
    });
}

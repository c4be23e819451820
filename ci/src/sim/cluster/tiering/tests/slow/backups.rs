//! Copies of a cluster: backups that undo a deletion, clones of a running node, and drills.

use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{config, machine, start_shards};
use crate::sim::cluster::rules::copies::set_aside;
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Fault, Method};
use millrace_rt::sim::CrashPolicy;
use millrace_tier::status::RestoreReport;
use millrace_types::node_id::NodeId;
use std::cell::Cell;
use std::time::Duration;

fn with_long_delay(site: &mut Site) {
    site.tier.delete_delay = Duration::from_secs(3600);
}

/// Starts from a backup, and follows the advice of the status.
async fn undo(site: &mut Site, mistake: impl AsyncFnOnce(&mut Site)) -> RestoreReport {
    start_from_backup(site, mistake).await;
    site.restore().await.unwrap()
}

/// Backs the node up, makes the `mistake`, and starts from the backup.
async fn start_from_backup(site: &mut Site, mistake: impl AsyncFnOnce(&mut Site)) {
    site.cluster.stop(NodeId(1)).await.unwrap();
    let backup = site.cluster.copy_disk(NodeId(1));
    site.start().await;
    mistake(site).await;
    sleep_ms(8_000).await;
    site.cluster.kill(NodeId(1), CrashPolicy::Process);
    site.cluster.exchange_disk(NodeId(1), backup);
    site.start().await;
    site.await_problem().await;
    assert_mentions(&site.problems().await, "`millrace tier restore`");
}

async fn upload_and_keep(site: &mut Site) {
    site.create(ONE_NODE).await;
    site.set(&[("local.retention.bytes", "-2")]).await;
    site.produce(4).await;
    site.await_upload().await;
}

#[test]
fn backup_keeps_the_records_that_the_bucket_has_deleted() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        let report = undo(site, async |site| {
            site.set(&[("retention.ms", "1")]).await;
            until("the objects are gone", async || site.keys(".0").is_empty()).await;
        })
        .await;
        site.set(&[("local.retention.bytes", "1")]).await;
        site.await_local_start(3).await;
        site.assert_settles(0..4).await;
        assert_mentions(&report.warnings, "keeps retention.ms");
    });
}

#[test]
fn backup_sets_aside_the_records_before_a_gap() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        let report = undo(site, async |site| {
            site.produce(3).await;
            site.await_upload().await;
            site.delete_records(7).await;
            site.produce(2).await;
        })
        .await;
        site.assert_settles(7..9).await;
        assert_eq!(
            set_aside(&site.cluster, NodeId(1), "/data/set-aside"),
            [0, 1, 2, 3]
        );
        assert_mentions(&report.warnings, "set aside");
    });
}

#[test]
fn backup_undoes_deletions_in_the_bucket_within_the_delay() {
    for deletes_topic in [false, true] {
        scenario_with(ONE_NODE, with_long_delay, async |site| {
            site.create(ONE_NODE).await;
            site.offload(3, 1).await;
            undo(site, async |site| {
                site.offload(3, 1).await;
                if deletes_topic {
                    site.delete_topic().await;
                } else {
                    site.delete_records(5).await;
                }
            })
            .await;
            sleep_ms(2_000).await;
            site.produce(1).await;
            site.assert_settles(0..7).await;
        });
    }
}

fn client_of(topic: &'static str) -> Client {
    let mut client = Client::of(topic);
    client.bootstrap = ONE_NODE;
    client
}

#[test]
fn backup_restores_later_topics_without_the_root() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        let mut later = client_of("later");
        undo(site, async |site| {
            later.create_topic(1, 1, &[ENABLE]).await;
            later.produce(0, (7, 0)).await;
            sleep_ms(5_000).await;
            site.lose("cluster");
        })
        .await;
        until("the later topic serves", async || {
            later.latest(0).await == Some(1)
        })
        .await;
        site.assert_log(0..4).await;
    });
}

#[test]
fn backup_with_the_same_metadata_restores_later_records_without_the_root() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        sleep_ms(5_000).await;
        let report = undo(site, async |site| {
            site.produce(3).await;
            site.await_upload().await;
            site.lose("cluster");
        })
        .await;
        assert_eq!(report.records, 7);
        site.assert_settles(0..7).await;
    });
}

#[test]
fn restarted_owner_without_the_root_keeps_its_later_changes() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        site.set(&[("max.message.bytes", "100000")]).await;
        sleep_ms(5_000).await;
        site.lose("cluster");
        site.await_problem().await;
        site.set(&[("max.message.bytes", "200000")]).await;
        site.restart().await;
        site.await_problem().await;
        let report = site.restore().await.unwrap();
        let image = site.cluster.newest_image();
        let overrides = &image.topic(TOPIC).unwrap().overrides;
        assert_eq!(overrides["max.message.bytes"], "200000");
        assert_mentions(&report.warnings, "keeps its own ACLs");
        site.assert_settles(0..4).await;
    });
}

#[test]
fn namesake_gets_a_name_that_is_free_in_the_catalog() {
    scenario_with(ONE_NODE, with_long_delay, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        let report = undo(site, async |site| {
            site.delete_topic().await;
            for name in [TOPIC, format!("{TOPIC}.recreated").leak()] {
                client_of(name).create_topic(1, 1, &[ENABLE]).await;
            }
        })
        .await;
        assert_mentions(&report.warnings, &format!("{TOPIC}.recreated2"));
        assert_eq!(report.topics, 3);
        site.assert_log(0..3).await;
    });
}

#[test]
fn backup_keeps_a_topic_beside_its_later_namesake() {
    scenario_with(ONE_NODE, with_long_delay, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        let report = undo(site, async |site| {
            site.delete_topic().await;
            let mut namesake = client_of(TOPIC);
            namesake.create_topic(1, 1, &[ENABLE]).await;
            namesake.produce(0, (7, 0)).await;
        })
        .await;
        let renamed = format!("{TOPIC}.recreated").leak();
        assert_mentions(&report.warnings, renamed);
        let mut namesake = client_of(renamed);
        until("the namesake serves", async || {
            namesake.latest(0).await == Some(1)
        })
        .await;
        site.assert_log(0..3).await;
    });
}

#[test]
fn backup_does_not_purge_its_own_earlier_tier() {
    let with_delay = |site: &mut Site| site.tier.delete_delay = Duration::from_secs(30);
    scenario_with(ONE_NODE, with_delay, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        let parts = site.keys(".0");
        let report = undo(site, replace_tier).await;
        assert_not_purged(site, &parts).await;
        assert_mentions(&report.warnings, "enabled again");
    });
}

#[test]
fn repeated_restore_does_not_purge_the_earlier_tier_either() {
    let with_delay = |site: &mut Site| site.tier.delete_delay = Duration::from_secs(30);
    scenario_with(ONE_NODE, with_delay, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        site.client.commit(1).await;
        sleep_ms(5_000).await;
        let parts = site.keys(".0");
        start_from_backup(site, replace_tier).await;
        // The group offsets are read after the topics have been restored.
        let has_fenced = Cell::new(false);
        site.store.set_script(move |request| {
            let is_fence = request.method == Method::Put && request.key.ends_with("manifest");
            has_fenced.set(has_fenced.get() || is_fence);
            (has_fenced.get() && request.key.starts_with("catalog/")).then_some(Fault::Rejected)
        });
        assert_mentions(&[site.restore().await.unwrap_err()], "is incomplete");
        site.store.heal();
        site.restore().await.unwrap();
        assert_not_purged(site, &parts).await;
    });
}

async fn replace_tier(site: &mut Site) {
    site.set(&[
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ])
    .await;
    site.set(&[ENABLE]).await;
}

async fn assert_not_purged(site: &Site, keys: &[String]) {
    site.await_sweeps().await;
    let objects = site.store.objects();
    assert!(keys.iter().all(|key| objects.contains_key(key)));
}

fn assert_only_read(site: &Site, node: NodeId) {
    let mut requests = site.store.take_requests();
    requests.retain(|request| request.node == node.0);
    assert!(!requests.is_empty());
    requests.retain(|request| matches!(request.method, Method::Put | Method::Delete));
    assert_eq!(requests, []);
}

#[test]
fn clone_of_a_running_node_writes_nothing() {
    scenario_with(
        ONE_NODE,
        |site| site.tier.interval = Duration::from_secs(600),
        async |site| {
            site.create(ONE_NODE).await;
            site.produce(4).await;
            site.await_local_start(3).await;
            sleep_ms(7_000).await;
            site.cluster
                .exchange_disk(NodeId(4), site.cluster.copy_disk(NodeId(1)));
            let mut same_node = config(NodeId(1), &[], None, &[]);
            same_node.cluster = None;
            let starting = start_shards(same_node, 2, site.cluster.external());
            let _clone = site
                .cluster
                .sim
                .spawn_on(machine(NodeId(4)), starting)
                .await
                .unwrap();
            sleep_ms(45_000).await;
            assert_only_read(site, NodeId(4));
            site.produce(2).await;
            site.await_local_start(5).await;
            site.assert_log(0..6).await;
        },
    );
}

#[test]
fn read_only_restore_leaves_the_bucket_to_its_owner() {
    scenario(ONE_NODE, async |owner| {
        owner.create(ONE_NODE).await;
        owner.offload(3, 2).await;
        owner.client.commit(4).await;
        sleep_ms(3_000).await;
        let restore = |site: &Site| {
            let broker = site.cluster.broker(site.node());
            let restoring =
                async move { broker.tiering().restore_read_only(Default::default()).await };
            site.cluster.sim.spawn_on(machine(site.node()), restoring)
        };
        assert_mentions(&[restore(owner).await.unwrap_err()], "--tier-read-only");
        owner.tier.is_read_only = true;
        let mut drill = owner.successor(&[NodeId(4)]).await;
        assert_mentions(&[drill.restore().await.unwrap_err()], "restore --read-only");
        assert!(!restore(&drill).await.unwrap().is_degraded);
        assert_eq!(drill.client.committed().await, 4);
        owner.offload(2, 2).await;
        drill.produce(3).await;
        drill.restart().await;
        drill.await_sweeps().await;
        drill.assert_log(0..9).await;
        drill.delete_records(3).await;
        drill.await_sweeps().await;
        drill.assert_log(3..9).await;
        assert_eq!(drill.problems().await, [""; 0]);
        // Not even without the flag.
        drill.tier.is_read_only = false;
        drill.restart().await;
        drill.delete_topic().await;
        drill.await_sweeps().await;
        assert_only_read(owner, NodeId(4));
        owner.assert_settles(0..10).await;
    });
}

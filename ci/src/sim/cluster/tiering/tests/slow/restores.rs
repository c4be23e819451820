//! Restores from the bucket, and clusters that do not own it.

use crate::sim::cluster::rules::scenario::{create_via, produce_to, sleep_ms};
use crate::sim::cluster::tiering::checks;
use crate::sim::cluster::tiering::requests::EARLIEST_LOCAL;
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;

/// The bucket gets six records, and a group offset beyond them.
async fn fill(site: &mut Site) {
    site.create(ONE_NODE).await;
    site.offload(3, 2).await;
    site.delete_records(1).await;
    site.client.commit(9).await;
    sleep_ms(3_000).await;
}

#[test]
fn restore_downloads_no_records_and_can_be_repeated() {
    scenario(ONE_NODE, async |old| {
        fill(old).await;
        old.cluster.remove(NodeId(1));
        let mut new = old.successor(&[NodeId(3), NodeId(4), NodeId(5)]).await;
        new.store.take_requests();
        assert!(!new.restore().await.unwrap().was_owner);
        assert!(
            !new.store
                .take_requests()
                .iter()
                .any(|request| request.key.ends_with(".0"))
        );
        assert_eq!(new.client.committed().await, 6);
        new.produce(2).await;
        new.client.commit(7).await;
        assert!(new.restore().await.unwrap().was_owner);
        assert_eq!(new.client.committed().await, 7);
        new.offload(1, 2).await;
        new.assert_settles(1..10).await;

        (3..=5)
            .map(NodeId)
            .for_each(|node| new.cluster.remove(node));
        let mut third = new.successor(&[NodeId(2)]).await;
        third.restore().await.unwrap();
        assert_eq!(third.client.committed().await, 7);
        third.assert_settles(1..10).await;
    });
}

#[test]
fn restore_survives_a_crash_at_each_request() {
    let mut has_completed = false;
    for crash_after_ms in (5..).step_by(30) {
        scenario(ONE_NODE, async |old| {
            fill(old).await;
            old.cluster.remove(NodeId(1));
            let mut new = old.successor(&[NodeId(4)]).await;
            let restoring = new.restore();
            sleep_ms(crash_after_ms).await;
            new.restart().await;
            has_completed = restoring.outcome().await.is_some();
            sleep_ms(2_000).await;
            new.restore().await.unwrap();
            assert_eq!(new.client.committed().await, 6, "at {crash_after_ms} ms");
            new.produce(1).await;
            new.assert_settles(1..7).await;
        });
        if has_completed {
            break;
        }
    }
}

#[test]
fn restore_completes_with_a_flaky_store() {
    scenario(ONE_NODE, async |old| {
        fill(old).await;
        old.cluster.remove(NodeId(1));
        let mut new = old.successor(&[NodeId(4)]).await;
        new.store
            .set_script(|request| (request.method == Method::Put).then_some(Fault::Repeated));
        let _may_fail = new.restore().await;
        new.store.heal();
        new.store.set_condition(Condition::Flaky(4));
        until("a restore succeeds", async || new.restore().await.is_ok()).await;
        assert_eq!(new.client.committed().await, 6);
        new.produce(1).await;
        new.assert_settles(1..7).await;
    });
}

#[test]
fn restore_fences_a_cluster_that_still_runs() {
    scenario(ONE_NODE, async |old| {
        fill(old).await;
        let mut new = old.successor(&[NodeId(4)]).await;
        new.restore().await.unwrap();
        old.produce(4).await;
        old.await_problem().await;
        new.offload(1, 3).await;
        assert!(old.offset(EARLIEST_LOCAL).await <= 6);
        old.delete_records(8).await;
        sleep_ms(6_000).await;
        old.set(&[
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ])
        .await;
        sleep_ms(12_000).await;
        old.cluster.remove(NodeId(1));
        new.assert_settles(1..9).await;
    });
}

#[test]
fn second_cluster_leaves_the_bucket_alone() {
    scenario(ONE_NODE, async |old| {
        fill(old).await;
        old.cluster.remove(NodeId(1));
        sleep_ms(100).await;
        let before = old.store.objects();
        let mut other = old.successor(&[NodeId(4)]).await;
        create_via(NodeId(4), &[&[NodeId(4)]], 1).await;
        other.produce(2).await;
        sleep_ms(12_000).await;
        other.await_problem().await;
        assert!(other.try_set(&[ENABLE]).await.is_err());
        assert!(other.store.objects() == before);
        // It has a topic of the same name.
        assert!(other.restore().await.is_err());
        other.assert_log(0..2).await;
    });
}

#[test]
fn stale_backup_changes_nothing_until_it_is_restored() {
    scenario(ONE_NODE, async |site| {
        fill(site).await;
        site.cluster.stop(NodeId(1)).await.unwrap();
        let backup = site.cluster.copy_disk(NodeId(1));
        site.start().await;
        site.offload(3, 2).await;
        site.cluster.kill(NodeId(1), CrashPolicy::Process);
        sleep_ms(100).await;
        let before = site.store.objects();
        site.cluster.exchange_disk(NodeId(1), backup);
        site.start().await;
        assert!(produce_to(NodeId(1), (7, 0), 1).await.is_err());
        site.set(&[("retention.ms", "1")]).await;
        sleep_ms(12_000).await;
        site.await_problem().await;
        assert!(produce_to(NodeId(1), (7, 0), 1).await.is_err());
        assert!(site.store.objects() == before);
        site.set(&[("retention.ms", "-1")]).await;
        site.restore().await.unwrap();
        site.produce(1).await;
        site.assert_settles(1..13).await;
    });
}

#[test]
fn unknown_tier_ids_are_reported_and_kept() {
    scenario(ONE_NODE, async |site| {
        fill(site).await;
        // The first directory fills more than one listing.
        let mut keys = Vec::from_iter((0..2_500).map(|part| format!("topics/0/0/{part}")));
        keys.push("topics/z/0/manifest".into());
        for key in &keys {
            site.store.tamper(key, Some("records".into()));
        }
        sleep_ms(12_000).await;
        let status = checks::status(&site.cluster).await;
        assert_eq!(status.unknown_directories, ["topics/0", "topics/z"]);
        let objects = site.store.objects();
        for key in &keys {
            assert!(objects.contains_key(key));
            site.store.tamper(key, None);
        }
        sleep_ms(12_000).await;
        assert!(
            checks::status(&site.cluster)
                .await
                .unknown_directories
                .is_empty()
        );
    });
}

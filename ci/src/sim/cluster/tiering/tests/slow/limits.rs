//! A store with a slow link, throttling or a quota.

use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::checks;
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_rt as rt;
use millrace_tier::status::RestoreProgress;
use millrace_types::node_id::NodeId;
use std::time::Duration;

const MIB: usize = 1 << 20;

/// Leaves `batches` on disk, for one extent.
async fn backlog(site: &mut Site, batches: usize, value_bytes: usize) {
    site.create(ONE_NODE).await;
    site.set(&[
        ("internal.segment.bytes", "1000000000"),
        ("local.retention.bytes", "-2"),
        ("remote.log.copy.disable", "true"),
    ])
    .await;
    for _ in 0..batches {
        site.append(batch(&[rt::wall_ms()], value_bytes)).await;
    }
    site.store.take_requests();
    site.store.take_traffic();
}

async fn upload_backlog(site: &mut Site) -> Duration {
    let began = rt::now();
    site.set(&[("remote.log.copy.disable", "false")]).await;
    while site.remote().is_empty() {
        sleep_ms(100).await;
    }
    rt::now() - began
}

#[test]
fn slow_link_carries_each_byte_once() {
    // A part takes longer than any fixed timeout.
    const RATE: usize = 64 << 10;
    scenario_with(ONE_NODE, at_full_size, async |site| {
        backlog(site, 96, MIB / 4).await;
        site.store.set_bandwidth(Some(RATE as u64));
        let took = upload_backlog(site).await;
        assert_eq!(site.remote(), 0..96);
        assert!(site.store.take_traffic().received < 25 * MIB);
        assert!(
            (24 * MIB) as f64 / took.as_secs_f64() >= 0.9 * RATE as f64,
            "{took:?}"
        );
    });
}

#[test]
fn stored_parts_outlast_a_failure_of_any_later_write() {
    for suffix in [".12", ".index", "manifest"] {
        scenario_with(ONE_NODE, without_sweeps, async |site| {
            backlog(site, 60, VALUE_BYTES).await;
            let mut until = None;
            site.store.set_script(move |request| {
                if request.method == Method::Put && request.key.ends_with(suffix) {
                    until.get_or_insert(rt::now() + Duration::from_secs(20));
                }
                until
                    .is_some_and(|until| rt::now() < until)
                    .then_some(Fault::Rejected)
            });
            upload_backlog(site).await;
            site.await_upload().await;
            let requests = site.store.take_requests();
            let first_parts = requests
                .iter()
                .filter(|request| request.key.ends_with(".0"));
            let first_extent = &site.keys(".0")[0];
            let keys = Vec::from_iter(first_parts.map(|request| &request.key));
            // After a failed part, a second extent has the rest.
            assert_eq!(
                keys.len(),
                if suffix == ".12" { 2 } else { 1 },
                "{suffix}: {keys:#?}"
            );
            assert!(
                site.tier.ledger().is_referenced(keys[0]) && keys[0] == first_extent,
                "{suffix}"
            );
            site.assert_log(0..60).await;
        });
    }
}

#[test]
fn throttled_node_sends_fewer_parts() {
    scenario_with(ONE_NODE, without_sweeps, async |site| {
        backlog(site, 900, VALUE_BYTES).await;
        site.store.set_condition(Condition::Throttling(2));
        upload_backlog(site).await;
        site.await_upload().await;
        let received = site.store.take_traffic().received;
        assert!(received < 900 * VALUE_BYTES * 3 / 2, "{received}");
        site.assert_log(0..900).await;
    });
}

#[test]
fn full_bucket_is_freed_by_deleting_records() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 2).await;
        let expired = site.keys(".0");
        site.offload(2, 2).await;
        site.store.set_quota(Some(site.store.stored_bytes() - 100));
        site.produce(1).await;
        site.await_problem().await;
        assert_mentions(&site.problems().await, "the bucket is full");
        site.tier.ledger().reclaimable.extend(expired.clone());
        site.delete_records(6).await;
        rt::sleep(site.tier.delete_delay / 2).await;
        assert!(
            site.keys(".0").starts_with(&expired),
            "the delete delay applies"
        );
        site.await_upload().await;
        site.store.set_quota(None);
        site.assert_settles(6..11).await;
    });
}

#[test]
fn full_bucket_is_freed_by_deleting_a_topic() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 4).await;
        let directory = site.directory();
        let keys = || {
            site.keys("")
                .into_iter()
                .filter(|key| key.starts_with(&directory))
        };
        site.tier.ledger().reclaimable.extend(keys());
        site.store.set_quota(Some(site.store.stored_bytes() - 100));
        site.delete_topic().await;
        until("the objects are deleted", async || keys().count() == 0).await;
        until("the catalog is saved", async || {
            site.problems().await.is_empty()
        })
        .await;
    });
}

#[test]
fn age_of_pending_records_survives_restarts() {
    let prepare = |site: &mut Site| site.tier.interval = Duration::from_secs(120);
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        site.append(batch(&[rt::wall_ms()], 100)).await;
        for waited_ms in [50_000, 100_000] {
            site.restart().await;
            sleep_ms(50_000).await;
            let topic = checks::status(&site.cluster)
                .await
                .topics
                .pop_first()
                .unwrap()
                .1;
            assert!(
                topic.lag_ms >= waited_ms && topic.overdue_ms == 0,
                "{topic:?}"
            );
        }
        site.store
            .set_script(|request| request.key.ends_with(".0").then_some(Fault::Rejected));
        site.restart().await;
        sleep_ms(50_000).await;
        let topic = checks::status(&site.cluster)
            .await
            .topics
            .pop_first()
            .unwrap()
            .1;
        assert!((30_000..60_000).contains(&topic.overdue_ms), "{topic:?}");
        site.assert_settles(0..1).await;
    });
}

#[test]
fn bucket_that_was_freed_while_full_can_be_restored() {
    scenario(ONE_NODE, async |old| {
        old.create(ONE_NODE).await;
        old.offload(3, 2).await;
        let expired = old.keys(".0");
        old.offload(2, 2).await;
        old.store.set_quota(Some(0));
        old.tier.ledger().reclaimable.extend(expired.clone());
        old.delete_records(6).await;
        until("the parts are deleted", async || {
            !old.keys(".0").contains(&expired[0])
        })
        .await;
        old.destroy().await;
        old.store.set_quota(None);
        let mut new = old.successor(&[NodeId(4)]).await;
        assert_mentions(&new.restore().await.unwrap().warnings, "offsets 0 to 5");
        until("the kept records are served", async || {
            new.fetch(6).await == Some(Ok(6))
        })
        .await;
    });
}

#[test]
fn sweeps_and_retention_continue_while_a_full_bucket_rejects_the_trim() {
    let prepare = |site: &mut Site| site.tier.delete_delay = Duration::from_secs(20);
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        let dropped = site.keys(".index");
        site.set(&[("local.retention.bytes", "-2")]).await;
        site.append(batch(&[rt::wall_ms(); 2], VALUE_BYTES / 2))
            .await;
        site.produce(3).await;
        site.await_upload().await;
        site.delete_records(3).await;
        until("the manifest is trimmed", async || site.remote().start == 3).await;
        site.store.set_quota(Some(0));
        // Within an extent, so that it frees nothing.
        site.delete_records(4).await;
        site.restart().await;
        site.set(&[("local.retention.bytes", "1")]).await;
        site.await_local_start(7).await;
        until("the dropped extents are deleted", async || {
            !site.keys(".index").contains(&dropped[0])
        })
        .await;
        site.store.set_quota(None);
        site.assert_settles(4..8).await;
    });
}

#[test]
fn restore_waits_while_partitions_keep_coming_online() {
    scenario_with(ONE_NODE, without_sweeps, async |old| {
        old.create_partitions(&[ONE_NODE; 600]).await;
        until("the manifests exist", async || {
            old.keys("manifest").len() == 600
        })
        .await;
        sleep_ms(5_000).await;
        old.destroy().await;
        let new = old.successor(&[NodeId(4)]).await;
        new.store.set_bandwidth(Some(1_500));
        let restore = new.restore();
        let is_checked = |progress: RestoreProgress| progress.checked == 600;
        while !checks::status(&new.cluster)
            .await
            .restore
            .is_some_and(is_checked)
        {
            sleep_ms(1_000).await;
        }
        let began = rt::now();
        assert_eq!(restore.await.unwrap().warnings, [""; 0]);
        assert!(
            rt::now() - began > Duration::from_secs(70),
            "{:?}",
            rt::now() - began
        );
    });
}

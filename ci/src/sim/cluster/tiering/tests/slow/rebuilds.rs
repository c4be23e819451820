//! A running cluster whose bucket has lost objects, or has older ones.

use crate::sim::cluster::nodes::NODES;
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::requests::{EARLIEST, EARLIEST_LOCAL};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_meta::FeatureLevel;
use millrace_tier::codec;
use millrace_types::node_id::NodeId;
use std::time::Duration;

#[test]
fn lost_manifests_and_pages_are_rebuilt() {
    scenario_with(
        ONE_NODE,
        |site| site.cluster.set_shards(NodeId(1), 8),
        async |site| {
            site.create(ONE_NODE).await;
            site.offload(5, 1).await;
            site.delete_records(1).await;
            for (end, (suffix, content, restarts)) in (5..).zip([
                ("manifest", None, false),
                ("manifest", None, true),
                ("manifest", Some("garbage"), true),
                (".page", None, false),
                (".page", Some("garbage"), true),
            ]) {
                for key in site.keys(suffix) {
                    site.tier.tamper(&key, content.map(Into::into));
                }
                if restarts {
                    site.restart().await;
                }
                site.assert_settles(1..end).await;
                site.offload(1, 1).await;
            }
        },
    );
}

#[test]
fn rebuild_passes_over_failed_uploads() {
    scenario_with(
        ONE_NODE,
        |site| site.tier.delete_delay = Duration::from_secs(3600),
        async |site| {
            site.create(ONE_NODE).await;
            site.offload(1, 1).await;
            let mut swaps = 0;
            site.store.set_script(move |request| {
                let is_swap = request.method == Method::Put && request.key.ends_with("manifest");
                swaps += u32::from(is_swap);
                (is_swap && swaps % 3 != 0).then_some(Fault::Rejected)
            });
            for round in 0..20 {
                site.produce(1).await;
                sleep_ms(300).await;
                if round % 2 == 0 {
                    // A leader drops its paused extent when copying is disabled.
                    site.set(&[
                        ("remote.log.copy.disable", "true"),
                        ("local.retention.bytes", "-2"),
                    ])
                    .await;
                    sleep_ms(1_000).await;
                    site.set(&[
                        ("remote.log.copy.disable", "false"),
                        ("local.retention.bytes", "1"),
                    ])
                    .await;
                }
            }
            site.store.heal();
            site.offload(1, 1).await;
            let indexes = site.keys(".index");
            assert!(
                !indexes
                    .iter()
                    .all(|key| site.tier.ledger().is_referenced(key))
            );
            site.lose(&site.keys("manifest")[0]);
            site.restart().await;
            site.assert_log(0..22).await;
        },
    );
}

#[test]
fn gap_is_reported_and_kept_until_its_index_is_put_back() {
    for lost in [0, 2] {
        scenario(ONE_NODE, async |site| {
            site.create(ONE_NODE).await;
            site.offload(5, 1).await;
            site.tier.ledger().allows_gaps = true;
            let (parts, key) = (site.keys(".0"), &site.keys(".index")[lost]);
            let index = site.lose(key);
            site.lose(&site.keys("manifest")[0]);
            site.restart().await;
            site.await_sweeps().await;
            let hole = format!("offsets {lost} to {lost} are incomplete");
            assert_mentions(&site.problems().await, &hole);
            assert_mentions(&site.verify().await, &hole);
            assert_eq!((site.offset(EARLIEST).await, site.keys(".0")), (0, parts));
            assert_eq!(site.fetch(3).await, Some(Ok(3)));
            site.tier.tamper(key, Some(index));
            site.assert_settles(0..5).await;
        });
    }
}

#[test]
fn records_that_the_bucket_has_lost_are_uploaded_again() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        site.lose(&site.keys(".0")[1]);
        site.lose(&site.keys("manifest")[0]);
        site.restart().await;
        site.set(&[("local.retention.bytes", "1")]).await;
        site.await_local_start(3).await;
        site.assert_settles(0..4).await;
    });
}

/// Four extents of one batch each, all still on disk.
async fn upload_and_keep(site: &mut Site) {
    site.create(ONE_NODE).await;
    site.set(&[("local.retention.bytes", "-2")]).await;
    for _ in 0..4 {
        site.produce(1).await;
        site.await_upload().await;
    }
}

#[test]
fn local_retention_spares_records_that_are_lost_under_an_intact_manifest() {
    for (suffix, content) in [(".0", None), (".index", None), (".index", Some("garbage"))] {
        scenario(ONE_NODE, async |site| {
            upload_and_keep(site).await;
            site.tier
                .tamper(&site.keys(suffix)[1], content.map(Into::into));
            site.set(&[("local.retention.bytes", "1")]).await;
            site.await_local_start(3).await;
            site.restart().await;
            site.assert_settles(0..4).await;
        });
    }
}

#[test]
fn local_retention_waits_out_brief_failures_of_the_bucket() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        site.lose(&site.keys(".0")[1]);
        site.store.set_condition(Condition::Down);
        site.set(&[("local.retention.bytes", "1")]).await;
        sleep_ms(5_000).await;
        assert_eq!(site.offset(EARLIEST_LOCAL).await, 0);
        site.store.heal();
        site.await_local_start(3).await;
        site.assert_settles(0..4).await;
    });
}

#[test]
fn local_retention_continues_during_an_outage() {
    for fault in [Fault::Rejected, Fault::Hung] {
        scenario(ONE_NODE, async |site| {
            upload_and_keep(site).await;
            site.store.set_script(move |_| Some(fault));
            site.set(&[("local.retention.bytes", "1")]).await;
            sleep_ms(90_000).await;
            assert_eq!(site.offset(EARLIEST_LOCAL).await, 3);
            site.assert_settles(0..4).await;
        });
    }
}

#[test]
fn leader_repairs_what_verify_finds() {
    for (suffix, content) in [("manifest", None), (".0", Some("garbage"))] {
        let without_sweeps =
            |site: &mut Site| site.tier.sweep_interval = Duration::from_secs(24 * 3600);
        scenario_with(&NODES, without_sweeps, async |site| {
            upload_and_keep(site).await;
            site.tier
                .tamper(&site.keys(suffix)[0], content.map(Into::into));
            assert_mentions(&site.verify().await, suffix);
            sleep_ms(10_000).await;
            assert_eq!(site.verify().await, [""; 0]);
            site.set(&[("local.retention.bytes", "1")]).await;
            site.await_local_start(3).await;
            site.assert_log(0..4).await;
        });
    }
}

#[test]
fn repair_with_copying_disabled_keeps_the_later_uploads() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        site.set(&[("remote.log.copy.disable", "true")]).await;
        let key = &site.keys(".0")[1];
        let part = site.lose(key);
        assert_mentions(&site.verify().await, key);
        site.await_sweeps().await;
        assert_mentions(&site.problems().await, key);
        site.destroy().await;

        let mut restored = site.successor(&[NodeId(4)]).await;
        assert_mentions(&restored.restore().await.unwrap().warnings, key);
        site.tier.tamper(key, Some(part));
        restored.assert_settles(0..4).await;
    });
}

#[test]
fn restore_names_the_uploads_that_a_repair_has_left_out() {
    scenario(ONE_NODE, async |site| {
        upload_and_keep(site).await;
        site.set(&[("remote.log.copy.disable", "true")]).await;
        let key = &site.keys(".0")[3];
        site.lose(key);
        assert_mentions(&site.verify().await, key);
        site.await_sweeps().await;
        site.destroy().await;

        let report = site.successor(&[NodeId(4)]).await.restore().await.unwrap();
        assert_mentions(&report.warnings, "offsets 3 to 3 are not restored");
    });
}

#[test]
fn corrupt_part_next_to_a_hole_is_uploaded_again() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        site.set(&[("local.retention.bytes", "-2")]).await;
        site.produce(2).await;
        site.await_upload().await;
        assert_eq!(site.offset(EARLIEST_LOCAL).await, 2);
        let keys = site.keys(".0");
        let part = site.lose(&keys[1]);
        site.tier.tamper(&keys[2], Some("garbage".into()));
        assert_mentions(&site.verify().await, &keys[1]);
        sleep_ms(10_000).await;
        site.tier.tamper(&keys[1], Some(part));
        site.set(&[("local.retention.bytes", "1")]).await;
        site.await_local_start(4).await;
        site.restart().await;
        site.assert_settles(0..5).await;
    });
}

#[test]
fn status_shows_what_verify_finds_until_it_is_put_back() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(4, 1).await;
        let key = &site.keys(".0")[1];
        let part = site.lose(key);
        site.tier.tamper(key, Some("garbage".into()));
        assert_mentions(&site.verify().await, key);
        site.await_sweeps().await;
        assert_mentions(&site.problems().await, key);
        site.tier.tamper(key, Some(part));
        site.assert_settles(0..4).await;
    });
}

#[test]
fn hole_across_the_local_start_repeats_no_upload() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("local.retention.bytes", "-2"),
            ("remote.log.copy.disable", "true"),
        ])
        .await;
        site.produce(4).await;
        site.set(&[
            ("local.retention.bytes", "7000"),
            ("remote.log.copy.disable", "false"),
        ])
        .await;
        site.await_local_start(1).await;
        site.await_upload().await;
        let key = &site.keys(".0")[0];
        let part = site.lose(key);
        site.produce(3).await;
        site.await_problem().await;
        site.await_upload().await;
        let indexes = site.keys(".index");
        site.await_sweeps().await;
        assert_eq!(site.keys(".index"), indexes);
        assert_eq!(site.offset(EARLIEST_LOCAL).await, 1);
        assert_mentions(&site.problems().await, "Local retention is paused");
        site.tier.tamper(key, Some(part));
        site.await_local_start(4).await;
        site.assert_settles(0..7).await;
    });
}

#[test]
fn unclean_leader_continues_after_the_objects_of_an_earlier_manifest() {
    scenario(&NODES, async |site| {
        site.create(&NODES[..2]).await;
        site.offload(1, 2).await;
        let key = &site.keys("manifest")[0];
        let earlier = site.store.objects()[key].clone();
        site.cluster.stop(NodeId(2)).await.unwrap();
        site.offload(3, 2).await;
        site.tier.tamper(key, Some(earlier));
        site.elect_unclean(NodeId(2)).await;
        site.produce(1).await;
        site.lead(NodeId(1)).await;
        site.assert_settles(0..9).await;
    });
}

#[test]
fn manifest_of_a_newer_release_is_rebuilt_only_once_it_is_deleted() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        let (key, newer) = (&site.keys("manifest")[0], codec::encode(&["unknown"]));
        site.tier.tamper(key, Some(newer.clone()));
        site.restart().await;
        site.await_sweeps().await;
        assert_mentions(&site.problems().await, "once it is deleted");
        assert_eq!(site.lose(key), newer);
        site.assert_settles(0..3).await;
    });
}

#[test]
fn advice_for_a_lost_or_older_root_keeps_all_records() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        let earlier = site.store.objects()["cluster"].clone();
        for (content, end) in [(None, 3), (Some(earlier), 6)] {
            site.offload(3, 1).await;
            site.tier.tamper("cluster", Some("garbage".into()));
            sleep_ms(1_000).await;
            assert_mentions(&site.problems().await, "or delete it");
            site.tier.tamper("cluster", content);
            sleep_ms(1_000).await;
            assert_mentions(&site.problems().await, "`millrace tier restore`");
            site.restore().await.unwrap();
            site.assert_settles(0..end).await;
        }
    });
}

#[test]
fn feature_level_5_rebuilds_only_a_complete_manifest() {
    scenario_with(
        ONE_NODE,
        |site| {
            site.cluster
                .limit_feature_level(NodeId(1), FeatureLevel::V5)
        },
        async |site| {
            site.create(ONE_NODE).await;
            site.offload(5, 1).await;
            let key = &site.keys(".index")[2];
            let index = site.lose(key);
            site.lose(&site.keys("manifest")[0]);
            site.restart().await;
            site.await_sweeps().await;
            assert_mentions(&site.problems().await, "finalize the upgrade");
            assert!(site.keys("manifest").is_empty());
            site.tier.tamper(key, Some(index));
            site.assert_settles(0..5).await;
        },
    );
}

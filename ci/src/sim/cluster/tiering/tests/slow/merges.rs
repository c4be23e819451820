//! Small extents that are merged.

use crate::sim::cluster::nodes::machine;
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::requests;
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Fault, Method};
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_tier::Depth;
use millrace_types::node_id::NodeId;
use std::time::Duration;

fn merging(extents: usize) -> impl FnOnce(&mut Site) {
    move |site| {
        site.tier.page_extents = 256;
        site.tier.merged_extents = extents;
        site.tier.block_bytes = 16 << 10;
    }
}

async fn upload_singly(site: &mut Site, records: usize) {
    for _ in 0..records {
        site.append(batch(&[rt::wall_ms()], 8)).await;
        site.await_upload().await;
    }
    // For the merge.
    sleep_ms(1_000).await;
}

fn referenced(site: &Site, suffix: &str) -> Vec<String> {
    let mut keys = site.keys(suffix);
    keys.retain(|key| site.tier.ledger().is_referenced(key));
    keys
}

#[test]
fn quiet_partition_is_replayed_with_few_requests() {
    let prepare = |site: &mut Site| {
        merging(64)(site);
        without_sweeps(site);
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        sleep_ms(1_000).await;
        site.store.take_requests();
        upload_singly(site, 192).await;
        sleep_ms(5_000).await;
        let requests = site.store.take_requests();
        let billed = requests.iter().filter(|request| {
            request.key.starts_with("topics/")
                && matches!(request.method, Method::Put | Method::List)
        });
        assert!(billed.count() <= 192 * 3 * 105 / 100);
        assert_eq!(site.keys(".index").len(), 3);
        site.offload(1, 2).await;
        site.store.take_requests();
        site.assert_log(0..194).await;
        let requests = site.store.take_requests();
        let reads = requests
            .iter()
            .filter(|request| request.key.starts_with("topics/"));
        assert!(reads.count() <= 12, "{requests:#?}");
        assert_eq!(site.verify().await, [""; 0]);
    });
}

#[test]
fn cached_blocks_of_sources_give_way_to_the_merged_one() {
    scenario_with(ONE_NODE, merging(8), async |site| {
        site.create(ONE_NODE).await;
        site.offload(6, 1).await;
        // The second block is consumed, and the later ones are read ahead.
        assert_eq!(site.fetch(1).await, Some(Ok(1)));
        site.offload(2, 1).await;
        until("the extents are merged", async || {
            site.keys(".index").len() == 1
        })
        .await;
        let began = rt::now();
        site.assert_log(0..8).await;
        assert!(rt::now() - began < Duration::from_secs(1));
    });
}

#[test]
fn sources_outlast_a_deletion_that_was_recorded_before_their_merge() {
    let prepare = |site: &mut Site| {
        merging(4)(site);
        site.tier.delete_delay = Duration::from_secs(60);
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        upload_singly(site, 7).await;
        let sources = referenced(site, ".index").split_off(1);
        assert_eq!(sources.len(), 3);
        // A longer delay lets the deletion cover the sources' versions.
        sleep_ms(70_000).await;
        let orphan = format!("{}/0000000000000001-0000000000000000.0", site.directory());
        site.store.tamper(&orphan, Some("orphan".into()));
        sleep_ms(40_000).await;
        upload_singly(site, 1).await;
        assert_eq!(referenced(site, ".index").len(), 2);
        sleep_ms(55_000).await;
        assert!(!site.keys(".0").contains(&orphan));
        assert!(site.keys(".index").contains(&sources[0]));
        sleep_ms(70_000).await;
        site.assert_settles(0..8).await;
    });
}

#[test]
fn merge_does_not_prolong_a_short_retention() {
    scenario_with(ONE_NODE, merging(8), async |site| {
        site.create(ONE_NODE).await;
        site.set(&[("retention.ms", "20000")]).await;
        upload_singly(site, 12).await;
        assert_eq!(referenced(site, ".index").len(), 12);
    });
}

#[test]
fn nothing_is_merged_below_feature_level_6() {
    let prepare = |site: &mut Site| {
        merging(2)(site);
        site.cluster
            .limit_feature_level(NodeId(1), FeatureLevel::V5);
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        upload_singly(site, 4).await;
        assert_eq!(referenced(site, ".index").len(), 4);
    });
}

#[test]
fn failure_of_any_request_of_a_merge_loses_nothing() {
    for failing in 0..9 {
        for fault in [Fault::Rejected, Fault::ResponseLost] {
            scenario_with(ONE_NODE, merging(3), async |site| {
                site.create(ONE_NODE).await;
                site.offload(2, 1).await;
                let (mut is_merging, mut seen) = (false, 0);
                site.set(&[("local.retention.bytes", "-2")]).await;
                site.store.set_script(move |request| {
                    is_merging |= request.method == Method::Get && request.key.ends_with(".index");
                    seen += u32::from(is_merging && request.key.starts_with("topics/"));
                    // Outlasts the retries of a write.
                    (failing + 1..=failing + 3).contains(&seen).then_some(fault)
                });
                for _ in 0..5 {
                    site.produce(1).await;
                    site.await_upload().await;
                    sleep_ms(3_000).await;
                }
                assert!(referenced(site, ".index").len() <= 4, "{failing}");
                site.set(&[("local.retention.bytes", "1")]).await;
                site.await_local_start(6).await;
                site.assert_settles(0..7).await;
            });
        }
    }
}

#[test]
fn lost_source_is_reported_and_stops_no_upload() {
    scenario_with(ONE_NODE, merging(4), async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 1).await;
        let key = site.keys(".0").remove(0);
        let content = site.store.objects()[&key].clone();
        site.store.tamper(&key, Some(vec![0; content.len()].into()));
        site.offload(1, 1).await;
        site.await_problem().await;
        assert_mentions(&site.problems().await, &key);
        upload_singly(site, 4).await;
        site.store.tamper(&key, Some(content));
        site.assert_settles(0..8).await;
    });
}

/// A backup that lists the bucket and then copies it may have a manifest that is newer than its objects.
#[test]
fn restore_takes_the_sources_of_a_merge_that_a_backup_lacks() {
    let prepare = |site: &mut Site| {
        merging(4)(site);
        site.tier.delete_delay = Duration::from_secs(3600);
    };
    scenario_with(ONE_NODE, prepare, async |old| {
        old.create(ONE_NODE).await;
        upload_singly(old, 4).await;
        old.destroy().await;
        for suffix in [".0", ".index"] {
            let [merged] = &referenced(old, suffix)[..] else {
                panic!("the extents are not merged");
            };
            old.lose(merged);
        }
        let mut new = old.successor(&[NodeId(4)]).await;
        assert_eq!(new.restore().await.unwrap().records, 4);
        new.assert_settles(0..4).await;
    });
}

#[test]
fn failed_merge_is_not_repeated_after_every_upload() {
    scenario_with(ONE_NODE, merging(8), async |site| {
        site.create(ONE_NODE).await;
        upload_singly(site, 7).await;
        site.store.set_script(|request| {
            (request.method == Method::Get && request.key.ends_with(".0"))
                .then_some(Fault::Rejected)
        });
        site.store.take_requests();
        upload_singly(site, 6).await;
        let mut reads = site.store.take_requests();
        reads.retain(|request| request.method == Method::Get && request.key.ends_with(".0"));
        assert_eq!(reads.len(), 8);
        site.store.heal();
        upload_singly(site, 3).await;
        assert_eq!(referenced(site, ".index").len(), 1);
    });
}

#[test]
fn verification_is_not_misled_by_a_concurrent_merge() {
    let prepare = |site: &mut Site| {
        merging(4)(site);
        site.tier.delete_delay = Duration::ZERO;
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        upload_singly(site, 3).await;
        // The survey's reads of the parts arrive after the merge and its sweep.
        let mut delayed = 3;
        site.store.set_script(move |request| {
            let is_delayed =
                delayed > 0 && request.method == Method::Get && request.key.ends_with(".0");
            delayed -= u32::from(is_delayed);
            is_delayed.then_some(Fault::SlowRequest)
        });
        let report = requests::verify(&site.cluster, Depth::Records);
        sleep_ms(200).await;
        upload_singly(site, 1).await;
        assert_eq!(report.await.unwrap().problems, [""; 0]);
    });
}

#[test]
fn drill_keeps_its_records_when_the_owner_merges_them_with_later_ones() {
    scenario_with(ONE_NODE, merging(8), async |owner| {
        owner.create(ONE_NODE).await;
        upload_singly(owner, 4).await;
        sleep_ms(3_000).await;
        owner.tier.is_read_only = true;
        let mut drill = owner.successor(&[NodeId(4)]).await;
        let broker = drill.cluster.broker(NodeId(4));
        let restoring = async move { broker.tiering().restore_read_only(Default::default()).await };
        drill
            .cluster
            .sim
            .spawn_on(machine(NodeId(4)), restoring)
            .await
            .unwrap();
        upload_singly(owner, 4).await;
        until("the sources are deleted", async || {
            owner.keys(".index").len() == 1
        })
        .await;
        drill.append(batch(&[rt::wall_ms() + 600_000], 8)).await;
        until("the drill reads the merged extent", async || {
            drill.fetch(0).await == Some(Ok(0))
        })
        .await;
        drill.assert_log(0..5).await;
        drill.set(&[("retention.ms", "1000")]).await;
        sleep_ms(5_000).await;
        drill.assert_log(4..5).await;
    });
}

#[test]
fn merged_extent_is_not_merged_again() {
    scenario_with(ONE_NODE, merging(4), async |site| {
        site.create(ONE_NODE).await;
        upload_singly(site, 4).await;
        site.restart().await;
        upload_singly(site, 3).await;
        assert_eq!(referenced(site, ".index").len(), 4);
        upload_singly(site, 1).await;
        assert_eq!(referenced(site, ".index").len(), 2);
    });
}

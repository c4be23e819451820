//! Restores from a bucket that lacks objects or records.

use crate::sim::cluster::client::Client;
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Fault, Method};
use millrace_meta::FeatureLevel;
use millrace_tier::catalog::{ROOT_KEY, Root};
use millrace_tier::codec;
use millrace_tier::status::RestoreReport;
use millrace_types::node_id::NodeId;
use std::time::Duration;

/// Leaves five extents of one record, and a group at offset 2.
async fn fill_and_destroy(site: &mut Site) {
    site.create(ONE_NODE).await;
    site.offload(5, 1).await;
    site.client.commit(2).await;
    sleep_ms(6_000).await;
    site.destroy().await;
}

/// Verifies and restores the bucket. Both must name the `lost` object.
async fn restore_without(old: &Site, lost: &str) -> (Site, RestoreReport) {
    let new = old.successor(&[NodeId(4)]).await;
    assert_mentions(&new.verify().await, lost);
    let report = new.restore().await.unwrap();
    assert!(report.is_degraded);
    assert_mentions(&report.warnings, lost);
    (new, report)
}

fn section_key(site: &Site, prefix: &str) -> String {
    let root: Root = codec::decode(ROOT_KEY, &site.store.objects()[ROOT_KEY]).unwrap();
    let (_, section) = root
        .sections
        .iter()
        .find(|(title, _)| title.starts_with(prefix))
        .unwrap();
    format!("catalog/{}.section", section.name)
}

#[test]
fn partition_ends_at_its_last_complete_extent() {
    for (lost, kept) in [(".0", ".index"), (".index", ".0")] {
        scenario(ONE_NODE, async |old| {
            fill_and_destroy(old).await;
            let (lost, kept) = (&old.keys(lost)[4], &old.keys(kept)[4]);
            old.lose(lost);
            let (mut new, report) = restore_without(old, lost).await;
            // The lost record may be the output of the group.
            assert_eq!(new.client.committed().await, -1);
            assert_mentions(&report.warnings, ".unverified");
            new.offload(1, 3).await;
            new.await_sweeps().await;
            new.assert_settles(0..7).await;
            assert!(new.store.objects().contains_key(kept));
            new.delete_records(5).await;
            until("the rest expires", async || {
                !new.store.objects().contains_key(kept)
            })
            .await;
        });
    }
}

#[test]
fn last_part_is_kept_without_its_index_and_manifest() {
    scenario(ONE_NODE, async |old| {
        fill_and_destroy(old).await;
        let parts = old.keys(".0");
        old.lose(&old.keys(".index")[4]);
        old.lose(&old.keys("manifest")[0]);
        let (mut new, _) = restore_without(old, "manifest").await;
        new.await_sweeps().await;
        new.assert_settles(0..4).await;
        assert_eq!(new.keys(".0"), parts);
    });
}

#[test]
fn hole_is_named_and_can_be_skipped_or_filled() {
    scenario(ONE_NODE, async |old| {
        fill_and_destroy(old).await;
        let key = &old.keys(".0")[1];
        let part = old.lose(key);
        let (mut new, report) = restore_without(old, key).await;
        assert_mentions(&report.warnings, "moved to offset 2");
        assert_eq!(new.fetch(2).await, Some(Ok(2)));
        new.await_sweeps().await;
        new.store.tamper(key, Some(part));
        new.assert_settles(0..5).await;
    });
}

#[test]
fn restore_rebuilds_a_lost_or_earlier_manifest() {
    for uploads_behind in [None, Some(1), Some(4)] {
        scenario(ONE_NODE, async |old| {
            old.create(ONE_NODE).await;
            let (key, mut versions) = (&old.keys("manifest")[0], Vec::new());
            for _ in 0..5 {
                old.offload(1, 1).await;
                versions.insert(0, old.store.objects()[key].clone());
            }
            sleep_ms(3_000).await;
            old.destroy().await;
            old.tier.tamper(
                key,
                uploads_behind.map(|count: usize| versions[count].clone()),
            );
            let mut new = old.successor(&[NodeId(4)]).await;
            assert_mentions(&new.verify().await, "rebuilds the manifest");
            assert!(!new.restore().await.unwrap().is_degraded);
            new.produce(1).await;
            new.assert_settles(0..6).await;
        });
    }
}

#[test]
fn restore_names_a_partition_whose_objects_are_all_lost() {
    scenario(ONE_NODE, async |old| {
        fill_and_destroy(old).await;
        for key in old.keys("").iter().filter(|key| key.starts_with("topics/")) {
            old.lose(key);
        }
        let report = old.successor(&[NodeId(4)]).await.restore().await.unwrap();
        assert!(report.is_degraded);
        assert_mentions(&report.warnings, "had reached 5");
    });
}

#[test]
fn records_are_restored_without_offsets_schemas_or_the_root() {
    for (title, committed) in [(Some("offsets-"), -1), (Some("schemas"), 2), (None, -1)] {
        scenario(ONE_NODE, async |old| {
            fill_and_destroy(old).await;
            let key = title.map_or(ROOT_KEY.to_owned(), |title| section_key(old, title));
            old.lose(&key);
            let (mut new, _) = restore_without(old, &key).await;
            assert_eq!(new.client.committed().await, committed);
            new.produce(1).await;
            new.assert_settles(0..6).await;
        });
    }
}

#[test]
fn restore_changes_nothing_until_the_list_of_topics_is_put_back() {
    scenario(ONE_NODE, async |old| {
        fill_and_destroy(old).await;
        let key = section_key(old, "metadata");
        let (section, before) = (old.lose(&key), old.store.objects());
        let mut new = old.successor(&[NodeId(4)]).await;
        assert_mentions(&[new.restore().await.unwrap_err()], "put catalog/ back");
        assert!(new.store.objects() == before);
        new.store.tamper(&key, Some(section));
        new.restore().await.unwrap();
        new.assert_settles(0..5).await;
    });
}

#[test]
fn group_offsets_are_not_ahead_of_the_output() {
    scenario(ONE_NODE, async |old| {
        old.create(ONE_NODE).await;
        old.offload(1, 6).await;
        let mut output = Client::of("output");
        output.bootstrap = ONE_NODE;
        output.create_topic(1, 1, &[ENABLE]).await;
        for done in 0..6 {
            if done == 3 {
                sleep_ms(3_000).await;
                old.store.set_script(|request| {
                    (request.method == Method::Put && request.key.ends_with(".0"))
                        .then_some(Fault::Rejected)
                });
            }
            output.produce(0, (7, done)).await;
            old.client.commit(i64::from(done) + 1).await;
        }
        sleep_ms(5_000).await;
        old.destroy().await;
        old.store.heal();
        let mut new = old.successor(&[NodeId(4)]).await;
        let report = new.restore().await.unwrap();
        assert_eq!((report.records, report.is_degraded), (6 + 3, false));
        assert_eq!(new.client.committed().await, 3);
    });
}

#[test]
fn offsets_from_feature_level_5_are_restored_with_a_warning() {
    scenario_with(
        ONE_NODE,
        |site| {
            site.cluster
                .limit_feature_level(NodeId(1), FeatureLevel::V5)
        },
        async |old| {
            fill_and_destroy(old).await;
            let mut new = old.successor(&[NodeId(4)]).await;
            assert_mentions(&new.restore().await.unwrap().warnings, "feature level 6");
            assert_eq!(new.client.committed().await, 2);
            new.assert_settles(0..5).await;
        },
    );
}

#[test]
fn offsets_are_salvaged_beside_an_older_root() {
    scenario(ONE_NODE, async |old| {
        old.create(ONE_NODE).await;
        old.offload(3, 1).await;
        old.client.commit(1).await;
        sleep_ms(6_000).await;
        let earlier = old.store.objects()[ROOT_KEY].clone();
        old.client.commit(2).await;
        sleep_ms(20_000).await;
        old.destroy().await;
        old.tier.tamper(ROOT_KEY, Some(earlier));
        let report = old.successor(&[NodeId(4)]).await.restore().await.unwrap();
        assert_mentions(&report.warnings, ".unverified");
    });
}

#[test]
fn repeated_restore_still_names_the_lost_end() {
    scenario(ONE_NODE, async |old| {
        fill_and_destroy(old).await;
        old.lose(&old.keys(".0")[4]);
        let (new, ends) = (old.successor(&[NodeId(4)]).await, section_key(old, "ends"));
        new.store
            .set_script(move |request| (request.key == ends).then_some(Fault::Rejected));
        assert_mentions(&[new.restore().await.unwrap_err()], "incomplete");
        new.store.heal();
        assert_mentions(
            &new.restore().await.unwrap().warnings,
            "offsets 4 to 4 are not restored",
        );
    });
}

#[test]
fn status_names_the_partition_that_holds_back_group_offsets() {
    let with_long_interval = |site: &mut Site| site.tier.interval = Duration::from_secs(10);
    scenario_with(ONE_NODE, with_long_interval, async |site| {
        site.create(ONE_NODE).await;
        site.store
            .set_script(|request| request.key.ends_with(".0").then_some(Fault::Rejected));
        site.produce(1).await;
        site.client.commit(1).await;
        sleep_ms(360_000).await;
        assert_mentions(&site.problems().await, "over 5 minutes for the uploads of");
        site.store.heal();
        until("the offsets are saved", async || {
            site.problems().await.is_empty()
        })
        .await;
    });
}

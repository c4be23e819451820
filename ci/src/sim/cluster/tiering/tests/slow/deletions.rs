//! Objects outlive their recorded deletion by the delete delay.

use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::tests::fixture::*;
use millrace_meta::FeatureLevel;
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use std::time::Duration;

const DELAY: Duration = Duration::from_secs(12);

/// Asserts that `key` goes between one and three delays after `since`.
async fn assert_delayed(site: &mut Site, key: &str, since: Mono, restarts: bool) {
    while site.store.objects().contains_key(key) {
        assert!(rt::now() - since < 3 * DELAY, "{key} stays");
        if restarts {
            site.restart().await;
        }
        sleep_ms(if restarts { 4_000 } else { 200 }).await;
    }
    assert!(rt::now() - since >= DELAY, "{key} is deleted early");
}

#[test]
fn each_deletion_waits_for_its_own_delay() {
    for level in [FeatureLevel::V5, FeatureLevel::V6] {
        let prepare = |site: &mut Site| {
            site.tier.delete_delay = DELAY;
            site.cluster.limit_feature_level(NodeId(1), level);
        };
        scenario_with(ONE_NODE, prepare, async |site| {
            site.create(ONE_NODE).await;
            site.offload(4, 1).await;
            let (parts, first) = (site.keys(".0"), rt::now());
            site.delete_records(1).await;
            rt::sleep(DELAY / 2).await;
            let second = rt::now();
            site.delete_records(2).await;
            assert_delayed(site, &parts[0], first, false).await;
            assert_delayed(site, &parts[1], second, level == FeatureLevel::V6).await;
            site.assert_settles(2..4).await;
        });
    }
}

#[test]
fn deleted_topic_is_purged_after_the_delay_despite_restarts() {
    scenario_with(
        ONE_NODE,
        |site| site.tier.delete_delay = DELAY,
        async |site| {
            site.create(ONE_NODE).await;
            site.offload(1, 2).await;
            let (parts, since) = (site.keys(".0"), rt::now());
            site.delete_topic().await;
            assert_delayed(site, &parts[0], since, true).await;
        },
    );
}

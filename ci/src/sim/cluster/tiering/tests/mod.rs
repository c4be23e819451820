//! Scripted scenarios of tiered storage. Only those in this file are fast enough for every test run.

mod fixture;
mod slow;

use super::requests::{EARLIEST, EARLIEST_LOCAL};
use fixture::{ONE_NODE, scenario};
use millrace_types::node_id::NodeId;

#[test]
fn records_are_read_across_both_tiers_and_a_restart() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(3, 4).await;
        site.restart().await;
        site.produce(1).await;
        assert_eq!(site.offset(EARLIEST).await, 0);
        assert!(site.offset(EARLIEST_LOCAL).await > 0);
        site.assert_log(0..13).await;
    });
}

#[test]
fn lost_cluster_is_restored_from_its_bucket() {
    scenario(ONE_NODE, async |old| {
        old.create(ONE_NODE).await;
        old.offload(1, 5).await;
        old.cluster.remove(NodeId(1));
        let mut new = old.successor(&[NodeId(4)]).await;
        let report = new.restore().await.unwrap();
        assert_eq!((report.partitions, report.records), (1, 5));
        new.produce(1).await;
        new.assert_log(0..6).await;
    });
}

#[test]
fn earlier_manifest_costs_no_record() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(1, 1).await;
        let key = &site.keys("manifest")[0];
        let earlier = site.store.objects()[key].clone();
        site.offload(1, 3).await;
        site.cluster.stop(NodeId(1)).await.unwrap();
        site.tier.tamper(key, Some(earlier));
        site.start().await;
        site.produce(1).await;
        site.assert_settles(0..5).await;
    });
}

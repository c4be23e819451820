//! Uploads whose requests fail.

use crate::sim::cluster::captured_log::with_log;
use crate::sim::cluster::nodes::NODES;
use crate::sim::cluster::rules::scenario::{create_via, sleep_ms};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{DELAY_MAX, Fault, Method, Request};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::time::Duration;

#[test]
fn upload_survives_each_fault_at_each_write() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        let mut end = 0;
        for fault in [
            Fault::Rejected,
            Fault::ResponseLost,
            Fault::Repeated,
            Fault::Held,
        ] {
            for suffix in [".0", ".index", ".page", "manifest"] {
                let mut fault = Some(fault);
                site.store.set_script(move |request| {
                    fault
                        .take_if(|_| request.method == Method::Put && request.key.ends_with(suffix))
                });
                site.offload(3, 1).await;
                end += 3;
            }
            site.assert_settles(0..end).await;
        }
    });
}

#[test]
fn request_that_never_completes_is_reported_and_retried() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(1, 2).await;
        site.store.set_script(|_| Some(Fault::Hung));
        site.produce(2).await;
        sleep_ms(90_000).await;
        site.await_problem().await;
        site.store.heal();
        sleep_ms(90_000).await;
        site.assert_settles(0..4).await;
    });
}

#[test]
fn records_from_before_the_enabling_are_uploaded() {
    scenario(ONE_NODE, async |site| {
        create_via(NodeId(1), &[&[NodeId(1)]], 1).await;
        site.set(&[("internal.segment.bytes", "4096")]).await;
        site.append(batch(&[millrace_rt::wall_ms(); 4], 100)).await;
        site.produce(6).await;
        site.delete_records(2).await;
        site.restart().await;
        site.set(&[ENABLE, ("local.retention.bytes", "1")]).await;
        site.await_local_start(9).await;
        site.assert_settles(2..10).await;
    });
}

#[test]
fn slow_listing_does_not_take_the_first_upload_for_another_cluster() {
    let slow_listings = |site: &mut Site| {
        let is_slow = |request: &Request| {
            request.node != 1 && request.method == Method::List && request.key == "topics"
        };
        site.store
            .set_script(move |request| is_slow(request).then_some(Fault::SlowRequest));
    };
    let ((), log) = with_log(tracing::Level::DEBUG, || {
        scenario_with(&NODES, slow_listings, async |site| {
            // Node 1 claims the bucket and uploads while the others are still listing it.
            site.create(ONE_NODE).await;
            site.offload(1, 1).await;
            rt::sleep(DELAY_MAX).await;
        })
    });
    assert!(log.contains("SlowRequest"));
    assert!(!log.contains("the records of another cluster"));
}

#[test]
fn controlled_shutdown_finishes_uploads() {
    // A cluster leaves records that no part has yet to the next leader.
    for (nodes, batches, uploaded) in [(ONE_NODE, 1, 0..1), (&NODES, 1, 0..0), (&NODES, 6, 0..6)] {
        let prepare = |site: &mut Site| {
            without_sweeps(site);
            site.tier.interval = Duration::from_secs(600);
        };
        scenario_with(nodes, prepare, async |site| {
            site.create(nodes).await;
            site.set(&[("internal.segment.bytes", "1000000")]).await;
            site.produce(batches).await;
            sleep_ms(3_000).await;
            let directory = site.directory();
            assert!(site.remote().is_empty());
            site.cluster.stop(NodeId(1)).await.unwrap();
            assert_eq!(site.tier.ledger().offsets(&directory), uploaded);
        });
    }
}

#[test]
fn idle_partition_is_uploaded_when_its_local_retention_ends() {
    let prepare = |site: &mut Site| site.tier.interval = Duration::from_secs(600);
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("local.retention.bytes", "-2"),
            ("local.retention.ms", "5000"),
        ])
        .await;
        for _ in 0..10 {
            site.append(batch(&[rt::wall_ms() - 60_000], 8)).await;
            sleep_ms(2_000).await;
        }
        assert!(site.remote().is_empty());
        site.await_local_start(10).await;
    });
}

//! Retention and DeleteRecords over both tiers.

use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::requests::{EARLIEST, EARLIEST_LOCAL};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_engine::rt;
use millrace_net::wire::ErrorCode;

#[test]
fn delete_records_does_not_wait_for_the_bucket() {
    scenario(ONE_NODE, async |site| {
        site.create(&[1]).await;
        site.offload(5, 2).await;
        site.store.set_condition(Condition::Down);
        site.delete_records(3).await;
        site.restart().await;
        assert_eq!(site.offset(EARLIEST).await, 3);
        assert_eq!(
            site.fetch(2).await,
            Some(Err(ErrorCode::OffsetOutOfRange as i16))
        );
        site.assert_settles(3..10).await;

        site.store.set_condition(Condition::Down);
        site.append(batch(&[rt::wall_ms(); 5], 500)).await;
        site.produce(3).await;
        // Past the manifest's end, and inside a batch.
        site.delete_records(12).await;
        site.assert_settles(12..18).await;
        assert_eq!(site.remote(), 12..18);
    });
}

#[test]
fn outage_keeps_local_records_until_they_expire() {
    for restarts in [false, true] {
        scenario(ONE_NODE, async |site| {
            site.create(&[1]).await;
            site.offload(1, 4).await;
            site.store.set_condition(Condition::Down);
            site.produce(4).await;
            if restarts {
                site.restart().await;
            }
            sleep_ms(3_000).await;
            assert!(site.offset(EARLIEST_LOCAL).await <= 4);
            site.set(&[("retention.ms", "2000")]).await;
            if restarts {
                // The leader cannot know whether the extents have expired.
                site.store.heal();
            }
            site.await_local_start(8).await;
            until("all records expire", async || {
                site.offset(EARLIEST).await == 8
            })
            .await;
            site.set(&[("retention.ms", "-1")]).await;
            site.produce(1).await;
            site.assert_settles(8..9).await;
        });
    }
}

#[test]
fn expired_segment_takes_no_unexpired_extent_with_it() {
    scenario(ONE_NODE, async |site| {
        site.create(&[1]).await;
        site.set(&[("retention.ms", "3600000")]).await;
        site.offload(1, 4).await;
        site.append(batch(&[1_000], VALUE_BYTES)).await;
        site.await_local_start(4).await;
        site.store.set_condition(Condition::Down);
        for _ in 0..3 {
            site.append(batch(&[1_000], VALUE_BYTES)).await;
        }
        sleep_ms(2_000).await;
        site.restart().await;
        sleep_ms(2_000).await;
        site.assert_settles(0..8).await;
    });
}

#[test]
fn size_counts_each_offset_once_and_no_failed_upload() {
    scenario(ONE_NODE, async |site| {
        site.create(&[1]).await;
        // Ten batches and a bit, all of them in both tiers.
        site.set(&[
            ("retention.bytes", "32000"),
            ("local.retention.bytes", "32000"),
        ])
        .await;
        site.produce(1).await;
        site.await_upload().await;
        site.store.set_script(|request| {
            (request.method == Method::Put && request.key.ends_with("manifest"))
                .then_some(Fault::Rejected)
        });
        site.produce(9).await;
        sleep_ms(10_000).await;
        site.assert_settles(0..10).await;
        sleep_ms(2_000).await;
        site.assert_log(0..10).await;

        site.set(&[("local.retention.bytes", "1")]).await;
        site.offload(14, 1).await;
        until("old extents are dropped", async || {
            site.remote().start >= 13
        })
        .await;
        site.assert_settles(13..24).await;
    });
}

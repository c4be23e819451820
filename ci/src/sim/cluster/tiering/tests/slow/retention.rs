//! Retention and DeleteRecords over both tiers.

use crate::sim::cluster::nodes::{NODES, machine};
use crate::sim::cluster::operator_tests::{fill_disk, report};
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::requests::{EARLIEST, EARLIEST_LOCAL};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;

#[test]
fn delete_records_does_not_wait_for_the_bucket() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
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
            site.create(ONE_NODE).await;
            site.offload(1, 4).await;
            site.store.set_condition(Condition::Down);
            site.produce(4).await;
            if restarts {
                site.restart().await;
            }
            sleep_ms(3_000).await;
            assert!(site.offset(EARLIEST_LOCAL).await <= 4);
            site.set(&[("retention.ms", "2000")]).await;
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
        site.create(ONE_NODE).await;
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
        site.create(ONE_NODE).await;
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

#[test]
fn uploaded_records_leave_the_disk_after_a_failover_during_an_outage() {
    scenario(&NODES, async |site| {
        site.create(&NODES).await;
        site.set(&[("local.retention.bytes", "-2")]).await;
        site.produce(6).await;
        site.await_upload().await;
        sleep_ms(1_000).await;
        site.store.set_condition(Condition::Down);
        site.produce(4).await;
        site.restart().await;
        site.lead(NodeId(2)).await;
        site.set(&[("local.retention.bytes", "1")]).await;
        site.await_local_start(5).await;
        sleep_ms(5_000).await;
        assert!(site.offset(EARLIEST_LOCAL).await <= 6);
        site.assert_settles(0..10).await;
    });
}

#[test]
fn future_timestamp_does_not_keep_uploaded_segments_on_disk() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("local.retention.bytes", "-2"),
            ("local.retention.ms", "10000"),
            ("message.timestamp.after.max.ms", "9223372036854775807"),
        ])
        .await;
        site.append(batch(&[rt::wall_ms() + 365 * 86_400_000], VALUE_BYTES))
            .await;
        site.produce(3).await;
        site.await_upload().await;
        assert_eq!(site.offset(EARLIEST_LOCAL).await, 0);
        site.await_local_start(4).await;
        site.assert_settles(0..4).await;
    });
}

/// Uploads 64 segments of a MiB, which stay on disk.
async fn fill_cache(site: &mut Site, replicas: &[NodeId]) {
    site.create(replicas).await;
    site.set(&[
        ("local.retention.bytes", "-2"),
        ("internal.segment.bytes", "1048576"),
    ])
    .await;
    for _ in 0..128 {
        site.append(batch(&[rt::wall_ms()], 500_000)).await;
    }
    site.await_upload().await;
    assert_eq!(site.offset(EARLIEST_LOCAL).await, 0);
}

#[test]
fn uploaded_segments_are_evicted_before_the_disk_is_full() {
    scenario_with(ONE_NODE, at_full_size, async |site| {
        fill_cache(site, &[NodeId(1)]).await;
        let disk = site.cluster.sim.disk_of(machine(NodeId(1)));
        let mut capacity = disk.used() + (1 << 30);
        while site.offset(EARLIEST_LOCAL).await == 0 {
            capacity -= 4 << 20;
            disk.set_capacity(capacity);
            sleep_ms(1_000).await;
            assert!(!report(&site.cluster, NodeId(1)).await.is_disk_full);
        }
        sleep_ms(10_000).await;
        assert!(
            site.offset(EARLIEST_LOCAL).await < 64,
            "more is evicted than needed"
        );
        for _ in 0..256 {
            let batch = batch(&[rt::wall_ms()], 500_000).build().unwrap();
            assert!(matches!(
                site.client.append_batch(0, batch, -1).await,
                Some(Ok(_))
            ));
            sleep_ms(250).await;
        }
        site.assert_log(0..384).await;
    });
}

#[test]
fn leader_evicts_for_a_follower_whose_disk_is_full() {
    scenario_with(&NODES, at_full_size, async |site| {
        fill_cache(site, &[1, 2, 3].map(NodeId)).await;
        let disk = site.cluster.sim.disk_of(machine(NodeId(3)));
        let used = disk.used();
        disk.set_capacity(used + (16 << 20));
        until("the follower frees space", async || {
            disk.used() < used - (32 << 20)
        })
        .await;
        site.assert_log(0..128).await;
    });
}

#[test]
fn stopped_follower_with_a_full_disk_causes_no_eviction() {
    scenario(&NODES, async |site| {
        site.create(&NODES).await;
        site.set(&[("local.retention.bytes", "-2")]).await;
        fill_disk(&site.cluster, NodeId(3)).await;
        site.cluster.kill(NodeId(3), CrashPolicy::Process);
        sleep_ms(10_000).await;
        site.produce(4).await;
        site.await_upload().await;
        sleep_ms(5_000).await;
        assert_eq!(site.offset(EARLIEST_LOCAL).await, 0);
    });
}

#[test]
fn eviction_continues_after_a_restart_during_an_outage_but_not_without_a_bucket() {
    for (fault, evicts) in [(Fault::Rejected, true), (Fault::NoBucket, false)] {
        scenario(ONE_NODE, async |site| {
            site.create(ONE_NODE).await;
            site.set(&[("local.retention.bytes", "-2")]).await;
            site.produce(6).await;
            site.await_upload().await;
            sleep_ms(1_000).await;
            site.store.set_script(move |_| Some(fault));
            site.restart().await;
            fill_disk(&site.cluster, NodeId(1)).await;
            sleep_ms(50_000).await;
            assert_eq!(site.offset(EARLIEST_LOCAL).await > 0, evicts, "{fault:?}");
        });
    }
}

#[test]
fn expired_records_in_the_journal_do_not_count_as_local() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[("local.retention.ms", "1000")]).await;
        site.produce(3).await;
        site.await_local_start(3).await;
        let status = crate::sim::cluster::tiering::checks::status(&site.cluster).await;
        assert_eq!(status.topics.values().next().unwrap().local_bytes, 0);
    });
}

//! Request counts and speeds in virtual time, at 30 ms per request and unlimited bandwidth. `--nocapture` shows the figures.

use crate::sim::cluster::client::{Client, REMOTE_WAIT_MS, TOPIC};
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::requests::{EARLIEST_LOCAL, LATEST, read_log};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::cluster::tiering::{bucket, checks};
use crate::sim::objects::{Method, Request};
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use std::time::Duration;

const MIB: usize = 1 << 20;

fn partition_requests(site: &Site) -> Vec<Request> {
    let mut requests = site.store.take_requests();
    requests.retain(|request| request.key.starts_with("topics/"));
    requests
}

/// Four batches make a MiB.
async fn offload_mib(site: &mut Site, mib: i64) {
    site.create(ONE_NODE).await;
    site.set(&[("internal.segment.bytes", "1048576")]).await;
    for _ in 0..4 * mib {
        site.append(batch(&[rt::wall_ms()], MIB / 4 - 100)).await;
    }
    site.await_local_start(4 * (mib - 1)).await;
    site.store.take_requests();
}

#[test]
fn cold_seek_waits_for_four_requests() {
    scenario_with(ONE_NODE, without_sweeps, async |site| {
        site.create(ONE_NODE).await;
        site.offload(9, 8).await;
        site.restart().await;
        site.offset(LATEST).await;
        let began = rt::now();
        let response = site
            .client
            .fetch_once(0, 19, REMOTE_WAIT_MS, 1)
            .await
            .unwrap();
        assert!(!response.records.is_empty());
        // The manifest, a page, an index and a block. Read-ahead and the new leader's sweep make further requests meanwhile.
        let waited = rt::now() - began;
        println!("cold seek with read_committed: {waited:?}");
        assert!(waited.as_millis() as u64 / REQUEST_MS <= 4);
    });
}

#[test]
fn one_consumer_reads_100_mib_per_second() {
    scenario_with(ONE_NODE, at_full_size, async |site| {
        offload_mib(site, 96).await;
        let began = rt::now();
        read_log(&mut site.client, 0).await.unwrap();
        let rate = 96.0 / (rt::now() - began).as_secs_f64();
        println!(
            "one consumer: {rate:.0} MiB/s, {} requests for 96 MiB",
            partition_requests(site).len()
        );
        assert!(rate >= 100.0);
    });
}

#[test]
fn two_hundred_consumers_all_progress() {
    scenario_with(ONE_NODE, at_full_size, async |site| {
        offload_mib(site, 104).await;
        let began = rt::now();
        let consume = async move |first: i64| {
            let (mut client, mut next) = (Client::default(), first);
            until("a consumer has read 2 MiB", async || {
                let batches =
                    bucket::batches(client.fetch(0, next).await.unwrap_or_default().into());
                next = bucket::offsets(&batches).map_or(next, |offsets| offsets.end);
                next >= first + 8
            })
            .await;
        };
        rt::join_all(
            (0..200).map(|number| rt::spawn_joined(Class::Background, consume(2 * number))),
        )
        .await;
        let requests = partition_requests(site).len();
        println!(
            "200 consumers of 2 MiB each: {:?}, {requests} requests",
            rt::now() - began
        );
        assert!(requests <= 1_000, "blocks are evicted before they are read");
    });
}

/// Scaled by 1/64: a block has 16 KiB, and a batch stands for 256 KiB.
#[test]
fn a_gib_takes_135_writes() {
    let prepare = |site: &mut Site| {
        without_sweeps(site);
        site.tier.block_bytes = MIB / 64;
        site.tier.interval = Duration::from_secs(40);
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("internal.segment.bytes", "16777216"),
            ("local.retention.bytes", "-2"),
        ])
        .await;
        site.produce(1).await;
        site.await_upload().await;
        site.store.take_requests();
        for _ in 0..4096 {
            site.append(batch(&[rt::wall_ms()], 4_024)).await;
        }
        site.await_upload().await;
        let writes = partition_requests(site)
            .iter()
            .filter(|request| request.method == Method::Put)
            .count();
        println!("writes per GiB: {writes}");
        assert!(writes <= 135);
    });
}

#[test]
fn idle_partition_costs_only_its_sweep() {
    scenario_with(
        ONE_NODE,
        |site| site.tier.sweep_interval = Duration::from_secs(60),
        async |site| {
            site.create(ONE_NODE).await;
            site.offload(1, 2).await;
            sleep_ms(5_000).await;
            site.store.take_requests();
            sleep_ms(120_000).await;
            let (partition, other): (Vec<_>, Vec<_>) = site
                .store
                .take_requests()
                .into_iter()
                .partition(|request| request.key.starts_with("topics/"));
            println!(
                "idle for 2 sweeps and 240 intervals: {} requests of the partition, {} of the cluster",
                partition.len(),
                other.len()
            );
            assert!(partition.len() <= 4, "{partition:#?}");
        },
    );
}

#[test]
fn thousand_partitions_are_restored_within_a_minute() {
    const PARTITIONS: i32 = 1_000;
    scenario_with(ONE_NODE, without_sweeps, async |old| {
        old.create_partitions(&[ONE_NODE; PARTITIONS as usize])
            .await;
        for index in 0..PARTITIONS {
            old.client.produce(index, (7, 0)).await;
        }
        for directory in bucket::directories(&old.cluster, TOPIC) {
            until("the record is uploaded", async || {
                old.tier.ledger().offsets(&directory).end == 1
            })
            .await;
        }
        old.cluster.remove(NodeId(1));
        let mut new = old.successor(&[NodeId(4)]).await;
        let began = rt::now();
        let restore = new.restore();
        until("the status shows the progress", async || {
            let progress = checks::status(&new.cluster)
                .await
                .restore
                .unwrap_or_default();
            progress.partitions == PARTITIONS as u64
                && (1..progress.partitions).contains(&progress.checked)
        })
        .await;
        assert_eq!(restore.await.unwrap().records, PARTITIONS as u64);
        assert_eq!(checks::status(&new.cluster).await.restore, None);
        for index in 0..PARTITIONS {
            until("the partition serves", async || {
                new.client.latest(index).await == Some(1)
            })
            .await;
        }
        println!("restore of 1,000 partitions: {:?}", rt::now() - began);
        assert!(rt::now() - began < Duration::from_secs(60));
    });
}

fn billed_writes(site: &Site) -> usize {
    let is_billed = |request: &&Request| matches!(request.method, Method::Put | Method::List);
    partition_requests(site).iter().filter(is_billed).count()
}

/// Returns the billed writes for each upload interval, after a warm-up.
async fn trickle(site: &mut Site, age_ms: i64) -> f64 {
    const INTERVALS: u64 = 64;
    for step in 0..4 * (16 + INTERVALS) {
        if step == 4 * 16 {
            site.store.take_requests();
        }
        site.append(batch(&[rt::wall_ms() - age_ms], 8)).await;
        rt::sleep(site.tier.interval / 4).await;
    }
    billed_writes(site) as f64 / INTERVALS as f64
}

fn with_long_interval(site: &mut Site) {
    without_sweeps(site);
    site.tier.interval = Duration::from_secs(8);
    site.tier.page_extents = 256;
}

#[test]
fn old_timestamps_cost_no_more_writes() {
    for copy_lag_ms in ["0", "60000"] {
        scenario_with(ONE_NODE, with_long_interval, async |site| {
            site.create(ONE_NODE).await;
            site.set(&[
                ("internal.segment.bytes", "1000000"),
                ("local.retention.bytes", "-2"),
                ("local.retention.ms", "3600000"),
                ("remote.copy.lag.ms", copy_lag_ms),
                ("remote.copy.lag.bytes", "-1"),
            ])
            .await;
            let writes = trickle(site, 7_200_000).await;
            assert!(
                (2.0..=3.3).contains(&writes),
                "{writes} with a copy lag of {copy_lag_ms}"
            );
        });
    }
}

#[test]
fn retention_costs_no_more_writes() {
    scenario_with(ONE_NODE, with_long_interval, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("internal.segment.bytes", "1000000"),
            ("local.retention.bytes", "-2"),
            ("retention.ms", "60000"),
        ])
        .await;
        let writes = trickle(site, 0).await;
        assert!((2.0..=3.1).contains(&writes), "{writes}");
        assert!(site.remote().start > 200);
        sleep_ms(60_000).await;
        until("an idle partition is emptied", async || {
            site.remote().is_empty()
        })
        .await;
        until("its objects are deleted", async || {
            site.keys(".index").is_empty()
        })
        .await;
    });
}

#[test]
fn parts_are_uploaded_as_they_fill_and_committed_together() {
    let prepare = |site: &mut Site| {
        without_sweeps(site);
        site.tier.interval = Duration::from_secs(60);
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[("internal.segment.bytes", "1000000")]).await;
        sleep_ms(3_000).await;
        site.store.take_requests();
        // Three batches fill a part.
        for round in 1..=5 {
            site.produce(6).await;
            sleep_ms(3_000).await;
            assert_eq!(
                site.keys("")
                    .iter()
                    .filter(|key| key.ends_with(char::is_numeric))
                    .count(),
                2 * round - 1
            );
        }
        assert!(site.remote().is_empty());
        site.await_upload().await;
        assert_eq!(
            billed_writes(site),
            10 + 2,
            "the parts, the index and the manifest"
        );
        site.assert_log(0..30).await;
    });
}

#[test]
fn paced_consumer_downloads_each_byte_once() {
    // The cache has room for seven blocks.
    for partitions in [4, 6, 12] {
        scenario_with(ONE_NODE, at_full_size, async |site| {
            site.create_partitions(&vec![ONE_NODE; partitions]).await;
            site.set(&[("internal.segment.bytes", "1048576")]).await;
            let batches = 4 * 48 / partitions as i64;
            for index in 0..partitions as i32 {
                for _ in 0..batches + 4 {
                    let batch = batch(&[rt::wall_ms()], MIB / 4 - 100).build().unwrap();
                    site.client
                        .append_batch(index, batch, -1)
                        .await
                        .unwrap()
                        .unwrap();
                }
                until("records leave the disk", async || {
                    site.client.list_offset(index, EARLIEST_LOCAL).await >= Some(batches)
                })
                .await;
            }
            site.store.take_traffic();
            let mut offsets = vec![0; partitions];
            while offsets.iter().any(|offset| *offset < batches) {
                let before: i64 = offsets.iter().sum();
                let fetched = fetch_partitions(&offsets, MIB as i32).await;
                for (offset, records) in offsets.iter_mut().zip(fetched) {
                    *offset = bucket::offsets(&bucket::batches(records))
                        .map_or(*offset, |found| found.end);
                }
                // 1 MiB/s.
                sleep_ms(250 * (offsets.iter().sum::<i64>() - before) as u64).await;
            }
            let ratio = site.store.take_traffic().sent as f64 / (48 * MIB) as f64;
            assert!(ratio <= 1.15, "{ratio} with {partitions} partitions");
        });
    }
}

#[test]
fn small_extents_are_read_concurrently() {
    let prepare = |site: &mut Site| {
        without_sweeps(site);
        site.tier.page_extents = 256;
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        for _ in 0..100 {
            site.append(batch(&[rt::wall_ms()], 8)).await;
            site.await_upload().await;
        }
        site.offload(1, 2).await;
        let began = rt::now();
        site.assert_log(0..102).await;
        let round_trips = (rt::now() - began).as_millis() as u64 / REQUEST_MS;
        assert!(round_trips <= 30, "{round_trips}");
    });
}

#[test]
fn busy_partition_with_a_short_local_retention_obeys_the_interval() {
    scenario_with(ONE_NODE, with_long_interval, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("internal.segment.bytes", "1000000"),
            ("local.retention.bytes", "-2"),
            ("local.retention.ms", "40"),
            ("segment.ms", "50"),
        ])
        .await;
        let end = rt::now() + 3 * site.tier.interval;
        site.store.take_requests();
        while rt::now() < end {
            site.append(batch(&[rt::wall_ms()], 8)).await;
            sleep_ms(20).await;
        }
        let mut swaps = partition_requests(site);
        swaps.retain(|request| request.method == Method::Put && request.key.ends_with("manifest"));
        assert!((2..=16).contains(&swaps.len()), "{}", swaps.len());
    });
}

#[test]
fn consumers_in_turn_share_downloads_through_the_read_cache() {
    let prepare = |site: &mut Site| {
        at_full_size(site);
        site.cluster =
            (site.cluster.clone()).with_adjusted_config(|config| config.memory_bytes = 1 << 30);
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        // More than the 28 MiB that downloads may take.
        offload_mib(site, 48).await;
        site.restart().await;
        site.store.take_traffic();
        for _ in 0..3 {
            read_log(&mut site.client, 0).await.unwrap();
        }
        let sent = site.store.take_traffic().sent;
        assert!((46 * MIB..52 * MIB).contains(&sent), "{sent}");
    });
}

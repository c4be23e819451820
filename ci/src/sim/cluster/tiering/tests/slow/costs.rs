//! Request counts and speeds in virtual time, at 30 ms per request and unlimited bandwidth. `--nocapture` shows the figures.

use crate::sim::cluster::client::{Client, REMOTE_WAIT_MS, TOPIC};
use crate::sim::cluster::rules::scenario::sleep_ms;
use crate::sim::cluster::tiering::bucket;
use crate::sim::cluster::tiering::requests::{read_log, LATEST};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Method, Request};
use millrace_engine::rt::{self, Class};
use std::time::Duration;

const MIB: usize = 1 << 20;

fn without_sweeps(site: &mut Site) {
    site.tier.sweep_interval = Duration::from_secs(24 * 3600);
}

fn partition_requests(site: &Site) -> Vec<Request> {
    let mut requests = site.store.take_requests();
    requests.retain(|request| request.key.starts_with("topics/"));
    requests
}

/// Blocks of the default size, and `--memory 256MiB` for two shards.
fn at_full_size(site: &mut Site) {
    without_sweeps(site);
    site.tier.block_bytes = MIB;
    site.tier.interval = Duration::from_secs(5);
    site.cluster = site
        .cluster
        .clone()
        .with_adjusted_config(|config| config.memory_bytes = 256 << 20);
}

/// Four batches make a MiB.
async fn offload_mib(site: &mut Site, mib: i64) {
    site.create(&[1]).await;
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
        site.create(&[1]).await;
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
        site.create(&[1]).await;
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
            site.create(&[1]).await;
            site.offload(1, 2).await;
            sleep_ms(5_000).await;
            site.store.take_requests();
            sleep_ms(120_000).await;
            let (partition, other): (Vec<_>, Vec<_>) = site
                .store
                .take_requests()
                .into_iter()
                .partition(|request| request.key.starts_with("topics/"));
            println!("idle for 2 sweeps and 240 intervals: {} requests of the partition, {} of the cluster", partition.len(), other.len());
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
        old.cluster.remove(1);
        let mut new = old.successor(&[4]).await;
        let began = rt::now();
        assert_eq!(new.restore().await.unwrap().records, PARTITIONS as u64);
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

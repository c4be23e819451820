//! Fetches and lookups in the bucket.

use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::rules::scenario::{call, sleep_ms};
use crate::sim::cluster::share_group::ShareMember;
use crate::sim::cluster::tiering::requests::{EARLIEST_LOCAL, LATEST};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::Fault;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use std::time::Duration;

const MAX_TIMESTAMP: i64 = -3;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Removes, corrupts and replaces the oldest object of a kind, and puts it back each time.
fn check_lost_object(suffix: &str) {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(7, 1).await;
        for damage in ["missing", "flipped", "truncated", "misplaced"] {
            site.cluster.stop(NodeId(1)).await.unwrap();
            sleep_ms(100).await;
            let objects = site.store.objects();
            let mut of_kind = objects.iter().filter(|(key, _)| key.ends_with(suffix));
            let (key, content) = of_kind.next().unwrap();
            let mut flipped = content.to_vec();
            flipped[content.len() / 2] ^= 1;
            site.store.tamper(
                key,
                match damage {
                    "missing" => None,
                    "flipped" => Some(flipped.into()),
                    "truncated" => Some(content.slice(..content.len() / 2)),
                    _ => Some(
                        of_kind
                            .next()
                            .map_or(&objects["cluster"], |(_, other)| other)
                            .clone(),
                    ),
                },
            );
            site.start().await;
            site.offset(LATEST).await;
            until("the fetch fails", async || {
                let result = site.fetch(0).await;
                assert!(
                    result.is_none_or(|result| result == Err(ErrorCode::KafkaStorageError as i16)),
                    "{damage}: {result:?}"
                );
                result.is_some()
            })
            .await;
            site.await_problem().await;
            assert_mentions(&site.verify().await, key);
            // A sweep must not take what the object refers to for orphans.
            rt::sleep(2 * site.tier.sweep_interval).await;
            site.store.tamper(key, Some(content.clone()));
            site.assert_log(0..7).await;
        }
        site.produce(1).await;
        site.assert_settles(0..8).await;
    });
}

#[test]
fn lost_part_is_a_storage_error() {
    check_lost_object(".0");
}

#[test]
fn lost_index_is_a_storage_error() {
    check_lost_object(".index");
}

#[test]
fn lookups_by_time_cover_both_tiers() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        let batches = [
            [10, 30, 20],
            [5, 5, 5],
            [40, 90, 50],
            [60, 60, 35],
            [70, 80, 75],
            [1, 2, 3],
            [85, 65, 4],
        ];
        let base = rt::wall_ms() - 1_000;
        let batches = batches.map(|batch| batch.map(|ms| base + ms));
        for timestamps in &batches {
            site.append(batch(timestamps, 1_000)).await;
            site.await_upload().await;
        }
        site.await_local_start(18).await;
        site.restart().await;
        assert_eq!(site.offset(LATEST_TIERED).await, 20);
        assert_eq!(site.offset(EARLIEST_PENDING_UPLOAD).await, 21);
        for start in [0, 2, 9, 14] {
            site.delete_records(start).await;
            let records = || (0..).zip(batches.concat()).skip(start as usize);
            for wanted in (base..base + 100).step_by(5) {
                let expected = records()
                    .find(|(_, ms)| *ms >= wanted)
                    .map_or(-1, |(offset, _)| offset);
                assert_eq!(
                    site.offset(wanted).await,
                    expected,
                    "{} from {start}",
                    wanted - base
                );
            }
            let newest = records().max_by_key(|(_, ms)| *ms).unwrap().0;
            assert_eq!(site.offset(MAX_TIMESTAMP).await, newest, "from {start}");
        }
    });
}

/// Which partitions have records.
async fn fetch_all(offsets: [i64; 3]) -> Vec<bool> {
    let fetched = fetch_partitions(&offsets, 4_000).await;
    fetched.iter().map(|records| !records.is_empty()).collect()
}

#[test]
fn fetch_serves_all_remote_partitions_and_delays_no_local_one() {
    scenario(ONE_NODE, async |site| {
        site.create_partitions(&[ONE_NODE; 3]).await;
        site.client.value_bytes = VALUE_BYTES;
        for index in 0..3 {
            for sequence in 0..3 {
                site.client.produce(index, (7, sequence)).await;
            }
            until("records leave the disk", async || {
                site.client.list_offset(index, EARLIEST_LOCAL).await >= Some(2)
            })
            .await;
        }
        // The first download ends the wait, and the others are concurrent. Some may need a page that is not cached.
        assert!(fetch_all([0; 3]).await.contains(&true));
        sleep_ms(REQUEST_MS + 5).await;
        assert_eq!(fetch_all([0; 3]).await, [true; 3]);

        site.store.set_script(|_| Some(Fault::Hung));
        site.restart().await;
        site.client.produce(2, (7, 3)).await;
        let began = rt::now();
        assert_eq!(fetch_all([0, 0, 3]).await, [false, false, true]);
        assert!(rt::now() - began < Duration::from_millis(20));
    });
}

#[test]
fn share_group_starts_in_the_bucket() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(2, 10).await;
        ShareMember::join(&site.cluster)
            .await
            .finish(1)
            .await
            .unwrap();
    });
}

#[test]
fn batch_larger_than_the_memory_for_tiering_is_uploaded_and_read() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.set(&[
            ("internal.segment.bytes", "3000000"),
            ("max.message.bytes", "3000000"),
        ])
        .await;
        for _ in 0..3 {
            site.append(batch(&[rt::wall_ms()], 2_500_000)).await;
        }
        site.await_local_start(2).await;
        site.assert_settles(0..3).await;
    });
}

#[test]
fn hung_read_is_sent_again() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(1, 4).await;
        let mut fault = Some(Fault::Hung);
        site.store
            .set_script(move |request| fault.take_if(|_| request.key.ends_with(".0")));
        let began = rt::now();
        site.assert_log(0..4).await;
        assert!((2..5).contains(&(rt::now() - began).as_secs()));
    });
}

#[test]
fn time_lookups_of_different_topic_entries_are_concurrent() {
    const PARTITIONS: i32 = 20;
    scenario(ONE_NODE, async |site| {
        site.create_partitions(&[ONE_NODE; PARTITIONS as usize])
            .await;
        site.client.value_bytes = VALUE_BYTES;
        for index in 0..PARTITIONS {
            for sequence in 0..2 {
                site.client.produce(index, (7, sequence)).await;
            }
        }
        for index in 0..PARTITIONS {
            until("records leave the disk", async || {
                site.client.list_offset(index, EARLIEST_LOCAL).await >= Some(1)
            })
            .await;
        }
        let entry = |partition_index| ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![ListOffsetsPartition {
                partition_index,
                timestamp: 0,
                ..Default::default()
            }],
        };
        let request = ListOffsetsRequest {
            topics: (0..PARTITIONS).map(entry).collect(),
            ..Default::default()
        };
        let began = rt::now();
        let response = call(NodeId(1), &request, 4).await;
        assert!((rt::now() - began).as_millis() as u64 / REQUEST_MS <= 8);
        for (index, topic) in (0..).zip(response.topics) {
            let found = &topic.partitions[0];
            assert_eq!(
                (found.partition_index, found.error_code, found.offset),
                (index, 0, 0)
            );
        }
    });
}

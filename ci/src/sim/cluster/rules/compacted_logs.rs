//! Scenarios in which a follower replicates a log with the gaps that compaction leaves.

use super::copies::{configure, produce_keys_of_size};
use super::scenario::*;
use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::SMALL_JOURNAL;

const KEYS: u8 = 100;

/// While the journal is full, writeback can end at a gap whose next batch is not durable yet.
#[test]
fn follower_that_catches_up_writes_back_up_to_a_gap() {
    simulate(async |cluster| {
        let cluster = &cluster
            .clone()
            .with_settings(&[("log.cleaner.backoff.ms", "1000")])
            .with_adjusted_config(|config| config.small = Some(SMALL_JOURNAL));
        let [_, leader, follower] = start(cluster).await;
        let mut client = create(cluster, &[&[leader, follower]], 1).await;
        cluster.stop(follower).await.unwrap();
        configure(cluster, leader, "internal.segment.bytes", "1000000").await;
        // Compaction removes every second batch.
        let keys = (1..=KEYS).flat_map(|key| [key, 0]);
        produce_keys_of_size(&mut client, keys, 100_000).await;
        configure(cluster, leader, "cleanup.policy", "compact").await;
        sleep_ms(5_000).await;

        cluster.start_all().await.unwrap();
        assert!(
            cluster
                .until(|| cluster.is_fully_replicated(TOPIC, 0))
                .await
        );
        let end = cluster.durable_end(follower, TOPIC, 0);
        assert_eq!(end, Some(1 + 2 * i64::from(KEYS)));
    });
}

//! Tests of what a supervisor sees: readiness, and the wait for the stop permit after SIGTERM.

use super::operator_tests::{fill_disk, free_disk};
use super::rules::scenario::{create, simulate, sleep_ms, start};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use std::pin::pin;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn node_serves_until_an_offline_node_is_back() {
    simulate(async |cluster| {
        let [a, stopping, offline] = start(cluster).await;
        let mut client = create(cluster, &[&[stopping, a, offline]], 2).await;
        cluster.kill(offline, CrashPolicy::Process);
        sleep_ms(4_000).await;
        let mut waiting = pin!(cluster.await_stop_permit(stopping, DAY));
        let early = rt::timeout(Duration::from_secs(90), waiting.as_mut()).await;
        assert_eq!(early, None);
        client.produce(0, (1, 1)).await;
        cluster.start_all().await.unwrap();
        assert!(waiting.await < Duration::from_secs(120));
        let permit = cluster.newest_image().operations.stop_permit;
        assert_eq!(permit.map(|permit| permit.node), Some(stopping));
    });
}

#[test]
fn nodes_stop_without_a_permit_if_all_are_stopping() {
    simulate(async |cluster| {
        let [a, b, first] = start(cluster).await;
        create(cluster, &[&[a, b, first]], 2).await;
        cluster.stop(first).await.unwrap();
        sleep_ms(4_000).await;
        let timeout = Duration::from_secs(100);
        let waits = [a, b]
            .into_iter()
            .map(|node| cluster.await_stop_permit(node, timeout));
        for waited in rt::join_all(waits).await {
            assert!((60..70).contains(&waited.as_secs()), "{waited:?}");
        }
    });
}

#[test]
fn stopping_nodes_wait_for_a_slow_restart() {
    simulate(async |cluster| {
        let [a, b, first] = start(cluster).await;
        create(cluster, &[&[a, b, first]], 2).await;
        cluster.await_stop_permit(first, DAY).await;
        cluster.stop(first).await.unwrap();
        let timeout = Duration::from_secs(100);
        let waits = [a, b]
            .into_iter()
            .map(|node| cluster.await_stop_permit(node, timeout));
        for waited in rt::join_all(waits).await {
            assert!(waited >= timeout, "{waited:?}");
        }
    });
}

#[test]
fn full_node_may_stop_beside_other_full_nodes() {
    simulate(async |cluster| {
        let [a, b, first] = start(cluster).await;
        let mut client = create(cluster, &[&[a, b, first]], 2).await;
        fill_disk(cluster, first).await;
        client.produce(0, (2, 0)).await;
        fill_disk(cluster, b).await;
        let timeout = Duration::from_secs(10);
        assert!(cluster.await_stop_permit(a, timeout).await >= timeout);
        assert!(cluster.await_stop_permit(first, timeout).await < timeout);
    });
}

#[test]
fn full_node_is_unready_unless_most_nodes_are_full() {
    simulate(async |cluster| {
        let [a, b, full] = start(cluster).await;
        let mut client = create(cluster, &[&[a, b, full]], 2).await;
        sleep_ms(2_000).await;
        assert!(cluster.is_ready(full).await);
        fill_disk(cluster, full).await;
        client.produce(0, (2, 0)).await;
        assert!(!cluster.is_ready(full).await);
        assert!(cluster.is_ready(a).await);
        fill_disk(cluster, b).await;
        assert!(cluster.is_ready(b).await);
        free_disk(cluster, b);
        free_disk(cluster, full);
        sleep_ms(5_000).await;
        assert!(cluster.is_ready(full).await);
    });
}

//! Tests that an idle cluster sleeps, and still reacts promptly.

use super::client::TOPIC;
use super::nodes::{Cluster, CONVERGENCE_TIMEOUT};
use super::rules::scenario::{create, partition, sleep_ms, start};
use millrace_engine::rt;
use millrace_engine::rt::sim::{CrashPolicy, Sim, SimConfig};
use std::time::Duration;

fn simulate(scenario: impl AsyncFn(&Cluster)) {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = Cluster::new(&sim);
    let ended =
        sim.block_on(async { rt::timeout(3 * CONVERGENCE_TIMEOUT, scenario(&cluster)).await });
    assert!(ended.is_some(), "the scenario hangs");
}

#[test]
fn follower_rejoins_an_idle_leader_without_waiting_for_a_lag_check() {
    simulate(async |cluster| {
        let [_, leader, follower] = start(cluster).await;
        create(cluster, &[&[leader, follower]], 1).await;
        // The restarts fall at different times between two lag checks.
        for idle_ms in [2_000, 2_250, 2_500, 2_750] {
            cluster.kill(follower, CrashPolicy::Process);
            assert!(cluster.until(|| partition(cluster).isr == [leader]).await);
            sleep_ms(idle_ms).await;
            cluster.start_all().await.unwrap();
            let started_at = rt::now();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            let took = rt::now() - started_at;
            assert!(took < Duration::from_millis(300), "rejoining took {took:?}");
        }
    });
}

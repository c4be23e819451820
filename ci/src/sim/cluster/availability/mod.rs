//! Simulation runs in which the broker's own safeguards must not cause an outage or lose a record.
//!
//! A run has default settings, three or five nodes, and up to hundreds of busy partitions. It begins without a fault, goes through
//! [`episodes`] of faults that come and go or hit every node, and ends with the loss of one node. See [`checks`] for the invariants.

mod checks;
mod episodes;
#[cfg(test)]
mod tests;
mod workload;

use super::client::{Client, TOPIC};
use super::nodes::{ADDRESSES, Cluster};
use super::simulation::ClusterOutcome;
use crate::sim::invariants::{Check, Violation, liveness};
use crate::sim::seeds::Rng;
use episodes::{Episode, sleep_ms};
use millrace_rt::sim::{Between, CrashPolicy, Sim, SimConfig};
use std::rc::Rc;
use std::time::Duration;
use workload::Workload;

/// Enough for the replicas to catch up after an episode, but not for a suspicion to expire.
const CATCH_UP_MS: u64 = 8_000;

#[derive(Debug)]
struct Plan {
    nodes: usize,
    partitions: i32,
    replicas: i16,
    episodes: Vec<Episode>,
}

/// Executes the availability run of a seed.
pub fn run(seed: u64) -> ClusterOutcome {
    let mut rng = Rng::new(!seed);
    let plan = Plan {
        nodes: rng.pick(&[3, 3, 5]),
        partitions: rng.pick(&[6, 6, 12, 12, 30, 300]),
        replicas: rng.pick(&[2, 3, 3, 3]),
        episodes: vec![rng.pick(&Episode::ALL), rng.pick(&Episode::ALL)],
    };
    run_plan(seed, &plan)
}

fn run_plan(seed: u64, plan: &Plan) -> ClusterOutcome {
    let (mut rng, us) = (Rng::new(seed), Duration::from_micros);
    let config = SimConfig {
        sync: Between(us(20), us(rng.pick(&[300, 8_000]))),
        polls_max: 100_000_000,
        ..SimConfig::default()
    };
    let sim = Sim::new(seed, config);
    let cluster = Cluster::of(&sim, &ADDRESSES[..plan.nodes]).sized_by(seed);
    let workload = Rc::new(Workload::default());
    let ended = sim.block_on(execute(&cluster, plan, &workload, &mut rng));
    for node in cluster.nodes() {
        cluster.kill(node, CrashPolicy::Process);
    }
    ClusterOutcome {
        violation: ended.err().map(|violation| Violation {
            message: format!("{}; {plan:?}", violation.message),
            ..violation
        }),
        acknowledged: workload.acknowledged(),
        crashes: 1,
        virtual_ms: sim.now().as_nanos() / 1_000_000,
        ..ClusterOutcome::default()
    }
}

async fn execute(cluster: &Cluster, plan: &Plan, workload: &Rc<Workload>, rng: &mut Rng) -> Check {
    cluster
        .start_all()
        .await
        .map_err(|why| Violation::new("a node starts", why))?;
    Client::default()
        .create_with(plan.partitions, plan.replicas, &[])
        .await;
    if !cluster.has_all_voters().await || !cluster.wait_for_full_isr(TOPIC).await {
        return Err(liveness::stuck("the cluster does not form"));
    }
    workload.start(cluster, plan.partitions);
    checks::during(
        cluster,
        checks::isrs_are_full,
        episodes::change_leaders(cluster),
    )
    .await?;

    let mut has_lost_links = false;
    for episode in &plan.episodes {
        tracing::info!(?episode, "an episode begins");
        has_lost_links |= *episode == Episode::FlappingLinks;
        // The controller fences a node without links, which is more than a suspicion.
        let check = |cluster: &Cluster| {
            if has_lost_links {
                Ok(())
            } else {
                checks::isrs_have_two_members(cluster)
            }
        };
        checks::during(cluster, check, episode.run(cluster, rng)).await?;
    }
    sleep_ms(CATCH_UP_MS).await;
    workload.stop().await;

    cluster.kill(rng.pick(&cluster.nodes()), CrashPolicy::Process);
    checks::partitions_have_leaders(cluster).await?;
    workload
        .check_records(plan.partitions, !has_lost_links)
        .await
}

//! Simulation runs in which nobody chooses a setting: one lost disk of three must lose nothing that `acks=all` acknowledged.
//!
//! Under load, the other two nodes fail in ways that push their replicas out of the ISR. The third then loses its disk.

use super::client::{Client, TOPIC};
use super::invariants::{self, Acknowledged};
use super::nodes::{Cluster, NODES, machine};
use super::permanent_faults::delay_disk;
use super::simulation::ClusterOutcome;
use crate::sim::invariants::{Check, Violation, liveness};
use crate::sim::seeds::Rng;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const PARTITIONS: i32 = 3;
const ROUNDS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    FullDisk,
    SlowDisk,
    Crash,
    Shutdown,
    /// To the node that is about to lose its disk.
    BrokenLink,
}

impl Fault {
    const ALL: [Fault; 5] = [
        Fault::FullDisk,
        Fault::SlowDisk,
        Fault::Crash,
        Fault::Shutdown,
        Fault::BrokenLink,
    ];

    async fn inject(self, cluster: &Cluster, node: NodeId, victim: NodeId) -> Check {
        tracing::info!(%node, fault = ?self, "run: injecting a fault");
        match self {
            Fault::FullDisk => {
                let disk = cluster.sim.disk_of(machine(node));
                disk.set_capacity(disk.used() + (16 << 20));
            }
            Fault::SlowDisk => delay_disk(cluster, node, Duration::from_secs(10)),
            Fault::Crash => cluster.kill(node, CrashPolicy::Process),
            Fault::Shutdown => {
                let stopped = cluster.stop(node).await;
                stopped.map_err(|why| Violation::new("a node stops", why))?;
            }
            Fault::BrokenLink => cluster.sim.net().partition(machine(node), machine(victim)),
        }
        Ok(())
    }
}

fn heal(cluster: &Cluster, node: NodeId, victim: NodeId) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.set_capacity(SimConfig::default().disk_bytes);
    delay_disk(cluster, node, Duration::ZERO);
    cluster.sim.net().heal(machine(node), machine(victim));
}

#[derive(Debug)]
struct Plan {
    /// The topic is created on a single node, which the others then join.
    grows: bool,
    /// For each round, the faults of the two nodes that keep their disks.
    faults: Vec<[Fault; 2]>,
    /// Only for the test that shows a loss.
    configs: &'static [(&'static str, u64)],
}

/// Executes the run of a seed.
pub fn run(seed: u64) -> ClusterOutcome {
    let mut rng = Rng::new(!seed);
    let mut draw_faults = || [(); 2].map(|()| rng.pick(&Fault::ALL));
    let plan = Plan {
        faults: Vec::from_iter((0..ROUNDS).map(|_| draw_faults())),
        grows: rng.one_in(2),
        configs: &[],
    };
    run_plan(seed, &plan)
}

fn run_plan(seed: u64, plan: &Plan) -> ClusterOutcome {
    let config = SimConfig {
        polls_max: 100_000_000,
        ..SimConfig::default()
    };
    let sim = Sim::new(seed, config);
    let cluster = Cluster::of(&sim, if plan.grows { &[] } else { &NODES }).sized_by(seed);
    if plan.grows {
        cluster.add(NODES[0], &[]);
    }
    let producer = Rc::new(Producer::default());
    let ended = sim.block_on(execute(&cluster, plan, &producer, &mut Rng::new(seed)));
    for node in cluster.nodes() {
        cluster.kill(node, CrashPolicy::Process);
    }
    ClusterOutcome {
        violation: ended.err().map(|violation| Violation {
            message: format!("{}; {plan:?}", violation.message),
            ..violation
        }),
        acknowledged: producer.acknowledged.borrow().len() as u64,
        crashes: plan.faults.len() as u64,
        virtual_ms: sim.now().as_nanos() / 1_000_000,
        ..ClusterOutcome::default()
    }
}

#[derive(Default)]
struct Producer {
    acknowledged: RefCell<Acknowledged>,
    is_paused: Cell<bool>,
}

impl Producer {
    /// Sends each batch once, under a producer ID of its own.
    async fn run(self: Rc<Self>) {
        let mut client = Client::default();
        for (id, index) in (1..).zip((0..PARTITIONS).cycle()) {
            rt::sleep(Duration::from_millis(60)).await;
            if !self.is_paused.get()
                && let Some(Ok(offset)) = client.append(index, (id, 0), -1).await
            {
                // An offset is acknowledged twice only after a loss, which the first batch then shows.
                let mut acknowledged = self.acknowledged.borrow_mut();
                acknowledged.entry((index, offset)).or_insert((id, 0));
            }
        }
    }
}

async fn start_all(cluster: &Cluster) -> Check {
    let started = cluster.start_all().await;
    started.map_err(|why| Violation::new("a node starts", why))
}

async fn await_three_copies(cluster: &Cluster) -> Check {
    let has_three = |index| {
        let partition = cluster.partition(TOPIC, index);
        partition.is_some_and(|p| {
            p.leader != NodeId::NONE && p.isr.len() == 3 && p.reassignment.is_none()
        })
    };
    let is_complete = || (0..PARTITIONS as usize).all(has_three);
    if cluster.until(is_complete).await && cluster.has_all_voters().await {
        return Ok(());
    }
    Err(liveness::stuck("a partition does not get three replicas"))
}

async fn execute(cluster: &Cluster, plan: &Plan, producer: &Rc<Producer>, rng: &mut Rng) -> Check {
    start_all(cluster).await?;
    let mut client = Client::default();
    client.create_with(PARTITIONS, -1, plan.configs).await;
    rt::spawn(Class::Background, producer.clone().run());
    rt::sleep(Duration::from_secs(1)).await;
    if plan.grows {
        for node in &NODES[1..] {
            cluster.add(*node, &NODES[..1]);
        }
        start_all(cluster).await?;
        // As the manual asks, for the later restarts.
        for node in NODES {
            cluster.add(node, &NODES);
        }
    }
    await_three_copies(cluster).await?;
    for faults in &plan.faults {
        let victim = rng.pick(&NODES);
        let others = NODES.into_iter().filter(|node| *node != victim);
        for (node, fault) in others.clone().zip(faults) {
            fault.inject(cluster, node, victim).await?;
            // The longest pause exceeds `replica.lag.time.max.ms`.
            rt::sleep(Duration::from_secs(rng.pick(&[5, 8, 40]))).await;
        }
        tracing::info!(node = %victim, "run: destroying a disk");
        cluster.kill(victim, CrashPolicy::Process);
        cluster.take_disk(victim);
        for node in others {
            heal(cluster, node, victim);
        }
        // The operator accepts a loss, so that the run shows it instead of an offline partition.
        start_all(&cluster.replacing_lost_disks()).await?;
        await_three_copies(cluster).await?;
        producer.is_paused.set(true);
        rt::sleep(Duration::from_secs(2)).await;
        for index in 0..PARTITIONS {
            let found = client.read(index).await?;
            invariants::survives(&producer.acknowledged.borrow(), index, &found)?;
        }
        producer.is_paused.set(false);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_full_disks(grows: bool, configs: &'static [(&'static str, u64)]) -> ClusterOutcome {
        let faults = vec![[Fault::FullDisk; 2]];
        run_plan(
            1,
            &Plan {
                grows,
                faults,
                configs,
            },
        )
    }

    #[test]
    fn grown_cluster_survives_a_lost_disk_beside_two_full_ones() {
        let outcome = with_full_disks(true, &[]);
        assert_eq!(outcome.violation.map(|violation| violation.message), None);
        assert!(outcome.acknowledged > 0);
    }

    #[test]
    fn detects_the_loss_with_min_isr_of_one() {
        let outcome = with_full_disks(false, &[("min.insync.replicas", 1)]);
        let message = outcome.violation.expect("records are lost").message;
        assert!(message.contains("was acknowledged at"), "{message}");
    }
}

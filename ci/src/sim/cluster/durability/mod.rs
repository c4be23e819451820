//! Simulation runs in which repair, recovery and rebalancing must not destroy a good copy.
//!
//! A run has three to six nodes and topics with random durability settings. Unlike the faults of other runs, its [`episodes`] may
//! exceed what a topic can survive. The [`ledger`] tracks which losses a fault, a setting or the operator accounts for, and [`copies`]
//! finds the records on the disks. Any other loss is a violation.

mod checks;
mod copies;
mod episodes;
mod ledger;
mod machines;
mod operator;
#[cfg(test)]
mod tests;
mod workload;

use super::nodes::{Cluster, SMALL_JOURNAL};
use super::simulation::ClusterOutcome;
use super::tiering::{self, Tier};
use crate::sim::invariants::{Check, Violation};
use crate::sim::seeds::Rng;
use crate::sim::write_through::WriteThroughMode;
use episodes::Episode;
use machines::Machines;
use millrace_engine::api::EngineConfig;
use millrace_meta::PartitionMeta;
use millrace_rt as rt;
use millrace_rt::sim::{Between, CrashPolicy, Sim, SimConfig};
use millrace_types::node_id::NodeId;
use std::rc::Rc;
use std::time::Duration;
use workload::{Topic, TopicSettings};

const EPISODES: usize = 3;
const TOPICS: [&str; 3] = ["a", "b", "c"];
const NODES_MIN: usize = 3;
const NODES_MAX: usize = 6;
const SETTINGS: &[(&str, &str)] = &[("log.cleaner.backoff.ms", "1000")];

/// The state of one run.
struct Run {
    cluster: Cluster,
    /// Independent of the simulator's generator, so that a seed keeps its settings and episodes when the engine changes.
    rng: Rng,
    topics: Vec<Rc<Topic>>,
    machines: Machines,
}

/// Executes the durability run of a seed.
pub fn run(seed: u64, tier: Option<Tier>) -> ClusterOutcome {
    let mut rng = Rng::new(!seed);
    run_episodes(
        seed,
        &[(); EPISODES].map(|()| rng.pick(&Episode::ALL)),
        tier,
    )
}

fn adjust_config(config: &mut EngineConfig) {
    config.small = Some(SMALL_JOURNAL);
    config.scrub_pause = Duration::from_secs(5);
}

fn run_episodes(seed: u64, episodes: &[Episode], tier: Option<Tier>) -> ClusterOutcome {
    let (mut rng, us) = (Rng::new(seed), Duration::from_micros);
    let write_through = WriteThroughMode::of(seed);
    let config = SimConfig {
        sync: Between(us(20), us(rng.pick(&[300, 300, 8_000]))),
        shares_flush: write_through.shares_flush(seed),
        polls_max: 100_000_000,
        ..SimConfig::default()
    };
    let sim = Sim::new(seed, config);
    let nodes = rng.between(NODES_MIN as u64, NODES_MAX as u64) as i32;
    let voters = if nodes >= 5 { rng.pick(&[3, 5]) } else { 3 };
    let founders: Vec<NodeId> = (1..=voters).map(NodeId).collect();
    let cluster = Cluster::of(&sim, &founders)
        .with_write_through(write_through)
        .with_tier(tier)
        .with_settings(SETTINGS)
        .with_adjusted_config(adjust_config);
    for observer in (voters + 1..=nodes).map(NodeId) {
        cluster.add(observer, &founders);
    }
    let topics = TOPICS.map(|name| Topic::new(name, TopicSettings::draw(&mut rng)));
    let mut run = Run {
        cluster: cluster.clone(),
        rng,
        topics: topics.map(Rc::new).into(),
        machines: Machines::default(),
    };
    let tiered = run.topics.iter().filter(|topic| !topic.settings.compact);
    let tiered: Vec<_> = tiered.map(|topic| topic.name).collect();
    let ended = sim.block_on(tiering::alongside(&cluster, &tiered, run.execute(episodes)));
    for node in cluster.nodes() {
        cluster.kill(node, CrashPolicy::Process);
    }
    ClusterOutcome {
        remote_batches: *ended.as_ref().unwrap_or(&0),
        violation: ended.err(),
        acknowledged: run.topics.iter().map(|t| t.acknowledged.get()).sum(),
        crashes: run.machines.crashes,
        write_through: cluster.write_through_counts.take(),
        virtual_ms: sim.now().as_nanos() / 1_000_000,
        ..ClusterOutcome::default()
    }
}

impl Run {
    async fn execute(&mut self, episodes: &[Episode]) -> Check {
        self.start_all().await?;
        for topic in &self.topics {
            topic.create(&self.cluster).await;
        }
        self.set_producing(true);
        self.pause(1_500, 2_500).await;
        self.check_served().await?;
        for (number, episode) in episodes.iter().enumerate() {
            let mut result = self.run_episode(*episode).await;
            if result.is_err() || number + 1 == episodes.len() || self.rng.one_in(4) {
                // A destroyed record is the worse violation, and often the cause of the other.
                result = self.check_copies().await.and(result);
            }
            result.map_err(|violation| Violation {
                message: format!("after {:?}: {}", &episodes[..=number], violation.message),
                ..violation
            })?;
        }
        Ok(())
    }

    fn set_producing(&self, is_producing: bool) {
        for topic in &self.topics {
            topic.is_producing.set(is_producing);
        }
    }

    fn partition(&self, topic: &Topic) -> PartitionMeta {
        let partition = self.cluster.partition(topic.name, 0);
        partition.expect("the topic exists, and a node runs")
    }

    fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for last in 1..items.len() {
            items.swap(last, self.rng.between(0, last as u64) as usize);
        }
        items
    }

    async fn pause(&mut self, ms_min: u64, ms_max: u64) {
        rt::sleep(Duration::from_millis(self.rng.between(ms_min, ms_max))).await;
    }
}

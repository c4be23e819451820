//! Simulation runs in which a cluster mirrors a model of another one, while both have faults.
//!
//! A run ends with a promotion or a failover, sometimes after a [`Disaster`]. Then local producers write, the faults go on, and
//! [`checks`] compares every partition with the source's history.

#[cfg(test)]
mod acl_tests;
mod checks;
#[cfg(test)]
mod completeness_tests;
mod faults;
mod log;
mod operator;
mod source;
#[cfg(test)]
mod tests;
mod workload;

use super::client::Client;
use super::nodes::{ADDRESSES, Cluster};
use super::simulation::ClusterOutcome;
use super::tiering::{self, Tier};
use crate::sim::invariants::{Check, Violation, liveness};
use crate::sim::seeds::Rng;
use crate::sim::write_through::WriteThroughMode;
use faults::{Disaster, sleep_ms};
use millrace_engine::mirror::status::{PromotionReport, TopicState};
use millrace_records::key_values::{self, KeyValue};
use millrace_records::{BatchHeader, control};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use operator::eventually;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use workload::{EVENTS, OUTPUT, PURGED, TOPICS, Workload};

/// Few partitions keep a run short, and ACLs follow only with authorization.
const SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "2"),
    ("log.cleaner.backoff.ms", "3000"),
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
];
const TIERED: [(&str, &str); 2] = [
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
];
/// The ID of the local producer, which the source does not use.
const LOCAL_PRODUCER: i64 = 1 << 45;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Promotion,
    Failover,
    Disaster(Disaster),
}

struct Run {
    cluster: Cluster,
    workload: Workload,
    crashes: Cell<u64>,
}

/// Executes the mirroring run of a seed.
pub fn run(seed: u64, tier: Option<Tier>) -> ClusterOutcome {
    let mut rng = Rng::new(!seed);
    let disaster = Ending::Disaster(rng.pick(&Disaster::ALL));
    run_to(
        seed,
        rng.pick(&[
            Ending::Promotion,
            Ending::Promotion,
            Ending::Failover,
            Ending::Failover,
            disaster,
        ]),
        tier,
    )
}

fn run_to(seed: u64, ending: Ending, tier: Option<Tier>) -> ClusterOutcome {
    let sim = Sim::new(
        seed,
        SimConfig {
            polls_max: 100_000_000,
            ..SimConfig::default()
        },
    );
    let (ended, run) = sim.block_on(async {
        let run = Run::new(seed, tier);
        let mut rng = Rng::new(seed);
        let execution = run.execute(ending, &mut rng);
        (
            tiering::alongside(&run.cluster, &[EVENTS, PURGED], execution).await,
            run,
        )
    });
    for node in run.cluster.nodes() {
        run.cluster.kill(node, CrashPolicy::Process);
    }
    let batches = run
        .workload
        .source
        .state()
        .logs()
        .map(|log| log.written.len() as u64)
        .sum();
    ClusterOutcome {
        remote_batches: *ended.as_ref().unwrap_or(&0),
        violation: ended.err().map(|violation| Violation {
            message: format!("{}; {ending:?}", violation.message),
            ..violation
        }),
        acknowledged: batches,
        crashes: run.crashes.get(),
        virtual_ms: sim.now().as_nanos() / 1_000_000,
        ..ClusterOutcome::default()
    }
}

impl Run {
    fn new(seed: u64, tier: Option<Tier>) -> Rc<Run> {
        let (workload, nodes) = (Workload::new(seed), if seed % 7 == 3 { 5 } else { 3 });
        let cluster = Cluster::of(&Sim::handle(), &ADDRESSES[..nodes])
            .sized_by(seed)
            .with_settings(SETTINGS)
            .with_write_through(WriteThroughMode::of(seed))
            .with_tier(tier)
            .with_mirror_source(Arc::new(workload.source.clone()));
        Rc::new(Run {
            cluster,
            workload,
            crashes: Cell::new(0),
        })
    }

    /// Starts the cluster and the source's clients.
    async fn start(self: &Rc<Self>) -> Check {
        self.cluster
            .start_all()
            .await
            .map_err(|why| Violation::new("a node starts", why))?;
        if !self.cluster.has_all_voters().await {
            return Err(liveness::stuck("the cluster does not form"));
        }
        let this = self.clone();
        rt::spawn(Class::Background, async move { this.workload.run().await });
        Ok(())
    }

    async fn execute(self: &Rc<Self>, ending: Ending, rng: &mut Rng) -> Check {
        self.start().await?;
        let mut spec = operator::spec();
        spec.topic_config.extend(
            TIERED
                .iter()
                .filter(|_| self.cluster.tier.is_some())
                .map(|(name, value)| (name.to_string(), value.to_string())),
        );
        eventually(async || operator::create(&self.cluster, &spec).await).await?;
        for _ in 0..rng.between(1, 3) {
            let (mut here, mut there) = (Rng::new(rng.draw()), Rng::new(rng.draw()));
            let this = self.clone();
            let at_source = rt::spawn_joined(Class::Background, async move {
                this.fault_at_source(&mut there).await
            });
            self.fault_here(&mut here).await?;
            at_source.await;
        }
        self.await_states(None).await?;
        if let Some(Ok(offset)) = Client::of(OUTPUT).append(0, (LOCAL_PRODUCER, 0), -1).await {
            return Err(Violation::new(
                "a mirror topic is read-only",
                format!("a producer has written at offset {offset}"),
            ));
        }
        let report = self.end(ending, rng).await?;
        self.check(&report, ending == Ending::Promotion, rng).await
    }

    /// Waits until every topic is mirroring, except that `stopped` has stopped.
    async fn await_states(&self, stopped: Option<&str>) -> Check {
        let reached = eventually(async || {
            let status = operator::status(&self.cluster).await?;
            let state = |topic: &str| status.topics.get(topic).map(|topic| topic.state);
            if let Some(topic) = TOPICS
                .into_iter()
                .find(|topic| Some(*topic) != stopped && state(topic) == Some(TopicState::Stopped))
            {
                return Ok(Err(Violation::new(
                    checks::STOPS_FOR_A_REASON,
                    format!("{topic} has stopped: {:?}", status.problems),
                )));
            }
            let expected = |topic| {
                Some(if Some(topic) == stopped {
                    TopicState::Stopped
                } else {
                    TopicState::Mirroring
                })
            };
            TOPICS
                .into_iter()
                .all(|topic| state(topic) == expected(topic))
                .then_some(Ok(()))
                .ok_or_else(|| format!("{status:?}"))
        });
        reached.await?
    }

    /// Waits until a partition has committed the records below `offset`.
    async fn await_offset(&self, topic: &'static str, index: i32, offset: i64) -> Check {
        let mut client = Client::of(topic);
        let end = async || {
            client
                .latest(index)
                .await
                .filter(|end| *end >= offset)
                .map(drop)
                .ok_or(format!("{topic}-{index} does not reach {offset}"))
        };
        eventually(end).await
    }

    async fn end(&self, ending: Ending, rng: &mut Rng) -> Result<PromotionReport, Violation> {
        let slow = rng.pick(&[OUTPUT, OUTPUT, TOPICS[0], TOPICS[2]]);
        match ending {
            Ending::Promotion => {
                self.stall(
                    slow,
                    rt::now() + Duration::from_millis(rng.pick(&[0, 8_000])),
                );
                sleep_ms(2_000).await;
                self.workload.stop();
                return eventually(async || {
                    operator::promote(&self.cluster, "promote", None).await
                })
                .await;
            }
            Ending::Failover => {
                self.stall(
                    slow,
                    rt::now() + Duration::from_millis(rng.pick(&[0, 20_000])),
                );
                sleep_ms(rng.between(6_000, 12_000)).await;
            }
            Ending::Disaster(disaster) => {
                self.strike(disaster, rng).await?;
                if let Err(violation) = self.await_states(Some(disaster.topic())).await {
                    return Err(Violation::new(
                        checks::STOPS_FOR_A_REASON,
                        violation.message,
                    ));
                }
            }
        }
        self.workload.is_running.set(false);
        self.workload.source.state().is_down.fill(true);
        eventually(async || operator::promote(&self.cluster, "failover", None).await).await
    }

    async fn check(&self, report: &PromotionReport, is_planned: bool, rng: &mut Rng) -> Check {
        let partitions = TOPICS
            .into_iter()
            .flat_map(|topic| (0..report.topics[topic].len()).map(move |index| (topic, index)));
        let partitions: Vec<(&'static str, usize)> = partitions.collect();
        if rng.one_in(2) {
            self.fault_here(rng).await?;
        }
        let mut written = BTreeMap::new();
        for (topic, index) in &partitions {
            // A compacted topic needs a key.
            let batch = key_values::build(&[local_record()], rt::wall_ms());
            let mut client = Client::of(topic);
            let append = async || {
                client
                    .append_batch(*index as i32, batch.clone(), -1)
                    .await
                    .and_then(Result::ok)
                    .ok_or(format!("{topic} takes no write"))
            };
            written.insert((*topic, *index), eventually(append).await?);
        }
        self.fault_here(rng).await?;
        let mut ends = BTreeMap::new();
        for (topic, index) in partitions {
            let (name, copy) = (
                format!("{topic}-{index}"),
                checks::read(topic, index).await?,
            );
            let mut state = self.workload.source.state();
            let (log, own) = (state.log(topic, index), written[&(topic, index)]);
            let is_local = |(header, bytes): &&(BatchHeader, Vec<u8>)| {
                is_local(header, bytes) && header.base_offset.0 >= log.highest_start.min(own)
            };
            let end = copy
                .batches
                .iter()
                .find(is_local)
                .map_or(own, |(header, _)| header.base_offset.0);
            if !copy
                .batches
                .iter()
                .any(|(header, _)| header.base_offset.0 == own && !header.has_producer())
            {
                return Err(Violation::new(
                    "an acknowledged write stays",
                    format!("{name} lacks the local batch at {own}"),
                ));
            }
            copy.check(&name, log, end)?;
            if is_planned && end != log.end {
                return Err(Violation::new(
                    checks::IS_COMPLETE,
                    format!("{name} ends at {end}, the source at {}", log.end),
                ));
            }
            ends.insert((topic, index), end);
        }
        self.check_job(&ends, is_planned).await
    }
}

fn local_record() -> KeyValue {
    KeyValue {
        key: vec![250].into(),
        value: Some(vec![0; 8].into()),
    }
}

/// Local batches have no producer, or are markers without a coordinator.
fn is_local(header: &BatchHeader, bytes: &[u8]) -> bool {
    !header.has_producer() || header.is_control() && control::coordinator_epoch(bytes) < 0
}

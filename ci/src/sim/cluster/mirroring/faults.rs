//! The faults of a mirroring run. The mirror must survive each without stopping, except for a [`Disaster`].

use super::Run;
use super::source::BROKERS;
use super::workload::{DELETE_RETENTION_MS, EVENTS, STATE, TOPICS};
use crate::sim::cluster::nodes::machine;
use crate::sim::invariants::{Check, Violation};
use crate::sim::seeds::Rng;
use millrace_rt::sim::CrashPolicy;
use millrace_rt::{self as rt, Mono};
use millrace_types::TopicId;
use std::time::Duration;

pub async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

/// A change at the source that a topic cannot follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disaster {
    /// An unclean election replaces records that were copied.
    Divergence,
    /// Retention deletes records before they are copied.
    Overtaken,
    /// Compaction removes tombstones before they are copied.
    MissedTombstones,
    Recreated,
}

impl Disaster {
    pub const ALL: [Disaster; 4] = [
        Disaster::Divergence,
        Disaster::Overtaken,
        Disaster::MissedTombstones,
        Disaster::Recreated,
    ];

    pub fn topic(self) -> &'static str {
        if self == Disaster::MissedTombstones {
            STATE
        } else {
            EVENTS
        }
    }
}

impl Run {
    pub fn stall(&self, topic: &str, until: Mono) {
        self.workload
            .source
            .state()
            .topics
            .get_mut(topic)
            .expect("the source has the topic")
            .stalled_until = until;
    }

    pub async fn fault_at_source(&self, rng: &mut Rng) {
        let (source, kind, broker) = (
            &self.workload.source,
            rng.below(5),
            rng.below(BROKERS as u64) as usize,
        );
        tracing::info!(kind, broker, "run: a fault at the source");
        match kind {
            0 => {
                for log in source.state().logs() {
                    (log.leader, log.epoch) = (rng.below(BROKERS as u64) as i32, log.epoch + 1);
                }
            }
            1 | 2 => {
                source.state().is_down[broker] = true;
                sleep_ms(rng.below(4_000)).await;
                let mut state = source.state();
                (state.is_down[broker], state.restarts[broker]) =
                    (false, state.restarts[broker] + 1);
                for log in state.logs().filter(|log| log.leader == broker as i32) {
                    (log.start, log.epoch) = (log.durable_start, log.epoch + 1);
                }
            }
            3 => self.stall(
                rng.pick(&TOPICS),
                rt::now() + Duration::from_millis(rng.below(5_000)),
            ),
            // The addresses lead to another cluster for a while.
            _ => {
                source
                    .state()
                    .restarts
                    .iter_mut()
                    .for_each(|restarts| *restarts += 1);
                source.state().cluster_id = "other".into();
                sleep_ms(rng.below(3_000)).await;
                source.state().cluster_id = "source".into();
            }
        }
        sleep_ms(rng.below(1_500)).await;
    }

    pub async fn fault_here(&self, rng: &mut Rng) -> Check {
        let (cluster, kind) = (&self.cluster, rng.below(8));
        let (node, other) = (rng.pick(&cluster.nodes()), rng.pick(&cluster.nodes()));
        tracing::info!(kind, %node, %other, "run: a fault begins");
        let is_replicated = || {
            let image = cluster.newest_image();
            image.topics().all(|topic| {
                topic
                    .partitions
                    .iter()
                    .all(|partition| partition.isr.len() == partition.replicas.len())
            })
        };
        let kill = |node, policy| {
            self.crashes.update(|count| count + 1);
            cluster.kill(node, policy);
        };
        match kind {
            0 => cluster
                .nodes()
                .into_iter()
                .for_each(|node| kill(node, rng.pick(&CrashPolicy::KINDS))),
            1 if node != other => {
                cluster.sim.net().partition(machine(node), machine(other));
                sleep_ms(rng.below(4_000)).await;
                cluster.sim.net().heal(machine(node), machine(other));
            }
            2 => {
                cluster.sim.freeze(machine(node));
                sleep_ms(rng.below(6_000)).await;
                cluster.sim.thaw(machine(node));
            }
            3 => {
                for topic in TOPICS {
                    cluster.move_leader(topic, 0).await;
                }
            }
            4 => cluster
                .stop(node)
                .await
                .map_err(|why| Violation::new("a node stops", why))?,
            5 if cluster.until(is_replicated).await => {
                kill(node, CrashPolicy::Process);
                cluster.take_disk(node);
            }
            _ => kill(node, rng.pick(&CrashPolicy::KINDS)),
        }
        sleep_ms(rng.below(2_000)).await;
        cluster
            .start_all()
            .await
            .map_err(|why| Violation::new("a node starts", why))?;
        sleep_ms(rng.below(1_500)).await;
        Ok(())
    }

    /// Returns once the topic has to stop.
    pub async fn strike(&self, disaster: Disaster, rng: &mut Rng) -> Check {
        tracing::info!(?disaster, "run: a disaster at the source");
        let source = &self.workload.source;
        let append = |topic, index, batches| {
            let mut rng = Rng::new(rt::random_u64());
            (0..batches).for_each(|_| {
                source
                    .state()
                    .log(topic, index)
                    .append(1, false, &self.workload.records(&mut rng))
            });
        };
        match disaster {
            Disaster::Divergence => {
                let from = source.state().log(EVENTS, 1).end;
                // Equal sizes, so that only the records differ.
                let rewrite = |batches| {
                    (0..batches).for_each(|_| {
                        source.state().log(EVENTS, 1).append(
                            1,
                            false,
                            &[(0, Some(rt::random_u64()))],
                        )
                    })
                };
                rewrite(3);
                self.await_offset(EVENTS, 1, from + 3).await?;
                let replaced = source.state().log(EVENTS, 1).end - from;
                source.state().log(EVENTS, 1).truncate(from);
                rewrite(rng.pick(&[0, replaced + 50]));
            }
            Disaster::Overtaken => {
                append(EVENTS, 1, 3);
                let end = source.state().log(EVENTS, 1).end;
                source.state().log(EVENTS, 1).delete_before(end);
            }
            Disaster::MissedTombstones => {
                source
                    .state()
                    .log(STATE, 0)
                    .append(1, false, &[(u8::MAX, Some(1))]);
                let end = source.state().log(STATE, 0).end;
                self.await_offset(STATE, 0, end).await?;
                self.stall(STATE, Mono::MAX);
                source
                    .state()
                    .log(STATE, 0)
                    .append(1, false, &[(u8::MAX, None)]);
                append(STATE, 0, 1);
                source.state().log(STATE, 0).compact(DELETE_RETENTION_MS);
                sleep_ms(DELETE_RETENTION_MS as u64).await;
                source.state().log(STATE, 0).compact(DELETE_RETENTION_MS);
                self.stall(STATE, rt::now());
            }
            Disaster::Recreated => {
                source
                    .state()
                    .topics
                    .get_mut(EVENTS)
                    .expect("the source has the topic")
                    .id = TopicId::from_random(1, rng.draw());
            }
        }
        Ok(())
    }
}

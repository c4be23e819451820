//! The clients of the simulated source.

use super::log::{Record, SourceLog};
use super::source::{BROKERS, SimSource, Topic};
use crate::sim::seeds::Rng;
use millrace_rt::{self as rt, Mono};
use millrace_types::TopicId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// Has retention. Partition 0 has transactions and is the job's input, partition 1 has none, and partition 2 stays empty.
pub const EVENTS: &str = "events";
pub const STATE: &str = "state";
/// Its consumer deletes what it has read, as in Kafka Streams.
pub const PURGED: &str = "purged";
/// The job writes one record for each offset that it commits.
pub const OUTPUT: &str = "output";
pub const TOPICS: [&str; 4] = [EVENTS, STATE, PURGED, OUTPUT];
pub const JOB: &str = crate::sim::cluster::client::GROUP;

pub const DELETE_RETENTION_MS: i64 = 90_000;

pub struct Workload {
    pub source: SimSource,
    pub is_running: Cell<bool>,
    /// The end of the output for each offset that the job has committed.
    pub job: RefCell<BTreeMap<i64, i64>>,
    rng: RefCell<Rng>,
    /// Grows, so that old keys are not written again.
    first_key: Cell<u8>,
    next_producer: Cell<i64>,
}

impl Workload {
    /// Fills a new source with some history.
    pub fn new(seed: u64) -> Workload {
        let (source, mut rng) = (SimSource::default(), Rng::new(seed));
        let mut state = source.state();
        state.cluster_id = "source".into();
        state.response_bytes_max = rng.pick(&[600, 20_000, 1 << 20]);
        let retention = format!("{DELETE_RETENTION_MS}");
        let topics = [
            (
                EVENTS,
                3,
                vec![("retention.ms", "604800000"), ("segment.ms", "2000")],
            ),
            (
                STATE,
                1,
                vec![
                    ("cleanup.policy", "compact"),
                    ("delete.retention.ms", &retention),
                    ("segment.ms", "4000"),
                ],
            ),
            (
                PURGED,
                1,
                vec![("retention.ms", "-1"), ("segment.ms", "4000")],
            ),
            (OUTPUT, 1, vec![("min.insync.replicas", "2")]),
        ];
        for (name, partitions, settings) in topics {
            let mut log = |_| {
                SourceLog::at(
                    rng.below(BROKERS as u64) as i32,
                    if name == STATE {
                        0
                    } else {
                        rng.pick(&[0, 0, 1, 700, 9_000_000_000])
                    },
                )
            };
            let logs = (0..partitions).map(&mut log).collect();
            let settings = settings
                .into_iter()
                .map(|(name, value)| (name, value.to_owned()))
                .collect();
            state.topics.insert(
                name,
                Topic {
                    id: TopicId::from_random(rng.draw() >> 1, rng.draw()),
                    settings,
                    logs,
                    stalled_until: Mono::default(),
                },
            );
        }
        drop(state);
        let history = rng.pick(&[0, 30, 300]);
        let workload = Workload {
            source,
            is_running: Cell::new(true),
            job: RefCell::default(),
            rng: RefCell::new(rng),
            first_key: Cell::new(0),
            next_producer: Cell::new(100),
        };
        (0..history).for_each(|_| workload.step());
        workload
    }

    pub async fn run(&self) {
        while self.is_running.get() {
            self.step();
            let pause = self.rng.borrow_mut().between(10, 200);
            rt::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Ends the open transactions, and the job.
    pub fn stop(&self) {
        self.is_running.set(false);
        let mut state = self.source.state();
        for log in state.logs() {
            Vec::from_iter(log.open.keys().copied())
                .into_iter()
                .for_each(|producer| log.end_transaction(producer, producer % 2 == 0));
        }
        state
            .groups
            .values_mut()
            .for_each(|group| group.has_members = false);
    }

    pub fn records(&self, rng: &mut Rng) -> Vec<Record> {
        (0..rng.between(1, 4))
            .map(|_| {
                (
                    self.first_key.get() + rng.below(8) as u8,
                    (!rng.one_in(4)).then(|| rng.draw()),
                )
            })
            .collect()
    }

    /// Transactional producers are short-lived, so nothing ends a transaction by accident.
    fn transact(&self, log: &mut SourceLog, rng: &mut Rng) {
        let open = Vec::from_iter(log.open.keys().copied());
        if open.is_empty() || open.len() < 2 && rng.one_in(2) {
            return log.append(
                self.next_producer.replace(self.next_producer.get() + 1),
                true,
                &self.records(rng),
            );
        }
        match rng.pick(&open) {
            producer if rng.one_in(3) => log.append(producer, true, &self.records(rng)),
            producer => log.end_transaction(producer, !rng.one_in(3)),
        }
    }

    fn step(&self) {
        let (state, rng) = (&mut *self.source.state(), &mut *self.rng.borrow_mut());
        match rng.below(40) {
            0..8 => self.transact(state.log(EVENTS, 0), rng),
            8..14 => state.log(EVENTS, 1).append(1, false, &self.records(rng)),
            14..21 => state.log(STATE, 0).append(1, false, &self.records(rng)),
            21..31 => self.transact(state.log(PURGED, 0), rng),
            31..36 => {
                let input = state.log(EVENTS, 0).last_stable();
                if self
                    .job
                    .borrow()
                    .last_key_value()
                    .is_some_and(|(last, _)| *last >= input)
                {
                    return;
                }
                state
                    .log(OUTPUT, 0)
                    .append(2, false, &[(0, Some(input as u64))]);
                self.job
                    .borrow_mut()
                    .insert(input, state.log(OUTPUT, 0).end);
                let group = state.groups.entry(JOB).or_default();
                group.has_members = true;
                group.offsets.insert((EVENTS, 0), input);
            }
            36 => state.log(STATE, 0).compact(DELETE_RETENTION_MS),
            37 => self.first_key.update(|key| (key + 1).min(240)),
            _ => {
                let log = state.log(PURGED, 0);
                log.delete_before(log.last_stable() - rng.below(3) as i64);
            }
        }
    }
}

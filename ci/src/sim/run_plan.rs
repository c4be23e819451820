//! The plan of a single-node simulation run: the settings and steps generated from a seed.
//!
//! Any subset of a plan's steps is also a valid plan, which makes shrinking possible.

use super::clients::admin::NewTopic;
use super::disks::plan::{DiskSettings, DiskStep};
use super::model::{FlushPolicy, Retention};
use super::seeds::Rng;
use super::write_through::{self, WriteThroughMode};
use millrace_rt::sim::{CrashPolicy, Unsynced};

/// One seed in this many begins with 8 to 10 shards.
const MANY_SHARDS_OF: u64 = 6;
/// Every other seed packs the state of producers above one of these sizes.
pub const UNPACKED_PRODUCER_BYTES: [Option<usize>; 4] = [None, Some(0), None, Some(2 << 10)];

/// The focus of a simulation run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunFlavor {
    /// Some of everything that must be survived.
    Mixed,
    /// More than the journal's ring holds, from many producers to many partitions.
    Pressure,
    /// A disk that fails, fills up or is slow.
    Faults,
    /// Data at rest is corrupted. The broker must detect that, but need not survive it.
    Corruption,
}

/// The broker's sizes and the simulated environment.
#[derive(Clone, Debug)]
pub struct RunSettings {
    pub flavor: RunFlavor,
    pub shards: usize,
    pub file_bytes: u64,
    pub files_max: usize,
    pub backlog_bytes: usize,
    pub cache_bytes: u64,
    pub unpacked_producer_bytes: Option<usize>,
    /// Files synced each by itself.
    pub file_syncs_max: usize,
    pub retention_check_ms: u64,
    /// Network writes that reset their connection, per million.
    pub reset_ppm: u32,
    /// Longest way of a packet.
    pub packet_us: u64,
    /// Whether some clients use SASL and are subject to ACLs.
    pub secured: bool,
    pub write_through: WriteThroughMode,
    pub erase_delay_ms: Option<u64>,
    /// Present in the runs of `--disks`.
    pub disks: Option<DiskSettings>,
}

/// How a producer sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SendMode {
    /// With sequences; repeats what has no answer.
    Idempotent,
    /// The same, and sends everything over a second connection at once, as a late retry would.
    Hedged,
    /// Without sequences and retries; the number is `acks`.
    Plain(i16),
}

/// The workload of one producer.
#[derive(Clone, Copy, Debug)]
pub struct ProducerWork {
    pub topic: u8,
    pub sending: SendMode,
    pub requests: u32,
    /// Requests under way at once.
    pub window: u32,
    /// Partitions in one request.
    pub parts: u32,
    pub records_max: u64,
    pub bytes_max: u64,
    /// Pause between windows, at most.
    pub pause_us: u64,
    /// Every codec, or none.
    pub compressed: bool,
    /// Connections sometimes end in the middle of a request.
    pub torn: bool,
}

/// The kind of file to corrupt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CorruptionTarget {
    Log,
    Sum,
    Index,
    Journal,
    Checkpoint,
    Manifest,
    Meta,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CorruptionKind {
    /// One bit is flipped.
    Bit,
    /// A block holds what it held at some earlier time.
    Stale,
    /// A block holds what belongs elsewhere in the file.
    Misdirected,
    /// The whole file is what it was at some earlier time: one that is replaced rather than written to.
    Old,
}

#[derive(Clone, Debug)]
pub enum Step {
    CreateTopic(NewTopic),
    DeleteTopic {
        topic: u8,
    },
    /// More partitions.
    GrowTopic {
        topic: u8,
        more: i32,
    },
    SetTopic {
        topic: u8,
        name: &'static str,
        value: i64,
    },
    Produce {
        producers: u32,
        work: ProducerWork,
    },
    Consume {
        topic: u8,
        readers: u32,
        polls: u32,
        bytes_max: i32,
        /// All partitions at once, in a fetch session.
        session: bool,
    },
    /// Offsets by time.
    LookUp {
        topic: u8,
        lookups: u32,
    },
    DeleteRecords {
        topic: u8,
        index: i32,
        percent: u64,
    },
    Wait {
        us: u64,
    },
    /// Faults end; everything under way is answered.
    Settle,
    Verify,
    JumpWall {
        ms: i64,
    },
    SlowDisk {
        extra_us: u64,
        lasting_us: u64,
    },
    FailDisk {
        reads: u32,
        writes: u32,
        syncs: u32,
    },
    FullDisk {
        spare_bytes: u64,
        lasting_us: u64,
    },
    /// Runs authenticated users, while an admin client changes users and ACLs.
    RunUsers {
        users: u32,
        times: u32,
        changes: u32,
    },
    CutConnections,
    /// Blocks traffic between clients and broker for a while. Connections stay open.
    PartitionNetwork {
        lasting_us: u64,
    },
    /// Saves the content of all files, as a source of stale blocks.
    SnapshotFiles,
    Crash {
        policy: CrashPolicy,
        shards: usize,
        /// Crashes during the recovery that follows, each after so many microseconds.
        again: Vec<u64>,
    },
    Stop {
        shards: usize,
    },
    /// Everything settles; then a crash must change nothing.
    Recheck {
        policy: CrashPolicy,
        shards: usize,
        again: Vec<u64>,
    },
    Disk(DiskStep),
    /// Waits for the clients to finish, then corrupts a file. The broker is down meanwhile unless `live`.
    Corrupt {
        target: CorruptionTarget,
        harm: CorruptionKind,
        choice: u64,
        live: bool,
        shards: usize,
    },
}

/// The settings and steps of a single-node simulation run.
pub struct RunPlan {
    pub seed: u64,
    pub settings: RunSettings,
    pub steps: Vec<Step>,
}

const TOPICS: u64 = 3;

/// One run in this many is secured, unless it corrupts data at rest: a stale file may hold stale ACLs.
const SECURED_ONE_IN: u64 = 5;
/// Gives the users their own random sequence, so that the rest of the plan does not depend on them.
const USERS_SEED: u64 = 0x7573_6572;

impl RunPlan {
    pub fn generate(seed: u64) -> RunPlan {
        let mut rng = Rng::new(seed);
        let flavor = match rng.below(20) {
            0..7 => RunFlavor::Mixed,
            7..13 => RunFlavor::Pressure,
            13..16 => RunFlavor::Faults,
            _ => RunFlavor::Corruption,
        };
        let file_bytes = rng.pick(&[128 << 10, 128 << 10, 256 << 10]);
        let settings = RunSettings {
            flavor,
            shards: rng.between(1, 3) as usize + usize::from(seed % MANY_SHARDS_OF == 2) * 7,
            file_bytes,
            files_max: rng.between(2, 4) as usize,
            backlog_bytes: rng.pick(&[32 << 10, 128 << 10, 512 << 10]),
            cache_bytes: rng.pick(&[0, 32 << 10, 256 << 10, 2 << 20]),
            unpacked_producer_bytes: UNPACKED_PRODUCER_BYTES[seed as usize % 4],
            file_syncs_max: 0,
            retention_check_ms: rng.pick(&[20, 200, 2_000]),
            reset_ppm: rng.pick(&[0, 0, 300, 3_000]),
            packet_us: rng.pick(&[100, 100, 100, 2_000, 15_000]),
            secured: seed % SECURED_ONE_IN == 1 && flavor != RunFlavor::Corruption,
            write_through: WriteThroughMode::of(seed),
            erase_delay_ms: super::write_through::erase_delay_ms(seed),
            disks: None,
        };
        let mut plan = RunPlan {
            seed,
            settings,
            steps: Vec::new(),
        };
        plan.fill(&mut rng);
        plan.settings.file_syncs_max = rng.pick(&[0, 1, 32, 32]);
        if plan.settings.write_through.is_frequent() {
            write_through::add_recycling(&mut plan);
        }
        if plan.settings.secured {
            plan.add_users(&mut Rng::new(seed ^ USERS_SEED));
        }
        plan
    }

    /// Has users log in all along.
    fn add_users(&mut self, rng: &mut Rng) {
        let mut at = 0;
        while at < self.steps.len() {
            let step = Step::RunUsers {
                users: rng.between(1, 3) as u32,
                times: rng.between(5, 25) as u32,
                changes: rng.between(2, 12) as u32,
            };
            self.steps.insert(at, step);
            at += rng.between(2, 8) as usize;
        }
    }

    fn fill(&mut self, rng: &mut Rng) {
        let topics = if self.settings.flavor == RunFlavor::Pressure {
            1
        } else {
            rng.between(1, TOPICS)
        };
        for topic in 0..topics {
            self.steps
                .push(create(rng, topic as u8, self.settings.flavor));
        }
        let rounds = rng.between(1, 4);
        for _ in 0..rounds {
            for _ in 0..rng.between(2, 6) {
                self.work(rng, topics);
                if self.settings.flavor == RunFlavor::Faults || rng.one_in(5) {
                    self.add_fault(rng);
                }
            }
            if self.settings.flavor == RunFlavor::Corruption || rng.one_in(3) {
                self.steps.push(Step::SnapshotFiles);
            }
            self.end_of_round(rng);
        }
        match self.settings.flavor {
            RunFlavor::Corruption => {
                let step = damage(rng);
                if matches!(
                    step,
                    Step::Corrupt {
                        target: CorruptionTarget::Journal,
                        ..
                    }
                ) {
                    // The startup's checkpoint would reveal the loss of any earlier record by itself.
                    let work = producing(rng, 0, false);
                    self.steps.push(Step::Produce { producers: 2, work });
                }
                self.steps.push(step);
            }
            RunFlavor::Mixed | RunFlavor::Pressure | RunFlavor::Faults => {
                self.steps.push(Step::Recheck {
                    policy: policy(rng),
                    shards: rng.between(1, 3) as usize,
                    again: again(rng),
                })
            }
        }
    }

    fn work(&mut self, rng: &mut Rng, topics: u64) {
        let topic = rng.below(topics) as u8;
        let pressure = self.settings.flavor == RunFlavor::Pressure;
        let step = match rng.below(20) {
            0..9 => {
                let producers = if pressure {
                    rng.between(4, 24)
                } else {
                    rng.between(1, 4)
                };
                Step::Produce {
                    producers: producers as u32,
                    work: producing(rng, topic, pressure),
                }
            }
            9..13 => Step::Consume {
                topic,
                readers: rng.between(1, 3) as u32,
                polls: rng.between(2, 12) as u32,
                bytes_max: rng.pick(&[1, 5_000, 60_000, 1 << 20]),
                session: rng.one_in(3),
            },
            13..15 => Step::DeleteRecords {
                topic,
                index: rng.below(4) as i32,
                percent: rng.pick(&[10, 50, 100, 100]),
            },
            15 => self.setting(rng, topic),
            16 if rng.one_in(2) => Step::GrowTopic {
                topic,
                more: rng.between(1, 3) as i32,
            },
            16 if !pressure => Step::DeleteTopic { topic },
            17 => create(rng, topic, self.settings.flavor),
            18 => Step::JumpWall {
                ms: rng.pick(&[-86_400_000, -3_000, 3_000, 86_400_000]),
            },
            _ => Step::LookUp {
                topic,
                lookups: rng.between(1, 8) as u32,
            },
        };
        self.steps.push(step);
        if rng.one_in(3) {
            self.steps.push(Step::Wait {
                us: rng.between(1, 30_000),
            });
        }
    }

    fn setting(&self, rng: &mut Rng, topic: u8) -> Step {
        let retains = self.settings.flavor == RunFlavor::Mixed;
        let (name, value) = match rng.below(4) {
            0 if retains => ("retention.bytes", rng.pick(&[-1, 30_000, 300_000])),
            1 if retains => ("retention.ms", rng.pick(&[-1, 400, 3_600_000])),
            _ => ("segment.ms", rng.pick(&[1, 30, 1_000])),
        };
        Step::SetTopic { topic, name, value }
    }

    fn add_fault(&mut self, rng: &mut Rng) {
        let step = match rng.below(9) {
            0..2 => Step::CutConnections,
            2..4 => Step::SlowDisk {
                extra_us: rng.pick(&[300, 3_000, 40_000]),
                lasting_us: rng.between(1_000, 300_000),
            },
            4..7 => {
                let kind = rng.below(3);
                let n = rng.between(1, 3) as u32;
                Step::FailDisk {
                    reads: if kind == 0 { n } else { 0 },
                    writes: if kind == 1 { n } else { 0 },
                    syncs: if kind == 2 { n } else { 0 },
                }
            }
            7 => Step::FullDisk {
                spare_bytes: rng.pick(&[0, 8 << 10, 200 << 10]),
                lasting_us: rng.between(1_000, 400_000),
            },
            _ => Step::PartitionNetwork {
                lasting_us: rng.pick(&[5_000, 80_000, 400_000]),
            },
        };
        self.steps.push(step);
    }

    fn end_of_round(&mut self, rng: &mut Rng) {
        if rng.one_in(4) {
            self.steps.push(Step::Settle);
            self.steps.push(Step::Verify);
        } else if rng.one_in(3) {
            // Late retries while a flush takes long, and then the power goes.
            self.steps.push(Step::SlowDisk {
                extra_us: rng.between(500, 20_000),
                lasting_us: 200_000,
            });
            self.steps.push(Step::Wait {
                us: rng.between(1, 20_000),
            });
            self.steps.push(Step::CutConnections);
            self.steps.push(Step::Wait {
                us: rng.between(1, 30_000),
            });
        } else {
            self.steps.push(Step::Wait {
                us: rng.between(1, 200_000),
            });
        }
        let shards = if rng.one_in(2) {
            self.settings.shards
        } else {
            rng.between(1, 3) as usize
        };
        if rng.one_in(6) {
            self.steps.push(Step::Stop { shards });
        } else {
            self.steps.push(Step::Crash {
                policy: policy(rng),
                shards,
                again: again(rng),
            });
        }
    }
}

fn create(rng: &mut Rng, topic: u8, flavor: RunFlavor) -> Step {
    let partitions = match flavor {
        RunFlavor::Pressure => rng.pick(&[4, 12, 24]),
        RunFlavor::Mixed | RunFlavor::Faults | RunFlavor::Corruption => rng.between(1, 4) as i32,
    };
    let rolls = rng.one_in(2);
    let retains = flavor == RunFlavor::Mixed && rng.one_in(3);
    let by = rng.below(3);
    let cached = flavor != RunFlavor::Corruption && rng.one_in(5);
    Step::CreateTopic(NewTopic {
        topic,
        partitions,
        segment_bytes: rng.pick(&[1 << 20, 1 << 20, 128 << 10]),
        segment_ms: rolls.then(|| rng.pick(&[1, 20, 300])),
        retention: Retention {
            ms: (retains && by != 0).then(|| rng.pick(&[1, 1_000, 3_600_000])),
            bytes: (retains && by != 1).then(|| rng.pick(&[1, 20_000, 200_000])),
        },
        caching: cached.then(|| FlushPolicy {
            messages: rng.pick(&[1, 5, 60, 100_000]),
            ms: rng.pick(&[0, 2, 15, 100]),
        }),
        stamped: rng.one_in(5),
    })
}

fn producing(rng: &mut Rng, topic: u8, pressure: bool) -> ProducerWork {
    let sending = match rng.below(10) {
        0..5 => SendMode::Idempotent,
        5..7 => SendMode::Hedged,
        7..9 => SendMode::Plain(rng.pick(&[-1, 1])),
        _ => SendMode::Plain(0),
    };
    ProducerWork {
        topic,
        sending,
        requests: rng.between(2, if pressure { 16 } else { 30 }) as u32,
        window: rng.between(1, 5) as u32,
        parts: if pressure {
            rng.between(1, 8)
        } else {
            rng.between(1, 3)
        } as u32,
        records_max: rng.between(1, 5),
        bytes_max: rng.pick(if pressure {
            &[300, 3_000, 9_000]
        } else {
            &[100, 3_000, 20_000, 60_000]
        }),
        pause_us: rng.pick(&[0, 0, 500, 5_000]),
        compressed: rng.one_in(4),
        torn: rng.one_in(6),
    }
}

pub(super) fn policy(rng: &mut Rng) -> CrashPolicy {
    let kept = CrashPolicy::Power {
        data: Unsynced::Kept,
        names: Unsynced::Lost,
    };
    let garbage = CrashPolicy::Power {
        data: Unsynced::Garbage,
        names: Unsynced::Random,
    };
    rng.pick(&[
        CrashPolicy::Process,
        CrashPolicy::POWER,
        garbage,
        garbage,
        CrashPolicy::POWER_LOST,
        kept,
    ])
}

pub(super) fn again(rng: &mut Rng) -> Vec<u64> {
    let times = if rng.one_in(3) { rng.between(1, 3) } else { 0 };
    let mut after = || rng.pick(&[300, 3_000, 12_000]);
    let at_most: Vec<u64> = (0..times).map(|_| after()).collect();
    at_most.into_iter().map(|us| rng.between(1, us)).collect()
}

fn damage(rng: &mut Rng) -> Step {
    let target = match rng.below(20) {
        0..5 => CorruptionTarget::Log,
        5 => CorruptionTarget::Sum,
        6..8 => CorruptionTarget::Index,
        8..14 => CorruptionTarget::Journal,
        14 => CorruptionTarget::Checkpoint,
        15..19 => CorruptionTarget::Manifest,
        _ => CorruptionTarget::Meta,
    };
    let replaced = matches!(
        target,
        CorruptionTarget::Checkpoint | CorruptionTarget::Manifest | CorruptionTarget::Meta
    );
    Step::Corrupt {
        target,
        harm: if replaced && rng.one_in(2) {
            CorruptionKind::Old
        } else {
            rng.pick(&[
                CorruptionKind::Bit,
                CorruptionKind::Bit,
                CorruptionKind::Stale,
                CorruptionKind::Misdirected,
            ])
        },
        choice: rng.draw(),
        live: matches!(
            target,
            CorruptionTarget::Log | CorruptionTarget::Sum | CorruptionTarget::Index
        ) && rng.one_in(3),
        shards: rng.between(1, 3) as usize,
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = format!("{self:?}");
        let brief = text.replace("Power { ", "{ ");
        f.write_str(&brief)
    }
}

//! Adds several data directories, and the steps that concern them, to the plan of a single-node run.

use super::{DATA_DIRS, UPGRADE_ONE_IN};
use crate::sim::run_plan::{self, RunPlan, Step};
use crate::sim::seeds::Rng;
use millrace_rt::sim::CrashPolicy;

const DISKS_SEED: u64 = 0x6469_736b;

/// The node's first startup.
#[derive(Clone, Copy, Debug)]
pub struct DiskSettings {
    pub data_dirs: usize,
    /// Whether the node supports only feature level 1 until it gets a second directory.
    pub needs_upgrade: bool,
}

#[derive(Clone, Debug)]
pub struct Restart {
    /// `None` for a clean stop.
    pub policy: Option<CrashPolicy>,
    pub shards: usize,
    /// Crashes during the startup that follows, each after so many microseconds.
    pub again: Vec<u64>,
}

#[derive(Clone, Debug)]
pub enum DiskStep {
    /// Requests moves without waiting for them to complete.
    MoveReplicas,
    /// Restarts with one more directory, after an upgrade if the node needs one.
    AddDataDir(Restart),
    /// A device other than the first fails, and is back intact after the restart.
    FailDevice {
        choice: u64,
        lasting_us: u64,
        restart: Restart,
    },
    /// Any device pauses for long enough that the journals on the others grow. A restart interrupts the pause.
    PauseDevice {
        choice: u64,
        lasting_us: u64,
        restart: Option<Restart>,
    },
}

/// The plan of `seed` with several data directories.
pub fn generate(seed: u64) -> RunPlan {
    let mut plan = RunPlan::generate(seed);
    let rng = &mut Rng::new(seed ^ DISKS_SEED);
    let needs_upgrade = rng.one_in(UPGRADE_ONE_IN);
    let data_dirs = if needs_upgrade {
        1
    } else {
        rng.pick(&[1, 2, 2, 3])
    };
    plan.settings.disks = Some(DiskSettings {
        data_dirs,
        needs_upgrade,
    });
    // Early enough to leave steps for the new directory. Nothing may follow the last step, which may corrupt files.
    let last = plan.steps.len() as u64 - 1;
    let add_at = rng.between(1, last.div_ceil(2));
    let fail_at = rng.between(add_at, last);
    for (n, step) in (0u64..).zip(std::mem::take(&mut plan.steps)) {
        let steps = &mut plan.steps;
        let is_adding = n == add_at || (n > add_at && rng.one_in(30));
        if is_adding && data_dirs < DATA_DIRS.len() {
            steps.push(Step::Disk(DiskStep::AddDataDir(restart(rng))));
        }
        if n == fail_at || rng.one_in(30) {
            fail_device(steps, rng);
        }
        let is_restart = matches!(step, Step::Crash { .. } | Step::Stop { .. });
        if rng.one_in(if is_restart { 2 } else { 5 }) {
            move_replicas(steps, rng);
        }
        // Only running producers fill a journal during the pause.
        let may_pause = matches!(step, Step::Produce { .. }) && n >= add_at && n < last;
        steps.push(step);
        if may_pause && rng.one_in(2) {
            steps.push(pause_device(rng));
        }
    }
    plan
}

/// The next step often finds the moves in flight.
fn move_replicas(steps: &mut Vec<Step>, rng: &mut Rng) {
    steps.push(Step::Disk(DiskStep::MoveReplicas));
    let us_max = rng.pick(&[2_000, 10_000, 50_000]);
    let us = rng.between(1, us_max);
    steps.push(Step::Wait { us });
}

fn fail_device(steps: &mut Vec<Step>, rng: &mut Rng) {
    if rng.one_in(2) {
        move_replicas(steps, rng);
    }
    let us_max = rng.pick(&[3_000, 100_000, 3_000_000]);
    steps.push(Step::Disk(DiskStep::FailDevice {
        choice: rng.draw(),
        lasting_us: rng.between(1, us_max),
        restart: restart(rng),
    }));
}

fn pause_device(rng: &mut Rng) -> Step {
    Step::Disk(DiskStep::PauseDevice {
        choice: rng.draw(),
        lasting_us: rng.between(6_000_000, 9_000_000),
        restart: rng.one_in(2).then(|| restart(rng)),
    })
}

fn restart(rng: &mut Rng) -> Restart {
    let is_crash = !rng.one_in(3);
    Restart {
        policy: is_crash.then(|| run_plan::policy(rng)),
        shards: rng.between(1, 4) as usize,
        again: run_plan::again(rng),
    }
}

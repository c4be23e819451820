//! Executes a run plan step by step, and checks the invariants between steps.
//!
//! The plan and the selected steps determine the run, which stops at the first violation.

use super::clients::{ClientContext, admin, consume, lookup, produce, session};
use super::corruption::{self, FileSnapshots};
use super::disks::mover::ReplicaMover;
use super::disks::{self, DiskCounts};
use super::invariants::recovery::{self, PartitionDigest};
use super::invariants::{Violation, liveness};
use super::run_plan::{
    CorruptionKind, CorruptionTarget, ProducerWork, RunFlavor, RunPlan, SendMode, Step,
};
use super::security::SecurityContext;
use super::wire;
use super::world::{RunCounts, World};
use millrace_rt as rt;
use millrace_rt::sim::{Between, CrashPolicy, Sim, SimConfig};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// After this long without requests nothing is on its way any more, nor in memory only.
const QUIET: Duration = Duration::from_millis(400);

/// The request timeout of users and their admin client.
const USER_TIMEOUT: Duration = Duration::from_secs(5);

/// Lookups by time in each topic whose indexes are damaged.
const LOOKUPS: u32 = 30;

/// The result of a simulation run.
#[derive(Clone, Debug)]
pub struct RunOutcome {
    pub violation: Option<Violation>,
    /// The step it was found at, or the number of steps.
    pub step: usize,
    pub counts: RunCounts,
    pub disks: DiskCounts,
    pub acked: u64,
    /// Lookups by time that were checked.
    pub looked_up: u64,
    /// Reads that the broker rejected because of corruption.
    pub rejected_reads: u64,
    /// Responses that were checked against the user's ACLs.
    pub authorization_checks: u64,
    /// Virtual time.
    pub virtual_ms: u64,
    /// A hash of all events. Equal plans give equal hashes.
    pub trace: u64,
}

/// Runs the steps that `keep` says.
///
/// # Panics
/// Where the engine does: an assertion of its own, or a simulation in which nothing can go on.
pub fn run(plan: &RunPlan, keep: &[bool], narrate: bool) -> RunOutcome {
    assert_eq!(keep.len(), plan.steps.len());
    let us = Duration::from_micros;
    let faults = plan.settings.flavor == RunFlavor::Faults;
    let config = SimConfig {
        reset_ppm: plan.settings.reset_ppm,
        slow_ppm: if faults { 20_000 } else { 2_000 },
        sync: Between(
            us(20),
            us(if plan.seed.is_multiple_of(3) {
                3_000
            } else {
                300
            }),
        ),
        packet: Between(us(10), us(plan.settings.packet_us)),
        shares_flush: plan.settings.write_through.shares_flush(plan.seed),
        polls_max: 40_000_000,
        ..SimConfig::default()
    };
    let _capacities = super::capacities::draw(plan.seed);
    let sim = Sim::new(plan.seed, config);
    let guarded = plan.settings.secured;
    let guard =
        guarded.then(|| SecurityContext::new(&sim, |_, port| wire::address_at(port), USER_TIMEOUT));
    let shared = ClientContext::new(sim.clone(), guard, narrate);
    let world = World::new(shared.clone(), plan.settings.clone());
    let mut driver = Driver {
        mover: Rc::new(ReplicaMover::new(&sim, wire::address(), &world.disk_counts)),
        world,
        shared: shared.clone(),
        snapshots: FileSnapshots::new(),
        rejected_reads: 0,
        disk_failed: false,
    };
    let mut step = 0;
    let violation = sim.block_on(async {
        if let Err(violation) = driver.world.start(&[]).await {
            return Some(violation);
        }
        for (n, one) in plan.steps.iter().enumerate() {
            step = n;
            if !keep[n] {
                continue;
            }
            shared.trace(|| format!("[{n}] {one}"));
            if let Err(violation) = driver.step(one).await {
                return Some(violation);
            }
        }
        step = plan.steps.len();
        driver.final_check().await.err()
    });
    driver.world.kill(CrashPolicy::Process, "the end");
    let (acked, looked_up) = {
        let model = shared.model.borrow();
        (model.acked_batches, model.looked_up)
    };
    RunOutcome {
        violation,
        step,
        counts: driver.world.counts,
        disks: driver.world.disk_counts.take(),
        acked,
        looked_up,
        rejected_reads: driver.rejected_reads,
        authorization_checks: shared
            .security
            .as_ref()
            .map_or(0, |guard| guard.authorization_checks()),
        virtual_ms: sim.now().as_nanos() / 1_000_000,
        trace: sim.trace(),
    }
}

struct Driver {
    world: World,
    shared: Rc<ClientContext>,
    mover: Rc<ReplicaMover>,
    snapshots: FileSnapshots,
    rejected_reads: u64,
    /// The disk was told to fail since everything was settled.
    disk_failed: bool,
}

impl Driver {
    async fn step(&mut self, step: &Step) -> Result<(), Violation> {
        let us = Duration::from_micros;
        let shared = self.shared.clone();
        match step {
            Step::CreateTopic(new) => self.administer(admin::create_topic(shared, *new)).await,
            Step::GrowTopic { topic, more } => {
                self.administer(admin::grow_topic(shared, *topic, *more))
                    .await
            }
            Step::DeleteTopic { topic } => {
                self.administer(admin::delete_topic(shared, *topic)).await
            }
            Step::SetTopic { topic, name, value } => {
                self.administer(admin::set_topic(shared, *topic, name, *value))
                    .await
            }
            Step::DeleteRecords {
                topic,
                index,
                percent,
            } => {
                let deleting = admin::delete_records(shared, *topic, *index, *percent);
                self.shared.start(deleting);
                Ok(())
            }
            Step::Produce { producers, work } => {
                for _ in 0..*producers {
                    shared.start(produce::run(shared.clone(), *work));
                }
                Ok(())
            }
            Step::Consume {
                topic,
                readers,
                polls,
                bytes_max,
                session,
            } => {
                let (topic, polls, bytes_max) = (*topic, *polls, *bytes_max);
                for _ in 0..*readers {
                    if *session {
                        let follow = session::follow(shared.clone(), topic, polls, bytes_max);
                        shared.start(follow);
                    } else {
                        let follow = consume::follow(shared.clone(), topic, polls, bytes_max);
                        shared.start(follow);
                    }
                }
                Ok(())
            }
            Step::RunUsers {
                users,
                times,
                changes,
            } => {
                if let Some(guard) = &shared.security {
                    shared.start(guard.clone().administer(*changes));
                    for _ in 0..*users {
                        shared.start(guard.clone().run_user(*times));
                    }
                }
                Ok(())
            }
            Step::LookUp { topic, lookups } => {
                shared.start(lookup::run(shared.clone(), *topic, *lookups));
                Ok(())
            }
            Step::Wait { us: time } => self.world.wait(us(*time)).await,
            Step::Settle => self.settle().await,
            Step::Verify => self.verify().await.map(|_| ()),
            Step::JumpWall { ms } => {
                let mut model = self.shared.model.borrow_mut();
                model.wall_max_ms = model.wall_max_ms.max(rt::wall_ms());
                drop(model);
                self.shared.sim.jump_wall(*ms);
                Ok(())
            }
            Step::SlowDisk {
                extra_us,
                lasting_us,
            } => {
                self.world
                    .disk()
                    .latency_spike(us(*extra_us), us(*lasting_us));
                Ok(())
            }
            Step::FailDisk {
                reads,
                writes,
                syncs,
            } => {
                self.world.disk_failed = true;
                self.disk_failed = true;
                let disk = self.world.disk();
                disk.fail_next_reads(*reads);
                disk.fail_next_writes(*writes);
                disk.fail_next_syncs(*syncs);
                Ok(())
            }
            Step::FullDisk {
                spare_bytes,
                lasting_us,
            } => {
                self.world.fill_disk(*spare_bytes, us(*lasting_us));
                Ok(())
            }
            Step::CutConnections => {
                let net = self.shared.sim.net();
                net.reset_between(super::clients::CLIENTS, super::world::NODE);
                Ok(())
            }
            Step::PartitionNetwork { lasting_us } => {
                self.world.partition_network(us(*lasting_us));
                Ok(())
            }
            Step::SnapshotFiles => {
                self.snapshots = corruption::snapshot_files(&self.world.disk());
                Ok(())
            }
            Step::Crash {
                policy,
                shards,
                again,
            } => {
                self.world.aim_crash(*policy).await?;
                self.world.kill(*policy, "a step");
                self.world.shards = *shards;
                self.world.start(again).await
            }
            Step::Stop { shards } => {
                self.world.stop().await?;
                self.world.shards = *shards;
                self.world.start(&[]).await
            }
            Step::Recheck {
                policy,
                shards,
                again,
            } => self.recheck(*policy, *shards, again).await,
            Step::Disk(step) => disks::steps::execute(&mut self.world, &self.mover, step).await,
            Step::Corrupt {
                target,
                harm,
                choice,
                live,
                shards,
            } => {
                self.corrupt(*target, *harm, *choice, *live, *shards)
                    .await?;
                let is_undone = !self.shared.model.borrow().corrupted;
                if is_undone
                    && (*target, *harm) == (CorruptionTarget::Manifest, CorruptionKind::Old)
                {
                    self.restore_manifest_of_clean_stop(*choice, *shards)
                        .await?;
                }
                Ok(())
            }
        }
    }

    /// One administrative request at a time: its answer is waited for.
    async fn administer(
        &mut self,
        request: impl std::future::Future<Output = ()> + 'static,
    ) -> Result<(), Violation> {
        let done = Rc::new(RefCell::new(false));
        let end = done.clone();
        self.shared.start(async move {
            request.await;
            *end.borrow_mut() = true;
        });
        let patience = liveness::TIMEOUT;
        self.world
            .until("an administrative request has no answer", patience, |_| {
                *done.borrow()
            })
            .await
    }

    /// Faults end, and every client comes to its end.
    async fn settle(&mut self) -> Result<(), Violation> {
        self.world.heal();
        let settled = self
            .world
            .until("", liveness::TIMEOUT, ClientContext::settled)
            .await;
        // What was sent over connections that are gone, or asked for no answer, may still be on its way.
        let settled = match settled {
            Ok(()) => self.world.wait(QUIET).await,
            Err(violation) => Err(violation),
        };
        if settled.is_ok() {
            let mut model = self.shared.model.borrow_mut();
            if std::mem::take(&mut self.disk_failed) {
                // A move of the journal to the segments that failed is tried again after a second, longer than it was quiet;
                // until then no file of the journal may be free for what is in memory.
                model.forget_cached()
            } else {
                // Whatever was acknowledged from memory is on disk now.
                model.settle_cached()
            }
        }
        settled.map_err(|violation| {
            if violation.message.starts_with(',') {
                let left = self.shared.running();
                liveness::stuck(&format!("{left} clients have no answer"))
            } else {
                violation
            }
        })
    }

    /// Reads everything, with nothing under way.
    async fn verify(&mut self) -> Result<Vec<PartitionDigest>, Violation> {
        self.settle().await?;
        let topics: Vec<u8> = self.shared.model.borrow().topics.keys().copied().collect();
        for topic in topics {
            if self.shared.below(4) == 0 {
                self.shared
                    .start(session::verify(self.shared.clone(), topic));
            }
        }
        let found: Rc<RefCell<Vec<PartitionDigest>>> = Rc::default();
        for place in self.shared.model.borrow().places() {
            self.shared
                .start(consume::verify(self.shared.clone(), place, found.clone()));
        }
        self.settle().await?;
        let mut digests = found.take();
        digests.sort_by_key(|d| d.place);
        Ok(digests)
    }

    async fn recheck(
        &mut self,
        policy: CrashPolicy,
        shards: usize,
        again: &[u64],
    ) -> Result<(), Violation> {
        let before = self.verify().await?;
        self.world.kill(policy, "everything is settled");
        self.world.shards = shards;
        self.world.start(again).await?;
        let after = self.verify().await?;
        for (one, other) in before.iter().zip(&after) {
            let retains = self.shared.model.borrow().retains(one.place);
            recovery::on_recovered(one, other, retains)?;
        }
        if before.len() != after.len() {
            return Err(recovery::startup_failed("partitions are missing"));
        }
        Ok(())
    }

    async fn corrupt(
        &mut self,
        target: CorruptionTarget,
        harm: CorruptionKind,
        choice: u64,
        live: bool,
        shards: usize,
    ) -> Result<(), Violation> {
        self.verify().await?;
        // Idle for long enough that the journal has recorded how far it is flushed: damage above that point looks like
        // a torn tail, to anyone.
        self.world.wait(Duration::from_millis(300)).await?;
        if !live {
            self.world.kill(CrashPolicy::Process, "to be damaged");
        }
        let disk = self.world.disk();
        let Some(done) = corruption::corrupt(&disk, target, harm, choice, live, &self.snapshots)
        else {
            self.shared.trace(|| "nothing to damage".to_string());
            return if live {
                Ok(())
            } else {
                self.world.start(&[]).await
            };
        };
        self.shared.trace(|| format!("damaged: {}", done.what));
        self.shared.model.borrow_mut().corrupted = true;
        if !live {
            self.world.shards = shards;
            if let Err(reason) = self.world.start_once(None).await {
                self.shared
                    .trace(|| format!("the start is refused: {reason}"));
                // Rebuilding the checkpoints of an old manifest would make the newer journals look like leftovers.
                if target == CorruptionTarget::Manifest && reason.contains("lost checkpoint") {
                    let what = format!("the error names the wrong file: {reason}");
                    return Err(recovery::startup_failed(&what));
                }
                self.rejected_reads += 1;
                self.world.kill(CrashPolicy::Process, "refused");
                // Refusing has changed nothing: without the damage everything is there.
                done.undo(&disk);
                self.shared.model.borrow_mut().corrupted = false;
                self.world.start(&[]).await?;
                self.verify().await?;
                return Ok(());
            }
        }
        if target == CorruptionTarget::Index {
            self.shared.model.borrow_mut().indexes_corrupted = true;
        }
        self.verify_corrupt().await
    }

    /// An old manifest of a running broker already fails startup because its journals are gone. That of a clean stop needs no journal,
    /// so only the comparison of generations tells it from a lost checkpoint.
    async fn restore_manifest_of_clean_stop(
        &mut self,
        choice: u64,
        shards: usize,
    ) -> Result<(), Violation> {
        self.world.stop().await?;
        self.snapshots = corruption::snapshot_files(&self.world.disk());
        self.world.start(&[]).await?;
        // Records that only the newer journals have.
        let work = ProducerWork {
            topic: 0,
            sending: SendMode::Plain(-1),
            requests: 2,
            window: 1,
            parts: 1,
            records_max: 3,
            bytes_max: 500,
            pause_us: 500,
            compressed: false,
            torn: false,
        };
        self.shared.start(produce::run(self.shared.clone(), work));
        let (target, harm) = (CorruptionTarget::Manifest, CorruptionKind::Old);
        self.corrupt(target, harm, choice, false, shards).await
    }

    async fn verify_corrupt(&mut self) -> Result<(), Violation> {
        let refusals: Rc<RefCell<u64>> = Rc::default();
        for place in self.shared.model.borrow().places() {
            let shared = self.shared.clone();
            self.shared
                .start(consume::verify_corrupt(shared, place, refusals.clone()));
        }
        if self.shared.model.borrow().indexes_corrupted {
            let topics: Vec<u8> = self.shared.model.borrow().topics.keys().copied().collect();
            for topic in topics {
                let looking = lookup::run(self.shared.clone(), topic, LOOKUPS);
                self.shared.start(looking);
            }
        }
        self.settle().await?;
        self.rejected_reads += *refusals.borrow();
        Ok(())
    }

    /// The check that ends every run, whichever steps were kept.
    async fn final_check(&mut self) -> Result<(), Violation> {
        if self.shared.model.borrow().corrupted {
            self.world.kill(CrashPolicy::POWER, "after the damage");
            if self.world.start_once(None).await.is_err() {
                return Ok(());
            }
            return self.verify_corrupt().await;
        }
        self.verify().await?;
        if let Some(guard) = &self.shared.security {
            self.shared.start(guard.clone().finish());
            self.settle().await?;
        }
        self.world.check_at_rest().await?;
        if self.world.settings.disks.is_some() {
            disks::steps::final_check(&mut self.world, &self.mover).await?;
            self.verify().await?;
        }
        Ok(())
    }
}

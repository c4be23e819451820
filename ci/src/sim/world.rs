//! The simulated node: starts, monitors, stops and crashes the broker and its shards.
//!
//! A broker that fails is killed before anything else happens, and is then restarted as an operator would restart it.

use super::clients::{CLIENTS, ClientContext};
use super::disks::{DATA_DIRS, SharedDiskCounts, mount_devices};
use super::invariants::{Violation, bounds, liveness, recovery};
use super::run_plan::RunSettings;
use super::security::SecurityContext;
use super::wire::address;
use super::write_through::{WriteThroughCounts, WriteThroughMode, erase_delay_setting};
use millrace_engine::api::{
    Broker, Counters, EngineConfig, EngineHandle, Mailboxes, OnFatal, SmallParts,
};
use millrace_meta::FeatureLevel;
use millrace_net::{Listeners, NetConfig, NetShared, serve};
use millrace_rt::sim::{CrashPolicy, MachineId, Sim, SimDisk, Unsynced};
use millrace_rt::{self as rt, Class, Joined, Listener, Mono};
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The node that runs the broker and the driver.
pub const NODE: MachineId = MachineId::FIRST;

/// The broker's id in its cluster of one.
const ID: NodeId = NodeId(1);

/// Starts that may fail while faults are about, before that is a violation.
const STARTS_MAX: u32 = 12;

/// Polls between two checks of the metrics, which copy histograms.
const POLLS_PER_METRICS_CHECK: u64 = 16;

/// How long an operator waits for a broker that is stuck after a disk failure.
const OPERATOR_DELAY: Duration = Duration::from_secs(30);

/// Bounds of the driver's poll interval. It grows, since a long wait is a wait for timeouts.
const POLL_MIN: Duration = Duration::from_micros(300);
const POLL_MAX: Duration = Duration::from_millis(100);

type Started = Rc<RefCell<Option<Result<Broker, String>>>>;

/// Counts of a run's activity.
#[derive(Clone, Copy, Default, Debug)]
pub struct RunCounts {
    pub starts: u64,
    pub crashes: u64,
    /// Times that a broker gave up by itself.
    pub deaths: u64,
    pub journal_bytes: u64,
    /// Rounds of the journal's ring, in whole rings.
    pub laps: u64,
    pub reads_disk: u64,
    pub write_through: WriteThroughCounts,
}

pub struct World {
    pub sim: Sim,
    pub shared: Rc<ClientContext>,
    pub settings: RunSettings,
    pub shards: usize,
    /// The data directories after `/data`, from the next startup on.
    pub more_data_dirs: Vec<PathBuf>,
    /// The highest feature level that the broker supports, from the next startup on.
    pub feature_level_max: FeatureLevel,
    pub counts: RunCounts,
    pub disk_counts: SharedDiskCounts,
    brokers: Vec<Broker>,
    engine: Option<EngineHandle>,
    serving: Vec<Joined<()>>,
    died: Arc<AtomicBool>,
    /// When a full disk has free space again.
    space_returns_at: Option<Mono>,
    /// When the network partition between clients and broker ends.
    network_heals_at: Option<Mono>,
    polls: u64,
    /// Whether the disk failed since the broker started.
    pub disk_failed: bool,
    pub has_paused_device: bool,
}

impl World {
    pub fn new(shared: Rc<ClientContext>, settings: RunSettings) -> World {
        let mut world = World {
            sim: shared.sim.clone(),
            shared,
            shards: settings.shards,
            more_data_dirs: Vec::new(),
            settings,
            feature_level_max: FeatureLevel::LATEST,
            counts: RunCounts::default(),
            disk_counts: SharedDiskCounts::default(),
            brokers: Vec::new(),
            engine: None,
            serving: Vec::new(),
            died: Arc::default(),
            space_returns_at: None,
            network_heals_at: None,
            polls: 0,
            disk_failed: false,
            has_paused_device: false,
        };
        if let Some(disks) = world.settings.disks {
            mount_devices(&world.disk());
            let more = DATA_DIRS[1..disks.data_dirs].iter();
            world.more_data_dirs = more.map(PathBuf::from).collect();
            if disks.needs_upgrade {
                world.feature_level_max = FeatureLevel::V1;
            }
        }
        world
    }

    pub fn disk(&self) -> SimDisk {
        self.sim.disk_of(NODE)
    }

    pub fn is_up(&self) -> bool {
        !self.brokers.is_empty()
    }

    /// Whether the broker has reported a fatal error since it started.
    pub fn has_died(&self) -> bool {
        self.died.load(Ordering::Relaxed)
    }

    /// Shard 0 of the running broker.
    pub fn first_shard(&self) -> Broker {
        self.brokers[0].clone()
    }

    fn config(&self) -> EngineConfig {
        let mut config = EngineConfig::new("/data".into());
        config.more_data_dirs = self.more_data_dirs.clone();
        config.feature_level_max = self.feature_level_max;
        config.memory_bytes = 1;
        config.write_through = self.settings.write_through != WriteThroughMode::Off;
        config.retention_check = Some(Duration::from_millis(self.settings.retention_check_ms));
        config.small = Some(SmallParts {
            journal_file_bytes: self.settings.file_bytes,
            journal_files_max: self.settings.files_max,
            backlog_bytes_max: self.settings.backlog_bytes,
            cache_bytes: self.settings.cache_bytes,
            file_syncs_max: self.settings.file_syncs_max,
        });
        config
            .broker_settings
            .extend(self.settings.erase_delay_ms.map(erase_delay_setting));
        config.unpacked_producer_bytes_max = self.settings.unpacked_producer_bytes;
        if self.shared.security.is_some() {
            config.broker_settings.extend(SecurityContext::settings());
        }
        let died = self.died.clone();
        config.on_fatal = OnFatal::new(move |_| died.store(true, Ordering::Relaxed));
        config
    }

    /// Starts the broker. Where that fails it is tried again, as long as the disk may be the reason; `again` are crashes
    /// on the way, each after so many microseconds.
    pub async fn start(&mut self, again: &[u64]) -> Result<(), Violation> {
        let mut again = again.iter();
        let mut failures = 0;
        loop {
            let limit = again.next().map(|us| Duration::from_micros(*us));
            match self.start_once(limit).await {
                Ok(true) => return Ok(()),
                Ok(false) => self.kill(CrashPolicy::POWER, "during recovery"),
                Err(reason) => {
                    self.kill(CrashPolicy::Process, "a start that failed");
                    failures += 1;
                    if !self.disk_failed || failures > STARTS_MAX {
                        return Err(recovery::startup_failed(&reason));
                    }
                    if failures > STARTS_MAX / 2 {
                        self.heal();
                    }
                    rt::sleep(Duration::from_millis(50)).await;
                    self.make_room();
                }
            }
        }
    }

    /// One start; false where it took longer than `limit`.
    pub async fn start_once(&mut self, limit: Option<Duration>) -> Result<bool, String> {
        assert!(self.brokers.is_empty(), "one broker at a time");
        self.counts.starts += 1;
        self.died.store(false, Ordering::Relaxed);
        let boxes = Mailboxes::new(self.shards);
        let started: Vec<Started> = (0..self.shards).map(|_| Started::default()).collect();
        for (shard, slot) in started.iter().enumerate() {
            let starting = Broker::start(self.config(), shard, boxes.clone());
            let slot = slot.clone();
            rt::spawn(Class::Background, async move {
                let result = starting.await.map_err(|e| e.to_string());
                *slot.borrow_mut() = Some(result);
            });
        }
        let began = rt::now();
        let mut look = POLL_MIN;
        while started.iter().any(|s| s.borrow().is_none()) {
            let took = rt::now() - began;
            if limit.is_some_and(|limit| took >= limit) {
                return Ok(false);
            }
            if self.died.load(Ordering::Relaxed) {
                return Err("the new journal failed".to_string());
            }
            let failed = started.iter().any(|s| matches!(&*s.borrow(), Some(Err(_))));
            if took >= liveness::TIMEOUT || (failed && took >= Duration::from_secs(20)) {
                let why = started.iter().find_map(|s| s.borrow_mut().take()?.err());
                return Err(why.unwrap_or_else(|| "it takes minutes".to_string()));
            }
            self.make_room();
            let left = limit.map_or(look, |limit| look.min(limit - took));
            rt::sleep(left).await;
            look = (look * 2).min(POLL_MAX);
        }
        let mut brokers = Vec::new();
        for slot in started {
            brokers.push(slot.borrow_mut().take().expect("waited for")?);
        }
        let shared = NetShared::new(self.shards);
        let (config, listeners) = self.bind_listeners(&brokers).map_err(|e| e.to_string())?;
        for (broker, listeners) in brokers.iter().zip(listeners) {
            let serving = serve(
                broker.clone(),
                listeners,
                config.clone(),
                shared.clone(),
                drop,
            );
            self.serving.push(rt::spawn_joined(Class::Network, serving));
        }
        self.brokers = brokers;
        self.engine = Some(boxes.handle());
        self.shared
            .trace(|| format!("serving with {} shards", self.shards));
        Ok(true)
    }

    /// Binds the client listeners of each shard.
    fn bind_listeners(&self, brokers: &[Broker]) -> io::Result<(Arc<NetConfig>, Vec<Listeners>)> {
        if let Some(guard) = &self.shared.security {
            let listeners = guard.bind(ID, self.shards)?;
            guard.on_node_start(ID, brokers);
            return Ok((Arc::new(guard.net_config(ID)), listeners));
        }
        let listener = Listener::bind(address())?;
        let of_shard = |_| Ok(vec![listener.try_clone()?].into());
        let listeners = (0..self.shards).map(of_shard).collect::<io::Result<_>>()?;
        Ok((Arc::new(NetConfig::default()), listeners))
    }

    /// The process or the machine dies.
    pub fn kill(&mut self, policy: CrashPolicy, why: &str) {
        if let Some(guard) = &self.shared.security {
            guard.on_node_stop(ID);
        }
        self.shared.trace(|| format!("crash ({why}): {policy:?}"));
        self.count();
        self.counts.crashes += 1;
        self.brokers.clear();
        self.serving.clear();
        self.engine = None;
        self.sim.crash_node(NODE, policy);
        if !self.more_data_dirs.is_empty() {
            self.disk_counts
                .borrow_mut()
                .count_interrupted_move(&self.disk());
        }
        self.shared.broker_ended();
    }

    /// Stops as SIGTERM does.
    pub async fn stop(&mut self) -> Result<(), Violation> {
        let Some(engine) = self.engine.take() else {
            return Ok(());
        };
        engine.stop();
        let brokers = std::mem::take(&mut self.brokers);
        let serving = std::mem::take(&mut self.serving);
        let ended: Rc<RefCell<Option<Result<(), String>>>> = Rc::default();
        let end = ended.clone();
        rt::spawn(Class::Background, async move {
            for one in serving {
                one.await;
            }
            let closing: Vec<_> = brokers
                .into_iter()
                .map(|b| rt::spawn_joined(Class::Background, async move { b.close().await }))
                .collect();
            let mut result = Ok(());
            for one in closing {
                result = result.and(one.await.map_err(|e| e.to_string()));
            }
            *end.borrow_mut() = Some(result);
        });
        let began = rt::now();
        let mut look = POLL_MIN;
        while ended.borrow().is_none() && !self.died.load(Ordering::Relaxed) {
            if rt::now() - began > liveness::TIMEOUT {
                return Err(liveness::stuck("the broker does not stop"));
            }
            self.make_room();
            rt::sleep(look).await;
            look = (look * 2).min(POLL_MAX);
        }
        let failed = matches!(&*ended.borrow(), Some(Err(_)));
        if failed && !self.disk_failed {
            let why = ended.borrow_mut().take();
            return Err(recovery::startup_failed(&format!(
                "the stop failed: {why:?}"
            )));
        }
        // A stop does not flush a directory that has failed.
        let may_have_failed_dir = self.disk_failed && !self.more_data_dirs.is_empty();
        if matches!(&*ended.borrow(), Some(Ok(()))) && !may_have_failed_dir {
            self.shared.model.borrow_mut().settle_cached();
        }
        // The process ends; what a failed stop left behind is recovered.
        self.kill(CrashPolicy::Process, "the end of a stop");
        Ok(())
    }

    /// Waits until `done`, keeping the broker up: one that gave up is started again.
    pub async fn until(
        &mut self,
        what: &str,
        patience: Duration,
        mut done: impl FnMut(&ClientContext) -> bool,
    ) -> Result<(), Violation> {
        let began = rt::now();
        let mut look = POLL_MIN;
        loop {
            if let Some(violation) = self.shared.violation() {
                return Err(violation);
            }
            if self.died.load(Ordering::Relaxed) {
                self.counts.deaths += 1;
                self.kill(CrashPolicy::Process, "it gave up");
                self.start(&[]).await?;
            }
            self.check_bounds()?;
            if done(&self.shared) {
                return Ok(());
            }
            if self.disk_failed && rt::now() - began > OPERATOR_DELAY {
                // Metadata that could not be written stays refused until a restart: an operator's part.
                self.kill(CrashPolicy::Process, "the operator restarts it");
                self.heal();
                self.start(&[]).await?;
                self.disk_failed = false;
            }
            self.make_room();
            if rt::now() - began >= patience {
                return Err(liveness::stuck(what));
            }
            rt::sleep(look).await;
            look = (look * 2).min(POLL_MAX);
        }
    }

    /// Lets time pass.
    pub async fn wait(&mut self, time: Duration) -> Result<(), Violation> {
        let end = rt::now() + time;
        let mut left = time;
        while !left.is_zero() {
            rt::sleep(left.min(Duration::from_millis(5))).await;
            self.until("nothing", liveness::TIMEOUT, |_| true).await?;
            left = end.since(rt::now());
        }
        Ok(())
    }

    /// Delays a power cut that garbles sectors until a durable block of a segment is being overwritten, if that happens soon. A random
    /// moment almost never falls between such a write and its flush.
    pub(super) async fn aim_crash(&mut self, policy: CrashPolicy) -> Result<(), Violation> {
        const POLLS: usize = 60;
        const POLL_INTERVAL: Duration = Duration::from_micros(500);
        if !matches!(
            policy,
            CrashPolicy::Power {
                data: Unsynced::Garbage,
                ..
            }
        ) {
            return Ok(());
        }
        let disk = self.disk();
        let is_overwritten = |path: &std::path::PathBuf| {
            let contents = disk.read_raw(path).zip(disk.read_durable(path));
            contents.is_some_and(|(now, durable)| {
                now.len() >= durable.len() && !now.starts_with(&durable)
            })
        };
        for _ in 0..POLLS {
            let mut segments = disk.files();
            segments.retain(|path| path.extension().is_some_and(|e| e == "log"));
            if segments.iter().any(is_overwritten) {
                break;
            }
            self.wait(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    fn check_bounds(&mut self) -> Result<(), Violation> {
        self.polls += 1;
        if !self.polls.is_multiple_of(POLLS_PER_METRICS_CHECK) {
            return Ok(());
        }
        for broker in &self.brokers {
            bounds::on_metrics(&self.settings, &broker.metrics(), self.has_paused_device)?;
        }
        Ok(())
    }

    /// Checks that the memory has been returned, once the clients have ended.
    pub async fn check_at_rest(&mut self) -> Result<(), Violation> {
        rt::sleep(bounds::RETURNED_WITHIN).await;
        self.until("nothing", liveness::TIMEOUT, |_| true).await?;
        let mut shards = self.brokers.iter();
        shards.try_for_each(|broker| bounds::at_rest(&self.settings, &broker.metrics()))
    }

    /// The disk is full but for `spare` bytes, for a while.
    pub fn fill_disk(&mut self, spare: u64, lasting: Duration) {
        self.disk_failed = true;
        let disk = self.disk();
        disk.set_capacity(disk.used() + spare);
        self.space_returns_at = Some(rt::now() + lasting);
    }

    /// Blocks traffic between clients and broker for a while.
    pub fn partition_network(&mut self, lasting: Duration) {
        self.sim.net().partition(CLIENTS, NODE);
        self.network_heals_at = Some(rt::now() + lasting);
    }

    fn make_room(&mut self) {
        if self.network_heals_at.is_some_and(|at| rt::now() >= at) {
            self.network_heals_at = None;
            self.sim.net().heal(CLIENTS, NODE);
        }
        if self.space_returns_at.is_some_and(|at| rt::now() >= at) {
            self.space_returns_at = None;
            self.disk().set_capacity(u64::MAX / 2);
        }
    }

    /// Faults end.
    pub fn heal(&mut self) {
        self.space_returns_at = Some(rt::now());
        self.network_heals_at = self.network_heals_at.map(|_| rt::now());
        self.make_room();
        self.disk().heal();
    }

    fn count(&mut self) {
        for broker in &self.brokers {
            let metrics = broker.metrics();
            let Counters { reads_disk, .. } = metrics.counters;
            let ring = self.settings.file_bytes * self.settings.files_max as u64;
            self.counts.journal_bytes += metrics.journal.bytes;
            self.counts.laps +=
                (metrics.journal.bytes + metrics.journal.write_through_bytes) / ring;
            self.counts.write_through.add_shard(&metrics);
            self.counts.reads_disk += reads_disk;
        }
    }
}

//! Simulated machines with DNS names, whose nodes find their IDs and addresses from flags as `millrace serve` does.

use super::scenario::{ScenarioResult, create_via, ensure, sleep_ms};
use crate::sim::cluster::client::{Client, TOPIC, Tag};
use crate::sim::cluster::nodes::{
    self, CONVERGENCE_TIMEOUT, External, NODES, RunningNode, client_address,
};
use crate::sim::corruption;
use millrace_engine::api::{ClusterConfig, EngineConfig, OnFatal, PEER_PORT, PeerOptions, locate};
use millrace_meta::{Image, QuorumRole};
use millrace_rt::sim::{CrashPolicy, MachineId, Sim, SimConfig};
use millrace_rt::{self as rt, dns};
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The machines of the first three nodes. A machine keeps its number, whichever node runs on it.
pub const HOSTS: [i32; 3] = [1, 2, 3];
const DATA_DIR: &str = "/data";
/// Where disks that were taken out of machines are kept.
const SHELF: u32 = 100;

/// The two ways in which the manual builds a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Three nodes with the same seeds.
    Bootstrapped,
    /// A single node without seeds, which two others have joined.
    Grown,
}

/// Asserts that a scenario passes for both origins. `SITE_SEEDS` sets the number of seeds.
#[track_caller]
pub fn assert_scenario(scenario: impl AsyncFn(&Site) -> ScenarioResult) {
    let run = |seed, origin| {
        let site = Site::new(Sim::new(seed, SimConfig::default()), origin);
        let limited = async { rt::timeout(10 * CONVERGENCE_TIMEOUT, scenario(&site)).await };
        let verdict = site.sim.block_on(limited);
        verdict.unwrap_or_else(|| panic!("seed {seed} hangs on {origin:?}"))
    };
    let seeds = std::env::var("SITE_SEEDS").map_or(1, |text| text.parse().expect("a number"));
    for seed in 0..seeds {
        for origin in [Origin::Grown, Origin::Bootstrapped] {
            assert_eq!(run(seed, origin), Ok(()), "seed {seed}, {origin:?}");
        }
    }
}

pub fn machine(host: i32) -> MachineId {
    MachineId(host as u32)
}

pub fn ip(host: i32) -> IpAddr {
    [10, 0, 2, host as u8].into()
}

pub fn name(host: i32) -> String {
    format!("n{host}.example")
}

pub fn seeds(hosts: &[i32]) -> Vec<String> {
    let seed = |host: &i32| dns::join(&name(*host), PEER_PORT);
    hosts.iter().map(seed).collect()
}

/// Machines 1 to 9. Machine `n` has the address [`ip`] and the DNS record [`name`] of `n` until a scenario changes them.
pub struct Site {
    pub sim: Sim,
    origin: Origin,
    /// By machine.
    running: RefCell<BTreeMap<i32, RunningNode>>,
    /// Why nodes asked to be stopped, by machine.
    rejections: Arc<Mutex<BTreeMap<i32, String>>>,
    acknowledged: RefCell<Vec<Tag>>,
    shelved: Cell<u32>,
}

impl Site {
    fn new(sim: Sim, origin: Origin) -> Site {
        for host in 1..10 {
            sim.net().set_addresses(machine(host), &[ip(host)]);
            sim.net().set_name(&name(host), &[ip(host)]);
        }
        Site {
            sim,
            origin,
            running: RefCell::default(),
            rejections: Arc::default(),
            acknowledged: RefCell::default(),
            shelved: Cell::new(0),
        }
    }

    /// The manual's flags for `host`, in a cluster that began with `hosts`.
    pub fn flags_among(&self, hosts: [i32; 3], host: i32) -> PeerOptions {
        let mut flags = PeerOptions {
            client_address: Some(dns::join(&name(host), 9092)),
            ..PeerOptions::default()
        };
        match self.origin {
            Origin::Bootstrapped => flags.seeds = seeds(&hosts),
            Origin::Grown if host == hosts[0] => flags.listen = seeds(&[host]).pop(),
            Origin::Grown => flags.seeds = seeds(&hosts[..1]),
        }
        flags
    }

    pub fn flags(&self, host: i32) -> PeerOptions {
        self.flags_among(HOSTS, host)
    }

    /// Starts a node on a machine, and returns its ID once it serves.
    pub async fn start(&self, host: i32, flags: PeerOptions) -> Result<NodeId, String> {
        self.start_with(host, flags, true).await
    }

    /// Like [`Site::start`], without a client listener: its address follows from the node ID, and may be in use.
    pub async fn start_copy(&self, host: i32, flags: PeerOptions) -> Result<NodeId, String> {
        self.start_with(host, flags, false).await
    }

    async fn start_with(
        &self,
        host: i32,
        flags: PeerOptions,
        clients: bool,
    ) -> Result<NodeId, String> {
        let rejections = self.rejections.clone();
        let starting = async move {
            let mut config = configure(&flags).await?;
            config.on_rejected = Some(OnFatal::new(move |why| {
                rejections.lock().unwrap().insert(host, why.to_string());
            }));
            if clients {
                nodes::run(config, 1, None, External::default()).await
            } else {
                nodes::start_shards(config, 1, External::default()).await
            }
        };
        let starting = self.sim.spawn_on(machine(host), starting).outcome();
        let started = rt::timeout(CONVERGENCE_TIMEOUT / 2, starting)
            .await
            .flatten();
        match started.unwrap_or(Err("does not start".into())) {
            Ok(running) => {
                let node = running.brokers[0].image().node_id;
                self.running.borrow_mut().insert(host, running);
                Ok(node)
            }
            Err(why) => {
                self.kill(host);
                Err(format!("machine {host}: {why}"))
            }
        }
    }

    /// Starts the nodes on these machines concurrently.
    pub async fn start_all(
        &self,
        hosts: &[i32],
        flags: impl Fn(i32) -> PeerOptions,
    ) -> ScenarioResult {
        let starting = hosts.iter().map(|host| self.start(*host, flags(*host)));
        let started = rt::join_all(starting).await.into_iter();
        started.collect::<Result<Vec<NodeId>, _>>().map(drop)
    }

    /// Builds a cluster on the machines 1 to 3 with a replicated record.
    pub async fn build(&self) -> ScenarioResult {
        self.build_with(|host| self.flags(host)).await
    }

    pub async fn build_with(&self, flags: impl Fn(i32) -> PeerOptions) -> ScenarioResult {
        self.start_all(&HOSTS, flags).await?;
        let is_known = |image: &Arc<Image>| image.brokers.len() == NODES.len();
        self.until("all nodes to register", || {
            self.images().iter().all(is_known)
        })
        .await?;
        create_via(NodeId(1), &[&NODES], 2).await;
        self.check(&NODES).await
    }

    /// Cuts the power of a machine.
    pub fn kill(&self, host: i32) {
        self.running.borrow_mut().remove(&host);
        self.sim.crash_node(machine(host), CrashPolicy::POWER_LOST);
    }

    /// Kills a machine and gives it an empty disk. Returns where the old one is kept.
    pub fn take_disk(&self, host: i32) -> MachineId {
        self.kill(host);
        let shelf = MachineId(SHELF + self.shelved.replace(self.shelved.get() + 1));
        self.sim.swap_disks(machine(host), shelf);
        shelf
    }

    /// Kills a machine and attaches its disk to another one.
    pub fn move_disk(&self, from: i32, to: i32) {
        self.kill(from);
        self.sim.swap_disks(machine(from), machine(to));
    }

    pub fn copy_disk(&self, from: i32, to: i32) {
        self.copy_files(from, to, |_| true);
    }

    /// What a restored backup looks like once its metadata log has been moved aside.
    pub fn copy_disk_without_metadata(&self, from: i32, to: i32) {
        self.copy_files(from, to, |path| !path.ends_with("meta/metadata"));
    }

    fn copy_files(&self, from: i32, to: i32, is_copied: impl Fn(&Path) -> bool) {
        for (path, bytes) in corruption::snapshot_files(&self.sim.disk_of(machine(from))) {
            if is_copied(&path) {
                self.sim.disk_of(machine(to)).write_raw(&path, &bytes);
            }
        }
    }

    /// Pauses a machine and drops its packets. Its connections stay open.
    pub fn vanish(&self, host: i32) -> impl FnOnce() + use<'_> {
        self.sim.net().unbind(client_address(self.node_of(host)));
        let running = self.running.borrow_mut().remove(&host);
        let others = move || (1..10).filter(move |other| *other != host).map(machine);
        self.sim.freeze(machine(host));
        others().for_each(|other| self.sim.net().partition(machine(host), other));
        move || {
            others().for_each(|other| self.sim.net().heal(machine(host), other));
            self.sim.thaw(machine(host));
            self.running
                .borrow_mut()
                .extend(running.map(|node| (host, node)));
        }
    }

    pub fn rejection(&self, host: i32) -> Option<String> {
        self.rejections.lock().unwrap().get(&host).cloned()
    }

    /// The ID of the node that runs on a machine.
    pub fn node_of(&self, host: i32) -> NodeId {
        self.running.borrow()[&host].brokers[0].image().node_id
    }

    fn images(&self) -> Vec<Arc<Image>> {
        let running = self.running.borrow();
        running
            .values()
            .map(|node| node.brokers[0].image())
            .collect()
    }

    /// The machines that run a node, that of the controller first.
    pub async fn controller_first(&self) -> Vec<i32> {
        let any = self.running.borrow().values().next().unwrap().brokers[0].clone();
        let leader = any.metadata.progress().await.unwrap().leader;
        let mut hosts: Vec<i32> = self.running.borrow().keys().copied().collect();
        hosts.sort_by_key(|host| self.node_of(*host) != leader);
        hosts
    }

    pub async fn until(&self, what: &str, is_done: impl Fn() -> bool) -> ScenarioResult {
        let since = rt::now();
        while !is_done() {
            ensure(
                rt::now() - since < CONVERGENCE_TIMEOUT,
                format!("timed out waiting for {what}"),
            )?;
            sleep_ms(10).await;
        }
        Ok(())
    }

    /// Checks that there is one cluster with these members, three voters and a full ISR.
    async fn check_members(&self, members: &[NodeId]) -> ScenarioResult {
        let clusters: BTreeSet<String> =
            self.images().iter().map(|i| i.cluster_id.clone()).collect();
        ensure(
            clusters.len() == 1,
            format!("the clusters are {clusters:?}"),
        )?;
        let is_settled = |image: &Arc<Image>| {
            let voters = image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
            let isr = image
                .topic(TOPIC)
                .map(|topic| topic.partitions[0].isr.len());
            image
                .members
                .iter()
                .map(|m| m.node)
                .eq(members.iter().copied())
                && voters.count() == NODES.len()
                && isr == Some(NODES.len())
        };
        let what = format!("members {members:?} with a full ISR");
        let settled = self.until(&what, || self.images().iter().all(is_settled));
        settled.await.map_err(|why| {
            let describe = |image: &Arc<Image>| {
                let partition = image.topic(TOPIC).map(|topic| &topic.partitions[0]);
                format!("{} {:?} {partition:?}", image.version, image.members)
            };
            let images: Vec<String> = self.images().iter().map(describe).collect();
            format!("{why}: {images:?}")
        })
    }

    /// Also checks that the cluster takes another record and has all earlier ones.
    pub async fn check(&self, members: &[NodeId]) -> ScenarioResult {
        self.check_members(members).await?;
        let tag = (self.acknowledged.borrow().len() as i64 + 1, 0);
        let mut client = Client::default();
        let produced = rt::timeout(CONVERGENCE_TIMEOUT / 4, client.produce(0, tag)).await;
        produced.ok_or("the cluster takes no records")?;
        self.acknowledged.borrow_mut().push(tag);
        let found = super::scenario::tags().await;
        ensure(
            found == *self.acknowledged.borrow(),
            format!("the partition has {found:?}"),
        )
    }
}

async fn configure(flags: &PeerOptions) -> Result<EngineConfig, String> {
    let dir = Path::new(DATA_DIR);
    rt::fs::create_dir_all(dir).await.unwrap();
    rt::fs::sync_dir(Path::new("/")).await.unwrap();
    let placement = locate(dir, flags, None).await.map_err(|e| e.to_string())?;
    let mut config = EngineConfig::new(dir.into());
    config.memory_bytes = 1;
    config.node_id = placement.node_id;
    let client = flags.client_address.as_ref().unwrap_or(&placement.address);
    config.advertised_host = dns::split(client).unwrap().0.to_string();
    config.advertised_port = 9092;
    config.more_peer_listeners = placement.listen[1..].to_vec();
    config.cluster = Some(ClusterConfig {
        listeners: BTreeMap::new(),
        seeds: flags.seeds.clone(),
        listen: placement.listen[0],
        address: placement.address,
        replaces_lost_disk: false,
    });
    Ok(config)
}

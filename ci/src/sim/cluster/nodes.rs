//! The nodes of a simulated cluster: starts and kills brokers, moves their disks and inspects their metadata.

use super::tiering::Tier;
use crate::sim::corruption;
use crate::sim::run_plan::UNPACKED_PRODUCER_BYTES;
use crate::sim::security::SecurityContext;
use crate::sim::write_through::{
    WriteThroughCounts, WriteThroughMode, erase_delay_ms, erase_delay_setting,
};
#[cfg(test)]
use millrace_engine::api::PeerOptions;
use millrace_engine::api::{
    Broker, ClusterConfig, EngineConfig, EngineHandle, Mailboxes, SmallParts,
};
use millrace_engine::mirror::source::MirrorSource;
use millrace_meta::{
    ApplyError, Command, FeatureLevel, Image, PartitionChange, PartitionMeta, QuorumRole,
};
use millrace_net::{Listeners, NetConfig, NetShared, serve};
use millrace_rt::sim::{CrashPolicy, MachineId, Sim};
use millrace_rt::{self as rt, Class, Listener};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace_engine::api::PEER_PORT;

/// The nodes of the usual cluster.
pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Every node that a client may ask.
pub const ADDRESSES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];
/// Where the first disk lies that was taken out of a node.
const SHELF: u32 = 100;
const SHARDS: usize = 2;
/// The nodes of one seed in this many have [`MANY_SHARDS`].
const MANY_SHARDS_OF: u64 = 11;
const MANY_SHARDS: usize = 8;
const CLIENT_PORT: u16 = 9092;
/// With this journal, write-through begins at 4 to 32 KiB. A file still holds the largest batch of any run.
pub(super) const SMALL_JOURNAL: SmallParts = SmallParts {
    journal_file_bytes: 256 << 10,
    journal_files_max: 3,
    backlog_bytes_max: 512 << 10,
    cache_bytes: 2 << 20,
    file_syncs_max: 32,
};

/// How long a cluster may take to converge by itself, in virtual time.
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a coordinator that was paused may say what it knew, as in Kafka, until it hears that it was replaced.
pub const STALE_MAX: Duration = Duration::from_secs(5);

pub fn address(node: NodeId, port: u16) -> SocketAddr {
    ([10, 0, 1, node.0 as u8], port).into()
}

/// Where clients reach a node.
pub fn client_address(node: NodeId) -> SocketAddr {
    address(node, CLIENT_PORT)
}

pub fn machine(node: NodeId) -> MachineId {
    MachineId(node.0 as u32)
}

/// The options of a new node that knows only the seeds. Gives its machine an address, which the node then advertises.
#[cfg(test)]
pub(super) fn joining_options(sim: &Sim, node: NodeId) -> PeerOptions {
    let ip = address(node, PEER_PORT).ip();
    sim.net().set_addresses(machine(node), &[ip]);
    PeerOptions {
        seeds: Vec::from(NODES.map(|seed| address(seed, PEER_PORT).to_string())),
        ..PeerOptions::default()
    }
}

/// Broker settings by name.
type Settings = &'static [(&'static str, &'static str)];

/// What a node is told when it starts.
pub(super) fn config(
    node: NodeId,
    seeds: &[NodeId],
    guard: Option<&SecurityContext>,
    settings: Settings,
) -> EngineConfig {
    let mut config = EngineConfig::new("/data".into());
    config.memory_bytes = 1;
    config.node_id = node;
    config.advertised_host = client_address(node).ip().to_string();
    let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
    config.broker_settings.extend(settings.iter().map(owned));
    if guard.is_some() {
        config.broker_settings.extend(SecurityContext::settings());
    }
    config.cluster = Some(ClusterConfig {
        listeners: guard.map_or_else(BTreeMap::new, |guard| guard.listeners(node).collect()),
        seeds: seeds
            .iter()
            .map(|id| address(*id, PEER_PORT).to_string())
            .collect(),
        listen: address(node, PEER_PORT),
        address: address(node, PEER_PORT).to_string(),
        replaces_lost_disk: false,
    });
    config
}

/// What a node reaches outside its cluster.
#[derive(Default)]
pub(super) struct External {
    tier: Option<Tier>,
    mirror_source: Option<Arc<dyn MirrorSource>>,
}

/// Starts all shards of a node.
pub(super) async fn start_shards(
    config: EngineConfig,
    shards: usize,
    external: External,
) -> Result<RunningNode, String> {
    let boxes = Mailboxes::new(shards);
    if let Some(tier) = external.tier {
        boxes.set_tier(tier.options());
    }
    if let Some(source) = external.mirror_source {
        boxes.set_mirror_source(source);
    }
    let handle = boxes.handle();
    let starting: Vec<_> = (0..shards)
        .map(|shard| {
            Sim::handle().on_shard(shard, || {
                let start = Broker::start(config.clone(), shard, boxes.clone());
                rt::spawn_joined(Class::Background, start)
            })
        })
        .collect();
    let mut brokers = Vec::new();
    for one in starting {
        brokers.push(one.await.map_err(|error| error.to_string())?);
    }
    Ok(RunningNode { brokers, handle })
}

/// Starts all shards of a node, and serves clients.
pub(super) async fn run(
    config: EngineConfig,
    shards: usize,
    guard: Option<Rc<SecurityContext>>,
    external: External,
) -> Result<RunningNode, String> {
    let node = config.node_id;
    let RunningNode { brokers, handle } = start_shards(config, shards, external).await?;
    let (net, listeners) =
        bind_listeners(node, shards, guard.as_deref()).map_err(|error| error.to_string())?;
    if let Some(guard) = guard {
        guard.on_node_start(node, &brokers);
    }
    let shared = NetShared::new(shards);
    for (broker, listeners) in brokers.iter().zip(listeners) {
        Sim::handle().on_shard(broker.shard(), || {
            let serving = serve(broker.clone(), listeners, net.clone(), shared.clone(), drop);
            rt::spawn(Class::Network, serving);
        });
    }
    Ok(RunningNode { brokers, handle })
}

/// Binds the client listeners of each shard.
fn bind_listeners(
    node: NodeId,
    shards: usize,
    guard: Option<&SecurityContext>,
) -> io::Result<(Arc<NetConfig>, Vec<Listeners>)> {
    if let Some(guard) = guard {
        return Ok((Arc::new(guard.net_config(node)), guard.bind(node, shards)?));
    }
    let listener = Listener::bind(client_address(node))?;
    let host = client_address(node).ip().to_string();
    let net = NetConfig::advertising(host, CLIENT_PORT, Vec::new());
    let of_shard = |_| Ok(vec![listener.try_clone()?].into());
    let listeners = (0..shards).map(of_shard).collect::<io::Result<_>>()?;
    Ok((Arc::new(net), listeners))
}

/// A running node.
pub(super) struct RunningNode {
    /// By shard.
    pub(super) brokers: Vec<Broker>,
    handle: EngineHandle,
}

/// Clones refer to the same cluster.
#[derive(Clone)]
pub struct Cluster {
    pub sim: Sim,
    /// The seeds that each node is started with.
    nodes: Rc<RefCell<BTreeMap<NodeId, Vec<NodeId>>>>,
    /// Disks that were taken out of nodes.
    taken: Rc<Cell<u32>>,
    running: Rc<RefCell<BTreeMap<NodeId, RunningNode>>>,
    /// The shards of nodes in a controlled shutdown, which still lead partitions and apply metadata.
    stopping: Rc<RefCell<BTreeMap<NodeId, Vec<Broker>>>>,
    /// Present if some clients authenticate.
    security: Option<Rc<SecurityContext>>,
    settings: Settings,
    shards: usize,
    /// The nodes whose number of shards differs from `shards`.
    shards_by_node: Rc<RefCell<BTreeMap<NodeId, usize>>>,
    unpacked_producer_bytes: Option<usize>,
    erase_delay_ms: Option<u64>,
    pub write_through: WriteThroughMode,
    /// Summed over the nodes that were killed.
    pub write_through_counts: Rc<RefCell<WriteThroughCounts>>,
    /// The nodes that stand in for an earlier release.
    feature_level_max: Rc<RefCell<BTreeMap<NodeId, FeatureLevel>>>,
    /// Whether nodes start with `--replace-lost-disk`.
    accepts_lost_disks: Rc<Cell<bool>>,
    /// The data directories after `/data`, by node.
    more_data_dirs: Rc<RefCell<BTreeMap<NodeId, Vec<PathBuf>>>>,
    /// Node N is in rack N modulo this number; 0 for no racks.
    racks: Rc<Cell<i32>>,
    adjust_config: fn(&mut EngineConfig),
    pub tier: Option<Tier>,
    mirror_source: Option<Arc<dyn MirrorSource>>,
}

impl Cluster {
    pub fn new(sim: &Sim) -> Cluster {
        Cluster::of(sim, &NODES)
    }

    /// A cluster that these nodes found together.
    pub fn of(sim: &Sim, founders: &[NodeId]) -> Cluster {
        let nodes = founders.iter().map(|node| (*node, founders.to_vec()));
        Cluster {
            sim: sim.clone(),
            nodes: Rc::new(RefCell::new(nodes.collect())),
            taken: Rc::default(),
            running: Rc::default(),
            stopping: Rc::default(),
            security: None,
            settings: &[],
            shards: SHARDS,
            shards_by_node: Rc::default(),
            unpacked_producer_bytes: None,
            erase_delay_ms: None,
            write_through: WriteThroughMode::Occasional,
            write_through_counts: Rc::default(),
            feature_level_max: Rc::default(),
            accepts_lost_disks: Rc::default(),
            more_data_dirs: Rc::default(),
            racks: Rc::default(),
            adjust_config: |_| {},
            tier: None,
            mirror_source: None,
        }
    }

    /// Makes some clients of the cluster authenticate.
    pub fn with_security(self, guard: Option<Rc<SecurityContext>>) -> Cluster {
        Cluster {
            security: guard,
            ..self
        }
    }

    /// Starts nodes with a bucket.
    pub fn with_tier(self, tier: Option<Tier>) -> Cluster {
        Cluster { tier, ..self }
    }

    pub fn with_mirror_source(self, source: Arc<dyn MirrorSource>) -> Cluster {
        Cluster {
            mirror_source: Some(source),
            ..self
        }
    }

    pub(super) fn external(&self) -> External {
        External {
            tier: self.tier.clone(),
            mirror_source: self.mirror_source.clone(),
        }
    }

    pub fn with_settings(self, settings: Settings) -> Cluster {
        Cluster { settings, ..self }
    }

    /// Applies `adjust_config` to the configuration of every node that starts.
    pub fn with_adjusted_config(self, adjust_config: fn(&mut EngineConfig)) -> Cluster {
        Cluster {
            adjust_config,
            ..self
        }
    }

    /// A handle to the same cluster that starts nodes with `--replace-lost-disk`.
    pub fn replacing_lost_disks(&self) -> Cluster {
        Cluster {
            accepts_lost_disks: Rc::new(Cell::new(true)),
            ..self.clone()
        }
    }

    pub fn with_write_through(self, write_through: WriteThroughMode) -> Cluster {
        Cluster {
            write_through,
            ..self
        }
    }

    /// Varies the number of shards, the memory for producers and the pace of erasure with the seed.
    pub fn sized_by(self, seed: u64) -> Cluster {
        let has_many = seed % MANY_SHARDS_OF == 5;
        Cluster {
            shards: if has_many { MANY_SHARDS } else { SHARDS },
            unpacked_producer_bytes: UNPACKED_PRODUCER_BYTES[seed as usize / 3 % 4],
            erase_delay_ms: erase_delay_ms(seed),
            ..self
        }
    }

    /// Has [`Cluster::start_all`] skip a node. Returns its seeds, for [`Cluster::add`].
    pub fn hold(&self, node: NodeId) -> Vec<NodeId> {
        self.nodes
            .borrow_mut()
            .remove(&node)
            .expect("a node of the cluster")
    }

    /// From its next startup on, a node bootstraps a cluster at no higher level, and stands in for the oldest release that supports
    /// the level and may run beside this one.
    pub fn limit_feature_level(&self, node: NodeId, level: FeatureLevel) {
        self.feature_level_max.borrow_mut().insert(node, level);
    }

    /// Sets the number of shards that a node has from its next startup on.
    pub fn set_shards(&self, node: NodeId, shards: usize) {
        self.shards_by_node.borrow_mut().insert(node, shards);
    }

    fn shards_of(&self, node: NodeId) -> usize {
        let shards = self.shards_by_node.borrow().get(&node).copied();
        shards.unwrap_or(self.shards)
    }

    /// Starts nodes with `--replace-lost-disk` from now on.
    pub fn accept_lost_disks(&self) {
        self.accepts_lost_disks.set(true);
    }

    /// Sets the data directories after `/data` that a node has from its next startup on.
    pub fn set_more_data_dirs(&self, node: NodeId, dirs: &[&str]) {
        let dirs = dirs.iter().map(PathBuf::from).collect();
        self.more_data_dirs.borrow_mut().insert(node, dirs);
    }

    /// Spreads the nodes over this many racks, from their next startup on.
    pub fn set_racks(&self, count: i32) {
        self.racks.set(count);
    }

    pub fn rack(&self, node: NodeId) -> Option<String> {
        Some(format!("rack{}", node.0.checked_rem(self.racks.get())?))
    }

    fn config(&self, node: NodeId, seeds: &[NodeId]) -> EngineConfig {
        let mut config = config(node, seeds, self.security.as_deref(), self.settings);
        config.broker_settings.extend(
            self.rack(node)
                .map(|rack| ("broker.rack".to_string(), rack)),
        );
        config
            .broker_settings
            .extend(self.erase_delay_ms.map(erase_delay_setting));
        config.unpacked_producer_bytes_max = self.unpacked_producer_bytes;
        config.write_through = self.write_through != WriteThroughMode::Off;
        config.small = self.write_through.is_frequent().then_some(SMALL_JOURNAL);
        if let Some(level) = self.feature_level_max.borrow().get(&node) {
            config.bootstrap_level_max = *level;
            config.feature_level_max = FeatureLevel::OLDEST_PEER.max(*level);
        }
        if let Some(dirs) = self.more_data_dirs.borrow().get(&node) {
            config.more_data_dirs = dirs.clone();
        }
        config.accepts_lost_data_dirs = self.accepts_lost_disks.get();
        if let Some(cluster) = &mut config.cluster {
            cluster.replaces_lost_disk = self.accepts_lost_disks.get();
        }
        (self.adjust_config)(&mut config);
        config
    }

    /// Shard 0 of a running node.
    pub fn broker(&self, node: NodeId) -> Broker {
        self.running.borrow()[&node].brokers[0].clone()
    }

    /// All shards of a running node.
    pub fn brokers(&self, node: NodeId) -> Vec<Broker> {
        self.running.borrow()[&node].brokers.clone()
    }

    /// Has [`Cluster::start_all`] start one more node, with these seeds.
    pub fn add(&self, node: NodeId, seeds: &[NodeId]) {
        self.nodes.borrow_mut().insert(node, seeds.to_vec());
    }

    /// Kills a node, and has [`Cluster::start_all`] leave it away.
    pub fn remove(&self, node: NodeId) {
        self.nodes.borrow_mut().remove(&node);
        self.kill(node, CrashPolicy::Process);
    }

    /// Replaces a removed node in the seeds of the others, as the manual asks: a node that loses its disk needs a seed that is a member.
    pub fn replace_seed(&self, removed: NodeId) {
        let members = self.nodes();
        for seeds in self.nodes.borrow_mut().values_mut() {
            if seeds.contains(&removed) {
                seeds.clone_from(&members);
            }
        }
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.borrow().keys().copied().collect()
    }

    /// Gives a node that does not run an empty disk, and returns where the old one lies.
    pub fn take_disk(&self, node: NodeId) -> MachineId {
        let place = self.spare_disk();
        self.exchange_disk(node, place);
        for dir in self
            .more_data_dirs
            .borrow()
            .get(&node)
            .into_iter()
            .flatten()
        {
            self.sim.disk_of(machine(node)).mount(dir, None);
        }
        place
    }

    /// Takes an atomic snapshot of a node's files, and returns where the copy lies.
    pub fn copy_disk(&self, node: NodeId) -> MachineId {
        let place = self.spare_disk();
        let copy = self.sim.disk_of(place);
        for (path, bytes) in corruption::snapshot_files(&self.sim.disk_of(machine(node))) {
            copy.write_raw(&path, &bytes);
        }
        place
    }

    fn spare_disk(&self) -> MachineId {
        MachineId(SHELF + self.taken.replace(self.taken.get() + 1))
    }

    /// Exchanges the disk of a node that does not run with one that was taken out.
    pub fn exchange_disk(&self, node: NodeId, place: MachineId) {
        self.sim.swap_disks(machine(node), place);
    }

    /// Starts all nodes that do not run, and waits until they serve.
    pub async fn start_all(&self) -> Result<(), String> {
        self.start_in_turn(|| Duration::ZERO).await
    }

    /// The same, beginning with any of them, and with a pause after each.
    pub async fn start_in_turn(&self, pause: impl Fn() -> Duration) -> Result<(), String> {
        let missing = self.nodes.borrow().clone().into_iter();
        let mut missing: Vec<_> = missing.filter(|(node, _)| !self.is_up(*node)).collect();
        let first = self.sim.random() as usize % missing.len().max(1);
        missing.rotate_left(first);
        let mut starting = Vec::new();
        for (node, seeds) in missing {
            starting.push((
                node,
                self.sim.spawn_on(
                    machine(node),
                    run(
                        self.config(node, &seeds),
                        self.shards_of(node),
                        self.security.clone(),
                        self.external(),
                    ),
                ),
            ));
            rt::sleep(pause()).await;
        }
        let mut refused = Ok(());
        for (node, one) in starting {
            match one.outcome().await {
                Some(Ok(started)) => {
                    self.running.borrow_mut().insert(node, started);
                }
                // The cluster has completed the removal while the node was down.
                Some(Err(why)) if why.ends_with(&ApplyError::NodeRemoved(node).to_string()) => {
                    self.remove(node)
                }
                Some(Err(why)) => {
                    self.kill(node, CrashPolicy::Process);
                    refused = Err(why);
                }
                None => refused = Err("killed while it started".to_string()),
            }
        }
        refused
    }

    /// Adds a node and starts it, also while others are still starting.
    pub async fn start_only(&self, node: NodeId, seeds: &[NodeId]) -> Result<(), String> {
        self.add(node, seeds);
        let starting = run(
            self.config(node, seeds),
            self.shards_of(node),
            self.security.clone(),
            self.external(),
        );
        let started = self.sim.spawn_on(machine(node), starting).outcome().await;
        let running = started.ok_or("killed while it started")??;
        self.running.borrow_mut().insert(node, running);
        Ok(())
    }

    pub fn is_up(&self, node: NodeId) -> bool {
        self.running.borrow().contains_key(&node)
    }

    pub fn kill(&self, node: NodeId, policy: CrashPolicy) {
        if let Some(guard) = &self.security {
            guard.on_node_stop(node);
        }
        if let Some(running) = self.running.borrow_mut().remove(&node) {
            for broker in &running.brokers {
                let mut counts = self.write_through_counts.borrow_mut();
                counts.add_shard(&broker.metrics());
            }
        }
        self.sim.crash_node(machine(node), policy);
    }

    /// Stops a node as SIGTERM does.
    pub async fn stop(&self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.borrow_mut().remove(&node) else {
            return Ok(());
        };
        running.handle.stop();
        let brokers = running.brokers.clone();
        self.stopping.borrow_mut().insert(node, brokers);
        let closing = running.brokers.into_iter().map(|broker| async move {
            broker.stopped().await;
            broker.close().await.map_err(|error| error.to_string())
        });
        let closing = async { rt::join_all(closing).await.into_iter().collect() };
        let closed = self.sim.spawn_on(machine(node), closing);
        let closed = closed.outcome().await.unwrap_or(Ok(()));
        self.stopping.borrow_mut().remove(&node);
        self.kill(node, CrashPolicy::Process);
        closed
    }

    /// Waits as a node with `--stop-when-safe` does after SIGTERM, and returns for how long.
    #[cfg(test)]
    pub async fn await_stop_permit(&self, node: NodeId, timeout: Duration) -> Duration {
        let (handle, began) = (self.running.borrow()[&node].handle.clone(), rt::now());
        handle.await_stop_permit(timeout).await;
        rt::now() - began
    }

    /// Whether `/ready` of a running node would succeed.
    pub async fn is_ready(&self, node: NodeId) -> bool {
        let handle = self.running.borrow()[&node].handle.clone();
        handle
            .readiness()
            .await
            .is_some_and(|readiness| readiness.ready)
    }

    /// The metadata of every node that runs.
    pub fn images(&self) -> Vec<Arc<Image>> {
        let running = self.running.borrow();
        running
            .values()
            .map(|node| node.brokers[0].image())
            .collect()
    }

    /// # Panics
    /// No node runs.
    pub fn newest_image(&self) -> Arc<Image> {
        let newest = self.images().into_iter().max_by_key(|image| image.version);
        newest.expect("a node runs")
    }

    /// Whether a node has files of a partition in its first data directory.
    pub fn has_files(&self, node: NodeId, topic: &str, index: usize) -> bool {
        let name = format!("{topic}-{index}");
        let files = self.sim.disk_of(machine(node)).files();
        files
            .iter()
            .any(|file| file.parent().is_some_and(|dir| dir.ends_with(&name)))
    }

    /// A partition as the node with the newest metadata sees it.
    pub fn partition(&self, topic: &str, index: usize) -> Option<PartitionMeta> {
        let images = self.images();
        let newest = images.iter().max_by_key(|image| image.version)?;
        newest.topic(topic)?.partitions.get(index).cloned()
    }

    /// Describes an ISR member that is missing an acknowledged record, if there is one.
    pub fn isr_member_missing(&self, topic: &str, index: usize, offset: i64) -> Option<String> {
        let mut images = self.images();
        // A leader that is stopping may be the first to apply a committed change of the ISR.
        let stopping = self.stopping.borrow();
        images.extend(stopping.values().flatten().map(|broker| broker.image()));
        let newest = images.iter().max_by_key(|image| image.version)?;
        let topic = newest.topic(topic)?;
        let id = PartitionId::new(topic.id, index as i32);
        let running = self.running.borrow();
        let partition = topic.partitions.get(index)?;
        let end = |node: &NodeId| {
            let node = running.get(node)?;
            let broker = &node.brokers[node.brokers[0].owner(id)];
            broker.partitions.durable_end(id)
        };
        let mut in_sync = partition.isr.iter();
        let lacks = in_sync.find(|node| end(node).is_some_and(|end| end.0 <= offset))?;
        let ends: Vec<_> = partition.isr.iter().map(end).collect();
        Some(format!("{lacks}, with {ends:?} in {partition:?}"))
    }

    /// The durable log end offset of a node's replica; `None` unless the node runs and the log is complete and intact.
    pub fn durable_end(&self, node: NodeId, topic: &str, index: usize) -> Option<i64> {
        let running = self.running.borrow();
        let brokers = &running.get(&node)?.brokers;
        let id = PartitionId::new(brokers[0].image().topic(topic)?.id, index as i32);
        Some(brokers[brokers[0].owner(id)].partitions.durable_end(id)?.0)
    }

    /// Whether a partition has a leader, and every replica is in the ISR with a log as long as the leader's.
    pub fn is_fully_replicated(&self, topic: &str, index: usize) -> bool {
        self.partition(topic, index).is_some_and(|partition| {
            let end = |node: NodeId| self.durable_end(node, topic, index);
            let leader_end = end(partition.leader);
            let is_in_sync =
                |node: &NodeId| partition.isr.contains(node) && end(*node) == leader_end;
            leader_end.is_some() && partition.replicas.iter().all(is_in_sync)
        })
    }

    /// Waits until the metadata quorum has three voters and no member is still being added.
    pub async fn has_all_voters(&self) -> bool {
        let is_settled = |image: &Arc<Image>| {
            let with = |seat| image.members.iter().filter(|m| m.seat == seat).count();
            with(QuorumRole::Invited) == 0 && with(QuorumRole::Voter) >= NODES.len()
        };
        self.until(|| self.images().iter().all(is_settled)).await
    }

    /// The node that leads the metadata group, and so decides who leads partitions.
    pub async fn controller(&self) -> Option<NodeId> {
        let broker = {
            let running = self.running.borrow();
            running.values().next()?.brokers[0].clone()
        };
        let progress = broker.metadata.progress().await.ok()?;
        Some(progress.leader)
    }

    /// Has another replica in sync lead a partition, if somebody decides that now.
    pub async fn move_leader(&self, topic: &str, index: usize) {
        let Some(partition) = self.partition(topic, index) else {
            return;
        };
        let is_other = |node: &&NodeId| **node != partition.leader;
        let others: Vec<NodeId> = partition.isr.iter().filter(is_other).copied().collect();
        if let Some(leader) = others.get(self.sim.random() as usize % others.len().max(1)) {
            self.propose_leader(topic, index, *leader).await;
        }
    }

    /// Has a certain replica lead a partition, and waits until every node knows.
    pub async fn lead(&self, topic: &str, index: usize, leader: NodeId) {
        let leads = |image: &Arc<Image>| {
            let topic = image.topic(topic);
            topic.is_some_and(|topic| topic.partitions[index].leader == leader)
        };
        while !self.images().iter().all(leads) {
            self.propose_leader(topic, index, leader).await;
            rt::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Proposes a leader once. Nothing changes unless that replica is in the ISR.
    pub async fn propose_leader(&self, topic: &str, index: usize, leader: NodeId) {
        let newest = self.images().into_iter().max_by_key(|image| image.version);
        let change = newest.and_then(|image| {
            let topic = image.topic(topic)?.clone();
            let partition = topic.partitions.get(index)?;
            let start = image.broker(leader)?.peer.as_ref()?.incarnation;
            Some(PartitionChange {
                topic: topic.id,
                index: index as i32,
                version: partition.version,
                leader,
                isr: partition.isr.clone(),
                replicas: Vec::new(),
                unclean: false,
                judged: vec![(leader, start)],
            })
        });
        let any = {
            let running = self.running.borrow();
            let at = self.sim.random() as usize % running.len().max(1);
            let node = running.values().nth(at);
            node.map(|node| node.brokers[0].clone())
        };
        if let (Some(change), Some(broker)) = (change, any) {
            let moved = broker.metadata.propose(Command::ChangePartitions {
                nodes: Vec::new(),
                partitions: vec![change],
            });
            // Whoever decides may be away.
            let _in_time = rt::timeout(Duration::from_millis(500), moved).await;
        }
    }

    /// Waits for something that has to happen by itself.
    pub async fn until(&self, done: impl Fn() -> bool) -> bool {
        let began = rt::now();
        while !done() {
            if rt::now() - began > CONVERGENCE_TIMEOUT {
                return false;
            }
            rt::sleep(Duration::from_millis(2)).await;
        }
        true
    }

    /// Waits until every partition of a topic has a leader and a full ISR.
    pub async fn wait_for_full_isr(&self, topic: &str) -> bool {
        self.until(|| {
            let images = self.images();
            let newest = images.iter().max_by_key(|image| image.version);
            let topic = newest.and_then(|image| image.topic(topic));
            let is_whole =
                |p: &PartitionMeta| p.leader != NodeId::NONE && p.isr.len() == p.replicas.len();
            topic.is_some_and(|topic| topic.partitions.iter().all(is_whole))
        })
        .await
    }
}

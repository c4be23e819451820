//! This node's cluster membership: opens its metadata, registers it, and runs the controller task.
//!
//! A data directory that has served in a cluster never bootstraps another one.

mod acceptor;
mod admission;
mod catch_up;
mod discovery;
mod duplicates;
mod foreign;
mod handovers;
pub(super) mod joining;
mod links;
mod old_copies;
mod protection;
mod removal;
mod retention_check;

use super::identity::DirectoryIdentity;
use super::start::StartError;
use crate::peers::Dialer;
use crate::peers::address_book::AddressBook;
use crate::peers::hello::Hello;
use crate::peers::identity::PeerIdentity;
use crate::services::partitions::DiskSpaceBoard;
use crate::services::replication::Replication;
use crate::shard::Shard;
use crate::shard::config::{ClusterConfig, EngineConfig, OnFatal};
use crate::shard::mail::ShardHub;
use crate::shard::peer_board::{CLOCK_SKEW_MAX_MS, PeerBoard};
use duplicates::DirectoryStatus;
use links::Links;
use millrace_meta::controller::{Controller, Reasons, SESSION_MS};
use millrace_meta::{
    self as meta, Command, MetaError, MetaHandle, MetaOptions, NodeInfo, PeerInfo, QuorumMember,
    RaftTransport,
};
use millrace_rt::{self as rt, Class, Listener, Mono};
use old_copies::MemberFiles;
use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// Interval between log messages about what startup is waiting for.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The controller's tick interval.
const CONTROLLER_TICK: Duration = Duration::from_millis(20);
/// The controller retries a failed proposal at every tick, but warns only this often.
const PROPOSAL_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The tick interval while another node is the controller. A change of the quorum's leader ends the wait early.
const STANDBY_TICK: Duration = Duration::from_secs(1);
/// The controller counts as paused if its task wakes up this late.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(SESSION_MS / 3);
/// How long a founder waits for the others before it serves without them.
const FOUNDERS_TIMEOUT: Duration = Duration::from_secs(10);
/// io_uring releases a closed listener asynchronously, and a node closes one once it knows its ID.
const REBIND_TIMEOUT: Duration = Duration::from_secs(3);
const REBIND_INTERVAL: Duration = Duration::from_millis(5);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FOUNDERS_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// This node's membership in its cluster. Runs on shard 0.
pub struct Cluster {
    config: ClusterConfig,
    /// The certificate for inter-node TLS. Without one, connections are plaintext.
    peer_identity: Option<PeerIdentity>,
    /// The handshake message that this node sends.
    hello: RefCell<Hello>,
    identity: RefCell<DirectoryIdentity>,
    addresses: AddressBook,
    links: Links,
    /// A node that connected to this empty node as to a member of its own cluster.
    former_peer: RefCell<Option<Hello>>,
    member_files: MemberFiles,
    meta: RefCell<Option<MetaHandle>>,
    controller: RefCell<Controller>,
    /// Shard 0, once it serves. The controller sends its RPCs through it.
    shard: RefCell<Weak<Shard>>,
    hub: Arc<ShardHub>,
    space: Arc<DiskSpaceBoard>,
    peers: Arc<PeerBoard>,
    on_rejected: OnFatal,
    on_removed: Option<OnFatal>,
    /// The advertised port of each shard, for each of the listeners in their order.
    core_ports: Vec<Vec<u16>>,
    /// The error message, once the cluster has removed this node or has another data directory for it.
    replaced_error: RefCell<Option<String>>,
    is_registered: Cell<bool>,
    /// Whether this node has bootstrapped the cluster, and every founder has a certificate.
    are_founders_certified: Cell<bool>,
    bootstrap_level_max: meta::FeatureLevel,
    /// Inbound connections that have not completed the handshake.
    pending_handshakes: Cell<usize>,
    last_logged: Cell<Option<Mono>>,
}

impl Cluster {
    /// Starts listening for other nodes.
    pub async fn start(
        config: &EngineConfig,
        cluster: ClusterConfig,
        hub: Arc<ShardHub>,
        space: Arc<DiskSpaceBoard>,
        peers: Arc<PeerBoard>,
    ) -> Result<Rc<Cluster>, StartError> {
        let identity = DirectoryIdentity::load_or_create(&config.data_dir).await?;
        let seeds = cluster.seeds.clone();
        let shards = hub.shards() as u32;
        let mut local = Hello::new(config.node_id, identity.directory.clone(), shards, seeds);
        local.cluster = identity.cluster.clone();
        local.cluster_label = config.cluster_label.clone();
        local.feature_level_max = config.feature_level_max;
        local.address = Some(cluster.address.clone());
        local.access = config.node_access();
        local.retention = meta::StaticRetention::of(&config.broker_settings);
        let listen = [&[cluster.listen][..], &config.more_peer_listeners].concat();
        let listeners = bind_listeners(&listen).await?;
        let core_ports = cluster
            .listeners
            .keys()
            .map(|name| config.core_ports.get(name).cloned());
        let this = Rc::new(Cluster {
            core_ports: core_ports.collect::<Option<_>>().unwrap_or_default(),
            on_removed: config.on_removed.clone(),
            config: cluster,
            peer_identity: config.peer_identity.clone(),
            hello: RefCell::new(local),
            identity: RefCell::new(identity),
            addresses: AddressBook::default(),
            links: Links::default(),
            former_peer: RefCell::default(),
            member_files: MemberFiles::default(),
            meta: RefCell::default(),
            controller: RefCell::default(),
            shard: RefCell::default(),
            hub,
            space,
            peers,
            on_rejected: config
                .on_rejected
                .as_ref()
                .unwrap_or(&config.on_fatal)
                .clone(),
            replaced_error: RefCell::default(),
            is_registered: Cell::new(false),
            are_founders_certified: Cell::new(false),
            bootstrap_level_max: config.bootstrap_level_max.min(config.feature_level_max),
            pending_handshakes: Cell::new(0),
            last_logged: Cell::default(),
        });
        for listener in listeners {
            rt::spawn(Class::Replication, this.clone().accept(listener));
        }
        Ok(this)
    }

    /// This node's handshake message, with its current metadata position.
    pub fn hello(&self) -> Hello {
        let mut local = self.hello.borrow().clone();
        local.metadata = self.meta.borrow().as_ref().map(MetaHandle::position);
        local
    }

    pub fn on_serving(&self, first: &Rc<Shard>) {
        self.shard.replace(Rc::downgrade(first));
    }

    /// A dialer that identifies itself as this node.
    pub fn dialer(&self) -> Dialer {
        Dialer::new(self.hello(), self.peer_identity.clone()).with_addresses(self.addresses.clone())
    }

    /// Whether this data directory has not served in a cluster yet.
    pub fn is_new(&self) -> bool {
        self.identity.borrow().cluster.is_none()
    }

    /// Opens the metadata. A node with an empty disk first joins a cluster or bootstraps one.
    pub async fn open_metadata(
        self: &Rc<Self>,
        config: &EngineConfig,
        options: MetaOptions,
    ) -> Result<MetaHandle, StartError> {
        let exists = meta::exists(&config.data_dir).await?;
        let initial = if exists || (self.config.seeds.is_empty() && !self.is_new()) {
            None
        } else {
            Some(self.initial_metadata(config).await?)
        };
        let mail: Rc<dyn RaftTransport> = self.clone();
        let (dir, node) = (&config.data_dir, config.node_id);
        let mut meta = meta::open_member(dir, node, options.clone(), initial, mail.clone()).await?;
        self.hello.borrow_mut().cluster = Some(meta.image().cluster_id.clone());
        if meta.image().is_removed(node) {
            return Err(StartError::Refused(
                meta::ApplyError::NodeRemoved(node).to_string(),
            ));
        }
        self.check_peer_port(meta.image().feature_level)?;
        self.announce_recovery(&meta);
        if exists {
            self.check_seeds(&meta).await?;
        }
        if exists
            && !meta.is_alone()
            && self.check_directory(&meta).await? == DirectoryStatus::Replaced
        {
            tracing::warn!(
                "this data directory was replaced, or the cluster was recovered without it; rejoining outside the ISR"
            );
            meta.close().await?;
            let members = self.contact_addresses(&meta.image());
            let rejoined = self.join_or_bootstrap(&members).await?;
            meta::discard(dir).await?;
            meta = meta::open_member(dir, node, options, Some(rejoined), mail).await?;
            self.announce_recovery(&meta);
        }
        if meta.is_alone() {
            // This also applies the rest of the metadata log, which a single node commits with its next command.
            meta.propose(self.add_member_command(&meta)).await?;
        }
        self.follow_migration(config, &meta).await?;
        *self.meta.borrow_mut() = Some(meta.clone());
        self.clone().connect_to_members(&meta);
        rt::spawn(
            Class::Replication,
            self.clone().run_controller(meta.clone()),
        );
        rt::spawn(Class::Background, self.clone().discover(meta.clone()));
        rt::spawn(Class::Background, watch_clock(self.peers.clone()));
        Ok(meta)
    }

    fn announce_recovery(&self, meta: &MetaHandle) {
        self.hello.borrow_mut().recovery = meta
            .image()
            .operations
            .recovery
            .as_ref()
            .map(|recovery| recovery.id);
    }

    fn member(&self, raft: u64) -> QuorumMember {
        let local = self.hello.borrow();
        QuorumMember {
            node: local.node,
            raft,
            directory: local.directory.clone(),
            address: self.config.address.clone(),
            seat: meta::QuorumRole::Invited,
        }
    }

    /// The command that adds this node to the members, or updates its address.
    fn add_member_command(&self, meta: &MetaHandle) -> Command {
        Command::AddMember {
            member: self.member(meta.raft_id()),
            gives_up: false,
            is_picked: false,
        }
    }

    /// Registers this node, retrying until a quorum commits it. Founders then wait for each other.
    pub async fn register(&self, meta: &MetaHandle, mut node: NodeInfo) -> Result<(), StartError> {
        self.check_retention(meta).await?;
        self.reopen_migration(meta).await?;
        let image = meta.image();
        let is_level_1 = image.feature_level >= meta::FeatureLevel::V1;
        let has_seeds = self.config.seeds.iter().any(|s| *s != self.config.address);
        node.peer = Some(PeerInfo {
            listeners: self.config.listeners.clone(),
            address: self.config.address.clone(),
            shards: self.hello.borrow().shards,
            incarnation: self.hello.borrow().incarnation,
            away: false,
            metadata_version: is_level_1.then_some(image.version),
            has_seeds: is_level_1.then_some(has_seeds),
            core_ports: if image.feature_level >= meta::FeatureLevel::V3 {
                self.core_ports.clone()
            } else {
                Vec::new()
            },
        });
        let moved = image
            .members
            .iter()
            .any(|m| m.node == node.id && m.address != self.config.address);
        let previous = image
            .broker(node.id)
            .and_then(|broker| broker.peer.as_ref()?.metadata_version);
        let mut progress = ProgressLog::new();
        loop {
            let registered = if moved {
                meta.propose(self.add_member_command(meta)).await.map(drop)
            } else {
                Ok(())
            };
            let registered = match registered {
                Ok(()) => meta.register(node.clone()).await,
                Err(error) => Err(error),
            };
            let registered = match registered {
                Ok(()) => self.skip_forgotten_schema_ids(meta, previous).await,
                Err(error) => Err(error),
            };
            match registered {
                Ok(()) => break,
                // The quorum has no leader yet, or the proposal was lost.
                Err(MetaError::NotLeader) => {}
                // This error is returned without yielding, and the driver needs this thread to clear it.
                Err(MetaError::Short(_)) => rt::sleep(meta::limits::SHORTAGE_PATIENCE).await,
                Err(error) => return Err(error.into()),
            }
            if let Some(why) = self.replaced_error.borrow().clone() {
                return Err(StartError::Refused(why));
            }
            progress.log(|| self.quorum_wait_message(meta));
        }
        self.hello.borrow_mut().registered_at = Some(meta.image().version);
        self.is_registered.set(true);
        if self.is_new() {
            wait_for_founders(meta).await;
        }
        Ok(())
    }

    fn quorum_wait_message(&self, meta: &MetaHandle) -> String {
        let unreachable = self.unreachable_members(&meta.image());
        let mut message =
            "waiting for the metadata quorum: a majority of the voters has to run".to_string();
        if !unreachable.is_empty() {
            message += &format!(
                "; no connection to {}. If their addresses have changed, give a current one in --cluster-seeds",
                unreachable.join(", ")
            );
        }
        message
    }

    /// Stops this node because the cluster has replaced its data directory. Other nodes lead the partitions that it believes it leads.
    fn on_replaced(&self, why: &str) {
        let before = self.replaced_error.replace(Some(why.to_string()));
        // Startup reports the error itself.
        if before.is_none() && !self.is_new() && self.is_registered.get() {
            self.on_rejected.call(why);
        }
    }

    /// Durably binds this data directory to its cluster and node ID.
    pub async fn persist_identity(
        &self,
        config: &EngineConfig,
        meta: &MetaHandle,
    ) -> Result<(), StartError> {
        let settled = DirectoryIdentity {
            cluster: Some(meta.image().cluster_id.clone()),
            node: Some(config.node_id),
            ..self.identity.borrow().clone()
        };
        if *self.identity.borrow() != settled {
            settled.write(&config.data_dir).await?;
            *self.identity.borrow_mut() = settled;
        }
        Ok(())
    }

    fn set_isolated(&self, is_isolated: bool) {
        if is_isolated {
            tracing::warn!(
                "this node cannot reach a majority of the cluster: partitions whose other replicas are unreachable reject writes"
            )
        } else {
            tracing::info!("this node can reach the cluster again")
        }
        self.notify_shards(move |replication| replication.set_isolated(is_isolated));
    }

    fn notify_shards(&self, update: impl Fn(Replication) + Clone + Send + 'static) {
        for shard in 0..self.hub.shards() {
            let update = update.clone();
            let message = move |shard: &Rc<Shard>| update(shard.replication());
            let _stopping = self.hub.send(shard, Box::new(message));
        }
    }

    /// Tracks whether this node is isolated, and proposes the controller's decisions while it leads the metadata quorum.
    async fn run_controller(self: Rc<Self>, meta: MetaHandle) {
        let local = self.hello();
        let handovers = Rc::new(handovers::HandoverQueue::default());
        let (mut leader_seen_at, mut is_isolated) = (rt::now(), false);
        let mut warned_at: Option<Mono> = None;
        let mut logged_reasons = Reasons::default();
        loop {
            if !is_isolated && meta.leader().is_some_and(|leader| leader != local.node) {
                // A standby has nothing to decide. Its pauses do not matter either: a new controller gives every node a full session.
                self.controller.borrow_mut().resign();
                let due = rt::aligned_deadline(STANDBY_TICK);
                let _changed_or_due = rt::until(Some(due), meta.leader_changed()).await;
                leader_seen_at = rt::now();
            } else {
                let slept_at = rt::now();
                rt::sleep(CONTROLLER_TICK).await;
                if rt::now() - slept_at >= CONTROLLER_TICK + PAUSE_THRESHOLD {
                    self.controller.borrow_mut().on_resume(now_ms());
                }
            }
            if meta.leader().is_some() {
                leader_seen_at = rt::now();
            }
            let is_leaderless = rt::now() - leader_seen_at > Duration::from_millis(SESSION_MS);
            if is_isolated != is_leaderless {
                is_isolated = is_leaderless;
                self.set_isolated(is_isolated);
            }
            if meta.leader() != Some(local.node) {
                self.controller.borrow_mut().resign();
                continue;
            }
            let mut plan = {
                let mut controller = self.controller.borrow_mut();
                let node = local.node;
                controller.on_heartbeat(node, local.incarnation, now_ms());
                controller.set_disk_full(node, self.space.is_full());
                controller.on_status(node, local.incarnation, self.peers.status());
                controller.set_fitness(&self.peers.fitness.assessment().cluster);
                controller.plan(&meta.image(), now_ms())
            };
            if let Some(reasons) = plan.reasons.take() {
                log_new_reasons(&logged_reasons, &reasons);
                logged_reasons = reasons;
            }
            let shard = self.shard.borrow().upgrade();
            if let Some(shard) = shard {
                for change in plan.handovers.drain(..) {
                    handovers.add(&shard, change);
                }
                shard
                    .elections()
                    .prefer_longest_logs(&mut plan.partitions, &plan.alternatives)
                    .await;
            }
            let Some(command) = plan.into_command() else {
                continue;
            };
            match meta.propose(command).await {
                Ok(_) | Err(MetaError::NotLeader) => {}
                Err(MetaError::Closed | MetaError::Failed(_)) => return,
                Err(error) => {
                    if warned_at.is_none_or(|at| rt::now() - at >= PROPOSAL_WARNING_INTERVAL) {
                        warned_at = Some(rt::now());
                        tracing::warn!(%error, "failed to commit leader and ISR changes");
                    }
                }
            }
        }
    }
}

/// The controller repeats a decision until it takes effect.
fn log_new_reasons(logged: &Reasons, reasons: &Reasons) {
    for (key @ (node, fault), partitions) in &reasons.replaced {
        if !logged.replaced.contains_key(key) {
            tracing::info!(node = node.0, partitions, "replacing a leader: {fault}");
        }
    }
    for (key @ (node, fault), partitions) in &reasons.awaited {
        if !logged.awaited.contains_key(key) {
            tracing::warn!(
                node = node.0,
                partitions,
                "waiting up to 30 seconds for a leader whose followers may lack acks=1 records: {fault}"
            );
        }
    }
}

/// Opens the listeners for other nodes.
pub(super) async fn bind_listeners(addresses: &[SocketAddr]) -> Result<Vec<Listener>, StartError> {
    let deadline = rt::now() + REBIND_TIMEOUT;
    let mut listeners = Vec::new();
    while let Some(address) = addresses.get(listeners.len()) {
        let error = match Listener::bind(*address) {
            Ok(listener) => {
                listeners.push(listener);
                continue;
            }
            Err(error) => error,
        };
        let advice = match error.kind() {
            ErrorKind::AddrInUse if rt::now() < deadline => {
                rt::sleep(REBIND_INTERVAL).await;
                continue;
            }
            ErrorKind::AddrNotAvailable => {
                "Behind NAT or a published port, use --peer-listen 0.0.0.0 and give the public address with --peer-advertise"
            }
            _ => "Choose another --peer-listen",
        };
        return Err(StartError::Refused(format!(
            "cannot listen for other nodes on {address}: {error}. {advice}"
        )));
    }
    Ok(listeners)
}

/// Waits for the other founders, so that the first topics can have replicas on all of them and the metadata survives the loss of one.
async fn wait_for_founders(meta: &MetaHandle) {
    let since = rt::now();
    while rt::now() - since < FOUNDERS_TIMEOUT {
        let image = meta.image();
        let voters = image
            .members
            .iter()
            .filter(|m| m.seat == meta::QuorumRole::Voter);
        let has_shrunk = !image.operations.removed.is_empty();
        if has_shrunk || image.brokers.len().min(voters.count()) >= image.founders {
            return;
        }
        rt::sleep(FOUNDERS_POLL_INTERVAL).await;
    }
    tracing::warn!("serving clients although not all founders of the cluster have joined");
}

/// Logs when this node's wall clock becomes skewed against the cluster's, and when it recovers.
async fn watch_clock(peers: Arc<PeerBoard>) {
    let mut was_skewed = false;
    loop {
        rt::sleep_until(rt::aligned_deadline(CLOCK_CHECK_INTERVAL)).await;
        let skew_ms = peers.clock_skew_ms();
        let is_skewed = skew_ms.saturating_abs() > CLOCK_SKEW_MAX_MS;
        match (was_skewed, is_skewed) {
            (false, true) => tracing::warn!(
                skew_seconds = skew_ms / 1_000,
                "this node's clock differs from the median of the cluster; retention and expiry use the earlier of the two. Check NTP"
            ),
            (true, false) => tracing::info!("this node's clock agrees with the cluster again"),
            (false, false) | (true, true) => {}
        }
        was_skewed = is_skewed;
    }
}

fn now_ms() -> u64 {
    rt::now().as_nanos() / 1_000_000
}

/// Periodically logs what startup is waiting for, once the wait is noticeable.
pub(super) struct ProgressLog(Mono);

impl ProgressLog {
    pub(super) fn new() -> ProgressLog {
        ProgressLog(rt::now() + PROGRESS_LOG_INTERVAL / 5)
    }

    pub(super) fn log(&mut self, message: impl FnOnce() -> String) {
        if rt::now() >= self.0 {
            self.0 = rt::now() + PROGRESS_LOG_INTERVAL;
            tracing::info!("{}", message());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Mailboxes;
    use futures_lite::future::poll_once;
    use millrace_rt::sim::{FaultOn, Sim, SimConfig};
    use std::pin::pin;

    /// A node that has bootstrapped a cluster alone, and has not registered yet.
    async fn unregistered_node() -> (Rc<Cluster>, MetaHandle, NodeInfo) {
        let config = EngineConfig::new("/data".into());
        rt::fs::create_dir_all(&config.data_dir).await.unwrap();
        let address = "127.0.0.1:9191";
        let cluster = ClusterConfig {
            seeds: Vec::new(),
            listen: address.parse().unwrap(),
            address: address.to_string(),
            listeners: Default::default(),
            replaces_lost_disk: false,
        };
        let boxes = Mailboxes::new(1);
        let (hub, space, peers) = (boxes.hub.clone(), boxes.space.clone(), boxes.peers.clone());
        let cluster = Cluster::start(&config, cluster, hub, space, peers)
            .await
            .unwrap();
        let meta = cluster
            .open_metadata(&config, MetaOptions::default())
            .await
            .unwrap();
        let node = NodeInfo {
            id: config.node_id,
            host: "host".to_string(),
            port: 9092,
            rack: None,
            peer: None,
        };
        (cluster, meta, node)
    }

    #[test]
    fn registration_waits_out_a_resource_shortage() {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let (cluster, meta, node) = unregistered_node().await;
            sim.disk()
                .fail_next_with(FaultOn::Write, u32::MAX, libc::ENOSPC);
            let blocked = meta.propose(cluster.add_member_command(&meta)).await;
            assert!(matches!(blocked, Err(MetaError::Short(_))), "{blocked:?}");

            // Ends a retry loop that never yields, which would otherwise hang the test.
            cluster
                .replaced_error
                .replace(Some("retried without yielding".to_string()));
            let mut registration = pin!(cluster.register(&meta, node.clone()));
            let first_poll = poll_once(registration.as_mut()).await;
            assert!(first_poll.is_none(), "{first_poll:?}");
            cluster.replaced_error.replace(None);

            sim.disk().heal();
            let registered = rt::timeout(Duration::from_secs(30), registration).await;
            assert!(matches!(registered, Some(Ok(()))), "{registered:?}");
            assert!(meta.image().broker(node.id).is_some());
        });
    }
}

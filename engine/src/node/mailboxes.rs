//! The channels between the shards of a node, and the handle through which other threads reach them.

use super::controlled_shutdown::transfer_leaderships;
use super::metrics::{self, ShardMetrics};
use super::recovery_plan::RecoveryPlan;
use super::stop::begin_stop;
use crate::mirror::source::MirrorSource;
use crate::mirror::status::MirroringStatus;
use crate::peers::Dialer;
use crate::services::operations::Readiness;
use crate::services::partitions::{DiskSpaceBoard, ProducerAdmission, StopOutcome};
use crate::shard::Shard;
use crate::shard::fitness_board::NodeFault;
use crate::shard::mail::{ShardHub, ShardMessage};
use crate::shard::peer_board::PeerBoard;
use crate::shard::tier_board::TierBoard;
use millrace_meta::Image;
use millrace_meta::stop_check::StopVerdict;
use millrace_rt::{self as rt, Class, InboxReceiver, InboxSender};
use millrace_storage::journal::device::DeviceModels;
use millrace_storage::manifest::{JournalRef, Manifest};
use millrace_storage::rate_limits::RateLimits;
use millrace_tier::TierOptions;
use millrace_tier::status::TierStatus;
use millrace_types::credentials::Users;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A shard's index with its new journal, or with the reason why its recovery failed.
pub type RecoveryReport = (usize, Result<JournalRef, String>);

/// The result of a shard's part in materializing the old journals.
pub type MaterializeReport = Result<(), String>;

/// A shard's index with the result of its shutdown.
pub type ShutdownReport = (usize, Result<StopOutcome, String>);

/// The end of a channel, until its shard takes it.
pub type TakeOnce<T> = Mutex<Option<T>>;

/// Channels between the shards of a node, created before their threads.
pub struct Mailboxes {
    pub(super) hub: Arc<ShardHub>,
    pub(super) space: Arc<DiskSpaceBoard>,
    pub(super) devices: DeviceModels,
    pub(super) peers: Arc<PeerBoard>,
    /// The number of share sessions on all shards.
    pub(super) share_sessions: Arc<AtomicUsize>,
    pub(super) producers: Arc<ProducerAdmission>,
    pub(super) rate_limits: Arc<RateLimits>,
    pub(super) tier: Arc<TierBoard>,
    pub(super) mirror_source: SourceSlot,
    pub(super) shutdown_progress: Arc<AtomicU64>,
    pub(super) inboxes: Vec<TakeOnce<InboxReceiver<ShardMessage>>>,
    pub(super) startup: Vec<(
        InboxSender<StartupCommand>,
        TakeOnce<InboxReceiver<StartupCommand>>,
    )>,
    pub(super) materialize_reports: (
        InboxSender<MaterializeReport>,
        TakeOnce<InboxReceiver<MaterializeReport>>,
    ),
    pub(super) recovery_reports: (
        InboxSender<RecoveryReport>,
        TakeOnce<InboxReceiver<RecoveryReport>>,
    ),
    pub(super) shutdown_reports: (
        InboxSender<ShutdownReport>,
        TakeOnce<InboxReceiver<ShutdownReport>>,
    ),
}

/// A mutex keeps [`Mailboxes`] unwind safe.
#[derive(Default)]
pub(super) struct SourceSlot(Mutex<Option<Arc<dyn MirrorSource>>>);

impl SourceSlot {
    pub fn get(&self) -> Option<Arc<dyn MirrorSource>> {
        self.0.lock().expect("the lock is not poisoned").clone()
    }
}

fn channel<T: Send>() -> (InboxSender<T>, TakeOnce<InboxReceiver<T>>) {
    let (sender, receiver) = rt::inbox();
    (sender, Mutex::new(Some(receiver)))
}

pub fn take<T>(end: &TakeOnce<T>) -> T {
    end.lock()
        .expect("the lock is not poisoned")
        .take()
        .expect("each shard starts once")
}

impl Mailboxes {
    pub fn new(shards: usize) -> Arc<Mailboxes> {
        let (hub, mail) = ShardHub::new(shards);
        Arc::new(Mailboxes {
            hub,
            space: DiskSpaceBoard::new(shards),
            devices: DeviceModels::default(),
            peers: PeerBoard::new(shards),
            share_sessions: Arc::default(),
            producers: Arc::default(),
            rate_limits: Arc::default(),
            tier: Arc::default(),
            mirror_source: SourceSlot::default(),
            shutdown_progress: Arc::default(),
            inboxes: mail.into_iter().map(|r| Mutex::new(Some(r))).collect(),
            startup: (0..shards).map(|_| channel()).collect(),
            materialize_reports: channel(),
            recovery_reports: channel(),
            shutdown_reports: channel(),
        })
    }

    /// Gives the node a bucket for tiered storage. Call it at most once, before any shard starts.
    pub fn set_tier(&self, options: Arc<TierOptions>) {
        assert!(
            self.tier.options.set(options).is_ok(),
            "a node has one bucket"
        );
    }

    /// Gives the node the client with which mirrors reach their sources. Call it before any shard starts.
    pub fn set_mirror_source(&self, source: Arc<dyn MirrorSource>) {
        *self
            .mirror_source
            .0
            .lock()
            .expect("the lock is not poisoned") = Some(source);
    }

    pub fn handle(&self) -> EngineHandle {
        EngineHandle {
            hub: self.hub.clone(),
            peers: self.peers.clone(),
            shutdown_progress: self.shutdown_progress.clone(),
        }
    }
}

/// Reaches the shards from other threads.
#[derive(Clone)]
pub struct EngineHandle {
    hub: Arc<ShardHub>,
    peers: Arc<PeerBoard>,
    shutdown_progress: Arc<AtomicU64>,
}

impl EngineHandle {
    /// Grows with each step of a shutdown's writeback, which tells a long shutdown from a hung one.
    pub fn shutdown_progress(&self) -> u64 {
        self.shutdown_progress.load(Ordering::Relaxed)
    }

    pub fn shards(&self) -> usize {
        self.hub.shards()
    }

    /// One shard's metrics; `None` if it is stopping. Works on any async runtime.
    pub async fn metrics(&self, shard: usize) -> Option<ShardMetrics> {
        self.query(shard, metrics::collect).await
    }

    /// The number of a shard's replicas with known corruption; `None` if it is stopping. Works on any async runtime.
    pub async fn corrupt_replicas(&self, shard: usize) -> Option<usize> {
        self.query(shard, |shard| {
            shard
                .partitions()
                .logs()
                .iter()
                .filter(|log| log.has_known_corruption())
                .count()
        })
        .await
    }

    /// How long one shard's commits have queued for a saturated disk; `None` if it is stopping. Works on any async runtime.
    pub async fn disk_saturated_time(&self, shard: usize) -> Option<Duration> {
        self.query(shard, |shard| shard.journal.device().saturated_time())
            .await
    }

    /// One shard's state of tiered storage; `None` if it is stopping. Works on any async runtime.
    pub async fn tier_status(&self, shard: usize) -> Option<TierStatus> {
        self.query(shard, |shard| shard.tiering().local_status())
            .await
    }

    /// One shard's state of mirrors; `None` if it is stopping. Works on any async runtime.
    pub async fn mirror_status(&self, shard: usize) -> Option<MirroringStatus> {
        self.query(shard, |shard| shard.mirroring().local_status())
            .await
    }

    /// The faulty disks and links of this node. Does not wait for a shard.
    pub fn faults(&self) -> Vec<NodeFault> {
        self.peers.fitness.assessment().reported_faults()
    }

    /// The users that can authenticate; `None` if the broker is stopping. Works on any async runtime.
    pub async fn users(&self) -> Option<Arc<Users>> {
        self.query(0, |shard| shard.borrow_image().users.clone())
            .await
    }

    /// Whether this node has caught up after its startup; `None` if it is stopping. Works on any async runtime.
    pub async fn readiness(&self) -> Option<Readiness> {
        self.query(0, |shard| shard.operations().readiness()).await
    }

    /// Whether this node may stop, without taking the permit; `None` if it is stopping. Works on any async runtime.
    pub async fn may_stop(&self) -> Option<StopVerdict> {
        self.run(|first| async move {
            let verdict = first.operations().may_stop(first.node_id(), false).await;
            verdict.unwrap_or_else(|error| StopVerdict::rejected(error.to_string()))
        })
        .await
    }

    /// Waits up to `timeout` for this node's stop permit. Works on any async runtime.
    pub async fn await_stop_permit(&self, timeout: Duration) {
        let waiting = self
            .run(move |first| async move { first.operations().await_stop_permit(timeout).await });
        let _none_if_stopped = waiting.await;
    }

    /// Runs a task on shard 0.
    async fn run<T: Send + 'static, F: std::future::Future<Output = T> + 'static>(
        &self,
        task: impl FnOnce(Rc<Shard>) -> F + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = flume::bounded(1);
        let spawn = move |first: &Rc<Shard>| {
            let task = task(first.clone());
            // The caller may have dropped the receiver.
            rt::spawn(Class::Network, async move { drop(sender.send(task.await)) });
        };
        self.query(0, spawn).await?;
        receiver.recv_async().await.ok()
    }

    async fn query<T: Send + 'static>(
        &self,
        shard: usize,
        read: impl FnOnce(&Rc<Shard>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = flume::bounded(1);
        // The caller may have dropped the receiver.
        let sent = self
            .hub
            .send(shard, Box::new(move |shard| drop(sender.send(read(shard)))));
        if !sent {
            return None;
        }
        receiver.recv_async().await.ok()
    }

    /// Begins a controlled shutdown: transfers this node's leaderships, then stops every shard.
    pub fn stop(&self) {
        let handle = self.clone();
        let begin = move |first: &Rc<Shard>| {
            let first = first.clone();
            rt::spawn(Class::Replication, async move {
                first.tiering().drain().await;
                transfer_leaderships(&first).await;
                handle.stop_now();
            });
        };
        if !self.hub.send(0, Box::new(begin)) {
            self.stop_now();
        }
    }

    fn stop_now(&self) {
        for shard in 0..self.hub.shards() {
            let _gone = self.hub.send(shard, Box::new(begin_stop));
        }
    }
}

/// A message from shard 0 to the other shards during startup.
pub enum StartupCommand {
    /// Comes first, if the old journals may reference segments.
    Materialize(Manifest),
    Recover(Arc<RecoveryPlan>),
    Serve {
        /// Includes the registration of this incarnation.
        image: Arc<Image>,
        /// Connects to other nodes; `None` without a cluster configuration.
        dialer: Option<Dialer>,
    },
    Abort(String),
}

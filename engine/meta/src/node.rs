//! The interface to this node's metadata: opening it, reading images, proposing commands and admitting nodes.
//!
//! Published images hold only durable changes, and a proposal succeeds only once the image reflects it.

use super::bootstrap::{InitialMetadata, NodeInfo};
use super::command::{Command, DecodeError, Outcome};
use super::config::{Overrides, check_fixed};
use super::driver::Driver;
use super::error::MetaError;
use super::feature_level::FeatureLevel;
use super::image::{Image, QuorumMember};
use super::limits;
use super::log_file::{MetaLogFile, with_path};
use super::member::RaftMember;
use super::staleness::{self, LogPosition, Staleness};
use super::store::AppliedState;
use super::{restore, upgrade, voters};
use futures_lite::future::BoxedLocal;
use millrace_rt::{self as rt, Mono, ResourceShortage};
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use protobuf::Message as _;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Carries Raft messages to the other members.
pub trait RaftTransport {
    /// Sends a message to a node. Possible loss is reported through [`MetaHandle::report_unreachable`].
    fn send(&self, node: NodeId, message: Vec<u8>);
}

/// Marks a data directory so that releases below a feature level reject it.
pub trait DiskFormat {
    /// Makes the mark durable. Completes before any image of that level is visible, and may be retried.
    fn raise(self: Rc<Self>, level: FeatureLevel) -> BoxedLocal<io::Result<()>>;
}

/// An event for the driver.
pub(super) enum DriverEvent {
    Message(Vec<u8>),
    /// Messages to this node may be lost.
    Unreachable(NodeId),
    /// The process of a node is dead.
    Dead(NodeId),
    /// A node with this Raft ID requests admission.
    Admit(u64),
    /// A member has announced the position of its log.
    Handshake(NodeId, Option<LogPosition>),
    /// Another member rejects this node's metadata file.
    Stale(Staleness),
    /// This node is about to stop, and should transfer quorum leadership.
    TransferLeadership,
}

/// How to open the metadata.
#[derive(Clone)]
pub struct MetaOptions {
    /// This node's static broker settings, by Kafka's names.
    pub fixed_config: Overrides,
    /// Set if the data directory is known to have been used: a missing file is then an error, not a new cluster.
    pub must_exist: bool,
    /// A version that is known to have been durable. A file that ends before it is an older copy.
    pub version_min: u64,
    /// The highest feature level that this node supports. A new single node begins at this level.
    pub feature_level_max: FeatureLevel,
    /// `None` if the caller marks the directory itself.
    pub disk_format: Option<Rc<dyn DiskFormat>>,
}

impl Default for MetaOptions {
    fn default() -> MetaOptions {
        MetaOptions {
            fixed_config: Overrides::new(),
            must_exist: false,
            version_min: 0,
            feature_level_max: FeatureLevel::LATEST,
            disk_format: None,
        }
    }
}

pub(super) type ProposalResult = Result<Outcome, MetaError>;

pub(super) struct Proposal {
    pub submitted_at: Mono,
    /// `None` for a read, which appends nothing.
    pub command: Option<Vec<u8>>,
    /// Free disk space that the command requires.
    pub needs: u64,
    pub reply: rt::OneSender<ProposalResult>,
    /// Its share of [`limits::PROPOSALS_BYTES_MAX`], released with the reply.
    pub permit: rt::Permit,
}

#[derive(Clone)]
pub(super) enum DriverState {
    Open,
    Closing,
    Closed,
    Failed(MetaError),
}

type Subscriber = Rc<dyn Fn(&Arc<Image>)>;

/// The resource shortage that currently blocks writes to the log.
pub(super) struct WriteShortage {
    pub resource: ResourceShortage,
    pub why: String,
}

/// State shared between the driver and the handles.
pub(super) struct DriverShared {
    pub queue: RefCell<VecDeque<Proposal>>,
    proposal_budget: rt::Semaphore,
    pub events: RefCell<VecDeque<DriverEvent>>,
    /// Signals a proposal, a message, or the request to close.
    pub wake: rt::Notify,
    /// Signals that the state became Closed or Failed.
    ended: rt::Notify,
    pub state: RefCell<DriverState>,
    /// Set once writes have failed for longer than callers should wait.
    pub shortage: RefCell<Option<WriteShortage>>,
    applied: RefCell<AppliedState>,
    term: Cell<u64>,
    /// Term and index of the last entry in the log.
    pub last_entry: Cell<(u64, u64)>,
    /// The number of appends to the log that have completed or failed.
    pub appends: Cell<u64>,
    pub is_appending: Cell<bool>,
    /// The quorum leader's node ID, as far as this node knows.
    leader: Cell<Option<NodeId>>,
    leader_changed: rt::Notify,
    /// This node's Raft ID.
    raft_id: u64,
    subscribers: RefCell<Vec<Subscriber>>,
}

/// A cloneable handle to this node's metadata. It stays on the shard that opened it.
#[derive(Clone)]
pub struct MetaHandle(Rc<DriverShared>);

impl MetaHandle {
    /// Applies a command. Resolves once it is durable and [`MetaHandle::image`] shows it. The first poll submits the command, unless it has
    /// to wait for room in [`limits::PROPOSALS_BYTES_MAX`]. Dropping the future does not withdraw a submitted command.
    ///
    /// # Errors
    /// [`MetaError::Refused`]: the state machine rejected the command. The other variants document whether the command may have reached the
    /// log.
    pub async fn propose(&self, command: Command) -> ProposalResult {
        let encoded = command.encode().map_err(|e| match e {
            DecodeError::TooLarge { len } => MetaError::TooLarge { len },
            DecodeError::Malformed(why) => panic!("encoding does not validate: {why}"),
        })?;
        self.submit(Some(encoded), command.disk_bytes_needed())
            .await
    }

    /// Waits until [`MetaHandle::image`] shows every command that was committed before the call. Appends nothing to the log.
    ///
    /// # Errors
    /// [`MetaError::NotLeader`]: no leader confirmed its commit index within `timeout`. Others as for [`MetaHandle::propose`].
    pub async fn catch_up(&self, timeout: Duration) -> Result<(), MetaError> {
        let deadline = rt::now() + timeout;
        while rt::now() < deadline {
            // Raft drops a read silently while the leader changes.
            match rt::timeout(limits::READ_RETRY_INTERVAL, self.submit(None, 0)).await {
                None | Some(Err(MetaError::NotLeader)) => {}
                Some(result) => return result.map(drop),
            }
        }
        Err(MetaError::NotLeader)
    }

    async fn submit(&self, command: Option<Vec<u8>>, needs: u64) -> ProposalResult {
        let len = command.as_ref().map_or(0, Vec::len);
        let cost = len.max(limits::PROPOSAL_BYTES_MIN) as u64;
        let permit = self.0.proposal_budget.acquire(cost).await;
        self.0.check_open()?;
        self.0.check_no_shortage()?;
        let (reply, response) = rt::oneshot();
        self.0.queue.borrow_mut().push_back(Proposal {
            submitted_at: rt::now(),
            command,
            needs,
            reply,
            permit,
        });
        self.0.wake.notify_all();
        response.await.unwrap_or(Err(MetaError::Closed))
    }

    /// The metadata after the last command applied.
    pub fn image(&self) -> Arc<Image> {
        self.0.applied.borrow().image.clone()
    }

    /// The number of the append to the metadata log that is in flight, if any.
    pub fn append_in_flight(&self) -> Option<u64> {
        self.0.is_appending.get().then(|| self.0.appends.get())
    }

    /// The quorum leader's node ID, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.leader.get()
    }

    /// Resolves at the next change of [`MetaHandle::leader`].
    pub fn leader_changed(&self) -> rt::Notified {
        self.0.leader_changed.notified()
    }

    /// The current Raft term.
    pub fn term(&self) -> u64 {
        self.0.term.get()
    }

    pub fn raft_id(&self) -> u64 {
        self.0.raft_id
    }

    /// The state of this node's metadata file.
    pub fn position(&self) -> LogPosition {
        LogPosition {
            raft_id: self.0.raft_id,
            version: self.0.applied.borrow().index,
            last_entry: self.0.last_entry.get(),
        }
    }

    /// Reports the position that a member has announced. A member that is starting has none.
    pub fn on_handshake(&self, node: NodeId, position: Option<LogPosition>) {
        self.push_event(DriverEvent::Handshake(node, position));
    }

    /// A message with the committed metadata, for a member that has an older log and no leader.
    pub async fn offer(&self) -> Vec<u8> {
        let applied = self.0.applied.borrow().clone();
        rt::blocking(move || restore::encode_offer(&applied)).await
    }

    /// Whether the metadata file of another node is stale, as far as this node knows.
    pub fn staleness_of(&self, node: NodeId, position: LogPosition) -> Option<Staleness> {
        staleness::check(&self.0.applied.borrow(), node, position)
    }

    /// Reports that another member rejects this node's metadata file. The log then fails, unless it has since reached the missing version.
    pub fn report_stale(&self, staleness: Staleness) {
        self.push_event(DriverEvent::Stale(staleness));
    }

    /// Whether this node is the only member of the quorum.
    pub fn is_alone(&self) -> bool {
        voters::is_alone(&self.0.applied.borrow().members)
    }

    /// Admits a node to the quorum, and returns the encoded snapshot that its metadata starts from. The member is recorded first, even if
    /// admission then fails; the node retries if it gets no response. `supported` is the highest feature level of its release.
    ///
    /// # Errors
    /// Those of [`MetaHandle::propose`]; [`MetaError::NotLeader`] if the membership change times out.
    pub async fn admit(
        &self,
        member: QuorumMember,
        gives_up: bool,
        is_picked: bool,
        supported: FeatureLevel,
    ) -> Result<Vec<u8>, MetaError> {
        let (node, raft) = (member.node, member.raft);
        upgrade::check_supported(&self.image(), node, supported)?;
        let command = Command::AddMember {
            member,
            gives_up,
            is_picked,
        };
        self.propose(command).await?;
        // The level may have risen just before that command. It cannot rise later without this node.
        upgrade::check_supported(&self.image(), node, supported)?;
        let since = rt::now();
        let mut proposed_at = None;
        loop {
            let applied = self.0.applied.borrow().clone();
            if voters::contains(&applied.members, raft) && !voters::is_joint(&applied.members) {
                let encode = move || applied.to_snapshot().write_to_bytes();
                let bytes = rt::blocking(encode).await;
                return Ok(bytes.expect("encoding to memory cannot fail"));
            }
            let now = rt::now();
            if now - since > limits::LEADER_PATIENCE {
                return Err(MetaError::NotLeader);
            }
            if proposed_at.is_none_or(|at| now - at > limits::ADMISSION_PAUSE) {
                proposed_at = Some(now);
                self.push_event(DriverEvent::Admit(raft));
            }
            rt::sleep(limits::TICK / 5).await;
        }
    }

    /// Calls `f` on this shard with the current image, and later with each new one, before the proposals in it complete. `f` must be quick.
    /// Several commands may share one image.
    pub fn subscribe(&self, f: impl Fn(&Arc<Image>) + 'static) {
        let f: Subscriber = Rc::new(f);
        self.0.subscribers.borrow_mut().push(f.clone());
        f(&self.image());
    }

    /// Transfers quorum leadership to another voter, if this node has it.
    pub fn transfer_leadership(&self) {
        self.push_event(DriverEvent::TransferLeadership);
    }

    /// Queues a Raft message from another member. A full queue drops the oldest messages; Raft retransmits them.
    pub fn receive(&self, message: Vec<u8>) {
        self.push_event(DriverEvent::Message(message));
    }

    /// Reports that messages to another member may have been lost.
    pub fn report_unreachable(&self, node: NodeId) {
        self.push_event(DriverEvent::Unreachable(node));
    }

    /// Reports that the process of another member is dead.
    pub fn report_dead(&self, node: NodeId) {
        self.push_event(DriverEvent::Dead(node));
    }

    fn push_event(&self, event: DriverEvent) {
        let mut events = self.0.events.borrow_mut();
        if events.len() >= limits::MESSAGES_MAX {
            events.pop_front();
        }
        events.push_back(event);
        drop(events);
        self.0.wake.notify_all();
    }

    /// Registers this node and raises the leader epochs of the partitions that it leads.
    ///
    /// # Errors
    /// Those of [`MetaHandle::propose`].
    pub async fn register(&self, node: NodeInfo) -> Result<(), MetaError> {
        let id = node.id;
        let registered = self.propose(Command::RegisterNode {
            id,
            host: node.host,
            port: node.port,
            rack: node.rack,
            peer: node.peer,
        });
        // Both commands go into one write.
        let bumped = self.propose(Command::BumpLeaderEpochs { node: id });
        let (registered, bumped) = futures_lite::future::zip(registered, bumped).await;
        registered.and(bumped).map(|_| ())
    }

    /// Proposes the queued commands if the quorum has a leader, writes a commit marker, and closes the log. Proposals that are still
    /// outstanding then fail, as do later ones. Returns immediately if the log has failed.
    ///
    /// # Errors
    /// The failure that closed the metadata.
    pub async fn close(&self) -> Result<(), MetaError> {
        let ended = self.0.ended.notified();
        {
            let mut state = self.0.state.borrow_mut();
            if let DriverState::Open = *state {
                *state = DriverState::Closing;
            }
        }
        self.0.wake.notify_all();
        let ending = matches!(*self.0.state.borrow(), DriverState::Closing);
        if ending {
            ended.await;
        }
        match self.0.state.borrow().clone() {
            DriverState::Failed(error) => Err(error),
            DriverState::Closed => Ok(()),
            DriverState::Open | DriverState::Closing => panic!("the driver has stopped"),
        }
    }

    /// The resource shortage that blocks writes, if any. Writing resumes automatically once it ends.
    pub fn shortage(&self) -> Option<ResourceShortage> {
        self.0
            .shortage
            .borrow()
            .as_ref()
            .map(|shortage| shortage.resource)
    }

    /// Resolves with the cause once the log has failed permanently: the process should report it and exit. Resolves with `None` after
    /// [`MetaHandle::close`].
    pub async fn failure(&self) -> Option<MetaError> {
        loop {
            let ended = self.0.ended.notified();
            match &*self.0.state.borrow() {
                DriverState::Failed(error) => return Some(error.clone()),
                DriverState::Closed => return None,
                DriverState::Open | DriverState::Closing => {}
            }
            ended.await;
        }
    }
}

impl DriverShared {
    pub fn set_leader(&self, leader: Option<NodeId>) {
        if self.leader.replace(leader) != leader {
            self.leader_changed.notify_all();
        }
    }

    fn check_open(&self) -> Result<(), MetaError> {
        match &*self.state.borrow() {
            DriverState::Open => Ok(()),
            DriverState::Closing | DriverState::Closed => Err(MetaError::Closed),
            DriverState::Failed(error) => Err(error.rejection()),
        }
    }

    fn check_no_shortage(&self) -> Result<(), MetaError> {
        match &*self.shortage.borrow() {
            None => Ok(()),
            Some(shortage) => Err(MetaError::Short(shortage.why.clone())),
        }
    }

    pub fn publish(&self, applied: AppliedState, term: u64) {
        self.term.set(term);
        let image = applied.image.clone();
        let old = self.applied.replace(applied);
        if old.index == image.version {
            return;
        }
        // Release the borrow first: a subscriber may add another one.
        let subscribers = self.subscribers.borrow().clone();
        subscribers.iter().for_each(|f| f(&image));
    }

    pub fn end(&self, state: DriverState) {
        *self.state.borrow_mut() = state;
        self.ended.notify_all();
    }
}

/// Opens the metadata under `<data_dir>/meta`, or bootstraps a single-node cluster there. Registers this node and bumps the leader epochs
/// of the partitions that it leads. The caller holds the data directory's lock and has made its directory entry durable.
///
/// # Errors
/// Any error that makes the metadata unusable. The content of existing files is preserved.
pub async fn open(
    data_dir: &Path,
    node: NodeInfo,
    options: MetaOptions,
) -> Result<MetaHandle, MetaError> {
    let handle = start(data_dir, node.id, options, None, None).await?;
    // The driver's first write has both commands, together with the election.
    if let Err(error) = handle.register(node).await {
        // Report the first failure, not its consequences.
        return Err(match handle.close().await {
            Ok(()) => error,
            Err(first) => first,
        });
    }
    Ok(handle)
}

/// Whether a data directory has metadata.
///
/// # Errors
/// The directory cannot be read.
pub async fn exists(data_dir: &Path) -> Result<bool, MetaError> {
    Ok(MetaLogFile::new(&data_dir.join("meta")).exists().await?)
}

/// Deletes the metadata file. The caller must already hold a newer snapshot from the cluster.
///
/// # Errors
/// The file cannot be removed.
pub async fn discard(data_dir: &Path) -> io::Result<()> {
    rt::fs::remove_file(MetaLogFile::new(&data_dir.join("meta")).path()).await
}

/// A random cluster ID.
pub fn new_cluster_id() -> String {
    TopicId::from_random(rt::random_u64(), rt::random_u64()).to_string()
}

/// Opens the metadata of a node with an inter-node listener, or creates it from `initial`. The image shows what was committed when the node
/// stopped, and catches up through Raft. Does not register the node.
///
/// # Errors
/// Those of [`open`].
pub async fn open_member(
    data_dir: &Path,
    node_id: NodeId,
    options: MetaOptions,
    initial: Option<InitialMetadata>,
    transport: Rc<dyn RaftTransport>,
) -> Result<MetaHandle, MetaError> {
    start(data_dir, node_id, options, initial, Some(transport)).await
}

async fn start(
    data_dir: &Path,
    node_id: NodeId,
    options: MetaOptions,
    initial: Option<InitialMetadata>,
    transport: Option<Rc<dyn RaftTransport>>,
) -> Result<MetaHandle, MetaError> {
    let fixed_config = Arc::new(check_fixed(&options.fixed_config)?);
    if node_id.0 < 0 {
        return Err(MetaError::Refused(super::ApplyError::InvalidRegistration(
            "a node id is 0 or above".to_string(),
        )));
    }
    let dir = data_dir.join("meta");
    let mut file = MetaLogFile::new(&dir);
    with_path("create", &dir, rt::fs::create_dir_all(&dir).await)?;
    // A killed process may have left directory entries that are not durable: the directory's own, or a renamed file's. Flush them before
    // anything is acknowledged.
    for dir in [data_dir, &dir] {
        with_path("flush", dir, rt::fs::sync_dir(dir).await)?;
    }
    let exists = file.exists().await?;
    // A snapshot from the cluster may replace a missing file: the cluster knows what this directory held.
    let is_snapshot = matches!(initial, Some(InitialMetadata::Snapshot(_)));
    if !exists && options.must_exist && !is_snapshot {
        return Err(MetaError::Missing { file: file.name() });
    }
    if !exists {
        let initial = initial.unwrap_or_else(|| InitialMetadata::New {
            cluster_id: new_cluster_id(),
            founders: 0,
            feature_level: options.feature_level_max,
            members: Vec::new(),
        });
        let first = initial.into_snapshot(node_id, fixed_config.clone())?;
        file.replace(first).await?;
        file.sync_dir_entry().await?;
    }
    let mut member = recover(&mut file, node_id, fixed_config, options.version_min).await?;
    member.limit_feature_level(options.feature_level_max)?;
    // The committed entries, and with them the quorum's membership, are known without contacting other nodes.
    apply_committed(&mut member)?;
    if transport.is_none() && !member.is_only_member() {
        return Err(MetaError::NeedsSeeds { file: file.name() });
    }
    if let Some(format) = options.disk_format.clone() {
        // The last process may have ended between the level change and the mark.
        let raised = format.raise(member.applied().image.feature_level).await;
        with_path("raise the format of", data_dir, raised)?;
    }
    let shared = Rc::new(DriverShared {
        queue: RefCell::default(),
        proposal_budget: rt::Semaphore::new(limits::PROPOSALS_BYTES_MAX as u64),
        events: RefCell::default(),
        wake: rt::Notify::new(),
        ended: rt::Notify::new(),
        state: RefCell::new(DriverState::Open),
        shortage: RefCell::new(None),
        applied: RefCell::new(member.applied().clone()),
        term: Cell::new(member.term()),
        last_entry: Cell::new(member.last_entry()),
        appends: Cell::new(0),
        is_appending: Cell::new(false),
        leader: Cell::new(None),
        leader_changed: rt::Notify::new(),
        raft_id: member.id(),
        subscribers: RefCell::default(),
    });
    let driver = Driver::new(member, file, shared.clone(), transport, options.disk_format);
    rt::spawn(rt::Class::Storage, driver.run());
    Ok(MetaHandle(shared))
}

/// Reads the file, truncates a torn tail, and makes durable what a killed process may have left in a volatile cache.
async fn recover(
    file: &mut MetaLogFile,
    node_id: NodeId,
    fixed_config: Arc<Overrides>,
    version_min: u64,
) -> Result<RaftMember, MetaError> {
    let (recovered, bytes) = file.read(node_id).await?;
    let (name, jitter) = (file.name(), rt::random_u64());
    let last = recovered.entries.last();
    let version = last.map_or(recovered.snapshot.index, |entry| entry.index);
    if version < version_min {
        return Err(MetaError::Old {
            file: name,
            version,
            known: version_min,
        });
    }
    let tail = recovered.tail.clone();
    let torn = bytes.len() as u64 - tail.len;
    if torn > 0 {
        tracing::warn!(file = %name, bytes = torn, "truncating a torn write that was never acknowledged");
    }
    let image = recovered.image.clone();
    let member = RaftMember::new(
        recovered,
        &bytes[image],
        node_id,
        fixed_config,
        jitter,
        &name,
    )?;
    // Rewrite the file: after a failed flush its content may exist only in a cache, and a later flush would not write it.
    let valid = &bytes[..tail.len as usize];
    file.replace_with(valid, tail).await?;
    file.sync_dir_entry().await?;
    Ok(member)
}

/// Applies the entries up to the commit index in the file.
fn apply_committed(member: &mut RaftMember) -> Result<(), MetaError> {
    while let Some(work) = member.take_work()? {
        assert!(
            work.records.is_empty() && work.replacement.is_none(),
            "recovery has nothing new to write"
        );
        member.persisted(work);
        while member.apply_next()?.is_some() {}
    }
    Ok(())
}

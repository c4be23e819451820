//! Access to the cluster metadata from any shard: proposes commands to the metadata quorum and allocates producer IDs.
//!
//! Every shard of this node has applied a command before its proposer receives the outcome.

use crate::shard::Shard;
use millrace_meta::internal_topics::{InternalTopic, SCHEMAS_TOPIC};
use millrace_meta::operations::Operation;
use millrace_meta::planner::{self, Loads};
use millrace_meta::{
    Command, FeatureLevel, MetaError, MetaHandle, Outcome, QuorumRole, producer_ids,
};
use millrace_rt::{self as rt, ResourceShortage};
use millrace_storage::requests::MetaProgress;
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use std::cell::{OnceCell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// Producer ids that a shard allocates at once.
const PRODUCER_ID_BLOCK: u32 = 1_000;

type Wrap = Box<dyn FnOnce(Command) -> Command + Send>;

#[derive(Default)]
pub struct MetadataState {
    /// This node's member of the metadata quorum; only on shard 0.
    member: RefCell<Option<MetaHandle>>,
    /// Allocated to this shard, and not used yet.
    producer_ids: RefCell<Range<i64>>,
    /// This incarnation allocates only higher producer IDs; only on shard 0.
    producer_id_floor: OnceCell<i64>,
    /// The replicas of the new partitions whose commands are in flight; only on shard 0.
    placing: RefCell<Loads>,
}

/// Counts replicas in [`MetadataState::placing`] until it is dropped.
struct Placing<'a>(&'a RefCell<Loads>, Loads);

impl Placing<'_> {
    fn begin(all: &RefCell<Loads>, own: Loads) -> Placing<'_> {
        for (node, load) in &own {
            let mut all = all.borrow_mut();
            let total = all.entry(*node).or_default();
            total.replicas += load.replicas;
            total.preferred += load.preferred;
        }
        Placing(all, own)
    }
}

impl Drop for Placing<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().retain(|node, total| {
            let own = self.1.get(node).copied().unwrap_or_default();
            total.replicas -= own.replicas;
            total.preferred -= own.preferred;
            total.replicas > 0
        });
    }
}

/// A shard's handle to the cluster metadata.
#[derive(Clone)]
pub struct Metadata {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn metadata(self: &Rc<Self>) -> Metadata {
        Metadata {
            shard: self.clone(),
        }
    }
}

/// Waits until the other shards have the image of shard 0, which is ahead of this call in their mailboxes.
async fn wait_for_shards(first: &Rc<Shard>) {
    assert_eq!(first.index, 0, "only shard 0 distributes images");
    for shard in 1..first.shards {
        let _stopping = first.invoke_on(shard, |_| async {}).await;
    }
}

impl Metadata {
    fn state(&self) -> &MetadataState {
        self.shard.states.get()
    }

    /// Serves commands from here on: shard 0 calls it at its start.
    pub(crate) fn serve(&self, member: MetaHandle) {
        assert_eq!(self.shard.index, 0, "only shard 0 runs the quorum member");
        assert!(
            self.state().member.borrow().is_none(),
            "the metadata service was started twice"
        );
        *self.state().member.borrow_mut() = Some(member);
    }

    pub(super) fn member(&self) -> Result<MetaHandle, MetaError> {
        let member = self.state().member.borrow().clone();
        member.ok_or(MetaError::Closed)
    }

    pub(crate) fn shard(&self) -> &Rc<Shard> {
        &self.shard
    }

    fn reaches(&self, node: NodeId) -> bool {
        node == self.shard.node_id() || self.shard.peer_board().live_incarnation(node).is_some()
    }

    /// The members that have sent this node no heartbeat within the session timeout, or that refuse connections.
    pub fn unreachable_members(&self) -> Vec<NodeId> {
        let image = self.shard.borrow_image();
        let unreachable = image.members.iter().filter(|m| !self.reaches(m.node));
        unreachable.map(|member| member.node).collect()
    }

    /// Whether heartbeats arrive from a majority of the voters, counting this node.
    pub(crate) fn reaches_majority(&self) -> bool {
        let image = self.shard.borrow_image();
        let voters = image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
        let reached = voters.clone().filter(|voter| self.reaches(voter.node));
        image.members.len() <= 1 || 2 * reached.count() > voters.count()
    }

    /// Whether this node has no vote and has lost the quorum. Raft does not notice that: only voters have an election timeout,
    /// so an observer keeps its last leader forever.
    pub(crate) fn is_isolated_observer(&self) -> bool {
        let image = self.shard.borrow_image();
        let member = image.members.iter().find(|m| m.node == image.node_id);
        member.is_some_and(|member| member.seat != QuorumRole::Voter) && !self.reaches_majority()
    }

    /// The resource shortage that keeps the metadata from being written, if any.
    pub(crate) fn shortage(&self) -> Option<ResourceShortage> {
        let member = self.state().member.borrow();
        member.as_ref().and_then(MetaHandle::shortage)
    }

    /// # Errors
    /// [`MetaError::Closed`] where the node is stopping.
    pub async fn progress(&self) -> Result<MetaProgress, MetaError> {
        let progress = self.shard.invoke_on(0, |first| async move {
            let member = first.metadata().member()?;
            let alone = (first.image().members.len() <= 1).then(|| first.node_id());
            let is_isolated = first.metadata().is_isolated_observer();
            let leader = member.leader().filter(|_| !is_isolated);
            Ok(MetaProgress {
                leader: alone.or(leader).unwrap_or(NodeId::NONE),
                term: member.term(),
                committed: member.image().version,
            })
        });
        progress.await.unwrap_or(Err(MetaError::Closed))
    }

    /// Proposes a command to the metadata quorum. Resolves when every shard of this node has applied it.
    pub async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        self.propose_wrapped(command, Box::new(|command| command))
            .await
    }

    /// Like [`Metadata::propose`], for a command that carries `command`. `wrap` gets that once its replicas are chosen.
    pub(crate) async fn propose_wrapped(
        &self,
        command: Command,
        wrap: Wrap,
    ) -> Result<Outcome, MetaError> {
        let outcome = self.shard.invoke_on(0, move |first| async move {
            let member = first.metadata().member()?;
            let outcome = first
                .metadata()
                .place_and_propose(&member, command, wrap)
                .await?;
            wait_for_shards(&first).await;
            Ok(outcome)
        });
        outcome.await.unwrap_or(Err(MetaError::Closed))
    }

    /// Like [`Metadata::propose`], but waits only for this shard, whose image is ahead of the reply in its mailbox. All shards propose at
    /// once when a node returns.
    pub(crate) async fn propose_for_shard(&self, command: Command) -> Result<Outcome, MetaError> {
        let outcome = self.shard.invoke_on(0, move |first| async move {
            first.metadata().member()?.propose(command).await
        });
        outcome.await.unwrap_or(Err(MetaError::Closed))
    }

    /// Chooses the replicas of new partitions. Concurrent commands see each other's choices, or all would pick the same nodes.
    async fn place_and_propose(
        &self,
        member: &MetaHandle,
        mut command: Command,
        wrap: Wrap,
    ) -> Result<Outcome, MetaError> {
        let (image, placing) = (member.image(), &self.state().placing);
        let board = self.shard.peer_board();
        let mut impaired = board.disk_full_nodes();
        impaired.extend(board.fitness.assessment().cluster.unfit_nodes());
        let assigned = planner::assign(&image, &placing.borrow(), &impaired, &mut command);
        let _placing = Placing::begin(placing, assigned.loads);
        let outcome = member.propose(wrap(command)).await?;
        if assigned.violates_racks
            && image.operations.balancer.is_automatic
            && let Err(error) = member
                .propose(Command::Operate(Operation::StartRebalance))
                .await
        {
            tracing::warn!(%error, "new partitions have two replicas in one rack; run `millrace cluster balance` once all racks are online");
        }
        Ok(outcome)
    }

    /// Creates an internal topic as its first use would, unless it exists.
    pub(crate) async fn ensure_internal_topic(&self, name: &str) -> Result<(), MetaError> {
        let (image, internal) = (
            self.shard.image(),
            InternalTopic::named(name).expect("the topic is internal"),
        );
        if image.topic(name).is_some() {
            return Ok(());
        }
        let create = Command::CreateTopic {
            id: TopicId::from_random(rt::random_u64() >> 1, rt::random_u64()),
            name: name.to_owned(),
            internal: name != SCHEMAS_TOPIC,
            partitions: internal.partitions(&image.broker_config),
            replication_factor: image.usual_replicas(),
            has_automatic_replicas: image.feature_level >= FeatureLevel::V7,
            assignment: Vec::new(),
            overrides: internal.settings(image.usual_replicas()),
        };
        self.propose(create).await.map(drop)
    }

    /// Waits until every shard of this node has applied the changes that any node has acknowledged.
    ///
    /// # Errors
    /// [`MetaError::NotLeader`] if the metadata quorum does not respond within `timeout`.
    pub async fn catch_up(&self, timeout: Duration) -> Result<(), MetaError> {
        if self.shard.borrow_image().members.len() <= 1 {
            return Ok(());
        }
        let caught_up = self.shard.invoke_on(0, move |first| async move {
            first.metadata().member()?.catch_up(timeout).await?;
            wait_for_shards(&first).await;
            Ok(())
        });
        caught_up.await.unwrap_or(Err(MetaError::Closed))
    }

    /// Whether this node leads the metadata quorum. Only on shard 0.
    pub(crate) fn is_controller(&self) -> bool {
        assert_eq!(self.shard.index, 0, "only shard 0 knows the controller");
        let member = self.state().member.borrow();
        member.as_ref().and_then(MetaHandle::leader) == Some(self.shard.node_id())
    }

    /// Starts to hand over leadership of the metadata quorum. Returns true once this node is not the controller. Only on shard 0.
    pub(crate) fn resign_as_controller(&self) -> bool {
        assert_eq!(self.shard.index, 0, "only shard 0 can resign as controller");
        let Ok(member) = self.member() else {
            return true;
        };
        let leads = member.leader() == Some(self.shard.node_id());
        if leads {
            member.transfer_leadership();
        }
        !leads
    }

    /// Skips the producer IDs that may be in use without the metadata's knowledge, unless this incarnation has done so.
    async fn skip_producer_ids(&self) -> Result<(), MetaError> {
        if self.shard.borrow_image().feature_level < FeatureLevel::V5 {
            return Ok(());
        }
        let skipped = self.shard.invoke_on(0, |first| async move {
            let (metadata, image) = (first.metadata(), first.image());
            let draw = || producer_ids::skip_target(&image, rt::random_u64());
            let floor = *metadata.state().producer_id_floor.get_or_init(draw);
            if image.next_producer_id <= floor {
                let command = Command::SkipProducerIds { highest: floor };
                metadata.member()?.propose(command).await?;
            }
            Ok(())
        });
        skipped.await.unwrap_or(Err(MetaError::Closed))
    }

    /// A producer id that was never used, with epoch 0.
    pub async fn new_producer_id(&self) -> Result<i64, MetaError> {
        if let Some(id) = self.state().producer_ids.borrow_mut().next() {
            return Ok(id);
        }
        self.skip_producer_ids().await?;
        let command = Command::AllocateProducerIds {
            node: self.shard.image().node_id,
            count: PRODUCER_ID_BLOCK,
        };
        match self.propose(command).await? {
            Outcome::ProducerIds { first, count } => {
                assert_eq!(
                    count, PRODUCER_ID_BLOCK,
                    "size of the producer ID block at {first}"
                );
                let rest = first + 1..first + i64::from(count);
                *self.state().producer_ids.borrow_mut() = rest;
                Ok(first)
            }
            Outcome::Done | Outcome::Topic(_) => panic!("AllocateProducerIds gives producer ids"),
        }
    }
}

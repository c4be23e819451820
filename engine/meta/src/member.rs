//! A sans-I/O member of the metadata quorum, which connects raft-rs to the state machine.
//!
//! The caller supplies ticks and messages, and writes the data from [`RaftMember::take_work`]. No entry is applied and no proposal succeeds
//! before the caller has reported that data durable.

use super::apply_error::ApplyError;
use super::command::{Command, Outcome};
use super::error::MetaError;
use super::feature_level::FeatureLevel;
use super::format::{self, Recovered};
use super::image::Image;
use super::operations::Operation;
use super::quorum_plan::{self, QuorumStep};
use super::store::{AppliedState, RaftStore};
use super::voters::{self, node_of, raft_id};
use super::{Overrides, machine, raft_logger, restore, snapshot};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeV2, Entry, EntryType, HardState, Message, MessageType, Snapshot,
    SnapshotMetadata,
};
use raft::{Config, RawNode, Ready, SnapshotStatus, StateRole};
use std::collections::VecDeque;
use std::sync::Arc;

/// Identifies a proposal. The caller chooses it.
pub type ProposalToken = u64;

/// The Raft metadata and hard state of a new cluster with these nodes as voters.
pub fn initial_snapshot(nodes: &[NodeId]) -> (SnapshotMetadata, HardState) {
    let mut metadata = SnapshotMetadata {
        index: 1,
        term: 1,
        ..SnapshotMetadata::default()
    };
    metadata.mut_conf_state().voters = nodes.iter().map(|node| raft_id(*node)).collect();
    let state = HardState {
        term: 1,
        commit: 1,
        ..HardState::default()
    };
    (metadata, state)
}

/// Data to persist, in the order in which it was taken.
pub struct PersistWork {
    ready: Ready,
    /// Records to append and flush; empty if there is nothing to write.
    pub records: Vec<u8>,
    /// A snapshot from the leader, which replaces the whole file before the records are written.
    pub replacement: Option<MetaSnapshot>,
}

/// A snapshot that replaces the file.
#[derive(Debug, Clone)]
pub struct MetaSnapshot {
    pub metadata: SnapshotMetadata,
    pub hard_state: HardState,
    pub image: Arc<Image>,
}

/// The minimum election timeout in ticks. The randomized timeout is less than twice as long.
const ELECTION_TICKS: usize = 10;

/// The most entries that an observer may lag and still be promoted to voter.
const PROMOTION_LAG_MAX: u64 = 100;

/// The result of a proposal.
pub type ProposalReply = (ProposalToken, Result<Outcome, MetaError>);

/// A proposal in the log that is not applied yet.
struct PendingProposal {
    index: u64,
    term: u64,
    token: ProposalToken,
}

/// This node's member of the metadata quorum.
pub struct RaftMember {
    raw: RawNode<RaftStore>,
    image: Image,
    fixed_config: Arc<Overrides>,
    /// Nothing is applied once the image is above this level.
    feature_level_max: FeatureLevel,
    pending: VecDeque<PendingProposal>,
    /// Reads that the leader has confirmed, with the commit index that each has to see.
    reads: Vec<(u64, ProposalToken)>,
    /// Committed entries that are not applied yet.
    to_apply: VecDeque<Entry>,
    messages: Vec<Message>,
    /// The commit index that is stored in the file.
    written_commit: u64,
    /// Distinguishes this incarnation's forwarded proposals from those of other nodes and earlier incarnations.
    session: u64,
    /// The election timeout, randomized again whenever the term, leader or role changes. raft-rs has its own random source, which would
    /// make simulation runs nondeterministic.
    election_ticks: usize,
    /// The term, leader and role for which the timeout was chosen.
    timeout_chosen_for: (u64, u64, StateRole),
    random: u64,
}

fn raft_error(error: raft::Error) -> MetaError {
    MetaError::Raft(error.to_string())
}

impl RaftMember {
    /// Restores a member from its file. `jitter` seeds the election timeouts and must differ between nodes. `name` is the file's name, for
    /// error messages.
    ///
    /// # Errors
    /// A snapshot that cannot be read.
    pub fn new(
        mut recovered: Recovered,
        image_text: &[u8],
        node_id: NodeId,
        fixed_config: Arc<Overrides>,
        jitter: u64,
        name: &str,
    ) -> Result<RaftMember, MetaError> {
        let image =
            snapshot::decode(image_text, node_id, fixed_config.clone()).map_err(|cause| {
                MetaError::Snapshot {
                    file: name.to_string(),
                    cause,
                }
            })?;
        if image.version != recovered.snapshot.index {
            let what = format!(
                "the snapshot is at index {}, but its image is at index {}",
                recovered.snapshot.index, image.version
            );
            return Err(MetaError::Damaged {
                file: name.to_string(),
                what,
            });
        }
        let id = voters::own_id(recovered.snapshot.get_conf_state(), node_id);
        let store = RaftStore::new(&mut recovered, Arc::new(image.clone()));
        let config = Config {
            id,
            applied: recovered.snapshot.index,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: 2,
            min_election_tick: ELECTION_TICKS,
            max_election_tick: 2 * ELECTION_TICKS,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 64,
            pre_vote: true,
            check_quorum: true,
            ..Config::default()
        };
        let written_commit = store.hard_state().commit;
        let raw = RawNode::new(&config, store, &raft_logger::logger()).map_err(raft_error)?;
        let mut member = RaftMember {
            written_commit,
            session: jitter,
            election_ticks: 0,
            timeout_chosen_for: (u64::MAX, 0, StateRole::Follower),
            random: jitter,
            raw,
            image,
            fixed_config,
            feature_level_max: FeatureLevel::LATEST,
            pending: VecDeque::new(),
            reads: Vec::new(),
            to_apply: VecDeque::new(),
            messages: Vec::new(),
        };
        member.randomize_election_timeout();
        Ok(member)
    }

    /// Sets the highest feature level that this member supports.
    ///
    /// # Errors
    /// The snapshot is above that level already.
    pub fn limit_feature_level(&mut self, max: FeatureLevel) -> Result<(), MetaError> {
        self.feature_level_max = max;
        self.check_feature_level()
    }

    fn check_feature_level(&self) -> Result<(), MetaError> {
        let (level, supported) = (self.image.feature_level, self.feature_level_max);
        if level <= supported {
            Ok(())
        } else {
            Err(MetaError::UnsupportedFeatureLevel { level, supported })
        }
    }

    /// Overrides the election timeout that raft-rs chose. Call it after anything that may have changed the term.
    fn randomize_election_timeout(&mut self) {
        let raft = &mut self.raw.raft;
        let now = (raft.term, raft.leader_id, raft.state);
        if self.timeout_chosen_for != now {
            self.timeout_chosen_for = now;
            let offset = rt::splitmix64(&mut self.random) % ELECTION_TICKS as u64;
            self.election_ticks = ELECTION_TICKS + offset as usize;
        }
        raft.set_randomized_election_timeout(self.election_ticks);
    }

    /// The current Raft term.
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Whether this node is the quorum leader.
    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Starts an election. A sole member wins it immediately.
    ///
    /// # Errors
    /// An error of the Raft library.
    pub fn campaign(&mut self) -> Result<(), MetaError> {
        let result = self.raw.campaign().map_err(raft_error);
        self.randomize_election_timeout();
        result
    }

    /// This member's Raft ID.
    pub fn id(&self) -> u64 {
        self.raw.raft.id
    }

    /// Whether this node is the only member.
    pub fn is_only_member(&self) -> bool {
        self.raw.raft.prs().iter().count() == 1
    }

    /// The quorum leader's node ID, as far as this member knows.
    pub fn leader(&self) -> Option<NodeId> {
        let id = self.raw.raft.leader_id;
        (id != raft::INVALID_ID).then(|| node_of(id))
    }

    /// Advances time by one tick.
    pub fn tick(&mut self) {
        self.raw.tick();
        self.randomize_election_timeout();
    }

    /// Handles a message from another member.
    ///
    /// # Errors
    /// A message that raft-rs considers invalid.
    pub fn step(&mut self, message: Message) -> Result<(), MetaError> {
        if message.to != self.id() {
            // The message is for this node's previous Raft ID, whose votes this member must not inherit.
            return Ok(());
        }
        let stepped = self.raw.step(message);
        self.randomize_election_timeout();
        match stepped {
            // Harmless: a late message from a removed member, or a proposal while there is no leader.
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => Ok(()),
            Err(error) => Err(raft_error(error)),
        }
    }

    /// Installs the committed state of another member if it continues this member's log. See [`restore`].
    ///
    /// # Errors
    /// The snapshot cannot be decoded.
    pub fn accept_offer(&mut self, offer: Snapshot) -> Result<(), MetaError> {
        let (term, index) = (offer.get_metadata().term, offer.get_metadata().index);
        let (last_term, last_index) = self.last_entry();
        if index <= last_index || term < last_term {
            return Ok(());
        }
        let offered = snapshot::decode(&offer.data, self.image.node_id, self.fixed_config.clone());
        let offered = offered.map_err(|cause| MetaError::Snapshot {
            file: "the snapshot from another member".to_string(),
            cause,
        })?;
        if restore::continues(&self.image, &offered) {
            let term = term.max(self.term());
            self.raw.raft.become_follower(term, raft::INVALID_ID);
            if self.raw.raft.restore(offer) {
                tracing::info!(
                    from = last_index,
                    to = index,
                    "continuing with the newer metadata of another node"
                );
            }
            self.randomize_election_timeout();
        }
        Ok(())
    }

    /// This member's last index and a higher one that it had acknowledged, if `message` shows that its disk lost entries.
    pub fn lost_entries(&self, message: &Message) -> Option<(u64, u64)> {
        let last = self.raw.raft.raft_log.last_index();
        // The commit index in a heartbeat never exceeds what the recipient has acknowledged.
        let is_from_leader = message.msg_type == MessageType::MsgHeartbeat
            && message.to == self.id()
            && message.term >= self.term();
        (is_from_leader && message.commit > last).then_some((last, message.commit))
    }

    /// The index of a committed entry that a leader's message contradicts: the quorum has lost that entry.
    pub fn diverged_index(&self, message: &Message) -> Option<u64> {
        let is_from_leader = message.msg_type == MessageType::MsgAppend
            && message.to == self.id()
            && message.term >= self.term();
        let log = &self.raw.raft.raft_log;
        let entries = message
            .entries
            .iter()
            .map(|entry| (entry.index, entry.term));
        let mut claimed = [(message.index, message.log_term)]
            .into_iter()
            .chain(entries);
        // The term of a compacted entry reads as 0.
        let conflicts = |(index, term): &(u64, u64)| {
            *index <= log.committed
                && *term != 0
                && log
                    .term(*index)
                    .is_ok_and(|ours| ours != 0 && ours != *term)
        };
        is_from_leader
            .then(|| claimed.find(conflicts))?
            .map(|(index, _)| index)
    }

    /// The term and index of the last entry in the log.
    pub fn last_entry(&self) -> (u64, u64) {
        let log = &self.raw.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// The node IDs of the other voters.
    pub fn other_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let voters = self.raw.store().applied().members.voters.iter();
        voters.filter(|id| **id != self.id()).map(|id| node_of(*id))
    }

    /// The node IDs of the other observers.
    pub fn other_observers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let observers = self.raw.store().applied().members.learners.iter();
        observers
            .filter(|id| **id != self.id())
            .map(|id| node_of(*id))
    }

    /// Reports that messages to another node may have been lost.
    pub fn report_unreachable(&mut self, node: NodeId) {
        let members = self.raw.raft.prs().iter().map(|(id, _)| *id);
        let lost: Vec<u64> = members.filter(|id| node_of(*id) == node).collect();
        for id in lost {
            self.raw.report_unreachable(id);
            self.raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    /// Reports that a node's process is dead. If it was the leader, the voters campaign one after another, in order of Raft ID, without
    /// waiting for the election timeout.
    pub fn report_dead(&mut self, node: NodeId) {
        if self.leader() != Some(node) || self.is_leader() {
            return;
        }
        // Otherwise this member would reject vote requests until the dead leader's lease expires.
        self.raw.raft.leader_id = raft::INVALID_ID;
        self.randomize_election_timeout();
        let voters = &self.raw.store().applied().members.voters;
        let before = voters
            .iter()
            .filter(|id| node_of(**id) != node && **id < self.id());
        let ticks_left = 1 + 2 * before.count();
        let elapsed = self.election_ticks.saturating_sub(ticks_left);
        let raft = &mut self.raw.raft;
        raft.election_elapsed = raft.election_elapsed.max(elapsed);
    }

    /// Proposes to add an observer. The proposal may be lost, so the caller must retry.
    pub fn admit(&mut self, raft: u64) {
        let members = &self.raw.store().applied().members;
        if let Some(change) = voters::admission(members, raft) {
            self.change_members(change);
        }
    }

    /// If this member is the leader, transfers leadership to the most up-to-date active voter.
    pub fn transfer_leadership(&mut self) {
        let raft = &self.raw.raft;
        if !self.is_leader() || raft.lead_transferee.is_some() {
            return;
        }
        let voters = self.raw.store().applied().members.voters.iter().copied();
        let others = voters.filter(|id| *id != self.id());
        let next =
            others.max_by_key(|id| raft.prs().get(*id).map(|p| (p.recent_active, p.matched)));
        if let Some(next) = next {
            self.raw.transfer_leader(next);
        }
    }

    /// Takes the next step of [`quorum_plan`]. Called periodically; only the leader acts.
    pub fn maintain_quorum(&mut self) {
        let raft = &self.raw.raft;
        let is_steady =
            raft.prs().conf().learners().is_empty() && self.image.operations.departures.is_empty();
        if !self.is_leader()
            || is_steady
            || raft.has_pending_conf()
            || raft.lead_transferee.is_some()
        {
            return;
        }
        // An observer that has acknowledged nothing may still await its initial snapshot, which is sent only outside a membership change.
        let is_caught_up = |id: &u64| {
            let progress = raft.prs().get(*id);
            *id == raft.id
                || progress.is_some_and(|p| {
                    p.recent_active
                        && p.matched > 0
                        && p.matched + PROMOTION_LAG_MAX >= raft.raft_log.committed
                })
        };
        let members = &self.raw.store().applied().members;
        let all = members.voters.iter().chain(&members.learners);
        let ready: Vec<u64> = all.copied().filter(is_caught_up).collect();
        match quorum_plan::next_step(&self.image, members, raft.id, &ready) {
            Some(QuorumStep::Change(change)) => self.change_members(change),
            Some(QuorumStep::HandOverTo(next)) => self.raw.transfer_leader(next),
            None => {}
        }
    }

    /// Proposes a membership change. The proposal may be lost, so the caller must retry.
    pub fn change_members(&mut self, change: ConfChangeV2) {
        if let Err(error) = self.raw.propose_conf_change(Vec::new(), change) {
            // There is no leader, or another change is in flight.
            tracing::debug!(%error, "cannot change the metadata quorum's membership now");
        }
    }

    /// The state to encode, if another member needs a snapshot.
    pub fn requested_snapshot(&self) -> Option<AppliedState> {
        self.raw.store().requested_snapshot()
    }

    /// Stores the requested snapshot. It is sent after one of the next heartbeats.
    pub fn set_snapshot(&mut self, snapshot: Snapshot) {
        self.raw.mut_store().set_snapshot(snapshot);
    }

    /// Appends an encoded command to the log, or forwards it to the leader. A forwarded command that is lost gets no reply.
    ///
    /// # Errors
    /// [`MetaError::NotLeader`]: the command is not in the log.
    pub fn propose(&mut self, token: ProposalToken, command: Vec<u8>) -> Result<(), MetaError> {
        if !self.is_leader() {
            let sent = self.raw.propose(self.context(token), command);
            return sent.map_err(|_| MetaError::NotLeader);
        }
        let before = self.raw.raft.raft_log.last_index();
        self.raw
            .propose(Vec::new(), command)
            .map_err(|_| MetaError::NotLeader)?;
        let index = self.raw.raft.raft_log.last_index();
        assert_eq!(index, before + 1, "a leader's proposal is the next entry");
        self.pending.push_back(PendingProposal {
            index,
            term: self.raw.raft.term,
            token,
        });
        Ok(())
    }

    /// Requests the leader's commit index (Raft's ReadIndex). Writes nothing. A request that is lost has no reply.
    pub fn read_index(&mut self, token: ProposalToken) {
        self.raw.read_index(self.context(token));
    }

    /// Replies to the reads whose commit index has been applied.
    pub fn take_completed_reads(&mut self) -> impl Iterator<Item = ProposalReply> + '_ {
        let applied = self.image.version;
        let completed = self
            .reads
            .extract_if(.., move |(index, _)| *index <= applied);
        completed.map(|(_, token)| (token, Ok(Outcome::Done)))
    }

    fn context(&self, token: ProposalToken) -> Vec<u8> {
        [self.session.to_le_bytes(), token.to_le_bytes()].concat()
    }

    /// The token in a context that this incarnation has created.
    fn own_token(&self, context: &[u8]) -> Option<ProposalToken> {
        let token = context.strip_prefix(&self.session.to_le_bytes())?;
        Some(ProposalToken::from_le_bytes(token.try_into().ok()?))
    }

    /// Takes the proposals that this member appended in a term of leadership that has ended. A new leader may have overwritten them, and
    /// the log may take a long time to reach their indexes again.
    pub fn take_orphaned_proposals(&mut self) -> Vec<ProposalToken> {
        let term = self.term();
        let leads = self.is_leader();
        let (kept, lost) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|pending| leads && pending.term == term);
        self.pending = kept;
        let lost: VecDeque<PendingProposal> = lost;
        lost.into_iter().map(|pending| pending.token).collect()
    }

    /// Takes the next data to write. Until [`RaftMember::persisted`], the only other call allowed is [`RaftMember::take_messages`].
    ///
    /// # Errors
    /// The leader's snapshot cannot be decoded.
    pub fn take_work(&mut self) -> Result<Option<PersistWork>, MetaError> {
        if !self.raw.has_ready() {
            return Ok(None);
        }
        assert!(
            self.to_apply.is_empty(),
            "committed entries must be applied first"
        );
        let mut ready = self.raw.ready();
        self.messages.append(&mut ready.take_messages());
        for read in ready.take_read_states() {
            let token = self.own_token(&read.request_ctx);
            self.reads.extend(token.map(|token| (read.index, token)));
        }
        let mut replaces = None;
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata().clone();
            let node_id = self.image.node_id;
            let image =
                snapshot::decode(&ready.snapshot().data, node_id, self.fixed_config.clone())
                    .map_err(|cause| {
                        let file = "the snapshot from the quorum leader".to_string();
                        MetaError::Snapshot { file, cause }
                    })?;
            let mut hard_state = ready.hs().unwrap_or(self.raw.store().hard_state()).clone();
            hard_state.commit = metadata.index;
            replaces = Some(MetaSnapshot {
                metadata,
                hard_state,
                image: Arc::new(image),
            });
        }
        let records = format::encode_records(ready.entries(), ready.hs());
        Ok(Some(PersistWork {
            ready,
            records,
            replacement: replaces,
        }))
    }

    /// Reports that the work is durable. Entries that it commits can then be applied.
    pub fn persisted(&mut self, work: PersistWork) {
        let PersistWork {
            mut ready,
            replacement: replaces,
            ..
        } = work;
        let store = self.raw.mut_store();
        if let Some(replacement) = replaces {
            self.image = Image::clone(&replacement.image);
            store.install(AppliedState {
                index: replacement.metadata.index,
                term: replacement.metadata.term,
                members: replacement.metadata.get_conf_state().clone(),
                image: replacement.image,
            });
        }
        store.append(ready.entries());
        if let Some(state) = ready.hs() {
            self.written_commit = self.written_commit.max(state.commit);
            store.set_hard_state(state.clone());
        }
        self.to_apply.extend(ready.take_committed_entries());
        self.messages.append(&mut ready.take_persisted_messages());
        let mut light = self.raw.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.raw.mut_store().set_commit(commit);
        }
        self.messages.append(&mut light.take_messages());
        self.to_apply.extend(light.take_committed_entries());
    }

    /// Applies one committed entry; `None` when all are applied. Call it until then after every [`RaftMember::persisted`].
    ///
    /// # Errors
    /// An entry or a feature level that this version does not know. The member cannot continue.
    pub fn apply_next(&mut self) -> Result<Option<Vec<ProposalReply>>, MetaError> {
        self.check_feature_level()?;
        let Some(entry) = self.to_apply.pop_front() else {
            self.advance_applied();
            return Ok(None);
        };
        let result = self.apply(&entry)?;
        self.image.version = entry.index;
        let mut replies = Vec::new();
        while self.pending.front().is_some_and(|p| p.index <= entry.index) {
            let Some(PendingProposal { index, term, token }) = self.pending.pop_front() else {
                break;
            };
            let ours = index == entry.index && term == entry.term;
            // If index or term differ, another leader's entry has replaced the proposal.
            let reply = if ours {
                result.clone()
            } else {
                Err(MetaError::NotLeader)
            };
            replies.push((token, reply));
        }
        replies.extend(self.own_token(&entry.context).map(|token| (token, result)));
        Ok(Some(replies))
    }

    fn apply(&mut self, entry: &Entry) -> Result<Result<Outcome, MetaError>, MetaError> {
        let malformed = |e: protobuf::ProtobufError| {
            MetaError::Raft(format!(
                "cannot decode the membership change at index {}: {e}",
                entry.index
            ))
        };
        let members = match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => return Ok(Ok(Outcome::Done)),
            EntryType::EntryNormal => {
                let command =
                    Command::decode(&entry.data).map_err(|cause| MetaError::UnknownCommand {
                        index: entry.index,
                        cause,
                    })?;
                let applied = self
                    .check_votes(&command)
                    .and_then(|()| machine::apply(&mut self.image, &command));
                if matches!(command, Command::AddMember { .. }) {
                    self.update_quorum_roles();
                }
                return Ok(applied.map_err(MetaError::from));
            }
            EntryType::EntryConfChange => {
                let change = ConfChange::parse_from_bytes(&entry.data).map_err(malformed)?;
                self.raw.apply_conf_change(&change)
            }
            EntryType::EntryConfChangeV2 => {
                let change = ConfChangeV2::parse_from_bytes(&entry.data).map_err(malformed)?;
                self.raw.apply_conf_change(&change)
            }
        };
        let members = match members {
            Ok(members) => members,
            // The change was proposed for another configuration. Every node rejects it alike.
            Err(error) => return Ok(Err(raft_error(error))),
        };
        // raft-rs keeps a removed leader in office, and panics at its next commit.
        if self.is_leader() && !voters::contains(&members, self.id()) {
            let term = self.term();
            self.raw.raft.become_follower(term, raft::INVALID_ID);
            self.randomize_election_timeout();
        }
        let mut applied = self.raw.store().applied().clone();
        applied.members = members;
        self.raw.mut_store().set_applied(applied);
        self.update_quorum_roles();
        Ok(Ok(Outcome::Done))
    }

    /// Rejects the removal of a voter. The image does not show the outgoing voters of a joint configuration.
    fn check_votes(&self, command: &Command) -> Result<(), ApplyError> {
        let members = &self.raw.store().applied().members;
        match command {
            Command::Operate(Operation::RemoveNode { node })
                if voters::has_vote(members, *node) =>
            {
                Err(ApplyError::Operation(format!(
                    "Node {node} is still a voter."
                )))
            }
            _ => Ok(()),
        }
    }

    /// Copies each member's role from the Raft configuration into the image.
    fn update_quorum_roles(&mut self) {
        let members = &self.raw.store().applied().members;
        for member in Arc::make_mut(&mut self.image.members) {
            member.seat = voters::quorum_role(members, member.raft);
        }
    }

    fn advance_applied(&mut self) {
        let index = self.image.version;
        let before = self.raw.store().applied().clone();
        if index == before.index {
            // A snapshot advances the store by itself. Unless raft-rs is told, its next campaign panics on the compacted entries.
            if self.raw.raft.raft_log.applied < index {
                self.raw.advance_apply_to(index);
            }
            return;
        }
        let term = self
            .raw
            .store()
            .term_of(index)
            .expect("an applied entry is in the log");
        let image = Arc::new(self.image.clone());
        self.raw.mut_store().set_applied(AppliedState {
            index,
            term,
            image,
            ..before
        });
        self.raw.advance_apply_to(index);
    }

    /// The state for other tasks. Current once [`RaftMember::apply_next`] has returned `None`.
    pub fn applied(&self) -> &AppliedState {
        self.raw.store().applied()
    }

    /// Messages for other nodes.
    pub fn take_messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.messages)
    }

    /// Whether entries were applied beyond the commit index in the file. After a restart without a quorum they would be missing from the
    /// image, and the data stored for them would be unrecognized.
    pub fn needs_commit_marker(&self) -> bool {
        self.written_commit < self.image.version
    }

    /// Whether a membership change is about to be applied, so that a commit marker must be durable first. A member that forgot the change
    /// in a crash could be elected by a majority of the old voters.
    pub fn needs_commit_marker_before_apply(&self) -> bool {
        let mut newly_committed = self
            .to_apply
            .iter()
            .filter(|entry| entry.index > self.written_commit);
        newly_committed.any(|entry| entry.get_entry_type() != EntryType::EntryNormal)
    }

    /// Reports that the record from [`RaftMember::commit_marker`] is durable.
    pub fn on_commit_marker_durable(&mut self) {
        self.written_commit = self.raw.store().hard_state().commit;
    }

    /// Encodes a commit marker: a record with only the hard state, which persists the commit index.
    pub fn commit_marker(&self) -> Vec<u8> {
        format::encode_records(&[], Some(self.raw.store().hard_state()))
    }

    /// The snapshot that replaces the file once its log is too long; `None` while entries are not applied yet.
    pub fn compaction(&self) -> Option<MetaSnapshot> {
        let store = self.raw.store();
        store.all_applied().then(|| MetaSnapshot {
            metadata: store.applied().snapshot_metadata(),
            hard_state: store.hard_state().clone(),
            image: store.applied().image.clone(),
        })
    }

    /// Reports that the file of [`RaftMember::compaction`] is durable.
    pub fn compacted(&mut self) {
        self.raw.mut_store().compact();
    }
}

#[cfg(test)]
impl RaftMember {
    /// The image after the last entry applied.
    pub fn image(&self) -> &Image {
        &self.image
    }
}

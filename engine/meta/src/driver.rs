//! The task that drives this node's Raft member: it writes the log, exchanges messages and completes proposals.
//!
//! One write is in flight at a time, and no proposal succeeds before its write is flushed. A write that fails on a resource shortage is
//! retried until it succeeds; any other write failure stops the log.

use super::error::MetaError;
use super::feature_level::FeatureLevel;
use super::first_election::{FirstElection, LastEntry};
use super::limits;
use super::log_file::{MetaFileError, MetaLogFile, with_path};
use super::member::{MetaSnapshot, ProposalToken, RaftMember};
use super::node::{
    DiskFormat, DriverEvent, DriverShared, DriverState, Proposal, ProposalResult, RaftTransport,
    WriteShortage,
};
use super::restore;
use super::staleness::Staleness;
use super::voters::node_of;
use millrace_rt::{self as rt, Mono};
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::rc::Rc;

/// The task that owns the member and its file.
pub(super) struct Driver {
    member: RaftMember,
    file: MetaLogFile,
    shared: Rc<DriverShared>,
    /// Proposals and reads that await their result.
    waiting: BTreeMap<ProposalToken, (rt::OneSender<ProposalResult>, rt::Permit)>,
    next_token: ProposalToken,
    /// Whether no commit marker is due: the last batch in the file is one, or the file has just been opened or compacted.
    has_commit_marker: bool,
    /// `None` if this node has no inter-node listener.
    transport: Option<Rc<dyn RaftTransport>>,
    disk_format: Option<Rc<dyn DiskFormat>>,
    /// The feature level that the data directory is marked with.
    disk_level: FeatureLevel,
    next_tick: Mono,
    /// `None` once this node has seen a leader.
    first_election: Option<FirstElection>,
    /// Proposals and reads that were sent to the leader, with their send times. They may be lost, so they expire.
    forwarded: VecDeque<(Mono, ProposalToken)>,
}

/// Resolves a proposal. The caller may have stopped waiting.
fn complete((reply, permit): (rt::OneSender<ProposalResult>, rt::Permit), result: ProposalResult) {
    drop(permit);
    drop(reply.send(result));
}

impl Driver {
    pub fn new(
        member: RaftMember,
        file: MetaLogFile,
        shared: Rc<DriverShared>,
        mail: Option<Rc<dyn RaftTransport>>,
        disk_format: Option<Rc<dyn DiskFormat>>,
    ) -> Driver {
        Driver {
            disk_format,
            disk_level: member.applied().image.feature_level,
            member,
            file,
            shared,
            waiting: BTreeMap::new(),
            next_token: 0,
            has_commit_marker: true,
            transport: mail,
            next_tick: rt::now(),
            forwarded: VecDeque::new(),
            first_election: Some(FirstElection::new()),
        }
    }

    pub async fn run(mut self) {
        let result = self.serve().await;
        let state = match result {
            Ok(()) => DriverState::Closed,
            Err(error) => {
                tracing::error!(%error, "the metadata log failed");
                DriverState::Failed(error)
            }
        };
        let rejection = match &state {
            DriverState::Failed(error) => error.rejection(),
            DriverState::Open | DriverState::Closing | DriverState::Closed => MetaError::Closed,
        };
        // Set the state first, so that new proposals from the callers woken below are rejected.
        self.shared.end(state);
        self.reject_all(&rejection);
    }

    async fn serve(&mut self) -> Result<(), MetaError> {
        // Committed membership changes must be applied before an election.
        self.process().await?;
        if self.member.is_only_member() {
            self.member.campaign()?;
        }
        loop {
            let woken = self.shared.wake.notified();
            if self.transport.is_some() && self.handle_events()? {
                self.process().await?;
                self.make_snapshot().await;
            }
            let proposals = self.take_proposals();
            if !proposals.is_empty() {
                self.propose(proposals).await?;
                self.process().await?;
                continue;
            }
            let closing = matches!(*self.shared.state.borrow(), DriverState::Closing);
            if closing {
                return self.write_commit_marker().await;
            }
            if !self.member.is_only_member() {
                let _woken_or_due = rt::timeout(self.next_tick - rt::now(), woken).await;
            } else if self.has_commit_marker {
                woken.await;
            } else if rt::timeout(limits::WITNESS_DELAY, woken).await.is_none() {
                self.write_commit_marker().await?;
            }
        }
    }

    /// Encodes a snapshot if a lagging member needs one.
    async fn make_snapshot(&mut self) {
        if let Some(applied) = self.member.requested_snapshot() {
            let snapshot = rt::blocking(move || applied.to_snapshot()).await;
            self.member.set_snapshot(snapshot);
        }
    }

    /// Handles queued events, and ticks Raft when a tick is due. Returns whether it did either.
    fn handle_events(&mut self) -> Result<bool, MetaError> {
        let events = std::mem::take(&mut *self.shared.events.borrow_mut());
        let mut has_work = !events.is_empty();
        for event in events {
            let stepped = match event {
                DriverEvent::Unreachable(node) => {
                    self.member.report_unreachable(node);
                    Ok(())
                }
                DriverEvent::Dead(node) => {
                    self.member.report_dead(node);
                    Ok(())
                }
                DriverEvent::Admit(raft) => {
                    self.member.admit(raft);
                    Ok(())
                }
                DriverEvent::Handshake(node, position) => {
                    if let Some(election) = &mut self.first_election {
                        election.on_handshake(node, position);
                    }
                    Ok(())
                }
                DriverEvent::Stale(staleness) => {
                    self.fail_if_stale(staleness)?;
                    Ok(())
                }
                DriverEvent::TransferLeadership => {
                    self.member.transfer_leadership();
                    Ok(())
                }
                DriverEvent::Message(bytes) => match Message::parse_from_bytes(&bytes) {
                    Ok(mut message) if restore::is_offer(&message) => {
                        if self.first_election.is_none() || self.member.leader().is_some() {
                            continue;
                        }
                        self.member.accept_offer(message.take_snapshot())
                    }
                    Ok(message) => {
                        if let Some((last, known)) = self.member.lost_entries(&message) {
                            let file = self.file.name();
                            return Err(MetaError::Forgotten { file, last, known });
                        }
                        if let Some(index) = self.member.diverged_index(&message) {
                            let file = self.file.name();
                            return Err(MetaError::Diverged { file, index });
                        }
                        let requests_vote = matches!(
                            message.msg_type,
                            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote
                        );
                        if requests_vote && !self.may_elect((message.log_term, message.index)) {
                            // The candidate retries after its election timeout.
                            continue;
                        }
                        self.member.step(message)
                    }
                    Err(error) => Err(MetaError::Raft(error.to_string())),
                },
            };
            if let Err(error) = stepped {
                tracing::warn!(%error, "ignoring an invalid Raft message from another node");
            }
        }
        let now = rt::now();
        if now >= self.next_tick && !self.member.is_only_member() {
            has_work = true;
            if self.may_elect(self.member.last_entry()) {
                self.member.tick();
            }
            self.member.maintain_quorum();
            self.next_tick = now + limits::TICK;
            self.shared.set_leader(self.member.leader());
            self.expire_proposals(now);
        }
        Ok(has_work)
    }

    fn may_elect(&mut self, candidate: LastEntry) -> bool {
        if self.member.leader().is_some() {
            self.first_election = None;
        }
        let election = self.first_election.as_ref();
        election.is_none_or(|election| {
            election.allows(
                candidate,
                self.member.other_voters(),
                self.member.other_observers(),
            )
        })
    }

    fn fail_if_stale(&self, staleness: Staleness) -> Result<(), MetaError> {
        let (file, last) = (self.file.name(), self.member.applied().index);
        match staleness {
            Staleness::Removed => Err(MetaError::Removed { file }),
            Staleness::Truncated { registered: known } if last < known => {
                Err(MetaError::Forgotten { file, last, known })
            }
            // The handshake was delayed, and this node has advanced since.
            Staleness::Truncated { .. } => Ok(()),
        }
    }

    /// Fails proposals that were appended in a term of leadership that has ended, or that timed out without a leader's response.
    fn expire_proposals(&mut self, now: Mono) {
        let is_expired = |since: Mono| now - since > limits::LEADER_PATIENCE;
        for token in self.member.take_orphaned_proposals() {
            let waiting = self.waiting.remove(&token).into_iter();
            waiting.for_each(|w| complete(w, Err(MetaError::NotLeader)));
        }
        while self
            .forwarded
            .front()
            .is_some_and(|(since, _)| is_expired(*since))
        {
            let expired = self.forwarded.pop_front();
            let waiting = expired.and_then(|(_, token)| self.waiting.remove(&token));
            waiting
                .into_iter()
                .for_each(|w| complete(w, Err(MetaError::NotLeader)));
        }
        let mut queue = self.shared.queue.borrow_mut();
        while queue
            .front()
            .is_some_and(|proposal| is_expired(proposal.submitted_at))
        {
            let expired = queue.pop_front().into_iter();
            expired.for_each(|p| complete((p.reply, p.permit), Err(MetaError::NotLeader)));
        }
    }

    /// Takes as many queued proposals as fit in one write; none while the quorum has no leader.
    fn take_proposals(&self) -> Vec<Proposal> {
        if self.transport.is_some() && self.member.leader().is_none() {
            return Vec::new();
        }
        let mut queue = self.shared.queue.borrow_mut();
        let mut bytes = 0;
        let mut taken = Vec::new();
        while let Some(next) = queue.front() {
            let len = next.command.as_ref().map_or(0, Vec::len);
            let full = bytes + len > limits::BATCH_BYTES_MAX;
            if !taken.is_empty() && (full || taken.len() >= limits::BATCH_COMMANDS_MAX) {
                break;
            }
            bytes += len;
            taken.extend(queue.pop_front());
        }
        taken
    }

    async fn propose(&mut self, proposals: Vec<Proposal>) -> Result<(), MetaError> {
        let free = match self.file.free_bytes().await {
            Ok(free) => free,
            // The write itself may still succeed: its file is open.
            Err(error) if error.shortage().is_some() => u64::MAX,
            Err(error) => {
                // Requeue the proposals, so that they are rejected with all others.
                self.shared.queue.borrow_mut().extend(proposals);
                return Err(error.into());
            }
        };
        for proposal in proposals {
            let Proposal {
                submitted_at: _,
                command,
                needs,
                reply,
                permit,
            } = proposal;
            if free < needs {
                complete((reply, permit), Err(MetaError::DiskFull { free }));
                continue;
            }
            let token = self.next_token;
            self.next_token += 1;
            let Some(command) = command else {
                self.forwarded.push_back((rt::now(), token));
                self.waiting.insert(token, (reply, permit));
                self.member.read_index(token);
                continue;
            };
            if !self.member.is_leader() {
                self.forwarded.push_back((rt::now(), token));
            }
            match self.member.propose(token, command) {
                Ok(()) => {
                    self.waiting.insert(token, (reply, permit));
                }
                Err(error) => complete((reply, permit), Err(error)),
            }
        }
        Ok(())
    }

    /// Writes, applies and completes proposals until Raft has no more work.
    async fn process(&mut self) -> Result<(), MetaError> {
        while let Some(mut work) = self.member.take_work()? {
            // A leader replicates its entries in parallel with its own write.
            self.send_messages();
            if let Some(replacement) = work.replacement.clone() {
                self.replace(replacement).await?;
            }
            let records = std::mem::take(&mut work.records);
            if !records.is_empty() {
                self.append(&records).await?;
                self.has_commit_marker = false;
            }
            self.member.persisted(work);
            self.send_messages();
            if self.member.needs_commit_marker_before_apply() {
                self.append(&self.member.commit_marker()).await?;
                self.member.on_commit_marker_durable();
            }
            let mut replies = Vec::new();
            while let Some(mut more) = self.member.apply_next()? {
                replies.append(&mut more);
                rt::yield_if_needed().await;
            }
            replies.extend(self.member.take_completed_reads());
            if !self.member.is_only_member() && self.member.needs_commit_marker() {
                self.append(&self.member.commit_marker()).await?;
                self.member.on_commit_marker_durable();
            }
            self.raise_disk_format().await?;
            self.shared.last_entry.set(self.member.last_entry());
            self.shared.set_leader(self.member.leader());
            let term = self.member.term();
            self.shared.publish(self.member.applied().clone(), term);
            for (token, result) in replies {
                self.waiting
                    .remove(&token)
                    .into_iter()
                    .for_each(|w| complete(w, result.clone()));
            }
        }
        if self.file.compaction_due() {
            self.compact().await?;
        }
        self.file.preallocate().await;
        Ok(())
    }

    /// Marks the data directory with a new feature level, before any shard can write in its formats.
    async fn raise_disk_format(&mut self) -> Result<(), MetaError> {
        let level = self.member.applied().image.feature_level;
        if level == self.disk_level {
            return Ok(());
        }
        if let Some(format) = self.disk_format.clone() {
            let mut first_failure = None;
            loop {
                let raised = format.clone().raise(level).await;
                match with_path("raise the format of", Path::new("manifest.json"), raised) {
                    Ok(()) => break,
                    Err(error) => self.back_off(error, &mut first_failure).await?,
                }
            }
            self.clear_shortage();
        }
        self.disk_level = level;
        tracing::info!(
            "raised the feature level to {level}: earlier releases can no longer use this data directory"
        );
        Ok(())
    }

    fn send_messages(&mut self) {
        for message in self.member.take_messages() {
            let transport = self.transport.as_ref();
            let transport = transport.expect("a node with peers has a transport");
            let bytes = message.write_to_bytes();
            transport.send(
                node_of(message.to),
                bytes.expect("encoding to memory cannot fail"),
            );
        }
    }

    async fn compact(&mut self) -> Result<(), MetaError> {
        let Some(replacement) = self.member.compaction() else {
            return Ok(());
        };
        if self.file.must_compact() {
            self.replace(replacement).await?;
        } else if let Err(error) = self.file.replace(replacement).await {
            if error.shortage().is_none() {
                return Err(error.into());
            }
            let error = MetaError::from(error);
            tracing::warn!(%error, "failed to compact the metadata log; will retry");
            self.file.postpone_compaction();
            return Ok(());
        }
        self.member.compacted();
        self.has_commit_marker = true;
        // Flush the directory now, while file descriptors are available. If this fails, the next write retries it.
        match self.file.sync_dir_entry().await {
            Err(error) if error.shortage().is_none() => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn write_commit_marker(&mut self) -> Result<(), MetaError> {
        if !self.has_commit_marker {
            self.append(&self.member.commit_marker()).await?;
            self.has_commit_marker = true;
        }
        Ok(())
    }

    /// Appends records to the log. Retries during a resource shortage, because nothing else may be written before them.
    async fn append(&mut self, records: &[u8]) -> Result<(), MetaError> {
        let mut first_failure = None;
        while let Err(error) = self.append_once(records).await {
            self.back_off(error, &mut first_failure).await?;
        }
        self.clear_shortage();
        Ok(())
    }

    async fn append_once(&mut self, records: &[u8]) -> Result<(), MetaFileError> {
        self.shared.is_appending.set(true);
        let appended = self.file.append(records).await;
        self.shared.is_appending.set(false);
        self.shared.appends.update(|count| count + 1);
        appended
    }

    /// Replaces the file. Retries like `append`.
    async fn replace(&mut self, replacement: MetaSnapshot) -> Result<(), MetaError> {
        let mut first_failure = None;
        while let Err(error) = self.file.replace(replacement.clone()).await {
            self.back_off(error, &mut first_failure).await?;
        }
        self.clear_shortage();
        Ok(())
    }

    /// Backs off if `error` is a resource shortage, and returns any other error. Records the time of the first failure in `first_failure`.
    async fn back_off(
        &mut self,
        error: MetaFileError,
        first_failure: &mut Option<Mono>,
    ) -> Result<(), MetaError> {
        let lack = error.shortage();
        let error = MetaError::from(error);
        let closing = matches!(*self.shared.state.borrow(), DriverState::Closing);
        let Some(lack) = lack.filter(|_| !closing) else {
            return Err(error);
        };
        let elapsed = rt::now() - *first_failure.get_or_insert(rt::now());
        if elapsed < limits::SHORTAGE_PATIENCE {
            rt::sleep((elapsed / 2).max(limits::SHORTAGE_RETRY_MIN)).await;
            return Ok(());
        }
        let why = error.to_string();
        let first = self.shared.shortage.borrow().is_none();
        if first {
            tracing::error!(%error, "the metadata log is temporarily unwritable; retrying");
        }
        self.shared.shortage.replace(Some(WriteShortage {
            resource: lack,
            why: why.clone(),
        }));
        self.reject_all(&MetaError::Short(why));
        rt::sleep(limits::SHORTAGE_PATIENCE).await;
        Ok(())
    }

    fn clear_shortage(&self) {
        if self.shared.shortage.take().is_some() {
            tracing::info!("the metadata log is writable again");
        }
    }

    /// Fails all outstanding proposals. Those already in the log may still take effect.
    fn reject_all(&mut self, rejection: &MetaError) {
        let waiting = std::mem::take(&mut self.waiting).into_values();
        let queued = std::mem::take(&mut *self.shared.queue.borrow_mut());
        let queued = queued.into_iter().map(|p| (p.reply, p.permit));
        waiting
            .chain(queued)
            .for_each(|w| complete(w, Err(rejection.clone())));
    }
}

//! The leader's side of the subscription handshake: decides from where a follower may replicate, or how it has to repair its log first.

use super::catch_up::Lane;
use super::isr::IsrRequests;
use super::verification::activate;
use super::wire::{SubscribeRequest, SubscribeResponse, SubscribeStatus};
use crate::replica::Replica;
use crate::replica::Role;
use crate::replica::completeness::LogExtent;
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::isr_policy::Fault;
use millrace_records::BatchHeader;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::read::ReadRequest;
use millrace_storage::log::summary::LogSummary;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset};
use std::rc::Rc;

/// The follower at the other end of a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowerId {
    pub node: NodeId,
    pub incarnation: u64,
    pub lane: Lane,
}

/// How a follower's log relates to the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LogRelation {
    /// Replication can continue at the follower's log end offset.
    Prefix,
    /// The follower has to truncate where this epoch ends in either log; the offset is the leader's.
    Diverged(LeaderEpoch, Offset),
    /// The leader no longer has the records that the follower would need to continue: the follower has to reset its log.
    Detached,
}

/// Whether the follower has no record at or above both log start offsets.
fn has_no_live_records(request: &SubscribeRequest, log: &LogSummary) -> bool {
    request.log_end <= request.log_start.max(log.log_start)
}

/// `first` is where a replica without records has to start; `None` if the follower has live records. `ends_alike`
/// tells whether the leader has the follower's last batch, if the epoch history cannot.
fn compare_logs(
    log: &PartitionLog,
    request: &SubscribeRequest,
    first: Option<Offset>,
    ends_alike: Option<bool>,
) -> LogRelation {
    let (epoch, epoch_end) = log.common_epoch(request.last_epoch);
    let is_tiered = log.tier.get().is_some();
    let log = log.summary();
    let is_prefix = (epoch == request.last_epoch && request.log_end <= epoch_end)
        || ends_alike == Some(true)
        || InjectedBug::SkipTheCut.is_active() && first.is_none();
    // The follower would keep records whose tombstone or abort marker compaction has removed.
    let missed_purge = log.purged_below > request.log_end.max(request.gaps_below)
        && !InjectedBug::ResumeAfterPurgedTombstones.is_active();
    if missed_purge {
        return LogRelation::Detached;
    }
    let compares_deleted = InjectedBug::CompareDeletedEpochs.is_active();
    if let Some(first) = first.filter(|_| is_prefix || !compares_deleted) {
        let skips_ahead = InjectedBug::KeepLogBelowLogStart.is_active()
            || InjectedBug::ReplayRejectsSkippedOffsets.is_active() && first < log.log_end;
        let stays = request.log_end < first && skips_ahead;
        return if is_prefix && (request.log_end == first || stays) {
            LogRelation::Prefix
        } else {
            LogRelation::Detached
        };
    }
    if is_prefix {
        return LogRelation::Prefix;
    }
    // Nothing tells where the logs diverge.
    if ends_alike.is_some() {
        return LogRelation::Detached;
    }
    // Truncating to the local start would keep diverged records below it, at offsets that are still live.
    if is_tiered
        && (epoch_end < log.log_start || epoch_end == log.log_start && epoch != request.last_epoch)
    {
        return LogRelation::Detached;
    }
    // The epoch history is reliable only for the records that this log still has.
    if epoch_end <= log.log_start && !compares_deleted {
        return if request.log_end <= log.log_start {
            LogRelation::Prefix
        } else {
            LogRelation::Diverged(request.last_epoch, log.log_start)
        };
    }
    let may_be_compacted_away =
        epoch != request.last_epoch && epoch_end <= log.compaction.gaps_below;
    if may_be_compacted_away && epoch_end < log.high_watermark && !compares_deleted {
        LogRelation::Detached
    } else {
        LogRelation::Diverged(epoch, epoch_end)
    }
}

/// The offset at which a replica without records has to start: the log start offset, or the base offset of the batch that contains it.
/// `None` if it takes [`probe_log`] to tell.
fn first_batch_offset(replica: &Replica) -> Option<Offset> {
    let (log, start) = (&replica.log, replica.log.log_start());
    let is_boundary =
        start == Offset::ZERO || start >= log.durable_end() || log.segments().contains(start);
    (is_boundary || InjectedBug::ResetInsideBatch.is_active()).then_some(start)
}

/// What a handshake may have to read from the leader's segments.
#[derive(Clone, Copy)]
pub(super) struct LogProbe {
    /// See [`first_batch_offset`].
    first_batch: Offset,
    /// The follower's last epoch and log end offset if they predate the epoch history, and whether a batch of that epoch ends there.
    old_end: Option<((LeaderEpoch, Offset), bool)>,
}

/// `None` if a batch cannot be read, or the log start offset has changed.
pub(super) async fn probe_log(
    replica: &Replica,
    (epoch, end): (LeaderEpoch, Offset),
) -> Option<LogProbe> {
    let start = replica.log.log_start();
    let first = read_header(replica, start).await?;
    let mut old_end = None;
    if replica.log.predates_epoch_history(epoch, end) {
        let last = read_header(replica, end - 1).await?;
        let matches =
            last.is_some_and(|last| (last.leader_epoch, last.next_offset()) == (epoch, end));
        old_end = Some(((epoch, end), matches));
    }
    (replica.log.log_start() == start).then_some(LogProbe {
        first_batch: first.map_or(start, |header| header.base_offset.min(start)),
        old_end,
    })
}

/// The header of the first durable batch from `offset` on, if there is one. The outer `None` is a failed read.
async fn read_header(replica: &Replica, offset: Offset) -> Option<Option<BatchHeader>> {
    let request = ReadRequest {
        offset,
        max_bytes: 0,
        disk_read_bytes: BLOCK_BYTES,
        at_least_one: true,
    };
    let durable = replica.log.durable_end();
    let read = match replica.log.reader().read(request, durable).await {
        Ok(read) => read,
        Err(error) => {
            tracing::debug!(partition = %replica.log.dir.display(), %offset, %error, "cannot read a batch; the follower will retry");
            return None;
        }
    };
    let first = read
        .records
        .first()
        .map(|chunk| BatchHeader::parse(chunk.as_ref()));
    first.transpose().ok()
}

pub(super) enum Handshake {
    Accepted(SubscribeResponse, Rc<Replica>),
    Rejected(SubscribeResponse),
    /// The handshake has to be repeated with the result of [`probe_log`].
    NeedsProbe(Rc<Replica>),
}

/// Responds to a subscription request. It does so in one step, because a follower that joins the maximal ISR must no longer be reset.
pub(super) fn handshake(
    shard: &Rc<Shard>,
    isr_requests: &IsrRequests,
    follower: FollowerId,
    request: &SubscribeRequest,
    probe: Option<LogProbe>,
) -> Handshake {
    let response = |status| SubscribeResponse::new(request.partition, request.epoch, status);
    let retry = Handshake::Rejected(response(SubscribeStatus::NotLeader));
    let Some(replica) = verified_leader(shard, follower, request) else {
        return retry;
    };
    let is_in_maximal_isr = || replica.isr().progress().is_in_maximal_isr(follower.node);
    if request.is_corrupt {
        // The follower discards records on this response, so another replica has to have them.
        let is_intact = replica.log.corrupt_from().is_none()
            || InjectedBug::RepairFromCorruptLeader.is_active();
        return if is_intact && !is_in_maximal_isr() {
            Handshake::Rejected(response(SubscribeStatus::Diverged))
        } else {
            retry
        };
    }
    let first = probe
        .map(|probe| probe.first_batch)
        .or_else(|| first_batch_offset(&replica));
    let starts_anew = has_no_live_records(request, &replica.log.summary());
    if starts_anew && first.is_none() {
        return Handshake::NeedsProbe(replica);
    }
    let end = (request.last_epoch, request.log_end);
    let mut ends_alike = None;
    if !starts_anew && replica.log.predates_epoch_history(end.0, end.1) {
        match probe.and_then(|probe| probe.old_end) {
            Some((probed, matches)) if probed == end => ends_alike = Some(matches),
            Some(_) | None => return Handshake::NeedsProbe(replica),
        }
    }
    let relation = compare_logs(
        &replica.log,
        request,
        first.filter(|_| starts_anew),
        ends_alike,
    );
    let high_watermark = replica.log.high_watermark();
    let lost_committed = match relation {
        LogRelation::Prefix => {
            request.log_end < high_watermark && !InjectedBug::KeepIncompleteInIsr.is_active()
        }
        LogRelation::Diverged(..) => false,
        LogRelation::Detached => true,
    };
    if lost_committed && is_in_maximal_isr() {
        isr_requests.report_fault(&replica, follower.node, Fault::LostRecords);
        return retry;
    }
    let log = replica.log.summary();
    let (status, epoch_end) = match (relation, first) {
        (LogRelation::Prefix, _) => (SubscribeStatus::Accepted, (LeaderEpoch::NONE, log.log_end)),
        (LogRelation::Diverged(epoch, end), _) => (SubscribeStatus::Diverged, (epoch, end)),
        (LogRelation::Detached, Some(first)) => (
            SubscribeStatus::Reset,
            (replica.log.epoch_at(first - 1), first),
        ),
        (LogRelation::Detached, None) => return Handshake::NeedsProbe(replica),
    };
    if status == SubscribeStatus::Reset {
        assert!(
            !is_in_maximal_isr(),
            "{}: resetting the log of ISR member {}",
            request.partition,
            follower.node
        );
    }
    let response = SubscribeResponse {
        epoch_end,
        log_start: log.log_start,
        purged_below: log.purged_below,
        ..response(status)
    };
    if status == SubscribeStatus::Accepted {
        Handshake::Accepted(response, replica)
    } else {
        Handshake::Rejected(response)
    }
}

/// The replica, if this shard leads the partition in the request's epoch with a log that followers may adopt.
fn verified_leader(
    shard: &Rc<Shard>,
    follower: FollowerId,
    request: &SubscribeRequest,
) -> Option<Rc<Replica>> {
    if !shard.owns(request.partition) {
        return None;
    }
    let replica = shard.partitions().get_or_create(request.partition).ok()?;
    let lost_tail = replica.log.is_offline() && !InjectedBug::RepairFromCorruptLeader.is_active();
    let is_replica = replica
        .assignment
        .meta()
        .is_some_and(|meta| meta.has_replica(follower.node));
    // An ISR member replicates on the live lane, so a request on another one was delayed.
    let is_delayed = follower.lane != Lane::Live && replica.assignment.is_in_isr(follower.node);
    if !replica.is_leader_in(request.epoch) || lost_tail || !is_replica || is_delayed {
        return None;
    }
    if replica.assignment.is_in_isr(follower.node) && !request.is_corrupt {
        let theirs = LogExtent {
            start: request.log_start,
            end: request.log_end,
            last_epoch: request.last_epoch,
        };
        let member = (follower.node, follower.incarnation);
        if !replica.compare_log(member, &theirs, request.is_complete) {
            return None;
        }
        replica.adopt_log_start(request.log_start);
        activate(shard, &replica);
    }
    let is_verified = replica.role() != Role::VerifyingLeader
        || InjectedBug::UnverifiedLeaderReplicates.is_active();
    is_verified.then_some(replica)
}

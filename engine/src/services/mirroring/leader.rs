//! The leader of a mirror partition, for one leader epoch: decides where to fetch, and whether the source's batches continue the log.

use super::lag::Lag;
use super::recheck::Recheck;
use super::{Mirroring, gaps, spawn};
use crate::mirror::source::SourceRecords;
use crate::replica::{PendingAck, Replica};
use millrace_base::error::PartitionError;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::mirrors::{PartitionOrigin, StopReason};
use millrace_plumbing::backoff::Backoff;
use millrace_records::{BatchError, BatchHeader, at};
use millrace_rt::{self as rt, Class, Mono};
use millrace_storage::log::read::ReadRequest;
use millrace_storage::requests::Acks;
use millrace_types::limits::{BATCH_HEADER_BYTES, COMMIT_BYTES};
use millrace_types::{JournalSequence, LeaderEpoch, Offset, PartitionId, TopicId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// For errors that wait for an operator. Each attempt costs the source a connection, and may download a batch.
const LASTING_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// An error is lasting after this many attempts, which take about a minute.
const LASTING_ATTEMPTS: u32 = 32;
/// Shorter outages are routine, for example a leader election at the source.
const PROBLEM_DELAY: Duration = Duration::from_secs(5);
const LOG_START_RETRY: Duration = Duration::from_millis(100);

/// Why a partition leaves its fetch session.
pub(super) enum Setback {
    /// Nothing to report, such as a local replica that does not lead yet.
    Routine,
    Source(String),
    /// The next batch cannot be appended. The copy continues once the operator has removed the cause.
    Blocked(String),
    Stop(StopReason),
}

#[derive(Clone, Copy)]
enum Phase {
    /// The next response has to begin with this batch, the last of the log.
    Verifying(BatchHeader),
    Following,
    /// The source's log starts at this offset, which is beyond the log end offset.
    Skipping(Offset),
}

pub(super) struct MirrorLeader {
    pub replica: Rc<Replica>,
    pub epoch: LeaderEpoch,
    pub topic: Rc<str>,
    pub source_id: PartitionId,
    pub lag: Lag,
    pub recheck: Recheck,
    has_ended: Cell<bool>,
    phase: Cell<Phase>,
    /// The log end offset and the truncation generation in which the log has it. Tiered storage may reset the log of a leader.
    position: Cell<(Offset, u32)>,
    /// The batch that ends at `position`, if it is known.
    last_batch: Cell<Option<BatchHeader>>,
    source_start: Cell<Offset>,
    is_following_start: Cell<bool>,
    attempts: Cell<u32>,
    problem: RefCell<Option<(String, Mono)>>,
    is_blocked: Cell<bool>,
    stop_reason: Cell<Option<StopReason>>,
}

impl MirrorLeader {
    pub fn new(replica: Rc<Replica>, source_topic: TopicId) -> Rc<MirrorLeader> {
        let topic = replica.assignment.topic().name.as_str().into();
        Rc::new(MirrorLeader {
            epoch: replica.leader_epoch(),
            topic,
            source_id: PartitionId::new(source_topic, replica.id.index),
            replica,
            lag: Lag::new(rt::now()),
            recheck: Recheck::default(),
            has_ended: Cell::new(false),
            phase: Cell::new(Phase::Following),
            position: Cell::new((Offset::ZERO, 0)),
            last_batch: Cell::new(None),
            source_start: Cell::new(Offset::ZERO),
            is_following_start: Cell::new(false),
            attempts: Cell::new(0),
            problem: RefCell::new(None),
            is_blocked: Cell::new(false),
            stop_reason: Cell::new(None),
        })
    }

    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.replica.id.index)
    }

    pub fn end(&self) {
        self.has_ended.set(true);
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.get()
    }

    pub fn is_writable(&self) -> bool {
        !self.has_ended()
            && self.replica.check_writable().is_ok()
            && !self.replica.handover_fence.rejects(Acks::All)
    }

    pub fn attempts(&self) -> u32 {
        self.attempts.get()
    }

    pub fn stop_reason(&self) -> Option<StopReason> {
        self.stop_reason.get()
    }

    /// Whether the copy waits for an operator.
    pub fn is_blocked(&self) -> bool {
        self.is_blocked.get()
    }

    /// The error, if it has lasted.
    pub fn problem(&self) -> Option<String> {
        let problem = self.problem.borrow();
        problem
            .as_ref()
            .filter(|(_, since)| rt::now() - *since >= PROBLEM_DELAY)
            .map(|(text, _)| text.clone())
    }

    /// Returns the backoff.
    pub fn record(&self, setback: Setback) -> Duration {
        self.lag.on_interruption(rt::now());
        let attempts = self.attempts.replace(self.attempts().saturating_add(1));
        let (text, backoff_max) = match setback {
            Setback::Routine => (None, BACKOFF_MAX / 4),
            Setback::Source(text) if attempts >= LASTING_ATTEMPTS => {
                (Some(text), LASTING_BACKOFF_MAX)
            }
            Setback::Source(text) => (Some(text), BACKOFF_MAX),
            Setback::Blocked(text) => {
                self.is_blocked.set(true);
                (Some(text), LASTING_BACKOFF_MAX)
            }
            Setback::Stop(reason) => {
                self.stop_reason.set(Some(reason));
                (Some(reason.to_string()), Duration::ZERO)
            }
        };
        if let Some(text) = text {
            tracing::debug!(partition = self.name(), text, "mirroring is interrupted");
            let since = self.problem.take().map_or(rt::now(), |(_, since)| since);
            self.problem.replace(Some((text, since)));
        }
        Backoff::new(BACKOFF_MIN, backoff_max).delay(attempts)
    }

    pub fn log_end(&self) -> Offset {
        self.position.get().0
    }

    fn actual_position(&self) -> (Offset, u32) {
        let log = self.replica.log.summary();
        (log.log_end, log.truncation_generation)
    }

    pub fn fetch_offset(&self) -> Offset {
        match self.phase.get() {
            Phase::Verifying(last) => last.last_offset(),
            Phase::Following => self.recheck.position().unwrap_or(self.log_end()),
            Phase::Skipping(start) => start,
        }
    }

    /// Prepares for a new connection or a new leader at the source, either of which may have another log.
    pub async fn begin_session(
        &self,
        mirroring: &Mirroring,
        drops_tombstones_early: bool,
    ) -> Result<(), Setback> {
        self.recheck
            .on_session(&self.replica, drops_tombstones_early);
        let position = self.actual_position();
        if self.position.replace(position) != position {
            self.last_batch.set(None);
        }
        if self.last_batch.get().is_none() && position.0 > self.replica.log.log_start() {
            let read = self.read_last_batch(mirroring, position.0).await;
            self.last_batch.set(read.map_err(|error| {
                Setback::Blocked(format!(
                    "cannot read the last batch of this replica: {error}"
                ))
            })?);
        }
        let last = self.last_batch.get().filter(|last| {
            !gaps::is_filler(last) && !InjectedBug::MirrorSkipsVerification.is_active()
        });
        self.phase
            .set(last.map_or(Phase::Following, Phase::Verifying));
        Ok(())
    }

    async fn read_last_batch(
        &self,
        mirroring: &Mirroring,
        end: Offset,
    ) -> Result<Option<BatchHeader>, PartitionError> {
        mirroring
            .shard
            .journal
            .wait_all_durable()
            .await
            .map_err(PartitionError::Storage)?;
        let request = ReadRequest {
            offset: end - 1,
            max_bytes: 0,
            disk_read_bytes: 0,
            at_least_one: true,
        };
        let read = mirroring
            .shard
            .partitions()
            .read_in_turn(&self.replica, request, end)
            .await?;
        let header = read
            .records
            .first()
            .map(|chunk| BatchHeader::parse(chunk.as_ref()));
        Ok(header
            .transpose()
            .map_err(PartitionError::Corrupt)?
            .filter(|header| header.next_offset() == end))
    }

    fn diverged(&self) -> Setback {
        Setback::Stop(StopReason::Diverged {
            partition: self.replica.id.index,
            offset: self.log_end(),
        })
    }

    /// The source has rejected the fetch offset, and has these bounds now.
    pub fn on_out_of_range(&self, start: Offset, end: Offset) -> Result<(), Setback> {
        if end < self.log_end() {
            return Err(self.diverged());
        }
        if start <= self.fetch_offset() {
            return Err(Setback::Source(
                "the source rejects an offset that is within its log".into(),
            ));
        }
        self.recheck.advance(start);
        self.phase.set(if start <= self.log_end() {
            Phase::Following
        } else {
            Phase::Skipping(start)
        });
        Ok(())
    }

    /// Appends a response. Returns what to wait for if the log has grown.
    pub async fn on_records(
        self: &Rc<Self>,
        mirroring: &Mirroring,
        records: &SourceRecords,
    ) -> Result<Option<PendingAck>, Setback> {
        let appended = self.append_response(mirroring, records).await;
        self.lag.on_response(
            rt::now(),
            records.log_start..records.high_watermark,
            self.log_end(),
        );
        if appended.is_ok() {
            self.attempts.set(0);
            self.problem.take();
            self.is_blocked.set(false);
        }
        appended
    }

    async fn append_response(
        self: &Rc<Self>,
        mirroring: &Mirroring,
        records: &SourceRecords,
    ) -> Result<Option<PendingAck>, Setback> {
        let (mut batches, mut sequence) = (&records.batches[..], None);
        match self.phase.get() {
            Phase::Following if self.recheck.position().is_some() => {
                self.recheck
                    .compare(mirroring, &self.replica, records)
                    .await?;
                return Ok(None);
            }
            Phase::Following => {}
            Phase::Verifying(last) => match self.next_batch(batches)? {
                // The source's high watermark may lag after an election, or the response has no room for this partition.
                None => return Ok(None),
                // The source's compaction has removed the batch.
                Some(first) if first.base_offset >= self.log_end() => {}
                Some(first) if is_same_batch(&first, &last) => batches = &batches[first.size..],
                Some(_) => return Err(self.diverged()),
            },
            Phase::Skipping(start) => {
                let first = self.next_batch(batches)?;
                if first.is_none() && records.high_watermark > start {
                    return Ok(None);
                }
                // The log start offset may be inside a batch.
                sequence = self
                    .skip_to(
                        mirroring,
                        first.map_or(start, |first| first.base_offset.min(start)),
                        batches,
                    )
                    .await?;
            }
        }
        self.phase.set(Phase::Following);
        while self.next_batch(batches)?.is_some() {
            self.wait_for_room(mirroring, batches.len().min(COMMIT_BYTES))
                .await?;
            let rest_max = batches.len().saturating_sub(COMMIT_BYTES);
            while batches.len() > rest_max
                && let Some(header) = self.next_batch(batches)?
            {
                self.check_continues(mirroring, &header)?;
                sequence = Some(self.append(mirroring, &header, &batches[..header.size])?);
                batches = &batches[header.size..];
            }
            rt::yield_if_needed().await;
        }
        self.follow_log_start(mirroring, records.log_start);
        self.recheck
            .on_appended(&self.replica, records.high_watermark);
        Ok(sequence.map(|sequence| PendingAck::for_mirror(&self.replica, sequence, self.epoch)))
    }

    /// The header of the first batch, unless that is incomplete.
    fn next_batch(&self, batches: &[u8]) -> Result<Option<BatchHeader>, Setback> {
        let unusable = |what: String| {
            Setback::Blocked(format!(
                "the source's batch at or after offset {} {what}",
                self.fetch_offset()
            ))
        };
        if let Some(magic @ (0 | 1)) = batches.get(at::MAGIC) {
            return Err(unusable(format!(
                "has record format {magic} of Kafka 0.10 or older; delete such records at the source, or use MirrorMaker 2 for the topic"
            )));
        }
        if batches.len() < BATCH_HEADER_BYTES {
            return Ok(None);
        }
        let header = BatchHeader::parse(batches)
            .map_err(|error| unusable(format!("is corrupt: {error}")))?;
        let offsets = i64::from(header.last_offset_delta) + 1;
        if offsets < 1
            || !(0..=offsets).contains(&header.record_count.into())
            || !(0..1 << 62).contains(&header.base_offset.0)
        {
            return Err(unusable("has invalid offsets".into()));
        }
        Ok((header.size <= batches.len()).then_some(header))
    }

    fn check_continues(&self, mirroring: &Mirroring, header: &BatchHeader) -> Result<(), Setback> {
        let end = self.log_end();
        if header.base_offset < end {
            return Err(self.diverged());
        }
        if (header.base_offset > end || lacks_records(header))
            && end > self.replica.log.client_start()
        {
            if self.may_have_missed_tombstones(mirroring) {
                return Err(Setback::Stop(StopReason::Compacted {
                    partition: self.replica.id.index,
                    offset: end,
                }));
            }
            self.recheck.on_gap(header.base_offset);
        }
        if header.base_offset - end > gaps::GAP_MAX {
            gaps::fill(self, mirroring, header.base_offset)?;
        }
        Ok(())
    }

    /// A tombstone or marker that the log lacks was written after `complete_ms`, and the source keeps it for `delete.retention.ms`.
    /// In a first copy it may be older, which [`Recheck`] covers where that matters.
    fn may_have_missed_tombstones(&self, mirroring: &Mirroring) -> bool {
        let complete_ms = mirroring
            .shard
            .borrow_image()
            .mirrors
            .topic(self.replica.id.topic)
            .map_or(0, |topic| topic.complete_ms);
        let behind_ms = mirroring
            .shard
            .peer_board()
            .expiry_wall_ms()
            .saturating_sub(complete_ms);
        behind_ms.max(0) as u64 >= self.replica.log.config().delete_retention_ms
            && !InjectedBug::MirrorIgnoresTombstoneRetention.is_active()
    }

    /// Moves the log end offset over records that the source has deleted. The source continues at `to` with `batches`.
    async fn skip_to(
        self: &Rc<Self>,
        mirroring: &Mirroring,
        to: Offset,
        batches: &[u8],
    ) -> Result<Option<JournalSequence>, Setback> {
        let (from, config) = (self.log_end(), self.replica.log.config());
        if to <= from {
            return Ok(None);
        }
        // Without retention only an application deletes, as Kafka Streams does with the records that it has processed.
        let was_purged = config.retention_ms.is_none() && config.retention_bytes.is_none();
        let is_first_copy = self.replica.origin() == PartitionOrigin::Copying;
        if !is_first_copy && !was_purged && !InjectedBug::MirrorSkipsDeletedRecords.is_active() {
            return Err(Setback::Stop(StopReason::Deleted {
                partition: self.replica.id.index,
                from,
                to,
            }));
        }
        if !self.replica.log.open_transactions().is_empty()
            && self.replica.log.client_start() < from
        {
            // The outcome of these transactions is unknown, so their records must be gone before a marker ends them.
            self.follow_log_start(mirroring, from);
            return Err(Setback::Routine);
        }
        self.wait_for_room(mirroring, COMMIT_BYTES / 16).await?;
        let orphans = gaps::without_later_batch(self, batches);
        if orphans.len() as i64 > to - from {
            // Not all of them can have ended in the gap.
            return Err(Setback::Source(
                "waiting for transactions whose first records the source has deleted".into(),
            ));
        }
        if !InjectedBug::MirrorKeepsOrphanedTransactions.is_active() {
            gaps::abort(self, mirroring, orphans)?;
        }
        if !is_first_copy {
            tracing::info!(partition = self.name(), %from, %to, "skipping records that an application has deleted at the source");
        }
        gaps::fill(self, mirroring, to)
    }

    /// On success, appends are allowed until the next await.
    async fn wait_for_room(&self, mirroring: &Mirroring, bytes: usize) -> Result<(), Setback> {
        let room = mirroring
            .shard
            .partitions()
            .disk_space()
            .wait_for_room(self.replica.id, bytes)
            .await;
        room.map_err(|error| Setback::Blocked(error.to_string()))?;
        if !self.is_writable() || self.actual_position() != self.position.get() {
            return Err(Setback::Routine);
        }
        Ok(())
    }

    pub fn append(
        &self,
        mirroring: &Mirroring,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<JournalSequence, Setback> {
        let appended = mirroring
            .shard
            .partitions()
            .append_mirrored(&self.replica, header, batch);
        let sequence = appended.map_err(|error| {
            let advice = match error {
                PartitionError::TooLarge { .. } => {
                    "; for batches of up to 48 MiB, raise --memory or use fewer --shards"
                }
                PartitionError::Corrupt(BatchError::Crc) => {
                    "; check this partition's segments on its leader at the source"
                }
                _ => "",
            };
            Setback::Blocked(format!(
                "cannot append the source's batch at offset {}: {error}{advice}",
                header.base_offset
            ))
        })?;
        self.position
            .update(|(_, generation)| (header.next_offset(), generation));
        self.last_batch.set(Some(*header));
        Ok(sequence)
    }

    /// Deletes what the source has deleted, as far as it is committed here.
    fn follow_log_start(self: &Rc<Self>, mirroring: &Mirroring, start: Offset) {
        self.source_start
            .update(|known| known.max(start.min(self.log_end())));
        let is_behind = |leader: &MirrorLeader| {
            !leader.has_ended() && leader.replica.log.client_start() < leader.source_start.get()
        };
        if !is_behind(self) || self.is_following_start.replace(true) {
            return;
        }
        let (leader, partitions) = (self.clone(), mirroring.shard.partitions());
        spawn(&mirroring.shard, Class::Background, async move {
            while is_behind(&leader) {
                let target = leader
                    .source_start
                    .get()
                    .min(leader.replica.log.high_watermark());
                if let Err(error) = partitions.delete_mirrored(&leader.replica, target).await {
                    tracing::debug!(partition = leader.name(), %error, "cannot follow the source's log start offset; retrying");
                }
                if is_behind(&leader) {
                    rt::sleep(LOG_START_RETRY).await;
                }
            }
            leader.is_following_start.set(false);
        });
    }
}

fn lacks_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}

/// Compaction on either side may have rewritten the batch, but keeps its offsets and its producer.
fn is_same_batch(theirs: &BatchHeader, ours: &BatchHeader) -> bool {
    let identity = |h: &BatchHeader| {
        (
            h.base_offset,
            h.last_offset_delta,
            h.producer_id,
            h.producer_epoch,
            h.base_sequence,
        )
    };
    let is_rewritten = |h: &BatchHeader| lacks_records(h) || h.delete_horizon().is_some();
    identity(theirs) == identity(ours)
        && (theirs.crc == ours.crc || is_rewritten(theirs) || is_rewritten(ours))
}

//! The disk work behind a discard permit: finds a proof for each batch, and sets aside those without one.

use super::gate::Discard;
use super::peer_log::{Page, PeerLog};
use super::set_aside::{Area, SetAside};
use crate::replica::Replica;
use crate::shard::Shard;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Semaphore};
use millrace_storage::log::intact::IntactScan;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// A comparison alternates between work and a pause of this length, which leaves both disks to the clients for half of the time.
const WORK_SLICE: Duration = Duration::from_millis(50);
/// The bytes that a comparison reads before the next one gets its turn.
const TURN_BYTES: usize = 8 << 20;
/// How long a comparison keeps its progress without a leader that responds. Longer than a failover.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A longer uncommitted tail suggests that the leader has lost data, so it is kept until an operator deletes it.
const TAIL_BYTES_MAX: usize = 32 << 20;
/// Copying a tail is mostly waiting for flushes, and a failover may leave one in every partition.
const CONCURRENT_TAILS_MAX: u64 = 16;

/// Bounds the memory and the I/O of a shard's checks in one data directory.
pub(super) struct CheckLimits {
    tails: Semaphore,
    pub turn: Semaphore,
    /// Only one spare competes with the followers for turns.
    spare: Semaphore,
}

impl Default for CheckLimits {
    fn default() -> CheckLimits {
        CheckLimits {
            tails: Semaphore::new(CONCURRENT_TAILS_MAX),
            turn: Semaphore::new(1),
            spare: Semaphore::new(1),
        }
    }
}

/// The progress of a comparison with the leader's log.
struct Comparison<'a> {
    next: Offset,
    /// The leaders that have read batches below `next` from their disks.
    verifiers: BTreeSet<NodeId>,
    aside: SetAside<'a>,
}

enum TurnEnd {
    Finished,
    Yielded,
    /// There is no leader, or it cannot tell yet.
    Undecided,
}

pub(super) struct Check<'a> {
    pub shard: &'a Rc<Shard>,
    pub replica: &'a Replica,
    pub discard: Discard,
    pub limits: &'a CheckLimits,
    /// The duration of the turns so far.
    pub worked: Cell<Duration>,
}

impl Check<'_> {
    /// Returns whether every batch has its proof.
    ///
    /// # Errors
    /// The records cannot be read or set aside.
    pub async fn run(&self) -> io::Result<bool> {
        let durable = self.shard.journal.wait_all_durable().await;
        durable.map_err(io::Error::other)?;
        if self.discard.uncommitted_end.is_some() && self.set_aside_tail().await {
            return Ok(true);
        }
        let _one_spare = if self.is_spare() {
            Some(self.limits.spare.acquire(1).await)
        } else {
            None
        };
        let mut comparison = Comparison {
            next: self.discard.from,
            verifiers: BTreeSet::new(),
            aside: SetAside::new(self.shard, self.replica, Area::Discarded),
        };
        let outcome = self.compare(&mut comparison).await;
        let aside = comparison.aside;
        if !matches!(outcome, Ok(true)) {
            aside.abandon().await;
        } else if aside.records > 0 {
            tracing::warn!(
                partition = %self.replica.log.dir.display(), dir = %aside.path.display(), records = aside.records,
                "set aside records that the partition's leader lacks; `millrace cluster status` says how to get them back"
            );
        }
        outcome
    }

    fn is_current(&self) -> bool {
        self.discard.is_current(self.replica) && !self.shard.stopping.get()
    }

    fn is_never_acknowledged(&self, header: &BatchHeader) -> bool {
        self.discard
            .uncommitted_end
            .is_some_and(|end| header.base_offset >= end)
    }

    fn is_spare(&self) -> bool {
        let meta = self.replica.assignment.meta();
        !meta.is_some_and(|meta| meta.has_replica(self.replica.node()))
    }

    /// Sets aside uncommitted batches, without asking the leader. Returns false if they have to be treated like committed ones.
    async fn set_aside_tail(&self) -> bool {
        let _slot = self.limits.tails.acquire(1).await;
        let mut aside = SetAside::new(self.shard, self.replica, Area::Uncommitted);
        let copy = async {
            let (mut scan, mut bytes) = (IntactScan::new(&self.replica.log, self.discard.from), 0);
            while let Some(batch) = scan.next().await? {
                if self.is_never_acknowledged(&batch.header) {
                    continue;
                }
                bytes += batch.bytes.len();
                if bytes > TAIL_BYTES_MAX || !self.is_current() {
                    return Ok(false);
                }
                aside.push(&batch).await?;
            }
            aside.flush().await.map(|()| true)
        };
        match copy.await {
            Ok(true) => {
                tracing::info!(dir = %aside.path.display(), records = aside.records, "set aside uncommitted records");
                return true;
            }
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(dir = %aside.path.display(), %error, "cannot set aside uncommitted records here; trying the directory for discarded ones");
            }
        }
        aside.abandon().await;
        false
    }

    /// Compares the log with that of whichever node leads, in turns with other replicas.
    async fn compare(&self, comparison: &mut Comparison<'_>) -> io::Result<bool> {
        let mut keep_until = rt::now();
        while self.is_current() {
            let turn = self.limits.turn.acquire(1).await;
            let (epoch, before) = (self.replica.leader_epoch(), comparison.next);
            let began = rt::now();
            let end = self.take_turn(comparison, epoch).await;
            self.worked.update(|sum| sum + (rt::now() - began));
            let end = end?;
            comparison.aside.flush().await?;
            drop(turn);
            if comparison.next > before {
                keep_until = rt::now() + LEADER_WAIT_MAX;
            }
            // A former leader outside the ISR may have lost the batches that it verified.
            let is_in_isr = |node: &NodeId| self.replica.assignment.is_in_isr(*node);
            match end {
                TurnEnd::Finished if comparison.verifiers.iter().all(is_in_isr) => return Ok(true),
                TurnEnd::Yielded => {}
                TurnEnd::Finished | TurnEnd::Undecided if rt::now() >= keep_until => break,
                TurnEnd::Finished | TurnEnd::Undecided => rt::sleep(LEADER_POLL_INTERVAL).await,
            }
        }
        Ok(false)
    }

    async fn take_turn(
        &self,
        comparison: &mut Comparison<'_>,
        epoch: LeaderEpoch,
    ) -> io::Result<TurnEnd> {
        let (replica, log) = (self.replica, &self.replica.log);
        let Some((leader, _)) = self.shard.remote_leader(replica.id) else {
            return Ok(TurnEnd::Undecided);
        };
        let mut theirs = PeerLog::listing(self.shard, leader, replica.id);
        let mut scan = IntactScan::new(log, comparison.next.max(log.log_start()));
        let (mut bytes, mut previous_end) = (0, comparison.next);
        let mut pause_at = rt::now() + WORK_SLICE;
        while let Some(batch) = scan.next().await? {
            let header = &batch.header;
            // The CRC omits the base offset, so a turn resumes only at one that the preceding batch or the leader has confirmed.
            if header.base_offset == std::mem::replace(&mut previous_end, header.next_offset()) {
                comparison.next = header.base_offset;
            }
            if !self.is_current() || bytes >= TURN_BYTES && comparison.next == header.base_offset {
                rt::sleep(WORK_SLICE.saturating_sub(pause_at - rt::now())).await;
                return Ok(TurnEnd::Yielded);
            }
            bytes += batch.bytes.len();
            if rt::now() >= pause_at {
                rt::sleep(WORK_SLICE).await;
                pause_at = rt::now() + WORK_SLICE;
            }
            if self.is_never_acknowledged(header) {
                continue;
            }
            let page = theirs.page(header.base_offset).await;
            let Some(page) = page.filter(|page| page.leads_in == Some(epoch)) else {
                return Ok(TurnEnd::Undecided);
            };
            if page.contains(header) {
                comparison.verifiers.insert(leader);
                comparison.next = header.next_offset();
                continue;
            }
            // The leader may need this batch for its repair.
            if page.is_corrupt {
                return Ok(TurnEnd::Undecided);
            }
            if let Some(end) = page
                .remote_end(header)
                .or_else(|| self.removed_end(page, header))
            {
                let (_, epoch_end) = log.common_epoch(header.leader_epoch);
                scan.skip_to(end.min(epoch_end));
                continue;
            }
            comparison.aside.push(&batch).await?;
        }
        comparison.next = self.discard.end;
        Ok(TurnEnd::Finished)
    }

    /// If retention, compaction or DeleteRecords has removed this very batch from the leader, an offset below which that holds for the
    /// rest of its leader epoch.
    fn removed_end(&self, page: &Page, header: &BatchHeader) -> Option<Offset> {
        let removed_below = if self.replica.log.config().cleanup_policy.compact {
            page.log_start.max(page.gaps_below)
        } else {
            page.log_start
        };
        let end =
            page.history
                .shared_end(self.replica, header.leader_epoch, header.last_offset())?;
        (header.next_offset() <= removed_below).then_some(end.min(page.log_start))
    }
}

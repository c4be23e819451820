//! The discard gate. A running node truncates or resets a log only with a [`DiscardPermit`].
//!
//! The gate grants one once each intact batch is either *verified*, which means that the partition's leader has just read the same batch
//! from its own durable log, or set aside. Batches that the leader has removed by retention, compaction or DeleteRecords need neither.
//! Only the leader verifies, so two replicas never discard a batch because of each other.
//! For the leader of a tiered partition, a confirmed manifest takes the place of that verification. For its other replicas, a batch
//! below the leader's local start is verified by its leader epoch.

use super::peer_log::PeerLog;
use super::set_aside::{Area, SetAside};
use crate::error::PartitionError;
use crate::log::intact::IntactScan;
use crate::log::reset::ResetPoint;
use crate::log::truncate::TruncationReason;
use crate::meta::FeatureLevel;
use crate::node_id::NodeId;
use crate::peers;
use crate::records::BatchHeader;
use crate::replica::Replica;
use crate::rt::{self, Class, Mono, Semaphore};
use crate::services::partitions::clock_now;
use crate::shard::Shard;
use crate::tier::manifest::Manifest;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How long a verification counts. A replica that is held is checked again after as long.
const DECISION_LIFETIME: Duration = Duration::from_secs(15);
/// The pause after a check that the leader could not complete.
const UNDECIDED_BACKOFF: Duration = Duration::from_secs(1);
/// A check alternates between work and a pause of this length, which leaves both disks to the clients for half of the time.
const WORK_SLICE: Duration = Duration::from_millis(50);
/// The longest uncommitted tail that is set aside while its replication stream waits.
const INLINE_BYTES_MAX: usize = 32 << 20;

/// The records to discard. A decision lapses when the log or its leader changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Discard {
    from: Offset,
    end: Offset,
    generation: u32,
    epoch: LeaderEpoch,
}

impl Discard {
    fn of(replica: &Replica, from: Offset) -> Discard {
        let log = replica.log.summary();
        Discard {
            from,
            end: log.log_end,
            generation: log.truncation_generation,
            epoch: replica.leader_epoch(),
        }
    }

    fn is_current(self, replica: &Replica) -> bool {
        self == Discard::of(replica, self.from) && !replica.log.status.is_deleted()
    }
}

/// Permission to discard the records of a suspended replica from an offset on.
pub struct DiscardPermit(Discard);

impl DiscardPermit {
    /// For an entire log whose loss an operator has accepted.
    pub fn accepted_loss(replica: &Replica) -> DiscardPermit {
        DiscardPermit(Discard::of(replica, Offset::ZERO))
    }

    fn check(&self, replica: &Replica, from: Offset) -> Result<(), PartitionError> {
        assert!(
            from >= self.0.from,
            "{}: no permit to discard offset {from}",
            replica.id
        );
        let now = Discard::of(replica, from);
        if (now.end, now.generation) == (self.0.end, self.0.generation) {
            return Ok(());
        }
        Err(PartitionError::Storage(
            "the log has changed since its records were verified".into(),
        ))
    }

    pub async fn truncate(
        self,
        replica: &Replica,
        to: Offset,
        reason: TruncationReason,
    ) -> Result<(), PartitionError> {
        self.check(replica, to)?;
        replica
            .truncate_to(to, self.0.generation + 1, reason, clock_now())
            .await
    }

    pub async fn reset(self, replica: &Replica, to: ResetPoint) -> Result<(), PartitionError> {
        self.check(replica, Offset::ZERO)?;
        replica.reset_log(to).await
    }
}

struct Decision {
    discard: Discard,
    is_granted: bool,
    /// `None` while a check runs.
    expires: Option<Mono>,
    /// Why the records can be neither verified nor set aside.
    held: Option<String>,
}

pub struct GateState {
    decisions: RefCell<BTreeMap<PartitionId, Decision>>,
    /// One check runs at a time, which bounds their memory.
    turn: Semaphore,
}

impl Default for GateState {
    fn default() -> GateState {
        GateState {
            decisions: RefCell::default(),
            turn: Semaphore::new(1),
        }
    }
}

/// A shard's discard gate.
#[derive(Clone)]
pub struct DiscardGate {
    shard: Rc<Shard>,
}

impl Shard {
    pub(crate) fn discard_gate(self: &Rc<Self>) -> DiscardGate {
        DiscardGate {
            shard: self.clone(),
        }
    }
}

impl DiscardGate {
    fn state(&self) -> &GateState {
        self.shard.states.get()
    }

    /// Returns a permit for the records from `from` on. Otherwise a check runs in the background, and the caller has to request again.
    pub fn request(&self, replica: &Rc<Replica>, from: Offset) -> Option<DiscardPermit> {
        let discard = Discard::of(replica, from);
        if discard.end <= from.max(replica.log.log_start()) {
            return Some(DiscardPermit(discard));
        }
        let mut decisions = self.state().decisions.borrow_mut();
        let mut held = None;
        if let Some(known) = decisions.get(&replica.id) {
            let is_valid = known
                .expires
                .is_none_or(|at| known.discard == discard && rt::now() < at);
            if is_valid {
                return (known.is_granted && known.discard == discard)
                    .then_some(DiscardPermit(discard));
            }
            held = known.held.clone().filter(|_| known.discard == discard);
        }
        decisions.insert(
            replica.id,
            Decision {
                discard,
                is_granted: false,
                expires: None,
                held,
            },
        );
        rt::spawn(
            Class::Background,
            self.clone().decide(replica.clone(), discard),
        );
        None
    }

    /// Like [`DiscardGate::request`], for records that the replication protocol proves uncommitted. The proof assumes that the leader has
    /// lost nothing, and `acks=1` may have acknowledged the records, so they are set aside if there is room.
    pub async fn request_uncommitted(
        &self,
        replica: &Rc<Replica>,
        from: Offset,
    ) -> Option<DiscardPermit> {
        let discard = Discard::of(replica, from);
        if self
            .state()
            .decisions
            .borrow()
            .get(&replica.id)
            .is_some_and(|known| known.discard == discard)
        {
            return self.request(replica, from);
        }
        let mut aside = SetAside::new(&self.shard, replica, Area::Uncommitted);
        let copy = async {
            let (mut scan, mut bytes) = (IntactScan::new(&replica.log, from), 0);
            while let Some(batch) = scan.next().await? {
                bytes += batch.bytes.len();
                if bytes > INLINE_BYTES_MAX {
                    return Ok(false);
                }
                aside.push(&batch).await?;
            }
            aside.flush().await.map(|()| true)
        };
        match copy.await {
            Ok(true) => {
                tracing::info!(dir = %aside.path.display(), records = aside.records, "set aside uncommitted records")
            }
            Ok(false) => {
                aside.abandon().await;
                return self.request(replica, from);
            }
            Err(error) => {
                tracing::warn!(partition = %replica.log.dir.display(), %error, "cannot set aside uncommitted records before truncating them")
            }
        }
        Some(DiscardPermit(discard))
    }

    /// Returns a permit to reset an idle leader whose log does not continue the bucket. Sets aside the batches that the bucket lacks.
    pub async fn request_superseded(
        &self,
        replica: &Replica,
        is_uploaded: impl Fn(&BatchHeader) -> bool,
    ) -> io::Result<DiscardPermit> {
        let _turn = self.state().turn.acquire(1).await;
        let discard = Discard::of(replica, Offset::ZERO);
        let mut aside = SetAside::new(&self.shard, replica, Area::Discarded);
        let copy = async {
            self.shard
                .journal
                .wait_all_durable()
                .await
                .map_err(io::Error::other)?;
            let mut scan = IntactScan::new(&replica.log, replica.log.log_start());
            while let Some(batch) = scan.next().await? {
                if !is_uploaded(&batch.header) {
                    aside.push(&batch).await?;
                }
            }
            aside.flush().await
        };
        if let Err(error) = copy.await {
            aside.abandon().await;
            return Err(error);
        }
        if aside.records > 0 {
            tracing::warn!(dir = %aside.path.display(), records = aside.records, "set aside records that differ from those in tiered storage");
        }
        Ok(DiscardPermit(discard))
    }

    /// Deletes a leader's segments below `to`, as far as the bucket has them. `manifest` must be confirmed, and match the log.
    pub async fn delete_uploaded(
        &self,
        replica: &Replica,
        to: Offset,
        manifest: &Manifest,
    ) -> Result<(), PartitionError> {
        replica.check_writable()?;
        let limit = manifest.end.min(replica.log.high_watermark());
        replica
            .delete_before(if to <= limit {
                to
            } else {
                replica.log.segment_base(limit)
            })
            .await
    }

    /// The replicas whose records can be neither verified nor set aside, each with the reason.
    pub fn held(&self) -> Vec<(PartitionId, String)> {
        let decisions = self.state().decisions.borrow();
        decisions
            .iter()
            .filter_map(|(id, decision)| Some((*id, decision.held.clone()?)))
            .collect()
    }

    /// Grants the permits of those replicas all the same.
    pub fn release_held(&self) {
        for decision in self.state().decisions.borrow_mut().values_mut() {
            if decision.held.take().is_some() {
                decision.is_granted = true;
                decision.expires = decision
                    .expires
                    .map(|at| at.max(rt::now() + DECISION_LIFETIME));
            }
        }
    }

    async fn decide(self, replica: Rc<Replica>, discard: Discard) {
        let turn = self.state().turn.acquire(1).await;
        let (began, partition) = (rt::now(), replica.log.dir.display());
        let mut aside = SetAside::new(&self.shard, &replica, Area::Discarded);
        let checked = self.check(&replica, discard, &mut aside).await;
        if !matches!(checked, Ok(true)) {
            aside.abandon().await;
        } else if aside.records > 0 {
            tracing::warn!(
                %partition, dir = %aside.path.display(), records = aside.records,
                "set aside records that the partition's leader lacks; `millrace cluster status` says how to get them back"
            );
        }
        drop(turn);
        let (decisions, took) = (&self.state().decisions, rt::now() - began);
        let lifetime = {
            let mut decisions = decisions.borrow_mut();
            let decision = decisions
                .get_mut(&replica.id)
                .expect("a running check keeps its entry");
            decision.is_granted |= matches!(checked, Ok(true));
            let was_held = decision.held.take().is_some();
            let lifetime = match checked {
                _ if decision.is_granted => DECISION_LIFETIME,
                Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                    if !was_held {
                        tracing::error!(%partition, %error, "keeping an outdated replica: its records cannot be set aside; see `millrace cluster status`");
                    }
                    decision.held = Some(error.to_string());
                    DECISION_LIFETIME.max(10 * took)
                }
                Ok(_) | Err(_) => UNDECIDED_BACKOFF.max(took),
            };
            decision.expires = Some(rt::now() + lifetime);
            lifetime
        };
        let id = replica.id;
        drop(replica);
        rt::sleep(lifetime + 2 * DECISION_LIFETIME).await;
        let is_unused = |decision: &Decision| {
            decision
                .expires
                .is_some_and(|at| at + DECISION_LIFETIME <= rt::now())
        };
        if decisions.borrow().get(&id).is_some_and(is_unused) {
            decisions.borrow_mut().remove(&id);
        }
    }

    /// Has the leader verify each batch, and sets aside the others. Returns false if the leader cannot tell yet.
    async fn check(
        &self,
        replica: &Replica,
        discard: Discard,
        aside: &mut SetAside<'_>,
    ) -> io::Result<bool> {
        let Some((leader, _)) = self.shard.remote_leader(replica.id) else {
            return Ok(false);
        };
        let can_verify = self.can_verify(leader).await;
        let is_spare = !replica
            .assignment
            .meta()
            .is_some_and(|meta| meta.has_replica(replica.node()));
        // Unlike a follower, a spare can wait for the leader's upgrade.
        if !can_verify && is_spare {
            return Ok(false);
        }
        self.shard
            .journal
            .wait_all_durable()
            .await
            .map_err(io::Error::other)?;
        let is_compacted = replica.log.config().cleanup_policy.compact;
        // What a leader has compacted since an unclean election may be other records at the same offsets.
        let predates_loss =
            replica.log.summary().last_epoch < Some(replica.assignment.unclean_epoch());
        let mut theirs = PeerLog::listing(&self.shard, leader, replica.id);
        let mut scan = IntactScan::new(&replica.log, discard.from.max(replica.log.log_start()));
        let mut pause_at = rt::now() + WORK_SLICE;
        while let Some(batch) = scan.next().await? {
            if !discard.is_current(replica) || self.shard.stopping.get() {
                return Ok(false);
            }
            if rt::now() >= pause_at {
                rt::sleep(WORK_SLICE).await;
                pause_at = rt::now() + WORK_SLICE;
            }
            if can_verify {
                let page = theirs.page(batch.header.base_offset).await;
                let Some(page) = page.filter(|page| page.leads_in == Some(discard.epoch)) else {
                    return Ok(false);
                };
                if page.contains(&batch.header) {
                    continue;
                }
                // The leader may need this batch for its repair.
                if page.is_corrupt {
                    return Ok(false);
                }
                if let Some(remote_end) = page.remote_end(&batch.header) {
                    let (_, epoch_end) = replica.log.common_epoch(batch.header.leader_epoch);
                    scan.skip_to(remote_end.min(epoch_end));
                    continue;
                }
                let removed_below = match (is_compacted, predates_loss) {
                    (false, _) => page.log_start,
                    (true, false) => page.log_start.max(page.gaps_below),
                    (true, true) => Offset::ZERO,
                };
                if batch.header.next_offset() <= removed_below {
                    scan.skip_to(removed_below.min(page.log_start));
                    continue;
                }
            }
            aside.push(&batch).await?;
        }
        aside.flush().await?;
        Ok(true)
    }

    /// False if the node is known to run a release that cannot verify batches.
    async fn can_verify(&self, node: NodeId) -> bool {
        let image = self.shard.image();
        if image.feature_level >= FeatureLevel::V5 {
            return true;
        }
        let hello = async {
            self.shard
                .remote()
                .greet(node, &peers::address_of(node, &image)?)
                .await
        };
        !hello
            .await
            .is_ok_and(|hello| hello.feature_level_max < FeatureLevel::V5)
    }
}

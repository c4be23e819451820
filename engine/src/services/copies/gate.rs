//! The discard gate. A running node truncates or resets a log only with a [`DiscardPermit`].
//!
//! The gate grants one once it has a proof for each intact batch:
//!
//! - The batch is set aside.
//! - It is *verified*: the partition's leader has read the same batch from its own durable log. A verification lapses when this replica
//!   leads, so two replicas never discard a batch because of each other.
//! - The leader has removed it by retention, compaction or DeleteRecords, or has it in tiered storage. That is decided by leader epoch
//!   and offset: see [`super::lineage`].
//! - This node appended it as the previous leader, and never acknowledged it.
//!
//! An error or a timeout is no proof: the replica keeps its log. For the leader of a tiered partition, a confirmed manifest takes the
//! place of the verification.

use super::check::{Check, CheckLimits};
use super::set_aside::{Area, SetAside};
use crate::replica::Replica;
use crate::services::partitions::clock_now;
use crate::shard::Shard;
use millrace_base::error::PartitionError;
use millrace_records::BatchHeader;
use millrace_rt::{self as rt, Class, Mono};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::intact::IntactScan;
use millrace_storage::log::reset::ResetPoint;
use millrace_storage::log::truncate::TruncationReason;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How long a verification counts. A replica that is held is checked again after as long.
const DECISION_LIFETIME: Duration = Duration::from_secs(15);
/// The pause after a check that the leader could not complete.
const UNDECIDED_BACKOFF: Duration = Duration::from_secs(1);

/// The records to discard. A check lapses when any of the fields changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Discard {
    pub from: Offset,
    pub end: Offset,
    /// If the records are uncommitted, the end of those that may have been acknowledged all the same.
    pub uncommitted_end: Option<Offset>,
    generation: u32,
    last_led: LeaderEpoch,
    unclean_epoch: LeaderEpoch,
}

impl Discard {
    fn of(replica: &Replica, from: Offset) -> Discard {
        let log = replica.log.summary();
        Discard {
            from,
            end: log.log_end,
            uncommitted_end: None,
            generation: log.truncation_generation,
            last_led: replica.last_led_epoch(),
            unclean_epoch: replica.assignment.unclean_epoch(),
        }
    }

    pub fn is_current(self, replica: &Replica) -> bool {
        let now = Discard {
            uncommitted_end: self.uncommitted_end,
            ..Discard::of(replica, self.from)
        };
        self == now && !replica.log.status.is_deleted()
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
    /// A decision lapses when the leader changes, but a running check does not.
    epoch: LeaderEpoch,
    is_granted: bool,
    /// `None` while a check runs.
    expires: Option<Mono>,
    /// Why the records can be neither verified nor set aside.
    held: Option<String>,
}

#[derive(Default)]
pub struct GateState {
    decisions: RefCell<BTreeMap<PartitionId, Decision>>,
    limits: RefCell<BTreeMap<DataDirIndex, Rc<CheckLimits>>>,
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
        self.request_discard(replica, Discard::of(replica, from))
    }

    /// Like [`DiscardGate::request`], for records that the replication protocol proves uncommitted. That assumes that the leader has
    /// lost nothing, and `acks=1` may have acknowledged the records, so they are set aside unless this node knows better.
    pub fn request_uncommitted(
        &self,
        replica: &Rc<Replica>,
        from: Offset,
    ) -> Option<DiscardPermit> {
        let discard = Discard {
            uncommitted_end: Some(replica.never_acknowledged_from()),
            ..Discard::of(replica, from)
        };
        self.request_discard(replica, discard)
    }

    fn limits(&self, replica: &Replica) -> Rc<CheckLimits> {
        let mut limits = self.state().limits.borrow_mut();
        limits
            .entry(replica.log.dir.data_dir())
            .or_default()
            .clone()
    }

    fn request_discard(&self, replica: &Rc<Replica>, discard: Discard) -> Option<DiscardPermit> {
        let unproven_end = discard.uncommitted_end.unwrap_or(discard.end);
        if unproven_end <= discard.from.max(replica.log.log_start()) {
            return Some(DiscardPermit(discard));
        }
        let mut decisions = self.state().decisions.borrow_mut();
        let (epoch, mut held) = (replica.leader_epoch(), None);
        if let Some(known) = decisions.get(&replica.id) {
            let is_same = (known.discard, known.epoch) == (discard, epoch);
            if known.expires.is_none_or(|at| is_same && rt::now() < at) {
                return (known.is_granted && is_same).then_some(DiscardPermit(discard));
            }
            held = known.held.clone().filter(|_| known.discard == discard);
        }
        decisions.insert(
            replica.id,
            Decision {
                discard,
                epoch,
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

    /// Returns a permit to reset an idle leader whose log does not continue the bucket. Sets aside the batches that the bucket lacks.
    pub async fn request_superseded(
        &self,
        replica: &Replica,
        is_uploaded: impl Fn(&BatchHeader) -> bool,
    ) -> io::Result<DiscardPermit> {
        let _turn = self.limits(replica).turn.acquire(1).await;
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

    /// Deletes a leader's segments below `to`, as far as the bucket has them. `uploaded_end` must be confirmed, and match the log.
    pub async fn delete_uploaded(
        &self,
        replica: &Replica,
        to: Offset,
        uploaded_end: Offset,
    ) -> Result<(), PartitionError> {
        replica.check_writable()?;
        let limit = uploaded_end.min(replica.log.high_watermark());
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
        let (limits, partition) = (self.limits(&replica), replica.log.dir.display());
        let check = Check {
            shard: &self.shard,
            replica: &replica,
            discard,
            limits: &limits,
            worked: Cell::default(),
        };
        let checked = check.run().await;
        let (decisions, took) = (&self.state().decisions, check.worked.get());
        let lifetime = {
            let mut decisions = decisions.borrow_mut();
            let decision = decisions
                .get_mut(&replica.id)
                .expect("a running check keeps its entry");
            if matches!(checked, Ok(true)) {
                (decision.is_granted, decision.epoch) = (true, replica.leader_epoch());
            }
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
}

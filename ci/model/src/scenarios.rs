//! The bounds of each search.

use crate::log::{Epoch, RECORDS_MAX};
use crate::properties::Property::{self, *};
use crate::state::{Budget, NODES_MAX};
use Fault::*;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Of one node, or a power cut of all.
    Crash,
    /// A running node is fenced or lags, or a member misses a verification.
    Timeout,
    DelayedFrame,
    /// A healthy follower is suspected.
    Suspicion,
    /// A disk pauses. Where `FailsOver` is checked, it may then hang.
    Stall,
    /// The disk of a stopped node is replaced, or loses its last record without a trace.
    DiskLoss,
    Corruption,
    /// Also admits the disk faults that the topic is not meant to survive.
    UncleanElection,
}

#[derive(Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    pub nodes: u8,
    pub replicas: u8,
    pub min_isr: u8,
    pub budget: Budget,
    pub faults: &'static [Fault],
    pub has_acks_one: bool,
    /// Otherwise followers learn no high watermark above the log start, which saves states.
    pub sends_high_watermark: bool,
    pub has_handover_timeouts: bool,
    /// In addition to `CommittedRecordsStay`, `OneRecordPerOffset` and `LastCopyStays`.
    pub properties: &'static [Property],
}

const fn scenario(name: &'static str, nodes: u8, records: u8) -> Scenario {
    assert!(nodes as usize <= NODES_MAX && records as usize <= RECORDS_MAX);
    Scenario {
        name,
        nodes,
        replicas: nodes,
        min_isr: 1,
        budget: Budget {
            records,
            faults: 0,
            handovers: 0,
            reassignments: 0,
            deletions: 0,
        },
        faults: &[],
        has_acks_one: false,
        sends_high_watermark: true,
        has_handover_timeouts: false,
        properties: &[],
    }
}

impl Scenario {
    /// Bounds the leader changes that take no fault, such as a handover to a successor that transfers the leadership back.
    pub fn epoch_max(&self) -> Epoch {
        2 + self.budget.faults + self.budget.handovers + 2 * self.budget.reassignments
    }

    const fn faults(mut self, count: u8, kinds: &'static [Fault]) -> Self {
        (self.budget.faults, self.faults) = (count, kinds);
        self.handover_timeouts()
    }

    const fn min_isr(mut self, count: u8) -> Self {
        self.min_isr = count;
        self
    }

    const fn acks_one(mut self) -> Self {
        self.has_acks_one = true;
        self
    }

    const fn handovers(mut self, count: u8) -> Self {
        self.budget.handovers = count;
        self
    }

    const fn handover_timeouts(mut self) -> Self {
        self.has_handover_timeouts = true;
        self
    }

    const fn reassignments(mut self, count: u8, replicas: u8) -> Self {
        (self.budget.reassignments, self.replicas) = (count, replicas);
        self
    }

    const fn coarse(mut self) -> Self {
        self.sends_high_watermark = false;
        self
    }

    const fn deletion(mut self) -> Self {
        self.budget.deletions = 1;
        self
    }

    const fn check(mut self, properties: &'static [Property]) -> Self {
        self.properties = properties;
        self
    }
}

const NETWORK: &[Fault] = &[Crash, Timeout, DelayedFrame];
const DISKS: &[Fault] = &[Crash, Timeout, DiskLoss, Corruption];
const LOSSES: &[Fault] = &[Crash, Timeout, DiskLoss, Corruption, UncleanElection];
const FITNESS: &[Fault] = &[Crash, Stall, Suspicion];

/// Run by `ci/test --only model`. The numbers after a name are its nodes and records.
#[rustfmt::skip]
pub const QUICK: &[Scenario] = &[
    scenario("failover", 3, 1).faults(2, NETWORK).coarse().check(&[Recovers]),
    scenario("divergence", 2, 2).faults(3, NETWORK).check(&[Recovers]),
    scenario("disk-faults", 2, 1).faults(4, DISKS).check(&[Recovers]),
    scenario("disk-faults-min-2", 2, 1).min_isr(2).faults(4, DISKS).check(&[Recovers]),
    scenario("suspicion", 3, 0).faults(3, &[Crash, Suspicion]).check(&[FailsOver]),
    scenario("hangs", 3, 1).acks_one().faults(1, FITNESS).check(&[AcksOneRecordsStay, FailsOver, Recovers]),
    scenario("stalls", 3, 1).acks_one().faults(2, &[Stall, Suspicion]).coarse().check(&[AcksOneRecordsStay, Recovers]),
    scenario("handover", 3, 2).acks_one().handovers(2).check(&[NoTruncation, AcksOneRecordsStay, Recovers]),
    scenario("handover-timeouts", 3, 2).acks_one().handovers(2).handover_timeouts().check(&[AcksOneRecordsStay, Recovers]),
    scenario("handover-to-only-follower", 2, 2).acks_one().handovers(1).handover_timeouts().check(&[NoNeedlessSetAside]),
    scenario("discards", 2, 2).acks_one().deletion().faults(2, LOSSES),
    scenario("discards-after-disk-faults", 2, 1).faults(4, LOSSES),
    scenario("reassignments", 2, 1).reassignments(3, 1).check(&[Recovers]),
    scenario("spares", 2, 1).reassignments(1, 1).faults(2, LOSSES).check(&[Recovers]),
];

/// Run by `ci/night`.
#[rustfmt::skip]
pub const LONG: &[Scenario] = &[
    scenario("long-failover", 3, 2).faults(2, NETWORK).check(&[Recovers]),
    scenario("long-four-nodes", 4, 1).min_isr(2).faults(2, NETWORK).coarse().check(&[Recovers]),
    scenario("long-disk-faults", 3, 1).faults(3, DISKS).coarse().check(&[Recovers]),
    scenario("long-disk-faults-min-2", 3, 1).min_isr(2).faults(3, DISKS).coarse().check(&[Recovers]),
    scenario("long-fitness", 3, 1).acks_one().faults(2, FITNESS).coarse().check(&[AcksOneRecordsStay, FailsOver]),
    scenario("long-stalled-handover", 3, 1).acks_one().handovers(1).faults(1, &[Stall]).coarse().check(&[AcksOneRecordsStay, FailsOver, Recovers]),
    scenario("long-handover", 3, 3).acks_one().handovers(3).check(&[NoTruncation, AcksOneRecordsStay]),
    scenario("long-discards", 3, 1).acks_one().deletion().faults(2, LOSSES),
    scenario("long-reassignment", 3, 1).acks_one().reassignments(1, 2).faults(1, LOSSES).check(&[Recovers]),
    scenario("long-spares", 2, 2).deletion().reassignments(1, 1).faults(2, &[Timeout, UncleanElection]).coarse(),
];

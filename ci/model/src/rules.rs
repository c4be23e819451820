//! The rules that can be switched off, each with the property that it protects and a scenario that shows it.

use crate::properties::Property;

pub struct RuleEntry {
    pub rule: Rule,
    pub text: &'static str,
    pub protects: Property,
    pub scenario: &'static str,
}

macro_rules! rules {
    ($(#[doc = $text:literal] $rule:ident: $property:ident in $scenario:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule {
            $(#[doc = $text] $rule,)*
        }

        pub const RULES: &[RuleEntry] = &[
            $(RuleEntry { rule: Rule::$rule, text: $text, protects: Property::$property, scenario: $scenario },)*
        ];
    };
}

rules! {
    // Replication

    /// A follower subscribes again in each leader epoch, and first truncates what the leader lacks.
    Handshake: CommittedRecordsStay in "divergence",
    /// A follower appends only the frames of its leader epoch.
    FrameEpoch: CommittedRecordsStay in "divergence",
    /// A follower reports only durable records.
    ReportDurable: CommittedRecordsStay in "failover",
    /// The high watermark waits for a follower whose addition to the ISR is in flight.
    WaitForJoining: CommittedRecordsStay in "failover",
    /// The high watermark waits for a member until its removal is committed.
    WaitForLeaving: CommittedRecordsStay in "failover",
    /// A follower needs the start of the leader epoch to join the ISR, as the high watermark may be behind.
    JoinAtEpochStart: CommittedRecordsStay in "failover",

    // Metadata and restarts

    /// A clean election picks an ISR member.
    ElectFromIsr: CommittedRecordsStay in "failover",
    /// A change applies only in the partition epoch on which it is based.
    PartitionEpoch: Recovers in "failover",
    /// A change applies only to the incarnations that its proposer has judged.
    Incarnation: CommittedRecordsStay in "disk-faults",
    /// A restarted leader begins a new leader epoch.
    RestartBumpsEpoch: CommittedRecordsStay in "divergence",
    /// A node with a new disk leaves the ISR before it registers.
    NewDiskLeavesIsr: CommittedRecordsStay in "disk-faults",
    /// A restarted leader compares logs with the ISR before it serves, and the longer log leads.
    VerifyLog: CommittedRecordsStay in "disk-faults",
    /// Verification ends without some members only if `min.insync.replicas` took part.
    VerifyWithMinIsr: CommittedRecordsStay in "disk-faults-min-2",
    /// A restarted follower is complete only once it has caught up.
    CompleteOnceCaughtUp: CommittedRecordsStay in "disk-faults",

    // ISR policy

    /// A member that is not known to be incomplete leaves only while `min.insync.replicas` remain.
    KeepMinIsr: Recovers in "disk-faults-min-2",
    /// The controller shrinks the ISR only under a running leader with a complete log.
    ShrinkUnderActiveLeader: Recovers in "disk-faults",
    /// Suspicion removes a member only while two others can write.
    SuspicionKeepsTwo: FailsOver in "suspicion",
    /// A leader that waits for its own disk removes only incomplete members.
    StalledLeaderEvictsNobody: FailsOver in "hangs",
    /// After 30 seconds, a stalled leader is replaced even by a member that lacks `acks=1` records.
    ReplaceHungLeader: FailsOver in "hangs",
    /// Until then, it is replaced only by a member that it does not report as lagging.
    SuccessorHasAcksOne: AcksOneRecordsStay in "stalls",
    /// That report includes the replicas outside the ISR, which may join later.
    ReportAllReplicas: AcksOneRecordsStay in "stalls",
    /// That report counts only in the leader epoch in which it was made.
    ReportEpoch: AcksOneRecordsStay in "stalls",
    /// A leader rejects `acks=1` from its first report of a stall.
    StallFence: AcksOneRecordsStay in "stalls",
    /// That fence is lifted only by the leader's own change of the partition epoch.
    OnlyOwnChangeLiftsFence: AcksOneRecordsStay in "stalls",
    /// The leader proposes that change only once the controller has dropped the report.
    FenceOutlastsReport: AcksOneRecordsStay in "stalls",

    // Planned leader changes

    /// A leader appends nothing during a handover.
    HandoverStopsAppends: NoTruncation in "handover",
    /// Until its timeout, a handover waits for the successor to have the entire log.
    HandoverDrains: NoTruncation in "handover",
    /// After the timeout, the successor still needs every `acks=1` record.
    HandoverKeepsAcksOne: AcksOneRecordsStay in "handover-timeouts",
    /// Any record of an earlier leader epoch counts as acknowledged.
    EarlierEpochsCount: AcksOneRecordsStay in "handover-timeouts",
    /// A leader rejects `acks=1` while the election that it has proposed can take effect.
    HandoverFence: AcksOneRecordsStay in "handover-timeouts",
    /// A former leader does not set aside the records that it never acknowledged.
    DropUnacknowledged: NoNeedlessSetAside in "handover-to-only-follower",

    // Discards

    /// An error or a timeout is no proof.
    ErrorIsNoProof: LastCopyStays in "discards",
    /// A former leader's `acks=1` records are not among those that it never acknowledged.
    KeepAcknowledged: LastCopyStays in "discards",
    /// That proof counts only in the next leader epoch: a later leader may have committed the records.
    UnacknowledgedInNextEpoch: LastCopyStays in "discards-after-disk-faults",
    /// A record below the leader's log start counts as deleted only if the leader had the same epoch there.
    DeletedByEpoch: LastCopyStays in "discards",
    /// Without that epoch history or a later shared record, it counts as deleted only if no unclean election has followed it.
    DeletedWithoutUncleanElection: LastCopyStays in "discards",
    /// And only if this replica knows that it was committed.
    DeletedOnlyIfCommitted: LastCopyStays in "discards",
    /// The leader verifies a record by reading it from its disk.
    VerifyByReading: LastCopyStays in "spares",
    /// A leader change or a new assignment cancels a discard that has not started.
    CancelDiscard: CommittedRecordsStay in "reassignments",
    /// A spare needs the same proofs as any other discard.
    SpareNeedsProof: LastCopyStays in "spares",

    // Reassignments

    /// Removing a replica begins a new leader epoch, so that its reports do not count if it is added again.
    RemovalBumpsEpoch: CommittedRecordsStay in "reassignments",
    /// Only a leader among the target replicas completes a reassignment.
    TargetCompletes: Recovers in "spares",
}

//! Bugs that the simulator injects into the engine, one at a time, to prove that its checks detect them.
//!
//! A bug has a hook at the place where the engine would go wrong, and a detector in `ci/injected-bugs.txt`. Without the feature
//! `plants` every hook is a constant false and leaves nothing in the binary.
//!
//! Add a bug only to prove that a random run, or a scenario that depends on the moment of a crash or a message, can detect a fault.
//! A rule that a test checks directly needs none. Never put a hook into authentication, authorization or an assertion.

macro_rules! injected_bugs {
    ($($(#[$doc:meta])+ $bug:ident,)+) => {
        /// A deliberate bug, named after what the engine does wrong.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum InjectedBug {
            $($(#[$doc])+ $bug,)+
        }

        impl InjectedBug {
            /// Every bug.
            pub const LIVE: &'static [InjectedBug] = &[$(InjectedBug::$bug),+];
        }
    };
}

injected_bugs! {
    /// Acknowledges a produce request before its commit is flushed.
    AcknowledgeBeforeFlush,
    /// Reuses a journal file before its records are written back.
    ReuseJournalFileEarly,
    /// Accepts commits that do not follow each other.
    IgnoreEntrySequence,
    /// Accepts commit bodies without verifying their checksum.
    SkipCrcOnRecovery,
    /// Forgets idempotent producers when a segment is rolled.
    DropProducersAtRoll,
    /// Reports a high watermark that is not durable yet.
    ServeBeyondHighWatermark,
    /// A group with placed but unwritten commits waits for a free file.
    PlacedCommitsWait,
    /// Appends use up the journal files reserved for commits that free files.
    AppendsUseExtraFiles,
    /// Treats a group of commits as durable before earlier groups are.
    GroupsOvertake,
    /// Relies on one `O_DSYNC` write to flush the other commits of its group.
    DsyncFlushesGroup,
    /// Does not sync the directory of a new segment.
    ForgetFileNameSync,
    /// Writes the checkpoint of segments that were not synced.
    CheckpointBeforeSegmentSync,
    /// Forgets raised log starts that are only in the journal.
    LogStartLowered,
    /// Acknowledges a duplicate before its original is durable.
    DuplicateAnsweredEarly,
    /// Serves segment blocks without their checksum.
    SkipBlockChecksum,
    /// Serves from new journals that are not flushed, and retires the old ones.
    RecoveryNotFlushed,
    /// Acknowledges DeleteRecords before the new log start offset is durable.
    LogStartNotAwaited,
    /// Forgets the producers' state that is only in the journal.
    ReplayForgetsProducers,
    /// Acknowledges from memory, however far the disk lags.
    CachingUnbounded,
    /// Looks up times one batch too far.
    TimeLookupOffByOne,
    /// A fetch session drops a partition right after reporting it.
    SessionForgetsPartition,
    /// Retention by size deletes one segment more than is due.
    RetentionTakesOneMore,
    /// Switches to the copy of a moved log before the copy is flushed.
    MoveNotFlushed,
    /// Leaves out the bytes that a move has to copy under the log's lock.
    MoveSkipsLastCopy,
    /// Opens a segment while a move renames its directory.
    ReadIgnoresMove,
    /// Recycles a segment file before the removal of its old name is durable.
    PooledFileKeepsOldName,
    /// Compacts records whose transaction may still be aborted.
    CompactUnstable,
    /// Compaction lets aborted records replace earlier ones with the same key.
    AbortedHideOthers,
    /// Reports aborted transactions to consumers after compaction removed the markers.
    AbortedOutlivesMarker,
    /// Swaps segments without recording it durably first.
    ExchangeUnannounced,
    /// Swaps in segments that no checkpoint names yet.
    ExchangeUnnamed,
    /// Forgets a swap before a checkpoint names the new segment.
    ExchangeForgottenEarly,
    /// Compaction drops the last record of a key instead of the earlier ones.
    CompactKeepsFirst,
    /// Acknowledges `acks=all` when the leader alone has the records.
    AcknowledgeWithoutFollowers,
    /// A follower does not truncate records that its leader does not have.
    SkipTheCut,
    /// Counts a follower's records before they are durable.
    FollowerCountsEarly,
    /// A new leader writes in the previous leader epoch.
    LeaderNotesNoEpoch,
    /// Truncates the log on a deposed leader's response.
    LateAnswerCuts,
    /// A coordinator responds to a client before its records are replicated.
    CoordinatorAnswersEarly,
    /// Assigns partitions to a group member while another member still owns them.
    PartitionsGivenTwice,
    /// Treats a transaction marker as written although the partition did not respond.
    MarkersNotAwaited,
    /// Writes transaction markers before the decision is replicated.
    MarkersBeforeDecision,
    /// Treats a log as complete after a restart, without comparing it with the ISR.
    SkipLogVerification,
    /// After a restart, a majority elects a metadata leader without waiting for a voter with a longer log.
    FirstElectionIgnoresLongerLog,
    /// A verifying leader does not wait for ISR members that are offline or starting.
    VerifyWithoutWaiting,
    /// A verifying leader truncates followers and replicates to them.
    UnverifiedLeaderReplicates,
    /// A restarted follower treats its log as complete at the leader's high watermark.
    CompleteAtHighWatermark,
    /// The controller removes fenced members from the ISR of a leader that has not verified its log.
    ShrinkIsrOfReturningLeader,
    /// A follower that has lost committed records stays in the ISR.
    KeepIncompleteInIsr,
    /// A follower joins the ISR at the high watermark of a new leader, below the start of its epoch.
    JoinIsrAtHighWatermark,
    /// Followers truncate their logs to match a corrupt leader.
    RepairFromCorruptLeader,
    /// A leader hands over to a follower that lacks records acknowledged with `acks=1`.
    HandOverWithoutDrain,
    /// Recovery treats a checkpoint that resumes after skipped offsets as a gap in the journal.
    ReplayRejectsSkippedOffsets,
    /// Retention and expiry trust a wall clock that is ahead of the cluster's.
    ExpireByLocalClock,
    /// A follower catches up incrementally although compaction has removed tombstones that it lacks.
    ResumeAfterPurgedTombstones,
    /// A new log start offset reaches followers only with the next record.
    LogStartWaitsForRecords,
    /// Acknowledges DeleteRecords before the followers have the new log start offset.
    DeleteRecordsWithoutFollowers,
    /// A leader ignores the higher log start offset of another ISR member.
    LeaderKeepsStaleLogStart,
    /// A follower truncates committed records without an unclean election.
    TruncateBelowHighWatermark,
    /// The controller shrinks the ISR without a heartbeat of the leader after the loss.
    ShrinkIsrWithoutHeartbeat,
    /// Recovery of a corrupt journal leaves partitions online that neither the checkpoint nor the intact commits mention.
    CorruptJournalSparesUnknown,
    /// A follower whose log ends below the leader's log start offset is not reset.
    KeepLogBelowLogStart,
    /// A follower is reset to a log start offset inside a batch.
    ResetInsideBatch,
    /// The handshake compares epochs of records that the leader has deleted.
    CompareDeletedEpochs,
    /// Performs a conditional append whatever the log's end is.
    AppendIgnoresCondition,
    /// Abandons a decided transaction if its coordinator cannot commit the decision at once.
    DecidedTransactionAbandoned,
    /// Keeps pending acknowledgements when the partition's role changes.
    AcksSurviveRoleChange,
    /// Lets a follower acknowledge a frame without naming the partitions it rejected.
    RejectedBatchAcknowledged,
    /// Ignores truncations in the journal during recovery.
    TruncationNotReplayed,
    /// Reuses the journal files with an offline log's journal-only batches, without saving these.
    StrandedEntriesDropped,
    /// Writes a checkpoint after the journal's data directory has failed.
    CheckpointAfterDiskFailure,
    /// Marks the manifest clean although a data directory has failed.
    CleanStopAfterDiskFailure,
    /// Acknowledges a group without flushing a segment that the journal's flush does not cover.
    WriteThroughNotFlushed,
    /// Begins the journal's flush before the segment writes that it has to cover have completed.
    FlushBeforeWriteThrough,
    /// Relies on the journal's flush for blocks that were never written before.
    NewBlocksShareFlush,
    /// Writes through to a segment whose file name is not durable.
    WriteThroughBeforeNameSync,
    /// Acknowledges a group whose write to a segment has failed.
    FailedWriteThroughIgnored,
    /// Writes back a padded block while a write-through of the same block is in flight.
    WritebackIgnoresWriteThrough,
    /// Truncates, replaces or deletes a segment that a replayable commit references.
    ReferencesNotReleased,
    /// Lets recovery change segments before the materialized commits are flushed.
    MaterializationNotFlushed,
    /// A leader completes a reassignment with ISR members that it has not seen caught up.
    CompletionTrustsIsr,
    /// Deletes a removed replica without the leader's confirmation.
    SpareDeletedUnconfirmed,
    /// Replicates into a removed replica whose deletion has begun.
    SpareReusedDuringDeletion,
    /// A mirror continues after a reconnection without comparing the last batch.
    MirrorSkipsVerification,
    /// A mirror continues after records that the source's retention has deleted.
    MirrorSkipsDeletedRecords,
    /// A mirror leaves transactions open whose markers the source has deleted.
    MirrorKeepsOrphanedTransactions,
    /// A mirror copies compacted batches however far it has fallen behind.
    MirrorIgnoresTombstoneRetention,
    /// A mirror applies group offsets before the records that were written before them.
    MirrorOffsetsOvertakeRecords,
    /// A mirror promotes without comparing end offsets.
    MirrorPromotesEarly,
}

/// Groups of bugs.
impl InjectedBug {
    /// Bugs that show only with several nodes.
    pub const OF_CLUSTERS: &'static [InjectedBug] = &[
        InjectedBug::AcknowledgeWithoutFollowers,
        InjectedBug::SkipTheCut,
        InjectedBug::FollowerCountsEarly,
        InjectedBug::LeaderNotesNoEpoch,
        InjectedBug::CoordinatorAnswersEarly,
        InjectedBug::PartitionsGivenTwice,
        InjectedBug::MarkersNotAwaited,
        InjectedBug::SkipLogVerification,
        InjectedBug::VerifyWithoutWaiting,
        InjectedBug::CompleteAtHighWatermark,
        InjectedBug::ShrinkIsrOfReturningLeader,
        InjectedBug::HandOverWithoutDrain,
        InjectedBug::ReplayRejectsSkippedOffsets,
        InjectedBug::ExpireByLocalClock,
        InjectedBug::ResumeAfterPurgedTombstones,
        InjectedBug::LogStartWaitsForRecords,
        InjectedBug::KeepLogBelowLogStart,
        InjectedBug::ResetInsideBatch,
        InjectedBug::CompareDeletedEpochs,
    ];

    /// Bugs that random runs of a single node detect. [`InjectedBug::LIVE`] has all that can be injected.
    pub const ALL: &'static [InjectedBug] = &[
        InjectedBug::AcknowledgeBeforeFlush,
        InjectedBug::ReuseJournalFileEarly,
        InjectedBug::IgnoreEntrySequence,
        InjectedBug::SkipCrcOnRecovery,
        InjectedBug::DropProducersAtRoll,
        InjectedBug::ServeBeyondHighWatermark,
        InjectedBug::PlacedCommitsWait,
        InjectedBug::AppendsUseExtraFiles,
        InjectedBug::GroupsOvertake,
        InjectedBug::DsyncFlushesGroup,
        InjectedBug::ForgetFileNameSync,
        InjectedBug::CheckpointBeforeSegmentSync,
        InjectedBug::LogStartLowered,
        InjectedBug::DuplicateAnsweredEarly,
        InjectedBug::SkipBlockChecksum,
        InjectedBug::RecoveryNotFlushed,
        InjectedBug::LogStartNotAwaited,
        InjectedBug::ReplayForgetsProducers,
        InjectedBug::CachingUnbounded,
        InjectedBug::TimeLookupOffByOne,
        InjectedBug::SessionForgetsPartition,
        InjectedBug::RetentionTakesOneMore,
    ];

    /// Bugs that show only under load. Scripted tests of the engine must find them.
    pub const UNDER_LOAD: &'static [InjectedBug] = &[InjectedBug::PooledFileKeepsOldName];

    /// Bugs in a single node's handling of a failed data directory. Scripted simulation runs must find them.
    pub const DISK_FAILURE: &'static [InjectedBug] = &[
        InjectedBug::StrandedEntriesDropped,
        InjectedBug::CheckpointAfterDiskFailure,
        InjectedBug::CleanStopAfterDiskFailure,
    ];

    /// Bugs in write-through. Scripted tests of the engine must find them.
    pub const WRITE_THROUGH: &'static [InjectedBug] = &[
        InjectedBug::WriteThroughNotFlushed,
        InjectedBug::FlushBeforeWriteThrough,
        InjectedBug::NewBlocksShareFlush,
        InjectedBug::WriteThroughBeforeNameSync,
        InjectedBug::FailedWriteThroughIgnored,
        InjectedBug::WritebackIgnoresWriteThrough,
        InjectedBug::ReferencesNotReleased,
        InjectedBug::MaterializationNotFlushed,
    ];

    /// Bugs in moves between data directories. Scripted tests of the engine must find them.
    pub const MOVES: &'static [InjectedBug] = &[
        InjectedBug::MoveNotFlushed,
        InjectedBug::MoveSkipsLastCopy,
        InjectedBug::ReadIgnoresMove,
    ];

    /// Bugs in compaction. The engine's own tests must find them, because simulation runs do not compact.
    pub const COMPACTION: &'static [InjectedBug] = &[
        InjectedBug::CompactUnstable,
        InjectedBug::AbortedHideOthers,
        InjectedBug::AbortedOutlivesMarker,
        InjectedBug::ExchangeUnannounced,
        InjectedBug::ExchangeUnnamed,
        InjectedBug::ExchangeForgottenEarly,
        InjectedBug::CompactKeepsFirst,
    ];
}

#[cfg(feature = "plants")]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<InjectedBug>> = const { std::cell::Cell::new(None) };
}

impl InjectedBug {
    /// Whether this bug is injected on the current thread.
    #[cfg(feature = "plants")]
    pub fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    /// Always false without the feature `plants`.
    #[cfg(not(feature = "plants"))]
    #[inline(always)]
    pub const fn is_active(self) -> bool {
        false
    }

    /// Injects a bug on the current thread, replacing the previous one. `None` removes it.
    #[cfg(feature = "plants")]
    pub fn inject(bug: Option<InjectedBug>) {
        ACTIVE.set(bug);
    }
}

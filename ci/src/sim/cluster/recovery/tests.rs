//! Shows that recovery runs detect each known way of losing or resurrecting records, by injecting the bug that caused it.

use super::episodes::Episode;
use super::run_episodes;
use crate::sim::injected_bugs::detecting_seed;
use crate::sim::write_through::WriteThroughMode;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::FeatureLevel;

const SEEDS_MAX: u64 = 300;
const LOST: &str = "acknowledged records survive";
const STUCK: &str = "every replica rejoins the ISR";

/// Asserts that some run of `episode` violates `invariant` with the bug, and that the same run passes without it.
#[track_caller]
fn assert_detects(bug: InjectedBug, episode: Episode, invariant: &str) {
    assert_detects_at(None, bug, episode, invariant);
}

#[track_caller]
fn assert_detects_at(
    level: Option<FeatureLevel>,
    bug: InjectedBug,
    episode: Episode,
    invariant: &str,
) {
    let mode = WriteThroughMode::Occasional;
    let violation = |seed| run_episodes(seed, 1, &[episode], mode, None, level).violation;
    let detects = |seed| violation(seed).is_some_and(|v| v.invariant == invariant);
    let seed = detecting_seed(bug, SEEDS_MAX, detects);
    assert_eq!(violation(seed), None, "seed {seed}");
}

#[test]
fn runs_write_through_to_recycled_files() {
    let is_covered = (0..8u64).any(|seed| {
        let shares_flush = seed.is_multiple_of(2);
        let mode = WriteThroughMode::Frequent { shares_flush };
        let outcome = run_episodes(seed, 1, &[Episode::Outages], mode, None, None);
        assert_eq!(outcome.violation, None, "seed {seed}");
        outcome.write_through.bytes > 0 && outcome.write_through.recycled_segments > 0
    });
    assert!(is_covered);
}

#[test]
fn detects_an_intact_journal_taken_for_corrupt_after_disk_replacements() {
    let invariant = "an intact journal is not taken for corrupt";
    assert_detects(
        InjectedBug::ReplayRejectsSkippedOffsets,
        Episode::ReplaceDisks,
        invariant,
    );
}

#[test]
fn detects_a_restored_replica_elected_while_it_catches_up() {
    assert_detects(
        InjectedBug::CompleteAtHighWatermark,
        Episode::RestoreAndElect,
        LOST,
    );
}

#[test]
fn detects_a_restored_replica_left_alone_in_the_isr() {
    assert_detects(
        InjectedBug::ShrinkIsrOfReturningLeader,
        Episode::RestoreOlderCopy,
        LOST,
    );
}

#[test]
fn detects_a_leader_with_lost_writes_that_does_not_wait() {
    assert_detects(
        InjectedBug::VerifyWithoutWaiting,
        Episode::LoseLastWrites,
        LOST,
    );
}

#[test]
fn detects_truncation_of_the_only_complete_replica() {
    assert_detects(
        InjectedBug::ShrinkIsrOfReturningLeader,
        Episode::RestoreAndLoseDisk,
        LOST,
    );
}

#[test]
fn detects_a_handover_to_a_lagging_follower() {
    assert_detects(
        InjectedBug::HandOverWithoutDrain,
        Episode::StopWithBacklog,
        LOST,
    );
}

#[test]
fn detects_retention_by_a_wrong_clock() {
    let invariant = "only expired records are deleted";
    assert_detects(
        InjectedBug::ExpireByLocalClock,
        Episode::SkewClock,
        invariant,
    );
}

#[test]
fn detects_deleted_keys_that_reappear() {
    let invariant = "deleted keys stay deleted";
    assert_detects(
        InjectedBug::ResumeAfterPurgedTombstones,
        Episode::RestoreOlderCopy,
        invariant,
    );
}

#[test]
fn detects_deleted_records_that_reappear() {
    let invariant = "deleted records stay deleted";
    assert_detects(
        InjectedBug::LogStartWaitsForRecords,
        Episode::Outages,
        invariant,
    );
}

#[test]
fn detects_a_replica_stuck_below_the_log_start_offset() {
    assert_detects(InjectedBug::KeepLogBelowLogStart, Episode::Outages, STUCK);
}

#[test]
fn detects_a_replica_stuck_inside_a_batch() {
    assert_detects(InjectedBug::ResetInsideBatch, Episode::Corrupt, STUCK);
}

/// From feature level 6 on, a replica that is reset inherits the deleted epochs, which hides the bug in these runs.
#[test]
fn detects_a_replica_stuck_in_a_deleted_epoch() {
    assert_detects_at(
        Some(FeatureLevel::V5),
        InjectedBug::CompareDeletedEpochs,
        Episode::Outages,
        STUCK,
    );
}

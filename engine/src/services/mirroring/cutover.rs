//! Finds the groups that would skip or repeat records if their consumers moved here now.
//!
//! The same [`Risk`] is a problem in the status, stops a promotion, and is named by a failover.

use super::client::SourceClient;
use super::offsets::{CopiedGroup, Snapshot};
use super::{Mirroring, share_states};
use crate::mirror::status::{GroupState, MirrorStatus};
use millrace_coord::ImportOutcome;
use millrace_types::{Offset, PartitionId};
use std::collections::BTreeMap;
use std::time::Duration;

/// No [`Risk`], because a group that has moved here for good looks the same as a trial under its ID.
const MOVED: &str = "continues from its position here, not from the source's; if the group was only tried here, it would skip \
                     records, so run `millrace group reset-offsets` before it starts";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Risk {
    #[error(
        "would repeat records: the group was used here, but is further at the source; `millrace group delete` here lets its offsets follow again"
    )]
    Split,
    #[error(
        "would skip or repeat records: the group is used both here and at the source; stop it on one side"
    )]
    UsedOnBothSides,
    #[error("would skip records: its offsets have not arrived here yet")]
    Waiting,
    #[error("would skip or repeat records: its offsets cannot be read: {0}")]
    Unread(String),
    #[error("would skip or repeat records: its offsets cannot be stored here: {0}")]
    Unwritten(String),
    #[error(
        "would skip records: share groups follow from feature level 7 on; run `millrace cluster upgrade`"
    )]
    FeatureLevelTooLow,
    #[error("would run without its configs, such as the dead letter queue: {0}")]
    ConfigsUnread(String),
    #[error(
        "would get old records: the source has stored no start offset for a partition, so the share group starts at its beginning here; reset the group's offsets on either side"
    )]
    UnknownStart,
    #[error(
        "would repeat records: the group has members at the source that have not committed the last records; stop them"
    )]
    Uncommitted,
    #[error(
        "would repeat records: the share group has finished records above its start offset; let it finish the earlier ones at the source"
    )]
    FinishedAboveStart,
    #[error(
        "may repeat finished records: the share group cannot be checked against __share_group_state at the source: {0}"
    )]
    ShareStateUnread(String),
    #[error(
        "may skip records: its offsets have followed while a topic was stopped or stuck; if the group writes to that topic, rewind it to the last input whose output is here"
    )]
    AheadOfOutput,
}

impl Risk {
    /// What the copy of a group lacks, as far as the source tells.
    pub fn before_import(group: &CopiedGroup) -> Option<Risk> {
        let share = group.share.as_ref()?;
        let unread = share.configs.clone().err().map(Risk::ConfigsUnread);
        unread.or(share.has_unknown_start.then_some(Risk::UnknownStart))
    }

    pub fn after_import(
        group: &CopiedGroup,
        outcome: &Result<ImportOutcome, Risk>,
    ) -> Option<Risk> {
        match outcome {
            Err(risk) => Some(risk.clone()),
            Ok(ImportOutcome::OutOfMemory) => Some(Risk::Unwritten(
                "the limit coordinator_memory is reached; raise --memory".into(),
            )),
            Ok(ImportOutcome::MovedAndBehind) => Some(Risk::Split),
            Ok(ImportOutcome::Moved) => group.has_members.then_some(Risk::UsedOnBothSides),
            Ok(ImportOutcome::Copied) => Risk::before_import(group),
        }
    }

    /// Members may have consumed more than they have committed.
    fn of_members(group: &CopiedGroup, ends: &BTreeMap<PartitionId, Offset>) -> Option<Risk> {
        let mut offsets = group.offsets.iter();
        let has_backlog =
            offsets.any(|(id, offset, _)| ends.get(id).is_some_and(|end| offset < end));
        (group.has_members && has_backlog).then_some(Risk::Uncommitted)
    }

    /// How long the risk may last in a healthy mirror.
    pub fn grace_period(&self) -> Duration {
        match self {
            Risk::Waiting => Duration::from_secs(60),
            Risk::UsedOnBothSides | Risk::Unread(_) | Risk::Unwritten(_) | Risk::UnknownStart => {
                Duration::from_secs(10)
            }
            Risk::Split
            | Risk::FeatureLevelTooLow
            | Risk::ConfigsUnread(_)
            | Risk::Uncommitted
            | Risk::FinishedAboveStart
            | Risk::ShareStateUnread(_)
            | Risk::AheadOfOutput => Duration::ZERO,
        }
    }
}

/// One line for each risk. Unlike other findings it names every group, because each needs a decision.
pub(super) fn lines<'a, R: ToString>(
    risks: impl IntoIterator<Item = (&'a String, R)>,
) -> Vec<String> {
    let mut by_risk: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (group, risk) in risks {
        let groups = by_risk.entry(risk.to_string()).or_default();
        groups.push(format!("group {group:?}"));
    }
    let line = |(risk, groups): (String, Vec<String>)| format!("{}: {risk}", groups.join(", "));
    by_risk.into_iter().map(line).collect()
}

/// What the last copy of the group offsets before a promotion has found.
#[derive(Default)]
pub(super) struct FinalCopy {
    risks: BTreeMap<String, Risk>,
    with_members: Vec<String>,
    moved: Vec<String>,
}

impl FinalCopy {
    /// Writes the offsets of a source that stands still at `ends`.
    pub async fn write(
        mirroring: &Mirroring,
        client: &SourceClient,
        mirror: &str,
        mut snapshot: Snapshot,
        ends: &BTreeMap<PartitionId, Offset>,
    ) -> FinalCopy {
        let advancing = share_states::advance_starts(mirroring, client, &mut snapshot.groups, ends);
        let mut finished_above = Box::pin(advancing).await;
        for (id, offset, _) in snapshot
            .groups
            .iter_mut()
            .flat_map(|group| &mut group.offsets)
        {
            *offset = ends.get(id).map_or(*offset, |end| *end.min(offset));
        }
        let imported = snapshot.import(mirroring, mirror, false).await;
        let mut copy = FinalCopy::default();
        let unread = snapshot.unread.iter();
        copy.risks
            .extend(unread.map(|(name, why)| (name.clone(), Risk::Unread(why.clone()))));
        for (group, outcome) in snapshot.groups.iter().zip(&imported.outcomes) {
            let mut risk = Risk::after_import(group, outcome);
            if matches!(outcome, Ok(ImportOutcome::Copied | ImportOutcome::Moved)) {
                let repeats = finished_above.remove(&group.name).map(|checked| {
                    checked.map_or_else(Risk::ShareStateUnread, |()| Risk::FinishedAboveStart)
                });
                risk = risk.or(Risk::of_members(group, ends)).or(repeats);
            }
            match risk {
                Some(risk) => copy.risks.extend([(group.name.clone(), risk)]),
                None if group.has_members => copy.with_members.push(group.name.clone()),
                None if *outcome == Ok(ImportOutcome::Moved) => copy.moved.push(group.name.clone()),
                None => {}
            }
        }
        copy
    }

    /// The risks that the operator has not accepted.
    pub fn blockers(&self, accepted: &[String]) -> Vec<String> {
        lines(
            self.risks
                .iter()
                .filter(|(group, _)| !accepted.contains(group)),
        )
    }

    pub fn warnings(&self) -> Vec<String> {
        let idle = "has members at the source, which will see no further records";
        let idle = lines(self.with_members.iter().map(|group| (group, idle)));
        let moved = lines(self.moved.iter().map(|group| (group, MOVED)));
        [lines(&self.risks), idle, moved].concat()
    }
}

/// What a failover means for the groups.
pub(super) fn failover_warnings(status: &MirrorStatus) -> Vec<String> {
    let mut warnings = lines(&status.groups_at_risk);
    warnings.push(match status.offsets_age_ms {
        Some(age_ms) => format!(
            "group offsets are as of {} s ago; groups repeat what they have consumed since, and newer groups have no offsets here",
            age_ms / 1000
        ),
        None => "the groups at risk and the age of the offsets are unknown, as after a change of the controller, so any group may skip or \
                 repeat records; check each with `millrace group describe` before it starts"
            .to_owned(),
    });
    let moved = status
        .groups
        .iter()
        .filter(|(_, state)| **state == GroupState::Moved);
    warnings.extend(lines(moved.map(|(group, _)| (group, MOVED))));
    warnings
}

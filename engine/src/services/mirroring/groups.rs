//! Decides when a snapshot of the source's group offsets takes effect.
//!
//! A job commits its input offsets after writing its output. Offsets are therefore read first and end offsets second, and the former wait
//! until the copy has reached the latter.

use super::client::SourceClient;
use super::cutover::Risk;
use super::offsets::{CopiedGroup, Snapshot};
use super::progress::Progress;
use super::{Findings, Mirroring, enumerate};
use crate::mirror::status::{GroupState, MirrorStatus};
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::ImportOutcome;
use millrace_meta::Image;
use millrace_meta::mirrors::{MirrorState, MirrorTopic, StopReason};
use millrace_rt::{self as rt, Mono};
use millrace_types::{Offset, PartitionId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// How long the source may take to write all markers of a transaction whose offsets are visible. A transaction that is open for longer is
/// not that one, and must not hold up every group.
const MARKER_DELAY_MAX: Duration = Duration::from_secs(10);
/// A longer wait is reported.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Older offsets say too little about the source to call a group ready.
const READY_AGE_MAX: Duration = Duration::from_secs(30);

type Ends = BTreeMap<PartitionId, Offset>;

struct Pending {
    snapshot: Snapshot,
    topics: BTreeSet<TopicId>,
    /// The first end offsets that were read after the snapshot.
    ends: Ends,
    /// The first that were read [`MARKER_DELAY_MAX`] later.
    settled_ends: Ends,
    complete_at: Mono,
    is_complete: bool,
    /// Whether the topics and partitions that the source had after the snapshot exist here.
    is_listed: bool,
}

/// A group of the snapshot that is in effect.
struct AppliedGroup {
    /// Of what the group had at the source.
    hash: u64,
    partitions: usize,
    state: GroupState,
    /// Whether the offsets have changed since a topic that still lacks records was left behind.
    is_ahead_of_output: bool,
}

#[derive(Default)]
pub(super) struct GroupCopy {
    pending: RefCell<Option<Pending>>,
    pending_since: Cell<Option<Mono>>,
    applied: RefCell<BTreeMap<String, AppliedGroup>>,
    /// By group, each with the time since which the group has had a risk.
    risks: RefCell<BTreeMap<String, (Risk, Mono)>>,
    applied_read_at: Cell<Option<Mono>>,
    /// The topics for which a snapshot without gaps has taken effect.
    covered: RefCell<BTreeSet<TopicId>>,
    /// Of the latest snapshot.
    gaps: RefCell<Vec<String>>,
    needs_refresh: Cell<bool>,
    needs_comparison: Cell<bool>,
}

fn hash_of(group: &CopiedGroup) -> u64 {
    let mut hasher = DefaultHasher::new();
    let share = group.share.as_ref();
    let share = share.map(|share| (&share.configs, share.has_unknown_start));
    (group.has_members, &group.offsets, share).hash(&mut hasher);
    hasher.finish()
}

impl GroupCopy {
    /// Has the next snapshot written in full, which restores the groups that were deleted here.
    pub fn request_refresh(&self) {
        self.needs_refresh.set(true);
    }

    /// Has the next snapshot compared with the copy even if no offset has changed.
    pub fn request_comparison(&self) {
        self.needs_comparison.set(true);
    }

    pub fn is_pending(&self) -> bool {
        self.pending_since.get().is_some()
    }

    pub fn needs_listing(&self) -> bool {
        self.pending
            .borrow()
            .as_ref()
            .is_some_and(|pending| !pending.is_listed)
    }

    pub fn on_listed(&self) {
        if let Some(pending) = &mut *self.pending.borrow_mut() {
            pending.is_listed = true;
        }
    }

    /// Whether a snapshot waits, but not for long yet.
    pub fn is_about_to_apply(&self) -> bool {
        self.pending_since
            .get()
            .is_some_and(|since| rt::now() - since < MARKER_DELAY_MAX + MARKER_DELAY_MAX / 5)
    }

    /// Whether the offsets of all groups have just been copied for the topic.
    pub fn covers(&self, topic: TopicId) -> bool {
        !self.is_pending() && self.covered.borrow().contains(&topic)
    }

    pub fn clear(&self) {
        self.pending.take();
        self.pending_since.take();
        self.applied.take();
        self.risks.take();
        self.applied_read_at.take();
    }

    pub fn report(&self, status: &mut MirrorStatus, lists_groups: bool) {
        status.offsets_age_ms = self
            .applied_read_at
            .get()
            .map(|at| (rt::now() - at).as_millis() as u64);
        let (risks, mut lasting) = (self.risks.borrow(), Findings::default());
        for (name, (risk, since)) in risks.iter() {
            // The gaps of the snapshot report a group that cannot be read.
            if rt::now() - *since >= risk.grace_period() && !matches!(risk, Risk::Unread(_)) {
                lasting.add(format!("group {name:?}"), risk);
            }
        }
        for line in lasting.into_lines() {
            status.add_problem(line.into());
        }
        if !lists_groups {
            return;
        }
        let read_at = self.applied_read_at.get();
        let is_stale = read_at.is_none_or(|at| rt::now() - at > READY_AGE_MAX);
        for (name, applied) in self.applied.borrow().iter() {
            let state = match applied.state {
                GroupState::Ready if is_stale || risks.contains_key(name) => GroupState::Behind,
                state => state,
            };
            status.groups.insert(name.clone(), state);
            // The topic is the problem, and no promotion takes it, so only a failover needs the group.
            if applied.is_ahead_of_output {
                status
                    .groups_at_risk
                    .insert(name.clone(), Risk::AheadOfOutput.to_string());
            }
        }
        for (name, (risk, _)) in risks.iter() {
            status
                .groups
                .entry(name.clone())
                .or_insert(GroupState::Behind);
            status.groups_at_risk.insert(name.clone(), risk.to_string());
        }
    }

    fn has_changed(&self, group: &CopiedGroup) -> bool {
        self.risks.borrow().contains_key(&group.name)
            || self
                .applied
                .borrow()
                .get(&group.name)
                .is_none_or(|applied| {
                    applied.hash != hash_of(group) || applied.state == GroupState::Behind
                })
    }

    fn set_risk(&self, group: &str, risk: Option<Risk>) {
        let mut risks = self.risks.borrow_mut();
        let since = risks.remove(group).map_or(rt::now(), |(_, since)| since);
        risks.extend(risk.map(|risk| (group.to_owned(), (risk, since))));
    }

    /// Notes what a new snapshot has and this cluster lacks, since the snapshot may have to wait for long.
    fn compare(&self, snapshot: &Snapshot) {
        let is_listed = |name: &String| {
            let found = snapshot
                .groups
                .binary_search_by(|group| group.name.cmp(name));
            found.is_ok() || snapshot.unread.contains_key(name)
        };
        if snapshot.has_all_brokers {
            self.risks.borrow_mut().retain(|name, _| is_listed(name));
        }
        for (name, why) in &snapshot.unread {
            self.set_risk(name, Some(Risk::Unread(why.clone())));
        }
        let mut all = self.applied.borrow_mut();
        for group in &snapshot.groups {
            let applied = all.get_mut(&group.name);
            let partitions = applied.as_ref().map_or(0, |applied| applied.partitions);
            if partitions < group.offsets.len() {
                let mut risks = self.risks.borrow_mut();
                risks
                    .entry(group.name.clone())
                    .or_insert((Risk::Waiting, rt::now()));
            }
            if let Some(applied) = applied
                && applied.state == GroupState::Ready
                && applied.hash != hash_of(group)
            {
                applied.state = GroupState::Behind;
            }
        }
    }

    /// Takes a snapshot unless one is pending. Returns its gaps.
    pub async fn read(
        &self,
        mirroring: &Mirroring,
        client: &SourceClient,
        image: &Image,
        topics: &[TopicId],
    ) -> Result<Vec<String>, String> {
        if self.is_pending() {
            return Ok(self.gaps.borrow().clone());
        }
        let mut snapshot = Snapshot::read(mirroring, client, image, topics, false)
            .await
            .map_err(|error| error.0)?;
        let gaps = std::mem::take(&mut snapshot.gaps).into_lines();
        self.gaps.replace(gaps.clone());
        self.compare(&snapshot);
        if self.needs_comparison.take()
            || self.needs_refresh.get()
            || snapshot.groups.iter().any(|group| self.has_changed(group))
        {
            let (topics, complete_at, is_complete) = (
                topics.iter().copied().collect(),
                rt::now(),
                snapshot.has_all_brokers,
            );
            self.pending.replace(Some(Pending {
                snapshot,
                topics,
                ends: Ends::new(),
                settled_ends: Ends::new(),
                complete_at,
                is_complete,
                is_listed: false,
            }));
            self.pending_since.set(Some(complete_at));
        } else if snapshot.has_all_brokers {
            self.applied_read_at.set(Some(snapshot.read_at));
        }
        Ok(gaps)
    }

    /// Writes the pending snapshot if the copy has reached it. The source's `ends` were read after the given time, and it no
    /// longer has the `missing` topics.
    pub async fn apply(
        &self,
        mirroring: &Mirroring,
        mirror: &str,
        (read_at, ends): (Mono, &Ends),
        progress: &BTreeMap<PartitionId, Progress>,
        missing: &[TopicId],
    ) -> Result<(), String> {
        let Some(mut pending) = self.pending.take() else {
            return Ok(());
        };
        for (id, end) in ends {
            pending.ends.entry(*id).or_insert(*end);
            if read_at - pending.complete_at >= MARKER_DELAY_MAX {
                pending.settled_ends.entry(*id).or_insert(*end);
            }
        }
        let image = mirroring.shard.image();
        let is_lagging = |id: &PartitionId| {
            let reaches = |ends: &Ends, offset: fn(&Progress) -> Offset| {
                ends.get(id)
                    .zip(progress.get(id))
                    .is_some_and(|(end, ours)| offset(ours) >= *end)
            };
            !reaches(&pending.ends, |ours| ours.last_stable)
                && !reaches(&pending.settled_ends, |ours| ours.high_watermark)
        };
        // Like a stopped topic, which has raised its own alert.
        let is_given_up = |id: &PartitionId| {
            rt::now() - pending.complete_at >= WAIT_MAX
                && progress.get(id).is_some_and(|ours| ours.is_blocked)
        };
        let topics = || {
            image
                .mirrors
                .topics_of(mirror)
                .filter(|topic| !missing.contains(&topic.id))
        };
        let is_mirroring = |topic: &Arc<MirrorTopic>| topic.state == MirrorState::Mirroring;
        let (has_begun, now_ms) = (
            topics().any(is_mirroring),
            mirroring.shard.peer_board().expiry_wall_ms(),
        );
        // A new output topic catches up soon. A long first copy must not hold up the groups of other topics.
        let is_new = |topic: &MirrorTopic| {
            topic.state == MirrorState::Copying
                && now_ms.saturating_sub(topic.complete_ms) < WAIT_MAX.as_millis() as i64
        };
        let partitions = topics()
            .filter(|topic| is_mirroring(topic) || has_begun && is_new(topic))
            .filter_map(|topic| image.topic_by_id(topic.id))
            .flat_map(|topic| topic.partition_ids());
        let (given_up, awaited): (Vec<PartitionId>, Vec<PartitionId>) =
            partitions.filter(is_lagging).partition(is_given_up);
        if !awaited.is_empty() && !InjectedBug::MirrorOffsetsOvertakeRecords.is_active() {
            let waited = rt::now() - pending.complete_at;
            self.pending.replace(Some(pending));
            return match waited {
                waited if waited < WAIT_MAX => Ok(()),
                _ => Err(format!(
                    "{}: group offsets wait until the copy has caught up",
                    enumerate(awaited.into_iter().map(|id| image.partition_name(id)))
                )),
            };
        }
        self.pending_since.set(None);
        self.covered.take();
        // No output is missing from a topic that the source has deleted.
        let has_stopped = topics().any(|topic| {
            matches!(topic.state, MirrorState::Stopped(why) if why != StopReason::TopicLost)
        });
        let lacks_output = has_stopped || !given_up.is_empty();
        self.write(mirroring, mirror, pending, progress, lacks_output)
            .await
            .map_err(|why| format!("cannot write group offsets: {why}"))
    }

    /// With `lacks_output`, the snapshot has not waited for a topic that is stopped or stuck.
    async fn write(
        &self,
        mirroring: &Mirroring,
        mirror: &str,
        pending: Pending,
        progress: &BTreeMap<PartitionId, Progress>,
        lacks_output: bool,
    ) -> Result<(), String> {
        let Pending {
            mut snapshot,
            topics,
            is_complete,
            ends,
            ..
        } = pending;
        let is_refresh = self.needs_refresh.get();
        snapshot
            .groups
            .retain(|group| is_refresh || self.has_changed(group));
        let mut copies = Vec::new();
        for group in &mut snapshot.groups {
            let (hash, partitions, mut is_behind) = (hash_of(group), group.offsets.len(), false);
            // After a failover, a group beyond the end would skip the first local records.
            group.offsets.retain_mut(|(id, offset, _)| {
                // OffsetFetch names topics. Only an end offset proves that the source's topic is still the same.
                let end = progress
                    .get(id)
                    .filter(|_| ends.contains_key(id))
                    .map(|ours| ours.high_watermark);
                is_behind |= end.is_none_or(|end| end < *offset);
                *offset = end.map_or(*offset, |end| end.min(*offset));
                end.is_some()
            });
            copies.push((hash, partitions, is_behind));
        }
        let imported = snapshot
            .import(mirroring, mirror, is_refresh && is_complete)
            .await;
        let (mut states, mut is_written) = (BTreeMap::new(), true);
        let results = snapshot.groups.iter().zip(imported.outcomes).zip(copies);
        for ((group, outcome), (hash, partitions, is_behind)) in results {
            let lacks_partitions = group.offsets.len() < partitions;
            let risk =
                Risk::after_import(group, &outcome).or(lacks_partitions.then_some(Risk::Waiting));
            is_written &= !matches!(risk, Some(Risk::Unwritten(_)));
            let state = match &risk {
                Some(Risk::Split | Risk::UsedOnBothSides) => GroupState::Split,
                Some(_) => GroupState::Behind,
                // This state makes the next snapshot replace the clamped offsets.
                None if is_behind => GroupState::Behind,
                None if outcome == Ok(ImportOutcome::Moved) => GroupState::Moved,
                None if group.has_members => GroupState::Active,
                None => GroupState::Ready,
            };
            self.set_risk(&group.name, risk);
            let is_ahead_of_output = lacks_output
                && outcome == Ok(ImportOutcome::Copied)
                && self
                    .applied
                    .borrow()
                    .get(&group.name)
                    .is_none_or(|before| before.is_ahead_of_output || before.hash != hash);
            states.insert(
                group.name.clone(),
                AppliedGroup {
                    hash,
                    partitions,
                    state,
                    is_ahead_of_output,
                },
            );
        }
        if is_refresh {
            self.needs_refresh.set(imported.expiry_error.is_some());
            self.applied.take();
        }
        self.applied.borrow_mut().append(&mut states);
        if is_complete {
            // The groups that were not written have their risks.
            self.applied_read_at.set(Some(snapshot.read_at));
            if is_written {
                self.covered.replace(topics);
            }
        }
        imported.expiry_error.map_or(Ok(()), Err)
    }
}

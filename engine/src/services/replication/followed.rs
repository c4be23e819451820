//! The index of the partitions that a shard follows: the stream that replicates each, and the subscriptions that a stream has to review.
//!
//! A metadata change updates only the entries of the partitions that it changes.

use super::Replication;
use super::catch_up::{Lane, may_pace_return};
use super::offline::load_offline_replicas;
use crate::shard::{FixedMap, Shard};
use millrace_meta::PartitionMeta;
use millrace_meta::delta::ImageDelta;
use millrace_rt::{self as rt, Mono};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How long a replica that has caught up may stay on the live lane without joining the ISR, however far behind it falls. Changing lanes
/// makes it lag.
const JOIN_TIME: Duration = Duration::from_secs(30);

/// The remote end of a stream.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Source {
    pub node: NodeId,
    pub shard: u32,
    pub lane: Lane,
}

#[derive(Default)]
struct StreamEntry {
    partitions: usize,
    to_review: BTreeSet<PartitionId>,
    has_task: bool,
}

#[derive(Default)]
pub(super) struct Followed {
    sources: FixedMap<PartitionId, Source>,
    streams: BTreeMap<Source, StreamEntry>,
    /// When replicas that are new or outside the ISR have left their catch-up lane.
    caught_up: BTreeMap<PartitionId, Mono>,
    /// The replicas on [`Lane::Returning`].
    returning: BTreeSet<PartitionId>,
}

impl Followed {
    pub fn source_of(&self, id: PartitionId) -> Option<Source> {
        self.sources.get(&id).copied()
    }

    pub fn has_partitions(&self, source: Source) -> bool {
        self.streams
            .get(&source)
            .is_some_and(|entry| entry.partitions > 0)
    }

    /// Called for a new connection, which has no subscriptions.
    pub fn review_all(&mut self, source: Source) {
        let of_source = self.sources.iter().filter(|(_, other)| **other == source);
        self.streams.entry(source).or_default().to_review = of_source.map(|(id, _)| *id).collect();
    }

    pub fn take_to_review(&mut self, source: Source) -> BTreeSet<PartitionId> {
        let entry = self.streams.get_mut(&source);
        entry
            .map(|entry| std::mem::take(&mut entry.to_review))
            .unwrap_or_default()
    }

    /// Called when the task of a source without partitions ends.
    pub fn remove_stream(&mut self, source: Source) {
        let removed = self.streams.remove(&source);
        assert!(
            removed.is_some_and(|entry| entry.partitions == 0),
            "two tasks followed {source:?}"
        );
    }

    fn set_source(&mut self, id: PartitionId, source: Option<Source>) {
        let before = match source {
            Some(source) => self.sources.insert(id, source),
            None => self.sources.remove(&id),
        };
        for (source, step) in [(before, -1), (source, 1)] {
            if let Some(source) = source {
                let entry = self.streams.entry(source).or_default();
                entry.partitions = entry.partitions.wrapping_add_signed(step);
                entry.to_review.insert(id);
            }
        }
    }
}

/// Replicas are opened on first use. A leader without clients or live followers has to be open all the same to complete a reassignment.
fn open_reassigned_leader(shard: &Rc<Shard>, id: PartitionId) {
    let node = shard.node_id();
    let is_due = shard
        .borrow_image()
        .partition(id)
        .is_some_and(|meta| meta.is_led_by(node) && meta.reassignment.is_some());
    if is_due && let Err(error) = shard.partitions().get_or_create(id) {
        tracing::warn!(partition = %id, %error, "cannot open the leader of a reassignment");
    }
}

impl Replication {
    /// The stream that has to replicate a partition of this shard; `None` unless this node follows a leader.
    fn find_source(&self, id: PartitionId, followed: &mut Followed) -> Option<Source> {
        let image = self.shard.borrow_image();
        let meta = image.partition(id);
        let is_joining = |meta: &PartitionMeta| {
            let node = image.node_id;
            meta.is_new_replica(node) || meta.replicas.contains(&node) && !meta.isr.contains(&node)
        };
        if !meta.is_some_and(is_joining) {
            followed.caught_up.remove(&id);
        }
        let is_paced = || meta.is_some_and(is_joining) && may_pace_return(&image, id);
        if followed.returning.contains(&id) && !is_paced() {
            followed.returning.remove(&id);
        }
        let has_failed = self.shard.partitions().disk_failure().has_home_failed();
        meta.filter(|meta| meta.replicas.contains(&image.node_id) && !has_failed)?;
        let (node, shard) = self.shard.remote_leader(id)?;
        let lane = if followed.returning.contains(&id) {
            Lane::Returning
        } else if followed.caught_up.contains_key(&id) {
            Lane::Live
        } else {
            Lane::of(&image, id)
        };
        Some(Source { node, shard, lane })
    }

    /// Has the streams review their subscriptions to these partitions of this shard, and starts a task for each new stream.
    pub(crate) fn review(&self, partitions: impl IntoIterator<Item = PartitionId>) {
        if self.state().dialer.borrow().is_none() {
            return;
        }
        let mut followed = self.state().followed.borrow_mut();
        for id in partitions {
            let source = self.find_source(id, &mut followed);
            followed.set_source(id, source);
            open_reassigned_leader(&self.shard, id);
        }
        let new = followed
            .streams
            .iter_mut()
            .filter(|(_, entry)| !entry.has_task);
        let new: Vec<Source> = new
            .map(|(source, entry)| {
                entry.has_task = true;
                *source
            })
            .collect();
        drop(followed);
        for source in new {
            rt::spawn(source.lane.class(), self.clone().follow(source));
        }
        let version = &self.state().roles_version;
        version.set(version.get() + 1);
        self.state().changed.notify_all();
    }

    /// Reviews all partitions: at startup, and after a disk failure.
    pub(crate) fn review_all(&self) {
        if self.state().dialer.borrow().is_some() {
            load_offline_replicas(&self.shard);
            self.review(self.shard.owned_partitions());
        }
    }

    /// Reviews the partitions that a metadata change affects.
    pub(crate) fn apply_image(&self, delta: &ImageDelta<'_>) {
        if self.state().dialer.borrow().is_none() {
            return;
        }
        load_offline_replicas(&self.shard);
        let changed = delta.changed.iter().flat_map(|change| change.partitions());
        let changed = changed.map(|(id, _)| id).chain(delta.deleted_partitions());
        let mut affected: Vec<PartitionId> = changed.filter(|id| self.shard.owns(*id)).collect();
        if delta.has_node_changes {
            // A leader may have restarted with another number of shards, and a fenced follower has to leave the ISR.
            let mut followed = self.state().followed.borrow_mut();
            let owned = self.shard.owned_partitions().into_iter();
            affected.extend(
                owned.filter(|id| self.find_source(*id, &mut followed) != followed.source_of(*id)),
            );
            self.shard
                .partitions()
                .logs()
                .iter()
                .for_each(|log| log.watch_entry.watch());
        }
        self.review(affected);
    }

    /// Moves a replica from its catch-up lane to the live one, where it can keep up closely enough to join the ISR.
    pub(super) fn end_pacing(&self, id: PartitionId) {
        {
            let mut followed = self.state().followed.borrow_mut();
            followed.returning.remove(&id);
            followed.caught_up.insert(id, rt::now());
        }
        self.review([id]);
    }

    /// Moves a replica from the live lane to [`Lane::Returning`], if it may be paced. Returns whether it has moved.
    #[cold]
    pub(super) fn on_far_behind(&self, id: PartitionId) -> bool {
        {
            let mut followed = self.state().followed.borrow_mut();
            let caught_up_at = followed.caught_up.get(&id);
            if caught_up_at.is_some_and(|at| rt::now() - *at < JOIN_TIME)
                || !may_pace_return(&self.shard.borrow_image(), id)
            {
                return false;
            }
            followed.returning.insert(id);
        }
        self.review([id]);
        true
    }
}

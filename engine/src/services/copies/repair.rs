//! Schedules the repair of corrupt segments from other nodes, one replica of a shard at a time.

use super::peer_log::PeerLog;
use crate::replica::Replica;
use crate::shard::Shard;
use millrace_plumbing::backoff::Backoff;
use millrace_rt::{self as rt, Class, Semaphore};
use millrace_storage::log::PartitionLog;
use millrace_storage::log::corruption::RepairStatus;
use millrace_storage::log::patch::repair_segment;
use millrace_storage::log::reindex::rebuild_index;
use millrace_storage::log::repair_markers::{self, Marker};
use millrace_types::node_id::NodeId;
use millrace_types::{Offset, PartitionId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// An attempt reads entire segments, so the pause after it is at least this many times as long.
const PAUSE_FACTOR: u32 = 10;

pub struct RepairState {
    /// The replicas that have a repair task.
    scheduled: RefCell<BTreeSet<PartitionId>>,
    turn: Semaphore,
}

impl Default for RepairState {
    fn default() -> RepairState {
        RepairState {
            scheduled: RefCell::default(),
            turn: Semaphore::new(1),
        }
    }
}

/// Repairs the corrupt segments of a replica in the background, until none is left.
pub(crate) fn schedule_repair(shard: &Rc<Shard>, replica: &Rc<Replica>) {
    let state: &RepairState = shard.states.get();
    if !replica.log.corruption().list().is_empty()
        && state.scheduled.borrow_mut().insert(replica.id)
    {
        rt::spawn(Class::Background, run(shard.clone(), replica.clone()));
    }
}

async fn run(shard: Rc<Shard>, replica: Rc<Replica>) {
    let (state, log): (&RepairState, _) = (shard.states.get(), &replica.log);
    let is_needed = || {
        !(shard.stopping.get()
            || log.status.is_deleted()
            || log.status.has_disk_failed()
            || log.corruption().list().is_empty())
    };
    let (mut backoff, mut stored) = (Backoff::new(BACKOFF_MIN, BACKOFF_MAX), None);
    while is_needed() {
        let turn = state.turn.acquire(1).await;
        let began = rt::now();
        for (base, status) in log.corruption().list() {
            if is_needed() {
                attempt(&shard, &replica, base, status).await;
            }
        }
        drop(turn);
        if replica.assignment.is_replicated() {
            store_markers(log, &mut stored).await;
        }
        let retry_at = rt::now() + backoff.advance().max((rt::now() - began) * PAUSE_FACTOR);
        // New corruption, or a node that returns, ends the pause.
        let nodes = source_nodes(&shard, &replica);
        while is_needed() && rt::now() < retry_at {
            rt::sleep(BACKOFF_MIN).await;
            let is_new = log
                .corruption()
                .list()
                .iter()
                .any(|(_, status)| *status == RepairStatus::Pending);
            if is_new || nodes != source_nodes(&shard, &replica) {
                break;
            }
        }
    }
    state.scheduled.borrow_mut().remove(&replica.id);
    if !shard.stopping.get() && log.corruption().list().is_empty() {
        store_markers(log, &mut stored).await;
    }
}

/// Updates the log's markers, unless those that were `stored` last are current.
async fn store_markers(log: &PartitionLog, stored: &mut Option<Vec<Marker>>) {
    let _files_guard = log.files_lock.acquire(1).await;
    let markers = log.corruption().list();
    if stored.as_ref() == Some(&markers) || log.status.is_deleted() || log.status.has_disk_failed()
    {
        return;
    }
    match repair_markers::write(&log.dir.path(), &markers).await {
        Ok(()) => *stored = Some(markers),
        // Startup notices a missing directory by itself.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(dir = %log.dir.display(), %error, "cannot record which segments are corrupt");
        }
    }
}

/// The other live nodes, the partition's replicas first. Any of the rest may have a spare.
fn source_nodes(shard: &Shard, replica: &Replica) -> Vec<NodeId> {
    let image = shard.borrow_image();
    let nodes = image.brokers.iter().map(|broker| broker.id);
    let mut nodes: Vec<NodeId> = nodes
        .filter(|node| *node != image.node_id && image.is_alive(*node))
        .collect();
    nodes.sort_by_key(|node| {
        !replica
            .assignment
            .meta()
            .is_some_and(|meta| meta.has_replica(*node))
    });
    nodes
}

async fn attempt(shard: &Rc<Shard>, replica: &Replica, segment: Offset, status: RepairStatus) {
    let nodes = source_nodes(shard, replica).into_iter();
    let mut sources: Vec<PeerLog> = nodes
        .map(|node| PeerLog::source(shard, node, replica.id))
        .collect();
    let (log, partition) = (&replica.log, replica.log.dir.display());
    let swap_version = log.swaps.version();
    match repair_segment(log, segment, &mut sources).await {
        _ if log.swaps.version() != swap_version => {}
        Ok(bytes) => {
            log.corruption().forget(segment);
            if bytes > 0 {
                tracing::warn!(%partition, %segment, bytes, "repaired a corrupt segment from other replicas; check this disk");
            }
            if let Err(error) = rebuild_index(log, segment).await {
                tracing::warn!(%partition, %segment, %error, "cannot rebuild the index of a repaired segment; reads scan the segment instead");
            }
            shard
                .partitions()
                .partition_memory()
                .limit_open_files(&replica.log);
        }
        Err(error) if error.kind() == io::ErrorKind::Interrupted && !log.swaps.has_failed() => {}
        Err(error) => {
            log.corruption().on_repair_failed(segment);
            if status == RepairStatus::Pending {
                tracing::error!(
                    %partition, %segment, %error,
                    "cannot repair a corrupt segment in place; retrying. If this replica stays corrupt with all nodes online, stop the \
                     partition's leader and run `millrace log verify` there"
                );
            }
        }
    }
}

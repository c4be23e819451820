//! Measures the fitness of this node's disks and links, and combines it with the reports of other nodes.
//!
//! Each shard samples its I/O at every tick, and shard 0 assesses the samples. Durations are counted in ticks, so that a pause of the
//! entire process does not count against a disk or a peer.

mod assessor;
mod disk_work;
mod disks;
mod links;
mod pauses;
mod slow_links;
#[cfg(test)]
mod tests;
mod window;

use crate::replica::Replica;
use crate::shard::Shard;
use crate::shard::fitness_board::{Redirect, ShardSample};
use assessor::{Assessor, Inputs};
use disks::WAIT_TICKS_MAX;
use millrace_meta::QuorumRole;
use millrace_rt::{self as rt, Notify};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use window::Streak;

const TICK_MS: u32 = 500;

const fn ticks(seconds: u32) -> u32 {
    seconds * 1_000 / TICK_MS
}

#[derive(Default)]
pub struct FitnessState {
    pub redirect: RefCell<Redirect>,
    /// Notified at each tick at which the redirect applies or has changed.
    pub redirecting: Notify,
}

/// Runs on every shard, until the shard stops.
pub(crate) async fn run(shard: Rc<Shard>) {
    let dirs = &shard.config.data_dirs;
    let mut assessor = (shard.index == 0).then(|| {
        let paths = dirs.indexes().map(|dir| dirs.path(dir).to_path_buf());
        let homes = (0..shard.shards).map(|index| dirs.home_of(index).0);
        Assessor::new(shard.node_id(), paths.collect(), homes.collect())
    });
    let (board, state) = (
        &shard.peer_board().fitness,
        shard.states.get::<FitnessState>(),
    );
    let (mut flushes, mut without_flush) = (0, Streak::default());
    for number in 1.. {
        rt::sleep_until(rt::aligned_deadline(Duration::from_millis(TICK_MS.into()))).await;
        if shard.stopping.get() {
            return;
        }
        let (replication, journal_bytes) = (shard.replication(), shard.journal.written_bytes());
        let is_fenced = board.assessment().fenced_shards.contains(&shard.index);
        let read_bytes = shard.counters.borrow().read_bytes;
        let (partitions, journal) = (shard.partitions(), shard.journal.flush_progress());
        let has_flushed = std::mem::replace(&mut flushes, journal.flushes) != journal.flushes;
        let waited = without_flush.tick(!has_flushed && partitions.is_journal_waiting());
        // With one disk, an append that waits holds up none that could succeed.
        partitions.set_journal_blocked(dirs.count() > 1 && waited >= WAIT_TICKS_MAX);
        let leads = |replica: &Rc<Replica>| replica.check_leader().is_ok();
        let sample = ShardSample {
            number,
            journal,
            has_blocked_leaders: partitions.is_journal_blocked()
                && partitions.replicas().iter().any(leads),
            journal_bytes,
            traffic_bytes: journal_bytes + replication.sent_bytes() + read_bytes,
            is_fenced,
            unreplicated: replication.update_stall_fence(is_fenced),
            segments: partitions.disk_activity(),
        };
        board.on_sample(shard.index, sample);
        if let Some(assessor) = &mut assessor {
            assess(&shard, assessor);
        }
        let assessment = board.assessment();
        replication.set_detached(assessment.is_detached);
        let redirect = &assessment.redirect;
        if state.redirect.replace(redirect.clone()) != *redirect || !redirect.successors.is_empty()
        {
            state.redirecting.notify_all();
        }
    }
}

fn assess(shard: &Rc<Shard>, assessor: &mut Assessor) {
    let is_disk_full = shard.partitions().disk_space().is_node_full();
    shard
        .peer_board()
        .on_status(shard.node_id(), false, is_disk_full);
    // Shard 0 gets its member at the end of startup.
    let Ok(member) = shard.metadata().member() else {
        return;
    };
    let (board, image) = (&shard.peer_board().fitness, shard.image());
    let (shards, peers) = board.tick(&image);
    let voters = image.members.iter().filter(|m| m.seat == QuorumRole::Voter);
    let assessment = assessor.assess(&Inputs {
        shards,
        peers,
        is_report_only: image.broker_config.is_fitness_report_only,
        metadata_append: member.append_in_flight(),
        controller: member.leader(),
        voters: voters.map(|voter| voter.node).collect(),
    });
    let (previous, current) = (
        board.assessment().reported_faults(),
        assessment.reported_faults(),
    );
    for fault in current.iter().filter(|fault| !previous.contains(fault)) {
        tracing::warn!("{}", fault.message);
    }
    if !previous.is_empty() && current.is_empty() {
        tracing::info!("the disks and links of this node are fit again");
    }
    if assessment.should_resign {
        if !board.assessment().should_resign {
            tracing::warn!("resigning as controller: other voters reach more nodes");
        }
        member.transfer_leadership();
    }
    board.publish(assessment);
}

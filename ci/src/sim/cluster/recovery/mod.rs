//! Simulation runs about replica recovery: disks are replaced, restored from older copies, lose their last writes or are corrupted, and
//! clocks differ, while DeleteRecords, retention and compaction move the start of the logs.
//!
//! A run is a random sequence of [`episodes`]. Each stays within what the cluster promises to survive, and is followed by a check of
//! every replica against the [`model`] of what was acknowledged.

mod episodes;
mod model;
#[cfg(test)]
mod tests;
mod workload;

use super::nodes::{ADDRESSES, Cluster, NODES};
use super::simulation::ClusterOutcome;
use super::tiering::{self, Tier};
use crate::sim::disks::DiskCounts;
use crate::sim::write_through::WriteThroughMode;
use episodes::{Episode, Episodes};
use millrace_meta::FeatureLevel;
use millrace_rt::sim::{Between, CrashPolicy, Sim, SimConfig};
use std::time::Duration;
use workload::Cleanup;

const EPISODES: usize = 4;

/// Cleans logs often enough to show within an episode.
const SETTINGS: &[(&str, &str)] = &[
    ("log.cleaner.backoff.ms", "300"),
    ("log.retention.check.interval.ms", "500"),
];

/// Whether the run of this seed is a recovery run.
pub fn is_recovery_run(seed: u64) -> bool {
    seed % 3 == 2
}

pub fn run(seed: u64, tier: Option<Tier>) -> ClusterOutcome {
    run_episodes(
        seed,
        EPISODES,
        &Episode::ALL,
        WriteThroughMode::of(seed),
        tier,
        None,
    )
}

/// Runs `count` episodes, each chosen from `kinds`.
fn run_episodes(
    seed: u64,
    count: usize,
    kinds: &[Episode],
    write_through: WriteThroughMode,
    tier: Option<Tier>,
    level_max: Option<FeatureLevel>,
) -> ClusterOutcome {
    let us = Duration::from_micros;
    let config = SimConfig {
        sync: Between(us(20), us(if seed % 4 == 1 { 8_000 } else { 300 })),
        shares_flush: write_through.shares_flush(seed),
        polls_max: 100_000_000,
        ..SimConfig::default()
    };
    let sim = Sim::new(seed, config);
    // With five nodes, two replicas of a partition can be offline while the metadata quorum works.
    let founders = match sim.random() % 3 {
        0 => &ADDRESSES[..],
        _ => &NODES[..],
    };
    let cluster = Cluster::of(&sim, founders)
        .sized_by(seed)
        .with_write_through(write_through)
        .with_tier(tier)
        .with_settings(SETTINGS);
    if let Some(level) = level_max {
        for node in founders {
            cluster.limit_feature_level(*node, level);
        }
    }
    let mut episodes = Episodes::new(&cluster, 1 + sim.random() % 2);
    let tiered = [Cleanup::OnRequest, Cleanup::Retention].map(Cleanup::topic);
    let ended = sim.block_on(tiering::alongside(
        &cluster,
        &tiered,
        episodes.run(count, kinds),
    ));
    for node in cluster.nodes() {
        cluster.kill(node, CrashPolicy::Process);
    }
    ClusterOutcome {
        remote_batches: *ended.as_ref().unwrap_or(&0),
        violation: ended.err(),
        acknowledged: episodes.acknowledged(),
        crashes: episodes.crashes,
        authorization_checks: 0,
        write_through: cluster.write_through_counts.take(),
        disks: DiskCounts::default(),
        virtual_ms: sim.now().as_nanos() / 1_000_000,
    }
}

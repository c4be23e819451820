//! The command line of `ci/sim`. Every option has a default that suits a CI gate.

use super::workers::RunKind;
use clap::Parser;
use std::time::Duration;

/// Simulates a whole node: real engine, real request handlers, simulated disk, clock and network.
#[derive(Parser, Debug)]
#[command(name = "ci/sim")]
pub struct Options {
    /// Simulate a cluster of three nodes
    #[arg(long)]
    pub cluster: bool,
    /// Give nodes several data directories: add and fail devices, and move replicas between them
    #[arg(long)]
    pub disks: bool,
    /// Reassign partitions; add, drain, remove and replace nodes; fail racks; upgrade
    #[arg(long, requires = "cluster", conflicts_with = "disks")]
    pub operations: bool,
    /// Vary the durability settings; corrupt several replicas, lose disks, nodes and the quorum; apply the operator's remedies
    #[arg(long, requires = "cluster", conflicts_with_all = ["disks", "operations"])]
    pub durability: bool,
    /// Use default settings and up to hundreds of partitions, with faults that come and go or hit every node
    #[arg(long, requires = "cluster", conflicts_with_all = ["disks", "operations", "durability", "tiered"])]
    pub availability: bool,
    /// Use default settings on three nodes: push two replicas out of the ISR, and destroy the disk of the third
    #[arg(long, requires = "cluster", conflicts_with_all = ["disks", "operations", "durability", "availability", "mirroring", "tiered"])]
    pub defaults: bool,
    /// Mirror a model of another cluster, with faults on both sides, and end with a promotion or a failover
    #[arg(long, requires = "cluster", conflicts_with_all = ["disks", "operations", "durability", "availability"])]
    pub mirroring: bool,
    /// Also enable tiered storage, with an object store that delays, fails and corrupts requests
    #[arg(long, requires = "cluster")]
    pub tiered: bool,
    /// Measure the metadata, its traffic and the loss of a rack in a cluster of this size
    #[arg(long, num_args = 2, value_names = ["NODES", "PARTITIONS"], exclusive = true)]
    pub scale: Option<Vec<u32>>,
    /// Count the I/O, messages, sockets and memory of a cluster as its shards, partitions and stored bytes grow
    #[arg(long, exclusive = true)]
    pub costs: bool,
    /// Run so many days of churn, and check that memory and checkpoints level off
    #[arg(long, value_name = "DAYS", exclusive = true)]
    pub churn: Option<u32>,
    /// Maximum number of simulation runs
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub seeds: u64,
    /// Start no more runs after this time
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["replay", "plants"])]
    pub seconds_max: Option<u64>,
    /// Complete this many runs even after --seconds-max
    #[arg(long, value_name = "N", default_value_t = 0, requires = "seconds_max")]
    pub seeds_min: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    pub from: u64,
    /// Replay one run step by step; a failing run is shrunk first
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "plants"])]
    pub replay: Option<u64>,
    /// Require that each injected bug of this kind of run is detected, by its known seed or else within --seeds runs
    #[arg(id = "plants", long = "plants")]
    pub injected_bugs: bool,
    /// Replay the known seeds in ci/injected-bugs.txt: each run must fail with its bug and pass without it
    #[arg(long, conflicts_with_all = ["plants", "renew_seeds", "cluster", "disks", "replay", "seeds", "from", "seconds_max"])]
    pub known_seeds: bool,
    /// Like --plants for every seed in ci/injected-bugs.txt, and write the new seeds to that file
    #[arg(long, conflicts_with_all = ["plants", "cluster", "disks", "replay", "seconds_max"])]
    pub renew_seeds: bool,
    /// Inject this bug (see ci/injected-bugs.txt); with --plants, --known-seeds or --renew-seeds, try only this one
    #[arg(long = "plant", value_name = "NAME")]
    pub bug: Option<String>,
    /// Processes at once [default: one for each core]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Replay a failing run in full, without shrinking it
    #[arg(long, requires = "replay")]
    pub whole: bool,
    /// Run as a worker process, which reads requests from standard input
    #[arg(long, hide = true)]
    pub worker: bool,
}

impl Options {
    pub fn kind(&self) -> RunKind {
        RunKind {
            cluster: self.cluster,
            disks: self.disks,
            operations: self.operations,
            durability: self.durability,
            availability: self.availability,
            defaults: self.defaults,
            mirroring: self.mirroring,
            tiered: self.tiered,
        }
    }

    /// Whether the time is up after this many runs.
    pub fn is_time_up(&self, runs: u64, elapsed: Duration) -> bool {
        let limit = self.seconds_max.map(Duration::from_secs);
        runs >= self.seeds_min && limit.is_some_and(|limit| elapsed >= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limit_applies_only_after_the_minimum_number_of_runs() {
        let is_up = |words: &str, runs, seconds| {
            let options = Options::try_parse_from(words.split(' ')).unwrap();
            options.is_time_up(runs, Duration::from_secs(seconds))
        };
        let limited = "ci/sim --seconds-max 60 --seeds-min 500";
        assert!(!is_up(limited, 500, 59));
        assert!(!is_up(limited, 499, 6_000));
        assert!(is_up(limited, 500, 60));
        assert!(!is_up("ci/sim --seeds 50000", 49_999, 1_000_000));
    }
}

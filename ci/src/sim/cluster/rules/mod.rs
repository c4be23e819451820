//! The safety rules of a cluster, each tied to the code that enforces it and to the tests that check it.
//!
//! `table` lists the rules, and `check` compares that list with the source tree. The other modules
//! hold scripted simulation runs.

mod backpressure;
mod bootstrap;
mod busy_partitions;
mod check;
mod compacted_logs;
mod controller;
mod coordinators;
pub(super) mod copies;
mod directories;
mod discards;
pub(super) mod elections;
mod handovers;
mod identity;
mod isr;
mod leadership;
mod lost_directories;
mod metadata;
mod mirroring_table;
mod old_copies;
mod old_epochs;
mod operations_table;
mod pipelining;
mod reassignments;
mod registry;
mod repairs;
mod replication;
mod restores;
mod returning_replicas;
pub(super) mod scenario;
mod site;
mod suspect_targets;
mod table;
mod unique_ids;
mod write_caching;

use millrace_base::injected_bug::InjectedBug;

/// A rule whose violation loses or changes acknowledged records, or stops the cluster.
struct Rule {
    name: &'static str,
    statement: &'static str,
    enforced_by: &'static [Function],
    checked_by: &'static [Check],
    /// Where the code meets the rule in another way, or only in part. Empty if it does exactly what the rule says.
    deviation: &'static str,
}

/// A file, relative to the repository root, and the name of a function in it.
type Function = (&'static str, &'static str);

/// What fails if the code breaks a rule.
enum Check {
    /// A scenario or another test: its file and its name.
    Test(&'static str, &'static str),
    /// Random cluster runs, which detect this injected bug.
    Simulation(InjectedBug),
    /// An invariant of random runs, for a rule whose code must not have hooks: its file and its function.
    Invariant(&'static str, &'static str),
}

//! Deterministic simulation: runs the real engine and request handlers on the simulated runtime, with clients, crashes and faults.
//!
//! The seed determines the whole run, so a seed is enough to reproduce a failure.

pub mod capacities;
pub mod clients;
pub mod cluster;
pub mod corruption;
pub mod disks;
pub mod injected_bugs;
pub mod invariants;
pub mod model;
pub mod objects;
pub mod options;
pub mod run;
pub mod run_plan;
pub mod security;
pub mod seeds;
pub mod shrink;
#[cfg(test)]
mod source_tree;
pub mod wire;
pub mod workers;
pub mod world;
pub mod write_through;

//! Owns the simulation of a cluster: three real nodes with their request handlers, clients that follow leaders, and faults.
//! Does not know what a single node does with its disk: the histories of one node try that.
//! Invariant: whatever happens follows from the seed.

pub mod client;
mod crew;
mod faults;
pub mod history;
pub mod invariants;
pub mod nodes;
mod recovery;
mod sharing;
#[cfg(test)]
mod tests;
mod transactions;

//! Owns the tests of a whole engine on the simulator.
//! Does not know the wire. `ci/sim` runs random histories.
//! Invariant: one topic with two partitions is enough for most tests.

mod adopt;
mod adopted_groups;
mod captured_log;
mod commits;
mod compaction;
mod damage;
mod deleted;
mod disks;
mod fetch_shards;
mod fetches;
mod folders;
mod groups;
mod ingest;
mod inspect;
mod manifest;
mod node;
mod rebalances;
mod retention;
mod settings;
mod shares;
mod shortages;
mod space;
mod times;
mod transactions;
mod upgrade;

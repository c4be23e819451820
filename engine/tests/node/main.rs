//! Tests of a whole engine on the simulator, below the wire protocol. Randomized simulation runs are in `ci/src/sim`.

mod adopt;
mod adopted_groups;
mod captured_log;
mod carry_overs;
mod compaction;
mod corruption;
mod deletion;
mod disk_space;
mod disks;
mod fetch_shards;
mod fetches;
mod groups;
mod ingest;
mod inspect;
mod journal_commits;
mod manifest;
mod node;
mod partition_directories;
mod rebalances;
mod retention;
mod settings;
mod share_groups;
mod shortages;
mod timestamp_lookups;
mod transactions;
mod upgrade;

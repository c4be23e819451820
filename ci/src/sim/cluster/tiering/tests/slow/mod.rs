//! The scenarios of `ci/night`.

mod backups;
mod costs;
mod deletions;
mod incomplete_buckets;
mod leaders;
mod limits;
mod merges;
mod oracle;
mod reads;
mod rebuilds;
mod restores;
mod retention;
mod settings;
mod transactions;
mod uploads;

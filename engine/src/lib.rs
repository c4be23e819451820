//! Millrace's storage, replication and coordination: everything below the Kafka protocol layer.
//!
//! No write is acknowledged before it is durable, unless its topic allows that.

pub mod api;
mod error;
mod injected_bug;
mod meta;
pub mod offline;
pub mod records;
mod requests;
pub mod rt;
pub mod types;

mod adoption_marker;
mod checkpoint;
mod coord;
mod data_dirs;
mod journal;
mod log;
mod manifest;
mod node;
mod node_id;
mod peers;
mod replica;
mod response_memory;
mod services;
mod shard;

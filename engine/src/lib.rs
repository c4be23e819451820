//! Millrace's storage, replication and coordination: everything below the Kafka protocol layer.
//!
//! No write is acknowledged before it is durable, unless its topic allows that.

pub mod api;
mod error;
mod injected_bug;
mod meta;
pub mod offline;
mod requests;

mod adoption_marker;
mod boxed;
mod capacity;
mod checkpoint;
mod coord;
mod data_dirs;
mod journal;
mod log;
mod log_bounds;
mod manifest;
mod node;
mod node_id;
mod peers;
mod rate_limits;
mod replica;
mod response_memory;
mod services;
mod shard;
mod unreadable;

pub use millrace_records as records;
pub use millrace_rt as rt;
pub use millrace_tier as tier;
pub use millrace_types as types;

//! Millrace's storage, replication and coordination: everything below the Kafka protocol layer.
//!
//! No write is acknowledged before it is durable, unless its topic allows that.

pub mod api;
pub mod mirror;
pub mod offline;

mod adoption_marker;
mod boxed;
mod node;
mod peers;
mod replica;
mod services;
mod shard;

use millrace_base::{capacity, error, id_text, injected_bug, node_id, unreadable};
use millrace_coord as coord;
use millrace_meta as meta;
use millrace_storage::{
    checkpoint, data_dirs, journal, log, log_bounds, manifest, rate_limits, requests,
    response_memory,
};

pub use millrace_records as records;
pub use millrace_rt as rt;
pub use millrace_tier as tier;
pub use millrace_types as types;

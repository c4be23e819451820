//! Millrace's storage, replication and coordination: everything below the Kafka protocol layer.
//!
//! No write is acknowledged before it is durable, unless its topic allows that.
//!
//! # Upgrading from an early 0.1.0
//!
//! Some structs and enums have grown: add `..` to patterns, a `_` arm to a `match`, and the new fields to literals. Also:
//!
//! - A `CarryOver` in `offline::formats::Expected::carried` is replaced by `LastBlockCopy::from_entry`.
//! - Injecting a bug of `InjectedBug::RETIRED` has no effect.

pub mod api;
#[doc(hidden)]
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

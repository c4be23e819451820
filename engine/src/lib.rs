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

//! Handlers for streams groups (KIP-1071). The coordinator is in the engine.

mod convert;
mod internal_topics;
pub(crate) mod streams_group_describe;
pub(crate) mod streams_group_heartbeat;

//! Compares the wire codec with an independent implementation (the oracle).
//!
//! Random values derive from a printed seed. Set `WIRE_SEED=n` to reproduce a failure.
mod debug_tree;
mod headers;
mod messages;
mod records;
#[path = "../codec/support.rs"]
mod support;

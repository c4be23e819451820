//! Compares the wire codec with an independent implementation (the oracle), and tests it on malformed input.
//!
//! Random values derive from a printed seed. Set `WIRE_SEED=n` to reproduce a failure.
mod debug_tree;
mod headers;
mod malformed;
mod messages;
mod records;
mod rejections;
mod support;

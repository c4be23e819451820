//! Tests the wire codec on malformed input, and on values that it must reject.
//!
//! Random values derive from a printed seed. Set `WIRE_SEED=n` to reproduce a failure.
mod malformed;
mod rejections;
mod support;

//! What any program needs: text, properties, times, sizes, addresses and backoff. Depends on no other crate of Millrace.

pub mod backoff;
pub mod byte_size;
pub mod host_port;
pub mod input;
pub mod properties;
pub mod text;
pub mod time;

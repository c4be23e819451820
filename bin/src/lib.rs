//! Configuration parsing, JSON objects and the schema registry of the `millrace` command, exposed for this repository's tests. Not a stable API.

mod client_advice;
pub mod config;
pub mod failure;
pub mod host;
pub mod listener;
pub mod model;
pub mod registry;
pub mod seeds;
pub mod units;
pub mod user_input;
pub mod version;

pub use millrace_schema as schema;

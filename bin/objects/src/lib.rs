//! The object stores of tiered storage: S3, and a directory. Requests run on threads of their own, outside the simulator.

mod backend;
mod bridge;
mod credentials;
mod credentials_file;
mod credentials_role;
mod directory;
mod probe;
mod s3;
mod s3_checksum;
mod s3_error;
mod s3_fallback;
mod s3_http;
mod store;
#[cfg(test)]
mod tests;

pub use store::{Reachability, Store};

//! The client's requests that only a Millrace broker serves. They exchange types of the engine, which `millrace-client` does not depend on.

pub mod caught_up;
pub mod mirror;
pub mod operations;
pub mod status;
pub mod tier;

pub mod requests;

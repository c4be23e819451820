//! The schema registry, with Confluent's API and storage format.
//!
//! Each node replays `_schemas` into a [`State`]. A request is a function of that state, and returns a response and records. The
//! partition's leader appends those only if the log has not grown meanwhile, so no two nodes hand out the same ID.

mod access;
pub mod codec;
mod compatibility;
mod delete;
pub mod display;
mod error;
mod query;
mod records;
mod register;
mod request;
mod resolve;
mod routes;
mod settings;
mod state;
mod store;
mod subject;
pub mod validation;

pub use access::Access;
pub use error::{Code, RegistryError, Result};
pub use request::{Outcome, Request};
pub use routes::handle;
pub use settings::{compatibility_level, follow_alias};
pub use state::{State, Version};
pub use store::{Host, Store, execute};

pub const TOPIC: &str = millrace_meta::internal_topics::SCHEMAS_TOPIC;

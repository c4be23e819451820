//! The Kafka client, and the requests that only a Millrace broker serves.

pub use millrace_client::*;
#[doc(hidden)]
pub use millrace_client_manage::mirror;
pub use millrace_client_manage::{caught_up, operations, status, tier};

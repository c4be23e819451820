//! Access control metadata: users with their SCRAM credentials, ACLs and client quotas. `Debug` output never shows a credential.

pub mod acls;
pub mod change;
pub mod codes;
mod hosts;
pub mod quotas;
pub mod users;
pub mod widening;

/// The principal of an unauthenticated client.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

pub use acls::{Acl, Acls, Operation, Pattern, Requester, Resource};
pub use hosts::Hosts;
pub use quotas::{Quota, QuotaEntity, Quotas};

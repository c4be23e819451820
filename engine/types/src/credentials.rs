//! Users and their SCRAM credentials, as the metadata stores them and as both sides of an authentication use them.

pub use crate::secret::Secret;

use crate::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The hash of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramHash {
    #[serde(rename = "sha256")]
    Sha256,
    #[serde(rename = "sha512")]
    Sha512,
}

impl ScramHash {
    pub const ALL: [ScramHash; 2] = [ScramHash::Sha256, ScramHash::Sha512];

    /// The SASL mechanism name.
    pub fn mechanism(self) -> &'static str {
        match self {
            ScramHash::Sha256 => "SCRAM-SHA-256",
            ScramHash::Sha512 => "SCRAM-SHA-512",
        }
    }
}

/// A SCRAM credential as the server stores it (RFC 5802).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramKeys {
    pub iterations: u32,
    pub salt: Secret,
    pub stored_key: Secret,
    pub server_key: Secret,
}

/// A user's credentials, by hash function.
pub type Keys = BTreeMap<ScramHash, ScramKeys>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    pub keys: Keys,
    /// Bypasses ACLs, like the principals in `super.users`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superuser: bool,
    /// The node whose variables first listed this user. Set from feature level 7 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_by: Option<NodeId>,
}

/// Users by name.
pub type Users = BTreeMap<String, User>;

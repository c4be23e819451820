//! Kerberos as the SASL mechanism GSSAPI (RFC 4752), without a security layer, as in Kafka.
//!
//! The system's MIT Kerberos library is loaded on first use. Its calls read files and may contact the KDC, so they block.

mod acceptor;
mod gssapi;
mod initiator;
mod rules;

pub use acceptor::{Acceptor, ServerExchange, ServerStep};
pub use initiator::{ClientExchange, ClientIdentity, Initiator};
pub use rules::ShortNameRules;

pub const MECHANISM: &str = "GSSAPI";

/// The bit for "no security layer", and a maximum message size of zero.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Why Kerberos cannot be used, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct KerberosError {
    pub what: String,
    pub todo: &'static str,
    /// Two logins within a microsecond look like a replay, so a client should try again.
    pub is_transient: bool,
}

impl KerberosError {
    fn new(what: impl Into<String>, todo: &'static str) -> KerberosError {
        KerberosError {
            what: what.into(),
            todo,
            is_transient: false,
        }
    }

    fn during(self, action: impl std::fmt::Display) -> KerberosError {
        KerberosError {
            what: format!("{action}: {}", self.what),
            ..self
        }
    }
}

/// The library reports a keytab that it cannot read as one without the key.
fn keytab_name(path: &str) -> Result<String, KerberosError> {
    let path = path.strip_prefix("FILE:").unwrap_or(path);
    let path = path.strip_prefix("file:").unwrap_or(path);
    match std::fs::File::open(path) {
        Ok(_) => Ok(format!("FILE:{path}")),
        Err(error) => Err(KerberosError::new(
            format!("cannot read the keytab {path}: {error}"),
            "Check the path, and that this user may read the file.",
        )),
    }
}

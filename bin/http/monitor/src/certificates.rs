//! When the certificates that this process uses expire.

use super::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Stands for the node's own certificate among the listener names.
pub const INTER_NODE: &str = "inter-node";

static EXPIRY: Mutex<BTreeMap<String, i64>> = Mutex::new(BTreeMap::new());

/// Records the PEM certificate chain that a listener has begun to use.
pub fn on_loaded(listener: &str, chain: &[u8]) {
    match millrace_security::tls::earliest_expiry(chain) {
        Some(seconds) => lock(&EXPIRY).insert(listener.to_owned(), seconds),
        None => lock(&EXPIRY).remove(listener),
    };
}

/// Seconds since 1970, by listener name.
pub fn expiry() -> BTreeMap<String, i64> {
    lock(&EXPIRY).clone()
}

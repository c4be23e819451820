//! HTTP basic authentication against the cluster's users.
//!
//! Passwords are verified off the control thread and are never logged.

use crate::audit;
use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_net::audit::Outcome;
use millrace_security::scram::Claim;
use millrace_types::credentials::{ScramHash, Secret, Users};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// How long the answer to a wrong password takes.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// Hashing competes with the shards for cores.
static HASHING: Semaphore = Semaphore::const_new(1);
static FAILURES: AtomicU64 = AtomicU64::new(0);

#[derive(Clone)]
pub struct VerifiedUser {
    pub name: String,
    hash: ScramHash,
    stored_key: Secret,
}

impl VerifiedUser {
    /// False once the user was deleted or the password has changed.
    pub fn is_current(&self, users: &Users) -> bool {
        let keys = users
            .get(&self.name)
            .and_then(|user| user.keys.get(&self.hash));
        keys.is_some_and(|keys| keys.stored_key == self.stored_key)
    }
}

/// Wrong passwords since startup.
pub fn failures() -> u64 {
    FAILURES.load(Ordering::Relaxed)
}

/// `origin` is the client's address and the name of the HTTP service, for the audit log.
pub async fn verify(
    users: &Users,
    name: String,
    password: String,
    origin: (IpAddr, &'static str),
) -> Option<VerifiedUser> {
    let (claim, permit) = (Claim::new(users, &name, &[]), HASHING.acquire().await);
    // An unknown name may be a password in the wrong field.
    let user = users.get(&name).map(|_| name.clone());
    // Counted on the blocking thread, in case the client disconnects.
    let proof = tokio::task::spawn_blocking(move || {
        let (proof, _permit) = (claim.proven_by(&password), permit);
        let outcome = if proof.is_some() {
            Outcome::Authenticated
        } else {
            FAILURES.fetch_add(1, Ordering::Relaxed);
            Outcome::AuthenticationFailed
        };
        audit::authentication(outcome, &user.unwrap_or_default(), origin, "password").log();
        proof
    });
    if let Ok(Some((hash, stored_key))) = proof.await {
        return Some(VerifiedUser {
            name,
            hash,
            stored_key,
        });
    }
    tokio::time::sleep(REFUSAL_DELAY).await;
    None
}

/// The user name and password of a request.
pub fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    read(headers.get(header::AUTHORIZATION)?.as_bytes())
}

/// The name and password of a header.
pub(crate) fn read(value: &[u8]) -> Option<(String, String)> {
    let (scheme, rest) = value.split_at_checked(6)?;
    if !scheme.eq_ignore_ascii_case(b"basic ") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(rest.trim_ascii()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_string(), password.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_has_a_name_and_a_password() {
        let pair = |name: &str, password: &str| Some((name.to_string(), password.to_string()));
        assert_eq!(read(b"Basic YTpiOmM="), pair("a", "b:c"));
        assert_eq!(read(b"basic  YTo="), pair("a", ""));
        for bad in [
            "",
            "Basic",
            "Basic ",
            "Bearer YTo=",
            "Basic YQ==",
            "Basic ?",
            "Basic /w==",
        ] {
            assert_eq!(read(bad.as_bytes()), None, "{bad}");
        }
    }
}

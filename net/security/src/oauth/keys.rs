//! Parses an identity provider's public keys (JWKS, RFC 7517).
//!
//! Symmetric keys are excluded, so a public key can never be used as an HMAC secret.

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use millrace_plumbing::text::strip_bom;
use serde_json::Value;

/// Providers have a few. A token without an id may be tried with all of them.
const KEYS_MAX: usize = 100;

struct Key {
    id: Option<String>,
    /// The only one that it is for, if that is said.
    algorithm: Option<String>,
    key: DecodingKey,
}

#[derive(Default)]
pub(super) struct KeySet {
    keys: Vec<Key>,
}

impl KeySet {
    /// Reads a list. Keys of kinds that are not served are passed over, as other programs may need them.
    pub(super) fn parse(json: &[u8]) -> Result<KeySet, String> {
        let json = strip_bom(json);
        let list: Value = serde_json::from_slice(json)
            .map_err(|_| "the key set is not valid JSON".to_string())?;
        let Some(list) = list.get("keys").and_then(Value::as_array) else {
            return Err("the key set has no `keys` array".to_string());
        };
        if list.len() > KEYS_MAX {
            return Err(format!("the key set has more than {KEYS_MAX} keys"));
        }
        let keys: Vec<Key> = list.iter().filter_map(key).collect();
        if keys.is_empty() {
            Err("the key set has no RSA, ECDSA or Ed25519 signing key".to_string())
        } else {
            Ok(KeySet { keys })
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// The keys that may have signed a token.
    pub(super) fn of<'a>(
        &'a self,
        id: Option<&'a str>,
        algorithm: Algorithm,
    ) -> impl Iterator<Item = &'a DecodingKey> {
        let name = format!("{algorithm:?}");
        let fits = move |key: &&Key| {
            id.is_none_or(|id| key.id.as_deref() == Some(id))
                && key.key.family() == algorithm.family()
                && key.algorithm.as_ref().is_none_or(|only| *only == name)
        };
        self.keys.iter().filter(fits).map(|key| &key.key)
    }
}

fn key(entry: &Value) -> Option<Key> {
    let jwk: Jwk = serde_json::from_value(entry.clone()).ok()?;
    let used_for = jwk.common.public_key_use.as_ref();
    if used_for.is_some_and(|used_for| *used_for != PublicKeyUse::Signature) {
        return None;
    }
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    let algorithm = entry.get("alg").and_then(Value::as_str).map(str::to_string);
    (key.family() != AlgorithmFamily::Hmac).then_some(Key {
        id: jwk.common.key_id,
        algorithm,
        key,
    })
}

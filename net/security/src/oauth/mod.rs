//! Broker-side OAUTHBEARER: validates a client's token, and determines its principal and remaining lifetime.
//!
//! A token is accepted only if the identity provider signed it for this cluster and it is currently valid.

pub mod http;
mod jwks_refresh;
mod keys;
mod location;
pub mod message;
#[cfg(test)]
mod tests;
mod token;

pub use http::Authorities;
pub use jwks_refresh::{KeySource, ProviderKeys};
pub use location::ProviderLocation;
pub use token::TokenRules;

use millrace_rt as rt;
use std::fmt;
use std::sync::Arc;
use token::{TokenError, ValidToken};

/// Validates the tokens of a listener's clients. Clones share the keys.
#[derive(Clone)]
pub struct TokenCheck {
    rules: Arc<TokenRules>,
    keys: Arc<ProviderKeys>,
}

impl fmt::Debug for TokenCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TokenCheck").field(&self.rules).finish()
    }
}

/// Why OAUTHBEARER authentication failed.
#[derive(Debug, PartialEq, Eq)]
pub enum OAuthError {
    /// The message is malformed, or inconsistent with its token.
    Message(&'static str),
    /// The token is invalid. The client gets the error challenge of RFC 7628.
    Token(String),
}

impl TokenCheck {
    pub fn new(rules: TokenRules, keys: ProviderKeys) -> TokenCheck {
        TokenCheck {
            rules: Arc::new(rules),
            keys: Arc::new(keys),
        }
    }

    /// Checks the token of an HTTP request, on a shard. Returns its user and its remaining lifetime.
    ///
    /// # Errors
    /// Why the token is invalid.
    pub async fn check_bearer(&self, token: &str) -> Result<(String, std::time::Duration), String> {
        match self
            .check(format!("n,,\x01auth=Bearer {token}\x01\x01").as_bytes())
            .await
        {
            Ok(valid) => Ok((valid.user, valid.lifetime)),
            Err(OAuthError::Message(why)) => Err(why.to_owned()),
            Err(OAuthError::Token(why)) => Err(why),
        }
    }

    /// Checks the first message of a client. It may take seconds where the provider has a new key.
    pub async fn check(&self, bytes: &[u8]) -> Result<ValidToken, OAuthError> {
        let message = message::read(bytes).map_err(OAuthError::Message)?;
        let (found, round) = self.verify(message.token).await;
        let found = match found {
            Err(TokenError::UnknownKey(id)) if self.keys.refresh_for(&id, round).await => {
                self.verify(message.token).await.0
            }
            found => found,
        };
        let accepted = found.map_err(|why| {
            let why = match why {
                TokenError::UnknownKey(_) if self.keys.current().0.is_empty() => TokenError::NoKeys,
                why => why,
            };
            OAuthError::Token(why.to_string())
        })?;
        match message.authorization_id {
            Some(other) if other != accepted.user => Err(OAuthError::Message(
                "the authorization ID does not match the token's subject",
            )),
            _ => Ok(accepted),
        }
    }

    /// Runs off the shard's thread: verifying a signature takes 240 µs for ES384, 60 for ES256 and 25 for RS256.
    async fn verify(&self, token: &str) -> (Result<ValidToken, TokenError>, u64) {
        let (keys, round) = self.keys.current();
        let (token, rules, now_ms) = (token.to_string(), self.rules.clone(), rt::wall_ms());
        let found = rt::blocking(move || token::check(&token, &rules, &keys, now_ms)).await;
        (found, round)
    }
}

//! Owns login by OAUTHBEARER on the broker's side: whether a client's token is taken, whose it is and how long it counts.
//! Does not know connections, nor how clients get their tokens.
//! Invariant: a token counts only if a key of the provider signed it, for this cluster and for now.

pub(crate) mod http;
mod keeper;
mod keys;
pub(crate) mod message;
mod place;
#[cfg(test)]
mod tests;
mod token;

pub use http::Authorities;
pub use keeper::{KeySource, ProviderKeys};
pub use place::Place;
pub use token::TokenRules;

use millrace_engine::rt;
use std::fmt;
use std::sync::Arc;
use token::{Accepted, NotTaken};

/// What the tokens of a listener's clients are checked with. Clones share the keys.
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

/// Why somebody does not come in.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The message is not one of OAUTHBEARER, or contradicts itself.
    Message(&'static str),
    /// The token does not count. Clients are told so in a form of its own.
    Token(String),
}

impl TokenCheck {
    pub fn new(rules: TokenRules, keys: ProviderKeys) -> TokenCheck {
        TokenCheck {
            rules: Arc::new(rules),
            keys: Arc::new(keys),
        }
    }

    /// Checks the first message of a client. It may take seconds where the provider has a new key.
    pub(crate) async fn check(&self, bytes: &[u8]) -> Result<Accepted, Refused> {
        let message = message::read(bytes).map_err(Refused::Message)?;
        let (found, round) = self.verify(message.token).await;
        let found = match found {
            Err(NotTaken::UnknownKey(id)) if self.keys.renewed_for(&id, round).await => {
                self.verify(message.token).await.0
            }
            found => found,
        };
        let accepted = found.map_err(|why| {
            let why = match why {
                NotTaken::UnknownKey(_) if self.keys.current().0.is_empty() => NotTaken::NoKeys,
                why => why,
            };
            Refused::Token(why.to_string())
        })?;
        match message.acts_as {
            Some(other) if other != accepted.user => Err(Refused::Message(
                "the authorization ID does not match the token's subject",
            )),
            _ => Ok(accepted),
        }
    }

    /// Beside the shard: a signature by ES384 takes 240 µs to check, by ES256 60, by RS256 25.
    async fn verify(&self, token: &str) -> (Result<Accepted, NotTaken>, u64) {
        let (keys, round) = self.keys.current();
        let (token, rules, now_ms) = (token.to_string(), self.rules.clone(), rt::wall_ms());
        let found = rt::blocking(move || token::check(&token, &rules, &keys, now_ms)).await;
        (found, round)
    }
}

//! Obtains the client's OAUTHBEARER token from a file or a token endpoint. Errors never contain a secret or a token.

use super::{ActionableError, read_file};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_plumbing::text::decode;
use millrace_security::oauth::{Authorities, ProviderLocation, http};
use serde_json::Value;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Percentage of a token's lifetime during which new connections reuse it. Sessions are renewed later than that.
const REUSE_PERCENT: u32 = 80;
/// How much of a provider's own words is shown.
const SHOWN_CHARS_MAX: usize = 200;

/// The parameters of an OAuth client credentials grant.
pub(super) struct ClientCredentials {
    pub(super) client_id: String,
    pub(super) client_secret: String,
    pub(super) scope: Option<String>,
    /// Whether to URL-encode the ID and secret. The standard requires that, but few providers expect it.
    pub(super) is_encoded: bool,
}

pub(super) struct TokenSource {
    location: ProviderLocation,
    authorities: Authorities,
    /// None where the token is in a file.
    grant: Option<ClientCredentials>,
    /// The last token, and until when it is used.
    last: Mutex<Option<(String, Instant)>>,
}

impl TokenSource {
    pub(super) fn new(
        at: ProviderLocation,
        authorities: Authorities,
        grant: Option<ClientCredentials>,
    ) -> TokenSource {
        TokenSource {
            location: at,
            authorities,
            grant,
            last: Mutex::new(None),
        }
    }

    /// The owner of the tokens, for messages.
    pub(super) fn owner(&self) -> String {
        match &self.grant {
            Some(grant) => grant.client_id.clone(),
            None => format!("the token in {}", self.location),
        }
    }

    pub(super) fn token(&self) -> Result<String, ActionableError> {
        let (url, grant) = match (&self.location, &self.grant) {
            (ProviderLocation::Web(url), Some(grant)) => (url, grant),
            (ProviderLocation::File(path), _) => {
                let text = decode(&read_file(path)?).map_err(|why| {
                    ActionableError::new(
                        format!("{}: {why}", self.location),
                        "The file must contain only the token.",
                    )
                })?;
                let token = text.trim();
                return if is_token(token) {
                    Ok(token.to_string())
                } else {
                    Err(ActionableError::new(
                        format!("{} does not contain a token", self.location),
                        "The file must contain only the token: three parts separated by dots.",
                    ))
                };
            }
            (ProviderLocation::Web(_), None) => {
                unreachable!("settings name a client for every address")
            }
        };
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((token, _)) = last.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let (token, lasts) = request_token(url, &self.authorities, grant).map_err(|why| {
            ActionableError::new(
                format!("cannot obtain a token from {}: {why}", self.location),
                "Check sasl.oauthbearer.token.endpoint.url, and the client ID, secret and scope.",
            )
        })?;
        let until = Instant::now().checked_add(lasts / 100 * REUSE_PERCENT);
        *last = until.map(|until| (token.clone(), until));
        Ok(token)
    }
}

/// Whether a text has the form of a token, so that it can be sent.
fn is_token(text: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b"-._~+/=".contains(&b);
    !text.is_empty() && text.bytes().all(fits)
}

fn request_token(
    url: &str,
    authorities: &Authorities,
    grant: &ClientCredentials,
) -> Result<(String, Duration), String> {
    let part = |text: &str| {
        if grant.is_encoded {
            encode(text)
        } else {
            text.to_string()
        }
    };
    let pair = format!("{}:{}", part(&grant.client_id), part(&grant.client_secret));
    let authorization = format!("Basic {}", STANDARD.encode(pair));
    let mut form = "grant_type=client_credentials".to_string();
    if let Some(scope) = &grant.scope {
        form += &format!("&scope={}", encode(scope));
    }
    let answer = http::post(url, authorities, &authorization, &form)?;
    let said: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let text = |name: &str| said.get(name).and_then(Value::as_str);
    if answer.status != 200 {
        let words = [text("error"), text("error_description")];
        let words: Vec<&str> = words.into_iter().flatten().collect();
        let shown: String = words
            .join(": ")
            .escape_debug()
            .take(SHOWN_CHARS_MAX)
            .collect();
        return Err(format!("HTTP status {} {shown}", answer.status.as_u16())
            .trim_end()
            .into());
    }
    let token = text("access_token")
        .or(text("id_token"))
        .filter(|token| is_token(token));
    let token = token.ok_or("the response has no access_token")?;
    // Without it, every connection gets its own.
    let seconds = said.get("expires_in").and_then(Value::as_u64).unwrap_or(0);
    Ok((
        token.to_string(),
        Duration::from_secs(seconds.min(u64::from(u32::MAX))),
    ))
}

/// As forms have it.
fn encode(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

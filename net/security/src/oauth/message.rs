//! Encodes and decodes OAUTHBEARER messages (RFC 7628). A valid initial response has exactly one token.

/// The broker's error challenge for an invalid token.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
/// The client's acknowledgement of the error challenge, after which the broker fails the authentication.
pub const ERROR_ACK: &[u8] = &[1];

const SEPARATOR: char = '\u{1}';

/// The client's initial response. SASL extensions are ignored.
#[derive(Debug, PartialEq, Eq)]
pub struct InitialResponse<'a> {
    pub token: &'a str,
    /// The user that the client requests to act as.
    pub authorization_id: Option<String>,
}

pub fn write(token: &str) -> Vec<u8> {
    format!("n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}{SEPARATOR}").into_bytes()
}

pub fn read(bytes: &[u8]) -> Result<InitialResponse<'_>, &'static str> {
    const MALFORMED: &str = "malformed OAUTHBEARER message";
    let text = std::str::from_utf8(bytes).map_err(|_| MALFORMED)?;
    let (header, rest) = text.split_once(SEPARATOR).ok_or(MALFORMED)?;
    let header = header.strip_prefix("n,").ok_or(MALFORMED)?;
    let header = header.strip_suffix(',').ok_or(MALFORMED)?;
    let acts_as = match header.strip_prefix("a=") {
        Some(name) => Some(name.replace("=2C", ",").replace("=3D", "=")),
        None if header.is_empty() => None,
        None => return Err(MALFORMED),
    };
    let pairs = rest.strip_suffix(SEPARATOR).ok_or(MALFORMED)?;
    let pairs = pairs.strip_suffix(SEPARATOR).ok_or(MALFORMED)?;
    let mut auth = None;
    for pair in pairs.split(SEPARATOR) {
        match pair.split_once('=').ok_or(MALFORMED)? {
            ("auth", value) if auth.is_none() => auth = Some(value),
            ("auth", _) => return Err("the message has two tokens"),
            (name, _) if !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphabetic()) => {}
            _ => return Err(MALFORMED),
        }
    }
    let (scheme, token) = auth
        .and_then(|auth| auth.split_once(' '))
        .ok_or(MALFORMED)?;
    let token = token.trim_start_matches(' ');
    if !scheme.eq_ignore_ascii_case("bearer") || token.is_empty() {
        return Err("the message has no bearer token");
    }
    Ok(InitialResponse {
        token,
        authorization_id: acts_as,
    })
}

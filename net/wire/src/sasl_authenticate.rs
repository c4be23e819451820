//! The SaslAuthenticate request (key 36) and its response, versions 0 to 2.
//! `Debug` hides the SASL tokens.
use super::schema::wire_struct;
use super::values::{Hidden, Str};

wire_struct! {
    /// The next token of a client that logs in.
    pub struct SaslAuthenticateRequest, versions 0..=2, flexible 2 {
        auth_bytes: Hidden => 0..;
    }
}

wire_struct! {
    /// The answer of the mechanism, and how long a client stays logged in; 0 for ever.
    pub struct SaslAuthenticateResponse, versions 0..=2, flexible 2 {
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        auth_bytes: Hidden => 0..;
        session_lifetime_ms: i64 => 1.. else drop;
    }
}

//! The CreateDelegationToken request (key 38) and its response, versions 1 to 3.
use super::schema::wire_struct;
use super::values::{Hidden, Str};

wire_struct! {
    /// Requests a token. Without an owner, it is for the sender.
    pub struct CreateDelegationTokenRequest, versions 1..=3, flexible 2 {
        owner_principal_type: Option<Str> => 3.. = Some(Str::default());
        owner_principal_name: Option<Str> => 3.. = Some(Str::default());
        renewers: Vec<CreatableRenewer> => 1..;
        max_lifetime_ms: i64 => 1..;
    }
}

wire_struct! {
    /// A principal that may renew the token.
    pub struct CreatableRenewer, versions 1..=3, flexible 2 {
        principal_type: Str => 1..;
        principal_name: Str => 1..;
    }
}

wire_struct! {
    /// The token, its owner and its requester.
    pub struct CreateDelegationTokenResponse, versions 1..=3, flexible 2 {
        error_code: i16 => 1..;
        principal_type: Str => 1..;
        principal_name: Str => 1..;
        token_requester_principal_type: Str => 3.. else drop;
        token_requester_principal_name: Str => 3.. else drop;
        issue_timestamp_ms: i64 => 1..;
        expiry_timestamp_ms: i64 => 1..;
        max_timestamp_ms: i64 => 1..;
        token_id: Str => 1..;
        hmac: Hidden => 1..;
        throttle_time_ms: i32 => 1..;
    }
}

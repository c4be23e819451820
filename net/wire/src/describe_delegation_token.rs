//! The DescribeDelegationToken request (key 41) and its response, versions 1 to 3.
use super::schema::wire_struct;
use super::values::{Hidden, Str};

wire_struct! {
    /// Requests the tokens of some owners, or with null of all.
    pub struct DescribeDelegationTokenRequest, versions 1..=3, flexible 2 {
        owners: Option<Vec<TokenOwner>> => 1..;
    }
}

wire_struct! {
    /// A principal that owns tokens.
    pub struct TokenOwner, versions 1..=3, flexible 2 {
        principal_type: Str => 1..;
        principal_name: Str => 1..;
    }
}

wire_struct! {
    /// The matching tokens.
    pub struct DescribeDelegationTokenResponse, versions 1..=3, flexible 2 {
        error_code: i16 => 1..;
        tokens: Vec<DescribedToken> => 1..;
        throttle_time_ms: i32 => 1..;
    }
}

wire_struct! {
    /// One token.
    pub struct DescribedToken, versions 1..=3, flexible 2 {
        principal_type: Str => 1..;
        principal_name: Str => 1..;
        token_requester_principal_type: Str => 3.. else drop;
        token_requester_principal_name: Str => 3.. else drop;
        issue_timestamp: i64 => 1..;
        expiry_timestamp: i64 => 1..;
        max_timestamp: i64 => 1..;
        token_id: Str => 1..;
        hmac: Hidden => 1..;
        renewers: Vec<TokenRenewer> => 1..;
    }
}

wire_struct! {
    /// A principal that may renew a token.
    pub struct TokenRenewer, versions 1..=3, flexible 2 {
        principal_type: Str => 1..;
        principal_name: Str => 1..;
    }
}

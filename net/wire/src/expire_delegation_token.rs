//! The ExpireDelegationToken request (key 40) and its response, versions 1 to 2.
use super::schema::wire_struct;
use super::values::Hidden;

wire_struct! {
    /// Shortens the lifetime of a token.
    pub struct ExpireDelegationTokenRequest, versions 1..=2, flexible 2 {
        hmac: Hidden => 1..;
        expiry_time_period_ms: i64 => 1..;
    }
}

wire_struct! {
    /// The token's new expiry time.
    pub struct ExpireDelegationTokenResponse, versions 1..=2, flexible 2 {
        error_code: i16 => 1..;
        expiry_timestamp_ms: i64 => 1..;
        throttle_time_ms: i32 => 1..;
    }
}

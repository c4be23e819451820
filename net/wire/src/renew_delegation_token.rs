//! The RenewDelegationToken request (key 39) and its response, versions 1 to 2.
use super::schema::wire_struct;
use super::values::Hidden;

wire_struct! {
    /// Extends the lifetime of a token.
    pub struct RenewDelegationTokenRequest, versions 1..=2, flexible 2 {
        hmac: Hidden => 1..;
        renew_period_ms: i64 => 1..;
    }
}

wire_struct! {
    /// The token's new expiry time.
    pub struct RenewDelegationTokenResponse, versions 1..=2, flexible 2 {
        error_code: i16 => 1..;
        expiry_timestamp_ms: i64 => 1..;
        throttle_time_ms: i32 => 1..;
    }
}

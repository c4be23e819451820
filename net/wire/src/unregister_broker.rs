//! The UnregisterBroker request (key 64) and its response, version 0.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Removes a broker that is gone for good.
    pub struct UnregisterBrokerRequest, versions 0..=0, flexible 0 {
        broker_id: i32 => 0..;
    }
}

wire_struct! {
    /// Whether the broker was removed.
    pub struct UnregisterBrokerResponse, versions 0..=0, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

//! The Heartbeat request (key 12) and its response, versions 0 to 4.
//! An instance ID identifies the member, so it fails to encode in versions without the field.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Signals that a member is alive.
    pub struct HeartbeatRequest, versions 0..=4, flexible 4 {
        group_id: Str => 0..;
        generation_id: i32 => 0..;
        member_id: Str => 0..;
        group_instance_id: Option<Str> => 3..;
    }
}

wire_struct! {
    /// Whether the member is still part of the group.
    pub struct HeartbeatResponse, versions 0..=4, flexible 4 {
        throttle_time_ms: i32 => 1.. else drop;
        error_code: i16 => 0..;
    }
}

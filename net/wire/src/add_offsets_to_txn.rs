//! The AddOffsetsToTxn request (key 25) and its response, versions 0 to 4.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Announces that a transaction will commit offsets of a group.
    pub struct AddOffsetsToTxnRequest, versions 0..=4, flexible 3 {
        transactional_id: Str => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        group_id: Str => 0..;
    }
}

wire_struct! {
    /// Whether it may.
    pub struct AddOffsetsToTxnResponse, versions 0..=4, flexible 3 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
    }
}

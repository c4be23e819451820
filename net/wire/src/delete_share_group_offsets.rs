//! The DeleteShareGroupOffsets request (key 92) and its response, version 0.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Deletes the offsets of a share group, by topic.
    pub struct DeleteShareGroupOffsetsRequest, versions 0..=0, flexible 0 {
        group_id: Str => 0..;
        topics: Vec<DeleteShareOffsetsTopic> => 0..;
    }
}

wire_struct! {
    /// One topic.
    pub struct DeleteShareOffsetsTopic, versions 0..=0, flexible 0 {
        topic_name: Str => 0..;
    }
}

wire_struct! {
    /// The result of each topic.
    pub struct DeleteShareGroupOffsetsResponse, versions 0..=0, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        responses: Vec<DeletedShareOffsetsTopic> => 0..;
    }
}

wire_struct! {
    /// One topic.
    pub struct DeletedShareOffsetsTopic, versions 0..=0, flexible 0 {
        topic_name: Str => 0..;
        topic_id: Uuid => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

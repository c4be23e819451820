//! The DeleteTopics request (key 20) and its response, versions 1 to 6.
//! The topic names of versions up to 5 and the names or IDs of version 6 are separate fields.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Topics to delete.
    pub struct DeleteTopicsRequest, versions 1..=6, flexible 4 {
        /// By name or id, from version 6 on.
        topics: Vec<DeleteTopicState> => 6..;
        /// By name, up to version 5.
        topic_names: Vec<Str> => 1..=5 else drop;
        timeout_ms: i32 => 1..;
    }
}

wire_struct! {
    /// A topic to delete: by name, or by id if the name is null.
    pub struct DeleteTopicState, versions 1..=6, flexible 4 {
        name: Option<Str> => 6..;
        topic_id: Uuid => 6..;
    }
}

wire_struct! {
    /// The result of each topic.
    pub struct DeleteTopicsResponse, versions 1..=6, flexible 4 {
        throttle_time_ms: i32 => 1..;
        responses: Vec<DeletableTopicResult> => 1..;
    }
}

wire_struct! {
    /// The result of one topic.
    pub struct DeletableTopicResult, versions 1..=6, flexible 4 {
        /// Null only for an unknown id.
        name: Option<Str> => 1.. null 6..;
        topic_id: Uuid => 6.. else drop;
        error_code: i16 => 1..;
        error_message: Option<Str> => 5.. else drop;
    }
}

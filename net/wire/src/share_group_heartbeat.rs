//! The ShareGroupHeartbeat request (key 76) and its response, version 1.
//! An unchanged assignment is null, which differs from empty.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// A member of a share group joins (epoch 0), stays, or leaves (-1).
    pub struct ShareGroupHeartbeatRequest, versions 1..=1, flexible 0 {
        group_id: Str => 1..;
        member_id: Str => 1..;
        member_epoch: i32 => 1..;
        /// Null if it did not change.
        rack_id: Option<Str> => 1..;
        /// Null if it did not change.
        subscribed_topic_names: Option<Vec<Str>> => 1..;
    }
}

wire_struct! {
    /// The member's epoch and assignment.
    pub struct ShareGroupHeartbeatResponse, versions 1..=1, flexible 0 {
        throttle_time_ms: i32 => 1..;
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        member_id: Option<Str> => 1..;
        member_epoch: i32 => 1..;
        heartbeat_interval_ms: i32 => 1..;
        /// Null if it did not change.
        assignment: Option<ShareAssignment> => 1..;
    }
}

wire_struct! {
    /// The partitions of a member.
    pub struct ShareAssignment, versions 1..=1, flexible 0 {
        topic_partitions: Vec<ShareTopicPartitions> => 1..;
    }
}

wire_struct! {
    /// The partitions of one topic.
    pub struct ShareTopicPartitions, versions 1..=1, flexible 0 {
        topic_id: Uuid => 1..;
        partitions: Vec<i32> => 1..;
    }
}

//! The ConsumerGroupHeartbeat request (key 68) and its response, versions 0 and 1.
//! An unchanged field is null, which differs from empty.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// A member joins a group, stays in it or leaves it.
    pub struct ConsumerGroupHeartbeatRequest, versions 0..=1, flexible 0 {
        group_id: Str => 0..;
        member_id: Str => 0..;
        /// 0 joins, -1 leaves, -2 leaves but will return soon.
        member_epoch: i32 => 0..;
        instance_id: Option<Str> => 0..;
        rack_id: Option<Str> => 0..;
        /// In milliseconds; -1 if it did not change.
        rebalance_timeout_ms: i32 => 0.. = -1;
        subscribed_topic_names: Option<Vec<Str>> => 0..;
        subscribed_topic_regex: Option<Str> => 1..;
        server_assignor: Option<Str> => 0..;
        /// The member's current partitions.
        topic_partitions: Option<Vec<TopicPartitions>> => 0..;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct TopicPartitions, versions 0..=1, flexible 0 {
        topic_id: Uuid => 0..;
        partitions: Vec<i32> => 0..;
    }
}

wire_struct! {
    /// The member's epoch and its target assignment.
    pub struct ConsumerGroupHeartbeatResponse, versions 0..=1, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        member_id: Option<Str> => 0..;
        member_epoch: i32 => 0..;
        heartbeat_interval_ms: i32 => 0..;
        /// Null if it did not change.
        assignment: Option<Assignment> => 0..;
    }
}

wire_struct! {
    /// The target assignment of a member.
    pub struct Assignment, versions 0..=1, flexible 0 {
        topic_partitions: Vec<TopicPartitions> => 0..;
    }
}

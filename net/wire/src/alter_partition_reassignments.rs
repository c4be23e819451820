//! The AlterPartitionReassignments request (key 45) and its response, versions 0 to 1.
//! Null replicas cancel a reassignment, whereas an empty list is invalid.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Moves partitions to other brokers.
    pub struct AlterPartitionReassignmentsRequest, versions 0..=1, flexible 0 {
        timeout_ms: i32 => 0.. = 60_000;
        allow_replication_factor_change: bool => 1.. = true;
        topics: Vec<ReassignableTopic> => 0..;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct ReassignableTopic, versions 0..=1, flexible 0 {
        name: Str => 0..;
        partitions: Vec<ReassignablePartition> => 0..;
    }
}

wire_struct! {
    /// The new replicas of one partition.
    pub struct ReassignablePartition, versions 0..=1, flexible 0 {
        partition_index: i32 => 0..;
        /// Broker ids, the preferred leader first.
        replicas: Option<Vec<i32>> => 0..;
    }
}

wire_struct! {
    /// The result of each reassignment.
    pub struct AlterPartitionReassignmentsResponse, versions 0..=1, flexible 0 {
        throttle_time_ms: i32 => 0..;
        allow_replication_factor_change: bool => 1.. else drop = true;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        responses: Vec<ReassignableTopicResponse> => 0..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct ReassignableTopicResponse, versions 0..=1, flexible 0 {
        name: Str => 0..;
        partitions: Vec<ReassignablePartitionResponse> => 0..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct ReassignablePartitionResponse, versions 0..=1, flexible 0 {
        partition_index: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

//! The ElectLeaders request (key 43) and its response, versions 0 to 2.
//! Version 0 has no election type and implies a preferred election (type 0).
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests elections of partition leaders.
    pub struct ElectLeadersRequest, versions 0..=2, flexible 2 {
        election_type: i8 => 1..;
        /// Null for all partitions.
        topic_partitions: Option<Vec<TopicPartitions>> => 0..;
        timeout_ms: i32 => 0.. = 60_000;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct TopicPartitions, versions 0..=2, flexible 2 {
        topic: Str => 0..;
        partitions: Vec<i32> => 0..;
    }
}

wire_struct! {
    /// The result of each election.
    pub struct ElectLeadersResponse, versions 0..=2, flexible 2 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 1.. else drop;
        replica_election_results: Vec<ReplicaElectionResult> => 0..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct ReplicaElectionResult, versions 0..=2, flexible 2 {
        topic: Str => 0..;
        partition_result: Vec<PartitionResult> => 0..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct PartitionResult, versions 0..=2, flexible 2 {
        partition_id: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

//! The CreatePartitions request (key 37) and its response, versions 0 to 3.
//! With a null assignment, the broker chooses the replicas.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Topics that get more partitions.
    pub struct CreatePartitionsRequest, versions 0..=3, flexible 2 {
        topics: Vec<CreatePartitionsTopic> => 0..;
        timeout_ms: i32 => 0..;
        validate_only: bool => 0..;
    }
}

wire_struct! {
    /// A topic that gets more partitions.
    pub struct CreatePartitionsTopic, versions 0..=3, flexible 2 {
        name: Str => 0..;
        /// The new number of partitions, including the existing ones.
        count: i32 => 0..;
        /// One for each new partition; null if the broker chooses.
        assignments: Option<Vec<CreatePartitionsAssignment>> => 0..;
    }
}

wire_struct! {
    /// The brokers of one new partition, the preferred leader first.
    pub struct CreatePartitionsAssignment, versions 0..=3, flexible 2 {
        broker_ids: Vec<i32> => 0..;
    }
}

wire_struct! {
    /// The result of each topic.
    pub struct CreatePartitionsResponse, versions 0..=3, flexible 2 {
        throttle_time_ms: i32 => 0..;
        results: Vec<CreatePartitionsTopicResult> => 0..;
    }
}

wire_struct! {
    /// The result of one topic.
    pub struct CreatePartitionsTopicResult, versions 0..=3, flexible 2 {
        name: Str => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

//! The OffsetDelete request (key 47) and its response, version 0.
//! Unlike other APIs of its age, it has no flexible version.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Deletes committed offsets of a group.
    pub struct OffsetDeleteRequest, versions 0..=0, flexible 1 {
        group_id: Str => 0..;
        topics: Vec<OffsetDeleteRequestTopic> => 0..;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct OffsetDeleteRequestTopic, versions 0..=0, flexible 1 {
        name: Str => 0..;
        partitions: Vec<OffsetDeleteRequestPartition> => 0..;
    }
}

wire_struct! {
    /// One partition.
    pub struct OffsetDeleteRequestPartition, versions 0..=0, flexible 1 {
        partition_index: i32 => 0..;
    }
}

wire_struct! {
    /// The result of each offset.
    pub struct OffsetDeleteResponse, versions 0..=0, flexible 1 {
        /// An error of the whole group; there are no topics then.
        error_code: i16 => 0..;
        throttle_time_ms: i32 => 0..;
        topics: Vec<OffsetDeleteResponseTopic> => 0..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct OffsetDeleteResponseTopic, versions 0..=0, flexible 1 {
        name: Str => 0..;
        partitions: Vec<OffsetDeleteResponsePartition> => 0..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct OffsetDeleteResponsePartition, versions 0..=0, flexible 1 {
        partition_index: i32 => 0..;
        error_code: i16 => 0..;
    }
}

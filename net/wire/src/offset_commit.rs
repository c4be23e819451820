//! The OffsetCommit request (key 8) and its response, versions 2 to 10.
//! Topics are identified by name up to version 9, and by ID from version 10 on.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Stores how far a group has read.
    pub struct OffsetCommitRequest, versions 2..=10, flexible 8 {
        group_id: Str => 2..;
        /// -1 for a consumer that is no member of the group; an epoch if the group uses the consumer protocol
        /// (KIP-848).
        generation_id_or_member_epoch: i32 => 2.. = -1;
        member_id: Str => 2..;
        group_instance_id: Option<Str> => 7..;
        /// -1 for the broker's default.
        retention_time_ms: i64 => 2..=4 else drop = -1;
        topics: Vec<OffsetCommitRequestTopic> => 2..;
    }
}

wire_struct! {
    /// Offsets in one topic.
    pub struct OffsetCommitRequestTopic, versions 2..=10, flexible 8 {
        name: Str => 2..=9 else drop;
        topic_id: Uuid => 10.. else drop;
        partitions: Vec<OffsetCommitRequestPartition> => 2..;
    }
}

wire_struct! {
    /// The offset of the next record to read in one partition.
    pub struct OffsetCommitRequestPartition, versions 2..=10, flexible 8 {
        partition_index: i32 => 2..;
        committed_offset: i64 => 2..;
        /// The epoch of the last record read; -1 if unknown.
        committed_leader_epoch: i32 => 6.. else drop = -1;
        /// Free text of the client.
        committed_metadata: Option<Str> => 2..;
    }
}

wire_struct! {
    /// The result of each offset.
    pub struct OffsetCommitResponse, versions 2..=10, flexible 8 {
        throttle_time_ms: i32 => 3.. else drop;
        topics: Vec<OffsetCommitResponseTopic> => 2..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct OffsetCommitResponseTopic, versions 2..=10, flexible 8 {
        name: Str => 2..=9 else drop;
        topic_id: Uuid => 10.. else drop;
        partitions: Vec<OffsetCommitResponsePartition> => 2..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct OffsetCommitResponsePartition, versions 2..=10, flexible 8 {
        partition_index: i32 => 2..;
        error_code: i16 => 2..;
    }
}

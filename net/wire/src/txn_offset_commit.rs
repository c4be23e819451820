//! The TxnOffsetCommit request (key 28) and its response, versions 0 to 6.
//! The request has the group membership from version 3 on, and identifies topics by ID from version 6 on.
use super::schema::wire_struct;
use super::values::Str;
use uuid::Uuid;

wire_struct! {
    /// Stores how far a group has read, once its transaction commits.
    pub struct TxnOffsetCommitRequest, versions 0..=6, flexible 3 {
        transactional_id: Str => 0..;
        group_id: Str => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        generation_id: i32 => 3.. = -1;
        member_id: Str => 3..;
        group_instance_id: Option<Str> => 3..;
        topics: Vec<TxnOffsetCommitRequestTopic> => 0..;
    }
}

wire_struct! {
    /// Offsets in one topic.
    pub struct TxnOffsetCommitRequestTopic, versions 0..=6, flexible 3 {
        name: Str => 0..=5 else drop;
        topic_id: Uuid => 6.. else drop;
        partitions: Vec<TxnOffsetCommitRequestPartition> => 0..;
    }
}

wire_struct! {
    /// The offset of the next record to read in one partition.
    pub struct TxnOffsetCommitRequestPartition, versions 0..=6, flexible 3 {
        partition_index: i32 => 0..;
        committed_offset: i64 => 0..;
        /// The epoch of the last record read; -1 if unknown.
        committed_leader_epoch: i32 => 2.. else drop = -1;
        /// Free text of the client.
        committed_metadata: Option<Str> => 0..;
    }
}

wire_struct! {
    /// The result of each offset.
    pub struct TxnOffsetCommitResponse, versions 0..=6, flexible 3 {
        throttle_time_ms: i32 => 0..;
        topics: Vec<TxnOffsetCommitResponseTopic> => 0..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct TxnOffsetCommitResponseTopic, versions 0..=6, flexible 3 {
        name: Str => 0..=5 else drop;
        topic_id: Uuid => 6.. else drop;
        partitions: Vec<TxnOffsetCommitResponsePartition> => 0..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct TxnOffsetCommitResponsePartition, versions 0..=6, flexible 3 {
        partition_index: i32 => 0..;
        error_code: i16 => 0..;
    }
}

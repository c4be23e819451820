//! The OffsetFetch request (key 9) and its response, versions 1 to 10.
//! Versions up to 7 carry one group, and later ones a batch. A response of the wrong shape fails to encode.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the committed offsets of groups.
    pub struct OffsetFetchRequest, versions 1..=10, flexible 6 {
        /// The one group, up to version 7.
        group_id: Str => 1..=7;
        /// The topics of that group; null for all.
        topics: Option<Vec<OffsetFetchRequestTopic>> => 1..=7 null 2..;
        /// Many groups, from version 8 on.
        groups: Vec<OffsetFetchRequestGroup> => 8..;
        /// Whether to refuse offsets that an open transaction may still change.
        require_stable: bool => 7..;
    }
}

wire_struct! {
    /// The requested offsets of one group.
    pub struct OffsetFetchRequestGroup, versions 1..=10, flexible 6 {
        group_id: Str => 8..;
        /// Only for groups of the consumer protocol (KIP-848).
        member_id: Option<Str> => 9.. else drop;
        member_epoch: i32 => 9.. else drop = -1;
        /// Null for all.
        topics: Option<Vec<OffsetFetchRequestTopic>> => 8..;
    }
}

wire_struct! {
    /// Partitions of one topic, by name or, from version 10 on, by id.
    pub struct OffsetFetchRequestTopic, versions 1..=10, flexible 6 {
        name: Str => 1..=9 else drop;
        topic_id: Uuid => 10.. else drop;
        partition_indexes: Vec<i32> => 1..;
    }
}

wire_struct! {
    /// The committed offsets of groups, or of the only one up to version 7.
    pub struct OffsetFetchResponse, versions 1..=10, flexible 6 {
        throttle_time_ms: i32 => 3.. else drop;
        topics: Vec<OffsetFetchResponseTopic> => 1..=7;
        /// An error of the whole group; version 1 has it in each partition.
        error_code: i16 => 2..=7;
        groups: Vec<OffsetFetchResponseGroup> => 8..;
    }
}

wire_struct! {
    /// The committed offsets of one group.
    pub struct OffsetFetchResponseGroup, versions 1..=10, flexible 6 {
        group_id: Str => 8..;
        topics: Vec<OffsetFetchResponseTopic> => 8..;
        error_code: i16 => 8..;
    }
}

wire_struct! {
    /// The committed offsets of one topic.
    pub struct OffsetFetchResponseTopic, versions 1..=10, flexible 6 {
        name: Str => 1..=9 else drop;
        topic_id: Uuid => 10.. else drop;
        partitions: Vec<OffsetFetchResponsePartition> => 1..;
    }
}

wire_struct! {
    /// The committed offset of one partition; -1 if there is none.
    pub struct OffsetFetchResponsePartition, versions 1..=10, flexible 6 {
        partition_index: i32 => 1..;
        committed_offset: i64 => 1..;
        committed_leader_epoch: i32 => 5.. else drop = -1;
        metadata: Option<Str> => 1..;
        error_code: i16 => 1..;
    }
}

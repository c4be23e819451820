//! The ShareFetch request (key 78) and its response, versions 1 and 2.
//! Each partition has separate errors for the fetch and the acknowledgements.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::{Records, Str};

wire_struct! {
    /// Requests records of a share session, and acknowledges earlier ones.
    pub struct ShareFetchRequest, versions 1..=2, flexible 0 {
        group_id: Option<Str> => 1..;
        member_id: Option<Str> => 1..;
        /// 0 opens a session, -1 closes it.
        share_session_epoch: i32 => 1..;
        max_wait_ms: i32 => 1..;
        min_bytes: i32 => 1..;
        max_bytes: i32 => 1.. = i32::MAX;
        max_records: i32 => 1..;
        /// The preferred number of records in a batch of acquired records.
        batch_size: i32 => 1..;
        /// 0 for whole batches, even beyond `max_records`; 1 for no more than that.
        share_acquire_mode: i8 => 2.. else drop;
        /// Some acknowledgements only renew a lock; then nothing is fetched.
        is_renew_ack: bool => 2.. ;
        topics: Vec<ShareFetchTopic> => 1..;
        /// Partitions to remove from the session.
        forgotten_topics_data: Vec<ShareForgottenTopic> => 1..;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct ShareFetchTopic, versions 1..=2, flexible 0 {
        topic_id: Uuid => 1..;
        partitions: Vec<ShareFetchPartition> => 1..;
    }
}

wire_struct! {
    /// A partition to add to the session, with acknowledgements.
    pub struct ShareFetchPartition, versions 1..=2, flexible 0 {
        partition_index: i32 => 1..;
        acknowledgement_batches: Vec<AcknowledgementBatch> => 1..;
    }
}

wire_struct! {
    /// Acknowledges consecutive records: with one type for all, or with one for each offset.
    pub struct AcknowledgementBatch, versions 1..=2, flexible 0 {
        first_offset: i64 => 1..;
        last_offset: i64 => 1..;
        /// 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
        acknowledge_types: Vec<i8> => 1..;
    }
}

wire_struct! {
    /// Partitions of one topic to remove from the session.
    pub struct ShareForgottenTopic, versions 1..=2, flexible 0 {
        topic_id: Uuid => 1..;
        partitions: Vec<i32> => 1..;
    }
}

wire_struct! {
    /// Records of many partitions, and which of them the member acquired.
    pub struct ShareFetchResponse, versions 1..=2, flexible 0 {
        throttle_time_ms: i32 => 1..;
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        acquisition_lock_timeout_ms: i32 => 1..;
        responses: Vec<ShareFetchableTopic> => 1..;
        /// The addresses of the leaders in `current_leader`.
        node_endpoints: Vec<ShareNodeEndpoint> => 1..;
    }
}

wire_struct! {
    /// Records of one topic.
    pub struct ShareFetchableTopic, versions 1..=2, flexible 0 {
        topic_id: Uuid => 1..;
        partitions: Vec<SharePartitionData> => 1..;
    }
}

wire_struct! {
    /// Records of one partition.
    pub struct SharePartitionData, versions 1..=2, flexible 0 {
        partition_index: i32 => 1..;
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        acknowledge_error_code: i16 => 1..;
        acknowledge_error_message: Option<Str> => 1..;
        current_leader: ShareLeader => 1..;
        records: Records => 1..;
        /// The records that the member acquired.
        acquired_records: Vec<AcquiredRecords> => 1..;
    }
}

wire_struct! {
    /// The current leader; -1 if the client knows it.
    pub struct ShareLeader, versions 1..=2, flexible 0 {
        leader_id: i32 => 1.. = -1;
        leader_epoch: i32 => 1.. = -1;
    }
}

wire_struct! {
    /// Consecutive records.
    pub struct AcquiredRecords, versions 1..=2, flexible 0 {
        first_offset: i64 => 1..;
        last_offset: i64 => 1..;
        delivery_count: i16 => 1..;
    }
}

wire_struct! {
    /// The address of a broker.
    pub struct ShareNodeEndpoint, versions 1..=2, flexible 0 {
        node_id: i32 => 1..;
        host: Str => 1..;
        port: i32 => 1..;
        rack: Option<Str> => 1..;
    }
}

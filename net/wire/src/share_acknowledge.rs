//! The ShareAcknowledge request (key 79) and its response, versions 1 and 2.
//! The structs that it shares with ShareFetch are declared in `share_fetch`.
use uuid::Uuid;

use super::schema::wire_struct;
use super::share_fetch::{AcknowledgementBatch, ShareLeader, ShareNodeEndpoint};
use super::values::Str;

wire_struct! {
    /// Acknowledges records.
    pub struct ShareAcknowledgeRequest, versions 1..=2, flexible 0 {
        group_id: Option<Str> => 1..;
        member_id: Option<Str> => 1..;
        /// -1 closes the session.
        share_session_epoch: i32 => 1..;
        /// Some acknowledgements only renew a lock.
        is_renew_ack: bool => 2..;
        topics: Vec<ShareAcknowledgeTopic> => 1..;
    }
}

wire_struct! {
    /// The acknowledgements of one topic.
    pub struct ShareAcknowledgeTopic, versions 1..=2, flexible 0 {
        topic_id: Uuid => 1..;
        partitions: Vec<ShareAcknowledgePartition> => 1..;
    }
}

wire_struct! {
    /// The acknowledgements of one partition.
    pub struct ShareAcknowledgePartition, versions 1..=2, flexible 0 {
        partition_index: i32 => 1..;
        acknowledgement_batches: Vec<AcknowledgementBatch> => 1..;
    }
}

wire_struct! {
    /// The result of each partition.
    pub struct ShareAcknowledgeResponse, versions 1..=2, flexible 0 {
        throttle_time_ms: i32 => 1..;
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        acquisition_lock_timeout_ms: i32 => 2.. else drop;
        responses: Vec<ShareAcknowledgedTopic> => 1..;
        /// The addresses of the leaders in `current_leader`.
        node_endpoints: Vec<ShareNodeEndpoint> => 1..;
    }
}

wire_struct! {
    /// The acknowledgements of one topic.
    pub struct ShareAcknowledgedTopic, versions 1..=2, flexible 0 {
        topic_id: Uuid => 1..;
        partitions: Vec<ShareAcknowledgedPartition> => 1..;
    }
}

wire_struct! {
    /// The acknowledgements of one partition.
    pub struct ShareAcknowledgedPartition, versions 1..=2, flexible 0 {
        partition_index: i32 => 1..;
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        current_leader: ShareLeader => 1..;
    }
}

//! The WriteTxnMarkers request (key 27) and its response, versions 1 to 2.
//! Kafka 4.0 removed version 0.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Ends transactions in single partitions.
    pub struct WriteTxnMarkersRequest, versions 1..=2, flexible 1 {
        markers: Vec<WritableTxnMarker> => 1..;
    }
}

wire_struct! {
    /// The end of one producer's transaction.
    pub struct WritableTxnMarker, versions 1..=2, flexible 1 {
        producer_id: i64 => 1..;
        producer_epoch: i16 => 1..;
        /// True to commit.
        transaction_result: bool => 1..;
        topics: Vec<WritableTxnMarkerTopic> => 1..;
        coordinator_epoch: i32 => 1..;
        /// The level of `transaction.version` that the marker is written for.
        transaction_version: i8 => 2.. else drop;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct WritableTxnMarkerTopic, versions 1..=2, flexible 1 {
        name: Str => 1..;
        partition_indexes: Vec<i32> => 1..;
    }
}

wire_struct! {
    /// The result of each marker.
    pub struct WriteTxnMarkersResponse, versions 1..=2, flexible 1 {
        markers: Vec<WritableTxnMarkerResult> => 1..;
    }
}

wire_struct! {
    /// The results of the marker of one producer.
    pub struct WritableTxnMarkerResult, versions 1..=2, flexible 1 {
        producer_id: i64 => 1..;
        topics: Vec<WritableTxnMarkerTopicResult> => 1..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct WritableTxnMarkerTopicResult, versions 1..=2, flexible 1 {
        name: Str => 1..;
        partitions: Vec<WritableTxnMarkerPartitionResult> => 1..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct WritableTxnMarkerPartitionResult, versions 1..=2, flexible 1 {
        partition_index: i32 => 1..;
        error_code: i16 => 1..;
    }
}

//! The Metadata request (key 3) and its response, versions 0 to 13.
//! [`MetadataRequest::asked`] tells a request for all topics (null, or empty in version 0) from a request for none.
use uuid::Uuid;

use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the brokers, and the leaders of topics.
    pub struct MetadataRequest, versions 0..=13, flexible 9 {
        /// See [`MetadataRequest::asked`].
        topics: Option<Vec<MetadataRequestTopic>> => 0.. null 1..;
        allow_auto_topic_creation: bool => 4.. = true;
        include_cluster_authorized_operations: bool => 8..=10;
        include_topic_authorized_operations: bool => 8..;
    }
}

wire_struct! {
    /// A topic by name or, from version 10 on, by id.
    pub struct MetadataRequestTopic, versions 0..=13, flexible 9 {
        topic_id: Uuid => 10.. else drop;
        name: Option<Str> => 0.. null 10..;
    }
}

wire_struct! {
    /// Brokers and topics.
    pub struct MetadataResponse, versions 0..=13, flexible 9 {
        throttle_time_ms: i32 => 3.. else drop;
        brokers: Vec<MetadataResponseBroker> => 0..;
        cluster_id: Option<Str> => 2.. else drop;
        /// A broker that accepts administrative requests.
        controller_id: i32 => 1.. else drop = -1;
        topics: Vec<MetadataResponseTopic> => 0..;
        /// Bits of ACL operations; `i32::MIN` if not requested.
        cluster_authorized_operations: i32 => 8..=10 else drop = i32::MIN;
        /// An error of the whole request.
        error_code: i16 => 13.. else drop;
    }
}

wire_struct! {
    /// The address of a broker.
    pub struct MetadataResponseBroker, versions 0..=13, flexible 9 {
        node_id: i32 => 0..;
        host: Str => 0..;
        port: i32 => 0..;
        rack: Option<Str> => 1.. else drop;
    }
}

wire_struct! {
    /// A topic with its partitions.
    pub struct MetadataResponseTopic, versions 0..=13, flexible 9 {
        error_code: i16 => 0..;
        /// Null only for an unknown id.
        name: Option<Str> => 0.. null 12..;
        topic_id: Uuid => 10.. else drop;
        is_internal: bool => 1.. else drop;
        partitions: Vec<MetadataResponsePartition> => 0..;
        /// Bits of ACL operations; `i32::MIN` if not requested.
        topic_authorized_operations: i32 => 8.. else drop = i32::MIN;
    }
}

wire_struct! {
    /// Leader and replicas of a partition.
    pub struct MetadataResponsePartition, versions 0..=13, flexible 9 {
        error_code: i16 => 0..;
        partition_index: i32 => 0..;
        /// -1 if there is none.
        leader_id: i32 => 0..;
        leader_epoch: i32 => 7.. else drop = -1;
        replica_nodes: Vec<i32> => 0..;
        isr_nodes: Vec<i32> => 0..;
        offline_replicas: Vec<i32> => 5.. else drop;
    }
}

impl MetadataRequest {
    /// The requested topics; `None` for all. Version 0 has no null, and means all by an empty list.
    pub fn asked(&self, version: i16) -> Option<&[MetadataRequestTopic]> {
        match &self.topics {
            Some(topics) if version == 0 && topics.is_empty() => None,
            topics => topics.as_deref(),
        }
    }
}

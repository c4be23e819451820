//! Resolves the topics of a Produce request.
//!
//! Clients may not write to internal topics, except with the client ID that Kafka reserves for its admin tools.

use millrace_meta::{Image, Topic};
use millrace_types::TopicId;
use millrace_wire::ErrorCode;
use millrace_wire::produce::TopicProduceData;
use std::sync::Arc;

/// First version that identifies topics by ID.
pub(super) const ID_VERSION_MIN: i16 = 13;
/// The client ID that may write to internal topics, as in Kafka.
const INTERNAL_WRITER: &str = "__admin_client";

pub(super) const INTERNAL_TOPIC: &str = "cannot append to an internal topic";
const UNKNOWN_PARTITION: &str = "this server does not host this topic-partition";
const UNKNOWN_ID: &str = "this server does not host this topic ID";

/// Finds a topic by name or by ID; a request has only one of them.
pub(super) fn find<'a>(image: &'a Image, data: &TopicProduceData) -> Option<&'a Arc<Topic>> {
    if data.topic_id.is_nil() {
        image.topic(&data.name)
    } else {
        image.topic_by_id(TopicId(data.topic_id.into_bytes()))
    }
}

/// Whether the topic is internal and this client may not write to it.
pub(super) fn is_write_protected(topic: &Topic, client_id: Option<&str>) -> bool {
    topic.internal && client_id != Some(INTERNAL_WRITER)
}

/// The error for a partition that does not exist.
pub(super) fn unknown_partition_error(
    topic_exists: bool,
    version: i16,
) -> (ErrorCode, &'static str) {
    if topic_exists || version < ID_VERSION_MIN {
        (ErrorCode::UnknownTopicOrPartition, UNKNOWN_PARTITION)
    } else {
        (ErrorCode::UnknownTopicId, UNKNOWN_ID)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_write_to_internal_topics() {
        let image = crate::handlers::tests::image(&[("t", 1), ("__consumer_offsets", 1)]);
        let closed = |topic, client| is_write_protected(image.topic(topic).unwrap(), client);
        for client in [None, Some("any"), Some("__ADMIN_CLIENT")] {
            assert!(closed("__consumer_offsets", client), "{client:?}");
            assert!(!closed("t", client), "{client:?}");
        }
        assert!(!closed("__consumer_offsets", Some("__admin_client")));
    }
}

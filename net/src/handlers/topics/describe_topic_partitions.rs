//! DescribeTopicPartitions: describes topics and partitions in pages, ordered by topic name and partition index.

use crate::advertised::AdvertisedBrokers;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::operations;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::Operation;
use millrace_meta::{PartitionMeta, Topic};
use millrace_wire::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use millrace_wire::{ErrorCode, Str};
use std::sync::Arc;
use uuid::Uuid;

/// Partitions of one response, whatever the client requests (Kafka's max.request.partition.size.limit).
pub(crate) const PARTITIONS_MAX: usize = 2_000;

impl_has_error!(DescribeTopicPartitionsResponse: topics.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeTopicPartitionsRequest,
    client: &ClientContext,
) -> DescribeTopicPartitionsResponse {
    let image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    page(&service.advertised(&image), &authorizer, request)
}

fn page(
    advertised: &AdvertisedBrokers<'_>,
    authorizer: &Authorizer,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = advertised.image;
    let limit = usize::try_from(request.response_partition_limit)
        .unwrap_or(1)
        .clamp(1, PARTITIONS_MAX);
    let (from_topic, from_partition) = match request.cursor {
        None => (Str::default(), 0),
        Some(cursor) => match usize::try_from(cursor.partition_index) {
            Ok(partition) => (cursor.topic_name, partition),
            Err(_) => return error_response(ErrorCode::InvalidRequest, cursor.topic_name),
        },
    };
    let mut names: Vec<Str> = request.topics.into_iter().map(|topic| topic.name).collect();
    names.sort_unstable();
    names.dedup();
    let mut pages = Page {
        advertised,
        authorizer,
        left: limit,
        response: DescribeTopicPartitionsResponse::default(),
    };
    if names.is_empty() {
        let topics = image.topics_from(&from_topic);
        for topic in topics.filter(|topic| authorizer.can_describe_topic(&topic.name)) {
            let first = if topic.name == *from_topic {
                from_partition
            } else {
                0
            };
            if !pages.add(&topic.name, Some(topic), first) {
                break;
            }
        }
    } else {
        for name in names.into_iter().filter(|name| **name >= *from_topic) {
            let first = if name == from_topic {
                from_partition
            } else {
                0
            };
            if !authorizer.topic(Operation::Describe, &name) {
                let rejected = topic_error(ErrorCode::TopicAuthorizationFailed, name);
                pages.response.topics.push(rejected);
                continue;
            }
            if !pages.add(&name, image.topic(&name), first) {
                break;
            }
        }
    }
    pages.response
}

fn error_response(error: ErrorCode, topic: Str) -> DescribeTopicPartitionsResponse {
    DescribeTopicPartitionsResponse {
        topics: vec![topic_error(error, topic)],
        ..Default::default()
    }
}

fn topic_error(error: ErrorCode, topic: Str) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        name: Some(topic),
        ..Default::default()
    }
}

struct Page<'a> {
    advertised: &'a AdvertisedBrokers<'a>,
    authorizer: &'a Authorizer,
    left: usize,
    response: DescribeTopicPartitionsResponse,
}

impl Page<'_> {
    /// Adds a topic from its partition `first` on. Returns false if the page is full.
    fn add(&mut self, name: &str, topic: Option<&Arc<Topic>>, first: usize) -> bool {
        let Some(topic) = topic else {
            let error = Rejection::missing_topic(name).code;
            self.response
                .topics
                .push(DescribeTopicPartitionsResponseTopic {
                    topic_authorized_operations: operations::with_topic(self.authorizer, name),
                    ..topic_error(error, Str::from(name.to_owned()))
                });
            return true;
        };
        if self.left == 0 {
            self.response.next_cursor = Some(Cursor {
                topic_name: Str::from(name.to_owned()),
                partition_index: first as i32,
            });
            return false;
        }
        let shown: Vec<_> = topic
            .partitions
            .iter()
            .enumerate()
            .skip(first)
            .take(self.left)
            .map(|(index, meta)| partition(self.advertised, topic, index, meta))
            .collect();
        self.left -= shown.len();
        let next = first + shown.len();
        self.response
            .topics
            .push(DescribeTopicPartitionsResponseTopic {
                name: Some(topic.name.clone().into()),
                topic_id: Uuid::from_bytes(topic.id.0),
                is_internal: topic.internal,
                partitions: shown,
                // Kafka always sends them here, requested or not.
                topic_authorized_operations: operations::with_topic(self.authorizer, name),
                ..Default::default()
            });
        if next < topic.partitions.len() {
            self.response.next_cursor = Some(Cursor {
                topic_name: topic.name.clone().into(),
                partition_index: next as i32,
            });
            return false;
        }
        true
    }
}

fn partition(
    advertised: &AdvertisedBrokers<'_>,
    topic: &Topic,
    index: usize,
    meta: &PartitionMeta,
) -> DescribeTopicPartitionsResponsePartition {
    let partition = advertised.partition(topic, index, meta);
    DescribeTopicPartitionsResponsePartition {
        error_code: partition.error.code(),
        partition_index: partition.index,
        leader_id: partition.leader,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas,
        isr_nodes: partition.isr,
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: partition.offline,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ListenerConfig;
    use crate::handlers::tests::image;
    use millrace_meta::Image;
    use millrace_wire::describe_topic_partitions::TopicRequest;

    /// Follows the cursors to the end.
    fn all(image: &Image, names: &[&'static str], limit: i32) -> Vec<(String, i16, Vec<i32>)> {
        let topics: Vec<_> = names
            .iter()
            .map(|name| TopicRequest {
                name: (*name).into(),
            })
            .collect();
        let mut cursor = None;
        let mut seen = Vec::new();
        for _ in 0..100 {
            let request = DescribeTopicPartitionsRequest {
                topics: topics.clone(),
                response_partition_limit: limit,
                cursor: cursor.take(),
            };
            let config = ListenerConfig::default();
            let response = page(
                &AdvertisedBrokers::new(&config, 1, image),
                &Authorizer::ALLOW_ALL,
                request,
            );
            let count: usize = response
                .topics
                .iter()
                .map(|topic| topic.partitions.len())
                .sum();
            assert!(count <= limit.max(1) as usize);
            for topic in response.topics {
                let partitions = topic.partitions.iter().map(|p| p.partition_index).collect();
                seen.push((
                    topic.name.unwrap().to_string(),
                    topic.error_code,
                    partitions,
                ));
            }
            cursor = response.next_cursor;
            if cursor.is_none() {
                return seen;
            }
        }
        panic!("the cursors do not end");
    }

    #[test]
    fn cursors_show_everything_once_with_any_limit() {
        let image = image(&[("c", 3), ("a", 5), ("b", 1)]);
        for limit in [-1, 0, 1, 2, 3, 4, 5, 6, 8, 9, 10, 5000] {
            let mut partitions = Vec::new();
            for (name, error, some) in all(&image, &[], limit) {
                assert_eq!(error, 0);
                partitions.extend(some.into_iter().map(|p| (name.clone(), p)));
            }
            let expected: Vec<(String, i32)> = [("a", 5), ("b", 1), ("c", 3)]
                .iter()
                .flat_map(|(name, count)| (0..*count).map(|p| (name.to_string(), p)))
                .collect();
            assert_eq!(partitions, expected, "limit {limit}");
        }
    }

    #[test]
    fn unknown_and_invalid_names_have_their_errors() {
        let image = image(&[("a", 1)]);
        let seen = all(&image, &["zz", "a", "no such/name", "a"], 10);
        let codes: Vec<(&str, i16)> = seen
            .iter()
            .map(|(name, error, _)| (name.as_str(), *error))
            .collect();
        assert_eq!(codes, [("a", 0), ("no such/name", 17), ("zz", 3)]);
        let request = DescribeTopicPartitionsRequest {
            topics: vec![TopicRequest { name: "zz".into() }],
            ..Default::default()
        };
        let response = page(
            &AdvertisedBrokers::new(&ListenerConfig::default(), 1, &image),
            &Authorizer::ALLOW_ALL,
            request,
        );
        let operations = response.topics[0].topic_authorized_operations;
        assert_eq!(
            operations,
            operations::with_topic(&Authorizer::ALLOW_ALL, "")
        );
    }

    #[test]
    fn negative_cursor_is_rejected() {
        let cursor = Some(Cursor {
            topic_name: "a".into(),
            partition_index: -1,
        });
        let request = DescribeTopicPartitionsRequest {
            cursor,
            ..Default::default()
        };
        let (config, image) = (ListenerConfig::default(), image(&[("a", 1)]));
        let rejected = page(
            &AdvertisedBrokers::new(&config, 1, &image),
            &Authorizer::ALLOW_ALL,
            request,
        );
        assert_eq!(rejected.topics[0].error_code, 42);
    }
}

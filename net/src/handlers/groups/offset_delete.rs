//! OffsetDelete: deletes committed offsets of a group.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::types::GroupError;
use millrace_meta::access::{Operation, Resource};
use millrace_wire::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use millrace_wire::{ErrorCode, Str};

type Deleted = Result<Vec<Vec<Result<(), GroupError>>>, GroupError>;

impl_has_error!(OffsetDeleteResponse: error_code, topics.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: OffsetDeleteRequest,
    client: &ClientContext,
) -> OffsetDeleteResponse {
    let image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    if !authorizer.group(Operation::Delete, &request.group_id) {
        return OffsetDeleteResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..Default::default()
        };
    }
    // Partitions of a topic to which the client has no right are left alone, as if there were none.
    let count = |name: &str| {
        if authorizer.topic(Operation::Read, name) {
            image.topic(name).map_or(0, |topic| topic.partitions.len())
        } else {
            0
        }
    };
    let topics = topics(request.topics, count);
    // Called even if no partition exists: an unknown group is an error of its own.
    let deleted = if request.group_id.is_empty() {
        Err(GroupError::InvalidGroupId)
    } else {
        let group = request.group_id.to_string();
        service
            .engine
            .groups
            .delete_offsets(group, existing_partitions(&topics))
            .await
    };
    let mut response = respond(topics, deleted);
    for topic in &mut response.topics {
        if !authorizer.allows(Operation::Read, (Resource::Topic, &topic.name)) {
            let rejected = ErrorCode::TopicAuthorizationFailed.code();
            let partitions = topic.partitions.iter_mut();
            partitions.for_each(|partition| partition.error_code = rejected);
        }
    }
    response
}

/// A topic with its partitions, and whether each of them exists.
struct RequestedTopic {
    name: Str,
    partitions: Vec<(i32, bool)>,
}

/// `count` returns the number of partitions of a topic, 0 if it does not exist.
fn topics(
    topics: Vec<OffsetDeleteRequestTopic>,
    count: impl Fn(&str) -> usize,
) -> Vec<RequestedTopic> {
    let one = |topic: OffsetDeleteRequestTopic| {
        let count = count(&topic.name);
        let exists = |index: i32| usize::try_from(index).is_ok_and(|index| index < count);
        let indexes = topic.partitions.iter().map(|p| p.partition_index);
        RequestedTopic {
            partitions: indexes.map(|index| (index, exists(index))).collect(),
            name: topic.name,
        }
    };
    topics.into_iter().map(one).collect()
}

/// The existing partitions of each topic, in the same order.
fn existing_partitions(topics: &[RequestedTopic]) -> Vec<(String, Vec<i32>)> {
    let one = |topic: &RequestedTopic| {
        let known = topic.partitions.iter().filter(|(_, exists)| *exists);
        let known = known.map(|(index, _)| *index).collect();
        (topic.name.to_string(), known)
    };
    topics.iter().map(one).collect()
}

/// Builds the response. `deleted` is in the order of [`existing_partitions`].
fn respond(topics: Vec<RequestedTopic>, deleted: Deleted) -> OffsetDeleteResponse {
    let deleted = match deleted {
        Ok(deleted) => deleted,
        Err(error) => {
            return OffsetDeleteResponse {
                error_code: errors::group(error).code(),
                ..Default::default()
            };
        }
    };
    assert_eq!(deleted.len(), topics.len(), "one list per topic");
    let one = |(topic, results): (RequestedTopic, Vec<Result<(), GroupError>>)| {
        let mut results = results.into_iter();
        let partition = |(index, exists): (i32, bool)| {
            let code = if exists {
                errors::result(results.next().expect("one result per partition"))
            } else {
                ErrorCode::UnknownTopicOrPartition
            };
            OffsetDeleteResponsePartition {
                partition_index: index,
                error_code: code.code(),
            }
        };
        OffsetDeleteResponseTopic {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(partition).collect(),
        }
    };
    OffsetDeleteResponse {
        topics: topics.into_iter().zip(deleted).map(one).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::send_buffer::SendBuffer;
    use millrace_wire::offset_delete::OffsetDeleteRequestPartition;

    fn requested() -> Vec<RequestedTopic> {
        let topic = |name: &'static str, indexes: &[i32]| OffsetDeleteRequestTopic {
            name: name.into(),
            partitions: indexes
                .iter()
                .map(|index| OffsetDeleteRequestPartition {
                    partition_index: *index,
                })
                .collect(),
        };
        let all = vec![
            topic("gone", &[0, 1]),
            topic("a", &[2, 3, 0, -1]),
            topic("b", &[1]),
        ];
        topics(all, |name| if name == "gone" { 0 } else { 3 })
    }

    fn encodes(response: &OffsetDeleteResponse) {
        let mut out = SendBuffer::default();
        out.respond::<OffsetDeleteRequest>(1, 0, response).unwrap();
    }

    #[test]
    fn unknown_partitions_have_their_errors_in_place() {
        let known = existing_partitions(&requested());
        let expected = [("gone", vec![]), ("a", vec![2, 0]), ("b", vec![1])];
        assert_eq!(known, expected.map(|(name, p)| (name.to_string(), p)));
        let deleted = vec![
            vec![],
            vec![Ok(()), Err(GroupError::GroupSubscribedToTopic)],
            vec![Ok(())],
        ];
        let response = respond(requested(), Ok(deleted));
        let codes: Vec<Vec<(i32, i16)>> = response
            .topics
            .iter()
            .map(|topic| {
                let partitions = topic.partitions.iter();
                partitions
                    .map(|p| (p.partition_index, p.error_code))
                    .collect()
            })
            .collect();
        let expected = [
            vec![(0, 3), (1, 3)],
            vec![(2, 0), (3, 3), (0, 86), (-1, 3)],
            vec![(1, 0)],
        ];
        assert_eq!(codes, expected);
        assert!(response.has_error());
        encodes(&response);
    }

    #[test]
    fn rejected_group_has_no_topics() {
        let response = respond(requested(), Err(GroupError::GroupIdNotFound));
        assert_eq!((response.error_code, response.topics.len()), (69, 0));
        assert!(response.has_error());
        encodes(&response);
    }
}

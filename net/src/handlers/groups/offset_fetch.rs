//! OffsetFetch: returns the committed offsets of groups. Offsets can outlive their partitions.
//! A request for all offsets of a group is served once, even if it is repeated.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::items::for_each;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::types::{CommittedOffset, FetchOffsets, FetchedOffsets};
use millrace_meta::access::Operation;
use millrace_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::HashSet;
use uuid::Uuid;

/// First version in which a group has an error of its own.
const GROUP_ERROR_VERSION_MIN: i16 = 2;
/// First version with several groups.
const BATCH_VERSION_MIN: i16 = 8;
/// First version with topic ids.
const ID_VERSION_MIN: i16 = 10;

impl_has_error!(
    OffsetFetchResponse:
    error_code,
    topics.partitions.error_code,
    groups.error_code,
    groups.topics.partitions.error_code
);

pub(crate) async fn handle(
    service: &Service,
    request: OffsetFetchRequest,
    version: i16,
    client: &ClientContext,
) -> OffsetFetchResponse {
    let image = service.engine.image();
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &client.authorizer_for(&image),
        operation: Operation::Describe,
    };
    let stable = request.require_stable;
    let one = |group: OffsetFetchRequestGroup| async move {
        if !known.authorizer.group(Operation::Describe, &group.group_id) {
            let rejected = Err(ErrorCode::GroupAuthorizationFailed);
            return group_response(known, group, rejected, version);
        }
        let wanted = translate(known, &group, stable, version);
        let fetched = service.engine.groups.fetch_offsets(wanted).await;
        let code = |error| match errors::group(error) {
            // A mirror is still copying a topic. This is the only group error after which every client repeats the request.
            ErrorCode::UnstableOffsetCommit => ErrorCode::CoordinatorLoadInProgress,
            code => code,
        };
        group_response(known, group, fetched.map_err(code), version)
    };
    let mut groups = groups(request, version);
    // All offsets of a group are a large response to a few bytes, so a group that is named twice gets them once.
    let mut whole = HashSet::new();
    groups.retain(|group| group.topics.is_some() || whole.insert(group.group_id.clone()));
    let groups = for_each(groups, one).await;
    respond(groups, version)
}

/// The groups of the request, in the form of any version.
fn groups(request: OffsetFetchRequest, version: i16) -> Vec<OffsetFetchRequestGroup> {
    if version >= BATCH_VERSION_MIN {
        return request.groups;
    }
    vec![OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics: request.topics,
        ..Default::default()
    }]
}

fn respond(groups: Vec<OffsetFetchResponseGroup>, version: i16) -> OffsetFetchResponse {
    if version >= BATCH_VERSION_MIN {
        return OffsetFetchResponse {
            groups,
            ..Default::default()
        };
    }
    let group = groups.into_iter().next().expect("the request has a group");
    OffsetFetchResponse {
        topics: group.topics,
        error_code: group.error_code,
        ..Default::default()
    }
}

/// The name of a requested topic. Offsets outlive their topics, so a name need not exist.
///
/// # Errors
/// The id is unknown, or the client is not authorized.
fn name<'a>(
    known: AuthorizedTopics<'a>,
    topic: &'a OffsetFetchRequestTopic,
    version: i16,
) -> Result<&'a str, ErrorCode> {
    if version >= ID_VERSION_MIN {
        return known.by_id(&topic.topic_id).map(|topic| &*topic.name);
    }
    if known.authorizer.topic(known.operation, &topic.name) {
        Ok(&topic.name)
    } else {
        Err(ErrorCode::TopicAuthorizationFailed)
    }
}

fn translate(
    known: AuthorizedTopics<'_>,
    group: &OffsetFetchRequestGroup,
    require_stable: bool,
    version: i16,
) -> FetchOffsets {
    let topic = |topic: &OffsetFetchRequestTopic| {
        let name = name(known, topic, version).ok()?;
        Some((name.to_owned(), topic.partition_indexes.clone()))
    };
    let topics = group.topics.as_ref();
    FetchOffsets {
        group: group.group_id.to_string(),
        member: group.member_id.as_ref().map(|id| id.to_string()),
        member_epoch: group.member_epoch,
        topics: topics.map(|topics| topics.iter().filter_map(topic).collect()),
        require_stable,
    }
}

fn group_response(
    known: AuthorizedTopics<'_>,
    group: OffsetFetchRequestGroup,
    fetched: Result<FetchedOffsets, ErrorCode>,
    version: i16,
) -> OffsetFetchResponseGroup {
    let (topics, error) = match (group.topics, fetched) {
        (None, Ok(fetched)) => (all_offsets(known, fetched, version), ErrorCode::None),
        (Some(topics), Ok(fetched)) => (
            requested_offsets(known, topics, fetched, version),
            ErrorCode::None,
        ),
        (Some(topics), Err(error)) if version < GROUP_ERROR_VERSION_MIN => {
            let topics = topics.into_iter().map(|topic| topic_error(topic, error));
            (topics.collect(), ErrorCode::None)
        }
        (Some(_) | None, Err(error)) => (Vec::new(), error),
    };
    OffsetFetchResponseGroup {
        group_id: group.group_id,
        topics,
        error_code: error.code(),
    }
}

/// All offsets of a group, except those of topics that the client may not know of, and of topics without an id if the
/// version names topics by it.
fn all_offsets(
    known: AuthorizedTopics<'_>,
    fetched: FetchedOffsets,
    version: i16,
) -> Vec<OffsetFetchResponseTopic> {
    let topic = |(name, offsets): (String, Vec<(i32, CommittedOffset)>)| {
        let topic_id = if version < ID_VERSION_MIN {
            Uuid::nil()
        } else {
            Uuid::from_bytes(known.image.topic(&name)?.id.0)
        };
        Some(OffsetFetchResponseTopic {
            name: name.into(),
            topic_id,
            partitions: offsets.into_iter().map(partition).collect(),
        })
    };
    let seen = fetched
        .into_iter()
        .filter(|(name, _)| known.authorizer.can_describe_topic(name));
    seen.filter_map(topic).collect()
}

/// The offsets of the requested topics. `fetched` is in the order of those that are known.
fn requested_offsets(
    known: AuthorizedTopics<'_>,
    topics: Vec<OffsetFetchRequestTopic>,
    fetched: FetchedOffsets,
    version: i16,
) -> Vec<OffsetFetchResponseTopic> {
    let mut fetched = fetched.into_iter();
    let mut answers = Vec::with_capacity(topics.len());
    for topic in topics {
        if let Err(error) = name(known, &topic, version) {
            answers.push(topic_error(topic, error));
            continue;
        }
        let (_, offsets) = fetched.next().expect("one answer per topic");
        answers.push(OffsetFetchResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: offsets.into_iter().map(partition).collect(),
        });
    }
    answers
}

fn partition((index, committed): (i32, CommittedOffset)) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        partition_index: index,
        committed_offset: committed.offset.0,
        committed_leader_epoch: committed.leader_epoch.0,
        metadata: Some(committed.metadata.into()),
        error_code: if committed.unstable {
            ErrorCode::UnstableOffsetCommit.code()
        } else {
            ErrorCode::None.code()
        },
    }
}

fn topic_error(topic: OffsetFetchRequestTopic, error: ErrorCode) -> OffsetFetchResponseTopic {
    let partition = |index: i32| OffsetFetchResponsePartition {
        partition_index: index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code: error.code(),
    };
    let indexes = topic.partition_indexes.into_iter();
    OffsetFetchResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: indexes.map(partition).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::handlers::tests::{image, known};
    use crate::send_buffer::SendBuffer;
    use millrace_meta::Image;
    use millrace_types::{LeaderEpoch, Offset};

    fn committed(offset: i64) -> CommittedOffset {
        CommittedOffset {
            unstable: false,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(7),
            metadata: "text".into(),
        }
    }

    fn id(image: &Image, name: &str) -> Uuid {
        let topic = image.topic(name);
        topic.map_or(Uuid::from_u128(99), |topic| Uuid::from_bytes(topic.id.0))
    }

    /// Requests topic `t` and an unknown one, or all topics.
    fn request(image: &Image, named: bool, version: i16) -> OffsetFetchRequest {
        let topic = |name: &'static str| OffsetFetchRequestTopic {
            name: if version < 10 { name.into() } else { "".into() },
            topic_id: if version < 10 {
                Uuid::nil()
            } else {
                id(image, name)
            },
            partition_indexes: vec![1, 0],
        };
        let topics = named.then(|| vec![topic("gone"), topic("t")]);
        if version < 8 {
            return OffsetFetchRequest {
                group_id: "g".into(),
                topics,
                ..Default::default()
            };
        }
        let group = |name: &'static str| OffsetFetchRequestGroup {
            group_id: name.into(),
            member_id: Some("m".into()),
            member_epoch: 3,
            topics: topics.clone(),
        };
        OffsetFetchRequest {
            groups: vec![group("g"), group("h")],
            ..Default::default()
        }
    }

    /// The error codes of the group and its partitions in a response.
    fn codes(response: &OffsetFetchResponse, version: i16) -> (i16, Vec<Vec<i16>>) {
        let mut out = SendBuffer::default();
        out.respond::<OffsetFetchRequest>(1, version, response)
            .unwrap();
        let (error, topics) = match response.groups.first() {
            Some(group) => (group.error_code, &group.topics),
            None => (response.error_code, &response.topics),
        };
        let of = |topic: &OffsetFetchResponseTopic| {
            topic.partitions.iter().map(|p| p.error_code).collect()
        };
        (error, topics.iter().map(of).collect())
    }

    #[test]
    fn offsets_are_in_the_places_of_the_request_in_every_version() {
        let image = image(&[("s", 1), ("t", 3)]);
        for version in 1..=10 {
            let groups = groups(request(&image, true, version), version);
            assert_eq!(groups.len(), if version < 8 { 1 } else { 2 });
            let one = |group: OffsetFetchRequestGroup| {
                let translated = translate(known(&image), &group, true, version);
                assert_eq!(translated.member.is_some(), version >= 8);
                let fetched = translated
                    .topics
                    .unwrap()
                    .into_iter()
                    .map(|(name, indexes)| {
                        let offsets = indexes
                            .into_iter()
                            .map(|i| (i, committed(10 + i64::from(i))));
                        (name, offsets.collect())
                    });
                group_response(known(&image), group, Ok(fetched.collect()), version)
            };
            let response = respond(groups.into_iter().map(one).collect(), version);
            let gone = if version < 10 {
                vec![0, 0]
            } else {
                vec![100, 100]
            };
            assert_eq!(response.has_error(), version >= 10);
            assert_eq!(codes(&response, version), (0, vec![gone, vec![0, 0]]));
            let topics = match response.groups.first() {
                Some(group) => &group.topics,
                None => &response.topics,
            };
            let offsets: Vec<(i32, i64)> = topics[1]
                .partitions
                .iter()
                .map(|p| (p.partition_index, p.committed_offset))
                .collect();
            assert_eq!(offsets, [(1, 11), (0, 10)]);
            if version >= 10 {
                assert_eq!(topics[1].topic_id, id(&image, "t"));
                assert_eq!(topics[0].partitions[0].committed_offset, -1);
            }
        }
    }

    #[test]
    fn all_topics_are_those_with_offsets_and_from_version_10_on_with_ids() {
        let image = image(&[("s", 1), ("t", 3)]);
        for version in 2..=10 {
            let group = groups(request(&image, false, version), version).remove(0);
            assert_eq!(translate(known(&image), &group, true, version).topics, None);
            let fetched = ["gone", "t"].map(|name| (name.to_owned(), vec![(2, committed(5))]));
            let answered = group_response(known(&image), group, Ok(fetched.to_vec()), version);
            let names: Vec<&str> = answered.topics.iter().map(|topic| &*topic.name).collect();
            if version < 10 {
                assert_eq!(names, ["gone", "t"]);
            } else {
                assert_eq!(names, ["t"]);
                assert_eq!(answered.topics[0].topic_id, id(&image, "t"));
            }
            codes(&respond(vec![answered], version), version);
        }
    }

    #[test]
    fn errors_are_where_the_version_has_a_place_for_them() {
        let image = image(&[("t", 3)]);
        for version in 1..=10 {
            let group = groups(request(&image, true, version), version).remove(0);
            let answered = group_response(
                known(&image),
                group,
                Err(ErrorCode::CoordinatorNotAvailable),
                version,
            );
            let response = respond(vec![answered], version);
            assert!(response.has_error());
            let expected = match version {
                ..2 => (0, vec![vec![15, 15]; 2]),
                2.. => (15, vec![]),
            };
            assert_eq!(codes(&response, version), expected, "version {version}");
        }
    }
}

//! DescribeShareGroupOffsets: returns the start offsets of share groups.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::items::for_each;
use crate::handlers::common::rejection::{GROUP_DENIED, Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::share::types::{ShareError, ShareOffset};
use millrace_meta::access::Operation;
use millrace_wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribedShareOffset,
    DescribedShareOffsetsGroup, DescribedShareOffsetsTopic, ShareOffsetsGroup,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::HashSet;
use uuid::Uuid;

impl_has_error!(DescribeShareGroupOffsetsResponse: groups.error_code);

pub(crate) async fn handle(
    service: &Service,
    mut request: DescribeShareGroupOffsetsRequest,
    client: &ClientContext,
) -> DescribeShareGroupOffsetsResponse {
    let authorizer = &client.authorizer(service);
    // As in OffsetFetch: all offsets of a group are sent once.
    let mut whole = HashSet::new();
    let groups = &mut request.groups;
    groups
        .retain(|requested| requested.topics.is_some() || whole.insert(requested.group_id.clone()));
    let one = |group: ShareOffsetsGroup| describe(service, authorizer, group);
    DescribeShareGroupOffsetsResponse {
        groups: for_each(request.groups, one).await,
        ..Default::default()
    }
}

async fn describe(
    service: &Service,
    authorizer: &Authorizer,
    requested: ShareOffsetsGroup,
) -> DescribedShareOffsetsGroup {
    let group_id = requested.group_id;
    if !authorizer.group(Operation::Describe, &group_id) {
        return DescribedShareOffsetsGroup {
            group_id,
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            error_message: Some(Str::from_static(GROUP_DENIED)),
            ..Default::default()
        };
    }
    let is_for_all = requested.topics.is_none();
    let image = service.engine.image();
    let mut unknown = Vec::new();
    let topics = requested.topics.map(|topics| {
        let named = topics.into_iter().filter_map(|topic| {
            let may_describe = authorizer.topic(Operation::Describe, &topic.topic_name);
            if may_describe && image.topic(&topic.topic_name).is_some() {
                return Some((topic.topic_name.to_string(), topic.partitions));
            }
            unknown.push((topic, may_describe));
            None
        });
        named.collect::<Vec<_>>()
    });
    let found = service
        .engine
        .shares
        .describe_offsets(&group_id, topics)
        .await;
    let found = match found {
        Ok(found) => found,
        Err(error) => {
            return DescribedShareOffsetsGroup {
                error_code: errors::share(&error).code(),
                error_message: Some(format!("Group {group_id}: {error}.").into()),
                group_id,
                ..Default::default()
            };
        }
    };
    let topic = |(id, name, partitions): (millrace_types::TopicId, String, Vec<_>)| {
        DescribedShareOffsetsTopic {
            topic_name: name.into(),
            topic_id: Uuid::from_bytes(id.0),
            partitions: partitions.into_iter().map(partition).collect(),
        }
    };
    let mut topics: Vec<_> = found.into_iter().map(topic).collect();
    topics.retain(|topic| !is_for_all || authorizer.can_describe_topic(&topic.topic_name));
    for (requested, may_describe) in unknown {
        let (error_code, error_message) =
            error_fields((!may_describe).then(Rejection::topic_denied));
        let missing = |index| DescribedShareOffset {
            partition_index: index,
            start_offset: -1,
            error_code,
            error_message: error_message.clone(),
            ..Default::default()
        };
        topics.push(DescribedShareOffsetsTopic {
            topic_name: requested.topic_name,
            partitions: requested.partitions.into_iter().map(missing).collect(),
            ..Default::default()
        });
    }
    DescribedShareOffsetsGroup {
        group_id,
        topics,
        ..Default::default()
    }
}

fn partition((index, found): (i32, Result<ShareOffset, ShareError>)) -> DescribedShareOffset {
    match found {
        Ok(offset) => DescribedShareOffset {
            partition_index: index,
            start_offset: offset.start.0,
            leader_epoch: offset.leader_epoch.0,
            lag: offset.lag,
            ..Default::default()
        },
        Err(error) => DescribedShareOffset {
            partition_index: index,
            start_offset: -1,
            error_code: errors::share(&error).code(),
            error_message: Some(error.to_string().into()),
            ..Default::default()
        },
    }
}

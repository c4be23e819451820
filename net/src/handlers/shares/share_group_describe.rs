//! ShareGroupDescribe: describes share groups and their members.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::group_access::{GroupDescription, describe_authorized};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::share::types::{Partitions, ShareError};
use millrace_meta::Image;
use millrace_wire::Str;
use millrace_wire::share_group_describe::{
    DescribedShareAssignment, DescribedShareGroup, DescribedShareMember, DescribedShareTopic,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use uuid::Uuid;

/// The only assignor, by Kafka's name.
const ASSIGNOR: &str = "simple";

impl_has_error!(ShareGroupDescribeResponse: groups.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ShareGroupDescribeRequest,
    client: &ClientContext,
) -> ShareGroupDescribeResponse {
    let authorizer = client.authorizer(service);
    let describe = |group_id: Str| async move {
        let groups = &service.engine.groups;
        let described = groups.describe_share(group_id.to_string()).await;
        respond(&service.engine.image(), group_id, described)
    };
    let include_operations = request.include_authorized_operations;
    ShareGroupDescribeResponse {
        groups: describe_authorized(&authorizer, request.group_ids, include_operations, describe)
            .await,
        ..Default::default()
    }
}

impl GroupDescription for DescribedShareGroup {
    fn rejected(group_id: Str, rejection: Rejection) -> Self {
        Self {
            group_id,
            error_code: rejection.code.code(),
            error_message: Some(rejection.message.into()),
            ..Default::default()
        }
    }

    fn topic_names(&self) -> impl Iterator<Item = &Str> {
        let assignments = self.members.iter().map(|member| &member.assignment);
        let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
        topics.map(|topic| &topic.topic_name)
    }

    fn authorized_operations_mut(&mut self) -> Option<&mut i32> {
        (self.error_code == 0).then_some(&mut self.authorized_operations)
    }
}

fn respond(
    image: &Image,
    group_id: Str,
    described: Result<millrace_coord::share::types::DescribedShareGroup, ShareError>,
) -> DescribedShareGroup {
    // A deleted topic has no name any more.
    let topics = |assigned: Partitions| {
        let known = assigned.into_iter().filter_map(|(topic, partitions)| {
            Some(DescribedShareTopic {
                topic_id: Uuid::from_bytes(topic.0),
                topic_name: image.topic_by_id(topic)?.name.clone().into(),
                partitions,
            })
        });
        known.collect()
    };
    let member =
        |member: millrace_coord::share::types::DescribedShareMember| DescribedShareMember {
            member_id: member.member.into(),
            rack_id: member.rack.map(Str::from),
            member_epoch: member.epoch,
            client_id: member.client_id.into(),
            client_host: member.client_host.into(),
            subscribed_topic_names: member.topics.into_iter().map(Str::from).collect(),
            assignment: DescribedShareAssignment {
                topic_partitions: topics(member.assignment),
            },
        };
    match described {
        Ok(known) => DescribedShareGroup {
            group_id,
            group_state: Str::from_static(known.state),
            group_epoch: known.epoch,
            assignment_epoch: known.assignment_epoch,
            assignor_name: Str::from_static(ASSIGNOR),
            members: known.members.into_iter().map(member).collect(),
            ..Default::default()
        },
        Err(error) => DescribedShareGroup {
            error_code: errors::share(&error).code(),
            error_message: Some(match error {
                ShareError::GroupIdNotFound => format!("Group {group_id} not found.").into(),
                other => format!("Group {group_id}: {other}.").into(),
            }),
            group_id,
            ..Default::default()
        },
    }
}

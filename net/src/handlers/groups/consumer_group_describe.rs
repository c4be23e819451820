//! ConsumerGroupDescribe: describes groups of the consumer protocol and their members.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::group_access::{GroupDescription, describe_authorized};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::consumer::{DescribedConsumer, DescribedConsumerGroup, NamedAssignment};
use millrace_coord::types::GroupError;
use millrace_wire::Str;
use millrace_wire::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
    Member, TopicPartitions,
};
use uuid::Uuid;

impl_has_error!(ConsumerGroupDescribeResponse: groups.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ConsumerGroupDescribeRequest,
    client: &ClientContext,
) -> ConsumerGroupDescribeResponse {
    let authorizer = client.authorizer(service);
    let describe = |group_id: Str| async move {
        let groups = &service.engine.groups;
        let described = groups.describe_consumer(group_id.to_string()).await;
        respond(group_id, described)
    };
    let include_operations = request.include_authorized_operations;
    ConsumerGroupDescribeResponse {
        groups: describe_authorized(&authorizer, request.group_ids, include_operations, describe)
            .await,
        ..Default::default()
    }
}

impl GroupDescription for DescribedGroup {
    fn rejected(group_id: Str, rejection: Rejection) -> Self {
        Self {
            group_id,
            error_code: rejection.code.code(),
            error_message: Some(rejection.message.into()),
            ..Default::default()
        }
    }

    fn topic_names(&self) -> impl Iterator<Item = &Str> {
        let members = self.members.iter();
        let assignments =
            members.flat_map(|member| [&member.assignment, &member.target_assignment]);
        let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
        topics.map(|topic| &topic.topic_name)
    }

    fn authorized_operations_mut(&mut self) -> Option<&mut i32> {
        (self.error_code == 0).then_some(&mut self.authorized_operations)
    }
}

fn respond(group: Str, described: Result<DescribedConsumerGroup, GroupError>) -> DescribedGroup {
    match described {
        Ok(known) => DescribedGroup {
            group_id: group,
            group_state: Str::from_static(known.state.name()),
            group_epoch: known.epoch,
            // A group without members has nothing to assign.
            assignment_epoch: if known.members.is_empty() {
                known.epoch
            } else {
                known.assignment_epoch
            },
            assignor_name: Str::from_static(known.assignor),
            members: known.members.into_iter().map(member).collect(),
            ..Default::default()
        },
        Err(error) => {
            let message = match error {
                GroupError::GroupIdNotFound => format!("Group {group} not found."),
                other => other.to_string(),
            };
            DescribedGroup::rejected(group, Rejection::new(errors::group(error), message))
        }
    }
}

fn member(member: DescribedConsumer) -> Member {
    Member {
        member_id: member.member.into(),
        instance_id: member.instance.map(Str::from),
        rack_id: member.rack.map(Str::from),
        member_epoch: member.epoch,
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        subscribed_topic_names: member.topics.into_iter().map(Str::from).collect(),
        // Kafka has no null here: members without an expression have an empty one.
        subscribed_topic_regex: Some(member.regex.unwrap_or_default().into()),
        assignment: assignment(member.assignment),
        target_assignment: assignment(member.target),
        member_type: i8::from(!member.is_classic),
    }
}

fn assignment(assignment: NamedAssignment) -> Assignment {
    let topics = assignment
        .into_iter()
        .map(|(id, name, partitions)| TopicPartitions {
            topic_id: Uuid::from_bytes(id.0),
            topic_name: name.into(),
            partitions,
        });
    Assignment {
        topic_partitions: topics.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::common::response::HasError;
    use crate::send_buffer::SendBuffer;
    use millrace_coord::consumer::ConsumerState;
    use millrace_types::TopicId;

    #[test]
    fn every_version_can_carry_its_answer() {
        let held = |index| vec![(TopicId([7; 16]), "t".to_owned(), vec![index])];
        let known = DescribedConsumerGroup {
            state: ConsumerState::Reconciling,
            epoch: 5,
            assignment_epoch: 4,
            assignor: "uniform",
            members: vec![DescribedConsumer {
                member: "m".into(),
                instance: Some("i".into()),
                rack: None,
                epoch: 3,
                client_id: "c".into(),
                client_host: "/10.0.0.1".into(),
                topics: vec!["t".into()],
                regex: Some("t.*".into()),
                assignment: held(0),
                target: held(1),
                is_classic: false,
            }],
        };
        let groups = vec![
            respond("g".into(), Ok(known)),
            respond("g".into(), Err(GroupError::GroupIdNotFound)),
        ];
        assert_eq!(
            (&*groups[0].group_state, groups[0].error_code),
            ("Reconciling", 0)
        );
        let member = &groups[0].members[0];
        assert_eq!((member.member_epoch, member.member_type), (3, 1));
        assert_eq!(member.target_assignment.topic_partitions[0].partitions, [1]);
        assert_eq!((groups[0].group_epoch, groups[0].assignment_epoch), (5, 4));
        assert_eq!(groups[1].error_code, 69);
        let response = ConsumerGroupDescribeResponse {
            groups,
            ..Default::default()
        };
        assert!(response.has_error());
        for version in 0..=1 {
            let mut out = SendBuffer::default();
            out.respond::<ConsumerGroupDescribeRequest>(1, version, &response)
                .unwrap();
        }
    }
}

//! Authorizes the heartbeat and describe requests of consumer, share and streams groups, which need the same ACLs.

use super::items::{deduplicate, for_each};
use super::operations;
use super::rejection::{GROUP_TOPIC_DENIED, Rejection};
use crate::authorizer::Authorizer;
use crate::errors;
use millrace_coord::types::GroupError;
use millrace_meta::access::Operation;
use millrace_wire::{ErrorCode, Str};
use std::future::Future;

/// # Errors
/// The client may not read the group, or may not describe one of the topics that it subscribes to.
pub(crate) fn authorize_heartbeat(
    authorizer: &Authorizer,
    group_id: &str,
    subscribed: Option<&[Str]>,
) -> Result<(), Rejection> {
    if !authorizer.group(Operation::Read, group_id) {
        return Err(Rejection::group_denied());
    }
    let mut topics = subscribed.into_iter().flatten();
    if !topics.all(|name| authorizer.topic(Operation::Describe, name)) {
        return Err(Rejection::topic_denied());
    }
    Ok(())
}

/// A group in the response to ConsumerGroupDescribe, ShareGroupDescribe or StreamsGroupDescribe.
pub(crate) trait GroupDescription {
    fn rejected(group_id: Str, rejection: Rejection) -> Self;

    /// The topics in the members' assignments, or in the topology.
    fn topic_names(&self) -> impl Iterator<Item = &Str>;

    /// The field for the authorized operations; `None` if the group has an error.
    fn authorized_operations_mut(&mut self) -> Option<&mut i32>;
}

/// Describes each distinct group, in the order of the request. The client must be authorized to describe the group and
/// every topic that is assigned to its members.
pub(crate) async fn describe_authorized<G: GroupDescription, F: Future<Output = G>>(
    authorizer: &Authorizer,
    group_ids: Vec<Str>,
    include_operations: bool,
    describe: impl Fn(Str) -> F,
) -> Vec<G> {
    let describe = &describe;
    let one = |group_id: Str| async move {
        if !authorizer.group(Operation::Describe, &group_id) {
            return G::rejected(group_id, Rejection::group_denied());
        }
        if group_id.is_empty() {
            let error = GroupError::InvalidGroupId;
            let rejection = Rejection::new(errors::group(error), error.to_string());
            return G::rejected(group_id, rejection);
        }
        let mut group = describe(group_id.clone()).await;
        if !group
            .topic_names()
            .all(|name| authorizer.topic(Operation::Describe, name))
        {
            let rejection = Rejection::new(ErrorCode::TopicAuthorizationFailed, GROUP_TOPIC_DENIED);
            return G::rejected(group_id, rejection);
        }
        if let Some(field) = group.authorized_operations_mut() {
            let with_group = || operations::with_group(authorizer, &group_id);
            *field = operations::if_requested(include_operations, with_group);
        }
        group
    };
    for_each(deduplicate(group_ids, Str::clone), one).await
}

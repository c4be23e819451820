//! Topic lookup with authorization. An unauthorized client cannot tell whether a topic name exists; topic IDs are not secret.

use crate::authorizer::Authorizer;
use millrace_meta::access::Operation;
use millrace_meta::{Image, Topic};
use millrace_types::TopicId;
use millrace_wire::ErrorCode;
use std::sync::Arc;
use uuid::Uuid;

/// Looks up the topics of an image, and authorizes one operation on them.
#[derive(Clone, Copy)]
pub(crate) struct AuthorizedTopics<'a> {
    pub(crate) image: &'a Image,
    pub(crate) authorizer: &'a Authorizer,
    pub(crate) operation: Operation,
}

impl<'a> AuthorizedTopics<'a> {
    /// # Errors
    /// The client is not authorized, or there is no such topic.
    pub(crate) fn by_name(&self, name: &str) -> Result<&'a Arc<Topic>, ErrorCode> {
        if self.authorizer.topic(self.operation, name) {
            let known = self.image.topic(name);
            known.ok_or(ErrorCode::UnknownTopicOrPartition)
        } else {
            Err(ErrorCode::TopicAuthorizationFailed)
        }
    }

    /// # Errors
    /// There is no such topic, or the client is not authorized.
    pub(crate) fn by_id(&self, id: &Uuid) -> Result<&'a Arc<Topic>, ErrorCode> {
        let known = self.image.topic_by_id(TopicId(id.into_bytes()));
        let known = known.ok_or(ErrorCode::UnknownTopicId)?;
        if self.authorizer.topic(self.operation, &known.name) {
            Ok(known)
        } else {
            Err(ErrorCode::TopicAuthorizationFailed)
        }
    }
}

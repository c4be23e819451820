//! Creates the internal topics of the group, transaction and share coordinators on first use. Failures are retriable errors.

use super::change::{NewTopic, create_topic};
use super::rejection::Rejection;
use crate::service::Service;
use millrace_coord::GROUP_TOPIC;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::txn::TXN_TOPIC;
use millrace_rt as rt;
use millrace_wire::ErrorCode;

/// The coordinator topic with this name, if there is one.
pub(crate) fn coordinator_topic(name: &str) -> Option<&'static str> {
    let own = [GROUP_TOPIC, TXN_TOPIC, SHARE_TOPIC];
    own.into_iter().find(|topic| *topic == name)
}

/// Creates a coordinators' topic if it does not exist yet.
pub(crate) async fn ensure_topic(
    service: &Service,
    name: &'static str,
) -> Result<&'static str, Rejection> {
    if service.engine.image().topic(name).is_some() {
        return Ok(name);
    }
    match create_topic(service, None, NewTopic::with_defaults(name)).await {
        Ok(_) => Ok(name),
        // Another request created it first.
        Err(refusal) if refusal.code == ErrorCode::TopicAlreadyExists => Ok(name),
        Err(refusal) => {
            // Clients retry again and again.
            if service.shortage_log.is_due(name, rt::now()) {
                tracing::error!(
                    topic = name,
                    code = %refusal.code,
                    refusal.message,
                    "cannot create the coordinator's internal topic"
                );
            }
            Err(unavailable(refusal.message))
        }
    }
}

/// An error after which clients retry.
pub(crate) fn unavailable(message: impl Into<String>) -> Rejection {
    Rejection::new(ErrorCode::CoordinatorNotAvailable, message)
}

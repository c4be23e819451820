//! Serves a [`TierRequest`]. The status needs Describe on the cluster. A restore needs Alter, and so does a verification, whose requests are billed.

use crate::client_context::ClientContext;
use crate::handlers::common::rejection::Rejection;
use crate::service::Service;
use millrace_client_manage::requests::TierRequest;
use millrace_engine::api::Broker;
use millrace_meta::access::Operation;
use millrace_tier::Depth;
use millrace_tier::status::TierStatus;

pub(super) const REDACTED: &str = "reading this text needs Describe on all topics";

pub(super) async fn serve(
    service: &Service,
    client: &ClientContext,
    request: TierRequest,
) -> Result<Vec<u8>, Rejection> {
    let needed = match request {
        TierRequest::Status => Operation::Describe,
        TierRequest::Restore(_) | TierRequest::RestoreReadOnly(_) | TierRequest::Verify { .. } => {
            Operation::Alter
        }
    };
    if !client.authorizer(service).cluster(needed) {
        return Err(Rejection::cluster_denied());
    }
    let response = match request {
        TierRequest::Status => {
            let mut status = status(&service.engine).await;
            let authorizer = client.authorizer(service);
            status
                .topics
                .retain(|name, _| authorizer.can_describe_topic(name));
            redact(service, client, &mut status.problems);
            status.problems.dedup();
            serde_json::to_vec(&status)
        }
        TierRequest::Verify {
            topic,
            reads_records,
        } => {
            if topic
                .as_ref()
                .is_some_and(|name| !client.authorizer(service).topic(Operation::Describe, name))
            {
                return Err(Rejection::cluster_denied());
            }
            let depth = if reads_records {
                Depth::Records
            } else {
                Depth::Indexes
            };
            let mut result = service.engine.tiering().verify(topic, depth).await;
            match &mut result {
                Ok(report) => redact(service, client, &mut report.problems),
                Err(cause) => redact(service, client, std::slice::from_mut(cause)),
            }
            serde_json::to_vec(&result)
        }
        TierRequest::Restore(options) | TierRequest::RestoreReadOnly(options) => {
            let tiering = service.engine.tiering();
            let mut result = if matches!(request, TierRequest::Restore(_)) {
                tiering.restore(options).await
            } else {
                tiering.restore_read_only(options).await
            };
            match &mut result {
                Ok(report) => redact(service, client, &mut report.warnings),
                Err(cause) => redact(service, client, std::slice::from_mut(cause)),
            }
            serde_json::to_vec(&result)
        }
    };
    Ok(response.expect("plain data serialises"))
}

/// Without tiered storage, `millrace cluster status` must not wait here for a silent node.
async fn status(engine: &Broker) -> TierStatus {
    let local = engine.tiering().local_status();
    if local.url.is_none()
        && !engine
            .image()
            .topics()
            .any(|topic| topic.config.remote_storage_enable)
    {
        return local;
    }
    engine.tiering().status().await
}

/// Any of the engine's sentences may name a topic.
pub(super) fn redact<T: From<String> + Clone>(
    service: &Service,
    client: &ClientContext,
    texts: &mut [T],
) {
    let (authorizer, image) = (client.authorizer(service), service.engine.image());
    if !texts.is_empty()
        && !image
            .topics()
            .all(|topic| authorizer.can_describe_topic(&topic.name))
    {
        texts.fill(REDACTED.to_owned().into());
    }
}

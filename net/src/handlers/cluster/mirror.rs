//! Serves a [`MirrorRequest`]. The status needs Describe on the cluster. Everything else needs Alter, like the ACLs that a mirror creates.

use super::tier::{REDACTED, redact};
use crate::client_context::ClientContext;
use crate::handlers::common::rejection::Rejection;
use crate::service::Service;
use millrace_client_manage::requests::MirrorRequest;
use millrace_meta::access::{Operation, Resource};

pub(super) async fn serve(
    service: &Service,
    client: &ClientContext,
    request: MirrorRequest,
) -> Result<Vec<u8>, Rejection> {
    let needed = if matches!(request, MirrorRequest::Status) {
        Operation::Describe
    } else {
        Operation::Alter
    };
    if !client.authorizer(service).cluster(needed) {
        return Err(Rejection::cluster_denied());
    }
    let mirroring = service.engine.mirroring();
    let response = match request {
        MirrorRequest::Status => {
            let mut status = mirroring.status().await;
            let authorizer = client.authorizer(service);
            for mirror in status.mirrors.values_mut() {
                mirror
                    .topics
                    .retain(|name, _| authorizer.can_describe_topic(name));
                mirror.groups.retain(|name, _| {
                    authorizer.allows(Operation::Describe, (Resource::Group, name))
                });
                let at_risk = mirror.groups_at_risk.len();
                mirror
                    .groups_at_risk
                    .retain(|name, _| mirror.groups.contains_key(name));
                if mirror.groups_at_risk.len() < at_risk {
                    mirror.problems.fill(REDACTED.to_owned().into());
                }
                redact(service, client, &mut mirror.problems);
                mirror.problems.dedup();
            }
            serde_json::to_vec(&status)
        }
        MirrorRequest::Create {
            spec,
            replaces,
            keeps_local_acls,
        } => serde_json::to_vec(&mirroring.create(spec, replaces, keeps_local_acls).await),
        MirrorRequest::Promote {
            name,
            topics,
            accepted_groups,
        } => serde_json::to_vec(&mirroring.promote(name, topics, accepted_groups).await),
        MirrorRequest::Failover { name, topics } => {
            serde_json::to_vec(&mirroring.failover(name, topics).await)
        }
        MirrorRequest::Delete { name } => serde_json::to_vec(&mirroring.delete(name).await),
    };
    Ok(response.expect("plain data serialises"))
}

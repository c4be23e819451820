//! Mirrors: their creation, status, promotion and deletion. Each inner error is the broker's reason for rejecting the request.

use crate::operations::exchange;
use crate::requests::MirrorRequest;
use millrace_client::{ClientError, Cluster};
use millrace_engine::mirror::status::{CreationReport, MirroringStatus, PromotionReport};
use millrace_meta::mirrors::MirrorSpec;

type Outcome<T> = Result<Result<T, String>, ClientError>;

/// May take a minute, which the timeouts of `cluster` must allow.
pub fn create(
    cluster: &mut Cluster,
    spec: MirrorSpec,
    replaces: bool,
    keeps_local_acls: bool,
) -> Outcome<CreationReport> {
    exchange(
        cluster,
        "cannot create the mirror",
        MirrorRequest::Create {
            spec,
            replaces,
            keeps_local_acls,
        },
    )
}

/// Without the topics and groups that the user may not describe.
pub fn status(cluster: &mut Cluster) -> Result<MirroringStatus, ClientError> {
    exchange(cluster, "the status of mirrors", MirrorRequest::Status)
}

/// Makes one attempt. The `accepted_groups` may skip or repeat records.
pub fn promote(
    cluster: &mut Cluster,
    name: String,
    topics: Option<String>,
    accepted_groups: Vec<String>,
) -> Outcome<PromotionReport> {
    exchange(
        cluster,
        "cannot promote",
        MirrorRequest::Promote {
            name,
            topics,
            accepted_groups,
        },
    )
}

pub fn failover(
    cluster: &mut Cluster,
    name: String,
    topics: Option<String>,
) -> Outcome<PromotionReport> {
    exchange(
        cluster,
        "cannot fail over",
        MirrorRequest::Failover { name, topics },
    )
}

pub fn delete(cluster: &mut Cluster, name: String) -> Outcome<()> {
    exchange(
        cluster,
        "cannot delete the mirror",
        MirrorRequest::Delete { name },
    )
}

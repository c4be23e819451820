//! Finds the coordinators of groups, in one request if the broker supports that.

use millrace_client::groups::Coordinator;
use millrace_client::requests::{CoordinatorType, find_coordinator};
use millrace_client::{ClientError, Cluster};
use millrace_plumbing::host_port::HostPort;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::{ErrorCode, Str};

/// The first version of FindCoordinator that takes several keys.
const BATCHED_VERSION: i16 = 4;

/// Returns a result for each group, in their order. Does not retry.
pub fn find(
    cluster: &mut Cluster,
    groups: &[&str],
) -> Result<Vec<Result<Coordinator, ClientError>>, ClientError> {
    let version = cluster.with_any(|conn| conn.version::<FindCoordinatorRequest>())?;
    let mut batch = Vec::new();
    if version >= BATCHED_VERSION {
        let coordinator_keys = groups
            .iter()
            .map(|group| Str::from(group.to_string()))
            .collect();
        batch = cluster
            .call_any(&FindCoordinatorRequest {
                coordinator_keys,
                ..Default::default()
            })?
            .coordinators;
    }
    let one = |group: &&str| {
        let what = || format!("the coordinator of group {}", group.escape_debug());
        let unavailable =
            || ClientError::broker(what(), ErrorCode::CoordinatorNotAvailable.code(), None);
        let (code, node, host, port) = if version >= BATCHED_VERSION {
            let found = batch
                .iter()
                .find(|found| *found.key == **group)
                .ok_or_else(unavailable)?;
            (
                found.error_code,
                found.node_id,
                found.host.clone(),
                found.port,
            )
        } else {
            let found =
                cluster.call_any(&find_coordinator(CoordinatorType::Group, group, version))?;
            (found.error_code, found.node_id, found.host, found.port)
        };
        ClientError::check(what, code, None)?;
        let at = HostPort::new(
            host.to_string(),
            u16::try_from(port).map_err(|_| unavailable())?,
        );
        cluster.update_broker(node, at.clone());
        Ok(Coordinator { node, at })
    };
    Ok(groups.iter().map(one).collect())
}

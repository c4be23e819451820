//! The client requests that the runs and scenarios of tiered storage share.

use super::bucket::{self, Batches};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::{CONVERGENCE_TIMEOUT, Cluster, machine};
use crate::sim::invariants::{Violation, liveness};
use millrace_rt::{self as rt, Joined};
use millrace_tier::Depth;
use millrace_tier::status::{RestoreOptions, RestoreReport, VerifyReport};
use millrace_types::node_id::NodeId;
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::time::Duration;

/// Timestamps with a special meaning in ListOffsets.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
pub const EARLIEST_LOCAL: i64 = -4;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Repeats `attempt` until it succeeds, for up to [`CONVERGENCE_TIMEOUT`].
pub async fn eventually<T>(
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Violation> {
    let deadline = rt::now() + CONVERGENCE_TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(why) if rt::now() > deadline => return Err(liveness::stuck(&why)),
            Err(_) => rt::sleep(RETRY_BACKOFF).await,
        }
    }
}

/// Changes settings of the client's topic, with one request to `node`.
pub async fn alter(
    client: &mut Client,
    node: NodeId,
    configs: &[(&str, &str)],
) -> Result<(), String> {
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: name.to_string().into(),
        config_operation: operation::SET,
        value: Some(value.to_string().into()),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: resource::TOPIC,
            resource_name: client.topic.into(),
            configs: configs.iter().map(config).collect(),
        }],
        validate_only: false,
    };
    let response = client
        .call(node, &request, 1)
        .await
        .map_err(|_| "no response")?;
    let result = &response.responses[0];
    match result.error_code {
        0 => Ok(()),
        code => Err(format!("error {code}: {:?}", result.error_message)),
    }
}

/// Starts `millrace tier restore --force --ignore-acls` on any running node.
pub fn restore(cluster: &Cluster) -> Joined<Result<RestoreReport, String>> {
    let node = cluster.images()[0].node_id;
    let broker = cluster.broker(node);
    let options = RestoreOptions {
        fences_owner: true,
        ignores_acls: true,
    };
    cluster.sim.spawn_on(machine(node), async move {
        broker.tiering().restore(options).await
    })
}

/// Starts `millrace tier verify` on any running node.
pub fn verify(cluster: &Cluster, depth: Depth) -> Joined<Result<VerifyReport, String>> {
    let node = cluster.images()[0].node_id;
    let broker = cluster.broker(node);
    cluster.sim.spawn_on(machine(node), async move {
        broker.tiering().verify(None, depth).await
    })
}

pub async fn list_offset(
    client: &mut Client,
    index: i32,
    timestamp: i64,
) -> Result<i64, Violation> {
    eventually(async || {
        let offset = client.list_offset(index, timestamp).await;
        offset.ok_or_else(|| {
            format!(
                "ListOffsets({timestamp}) fails for {}-{index}",
                client.topic
            )
        })
    })
    .await
}

/// Reads from the log start, which may advance meanwhile, to the high watermark.
pub async fn read_log(client: &mut Client, index: i32) -> Result<Batches, Violation> {
    let end = list_offset(client, index, LATEST).await?;
    let (mut log, mut next) = (Batches::new(), 0);
    eventually(async || {
        next = next.max(client.earliest(index).await.unwrap_or(0));
        while next < end {
            let records = client.fetch(index, next).await.unwrap_or_default();
            let batches = bucket::batches(records.into());
            let offsets = bucket::offsets(&batches)
                .ok_or_else(|| format!("{}-{index} cannot be read at {next}", client.topic))?;
            assert!(
                offsets.contains(&next),
                "a fetch at {next} returns {offsets:?}"
            );
            next = offsets.end;
            log.extend(batches);
        }
        Ok(())
    })
    .await?;
    Ok(log)
}

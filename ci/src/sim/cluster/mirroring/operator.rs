//! The requests of `millrace mirror` in a simulated cluster.

use super::faults::sleep_ms;
use super::source::{BROKERS, address};
use crate::sim::cluster::nodes::{CONVERGENCE_TIMEOUT, Cluster, client_address};
use crate::sim::invariants::{Violation, liveness};
use crate::sim::wire::Conn;
use millrace_engine::mirror::status::{
    CreationReport, MirrorStatus, MirroringStatus, PromotionReport,
};
use millrace_meta::mirrors::MirrorSpec;
use millrace_rt as rt;
use millrace_wire::manage_cluster::ManageClusterRequest;
use serde_json::{Value, json};

pub const MIRROR: &str = "old";

pub fn spec() -> MirrorSpec {
    MirrorSpec {
        name: MIRROR.into(),
        source: (0..BROKERS).map(address).collect(),
        topics: ".*".into(),
        copies_acls: true,
        ..MirrorSpec::default()
    }
}

/// Sends a request to a random node.
pub async fn call(cluster: &Cluster, request: Value) -> Result<Value, String> {
    let nodes = cluster.nodes();
    let node = nodes[cluster.sim.random() as usize % nodes.len()];
    let lost = |_| format!("node {node} does not respond");
    let mut conn = Conn::open_at(client_address(node)).await.map_err(lost)?;
    let response = conn
        .call(
            &ManageClusterRequest {
                request: request.to_string().into(),
            },
            0,
        )
        .await
        .map_err(lost)?;
    assert_eq!(response.error_message, None);
    Ok(serde_json::from_slice(&response.response).expect("a response is JSON"))
}

pub async fn create(cluster: &Cluster, spec: &MirrorSpec) -> Result<CreationReport, String> {
    serde_json::from_value(
        call(
            cluster,
            json!({"mirror": "create", "spec": spec, "replaces": false}),
        )
        .await?,
    )
    .expect("a valid response")
}

pub async fn status(cluster: &Cluster) -> Result<MirrorStatus, String> {
    let mut status: MirroringStatus =
        serde_json::from_value(call(cluster, json!({"mirror": "status"})).await?)
            .expect("a valid response");
    status
        .mirrors
        .remove(MIRROR)
        .ok_or_else(|| "there is no mirror".into())
}

/// `verb` is `promote` or `failover`. Blockers count as an error.
pub async fn promote(
    cluster: &Cluster,
    verb: &str,
    topics: Option<&str>,
) -> Result<PromotionReport, String> {
    let response = call(
        cluster,
        json!({"mirror": verb, "name": MIRROR, "topics": topics}),
    )
    .await?;
    let report = serde_json::from_value::<Result<PromotionReport, String>>(response)
        .expect("a valid response")?;
    if report.blockers.is_empty() {
        Ok(report)
    } else {
        Err(report.blockers.join("; "))
    }
}

/// Repeats `attempt` until it succeeds.
pub async fn eventually<T>(
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Violation> {
    let deadline = rt::now() + 2 * CONVERGENCE_TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(why) if rt::now() > deadline => return Err(liveness::stuck(&why)),
            Err(_) => sleep_ms(300).await,
        }
    }
}

//! Serves the [`NodeReport`] as a read-only config of the default broker resource.
//!
//! It is returned only to a request for exactly that key, so Kafka's clients and tools never see it.

use crate::authorizer::Authorizer;
use crate::handlers::common::rejection::Rejection;
use crate::service::Service;
use millrace_engine::api::NodeReport;
use millrace_meta::access::Operation;
use millrace_wire::Str;
use millrace_wire::config_codes::{resource, source};
use millrace_wire::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};

pub(super) fn is_requested(requested: &DescribeConfigsResource) -> bool {
    let keys = requested.configuration_keys.as_deref();
    requested.resource_type == resource::BROKER
        && requested.resource_name.is_empty()
        && matches!(keys, Some([key]) if **key == *NodeReport::CONFIG_NAME)
}

pub(super) async fn describe(
    service: &Service,
    authorizer: &Authorizer,
) -> Result<Vec<DescribeConfigsResourceResult>, Rejection> {
    // The same permission as for DescribeQuorum and DescribeLogDirs, which the report complements.
    if !authorizer.cluster(Operation::Describe) {
        return Err(Rejection::cluster_denied());
    }
    let mut report = NodeReport::collect(&service.engine.metadata).await?;
    let image = service.engine.image();
    let hidden = image
        .topics()
        .filter(|topic| !authorizer.can_describe_topic(&topic.name));
    report.hidden_partitions = hidden.map(|topic| topic.partitions.len() as u64).sum();
    let json = serde_json::to_string(&report).expect("plain data serialises");
    Ok(vec![DescribeConfigsResourceResult {
        name: Str::from_static(NodeReport::CONFIG_NAME),
        value: Some(json.into()),
        read_only: true,
        config_source: source::DEFAULT,
        ..Default::default()
    }])
}

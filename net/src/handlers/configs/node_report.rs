//! Serves the [`NodeReport`] as a read-only config of the default broker resource.
//!
//! It is returned only to a request for exactly that key, so Kafka's clients and tools never see it.

use crate::handlers::common::refusal::Refusal;
use crate::rights::Rights;
use crate::service::Service;
use crate::wire::config_codes::{resource, source};
use crate::wire::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
};
use crate::wire::Str;
use millrace_engine::api::meta::access::Operation;
use millrace_engine::api::NodeReport;

pub(super) fn is_requested(requested: &DescribeConfigsResource) -> bool {
    let keys = requested.configuration_keys.as_deref();
    requested.resource_type == resource::BROKER
        && requested.resource_name.is_empty()
        && matches!(keys, Some([key]) if **key == *NodeReport::CONFIG_NAME)
}

pub(super) async fn describe(
    service: &Service,
    rights: &Rights,
    requested: DescribeConfigsResource,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult {
        resource_type: requested.resource_type,
        resource_name: requested.resource_name,
        ..Default::default()
    };
    match report(service, rights).await {
        Ok(json) => result.configs.push(DescribeConfigsResourceResult {
            name: Str::from_static(NodeReport::CONFIG_NAME),
            value: Some(json.into()),
            read_only: true,
            config_source: source::DEFAULT,
            ..Default::default()
        }),
        Err(refusal) => {
            result.error_code = refusal.code.code();
            result.error_message = Some(refusal.message.into());
        }
    }
    result
}

async fn report(service: &Service, rights: &Rights) -> Result<String, Refusal> {
    // The same permission as for DescribeQuorum and DescribeLogDirs, which the report complements.
    if !rights.cluster(Operation::Describe) {
        return Err(Refusal::of_cluster());
    }
    let mut report = NodeReport::collect(&service.engine.metadata).await?;
    let image = service.engine.image();
    let hidden = image
        .topics()
        .filter(|topic| !rights.sees_topic(&topic.name));
    report.hidden_partitions = hidden.map(|topic| topic.partitions.len() as u64).sum();
    Ok(serde_json::to_string(&report).expect("plain data serialises"))
}

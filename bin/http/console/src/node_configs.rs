//! The settings of a node, which only that node knows.

use super::caller::{CLUSTER, Caller};
use millrace_http_server::error::{ApiError, ApiResult, check_code, respond};
use millrace_meta::access::Operation;
use millrace_types::node_id::NodeId;
use millrace_wire::config_codes::{resource, source};
use millrace_wire::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use serde_json::json;

pub async fn describe(caller: Caller, node: &str) -> ApiResult {
    caller.require(Operation::DescribeConfigs, CLUSTER)?;
    let broker = node
        .parse()
        .ok()
        .and_then(|id| caller.image.broker(NodeId(id)));
    let id = broker
        .ok_or_else(|| ApiError::not_found(format!("node {node} does not exist")))?
        .id;
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: resource::BROKER,
            resource_name: id.to_string().into(),
            configuration_keys: None,
        }],
        include_synonyms: true,
        include_documentation: true,
    };
    let mut configs = Vec::new();
    for result in caller.kafka(id, request, 4).await?.results {
        check_code(result.error_code, result.error_message.as_ref())?;
        configs.extend(result.configs.iter().map(|config| {
            let source = match config.config_source {
                source::DYNAMIC_BROKER => "node",
                source::DYNAMIC_DEFAULT_BROKER => "cluster",
                source::STATIC_BROKER => "startup",
                _ => "default",
            };
            let configured = config
                .synonyms
                .first()
                .and_then(|first| first.value.as_deref());
            json!({
                "name": &*config.name,
                "value": config.value.as_deref(),
                "configured_value": configured,
                "source": source,
                "sensitive": config.is_sensitive,
                "documentation": config.documentation.as_deref().unwrap_or_default(),
            })
        }));
    }
    Ok(respond(json!({"configs": configs})))
}

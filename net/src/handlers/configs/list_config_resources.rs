//! ListConfigResources: lists the resources that DescribeConfigs can describe. Client metrics have no configs here.

use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_wire::config_codes::resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use millrace_wire::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use millrace_wire::{ErrorCode, Str};

/// First version that can select types.
const TYPES_VERSION_MIN: i16 = 1;

impl_has_error!(ListConfigResourcesResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ListConfigResourcesRequest,
    version: i16,
) -> ListConfigResourcesResponse {
    let requested = request.resource_types;
    let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    if requested.iter().any(|code| !known.contains(code)) {
        return ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..Default::default()
        };
    }
    let wants = |code| match version {
        TYPES_VERSION_MIN.. => requested.is_empty() || requested.contains(&code),
        ..TYPES_VERSION_MIN => code == CLIENT_METRICS,
    };
    let image = service.engine.image();
    let mut config_resources = Vec::new();
    let mut list = |name: String, resource_type| {
        config_resources.push(ConfigResource {
            resource_name: Str::from(name),
            resource_type,
        });
    };
    if wants(TOPIC) {
        let names = image.topics().map(|topic| topic.name.clone());
        names.for_each(|name| list(name, TOPIC));
    }
    let brokers = service.advertised(&image).brokers();
    let has_log = service.config.loggers.0.is_some();
    for (kind, has) in [(BROKER, true), (BROKER_LOGGER, has_log)] {
        if has && wants(kind) {
            let ids = brokers.iter().map(|broker| broker.id.to_string());
            ids.for_each(|id| list(id, kind));
        }
    }
    if wants(GROUP) {
        let groups = image.group_configs.keys().cloned();
        groups.for_each(|name| list(name, GROUP));
    }
    ListConfigResourcesResponse {
        config_resources,
        ..Default::default()
    }
}

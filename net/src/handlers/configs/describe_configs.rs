//! DescribeConfigs: the configs of resources, with their sources and documentation. Sensitive values are never returned.

use crate::advertised::AdvertisedBrokers;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::items::deduplicate;
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::handlers::configs::resource::{self as resources, ConfigResource};
use crate::handlers::configs::{broker_loggers, network_settings, node_report};
use crate::service::Service;
use millrace_meta::Image;
use millrace_meta::access::Operation;
use millrace_meta::config::{ConfigEntry, UnknownEntry};
use millrace_rt as rt;
use millrace_wire::config_codes::resource;
use millrace_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use millrace_wire::{ErrorCode, Str};

/// First version with types and documentation.
const DOCUMENTATION_VERSION_MIN: i16 = 3;
/// Settings of one response; the resource that reaches this number is still shown whole. A setting takes some hundred
/// bytes.
const ENTRIES_MAX: usize = 200_000;

impl_has_error!(DescribeConfigsResponse: results.error_code);

/// Which details of a setting to show.
#[derive(Clone, Copy)]
struct DescribeOptions {
    synonyms: bool,
    documentation: bool,
    types: bool,
}

pub(crate) async fn handle(
    service: &Service,
    request: DescribeConfigsRequest,
    version: i16,
    client: &ClientContext,
) -> DescribeConfigsResponse {
    let image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    let shown = DescribeOptions {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation && version >= DOCUMENTATION_VERSION_MIN,
        types: version >= DOCUMENTATION_VERSION_MIN,
    };
    let advertised = service.advertised(&image);
    let resource = |requested: &DescribeConfigsResource| {
        (requested.resource_type, requested.resource_name.clone())
    };
    let mut results = Vec::new();
    let mut entries = 0;
    for requested in deduplicate(request.resources, resource) {
        let described = if entries >= ENTRIES_MAX {
            Err(too_many())
        } else if node_report::is_requested(&requested) {
            node_report::describe(service, &authorizer).await
        } else {
            describe_resource(service, &advertised, &authorizer, &requested, shown)
        };
        let (error_code, error_message) = error_fields(described.as_ref().err().cloned());
        let configs = described.unwrap_or_default();
        entries += configs.len();
        results.push(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: requested.resource_type,
            resource_name: requested.resource_name,
            configs,
        });
        rt::yield_if_needed().await;
    }
    DescribeConfigsResponse {
        results,
        ..Default::default()
    }
}

fn too_many() -> Rejection {
    let why = format!(
        "The response has reached the limit of {ENTRIES_MAX} configs. Describe fewer resources per request."
    );
    Rejection::new(ErrorCode::PolicyViolation, why)
}

fn describe_resource(
    service: &Service,
    advertised: &AdvertisedBrokers<'_>,
    authorizer: &Authorizer,
    requested: &DescribeConfigsResource,
    shown: DescribeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, Rejection> {
    let (kind, name) = (requested.resource_type, &*requested.resource_name);
    resources::authorize(authorizer, Operation::DescribeConfigs, kind, name)?;
    let mut configs = if kind == resource::BROKER_LOGGER {
        broker_loggers::describe(service, advertised, name)?
    } else {
        let resource = ConfigResource::find(advertised, kind, name)?;
        settings(service, advertised.image, resource, shown)
    };
    // An empty list means all, as null does.
    if let Some(keys) = requested
        .configuration_keys
        .as_ref()
        .filter(|keys| !keys.is_empty())
    {
        configs.retain(|config| keys.contains(&config.name));
    }
    Ok(configs)
}

fn settings(
    service: &Service,
    image: &Image,
    resource: ConfigResource,
    shown: DescribeOptions,
) -> Vec<DescribeConfigsResourceResult> {
    let (entries, unknown) = match resource {
        ConfigResource::Topic(topic) => (image.describe_topic(&topic), Vec::new()),
        ConfigResource::ThisNode => {
            let mut entries = image.describe_broker();
            network_settings::correct(&mut entries, service, image);
            (entries, image.describe_unknown())
        }
        ConfigResource::AllNodes => (
            image.describe_cluster_default(),
            image.describe_unknown_default(),
        ),
        ConfigResource::Group(group) => (image.describe_group(&group), Vec::new()),
        ConfigResource::OtherNode(_) | ConfigResource::ClientMetrics => (Vec::new(), Vec::new()),
    };
    let known = entries
        .into_iter()
        .map(|entry| describe_config(entry, shown));
    let unknown = unknown
        .into_iter()
        .map(|entry| describe_unknown_config(entry, shown));
    known.chain(unknown).collect()
}

/// A setting of unknown type may be a secret.
fn describe_unknown_config(
    entry: UnknownEntry,
    shown: DescribeOptions,
) -> DescribeConfigsResourceResult {
    let (name, source) = (Str::from(entry.name), entry.source.code());
    let (kind, value) = entry.visible.unzip();
    let value = value.map(Str::from);
    let synonym = DescribeConfigsSynonym {
        name: name.clone(),
        value: value.clone(),
        source,
    };
    DescribeConfigsResourceResult {
        name,
        config_source: source,
        is_sensitive: value.is_none(),
        read_only: value.is_none(),
        config_type: kind.filter(|_| shown.types).map_or(0, |kind| kind.code()),
        value,
        synonyms: if shown.synonyms {
            vec![synonym]
        } else {
            vec![]
        },
        ..Default::default()
    }
}

fn describe_config(entry: ConfigEntry, shown: DescribeOptions) -> DescribeConfigsResourceResult {
    let value = |value: Option<String>| value.filter(|_| !entry.sensitive).map(Str::from);
    let synonyms = if shown.synonyms {
        entry.synonyms
    } else {
        Vec::new()
    };
    DescribeConfigsResourceResult {
        name: Str::from_static(entry.name),
        read_only: entry.read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.sensitive,
        synonyms: synonyms
            .into_iter()
            .map(|synonym| DescribeConfigsSynonym {
                name: Str::from_static(synonym.name),
                value: value(synonym.value),
                source: synonym.source.code(),
            })
            .collect(),
        config_type: if shown.types { entry.kind.code() } else { 0 },
        documentation: shown.documentation.then(|| Str::from_static(entry.doc)),
        value: value(entry.value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_meta::config::{ConfigSource, ConfigSynonym, ConfigType};

    #[test]
    fn sensitive_values_are_not_shown_not_even_as_synonyms() {
        let entry = |sensitive| ConfigEntry {
            name: "n",
            value: Some("secret".into()),
            source: ConfigSource::StaticBroker,
            kind: ConfigType::Password,
            read_only: true,
            sensitive,
            synonyms: vec![ConfigSynonym {
                name: "n",
                value: Some("secret".into()),
                source: ConfigSource::StaticBroker,
            }],
            doc: "d",
        };
        let all = DescribeOptions {
            synonyms: true,
            documentation: true,
            types: true,
        };
        let hidden = describe_config(entry(true), all);
        assert_eq!(
            (hidden.value, hidden.synonyms[0].value.clone()),
            (None, None)
        );
        let open = describe_config(entry(false), all);
        assert_eq!(open.value.as_deref(), Some("secret"));
        assert_eq!(
            (
                open.config_type,
                open.config_source,
                open.documentation.as_deref()
            ),
            (9, 4, Some("d"))
        );
        let bare = describe_config(
            entry(false),
            DescribeOptions {
                synonyms: false,
                documentation: false,
                types: false,
            },
        );
        assert_eq!(
            (bare.synonyms.len(), bare.documentation, bare.config_type),
            (0, None, 0)
        );
    }
}

//! AlterConfigs: replaces all configs of a resource, atomically. A resource that is listed twice is not changed.

use crate::advertised::AdvertisedBrokers;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::change::change_metadata_as;
use crate::handlers::common::items::{for_each, occurrences};
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::handlers::configs::broker_loggers;
use crate::handlers::configs::resource::{ConfigResource, authorize, node_named};
use crate::service::Service;
use millrace_meta::access::Operation;
use millrace_meta::config::{Note, check_dynamic_protection, notes};
use millrace_meta::{ConfigEdit, MetaError, Overrides};
use millrace_wire::alter_configs::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse, AlterableConfig,
};
use millrace_wire::config_codes::resource;
use millrace_wire::{ErrorCode, Str};

impl_has_error!(AlterConfigsResponse: responses.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: AlterConfigsRequest,
    client: &ClientContext,
) -> AlterConfigsResponse {
    let wanted = request.resources.into_iter().map(|resource| ResourceEdit {
        kind: resource.resource_type,
        name: resource.resource_name,
        edit: edit(resource.configs),
    });
    AlterConfigsResponse {
        responses: alter_all(service, client, wanted.collect(), request.validate_only).await,
        ..Default::default()
    }
}

/// A resource, and how its settings are to change.
pub(super) struct ResourceEdit {
    pub(super) kind: i8,
    pub(super) name: Str,
    pub(super) edit: Result<ConfigEdit, Rejection>,
}

/// Changes the settings of several resources, each by itself. Serves AlterConfigs and IncrementalAlterConfigs.
pub(super) async fn alter_all(
    service: &Service,
    client: &ClientContext,
    wanted: Vec<ResourceEdit>,
    validate_only: bool,
) -> Vec<AlterConfigsResourceResponse> {
    let image = service.engine.image();
    let advertised = service.advertised(&image);
    let counts = occurrences(
        wanted
            .iter()
            .map(|w| canonical(&advertised, w.kind, &w.name)),
    );
    let (advertised, counts) = (&advertised, &counts);
    let authorizer = &client.authorizer_for(&image);
    let one = |wanted: ResourceEdit| async move {
        let ResourceEdit { kind, name, edit } = wanted;
        let repeated = counts[&canonical(advertised, kind, &name)] > 1;
        let altered = match may_alter(authorizer, kind, &name, repeated) {
            Ok(()) => alter(service, client, kind, &name, edit, validate_only).await,
            Err(rejection) => Err(rejection),
        };
        let (error_code, error_message) = error_fields(altered.err());
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: kind,
            resource_name: name,
        }
    };
    for_each(wanted, one).await
}

/// The same name for all ids of this node: its cores share its settings.
fn canonical(advertised: &AdvertisedBrokers<'_>, kind: i8, name: &Str) -> (i8, Str) {
    let node = (kind == resource::BROKER).then(|| node_named(advertised, name));
    let own = node.flatten() == Some(advertised.image.node_id);
    let name = if own {
        Str::from(advertised.image.node_id.to_string())
    } else {
        name.clone()
    };
    (kind, name)
}

fn may_alter(
    authorizer: &Authorizer,
    kind: i8,
    name: &str,
    repeated: bool,
) -> Result<(), Rejection> {
    if repeated {
        Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "Each resource must appear at most once.",
        ))
    } else {
        authorize(authorizer, Operation::AlterConfigs, kind, name)
    }
}

async fn alter(
    service: &Service,
    client: &ClientContext,
    kind: i8,
    name: &str,
    edit: Result<ConfigEdit, Rejection>,
    validate_only: bool,
) -> Result<(), Rejection> {
    let image = service.engine.image();
    let advertised = service.advertised(&image);
    if kind == resource::BROKER_LOGGER {
        return broker_loggers::alter(service, &advertised, name, &edit?, validate_only);
    }
    let (resource, edit) = (
        ConfigResource::find_to_alter(&advertised, kind, name)?,
        edit?,
    );
    if let ConfigResource::Group(group) = &resource {
        let checked = image.check_group_edit(group, &edit);
        checked.map_err(MetaError::from)?;
    }
    if kind == resource::BROKER {
        let (layers, none) = (image.layers(), Overrides::new());
        let (current, for_all) = match resource {
            ConfigResource::ThisNode => (layers.node, false),
            ConfigResource::AllNodes => (layers.cluster, true),
            _ => (&none, false),
        };
        let checked = check_dynamic_protection(&edit, current, layers.fixed, for_all);
        checked.map_err(|why| Rejection::new(ErrorCode::InvalidRequest, why))?;
    }
    if matches!(resource, ConfigResource::ThisNode) {
        let validated = service.config.validate_node_edit(&image, &edit).await;
        validated.map_err(|why| Rejection::new(ErrorCode::InvalidRequest, why))?;
    }
    let given: Vec<String> = edit.given().map(str::to_owned).collect();
    let Some(command) = resource.edit(&image, edit)? else {
        return Ok(());
    };
    let of_broker = kind == resource::BROKER;
    let changed = change_metadata_as(service, Some(client), command, validate_only).await;
    changed.map_err(|rejection| match rejection.code {
        // Kafka uses another code for the values of brokers than for those of topics (KAFKA-13609).
        ErrorCode::InvalidConfig if of_broker => {
            Rejection::new(ErrorCode::InvalidRequest, rejection.message)
        }
        _ => rejection,
    })?;
    if of_broker && !validate_only {
        log_notes(&given);
    }
    Ok(())
}

/// Logs which of the changed broker settings have no effect, and which are unknown.
fn log_notes(given: &[String]) {
    for note in notes(given.iter().map(String::as_str)) {
        match note {
            Note::WithoutEffect(line) => tracing::info!("{line}"),
            Note::Unknown(line) => tracing::warn!("{line}"),
        }
    }
}

fn edit(configs: Vec<AlterableConfig>) -> Result<ConfigEdit, Rejection> {
    let one = |config: AlterableConfig| match config.value {
        Some(value) => Ok((config.name.to_string(), value.to_string())),
        None => Err(null_value(&config.name)),
    };
    configs
        .into_iter()
        .map(one)
        .collect::<Result<_, _>>()
        .map(ConfigEdit::Replace)
}

pub(super) fn null_value(name: &str) -> Rejection {
    Rejection::new(
        ErrorCode::InvalidRequest,
        format!("Null value not supported for : {name}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_values_are_rejected() {
        let config = |value: Option<&'static str>| AlterableConfig {
            name: "retention.ms".into(),
            value: value.map(Into::into),
        };
        let given = edit(vec![config(Some("5"))]).unwrap();
        assert_eq!(
            given,
            ConfigEdit::Replace(vec![("retention.ms".into(), "5".into())])
        );
        assert_eq!(
            edit(vec![config(Some("5")), config(None)])
                .unwrap_err()
                .code,
            ErrorCode::InvalidRequest
        );
    }
}

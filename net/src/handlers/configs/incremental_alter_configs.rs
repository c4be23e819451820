//! IncrementalAlterConfigs: sets, deletes, appends to and subtracts from individual configs.
//! Each resource is changed atomically. A resource that is listed twice is not changed.

use crate::client_context::ClientContext;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::handlers::configs::alter_configs::{ResourceEdit, alter_all, null_value};
use crate::service::Service;
use millrace_meta::{ConfigEdit, ConfigOp};
use millrace_wire::ErrorCode;
use millrace_wire::config_codes::operation;
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

impl_has_error!(IncrementalAlterConfigsResponse: responses.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: IncrementalAlterConfigsRequest,
    client: &ClientContext,
) -> IncrementalAlterConfigsResponse {
    let wanted = request.resources.into_iter().map(|resource| ResourceEdit {
        kind: resource.resource_type,
        name: resource.resource_name,
        edit: resource
            .configs
            .into_iter()
            .map(operation)
            .collect::<Result<_, _>>()
            .map(ConfigEdit::Incremental),
    });
    let altered = alter_all(service, client, wanted.collect(), request.validate_only).await;
    let responses = altered
        .into_iter()
        .map(|altered| AlterConfigsResourceResponse {
            error_code: altered.error_code,
            error_message: altered.error_message,
            resource_type: altered.resource_type,
            resource_name: altered.resource_name,
        });
    IncrementalAlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    }
}

fn operation(config: AlterableConfig) -> Result<(String, ConfigOp), Rejection> {
    let make = match config.config_operation {
        operation::DELETE => return Ok((config.name.to_string(), ConfigOp::Delete)),
        operation::SET => ConfigOp::Set,
        operation::APPEND => ConfigOp::Append,
        operation::SUBTRACT => ConfigOp::Subtract,
        i8::MIN..=i8::MAX => {
            let message = format!(
                "Unknown operation type id {} for {}",
                config.config_operation, config.name
            );
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
    };
    match config.value {
        Some(value) => Ok((config.name.to_string(), make(value.to_string()))),
        None => Err(null_value(&config.name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_four_operations_and_nothing_else() {
        let op = |config_operation, value: Option<&'static str>| {
            operation(AlterableConfig {
                name: "n".into(),
                config_operation,
                value: value.map(Into::into),
            })
            .map(|(_, op)| op)
            .map_err(|rejection| rejection.code)
        };
        let v = || "v".to_owned();
        assert_eq!(op(0, Some("v")), Ok(ConfigOp::Set(v())));
        assert_eq!(op(1, None), Ok(ConfigOp::Delete));
        assert_eq!(op(1, Some("ignored")), Ok(ConfigOp::Delete));
        assert_eq!(op(2, Some("v")), Ok(ConfigOp::Append(v())));
        assert_eq!(op(3, Some("v")), Ok(ConfigOp::Subtract(v())));
        for (kind, value) in [
            (0, None),
            (2, None),
            (3, None),
            (4, Some("v")),
            (-1, Some("v")),
        ] {
            assert_eq!(
                op(kind, value),
                Err(ErrorCode::InvalidRequest),
                "operation {kind}"
            );
        }
    }
}

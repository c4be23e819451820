//! Log levels as the configs of the broker logger resource. A request changes all of its levels or none.

use crate::advertised::AdvertisedBrokers;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::configs::resource::node_named;
use crate::loggers::{LEVELS, LogLevels, ROOT};
use crate::service::Service;
use millrace_meta::{ConfigEdit, ConfigOp};
use millrace_wire::config_codes::source;
use millrace_wire::describe_configs::DescribeConfigsResourceResult;
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeSet;

fn reject<T>(code: ErrorCode, why: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::new(code, why))
}

/// The log of the named broker, which must be this one.
fn of_broker<'a>(
    service: &'a Service,
    advertised: &AdvertisedBrokers<'_>,
    name: &str,
) -> Result<&'a dyn LogLevels, Rejection> {
    if node_named(advertised, name) != Some(advertised.image.node_id) {
        let own = advertised.local_broker_ids();
        let why = format!("Unexpected broker id, expected {own} but received {name}");
        return reject(ErrorCode::InvalidRequest, why);
    }
    match &service.config.loggers.0 {
        Some(log) => Ok(&**log),
        None => reject(
            ErrorCode::InvalidRequest,
            "Logging is not configured on this broker.",
        ),
    }
}

/// Lists all loggers with their levels.
pub(super) fn describe(
    service: &Service,
    advertised: &AdvertisedBrokers<'_>,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, Rejection> {
    let entry = |(logger, level): (String, &'static str)| DescribeConfigsResourceResult {
        name: Str::from(logger),
        value: Some(Str::from_static(level)),
        config_source: source::DYNAMIC_BROKER_LOGGER,
        ..Default::default()
    };
    let levels = of_broker(service, advertised, name)?.levels();
    Ok(levels.into_iter().map(entry).collect())
}

/// Changes levels. They last until the broker stops.
pub(super) fn alter(
    service: &Service,
    advertised: &AdvertisedBrokers<'_>,
    name: &str,
    edit: &ConfigEdit,
    validate_only: bool,
) -> Result<(), Rejection> {
    let ConfigEdit::Incremental(ops) = edit else {
        return reject(
            ErrorCode::InvalidRequest,
            "Log levels can only be changed with IncrementalAlterConfigs.",
        );
    };
    let log = of_broker(service, advertised, name)?;
    let known: BTreeSet<String> = log.levels().into_iter().map(|(name, _)| name).collect();
    let changes: Vec<_> = ops
        .iter()
        .map(|(logger, op)| Ok((logger.clone(), level(&known, logger, op)?)))
        .collect::<Result<_, Rejection>>()?;
    if validate_only {
        return Ok(());
    }
    log.change(&changes)
        .or_else(|why| reject(ErrorCode::UnknownServerError, why))?;
    for (logger, level) in changes {
        let level = level.as_deref().unwrap_or("the level of its parent logger");
        // A warning, so that it shows even if lower levels are filtered out.
        tracing::warn!("log level of {logger} set to {level}");
    }
    Ok(())
}

/// The logger's new level, or `None` to follow the logger above it.
fn level(
    known: &BTreeSet<String>,
    logger: &str,
    op: &ConfigOp,
) -> Result<Option<String>, Rejection> {
    let exists = known.contains(logger);
    match op {
        ConfigOp::Append(_) | ConfigOp::Subtract(_) => reject(
            ErrorCode::InvalidRequest,
            "APPEND and SUBTRACT are not supported for log levels.",
        ),
        ConfigOp::Set(_) | ConfigOp::Delete if !exists => {
            let known = known.iter().map(String::as_str).collect::<Vec<_>>();
            let why = format!(
                "Logger {} does not exist! Available loggers: {}",
                logger.escape_debug(),
                known.join(", ")
            );
            reject(ErrorCode::InvalidConfig, why)
        }
        ConfigOp::Delete if logger == ROOT => reject(
            ErrorCode::InvalidRequest,
            "Removing the log level of the root logger is not allowed",
        ),
        ConfigOp::Delete => Ok(None),
        ConfigOp::Set(level) if LEVELS.contains(&level.as_str()) => Ok(Some(level.clone())),
        ConfigOp::Set(level) => {
            let why = format!(
                "Cannot set the log level of {logger} to {} as it is not a supported log level. Valid log levels are {}",
                level.escape_debug(),
                LEVELS.join(", ")
            );
            reject(ErrorCode::InvalidConfig, why)
        }
    }
}

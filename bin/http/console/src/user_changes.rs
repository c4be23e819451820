//! Creates and deletes SCRAM users, and changes their passwords.

use super::caller::{CLUSTER, Caller};
use axum::http::StatusCode;
use millrace_client::users;
use millrace_common::user_deletion;
use millrace_http_server::error::{ApiError, ApiResult, check_code};
use millrace_meta::access::Operation;
use millrace_wire::ErrorCode;
use millrace_wire::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use serde::Deserialize;
use serde_json::{Value, json};

const PASSWORD_BYTES_MAX: usize = 1_024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Password {
    password: String,
}

async fn alter(caller: &Caller, request: AlterUserScramCredentialsRequest) -> ApiResult<()> {
    let results = caller.kafka(caller.monitor.node, request, 0).await?.results;
    results
        .iter()
        .try_for_each(|result| check_code(result.error_code, result.error_message.as_ref()))
}

fn missing(name: &str) -> ApiError {
    ApiError::not_found(format!("user {name} does not exist"))
}

/// Creating a user never replaces a password, which would disconnect that user's clients.
pub async fn set_password(
    caller: Caller,
    name: &str,
    Password { password }: Password,
    is_new: bool,
) -> ApiResult<Value> {
    caller.require(Operation::Alter, CLUSTER)?;
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(ApiError::invalid(format!(
            "a password has 1 to {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    match caller.monitor.catch_up().await?.users.get(name) {
        Some(_) if is_new => {
            return Err(ApiError::conflict(format!(
                "user {name} exists; change its password instead"
            )));
        }
        None if !is_new => return Err(missing(name)),
        None if name.starts_with("User:") || name.trim() != name => {
            return Err(ApiError::invalid(
                "give the user's name without User: in front or spaces around it",
            ));
        }
        _ => {}
    }
    let user = name.to_owned();
    let hashing = tokio::task::spawn_blocking(move || {
        users::UPSERTION_ORDER.map(|hash| users::upsertion(&user, hash, &password))
    });
    for request in hashing
        .await
        .map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
    {
        alter(&caller, request).await?;
    }
    Ok(json!({"user": name}))
}

pub async fn delete(caller: Caller, name: &str) -> ApiResult<Value> {
    caller.require(Operation::Alter, CLUSTER)?;
    if caller.identity.user() == Some(name) {
        return Err(ApiError::conflict(
            "deleting your own user could lock everyone out; sign in as another, or use `millrace user delete`",
        ));
    }
    let image = caller.monitor.catch_up().await?;
    for hash in image
        .users
        .get(name)
        .ok_or_else(|| missing(name))?
        .keys
        .keys()
    {
        alter(&caller, users::deletion(name, *hash)).await?;
    }
    let reason = match remove_acls_and_quotas(&caller, name).await {
        Ok(None) => return Ok(json!({"user": name})),
        Ok(Some(reason)) => reason,
        Err(error) if error.status == StatusCode::FORBIDDEN => user_deletion::NOT_PERMITTED,
        Err(error) => {
            let warning = user_deletion::kept_warning(name, &error.message);
            let message = format!("the user is deleted, but {warning}");
            return Err(ApiError::new(error.status, message));
        }
    };
    let warning = user_deletion::kept_warning(name, reason);
    Ok(json!({"user": name, "warnings": [warning]}))
}

/// Returns the reason if they must stay.
async fn remove_acls_and_quotas(caller: &Caller, name: &str) -> ApiResult<Option<&'static str>> {
    let node = caller.monitor.node;
    let request = user_deletion::describe_node(node.0);
    for result in caller.kafka(node, request, 4).await?.results {
        check_code(result.error_code, result.error_message.as_ref())?;
        if let Some(reason) = user_deletion::reason_to_keep(name, &result.configs) {
            return Ok(Some(reason));
        }
    }
    let request = user_deletion::delete_acls(name);
    for result in caller.kafka(node, request, 3).await?.filter_results {
        if result.error_code != ErrorCode::SecurityDisabled.code() {
            check_code(result.error_code, result.error_message.as_ref())?;
        }
        for acl in result.matching_acls {
            check_code(acl.error_code, acl.error_message.as_ref())?;
        }
    }
    let request = user_deletion::describe_quotas(name);
    let found = caller.kafka(node, request, 1).await?;
    check_code(found.error_code, found.error_message.as_ref())?;
    let request = user_deletion::remove_quotas(found.entries.unwrap_or_default());
    if !request.entries.is_empty() {
        for entry in caller.kafka(node, request, 1).await?.entries {
            check_code(entry.error_code, entry.error_message.as_ref())?;
        }
    }
    Ok(None)
}

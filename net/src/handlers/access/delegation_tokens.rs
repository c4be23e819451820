//! The four delegation token APIs. Tokens are not supported, so every request fails as it does on a Kafka broker without
//! `delegation.token.secret.key`.
//!
//! The APIs are served all the same, because consoles infer a broker's release from the keys that it advertises.

use crate::client_context::ClientContext;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::{ANONYMOUS, Operation, Resource};
use millrace_wire::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use millrace_wire::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use millrace_wire::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use millrace_wire::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use millrace_wire::{ErrorCode, Str};

/// The type of every authenticated principal.
const USER: &str = "User";

impl_has_error!(CreateDelegationTokenResponse: error_code);
impl_has_error!(RenewDelegationTokenResponse: error_code);
impl_has_error!(ExpireDelegationTokenResponse: error_code);
impl_has_error!(DescribeDelegationTokenResponse: error_code);

/// Token requests need a client that has authenticated, by SASL or with a certificate.
fn rejection(client: &ClientContext) -> ErrorCode {
    if client.authenticator.is_sasl_disabled && &*client.authenticator.principal() == ANONYMOUS {
        ErrorCode::DelegationTokenRequestNotAllowed
    } else {
        ErrorCode::DelegationTokenAuthDisabled
    }
}

/// Kafka's brokers set timestamps to -1 in their own errors. Its controller, which finds that tokens are disabled, leaves them 0.
fn timestamp_ms(error: ErrorCode) -> i64 {
    if error == ErrorCode::DelegationTokenAuthDisabled {
        0
    } else {
        -1
    }
}

pub(crate) async fn create(
    service: &Service,
    request: CreateDelegationTokenRequest,
    client: &ClientContext,
) -> CreateDelegationTokenResponse {
    let requester = client.authenticator.principal();
    let (kind, name) = requester.split_once(':').unwrap_or((USER, &requester));
    let (kind, name) = (Str::from(kind.to_owned()), Str::from(name.to_owned()));
    let (owner_kind, owner_name) = match request.owner_principal_name {
        Some(owner) if !owner.is_empty() => {
            (request.owner_principal_type.unwrap_or_default(), owner)
        }
        Some(_) | None => (kind.clone(), name.clone()),
    };
    let owner = format!("{}:{}", owner_kind.as_str(), owner_name.as_str());
    let authorizer = client.authorizer(service);
    let is_authorized = *owner == *requester
        || authorizer.authorize(Operation::CreateTokens, (Resource::User, &owner));
    let mut renewers = request.renewers.iter();
    let error = match rejection(client) {
        error @ ErrorCode::DelegationTokenRequestNotAllowed => error,
        _ if !is_authorized => ErrorCode::DelegationTokenAuthorizationFailed,
        _ if renewers.any(|renewer| renewer.principal_type.as_str() != USER) => {
            ErrorCode::InvalidPrincipalType
        }
        error => error,
    };
    CreateDelegationTokenResponse {
        error_code: error.code(),
        principal_type: owner_kind,
        principal_name: owner_name,
        token_requester_principal_type: kind,
        token_requester_principal_name: name,
        issue_timestamp_ms: timestamp_ms(error),
        expiry_timestamp_ms: timestamp_ms(error),
        max_timestamp_ms: timestamp_ms(error),
        ..Default::default()
    }
}

pub(crate) async fn renew(
    _request: RenewDelegationTokenRequest,
    client: &ClientContext,
) -> RenewDelegationTokenResponse {
    let error = rejection(client);
    RenewDelegationTokenResponse {
        error_code: error.code(),
        expiry_timestamp_ms: timestamp_ms(error),
        ..Default::default()
    }
}

pub(crate) async fn expire(
    _request: ExpireDelegationTokenRequest,
    client: &ClientContext,
) -> ExpireDelegationTokenResponse {
    let error = rejection(client);
    ExpireDelegationTokenResponse {
        error_code: error.code(),
        expiry_timestamp_ms: timestamp_ms(error),
        ..Default::default()
    }
}

pub(crate) async fn describe(
    _request: DescribeDelegationTokenRequest,
    client: &ClientContext,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse {
        error_code: rejection(client).code(),
        ..Default::default()
    }
}

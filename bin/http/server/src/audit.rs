//! Audit entries for HTTP requests, with the same fields as those of the Kafka listeners.

use crate::error::ApiError;
use axum::http::StatusCode;
use millrace_net::audit::{Entry, Field, Outcome};
use millrace_registry::Access;
use std::net::IpAddr;

pub fn entry(outcome: Outcome, access: &Access) -> Entry<'_> {
    Entry::new(outcome, access.address).with(Field::Principal, &access.principal)
}

/// `user` is empty if it is unknown. `listener` names the HTTP service.
pub fn authentication<'a>(
    outcome: Outcome,
    user: &str,
    (address, listener): (IpAddr, &'a str),
    mechanism: &'a str,
) -> Entry<'a> {
    let principal = (!user.is_empty()).then(|| format!("User:{user}"));
    Entry::new(outcome, address)
        .with(Field::Principal, principal.unwrap_or_default())
        .with(Field::Mechanism, mechanism)
        .resource("Listener", listener)
}

/// Logs a request that is turned away before its user is known.
pub fn log_refusal(origin: (IpAddr, &str), error: &ApiError) {
    authentication(Outcome::AuthenticationFailed, "", origin, "")
        .with(Field::Reason, &error.message)
        .log();
}

/// The resource that the path of a route names.
fn resource<'a>(path: &[&'a str]) -> (&'static str, &'a str) {
    match *path {
        ["topics", topic, ..] => ("Topic", topic),
        ["groups", group, ..] => ("Group", group),
        ["users", user, ..] => ("User", user),
        ["schemas", subject]
        | ["schemas", subject, "config"]
        | ["subjects" | "config" | "mode", subject, ..] => ("Subject", subject),
        _ => ("Cluster", millrace_meta::access::acls::CLUSTER_NAME),
    }
}

/// A request that may be logged.
pub struct Request<'a> {
    pub access: &'a Access,
    pub method: &'a str,
    pub path: &'a [&'a str],
}

impl Request<'_> {
    pub fn entry(&self, outcome: Outcome) -> Entry<'_> {
        let (kind, name) = resource(self.path);
        entry(outcome, self.access)
            .with(
                Field::Request,
                format!("{} /{}", self.method, self.path.join("/")),
            )
            .resource(kind, name)
    }

    /// Ignores errors other than 403.
    pub fn log_denial(&self, error: &ApiError) {
        if error.status == StatusCode::FORBIDDEN {
            self.entry(Outcome::Denied)
                .with(Field::Reason, &error.message)
                .log();
        }
    }

    /// `change` is left out of a rejected request, whose body may have been meant for a route with secrets.
    pub fn change<'a>(&'a self, change: &'a str, error: Option<&'a ApiError>) -> Entry<'a> {
        match error {
            None => self.entry(Outcome::Applied).with(Field::Change, change),
            // A change that timed out may still take effect.
            Some(error) if error.status.is_server_error() => self
                .entry(Outcome::NotConfirmed)
                .with(Field::Change, change)
                .with(Field::Reason, error.status.to_string()),
            Some(error) if error.status == StatusCode::FORBIDDEN => self
                .entry(Outcome::Denied)
                .with(Field::Reason, &error.message),
            Some(error) => self
                .entry(Outcome::Rejected)
                .with(Field::Reason, error.status.to_string()),
        }
    }
}

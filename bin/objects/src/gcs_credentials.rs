//! Selects the source of the tokens for Google Cloud Storage, and parses a service account's key.

use crate::credentials::{ReloadedFile, variable};
use crate::credentials_role::RoleCredentials;
use crate::gcs_metadata::MetadataServer;
use millrace_common::config::TierConfig;
use millrace_common::failure::Failure;
use millrace_plumbing::text::decode;
use object_store::gcp::{GcpCredentialProvider, GoogleCloudStorageBuilder};
use serde_json::{Map, Value};
use std::path::PathBuf;
use std::sync::Arc;

const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const SOURCES: &str = "Name the file with a service account's JSON key in --tier-credentials or GOOGLE_APPLICATION_CREDENTIALS. For the \
    service account of a machine or pod, pass --tier-instance-credentials.";

/// A builder with neither a key nor a provider would read gcloud's files or query the metadata server, so none is ever built.
pub(crate) fn provider(
    builder: &GoogleCloudStorageBuilder,
    config: &TierConfig,
) -> Result<GcpCredentialProvider, Failure> {
    if config.uses_instance_credentials {
        return Ok(Arc::new(RoleCredentials::new(Arc::new(
            MetadataServer::new(config)?,
        ))));
    }
    let of_flag = config
        .credentials
        .clone()
        .map(|path| ("tier-credentials", path));
    let (setting, path) = of_flag
        .or_else(|| Some((FILE_VARIABLE, PathBuf::from(variable(FILE_VARIABLE)?))))
        .ok_or_else(|| Failure::new("tier-url: no credentials").with_advice(SOURCES))?;
    let builder = builder.clone();
    let file = ReloadedFile::open(setting, &path, move |bytes| {
        // The key signs its own tokens, without a request.
        let client = builder
            .clone()
            .with_service_account_key(parse(bytes)?)
            .build();
        let client =
            client.map_err(|_may_quote_the_key| "its private_key is not an RSA key in PEM form")?;
        Ok(client.credentials().clone())
    });
    Ok(Arc::new(
        file.map_err(|failure| failure.with_advice(SOURCES))?,
    ))
}

/// Keeps only the fields of the key, as `object_store` would take an endpoint and other options from the rest.
fn parse(bytes: &[u8]) -> Result<String, String> {
    let json: Value = serde_json::from_str(&decode(bytes)?)
        .map_err(|error| format!("invalid JSON in line {}", error.line()))?;
    if let Some(kind @ ("authorized_user" | "external_account" | "impersonated_service_account")) =
        json["type"].as_str()
    {
        return Err(format!("credentials of the type {kind} are not supported"));
    }
    let mut key = Map::new();
    for name in ["client_email", "private_key_id", "private_key"] {
        let value = json[name].as_str().filter(|value| !value.is_empty());
        key.insert(
            name.to_owned(),
            value.ok_or_else(|| format!("it has no {name}"))?.into(),
        );
    }
    Ok(Value::Object(key).to_string())
}

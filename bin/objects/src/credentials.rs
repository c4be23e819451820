//! Selects the source of the S3 credentials, and follows changes of their file.

use crate::credentials_file;
use crate::credentials_role::RoleCredentials;
use async_trait::async_trait;
use millrace_common::config::TierConfig;
use millrace_common::failure::Failure;
use millrace_common::user_input::{bare, visible_path};
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider,
};
use object_store::{CredentialProvider, StaticCredentialProvider};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// With these, ECS and EKS announce a role.
const ROLE_VARIABLES: [(&str, Key); 6] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Key::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    (
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        Key::ContainerCredentialsRelativeUri,
    ),
    (
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        Key::ContainerCredentialsFullUri,
    ),
    (
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        Key::ContainerAuthorizationTokenFile,
    ),
];

/// Without the quotes and carriage return that an environment file leaves. An empty variable is unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    Some(bare(&std::env::var_os(name)?.to_string_lossy()).to_owned())
        .filter(|value| !value.is_empty())
}

/// A builder without a provider queries the instance metadata service. Only the flag builds such a builder.
pub(crate) fn provider(
    builder: &AmazonS3Builder,
    config: &TierConfig,
    unusable: impl Fn(object_store::Error) -> Failure,
) -> Result<AwsCredentialProvider, Failure> {
    if config.uses_instance_credentials {
        let given = ROLE_VARIABLES
            .iter()
            .filter_map(|(name, key)| Some((*key, variable(name)?)));
        let builder = given.fold(builder.clone(), |builder, (key, value)| {
            builder.with_config(key, value)
        });
        let issuer = builder.build().map_err(unusable)?.credentials().clone();
        return Ok(Arc::new(RoleCredentials::new(issuer)));
    }
    Ok(match &config.credentials {
        Some(path) => Arc::new(ReloadedFile::open(path)?),
        None => Arc::new(StaticCredentialProvider::new(from_variables()?)),
    })
}

fn from_variables() -> Result<AwsCredential, Failure> {
    let values = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
    ]
    .map(variable);
    credentials_file::validate(values).map_err(|why| {
        Failure::new(format!("tier-url: no usable credentials: {why}")).with_advice(
            "Pass --tier-credentials FILE, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For the IAM role of a machine or \
             pod, pass --tier-instance-credentials.",
        )
    })
}

fn read(path: &Path) -> Result<Arc<AwsCredential>, String> {
    credentials_file::read(path, variable("AWS_PROFILE").as_deref()).map(Arc::new)
}

struct ReloadedFile {
    path: PathBuf,
    /// The last valid content, and the time of the last read.
    latest: Mutex<(Arc<AwsCredential>, Instant)>,
}

impl ReloadedFile {
    fn open(path: &Path) -> Result<ReloadedFile, Failure> {
        let credential = read(path).map_err(|why| {
            // What names no file may be the keys themselves.
            let name = if matches!(path.try_exists(), Ok(false)) {
                "the file".to_owned()
            } else {
                visible_path(path)
            };
            Failure::new(format!("tier-credentials: cannot use {name}: {why}")).with_advice(
                "Name a file with the lines aws_access_key_id=... and aws_secret_access_key=...",
            )
        })?;
        Ok(ReloadedFile {
            path: path.to_owned(),
            latest: Mutex::new((credential, Instant::now())),
        })
    }
}

impl std::fmt::Debug for ReloadedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ReloadedFile").field(&self.path).finish()
    }
}

#[async_trait]
impl CredentialProvider for ReloadedFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (credential, read_at) = &mut *self.latest.lock().await;
        if read_at.elapsed() >= RELOAD_INTERVAL {
            *read_at = Instant::now();
            // A pipe can be read only once.
            if self.path.is_file() || !self.path.exists() {
                match read(&self.path) {
                    Ok(new) => *credential = new,
                    Err(why) => tracing::warn!(
                        "keeping the previous credentials: cannot use {}: {why}",
                        visible_path(&self.path)
                    ),
                }
            }
        }
        Ok(Arc::clone(credential))
    }
}

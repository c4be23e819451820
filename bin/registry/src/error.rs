//! The registry's errors. Clients match on the codes, and some on the texts of the 404s, so both are Confluent's.

use millrace_schema::types::SchemaError;

pub type Result<T> = std::result::Result<T, RegistryError>;

/// The first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BadRequest = 400,
    NoRoute = 404,
    WrongMethod = 405,
    Forbidden = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoConfig = 40408,
    NoMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    ContextNotEmpty = 42211,
    Store = 50001,
    Timeout = 50002,
    /// The only code after which a request is retried internally.
    NoLeader = 50004,
}

impl Code {
    pub fn with(self, message: impl Into<String>) -> RegistryError {
        RegistryError {
            code: self,
            message: message.into(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RegistryError {
    pub code: Code,
    pub message: String,
}

pub(super) fn no_subject(subject: &str) -> RegistryError {
    Code::NoSubject.with(format!("Subject '{subject}' not found."))
}

pub(super) fn no_version(number: i32) -> RegistryError {
    Code::NoVersion.with(format!("Version {number} not found."))
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> RegistryError {
        Code::InvalidSchema.with(error.0)
    }
}

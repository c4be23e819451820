//! The AlterUserScramCredentials request (key 51) and its response, version 0.
//! A salted password is enough to authenticate, so `Debug` hides it.
use super::schema::wire_struct;
use super::values::{Hidden, Str};
use bytes::Bytes;

wire_struct! {
    /// Credentials to delete and to set.
    pub struct AlterUserScramCredentialsRequest, versions 0..=0, flexible 0 {
        deletions: Vec<ScramCredentialDeletion> => 0..;
        upsertions: Vec<ScramCredentialUpsertion> => 0..;
    }
}

wire_struct! {
    /// A credential to delete.
    pub struct ScramCredentialDeletion, versions 0..=0, flexible 0 {
        name: Str => 0..;
        mechanism: i8 => 0..;
    }
}

wire_struct! {
    /// A credential to set.
    pub struct ScramCredentialUpsertion, versions 0..=0, flexible 0 {
        name: Str => 0..;
        mechanism: i8 => 0..;
        iterations: i32 => 0..;
        salt: Bytes => 0..;
        salted_password: Hidden => 0..;
    }
}

wire_struct! {
    /// The result of each user, listed once.
    pub struct AlterUserScramCredentialsResponse, versions 0..=0, flexible 0 {
        throttle_time_ms: i32 => 0..;
        results: Vec<AlterUserScramCredentialsResult> => 0..;
    }
}

wire_struct! {
    /// The result of one user.
    pub struct AlterUserScramCredentialsResult, versions 0..=0, flexible 0 {
        user: Str => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

//! The DescribeUserScramCredentials request (key 50) and its response, version 0.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the credentials of users; null or an empty list for all users.
    pub struct DescribeUserScramCredentialsRequest, versions 0..=0, flexible 0 {
        users: Option<Vec<UserName>> => 0..;
    }
}

wire_struct! {
    /// A user.
    pub struct UserName, versions 0..=0, flexible 0 {
        name: Str => 0..;
    }
}

wire_struct! {
    /// Credentials by user.
    pub struct DescribeUserScramCredentialsResponse, versions 0..=0, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        results: Vec<DescribeUserScramCredentialsResult> => 0..;
    }
}

wire_struct! {
    /// The credentials of one user.
    pub struct DescribeUserScramCredentialsResult, versions 0..=0, flexible 0 {
        user: Str => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        credential_infos: Vec<CredentialInfo> => 0..;
    }
}

wire_struct! {
    /// A mechanism (1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512) and its number of iterations.
    pub struct CredentialInfo, versions 0..=0, flexible 0 {
        mechanism: i8 => 0..;
        iterations: i32 => 0..;
    }
}

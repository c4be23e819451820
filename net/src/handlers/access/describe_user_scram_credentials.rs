//! DescribeUserScramCredentials: lists users with their mechanisms and iteration counts. Salts and keys are never returned.

use super::scram_codes::mechanism;
use crate::handlers::common::items::{deduplicate, occurrences};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_types::credentials::User;
use millrace_wire::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, UserName,
};
use millrace_wire::{ErrorCode, Str};

/// Users of one request at the most: the response is several times as long.
const USERS_MAX: usize = 10_000;

impl_has_error!(DescribeUserScramCredentialsResponse: error_code, results.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = service.engine.image();
    let requested = request.users.unwrap_or_default();
    if requested.len() > USERS_MAX {
        return DescribeUserScramCredentialsResponse {
            error_code: ErrorCode::PolicyViolation.code(),
            error_message: Some(
                format!("At most {USERS_MAX} users can be described in one request.").into(),
            ),
            ..Default::default()
        };
    }
    if requested.is_empty() {
        let all = image.users.iter();
        return DescribeUserScramCredentialsResponse {
            results: all
                .map(|(name, user)| describe_user(name.clone().into(), user))
                .collect(),
            ..Default::default()
        };
    }
    let counts = occurrences(requested.iter().map(|user| user.name.clone()));
    let answer = |UserName { name: user }| {
        let (code, why) = match (counts[&user], image.users.get(&*user)) {
            (1, Some(known)) => return describe_user(user, known),
            (1, None) => (
                ErrorCode::ResourceNotFound,
                "Attempt to describe a user credential that does not exist",
            ),
            _ => (
                ErrorCode::DuplicateResource,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
        };
        DescribeUserScramCredentialsResult {
            error_code: code.code(),
            error_message: Some(format!("{why}: {user}").into()),
            user,
            ..Default::default()
        }
    };
    let users = deduplicate(requested, |user| user.name.clone());
    DescribeUserScramCredentialsResponse {
        results: users.into_iter().map(answer).collect(),
        ..Default::default()
    }
}

fn describe_user(name: Str, user: &User) -> DescribeUserScramCredentialsResult {
    let info = user.keys.iter().map(|(hash, keys)| CredentialInfo {
        mechanism: mechanism(*hash),
        iterations: keys.iterations as i32,
    });
    DescribeUserScramCredentialsResult {
        user: name,
        credential_infos: info.collect(),
        ..Default::default()
    }
}

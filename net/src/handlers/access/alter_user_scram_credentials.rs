//! AlterUserScramCredentials: creates, updates and deletes users. Each user is changed atomically and gets one result.

use super::scram_codes::hash;
use crate::handlers::common::change::catch_up;
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Image;
use millrace_security::scram::{ITERATIONS_MAX, ITERATIONS_MIN, keys_of};
use millrace_types::credentials::{Keys, ScramHash};
use millrace_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;

impl_has_error!(AlterUserScramCredentialsResponse: results.error_code);

/// The requested changes to one user.
#[derive(Default)]
struct UserChange {
    seen: bool,
    set: Keys,
    remove: Vec<ScramHash>,
    rejection: Option<Rejection>,
}

impl UserChange {
    /// Whether there is more to do for this user. As in Kafka each can be changed once in a request, also with
    /// different mechanisms, and the first thing that is wrong is told.
    fn is_first(&mut self) -> bool {
        let first = !std::mem::replace(&mut self.seen, true);
        if !first && self.rejection.is_none() {
            let why = "A user credential cannot be altered twice in the same request";
            self.rejection = Some(Rejection::new(ErrorCode::DuplicateResource, why));
        }
        first
    }
}

pub(crate) async fn handle(
    service: &Service,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let caught_up = if request.deletions.is_empty() {
        Ok(())
    } else {
        catch_up(service).await
    };
    let image = service.engine.image();
    let mut changes: BTreeMap<Str, UserChange> = BTreeMap::new();
    for deletion in request.deletions {
        let change = changes.entry(deletion.name.clone()).or_default();
        if !change.is_first() {
            continue;
        }
        match caught_up
            .clone()
            .and_then(|()| validate_deletion(&image, &deletion))
        {
            Ok(hash) => change.remove.push(hash),
            Err(refused) => change.rejection = Some(refused),
        }
    }
    let first = request.upsertions.first().map(|first| first.name.clone());
    for upsertion in request.upsertions {
        let change = changes.entry(upsertion.name.clone()).or_default();
        if !change.is_first() {
            continue;
        }
        match validate_upsertion(&upsertion) {
            Ok(hash) => {
                let salted = &upsertion.salted_password.0;
                let keys = keys_of(hash, salted, &upsertion.salt, upsertion.iterations as u32);
                change.set.insert(hash, keys);
            }
            Err(refused) => change.rejection = Some(refused),
        }
    }
    let mut results = Vec::with_capacity(changes.len());
    // In a cluster without users, the one that is created first becomes the administrator.
    let first = first.and_then(|name| changes.remove_entry(&name));
    for (user, change) in first.into_iter().chain(changes) {
        let done = apply(service, &user, change).await;
        let (error_code, error_message) = error_fields(done.err());
        results.push(AlterUserScramCredentialsResult {
            user,
            error_code,
            error_message,
        });
    }
    results.sort_by(|a, b| a.user.cmp(&b.user));
    AlterUserScramCredentialsResponse {
        results,
        ..Default::default()
    }
}

async fn apply(service: &Service, user: &Str, change: UserChange) -> Result<(), Rejection> {
    if let Some(refused) = change.rejection {
        return Err(refused);
    }
    let access = service.engine.access();
    Ok(access
        .change_user(user, change.set, change.remove, false)
        .await?)
}

fn validate_deletion(
    image: &Image,
    deletion: &ScramCredentialDeletion,
) -> Result<ScramHash, Rejection> {
    let hash = hash(deletion.mechanism).ok_or_else(unknown_mechanism)?;
    if deletion.name.is_empty() {
        return Err(empty_user_name());
    }
    let user = image.users.get(&*deletion.name);
    if user.is_some_and(|user| user.keys.contains_key(&hash)) {
        Ok(hash)
    } else {
        Err(Rejection::new(
            ErrorCode::ResourceNotFound,
            "Attempt to delete a user credential that does not exist",
        ))
    }
}

fn validate_upsertion(upsertion: &ScramCredentialUpsertion) -> Result<ScramHash, Rejection> {
    let hash = hash(upsertion.mechanism).ok_or_else(unknown_mechanism)?;
    let unacceptable = |why: &str| Err(Rejection::new(ErrorCode::UnacceptableCredential, why));
    if upsertion.name.is_empty() {
        return Err(empty_user_name());
    }
    match u32::try_from(upsertion.iterations) {
        Ok(ITERATIONS_MIN..=ITERATIONS_MAX) => Ok(hash),
        Ok(more) if more > ITERATIONS_MAX => unacceptable("Too many iterations"),
        Ok(_) | Err(_) => unacceptable("Too few iterations"),
    }
}

fn empty_user_name() -> Rejection {
    let why = "Username must not be empty";
    Rejection::new(ErrorCode::UnacceptableCredential, why)
}

fn unknown_mechanism() -> Rejection {
    Rejection::new(
        ErrorCode::UnsupportedSaslMechanism,
        "Unknown SCRAM mechanism",
    )
}

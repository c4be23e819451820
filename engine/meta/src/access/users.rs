//! Changes to users and their SCRAM credentials. Every user has at least one credential, and passwords are never stored.

use crate::apply_error::ApplyError;
use crate::limits;
use millrace_types::credentials::{Keys, ScramHash, ScramKeys, Secret, User, Users};
use std::sync::Arc;

/// Adds, replaces and removes credentials. Removing the last one deletes the user.
pub(crate) fn change(
    users: &mut Arc<Users>,
    name: &str,
    set: &Keys,
    remove: &[ScramHash],
) -> Result<(), ApplyError> {
    check(name, set)?;
    if !users.contains_key(name) && users.len() >= limits::USERS_MAX {
        return Err(ApplyError::Limit {
            what: "The number of users",
            max: limits::USERS_MAX,
        });
    }
    let users = Arc::make_mut(users);
    let mut user = users.remove(name).unwrap_or_default();
    user.keys.retain(|hash, _| !remove.contains(hash));
    user.keys.extend(set.clone());
    if !user.keys.is_empty() {
        users.insert(name.to_string(), user);
    }
    Ok(())
}

/// Creates a superuser, provided that no user exists.
pub(crate) fn add_first(users: &mut Arc<Users>, name: &str, keys: &Keys) -> Result<(), ApplyError> {
    check(name, keys)?;
    if !users.is_empty() {
        return Err(ApplyError::UsersExist);
    }
    let user = User {
        keys: keys.clone(),
        superuser: true,
        listed_by: None,
    };
    Arc::make_mut(users).insert(name.to_string(), user);
    Ok(())
}

pub(crate) fn check(name: &str, keys: &Keys) -> Result<(), ApplyError> {
    let fits = |bytes: &Secret| (1..=limits::KEY_LEN_MAX).contains(&bytes.0.len());
    let is_valid = |keys: &ScramKeys| {
        [&keys.salt, &keys.stored_key, &keys.server_key]
            .into_iter()
            .all(fits)
    };
    if name.is_empty() || name.len() > limits::USER_NAME_LEN_MAX {
        return Err(ApplyError::InvalidUser(
            "the name is empty or too long".to_string(),
        ));
    }
    if !keys.values().all(is_valid) {
        return Err(ApplyError::InvalidUser(
            "a key is empty or too long".to_string(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::node_id::NodeId;

    fn keys(hashes: &[ScramHash]) -> Keys {
        let one = || ScramKeys {
            iterations: 4096,
            salt: Secret(vec![1]),
            stored_key: Secret(b"stored".to_vec()),
            server_key: Secret(b"server".to_vec()),
        };
        hashes.iter().map(|hash| (*hash, one())).collect()
    }

    #[test]
    fn only_the_first_user_becomes_a_superuser() {
        let mut users = Arc::new(Users::new());
        let both = keys(&ScramHash::ALL);
        add_first(&mut users, "admin", &both).unwrap();
        assert_eq!(
            add_first(&mut users, "other", &both),
            Err(ApplyError::UsersExist)
        );
        change(&mut users, "app", &both, &[]).unwrap();
        assert!(users["admin"].superuser && !users["app"].superuser);
        // Changing credentials keeps the superuser status.
        change(&mut users, "admin", &both, &[]).unwrap();
        assert!(users["admin"].superuser);
    }

    #[test]
    fn removing_the_last_credential_deletes_the_user() {
        let mut users = Arc::new(Users::new());
        change(&mut users, "app", &keys(&ScramHash::ALL), &[]).unwrap();
        change(&mut users, "app", &Keys::new(), &[ScramHash::Sha256]).unwrap();
        assert_eq!(users["app"].keys, keys(&[ScramHash::Sha512]));
        change(&mut users, "app", &Keys::new(), &[ScramHash::Sha512]).unwrap();
        assert!(users.is_empty());
        let empty_name = change(&mut users, "", &keys(&ScramHash::ALL), &[]);
        assert!(matches!(empty_name, Err(ApplyError::InvalidUser(_))));
    }

    #[test]
    fn credentials_round_trip_and_are_redacted() {
        let user = User {
            keys: keys(&[ScramHash::Sha256]),
            superuser: true,
            listed_by: Some(NodeId(1)),
        };
        let text = serde_json::to_string(&user).unwrap();
        assert_eq!(serde_json::from_str::<User>(&text).unwrap(), user);
        let shown = format!("{user:?}");
        assert!(shown.contains("4096") && !shown.contains("115"), "{shown}");
        let wrong = serde_json::from_str::<Secret>("\"geheim!\"").unwrap_err();
        assert!(!wrong.to_string().contains("geheim"), "{wrong}");
    }
}

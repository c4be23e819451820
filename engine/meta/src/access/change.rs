//! The changes to access control that feature level 7 adds: administrators, listed users and the requirement of inter-node certificates.

use super::acls::{ANY, CLUSTER_NAME};
use super::users;
use super::{Acl, Operation, Pattern, Resource};
use crate::apply_error::ApplyError;
use crate::command::Outcome;
use crate::{FeatureLevel, Image, machine};
use millrace_types::credentials::Keys;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A change to who gets into the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AccessChange {
    /// Creates or promotes a superuser, and enables authorization. Rejected unless [`takes_administrator`] holds.
    AddAdministrator {
        name: String,
        /// Empty to keep the credentials of an existing user.
        keys: Keys,
        /// Whether `--first-user` names the user.
        is_named: bool,
        /// The principals that get [`full_access`], so that their clients keep running.
        keeps: Vec<String>,
    },
    /// Marks the users that a node's variables list, and deletes those of [`unlisted`].
    ListUsers {
        node: NodeId,
        names: BTreeSet<String>,
    },
    /// Records whether every member has an inter-node certificate.
    SetPeersCertified(bool),
    /// Sets [`Image::had_other_principals`].
    RecordOtherPrincipals,
}

/// Whether a new user becomes an administrator. `--first-user` applies once, so that a deleted administrator does not return with a restart.
pub fn takes_administrator(image: &Image, is_named: bool) -> bool {
    image.users.is_empty() || (is_named && !image.has_first_user)
}

/// The ACLs that allow a principal everything.
pub fn full_access(principal: &str) -> [Acl; 4] {
    let resources = [
        (Resource::Topic, ANY),
        (Resource::Group, ANY),
        (Resource::TransactionalId, ANY),
        (Resource::Cluster, CLUSTER_NAME),
    ];
    resources.map(|(resource, name)| Acl {
        resource,
        pattern: Pattern::Literal,
        name: name.to_string(),
        principal: principal.to_string(),
        host: ANY.to_string(),
        operation: Operation::All,
        allows: true,
    })
}

/// The users that `node`, or a node that has left, listed before, and that are not among `names`.
pub fn unlisted(image: &Image, node: NodeId, names: &BTreeSet<String>) -> Vec<String> {
    let is_own = |lister: NodeId| lister == node || image.broker(lister).is_none();
    let users = image.users.iter();
    users
        .filter(|(name, user)| user.listed_by.is_some_and(is_own) && !names.contains(*name))
        .map(|(name, _)| name.clone())
        .collect()
}

pub(crate) fn apply(image: &mut Image, change: &AccessChange) -> Result<Outcome, ApplyError> {
    image.require_level(FeatureLevel::V7)?;
    match change {
        AccessChange::AddAdministrator {
            name,
            keys,
            is_named,
            keeps,
        } => {
            if !takes_administrator(image, *is_named) {
                return Err(ApplyError::UsersExist);
            }
            let mut all = image.users.clone();
            users::change(&mut all, name, keys, &[])?;
            let user = Arc::make_mut(&mut all).get_mut(name);
            let user =
                user.ok_or_else(|| ApplyError::InvalidUser("there is no credential".into()))?;
            user.superuser = true;
            // Nobody has unchecked access to keep if another command has enabled authorization meanwhile.
            if !image.has_administrator() {
                let acls = keeps.iter().flat_map(|principal| full_access(principal));
                machine::change_acls(image, &Vec::from_iter(acls), &[])?;
            }
            image.users = all;
            image.has_first_user |= *is_named;
            image.has_unnamed_first_user |= !*is_named;
        }
        AccessChange::ListUsers { node, names } => {
            let unlisted = unlisted(image, *node, names);
            let all = Arc::make_mut(&mut image.users);
            for name in &unlisted {
                all.remove(name);
            }
            for (_, user) in all.iter_mut().filter(|(name, _)| names.contains(*name)) {
                user.listed_by.get_or_insert(*node);
            }
        }
        AccessChange::SetPeersCertified(are_certified) => {
            image.are_peers_certified = *are_certified;
        }
        AccessChange::RecordOtherPrincipals => image.had_other_principals = true,
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{ANONYMOUS, Requester};
    use crate::{Command, snapshot};
    use millrace_types::credentials::{ScramHash, ScramKeys, Secret};

    fn image(level: FeatureLevel) -> Image {
        let mut image =
            Image::new("bWlsbHJhY2UtY2ktaWQtMA".into(), NodeId(1), Arc::default()).unwrap();
        image.feature_level = level;
        image.resolve_topic_configs().unwrap();
        for id in [1, 2] {
            let register = Command::RegisterNode {
                id: NodeId(id),
                host: "host".into(),
                port: 9092,
                rack: None,
                peer: None,
            };
            machine::apply(&mut image, &register).unwrap();
        }
        image
    }

    fn keys() -> Keys {
        let keys = ScramKeys {
            iterations: 4096,
            salt: Secret(vec![1]),
            stored_key: Secret(vec![2]),
            server_key: Secret(vec![3]),
        };
        Keys::from([(ScramHash::Sha256, keys)])
    }

    fn administrator(name: &str, is_named: bool, keeps: &[&str]) -> AccessChange {
        AccessChange::AddAdministrator {
            name: name.into(),
            keys: keys(),
            is_named,
            keeps: keeps.iter().map(ToString::to_string).collect(),
        }
    }

    fn reads(image: &Image, principal: &str) -> bool {
        let address = [127, 0, 0, 1].into();
        let requester = Requester { principal, address };
        image.allows(requester, Operation::Read, (Resource::Topic, "t"))
    }

    #[test]
    fn only_the_change_that_enables_authorization_keeps_access() {
        let mut image = image(FeatureLevel::V7);
        apply(&mut image, &administrator("ann", false, &["User:app"])).unwrap();
        let second = apply(&mut image, &administrator("bob", false, &[]));
        assert_eq!(second, Err(ApplyError::UsersExist));
        apply(&mut image, &administrator("admin", true, &[ANONYMOUS])).unwrap();
        let again = apply(&mut image, &administrator("bob", true, &[]));
        assert_eq!(again, Err(ApplyError::UsersExist));
        let principals = ["User:ann", "User:admin", "User:app", "User:bob", ANONYMOUS];
        let allowed = principals.map(|principal| reads(&image, principal));
        assert_eq!(allowed, [true, true, true, false, false]);
    }

    #[test]
    fn anonymous_clients_are_exempt_only_below_level_7() {
        let mut image = image(FeatureLevel::V6);
        let early = apply(&mut image, &administrator("admin", true, &[]));
        assert!(matches!(early, Err(ApplyError::LevelTooLow { .. })));
        let (name, keys) = ("admin".to_string(), keys());
        machine::apply(&mut image, &Command::AddFirstUser { name, keys }).unwrap();
        assert!(reads(&image, ANONYMOUS));
        image.feature_level = FeatureLevel::V7;
        assert!(!reads(&image, ANONYMOUS));
    }

    #[test]
    fn node_deletes_only_the_users_that_it_listed() {
        let mut image = image(FeatureLevel::V7);
        apply(&mut image, &administrator("ann", false, &[])).unwrap();
        apply(&mut image, &AccessChange::SetPeersCertified(true)).unwrap();
        apply(&mut image, &AccessChange::RecordOtherPrincipals).unwrap();
        for name in ["bob", "manual"] {
            users::change(&mut image.users, name, &keys(), &[]).unwrap();
        }
        let mut list = |node, names: &[&str]| {
            let names = names.iter().map(ToString::to_string).collect();
            apply(&mut image, &AccessChange::ListUsers { node, names }).unwrap();
            let decoded =
                snapshot::decode(&snapshot::encode(&image), NodeId(1), Arc::default()).unwrap();
            assert_eq!(decoded, image);
            Vec::from_iter(image.users.keys().cloned())
        };
        assert_eq!(list(NodeId(1), &["ann", "bob"]), ["ann", "bob", "manual"]);
        assert_eq!(list(NodeId(2), &[]), ["ann", "bob", "manual"]);
        assert_eq!(list(NodeId(1), &["ann"]), ["ann", "manual"]);
    }
}

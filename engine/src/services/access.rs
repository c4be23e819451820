//! Enables authorization with the first user, without cutting off clients.
//!
//! Clients that had unchecked access keep it as ordinary ACLs, which an operator can list, narrow and remove, and which a Deny ACL overrides.

use crate::peers::access::NodeAccess;
use crate::peers::hello::Hello;
use crate::shard::Shard;
use millrace_meta::access::ANONYMOUS;
use millrace_meta::access::change::{AccessChange, full_access, takes_administrator};
use millrace_meta::{ApplyError, Command, FeatureLevel, Image, MetaError};
use millrace_rt as rt;
use millrace_types::credentials::{Keys, ScramHash};
use millrace_types::node_id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Each other member's `Hello`, or why it sent none, by node ID.
pub(super) type MemberHellos = BTreeMap<NodeId, Result<Hello, String>>;

/// When `--first-user` is applied, which decides who can have running clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstUserTime {
    /// Before this node serves. Its authenticating listeners may be new.
    Startup,
    /// While this node serves, or on a node where no client can authenticate.
    Serving,
}

/// A shard's handle to users and to the start of authorization.
#[derive(Clone)]
pub struct Access {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn access(self: &Rc<Self>) -> Access {
        Access {
            shard: self.clone(),
        }
    }
}

impl Access {
    /// The protection of this node's ports.
    pub fn local(&self) -> NodeAccess {
        self.shard.config.access
    }

    /// Changes a user's credentials. The cluster's first user becomes its administrator, unless `authorizer.class.name` leaves that to
    /// `super.users`. A later user does so only if it `is_listed` in the container's variables, and replaces all others.
    ///
    /// # Errors
    /// Those of proposing a command.
    pub async fn change_user(
        &self,
        name: &str,
        set: Keys,
        remove: Vec<ScramHash>,
        is_listed: bool,
    ) -> Result<(), MetaError> {
        let image = self.shard.image();
        let is_first = image.feature_level >= FeatureLevel::V7
            && image.broker_config.authorizer.is_none()
            && takes_administrator(&image, false)
            && (is_listed || !image.has_administrator())
            && !set.is_empty();
        if is_first {
            let keeps = self.principals(FirstUserTime::Serving).await;
            if self.add(name, set.clone(), false, keeps).await? {
                return Ok(());
            }
        }
        let name = name.to_string();
        let command = Command::ChangeUser { name, set, remove };
        self.shard.metadata().propose(command).await.map(drop)
    }

    /// Makes the user of `--first-user` a superuser, unless another node was faster. Below feature level 7, the cluster must
    /// have no users.
    ///
    /// # Errors
    /// Those of proposing a command.
    pub async fn add_first_user(
        &self,
        name: &str,
        keys: Keys,
        time: FirstUserTime,
    ) -> Result<(), MetaError> {
        let keeps = self.principals(time).await;
        self.add(name, keys, true, keeps).await.map(drop)
    }

    /// Returns false if the cluster has an administrator by now.
    async fn add(
        &self,
        name: &str,
        keys: Keys,
        is_named: bool,
        mut keeps: BTreeSet<String>,
    ) -> Result<bool, MetaError> {
        keeps.remove(&format!("User:{name}"));
        let command = if self.shard.image().feature_level < FeatureLevel::V7 {
            keeps.clear();
            let name = name.to_string();
            Command::AddFirstUser { name, keys }
        } else {
            Command::ChangeAccess(AccessChange::AddAdministrator {
                name: name.to_string(),
                keys,
                is_named,
                keeps: keeps.iter().cloned().collect(),
            })
        };
        match self.shard.metadata().propose(command).await {
            Err(MetaError::Refused(ApplyError::UsersExist)) => return Ok(false),
            other => other?,
        };
        if self.shard.image().has_authorizer() {
            tracing::info!(name, "the first user is a superuser; other users need ACLs");
        }
        for principal in &keeps {
            log_kept(principal);
        }
        Ok(true)
    }

    /// The principals whose clients would lose their access if authorization began now.
    async fn principals(&self, time: FirstUserTime) -> BTreeSet<String> {
        let image = self.shard.image();
        // ACLs that exist already, such as adopted ones, must not be widened.
        if image.has_administrator() || !image.acls.is_empty() || !can_keep_access(&image) {
            return BTreeSet::new();
        }
        let users = image.users.keys().map(|name| format!("User:{name}"));
        let mut principals = BTreeSet::from_iter(users);
        // A cluster without topics is new.
        if time == FirstUserTime::Startup && image.topic_count() == 0 {
            return BTreeSet::new();
        }
        if time == FirstUserTime::Serving || image.had_other_principals {
            principals.extend(self.shard.config.other_principals.iter().cloned());
        }
        let nodes = self.of_nodes(&self.greet_members().await);
        if nodes.iter().any(|node| !node.requires_authentication) {
            principals.insert(ANONYMOUS.to_string());
        }
        principals
    }

    /// Records that this node admits principals other than SCRAM users unchecked. A later `--first-user` can then tell their listeners
    /// from new ones, whose clients have no access to keep.
    ///
    /// # Errors
    /// Those of proposing a command.
    pub async fn record_other_principals(&self) -> Result<(), MetaError> {
        let image = self.shard.image();
        if image.feature_level >= FeatureLevel::V7
            && !image.had_other_principals
            && self.admits_others_unchecked(&image)
        {
            let command = Command::ChangeAccess(AccessChange::RecordOtherPrincipals);
            self.shard.metadata().propose(command).await?;
        }
        Ok(())
    }

    /// Whether `--first-user` might cut off clients, because the feature level is too low to record that they had access.
    pub fn first_user_needs_upgrade(&self) -> bool {
        let image = self.shard.image();
        image.feature_level < FeatureLevel::V7
            && image.topic_count() > 0
            && can_keep_access(&image)
            && self.admits_others_unchecked(&image)
    }

    fn admits_others_unchecked(&self, image: &Image) -> bool {
        !image.has_authorizer() && !self.shard.config.other_principals.is_empty()
    }

    /// Turns the exemption of anonymous clients into ACLs, before feature level 7 ends it. Until then the ACLs have no effect.
    pub(super) async fn keep_anonymous(&self, members: &MemberHellos) -> Result<(), MetaError> {
        let (image, nodes) = (self.shard.image(), self.of_nodes(members));
        let is_in_use = image.has_first_user
            && can_keep_access(&image)
            && nodes.iter().all(|node| node.authorizer.is_none())
            && nodes.iter().any(|node| !node.requires_authentication);
        if is_in_use {
            let (add, remove) = (full_access(ANONYMOUS).into(), Vec::new());
            let command = Command::ChangeAcls { add, remove };
            self.shard.metadata().propose(command).await?;
            log_kept(ANONYMOUS);
        }
        Ok(())
    }

    /// Removes the full access of anonymous clients once no node admits any, so that a listener that is opened later grants nothing.
    ///
    /// # Errors
    /// Those of proposing a command.
    pub async fn revoke_anonymous(&self) -> Result<(), MetaError> {
        let image = self.shard.image();
        let kept = full_access(ANONYMOUS).into_iter();
        let remove = Vec::from_iter(kept.filter(|acl| image.acls.contains(acl)));
        let may_revoke = image.feature_level >= FeatureLevel::V7
            && image.has_administrator()
            && self.local().requires_authentication;
        if !may_revoke || remove.is_empty() {
            return Ok(());
        }
        let members = self.greet_members().await;
        let nodes = self.of_nodes(&members);
        // An offline member checks again when it starts.
        if members.values().all(Result::is_ok)
            && nodes.iter().all(|node| node.requires_authentication)
        {
            let add = Vec::new();
            let command = Command::ChangeAcls { add, remove };
            self.shard.metadata().propose(command).await?;
            tracing::info!(
                "removed the full access of {ANONYMOUS}: every listener requires authentication"
            );
        }
        Ok(())
    }

    /// Removes the [`full_access`] that a user may have got with the first administrator, so that no later user of that name inherits it.
    /// Keeps ACLs that other clients depend on, or whose removal would open a resource.
    pub async fn revoke_full_access(&self, user: &str) -> Result<(), MetaError> {
        let (image, principal) = (self.shard.image(), format!("User:{user}"));
        let mut others = self.shard.config.other_principals.iter();
        let is_shared = user == "*"
            || principal == ANONYMOUS
            || others.any(|other| *other == principal || other == "User:*");
        let granted = full_access(&principal).into_iter();
        let remove = Vec::from_iter(granted.filter(|acl| image.acls.contains(acl)));
        if remove.is_empty() || is_shared || image.broker_config.allow_everyone_if_no_acl_found {
            return Ok(());
        }
        let add = Vec::new();
        let command = Command::ChangeAcls { add, remove };
        self.shard.metadata().propose(command).await.map(drop)
    }

    /// The protection of this node and of the members that have responded.
    fn of_nodes(&self, members: &MemberHellos) -> Vec<NodeAccess> {
        let others = members.values().flatten().map(|hello| hello.access);
        others.chain([self.local()]).collect()
    }

    pub(super) async fn greet_members(&self) -> MemberHellos {
        let (image, remote) = (self.shard.image(), &self.shard.remote());
        let others = image.other_members();
        let greetings = others.map(|member| async move {
            let hello = remote.greet(member.node, &member.address).await;
            (member.node, hello.map_err(|error| error.to_string()))
        });
        rt::join_all(greetings).await.into_iter().collect()
    }
}

/// With `authorizer.class.name`, the operator has decided who has access. With `allow.everyone.if.no.acl.found`, an ACL for `*` would deny
/// every other principal.
fn can_keep_access(image: &Image) -> bool {
    let config = &image.broker_config;
    config.authorizer.is_none() && !config.allow_everyone_if_no_acl_found
}

fn log_kept(principal: &str) {
    tracing::warn!(
        "{principal} keeps its full access through four new ACLs; `millrace acl list` shows them, and `millrace acl remove` ends the access"
    );
}

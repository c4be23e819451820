//! The expected security state: confirmed ACL and user changes, valid credentials, and the sender of each batch.
//!
//! A retried request may take effect again later, so a change that needed a retry is never reverted.

use super::TOPICS;
use super::node_states::{self, RequestStart};
use millrace_meta::access::{Acl, Operation, Pattern, Resource};
use millrace_types::credentials::Secret;
use std::collections::BTreeMap;

/// A user's SCRAM credentials.
#[derive(Clone)]
pub struct UserCredentials {
    pub user: String,
    pub password: String,
    /// What a broker keeps of the password.
    pub stored_key: Secret,
}

pub struct Account {
    pub name: String,
    /// None while there is no such user.
    pub login: Option<UserCredentials>,
    pub is_final: bool,
}

pub struct ExpectedAcl {
    pub acl: Acl,
    pub exists: bool,
    pub is_final: bool,
}

/// A batch that a user sent once.
#[derive(Clone, Debug)]
pub struct UserWrite {
    pub user: String,
    pub topic: &'static str,
    pub since: RequestStart,
    /// Whether the response was an authorization error.
    pub is_denied: bool,
}

pub struct ExpectedState {
    /// Whether the topics, users and initial ACLs exist.
    pub is_set_up: bool,
    /// An administrator is at work.
    pub is_administered: bool,
    pub accounts: Vec<Account>,
    /// Passwords that were replaced or whose users were deleted.
    pub outdated: Vec<UserCredentials>,
    pub acls: Vec<ExpectedAcl>,
    /// By the producer id of the batch.
    pub writes: BTreeMap<i64, UserWrite>,
}

impl ExpectedState {
    pub fn new() -> ExpectedState {
        let account = |name: &str| Account {
            name: name.to_string(),
            login: None,
            is_final: false,
        };
        let names = ["ann", "bob", "eve"];
        let mut rules = Vec::new();
        let mut rule = |user: &str, operation, pattern, topic: &str, allows| {
            let acl = Acl {
                resource: Resource::Topic,
                pattern,
                name: topic.to_string(),
                principal: format!("User:{user}"),
                host: "*".to_string(),
                operation,
                allows,
            };
            rules.push(ExpectedAcl {
                acl,
                exists: false,
                is_final: false,
            });
        };
        for user in names {
            for topic in TOPICS {
                rule(user, Operation::Read, Pattern::Literal, topic, true);
                rule(user, Operation::Write, Pattern::Literal, topic, true);
            }
        }
        rule("*", Operation::Describe, Pattern::Literal, TOPICS[0], true);
        rule("ann", Operation::Read, Pattern::Prefixed, "secret-", true);
        rule("bob", Operation::Read, Pattern::Prefixed, "secret-", false);
        rule("*", Operation::Write, Pattern::Literal, TOPICS[1], false);
        ExpectedState {
            is_set_up: false,
            is_administered: false,
            accounts: names.map(account).into(),
            outdated: Vec::new(),
            acls: rules,
            writes: BTreeMap::new(),
        }
    }

    /// Whether the confirmed ACLs allow the operation.
    pub fn allows(&self, user: &str, operation: Operation, topic: &str) -> bool {
        let there = self.acls.iter().filter(|rule| rule.exists);
        node_states::allows(there.map(|rule| &rule.acl), user, operation, topic)
    }
}

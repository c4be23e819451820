//! The admin client of a secured broker or cluster: changes ACLs and users through any node.
//!
//! It makes one change at a time, and starts the next only after some node has applied the previous one.

use super::expected::UserCredentials;
use super::node_states::SecurityState;
use super::{HASH, OPEN, SecurityContext, TOPICS};
use crate::sim::clients::code;
use crate::sim::invariants::acl_deletion;
use crate::sim::wire::{Conn, ConnectionLost};
use bytes::Bytes;
use millrace_meta::access::Acl;
use millrace_meta::access::codes::{operation_code, pattern_code, permission_code, resource_code};
use millrace_rt as rt;
use millrace_security::scram::{ITERATIONS_MIN, keys_of};
use millrace_types::credentials::Secret;
use millrace_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millrace_wire::create_acls::{AclCreation, CreateAclsRequest};
use millrace_wire::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_wire::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use millrace_wire::{Hidden, Request, Str};
use std::rc::Rc;

const ACLS_VERSION: i16 = 1;
const CREATE_VERSION: i16 = 5;
/// Kafka's number for SCRAM-SHA-256.
const MECHANISM: i8 = 1;
/// No such user.
const RESOURCE_NOT_FOUND: i16 = 91;
const SALT_WORDS: u64 = 3;

/// A response, and whether it needed a retry.
struct AdminResponse<T> {
    response: T,
    /// No duplicate of the request can still take effect.
    is_final: bool,
}

impl SecurityContext {
    /// Makes so many changes, unless somebody else does.
    pub async fn administer(self: Rc<Self>, changes: u32) {
        if std::mem::replace(&mut self.expected.borrow_mut().is_administered, true) {
            return;
        }
        // None where a violation was found meanwhile.
        let _done = self.change(changes).await;
        self.expected.borrow_mut().is_administered = false;
    }

    async fn change(&self, changes: u32) -> Option<()> {
        if !self.expected.borrow().is_set_up {
            self.set_up().await?;
        }
        for _ in 0..changes {
            match self.below(6) {
                0 => self.change_user().await?,
                _ => self.change_acl().await?,
            }
            self.pause(100_000).await;
        }
        Some(())
    }

    /// Creates the topics, all users and half of the ACLs.
    async fn set_up(&self) -> Option<()> {
        for topic in TOPICS {
            let request = CreateTopicsRequest {
                topics: vec![CreatableTopic {
                    name: topic.into(),
                    num_partitions: 1,
                    // As many as there can be.
                    replication_factor: -1,
                    ..Default::default()
                }],
                timeout_ms: 5_000,
                ..Default::default()
            };
            self.call_with_retries(&request, CREATE_VERSION, |response| {
                [0, code::TOPIC_ALREADY_EXISTS].contains(&response.topics[0].error_code)
            })
            .await?;
        }
        let users = self.expected.borrow().accounts.len();
        for user in 0..users {
            self.set_password(user).await?;
        }
        let rules = self.expected.borrow().acls.len();
        let some: Vec<usize> = (0..rules).filter(|_| self.below(2) == 0).collect();
        self.create_acls(&some).await?;
        self.expected.borrow_mut().is_set_up = true;
        Some(())
    }

    async fn change_acl(&self) -> Option<()> {
        let chosen = {
            let book = self.expected.borrow();
            let rules = book.acls.iter().enumerate();
            let open: Vec<(usize, bool)> = rules
                .filter(|(_, rule)| !rule.is_final)
                .map(|(at, rule)| (at, rule.exists))
                .collect();
            self.pick(&open).copied()
        };
        match chosen {
            Some((at, true)) => self.delete_acl(at).await,
            Some((at, false)) => self.create_acls(&[at]).await,
            None => Some(()),
        }
    }

    async fn create_acls(&self, which: &[usize]) -> Option<()> {
        let acls: Vec<Acl> = {
            let book = self.expected.borrow();
            which.iter().map(|at| book.acls[*at].acl.clone()).collect()
        };
        if acls.is_empty() {
            return Some(());
        }
        let creation = |acl: &Acl| AclCreation {
            resource_type: resource_code(acl.resource),
            resource_name: Str::from(acl.name.clone()),
            resource_pattern_type: pattern_code(acl.pattern),
            principal: Str::from(acl.principal.clone()),
            host: Str::from(acl.host.clone()),
            operation: operation_code(acl.operation),
            permission_type: permission_code(acl.allows),
        };
        let request = CreateAclsRequest {
            creations: acls.iter().map(creation).collect(),
        };
        let answered = self
            .call_with_retries(&request, ACLS_VERSION, |response| {
                response.results.iter().all(|result| result.error_code == 0)
            })
            .await?;
        for at in which {
            self.record_acl(*at, true, answered.is_final);
        }
        self.until_known(|state| acls.iter().all(|acl| state.has_acl(acl)))
            .await
    }

    async fn delete_acl(&self, at: usize) -> Option<()> {
        let acl = self.expected.borrow().acls[at].acl.clone();
        let request = DeleteAclsRequest {
            filters: vec![DeleteAclsFilter {
                resource_type_filter: resource_code(acl.resource),
                resource_name_filter: Some(Str::from(acl.name.clone())),
                pattern_type_filter: pattern_code(acl.pattern),
                principal_filter: Some(Str::from(acl.principal.clone())),
                host_filter: Some(Str::from(acl.host.clone())),
                operation: operation_code(acl.operation),
                permission_type: permission_code(acl.allows),
            }],
        };
        let answered = self
            .call_with_retries(&request, ACLS_VERSION, |response| {
                response.filter_results[0].error_code == 0
            })
            .await?;
        if answered.is_final {
            let removed = answered.response.filter_results[0].matching_acls.len();
            self.record_check(acl_deletion::on_removed(&acl, removed));
        }
        self.record_acl(at, false, answered.is_final);
        self.until_known(|state| !state.has_acl(&acl)).await
    }

    fn record_acl(&self, at: usize, is_there: bool, at_once: bool) {
        let rule = &mut self.expected.borrow_mut().acls[at];
        (rule.exists, rule.is_final) = (is_there, !at_once);
    }

    async fn change_user(&self) -> Option<()> {
        let chosen = {
            let book = self.expected.borrow();
            let accounts = book.accounts.iter().enumerate();
            let open: Vec<(usize, bool)> = accounts
                .filter(|(_, account)| !account.is_final)
                .map(|(at, account)| (at, account.login.is_some()))
                .collect();
            self.pick(&open).copied()
        };
        match chosen {
            Some((at, true)) if self.below(2) == 0 => self.delete_user(at).await,
            Some((at, _)) => self.set_password(at).await,
            None => Some(()),
        }
    }

    /// Gives a user a new password. Makes the user if there is none.
    pub(super) async fn set_password(&self, at: usize) -> Option<()> {
        let user = self.expected.borrow().accounts[at].name.clone();
        let password = format!("{:x}", self.sim.random());
        let salt = (0..SALT_WORDS).flat_map(|_| self.sim.random().to_be_bytes());
        let salt: Vec<u8> = salt.collect();
        let salted = self
            .salted_passwords
            .get(HASH, &password, &salt, ITERATIONS_MIN);
        let stored_key: Secret = keys_of(HASH, &salted, &salt, ITERATIONS_MIN).stored_key;
        let request = AlterUserScramCredentialsRequest {
            upsertions: vec![ScramCredentialUpsertion {
                name: Str::from(user.clone()),
                mechanism: MECHANISM,
                iterations: ITERATIONS_MIN as i32,
                salt: Bytes::from(salt),
                salted_password: Hidden(Bytes::from(salted)),
            }],
            ..Default::default()
        };
        let answered = self
            .call_with_retries(&request, 0, |response| response.results[0].error_code == 0)
            .await?;
        let login = UserCredentials {
            user,
            password,
            stored_key,
        };
        self.record_credentials(at, Some(login.clone()), answered.is_final);
        self.until_known(|state| state.admits(&login)).await
    }

    async fn delete_user(&self, at: usize) -> Option<()> {
        let user = self.expected.borrow().accounts[at].name.clone();
        let request = AlterUserScramCredentialsRequest {
            deletions: vec![ScramCredentialDeletion {
                name: Str::from(user.clone()),
                mechanism: MECHANISM,
            }],
            ..Default::default()
        };
        let answered = self
            .call_with_retries(&request, 0, |response| {
                [0, RESOURCE_NOT_FOUND].contains(&response.results[0].error_code)
            })
            .await?;
        if answered.is_final {
            let is_found = answered.response.results[0].error_code == 0;
            self.record_check(acl_deletion::on_deleted(&user, is_found));
        }
        self.record_credentials(at, None, answered.is_final);
        self.until_known(|state| !state.has_user(&user)).await
    }

    fn record_credentials(&self, at: usize, login: Option<UserCredentials>, at_once: bool) {
        let mut book = self.expected.borrow_mut();
        let account = &mut book.accounts[at];
        account.is_final = !at_once;
        let before = std::mem::replace(&mut account.login, login);
        book.outdated.extend(before);
    }

    /// Retries a request on random nodes until it succeeds. `None` if the result is no longer needed.
    async fn call_with_retries<R: Request>(
        &self,
        request: &R,
        version: i16,
        is_done: impl Fn(&R::Response) -> bool,
    ) -> Option<AdminResponse<R::Response>> {
        let mut at_once = true;
        while self.violation().is_none() {
            let nodes = self.node_states.nodes();
            let address = self.pick(&nodes).map(|node| (self.address)(*node, OPEN.1));
            let opened = match address {
                Some(address) => rt::timeout(self.request_timeout, Conn::open_at(address)).await,
                None => None,
            };
            if let Some(Ok(mut conn)) = opened {
                let answer = rt::timeout(self.request_timeout, conn.call(request, version)).await;
                match answer.unwrap_or(Err(ConnectionLost)) {
                    Ok(response) if is_done(&response) => {
                        return Some(AdminResponse {
                            response,
                            is_final: at_once,
                        });
                    }
                    // What was refused for lack of time may be done all the same.
                    Ok(_) | Err(ConnectionLost) => at_once = false,
                }
            }
            self.pause(50_000).await;
        }
        None
    }

    /// Waits until some node knows of a change.
    async fn until_known(&self, has_it: impl Fn(&SecurityState) -> bool) -> Option<()> {
        while !self.node_states.is_known(&has_it) {
            if self.violation().is_some() {
                return None;
            }
            self.pause(1_000).await;
        }
        Some(())
    }
}

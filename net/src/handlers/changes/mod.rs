//! Derives audit entries from a request and its response, for the APIs that change the cluster.
//!
//! The authorizer cannot write these entries: superusers bypass it, and it knows no outcome.

mod access;
mod cluster;
mod configs;
mod groups;
mod topics;

use crate::audit::{self, Entry, Field, Outcome};
use crate::client_context::ClientContext;
use crate::service::Service;
use millrace_wire::{ErrorCode, Request, error_code};
use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::hash::Hash;

/// A longer list of changes to a resource continues in another entry.
const LIST_BYTES_MAX: usize = 4_096;
const NAME_BYTES_MAX: usize = 256;
/// The name of the cluster resource in ACLs.
const CLUSTER: (&str, &str) = ("Cluster", millrace_meta::access::acls::CLUSTER_NAME);

/// A request that may change the cluster.
pub(crate) trait Audited: Request + Clone {
    /// False for a dry run, and for the routine requests of group members.
    fn is_change(&self, _client: &ClientContext) -> bool {
        true
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>);
}

/// Keeps a copy of a request until its response is known.
pub(crate) fn keep<R: Audited>(request: &R, client: &ClientContext) -> Option<R> {
    // The HTTP servers log their own requests.
    let is_due = !client.is_in_process && request.is_change(client) && audit::is_enabled();
    is_due.then(|| request.clone())
}

pub(crate) fn log<R: Audited>(
    request: &R,
    response: &R::Response,
    service: &Service,
    client: &ClientContext,
    client_id: &str,
) {
    let mut changes = Changes::new(service, client, client_id, R::KEY.name());
    request.describe(response, &mut changes);
    changes.finish();
}

/// A name is hashed or copied for each of its partitions, so a long one must not multiply the work. No valid topic name is cut.
fn short(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

fn outcome(code: i16) -> Outcome {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Outcome::Applied,
        // A leader or coordinator also returns these for a write that it has appended, but not seen committed.
        Some(
            ErrorCode::RequestTimedOut
            | ErrorCode::UnknownServerError
            | ErrorCode::KafkaStorageError
            | ErrorCode::NotController
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicasAfterAppend,
        )
        | None => Outcome::NotConfirmed,
        Some(_) => Outcome::Rejected,
    }
}

/// The error codes of a response, by the key of the item. Responses reorder and merge the items of their requests.
struct Codes<K> {
    by_key: HashMap<K, i16>,
    of_request: i16,
}

impl<K: Hash + Eq> Codes<K> {
    fn new(of_request: i16, items: impl Iterator<Item = (K, i16)>) -> Codes<K> {
        let mut by_key = HashMap::new();
        for (key, code) in items {
            // A failed duplicate must not hide a success.
            let known = by_key.entry(key).or_insert(code);
            *known = if code == 0 { 0 } else { *known };
        }
        Codes { by_key, of_request }
    }

    fn get(&self, key: K) -> i16 {
        let code = self.by_key.get(&key).copied();
        match (self.of_request, code) {
            (0, Some(code)) => code,
            (0, None) => ErrorCode::UnknownServerError.code(),
            (code, _) => code,
        }
    }
}

/// The changes to one resource, by their error code.
struct Pending {
    kind: &'static str,
    name: String,
    lists: BTreeMap<i16, String>,
}

/// Writes the entries of one request.
pub(crate) struct Changes<'a> {
    service: &'a Service,
    client: &'a ClientContext,
    client_id: &'a str,
    request: &'static str,
    pending: Option<Pending>,
}

impl<'a> Changes<'a> {
    pub(crate) fn new(
        service: &'a Service,
        client: &'a ClientContext,
        client_id: &'a str,
        request: &'static str,
    ) -> Changes<'a> {
        Changes {
            service,
            client,
            client_id,
            request,
            pending: None,
        }
    }

    /// Consecutive changes to a resource share an entry if they have the same error code.
    pub(crate) fn add(&mut self, resource: (&'static str, &str), code: i16, change: impl Display) {
        self.push(resource, code, change.to_string());
    }

    fn push(&mut self, (kind, name): (&'static str, &str), code: i16, change: String) {
        let name = short(name);
        let is_other = |pending: &Pending| (pending.kind, pending.name.as_str()) != (kind, name);
        if self.pending.as_ref().is_some_and(is_other) {
            self.finish();
        }
        let pending = self.pending.get_or_insert_with(|| Pending {
            kind,
            name: name.to_owned(),
            lists: BTreeMap::new(),
        });
        let list = pending.lists.entry(code).or_default();
        if !list.is_empty() && !change.is_empty() {
            list.push_str(", ");
        }
        list.push_str(&change);
        if list.len() >= LIST_BYTES_MAX {
            self.finish();
        }
    }

    pub(crate) fn finish(&mut self) {
        let Some(Pending { kind, name, lists }) = self.pending.take() else {
            return;
        };
        for (code, list) in lists {
            // Error messages may quote a secret from the request, so only the code is logged.
            let reason = (code != 0).then(|| error_code::describe(code));
            self.write(
                outcome(code),
                (kind, &name),
                &list,
                &reason.unwrap_or_default(),
            );
        }
    }

    fn write(&self, outcome: Outcome, (kind, name): (&str, &str), change: &str, reason: &str) {
        Entry::new(outcome, self.client.address)
            .with(Field::Principal, &*self.client.authenticator.principal())
            .with(Field::ClientId, short(self.client_id))
            .with(Field::Request, self.request)
            .resource(kind, name)
            .with(Field::Change, change)
            .with(Field::Reason, reason)
            .log();
    }
}

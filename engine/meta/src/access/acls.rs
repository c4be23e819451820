//! Kafka's access control lists (ACLs) and their evaluation.
//!
//! A matching deny ACL takes precedence over every allow ACL. Superusers are handled by the caller.

use super::hosts::Hosts;
use crate::cow::{CowMap, Keyed};
use crate::{FeatureLevel, limits};
use serde::{Deserialize, Serialize};
use std::iter::once;
use std::net::IpAddr;
use std::sync::Arc;

/// The resource name of the cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The wildcard for resource names, users and hosts.
pub const ANY: &str = "*";
const ANY_USER: &str = "User:*";

/// The size of an ACL in a snapshot, without its texts.
const ACL_FIELDS_BYTES: usize = 136;

/// Kafka's resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Topic,
    Group,
    Cluster,
    TransactionalId,
    DelegationToken,
    User,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    All,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    CreateTokens,
    DescribeTokens,
    TwoPhaseCommit,
}

impl Operation {
    /// Whether allowing this operation also allows `other`.
    fn implies(self, other: Operation) -> bool {
        use Operation::*;
        self == All
            || self == other
            || match other {
                Describe => [Read, Write, Delete, Alter].contains(&self),
                DescribeConfigs => self == AlterConfigs,
                _ => false,
            }
    }
}

/// Kafka's pattern type: how an ACL's resource name is matched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pattern {
    Literal,
    Prefixed,
}

/// An ACL binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acl {
    pub resource: Resource,
    pub pattern: Pattern,
    pub name: String,
    /// For example `User:alice`.
    pub principal: String,
    pub host: String,
    pub operation: Operation,
    /// Kafka's permission type: `true` for allow, `false` for deny.
    pub allows: bool,
}

/// The principal and client address of a request to authorize.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    /// For example `User:alice`.
    pub principal: &'a str,
    pub address: IpAddr,
}

/// An ACL with its parsed host.
#[derive(Debug, PartialEq)]
struct AclEntry {
    acl: Acl,
    hosts: Hosts,
}

impl Keyed<Acl> for Arc<AclEntry> {
    fn key(&self) -> &Acl {
        &self.acl
    }
}

impl AclEntry {
    fn applies_to(&self, requester: Requester<'_>) -> bool {
        let principal = &self.acl.principal;
        (principal == ANY_USER || principal == requester.principal)
            && self.hosts.has(requester.address)
    }

    fn denies(&self, operation: Operation) -> bool {
        !self.acl.allows && [Operation::All, operation].contains(&self.acl.operation)
    }

    fn grants(&self, operation: Operation) -> bool {
        self.acl.allows && self.acl.operation.implies(operation)
    }
}

/// The fields by which ACLs are sorted first.
type ResourcePattern<'a> = (Resource, Pattern, &'a str);

impl Acl {
    fn resource_pattern(&self) -> ResourcePattern<'_> {
        (self.resource, self.pattern, &self.name)
    }

    /// An upper bound of the size in a snapshot.
    fn stored_bytes(&self) -> usize {
        let escaped = |byte: u8| {
            if byte < b' ' || b"\"\\".contains(&byte) {
                6
            } else {
                1
            }
        };
        let texts = [&self.name, &self.principal, &self.host];
        ACL_FIELDS_BYTES
            + texts
                .into_iter()
                .flat_map(|text| text.bytes())
                .map(escaped)
                .sum::<usize>()
    }
}

/// All ACLs, sorted by resource. A change copies only the entries near it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Acls {
    all: CowMap<Acl, Arc<AclEntry>>,
    stored_bytes: usize,
}

impl Acls {
    /// All ACLs, sorted by resource.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter().map(|entry| &entry.acl)
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.len() == 0
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.all.get(acl).is_some()
    }

    /// The most ACLs that a cluster at `level` can have, if all have the average size of these.
    pub fn capacity(&self, level: FeatureLevel) -> usize {
        if level < FeatureLevel::V6 {
            return limits::ACLS_MAX;
        }
        let fitting = (self.len() * limits::ACL_BYTES_MAX).checked_div(self.stored_bytes);
        fitting
            .unwrap_or(usize::MAX)
            .clamp(limits::ACLS_MAX, limits::SHORT_ACLS_MAX)
    }

    pub(crate) fn add(&mut self, acl: Acl) {
        let (hosts, bytes) = (Hosts::parse(&acl.host), acl.stored_bytes());
        if self.all.insert(Arc::new(AclEntry { acl, hosts })).is_none() {
            self.stored_bytes += bytes;
        }
    }

    pub(crate) fn remove(&mut self, removed: &[Acl]) {
        for acl in removed {
            if self.all.remove(acl).is_some() {
                self.stored_bytes -= acl.stored_bytes();
            }
        }
    }

    fn entries_from(&self, from: ResourcePattern<'_>) -> impl Iterator<Item = &AclEntry> + use<'_> {
        let position = self.all.position(|acl| acl.resource_pattern() < from);
        self.all.iter_at(position).map(Arc::as_ref)
    }

    /// Seeks instead of scanning: thousands of principals may have an ACL on the same pattern.
    fn of_principal<'a>(
        &'a self,
        pattern: ResourcePattern<'a>,
        principal: &'a str,
    ) -> impl Iterator<Item = &'a AclEntry> {
        let order =
            move |acl: &Acl| (acl.resource_pattern(), &*acl.principal).cmp(&(pattern, principal));
        let position = self.all.position(|acl| order(acl).is_lt());
        let entries = self.all.iter_at(position).map(Arc::as_ref);
        entries.take_while(move |entry| order(&entry.acl).is_eq())
    }

    /// The entries of these patterns that apply to a requester.
    fn applying<'a>(
        &'a self,
        patterns: impl IntoIterator<Item = ResourcePattern<'a>>,
        requester: Requester<'a>,
    ) -> impl Iterator<Item = &'a AclEntry> {
        let of_pattern = move |pattern| {
            self.of_principal(pattern, requester.principal)
                .chain(self.of_principal(pattern, ANY_USER))
        };
        let entries = patterns.into_iter().flat_map(of_pattern);
        entries.filter(move |entry| entry.applies_to(requester))
    }

    /// The prefixed patterns in use that match a resource.
    fn prefixed<'a>(
        &'a self,
        resource: Resource,
        name: &'a str,
    ) -> impl Iterator<Item = ResourcePattern<'a>> {
        // If the greatest key up to the bound is not a prefix of the name, no remaining prefix is longer than what the two share.
        let mut rest = Some(name);
        let prefixes = std::iter::from_fn(move || {
            loop {
                let upper = (resource, Pattern::Prefixed, rest?);
                let greatest = self
                    .all
                    .before(self.all.position(|acl| acl.resource_pattern() <= upper))?;
                let (kind, pattern, key) = greatest.acl.resource_pattern();
                if (kind, pattern) != (resource, Pattern::Prefixed) {
                    return None;
                }
                let common = common_prefix_len(key, name);
                if common == key.len() {
                    rest = without_last_char(key);
                    return Some(key);
                }
                rest = Some(&name[..common]);
            }
        });
        prefixes.map(move |prefix| (resource, Pattern::Prefixed, prefix))
    }

    /// The patterns that match a resource, except the wildcard.
    fn named<'a>(
        &'a self,
        resource: Resource,
        name: &'a str,
    ) -> impl Iterator<Item = ResourcePattern<'a>> {
        once((resource, Pattern::Literal, name)).chain(self.prefixed(resource, name))
    }

    /// The patterns that match a resource.
    fn matching<'a>(
        &'a self,
        resource: Resource,
        name: &'a str,
    ) -> impl Iterator<Item = ResourcePattern<'a>> {
        self.named(resource, name)
            .chain(once((resource, Pattern::Literal, ANY)))
    }

    /// Whether an operation is authorized. `allow_if_no_acl` is the result for a resource that has no ACLs at all.
    pub fn allow(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
        allow_if_no_acl: bool,
    ) -> bool {
        let mut is_allowed = false;
        for entry in self.applying(self.matching(resource, name), requester) {
            if entry.denies(operation) {
                return false;
            }
            is_allowed |= entry.grants(operation);
        }
        let has_acl = |pattern: ResourcePattern<'_>| {
            let first = self.entries_from(pattern).next();
            first.is_some_and(|entry| entry.acl.resource_pattern() == pattern)
        };
        is_allowed || (allow_if_no_acl && !self.matching(resource, name).any(has_acl))
    }

    pub(crate) fn deny(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> bool {
        self.applying(self.matching(resource, name), requester)
            .any(|entry| entry.denies(operation))
    }

    /// Whether an allow ACL other than the wildcard matches. Ignores deny ACLs.
    pub fn allow_by_name(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> bool {
        self.applying(self.named(resource, name), requester)
            .any(|entry| entry.grants(operation))
    }

    /// The ACL that decides [`Acls::allow`], if any.
    pub fn deciding(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> Option<&Acl> {
        let acl = self
            .applying(self.matching(resource, name), requester)
            .filter(|entry| entry.denies(operation) || entry.grants(operation))
            .map(|entry| &entry.acl)
            .min_by_key(|acl| (acl.allows, *acl))?;
        // The entry is borrowed for no longer than `name`.
        self.all.get(acl).map(|entry| &entry.acl)
    }

    /// Whether the operation may be authorized on some resource of this type: there is an allow ACL that no deny ACL fully covers.
    pub fn allow_any(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource,
    ) -> bool {
        let denies = |pattern: ResourcePattern<'_>| {
            self.applying([pattern], requester)
                .any(|entry| entry.denies(operation))
        };
        if denies((resource, Pattern::Literal, ANY)) {
            return false;
        }
        self.entries_from((resource, Pattern::Literal, ""))
            .take_while(|entry| entry.acl.resource == resource)
            .filter(|entry| entry.grants(operation) && entry.applies_to(requester))
            .any(|entry| match entry.acl.resource_pattern() {
                (_, Pattern::Literal, ANY) => true,
                (_, Pattern::Literal, name) => !self.named(resource, name).any(denies),
                (_, Pattern::Prefixed, name) => !self.prefixed(resource, name).any(denies),
            })
    }
}

/// `text` without its last character; `None` if it is empty.
fn without_last_char(text: &str) -> Option<&str> {
    let (last, _) = text.char_indices().next_back()?;
    Some(&text[..last])
}

/// The length in bytes of the common prefix, in whole characters.
fn common_prefix_len(a: &str, b: &str) -> usize {
    let same = a.chars().zip(b.chars()).take_while(|(a, b)| a == b);
    same.map(|(c, _)| c.len_utf8()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operation::*;

    const CLIENT_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn rule(text: &str) -> Acl {
        let words: Vec<&str> = text.split(' ').collect();
        let [permission, principal, operation, name] = words[..] else {
            panic!("{text}")
        };
        let operation = match operation {
            "all" => All,
            "read" => Read,
            "write" => Write,
            "describe" => Describe,
            other => panic!("{other}"),
        };
        Acl {
            resource: Resource::Topic,
            pattern: if name.ends_with('-') {
                Pattern::Prefixed
            } else {
                Pattern::Literal
            },
            name: name.to_string(),
            principal: format!("User:{principal}"),
            host: ANY.to_string(),
            operation,
            allows: permission == "allow",
        }
    }

    fn acls(rules: &[&str]) -> Acls {
        let mut acls = Acls::default();
        rules.iter().for_each(|text| acls.add(rule(text)));
        acls
    }

    fn app() -> Requester<'static> {
        Requester {
            principal: "User:app",
            address: CLIENT_ADDRESS,
        }
    }

    fn is_allowed(acls: &Acls, operation: Operation, name: &str) -> bool {
        acls.allow(app(), operation, (Resource::Topic, name), false)
    }

    #[test]
    fn lookup_visits_only_the_acls_of_one_principal() {
        let mut acls = acls(&["allow app read *", "allow app write *", "deny * write *"]);
        for n in 0..1_000 {
            acls.add(rule(&format!("deny ap{n} all *")));
            acls.add(rule(&format!("deny app{n} all *")));
        }
        let wildcard = (Resource::Topic, Pattern::Literal, ANY);
        assert_eq!(acls.of_principal(wildcard, "User:app").count(), 2);
        assert!(is_allowed(&acls, Read, "t") && !is_allowed(&acls, Write, "t"));
        // The ACLs of other principals count against `allow.everyone.if.no.acl.found`.
        assert!(!acls.allow(app(), Delete, (Resource::Topic, "t"), true));
    }

    #[test]
    fn literal_prefixed_and_wildcard_acls_match() {
        let acls = acls(&[
            "allow app read orders",
            "allow * write in-",
            "allow app describe *",
        ]);
        assert!(is_allowed(&acls, Read, "orders") && is_allowed(&acls, Write, "in-1"));
        assert!(!is_allowed(&acls, Write, "orders") && !is_allowed(&acls, Write, "in"));
        assert!(is_allowed(&acls, Describe, "anything") && !is_allowed(&acls, Read, "anything"));
        let other = Requester {
            principal: "User:other",
            address: CLIENT_ADDRESS,
        };
        assert!(!acls.allow(other, Read, (Resource::Topic, "orders"), false));
        assert!(!acls.allow(app(), Read, (Resource::Group, "orders"), false));
    }

    #[test]
    fn deny_takes_precedence_and_implies_no_other_operation() {
        let acls = acls(&[
            "allow app all *",
            "deny app write secret-",
            "deny app all none",
        ]);
        assert!(!is_allowed(&acls, Write, "secret-1") && is_allowed(&acls, Write, "secret"));
        assert!(is_allowed(&acls, Describe, "secret-1") && is_allowed(&acls, Read, "secret-1"));
        assert!(!is_allowed(&acls, Describe, "none"));
    }

    #[test]
    fn reading_and_writing_imply_describing() {
        let acls = acls(&["allow app read a", "allow app write b"]);
        assert!(is_allowed(&acls, Describe, "a") && is_allowed(&acls, Describe, "b"));
        assert!(!is_allowed(&acls, DescribeConfigs, "a") && !is_allowed(&acls, Read, "b"));
    }

    #[test]
    fn allow_if_no_acl_applies_only_to_resources_without_acls() {
        let acls = acls(&["allow other read a"]);
        let may = |name| acls.allow(app(), Read, (Resource::Topic, name), true);
        assert!(may("b") && !may("a"));
    }

    #[test]
    fn removing_an_acl_keeps_the_others_of_its_resource() {
        let mut acls = acls(&["allow app read a", "allow app write a", "deny app read a"]);
        assert!(!is_allowed(&acls, Read, "a"));
        acls.remove(&[rule("deny app read a"), rule("allow app read none")]);
        assert!(is_allowed(&acls, Read, "a") && is_allowed(&acls, Write, "a"));
        assert_eq!(acls.len(), 2);
    }

    #[test]
    fn allow_any_needs_an_allow_acl_that_no_deny_covers() {
        let any = |rules: &[&str]| acls(rules).allow_any(app(), Write, Resource::Topic);
        assert!(!any(&[]) && any(&["allow app write a"]) && any(&["allow app all p-"]));
        assert!(!any(&["allow app read a"]));
        assert!(!any(&["allow app write a", "deny app write a"]));
        assert!(!any(&["allow app write p-a", "deny app write p-"]));
        assert!(any(&["allow app write *", "deny app write p-"]));
        assert!(!any(&["allow app write *", "deny app write *"]));
        assert!(!any(&["allow app write p-q-", "deny * all p-"]));
        assert!(any(&["allow app write p-", "deny app write p-q-"]));
    }

    #[test]
    fn all_prefixes_of_a_name_are_found() {
        let names = ["", "a", "ab", "abc", "abd", "b", "äö", "ä", "aa"];
        let mut acls = Acls::default();
        // Enough entries that those of one name span chunks, between those of other resources and patterns.
        for (name, user) in names
            .iter()
            .flat_map(|name| (0..100).map(move |user| (name, user)))
        {
            for (resource, pattern) in [
                (Resource::Topic, Pattern::Prefixed),
                (Resource::Group, Pattern::Literal),
                (Resource::Group, Pattern::Prefixed),
                (Resource::Cluster, Pattern::Literal),
            ] {
                let acl = rule(&format!("allow u{user} read {name}"));
                acls.add(Acl {
                    resource,
                    pattern,
                    ..acl
                });
            }
        }
        for name in ["abcd", "abd", "aä", "äöü", "", "c", "aaa", "ac"] {
            let found: Vec<&Acl> = acls
                .prefixed(Resource::Group, name)
                .flat_map(|pattern| {
                    acls.entries_from(pattern)
                        .take_while(move |e| e.acl.resource_pattern() == pattern)
                })
                .map(|entry| &entry.acl)
                .collect();
            let matches = |acl: &&Acl| {
                (acl.resource, acl.pattern) == (Resource::Group, Pattern::Prefixed)
                    && name.starts_with(&acl.name)
            };
            let expected: Vec<&Acl> = acls.iter().filter(matches).collect();
            assert_eq!(found.len(), expected.len(), "{name}");
            assert!(expected.iter().all(|acl| found.contains(acl)), "{name}");
            assert_eq!(acls.prefixed(Resource::Cluster, name).count(), 0);
        }
    }

    #[test]
    fn change_copies_only_nearby_entries() {
        let mut before = Acls::default();
        (0..5_000).for_each(|n| before.add(rule(&format!("allow app read t{n}"))));
        let mut after = before.clone();
        after.remove(&[rule("allow app read t7")]);
        after.add(rule("deny app read t2500"));
        assert!(after.all.unshared(&before.all).0.len() < 400);
        assert_eq!(
            after.stored_bytes,
            after.iter().map(Acl::stored_bytes).sum::<usize>()
        );
    }

    #[test]
    fn stored_size_is_an_upper_bound() {
        for name in ["t", "\u{1}\"\\\nä\u{7f}"] {
            let acl = Acl {
                resource: Resource::TransactionalId,
                pattern: Pattern::Prefixed,
                operation: DescribeConfigs,
                ..rule(&format!("deny app read {name}"))
            };
            assert!(serde_json::to_vec(&acl).unwrap().len() < acl.stored_bytes());
        }
    }
}

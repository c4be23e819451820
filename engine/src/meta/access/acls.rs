//! Kafka's access control lists (ACLs) and their evaluation.
//!
//! A matching deny ACL takes precedence over every allow ACL. Superusers are handled by the caller.

use super::hosts::Hosts;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The resource name of the cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The wildcard for resource names, users and hosts.
pub const ANY: &str = "*";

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

/// An ACL without its resource pattern.
#[derive(Debug, Clone, PartialEq)]
struct AclEntry {
    principal: String,
    hosts: Hosts,
    operation: Operation,
    allows: bool,
}

impl AclEntry {
    fn of(acl: &Acl) -> AclEntry {
        AclEntry {
            principal: acl.principal.clone(),
            hosts: Hosts::parse(&acl.host),
            operation: acl.operation,
            allows: acl.allows,
        }
    }

    fn applies_to(&self, requester: Requester<'_>) -> bool {
        let is_wildcard = self.principal.strip_prefix("User:") == Some(ANY);
        (is_wildcard || self.principal == requester.principal) && self.hosts.has(requester.address)
    }

    fn denies(&self, operation: Operation) -> bool {
        !self.allows && [Operation::All, operation].contains(&self.operation)
    }
}

/// The ACLs of one resource type, by resource name.
#[derive(Debug, Clone, Default, PartialEq)]
struct ResourceAcls {
    literal: BTreeMap<String, Vec<AclEntry>>,
    prefixed: BTreeMap<String, Vec<AclEntry>>,
}

/// All ACLs, indexed by resource.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Acls {
    all: BTreeSet<Acl>,
    by_resource: BTreeMap<Resource, ResourceAcls>,
}

impl Acls {
    /// All ACLs, sorted by resource.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.all.contains(acl)
    }

    pub(in crate::meta) fn add(&mut self, acl: Acl) {
        let entry = AclEntry::of(&acl);
        let (resource, pattern, name) = (acl.resource, acl.pattern, acl.name.clone());
        if self.all.insert(acl) {
            let by_name = self.by_resource.entry(resource).or_default();
            let entries = match pattern {
                Pattern::Literal => &mut by_name.literal,
                Pattern::Prefixed => &mut by_name.prefixed,
            };
            entries.entry(name).or_default().push(entry);
        }
    }

    pub(in crate::meta) fn remove(&mut self, removed: &[Acl]) {
        // Two ACLs may differ only in how their host is written and then have equal entries, so the index is rebuilt.
        let mut all = std::mem::take(&mut self.all);
        removed.iter().for_each(|acl| {
            all.remove(acl);
        });
        self.by_resource.clear();
        all.into_iter().for_each(|acl| self.add(acl));
    }

    /// The entries whose pattern matches a resource.
    fn matching<'a>(
        &'a self,
        resource: Resource,
        name: &'a str,
    ) -> impl Iterator<Item = &'a AclEntry> {
        let by_name = self.by_resource.get(&resource).into_iter();
        by_name.flat_map(move |by_name| {
            let any = by_name.literal.get(ANY).filter(|_| name != ANY);
            let literal = by_name.literal.get(name).into_iter().chain(any);
            let prefixed = prefixes(&by_name.prefixed, name).map(|(_, rules)| rules);
            literal.chain(prefixed).flatten()
        })
    }

    /// Whether an operation is authorized. `allow_if_no_acl` is the result for a resource that has no ACLs at all.
    pub fn allow(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
        allow_if_no_acl: bool,
    ) -> bool {
        let (mut has_acl, mut is_allowed) = (false, false);
        for entry in self.matching(resource, name) {
            has_acl = true;
            if !entry.applies_to(requester) {
                continue;
            }
            if entry.denies(operation) {
                return false;
            }
            is_allowed |= entry.allows && entry.operation.implies(operation);
        }
        is_allowed || (!has_acl && allow_if_no_acl)
    }

    pub(in crate::meta) fn deny(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> bool {
        self.matching(resource, name)
            .any(|entry| entry.applies_to(requester) && entry.denies(operation))
    }

    /// Whether an allow ACL other than the wildcard matches. Ignores deny ACLs.
    pub fn allow_by_name(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> bool {
        self.by_resource.get(&resource).is_some_and(|by_name| {
            let prefixed = prefixes(&by_name.prefixed, name).map(|(_, entries)| entries);
            prefixed
                .chain(by_name.literal.get(name))
                .flatten()
                .any(|entry| {
                    entry.applies_to(requester)
                        && entry.allows
                        && entry.operation.implies(operation)
                })
        })
    }

    /// The ACL that decides [`Acls::allow`], if any. Visits every ACL.
    pub fn deciding(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> Option<&Acl> {
        let names_resource = |acl: &&Acl| {
            acl.resource == resource
                && match acl.pattern {
                    Pattern::Literal => acl.name == name || acl.name == ANY,
                    Pattern::Prefixed => name.starts_with(&acl.name),
                }
        };
        let applies = |acl: &&Acl| {
            let entry = AclEntry::of(acl);
            entry.applies_to(requester)
                && (entry.denies(operation) || (entry.allows && entry.operation.implies(operation)))
        };
        self.iter()
            .filter(names_resource)
            .filter(applies)
            .min_by_key(|acl| acl.allows)
    }

    /// Whether the operation may be authorized on some resource of this type: there is an allow ACL that no deny ACL fully covers.
    pub fn allow_any(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource,
    ) -> bool {
        let Some(by_name) = self.by_resource.get(&resource) else {
            return false;
        };
        let denies = |entries: &Vec<AclEntry>| {
            let denies = |entry: &AclEntry| entry.applies_to(requester) && entry.denies(operation);
            entries.iter().any(denies)
        };
        let grants = |entries: &Vec<AclEntry>| {
            let grants = |entry: &AclEntry| {
                entry.applies_to(requester) && entry.allows && entry.operation.implies(operation)
            };
            entries.iter().any(grants)
        };
        if by_name.literal.get(ANY).is_some_and(denies) {
            return false;
        }
        let is_covered =
            |name: &str| prefixes(&by_name.prefixed, name).any(|(_, entries)| denies(entries));
        let literal = by_name.literal.iter().any(|(name, entries)| {
            grants(entries) && (name == ANY || (!denies(entries) && !is_covered(name)))
        });
        let mut prefixed = by_name.prefixed.iter();
        literal || prefixed.any(|(name, entries)| grants(entries) && !is_covered(name))
    }
}

/// The entries whose keys are prefixes of `name`.
fn prefixes<'a, T>(
    entries: &'a BTreeMap<String, T>,
    name: &'a str,
) -> impl Iterator<Item = (&'a str, &'a T)> {
    // If the greatest key up to the bound is not a prefix of the name, no remaining prefix is longer than what the two share.
    let mut rest = Some(name);
    std::iter::from_fn(move || loop {
        let upper = rest?;
        let found =
            entries.range::<str, _>((std::ops::Bound::Unbounded, std::ops::Bound::Included(upper)));
        let (key, value) = found.into_iter().next_back()?;
        let common = common_prefix_len(key, name);
        if common == key.len() {
            rest = without_last_char(key);
            return Some((key.as_str(), value));
        }
        rest = Some(&name[..common]);
    })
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

#[deprecated(note = "renamed to `Requester`")]
pub type Asker<'a> = Requester<'a>;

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
        let entries: BTreeMap<String, ()> = names.iter().map(|n| (n.to_string(), ())).collect();
        for name in ["abcd", "abd", "aä", "äöü", "", "c", "aaa", "ac"] {
            let found: BTreeSet<&str> = prefixes(&entries, name).map(|(key, _)| key).collect();
            let expected = names.iter().copied().filter(|n| name.starts_with(n));
            assert_eq!(found, expected.collect(), "{name}");
        }
    }
}

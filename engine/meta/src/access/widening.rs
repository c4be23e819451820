//! Finds the ACLs that would open topics further when the topics and ACLs of two clusters are merged.

use super::acls::ANY;
use super::{Acl, Pattern, Resource};
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

/// What all names that the ACL matches begin with; `None` if the ACL matches only one name.
pub fn prefix_of(acl: &Acl) -> Option<&str> {
    match acl.pattern {
        Pattern::Prefixed => Some(&acl.name),
        Pattern::Literal => (acl.name == ANY).then_some(""),
    }
}

/// Those of `names` that the ACL's pattern matches.
pub fn matching<'a, 'n>(
    acl: &'a Acl,
    names: &'a BTreeSet<&'n str>,
) -> impl Iterator<Item = &'n str> {
    let prefix = prefix_of(acl);
    names
        .range::<str, _>((Included(prefix.unwrap_or(&acl.name)), Unbounded))
        .copied()
        .take_while(move |name| prefix.map_or(*name == acl.name, |prefix| name.starts_with(prefix)))
}

/// Describes the first allow ACL of `added` that applies to one of `topics`, and is not among the `original` ACLs of those topics.
pub fn first_grant<'a>(
    added: impl IntoIterator<Item = &'a Acl>,
    original: impl IntoIterator<Item = &'a Acl>,
    topics: &BTreeSet<&str>,
) -> Option<String> {
    let original = BTreeSet::from_iter(original);
    added
        .into_iter()
        .filter(|acl| acl.allows && acl.resource == Resource::Topic && !original.contains(acl))
        .find_map(|acl| {
            let topic = matching(acl, topics).next()?;
            Some(format!(
                "the ACL on {:?} would give {:?} {:?} access to topic {topic}",
                acl.name, acl.principal, acl.operation
            ))
        })
}

/// Those of `topics` that none of `acls` matches. `allow.everyone.if.no.acl.found` opens them to every client.
pub fn without_acls<'a, 'n>(
    acls: impl IntoIterator<Item = &'a Acl>,
    mut topics: BTreeSet<&'n str>,
) -> BTreeSet<&'n str> {
    for acl in acls {
        if acl.resource == Resource::Topic {
            let matched: Vec<&'n str> = matching(acl, &topics).collect();
            for topic in matched {
                topics.remove(topic);
            }
        }
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Operation;

    #[test]
    fn only_new_allow_acls_on_the_topics_widen_access() {
        let topics = BTreeSet::from(["orders", "payroll"]);
        for (pattern, name, allows, widens) in [
            (Pattern::Literal, "payroll", true, true),
            (Pattern::Literal, "payroll", false, false),
            (Pattern::Literal, "pay", true, false),
            (Pattern::Literal, "*", true, true),
            (Pattern::Prefixed, "pay", true, true),
            (Pattern::Prefixed, "other", true, false),
        ] {
            let acl = Acl {
                resource: Resource::Topic,
                pattern,
                name: name.to_owned(),
                principal: "User:ann".to_owned(),
                host: ANY.to_owned(),
                operation: Operation::Read,
                allows,
            };
            assert_eq!(
                first_grant([&acl], [], &topics).is_some(),
                widens,
                "{acl:?}"
            );
            assert_eq!(first_grant([&acl], [&acl], &topics), None);
            assert_eq!(
                without_acls([&acl], topics.clone()).contains("payroll"),
                allows && !widens,
                "{acl:?}"
            );
        }
    }
}

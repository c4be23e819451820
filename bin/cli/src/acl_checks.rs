//! Finds ACLs that brokers accept, but that do not do what they appear to.

use millrace_common::failure::Failure;
use millrace_engine::api::meta::access::{Operation, Resource};

/// Checks the pattern of a new ACL, and returns a warning if it matches nothing.
///
/// Only a topic glob is an error: earlier releases added the other patterns, and scripts may rely on that.
pub fn check_new_pattern(
    resource: Resource,
    name: &str,
    is_prefix: bool,
) -> Result<Option<String>, Failure> {
    match check_pattern(resource, name, is_prefix) {
        Ok(()) => Ok(None),
        Err(problem) if resource == Resource::Topic && glob_prefix(name).is_some() => Err(problem),
        Err(problem) => Ok(Some(format!("this ACL has no effect: {problem}"))),
    }
}

/// Fails for a resource pattern that matches nothing.
pub fn check_pattern(resource: Resource, name: &str, is_prefix: bool) -> Result<(), Failure> {
    let flag = flag(resource);
    if name == "*" && is_prefix {
        return Err(Failure::new(
            "with --prefix, `*` is not a wildcard: it only matches names that begin with an asterisk",
        )
        .with_advice(format!("To match every name, use {flag} '*' without --prefix.")));
    }
    if resource != Resource::Topic || name == "*" || name.chars().all(is_legal_in_topic) {
        return Ok(());
    }
    let shown = name.escape_debug();
    let advice = match glob_prefix(name).filter(|prefix| prefix.chars().all(is_legal_in_topic)) {
        Some(prefix) => format!("To match a prefix, use --topic {prefix} --prefix."),
        None => "An ACL names one topic, a prefix (--prefix) or '*'. Add one ACL for each.".into(),
    };
    Err(Failure::new(format!("`{shown}` cannot match any topic")).with_advice(advice))
}

/// Warnings about an ACL that is legal, but probably a mistake.
pub fn warnings(
    principal: &str,
    (resource, name): (Resource, &str),
    operations: &[Operation],
) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(prefix) = glob_prefix(name) {
        let flag = flag(resource);
        warnings.push(format!(
            "the `*` in `{name}` is not a wildcard; to match a prefix, use {flag} {prefix} --prefix"
        ));
    }
    match principal.split_once(':') {
        Some(("User", user)) if glob_prefix(user).is_some() => warnings.push(format!(
            "the `*` in `{user}` is not a wildcard; an ACL is for one user, or for '*'"
        )),
        Some(("User", _)) | None => {}
        Some((kind, rest)) => {
            let user = if kind.eq_ignore_ascii_case("User") {
                rest
            } else {
                principal
            };
            warnings.push(format!(
                "`{principal}` has the principal type `{kind}`, which no client of Millrace has; for a user, write User:{user}"
            ));
        }
    }
    let unused = operations.iter().filter(|one| !is_used(resource, **one));
    warnings.extend(unused.map(|operation| {
        format!("no request needs the operation {operation:?} on a {resource:?} resource")
    }));
    warnings
}

fn flag(resource: Resource) -> &'static str {
    match resource {
        Resource::Group => "--group",
        Resource::TransactionalId => "--transactional-id",
        Resource::Topic | Resource::Cluster | Resource::DelegationToken | Resource::User => {
            "--topic"
        }
    }
}

fn is_legal_in_topic(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

/// The text before a trailing `*`.
fn glob_prefix(name: &str) -> Option<&str> {
    name.strip_suffix('*').filter(|prefix| !prefix.is_empty())
}

/// Whether any request is authorized by this operation on this type of resource.
fn is_used(resource: Resource, operation: Operation) -> bool {
    use Operation as O;
    use Resource::{Cluster, Group, Topic, TransactionalId, User};
    let resources: &[Resource] = match operation {
        O::All | O::Describe => return true,
        O::Read => &[Topic, Group],
        O::Write => &[Topic, TransactionalId],
        O::Create | O::Alter => &[Topic, Cluster],
        O::Delete | O::DescribeConfigs | O::AlterConfigs => &[Topic, Group, Cluster],
        O::ClusterAction | O::IdempotentWrite => &[Cluster],
        O::CreateTokens | O::DescribeTokens => &[User],
        O::TwoPhaseCommit => &[TransactionalId],
    };
    resources.contains(&resource)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Resource::{Cluster, Group, Topic};

    #[test]
    fn patterns_that_match_nothing_are_rejected() {
        for (resource, name, is_prefix, advice) in [
            (Topic, "*", true, "--topic '*' without --prefix"),
            (Group, "*", true, "--group '*' without --prefix"),
            (Topic, "orders-*", false, "--topic orders- --prefix"),
            (Topic, "orders-*", true, "--topic orders- --prefix"),
            (Topic, "orders,payments", false, "one ACL for each"),
            (Topic, "*-audit", false, "one ACL for each"),
            (Topic, "orders\r", false, "`orders\\r`"),
        ] {
            let error = check_pattern(resource, name, is_prefix).unwrap_err();
            assert!(error.to_string().contains(advice), "{error}");
        }
        for (resource, name) in [(Topic, "*"), (Topic, "a.b_c-1"), (Group, "any, name*")] {
            check_pattern(resource, name, false).unwrap();
        }
    }

    #[test]
    fn only_a_topic_glob_prevents_adding_an_acl() {
        for (resource, name, is_prefix) in [
            (Topic, "*", true),
            (Group, "*", true),
            (Topic, "a,b", false),
        ] {
            let warning = check_new_pattern(resource, name, is_prefix).unwrap();
            assert!(warning.unwrap().contains("has no effect"), "{name}");
        }
        assert!(check_new_pattern(Topic, "orders-*", false).is_err());
        assert_eq!(check_new_pattern(Topic, "orders-", true).unwrap(), None);
    }

    #[test]
    fn probable_mistakes_are_warned_about() {
        let read = [Operation::Read];
        for (principal, resource, expected) in [
            ("User:app", (Group, "app-*"), "--group app- --prefix"),
            ("User:app-*", (Topic, "t"), "not a wildcard"),
            ("user:app", (Topic, "t"), "write User:app"),
            ("system:sa:app", (Topic, "t"), "write User:system:sa:app"),
            ("User:app", (Cluster, "kafka-cluster"), "no request needs"),
        ] {
            let found = warnings(principal, resource, &read);
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }
        for principal in ["User:*", "User:CN=app,O=Example", "User:a:b"] {
            assert_eq!(warnings(principal, (Topic, "*"), &read), [""; 0]);
        }
    }
}

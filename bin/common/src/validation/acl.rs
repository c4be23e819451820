//! Finds ACLs that brokers accept, but that do not do what they appear to.

use crate::failure::Failure;
use millrace_meta::access::{Hosts, Operation, Resource};

/// How advice spells a resource pattern.
#[derive(Clone, Copy)]
pub enum Spelling {
    /// As the flags of `millrace acl`.
    Flags,
    /// As the fields of the console and its API.
    Fields,
}

impl Spelling {
    fn pattern(self, resource: Resource, name: &str, is_prefix: bool) -> String {
        let flag = match resource {
            Resource::Group => "--group",
            Resource::TransactionalId => "--transactional-id",
            Resource::Topic | Resource::Cluster | Resource::DelegationToken | Resource::User => {
                "--topic"
            }
        };
        match (self, is_prefix) {
            (Spelling::Flags, true) => format!("{flag} {name} --prefix"),
            (Spelling::Flags, false) => format!("{flag} '{name}' without --prefix"),
            (Spelling::Fields, true) => format!("the name `{name}` with the pattern prefixed"),
            (Spelling::Fields, false) => format!("the name `{name}` with the pattern literal"),
        }
    }
}

/// ACLs that differ only in their operation.
pub struct NewAcl<'a> {
    /// As [`principal`] returns it.
    pub principal: &'a str,
    pub host: &'a str,
    pub resource: Resource,
    pub name: &'a str,
    pub is_prefix: bool,
    pub operations: &'a [Operation],
    pub allows: bool,
}

/// `User:alice` for `alice`. Other kinds of principals are named with theirs.
pub fn principal(user: &str) -> String {
    if user.contains(':') {
        user.to_string()
    } else {
        format!("User:{user}")
    }
}

impl NewAcl<'_> {
    /// Returns warnings about an ACL that is probably a mistake.
    ///
    /// # Errors
    /// A host name, a topic glob, or a Deny that matches nothing, which would leave open what it appears to close.
    pub fn check(&self, spelling: Spelling) -> Result<Vec<String>, Failure> {
        let NewAcl { resource, name, .. } = *self;
        // Names of hosts match no client, as in Kafka.
        if matches!(Hosts::parse(self.host), Hosts::Nobody) {
            let host = self.host.escape_debug();
            return Err(Failure::new(format!("the host `{host}` matches no client"))
                .with_advice("Give an IP address, a CIDR range such as 10.0.0.0/8, or `*`."));
        }
        let mut warnings = Vec::new();
        let pattern = check_pattern(resource, name, self.is_prefix, spelling);
        let is_topic_glob = resource == Resource::Topic && glob_prefix(name).is_some();
        for problem in [pattern.err(), check_principal(self.principal).err()]
            .into_iter()
            .flatten()
        {
            if is_topic_glob || !self.allows {
                return Err(problem);
            }
            warnings.push(format!("this ACL has no effect: {problem}"));
        }
        if let Some(prefix) = glob_prefix(name) {
            let pattern = spelling.pattern(resource, prefix, true);
            warnings.push(format!(
                "the `*` in `{name}` is not a wildcard; to match a prefix, use {pattern}"
            ));
        }
        match self.principal.split_once(':') {
            Some(("User", user)) if glob_prefix(user).is_some() => warnings.push(format!(
                "the `*` in `{user}` is not a wildcard; an ACL is for one user, or for '*'"
            )),
            // Other brokers have further types.
            Some((kind, _)) if !kind.eq_ignore_ascii_case("User") => warnings.push(format!(
                "`{0}` has the principal type `{kind}`, which no client of Millrace has; for a user, write User:{0}",
                self.principal
            )),
            Some(_) | None => {}
        }
        let unused = self
            .operations
            .iter()
            .filter(|one| !is_used(resource, **one));
        warnings.extend(unused.map(|operation| {
            format!("no request needs the operation {operation:?} on a {resource:?} resource")
        }));
        Ok(warnings)
    }
}

/// Fails for a resource pattern that matches nothing.
pub fn check_pattern(
    resource: Resource,
    name: &str,
    is_prefix: bool,
    spelling: Spelling,
) -> Result<(), Failure> {
    if name == "*" && is_prefix {
        let pattern = spelling.pattern(resource, "*", false);
        return Err(Failure::new(
            "as a prefix, `*` is not a wildcard: it only matches names that begin with an asterisk",
        )
        .with_advice(format!("To match every name, use {pattern}.")));
    }
    if resource != Resource::Topic || name == "*" || name.chars().all(is_legal_in_topic) {
        return Ok(());
    }
    let shown = name.escape_debug();
    let advice = match glob_prefix(name).filter(|prefix| prefix.chars().all(is_legal_in_topic)) {
        Some(prefix) => format!(
            "To match a prefix, use {}.",
            spelling.pattern(resource, prefix, true)
        ),
        None => "An ACL names one topic, a prefix or '*'. Add one ACL for each.".into(),
    };
    Err(Failure::new(format!("`{shown}` cannot match any topic")).with_advice(advice))
}

/// The type of a principal is case-sensitive.
fn check_principal(principal: &str) -> Result<(), Failure> {
    match principal.split_once(':') {
        Some((kind, user)) if kind != "User" && kind.eq_ignore_ascii_case("User") => Err(
            Failure::new(format!("no client has the principal type `{kind}`"))
                .with_advice(format!("For a user, write User:{user}.")),
        ),
        Some(_) | None => Ok(()),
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
            let error = check_pattern(resource, name, is_prefix, Spelling::Flags).unwrap_err();
            assert!(error.to_string().contains(advice), "{error}");
        }
        for (resource, name) in [(Topic, "*"), (Topic, "a.b_c-1"), (Group, "any, name*")] {
            check_pattern(resource, name, false, Spelling::Flags).unwrap();
        }
    }

    fn allow<'a>(principal: &'a str, resource: Resource, name: &'a str) -> NewAcl<'a> {
        NewAcl {
            principal,
            host: "*",
            resource,
            name,
            is_prefix: false,
            operations: &[Operation::Read],
            allows: true,
        }
    }

    #[test]
    fn deny_without_effect_is_an_error_and_allow_a_warning() {
        for (principal, resource, name, is_prefix) in [
            ("User:a", Topic, "*", true),
            ("User:a", Group, "*", true),
            ("User:a", Topic, "a,b", false),
            ("user:a", Topic, "t", false),
        ] {
            let acl = NewAcl {
                is_prefix,
                ..allow(principal, resource, name)
            };
            let warnings = acl.check(Spelling::Flags).unwrap();
            assert!(warnings[0].contains("has no effect"), "{name}");
            let deny = NewAcl {
                allows: false,
                ..acl
            };
            assert!(deny.check(Spelling::Flags).is_err(), "{name}");
        }
        assert!(
            allow("User:a", Topic, "orders-*")
                .check(Spelling::Flags)
                .is_err()
        );
    }

    #[test]
    fn host_is_an_address() {
        let check = |host| {
            NewAcl {
                host,
                ..allow("User:a", Topic, "t")
            }
            .check(Spelling::Flags)
        };
        for good in ["*", "10.0.0.1", "10.0.0.0/8", "::1"] {
            assert_eq!(check(good).unwrap(), [""; 0]);
        }
        assert!(
            check("localhost")
                .unwrap_err()
                .to_string()
                .contains("IP address")
        );
    }

    #[test]
    fn user_needs_no_type() {
        assert_eq!(principal("a"), "User:a");
        assert_eq!(principal("User:a"), "User:a");
    }

    #[test]
    fn probable_mistakes_are_warned_about() {
        for (principal, resource, name, expected) in [
            ("User:app", Group, "app-*", "--group app- --prefix"),
            ("User:app-*", Topic, "t", "not a wildcard"),
            ("user:app", Topic, "t", "write User:app"),
            ("system:sa:app", Topic, "t", "write User:system:sa:app"),
            ("User:app", Cluster, "kafka-cluster", "no request needs"),
        ] {
            let found = allow(principal, resource, name)
                .check(Spelling::Flags)
                .unwrap();
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }
        for principal in ["User:*", "User:CN=app,O=Example", "User:a:b"] {
            let found = allow(principal, Topic, "*").check(Spelling::Flags);
            assert_eq!(found.unwrap(), [""; 0]);
        }
    }
}

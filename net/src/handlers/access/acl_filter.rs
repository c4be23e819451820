//! The ACL filter of DescribeAcls and DeleteAcls. A filter with an unknown code is rejected instead of matching nothing.

use crate::acl_codes::{ANY, MATCH};
use crate::handlers::common::rejection::Rejection;
use millrace_meta::access::codes;
use millrace_meta::access::{Acl, Operation, Pattern, Resource, acls};
use millrace_wire::describe_acls::DescribeAclsRequest;
use millrace_wire::{ErrorCode, Str};

/// How a filter's resource name is matched.
#[derive(Debug, Clone, Copy, PartialEq)]
enum NameMatch {
    /// The ACL has this exact name and pattern type; `None` matches any pattern type.
    Exact(Option<Pattern>),
    /// The ACL applies to the name: literally, as a wildcard or as a prefix.
    Matching,
}

/// An ACL filter. A field that is `None` matches anything.
pub(super) struct AclFilter {
    resource: Option<Resource>,
    name_match: NameMatch,
    name: Option<Str>,
    principal: Option<Str>,
    host: Option<Str>,
    operation: Option<Operation>,
    allows: Option<bool>,
}

/// Decodes one of a filter's codes; `None` for ANY.
fn decode_code<T>(
    code: i8,
    what: &str,
    known: fn(i8) -> Option<T>,
) -> Result<Option<T>, Rejection> {
    match known(code) {
        None if code != ANY => {
            let why = format!("The filter has an unknown {what}: {code}.");
            Err(Rejection::new(ErrorCode::InvalidRequest, why))
        }
        part => Ok(part),
    }
}

impl AclFilter {
    /// # Errors
    /// The filter has an unknown code.
    pub(super) fn new(asked: DescribeAclsRequest) -> Result<AclFilter, Rejection> {
        Ok(AclFilter {
            resource: decode_code(asked.resource_type_filter, "resource type", codes::resource)?,
            name_match: match asked.pattern_type_filter {
                MATCH => NameMatch::Matching,
                code => NameMatch::Exact(decode_code(code, "pattern type", codes::pattern)?),
            },
            name: asked.resource_name_filter,
            principal: asked.principal_filter,
            host: asked.host_filter,
            operation: decode_code(asked.operation, "operation", codes::operation)?,
            allows: decode_code(asked.permission_type, "permission type", codes::permission)?,
        })
    }

    fn matches_name(&self, acl: &Acl) -> bool {
        let is_same = |name: &Str| **name == *acl.name;
        match (self.name_match, &self.name) {
            (NameMatch::Exact(pattern), name) => {
                pattern.is_none_or(|pattern| pattern == acl.pattern)
                    && name.as_ref().is_none_or(is_same)
            }
            (NameMatch::Matching, None) => true,
            (NameMatch::Matching, Some(name)) => match acl.pattern {
                Pattern::Literal => is_same(name) || acl.name == acls::ANY,
                Pattern::Prefixed => name.starts_with(&acl.name),
            },
        }
    }

    pub(super) fn matches(&self, acl: &Acl) -> bool {
        let has = |wanted: &Option<Str>, text: &str| wanted.as_ref().is_none_or(|w| **w == *text);
        self.resource
            .is_none_or(|resource| resource == acl.resource)
            && self.matches_name(acl)
            && has(&self.principal, &acl.principal)
            && has(&self.host, &acl.host)
            && self
                .operation
                .is_none_or(|operation| operation == acl.operation)
            && self.allows.is_none_or(|allows| allows == acl.allows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(pattern: Pattern, name: &str) -> Acl {
        Acl {
            resource: Resource::Topic,
            pattern,
            name: name.to_owned(),
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            allows: true,
        }
    }

    fn all() -> DescribeAclsRequest {
        DescribeAclsRequest {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        }
    }

    #[test]
    fn a_name_selects_by_the_type_of_the_pattern() {
        let rules = [
            acl(Pattern::Literal, "orders"),
            acl(Pattern::Literal, "*"),
            acl(Pattern::Prefixed, "ord"),
            acl(Pattern::Prefixed, "orders"),
            acl(Pattern::Literal, "other"),
        ];
        let selected = |pattern_type_filter, name: Option<&'static str>| {
            let filter = AclFilter::new(DescribeAclsRequest {
                pattern_type_filter,
                resource_name_filter: name.map(Str::from),
                ..all()
            });
            let filter = filter.unwrap();
            let places = (0..rules.len()).filter(|at| filter.matches(&rules[*at]));
            places.collect::<Vec<_>>()
        };
        assert_eq!(selected(ANY, None), [0, 1, 2, 3, 4]);
        assert_eq!(selected(ANY, Some("orders")), [0, 3]);
        assert_eq!(selected(3, Some("orders")), [0]);
        assert_eq!(selected(4, Some("orders")), [3]);
        assert_eq!(selected(4, None), [2, 3]);
        assert_eq!(selected(MATCH, Some("orders")), [0, 1, 2, 3]);
        assert_eq!(selected(MATCH, Some("*")), [1]);
    }

    #[test]
    fn every_field_filters_and_unknown_codes_are_rejected() {
        let rule = acl(Pattern::Literal, "t");
        type Change = fn(&mut DescribeAclsRequest);
        let selects: [(Change, Option<bool>); 9] = [
            (|_| (), Some(true)),
            (|f| f.principal_filter = Some("User:b".into()), Some(false)),
            (|f| f.host_filter = Some("10.0.0.1".into()), Some(false)),
            (|f| f.operation = 4, Some(false)),
            (|f| f.permission_type = 2, Some(false)),
            (|f| f.resource_type_filter = 3, Some(false)),
            (|f| f.resource_type_filter = 0, None),
            (|f| f.pattern_type_filter = 0, None),
            (|f| f.operation = 16, None),
        ];
        for (at, (change, expected)) in selects.into_iter().enumerate() {
            let mut asked = all();
            change(&mut asked);
            let filter = AclFilter::new(asked).ok();
            let selects = filter.map(|filter| filter.matches(&rule));
            assert_eq!(selects, expected, "{at}");
        }
    }
}

//! Kafka's wire codes that only an ACL filter has, and its names of resource types.

use millrace_meta::access::Resource;

/// In a filter: matches any value.
pub const ANY: i8 = 1;
/// In a filter: matches every pattern that covers the name.
pub const MATCH: i8 = 2;

pub(crate) const fn resource_name(resource: Resource) -> &'static str {
    match resource {
        Resource::Topic => "Topic",
        Resource::Group => "Group",
        Resource::Cluster => "Cluster",
        Resource::TransactionalId => "TransactionalId",
        Resource::DelegationToken => "DelegationToken",
        Resource::User => "User",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_meta::access::codes::*;

    #[test]
    fn codes_round_trip() {
        for code in i8::MIN..=i8::MAX {
            let back = [
                resource(code).map(resource_code),
                operation(code).map(operation_code),
                pattern(code).map(pattern_code),
                permission(code).map(permission_code),
            ];
            assert!(back.iter().flatten().all(|again| *again == code), "{code}");
        }
        let known = |code: &i8| operation(*code).is_some();
        assert!((2..=15).all(|code| known(&code)) && !known(&ANY) && !known(&16));
    }
}

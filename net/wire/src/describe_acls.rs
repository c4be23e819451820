//! The DescribeAcls request (key 29) and its response, versions 1 to 3.
//! A null filter field matches anything.
use super::schema::wire_struct;
use super::values::Str;

/// The pattern type of a resource's full name.
pub(super) const LITERAL: i8 = 3;

wire_struct! {
    /// A filter for the rules to describe.
    pub struct DescribeAclsRequest, versions 1..=3, flexible 2 {
        resource_type_filter: i8 => 1..;
        resource_name_filter: Option<Str> => 1..;
        pattern_type_filter: i8 => 1.. = LITERAL;
        principal_filter: Option<Str> => 1..;
        host_filter: Option<Str> => 1..;
        operation: i8 => 1..;
        permission_type: i8 => 1..;
    }
}

wire_struct! {
    /// The matching rules, by their resource.
    pub struct DescribeAclsResponse, versions 1..=3, flexible 2 {
        throttle_time_ms: i32 => 1..;
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        resources: Vec<DescribeAclsResource> => 1..;
    }
}

wire_struct! {
    /// A resource with its rules.
    pub struct DescribeAclsResource, versions 1..=3, flexible 2 {
        resource_type: i8 => 1..;
        resource_name: Str => 1..;
        pattern_type: i8 => 1.. = LITERAL;
        acls: Vec<AclDescription> => 1..;
    }
}

wire_struct! {
    /// A rule: who may or may not do what, from where.
    pub struct AclDescription, versions 1..=3, flexible 2 {
        principal: Str => 1..;
        host: Str => 1..;
        operation: i8 => 1..;
        permission_type: i8 => 1..;
    }
}

//! The DeleteAcls request (key 31) and its response, versions 1 to 3.
//! Results are in the order of the filters. A null filter field matches anything.
use super::describe_acls::LITERAL;
use super::schema::wire_struct;
use super::values::Str;

/// Selects the rules to delete, with the same fields as a DescribeAcls request.
pub use super::describe_acls::DescribeAclsRequest as DeleteAclsFilter;

wire_struct! {
    /// Filters for the rules to delete.
    pub struct DeleteAclsRequest, versions 1..=3, flexible 2 {
        filters: Vec<DeleteAclsFilter> => 1..;
    }
}

wire_struct! {
    /// The deleted rules of each filter.
    pub struct DeleteAclsResponse, versions 1..=3, flexible 2 {
        throttle_time_ms: i32 => 1..;
        filter_results: Vec<DeleteAclsFilterResult> => 1..;
    }
}

wire_struct! {
    /// The deleted rules of one filter.
    pub struct DeleteAclsFilterResult, versions 1..=3, flexible 2 {
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        matching_acls: Vec<DeleteAclsMatchingAcl> => 1..;
    }
}

wire_struct! {
    /// A rule that matched.
    pub struct DeleteAclsMatchingAcl, versions 1..=3, flexible 2 {
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
        resource_type: i8 => 1..;
        resource_name: Str => 1..;
        pattern_type: i8 => 1.. = LITERAL;
        principal: Str => 1..;
        host: Str => 1..;
        operation: i8 => 1..;
        permission_type: i8 => 1..;
    }
}

//! The CreateAcls request (key 30) and its response, versions 1 to 3.
//! Results are in the order of the ACLs.
use super::describe_acls::LITERAL;
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Rules to create.
    pub struct CreateAclsRequest, versions 1..=3, flexible 2 {
        creations: Vec<AclCreation> => 1..;
    }
}

wire_struct! {
    /// A rule: who may or may not do what, from where, with which resource.
    pub struct AclCreation, versions 1..=3, flexible 2 {
        resource_type: i8 => 1..;
        resource_name: Str => 1..;
        resource_pattern_type: i8 => 1.. = LITERAL;
        principal: Str => 1..;
        host: Str => 1..;
        operation: i8 => 1..;
        permission_type: i8 => 1..;
    }
}

wire_struct! {
    /// The result of each rule.
    pub struct CreateAclsResponse, versions 1..=3, flexible 2 {
        throttle_time_ms: i32 => 1..;
        results: Vec<AclCreationResult> => 1..;
    }
}

wire_struct! {
    /// The result of one rule.
    pub struct AclCreationResult, versions 1..=3, flexible 2 {
        error_code: i16 => 1..;
        error_message: Option<Str> => 1..;
    }
}

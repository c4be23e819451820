//! The ListConfigResources request (key 74) and its response, versions 0 to 1.
//! Version 0 only lists client metrics subscriptions (type 16).
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the resources that have settings; an empty list means all types.
    pub struct ListConfigResourcesRequest, versions 0..=1, flexible 0 {
        resource_types: Vec<i8> => 1..;
    }
}

wire_struct! {
    /// The resources that have settings.
    pub struct ListConfigResourcesResponse, versions 0..=1, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        config_resources: Vec<ConfigResource> => 0..;
    }
}

wire_struct! {
    /// One resource.
    pub struct ConfigResource, versions 0..=1, flexible 0 {
        resource_name: Str => 0..;
        resource_type: i8 => 1.. else drop = 16;
    }
}

//! The AlterClientQuotas request (key 49) and its response, versions 0 to 1.
//! Results are in the order of the entities.
use super::describe_client_quotas::EntityData;
use super::schema::wire_struct;
use super::values::{Double, Str};

wire_struct! {
    /// Quotas to change.
    pub struct AlterClientQuotasRequest, versions 0..=1, flexible 1 {
        entries: Vec<AlterEntryData> => 0..;
        validate_only: bool => 0..;
    }
}

wire_struct! {
    /// The changes of the quotas of one entity.
    pub struct AlterEntryData, versions 0..=1, flexible 1 {
        entity: Vec<EntityData> => 0..;
        ops: Vec<OpData> => 0..;
    }
}

wire_struct! {
    /// Sets or removes one quota.
    pub struct OpData, versions 0..=1, flexible 1 {
        key: Str => 0..;
        value: Double => 0..;
        remove: bool => 0..;
    }
}

wire_struct! {
    /// The result of each entity.
    pub struct AlterClientQuotasResponse, versions 0..=1, flexible 1 {
        throttle_time_ms: i32 => 0..;
        entries: Vec<AlteredEntryData> => 0..;
    }
}

wire_struct! {
    /// The result of one entity.
    pub struct AlteredEntryData, versions 0..=1, flexible 1 {
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        entity: Vec<EntityData> => 0..;
    }
}

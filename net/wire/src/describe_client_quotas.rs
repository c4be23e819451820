//! The DescribeClientQuotas request (key 48) and its response, versions 0 to 1.
use super::schema::wire_struct;
use super::values::{Double, Str};

/// How a component matches the name of an entity.
pub mod match_type {
    pub const EXACT: i8 = 0;
    /// The default, for all without a quota of their own.
    pub const DEFAULT: i8 = 1;
    pub const ANY: i8 = 2;
}

wire_struct! {
    /// Requests the quotas of entities that match all components.
    pub struct DescribeClientQuotasRequest, versions 0..=1, flexible 1 {
        components: Vec<ComponentData> => 0..;
        /// Whether to leave out entities that have other types, too.
        strict: bool => 0..;
    }
}

wire_struct! {
    /// A condition for the name of one type in an entity.
    pub struct ComponentData, versions 0..=1, flexible 1 {
        entity_type: Str => 0..;
        /// See [`match_type`].
        match_type: i8 => 0..;
        /// The name, for an exact match.
        match_name: Option<Str> => 0..;
    }
}

wire_struct! {
    /// Quotas by entity.
    pub struct DescribeClientQuotasResponse, versions 0..=1, flexible 1 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        entries: Option<Vec<EntryData>> => 0..;
    }
}

wire_struct! {
    /// The quotas of one entity.
    pub struct EntryData, versions 0..=1, flexible 1 {
        entity: Vec<EntityData> => 0..;
        values: Vec<ValueData> => 0..;
    }
}

wire_struct! {
    /// One type in an entity, such as `user`, with its name; null for all without a quota of their own.
    pub struct EntityData, versions 0..=1, flexible 1 {
        entity_type: Str => 0..;
        entity_name: Option<Str> => 0..;
    }
}

wire_struct! {
    /// One quota.
    pub struct ValueData, versions 0..=1, flexible 1 {
        key: Str => 0..;
        value: Double => 0..;
    }
}

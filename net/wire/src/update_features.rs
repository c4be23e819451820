//! The UpdateFeatures request (key 57) and its response, versions 0 to 2.
//! The downgrade flag of version 0 is not translated to the upgrade types of later versions.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests other levels of features.
    pub struct UpdateFeaturesRequest, versions 0..=2, flexible 0 {
        timeout_ms: i32 => 0.. = 60_000;
        feature_updates: Vec<FeatureUpdateKey> => 0..;
        validate_only: bool => 1..;
    }
}

wire_struct! {
    /// The requested level of one feature; below 1 it is to be off.
    pub struct FeatureUpdateKey, versions 0..=2, flexible 0 {
        feature: Str => 0..;
        max_version_level: i16 => 0..;
        allow_downgrade: bool => 0..=0;
        /// 1 for upgrades only, 2 for downgrades that lose nothing, 3 for any change.
        upgrade_type: i8 => 1.. = 1;
    }
}

wire_struct! {
    /// The result of each update.
    pub struct UpdateFeaturesResponse, versions 0..=2, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        results: Vec<UpdatableFeatureResult> => 0..=1 else drop;
    }
}

wire_struct! {
    /// The result of one update.
    pub struct UpdatableFeatureResult, versions 0..=2, flexible 0 {
        feature: Str => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
    }
}

//! The ApiVersions request (key 18) and its response, versions 0 to 5.
//! For the two forms of the response to an unsupported version, see [`super::frame::decode_api_versions`].
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the versions that the broker understands.
    pub struct ApiVersionsRequest, versions 0..=5, flexible 3 {
        client_software_name: Str => 3.. else drop;
        client_software_version: Str => 3.. else drop;
        /// The cluster that the client believes it is connected to, if it knows one.
        cluster_id: Option<Str> => 5.. else drop;
        /// The broker it believes it is connected to; -1 if it knows none.
        node_id: i32 => 5.. else drop = -1;
    }
}

wire_struct! {
    /// The versions the broker understands.
    pub struct ApiVersionsResponse, versions 0..=5, flexible 3 {
        error_code: i16 => 0..;
        api_keys: Vec<ApiVersion> => 0..;
        throttle_time_ms: i32 => 1.. else drop;
    } tagged {
        0: supported_features: Vec<SupportedFeatureKey> => 3..;
        /// -1 if unknown.
        1: finalized_features_epoch: i64 => 3.. = -1;
        2: finalized_features: Vec<FinalizedFeatureKey> => 3..;
        3: zk_migration_ready: bool => 3..;
    }
}

wire_struct! {
    /// The versions of one API.
    pub struct ApiVersion, versions 0..=5, flexible 3 {
        api_key: i16 => 0..;
        min_version: i16 => 0..;
        max_version: i16 => 0..;
    }
}

wire_struct! {
    /// The levels of a feature this broker could run.
    pub struct SupportedFeatureKey, versions 0..=5, flexible 3 {
        name: Str => 3..;
        min_version: i16 => 3..;
        max_version: i16 => 3..;
    }
}

wire_struct! {
    /// The levels of a feature the cluster agreed on.
    pub struct FinalizedFeatureKey, versions 0..=5, flexible 3 {
        name: Str => 3..;
        max_version_level: i16 => 3..;
        min_version_level: i16 => 3..;
    }
}

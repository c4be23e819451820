//! Millrace's own ManageCluster request (key 30000) and its response, version 0, for the operations that Kafka has no request for.
//! ApiVersions does not list it, because tools derive a broker's Kafka version from that list.
use super::schema::wire_struct;
use super::values::Str;
use bytes::Bytes;

wire_struct! {
    /// Starts, cancels or describes a cluster operation.
    pub struct ManageClusterRequest, versions 0..=0, flexible 0 {
        /// The engine's `ClusterRequest`, as JSON.
        request: Str => 0..;
    }
}

wire_struct! {
    /// The outcome of the operation.
    pub struct ManageClusterResponse, versions 0..=0, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        /// The engine's `ClusterResponse`, as JSON; empty after an error.
        response: Bytes => 0..;
    }
}

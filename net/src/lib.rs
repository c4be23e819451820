//! The network layer: the Kafka wire protocol, the broker's listeners and request handlers, and a client.
//!
//! Storage is left to the engine. Nothing read from a peer is trusted until it has been validated.

pub mod acl_codes;
mod admission;
mod advertised;
mod apis;
pub mod audit;
mod authorizer;
mod client_context;
mod client_stats;
mod config;
mod conn;
mod connections;
mod errors;
pub mod features;
mod gateway;
mod handlers;
mod listen;
mod log_limit;
mod loggers;
pub mod metrics;
mod placement;
mod quotas;
mod receive_buffer;
mod reclaim;
mod request_memory;
mod sasl;
mod schema_check;
mod send_buffer;
mod service;
mod sessions;
mod static_users;
mod topic_ref;
mod unsupported_clients;

pub use admission::NetShared;
pub use advertised::{CoreIds, CoreIdsError};
pub use client_stats::ConnectionInfo;
pub use config::{ListenerConfig, NetConfig, SettingsValidator};
pub use gateway::{Gateway, GatewayError};
pub use listen::{Listeners, Socket, serve};
pub use loggers::{LEVELS, LogLevels, Loggers, ROOT};
/// Exported for fuzzing.
pub use receive_buffer::{Framed, ReceiveBuffer};
pub use schema_check::{SchemaChecker, SchemaVerdict};
pub use static_users::StaticUsers;
pub use unsupported_clients::UnsupportedClient;

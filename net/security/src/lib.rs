//! TLS and SASL for both sides of a connection, and the file formats of their settings.

pub mod config_providers;
pub mod http_client;
pub mod jaas;
pub mod kerberos;
pub mod mechanism;
pub mod oauth;
pub mod pem;
pub mod scram;
pub mod tls;

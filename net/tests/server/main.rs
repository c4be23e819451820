//! End-to-end tests of the network layer with the real engine. They run on the simulator, so they do not depend on real
//! time. `real.rs` covers the real runtime.
//!
//! The tests form one binary so that `support` is compiled once.

mod acls;
mod authorized_operations;
mod broker_settings;
mod cluster_admin;
mod configs;
mod connection;
mod connection_limits;
mod consumer_groups;
mod cores;
mod delegation_tokens;
mod denied_requests;
mod describe;
mod elections_and_reassignments;
mod fetch;
mod fetch_latency;
mod groups;
mod ingest;
mod metadata;
mod oauth;
mod offsets;
mod partial_authorization;
mod placement;
mod produce;
mod quotas;
mod sasl;
mod security_apis;
mod share;
mod streams_groups;
mod support;
mod topic_ids;
mod topics;
mod transactions;

//! Owns the end-to-end tests of the network side on the simulator, with the real engine.
//! Does not know the real runtime (a test of its own).
//! Invariant: one binary, so that what the tests share is compiled once and used by all.

mod access;
mod allowed;
mod bounds;
mod broker_settings;
mod configs;
mod connection;
mod consumer_groups;
mod cores;
mod delegation_tokens;
mod describe;
mod fetch;
mod fetch_latency;
mod groups;
mod ingest;
mod leaders_and_moves;
mod login;
mod metadata;
mod oauth;
mod offsets;
mod operators;
mod placement;
mod produce;
mod quotas;
mod refusals;
mod rights;
mod second_rights;
mod share;
mod support;
mod topic_ids;
mod topics;
mod transactions;

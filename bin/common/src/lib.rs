//! What the broker and the other subcommands share: settings, host checks, units, times, errors and JSON objects.

mod client_advice;
pub mod command;
pub mod config;
pub mod dirs;
pub mod failure;
pub mod host;
pub mod listener;
pub mod lock;
pub mod model;
pub mod node_warnings;
pub mod position;
pub mod preflight;
pub mod seeds;
pub mod sockets;
pub mod systemd;
pub mod units;
pub mod user_deletion;
pub mod user_input;
pub mod validation;
pub mod version;

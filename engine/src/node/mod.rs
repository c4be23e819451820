//! Owns the life of a node's data directory: start, recovery, new metadata, stop.
//! Does not know what the services do, only how to start and stop them.
//! Invariant: a data directory is changed in ways from which the next start can recover, at any moment.

mod cluster;
mod directory;
mod handover;
mod identity;
mod images;
mod mailboxes;
mod manifest_file;
pub mod metrics;
mod node_id;
mod own_address;
mod recovery;
mod start;
mod stop;
mod unknown;

pub use mailboxes::{EngineHandle, Mailboxes};
pub use node_id::{locate, number, Placement};
pub use own_address::{PeerOptions, PEER_PORT};
pub use start::{start, StartError};
pub use stop::ShardStop;

//! Owns the services of a shard: the parts of a broker that run on top of the shard's core.
//! Does not know what they do.
//! Invariant: a service uses only those before it in this order: metadata, partitions, replication, remote, elections, upgrades,
//! coordinators, groups, shares, transactions. Its state is private to its module.
//!
//! A service has two halves. Its *state* is in `shard.states`, found by a type that only the service can see into. Its
//! *handle* has the methods, and is nothing but an `Rc<Shard>`: `shard.metadata()` returns one. So a closure that comes from
//! another shard, and gets this shard's `Rc<Shard>`, finds every service here, and no cycle of references keeps a stopped
//! shard in memory.

pub mod coordinators;
pub mod elections;
pub mod groups;
pub mod metadata;
pub mod partitions;
pub mod remote;
pub mod replication;
pub mod shares;
pub mod transactions;
pub mod upgrades;

use crate::shard::config::ShardConfig;
use crate::shard::peer_board::PeerBoard;
use crate::shard::states::States;
use groups::GroupsState;
use metadata::MetadataState;
use partitions::{PartitionsState, ProducerAdmission, SpaceBoard};
use remote::RemoteState;
use replication::ReplicationState;
use shares::SharesState;
use std::rc::Rc;
use std::sync::atomic::AtomicUsize;
use std::sync::Arc;
use transactions::TransactionsState;

/// The initial state of all services of a shard. The other arguments are common to all shards of the node: their
/// claims of disk space, what they exchange with heartbeats, the number of their share sessions, and whether they admit producers.
pub fn states(
    config: &ShardConfig,
    space: Arc<SpaceBoard>,
    peers: Arc<PeerBoard>,
    share_sessions: Arc<AtomicUsize>,
    producers: Arc<ProducerAdmission>,
) -> States {
    States::default()
        .with(Rc::new(PartitionsState::new(config, space)))
        .with(peers)
        .with(GroupsState::default())
        .with(TransactionsState::default())
        .with(SharesState::new(share_sessions))
        .with(MetadataState::default())
        .with(ReplicationState::default())
        .with(RemoteState::default())
        .with(producers)
}

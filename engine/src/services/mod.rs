//! The services of a shard: the parts of a broker that run on top of the shard's core.
//!
//! A service may use only those before it in this order: metadata, partitions, remote, forwarding, copies, replication, fitness, elections,
//! access, upgrades, spares, operations, coordinators, groups, shares, transactions, monitoring, tiering, mirroring.
//!
//! Each service has a *state* and a *handle*. The state is private to the service's module, and is stored by type in `shard.states`. The
//! handle has the methods, and wraps an `Rc<Shard>`: `shard.metadata()` returns one. A closure sent from another shard can therefore reach
//! every service through the `Rc<Shard>` that it is given, and no reference cycle keeps a stopped shard alive.

pub mod access;
pub mod coordinators;
pub mod copies;
pub mod elections;
pub mod fitness;
pub mod forwarding;
pub mod groups;
pub mod metadata;
pub mod mirroring;
pub mod monitoring;
pub mod operations;
pub mod partitions;
pub mod remote;
pub mod replication;
pub mod shares;
pub mod spares;
pub mod tiering;
pub mod transactions;
pub mod upgrades;

use crate::mirror::source::MirrorSource;
use crate::shard::config::ShardConfig;
use crate::shard::peer_board::PeerBoard;
use crate::shard::service_states::ServiceStates;
use crate::shard::tier_board::{ShardTier, TierBoard};
use groups::GroupsState;
use metadata::MetadataState;
use millrace_storage::rate_limits::RateLimits;
use operations::OperationsState;
use partitions::{DiskSpaceBoard, PartitionsState, ProducerAdmission};
use remote::RemoteState;
use replication::ReplicationState;
use shares::SharesState;
use spares::SparesState;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use transactions::TransactionsState;

/// Creates the initial state of a shard's services. All arguments but `config` are shared by the shards of the node: their disk space
/// claims, the data exchanged in heartbeats, the share session count, whether new producers are admitted, the rate limits of
/// background work, the bucket, and the client for mirrors.
pub fn states(
    config: &ShardConfig,
    space: Arc<DiskSpaceBoard>,
    peers: Arc<PeerBoard>,
    share_sessions: Arc<AtomicUsize>,
    producers: Arc<ProducerAdmission>,
    rate_limits: Arc<RateLimits>,
    (tier, source): (Arc<TierBoard>, Option<Arc<dyn MirrorSource>>),
) -> ServiceStates {
    ServiceStates::default()
        .with(Rc::new(PartitionsState::new(config, space)))
        .with(peers)
        .with(GroupsState::default())
        .with(TransactionsState::default())
        .with(SharesState::new(share_sessions))
        .with(MetadataState::default())
        .with(ReplicationState::default())
        .with(fitness::FitnessState::default())
        .with(RemoteState::default())
        .with(SparesState::default())
        .with(copies::GateState::default())
        .with(copies::RepairState::default())
        .with(copies::SetAsideState::default())
        .with(OperationsState::default())
        .with(monitoring::MonitoringState::default())
        .with(forwarding::ForwardingState::default())
        .with(producers)
        .with(rate_limits)
        .with(ShardTier::new(config, tier))
        .with(tiering::TieringState::default())
        .with(mirroring::MirroringState::new(config, source))
}

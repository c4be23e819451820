//! Keeps the intact copies of committed records: repairs corrupt segments from other replicas, and guards every discard of a log.

mod check;
mod gate;
mod history;
mod lineage;
mod peer_log;
mod repair;
mod set_aside;

pub use gate::{DiscardPermit, GateState};
pub(crate) use history::{ReadEpochs, ReadHistory};
pub(crate) use lineage::{LeaderHistory, Lineage};
pub use repair::RepairState;
pub(crate) use repair::schedule_repair;
pub use set_aside::SetAsideState;
pub(crate) use set_aside::set_aside_warnings;

use crate::shard::Shard;
use millrace_rt::{self as rt, Class};
use std::rc::Rc;

/// Begins to respond to other nodes.
pub(crate) fn start(shard: &Rc<Shard>) {
    shard.remote().register::<peer_log::ReadIntact>();
    shard.remote().register::<ReadHistory>();
    shard.remote().register::<ReadEpochs>();
    if shard.index == 0 {
        rt::spawn(Class::Background, set_aside::run_expiry(shard.clone()));
    }
}

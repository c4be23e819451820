//! Tells the services of a shard when a failed data directory has taken replicas offline.

use crate::shard::Shard;
use millrace_rt::{self as rt, Class};
use std::rc::Rc;

/// Lets a recovered shard survive the failure of any data directory but the first.
pub fn start(shard: &Rc<Shard>) {
    if shard.config.data_dirs.count() > 1 {
        shard.partitions().disk_failure().start();
        rt::spawn(Class::Replication, notify_services(shard.clone()));
    }
}

async fn notify_services(shard: Rc<Shard>) {
    let partitions = shard.partitions();
    while !shard.stopping.get() {
        let changed = partitions.disk_failure().changed();
        if partitions.disk_failure().has_any_failed() {
            shard.replication().review_all();
            shard.groups().wake();
            shard.transactions().wake();
            shard.shares().wake();
        }
        changed.await;
    }
}
